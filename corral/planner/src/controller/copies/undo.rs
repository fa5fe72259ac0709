//! The job that brings back the disks which a revert or a restore has replaced.
//!
//! The job exchanges each volume's disk for the kept one in a single transaction, and keeps the disks that it replaces
//! in turn. If a volume has moved since, the job copies the kept disk to the volume's current storage.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    Disk, DiskId, Garbage, Original, ReplacementKind, Resource as _, Task, Transaction, VolumeId, World,
};

use super::checks::{check_stopped, volume_with_data, volumes_of};
use super::copy::copy;
use crate::controller::garbage::{self, Replaced};
use crate::controller::operation::VolumeOperation;
use crate::controller::vm_snapshot_tree::VmSnapshotTree;
use crate::controller::work::{Halt, JobStep, NewDisk, all};
use crate::controller::{kept_uefi, serials, volume};
use crate::health;

/// The steps that look for and grow the disk in slot 0. Each further slot uses the next step.
const FIRST_FIND_STEP: u8 = 64;
const FIRST_GROW_STEP: u8 = 96;

/// Checks that `disks` can be brought back by a job of the volume `target`, and returns them.
///
/// # Errors
/// The reason why not, for the user.
pub fn check_undo<'w>(
    world: &'w World,
    target: VolumeId,
    disks: &BTreeSet<DiskId>,
) -> Result<Vec<Replaced<'w>>, String> {
    let found = check_undo_when_stopped(world, target, disks)?;
    check_stopped(world, &volume_with_data(world, target)?).map(|()| found)
}

/// Like [`check_undo`], but allows a running VM.
pub(in crate::controller) fn check_undo_when_stopped<'w>(
    world: &'w World,
    target: VolumeId,
    disks: &BTreeSet<DiskId>,
) -> Result<Vec<Replaced<'w>>, String> {
    let found: Option<Vec<_>> = disks.iter().map(|&id| Replaced::find(world, id)).collect();
    let found = found
        .ok_or("the replaced disks are no longer kept; `corral undo --list` shows what can be undone")?;
    let volume = volume_with_data(world, target)?;
    let mut together = volume.attached.map_or_default(|(vm, _)| volumes_of(world, vm));
    together.insert(target);
    if let Some(apart) = found.iter().find(|disk| !together.remove(&disk.kept.volume)) {
        let id = apart.kept.volume;
        let name = world.data_volumes.spec(id).map_or_else(|| format!("{id}"), |spec| spec.name.clone());
        return Err(format!(
            "the volume {name} has been detached since its disk was replaced; attach it to the same VM again, or choose \
             the volumes to bring back (`corral undo --only VOLUME`)"
        ));
    }
    Ok(found)
}

pub(in crate::controller) fn undo(op: &mut VolumeOperation<'_, '_>, disks: &BTreeSet<DiskId>) -> JobStep {
    let (world, zone) = (op.round.world, op.round.zone);
    for &id in disks {
        op.work.guard(Transaction::default().check_same(Garbage::path(zone, id), world.garbage.get(&id)));
    }
    let replaced = check_undo(world, op.volume.id, disks).map_err(Halt::refused)?;
    if op.instance()?.is_some() {
        return Err(Halt::refused("the volume's VM is running; stop the VM first"));
    }
    // The exchange of two disks stores no more data, so no quota can refuse it.
    op.work.is_undo = true;
    let prepared = all(replaced.iter().zip(0..).map(|(disk, slot)| prepare(op, disk, slot)))?;
    op.keep_uefi_variables(replaced.iter().map(|disk| disk.kept.volume))?;
    if let Some(root) = replaced.iter().find(|disk| disk.kept.system.is_some()) {
        let vm = root.kept.volume.vm_if_root();
        let variables = kept_uefi::bring_back(op.round, root.kept.replacement.job, vm, root.id)?;
        op.work.push(variables);
    }
    op.keep_disks_of(ReplacementKind::Undo, replaced.iter().map(|disk| disk.kept.volume));
    for (old, NewDisk { disk, size_mib }) in replaced.iter().zip(prepared) {
        op.replace_disk(old.kept.volume, disk, size_mib, None);
        if disk.id == old.id {
            let revoked = garbage::revoke(op.round, old.id);
            op.work.push(revoked);
            // The next writer must outrank every instance that had the disk before it was replaced.
            op.close(old.kept.volume, disk, volume::fresh_epoch(world, disk, old.order.epoch));
        } else {
            op.work.push(old.release_for(Some(disk), zone, Transaction::default()));
        }
        if let Some((draft, system)) = op.draft.as_mut().zip(old.kept.system.as_ref()) {
            (draft.spec.template, draft.spec.devices) = (system.template, system.devices);
            draft.spec.hardware_profile = system.hardware_profile.unwrap_or(draft.spec.hardware_profile);
            serials::undo(draft, &system.serials);
            if let Some(login) = &system.login {
                draft.spec.seed.copied_from.clone_from(&login.copied_from);
                if login.resets == draft.spec.seed.password_resets {
                    draft.spec.seed.password.clone_from(&login.password);
                }
            }
            if let Some(to_ms) = system.vm_snapshot_ms {
                VmSnapshotTree::new(world, draft.id).add_revert(draft.id, &mut draft.allocation, to_ms);
            }
        }
    }
    Ok(())
}

/// Returns the disk that the volume gets.
fn prepare(op: &mut VolumeOperation<'_, '_>, replaced: &Replaced<'_>, slot: u8) -> JobStep<NewDisk> {
    let (id, disk) = (replaced.kept.volume, Disk { id: replaced.id, location: replaced.order.location });
    let (current, current_mib) = match op.draft.as_ref().and_then(|draft| draft.disk(id)) {
        Some(attached) => (attached.disk, attached.size_mib),
        None if id == op.volume.id => (op.disk()?, op.volume.size_mib),
        None => return Err(Halt::refused("the VM has lost its root disk")),
    };
    let find = Task::Find { disk, snapshot: None };
    if op.work.run_at(op.round, FIRST_FIND_STEP + slot, disk.location, find)?.is_missing {
        let storage = health::describe(op.round.world, disk.location);
        return Err(Halt::failed(format!("the replaced disk {} is missing on {storage}", disk.id)));
    }
    // A volume never shrinks.
    let size_mib = replaced.order.size_mib.max(current_mib);
    if disk.location != current.location {
        op.work.will_replace(slot, id, current);
        return copy(op.round, &mut op.work, slot, Original::Disk(disk), size_mib, current.location);
    }
    if size_mib > replaced.order.size_mib {
        let grow = Task::Grow { disk, size_mib, guest: None };
        op.work.run_at(op.round, FIRST_GROW_STEP + slot, disk.location, grow)?;
    }
    Ok(NewDisk { disk, size_mib })
}
