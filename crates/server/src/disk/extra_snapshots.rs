//! Takes a snapshot after each start and election, and before a third log file follows the newest snapshot.
//!
//! ZooKeeper takes one whenever it starts standalone or begins to lead, and its operators depend on that. Their cleanup
//! scripts keep only the newest few logs, and their containers often keep `dataDir` but not `dataLogDir`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tracing::{info, warn};
use zabra_config::Config;
use zabra_storage::{
    DataDirs, Disk, LOGS_NEEDED_MAX, RecoveryOrigin, RecoveryReport, StorageError, count_needed_logs,
    list_logs, list_snapshots, write_snapshot,
};
use zabra_system::chain;
use zabra_tree::Tree;
use zabra_types::Zxid;
use zabra_zab::Agreement;

use super::reclaim::room_for_snapshot;
use super::reserve;
use super::scrub::is_tree_trusted;
use super::snapshots::{self, Job, RATE_AT_START, RATE_MIN, estimated_len, estimated_len_of};
use crate::options;
use crate::state::Core;
use crate::state::storage::{SnapshotCause, SnapshotRequest};

/// How long a member serves after an election before it takes a snapshot. Clients reconnect during this time, and
/// another election may follow.
const ELECTION_DELAY: Duration = Duration::from_secs(1);
/// The shortest time from one requested snapshot to the next one for an election.
const ELECTION_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between attempts while a request has to wait.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The reason why a snapshot is not taken, which the operator should know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Mismatch,
    NoRoom,
}

impl Obstacle {
    fn log(self) {
        let reason = match self {
            Self::Mismatch => "the data may be wrong, as a digest mismatch shows",
            Self::NoRoom => "the disk has too little free space",
        };
        warn!(
            "postponing a snapshot, because {reason}. The next start needs every transaction log since the last \
             snapshot, so remove old files only with autopurge or zabra data purge"
        );
    }
}

/// Carries out the server's [snapshot requests](SnapshotRequest).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExtraSnapshots {
    last_begun: Option<Instant>,
    /// The obstacle that was logged for the pending request.
    logged: Option<Obstacle>,
}

impl ExtraSnapshots {
    /// Makes the first attempt at once, so that even a server that is stopped immediately takes its snapshot.
    pub(crate) fn start(core: &Arc<Core>) -> Self {
        Self::default().attempt(core)
    }

    /// Runs until the task is dropped.
    pub(crate) async fn run(mut self, core: Arc<Core>) {
        let requests = &core.storage.snapshot_requests;
        loop {
            match requests.pending() {
                Some(_) => _ = tokio::time::timeout(RETRY_INTERVAL, requests.added.notified()).await,
                None => requests.added.notified().await,
            }
            let job = Arc::clone(&core);
            self = spawn_blocking(move || self.attempt(&job)).await.unwrap_or(self);
        }
    }

    fn attempt(mut self, core: &Arc<Core>) -> Self {
        let requests = &core.storage.snapshot_requests;
        let Some(request) = requests.pending() else { return self };
        let is_settled = self.try_begin(core, request).unwrap_or_else(|error| {
            warn!(
                error = chain(&error),
                "cannot check whether a snapshot is needed; check the data directories"
            );
            true
        });
        if is_settled {
            requests.remove(request);
            self.logged = None;
        }
        self
    }

    /// Starts the snapshot if it may be taken now. Returns false if the request has to wait.
    fn try_begin(&mut self, core: &Arc<Core>, request: SnapshotRequest) -> Result<bool, StorageError> {
        let (storage, is_election) = (&core.storage, request.cause == SnapshotCause::Election);
        // Until a member has synchronized, its tree may have uncommitted transactions from the end of its log.
        if !core.is_established()
            || core.lifecycle.is_shutting_down()
            || storage.snapshotting.has_begun()
            || is_election && request.made_at.elapsed() < ELECTION_DELAY
        {
            return Ok(false);
        }
        let snapshots = list_snapshots(&*storage.disk, &storage.dirs.snapshots)?;
        let newest = snapshots.iter().rfind(|file| !storage.unusable_snapshots.contains(&file.path));
        let newest = newest.map_or(Zxid::NONE, |file| file.zxid);
        if request.zxid <= newest {
            return Ok(true);
        }
        // An election starts a new log file only if it truncates the log.
        if is_election
            && self.last_begun.is_some_and(|last| last.elapsed() < ELECTION_INTERVAL)
            && !needs_many_logs(&*storage.disk, &storage.dirs, newest)?
        {
            return Ok(false);
        }
        let len = estimated_len(&core.db);
        let is_short = storage.disk.is_shared() && !has_room(reserve::spare(storage, &core.limits), len);
        let obstacle =
            has_mismatch(core).then_some(Obstacle::Mismatch).or(is_short.then_some(Obstacle::NoRoom));
        if let Some(obstacle) = obstacle {
            if self.logged.replace(obstacle) != Some(obstacle) {
                obstacle.log();
            }
            return Ok(false);
        }
        let job = Job { rate: rate(request.cause, len), includes: request.zxid, yields_to_elections: true };
        if !snapshots::spawn(core, job) {
            return Ok(false);
        }
        storage.snapshot_requests.restarts_count.store(true, Relaxed);
        self.last_begun = Some(Instant::now());
        Ok(true)
    }
}

/// Returns the rate at which to write a snapshot of `len` bytes, in bytes per second.
fn rate(cause: SnapshotCause, len: u64) -> f64 {
    match cause {
        SnapshotCause::Start => RATE_AT_START,
        SnapshotCause::Election => RATE_MIN,
        // The snapshot should be finished well before the fourth file begins.
        SnapshotCause::ThirdLog { file_time } => snapshots::rate_for(len, file_time).min(RATE_AT_START),
    }
}

/// Returns whether a digest mismatch or a dispute is unresolved. A snapshot of the tree would then hide the
/// mismatch from the next start, and let a purge remove the files with the right data.
fn has_mismatch(core: &Core) -> bool {
    let first = Zxid::from_raw(core.stats.first_digest_mismatch.load(Relaxed));
    let member = core.integrity();
    let is_confirmed =
        member.is_some_and(|it| it.agreement == Agreement::Agrees && it.agreed_at >= Some(first));
    let started_with_mismatch = core.storage.integrity.started_with_mismatch.load(Relaxed);
    member.map_or(started_with_mismatch, |it| it.has_mismatch)
        || first != Zxid::ZERO && !is_confirmed
        || core.storage.integrity.wants_evidence.load(Relaxed)
        || !is_tree_trusted(core)
}

/// Returns whether `spare` bytes hold a snapshot of `len` bytes, and after it the one that would free a full disk.
fn has_room(spare: u64, len: u64) -> bool {
    spare / 2 >= room_for_snapshot(len)
}

fn needs_many_logs(disk: &dyn Disk, dirs: &DataDirs, snapshot: Zxid) -> Result<bool, StorageError> {
    Ok(count_needed_logs(&list_logs(disk, &dirs.logs)?, snapshot) >= LOGS_NEEDED_MAX)
}

/// Takes a standalone server's snapshot before it serves, if its first write would make a start depend on a fourth
/// log file. That happens when several runs in a row end before their snapshots do.
pub(crate) fn take_if_overdue(disk: &dyn Disk, config: &Config, tree: &Tree, report: &RecoveryReport) {
    let RecoveryOrigin::Snapshot { zxid, .. } = report.origin else { return };
    let dirs = options::recover(config).dirs;
    // With `txnLogSizeLimitInKb`, the operator has asked for many logs for each snapshot.
    let is_overdue = report.replayed > 0
        && !report.ends_with_mismatch()
        && config.storage.log_size_max.is_none()
        && needs_many_logs(disk, &dirs, zxid).unwrap_or(false);
    let spare = || reserve::spare_in(&dirs.snapshots, config.limits.disk_reserve);
    if !is_overdue || disk.is_shared() && !has_room(spare(), estimated_len_of(tree)) {
        return;
    }
    // After a failure, the attempt in the background reports the error.
    if let Ok(info) = write_snapshot(disk, &dirs.snapshots, tree, options::snapshot(config)) {
        info!(zxid = %info.zxid, bytes = info.len, "snapshot taken before serving, because earlier runs left none");
    }
}

#[cfg(test)]
mod tests {
    use zabra_config::Mode;
    use zabra_storage::{Epochs, RecentHistory, TxnLog, log_name};
    use zabra_testkit::eventually;
    use zabra_types::Epoch;
    use zabra_zab::Role;

    use super::*;
    use crate::disk::snapshots::{LogVolume, SnapshotScheduler};
    use crate::quorum;
    use crate::state::ensemble::Ensemble;
    use crate::testing::{create_node, server};

    fn core() -> Arc<Core> {
        let core = server(1, |_| ());
        core.storage.dirs.prepare(&*core.storage.disk, true).unwrap();
        core
    }

    fn write(core: &Core) -> Zxid {
        let mut tree = core.db.tree.write();
        let path = format!("/n{}", tree.last_zxid().raw());
        create_node(&mut tree, &path, &[0; 1000]);
        tree.last_zxid()
    }

    /// Makes an attempt, and returns the zxids of all snapshots.
    fn attempt(extra: &mut ExtraSnapshots, core: &Arc<Core>) -> Vec<i64> {
        *extra = extra.attempt(core);
        eventually("the snapshot ends", || !core.storage.snapshotting.has_begun());
        let files = list_snapshots(&*core.storage.disk, &core.storage.dirs.snapshots).unwrap();
        files.iter().map(|file| file.zxid.raw()).collect()
    }

    /// Returns whether a snapshot begins for an election that ended `age` ago.
    fn begins_after_election(extra: &mut ExtraSnapshots, core: &Arc<Core>, age: Duration) -> bool {
        let made_at = Instant::now().checked_sub(age).unwrap();
        let request = SnapshotRequest { zxid: write(core), cause: SnapshotCause::Election, made_at };
        let has_begun = extra.try_begin(core, request).unwrap();
        eventually("the snapshot ends", || !core.storage.snapshotting.has_begun());
        has_begun
    }

    #[test]
    fn run_of_elections_causes_one_snapshot_until_a_third_log_is_needed() {
        let (core, mut extra) = (core(), ExtraSnapshots::default());
        assert!(begins_after_election(&mut extra, &core, ELECTION_DELAY));
        for _ in 1..LOGS_NEEDED_MAX {
            let log = core.storage.dirs.logs.join(log_name(write(&core)));
            core.storage.disk.create(&log).unwrap();
            assert!(!begins_after_election(&mut extra, &core, ELECTION_DELAY));
        }
        core.storage.disk.create(&core.storage.dirs.logs.join(log_name(write(&core)))).unwrap();
        assert!(begins_after_election(&mut extra, &core, ELECTION_DELAY));
        extra.last_begun = Instant::now().checked_sub(ELECTION_INTERVAL);
        assert!(begins_after_election(&mut extra, &core, ELECTION_DELAY));
    }

    #[test]
    fn snapshot_waits_for_an_election_and_gives_way_to_a_synchronization() {
        let mut core = core();
        let Mode::Ensemble(settings) = &core.config.mode else { unreachable!() };
        let recent = RecentHistory { floor: Zxid::ZERO, txns: Vec::new() };
        let member =
            quorum::member(&core.config, settings, Epochs::default(), Zxid::ZERO, recent, Default::default());
        let ensemble = Ensemble::new(settings.id, &member.peer, Zxid::ZERO, core.clock.now());
        Arc::get_mut(&mut core).unwrap().ensemble = Some(ensemble);
        let storage = &core.storage;
        let names = || {
            Vec::from_iter(storage.disk.list(&storage.dirs.snapshots).unwrap().into_iter().map(|it| it.name))
        };
        let begin = || {
            assert!(snapshots::spawn(
                &core,
                Job { rate: RATE_MIN, includes: write(&core), yields_to_elections: true }
            ));
            eventually("the snapshot has a file", || !names().is_empty());
        };

        begin();
        drop(storage.snapshotting.lock());
        eventually("the snapshot ends", || !storage.snapshotting.has_begun());
        assert_eq!((names(), storage.last_snapshot.failures()), (Vec::new(), 0));

        begin();
        core.ensemble.as_ref().unwrap().role.lock().role = Role::Leading(Epoch::new(1));
        eventually("the snapshot ends", || !storage.snapshotting.has_begun());
        assert_eq!(names(), ["snapshot.2"]);
    }

    #[test]
    fn synchronization_by_snapshot_needs_no_second_snapshot() {
        let (core, mut extra) = (core(), ExtraSnapshots::default());
        core.storage.snapshot_requests.has_installed.store(true, Relaxed);
        core.storage.snapshot_requests.add_for_role(write(&core));
        assert_eq!(attempt(&mut extra, &core), [0; 0]);
    }

    #[test]
    fn snapshot_waits_until_a_dispute_is_resolved() {
        let (core, mut extra) = (core(), ExtraSnapshots::default());
        core.storage.integrity.wants_evidence.store(true, Relaxed);
        core.storage.snapshot_requests.add_for_role(write(&core));
        assert_eq!(attempt(&mut extra, &core), [0; 0]);
        core.storage.integrity.wants_evidence.store(false, Relaxed);
        assert_eq!(attempt(&mut extra, &core), [1]);
    }

    #[test]
    fn large_tree_gets_a_snapshot_when_the_third_log_file_begins() {
        let (core, mut extra) = (core(), ExtraSnapshots::default());
        let mut scheduler = SnapshotScheduler::new(&core.config, LogVolume::default());
        let mut fill_file = || {
            let mut log =
                TxnLog::open(Arc::clone(&core.storage.disk), options::log(&core.config), write(&core));
            // The log stays far shorter than the snapshot, so `snapCount` takes none.
            scheduler.after_flush(&core, &mut log, LogVolume { entries: 800_000, bytes: 1 }).unwrap();
            attempt(&mut extra, &core)
        };
        assert_eq!([fill_file(), fill_file(), fill_file(), fill_file()], [&[][..], &[2], &[2], &[2, 4]]);
    }
}
