//! Truncates the log, either at a leader's request or for a repair by an operator.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::info;
use zabra_proto::{FieldLimit, decode_txn};
use zabra_types::Zxid;

use super::damage::{Damage, DamageKind};
use super::format::FILE_HEADER_LEN;
use super::reader::{LogReader, ReadError};
use super::scan::{FileScan, HeaderCheck, ScanStep};
use crate::disk::read_full;
use crate::error::{DiskOperation, IoContext, StorageError};
use crate::name::list;
use crate::{Disk, list_logs, log_zxid};

/// The file name prefix for log data that a repair has removed and kept as a backup. ZooKeeper ignores files
/// with this prefix.
const REMOVED_PREFIX: &str = "removed-";

/// The buffer size for copying, in bytes.
const COPY_LEN: usize = 1 << 20;

/// Removes all transactions after `zxid` from the logs, and returns the deleted files. The newest
/// transactions are removed first, so a crash partway through leaves no gap in the log.
pub(crate) fn cut_after(
    disk: &dyn Disk,
    dir: &Path,
    zxid: Zxid,
    limit: FieldLimit,
) -> Result<Vec<PathBuf>, StorageError> {
    let (kept, newer): (Vec<_>, Vec<_>) =
        list_logs(disk, dir)?.into_iter().partition(|file| file.zxid <= zxid);
    let removed: Vec<_> = newer.into_iter().rev().map(|file| file.path).collect();
    for path in &removed {
        disk.remove(path).io_context(DiskOperation::Remove, path)?;
    }
    if !removed.is_empty() {
        disk.sync_dir(dir).io_context(DiskOperation::SyncDir, dir)?;
    }
    for file in kept.iter().rev() {
        let (end, last_kept) = end_of(disk, &file.path, zxid, limit)?;
        if end < file.len {
            cut(disk, &file.path, end)?;
        }
        if last_kept.is_some() {
            break;
        }
    }
    Ok(removed)
}

/// Returns the file offset just after the last entry whose zxid is at most `zxid`, and that entry's zxid.
fn end_of(
    disk: &dyn Disk,
    path: &Path,
    zxid: Zxid,
    limit: FieldLimit,
) -> Result<(u64, Option<Zxid>), StorageError> {
    let file = disk.open(path).io_context(DiskOperation::Open, path)?;
    let mut scan = FileScan::new(file, limit);
    let mut last = None;
    if scan.header().io_context(DiskOperation::Read, path)? != HeaderCheck::Valid {
        return Ok((0, None));
    }
    loop {
        match scan.step().io_context(DiskOperation::Read, path)? {
            ScanStep::Entry { zxid: found, .. } if found <= zxid => last = Some(found),
            _ => return Ok((scan.offset(), last)),
        }
    }
}

fn cut(disk: &dyn Disk, path: &Path, end: u64) -> Result<(), StorageError> {
    let mut file = disk.open_read_write(path).io_context(DiskOperation::Open, path)?;
    file.set_len(end).io_context_at(DiskOperation::SetLen, path, end)?;
    file.sync_data().io_context(DiskOperation::Sync, path)
}

/// A planned log repair. Nothing changes on disk until [`RepairPlan::execute`] is called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairPlan {
    /// The damage to repair.
    pub damage: Damage,
    /// The last zxid that remains after the repair.
    pub last_kept: Zxid,
    /// The log files after the damaged one. The repair renames them with the prefix `removed-`.
    pub later_files: Vec<PathBuf>,
}

/// Scans the log after `after` and plans a repair of the first damage found. Returns `None` if there is none.
///
/// # Errors
/// Fails on a disk error.
pub fn plan_repair(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    after: Zxid,
    limit: FieldLimit,
) -> Result<Option<RepairPlan>, StorageError> {
    let mut reader = LogReader::open(Arc::clone(disk), dir, after, limit)?;
    let damage = loop {
        let last = reader.last();
        match reader.next() {
            Ok(None) => return Ok(None),
            Ok(Some(entry)) => {
                let offset = entry.offset;
                if let Err(error) = decode_txn(entry.payload) {
                    let file = reader.file().unwrap_or(dir).to_owned();
                    break Damage { file, offset, last, torn: false, found: DamageKind::BadRecord(error) };
                }
            }
            Err(ReadError::Damage(damage)) => break *damage,
            Err(ReadError::Disk(error)) => return Err(error),
        }
    };
    let later = list_logs(&**disk, dir)?.into_iter().map(|file| file.path);
    let later_files = later.skip_while(|path| *path != damage.file).skip(1).collect();
    Ok(Some(RepairPlan { last_kept: damage.last, damage, later_files }))
}

impl RepairPlan {
    /// Truncates the log at the damage. Everything removed is kept in files with the prefix `removed-`.
    /// Acknowledged writes after [`RepairPlan::last_kept`] are lost, unless the damage is only a torn write.
    ///
    /// After a crash during the repair, planning and running it again completes it. Returns the files that
    /// were set aside.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn execute(&self, disk: &dyn Disk) -> Result<Vec<PathBuf>, StorageError> {
        let file = &self.damage.file;
        let dir = file.parent().unwrap_or(Path::new(""));
        let mut aside = Vec::new();
        for path in self.later_files.iter().rev() {
            aside.push(put_aside(disk, dir, path)?);
        }
        if self.damage.offset <= FILE_HEADER_LEN {
            aside.push(put_aside(disk, dir, file)?);
        } else {
            aside.push(copy_rest(disk, dir, file, self.damage.offset)?);
            cut(disk, file, self.damage.offset)?;
        }
        info!("cut {} at offset {}, after {}", file.display(), self.damage.offset, self.last_kept);
        Ok(aside)
    }
}

fn put_aside(disk: &dyn Disk, dir: &Path, path: &Path) -> Result<PathBuf, StorageError> {
    let to = free_name(disk, dir, path)?;
    disk.rename(path, &to).io_context(DiskOperation::Rename, path)?;
    disk.sync_dir(dir).io_context(DiskOperation::SyncDir, dir)?;
    Ok(to)
}

/// Copies the part of a file from `offset` onwards to a new `removed-` file.
fn copy_rest(disk: &dyn Disk, dir: &Path, path: &Path, offset: u64) -> Result<PathBuf, StorageError> {
    let to = free_name(disk, dir, path)?;
    let from = disk.open(path).io_context(DiskOperation::Open, path)?;
    let mut copy = disk.create(&to).io_context(DiskOperation::Create, &to)?;
    let mut buf = vec![0; COPY_LEN];
    let mut copied = 0;
    loop {
        let read = read_full(&*from, &mut buf, offset + copied).io_context_at(
            DiskOperation::Read,
            path,
            offset + copied,
        )?;
        if read == 0 {
            break;
        }
        copy.write_all_at(&buf[..read], copied).io_context_at(DiskOperation::Write, &to, copied)?;
        copied += read as u64;
    }
    copy.sync_data().io_context(DiskOperation::Sync, &to)?;
    disk.sync_dir(dir).io_context(DiskOperation::SyncDir, dir)?;
    Ok(to)
}

/// Returns an unused file name, starting with `removed-`, under which to back up data that a repair removes
/// from the log file `path`.
fn free_name(disk: &dyn Disk, dir: &Path, path: &Path) -> Result<PathBuf, StorageError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    debug_assert!(log_zxid(&name).is_some(), "only log files should be moved aside");
    let taken: BTreeSet<_> = list(disk, dir)?.into_iter().map(|entry| entry.name).collect();
    let names = (1..).map(|number| match number {
        1 => format!("{REMOVED_PREFIX}{name}"),
        number => format!("{REMOVED_PREFIX}{name}.{number}"),
    });
    Ok(dir.join(names.into_iter().find(|name| !taken.contains(name)).unwrap_or_default()))
}
