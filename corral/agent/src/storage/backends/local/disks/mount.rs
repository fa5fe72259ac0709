//! Notices that the file system of the disks is not mounted.
//!
//! The mount point then looks like a host without disks: new disks would land on the system disk, and deletions would succeed.
//! Corral therefore leaves a marker in a mounted file system, and a note about the mount in the data directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statvfs, statx};
use zabra_system::file::sync_dir_of;

use super::{Disks, create_directory};
use crate::error::{Error, unless_missing};
use crate::shared::saved;

impl Disks {
    /// Returns the disks' directory if it lacks the file system that was mounted there.
    pub(crate) fn missing_mount(&self) -> Option<String> {
        let is_missing = self.mount_note().exists() && !self.mount_marker().exists();
        is_missing.then(|| self.disk_directory().display().to_string())
    }

    /// Fails while the mount is missing.
    pub(crate) fn check_mounted(&self) -> Result<(), Error> {
        self.missing_mount().map_or(Ok(()), |directory| Err(Error::Unmounted(directory)))
    }

    /// Returns the total size of the disks' file system in MiB, also while it is not mounted.
    pub(crate) fn capacity_mib(&self) -> Result<u64, Error> {
        if self.missing_mount().is_some() {
            return saved::load(&self.mount_note());
        }
        let directory = self.disk_directory();
        let stat = statvfs(&directory)
            .map_err(|error| Error::file("reading the file system size of", directory)(error.into()))?;
        Ok(stat.f_blocks.saturating_mul(stat.f_frsize) / (1024 * 1024))
    }

    /// Writes the marker and the note if the disks have a file system of their own, and otherwise removes both. A failure
    /// is only logged, because a host must also start with a full disk.
    pub(super) fn remember_mount(&self) {
        let (marker, note) = (self.mount_marker(), self.mount_note());
        // The note must never exist without the marker.
        let remember = || {
            create_directory(&marker).map_err(Error::file("creating", &marker))?;
            let capacity_mib = self.capacity_mib()?;
            saved::Saved::<u64>::open(note.clone())?.change(|noted| *noted = capacity_mib)
        };
        let forget = || {
            unless_missing(std::fs::remove_file(&note))
                .and_then(|()| sync_dir_of(&note))
                .map_err(Error::file("removing", &note))?;
            std::fs::remove_dir(&marker).map_err(Error::file("removing", &marker))
        };
        let result = match (self.missing_mount(), self.is_mount()) {
            (None, true) => remember(),
            // The disks were moved or copied out of their file system, for example in an archive of the data directory.
            (None, false) if marker.exists() => forget(),
            _ => Ok(()),
        };
        if let Err(error) = result {
            tracing::warn!(%error, "cannot record whether {} is a mount point", self.disk_directory().display());
        }
    }

    /// Returns the directory that only a mounted file system gets. Older disks that the mount hides lack it.
    fn mount_marker(&self) -> PathBuf {
        self.marker().join("mounted")
    }

    /// Returns the file that holds the mounted file system's size in MiB.
    fn mount_note(&self) -> PathBuf {
        self.disk_directory().with_extension("mount")
    }

    /// A symbolic link counts, because it usually leads into a mount.
    fn is_mount(&self) -> bool {
        let directory = self.disk_directory();
        let device = |path: &PathBuf| path.metadata().ok().map(|about| about.dev());
        directory.is_symlink()
            || device(&directory).is_some_and(|own| Some(own) != device(&self.directory))
            || statx(CWD, &directory, AtFlags::empty(), StatxFlags::empty())
                .is_ok_and(|about| about.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use corral_model::TemplateId;

    use super::*;

    #[test]
    fn capacity_is_that_of_the_mount_and_no_image_is_pruned_without_it() {
        let (data, mount) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
        let link = data.path().join("volumes");
        std::os::unix::fs::symlink(mount.path(), &link).unwrap();
        let volumes = Disks::open_volumes(data.path(), crate::StorageTools::INSTALLED.disks).unwrap();
        let stat = statvfs(mount.path()).unwrap();
        let capacity_mib = (stat.f_blocks * stat.f_frsize) >> 20;
        assert_eq!(volumes.capacity_mib().unwrap(), capacity_mib);

        std::fs::remove_file(link).unwrap();
        let image = volumes.image(TemplateId::from_bytes([1; 16]));
        std::fs::write(&image, "").unwrap();
        let prune = || {
            Disks::open(data.path(), crate::StorageTools::INSTALLED.disks)
                .unwrap()
                .prune_images(&BTreeSet::new(), &BTreeSet::new())
        };
        prune().unwrap();
        assert!(image.exists(), "a volume in the missing mount may need the image");
        assert_eq!(
            Disks::open_volumes(data.path(), crate::StorageTools::INSTALLED.disks)
                .unwrap()
                .capacity_mib()
                .unwrap(),
            capacity_mib
        );

        std::fs::remove_file(data.path().join("volumes.mount")).unwrap();
        prune().unwrap();
        assert!(!image.exists());
    }

    #[test]
    fn disks_can_move_onto_a_drive_and_back() {
        let home = tempfile::tempdir().unwrap();
        let [data, drive] = ["data", "drive"].map(|name| home.path().join(name));
        let (directory, open) = (data.join("volumes"), || {
            Disks::open_volumes(&data, crate::StorageTools::INSTALLED.disks).unwrap()
        });
        create_directory(&open().marker()).unwrap();
        let hidden = home.path().join("hidden");
        zabra_system::file::rename(&directory, &hidden).unwrap();
        create_directory(&drive).unwrap();
        std::os::unix::fs::symlink(&drive, &directory).unwrap();
        assert_eq!(open().missing_mount(), None);

        std::fs::remove_file(&directory).unwrap();
        zabra_system::file::rename(&hidden, &directory).unwrap();
        assert!(open().missing_mount().is_some(), "the directory below the mount has outdated disks");

        std::fs::remove_dir_all(&directory).unwrap();
        zabra_system::file::rename(&drive, &directory).unwrap();
        assert_eq!(open().missing_mount(), None, "the drive's files are all here");
        assert!(!open().mount_note().exists() && !open().mount_marker().exists());
    }
}
