//! Chooses the serial numbers of a VM's disks. Guests mount their volumes by these numbers, so a restored volume keeps
//! the one in its backup, and no two disks of a VM have the same.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use corral_model::{Disk, DiskSerial, SavedVolume, VolumeId, derive_id};

use super::vm::VmDraft;

/// Gives the disks that a restore has just attached their saved numbers. They take precedence over the VM's other
/// disks, or the restored system would mount a volume that was not restored.
pub(super) fn restore(draft: &mut VmDraft<'_>, disks: &[(Disk, &SavedVolume)]) {
    let attached = draft.allocation.all_disks(draft.id, &draft.spec);
    let saved = disks.iter().filter_map(|&(disk, saved)| {
        Some((attached.iter().find(|it| it.disk == disk)?.volume, saved.guest_serial()))
    });
    let mut wanted: Vec<_> = saved.collect();
    let others = current(draft, |volume| wanted.iter().all(|&(id, _)| id != volume));
    wanted.extend(others);
    assign(draft, wanted);
}

/// Gives a VM's volumes the numbers back that they had `before` an operation that is undone.
pub(super) fn undo(draft: &mut VmDraft<'_>, before: &BTreeMap<VolumeId, DiskSerial>) {
    let attached = before.iter().filter(|(id, _)| draft.disk(**id).is_some());
    let mut wanted: Vec<_> = attached.map(|(&id, &serial)| (id, serial)).collect();
    wanted.extend(current(draft, |volume| !before.contains_key(&volume)));
    assign(draft, wanted);
}

/// Gives a volume that has just been attached its `stored` number, unless the VM already has that number.
pub(super) fn attach(draft: &mut VmDraft<'_>, id: VolumeId, stored: Option<DiskSerial>) {
    let mut wanted = current(draft, |volume| volume != id);
    wanted.push((id, stored.unwrap_or(DiskSerial::of(id))));
    assign(draft, wanted);
}

fn current(draft: &VmDraft<'_>, selects: impl Fn(VolumeId) -> bool) -> Vec<(VolumeId, DiskSerial)> {
    let volumes = draft.allocation.all_disks(draft.id, &draft.spec).into_iter().map(|it| it.volume);
    volumes.filter(|&id| selects(id)).map(|id| (id, draft.spec.disk_serial(id))).collect()
}

/// Records the numbers of all of a VM's volumes. Of several volumes that want one number, the first gets it.
pub(super) fn assign(draft: &mut VmDraft<'_>, wanted: Vec<(VolumeId, DiskSerial)>) {
    let mut reserved: BTreeSet<_> = wanted.iter().map(|&(_, serial)| serial).collect();
    let mut given = BTreeSet::new();
    let chosen = wanted.into_iter().filter_map(|(id, serial)| {
        let mut spare = core::iter::successors(Some(id), |&it| Some(derive_id(it, 0))).map(DiskSerial::of);
        let serial = if given.insert(serial) { serial } else { spare.find(|&it| reserved.insert(it))? };
        (serial != DiskSerial::of(id)).then_some((id, serial))
    });
    draft.spec.serials = chosen.collect();
}
