//! Removes the watches of closed connections in small steps.
//!
//! Thousands of connections can close together, and one can have millions of watches. Until its watches are gone,
//! a connection's id is not reused, so their events reach no client.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use zabra_node::{ConnId, WatchTable};
use zabra_tree::Progress;

use crate::state::conns::Connections;
use crate::state::scheduling::yield_to_backlog;

/// The number of watches up to which removing them costs about as much as closing the socket.
const IMMEDIATE_MAX: usize = 32;
/// The number of watches that one step removes.
const STEP: usize = 512;
/// The longest time that other tasks get between two steps. No client waits for the removal.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// The number of queued watches from which further connections are cleaned up at once. This bounds the memory if
/// clients abandon watches faster than the steps remove them.
const BACKLOG_MAX: usize = 8_000_000;

/// The closed connections that still have watches. Its lock is only taken under the watch table's.
#[derive(Debug, Default)]
pub(crate) struct StaleWatches {
    backlog: Mutex<Backlog>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Backlog {
    /// Each connection, with the number of watches that it had when it closed.
    conns: VecDeque<(ConnId, usize)>,
    watches: usize,
}

impl StaleWatches {
    /// Removes the watches of a closed connection and frees its id, now or in later steps.
    pub(crate) fn discard(&self, table: &Mutex<WatchTable>, conns: &Connections, conn: ConnId) {
        let (mut table, mut backlog) = (table.lock(), self.backlog.lock());
        let count = table.path_count_of(conn);
        if count <= IMMEDIATE_MAX || backlog.watches >= BACKLOG_MAX {
            table.remove_conn(conn);
            return conns.free_id(conn);
        }
        backlog.conns.push_back((conn, count));
        backlog.watches += count;
        self.added.notify_one();
    }

    /// Removes the queued watches between the runtime's other tasks. Never returns.
    pub(crate) async fn run(&self, table: &Mutex<WatchTable>, conns: &Connections) {
        loop {
            self.added.notified().await;
            // Tokio runs a woken task next. Without this yield, a step would follow each of thousands of closes.
            yield_to_backlog(WAIT_MAX).await;
            while self.step(table, conns) {
                yield_to_backlog(WAIT_MAX).await;
            }
        }
    }

    /// Removes some of the queued watches, and returns whether more remain.
    fn step(&self, table: &Mutex<WatchTable>, conns: &Connections) -> bool {
        let (mut table, mut backlog, mut left) = (table.lock(), self.backlog.lock(), STEP);
        while let Some(&(conn, count)) = backlog.conns.front()
            && left > 0
            && table.remove_some_of(conn, STEP) == Progress::Done
        {
            backlog.conns.pop_front();
            backlog.watches -= count;
            left = left.saturating_sub(count);
            conns.free_id(conn);
        }
        MutexGuard::unlock_fair(table);
        !backlog.conns.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use zabra_node::WatchKind;

    use super::*;
    use crate::conn::testing::Client;
    use crate::testing::server;

    #[test]
    fn removal_lets_other_tasks_run_before_its_first_step() {
        let core = server(1, |_| {});
        let (client, watches) = (Client::open(&core), &core.db.watches);
        for number in 0..=IMMEDIATE_MAX {
            watches.lock().add(&format!("/{number}"), client.conn.id(), WatchKind::Data);
        }
        client.close();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let _entered = runtime.enter();
        let mut removal = pin!(core.stale_watches.run(watches, &core.conns));
        for remaining in [IMMEDIATE_MAX + 1, 0] {
            assert!(removal.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!(watches.lock().watch_count(), remaining);
        }
    }

    #[test]
    fn connection_id_is_reused_only_after_its_last_watch_is_removed() {
        let core = server(1, |_| {});
        let (client, watches) = (Client::open(&core), &core.db.watches);
        for number in 0..=STEP {
            watches.lock().add(&format!("/{number}"), client.conn.id(), WatchKind::Data);
        }
        client.close();
        assert_eq!(core.conns.len(), 0);
        assert!(core.stale_watches.step(watches, &core.conns));
        assert_eq!(watches.lock().watch_count(), 1);
        assert_ne!(Client::open(&core).conn.id(), client.conn.id());
        assert!(!core.stale_watches.step(watches, &core.conns) && watches.lock().is_empty());
        assert_eq!(Client::open(&core).conn.id(), client.conn.id());
    }
}
