//! Describes how far the jobs that take and restore backups have come.

use alloc::format;
use alloc::string::String;

use corral_model::{
    AssignedTask, CaptureTask, FailureKind, Job, JobId, RepositoryTask, Task, VmId, VolumeCommand, VolumeId,
    World,
};

use super::{job, task};
use crate::health;

/// Returns the progress of an unfinished job from 0 to 99, or `None` if the job does not take a backup.
pub(super) fn percent(world: &World, job: &Job) -> Option<u8> {
    let (_, VolumeCommand::BackUpVm(_)) = job.decode()? else { return None };
    Some(match &job.work.capture {
        Some(attempt) if attempt.manifest.is_some() => 50 + mean(world, job, is_upload).min(98) / 2,
        _ if job.work.is_unlocked && job.work.failure.is_none() => 99,
        _ => mean(world, job, is_copy) / 2,
    })
}

/// Explains in full sentences what the backup, restore or cloning of a VM is doing. Returns `None` if there is none.
pub(super) fn explain(world: &World, vm: VmId) -> Option<String> {
    let mut jobs =
        job::unfinished_jobs::<VolumeCommand>(world).filter(|it| it.target == VolumeId::root_of(vm));
    let current = jobs.find(|it| {
        matches!(
            it.command,
            VolumeCommand::BackUpVm(_) | VolumeCommand::RestoreVm(_) | VolumeCommand::CloneVm(_)
        )
    })?;
    let (job, work) = (&current.record.record, &current.record.work);
    // Otherwise the job waits for another command, whose explanation is more useful.
    job.begun?;
    let pending = work.tasks.values().filter(|assigned| assigned.result.is_none());
    let outage = pending.filter_map(|it| health::outage(world, task::home(it.agent))).next();
    let waits = outage.map_or_default(|outage| format!(" It waits for {outage}."));
    let done = mean(world, job, |task| matches!(task, Task::Create { .. }));
    if matches!(current.command, VolumeCommand::CloneVm(_)) {
        return Some(format!(
            "The VM's volumes are being cloned ({done}% done).{waits} Other commands wait for the copies."
        ));
    }
    if matches!(current.command, VolumeCommand::RestoreVm(_)) {
        return Some(format!(
            "The VM is being restored from a backup ({done}% done).{waits} Other commands wait for the restore."
        ));
    }
    let is_uploading = work.capture.as_ref().is_some_and(|attempt| attempt.manifest.is_some());
    Some(match &work.failure {
        Some(failure) if work.retry_ms.is_some() && failure.kind == FailureKind::NoRoom => {
            "A backup of the VM waits for other backups to free their scratch space.".into()
        }
        Some(failure) if work.retry_ms.is_some() => {
            format!("An attempt to back up the VM has failed, and will be repeated: {}.{waits}", failure.text)
        }
        Some(failure) => format!("A backup of the VM has failed: {}.{waits}", failure.text),
        None if is_uploading => format!(
            "A backup of the VM is being uploaded ({}% done).{waits} Only the VM's next backup waits for the upload.",
            mean(world, job, is_upload)
        ),
        None if work.is_unlocked => {
            format!("A backup of the VM is complete, and the job removes the previous dirty bitmaps.{waits}")
        }
        None => format!(
            "The VM's disks are being copied for a backup ({}% done).{waits} Other commands wait for the copy, except a forced stop.",
            mean(world, job, is_copy)
        ),
    })
}

/// Returns whether a job takes a backup or restores a VM.
pub(super) fn is_about_backup(world: &World, job: JobId) -> bool {
    let command = world.jobs.get(&job).and_then(|job| job.decode());
    matches!(command, Some((_, VolumeCommand::BackUpVm(_) | VolumeCommand::RestoreVm(_))))
}

const fn is_copy(task: &Task) -> bool {
    matches!(task, Task::Capture(CaptureTask::Copy(_)))
}

const fn is_upload(task: &Task) -> bool {
    matches!(task, Task::Repository(_, RepositoryTask::Upload { .. }))
}

fn mean(world: &World, job: &Job, counts: fn(&Task) -> bool) -> u8 {
    task::mean_percent(world, job.work.tasks.values().filter(|it: &&AssignedTask| counts(&it.task)))
}
