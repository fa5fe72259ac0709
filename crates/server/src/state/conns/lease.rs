//! The lease under which an ensemble member may send to its clients.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;

use parking_lot::Mutex;
use zabra_node::ConnId;
use zabra_system::Clock;
use zabra_types::Now;
use zabra_zab::Lease;

const UNLIMITED: i64 = i64::MAX;
const NONE: i64 = -1;

/// A copy of [`Serving::lease`](zabra_node::Serving::lease) that can be read without a lock.
#[derive(Debug)]
pub(crate) struct SharedLease {
    /// The start of the lease in nanoseconds on the server's clock.
    since: AtomicI64,
    clock: Clock,
    heartbeat_interval: Duration,
    /// The connections whose output waits for the next lease.
    waiting: Mutex<BTreeSet<ConnId>>,
}

impl Default for SharedLease {
    fn default() -> Self {
        Self::new(Clock::start(), Duration::ZERO)
    }
}

impl SharedLease {
    pub(super) fn new(clock: Clock, heartbeat_interval: Duration) -> Self {
        Self { since: AtomicI64::new(UNLIMITED), clock, heartbeat_interval, waiting: Mutex::default() }
    }

    /// Returns whether a client with this session timeout may be sent anything now. The clock is read each time,
    /// because this process may just have been paused. A connection without a session has the timeout 0.
    #[inline]
    pub(super) fn covers(&self, timeout_ms: i32) -> bool {
        let since = self.since.load(Acquire);
        if since == UNLIMITED || timeout_ms <= 0 {
            return true;
        }
        let lasts =
            Lease::duration(Duration::from_millis(timeout_ms.unsigned_abs().into()), self.heartbeat_interval);
        u64::try_from(since).is_ok_and(|since| self.clock.uptime() <= Duration::from_nanos(since) + lasts)
    }

    /// Like [`Self::covers`], but if not, the next [`Self::set`] returns `conn`.
    #[inline]
    pub(super) fn covers_or_wait(&self, conn: ConnId, timeout_ms: i32) -> bool {
        self.covers(timeout_ms) || {
            self.waiting.lock().insert(conn);
            self.covers(timeout_ms)
        }
    }

    /// Publishes a lease, and returns the connections to wake.
    pub(super) fn set(&self, lease: Lease) -> BTreeSet<ConnId> {
        let since = match lease {
            Lease::None => NONE,
            Lease::Since(since) => i64::try_from(since.since(Now::default()).as_nanos()).unwrap_or(NONE),
            Lease::Unlimited => UNLIMITED,
        };
        self.since.store(since, Release);
        std::mem::take(&mut self.waiting.lock())
    }
}
