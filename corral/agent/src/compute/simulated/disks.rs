//! The disks that simulated VMs have open. A file takes the place of the domains' XML, and no disk needs a fence.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::path::Path;

use corral_model::{AttachedDisk, DiskId, Epoch, HostId, HostPlan, Instance, VmId};
use corral_planner::host::ObservedDisks;

use crate::compute::disk_changes::DiskChanges;
use crate::compute::disk_driver::{DiskDriver, planned};
use crate::compute::types::{CallFuture, RunningGuest};
use crate::error::{Error, Operation};
use crate::shared::guest::{GuestDisk, GuestSpec};
use crate::shared::saved::Saved;

#[derive(Debug)]
struct SimulatedDisks {
    host: HostId,
    /// The disks of the VMs that have more than their original root disk.
    saved: Saved<BTreeMap<VmId, (Epoch, Vec<AttachedDisk>)>>,
}

pub(super) fn open(host: HostId, directory: &Path) -> Result<Box<dyn DiskDriver>, Error> {
    Ok(Box::new(SimulatedDisks { host, saved: Saved::open(directory.join("pretended-disks.json"))? }))
}

impl SimulatedDisks {
    fn of(&self, plan: &HostPlan, guest: Instance) -> Vec<AttachedDisk> {
        match self.saved.get(&guest.vm) {
            Some((epoch, disks)) if *epoch == guest.epoch => disks.clone(),
            _ => planned(plan, self.host, guest).into_iter().take(1).collect(),
        }
    }

    fn change(
        &mut self,
        plan: &HostPlan,
        guest: Instance,
        change: impl FnOnce(&mut Vec<AttachedDisk>),
    ) -> Result<(), Error> {
        let mut disks = self.of(plan, guest);
        change(&mut disks);
        self.saved.change(|all| all.extend([(guest.vm, (guest.epoch, disks))]))
    }
}

impl DiskDriver for SimulatedDisks {
    fn observe<'a>(
        &'a mut self,
        plan: &'a HostPlan,
        running: &'a BTreeMap<VmId, RunningGuest>,
        _: &'a BTreeSet<VmId>,
        _: &'a DiskChanges,
    ) -> Operation<'a, ObservedDisks> {
        Box::pin(async move {
            self.saved
                .change(|all| all.retain(|vm, _| running.contains_key(vm) || plan.guests.contains_key(vm)))?;
            let mut observed = ObservedDisks::default();
            for (&vm, guest) in running {
                let disks = self.of(plan, Instance { vm, epoch: guest.epoch });
                observed.sizes.extend(disks.iter().map(|it| (it.disk.id, it.size_mib)));
                if !disks.is_empty() {
                    observed.open.insert(vm, disks.into_iter().map(|it| (it.device, it.into())).collect());
                }
            }
            Ok(observed)
        })
    }

    fn expect(&mut self, guest: &GuestSpec) -> Result<(), Error> {
        let disks: Vec<_> = guest.disks.iter().map(|disk| disk.attached).collect();
        let is_plain = !guest.uses_ceph() && disks.iter().all(|it| it.disk.id == DiskId::root_of(guest.vm));
        self.saved.change(|all| {
            all.remove(&guest.vm);
            all.extend((!is_plain).then_some((guest.vm, (guest.epoch, disks))));
        })
    }

    fn attach(&mut self, plan: &HostPlan, guest: Instance, disk: GuestDisk) -> CallFuture {
        Box::pin(ready(self.change(plan, guest, |disks| disks.push(disk.attached))))
    }

    fn detach(&mut self, plan: &HostPlan, guest: Instance, disk: DiskId) -> CallFuture {
        Box::pin(ready(self.change(plan, guest, |disks| disks.retain(|it| it.disk.id != disk))))
    }

    fn pivoted(&mut self, plan: &HostPlan, guest: Instance, to: AttachedDisk) -> Result<(), Error> {
        self.change(plan, guest, |disks| {
            disks.iter_mut().filter(|it| it.volume == to.volume).for_each(|it| *it = to)
        })
    }
}
