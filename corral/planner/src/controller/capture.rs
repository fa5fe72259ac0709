//! Captures all disks of a VM at one moment, for a backup or a VM snapshot.
//!
//! A job [begins](begin) an attempt, which fixes the agents and their tasks, and then calls [`fix_point_in_time`] and [`copy`] in
//! every round. The guest is held only while the agents run `PointInTime`, so everything slow happens before or after that.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use corral_model::settings::BACKUP_FREEZE_TIMEOUT;
use corral_model::{
    Agent, BackupId, Capture, CaptureId, CapturePart, CaptureResult, CaptureTask, CaptureWork, CapturedDisk,
    Consistency, Disk, Freeze, HostId, Instance, Scope, TargetState, Task, TaskResult, VmAllocation, VmId,
    World,
};

use super::operation::VolumeOperation;
use super::round::Round;
use super::volume;
use super::work::{Halt, JobRun, JobStep, all};

// Each agent's task has the step of its kind plus the agent's number. A capture has 16 agents at most.
const STAGE_STEPS: u8 = 64;
const POINT_IN_TIME_STEPS: u8 = 80;
const COPY_STEPS: u8 = 96;
const HOLD_STEP: u8 = 112;
const RELEASE_STEP: u8 = 113;

/// The first step that a job may use for the tasks that follow a capture.
pub(super) const LATER_STEPS: u8 = 128;

/// Returns the agent that reaches a disk. `guest` is the instance that has the disk open.
pub(super) fn agent_of(
    round: &Round<'_>,
    work: &JobRun,
    disk: Disk,
    guest: Option<(HostId, Instance)>,
) -> JobStep<Agent> {
    match (volume::storage_host(round.world, disk.location), guest) {
        (Some(pool), _) => Ok(Agent::Pool(pool)),
        (None, Some((host, _))) => Ok(Agent::Host(host)),
        (None, None) => work.agent_for(round, disk.location),
    }
}

/// Returns the instance through which `agent` must work on disks.
pub(super) fn guest_on(agent: Agent, guest: Option<(HostId, Instance)>) -> Option<Instance> {
    guest.filter(|&(host, _)| agent == Agent::Host(host)).map(|(_, instance)| instance)
}

/// Records a new attempt. `saver` is the agent that saves the VM's UEFI variables and user data.
pub(super) fn begin(
    op: &mut VolumeOperation<'_, '_>,
    guest: Option<(HostId, Instance)>,
    backup: Option<BackupId>,
    disks: &[(Agent, CapturedDisk)],
    saver: Option<Agent>,
) {
    let vm = op.draft.as_ref().map_or(op.volume.id.vm_if_root(), |it| it.id);
    let id = op.work.next_id();
    let mut by_agent: BTreeMap<Agent, Vec<CapturedDisk>> =
        saver.map(|it| (it, Vec::new())).into_iter().collect();
    for &(agent, disk) in disks {
        by_agent.entry(agent).or_default().push(disk);
    }
    let part = |(agent, disks)| CapturePart {
        agent,
        capture: Capture {
            id,
            vm,
            backup,
            disks,
            guest: guest_on(agent, guest),
            saves_vm_files: saver == Some(agent),
        },
    };
    let parts = by_agent.into_iter().map(part).collect();
    op.work.state.capture = Some(Box::new(CaptureWork { guest, parts, ..CaptureWork::default() }));
}

/// Prepares the point-in-time copy, and returns each agent's estimate.
pub(super) fn stage(op: &mut VolumeOperation<'_, '_>) -> JobStep<Vec<(Agent, CaptureResult)>> {
    if op.vm().is_none_or(|(_, _, allocation)| allocation.wanted == TargetState::Expunged) {
        return Err(Halt::refused("the VM is being expunged"));
    }
    if op.work.agent(COPY_STEPS).is_none() {
        check_same_instance(op)?;
    }
    run_on_all(op.round, &mut op.work, STAGE_STEPS, CaptureTask::Stage)
}

/// Lets the agent of the part with this `number` remove its scratch directory.
pub(super) fn unstage(round: &mut Round<'_>, work: &mut JobRun, number: u8) {
    work.cancel(round, STAGE_STEPS + number);
}

/// Fixes the contents of all disks once they are [staged](stage). Returns the guest's state at the point-in-time copy, and the
/// milliseconds for which it was held.
pub(super) fn fix_point_in_time(
    op: &mut VolumeOperation<'_, '_>,
    freeze: Freeze,
) -> JobStep<(Consistency, u64)> {
    let attempt = op.work.state.capture.as_deref().ok_or(Halt::Wait)?;
    let id: CaptureId = attempt.parts.first().ok_or(Halt::Wait)?.capture.id;
    let (running, must_pause) = (attempt.guest, operations(op.round.world, attempt) > 1);
    let held = running.filter(|_| must_pause || freeze != Freeze::Never);
    if let Some((host, guest)) = held.filter(|_| op.work.result(RELEASE_STEP).is_none()) {
        // A changed setting must not replace the task, which would let the guest continue during the point-in-time copy.
        let hold =
            op.work.state.tasks.get(&HOLD_STEP).map(|assigned| assigned.task.clone()).unwrap_or_else(|| {
                let agent_timeout_s =
                    op.round.world.setting(&BACKUP_FREEZE_TIMEOUT, Scope::Cloud).as_secs().try_into().ok();
                Task::Capture(CaptureTask::Hold { id, guest, freeze, must_pause, agent_timeout_s })
            });
        op.work.run(op.round, HOLD_STEP, Agent::Host(host), hold)?;
    }
    if let Some(attempt) = &mut op.work.state.capture {
        attempt.captured_ms.get_or_insert(op.round.now_ms);
    }
    run_on_all(op.round, &mut op.work, POINT_IN_TIME_STEPS, CaptureTask::PointInTime)?;
    let Some((host, guest)) = held else {
        return Ok((if running.is_some() { Consistency::Crash } else { Consistency::Stopped }, 0));
    };
    let release = Task::Capture(CaptureTask::Release { id, guest });
    let released = result_of(op.work.run(op.round, RELEASE_STEP, Agent::Host(host), release)?);
    op.work.cancel(op.round, HOLD_STEP);
    Ok((released.consistency.unwrap_or(Consistency::Crash), released.paused_ms))
}

/// Waits until the data of the [point-in-time copy](fix_point_in_time) is complete, and returns each agent's result.
pub(super) fn copy(op: &mut VolumeOperation<'_, '_>) -> JobStep<Vec<(Agent, CaptureResult)>> {
    run_on_all(op.round, &mut op.work, COPY_STEPS, CaptureTask::Copy)
}

/// Returns whether the attempt has asked for the guest to be held, and has got no further.
pub(super) fn is_awaiting_hold(work: &JobRun) -> bool {
    work.agent(HOLD_STEP).is_some() && work.result(HOLD_STEP).is_none()
}

/// Fails if the VM has been started, restarted or stopped since the attempt began.
fn check_same_instance(op: &VolumeOperation<'_, '_>) -> JobStep {
    let expected = op.work.state.capture.as_ref().and_then(|attempt| attempt.guest);
    let running = |(vm, _, allocation): (VmId, _, &VmAllocation)| {
        let host = allocation.host.filter(|_| allocation.wanted == TargetState::Running)?;
        Some((host, Instance { vm, epoch: allocation.epoch }))
    };
    if op.vm().and_then(running) == expected {
        Ok(())
    } else {
        Err(Halt::unavailable("the VM was started or stopped while its disks were being captured"))
    }
}

/// Returns the number of separate operations that capture the disks. An agent captures all its files in one operation,
/// but Ceph takes the snapshot of each disk by itself.
fn operations(world: &World, attempt: &CaptureWork) -> usize {
    let is_ceph = |it: &&CapturedDisk| it.disk.location.pool().is_some_and(|pool| world.is_ceph(pool));
    let of_part = |part: &CapturePart| {
        let on_ceph = part.capture.disks.iter().filter(is_ceph).count();
        on_ceph + usize::from(part.capture.disks.len() > on_ceph)
    };
    attempt.parts.iter().map(of_part).sum()
}

fn run_on_all(
    round: &mut Round<'_>,
    work: &mut JobRun,
    first_step: u8,
    task: fn(Capture) -> CaptureTask,
) -> JobStep<Vec<(Agent, CaptureResult)>> {
    let parts = work.state.capture.as_ref().ok_or(Halt::Wait)?.parts.clone();
    all(parts.into_iter().zip(first_step..).map(|(part, step)| {
        let result = work.run(round, step, part.agent, Task::Capture(task(part.capture)))?;
        Ok((part.agent, result_of(result)))
    }))
}

fn result_of(result: TaskResult) -> CaptureResult {
    result.capture.map_or_default(|boxed| *boxed)
}
