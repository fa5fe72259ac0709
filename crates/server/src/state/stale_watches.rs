//! Removes the watches of closed connections in small steps.
//!
//! Thousands of connections can close together, and one can have millions of watches. Until its watches are gone,
//! a connection's id is not reused, so their events reach no client.

use std::collections::VecDeque;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use zabra_node::{ConnId, WatchTable};
use zabra_tree::Progress;

use super::conns::Connections;

/// The number of watches up to which removing them costs about as much as closing the socket.
const IMMEDIATE_MAX: usize = 32;
/// The number of watches that one step removes.
const STEP: usize = 512;
/// The number of queued watches from which further connections are cleaned up at once. This bounds the memory if
/// clients abandon watches faster than the steps remove them.
const BACKLOG_MAX: usize = 8_000_000;

/// The closed connections that still have watches. Its lock is only taken under the watch table's.
#[derive(Debug, Default)]
pub(crate) struct StaleWatches {
    backlog: Mutex<Backlog>,
    pub(crate) added: Notify,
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

    /// Removes some of the queued watches, and returns whether more remain.
    pub(crate) fn step(&self, table: &Mutex<WatchTable>, conns: &Connections) -> bool {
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
    use zabra_node::WatchKind;

    use super::*;
    use crate::conn::testing::Client;
    use crate::testing::server;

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
