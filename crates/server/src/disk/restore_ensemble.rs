//! Replaces the database of a running ensemble, on its leader (admin command `restore?ensemble=true`).
//!
//! The restore is an ordinary Zab decision, so it takes effect on all servers or on none:
//!
//! 1. While the ensemble still serves, the leader loads the snapshot, ends its sessions ([`begin_timeline`])
//!    and writes it to a temporary file. Its zxid is in the leader's epoch, above all proposals.
//! 2. The leader makes that file its whole database and steps down. To the protocol, the database is now a
//!    proposal that only one server has logged.
//! 3. The leader has the highest zxid, so it wins the election and starts an epoch far above the old one. No
//!    log leads to its database, so every learner gets it as a snapshot.
//! 4. The leader answers once it has compared its checksums with those of the members.
//!
//! If the leader crashes in between and the others elect one of themselves, it gets their snapshot when it
//! returns, and the data is unchanged.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use tracing::warn;
use zabra_config::{Config, Mode};
use zabra_storage::{StagedRestore, TimelineOptions, begin_timeline, forget_restore_epoch, restored_zxid};
use zabra_system::{Clock, chain};
use zabra_tree::{Namespaces, Tree};
use zabra_types::{Epoch, ServerId, Zxid};
use zabra_zab::{CloseReason, LearnerData, LearnerPhase, LinkId, Role};

use super::restore::{self, MemberData, RestoreError, RestoreRequest, Restored};
use super::restore_kept::{keep_server_ids, settle_namespaces};
use crate::state::ensemble::Ensemble;
use crate::state::storage::ExclusiveAccess;
use crate::state::{self, Core};
use crate::stats::millis;
use crate::{options, quorum};

/// During an ensemble restore, how long the leader waits between sending its vote and disconnecting its
/// followers. The delay lets the vote arrive before the followers start their election. A follower keeps such
/// an early vote for 200 ms.
const VOTE_HEAD_START: Duration = Duration::from_millis(50);
/// The minimum time to wait for the outcome of the election.
const OUTCOME_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// How long a member may take to connect to the new leader before it is reported as absent.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Replaces the database of all servers in the ensemble with an uploaded snapshot. The restored data gets a
/// new epoch, which is far higher than both the known epoch and the ensemble's current epoch. May block for a
/// long time.
///
/// # Errors
/// See [`RestoreError`].
pub(crate) fn restore(
    core: &Arc<Core>,
    ensemble: &Ensemble,
    input: impl Read + 'static,
    request: RestoreRequest,
    authorize: impl FnOnce() -> Result<(), RestoreError>,
) -> Result<Restored, RestoreError> {
    let start = Instant::now();
    let _only_one = core.storage.restoring.try_lock().ok_or(RestoreError::Busy)?;
    let mut tree = restore::load(core, input, request)?;
    // The sender decides how long the upload takes, and may have lost its right meanwhile.
    authorize()?;
    let Role::Leading(epoch) = ensemble.role() else { return Err(RestoreError::Interrupted) };
    keep_server_ids(&mut tree, &core.db.tree.read());
    let mut timeline = begin_timeline(
        &mut tree,
        TimelineOptions {
            known_epoch: request.known_epoch.max(epoch),
            jitter: options::random() as u16,
            time: Clock::wall(),
            replaced: Some(&core.db.tree.read()),
            keep_sessions: false,
        },
    )?;
    let (namespaces, replaced) = {
        let serving_state = core.serving_state.lock();
        let members = quorum::namespaces::check_members(core, &serving_state);
        let live = core.db.tree.read();
        (settle_namespaces(&mut tree, &live, request.namespaces, members)?, live.namespaces().clone())
    };
    tree.renumber(restored_zxid(epoch));
    ensemble.update_config_znode(&mut tree);
    let storage = &core.storage;
    let staged = StagedRestore::write(&storage.disk, &storage.dirs, &tree, options::snapshot(&core.config))?;
    let tree = restore::read_back(core, staged.path(), tree)?;

    let (sender, outcome) = mpsc::sync_channel(1);
    let job_core = Arc::clone(core);
    let above = timeline.epoch;
    storage.log_queue.run_exclusively(Box::new(move |access| {
        // The receiver may be gone.
        let _ = sender.send(switch(&job_core, access, staged, tree, above, &replaced));
    }));
    let learners = outcome.recv().map_err(|_| RestoreError::Stopping)??;
    wait_for_own_vote(core);
    std::thread::sleep(VOTE_HEAD_START);
    if let Some(links) = ensemble.links() {
        learners.into_iter().for_each(|link| links.close(link, &CloseReason::NotLeading));
    }

    let (zxid, base) = wait_for_leader(core, ensemble).ok_or(RestoreError::Undecided)?;
    if let Err(error) = forget_restore_epoch(&*storage.disk, &storage.dirs.snapshots) {
        warn!(
            error = chain(&error),
            "cannot remove the restoreEpoch file, which is left over from the restore"
        );
    }
    verify_outcome(base == restored_zxid(epoch), zxid, above)?;
    timeline.epoch = zxid.epoch();
    core.stats.restore_time.record(millis(start.elapsed()));
    let members = wait_for_members(core, ensemble);
    let different = members.iter().filter(|(_, data)| **data == MemberData::Different);
    let different: Vec<_> = different.map(|(id, _)| id.to_string()).collect();
    if !different.is_empty() {
        return Err(RestoreError::MembersDiffer(different.join(", ")));
    }
    let old_files = storage.dirs.snapshots.join(restore::old_files_folder(Zxid::new(above, 0)));
    Ok(Restored { zxid, timeline, namespaces, members, old_files: Some(old_files) })
}

/// Waits until the leader has compared its data with that of every member that is connected or about to
/// connect, and returns the results.
fn wait_for_members(core: &Core, ensemble: &Ensemble) -> BTreeMap<ServerId, MemberData> {
    let (start, limit) = (Instant::now(), outcome_timeout(&core.config));
    loop {
        let mut members: BTreeMap<_, _> =
            ensemble.members().servers.keys().map(|id| (*id, MemberData::Absent)).collect();
        members.insert(ensemble.id(), MemberData::Same);
        for learner in core.serving_state.lock().member.iter().flat_map(|member| member.peer.learners()) {
            let Some(known) = learner.server.and_then(|id| members.get_mut(&id)) else { continue };
            *known = match learner.data {
                LearnerData::Same => MemberData::Same,
                LearnerData::Different => MemberData::Different,
                LearnerData::NoChecksums if learner.phase == LearnerPhase::Broadcast => MemberData::Unchecked,
                LearnerData::NoChecksums | LearnerData::NotComparedYet => MemberData::Pending,
            };
        }
        let is_awaited = |data: &MemberData| match data {
            MemberData::Pending => start.elapsed() < limit,
            MemberData::Absent => start.elapsed() < RECONNECT_TIMEOUT,
            _ => false,
        };
        if !members.values().any(is_awaited) || core.lifecycle.is_stopping() {
            return members;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the time to allow for an election, discovery and synchronization.
fn outcome_timeout(config: &Config) -> Duration {
    let Mode::Ensemble(settings) = &config.mode else { return OUTCOME_TIMEOUT_MIN };
    let limit = config.sessions.tick_time.saturating_mul(settings.init_limit_ticks.saturating_mul(3));
    limit.max(OUTCOME_TIMEOUT_MIN)
}

/// Decides whether the restore succeeded, once the ensemble has a leader and has reached `zxid`. `is_kept` is
/// whether this server's data is still based on the restored snapshot.
///
/// An epoch above `above` alone proves nothing. The followers may have accepted that epoch, lost this server
/// before its snapshot arrived, and continued with the old data.
fn verify_outcome(is_kept: bool, zxid: Zxid, above: Epoch) -> Result<(), RestoreError> {
    match (is_kept, zxid.epoch() > above) {
        (_, false) => Err(RestoreError::Outvoted),
        (false, true) => Err(RestoreError::Unconfirmed),
        (true, true) => Ok(()),
    }
}

/// Replaces this server's database with the staged one, and starts an election for an epoch higher than
/// `above`. Fails if the namespaces have changed since they were `replaced`. Returns the learner connections that the caller must close. Runs on the log thread.
fn switch(
    core: &Core,
    access: &mut ExclusiveAccess<'_>,
    staged: StagedRestore,
    tree: Tree,
    above: Epoch,
    replaced: &Namespaces,
) -> Result<Vec<LinkId>, RestoreError> {
    if !core.db.tree.read().namespaces().is_same(replaced) {
        return Err(RestoreError::Interrupted);
    }
    let zxid = tree.last_zxid();
    if !access.serving_state.member.as_ref().is_some_and(|member| member.peer.may_replace_history(zxid)) {
        return Err(RestoreError::Interrupted);
    }
    let old_files = restore::old_files_folder(Zxid::new(above, 0));
    let switched = staged.commit(above, &old_files, core.rules.field_limit()).map_err(|error| chain(&error));
    if let Err(why) = switched.and_then(|()| access.log.restart_after(zxid).map_err(|error| chain(&error))) {
        state::fail(core, format!("cannot switch to the restored database: {why}"));
        return Err(RestoreError::Undecided);
    }
    Ok(quorum::adopt_restored(core, access.serving_state, tree, above))
}

/// Waits until this server has voted. The vote follows an fsync, which can take longer than [`VOTE_HEAD_START`].
fn wait_for_own_vote(core: &Core) {
    let deadline = Instant::now() + outcome_timeout(&core.config);
    let is_leaving = || core.serving_state.lock().member.as_ref().is_some_and(|it| it.peer.is_leaving());
    while is_leaving() && Instant::now() < deadline && !core.lifecycle.is_stopping() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the ensemble has a leader and this server is in sync with the committed history. Returns the
/// last zxid of that history, and the zxid of the snapshot on which this server's data is based. Returns
/// `None` on timeout or if the server stops.
fn wait_for_leader(core: &Core, ensemble: &Ensemble) -> Option<(Zxid, Zxid)> {
    let deadline = Instant::now() + outcome_timeout(&core.config);
    while Instant::now() < deadline && !core.lifecycle.is_stopping() {
        // Roles change only under this lock.
        let serving_state = core.serving_state.lock();
        let last = core.db.tree.read().last_zxid();
        if ensemble.is_established() && !zabra_storage::is_restored_zxid(last) {
            return Some((last, *ensemble.base.lock()));
        }
        drop(serving_state);
        std::thread::sleep(POLL_INTERVAL);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_is_reported_as_failed_if_another_leader_replaced_the_data_even_though_the_epoch_increased() {
        let above = Epoch::new(70_000);
        let (low, high) = (Zxid::new(Epoch::new(4), 1), Zxid::new(Epoch::new(70_002), 1));
        assert!(verify_outcome(true, high, above).is_ok());
        assert!(matches!(verify_outcome(false, high, above), Err(RestoreError::Unconfirmed)));
        assert!(matches!(verify_outcome(false, low, above), Err(RestoreError::Outvoted)));
    }
}
