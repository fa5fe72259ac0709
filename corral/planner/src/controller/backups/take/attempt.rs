//! The part of a backup that holds the VM's lock: from the choice of the parents to the complete scratch files.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use corral_model::{
    Agent, Area, AttachedDisk, Backup, BackupId, CaptureResult, CapturedDisk, DiskId, FailureKind, Freeze,
    HostId, Instance, Manifest, Resource as _, Transaction, VmId, World,
};

use super::{manifest, outcome};
use crate::controller::backups::chains::{backup_position, is_good};
use crate::controller::backups::checks::{check_backup, own_manifest};
use crate::controller::backups::readers;
use crate::controller::operation::VolumeOperation;
use crate::controller::work::{Halt, JobStep, all, check_reachable};
use crate::controller::{capture, task};
use crate::health;

/// The number of increments after which a volume gets a full backup again.
const INCREMENTS_MAX: u32 = 30;

/// Runs a backup job while it holds the VM's lock.
pub(in crate::controller) fn back_up(op: &mut VolumeOperation<'_, '_>, id: BackupId) -> JobStep {
    let Some(backup) = op.round.world.backups.spec(id) else {
        op.work.push(Transaction::default().check_absent(Backup::path(op.round.zone, id)));
        return Err(Halt::refused("the backup no longer exists"));
    };
    if let Err(Halt::Fail(failure)) = attempt(op, id, backup) {
        let cannot_freeze = backup.freeze == Freeze::Required
            && failure.kind == FailureKind::Host
            && capture::is_awaiting_hold(&op.work);
        let is_final = cannot_freeze || !matches!(failure.kind, FailureKind::Host | FailureKind::Unavailable);
        if failure.kind == FailureKind::NoRoom && shares_scratch_space(op) {
            outcome::postpone(op.round, &mut op.work);
        } else {
            outcome::count_failure(op.round, &mut op.work, is_final);
        }
        outcome::end_attempt(op.round, &mut op.work, Some(failure));
    }
    Err(Halt::Wait)
}

/// Returns whether another backup has scratch files on one of the attempt's agents, and will free their space.
fn shares_scratch_space(op: &VolumeOperation<'_, '_>) -> bool {
    let parts = op.work.state.capture.iter().flat_map(|attempt| &attempt.parts);
    let homes: Vec<_> = parts.map(|part| task::home(part.agent)).collect();
    op.round
        .world
        .jobs
        .specs()
        .filter(|(id, _)| *id != op.job.id)
        .any(|(_, job)| job.work.capture.is_some() && job.work.space.iter().any(|(at, _)| homes.contains(at)))
        || homes.iter().any(|home| op.round.scratch_locations.contains(home))
}

fn attempt(op: &mut VolumeOperation<'_, '_>, id: BackupId, backup: &Backup) -> JobStep {
    if backup.is_cancelled {
        return Err(outcome::cancelled().into());
    }
    if op.work.state.capture.is_none() {
        begin(op, id, backup)?;
    }
    let estimates = capture::stage(op)?;
    for (agent, estimate) in &estimates {
        // The guest goes on writing until the point-in-time copy.
        let mib = scratch_mib(estimate);
        op.work.reserve_space(op.round, task::home(*agent), mib.saturating_add(mib / 10))?;
    }
    op.round.scratch_locations.extend(op.work.state.space.iter().map(|&(location, _)| location));
    let (consistency, paused_ms) = capture::fix_point_in_time(op, backup.freeze)?;
    let copies = capture::copy(op)?;
    for (agent, copied) in &copies {
        // The files exist already, so a lack of room is no reason to discard them.
        let _ = op.work.reserve_space(op.round, task::home(*agent), scratch_mib(copied));
    }
    let described = manifest::describe(op, id, backup, consistency, &copies)?;
    if let Some(attempt) = &mut op.work.state.capture {
        (attempt.manifest, attempt.paused_ms) = (Some(Box::new(described)), paused_ms);
    }
    op.work.state.is_unlocked = true;
    Ok(())
}

fn scratch_mib(result: &CaptureResult) -> u64 {
    result.disks.values().fold(0, |sum, copied| sum.saturating_add(copied.bytes.div_ceil(1 << 20)))
}

/// Chooses the agent and the parent of each disk.
fn begin(op: &mut VolumeOperation<'_, '_>, id: BackupId, backup: &Backup) -> JobStep {
    let world = op.round.world;
    let draft = op.draft.as_mut().filter(|draft| draft.id == backup.vm);
    let draft = draft.ok_or_else(|| Halt::refused("the VM no longer exists"))?;
    if let Err(text) = check_backup(world, draft.id, backup.repository) {
        return Err(Halt::refused(text));
    }
    if draft.is_unplaced() {
        draft.place(op.round, (None, Area::default()), 0).map_err(Halt::no_room)?;
        return Err(Halt::Wait);
    }
    let attached = draft.allocation.all_disks(draft.id, &draft.spec);
    let has_vm_files = draft.spec.uefi || draft.spec.seed.user_data.is_some();
    let guest = op.instance()?;
    let mut disks = all(attached.iter().map(|attached| {
        if attached.disk.location.pool().is_some() {
            check_reachable(op.round, attached.disk.location)?;
        }
        if guest.is_none() {
            op.quiesce_volume(attached.volume)?;
        }
        let agent = capture::agent_of(op.round, &op.work, attached.disk, guest)?;
        let parent = parent(world, backup, attached);
        Ok((agent, CapturedDisk { device: attached.device, disk: attached.disk, parent, snapshot: None }))
    }))?;
    disks.sort_by_key(|(_, disk)| disk.device);
    let saver = has_vm_files.then(|| saver(op, guest, &disks)).flatten();
    disks.iter().map(|&(agent, _)| agent).chain(saver).try_for_each(|agent| check_restic(world, agent))?;
    let mut parents: Vec<_> = disks.iter().filter_map(|(_, disk)| disk.parent).collect();
    parents.sort_unstable();
    parents.dedup();
    all(parents.into_iter().map(|parent| readers::read(op.round, &mut op.work, op.job.id, parent)))?;
    outcome::mark_begun(op.round, &mut op.work, id)?;
    capture::begin(op, guest, Some(id), &disks, saver);
    if let Some(attempt) = &mut op.work.state.capture {
        let baseline = |it: &AttachedDisk| {
            (it.volume, it.disk, latest_of_disk(world, backup.vm, it.disk.id).map(|it| it.id))
        };
        attempt.baselines = attached.iter().map(baseline).collect();
    }
    Ok(())
}

/// Returns the agent that saves the UEFI variables and the user data. Only a running VM's host has the current variables.
fn saver(
    op: &VolumeOperation<'_, '_>,
    guest: Option<(HostId, Instance)>,
    disks: &[(Agent, CapturedDisk)],
) -> Option<Agent> {
    let mut agents = disks.iter().map(|&(agent, _)| agent);
    let first = agents.clone().next();
    guest
        .map(|(host, _)| Agent::Host(host))
        .or_else(|| agents.find(|agent| matches!(agent, Agent::Host(_))))
        .or_else(|| task::host_with_restic(op.round.world, op.vm().and_then(|(_, _, it)| it.host)))
        .or(first)
}

/// Fails before the point-in-time copy if an agent could not upload its files.
fn check_restic(world: &World, agent: Agent) -> JobStep {
    let Agent::Host(host) = agent else { return Ok(()) };
    match world.hosts.get(&host).and_then(|entry| health::restic_problem(entry.facts.as_ref()?)) {
        Some(problem) => Err(Halt::refused(format!(
            "{} cannot upload backups: {problem}",
            health::describe(world, task::home(agent))
        ))),
        None => Ok(()),
    }
}

/// Returns the latest backup of a disk that this cloud's jobs have completed, after which the disk's dirty bitmap is
/// named. A backup that was merely found in a repository may come from another point-in-time copy than a bitmap with its name.
pub(in crate::controller::backups) fn latest_of_disk(
    world: &World,
    vm: VmId,
    disk: DiskId,
) -> Option<&Manifest> {
    let is_own = |id| world.backups.status(id).is_some_and(|status| status.paused_ms.is_some());
    let earlier = world.backups.specs().filter(|(id, spec)| spec.vm == vm && is_own(*id));
    earlier
        .filter_map(|(id, _)| own_manifest(world, id).ok())
        .filter(|manifest| manifest.volumes.iter().any(|saved| saved.disk == disk))
        .max_by_key(|manifest| (backup_position(world, manifest.id), manifest.id))
}

/// Returns the backup on which an increment of a disk can build, or `None` if the disk needs a full backup.
fn parent(world: &World, backup: &Backup, attached: &AttachedDisk) -> Option<BackupId> {
    let manifest = latest_of_disk(world, backup.vm, attached.disk.id).filter(|_| !backup.wants_full)?;
    let saved = manifest.volumes.iter().find(|saved| saved.disk == attached.disk.id)?;
    let is_suitable = world.backups.spec(manifest.id)?.repository == backup.repository
        && (saved.id, saved.size_mib) == (attached.volume, attached.size_mib)
        && saved.depth < INCREMENTS_MAX
        && is_good(world, manifest.id);
    is_suitable.then_some(manifest.id)
}
