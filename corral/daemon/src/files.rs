//! Files and directories that only their owner can read.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use zabra_storage::{Disk as _, RealDisk};
use zabra_system::file::{Access, write_atomically};

use crate::failure::Failure;

/// Atomically and durably writes a file that only its owner can read.
pub fn write_private(file: &Path, text: &str) -> Result<(), Failure> {
    write_atomically(file, text.as_bytes(), Access::Private).map_err(Failure::file("write", file))
}

/// Durably creates a directory with owner-only access.
pub(crate) fn make_private(directory: &Path) -> Result<(), Failure> {
    let made = RealDisk.create_dir_all(directory);
    let made = made.and_then(|()| fs::set_permissions(directory, Permissions::from_mode(0o700)));
    made.map_err(Failure::file("create", directory))
}

/// Returns whether a file's permissions give access to anyone but its owner.
pub(crate) fn is_exposed(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|about| about.permissions().mode() & 0o077 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_directories_and_files_are_accessible_only_to_their_owner() {
        let data = tempfile::tempdir().unwrap();
        let (directory, file) = (data.path().join("records"), data.path().join("key"));
        make_private(&directory).unwrap();
        write_private(&file, "secret").unwrap();
        let modes = [directory, file].map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o600]);
    }
}
