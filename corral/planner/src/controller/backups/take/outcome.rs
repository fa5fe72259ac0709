//! Records the end of an attempt in the job, and the beginning and the failure of the job in the backup's status.

use alloc::collections::BTreeSet;

use corral_model::{
    Backup, BackupId, BackupState, BackupStatus, Failure, FailureKind, Resource as _, Sequence, Transaction,
    VolumeCommand, World,
};

use crate::controller::backups::{chains, readers};
use crate::controller::round::Round;
use crate::controller::work::{Halt, JobRun, JobStep};

/// The delay before each repetition of a failed attempt, in milliseconds.
const RETRY_DELAYS_MS: [i64; 3] = [2_000, 10_000, 30_000];

/// How long a job waits for other backups to free their scratch space before it tries again, in milliseconds.
const SCRATCH_WAIT_MS: i64 = 30_000;

/// Gives a backup its first status. A prune keeps the files only of backups that have one.
pub(super) fn mark_begun(round: &mut Round<'_>, work: &mut JobRun, id: BackupId) -> JobStep {
    if round.world.backups.status(id).is_some() {
        return Ok(());
    }
    if !readers::claim(round, id) {
        return Err(Halt::Wait);
    }
    work.push(
        Transaction::default().create(Backup::status_path(round.zone, id), &status(BackupState::Creating)),
    );
    Ok(())
}

/// Returns the failure of a backup that a user has cancelled.
pub(super) fn cancelled() -> Failure {
    Failure::new(FailureKind::Refused, "the backup was cancelled".into())
}

/// Sets the time of the next attempt, without counting the latest one as a failure.
pub(super) const fn postpone(round: &Round<'_>, work: &mut JobRun) {
    work.state.retry_ms = Some(round.now_ms + SCRATCH_WAIT_MS);
}

/// Counts a failure, and sets the time of the next attempt. A final failure allows none.
pub(super) fn count_failure(round: &Round<'_>, work: &mut JobRun, is_final: bool) {
    let delay_ms = RETRY_DELAYS_MS.get(usize::from(work.state.failed_attempts)).filter(|_| !is_final);
    work.state.retry_ms = delay_ms.map(|delay_ms| round.now_ms + delay_ms);
    work.state.failed_attempts = work.state.failed_attempts.saturating_add(1);
}

/// Returns whether the latest failure allows another attempt.
pub(super) const fn may_repeat(work: &JobRun) -> bool {
    work.state.retry_ms.is_some()
}

/// Returns whether it is too early for the next attempt.
pub(super) fn is_delayed(round: &mut Round<'_>, work: &JobRun) -> bool {
    work.state.retry_ms.is_some_and(|retry_ms| round.is_before(retry_ms))
}

/// Ends an attempt, which frees its scratch space and the VM's lock. Only the dirty bitmaps remain to be settled.
pub(super) fn end_attempt(round: &mut Round<'_>, work: &mut JobRun, failure: Option<Failure>) {
    work.cancel_all(round);
    work.state.space.clear();
    (work.state.is_unlocked, work.state.failure) = (true, failure);
    if let Some(attempt) = &mut work.state.capture {
        attempt.manifest = None;
        attempt.parts.clear();
    }
}

/// Returns a transaction that marks an incomplete backup as failed. It is empty if the backup has already ended.
pub(super) fn fail(round: &mut Round<'_>, id: BackupId, reason: &str) -> Transaction {
    if !is_incomplete(round.world, id) || !readers::claim(round, id) {
        return Transaction::default();
    }
    let created_ms = round.world.backups.spec(id).map_or(round.now_ms, |spec| spec.created_ms);
    let sequence = Sequence::after(chains::preceding(round.world, id), created_ms);
    let failed = BackupStatus { sequence, ..status(BackupState::Failed(reason.into())) };
    let exists = Transaction::default().check_exists(Backup::path(round.zone, id));
    exists.put(Backup::status_path(round.zone, id), round.world.backups.status(id), &failed)
}

/// Marks the backups of failed jobs as failed. A job does this itself, unless it is refused before it begins or
/// its VM is gone.
pub(super) fn fail_abandoned(round: &mut Round<'_>) {
    let world = round.world;
    if !world.backups.keys().any(|&id| is_incomplete(world, id)) {
        return;
    }
    for job in world.jobs.values() {
        if let Some(failure) = job.outcome.as_ref().and_then(|outcome| outcome.failure.as_ref())
            && let Some((_, VolumeCommand::BackUpVm(id))) = job.decode()
        {
            let failed = fail(round, id, &failure.text);
            round.push(failed);
            round.end_decision_about(id);
        }
    }
}

fn is_incomplete(world: &World, id: BackupId) -> bool {
    world.backups.spec(id).is_some()
        && world.backups.status(id).is_none_or(|status| status.state == BackupState::Creating)
}

const fn status(state: BackupState) -> BackupStatus {
    BackupStatus {
        state,
        sequence: None,
        manifest: None,
        paused_ms: None,
        readers: BTreeSet::new(),
        verification: None,
        read_back: None,
        copies: BTreeSet::new(),
    }
}
