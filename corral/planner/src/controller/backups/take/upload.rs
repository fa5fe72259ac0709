//! Uploads the scratch files of a backup, and publishes its manifest. The VM is not needed for either.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use corral_model::{
    Backup, BackupId, BackupRepository, BackupState, BackupStatus, CaptureWork, Failure, FailureKind,
    Manifest, RepositoryTask, Resource as _, Sequence, Task, TaskReport, Transaction,
};

use super::{manifest, outcome};
use crate::controller::backups::{chains, readers};
use crate::controller::capture::{self, LATER_STEPS};
use crate::controller::round::Round;
use crate::controller::task;
use crate::controller::work::{Halt, JobRun, JobStep, all};

const PUBLISH_STEP: u8 = LATER_STEPS;
const UPLOAD_STEPS: u8 = LATER_STEPS + 1;

/// Takes the next step of the upload. The attempt ends once the backup is ready, or once the upload cannot succeed.
pub(super) fn upload(round: &mut Round<'_>, work: &mut JobRun, id: BackupId) {
    let Some(attempt) = work.state.capture.clone().filter(|_| !outcome::is_delayed(round, work)) else {
        return;
    };
    match send(round, work, id, &attempt) {
        Ok(()) => {
            let baselines = work.state.capture.iter_mut().flat_map(|attempt| &mut attempt.baselines);
            baselines.for_each(|(_, _, baseline)| *baseline = Some(id));
            outcome::end_attempt(round, work, None);
        }
        Err(Halt::Fail(failure)) => handle_failure(round, work, failure),
        Err(Halt::Wait) => {}
    }
}

fn send(round: &mut Round<'_>, work: &mut JobRun, id: BackupId, attempt: &CaptureWork) -> JobStep {
    let (world, zone) = (round.world, round.zone);
    let Some(repository) = world.backups.spec(id).map(|backup| backup.repository) else {
        work.push(Transaction::default().check_absent(Backup::path(zone, id)));
        return Err(Halt::refused("the backup no longer exists"));
    };
    if world.backup_repositories.spec(repository).is_none() {
        work.push(Transaction::default().check_absent(BackupRepository::path(zone, repository)));
        return Err(Halt::refused("the backup repository no longer exists"));
    }
    let mut manifest = attempt.manifest.clone().ok_or(Halt::Wait)?;
    if !attempt.is_uploaded {
        let results = all(attempt.parts.iter().zip(0..).map(|(part, number)| {
            let upload = RepositoryTask::Upload { backup: id, capture: part.capture.id };
            let result =
                work.run(round, UPLOAD_STEPS + number, part.agent, Task::Repository(repository, upload))?;
            // The job no longer depends on this agent.
            capture::unstage(round, work, number);
            work.state.space.retain(|&(location, _)| location != task::home(part.agent));
            Ok(result)
        }))?;
        // A restored cluster state may lack the records of the repository's latest backups.
        let highest = results.iter().filter_map(|it| it.repository.as_ref()?.highest).max();
        let files: Vec<_> =
            results.into_iter().filter_map(|it| it.repository).flat_map(|it| it.files).collect();
        *manifest = manifest::with_files(&manifest, &files)?;
        // A host with release 0.1.5 would drop the field, and publish another manifest than the recorded one.
        if world.is_upgrade_complete() {
            manifest.sequence =
                Sequence::after(chains::preceding(world, id).chain(highest), manifest.captured_ms);
        }
        work.cancel_all(round);
        if let Some(attempt) = &mut work.state.capture {
            (attempt.manifest, attempt.is_uploaded) = (Some(manifest.clone()), true);
        }
    }
    if work.result(PUBLISH_STEP).is_none() {
        let mut agents =
            work.agent(PUBLISH_STEP).into_iter().chain(attempt.parts.iter().map(|part| part.agent));
        let agent = work
            .finished(round, PUBLISH_STEP)
            .and(work.agent(PUBLISH_STEP))
            .or_else(|| agents.find(|&agent| !task::is_lost(round, agent)))
            .or_else(|| task::host_with_restic(world, None))
            .ok_or_else(|| Halt::unavailable("no connected host can run restic"))?;
        let publish = Task::Repository(repository, RepositoryTask::Publish(manifest.clone()));
        work.run(round, PUBLISH_STEP, agent, publish)?;
    }
    complete(round, work, id, manifest, attempt.paused_ms)
}

/// Marks a backup as ready.
fn complete(
    round: &mut Round<'_>,
    work: &mut JobRun,
    id: BackupId,
    manifest: Box<Manifest>,
    paused_ms: u64,
) -> JobStep {
    if !readers::claim(round, id) {
        return Err(Halt::Wait);
    }
    let (path, stored) = (Backup::status_path(round.zone, id), round.world.backups.status(id));
    if stored.is_some_and(|status| status.state == BackupState::Deleting) {
        work.push(Transaction::default().check_same(path, stored));
        return Err(Halt::refused("the backup is being deleted"));
    }
    let ready = BackupStatus {
        state: BackupState::Ready,
        sequence: Sequence::after(chains::preceding(round.world, id), manifest.captured_ms),
        manifest: Some(manifest),
        paused_ms: Some(paused_ms),
        readers: stored.map_or_default(|status| status.readers.clone()),
        verification: None,
        read_back: None,
        copies: BTreeSet::new(),
    };
    work.push(Transaction::default().put(path, stored, &ready));
    Ok(())
}

/// Repeats the failed tasks if their files still exist. Otherwise the attempt ends, and the job may capture the disks again.
fn handle_failure(round: &mut Round<'_>, work: &mut JobRun, failure: Failure) {
    let world = round.world;
    let is_final = failure.kind == FailureKind::Refused;
    outcome::count_failure(round, work, is_final);
    let failed: Vec<_> = work
        .state
        .tasks
        .iter()
        .filter(|(_, it)| matches!(task::report(world, it.agent, it.id), Some(TaskReport::Failed(_))))
        .map(|(&step, _)| step)
        .collect();
    let has_files = failure.kind == FailureKind::Host && failed.iter().all(|&step| step >= UPLOAD_STEPS);
    // The manifest may be in the repository although `Publish` has failed, so the disks are never captured again after it.
    let is_uploaded = work.state.capture.as_ref().is_some_and(|attempt| attempt.is_uploaded);
    if outcome::may_repeat(work) && (has_files || is_uploaded) {
        failed.into_iter().chain([PUBLISH_STEP]).for_each(|step| work.cancel(round, step));
    } else {
        outcome::end_attempt(round, work, Some(failure));
    }
}
