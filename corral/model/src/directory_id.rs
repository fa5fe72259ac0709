//! The identity of a data directory, which tells a cloud from its copies.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// Identifies a data directory by its file `host.id`, and by the machine that has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryId {
    /// The file's inode number.
    pub inode: u64,
    /// The file's birth time in nanoseconds since 1970, if the file system reports one.
    pub born_ns: Option<u64>,
    /// The machine's SMBIOS UUID, if Corral can read it.
    pub machine: Option<String>,
}

impl DirectoryId {
    /// Returns whether the directory was copied or restored from an archive since `before`. A rename keeps the birth time
    /// and the inode number, but overlayfs and FUSE can change the number at each mount.
    pub fn is_copy_of(&self, before: &Self) -> bool {
        self.born_ns.zip(before.born_ns).map_or(self.inode != before.inode, |(now, before)| now != before)
    }

    /// Returns whether the directory is on another machine than `before`, as on a clone of the host's disk.
    pub fn has_moved_from(&self, before: &Self) -> bool {
        self.machine.as_ref().zip(before.machine.as_ref()).is_some_and(|(now, before)| now != before)
    }
}
