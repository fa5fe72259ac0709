//! An ensemble member's disk operations other than log appends.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use tracing::{error, info, warn};
use zabra_storage::{Marker, ReceiveError, RecoveryOrigin, Replaced, TruncateError, TxnLog};
use zabra_system::chain;
use zabra_types::Zxid;
use zabra_zab::{Input, ReloadOutcome, StoreOp, Ticket};

use super::evidence;
use crate::memory::LoadWatch;
use crate::options;
use crate::quorum::namespaces::compared_state;
use crate::quorum::{self, files};
use crate::state::Core;
use crate::state::ensemble::Ensemble;
use crate::state::memory::MemoryGuard;
use crate::stats::millis;

/// Performs a durable storage operation, and returns the input that reports its result. All earlier writes
/// are already on disk.
///
/// # Errors
/// Fails on a disk error. The server must then stop.
pub(super) fn store(
    core: &Arc<Core>,
    log: &mut TxnLog,
    ticket: Ticket,
    op: StoreOp,
) -> Result<Input, String> {
    let Some(ensemble) = &core.ensemble else { return Ok(Input::CannotTruncate(ticket)) };
    let dirs = &core.storage.dirs;
    match op {
        StoreOp::Flush => {}
        StoreOp::Membership(membership) => {
            files::store(&core.config, ensemble.id(), &membership)?;
            core.storage.files.track_configuration(&files::current(&core.config));
        }
        StoreOp::AcceptedEpoch(epoch) => {
            zabra_storage::write_accepted_epoch(&*core.storage.disk, &dirs.snapshots, epoch)
                .map_err(|error| format!("cannot write the accepted epoch: {}", chain(&error)))?;
        }
        StoreOp::CurrentEpoch(epoch) => {
            zabra_storage::write_current_epoch(&*core.storage.disk, &dirs.snapshots, epoch)
                .map_err(|error| format!("cannot write the current epoch: {}", chain(&error)))?;
        }
        StoreOp::Truncate(zxid, old) => {
            if !truncate(core, ensemble, log, zxid, old.into())? {
                return Ok(Input::CannotTruncate(ticket));
            }
        }
        StoreOp::History(update) => quorum::lineage::write(core, ensemble, &update)
            .map_err(|error| format!("cannot write the history file: {}", chain(&error)))?,
        StoreOp::Snapshot(zxid, old) => install(core, ensemble, log, zxid, old.into())?,
        StoreOp::Reload => {
            let _no_purge = core.storage.purge_suspensions.begin();
            let _no_snapshot = core.storage.snapshotting.lock();
            return Ok(Input::Reloaded { ticket, outcome: reload(core)? });
        }
    }
    Ok(Input::Stored(ticket))
}

/// Frees the tree, to make room for another one.
fn free_tree(core: &Core) {
    let old = quorum::vacate_tree(core, &mut core.serving_state.lock());
    MemoryGuard::free(old);
}

/// Replaces the tree with one built from this server's files. The caller must exclude snapshots and purges.
fn reload(core: &Core) -> Result<ReloadOutcome, String> {
    let (zxid, before) = {
        let tree = core.db.tree.read();
        (tree.last_zxid(), compared_state(&tree, &mut None))
    };
    match zabra_storage::reload(&core.storage.disk, &options::recover(&core.config), zxid, || free_tree(core))
    {
        Ok(tree) => {
            let outcome = ReloadOutcome::of(before, compared_state(&tree, &mut None));
            let _no_requests = core.serving_state.lock();
            quorum::swap_tree(core, tree);
            Ok(outcome)
        }
        // Without a tree, this server must take no part in the ensemble.
        Err(cause) if core.db.tree.read().is_placeholder() => Err(format!(
            "cannot reload the data from disk: {}; check the disk, and restart this server",
            chain(&cause)
        )),
        Err(cause) => {
            core.storage.integrity.wants_evidence.store(true, Relaxed);
            error!(
                error = chain(&cause),
                "cannot reload the data from this server's disk; check the disk; a snapshot from a leader is needed"
            );
            Ok(ReloadOutcome::Failed)
        }
    }
}

/// Discards the transactions after `zxid`, which the leader does not have. Reloads the tree if any of them
/// were already applied. Returns false if that is not possible, in which case nothing was changed.
fn truncate(
    core: &Core,
    ensemble: &Ensemble,
    log: &mut TxnLog,
    zxid: Zxid,
    replaced: Replaced,
) -> Result<bool, String> {
    let _no_purge = core.storage.purge_suspensions.begin();
    let _no_snapshot = core.storage.snapshotting.lock();
    let is_ahead = core.db.tree.read().last_zxid() > zxid;
    let truncated = match zabra_storage::truncate(
        &core.storage.disk,
        &options::recover(&core.config),
        zxid,
        replaced,
        is_ahead.then_some(|| free_tree(core)),
    ) {
        Ok(truncated) => truncated,
        Err(TruncateError::Disk(error)) => {
            return Err(format!("cannot truncate the transaction log to {zxid}: {}", chain(&error)));
        }
        Err(error) => {
            if core.db.tree.read().is_placeholder() {
                // No file has changed, and the newest ones may be sound although the older ones are not.
                reload(core)?;
            }
            warn!(%zxid, error = chain(&error), "cannot truncate the transaction log; a full snapshot from the leader is needed");
            return Ok(false);
        }
    };
    log.restart_after(zxid).map_err(|error| chain(&error))?;
    if let Some(reloaded) = truncated.reloaded {
        if let RecoveryOrigin::Snapshot { zxid, .. } = reloaded.report.origin {
            *ensemble.base.lock() = zxid;
        }
        let _no_requests = core.serving_state.lock();
        quorum::replace_tree(core, reloaded.tree);
    }
    Ok(true)
}

/// Frees the old tree, loads the snapshot received from the leader, and replaces the files with it.
fn install(
    core: &Arc<Core>,
    ensemble: &Ensemble,
    log: &mut TxnLog,
    zxid: Zxid,
    replaced: Replaced,
) -> Result<(), String> {
    let start = Instant::now();
    let Some(((snapshot, _no_new_snapshot), old)) = ensemble.adopted_snapshot.lock().take() else {
        return Err(
            "internal error: asked to load a snapshot that was never received; please report this".to_owned()
        );
    };
    info!(%zxid, "loading the leader's snapshot");
    MemoryGuard::free(old);
    let _watch = LoadWatch::start(&core.live.config(), "the leader's data");
    let _no_purge = core.storage.purge_suspensions.begin();
    let _no_other = core.storage.snapshotting.lock();
    let replaced = evidence::classify(&core.config, &core.storage, replaced);
    core.storage.integrity.trust_tree();
    let installed = snapshot.install(&options::recover(&core.config), zxid, replaced);
    let (tree, written) = installed.map_err(|error| match error {
        ReceiveError::Disk(_) => format!("cannot write the leader's snapshot to disk: {}", chain(&error)),
        _ => format!(
            "cannot load the leader's snapshot: {}. This server's own data is unchanged; restart it, and if that fails \
             again, restart the leader",
            chain(&error)
        ),
    })?;
    log.restart_after(zxid).map_err(|error| chain(&error))?;
    for marker in [Marker::Quarantined, Marker::Disputed] {
        if let Err(error) = marker.remove(&*core.storage.disk, &core.config.storage.data_dir) {
            warn!(error = chain(&error), "cannot record that this server's data was replaced");
        }
    }
    *ensemble.base.lock() = zxid;
    core.storage.snapshot_requests.has_installed.store(true, Relaxed);
    let nodes = tree.node_count();
    {
        let _no_requests = core.serving_state.lock();
        quorum::replace_tree(core, tree);
    }
    info!(%zxid, nodes, bytes = written.len, took_ms = millis(start.elapsed()), "wrote the leader's snapshot to disk");
    Ok(())
}
