//! The storage reconciler, which provides the root volume, seed disk and serial log of each VM on this host.

use std::collections::BTreeMap;
use std::path::Path;

use corral_model::{
    DiskId, Epoch, HostId, HostPlan, HostReport, Restoration, Restored, Vm, VmId, Volume, World, WriteGrant,
};
use corral_planner::host::ObservedHost;

use super::disks::Disks;
use super::exports::volume_name;
use super::images::Images;
use super::own_disks::LocalDisks;
use crate::error::Error;
use crate::guest::{GuestDisk, GuestFiles, HostSpecifics};

#[derive(Debug)]
pub(crate) struct StorageReconciler {
    host: HostId,
    disks: Disks,
    own_disks: LocalDisks,
    images: Images,
    /// The result of each root disk reset (`restoreVirtualMachine`) performed on this host.
    restored: BTreeMap<VmId, Restored>,
}

impl StorageReconciler {
    pub(crate) fn open(host: HostId, directory: &Path, disks: Disks, images: Images) -> Result<Self, Error> {
        let own_disks = LocalDisks::open(disks.clone(), directory)?;
        Ok(Self { host, disks, own_disks, images, restored: BTreeMap::new() })
    }

    /// Loads the results of root disk resets from the previous agent's status report, so that no disk is
    /// reset twice.
    pub(crate) fn resume_from(&mut self, report: &HostReport) {
        self.restored.clone_from(&report.restored);
    }

    /// Adds this host's local disks and the results of root disk resets to `observed`.
    pub(crate) fn observe(&mut self, plan: &HostPlan, observed: &mut ObservedHost) {
        self.restored.retain(|vm, _| plan.guests.contains_key(vm));
        observed.disks = self.own_disks.all();
        observed.restored.clone_from(&self.restored);
    }

    /// Whether the file system of the local volumes is full.
    pub(crate) fn is_full(&self) -> bool {
        self.disks.is_full()
    }

    /// Prepares a volume for the VM run numbered `epoch`, and returns how the VM accesses it: as a local file
    /// or an NBD export. A local volume is created if it is new. For a volume in a storage pool, `records`
    /// must contain that pool's record.
    pub(crate) async fn prepare_volume(
        &mut self,
        volume: &Volume,
        epoch: Epoch,
        records: &World,
    ) -> Result<GuestDisk, Error> {
        let ((vm, _), template) = volume.attached.zip(volume.template).ok_or_else(Error::records_gone)?;
        let disk = DiskId::root_of(vm);
        if let Some(pool) = volume.pool() {
            let address = records.pools.spec(pool).and_then(|pool| pool.address.parse().ok());
            let address = address.ok_or_else(Error::records_gone)?;
            return Ok(GuestDisk::Volume { address, name: self.export_name(disk, epoch) });
        }
        if self.own_disks.is_new(vm)? {
            self.images.obtain(template).await?;
            self.disks.create(disk, template, volume.size_mib).await?;
            self.own_disks.record_created(vm)?;
        }
        Ok(GuestDisk::Local)
    }

    /// Writes the seed disk and prepares the serial log of a VM that runs under QEMU.
    pub(crate) fn prepare_files(&self, id: VmId, vm: &Vm) -> Result<(), Error> {
        self.disks.write_seed(id, &vm.name, &vm.seed)?;
        self.disks.prepare_log(id)
    }

    pub(crate) fn files(&self, vm: VmId) -> GuestFiles {
        GuestFiles {
            disk: self.disks.disk(DiskId::root_of(vm)),
            seed: self.disks.seed(vm),
            log: self.disks.log(vm),
        }
    }

    pub(crate) fn host_specifics(&self, vm: VmId, epoch: Epoch) -> HostSpecifics {
        let [seed, log] =
            [self.disks.seed(vm), self.disks.log(vm)].map(|file| file.to_string_lossy().into_owned());
        HostSpecifics { epoch, volume: self.export_name(DiskId::root_of(vm), epoch), seed, log }
    }

    /// Replaces a VM's local root volume with a new one, and records the result for the agent's next status
    /// report.
    pub(crate) async fn restore(&mut self, vm: VmId, order: Restoration) {
        let replaced = async {
            self.images.obtain(order.template).await?;
            self.disks.restore(DiskId::root_of(vm), order).await?;
            self.own_disks.record_created(vm)
        };
        let failure = replaced.await.err().map(|error| error.to_string());
        self.restored.insert(vm, order.result(failure));
    }

    /// Deletes a VM's local root volume, seed disk and serial log.
    pub(crate) fn erase(&mut self, vm: VmId) -> Result<(), Error> {
        self.own_disks.erase(vm)
    }

    fn export_name(&self, volume: DiskId, epoch: Epoch) -> String {
        volume_name(volume, WriteGrant { epoch, host: Some(self.host) })
    }
}
