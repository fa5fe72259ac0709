//! Frees disk space that an ordinary purge cannot, by replacing the transaction logs with a snapshot.
//!
//! A purge keeps every log since the oldest retained snapshot, and a few large transactions can fill a disk
//! before the next snapshot is due. This module keeps fewer snapshots instead, down to one. It removes files only
//! after reading back those that the next start needs, and keeps the logs that the archive still lacks.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use thiserror::Error;
use tracing::warn;
use zabra_storage::{
    Cleanup, Marker, NamedFile, Remainder, ScrubError, StorageError, list_logs, list_snapshots, scrub_files,
    valid_snapshots, written_end,
};
use zabra_types::Zxid;

use super::roll::{roll_log, wait_until_applied};
use super::scrub::is_tree_trusted;
use super::snapshots::{estimated_len, write_locked};
use crate::state::Core;
use crate::state::storage::{Brake, Storage};

/// How long to wait for the log to roll over, and then for its transactions to be committed.
const ROLL_TIMEOUT: Duration = Duration::from_secs(5);
/// The space that a snapshot must leave for the log, in bytes.
const LOG_ROOM: u64 = 256 << 10;

/// The space to free on one file system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    /// Whether the file system holds the logs.
    pub(super) has_logs: bool,
    /// Whether the file system holds the snapshots.
    pub(super) has_snapshots: bool,
    /// The number of bytes that would be enough.
    pub(super) missing: u64,
    /// The least number of bytes for which the history is given up.
    pub(super) worthwhile: u64,
}

/// The reason why no space was freed.
#[derive(Debug, Error)]
pub(super) enum ReclaimError {
    #[error(transparent)]
    Disk(#[from] StorageError),
    #[error("cannot remove {}", .0.display())]
    Remove(std::path::PathBuf, #[source] std::io::Error),
    #[error("the newest snapshot or a later log cannot be read back")]
    Unreadable(#[from] ScrubError),
    #[error("the remaining logs are not archived yet; repair the archive's store, or enlarge the disk")]
    NotArchived,
    #[error("the disk has no room for a snapshot; delete znodes or enlarge the disk")]
    NoRoom,
    #[error("this server has no leader, or its data may differ from the quorum's")]
    Untrusted,
    #[error("the transaction log did not roll over in time")]
    NotRolled,
}

/// The snapshots and logs, each from oldest to newest.
struct Files {
    snapshots: Vec<NamedFile>,
    logs: Vec<NamedFile>,
}

impl Files {
    fn list(storage: &Storage) -> Result<Self, StorageError> {
        let (disk, dirs) = (&*storage.disk, &storage.dirs);
        Ok(Self { snapshots: list_snapshots(disk, &dirs.snapshots)?, logs: list_logs(disk, &dirs.logs)? })
    }

    /// Returns the snapshots and the logs that recovery from the snapshot `base` does not need. The log rolled
    /// over after the transaction `rolled`, if that is given.
    fn before(&self, base: Zxid, rolled: Option<Zxid>) -> (&[NamedFile], &[NamedFile]) {
        let is_covered = |&(index, log): &(usize, &NamedFile)| {
            self.logs.get(index + 1).is_some_and(|next| next.zxid.raw() - 1 <= base.raw())
                || rolled.is_some_and(|end| log.zxid <= end && end <= base)
        };
        let logs = self.logs.iter().enumerate().take_while(is_covered).count();
        (&self.snapshots[..self.snapshots.partition_point(|file| file.zxid < base)], &self.logs[..logs])
    }
}

impl Goal {
    /// Returns the number of bytes that removing these files frees on the goal's file system.
    fn gain(&self, (snapshots, logs): (&[NamedFile], &[NamedFile])) -> u64 {
        let len = |files: &[NamedFile], counts: bool| if counts { total_len(files) } else { 0 };
        len(snapshots, self.has_snapshots) + len(logs, self.has_logs)
    }
}

fn total_len(files: &[NamedFile]) -> u64 {
    files.iter().map(|file| file.len).sum()
}

/// Returns the free space that is needed to write a snapshot of about `len` bytes.
pub(super) const fn room_for_snapshot(len: u64) -> u64 {
    len + len / 8 + LOG_ROOM
}

/// Takes one step towards `goal`, if that is worthwhile. `snapshot_space` is the free space of the disk that holds
/// the snapshots.
///
/// # Errors
/// See [`ReclaimError`]. The files that the next start needs are kept in any case.
pub(super) fn run(core: &Core, goal: Goal, snapshot_space: u64) -> Result<(), ReclaimError> {
    let storage = &core.storage;
    if storage.purge_suspensions.any() || storage.snapshot_suspensions.any() {
        return Ok(());
    }
    // While this lock is held, the log is not truncated and the database is not replaced.
    let _no_change = storage.lock_for_snapshot();
    let Some(cleanup) = Cleanup::begin(&*storage.disk, Remainder::One)? else { return Ok(()) };
    let (files, flushed, len) = (Files::list(storage)?, core.flushed_zxid(), estimated_len(&core.db));
    let new_len = if goal.has_snapshots { len } else { 0 };
    let gain_of_snapshot = goal.gain((&files.snapshots, &files.logs)).saturating_sub(new_len);
    let gain = |base: Zxid| goal.gain(files.before(base, Some(flushed)));
    let bases = bases(core, &files)?;
    if gain_of_snapshot.max(bases.first().map_or(0, |&newest| gain(newest))) < goal.worthwhile {
        return Ok(());
    }
    ensure_trusted(core)?;
    let fits = snapshot_space >= room_for_snapshot(len);
    // Otherwise a snapshot would become useful no sooner than one that exists.
    let is_archived = files.snapshots.last().is_none_or(|newest| is_archived(core, &files, newest.zxid));
    let enough = bases.iter().rev().find(|&&base| gain(base) >= goal.missing);
    let partial = bases.first().filter(|&&newest| !(fits && is_archived) && gain(newest) > 0);
    if let Some(&base) = enough.or(partial) {
        let rolled = (flushed <= base).then(|| roll(core)).transpose()?;
        let _hold = hold_log(core);
        match remove_before(core, &cleanup, base, rolled, ensure_trusted) {
            // A new snapshot makes the damaged file unnecessary.
            Err(ReclaimError::Unreadable(_)) if fits && is_archived => {}
            result => return result,
        }
    }
    if !is_archived {
        return Err(ReclaimError::NotArchived);
    }
    if !fits {
        return Err(ReclaimError::NoRoom);
    }
    let rolled = roll(core)?;
    let _hold = hold_log(core);
    let snapshot = write_locked(core, &core.db)?;
    // If the archive is a moment behind, the next call removes the files.
    if self::is_archived(core, &files, snapshot.zxid) {
        remove_before(core, &cleanup, snapshot.zxid, Some(rolled), ensure_trusted)?;
    }
    Ok(())
}

/// Like [`run`], for a member that is starting. It takes no snapshot, because the end of its log may be uncommitted. If a
/// leader needs it to go back beyond the remaining snapshots, it gets that leader's snapshot.
///
/// # Errors
/// See [`ReclaimError`].
pub(super) fn run_before_election(core: &Core, goal: Goal) -> Result<(), ReclaimError> {
    let Some(cleanup) = Cleanup::begin(&*core.storage.disk, Remainder::One)? else { return Ok(()) };
    let files = Files::list(&core.storage)?;
    let gain = |base: Zxid| goal.gain(files.before(base, None));
    let bases = bases(core, &files)?;
    let base = bases.iter().rev().find(|&&base| gain(base) >= goal.missing).or(bases.first());
    match base.filter(|&&base| gain(base) >= goal.worthwhile) {
        Some(&base) => remove_before(core, &cleanup, base, None, ensure_undisputed),
        None => Ok(()),
    }
}

/// Fails if the start or an earlier run has found a reason why the old files may be better than the newest ones.
fn ensure_undisputed(core: &Core) -> Result<(), ReclaimError> {
    let is_set = |marker: Marker| marker.is_set(&*core.storage.disk, &core.config.storage.data_dir);
    let has_mismatch = core.storage.integrity.started_with_mismatch.load(Relaxed);
    let is_disputed = has_mismatch || is_set(Marker::Disputed) || is_set(Marker::Quarantined);
    if is_disputed { Err(ReclaimError::Untrusted) } else { Ok(()) }
}

/// Takes a snapshot if at least `len_min` bytes of logs follow the newest one, and removes nothing. The logs can then
/// be removed later, when the disk has no room for a snapshot.
///
/// # Errors
/// See [`ReclaimError`].
pub(super) fn cover_logs(core: &Core, len_min: u64, snapshot_space: u64) -> Result<(), ReclaimError> {
    let files = Files::list(&core.storage)?;
    let newest = files.snapshots.last().map_or(Zxid::NONE, |file| file.zxid);
    let len = total_len(&files.logs) - total_len(files.before(newest, Some(core.flushed_zxid())).1);
    let fits = snapshot_space >= room_for_snapshot(estimated_len(&core.db));
    if len < len_min || !fits || core.storage.snapshot_suspensions.any() {
        return Ok(());
    }
    let _no_change = core.storage.lock_for_snapshot();
    ensure_trusted(core)?;
    roll(core)?;
    write_locked(core, &core.db)?;
    Ok(())
}

/// Keeps a standalone server's log within its allowance. A member must go on logging: it would lose its role,
/// without which it removes no files.
fn hold_log(core: &Core) -> Option<Brake<'_>> {
    (!core.is_member()).then(|| core.storage.disk_allowance.hold())
}

/// Returns the retained snapshots before which the history may be removed, newest first.
fn bases(core: &Core, files: &Files) -> Result<Vec<Zxid>, StorageError> {
    let storage = &core.storage;
    let valid = valid_snapshots(&*storage.disk, &storage.dirs.snapshots, usize::MAX)?;
    let usable = valid.iter().filter(|file| !storage.unusable_snapshots.contains(&file.path));
    let retain = core.live.config().storage.purge.retain_count as usize;
    Ok(usable.map(|file| file.zxid).filter(|&zxid| is_archived(core, files, zxid)).take(retain).collect())
}

/// Returns whether the archive does without the logs up to `zxid`: because it has those transactions, or because
/// the logs that it lacks exceed `archive.keepLogBytes`.
fn is_archived(core: &Core, files: &Files, zxid: Zxid) -> bool {
    let Some(feed) = &core.feed else { return true };
    let archived = feed.archived().unwrap_or(Zxid::NONE);
    let lacking = total_len(&files.logs) - total_len(files.before(archived, None).1);
    zxid <= archived.max(Zxid::ZERO) || lacking > core.config.archive.kept_log_bytes_max
}

/// Fails if the old files may be better than the tree, or may be needed to undo uncommitted transactions.
fn ensure_trusted(core: &Core) -> Result<(), ReclaimError> {
    let is_trusted = is_tree_trusted(core) && !core.storage.integrity.wants_evidence.load(Relaxed);
    if is_trusted && !core.lifecycle.has_failed() { Ok(()) } else { Err(ReclaimError::Untrusted) }
}

/// Closes the current log file, and returns its last zxid once that transaction is in the tree.
fn roll(core: &Core) -> Result<Zxid, ReclaimError> {
    let rolled = roll_log(core, ROLL_TIMEOUT, || false).ok_or(ReclaimError::NotRolled)?;
    if wait_until_applied(core, rolled, ROLL_TIMEOUT, || ensure_trusted(core).is_err()) {
        return Ok(rolled);
    }
    ensure_trusted(core)?;
    Err(ReclaimError::NotRolled)
}

/// Removes the files that recovery from the snapshot `base` does not need, unless `verify` fails.
fn remove_before(
    core: &Core,
    cleanup: &Cleanup<'_>,
    base: Zxid,
    rolled: Option<Zxid>,
    verify: fn(&Core) -> Result<(), ReclaimError>,
) -> Result<(), ReclaimError> {
    let (disk, dirs) = (&core.storage.disk, &core.storage.dirs);
    let files = Files::list(&core.storage)?;
    let (snapshots, logs) = files.before(base, rolled);
    // The obsolete logs take up most of the disk, which would fill up while they are read.
    scrub_files(disk, dirs, logs, core.flushed_zxid(), core.rules.field_limit(), |_| true)?;
    verify(core)?;
    // After a shutdown, another process may already own the directory.
    if core.storage.purge_suspensions.any() || core.lifecycle.is_shutting_down() {
        return Ok(());
    }
    // The snapshots go first, because readers assume that the log is complete after the oldest snapshot.
    for (old, dir) in [(snapshots, &dirs.snapshots), (logs, &dirs.logs)] {
        let Some(results) = cleanup.remove(old.iter().map(|file| &*file.path)) else { return Ok(()) };
        for (file, result) in old.iter().zip(results) {
            match result {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(ReclaimError::Remove(file.path.clone(), error));
                }
                _ => {}
            }
        }
        disk.sync_dir(dir).map_err(|error| ReclaimError::Remove(dir.clone(), error))?;
    }
    warn!(
        bytes = total_len(snapshots) + total_len(logs),
        snapshots_left = files.snapshots.len() - snapshots.len(),
        "removed the snapshots and logs before zxid {base} to free disk space; enlarge the disk to keep more history"
    );
    Ok(())
}

/// Cuts the preallocated zeros off the logs of earlier runs, so that a server on a full disk has room to take a
/// snapshot. No log may be open for writing.
pub(super) fn release_preallocation(storage: &Storage) -> std::io::Result<()> {
    const BLOCK_LEN: u64 = 4096;
    let disk = &*storage.disk;
    for log in list_logs(disk, &storage.dirs.logs).map_err(std::io::Error::other)? {
        let mut file = disk.open_read_write(&log.path)?;
        // Every entry ends with a byte that is not zero. One block of zeros stays as the usual end of the log.
        let len = written_end(&*file, 0)?.next_multiple_of(BLOCK_LEN) + BLOCK_LEN;
        if len < log.len {
            file.set_len(len)?;
            file.sync_data()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_obsolete_only_if_its_end_is_known_to_be_in_the_snapshot() {
        let named = |zxids: &[i64]| {
            let file = |&zxid| NamedFile { zxid: Zxid::from_raw(zxid), path: "".into(), len: 1 };
            zxids.iter().map(file).collect()
        };
        let files = Files { snapshots: named(&[0, 10, 25]), logs: named(&[1, 11, 21]) };
        for (base, rolled, expected) in [
            (0, None, (0, 0)),
            (9, None, (1, 0)),
            (10, None, (1, 1)),
            (25, None, (2, 2)),
            (25, Some(26), (2, 2)),
            (25, Some(25), (2, 3)),
            // The last file was created after the roll.
            (25, Some(20), (2, 2)),
        ] {
            let (snapshots, logs) = files.before(Zxid::from_raw(base), rolled.map(Zxid::from_raw));
            assert_eq!((snapshots.len(), logs.len()), expected, "{base} {rolled:?}");
        }
    }
}
