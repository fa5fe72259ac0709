//! Decides whether a VM's QEMU bypasses the host's page cache for a file.

use std::path::Path;

use rustix::fs::{Mode, OFlags, fstatfs, open};

/// The magic numbers of Btrfs, ZFS and tmpfs, which accept `O_DIRECT` but do not suit it. The first two report checksum errors
/// if a guest changes a buffer during a write, and tmpfs has no storage behind its cache.
const CACHED_FILE_SYSTEMS: [u32; 3] = [0x9123_683e, 0x2fc1_2fc1, 0x0102_1994];

pub(in crate::storage) fn suits_direct_io(file: &Path) -> bool {
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let about = open(file, flags, Mode::empty()).and_then(fstatfs);
    about.is_ok_and(|about| !CACHED_FILE_SYSTEMS.contains(&(about.f_type as u32)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_cannot_be_opened_for_direct_io_keeps_the_page_cache() {
        assert!(!suits_direct_io("/proc/self/status".as_ref()));
    }
}
