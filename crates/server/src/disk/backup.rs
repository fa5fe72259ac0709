//! Copies the database into a temporary file, for a backup or for the archive.
//!
//! The receiver may be slow. Writing the file first keeps it from delaying the server's own snapshots.

use std::cell::Cell;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use thiserror::Error;
use zabra_storage::{
    LogReader, ReadError, SharedTree, SnapshotOptions, Spool, SpooledFile, StorageError, is_restored_zxid,
    memory_damage, stream_snapshot,
};
use zabra_tree::{MemoryDamage, Tree};
use zabra_types::Zxid;

use super::reserve;
use super::snapshots::{RateLimitedTree, estimated_len};
use crate::quorum;
use crate::state::Core;
use crate::state::admission::Limits;
use crate::state::storage::Storage;

/// How long a backup on an ensemble member waits until all transactions applied to the tree are also in the
/// on-disk log.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The number of bytes that are written between two checks of the free space. A smaller copy is always allowed,
/// so that a small database can be backed up even below the reserve.
const SPACE_CHECK_LEN: u64 = 1 << 20;

/// The reason the database could not be copied.
#[derive(Debug, Error)]
pub(crate) enum BackupError {
    /// This server has no leader, so its tree may contain uncommitted transactions and must not be backed up.
    #[error("this server has no leader; try again, or use another server")]
    NoLeader,
    #[error("this server has a leader, or is not connected to a member with another history")]
    NoConflict,
    #[error("cannot write a temporary file in the data directory")]
    Spool(#[source] io::Error),
    #[error(
        "the data disk has no room for a temporary copy of the data above its reserve (diskReserveBytes); free some \
         space, use another server, or run `zabra backup FILE --from zoo.cfg` on this one, which needs no room there"
    )]
    NoRoom,
    #[error("this server's data is damaged; use another server, or restart this one")]
    Damaged(#[source] MemoryDamage),
    #[error("cannot read the transaction log")]
    Log(#[from] ReadError),
    #[error(
        "cannot complete the backup, because the transaction log on disk does not contain zxid {0} yet; try again, or use another server"
    )]
    LogBehind(Zxid),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::StorageFull { Self::NoRoom } else { Self::Spool(error) }
    }
}

impl From<StorageError> for BackupError {
    fn from(error: StorageError) -> Self {
        Self::Log(error.into())
    }
}

/// The data that a copy may contain.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BackupScope {
    /// Only committed transactions, so the server needs a leader.
    Committed,
    /// All transactions of a member that has no leader because of its history.
    Conflicting,
}

impl BackupScope {
    fn check(self, core: &Core) -> Result<(), BackupError> {
        let has_conflict = || quorum::history_status(core).is_some_and(|status| !status.conflicts.is_empty());
        match self {
            Self::Committed if !core.is_established() => Err(BackupError::NoLeader),
            Self::Conflicting if core.is_established() || !has_conflict() => Err(BackupError::NoConflict),
            _ => Ok(()),
        }
    }
}

/// The zxid range, znode count and size of a fuzzy snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    /// The snapshot contains all transactions up to this zxid.
    pub(crate) first: Zxid,
    /// The snapshot contains no transaction after this zxid.
    pub(crate) last: Zxid,
    /// The number of znodes in the tree after transaction `last` was applied.
    pub(crate) nodes: u64,
    /// The snapshot's length in bytes.
    pub(crate) len: u64,
}

/// A tree wrapper that records the state of the tree each time the snapshot writer reads it.
struct ObservedTree<'a> {
    tree: RateLimitedTree<'a>,
    last_seen: Cell<(Zxid, u64)>,
}

impl SharedTree for ObservedTree<'_> {
    fn with_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        self.tree.with_tree(|tree| {
            self.last_seen.set((tree.last_zxid(), tree.node_count()));
            read(tree)
        })
    }

    fn pause(&self, written: usize) {
        self.tree.pause(written);
    }
}

/// Returns whether a file of `len` bytes fits into the data directory without using the reserve.
pub(super) fn has_room(storage: &Storage, limits: &Limits, len: u64) -> bool {
    len < SPACE_CHECK_LEN || len <= reserve::spare(storage, limits)
}

/// A writer that stops before the temporary file uses the reserve, which the transaction log needs.
struct AboveReserve<'a> {
    core: &'a Core,
    spool: &'a mut Spool,
}

impl Write for AboveReserve<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (before, len) = (self.spool.written(), bytes.len() as u64);
        let is_check_due = before / SPACE_CHECK_LEN != (before + len) / SPACE_CHECK_LEN;
        if is_check_due && !has_room(&self.core.storage, &self.core.limits, len + SPACE_CHECK_LEN) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.spool.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.spool.flush()
    }
}

/// Writes an uncompressed fuzzy snapshot. May block for a long time.
///
/// # Errors
/// See [`BackupError`].
pub(crate) fn snapshot(core: &Core, scope: BackupScope) -> Result<(Extent, Spool), BackupError> {
    scope.check(core)?;
    // The tree cannot be replaced while this lock is held.
    let _one_at_a_time = core.storage.lock_for_snapshot();
    if !has_room(&core.storage, &core.limits, estimated_len(&core.db)) {
        return Err(BackupError::NoRoom);
    }
    let mut spool = Spool::create(&core.storage.disk, &core.storage.dirs.snapshots)?;
    let tree = ObservedTree { tree: RateLimitedTree::fast(core), last_seen: Cell::new((Zxid::ZERO, 0)) };
    let out = AboveReserve { core, spool: &mut spool };
    let first = stream_snapshot(&tree, SnapshotOptions::default(), out).map_err(|error| {
        let Some(damage) = memory_damage(&error) else { return error.into() };
        quorum::report_damage(core, damage);
        BackupError::Damaged(damage.clone())
    })?;
    let (last, nodes) = tree.last_seen.get();
    // `BackupScope::check` may take the serving lock, which comes before the snapshot lock.
    if core.is_established() != matches!(scope, BackupScope::Committed) || is_restored_zxid(first) {
        return Err(BackupError::NoLeader);
    }
    Ok((Extent { first, last, nodes, len: spool.written() }, spool))
}

/// Writes a fuzzy snapshot, followed by the transactions that were applied while it was being written.
/// Replaying them yields a consistent tree. Each transaction is preceded by its length. May block for a long
/// time.
///
/// # Errors
/// See [`BackupError`].
pub(crate) fn exact(core: &Core, scope: BackupScope) -> Result<(Extent, SpooledFile), BackupError> {
    let _no_purge = core.storage.purge_suspensions.begin();
    let (extent, mut spool) = snapshot(core, scope)?;
    let Extent { first, last, .. } = extent;
    if first < last {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        while core.flushed_zxid() < last {
            if Instant::now() > deadline {
                return Err(BackupError::LogBehind(last));
            }
            std::thread::sleep(FLUSH_POLL_INTERVAL);
        }
        let (disk, before) = (Arc::clone(&core.storage.disk), Zxid::from_raw(last.raw().saturating_add(1)));
        let mut log =
            LogReader::open_found(disk, &core.storage.dirs, first, before, core.rules.field_limit())?;
        let mut out = AboveReserve { core, spool: &mut spool };
        while let Some(entry) = log.next()? {
            let len = u32::try_from(entry.payload.len()).map_err(io::Error::other)?;
            out.write_all(&len.to_be_bytes())?;
            out.write_all(entry.payload)?;
        }
        if log.last() != last {
            return Err(BackupError::LogBehind(last));
        }
    }
    Ok((extent, spool.finish()?))
}
