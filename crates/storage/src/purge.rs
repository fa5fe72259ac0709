//! Removes snapshots and logs that are no longer needed. Mirrors `PurgeTxnLog`.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tracing::{info, warn};
use zabra_types::Zxid;

use crate::error::{DiskOperation, IoContext, StorageError};
use crate::name::list;
use crate::{DataDirs, DirEntry, Disk, list_logs, log_zxid, snapshot_zxid, valid_snapshots};

/// The minimum number of snapshots to keep.
pub const RETAIN_COUNT_MIN: usize = 3;

/// A file that was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The length in bytes.
    pub len: u64,
    /// The modification time, if available.
    pub modified: Option<SystemTime>,
}

/// Deletes old snapshots and logs. Keeps the newest `retain` snapshots (at least [`RETAIN_COUNT_MIN`]) and
/// the logs needed to recover from any of them. Snapshots in `unusable` do not count towards `retain`.
///
/// Like ZooKeeper, this also deletes files named `log.…` or `snapshot.…` whose zxid cannot be parsed. A file
/// that cannot be deleted causes a warning. If that file is a snapshot, all logs are kept.
///
/// # Errors
/// Fails, without removing anything, if a directory cannot be listed.
pub fn purge(
    disk: &dyn Disk,
    dirs: &DataDirs,
    retain: usize,
    unusable: &[PathBuf],
) -> Result<Vec<RemovedFile>, StorageError> {
    let retain = retain.max(RETAIN_COUNT_MIN);
    let mut kept = valid_snapshots(disk, &dirs.snapshots, retain + unusable.len())?;
    kept.retain(|file| !unusable.contains(&file.path));
    kept.truncate(retain);
    let Some(oldest) = kept.last().map(|file| file.zxid) else { return Ok(Vec::new()) };
    // Keep the newest log that starts at or before the oldest retained snapshot, because it may contain later
    // transactions.
    let logs = list_logs(disk, &dirs.logs)?;
    let first_log = logs.iter().rev().map(|file| file.zxid).find(|&zxid| zxid <= oldest).unwrap_or(oldest);
    let old_logs = list(disk, &dirs.logs)?
        .into_iter()
        .filter(|entry| entry.name.starts_with("log."))
        .filter(|entry| log_zxid(&entry.name).unwrap_or(Zxid::NONE) < first_log)
        .map(|entry| file_in(&dirs.logs, entry));
    let old_snapshots = list(disk, &dirs.snapshots)?
        .into_iter()
        .filter(|entry| entry.name.starts_with("snapshot."))
        .filter(|entry| snapshot_zxid(&entry.name).unwrap_or(Zxid::NONE) < oldest)
        .map(|entry| file_in(&dirs.snapshots, entry));
    // Remove snapshots first, because learner synchronization assumes that the log is complete after the
    // oldest snapshot.
    let mut removed = Vec::new();
    if remove_all(disk, old_snapshots, &mut removed) {
        remove_all(disk, old_logs, &mut removed);
    }
    Ok(removed)
}

fn file_in(dir: &Path, entry: DirEntry) -> RemovedFile {
    RemovedFile { path: dir.join(entry.name), len: entry.len, modified: entry.modified }
}

/// Removes `files` and returns whether all of them were removed.
fn remove_all(
    disk: &dyn Disk,
    files: impl Iterator<Item = RemovedFile>,
    removed: &mut Vec<RemovedFile>,
) -> bool {
    let mut all = true;
    for file in files {
        match disk.remove(&file.path).io_context(DiskOperation::Remove, &file.path) {
            Ok(()) => {
                info!("removed {}", file.path.display());
                removed.push(file);
            }
            Err(error) => {
                warn!("{error}: {}", error.source);
                all = false;
            }
        }
    }
    all
}
