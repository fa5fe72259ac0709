//! The rules of single jobs.

use corral_model::{
    FailureKind, JobId, Scope, SnapshotCommand, SnapshotState, VmCommand, VolumeCommand, VolumeId,
    VolumeLocation, VolumeOrigin, settings,
};
use corral_planner::StorageUsage;
use corral_planner::controller::{self, copies};

use super::agents::UPLOAD_MIB;
use super::cloud::{CAPACITY_MIB, Cloud, HOSTS, HOUR_MS, SIZE_MIB};
use super::{KINDS, START, STOP, upload};
use crate::simulation::ZONE;

#[track_caller]
fn assert_fails(cloud: &mut Cloud, job: JobId, text: &str) {
    cloud.settle();
    let failure = cloud.failure(job).expect("the job should have failed");
    assert!(failure.text.contains(text), "{failure:?}");
    cloud.assert_tidy();
}

#[test]
fn copies_of_a_running_vms_volume_are_refused() {
    let mut cloud = Cloud::new(0);
    let root = VolumeId::root_of(cloud.deploy(KINDS[1]));
    let (snapshot, job) = cloud.snapshot(root);
    cloud.complete(job);
    let jobs = [
        cloud.submit(root, &VolumeCommand::Revert(snapshot)),
        cloud.make_template(root, VolumeCommand::MakeTemplate),
        cloud.extract(root),
    ];
    jobs.into_iter().for_each(|job| assert_fails(&mut cloud, job, "stop the VM first"));
}

#[test]
fn rounds_for_a_snapshot_skip_the_other_vms() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy_with_volumes(&[KINDS[1], KINDS[1]]);
    let data = *cloud.world().data_volumes.keys().next().unwrap();
    cloud.deploy(KINDS[1]);
    assert!(!cloud.control());
    for volume in [VolumeId::root_of(vm), data] {
        let (_, job) = cloud.snapshot(volume);
        for _ in 0..20 {
            let visited = cloud.commit_plan().visited_vms;
            assert!(visited.is_some_and(|it| it <= 1), "{visited:?}");
            cloud.step_agents();
        }
        assert!(cloud.world().jobs[&job].outcome.as_ref().is_some_and(|it| it.failure.is_none()));
    }
}

#[test]
fn local_volumes_do_not_move_together_while_their_vm_runs() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy_with_volumes(&[KINDS[0], KINDS[0]]);
    let job = cloud.move_together(vm, HOSTS[1]);
    assert_fails(&mut cloud, job, "stop the VM first");
}

#[test]
fn volume_is_not_reverted_to_a_snapshot_of_another_volume() {
    let mut cloud = Cloud::new(0);
    let [one, other] = [KINDS[0], KINDS[0]].map(|location| cloud.deploy(location));
    let (snapshot, _) = cloud.snapshot(VolumeId::root_of(one));
    cloud.run(other, &STOP);
    let job = cloud.submit(VolumeId::root_of(other), &VolumeCommand::Revert(snapshot));
    assert_fails(&mut cloud, job, "another volume");
}

#[test]
fn revert_keeps_the_size_of_a_volume_that_has_grown() {
    for location in KINDS {
        let mut cloud = Cloud::new(0);
        let vm = cloud.deploy(location);
        let root = VolumeId::root_of(vm);
        let (snapshot, _) = cloud.snapshot(root);
        cloud.run(vm, &STOP);
        let before = cloud.contents(root);
        cloud.run(root, &VolumeCommand::Resize { size_mib: 2 * SIZE_MIB, offering: None });
        cloud.run(root, &VolumeCommand::Revert(snapshot));
        assert_eq!(cloud.world().volume(root).unwrap().size_mib, 2 * SIZE_MIB);
        assert_ne!(cloud.contents(root), before);
        cloud.run(vm, &START);
    }
}

#[test]
fn snapshot_outlives_its_vm() {
    for location in KINDS {
        let mut cloud = Cloud::new(0);
        let vm = cloud.deploy(location);
        let (snapshot, job) = cloud.snapshot(VolumeId::root_of(vm));
        cloud.complete(job);
        cloud.run(vm, &VmCommand::Destroy { expunge: true });
        let (volume, job) = cloud.create_volume(VolumeOrigin::Snapshot(snapshot), location, None);
        cloud.complete(job);
        assert_eq!(cloud.world().volume(volume).unwrap().location(), Some(location));
        cloud.assert_nothing_remains_after_deletion();
    }
}

#[test]
fn deletion_waits_for_a_copy_that_the_controllers_cache_does_not_show() {
    let mut cloud = Cloud::new(0);
    let root = VolumeId::root_of(cloud.deploy(KINDS[0]));
    let (snapshot, job) = cloud.snapshot(root);
    cloud.complete(job);
    let mut stale = cloud.world().clone();
    cloud.agents.values_mut().for_each(|agent| agent.is_slow = true);
    let (_, copy) = cloud.create_volume(VolumeOrigin::Snapshot(snapshot), KINDS[1], None);
    while cloud.step() {}
    assert!(copies::check_snapshot_deletion(cloud.world(), snapshot).is_err());
    let deletion = cloud.submit(snapshot, &SnapshotCommand::Delete);
    stale.jobs.insert(deletion, cloud.world().jobs[&deletion].clone());

    let planned = controller::plan(&stale, cloud.now_ms);

    assert!(cloud.ensemble.commit(&planned[0]).is_err());
    assert!(!cloud.step());
    cloud.complete(copy);
    assert_eq!(cloud.failure(deletion), None);
    cloud.assert_tidy();
}

#[test]
fn snapshots_fill_a_storage_host_but_need_no_space_on_ceph() {
    let mut cloud = Cloud::new(0);
    let [root, on_ceph] = [KINDS[1], KINDS[2]].map(|location| VolumeId::root_of(cloud.deploy(location)));
    cloud.snapshot(on_ceph);
    let jobs: Vec<_> = (0..CAPACITY_MIB / SIZE_MIB).map(|_| cloud.snapshot(root).1).collect();
    cloud.settle();
    let failures: Vec<_> = jobs.into_iter().filter_map(|job| cloud.failure(job)).map(|it| it.kind).collect();
    assert_eq!(failures, [FailureKind::NoRoom]);
    let usage = StorageUsage::of(cloud.world());
    assert_eq!([usage.allocated_mib(KINDS[1]), usage.allocated_mib(KINDS[2])], [CAPACITY_MIB, SIZE_MIB]);
    cloud.assert_nothing_remains_after_deletion();
}

#[test]
fn upload_gets_the_images_size_and_fails_if_that_does_not_fit() {
    let mut cloud = Cloud::new(0);
    let (volume, job) = cloud.create_volume(upload(), KINDS[1], None);
    cloud.complete(job);
    assert_eq!(cloud.world().volume(volume).unwrap().size_mib, UPLOAD_MIB);
    cloud.run(volume, &VolumeCommand::Resize { size_mib: CAPACITY_MIB - 100, offering: None });
    let (volume, job) = cloud.create_volume(upload(), KINDS[1], None);
    assert_fails(&mut cloud, job, "MiB");
    assert!(cloud.world().data_volumes.status(volume).unwrap().failure.is_some());
}

#[test]
fn download_ends_after_four_hours_or_with_the_next_one() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy(KINDS[2]);
    cloud.run(vm, &STOP);
    cloud.extract(VolumeId::root_of(vm));
    cloud.settle();
    let job = cloud.extract(VolumeId::root_of(vm));
    cloud.run(vm, &START);
    assert_eq!(cloud.world().extracts.keys().collect::<Vec<_>>(), [&job]);
    let extract = cloud.world().extracts[&job].clone();
    assert!(extract.admits("secret", cloud.now_ms + 3 * HOUR_MS));
    let plan = controller::plan_without(cloud.world(), cloud.now_ms, &controller::Exclusions::default());
    assert_eq!((plan.transactions, plan.wake_ms), (Vec::new(), Some(extract.expires_ms)));
    cloud.now_ms += 4 * HOUR_MS;
    cloud.settle();
    assert!(cloud.world().extracts.is_empty());
    cloud.assert_tidy();
}

#[test]
fn download_lasts_for_the_configured_time() {
    let mut cloud = Cloud::new(0);
    let setting = &settings::EXTRACT_URL_EXPIRATION_INTERVAL.definition;
    cloud
        .ensemble
        .commit(&settings::store(cloud.world(), ZONE, setting, Scope::Cloud, Some("36000")))
        .unwrap();
    let vm = cloud.deploy(KINDS[2]);
    cloud.run(vm, &STOP);
    let job = cloud.extract(VolumeId::root_of(vm));
    cloud.settle();
    let admits = |hours| cloud.world().extracts[&job].admits("secret", cloud.now_ms + hours * HOUR_MS);
    assert_eq!([admits(9), admits(10)], [true, false]);
}

#[test]
fn vm_is_reverted_only_with_the_volumes_of_its_snapshot() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy(KINDS[2]);
    let (whole, job) = cloud.snapshot_vm(vm);
    cloud.complete(job);
    let (volume, _) = cloud.create_volume(VolumeOrigin::Blank, KINDS[1], Some(vm));
    cloud.settle();
    cloud.run(vm, &STOP);
    let job = cloud.submit(VolumeId::root_of(vm), &VolumeCommand::RevertVm(whole));
    assert_fails(&mut cloud, job, "detach it first");
    cloud.run(volume, &VolumeCommand::Detach);
    cloud.run(VolumeId::root_of(vm), &VolumeCommand::RevertVm(whole));
    cloud.run(vm, &START);
    cloud.assert_nothing_remains_after_deletion();
}

#[test]
fn vm_is_reverted_without_a_volume_that_was_deleted() {
    for (location, expunge) in KINDS.into_iter().zip([true, false, true]) {
        let mut cloud = Cloud::new(0);
        let vm = cloud.deploy(location);
        let root = VolumeId::root_of(vm);
        let (volume, job) = cloud.create_volume(VolumeOrigin::Blank, KINDS[1], Some(vm));
        cloud.complete(job);
        cloud.run(vm, &STOP);
        let (whole, job) = cloud.snapshot_vm(vm);
        cloud.complete(job);
        let saved = cloud.contents(root);
        cloud.run(vm, &START);
        cloud.run(vm, &STOP);
        assert_ne!(cloud.contents(root), saved);
        cloud.run(volume, &VolumeCommand::Detach);
        let job = cloud.submit(root, &VolumeCommand::RevertVm(whole));
        assert_fails(&mut cloud, job, "attach it first");
        cloud.run(volume, &VolumeCommand::Destroy { expunge });
        cloud.run(root, &VolumeCommand::RevertVm(whole));
        assert_eq!(cloud.contents(root), saved);
        cloud.assert_nothing_remains_after_deletion();
    }
}

#[test]
fn snapshot_on_a_removed_host_is_unusable_and_can_be_deleted() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy(VolumeLocation::Host(HOSTS[2]));
    let (snapshot, job) = cloud.snapshot(VolumeId::root_of(vm));
    cloud.complete(job);
    cloud.run(vm, &VmCommand::Destroy { expunge: true });
    cloud.remove_host(HOSTS[2]);
    assert!(matches!(cloud.world().snapshots.status(snapshot).unwrap().state, SnapshotState::Failed(_)));
    cloud.run(snapshot, &SnapshotCommand::Delete);
    assert!(cloud.world().snapshots.is_empty() && cloud.world().garbage.is_empty());
}

#[test]
fn snapshot_that_fails_because_its_vm_is_expunged_reports_the_expunge() {
    for location in KINDS {
        let mut cloud = Cloud::new(0);
        let vm = cloud.deploy(location);
        let (_, job) = cloud.snapshot_vm(vm);
        while cloud.world().jobs[&job].work.tasks.is_empty() {
            cloud.control();
        }
        cloud.submit(vm, &VmCommand::Destroy { expunge: true });
        while cloud.world().jobs[&job].outcome.is_none() {
            cloud.agents.values_mut().for_each(|agent| agent.fails = true);
            cloud.step();
        }
        assert_eq!(cloud.failure(job).unwrap().text, "the VM was expunged", "{location:?}");
    }
}
