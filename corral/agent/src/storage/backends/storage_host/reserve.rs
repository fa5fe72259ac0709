//! Space that a storage host sets aside for its record of write grants.
//!
//! A disk is deleted only after its writers have been fenced, and fencing writes that record. Without the
//! reserve, nobody could free space on a full storage host.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

/// Enough for the grants of about 30,000 disks.
const RESERVE_BYTES: u64 = 4 << 20;

/// A file whose only purpose is to occupy space.
#[derive(Debug)]
pub(in crate::storage) struct Reserve(PathBuf);

impl Reserve {
    pub(in crate::storage) fn new(directory: &Path) -> Self {
        Self(directory.join("promises.reserve"))
    }

    /// Sets the space aside, unless that has been done or the space is not available.
    pub(in crate::storage) fn fill(&self) {
        if let Ok(file) = File::create_new(&self.0)
            && fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES) == Err(rustix::io::Errno::NOSPC)
        {
            self.release();
        }
    }

    /// Frees the space, and returns whether there was any.
    pub(in crate::storage) fn release(&self) -> bool {
        std::fs::remove_file(&self.0).is_ok()
    }
}
