//! The order between the jobs of a VM and the jobs of its volumes.
//!
//! These jobs run one at a time, the oldest first. The order is only a matter of fairness. The exclusion itself
//! rests on the locks in the VM's and the volume's records, because a cache can lack a job.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use corral_model::{
    Area, HostId, Job, JobId, Restart, RestartStage, VmCommand, VmId, VmSnapshotId, VolumeCommand, VolumeId,
    World, derive_id,
};

use super::job::{self, CurrentJob};

pub(super) type VolumeJob<'w> = CurrentJob<'w, VolumeCommand>;

/// The unfinished volume jobs, and their effect on the jobs of VMs.
#[derive(Default)]
pub(super) struct Queue<'w> {
    /// The volume jobs whose turn it is.
    pub(super) ready: Vec<VolumeJob<'w>>,
    /// The VMs whose next job must wait for a volume job.
    pub(super) blocked: BTreeSet<VmId>,
    /// The VMs whose current job delays a volume job.
    pub(super) awaited: BTreeSet<VmId>,
    /// The VMs whose first start waits until a volume is attached or restored, each with the host, pod and cluster that the
    /// user chose.
    pub(super) deploying: BTreeMap<VmId, (Option<HostId>, Area)>,
}

impl<'w> Queue<'w> {
    pub(super) fn of(world: &'w World) -> Self {
        let mut queue = Self::default();
        let mut jobs: Vec<_> = job::unfinished_jobs::<VolumeCommand>(world).collect();
        if jobs.is_empty() {
            return queue;
        }
        // A backup that has released its VM delays only the VM's next backup.
        let unlocked: BTreeSet<_> =
            jobs.iter().filter(|job| job.record.work.is_unlocked).map(|job| job.target).collect();
        jobs.retain(|job| {
            let is_backup = matches!(job.command, VolumeCommand::BackUpVm(_));
            let is_next = is_backup && job.record.begun.is_none() && unlocked.contains(&job.target);
            let is_held = job.record.begun.is_none()
                && restart_of(world, job)
                    .is_some_and(|it| it.stage != RestartStage::Changing || it.volume_job != Some(job.id));
            !job.record.work.is_unlocked && !is_next && !is_held
        });
        jobs.sort_by_key(|job| (job.record.begun.is_none(), restart_of(world, job).is_none()));
        let (vm_jobs, mut volumes) = (job::current_jobs::<VmCommand>(world), BTreeSet::new());
        for job in jobs.into_iter().filter(|job| volumes.insert(job.target)) {
            let Some(vm) = vm_of(world, job.target, &job.command) else {
                queue.ready.push(job);
                continue;
            };
            let is_first = match vm_jobs.get(&vm) {
                Some(CurrentJob { id, command: VmCommand::Deploy { host, .. }, record, .. })
                    if job.id == restore_job(*id) =>
                {
                    queue.deploying.insert(vm, (*host, record.area));
                    true
                }
                _ if job.record.begun.is_some() => true,
                _ if queue.blocked.contains(&vm) => false,
                _ if restart_of(world, &job).is_some() => true,
                None => true,
                Some(other) if other.record.begun.is_some() => false,
                // cloud-init sets up only the disks that the guest has at its first boot.
                Some(CurrentJob { command: VmCommand::Deploy { start: true, host }, record, .. })
                    if attach_target(&job.command) == Some(vm) =>
                {
                    queue.deploying.insert(vm, (*host, record.area));
                    true
                }
                Some(other) => (job.record.created_ms, job.id) < (other.record.created_ms, other.id),
            };
            if is_first {
                queue.blocked.insert(vm);
                queue.ready.push(job);
            } else {
                queue.awaited.insert(vm);
            }
        }
        queue
    }
}

/// Returns the unfinished restart that a volume job is a part of.
pub(super) fn restart_of<'w>(world: &'w World, job: &VolumeJob<'_>) -> Option<&'w Restart> {
    world.jobs.get(&job.record.part_of?).filter(|it| it.outcome.is_none())?.restart.as_deref()
}

/// Returns the VM that a volume belongs to, or will belong to after `command`.
pub(super) fn vm_of(world: &World, volume: VolumeId, command: &VolumeCommand) -> Option<VmId> {
    world.volume(volume)?.attached.map(|(vm, _)| vm).or(attach_target(command))
}

/// Returns the VM to which `command` attaches its volume.
pub(super) const fn attach_target(command: &VolumeCommand) -> Option<VmId> {
    match *command {
        VolumeCommand::Create { attach_to } => attach_to,
        VolumeCommand::Attach { vm, .. } => Some(vm),
        _ => None,
    }
}

/// Returns the id of the job that restores the disks for the job `deploy`, if that deploys a VM from a backup or a VM snapshot.
pub(super) fn restore_job(deploy: JobId) -> JobId {
    // The ids that a job issues for its tasks and disks have numbers from 1.
    derive_id(deploy, 0)
}

/// Returns the VM snapshot that a job copies to a new VM. A forced stop ends the deploy job, but not the volume job.
pub(super) fn cloned_snapshot(world: &World, job: &Job) -> Option<VmSnapshotId> {
    match (job.decode::<VmCommand>(), job.decode::<VolumeCommand>()) {
        (Some((vm, VmCommand::Deploy { .. })), _) => world.vms.spec(vm)?.cloning_from,
        (_, Some((_, VolumeCommand::CloneVm(id)))) => Some(id),
        _ => None,
    }
}
