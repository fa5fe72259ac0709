//! The tree and its watches.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use parking_lot::{Mutex, RwLock};
use zabra_node::WatchTable;
use zabra_storage::SharedTree;
use zabra_tree::Tree;
use zabra_types::Zxid;

use crate::options;

/// The data that clients read and watch. Lock the tree before the watches.
#[derive(Debug)]
pub(crate) struct Database {
    /// The replicated state.
    pub(crate) tree: RwLock<Tree>,
    /// The table of client watches. A read request registers its watch before releasing the tree lock, so the
    /// znode cannot change between being read and being watched.
    pub(crate) watches: Mutex<WatchTable>,
    /// The lower bound for the zxid reported to clients: the first zxid of the epoch that this server last
    /// led, or 0 if it has never led.
    pub(crate) reported_zxid_min: AtomicI64,
}

impl Database {
    pub(super) fn new(tree: Tree) -> Self {
        Self {
            tree: RwLock::new(tree),
            watches: Mutex::new(WatchTable::new(options::hash_key())),
            reported_zxid_min: AtomicI64::new(0),
        }
    }

    /// Returns the last zxid as reported to clients: the last applied one, or the start of this leader's
    /// epoch if that is later.
    pub(crate) fn reported_zxid(&self, tree: &Tree) -> Zxid {
        tree.last_zxid().max(Zxid::from_raw(self.reported_zxid_min.load(Relaxed)))
    }
}

impl SharedTree for Database {
    fn with_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        read(&self.tree.read())
    }
}
