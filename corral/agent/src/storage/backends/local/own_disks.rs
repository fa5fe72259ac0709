//! Tracks which VM disks were created on this host, so that a disk that has gone missing is not mistaken for
//! one that has yet to be created.

use std::collections::BTreeSet;
use std::path::Path;

use corral_model::{DiskId, VmId};

use crate::error::Error;
use crate::shared::saved::Saved;
use crate::storage::backends::local::disks::{CREATED_ROOTS, Disks};

/// The local disks of this host's VMs.
#[derive(Debug)]
pub(crate) struct LocalDisks {
    disks: Disks,
    /// The VMs whose disks were created here and not deleted. The list is stored outside the disks'
    /// directory, which may be a separate file system.
    created: Saved<BTreeSet<VmId>>,
    /// The ids of the disks that existed when the agent started. An agent may have exited between creating a
    /// disk and recording it. The ids of data disks match no VM.
    found: BTreeSet<VmId>,
}

impl LocalDisks {
    /// Loads the saved list of VMs whose disks were created on this host from `directory`. Writes
    /// nothing, so that an agent can start on a full file system.
    pub(crate) fn open(disks: Disks, directory: &Path) -> Result<Self, Error> {
        let found = disks.all()?.into_iter().map(DiskId::vm_if_root).collect();
        Ok(Self { disks, created: Saved::open(directory.join(CREATED_ROOTS))?, found })
    }

    /// Records the existing disks of these VMs as created. After a failure, the next call tries again.
    pub(crate) fn record_found<'a>(&mut self, vms: impl Iterator<Item = &'a VmId>) {
        let new: Vec<_> = vms.filter(|vm| self.found.contains(vm) && !self.created.contains(vm)).collect();
        if !new.is_empty()
            && let Err(error) = self.created.change(|made| made.extend(new))
        {
            tracing::debug!(%error, "failed to record the disks found on this host");
        }
    }

    /// Returns the VMs that have a local disk, including disks that are missing.
    pub(crate) fn all(&self) -> BTreeSet<VmId> {
        &*self.created | &self.found
    }

    /// Whether a VM's disk has yet to be created.
    ///
    /// # Errors
    /// The disk was created earlier and is now missing, or the disks' file system is not mounted.
    pub(crate) fn is_new(&self, vm: VmId) -> Result<bool, Error> {
        self.disks.check_mounted()?;
        let disk = self.disks.disk(DiskId::root_of(vm));
        let is_there = disk.try_exists().map_err(Error::file("checking for", &disk))?;
        if !is_there && (self.created.contains(&vm) || self.found.contains(&vm)) {
            return Err(Error::Missing(disk));
        }
        Ok(!is_there)
    }

    /// Records that a VM's disk was created.
    pub(crate) fn record_created(&mut self, vm: VmId) -> Result<(), Error> {
        self.created.change(|made| {
            made.insert(vm);
        })
    }

    /// Deletes a VM's disk, cloud-init seed disk and serial log, if they exist.
    pub(crate) fn erase(&mut self, vm: VmId) -> Result<(), Error> {
        self.disks.erase_vm(vm)?;
        self.found.remove(&vm);
        self.created.change(|made| {
            made.remove(&vm);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_vm_disk_causes_an_error_instead_of_being_recreated() {
        let directory = tempfile::tempdir().unwrap();
        let disks = Disks::open(directory.path(), crate::storage::simulated::TOOLS.disks).unwrap();
        let open = || LocalDisks::open(disks.clone(), directory.path()).unwrap();
        let (noted, found) = (VmId::from_bytes([1; 16]), VmId::from_bytes([2; 16]));
        let mut own = open();
        assert!(own.is_new(noted).unwrap());
        for vm in [noted, found] {
            std::fs::write(disks.disk(DiskId::root_of(vm)), "").unwrap();
        }
        own.record_created(noted).unwrap();
        assert!(!own.is_new(noted).unwrap());

        let mut own = open();
        for vm in [noted, found] {
            std::fs::remove_file(disks.disk(DiskId::root_of(vm))).unwrap();
            let error = own.is_new(vm).unwrap_err().to_string();
            assert!(error.contains(&format!("{vm}.qcow2 is missing")), "{error}");
        }
        own.erase(noted).unwrap();
        assert_eq!(own.all(), [found].into(), "a VM can be erased even if its disk is missing");
    }
}
