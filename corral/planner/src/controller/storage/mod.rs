//! The jobs of volumes. [`VolumeOperation`] gives a job's handler access to the volume and its VM, and `dispatch`
//! chooses the handler.

mod adopt;
mod attach;
mod before_stop;
mod explain;
mod import;
mod lifecycle;
mod live;
mod resize;

use corral_model::{
    Failure, FailureKind, Resource as _, Transaction, VolumeAllocation, VolumeCommand, VolumeLocation,
    VolumeOrigin, VolumeSpec, path,
};

pub(super) use self::before_stop::check_before_stop;
pub use self::explain::{progress, volume_destinations, volume_obstacle};
use super::operation::VolumeOperation;
use super::queue::{Queue, VolumeJob, restart_of};
use super::round::Round;
use super::volume_checks::{self, check_volume_command};
use super::work::{Halt, JobStep};
use super::{backups, copies, found, job, quota, timeline};

/// Takes the next step of each volume job whose turn it is.
pub(super) fn plan(round: &mut Round<'_>) {
    let world = round.world;
    let queue = Queue::of(world);
    for job in queue.ready.iter() {
        if round.is_excluded(job.target) {
            continue;
        }
        if world.volume(job.target).is_none() {
            finish_without_volume(round, job);
        } else if let Some(mut operation) = VolumeOperation::open(round, job) {
            let deploying = operation.vm().and_then(|(vm, ..)| queue.deploying.get(&vm));
            (operation.required_host, operation.required_area) = deploying.copied().unwrap_or_default();
            let outcome = dispatch(&mut operation);
            operation.commit(outcome);
            quota::push_claims(round);
        }
        round.end_decision_about(job.target);
    }
    release_abandoned_locks(round);
}

fn dispatch(op: &mut VolumeOperation<'_, '_>) -> JobStep {
    let job = op.job;
    check_restart(op)?;
    check_restored(op)?;
    if job.record.begun.is_none() && !lifecycle::is_satisfied(op) {
        op.guard_report();
        check_volume_command(op.round.world, job.target, &job.command)?;
    }
    // A job from a backup must not replace the volume's disk with a copy of an outdated one. The VM planner ends a live
    // move.
    if matches!(
        job.command,
        VolumeCommand::Move { .. }
            | VolumeCommand::Revert(_)
            | VolumeCommand::RevertVm(_)
            | VolumeCommand::RestoreVm(_)
            | VolumeCommand::CloneVm(_)
            | VolumeCommand::Undo(_)
    ) && live::outcome(op).is_none()
        && let Some(conflict) = volume_checks::conflict(&op.round.conflicts, &op.volume)
    {
        return Err(Halt::refused(conflict.refusal(op.round.world)));
    }
    match &job.command {
        VolumeCommand::Adopt(disk) => adopt::adopt(op, *disk),
        VolumeCommand::Create { attach_to } => lifecycle::create(op, *attach_to, fill),
        VolumeCommand::Attach { vm, device } => attach::attach(op, *vm, *device, |_| Ok(())),
        VolumeCommand::ImportRoot(upload) => import::import_root(op, upload),
        VolumeCommand::Detach => attach::detach(op),
        VolumeCommand::Resize { size_mib, offering } => resize::resize(op, *size_mib, *offering),
        VolumeCommand::Destroy { expunge } => lifecycle::destroy(op, *expunge),
        VolumeCommand::Recover => lifecycle::recover(op),
        VolumeCommand::Move { to: VolumeLocation::Host(host), .. } if !job.record.placements.is_empty() => {
            copies::move_together(op, *host)
        }
        VolumeCommand::Move { to, offering } if live::is_live(op)? => live::move_live(op, *to, *offering),
        VolumeCommand::Move { to, offering } => copies::move_offline(op, *to, *offering),
        VolumeCommand::Snapshot(snapshot) => copies::take_snapshot(op, *snapshot),
        VolumeCommand::Revert(snapshot) => copies::revert(op, *snapshot),
        VolumeCommand::MakeTemplate(template) => copies::template_from_volume(op, *template),
        VolumeCommand::Extract { token } => copies::extract(op, token),
        VolumeCommand::SnapshotVm(id) => copies::take_vm_snapshot(op, *id),
        VolumeCommand::RevertVm(id) => copies::revert_vm(op, *id),
        VolumeCommand::CloneVm(id) => copies::clone_vm(op, *id),
        VolumeCommand::Undo(disks) => copies::undo(op, disks),
        VolumeCommand::BackUpVm(id) => backups::back_up(op, *id),
        VolumeCommand::RestoreVm(id) => backups::restore_vm(op, *id),
    }
}

/// Fails a job whose restart has ended without it, as after a refusal.
fn check_restart(op: &mut VolumeOperation<'_, '_>) -> JobStep {
    let (world, record) = (op.round.world, op.job.record);
    let is_left = record.begun.is_none() && restart_of(world, op.job).is_none();
    let Some(id) = record.part_of.filter(|_| is_left) else { return Ok(()) };
    job::check_gone(op.round, id).into_iter().for_each(|checks| op.work.guard(checks));
    let failure = world.jobs.get(&id).and_then(|it| it.outcome.as_ref()?.failure.clone());
    Err(failure.map_or_else(|| Halt::refused("the job that stops the VM was deleted"), Halt::Fail))
}

/// Keeps a job from a backup from fencing a data volume that another VM has got since.
fn check_restored(op: &mut VolumeOperation<'_, '_>) -> JobStep {
    let (world, id, created_ms) = (op.round.world, op.volume.id, op.job.record.created_ms);
    let is_restored = timeline::restored_ms(world).is_some_and(|restored_ms| created_ms < restored_ms);
    let is_moving = op.vm().is_some_and(|(.., allocation)| allocation.active_move().is_some());
    let Some(disk) = op.volume.disk.filter(|_| is_restored && !is_moving && !op.volume.is_root()) else {
        return Ok(());
    };
    if op.job.record.begun.is_some() && timeline::check(world, created_ms).is_err() {
        return Err(Halt::Wait);
    }
    let vm = op.volume.attached.map(|(vm, _)| vm);
    timeline::check(world, created_ms).and_then(|()| found::check_unused(world, disk.id, vm)).map_err(
        |reason| {
            if op.draft.as_ref().is_none_or(|draft| draft.disk(id).is_none()) {
                op.edit(|record| record.attachment = None);
            }
            Halt::refused(reason)
        },
    )
}

/// Gives a new volume a disk with the contents that its origin names. Not called once the volume has a disk.
fn fill(op: &mut VolumeOperation<'_, '_>, origin: &VolumeOrigin) -> JobStep {
    match origin {
        VolumeOrigin::Blank => attach::create_blank_disk(op),
        VolumeOrigin::Snapshot(snapshot) => copies::create_from_snapshot(op, *snapshot),
        VolumeOrigin::Upload(upload) => copies::upload(op, upload),
        VolumeOrigin::Backup(source) => backups::create_from_backup(op, *source),
    }
}

/// Finishes a job whose volume does not exist. The transaction checks that, in case the cache is merely stale.
fn finish_without_volume(round: &mut Round<'_>, job: &VolumeJob<'_>) {
    let text = "the volume no longer exists".into();
    let removes = matches!(job.command, VolumeCommand::Destroy { .. });
    let is_gone = Transaction::default()
        .check_absent(VolumeSpec::path(round.zone, job.target))
        .check_absent(path::vm(round.zone, job.target.vm_if_root()));
    job.finish(round, is_gone, (!removes).then_some(Failure::new(FailureKind::Refused, text)));
}

/// Unlocks the volumes whose job was deleted before it finished.
fn release_abandoned_locks(round: &mut Round<'_>) {
    for (id, allocation) in round.world.data_volumes.statuses() {
        let Some(is_gone) = allocation.job.and_then(|holder| job::check_gone(round, holder)) else {
            continue;
        };
        if !round.is_excluded(id) {
            let unlocked = VolumeAllocation { job: None, ..allocation.record.clone() };
            round.push(is_gone.set(VolumeSpec::status_path(round.zone, id), allocation, &unlocked));
            round.end_decision_about(id);
        }
    }
}
