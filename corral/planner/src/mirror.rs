//! The host agent's decisions about mirrors, which move the disk of a running VM.
//!
//! The guest never runs on a disk that the cluster state does not name. The agent therefore pauses the guest
//! before the pivot, and resumes it only after the controller has switched the volume. Both disks are identical
//! during that pause, so the VM can start again from whichever disk the cluster state names.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    AttachedDisk, DesiredState, DiskId, HostPlan, MigrationRole, Mirror, MirrorPhase, MirrorReport,
    MirrorState, SavedMirror, VmId,
};

use crate::host::{Decision, HostAction, ObservedHost};

/// The state of a VM's latest mirror on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedMirror {
    /// The record on the host's disk.
    pub saved: SavedMirror,
    /// Whether the work of the current phase is in progress.
    pub is_working: bool,
    /// The copied share of the data, from 0 to 100.
    pub percent: u8,
}

/// An action that an agent performs on a VM's mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorAction {
    /// Cancels the work in progress, and syncs the record to disk.
    Save(SavedMirror),
    /// Starts the work of the current phase in the background. [`next_phase`] interprets the result.
    Work(SavedMirror),
    /// Deletes the record.
    Forget,
}

/// The disk that a guest uses after the work of a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskInUse {
    /// The disk that is being copied.
    Old,
    /// The copy.
    New,
}

/// Returns the phase that follows the work of `phase`, or `None` if the work must be repeated.
pub fn next_phase(phase: &MirrorPhase, result: Result<DiskInUse, String>) -> Option<MirrorPhase> {
    let abort = |reason, is_paused| MirrorPhase::Aborting { reason, is_paused };
    Some(match (phase, result) {
        (MirrorPhase::Copying, Ok(DiskInUse::Old)) => MirrorPhase::Ready,
        (MirrorPhase::Copying, Err(reason)) => abort(reason, false),
        (MirrorPhase::Pausing, Ok(_)) => MirrorPhase::Pivoting,
        (MirrorPhase::Pausing, Err(reason)) => abort(reason, true),
        (MirrorPhase::Copying | MirrorPhase::Pivoting, Ok(DiskInUse::New)) => MirrorPhase::Pivoted,
        (MirrorPhase::Pivoting, Ok(DiskInUse::Old)) => {
            abort("the new disk failed before the VM could switch to it".into(), true)
        }
        (MirrorPhase::Resuming, Ok(_)) => MirrorPhase::Resumed,
        (MirrorPhase::Aborting { reason, .. }, Ok(_)) => MirrorPhase::Failed(reason.clone()),
        // After an error during the pivot, the guest may use either disk, so it must stay paused.
        _ => return None,
    })
}

/// Returns the phase with which the agent continues if it cannot save `phase`, for example because the new disk
/// has filled the host's file system.
///
/// A restarted agent must know of every copy, pause and pivot that may have begun. It reaches the other phases again
/// by repeating the work of the last saved one.
pub fn unsaved_phase(phase: MirrorPhase, reason: String) -> MirrorPhase {
    match phase {
        MirrorPhase::Copying | MirrorPhase::Pausing => MirrorPhase::Aborting { reason, is_paused: false },
        MirrorPhase::Pivoting => MirrorPhase::Aborting { reason, is_paused: true },
        phase => phase,
    }
}

/// Returns the actions for the mirrors of a host, and amends `decision`: adds the mirrors to the report, and
/// removes the actions that would disturb a mirror.
pub fn decide(
    plan: &HostPlan,
    host: &ObservedHost,
    mirrors: &BTreeMap<VmId, ObservedMirror>,
    decision: &mut Decision,
) -> Vec<(VmId, MirrorAction)> {
    let mut actions = Vec::new();
    for (&vm, observed) in mirrors {
        let SavedMirror { mirror, instance, phase } = &observed.saved;
        let is_wanted = plan.storage.mirrors.get(&vm) == Some(mirror);
        if is_wanted || is_received_again(plan, vm, &observed.saved) {
            let report = MirrorReport { to: mirror.to.disk.id, state: state(observed) };
            decision.report.storage.mirrors.insert(vm, report);
        }
        let action = next_action(plan, host, vm, observed);
        actions.extend(action.map(|action| (vm, action)));
        if host.guests.get(&vm).is_none_or(|guest| guest.epoch != *instance) || is_over(phase) {
            continue;
        }
        let must_stay_paused = matches!(
            phase,
            MirrorPhase::Ready | MirrorPhase::Pausing | MirrorPhase::Pivoting | MirrorPhase::Pivoted
        );
        decision.actions.retain(|action| match *action {
            HostAction::Resume(of) => of != vm || !must_stay_paused,
            HostAction::Send { vm: of, .. } => of != vm,
            _ => true,
        });
        // The guest cannot return to the old disk, which the controller has kept as the volume's disk.
        let is_abandoned = *phase == MirrorPhase::Pivoted && !is_wanted && !lists(plan, vm, &mirror.to);
        if is_abandoned && !decision.actions.contains(&HostAction::PowerOff(vm)) {
            decision.actions.push(HostAction::PowerOff(vm));
        }
    }
    for (&vm, mirror) in &plan.storage.mirrors {
        let previous = mirrors.get(&vm).map(|observed| &observed.saved);
        if previous.is_none_or(|previous| previous.mirror != *mirror && is_over(&previous.phase)) {
            actions.extend(begin(plan, host, vm, mirror).map(|saved| (vm, MirrorAction::Save(saved))));
        }
    }
    for (&vm, assignment) in plan.guests.iter().filter(|(_, it)| it.duty == Some(MigrationRole::TakeOver)) {
        // The disks that a migration has copied count as a finished mirror, of which there is no record yet.
        let local =
            plan.storage.disks.get(&vm).into_iter().flatten().find(|it| it.disk.location.pool().is_none());
        if let Some(&to) = local
            && !plan.storage.mirrors.contains_key(&vm)
            && mirrors
                .get(&vm)
                .is_none_or(|it| it.saved.instance != assignment.epoch && is_over(&it.saved.phase))
        {
            let (mirror, instance) = (Mirror { from: to, to }, assignment.epoch);
            actions.push((
                vm,
                MirrorAction::Save(SavedMirror { mirror, instance, phase: MirrorPhase::Resumed }),
            ));
        }
    }
    actions
}

/// Returns whether the plan asks this host to receive a disk that a VM has already used here. The cluster state
/// then comes from a backup, and the controller must not discard the disk.
fn is_received_again(plan: &HostPlan, vm: VmId, saved: &SavedMirror) -> bool {
    saved.phase == MirrorPhase::Resumed
        && plan.guests.get(&vm).is_some_and(|it| it.duty == Some(MigrationRole::Receive))
        && saved.mirror.to.disk.location.pool().is_none()
        && plan
            .storage
            .disks
            .get(&vm)
            .is_some_and(|disks| disks.iter().any(|it| it.disk == saved.mirror.to.disk))
}

/// Returns the first record of a mirror, once the guest is ready for it.
fn begin(plan: &HostPlan, host: &ObservedHost, vm: VmId, mirror: &Mirror) -> Option<SavedMirror> {
    let (assignment, guest) = (plan.guests.get(&vm)?, host.guests.get(&vm)?);
    let is_ready = guest.epoch == assignment.epoch
        && matches!(assignment.wish, DesiredState::Run { .. })
        && !guest.is_arrival
        && !host.busy.contains(&vm)
        && host.attached.attaching.get(&vm).is_none_or(BTreeSet::is_empty)
        && !host.transfers.contains_key(&vm)
        && (lists(plan, vm, &mirror.from) || lists(plan, vm, &mirror.to));
    is_ready.then_some(SavedMirror { mirror: *mirror, instance: guest.epoch, phase: MirrorPhase::Copying })
}

fn next_action(
    plan: &HostPlan,
    host: &ObservedHost,
    vm: VmId,
    observed: &ObservedMirror,
) -> Option<MirrorAction> {
    let saved = &observed.saved;
    let enter = |phase| Some(MirrorAction::Save(SavedMirror { phase, ..saved.clone() }));
    let is_wanted = plan.storage.mirrors.get(&vm) == Some(&saved.mirror);
    let has_ended = host.guests.get(&vm).is_none_or(|guest| guest.epoch != saved.instance);
    match &saved.phase {
        // The result is kept, because a backup of the cluster state can ask for the same mirror again.
        phase if is_over(phase) => (!plan.guests.contains_key(&vm)).then_some(MirrorAction::Forget),
        MirrorPhase::Resuming if has_ended => enter(MirrorPhase::Resumed),
        MirrorPhase::Aborting { reason, .. } if has_ended => enter(MirrorPhase::Failed(reason.clone())),
        _ if has_ended => enter(MirrorPhase::Failed("the VM stopped during the move".into())),
        MirrorPhase::Copying | MirrorPhase::Ready if !is_wanted => {
            enter(MirrorPhase::Aborting { reason: "the move was cancelled".into(), is_paused: false })
        }
        // A pending hypervisor call could resume the guest after the pause.
        MirrorPhase::Ready if host.busy.contains(&vm) => None,
        MirrorPhase::Ready => enter(MirrorPhase::Pausing),
        MirrorPhase::Pivoted if lists(plan, vm, &saved.mirror.to) => enter(MirrorPhase::Resuming),
        MirrorPhase::Pivoted => None,
        _ => (!observed.is_working).then(|| MirrorAction::Work(saved.clone())),
    }
}

/// Returns whether a mirror has ended, successfully or not.
pub const fn is_over(phase: &MirrorPhase) -> bool {
    matches!(phase, MirrorPhase::Resumed | MirrorPhase::Failed(_))
}

fn state(observed: &ObservedMirror) -> MirrorState {
    match &observed.saved.phase {
        // The report changes when the copy is ready. The agent writes its report before it acts, so it pauses
        // the guest only if the ensemble was reachable a moment ago.
        MirrorPhase::Copying => MirrorState::Copying { percent: observed.percent.min(99) },
        MirrorPhase::Ready | MirrorPhase::Pausing | MirrorPhase::Pivoting => {
            MirrorState::Copying { percent: 100 }
        }
        MirrorPhase::Pivoted => MirrorState::Pivoted,
        MirrorPhase::Resuming | MirrorPhase::Resumed => MirrorState::Resumed,
        // The controller then deletes the new disk, which also ends requests that hang on it.
        MirrorPhase::Aborting { reason, .. } | MirrorPhase::Failed(reason) => {
            MirrorState::Failed(reason.clone())
        }
    }
}

/// Returns whether the plan gives `disk` to the VM, with the same epoch.
fn lists(plan: &HostPlan, vm: VmId, disk: &AttachedDisk) -> bool {
    match plan.storage.disks.get(&vm) {
        Some(disks) => disks.iter().any(|listed| (listed.disk, listed.epoch) == (disk.disk, disk.epoch)),
        None => {
            disk.disk.id == DiskId::root_of(vm)
                && plan.guests.get(&vm).is_some_and(|assignment| assignment.epoch == disk.epoch)
        }
    }
}
