//! The limits on how many connections and requests the server accepts.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use parking_lot::Mutex;
use zabra_config::{Config, LargeRequests};
use zabra_node::{Admission, ConnectionThrottle};
use zabra_system::Clock;
use zabra_types::Now;

use super::lifecycle::Lifecycle;
use super::limiter::ConnectionLimiter;
use super::read_ahead::ReadAheadBudget;
use super::throttler::Throttler;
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
    connection_throttle: Mutex<Option<ConnectionThrottle>>,
    /// The number of outstanding requests at which the throttler starts to delay new requests.
    throttled_from: Option<u32>,
    large: Option<LargeRequests>,
}

impl AdmissionControl {
    /// Creates the limits from the configuration. `voters` is the number of voting members, or 0 on a
    /// standalone server.
    pub(super) fn new(config: &Config, voters: usize, now: Now) -> Self {
        Self {
            connection_limiter: ConnectionLimiter::default(),
            handshake_limiter: ConnectionLimiter::default(),
            read_ahead: ReadAheadBudget::default(),
            throttler: Throttler::default(),
            outstanding_max: AtomicI64::new(options::outstanding_max(config, voters)),
            connection_throttle: Mutex::new(options::connection_throttle(config, now)),
            throttled_from: config.requests.throttle.requests_max,
            large: config.requests.large,
        }
    }

    /// Returns whether the outstanding requests exceed this server's share of `globalOutstandingLimit`.
    pub(crate) fn is_overloaded(&self, stats: &ServerStats) -> bool {
        stats.outstanding.load(Relaxed) > self.outstanding_max.load(Relaxed)
    }

    /// Returns whether the throttler is stalling requests (`request_throttle_max_requests`).
    pub(crate) fn is_throttled(&self, stats: &ServerStats, lifecycle: &Lifecycle) -> bool {
        self.throttled_from.is_some_and(|limit| {
            stats.outstanding.load(Relaxed) >= i64::from(limit) || lifecycle.is_shutting_down()
        })
    }

    /// Returns whether a frame of `len` bytes fits within the limit on large requests
    /// (`largeRequestMaxBytes`).
    pub(crate) fn admits_large(&self, stats: &ServerStats, len: u32) -> bool {
        self.large.is_none_or(|large| {
            len <= large.threshold
                || stats.large_bytes.load(Relaxed) + i64::from(len) <= i64::from(large.bytes_max)
        })
    }

    /// Returns how many bytes a request counts towards `largeRequestMaxBytes`: the payload's length if it
    /// exceeds the large request threshold, and otherwise 0.
    pub(crate) fn large_share(&self, payload: &[u8]) -> i64 {
        match self.large {
            Some(large) if payload.len() > large.threshold as usize => {
                i64::try_from(payload.len()).unwrap_or(i64::MAX)
            }
            _ => 0,
        }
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
