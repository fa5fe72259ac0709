//! The new contents of a regular file that keeps its inode, so that a container that has mounted it sees the change.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rustix::fs::OFlags;

use super::location::Location;

/// The contents wait in memory, because no directory may be writable.
#[derive(Debug)]
pub(super) struct InPlace {
    pub(super) file: File,
    pub(super) pending: Vec<u8>,
    target: Location,
}

impl InPlace {
    /// Opens the file at `location`, which has the metadata `entry`. Returns `None` if it must be replaced instead.
    pub(super) fn open(location: &Location, entry: &Metadata) -> io::Result<Option<File>> {
        // Another user can redirect the output with a hard link too, and that has no owner of its own.
        if location.may_be_planted(0o1000)? || entry.nlink() > 1 && location.is_open_to_others()? {
            return Ok(None);
        }
        match location.open(entry, OFlags::NOFOLLOW) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
            opened => opened.map(Some),
        }
    }

    pub(super) const fn new(file: File, target: Location) -> Self {
        Self { file, pending: Vec::new(), target }
    }

    pub(super) fn target(&self) -> &Path {
        &self.target.path
    }

    /// Overwrites the file, durably. It grows first, so that a full disk usually leaves the old contents.
    pub(super) fn commit(self) -> io::Result<()> {
        let old_len = self.file.metadata()?.len();
        let (head, tail) =
            self.pending.split_at(usize::try_from(old_len).unwrap_or(usize::MAX).min(self.pending.len()));
        self.file.write_all_at(tail, old_len).inspect_err(|_| drop(self.file.set_len(old_len)))?;
        self.file.write_all_at(head, 0)?;
        self.file.set_len(self.pending.len() as u64)?;
        self.file.sync_all()
    }
}
