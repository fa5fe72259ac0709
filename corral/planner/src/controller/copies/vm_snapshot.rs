//! VM snapshots. Each part is an ordinary snapshot of one volume, and all parts are taken, reverted to and
//! deleted together.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use corral_model::{
    AttachedDisk, Epoch, Failure, FailureKind, Job, Original, ReplacementKind, Resource as _, Snapshot,
    SnapshotId, SnapshotState, StoredSnapshot, TargetState, Transaction, VmId, VmSnapshot,
    VmSnapshotAllocation, VmSnapshotCommand, VmSnapshotId, VolumeCommand, VolumeId, VolumeSpec, derive_id,
    path,
};

use super::checks::{SnapshotsInUse, check_snapshot, check_vm_revert, check_vm_snapshot, volumes_of};
use super::copy::copy;
use super::parts::{Gap, Part};
use super::records;
use super::snapshot::{Order, await_capture, await_task, complete, is_unused, place_together};
use super::volume::quiesce_for_copy;
use crate::controller::job::{CurrentJob, current_jobs};
use crate::controller::operation::VolumeOperation;
use crate::controller::round::Round;
use crate::controller::vm_snapshot_tree::VmSnapshotTree;
use crate::controller::work::{Halt, JobStep, all};
use crate::controller::{capture, sources};

pub(in crate::controller) fn take_vm_snapshot(op: &mut VolumeOperation<'_, '_>, id: VmSnapshotId) -> JobStep {
    let is_requested = op.work.agent(0).is_some() || op.work.state.capture.is_some();
    let step = if is_requested { await_parts(op, id) } else { request_parts(op, id) };
    if let Err(Halt::Fail(failure)) = &step {
        let failed = fail(op.round, id, &failure.text);
        op.work.push(failed);
    }
    step
}

fn request_parts(op: &mut VolumeOperation<'_, '_>, id: VmSnapshotId) -> JobStep {
    let (world, zone, vm) = (op.round.world, op.round.zone, op.volume.id.vm_if_root());
    let Some(spec) = world.vm_snapshots.spec(id) else {
        op.work.push(Transaction::default().check_absent(VmSnapshot::path(zone, id)));
        return Err(Halt::refused("the VM snapshot no longer exists"));
    };
    check_vm_snapshot(world, vm).map_err(Halt::refused)?;
    let volumes = volumes_of(world, vm);
    let guest = op.instance()?.filter(|_| volumes.len() > 1 || spec.freeze);
    let orders = all(volumes.iter().zip(0..).map(|(&volume, number)| {
        check_snapshot(world, volume).map_err(Halt::refused)?;
        let (part, known) = (derive_id(id, number), world.volume(volume).ok_or(Halt::Wait)?);
        if volumes.len() == 1 {
            return Ok((known, Order::of_volume(op, part)?));
        }
        let disk = match guest {
            Some(_) => attached(op, volume)?.disk,
            None => op.quiesce_volume(volume)?,
        };
        let agent = match guest {
            Some(_) => capture::agent_of(op.round, &op.work, disk, guest)?,
            None => op.work.agent_for(op.round, disk.location)?,
        };
        Ok((
            known,
            Order {
                snapshot: StoredSnapshot { id: part, disk },
                size_mib: attached(op, volume)?.size_mib,
                agent,
                guest: None,
            },
        ))
    }))?;
    let by_device: Vec<_> =
        all(orders.iter().map(|(volume, order)| Ok((attached(op, volume.id)?.device, *order))))?;
    orders.iter().try_for_each(|(_, order)| order.reserve(op.round))?;
    let parts = orders.iter().map(|(volume, order)| (volume.id, order.snapshot.id)).collect();
    let allocation = VmSnapshotAllocation { parts, state: SnapshotState::Creating };
    op.work.push(Transaction::default().create(VmSnapshot::status_path(zone, id), &allocation));
    for ((volume, order), step) in orders.into_iter().zip(0..) {
        let described = records::describe(world, &volume, spec.created_ms);
        let part = Snapshot { name: spec.name.clone(), vm_snapshot: Some(id), ..described };
        op.work.push(Transaction::default().create(Snapshot::path(zone, order.snapshot.id), &part));
        if guest.is_none() {
            // This can only wait, because `reserve` has found the location reachable.
            let _ = order.place(op, step);
        }
    }
    if let Some(guest) = guest {
        place_together(op, guest, &by_device);
    }
    Err(Halt::Wait)
}

fn await_parts(op: &mut VolumeOperation<'_, '_>, id: VmSnapshotId) -> JobStep {
    let allocation = op.round.world.vm_snapshots.status(id).ok_or(Halt::Wait)?;
    let parts: Vec<_> = allocation.parts.values().copied().collect();
    if op.work.state.capture.is_some() {
        let spec = op.round.world.vm_snapshots.spec(id).ok_or(Halt::Wait)?;
        await_capture(op, spec.freeze)?;
    } else {
        all(parts.iter().zip(0..).map(|(_, step)| await_task(op, step)))?;
    }
    complete(op, &parts)?;
    let ready = VmSnapshotAllocation { state: SnapshotState::Ready, ..allocation.record.clone() };
    op.work.push(Transaction::default().set(VmSnapshot::status_path(op.round.zone, id), allocation, &ready));
    Ok(())
}

/// Reverts the volumes of a stopped VM. One transaction switches them to their new disks.
pub(in crate::controller) fn revert_vm(op: &mut VolumeOperation<'_, '_>, id: VmSnapshotId) -> JobStep {
    let (world, zone) = (op.round.world, op.round.zone);
    let allocation = world.vm_snapshots.status(id);
    if let Err(text) = check_vm_revert(world, id) {
        // The parts were written together with the VM snapshot, but may reach the cache later.
        let is_cached =
            |part| world.snapshots.status(part).is_some_and(|it| it.state != SnapshotState::Creating);
        let ready = allocation.filter(|it| it.state == SnapshotState::Ready);
        if ready.is_some_and(|it| !it.parts.values().all(|&part| is_cached(part))) {
            return Err(Halt::Wait);
        }
        op.work.guard(match world.vm_snapshots.spec(id) {
            Some(_) => Transaction::default().check_same(VmSnapshot::status_path(zone, id), allocation),
            None => Transaction::default().check_absent(VmSnapshot::path(zone, id)),
        });
        return Err(Halt::refused(text));
    }
    if !allocation.ok_or(Halt::Wait)?.parts.contains_key(&op.volume.id) {
        return Err(Halt::refused("the VM snapshot was taken of another VM"));
    }
    let parts = Part::all(world, id);
    // A stale cache must not leave out a volume that exists.
    for &Part { volume, .. } in parts.iter().filter(|part| part.gap == Some(Gap::Deleted)) {
        let (checks, status) = (Transaction::default(), world.data_volumes.status(volume));
        op.work.guard(match world.data_volumes.spec(volume) {
            Some(_) => checks.check_same(VolumeSpec::status_path(zone, volume), status),
            None => checks.check_absent(VolumeSpec::path(zone, volume)),
        });
    }
    let usable = parts.iter().zip(0..).filter(|(part, _)| part.gap.is_none());
    op.admit_keeping(usable.clone().map(|(part, _)| part.volume))?;
    let copies = all(usable.map(|(&Part { volume, snapshot: part, .. }, slot)| {
        let (snapshot, size_mib) = records::read(op.round, &mut op.work, op.job.id, part)?;
        let location = quiesce_for_copy(op, volume, slot)?.location;
        let size_mib = size_mib.max(attached(op, volume)?.size_mib);
        Ok((volume, copy(op.round, &mut op.work, slot, Original::Snapshot(snapshot), size_mib, location)?))
    }))?;
    op.keep_uefi_variables(copies.iter().map(|&(volume, _)| volume))?;
    op.keep_disks_of(ReplacementKind::Revert, copies.iter().map(|&(volume, _)| volume));
    for (volume, new) in copies {
        op.replace_disk(volume, new.disk, new.size_mib, None);
    }
    if let Some((draft, spec)) = op.draft.as_mut().zip(world.vm_snapshots.spec(id)) {
        draft.spec.hardware_profile = spec.hardware_profile.unwrap_or(draft.spec.hardware_profile);
        VmSnapshotTree::new(world, draft.id).add_revert(draft.id, &mut draft.allocation, spec.created_ms);
    }
    Ok(())
}

/// Returns a volume's disk from the records of its VM, whose versions every transaction of the job checks.
fn attached(op: &VolumeOperation<'_, '_>, volume: VolumeId) -> JobStep<AttachedDisk> {
    op.draft.as_ref().and_then(|draft| draft.disk(volume)).ok_or(Halt::Wait)
}

/// Returns a transaction that marks an incomplete VM snapshot as failed, and deletes its parts. The
/// transaction is empty if the VM snapshot has already ended.
pub(super) fn fail(round: &mut Round<'_>, id: VmSnapshotId, reason: &str) -> Transaction {
    let allocation = round.world.vm_snapshots.status(id);
    let parts: Vec<_> = allocation.iter().flat_map(|it| it.parts.values().copied()).collect();
    if round.world.vm_snapshots.spec(id).is_none()
        || allocation.is_some_and(|it| it.state != SnapshotState::Creating)
        || !records::claim(round, parts.iter().copied())
    {
        return Transaction::default();
    }
    let failed = VmSnapshotAllocation { parts: BTreeMap::new(), state: SnapshotState::Failed(reason.into()) };
    let transaction = Transaction::default().check_exists(VmSnapshot::path(round.zone, id)).put(
        VmSnapshot::status_path(round.zone, id),
        allocation,
        &failed,
    );
    parts.into_iter().fold(transaction, |transaction, part| records::delete(round, transaction, part))
}

/// Runs the jobs that delete VM snapshots, and deletes those of expunged VMs and of finished clones.
pub(super) fn plan(round: &mut Round<'_>, in_use: &SnapshotsInUse) {
    let (world, zone) = (round.world, round.zone);
    let jobs = current_jobs::<VmSnapshotCommand>(world);
    for (&id, job) in &jobs {
        if round.is_excluded(id) || world.vm_snapshots.spec(id).is_some() && awaits_copies(round, job) {
            continue;
        }
        let removal = match world.vm_snapshots.spec(id) {
            Some(_) => delete(round, in_use, id, job.record.created_ms),
            None => Some(Transaction::default().check_absent(VmSnapshot::path(zone, id))),
        };
        if let Some(removal) = removal {
            job.finish(round, removal, None);
            round.end_decision_about(id);
        }
    }
    for (id, spec) in world.vm_snapshots.specs() {
        let checks = match spec.for_clone {
            _ if world.volume(VolumeId::root_of(spec.vm)).is_none() => {
                Some(Transaction::default().check_absent(path::vm(zone, spec.vm)))
            }
            clone => clone.and_then(|clone| check_clone_ended(round, id, clone)),
        };
        let Some(checks) = checks.filter(|_| !jobs.contains_key(&id) && !round.is_excluded(id)) else {
            continue;
        };
        if let Some(removal) = delete(round, in_use, id, i64::MAX) {
            round.push(checks);
            round.push(removal);
            round.end_decision_about(id);
        }
    }
}

/// Makes a deletion wait for the jobs that copy its VM snapshot, and fails it if one of them fails. Returns `false` if the
/// deletion may go on.
fn awaits_copies(round: &mut Round<'_>, job: &CurrentJob<'_, VmSnapshotCommand>) -> bool {
    let world = round.world;
    let copies =
        || world.jobs.values().filter(|it| sources::copied_vm_snapshot(world, it) == Some(job.target));
    let (is_copied, has_waited) = (copies().any(|it| it.outcome.is_none()), job.record.begun.is_some());
    if is_copied && !has_waited {
        job.begin(round, Transaction::default(), Epoch(0));
    } else if !is_copied
        && has_waited
        && copies().any(|it| it.outcome.as_ref().is_some_and(|it| it.failure.is_some()))
    {
        let text =
            "the VM snapshot stays, because a copy of it has failed; to delete it anyway, repeat the command";
        job.finish(round, Transaction::default(), Some(Failure::new(FailureKind::Refused, text.into())));
    } else {
        return is_copied;
    }
    round.end_decision_about(job.target);
    true
}

/// Returns the checks under which `clone` will never read its temporary snapshot `id` again, or `None` if it may.
fn check_clone_ended(round: &Round<'_>, id: VmSnapshotId, clone: VmId) -> Option<Transaction> {
    let world = round.world;
    if sources::cloned(world).any(|other| other == id) {
        return None;
    }
    let Some(spec) = world.vms.spec(clone) else {
        return Some(Transaction::default().check_absent(path::vm(round.zone, clone)));
    };
    // A cache can lack an unfinished job, so only a record of the end counts.
    let is_copy = |job: &Job| job.decode() == Some((VolumeId::root_of(clone), VolumeCommand::CloneVm(id)));
    let has_ended = spec.cloning_from.is_none()
        || world.vms.status(clone).is_some_and(|it| it.wanted != TargetState::Stopped)
        || world.jobs.values().any(|job| is_copy(job));
    has_ended.then(Transaction::default)
}

/// Returns a transaction that deletes a VM snapshot, or `None` while it is being taken, is being read, or is
/// needed by a job from before `since_ms`.
fn delete(
    round: &mut Round<'_>,
    in_use: &SnapshotsInUse,
    id: VmSnapshotId,
    since_ms: i64,
) -> Option<Transaction> {
    let allocation = round.world.vm_snapshots.status(id).filter(|it| it.state != SnapshotState::Creating)?;
    let parts: Vec<SnapshotId> = allocation.parts.values().copied().collect();
    if !parts.iter().all(|&part| is_unused(round, in_use, part, since_ms))
        || !records::claim(round, parts.iter().copied())
    {
        return None;
    }
    let removal = Transaction::default()
        .delete_unchanged(VmSnapshot::status_path(round.zone, id), allocation)
        .delete(VmSnapshot::path(round.zone, id));
    Some(parts.into_iter().fold(removal, |removal, part| records::delete(round, removal, part)))
}
