//! Loads a server's data at startup, and builds the shared state from it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tracing::{error, info, warn};
use zabra_config::{Config, Mode};
use zabra_net::sasl::Logins;
use zabra_net::transport::PortSecurity;
use zabra_node::{Serving, SessionTracker};
use zabra_storage::{
    ChangeRecorder, Disk, Epochs, MemberError, RecentHistory, Recovered, RecoveredMember, RecoveryOrigin,
    RecoveryReport, Recreation, TrackedDisk, TxnLog,
};
use zabra_system::Clock;
use zabra_types::{Epoch, ServerId, Zxid};
use zabra_zab::{HistoryRecord, LogState};

use super::StartError;
use crate::disk::snapshots::LogVolume;
use crate::memory::LoadWatch;
use crate::state::conns::{FlushWorker, Flusher};
use crate::state::ensemble::Ensemble;
use crate::state::serving::ServingState;
use crate::state::{Core, CoreParts};
use crate::stats::millis;
use crate::{options, quorum};

/// The server id embedded in a standalone server's session ids, as in ZooKeeper.
const STANDALONE_ID: ServerId = ServerId::new(1);

/// A summary of the data recovered at startup.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The zxid of the last recovered transaction.
    pub last_zxid: Zxid,
    /// The snapshot that recovery started from, if any.
    pub snapshot: Option<PathBuf>,
    /// Whether this server has no database and may not start with an empty one, so it must wait for a leader
    /// to send one.
    pub is_missing: bool,
    /// Number of transactions replayed after the snapshot, or from the first log if there was none.
    pub txns_replayed: u64,
    /// Number of znodes, as `srvr` counts them.
    pub node_count: u64,
    /// Number of recovered sessions, whose clients may reconnect.
    pub session_count: usize,
    /// How long recovery took.
    pub took: Duration,
}

/// The state that recovery produces for starting the server.
pub(super) struct RecoveredParts {
    pub(super) core: Core,
    pub(super) flush_worker: FlushWorker,
    pub(super) recovery: Recovery,
    pub(super) log: TxnLog,
    pub(super) replayed: LogVolume,
}

pub(super) fn recover(
    config: Config,
    disk: Arc<dyn Disk>,
    logins: Logins,
    security: PortSecurity,
) -> Result<RecoveredParts, StartError> {
    let start = Instant::now();
    let _watch = LoadWatch::start(&config, "this server's data");
    // A file that the server wrote past the wrapper would look like another program's, so the name is shadowed.
    let files = Arc::new(TrackedDisk::new(disk));
    let disk: Arc<dyn Disk> = Arc::<TrackedDisk>::clone(&files);
    let failed = |source| StartError::Data { data_dir: config.storage.data_dir.clone(), source };
    let mut replayed = LogVolume::default();
    let mut replay_begun = None;
    let settings = match &config.mode {
        Mode::Ensemble(settings) => Some(settings.as_ref().clone()),
        Mode::Standalone => None,
    };
    let mut last_change = None;
    let on_replay = |zxid, payload: &[u8]| {
        if zabra_storage::changes_znodes(payload) {
            last_change = Some(zxid);
        }
        replay_begun.get_or_insert_with(Instant::now);
        replayed.entries += 1;
        replayed.bytes += payload.len() as u64;
    };
    let recover = options::recover(&config);
    let (recovered, found) = load_data(&config, &disk, on_replay)?;
    let restored = Instant::now();
    let replay_begun = replay_begun.unwrap_or(restored);
    let fails_digest = recovered.fails_digest();
    let report = recovered.report;
    let has_mismatch = report.ends_with_mismatch();
    let mut tree = recovered.tree;
    crate::ttl::warn_if_unrecognized(&tree);
    // In an ensemble only transactions may change the tree, because servers compare digests.
    let orphans = if settings.is_some() { 0 } else { tree.remove_orphan_ephemerals() };
    if orphans > 0 {
        info!(nodes = orphans, "removed ephemeral nodes of sessions that no longer exist");
        // No transaction records the removal, so write a snapshot before logging anything that depends on it.
        zabra_storage::write_snapshot(&*disk, &recover.dirs.snapshots, &tree, options::snapshot(&config))
            .map_err(|error| failed(error.into()))?;
    }
    if settings.is_none() && orphans == 0 {
        crate::disk::extra_snapshots::take_if_overdue(&*disk, &config, &tree, &report);
    }
    let last = tree.last_zxid();
    let log = TxnLog::open(Arc::clone(&disk), options::log(&config), last);
    let change_recorder = settings.is_none().then(|| {
        ChangeRecorder::start(Arc::clone(&disk), &recover, config.storage.force_sync, last, last_change)
    });
    let change_recorder = change_recorder.transpose().map_err(|error| failed(error.into()))?;
    let clock = Clock::start();
    let id = settings.as_ref().map_or(STANDALONE_ID, |settings| settings.id);
    let local_sessions = settings.is_some() && config.sessions.local_enabled;
    let sessions = SessionTracker::new(id, Clock::id_seed(), config.sessions.tick_time)
        .with_local_sessions(local_sessions);
    let recovery = Recovery {
        last_zxid: last,
        snapshot: match &report.origin {
            RecoveryOrigin::Snapshot { file, .. } => Some(file.clone()),
            RecoveryOrigin::Logs | RecoveryOrigin::Empty | RecoveryOrigin::Missing => None,
        },
        is_missing: report.origin == RecoveryOrigin::Missing,
        txns_replayed: report.replayed,
        node_count: tree.node_count(),
        session_count: tree.sessions().len(),
        took: start.elapsed(),
    };
    let (member, ensemble) = match (settings, found) {
        (Some(settings), Some((epochs, recent, base, history, log_state))) => {
            let is_empty = epochs.current == Epoch::default() && last <= Zxid::ZERO;
            quorum::host_names::decide_at_start(&config, &*disk, &security, is_empty);
            let mut member = quorum::member(&config, &settings, epochs, recovered.last_zxid, recent, history);
            member.peer.set_log_state(log_state);
            if has_mismatch {
                member.peer.mark_as_mismatched();
            }
            if report.may_have_data_at_zero {
                member.peer.mark_data_at_zero();
            }
            if zabra_storage::is_restored_zxid(last) {
                // This server stopped during the restore of its ensemble.
                let above =
                    zabra_storage::restore_epoch(&*disk, &recover.dirs.snapshots).map_err(|source| {
                        StartError::Epochs { data_dir: config.storage.data_dir.clone(), source }
                    })?;
                member.peer.lead_above(above.unwrap_or_default());
            }
            let ensemble = Ensemble::new(id, &member.peer, base, clock.now());
            ensemble.update_config_znode(&mut tree);
            (Some(member), Some(ensemble))
        }
        _ => (None, None),
    };
    let (waker, wakes) = Flusher::new();
    let (options, now) = (options::serving(&config), clock.now());
    let serving = match member {
        Some(_) => Serving::member(options, sessions, now),
        None => Serving::standalone(options, sessions, &tree, now),
    };
    let serving_state = ServingState { serving, member };
    let unusable_snapshots = report.rejected.into_iter().map(|snapshot| snapshot.file).collect();
    let parts = CoreParts {
        clock,
        disk: files,
        flusher: waker,
        serving_state,
        tree,
        ensemble,
        unusable_snapshots,
        logins,
        security,
    };
    let mut core = Core::new(config, parts);
    core.storage.change_recorder = change_recorder;
    track_files(&core)?;
    if !core.is_member() && recovery.txns_replayed > 0 {
        core.storage.snapshot_requests.add_for_role(last);
    }
    core.stats.dbinittime.record(millis(recovery.took));
    core.stats.startup_snap_load_time.record(millis(replay_begun.duration_since(start)));
    core.stats.startup_txns_load_time.record(millis(restored.duration_since(replay_begun)));
    core.stats.startup_txns_loaded.record(recovery.txns_replayed);
    core.stats.digest_mismatches_count.add(report.mismatches);
    core.storage.integrity.started_with_mismatch.store(has_mismatch, Relaxed);
    core.storage.integrity.fails_digest.store(fails_digest, Relaxed);
    Ok(RecoveredParts { core, flush_worker: wakes, recovery, log, replayed })
}

/// A member's epochs, recent transactions, snapshot zxid, history with whether it has lost data, and log state.
type MemberState = (Epochs, RecentHistory, Zxid, (HistoryRecord, bool), LogState);

/// Recovers the data, and fails if the server must not start with it.
pub(super) fn load_data(
    config: &Config,
    disk: &Arc<dyn Disk>,
    on_replay: impl FnMut(Zxid, &[u8]) + Send,
) -> Result<(Recovered, Option<MemberState>), StartError> {
    let (recover, data_dir) = (options::recover(config), || config.storage.data_dir.clone());
    let failed = |source| StartError::Data { data_dir: data_dir(), source };
    if config.mode == Mode::Standalone {
        let recovered = zabra_storage::recover_standalone(disk, &recover, options::random(), on_replay)
            .map_err(failed)?;
        log_recovery(&recovered.report);
        // An ensemble member without a database waits to receive one from the leader.
        if recovered.report.origin == RecoveryOrigin::Missing {
            return Err(StartError::NoDatabase { data_dir: data_dir() });
        }
        return Ok((recovered, None));
    }
    let found = zabra_storage::recover_member(disk, &recover, quorum::recent_limits(config), on_replay);
    let RecoveredMember { recovered, epochs, recent, base, history, has_lost_data, log } =
        found.map_err(|error| match error {
            MemberError::Recover(source) => failed(source),
            MemberError::Epochs(source) => StartError::Epochs { data_dir: data_dir(), source },
        })?;
    log_recovery(&recovered.report);
    Ok((recovered, Some((epochs, recent, base, (history, has_lost_data), log))))
}

/// Records the recovered files, so that the server notices their deletion.
fn track_files(core: &Core) -> Result<(), StartError> {
    let (config, storage) = (&core.config, &core.storage);
    let recreation = if config.owns_process { Recreation::DataDir } else { Recreation::VersionDir };
    storage.files.track(&storage.dirs, &storage.unusable_snapshots, recreation).map_err(|error| {
        StartError::Data { data_dir: config.storage.data_dir.clone(), source: error.into() }
    })?;
    storage.files.track_configuration(&quorum::files::current(config));
    Ok(())
}

/// Logs the problems found during recovery.
fn log_recovery(report: &RecoveryReport) {
    for snapshot in &report.rejected {
        warn!(
            file = %snapshot.file.display(), reason = snapshot.reason,
            "a snapshot cannot be used; recovering from an older snapshot and the logs after it"
        );
    }
    for notice in &report.log_notices {
        warn!("{notice}");
    }
    for mismatch in &report.first_mismatches {
        error!(
            zxid = %mismatch.zxid, expected = mismatch.expected, actual = mismatch.actual,
            "digest mismatch: the tree differs from the state that was recorded when this transaction was logged"
        );
    }
    if let Some(zxid) = report.uncovered {
        warn!(%zxid, "the snapshot contains changes from transactions that are missing from the logs");
    }
}
