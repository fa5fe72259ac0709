//! Limits the rate of failed logins and of wrong signatures.
//!
//! Each API server counts in its own memory, so failures cause no writes to the ensemble. A counter drains at a
//! constant rate, and refused attempts do not add to it. No lockout therefore outlasts `login.failure.window`.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, HeaderValue};
use corral_model::{Scope, UserId, World, settings};

use crate::error::ApiError;

/// The header in which the HTTP server passes the client's address to the handlers.
const CLIENT_ADDRESS: &str = "corral-client-address";

/// The maximum number of entries in each table.
const ENTRIES_MAX: usize = 8192;

/// How long an address stays familiar after a user has logged in from it.
const FAMILIAR_FOR: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Records the address of the client's connection in a request, replacing any that the client claimed. Without it,
/// all clients count as one.
pub fn set_client_address(headers: &mut HeaderMap, address: IpAddr) {
    let value = HeaderValue::from_str(&address.to_string()).expect("an IP address should be a valid header");
    headers.insert(CLIENT_ADDRESS, value);
}

/// A client's IPv4 address, or the /64 prefix of its IPv6 address, because one machine can use a whole /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Source(pub(crate) Option<IpAddr>);

impl Source {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let address =
            headers.get(CLIENT_ADDRESS).and_then(|value| value.to_str().ok()?.parse::<IpAddr>().ok());
        Self(address.map(|address| match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        }))
    }
}

/// The current values of the settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    per_user: u32,
    per_address: u32,
    window: Duration,
}

impl Limits {
    pub(crate) fn of(world: &World) -> Self {
        let count = |setting| u32::try_from(world.setting::<u64>(setting, Scope::Cloud)).unwrap_or(u32::MAX);
        Self {
            per_user: count(&settings::LOGIN_FAILURES_PER_USER),
            per_address: count(&settings::LOGIN_FAILURES_PER_ADDRESS),
            window: world.setting(&settings::LOGIN_FAILURE_WINDOW, Scope::Cloud),
        }
    }
}

/// Expiry times by the hash of a key.
#[derive(Debug, Default)]
struct Table(HashMap<u64, Instant>);

impl Table {
    /// Adds or replaces an entry. A full table drops the entry that expires first, so that a flood of single
    /// failures cannot displace a counter that has reached its limit.
    fn insert(&mut self, key: u64, expiry: Instant) {
        if self.0.len() >= ENTRIES_MAX && !self.0.contains_key(&key) {
            let first = self.0.iter().min_by_key(|(_, expiry)| **expiry).map(|(key, _)| *key);
            self.0.remove(&first.unwrap_or(key));
        }
        self.0.insert(key, expiry);
    }

    fn remaining(&self, key: u64, now: Instant) -> Duration {
        self.0.get(&key).map_or(Duration::ZERO, |expiry| expiry.saturating_duration_since(now))
    }

    /// Returns the time until `counter` allows another failure.
    fn wait(&mut self, counter: Counter, now: Instant) -> Duration {
        // The window may have been shortened.
        self.0.entry(counter.key).and_modify(|expiry| *expiry = (now + counter.window).min(*expiry));
        (self.remaining(counter.key, now) + counter.cost).saturating_sub(counter.window)
    }

    fn charge(&mut self, counter: Counter, now: Instant) {
        if !counter.cost.is_zero() {
            self.insert(counter.key, now + self.remaining(counter.key, now) + counter.cost);
        }
    }

    fn refund(&mut self, counter: Counter, now: Instant) {
        let remaining = self.remaining(counter.key, now).saturating_sub(counter.cost);
        self.0.entry(counter.key).and_modify(|expiry| *expiry = now + remaining);
    }
}

/// A leaky bucket. Each failure adds `cost` to the time until it is empty, and it is full at `window`.
#[derive(Clone, Copy, Debug)]
struct Counter {
    key: u64,
    cost: Duration,
    window: Duration,
}

impl Counter {
    fn new(key: u64, limit: u32, window: Duration) -> Self {
        Self { key, cost: window.checked_div(limit).unwrap_or_default(), window }
    }
}

/// The counters of one API server.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// A hash with a random key, so that clients cannot choose names that share a counter.
    hasher: RandomState,
    logins: Mutex<Table>,
    /// Wrong signatures are cheap to send, so they must not displace the counters of logins.
    signatures: Mutex<Table>,
    /// The pairs of user and address with a successful login.
    familiar: Mutex<Table>,
}

/// The counters that apply to one login.
#[derive(Debug)]
pub(crate) struct Attempt<'a> {
    throttle: &'a Throttle,
    /// The user and the address, which become familiar if the login succeeds.
    pair: Option<u64>,
    counters: Vec<Counter>,
}

fn lock(table: &Mutex<Table>) -> MutexGuard<'_, Table> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

fn refuse_unless_zero(wait: Duration, what: &str) -> Result<(), ApiError> {
    if wait.is_zero() {
        return Ok(());
    }
    Err(ApiError::new(429, format!("too many {what}; try again in {} seconds", wait.as_secs() + 1)))
}

impl Throttle {
    /// Selects the counters for a login. `user` identifies the name and the domain, whether or not they exist.
    ///
    /// An address from which the user has logged in before has a counter of its own. An attacker elsewhere therefore
    /// cannot keep the user out.
    pub(crate) fn login(&self, user: &str, source: Source, limits: Limits, now: Instant) -> Attempt<'_> {
        let pair = self.hasher.hash_one(("pair", user, source));
        let counters = if lock(&self.familiar).remaining(pair, now).is_zero() {
            vec![
                Counter::new(self.hasher.hash_one(("user", user)), limits.per_user, limits.window),
                Counter::new(self.hasher.hash_one(("address", source)), limits.per_address, limits.window),
            ]
        } else {
            vec![Counter::new(pair, limits.per_user, limits.window)]
        };
        Attempt { throttle: self, pair: Some(pair), counters }
    }

    /// Selects the counter for the current password of a user who is logged in and wants to change it.
    pub(crate) fn password_change(&self, user: UserId, limits: Limits) -> Attempt<'_> {
        let counter = Counter::new(self.hasher.hash_one(("change", user)), limits.per_user, limits.window);
        Attempt { throttle: self, pair: None, counters: vec![counter] }
    }

    /// Fails unless `is_valid` accepts a request's proof for an API key. The error tells the client to back off if
    /// too many proofs for this key were wrong from this address.
    ///
    /// A valid proof is always accepted. Corral generates every secret key, so none can be guessed, and refusing
    /// would only let anyone who has seen the API key in a URL lock out its owner behind the same proxy.
    ///
    /// The key must exist, so that random keys stay out of the table.
    pub(crate) fn check_key(
        &self,
        world: &World,
        key: &str,
        source: Source,
        is_valid: impl FnOnce() -> bool,
    ) -> Result<(), ApiError> {
        if is_valid() {
            return Ok(());
        }
        let (limits, now) = (Limits::of(world), Instant::now());
        let counter = Counter::new(self.hasher.hash_one((key, source)), limits.per_address, limits.window);
        let wait = lock(&self.signatures).wait(counter, now);
        refuse_unless_zero(wait, "requests with this API key had a wrong signature or secret")?;
        lock(&self.signatures).charge(counter, now);
        Err(ApiError::unauthorized())
    }
}

impl Attempt<'_> {
    /// Fails if one of the counters is full.
    pub(crate) fn check(&self, now: Instant) -> Result<(), ApiError> {
        let mut logins = lock(&self.throttle.logins);
        let wait = self.counters.iter().map(|&counter| logins.wait(counter, now)).max();
        refuse_unless_zero(wait.unwrap_or_default(), "wrong passwords")
    }

    /// Counts the login as failed until [`succeed`](Self::succeed) is called. A client that disconnects while its
    /// password is hashed is then counted too.
    pub(crate) fn begin(&self, now: Instant) -> Result<(), ApiError> {
        self.check(now)?;
        let mut logins = lock(&self.throttle.logins);
        self.counters.iter().for_each(|&counter| logins.charge(counter, now));
        Ok(())
    }

    pub(crate) fn succeed(self, now: Instant) {
        self.counters.iter().for_each(|&counter| lock(&self.throttle.logins).refund(counter, now));
        if let Some(pair) = self.pair {
            lock(&self.throttle.familiar).insert(pair, now + FAMILIAR_FOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { per_user: 3, per_address: 6, window: Duration::from_secs(300) };

    fn source(number: u32) -> Source {
        Source(Some(IpAddr::V4(number.into())))
    }

    /// Returns whether the password is checked.
    fn try_login(throttle: &Throttle, user: &str, from: u32, is_right: bool, now: Instant) -> bool {
        let attempt = throttle.login(user, source(from), LIMITS, now);
        let is_checked = attempt.begin(now).is_ok();
        if is_checked && is_right {
            attempt.succeed(now);
        }
        is_checked
    }

    #[test]
    fn failures_are_limited_by_user_and_by_address_and_the_counters_drain() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        assert_eq!((0..50).filter(|&from| try_login(&throttle, "ann", from, false, now)).count(), 3);
        assert_eq!((0..50).filter(|n| try_login(&throttle, &format!("u{n}"), 99, false, now)).count(), 6);
        assert!(try_login(&throttle, "ben", 7, true, now));
        let later = now + Duration::from_secs(100);
        assert_eq!((0..50).filter(|&from| try_login(&throttle, "ann", from, false, later)).count(), 1);
    }

    #[test]
    fn attack_does_not_lock_out_a_familiar_address_which_has_its_own_limit() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        assert!((0..50).all(|_| try_login(&throttle, "admin", 1, true, now)));
        assert_eq!((2..50).filter(|&from| try_login(&throttle, "admin", from, false, now)).count(), 3);
        assert!(try_login(&throttle, "admin", 1, true, now));
        assert_eq!((0..50).filter(|_| try_login(&throttle, "admin", 1, false, now)).count(), 3);
    }

    #[test]
    fn changed_limits_apply_to_full_counters() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        while try_login(&throttle, "ann", 1, false, now) {}
        let check = |limits, now| throttle.login("ann", source(1), limits, now).check(now).is_ok();
        assert!(check(Limits { per_user: 0, ..LIMITS }, now));
        let short = Limits { window: Duration::from_secs(3), ..LIMITS };
        assert!(!check(short, now));
        assert!(check(short, now + Duration::from_secs(1)));
    }

    #[test]
    fn full_table_stays_bounded_and_keeps_the_fullest_counter() {
        let (mut table, now) = (Table::default(), Instant::now());
        table.insert(0, now + Duration::from_secs(300));
        (1..ENTRIES_MAX as u64 + 20).for_each(|key| table.insert(key, now + Duration::from_secs(30)));
        assert_eq!((table.0.len(), table.remaining(0, now).as_secs()), (ENTRIES_MAX, 300));
    }

    #[test]
    fn wrong_signatures_are_counted_by_key_and_address_and_never_block_a_valid_one() {
        let (throttle, mut world) = (Throttle::default(), World::default());
        world.override_setting(&settings::LOGIN_FAILURES_PER_ADDRESS, Scope::Cloud, "2");
        let code = |key, from, is_right: bool| {
            throttle
                .check_key(&world, key, source(from), || is_right)
                .map_or_else(|error| error.code, |()| 200)
        };
        assert_eq!([code("a", 1, false), code("a", 1, false), code("a", 1, false)], [401, 401, 429]);
        assert_eq!([code("a", 1, true), code("a", 2, false), code("b", 1, false)], [200, 401, 401]);
    }

    #[test]
    fn source_ignores_a_claimed_address_and_groups_ipv6_addresses() {
        let of = |address: &str| {
            let mut headers = HeaderMap::new();
            headers.append(CLIENT_ADDRESS, HeaderValue::from_static("198.51.100.1"));
            set_client_address(&mut headers, address.parse().unwrap());
            Source::of(&headers)
        };
        assert_eq!(of("2001:db8::1"), of("2001:db8::2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:0.0.0.7"), source(7));
    }
}
