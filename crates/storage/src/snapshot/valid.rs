//! Quick validity checks for snapshots. Mirrors `FileSnap.findNValidSnapshots` and
//! `SnapStream.isValidSnapshot`.

use std::path::Path;

use super::stream::SNAPPY_MAGIC;
use crate::disk::read_full;
use crate::error::{DiskOperation, IoContext, StorageError};
use crate::{Compression, Disk, NamedFile, list_snapshots};

/// A snapshot file and the result of a quick validity check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotCandidate {
    /// The file.
    pub file: NamedFile,
    /// Whether the file's first or last bytes are those of a complete snapshot. Loading may still fail.
    pub looks_valid: bool,
}

/// Lists all snapshots, newest first, each with the result of a quick validity check. A file that cannot be
/// read is marked valid, so that the caller tries to load it and reports the I/O error.
///
/// # Errors
/// Fails if the directory cannot be listed.
pub fn candidates(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotCandidate>, StorageError> {
    let files = list_snapshots(disk, dir)?;
    let check =
        |file: NamedFile| SnapshotCandidate { looks_valid: looks_valid(disk, &file).unwrap_or(true), file };
    Ok(files.into_iter().rev().map(check).collect())
}

/// Returns the newest `count` snapshots that look valid, newest first. Unreadable files are skipped.
///
/// # Errors
/// Fails if the directory cannot be listed.
pub fn valid_snapshots(disk: &dyn Disk, dir: &Path, count: usize) -> Result<Vec<NamedFile>, StorageError> {
    let files = list_snapshots(disk, dir)?;
    let valid = files.into_iter().rev().filter(|file| looks_valid(disk, file).unwrap_or(false));
    Ok(valid.take(count).collect())
}

fn looks_valid(disk: &dyn Disk, file: &NamedFile) -> Result<bool, StorageError> {
    let name = file.path.file_name().unwrap_or_default().to_string_lossy();
    let open = disk.open(&file.path).io_context(DiskOperation::Open, &file.path)?;
    let bytes_at = |offset, len: usize| {
        let mut bytes = vec![0; len];
        let read = read_full(&*open, &mut bytes, offset).io_context(DiskOperation::Read, &file.path)?;
        bytes.truncate(read);
        Ok::<_, StorageError>(bytes)
    };
    Ok(match Compression::of_name(&name) {
        // A complete snapshot always ends with the string "/" that follows its last checksum.
        Compression::None => file.len >= 10 && bytes_at(file.len - 5, 5)? == b"\0\0\0\x01/",
        Compression::Gzip => bytes_at(0, 2)? == [0x1f, 0x8b],
        Compression::Snappy => bytes_at(0, 8)? == SNAPPY_MAGIC,
    })
}
