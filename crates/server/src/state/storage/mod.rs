//! The data directory, and the state of the threads that write to it.

mod disk_allowance;
mod integrity;
mod last_backup;
mod log_queue;
mod rate_limit;
mod rewrite;
mod snapshot_requests;
mod snapshots;
mod synced_queue;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use zabra_config::Config;
use zabra_net::Suspensions;
use zabra_storage::{ChangeRecorder, DataDirs, Disk, TrackedDisk};

pub(crate) use self::disk_allowance::Brake;
use self::disk_allowance::DiskAllowance;
use self::integrity::Integrity;
use self::last_backup::LastBackup;
use self::log_queue::LogQueue;
pub(crate) use self::log_queue::{ExclusiveAccess, ExclusiveWork, FlushPolicy, LogOp, QueuedTxn};
use self::rate_limit::RateLimit;
use self::rewrite::Rewrite;
use self::snapshot_requests::SnapshotRequests;
pub(crate) use self::snapshot_requests::{SnapshotCause, SnapshotRequest};
use self::snapshots::{LastSnapshot, SnapshotLock};
use self::synced_queue::SyncedQueue;

/// The interval between checks of whether a snapshot may start, while snapshots are suspended.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The shortest time between two log messages about transactions whose digest differs.
const MISMATCH_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The state that the log thread, snapshots, purges and restores share.
#[derive(Debug)]
pub(crate) struct Storage {
    /// The storage backend.
    pub(crate) disk: Arc<dyn Disk>,
    /// The same disk, with its record of the files that the next start needs.
    pub(crate) files: Arc<TrackedDisk>,
    /// The state of the rewriting of deleted files.
    pub(crate) rewrite: Rewrite,
    /// The directories for snapshots and logs.
    pub(crate) dirs: DataDirs,
    /// Set on a standalone server.
    pub(crate) change_recorder: Option<ChangeRecorder>,
    /// The log thread's work queue.
    pub(crate) log_queue: LogQueue,
    /// The start of the write to the log that is in progress, if any.
    pub(crate) log_write_began: Mutex<Option<Instant>>,
    /// The work that the log thread has completed.
    pub(crate) flushed: SyncedQueue,
    /// How much the log may grow before the next check of the disk reserve.
    pub(crate) disk_allowance: DiskAllowance,
    /// Whether old logs must be purged soon, so that none can be kept for a slow learner.
    pub(crate) is_space_scarce: AtomicBool,
    /// The state of the scrub and of repairs.
    pub(crate) integrity: Integrity,
    /// The last snapshot written by this process.
    pub(crate) last_snapshot: LastSnapshot,
    /// The newest backup that this server has served.
    pub(crate) last_backup: LastBackup,
    /// Held while a snapshot is written or the whole database is replaced.
    pub(crate) snapshotting: SnapshotLock,
    /// The snapshots that starts, elections and long logs ask for.
    pub(crate) snapshot_requests: SnapshotRequests,
    /// Lets other tasks block snapshots temporarily. No snapshot starts while any task holds a suspension
    /// guard.
    pub(crate) snapshot_suspensions: Suspensions,
    /// Lets tasks temporarily prevent old files from being purged. For example, a task that reads old
    /// transaction logs holds a suspension guard until it is done.
    pub(crate) purge_suspensions: Suspensions,
    /// The snapshot files found to be corrupt at startup. They do not count as usable when old files are
    /// purged, so an older, valid snapshot is kept.
    pub(crate) unusable_snapshots: Vec<PathBuf>,
    /// Limits how often operators take snapshots and backups.
    pub(crate) snapshot_rate: Mutex<RateLimit>,
    /// Limits how often operators restore.
    pub(crate) restore_rate: Mutex<RateLimit>,
    /// Whether the last restore succeeded and may be undone without waiting for `restore_rate`.
    pub(crate) may_undo_restore: AtomicBool,
    /// Limits how often a digest mismatch is logged.
    pub(crate) mismatch_log_rate: Mutex<RateLimit>,
    /// A lock that is held while a backup is being restored to the whole ensemble.
    pub(crate) restoring: Mutex<()>,
}

impl Storage {
    pub(super) fn new(config: &Config, files: Arc<TrackedDisk>, unusable_snapshots: Vec<PathBuf>) -> Self {
        Self {
            last_backup: LastBackup::read(
                files.is_shared().then(|| config.storage.data_dir.join(last_backup::FILE)),
            ),
            disk: Arc::<TrackedDisk>::clone(&files),
            files,
            rewrite: Rewrite::default(),
            dirs: DataDirs::new(&config.storage.data_dir, &config.storage.data_log_dir),
            change_recorder: None,
            log_queue: LogQueue::default(),
            log_write_began: Mutex::default(),
            flushed: SyncedQueue::default(),
            disk_allowance: DiskAllowance::default(),
            is_space_scarce: AtomicBool::new(false),
            integrity: Integrity::default(),
            last_snapshot: LastSnapshot::default(),
            snapshotting: SnapshotLock::default(),
            snapshot_requests: SnapshotRequests::default(),
            snapshot_suspensions: Suspensions::default(),
            purge_suspensions: Suspensions::default(),
            unusable_snapshots,
            snapshot_rate: Mutex::new(RateLimit::new(config.admin.snapshot_interval())),
            restore_rate: Mutex::new(RateLimit::new(config.admin.rate_limiter_interval)),
            may_undo_restore: AtomicBool::new(false),
            mismatch_log_rate: Mutex::new(RateLimit::new(MISMATCH_LOG_INTERVAL)),
            restoring: Mutex::default(),
        }
    }

    /// Blocks until snapshots are not suspended, then returns the guard that excludes other snapshots.
    pub(crate) fn lock_for_snapshot(&self) -> MutexGuard<'_, ()> {
        loop {
            let guard = self.snapshotting.lock();
            if !self.snapshot_suspensions.any() {
                return guard;
            }
            drop(guard);
            std::thread::sleep(SNAPSHOT_POLL_INTERVAL);
        }
    }
}
