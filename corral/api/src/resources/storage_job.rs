//! The results of the jobs of volumes and snapshots.

use corral_model::{Job, JobId, SnapshotCommand, VmSnapshotCommand, VolumeCommand};
use serde_json::Value;

use super::volume::transfer;
use super::{backup, snapshot, template, vm_snapshot};
use crate::context::request::Request;
use crate::describe;
use crate::output::answer::Answer;

/// Returns the result of a successful storage job, or `None` for a job of another kind. The result shows the
/// resource as it is now. If the resource is gone, it is the result that was stored when the job was queued.
pub(super) fn result(request: &Request<'_>, id: JobId, job: &Job) -> Option<Answer> {
    if let Some(answer) = backup::answer::job_result(request, job) {
        return Some(answer);
    }
    let (world, caller) = (request.world, request.caller);
    let stored = world.receipts.get(&id).map(|receipt| &receipt.result);
    let of_template = |id| Some(template::answer(request, id, world.templates.get(&id)?));
    let current = if let Some((volume, command)) = job.decode::<VolumeCommand>() {
        match command {
            VolumeCommand::Snapshot(id) | VolumeCommand::Revert(id) => {
                world.snapshots.spec(id).map(|found| snapshot::answer(request, id, found))
            }
            VolumeCommand::MakeTemplate(id) => of_template(id),
            VolumeCommand::Extract { .. } => {
                stored.and_then(|stored| transfer::download(request, id, stored))
            }
            VolumeCommand::SnapshotVm(id) => {
                world.vm_snapshots.spec(id).map(|found| vm_snapshot::answer(world, id, found))
            }
            VolumeCommand::RevertVm(_) => describe::find_vm(world, caller, volume.vm_if_root())
                .map(|vm| Answer::named("virtualmachine", &vm)),
            VolumeCommand::Move { .. } if !job.placements.is_empty() => {
                let vm = world.volume(volume).and_then(|it| describe::find_vm(world, caller, it.attached?.0));
                vm.map(|vm| Answer::named("virtualmachine", &vm))
            }
            _ => describe::find_volume(world, caller, volume).map(|found| {
                let mut answer = Answer::named("volume", &found);
                // CloudStack returns only this field.
                if world
                    .receipts
                    .get(&id)
                    .is_some_and(|it| it.command == "restoreVolumeFromBackupAndAttachToVM")
                {
                    answer.insert("success", true);
                }
                answer
            }),
        }
    } else if let Some((_, command)) = job.decode::<SnapshotCommand>() {
        match command {
            SnapshotCommand::MakeTemplate(id) => of_template(id),
            SnapshotCommand::Delete => None,
        }
    } else {
        job.decode::<VmSnapshotCommand>()?;
        None
    };
    let stored = || stored.filter(|result| result.is_object()).map(|result| as_finished(result.clone(), job));
    Some(current.or_else(stored).unwrap_or_else(Answer::success))
}

/// Gives a new snapshot the state that its successful job has left. The controller deletes snapshots by itself, so no
/// command could keep that result.
fn as_finished(mut queued: Value, job: &Job) -> Answer {
    let (pointer, state) = match job.decode() {
        Some((_, VolumeCommand::Snapshot(_))) => ("/snapshot/state", "BackedUp"),
        Some((_, VolumeCommand::SnapshotVm(_))) => ("/vmsnapshot/state", "Ready"),
        _ => return Answer::new(&queued),
    };
    if let Some(stored) = queued.pointer_mut(pointer) {
        *stored = state.into();
    }
    Answer::new(&queued)
}
