//! Waits for requests and connections to finish during shutdown.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::state::conns::Connections;
use crate::stats::ServerStats;

/// The interval at which shutdown checks whether all connections or requests have drained.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until no requests are in flight.
pub(super) async fn wait_for_requests(stats: &ServerStats) {
    while stats.outstanding.load(Relaxed) > 0 {
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Closes every connection after it has sent its remaining output, and waits until all are closed.
pub(super) async fn close_connections(conns: &Connections) {
    for conn in conns.all() {
        conn.outbox().closing = true;
        conn.wake();
    }
    while conns.len() > 0 {
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}
