//! The limits on how many connections and requests the server accepts.

mod limiter;
mod limits;
mod read_ahead;
mod throttler;

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;
use zabra_config::{Config, LargeRequests};
use zabra_node::{Admission, ConnectionThrottle};
use zabra_system::Clock;
use zabra_types::Now;

use self::limiter::ConnectionLimiter;
pub(crate) use self::limiter::{ConnectionPermit, LimitReached};
pub(crate) use self::limits::{Limits, TemporaryRule, limited_client};
use self::read_ahead::ReadAheadBudget;
pub(crate) use self::read_ahead::ReadAheadBuffer;
pub(crate) use self::throttler::{ThrottleGuard, Throttler};
use super::lifecycle::Lifecycle;
use crate::options;
use crate::stats::ServerStats;

/// Decides whether a connection or request is accepted now, later or not at all.
#[derive(Debug)]
pub(crate) struct AdmissionControl {
    /// Limits the number of connected clients.
    pub(crate) connection_limiter: ConnectionLimiter,
    /// Enforces the limit on connections with a TLS handshake in progress.
    pub(crate) handshake_limiter: ConnectionLimiter,
    /// The memory budget, shared by all connections, for buffering requests that have been read from a socket
    /// but cannot be processed yet.
    pub(crate) read_ahead: ReadAheadBudget,
    /// Tracks the connections that are stalled because too many requests are in flight.
    pub(crate) throttler: Throttler,
    /// This server's limit on outstanding requests: its share of the ensemble-wide `globalOutstandingLimit`.
    pub(crate) outstanding_max: AtomicI64,
    /// Held while a four-letter word scans the znodes or watches, so that such words use at most one CPU.
    pub(crate) scan_turn: tokio::sync::Mutex<()>,
    connection_throttle: Mutex<Option<ConnectionThrottle>>,
    /// The number of outstanding requests at which the throttler starts to delay new requests, or 0 if it is
    /// off.
    throttled_from: AtomicU32,
    /// The length above which a request is large. `u32::MAX` if there is no limit.
    large_threshold: AtomicU32,
    large_bytes_max: AtomicU32,
}

impl AdmissionControl {
    /// Creates the limits from the configuration. `voters` is the number of voting members, or 0 on a
    /// standalone server.
    pub(super) fn new(config: &Config, voters: usize, now: Now) -> Self {
        let large = large_requests(config);
        Self {
            connection_limiter: ConnectionLimiter::default(),
            handshake_limiter: ConnectionLimiter::default(),
            read_ahead: ReadAheadBudget::new(options::buffer_len(config)),
            scan_turn: tokio::sync::Mutex::default(),
            throttler: Throttler::default(),
            outstanding_max: AtomicI64::new(options::outstanding_max(config, voters)),
            connection_throttle: Mutex::new(options::connection_throttle(config, now)),
            throttled_from: AtomicU32::new(config.requests.throttle.requests_max.unwrap_or(0)),
            large_threshold: AtomicU32::new(large.threshold),
            large_bytes_max: AtomicU32::new(large.bytes_max),
        }
    }

    /// Applies the limits of a reloaded configuration. The connection throttle keeps its tokens unless its own
    /// settings changed.
    pub(crate) fn reconfigure(&self, old: &Config, new: &Config, now: Now) {
        if old.requests.connection_throttle != new.requests.connection_throttle {
            *self.connection_throttle.lock() = options::connection_throttle(new, now);
        }
        self.throttled_from.store(new.requests.throttle.requests_max.unwrap_or(0), Relaxed);
        let large = large_requests(new);
        self.large_bytes_max.store(large.bytes_max, Relaxed);
        self.large_threshold.store(large.threshold, Relaxed);
    }

    /// Returns whether the request throttler is enabled (`request_throttle_max_requests`).
    pub(crate) fn has_throttler(&self) -> bool {
        self.throttled_from.load(Relaxed) > 0
    }

    /// Returns whether the outstanding requests exceed this server's share of `globalOutstandingLimit`.
    pub(crate) fn is_overloaded(&self, stats: &ServerStats) -> bool {
        stats.outstanding.load(Relaxed) > self.outstanding_max.load(Relaxed)
    }

    /// Returns whether the throttler is stalling requests (`request_throttle_max_requests`).
    pub(crate) fn is_throttled(&self, stats: &ServerStats, lifecycle: &Lifecycle) -> bool {
        let limit = self.throttled_from.load(Relaxed);
        limit > 0 && (stats.outstanding.load(Relaxed) >= i64::from(limit) || lifecycle.is_shutting_down())
    }

    /// Returns whether a frame of `len` bytes fits within the limit on large requests
    /// (`largeRequestMaxBytes`).
    pub(crate) fn admits_large(&self, stats: &ServerStats, len: u32) -> bool {
        len <= self.large_threshold.load(Relaxed)
            || stats.large_bytes.load(Relaxed) + i64::from(len)
                <= i64::from(self.large_bytes_max.load(Relaxed))
    }

    /// Returns how many bytes a request counts towards `largeRequestMaxBytes`: the payload's length if it
    /// exceeds the large request threshold, and otherwise 0.
    pub(crate) fn large_share(&self, payload: &[u8]) -> i64 {
        let is_large = payload.len() > self.large_threshold.load(Relaxed) as usize;
        if is_large { i64::try_from(payload.len()).unwrap_or(i64::MAX) } else { 0 }
    }

    /// Returns whether the rate limit on new connections allows one more connection.
    pub(crate) fn admit_connection(&self, stats: &ServerStats, clock: &Clock, what: Admission) -> bool {
        let mut throttle = self.connection_throttle.lock();
        let deficit = throttle.as_ref().map_or(0, ConnectionThrottle::deficit);
        stats.connection_token_deficit.record(deficit);
        throttle.as_mut().is_none_or(|throttle| throttle.admit(what, clock.now(), options::random_fraction()))
    }

    /// Returns the probability that the connection throttle drops the next connection.
    pub(crate) fn connection_drop_chance(&self) -> f64 {
        self.connection_throttle.lock().as_ref().map_or(0.0, ConnectionThrottle::drop_chance)
    }
}

fn large_requests(config: &Config) -> LargeRequests {
    config.requests.large.unwrap_or(LargeRequests { threshold: u32::MAX, bytes_max: u32::MAX })
}
