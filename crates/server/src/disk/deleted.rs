//! Writes the data files again if another program deletes or replaces them. See `docs/internals/deleted-files.md`.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use thiserror::Error;
use tracing::{debug, error, warn};
use zabra_storage::{DirInUse, DirLock, LostFiles, RewriteError, StorageError};
use zabra_system::chain;
use zabra_types::Zxid;

use super::roll::{roll_log, wait_until_applied};
use super::snapshots::write_locked;
use crate::state::storage::SnapshotCause;
use crate::state::{self, Core};

/// How long the files must stay unchanged before they are written again, so that `rm -r` or `tar` can finish.
const SETTLE_TIME: Duration = Duration::from_millis(100);
const SETTLE_ROUNDS_MAX: usize = 10;
/// How long one attempt waits for the log to roll over, and then for its transactions to be committed.
const ROLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failed attempt, which may have written most of a snapshot.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a stopping server tries. Files can be deleted during an attempt, too.
const ATTEMPTS_AT_STOP: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// The log thread has ended.
    Stopped,
}

#[derive(Debug, Error)]
enum Failure {
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    #[error(transparent)]
    InUse(#[from] DirInUse),
    /// The attempt needs the log thread or the other members, and can succeed only if the server keeps running.
    #[error("{0}")]
    Busy(&'static str),
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Rewrite(error.into())
    }
}

/// The periodic check.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileCheck {
    failed_at: Option<Instant>,
}

impl FileCheck {
    /// Writes lost files again. While that fails, the server acknowledges no write, but keeps its data in memory. It stops
    /// only if the directory is no longer its own.
    pub(super) fn run(&mut self, core: &Core) {
        let shared = &core.storage.rewrite;
        let Some(dir_lock) = shared.dir_lock.get().and_then(std::sync::Weak::upgrade) else { return };
        let mut dir_lock = dir_lock.lock();
        if core.lifecycle.is_shutting_down() || self.failed_at.is_some_and(|at| at.elapsed() < RETRY_INTERVAL)
        {
            return;
        }
        let result = match is_anything_lost(core, &dir_lock) {
            Ok(true) => rewrite(core, &mut dir_lock, Phase::Running),
            Ok(false) => Ok(()),
            // A failing disk or network file system says nothing about the files.
            Err(error) => return debug!(error = chain(&error), "cannot check the data files"),
        };
        shared.is_incomplete.store(result.is_err(), Relaxed);
        self.failed_at = None;
        match result {
            Ok(()) | Err(Failure::Busy(_)) => shared.holds_log.store(false, Relaxed),
            Err(Failure::Rewrite(RewriteError::Disk(error))) => {
                self.failed_at = Some(Instant::now());
                if !shared.holds_log.swap(true, Relaxed) {
                    error!(
                        error = chain(&error),
                        "cannot write the deleted data files again, so writes wait. Do not stop this server, because its \
                         memory may have the only copy. Create the directory for the server's user, or free disk space; \
                         the server keeps trying"
                    );
                }
            }
            Err(failure) => state::fail(core, chain(&failure)),
        }
    }
}

/// Writes lost files again after the last transaction has been logged, and ends the checks.
///
/// # Errors
/// Fails if the data directories may lack an acknowledged write.
pub(crate) fn finish(core: &Core) -> Result<(), String> {
    let Some(dir_lock) = core.storage.rewrite.dir_lock.get().and_then(std::sync::Weak::upgrade) else {
        return Ok(());
    };
    let mut dir_lock = dir_lock.lock();
    let mut failure = None;
    for attempt in 0..=ATTEMPTS_AT_STOP {
        match is_anything_lost(core, &dir_lock) {
            Ok(false) => return Ok(()),
            Ok(true) if attempt < ATTEMPTS_AT_STOP => {
                failure = rewrite(core, &mut dir_lock, Phase::Stopped).err();
            }
            Ok(true) => {}
            Err(error) => return Err(format!("cannot check the data files: {}", chain(&error))),
        }
        if matches!(failure, Some(Failure::InUse(_) | Failure::Rewrite(RewriteError::Abandoned(_)))) {
            break;
        }
    }
    let reason = failure.map_or_else(|| "another program keeps deleting them".to_owned(), |it| chain(&it));
    Err(format!("cannot write the missing data files again: {reason}"))
}

fn is_anything_lost(core: &Core, dir_lock: &DirLock) -> Result<bool, StorageError> {
    Ok(!core.storage.files.find_lost()?.is_empty() || !dir_lock.is_intact())
}

fn rewrite(core: &Core, dir_lock: &mut DirLock, phase: Phase) -> Result<(), Failure> {
    let (storage, files) = (&core.storage, &core.storage.files);
    wait_until_settled(core)?;
    let lost = {
        // While this lock is held, the log is not truncated and the database is not replaced.
        let _no_change = storage.snapshotting.lock();
        ensure_running(core, phase)?;
        let lost = files.find_lost()?;
        if lost.is_empty() && dir_lock.is_intact() {
            return Ok(());
        }
        files.recreate_directories()?;
        dir_lock.renew()?;
        if lost.is_empty() {
            warn!("another program has deleted or replaced the lock file; locked the data directory again");
            return Ok(());
        }
        if lost.has_only_additions() {
            error!(
                "another program has added {lost}, which the next start would take for this server's latest data; moving \
                 them aside. Stop the server before you replace its data"
            );
            return Ok(files.move_foreign_files()?);
        }
        if !storage.rewrite.is_incomplete.load(Relaxed) {
            error!(
                "another program has deleted or replaced {lost}, which the next start needs; writing the data again. \
                 Remove old files only with autopurge or zabra data purge, and stop the server before you replace its data"
            );
        }
        files.move_foreign_files()?;
        lost
    };
    // On a full disk, this succeeds only once the lost logs have been closed.
    let _ = files.rewrite_small_files();
    let rolled = if lost.has_logs() { roll(core, phase)? } else { Zxid::NONE };
    let is_copied = {
        let _no_change = storage.snapshotting.lock();
        files.copy_back(&lost)
    };
    if is_copied {
        // The program will probably run again, and a snapshot makes the files that it deletes obsolete.
        storage.snapshot_requests.add(core.db.tree.read().last_zxid(), SnapshotCause::Start);
    } else {
        replace_with_snapshot(core, &lost, rolled, phase)?;
    }
    files.rewrite_small_files()?;
    warn!("wrote the deleted data files again");
    Ok(())
}

fn wait_until_settled(core: &Core) -> Result<(), StorageError> {
    let mut before = core.storage.files.find_lost()?;
    for _ in 0..SETTLE_ROUNDS_MAX {
        std::thread::sleep(SETTLE_TIME);
        let now = core.storage.files.find_lost()?;
        if std::mem::replace(&mut before, now) == before {
            break;
        }
    }
    Ok(())
}

/// Leaves the rest to [`finish`] once a shutdown has begun.
fn ensure_running(core: &Core, phase: Phase) -> Result<(), Failure> {
    let is_late = phase == Phase::Running && core.lifecycle.is_shutting_down();
    if is_late { Err(Failure::Busy("the server is stopping")) } else { Ok(()) }
}

/// Ends the writes to the current log file, and returns its last zxid.
fn roll(core: &Core, phase: Phase) -> Result<Zxid, Failure> {
    if phase == Phase::Stopped {
        return Ok(core.flushed_zxid());
    }
    // Without a hold, the log thread may be about to continue.
    let held_at = || core.storage.rewrite.held_at.lock().filter(|_| core.storage.rewrite.holds_log());
    if let Some(zxid) = held_at() {
        return Ok(zxid);
    }
    let gives_up = || held_at().is_some() || ensure_running(core, phase).is_err();
    if let Some(zxid) = roll_log(core, ROLL_TIMEOUT, gives_up).or_else(held_at) {
        return Ok(zxid);
    }
    ensure_running(core, phase)?;
    Err(Failure::Busy("the transaction log did not roll over in time"))
}

/// Saves the tree in place of the files that could not be copied. The lost logs end with the transaction `rolled`.
fn replace_with_snapshot(core: &Core, lost: &LostFiles, rolled: Zxid, phase: Phase) -> Result<(), Failure> {
    let storage = &core.storage;
    let is_applied = wait_until_applied(core, rolled, ROLL_TIMEOUT, || phase == Phase::Stopped);
    let _no_change = storage.snapshotting.lock();
    ensure_running(core, phase)?;
    if storage.snapshot_suspensions.any() || core.db.tree.read().is_placeholder() {
        return Err(Failure::Busy("the server was replacing its data with the leader's"));
    }
    if core.lifecycle.has_failed() {
        return Err(Failure::Busy("the data in memory may be incomplete after the server's failure"));
    }
    // A snapshot lacks the proposals that a member has acknowledged but not applied. It is still better than nothing.
    let uncommitted = Failure::Busy("a deleted log had proposals that are not committed yet");
    if !is_applied && phase == Phase::Running {
        return Err(uncommitted);
    }
    storage.files.close_lost(lost);
    let snapshot = write_locked(core, &core.db)?;
    if snapshot.zxid < rolled {
        return Err(uncommitted);
    }
    storage.files.cover_lost(lost, snapshot.zxid);
    Ok(())
}
