//! Detaches the volumes that have left a stopped VM since the backup. The disks of running VMs are adopted instead.

use alloc::collections::BTreeMap;

use corral_model::{Resource as _, VmId, VolumeAllocation, VolumeId, VolumeSpec};

use super::{Follower, instances};
use crate::controller::vm::VmDraft;
use crate::controller::volume;

impl Follower<'_, '_> {
    pub(super) fn detach_volumes(&mut self) {
        let (world, memory) = (self.world, self.memory);
        let holders: BTreeMap<VolumeId, VmId> =
            memory.vms.iter().flat_map(|(&vm, it)| it.volumes.iter().map(move |&id| (id, vm))).collect();
        for (id, stored) in world.data_volumes.statuses().filter(|(_, it)| it.job.is_none()) {
            let Some(vm) = stored.attachment.filter(|it| it.since_ms < self.restored_ms).map(|it| it.vm)
            else {
                continue;
            };
            let has_left = match holders.get(&id) {
                Some(&holder) => holder != vm,
                None => {
                    let known = memory.vms.get(&vm).and_then(|it| it.epoch);
                    // A volume that has no disk yet is not in the host's plan.
                    world.vms.status(vm).zip(known).is_some_and(|(allocation, known)| {
                        allocation.epoch <= known && allocation.disks.iter().any(|it| it.volume == id)
                    })
                }
            };
            if !has_left || instances(world, vm).next().is_some() {
                continue;
            }
            let Some(mut draft) = VmDraft::find(world, vm) else { continue };
            let epoch = draft.disk(id).map_or(stored.epoch, |it| it.epoch.max(stored.epoch));
            draft.allocation.disks.retain(|it| it.volume != id);
            draft.allocation.adoption_mut(self.restored_ms).detached.insert(id);
            let mut all = draft.write(self.round);
            // Any later attachment has a higher epoch, so this takes the disk from no other VM.
            if let Some(disk) = stored.disk {
                all = volume::close(self.round, all, disk, stored.size_mib, epoch);
            }
            let detached = VolumeAllocation { attachment: None, epoch, ..stored.record.clone() };
            return self.round.push(all.set(VolumeSpec::status_path(self.round.zone, id), stored, &detached));
        }
    }
}
