//! The tree and its watches.

mod listing_buffer;
mod stale_watches;

use std::sync::PoisonError;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use parking_lot::{Mutex, MutexGuard};
use zabra_node::{ConnId, WatchCursor, WatchTable};
use zabra_storage::SharedTree;
use zabra_tree::{EphemeralCursor, Namespaces, NodeAcl, Progress, Tree};
use zabra_types::{SessionId, WallTime, Zxid};

pub(crate) use self::listing_buffer::ListingBuffer;
pub(super) use self::stale_watches::StaleWatches;
use crate::options;

/// The number of znodes or watches that a scan visits before it releases its lock.
const SCAN_STEP: usize = 2048;
/// The number of ACLs that a scan visits before it releases its lock. An ACL can have thousands of entries.
const ACL_SCAN_STEP: u32 = 16;

/// The data that clients read and watch. Lock the tree before the watches.
#[derive(Debug)]
pub(crate) struct Database {
    /// The replicated state.
    pub(crate) tree: TreeLock,
    /// The table of client watches. A read request registers its watch before releasing the tree lock, so the
    /// znode cannot change between being read and being watched.
    pub(crate) watches: Mutex<WatchTable>,
    /// The lower bound for the zxid reported to clients: the first zxid of the epoch that this server last
    /// led, or 0 if it has never led.
    pub(crate) reported_zxid_min: AtomicI64,
    /// The versions of the namespaces that transactions have made, until [`crate::former_members`] takes them. Lock the
    /// tree first.
    pub(crate) namespace_versions: Mutex<Vec<Namespaces>>,
}

impl Database {
    pub(super) fn new(tree: Tree) -> Self {
        Self {
            tree: TreeLock(ShardedLock::new(tree)),
            watches: Mutex::new(WatchTable::new(options::hash_key())),
            reported_zxid_min: AtomicI64::new(0),
            namespace_versions: Mutex::default(),
        }
    }

    /// Returns the last zxid as reported to clients: the last applied one, or the start of this leader's
    /// epoch if that is later.
    pub(crate) fn reported_zxid(&self, tree: &Tree) -> Zxid {
        tree.last_zxid().max(Zxid::from_raw(self.reported_zxid_min.load(Relaxed)))
    }

    /// Returns the fewest sequence numbers that a znode has left, or `None` if no znode has used half of them.
    pub(crate) fn sequence_numbers_left(&self) -> Option<u32> {
        self.tree.read().high_counters().map(|node| node.sequence_numbers_left()).min()
    }

    /// Visits the owner and path of every ephemeral znode, ordered by session. Writes continue during the scan.
    pub(crate) fn scan_ephemerals(&self, mut visit: impl FnMut(&Tree, SessionId, &str)) {
        let mut cursor = EphemeralCursor::default();
        let mut step = |tree: &Tree| {
            tree.scan_ephemerals(&mut cursor, SCAN_STEP, |session, path| visit(tree, session, path))
        };
        while self.with_tree(&mut step) == Progress::More {
            thread::yield_now();
        }
    }

    /// Visits the watches that `cursor` selects. Writes continue during the scan.
    pub(crate) fn scan_watches(&self, mut cursor: WatchCursor, mut visit: impl FnMut(ConnId, &str)) {
        let mut watches = self.watches.lock();
        while watches.scan(&mut cursor, SCAN_STEP, &mut visit) == Progress::More {
            MutexGuard::bump(&mut watches);
        }
    }

    /// Returns the time at which a client's znode was last created or set. Writes continue during the scan.
    pub(crate) fn scan_last_change(&self) -> Option<WallTime> {
        let step = |start: u32| {
            thread::yield_now();
            self.tree.read().last_change_among(start..start.saturating_add(SCAN_STEP as u32))
        };
        (0..self.with_tree(Tree::id_end)).step_by(SCAN_STEP).filter_map(step).max()
    }

    /// Returns whether a znode outside `/zookeeper` has an ACL, other than the open one, that satisfies `wanted`.
    /// Visits each distinct ACL instead of each znode. Writes continue during the scan.
    pub(crate) fn has_client_acl(&self, wanted: impl Fn(NodeAcl<'_>) -> bool) -> bool {
        (0..self.with_tree(Tree::acl_id_end)).step_by(ACL_SCAN_STEP as usize).any(|start| {
            thread::yield_now();
            self.with_tree(|tree| {
                tree.client_acls_among(start..start.saturating_add(ACL_SCAN_STEP)).any(&wanted)
            })
        })
    }

    /// Returns the paths of the containers and TTL znodes that are due for deletion. Writes continue during the scan.
    pub(crate) fn scan_reapable(&self, now: WallTime, never_used: Option<Duration>) -> Vec<String> {
        let step = |start: u32| {
            thread::yield_now();
            self.tree.read().reapable_among(start..start.saturating_add(SCAN_STEP as u32), now, never_used)
        };
        (0..self.with_tree(Tree::id_end)).step_by(SCAN_STEP).flat_map(step).collect()
    }
}

/// The read-write lock around the tree. Readers on different threads lock different shards, so that they do
/// not write to the same cache line. A writer locks all shards.
///
/// Poisoning is ignored, because a panic while applying transactions already stops the server.
#[derive(Debug)]
pub(crate) struct TreeLock(ShardedLock<Tree>);

/// Shared access to the tree.
pub(crate) type TreeReadGuard<'a> = ShardedLockReadGuard<'a, Tree>;

impl TreeLock {
    pub(crate) fn read(&self) -> TreeReadGuard<'_> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> ShardedLockWriteGuard<'_, Tree> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SharedTree for Database {
    fn with_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        read(&self.tree.read())
    }
}

#[cfg(test)]
mod tests {
    use zabra_node::{WatchKind, WatchOrder};
    use zabra_proto::{AclList, CreateTxn, Txn, TxnHeader};
    use zabra_tree::TreeOptions;
    use zabra_types::Xid;

    use super::*;

    #[test]
    fn scans_of_several_steps_find_everything() {
        let (db, count) = (Database::new(Tree::new(TreeOptions::default())), 2 * SCAN_STEP + 1);
        let (session, time) = (SessionId::from_raw(7), WallTime::from_millis(0));
        let header = TxnHeader { session, cxid: Xid::default(), zxid: Zxid::from_raw(1), time, kind: 0 };
        let create = |path: String, ephemeral| CreateTxn {
            path: path.into(),
            data: None,
            acl: AclList::OPEN,
            ephemeral,
            parent_cversion: -1,
        };
        for number in 0..count {
            db.tree.write().apply(&header, &Txn::Create(create(format!("/e{number}"), true)), &mut ());
            db.tree.write().apply(
                &header,
                &Txn::CreateContainer(create(format!("/c{number}"), false)),
                &mut (),
            );
            db.watches.lock().add(&format!("/e{number}"), ConnId::new(0), WatchKind::Data);
        }
        let (mut ephemerals, mut watches) = (0, 0);
        db.scan_ephemerals(|_, _, _| ephemerals += 1);
        db.scan_watches(WatchCursor::all(WatchOrder::ByConn), |_, _| watches += 1);
        let containers = db.scan_reapable(WallTime::from_millis(1), Some(Duration::ZERO)).len();
        assert_eq!([ephemerals, watches, containers], [count; 3]);
    }
}
