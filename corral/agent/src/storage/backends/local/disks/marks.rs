//! Remembers which disks a VM has opened and which have been deleted.
//!
//! A restored backup of the cluster state knows neither. It may ask for the deletion of a "new" disk that holds a
//! volume's data, or for the creation of a disk that a move has replaced. On Ceph, a disk's register has these facts.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use corral_model::{DiskId, VmId};

use super::{Disks, create_directory};
use crate::error::Error;
use crate::shared::saved::Saved;

/// The file that lists the VMs whose original root disks were created on this host.
pub(in crate::storage) const CREATED_ROOTS: &str = "made.json";

const USED: &str = "used";
const DELETED: &str = "deleted";

impl Disks {
    /// Records that a VM is about to open a disk.
    pub(crate) fn mark_used(&self, disk: DiskId) {
        self.write_mark(disk, USED);
    }

    /// Returns whether a VM has opened a disk that has not been deleted since.
    pub(crate) fn was_used(&self, disk: DiskId) -> Result<bool, Error> {
        self.has_mark(disk, USED)
    }

    /// Records that a disk has been deleted.
    pub(crate) fn mark_deleted(&self, disk: DiskId) {
        self.write_mark(disk, DELETED);
        let _ = std::fs::remove_file(self.mark(disk, USED));
    }

    /// Fails if a disk's file is missing although it has existed, so that an empty disk never takes its place.
    pub(crate) fn check_not_lost(&self, disk: DiskId) -> Result<(), Error> {
        let file = self.disk(disk);
        if file.try_exists().map_err(Error::file("checking for", &file))? {
            return Ok(());
        }
        if self.has_mark(disk, DELETED)? {
            return Err(Error::Storage(format!(
                "the file {} is missing, because the disk was replaced or deleted. If the cluster state was restored \
                 from an older backup, choose the volume's newer disk with `corral volume adopt`",
                file.display()
            )));
        }
        let is_created_root = self.disks == "disks"
            && Saved::<BTreeSet<VmId>>::open(self.directory.join(CREATED_ROOTS))?
                .contains(&disk.vm_if_root());
        if is_created_root || self.was_used(disk)? { Err(Error::Missing(file)) } else { Ok(()) }
    }

    /// Marks are outside the disks' directory, which may be a file system that is not mounted.
    fn mark(&self, disk: DiskId, kind: &str) -> PathBuf {
        self.directory.join(format!("marks/{disk}.{kind}"))
    }

    fn has_mark(&self, disk: DiskId, kind: &str) -> Result<bool, Error> {
        let mark = self.mark(disk, kind);
        mark.try_exists().map_err(Error::file("checking for", mark))
    }

    /// A failure is only logged, because a full file system must not prevent a start or a deletion.
    fn write_mark(&self, disk: DiskId, kind: &str) {
        let (mark, directory) = (self.mark(disk, kind), self.directory.join("marks"));
        let write = || {
            create_directory(&directory)?;
            File::create(&mark)?;
            File::open(&directory)?.sync_all()
        };
        if !mark.exists()
            && let Err(error) = write()
        {
            tracing::warn!(%disk, %error, "cannot record that a disk was {kind}");
        }
    }
}

#[cfg(test)]
mod tests {
    use corral_model::TemplateId;

    use super::*;

    #[tokio::test]
    async fn storage_host_does_not_create_a_deleted_root_disk_again() {
        let directory = tempfile::tempdir().unwrap();
        let disks = Disks::open_volumes(directory.path(), crate::storage::simulated::TOOLS.disks).unwrap();
        let (disk, template) = (DiskId::from_bytes([1; 16]), TemplateId::from_bytes([2; 16]));
        std::fs::write(disks.image(template), "").unwrap();
        disks.create(disk, template, 8).await.unwrap();
        disks.erase(disk).unwrap();
        disks.mark_deleted(disk);
        let error = disks.create(disk, template, 8).await.unwrap_err().to_string();
        assert!(error.contains("was replaced or deleted") && !disks.disk(disk).exists(), "{error}");

        std::fs::write(disks.disk(disk), "recovered").unwrap();
        disks.create(disk, template, 8).await.unwrap();
        assert_eq!(std::fs::read_to_string(disks.disk(disk)).unwrap(), "recovered");
    }
}
