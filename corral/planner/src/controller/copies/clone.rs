//! The job that gives a new VM copies of the parts of another VM's snapshot. One transaction attaches all copies, so a
//! failed job leaves no disk.

use alloc::vec::Vec;

use corral_model::{
    Notes, Original, Resource as _, SnapshotState, TargetState, Transaction, VmSnapshot, VmSnapshotId,
    VolumeAllocation, VolumeOrigin, VolumeSpec, path,
};

use super::checks::{ClonedPart, check_clone};
use super::copy::copy;
use super::records;
use crate::controller::operation::VolumeOperation;
use crate::controller::work::{Halt, JobStep, NewDisk, all};
use crate::controller::{new_volumes, serials};
use crate::quota::{Amounts, ResourceType};

pub(in crate::controller) fn clone_vm(op: &mut VolumeOperation<'_, '_>, id: VmSnapshotId) -> JobStep {
    check_target(op, id)?;
    let (world, parts) = (op.round.world, source_parts(op, id)?);
    let sources = all(parts.iter().map(|it| records::read(op.round, &mut op.work, op.job.id, it.snapshot)))?;
    let data = || parts.iter().zip(&sources).filter_map(|(part, &(_, mib))| Some((part.data?, mib)));
    // The API has counted the root volume together with the VM. It can grow before a temporary snapshot is taken.
    let grown_mib = sources.first().map_or(0, |&(_, mib)| mib.saturating_sub(op.volume.size_mib));
    let growth = [
        (ResourceType::Volume, data().map(|_| 1).sum()),
        (ResourceType::PrimaryStorage, data().map(|(_, mib)| mib).chain([grown_mib]).sum()),
    ];
    let host = match op.work.state.host {
        Some(host) => host,
        None => {
            new_volumes::admit(op, Amounts::new(&growth))?;
            let local = data().filter(|(spec, _)| world.pools.is_empty() || spec.storage.is_local);
            new_volumes::place_vm(op, local.map(|(_, mib)| mib).sum())?
        }
    };
    let disks = all(parts.iter().zip(&sources).zip(0..).map(|((part, &(snapshot, size_mib)), slot)| {
        let location = match (op.work.state.disks.get(&slot), part.data) {
            (Some(reserved), _) => reserved.disk.location,
            (None, Some(spec)) => new_volumes::locate(op, size_mib, &spec.storage, host)?,
            (None, None) => op.work.state.location.ok_or(Halt::Wait)?,
        };
        copy(op.round, &mut op.work, slot, Original::Snapshot(snapshot), size_mib, location)
    }))?;
    // The owner may have created other volumes during the copies.
    new_volumes::admit(op, Amounts::new(&growth))?;
    attach(op, host, &parts, disks);
    Ok(())
}

fn check_target(op: &mut VolumeOperation<'_, '_>, id: VmSnapshotId) -> JobStep {
    match op.vm().map(|(_, spec, allocation)| (spec.cloning_from == Some(id), allocation.wanted)) {
        Some((_, TargetState::Running)) => {
            // Only a restored cluster state lets the VM run now. The VM may be using the new disks, so they stay.
            op.work.state.disks.clear();
            Err(Halt::refused("the VM was found running after the cluster state was restored from a backup"))
        }
        Some((true, TargetState::Stopped)) => Ok(()),
        _ => Err(Halt::refused("the new VM was destroyed")),
    }
}

/// Returns the parts to copy. The job fails only if the records that forbid the clone are current.
fn source_parts<'w>(op: &mut VolumeOperation<'_, 'w>, id: VmSnapshotId) -> JobStep<Vec<ClonedPart<'w>>> {
    let (world, zone) = (op.round.world, op.round.zone);
    let text = match check_clone(world, id) {
        Ok(parts) => return Ok(parts),
        Err(text) => text,
    };
    let Some(spec) = world.vm_snapshots.spec(id) else {
        op.work.guard(Transaction::default().check_absent(VmSnapshot::path(zone, id)));
        return Err(Halt::refused(text));
    };
    // Records that were written together may reach the cache one by one.
    let (status, source) = (world.vm_snapshots.status(id), world.vms.status(spec.vm));
    if spec.for_clone.is_some() && status.is_none_or(|it| it.state == SnapshotState::Creating) {
        return Err(Halt::Wait);
    }
    let ready = status.filter(|it| it.state == SnapshotState::Ready);
    let is_cached = |(&volume, &part)| {
        let is_attached = source.is_some_and(|it| it.disks.iter().any(|disk| disk.volume == volume));
        world.snapshots.spec(part).is_some()
            && world.snapshots.status(part).is_some_and(|it| it.state != SnapshotState::Creating)
            && (!is_attached || world.volume(volume).is_some())
    };
    if ready.is_some_and(|it| !it.parts.iter().all(is_cached)) {
        return Err(Halt::Wait);
    }
    let checks = Transaction::default().check_same(VmSnapshot::status_path(zone, id), status);
    // The allocation's znode can be checked only while its parent exists.
    op.work.guard(match world.vms.spec(spec.vm) {
        Some(_) => checks.check_same(path::allocation(zone, spec.vm), source),
        None => checks.check_absent(path::vm(zone, spec.vm)),
    });
    Err(Halt::refused(text))
}

/// Gives the VM its `disks`, with the device and serial numbers by which the guest knows the originals.
fn attach(
    op: &mut VolumeOperation<'_, '_>,
    host: corral_model::HostId,
    parts: &[ClonedPart<'_>],
    disks: Vec<NewDisk>,
) {
    let (mut names, mut serials) = (new_volumes::taken_names(op), Vec::new());
    for (part, new) in parts.iter().zip(disks) {
        let Some(draft) = &mut op.draft else { return };
        let Some(original) = part.data else {
            op.work.keep_disk(new.disk.id);
            draft.place_on_disk(op.round, host, new.disk, new.size_mib);
            serials.push((op.volume.id, part.serial));
            continue;
        };
        let spec = VolumeSpec {
            name: new_volumes::claim_name(&mut names, &draft.spec.name, &original.name),
            account: draft.spec.account,
            offering: original.offering,
            size_mib: new.size_mib,
            origin: VolumeOrigin::Snapshot(part.snapshot),
            storage: original.storage.clone(),
            is_protected: false,
            created_ms: op.round.now_ms,
            notes: Notes::default(),
        };
        let record = VolumeAllocation { serial: Some(part.serial), ..VolumeAllocation::default() };
        serials.extend(new_volumes::add(op, &spec, part.device, new, record).map(|id| (id, part.serial)));
    }
    if let Some(draft) = &mut op.draft {
        serials::assign(draft, serials);
        draft.spec.cloning_from = None;
    }
}
