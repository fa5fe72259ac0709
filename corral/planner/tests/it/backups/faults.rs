//! Two clouds share a repository under random commands and faults. The repository asserts that retention removes only
//! its own cloud's scheduled backups, and never the last one.
//!
//! Test tags: slow

use std::collections::BTreeSet;
use std::rc::Rc;

use corral_model::{
    BackupCommand, BackupId, BackupRepository, BackupState, Interval, RepositoryCommand, RepositoryTask,
    Resource as _, Transaction,
};
use serde_json::json;

use super::cloud::{Cloud, HOUR_MS, MINUTE_MS, REPOSITORY};
use crate::ensemble::Ensemble;

/// Performs a random command, fault or step. Adds the backups that a user asks to delete to `deleted`.
fn random_step(cloud: &mut Cloud, saved: &mut Option<Ensemble>, deleted: &mut BTreeSet<BackupId>) {
    let backup = cloud.rng.choice(cloud.ready());
    match (cloud.rng.u8(0..100), backup) {
        (0..8, _) => cloud.now_ms += cloud.rng.i64(0..HOUR_MS),
        (8, _) => {
            let (vm, wants_full) = (*cloud.world().vms.keys().next().unwrap(), cloud.rng.bool());
            cloud.request_backup(vm, wants_full);
        }
        (9..11, Some(backup)) => {
            deleted.insert(backup);
            cloud.submit(backup, &BackupCommand::Delete);
        }
        (11, Some(backup)) => {
            cloud.model.restic.borrow_mut().defective.extend(cloud.rng.bool().then_some(backup));
            cloud.submit(backup, &BackupCommand::Verify { boot: None });
        }
        (12, _) => _ = cloud.submit(REPOSITORY, &RepositoryCommand::Sync),
        (13, _) => _ = cloud.submit(REPOSITORY, &RepositoryCommand::Prune),
        (14, _) => cloud.fails = |_, _| true,
        (15..25, _) => cloud.fails = |_, _| false,
        (25..27, _) if saved.is_some() => *saved = Some(cloud.ensemble.clone()),
        (27, _) => saved.iter().for_each(|saved| cloud.restore_state(saved)),
        (28..45, _) => cloud.control_with_stale_cache(),
        (45..55, _) => _ = cloud.control(),
        _ => {
            cloud.step_agents();
            cloud.control();
        }
    }
    cloud.now_ms += 1;
}

/// Returns the number of backups that retention removed.
fn run(seed: u64, restores_state: bool) -> usize {
    let first = Cloud::new(seed);
    let mut second = Cloud::empty(seed, 2, Rc::clone(&first.restic));
    second.add_repository(json!({})).unwrap();
    let mut clouds = [first, second].map(|mut cloud| {
        let (vm, keep) = (cloud.deploy(100), cloud.rng.u32(1..4));
        cloud.schedule(vm, Interval::Hourly, keep, json!({"interval": "daily"}));
        let saved = restores_state.then(|| cloud.ensemble.clone());
        (cloud, saved)
    });
    let (mut deleted, mut manual, mut seen) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for step in 0..800 {
        let (cloud, saved) = &mut clouds[step % 2];
        random_step(cloud, saved, &mut deleted);
        let restic = cloud.restic.borrow();
        seen.extend(restic.manifests.keys().copied());
        manual.extend(restic.manifests.values().filter(|it| it.schedule.is_none()).map(|it| it.id));
        assert!(manual.difference(&deleted).all(|id| restic.manifests.contains_key(id)), "seed {seed}");
        assert!(restic.manifests.keys().all(|id| restic.files.contains_key(id)), "seed {seed}");
    }
    for (cloud, _) in &mut clouds {
        cloud.fails = |_, _| false;
        cloud.restic.borrow_mut().defective.clear();
        cloud.pass(3 * HOUR_MS);
        // The next backup is then far away.
        cloud.pass(HOUR_MS + 10 * MINUTE_MS - cloud.now_ms % HOUR_MS);
    }
    for (cloud, _) in &mut clouds {
        assert_eq!(cloud.run(REPOSITORY, &RepositoryCommand::Sync), Ok(()), "seed {seed}");
        // A restored state, or the other cloud's user, can make backups vanish. An administrator gives those up.
        let mut status = cloud.world().backup_repositories.status(REPOSITORY).unwrap().record.clone();
        status.forget_vanished();
        let path = BackupRepository::status_path(cloud.zone, REPOSITORY);
        cloud.commit(&Transaction::default().overwrite(path, &status));
        assert_eq!(cloud.run(REPOSITORY, &RepositoryCommand::Prune), Ok(()), "seed {seed}");
    }
    for (cloud, _) in &clouds {
        let world = cloud.world();
        cloud.assert_records_match_repository();
        assert!(world.jobs.values().all(|job| job.outcome.is_some()), "seed {seed}");
        for (_, status) in world.backups.statuses() {
            assert!(
                status.readers.is_empty()
                    && matches!(status.state, BackupState::Ready | BackupState::Failed(_)),
                "seed {seed}"
            );
        }
        let schedule = world.backup_schedules.values().next().unwrap();
        assert!(
            schedule.latest.is_some() && schedule.progress.retained == schedule.latest,
            "seed {seed}: {schedule:?}"
        );
        assert!(cloud.count(|task| matches!(task, RepositoryTask::SaveState)) > 1, "seed {seed}");
    }
    let restic = clouds[0].0.restic.borrow();
    assert!(restic.files.keys().eq(restic.manifests.keys()), "seed {seed}");
    seen.difference(&deleted).filter(|id| !restic.manifests.contains_key(id)).count()
}

#[test]
fn retention_is_safe_with_stale_caches_and_a_second_cloud() {
    assert!((0..zabra_testkit::rounds(2)).map(|seed| run(seed as u64, false)).sum::<usize>() > 0);
}

#[test]
fn retention_is_safe_with_restored_cluster_state() {
    assert!((0..zabra_testkit::rounds(2)).map(|seed| run(seed as u64, true)).sum::<usize>() > 0);
}
