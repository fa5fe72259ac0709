//! Decides when to take a snapshot, and writes it on a background thread while the server keeps serving.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tracing::{error, info, warn};
use zabra_config::Config;
use zabra_storage::{
    LogError, Pause, SharedTree, SnapshotInfo, SnapshotPace, SnapshotTrigger, StorageError, TxnLog,
    write_snapshot,
};
use zabra_system::chain;
use zabra_tree::Tree;
use zabra_types::Zxid;

use super::{completion, purge};
use crate::state::Core;
use crate::state::database::Database;
use crate::state::settings::Live;
use crate::state::storage::{SnapshotCause, Storage};
use crate::stats::{ServerStats, millis};
use crate::{options, quorum};

/// Minimum rate at which a snapshot is written, in bytes per second.
pub(super) const RATE_MIN: f64 = 32e6;
/// The write rate, in bytes per second, for the snapshot taken right after startup. It is set high so that
/// the snapshot is likely to finish before the server is restarted again.
pub(super) const RATE_AT_START: f64 = 128e6;
/// Maximum fraction of the interval between snapshots that writing one may take.
const SHARE_OF_TIME: f64 = 0.5;
/// The number of transactions after which the tree's size is read again, because the tree may have shrunk.
const SIZE_CHECK_INTERVAL: u64 = 1000;
/// Size of a znode in a snapshot, excluding its path and data.
const NODE_LEN: u64 = 76;
/// How often a snapshot that waits for a leader or for commits checks again.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum duration of one sleep when rate-limiting a snapshot write. Sleeps are kept short so that the
/// writer quickly notices if another thread starts waiting for the snapshot.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The longest that a snapshot waits for the transactions of a closed log file to be committed.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Rate-limited access to the tree, so that writing a snapshot barely affects request latency.
pub(super) struct RateLimitedTree<'a> {
    core: &'a Core,
    pace: RefCell<SnapshotPace>,
    /// See [`Job::yields_to_elections`].
    yields_to_elections: bool,
    was_cancelled: Cell<bool>,
}

impl<'a> RateLimitedTree<'a> {
    /// Returns a rate-limited view of the tree that uses the higher snapshot write rate. Used when a caller
    /// is waiting for the snapshot.
    pub(super) fn fast(core: &'a Core) -> Self {
        Self::new(core, RATE_AT_START, false)
    }

    fn new(core: &'a Core, rate: f64, yields_to_elections: bool) -> Self {
        Self {
            core,
            pace: RefCell::new(SnapshotPace::new(rate, Instant::now())),
            yields_to_elections,
            was_cancelled: Cell::new(false),
        }
    }

    fn is_yielding(&self) -> bool {
        self.yields_to_elections && !self.core.is_established()
    }

    /// Returns whether the writer may sleep. It hurries for a waiting thread, and at shutdown.
    fn has_time(&self) -> bool {
        !self.core.storage.snapshotting.is_urgent() && !self.core.lifecycle.is_shutting_down()
    }
}

impl SharedTree for RateLimitedTree<'_> {
    fn with_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        self.core.db.with_tree(read)
    }

    fn pause(&self, written: usize) {
        while self.is_yielding() && self.has_time() {
            std::thread::sleep(POLL_INTERVAL);
        }
        let due = match self.pace.borrow_mut().after(written, Instant::now()) {
            Pause::Until(due) => due,
            Pause::Yield if self.has_time() => return std::thread::yield_now(),
            Pause::Yield | Pause::None => return,
        };
        while self.has_time() {
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            std::thread::sleep(left.min(PAUSE_MAX));
        }
    }

    fn is_cancelled(&self) -> bool {
        let lock = &self.core.storage.snapshotting;
        // A leader's snapshot is about to replace the tree, and would have to wait.
        let is_replaced = self.core.storage.snapshot_suspensions.any();
        if lock.is_cancelled() || lock.is_urgent() && (is_replaced || self.is_yielding()) {
            self.was_cancelled.set(true);
        }
        self.was_cancelled.get()
    }
}

/// The amount of transaction log not yet covered by a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogVolume {
    /// Number of transactions.
    pub(crate) entries: u64,
    /// The total size of the logged transactions, in bytes.
    pub(crate) bytes: u64,
}

impl LogVolume {
    /// Adds `more` to the totals.
    pub(crate) fn add(&mut self, more: Self) {
        self.entries += more.entries;
        self.bytes += more.bytes;
    }
}

/// Decides when to take a snapshot. Runs on the log thread.
#[derive(Debug)]
pub(crate) struct SnapshotScheduler {
    trigger: SnapshotTrigger,
    /// The time at which the last snapshot was triggered, or the server's start time if there has been none.
    last_due: Instant,
    /// A snapshot's length at the last check, and the number of transactions logged until then.
    last_size: (u64, u64),
    /// The `snapCount` and `snapSizeLimitInKb` of `trigger`.
    limits: (u32, Option<u64>),
    /// The version of the live settings that `limits` was last compared with.
    settings_version: u64,
}

impl SnapshotScheduler {
    /// Creates a snapshot scheduler. The transactions replayed during recovery (`replayed`) count towards the
    /// threshold for the next snapshot.
    pub(crate) fn new(config: &Config, replayed: LogVolume) -> Self {
        let storage = &config.storage;
        let mut trigger =
            SnapshotTrigger::new(storage.snap_count, storage.snap_size_max, options::hash_key());
        trigger.logged(replayed.entries, replayed.bytes);
        let limits = (storage.snap_count, storage.snap_size_max);
        Self { trigger, last_due: Instant::now(), last_size: (0, 0), limits, settings_version: 0 }
    }

    /// Adopts reloaded limits. What has been logged since the last snapshot still counts.
    #[cold]
    fn reconfigure(&mut self, live: &Live) {
        self.settings_version = live.version();
        let config = live.config();
        let limits = (config.storage.snap_count, config.storage.snap_size_max);
        if std::mem::replace(&mut self.limits, limits) != limits {
            let (entries, bytes) = (self.trigger.entries(), self.trigger.bytes());
            self.trigger = SnapshotTrigger::new(limits.0, limits.1, options::hash_key());
            self.trigger.logged(entries, bytes);
        }
    }

    /// Called after each flush. Rolls the log and starts a snapshot once enough has been logged. If the
    /// previous snapshot is still being written, only rolls the log.
    ///
    /// # Errors
    /// Fails if the log cannot be rolled, which leaves it closed.
    pub(crate) fn after_flush(
        &mut self,
        core: &Arc<Core>,
        log: &mut TxnLog,
        flushed: LogVolume,
    ) -> Result<(), LogError> {
        if self.settings_version != core.live.version() {
            self.reconfigure(&core.live);
        }
        let requests = &core.storage.snapshot_requests;
        if requests.restarts_count.load(Relaxed) {
            requests.restarts_count.store(false, Relaxed);
            self.restart();
        }
        self.trigger.logged(flushed.entries, flushed.bytes);
        if self.trigger.has_filled_a_file(flushed.entries) {
            let rolled = log.roll()?;
            if self.trigger.has_filled_too_many_files() {
                requests.add(rolled.zxid, SnapshotCause::ThirdLog { file_time: self.last_due.elapsed() / 2 });
            }
        }
        // Lock the tree only if a snapshot may be due, because a batch is probably being applied right now.
        let (size, checked_at) = self.last_size;
        let is_recent = self.trigger.entries() < checked_at + SIZE_CHECK_INTERVAL;
        if !self.trigger.is_due(if is_recent { size } else { 0 }) {
            return Ok(());
        }
        // The snapshot should cover the whole log file that is about to be closed.
        completion::complete_all(core);
        let len = estimated_len(&core.db);
        self.last_size = (len, self.trigger.entries());
        if !self.trigger.is_due(len) || core.lifecycle.has_failed() {
            return Ok(());
        }
        let rate = rate_for(len, self.last_due.elapsed());
        self.restart();
        let includes = log.roll()?.zxid;
        if core.storage.integrity.skip_snapshot() {
            warn!("skipping a snapshot because the data in memory may be wrong");
        } else if !spawn(core, Job { rate, includes, yields_to_elections: false }) {
            warn!("skipping a snapshot because the previous one is still being written");
        }
        Ok(())
    }

    fn restart(&mut self) {
        self.trigger.restart(options::hash_key());
        (self.last_due, self.last_size) = (Instant::now(), (0, 0));
    }
}

/// Returns the rate, in bytes per second, at which a snapshot of `len` bytes ends well within `interval`.
pub(super) fn rate_for(len: u64, interval: Duration) -> f64 {
    (len as f64 / (interval.as_secs_f64() * SHARE_OF_TIME).max(f64::MIN_POSITIVE)).max(RATE_MIN)
}

/// A snapshot to write in the background.
#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    /// The write rate in bytes per second.
    pub(super) rate: f64,
    /// A logged transaction that the snapshot should include, so that no start needs the log file that ends with it.
    pub(super) includes: Zxid,
    /// Whether the snapshot pauses while the member has no leader, and is cancelled if the synchronization would have
    /// to wait for it.
    pub(super) yields_to_elections: bool,
}

/// Starts a thread that writes a snapshot. Returns false if the previous snapshot is still being written.
pub(super) fn spawn(core: &Arc<Core>, job: Job) -> bool {
    if !core.storage.snapshotting.try_begin() {
        return false;
    }
    let shared = Arc::clone(core);
    let spawned = std::thread::Builder::new().name("snapshot".to_owned()).spawn(move || {
        let core = &*shared;
        wait_until_applied(core, job.includes);
        // A failed snapshot loses nothing, because the logs since the last snapshot are kept.
        let tree = RateLimitedTree::new(core, job.rate, job.yields_to_elections);
        if write(core, &tree).is_ok() && core.config.storage.purge.after_snapshots {
            purge::purge_now(core);
        }
        core.storage.snapshotting.finish();
    });
    if let Err(error) = spawned {
        core.storage.snapshotting.finish();
        count_failure(&core.stats, &core.storage);
        error!(%error, "cannot start a thread to write a snapshot");
    }
    true
}

/// Waits briefly for a member's tree to catch up with its log.
fn wait_until_applied(core: &Core, zxid: Zxid) {
    let deadline = Instant::now() + COMMIT_WAIT_MAX;
    while core.db.tree.read().last_zxid() < zxid && core.is_established() && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Writes a snapshot immediately and without rate limiting, because the caller is waiting. The server keeps
/// serving.
///
/// # Errors
/// Fails on a disk error, which has already been logged and counted.
pub(crate) fn take_snapshot_now(core: &Core) -> Result<SnapshotInfo, StorageError> {
    if core.limits.is_disk_low() {
        // Otherwise no purge could remove the transactions that the snapshot covers.
        core.storage.integrity.wants_new_log.store(true, Relaxed);
    }
    write(core, &core.db)
}

/// Returns the approximate length of an uncompressed snapshot, in bytes.
pub(super) fn estimated_len(db: &Database) -> u64 {
    estimated_len_of(&db.tree.read())
}

/// Like [`estimated_len`], for any tree.
pub(super) fn estimated_len_of(tree: &Tree) -> u64 {
    tree.approximate_data_size() + tree.node_count() * NODE_LEN
}

fn count_failure(stats: &ServerStats, storage: &Storage) {
    stats.snapshot_error_count.increment();
    storage.last_snapshot.record_failure();
}

fn write(core: &Core, tree: &impl SharedTree) -> Result<SnapshotInfo, StorageError> {
    let _one_at_a_time = core.storage.lock_for_snapshot();
    write_locked(core, tree)
}

/// Writes a snapshot, and logs and counts the result. The caller must hold the snapshot lock.
pub(super) fn write_locked(core: &Core, tree: &impl SharedTree) -> Result<SnapshotInfo, StorageError> {
    let start = Instant::now();
    let (storage, options) = (&core.storage, options::snapshot(&core.config));
    let written = match &storage.change_recorder {
        Some(recorder) => recorder.write_snapshot(tree, options),
        None => write_snapshot(&*storage.disk, &storage.dirs.snapshots, tree, options),
    };
    match &written {
        Ok(info) => {
            core.stats.snapshottime.record(millis(start.elapsed()));
            info!(zxid = %info.zxid, bytes = info.len, took_ms = millis(start.elapsed()), "snapshot taken");
            core.storage.last_snapshot.record(info.clone());
        }
        Err(_) if tree.is_cancelled() => info!("cancelled a snapshot for a synchronization or a shutdown"),
        Err(error) => {
            count_failure(&core.stats, &core.storage);
            error!(
                error = chain(error),
                "a snapshot could not be written; the logs grow until a snapshot succeeds"
            );
            quorum::report_if_damaged(core, &error.source);
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::server;

    #[test]
    fn snapshot_is_cancelled_for_a_leaders_snapshot_but_not_for_another_waiter() {
        let core = server(1, |_| ());
        let (tree, storage) = (RateLimitedTree::new(&core, RATE_MIN, false), &core.storage);
        let turn = storage.snapshotting.lock();
        std::thread::scope(|scope| {
            scope.spawn(|| drop(storage.snapshotting.lock()));
            while !storage.snapshotting.is_urgent() {
                std::thread::yield_now();
            }
            let for_waiter = tree.is_cancelled();
            let _received = storage.snapshot_suspensions.begin();
            let for_leader = tree.is_cancelled();
            drop(turn);
            assert_eq!((for_waiter, for_leader), (false, true));
        });
    }
}
