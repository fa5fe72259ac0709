//! A token bucket that rate-limits new connections.

use zabra_types::Now;

/// The `zookeeper.connection_throttle_…` settings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ThrottleOptions {
    /// `tokens`: the size of the bucket. 0 disables throttling.
    pub tokens: u32,
    /// The number of milliseconds between refills of the connection throttle's token bucket (`fill_time`).
    pub fill_time_ms: u32,
    /// The number of tokens added to the connection throttle's bucket at each refill (`fill_count`).
    pub fill_count: u32,
    /// `freeze_time`: milliseconds between adjustments of the drop probability. `None` disables random drops.
    pub freeze_time_ms: Option<u32>,
    /// The amount by which the probability of dropping a connect request rises when the token bucket is empty
    /// (`drop_increase`).
    pub drop_increase: f64,
    /// The amount by which the probability of dropping a connect request falls when the token bucket is
    /// nearly full (`drop_decrease`).
    pub drop_decrease: f64,
    /// The threshold for lowering the probability of dropping connect requests (`decrease_ratio`). The
    /// probability is lowered only while the fraction of tokens missing from the bucket is at most this
    /// value.
    pub decrease_ratio: f64,
    /// The token cost of each kind of connect request (new global, new local or resumed session). `None` if
    /// `weight_enabled` is off, in which case every request costs one token.
    pub weights: Option<AdmissionWeights>,
}

impl Default for ThrottleOptions {
    /// Returns ZooKeeper's defaults, which disable throttling.
    fn default() -> Self {
        Self {
            tokens: 0,
            fill_time_ms: 1,
            fill_count: 1,
            freeze_time_ms: None,
            drop_increase: 0.02,
            drop_decrease: 0.002,
            decrease_ratio: 0.0,
            weights: None,
        }
    }
}

/// The token cost of each kind of connect request (`global_session_weight` and related settings).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionWeights {
    global: u32,
    renew: u32,
    local: u32,
}

impl Default for AdmissionWeights {
    fn default() -> Self {
        Self { global: 3, renew: 2, local: 1 }
    }
}

impl AdmissionWeights {
    /// Creates the token costs of connect requests from the configured values. As in ZooKeeper, a zero or
    /// negative value is replaced by its default, and a configured `global` or `renew` cost that is below
    /// `local` is raised to `local`.
    pub fn new(global: i32, renew: i32, local: i32) -> Self {
        let default = Self::default();
        let positive = |set: i32| u32::try_from(set).ok().filter(|&weight| weight > 0);
        let floor = positive(local).unwrap_or(0);
        let weight = |set: i32, default: u32| positive(set).map_or(default, |weight| weight.max(floor));
        Self {
            global: weight(global, default.global),
            renew: weight(renew, default.renew),
            local: positive(local).unwrap_or(default.local),
        }
    }
}

/// The kind of session that a connecting client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// A new global session.
    Global,
    /// A new local session.
    Local,
    /// The renewal of an existing session.
    Renew,
}

/// Throttles connect requests (`BlueThrottle`).
///
/// A token bucket limits the rate. In front of it, requests are dropped at random with a probability that
/// grows while the bucket is empty and shrinks while it is full. The caller supplies the time and the random
/// numbers.
#[derive(Clone, Debug)]
pub struct ConnectionThrottle {
    options: ThrottleOptions,
    tokens_max: u64,
    fill_count: u64,
    tokens: u64,
    filled: Now,
    frozen: Now,
    drop_chance: f64,
}

impl ConnectionThrottle {
    /// Creates a throttle with a full bucket.
    pub fn new(options: ThrottleOptions, now: Now) -> Self {
        // The configured token counts are measured in new global sessions, so scale them by the weight of one
        // such session.
        let factor = u64::from(options.weights.map_or(1, |weights| weights.global));
        let tokens_max = u64::from(options.tokens) * factor;
        Self {
            options,
            tokens_max,
            fill_count: u64::from(options.fill_count) * factor,
            tokens: tokens_max,
            filled: now,
            frozen: now,
            drop_chance: 0.0,
        }
    }

    /// Returns whether the throttle admits a connect request. If it does not, the caller closes the
    /// connection without a response. `chance` is a random number in `0..1`.
    pub fn admit(&mut self, what: Admission, now: Now, chance: f64) -> bool {
        if self.tokens_max == 0 {
            return true;
        }
        self.refill(now);
        if self.options.freeze_time_ms.is_some_and(|freeze_ms| self.drops(u64::from(freeze_ms), now, chance))
        {
            return false;
        }
        let needed = u64::from(self.options.weights.map_or(1, |weights| match what {
            Admission::Global => weights.global,
            Admission::Local => weights.local,
            Admission::Renew => weights.renew,
        }));
        match self.tokens.checked_sub(needed) {
            Some(left) => {
                self.tokens = left;
                true
            }
            None => false,
        }
    }

    /// Returns the probability that a request is dropped (`zk_connection_drop_probability`).
    pub fn drop_chance(&self) -> f64 {
        self.drop_chance
    }

    /// Returns the number of tokens missing from the bucket (`connection_token_deficit`).
    pub fn deficit(&self) -> u64 {
        self.tokens_max - self.tokens
    }

    fn refill(&mut self, now: Now) {
        let passed = now.millis().saturating_sub(self.filled.millis());
        let fill_time = u64::from(self.options.fill_time_ms.max(1));
        // As in ZooKeeper, refill only after more than the fill time has passed, and then credit all of the
        // elapsed time.
        if passed > u64::from(self.options.fill_time_ms) {
            let refill = passed.saturating_mul(self.fill_count) / fill_time;
            self.tokens = self.tokens.saturating_add(refill).min(self.tokens_max);
            self.filled = now;
        }
    }

    /// Returns whether to drop this connect request, by comparing the random number `chance` with the drop
    /// probability. The probability is first adjusted according to how full the token bucket is, at most once
    /// every `freeze_ms` milliseconds.
    fn drops(&mut self, freeze_ms: u64, now: Now, chance: f64) -> bool {
        if now.millis().saturating_sub(self.frozen.millis()) > freeze_ms {
            let missing = self.deficit();
            let nearly_full = (self.tokens_max as f64 * self.options.decrease_ratio + 0.5) as u64;
            if missing == self.tokens_max && self.drop_chance < 1.0 {
                self.drop_chance = (self.drop_chance + self.options.drop_increase).min(1.0);
            } else if missing <= nearly_full && self.drop_chance > 0.0 {
                self.drop_chance = (self.drop_chance - self.options.drop_decrease).max(0.0);
            }
            self.frozen = now;
        }
        chance < self.drop_chance
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use core::time::Duration;

    fn at(ms: u64) -> Now {
        Now::new(Duration::from_millis(ms))
    }

    /// One connect request in a throttle test. The fields are its time in milliseconds, the random number to
    /// use, whether it should be admitted, and the expected drop probability afterwards, in thousandths.
    type Row = (u64, f64, bool, u32);

    fn check(options: ThrottleOptions, rows: &[Row]) {
        let mut throttle = ConnectionThrottle::new(options, at(0));
        for &(ms, chance, admitted, drop_chance) in rows {
            assert_eq!(throttle.admit(Admission::Global, at(ms), chance), admitted, "{ms} ms");
            assert_eq!((throttle.drop_chance() * 1000.0 + 0.5) as u32, drop_chance, "{ms} ms");
        }
    }

    #[test]
    fn connection_throttling_is_disabled_when_the_token_count_is_set_to_zero() {
        let mut throttle = ConnectionThrottle::new(ThrottleOptions::default(), at(0));
        assert!((0..10_000).all(|_| throttle.admit(Admission::Global, at(0), 0.0)));
    }

    #[test]
    fn token_bucket_rejects_connections_when_empty_and_refills_over_time() {
        let options = ThrottleOptions { tokens: 2, fill_time_ms: 10, fill_count: 1, ..Default::default() };
        check(
            options,
            &[
                (0, 0.0, true, 0),
                (0, 0.0, true, 0),
                (0, 0.0, false, 0),
                (10, 0.0, false, 0), // a refill needs more than the fill time
                (11, 0.0, true, 0),
                (21, 0.0, false, 0),
                (41, 0.0, true, 0), // 30 ms passed since the last refill: capped at 2 tokens
                (41, 0.0, true, 0),
                (41, 0.0, false, 0),
                (u64::MAX, 0.0, true, 0),
                (5, 0.0, true, 0), // a clock going backwards is harmless and adds no tokens
                (5, 0.0, false, 0),
            ],
        );
    }

    #[test]
    fn drop_probability_rises_when_token_bucket_is_empty_and_falls_when_it_is_full() {
        let options = ThrottleOptions {
            tokens: 1,
            fill_time_ms: 1000,
            freeze_time_ms: Some(10),
            drop_increase: 0.6,
            drop_decrease: 0.25,
            ..Default::default()
        };
        check(
            options,
            &[
                (0, 0.0, true, 0),
                (5, 0.0, false, 0),
                (11, 0.7, false, 600), // not dropped at random, but no token is left
                (22, 0.99, false, 1000),
                (33, 0.99, false, 1000),
                (1100, 0.8, true, 750), // full again: the probability falls and this one passes
                (1101, 0.8, false, 750),
                (1111, 0.8, false, 1000),
            ],
        );
    }

    #[test]
    fn connect_requests_consume_tokens_according_to_their_weight() {
        let options =
            ThrottleOptions { tokens: 2, weights: Some(AdmissionWeights::default()), ..Default::default() };
        let mut throttle = ConnectionThrottle::new(options, at(0));
        let asked = [Admission::Global, Admission::Renew, Admission::Local, Admission::Local];
        let admitted: Vec<bool> = asked.map(|what| throttle.admit(what, at(0), 0.0)).into();
        assert_eq!((admitted, throttle.deficit()), ([true, true, true, false].into(), 6));
    }

    #[test]
    fn invalid_throttle_weights_are_replaced_by_defaults_or_raised_to_the_local_session_weight() {
        let weights = |global, renew, local| AdmissionWeights { global, renew, local };
        let cases = [
            ((3, 2, 1), weights(3, 2, 1)),
            ((0, -1, 0), weights(3, 2, 1)),
            ((1, 1, 5), weights(5, 5, 5)),
            ((9, 1, 2), weights(9, 2, 2)),
            ((0, 4, 5), weights(3, 5, 5)),
        ];
        for ((global, renew, local), expected) in cases {
            assert_eq!(AdmissionWeights::new(global, renew, local), expected);
        }
    }
}
