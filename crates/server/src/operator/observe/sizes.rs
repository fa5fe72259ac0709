//! Disk usage of the data directories.

use std::path::PathBuf;

use zabra_storage::dir_size;

use crate::state::storage::Storage;

/// The data directories and their sizes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Directories {
    /// The snapshot directory.
    pub(crate) data: PathBuf,
    /// Size of the snapshot directory in bytes.
    pub(crate) data_size: u64,
    /// The transaction log directory.
    pub(crate) log: PathBuf,
    /// Size of the log directory in bytes, including preallocated space.
    pub(crate) log_size: u64,
}

/// Measures the data directories (`dirs`). A directory that cannot be listed counts as empty.
pub(crate) fn directories(storage: &Storage) -> Directories {
    let dirs = &storage.dirs;
    let size = |dir| dir_size(&*storage.disk, dir).unwrap_or(0);
    Directories {
        data_size: size(&dirs.snapshots),
        log_size: size(&dirs.logs),
        data: absolute(dirs.snapshots.clone()),
        log: absolute(dirs.logs.clone()),
    }
}

/// Converts a directory to an absolute path.
fn absolute(dir: PathBuf) -> PathBuf {
    // Only an empty path has no absolute form.
    std::path::absolute(&dir).unwrap_or(dir)
}
