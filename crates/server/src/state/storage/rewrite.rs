//! The state that the rewriting of deleted files shares with the log thread.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{OnceLock, Weak};

use parking_lot::Mutex;
use zabra_storage::DirLock;
use zabra_types::Zxid;

/// See [`crate::disk::deleted`].
#[derive(Debug, Default)]
pub(crate) struct Rewrite {
    /// The lock on the data directories, for as long as the server has it. The mutex is held during each check.
    pub(crate) dir_lock: OnceLock<Weak<Mutex<DirLock>>>,
    /// Whether files are lost, and the first attempt has not brought them back.
    pub(crate) is_incomplete: AtomicBool,
    /// Whether the log thread must wait, because a write would exist only in memory.
    pub(crate) holds_log: AtomicBool,
    /// The last logged zxid, while the log thread waits with its file closed.
    pub(crate) held_at: Mutex<Option<Zxid>>,
}

impl Rewrite {
    pub(crate) fn holds_log(&self) -> bool {
        self.holds_log.load(Relaxed)
    }
}
