//! Enforces the connection limits `maxCnxns` and `maxClientCnxns`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use zabra_config::Listen;

use crate::state::conns::ClientPortKind;

/// Enforces limits on the number of client connections. A connection counts as soon as it is accepted, so
/// clients that connect simultaneously cannot exceed a limit.
#[derive(Debug, Default)]
pub(crate) struct ConnectionLimiter(Arc<Mutex<ConnectionCounts>>);

#[derive(Debug, Default)]
struct ConnectionCounts {
    all: usize,
    /// The number of connections per client address and port.
    per_host: HashMap<(IpAddr, ClientPortKind), usize>,
}

/// The limit that caused a connection to be rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LimitReached {
    /// The configuration key that sets the limit.
    pub(crate) key: &'static str,
    /// The maximum number of connections.
    pub(crate) max: u32,
}

impl ConnectionLimiter {
    /// Acquires a permit for a newly accepted connection.
    ///
    /// # Errors
    /// Fails if `maxCnxns` or `maxClientCnxns` has been reached.
    pub(crate) fn acquire(
        &self,
        host: IpAddr,
        port: ClientPortKind,
        limits: &Listen,
    ) -> Result<ConnectionPermit, LimitReached> {
        self.acquire_within(host, port, limits.connections_max, limits.connections_per_host_max)
    }

    /// Acquires a permit for a connection that has not completed its TLS handshake. Only the per-host limit
    /// applies, so that stalled handshakes cannot use up `maxCnxns`.
    ///
    /// # Errors
    /// Fails if this host has reached `maxClientCnxns`.
    pub(crate) fn acquire_for_handshake(
        &self,
        host: IpAddr,
        port: ClientPortKind,
        limits: &Listen,
    ) -> Result<ConnectionPermit, LimitReached> {
        self.acquire_within(host, port, None, limits.connections_per_host_max)
    }

    fn acquire_within(
        &self,
        host: IpAddr,
        port: ClientPortKind,
        max: Option<u32>,
        max_per_host: Option<u32>,
    ) -> Result<ConnectionPermit, LimitReached> {
        let mut taken = self.0.lock();
        let from_host = taken.per_host.get(&(host, port)).copied().unwrap_or(0);
        for (key, max, count) in [("maxCnxns", max, taken.all), ("maxClientCnxns", max_per_host, from_host)] {
            if let Some(max) = max.filter(|&max| count >= max as usize) {
                return Err(LimitReached { key, max });
            }
        }
        taken.all += 1;
        taken.per_host.insert((host, port), from_host + 1);
        Ok(ConnectionPermit { taken: Arc::clone(&self.0), host, port })
    }
}

/// A permit for one connection, released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    taken: Arc<Mutex<ConnectionCounts>>,
    host: IpAddr,
    port: ClientPortKind,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.all -= 1;
        let host = (self.host, self.port);
        if let Some(count) = taken.per_host.get_mut(&host) {
            *count -= 1;
            if *count == 0 {
                taken.per_host.remove(&host);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_permits_count_against_connection_limits_until_dropped() {
        use ClientPortKind::{Plain, Secure};
        let limits =
            Listen { connections_per_host_max: Some(2), connections_max: Some(4), ..Listen::default() };
        let limiter = ConnectionLimiter::default();
        let take = |host: u8, port| limiter.acquire([127, 0, 0, host].into(), port, &limits);
        let first = take(1, Plain).unwrap();
        let _others = [take(1, Plain).unwrap(), take(1, Secure).unwrap()];
        assert_eq!(take(1, Plain).unwrap_err(), LimitReached { key: "maxClientCnxns", max: 2 });
        let _last = take(2, Plain).unwrap();
        assert_eq!(take(3, Plain).unwrap_err(), LimitReached { key: "maxCnxns", max: 4 });
        drop(first);
        take(1, Plain).unwrap();
        assert_eq!(limiter.0.lock().all, 3);
    }
}
