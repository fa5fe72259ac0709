//! Clones of VMs. `faults` also runs a clone between all kinds of storage.

use corral_model::{
    JobId, SnapshotCommand, TargetState, VmCommand, VmId, VmSnapshotCommand, VolumeCommand, VolumeId,
    VolumeOrigin,
};

use super::cloud::Cloud;
use super::{KINDS, START, STOP};

const EXPUNGE: VmCommand = VmCommand::Destroy { expunge: true };

fn volumes(cloud: &Cloud, vm: VmId) -> Vec<(u8, VolumeId)> {
    let disks = &cloud.world().vms.status(vm).unwrap().disks;
    let mut all: Vec<_> = disks.iter().map(|it| (it.device, it.volume)).collect();
    all.sort_unstable();
    all
}

#[test]
fn clone_gets_the_snapshot_data_although_the_deletion_is_already_requested() {
    for location in KINDS {
        let mut cloud = Cloud::new(0);
        let source = cloud.deploy_with_volumes(&[location, KINDS[1], KINDS[2]]);
        cloud.run(source, &STOP);
        let (whole, job) = cloud.snapshot_vm(source);
        cloud.complete(job);
        let data = |cloud: &Cloud, vm| {
            volumes(cloud, vm)
                .into_iter()
                .map(|(device, id)| (device, cloud.contents(id)))
                .collect::<Vec<_>>()
        };
        let saved = data(&cloud, source);
        cloud.run(source, &START);
        assert_ne!(data(&cloud, source), saved);

        let (clone, job) = cloud.request_vm(location, false, serde_json::json!({"cloning_from": whole}));
        cloud.submit(whole, &VmSnapshotCommand::Delete);
        cloud.complete(job);
        assert_eq!(data(&cloud, clone), saved);
        assert!(cloud.world().vm_snapshots.is_empty());
        cloud.run(source, &EXPUNGE);
        cloud.run(clone, &START);
        cloud.assert_nothing_remains_after_deletion();
    }
}

#[test]
fn failed_clone_has_no_disk_and_cannot_start() {
    let mut cloud = Cloud::new(0);
    let source = cloud.deploy_with_volumes(&[KINDS[0], KINDS[1]]);
    cloud.run(source, &STOP);
    let (whole, job) = cloud.snapshot_vm(source);
    cloud.complete(job);
    cloud.run(volumes(&cloud, source)[1].1, &VolumeCommand::Detach);
    let (clone, job) = cloud.clone_vm(whole, KINDS[0]);
    cloud.settle();
    let text = cloud.failure(job).unwrap().text;
    assert!(text.contains("could not be cloned") && text.contains("attach it first"), "{text}");
    assert_eq!(cloud.world().vms.status(clone).unwrap().wanted, TargetState::Refused);
    assert_eq!(volumes(&cloud, clone), []);

    // A recovered VM must not boot from its template instead.
    cloud.run(clone, &VmCommand::Destroy { expunge: false });
    cloud.run(clone, &VmCommand::Recover);
    let job = cloud.submit(clone, &START);
    cloud.settle();
    assert!(cloud.failure(job).unwrap().text.contains("has not been cloned"));
    cloud.assert_nothing_remains_after_deletion();
}

#[test]
fn source_of_an_unfinished_copy_cannot_be_deleted() {
    let mut prepared = Cloud::new(0);
    let source = prepared.deploy_with_volumes(&[KINDS[0], KINDS[1]]);
    prepared.run(source, &STOP);
    let (whole, job) = prepared.snapshot_vm(source);
    prepared.complete(job);
    let (root, data) = (VolumeId::root_of(source), volumes(&prepared, source)[1].1);
    let part = prepared.world().vm_snapshots.status(whole).unwrap().parts[&root];
    prepared.caller.1 = Some("ada".into());
    let of_snapshot: [&dyn Fn(&mut Cloud) -> JobId; 3] = [
        &|cloud| cloud.clone_vm(whole, KINDS[0]).1,
        &|cloud| cloud.create_volume(VolumeOrigin::Snapshot(part), KINDS[0], None).1,
        &|cloud| cloud.make_template(part, SnapshotCommand::MakeTemplate),
    ];
    let of_root: [&dyn Fn(&mut Cloud) -> JobId; 3] =
        [&|cloud| cloud.snapshot(root).1, &|cloud| cloud.extract(root), &|cloud| {
            cloud.make_template(root, VolumeCommand::MakeTemplate)
        }];
    for copy in of_snapshot.iter().chain(&of_root) {
        let mut cloud = prepared.clone();
        let (copying, expunging) = (copy(&mut cloud), cloud.submit(source, &EXPUNGE));
        cloud.complete(copying);
        assert!(cloud.failure(expunging).unwrap().text.contains("when that job has finished"));
        cloud.run(source, &EXPUNGE);
    }
    for copy in of_snapshot {
        let mut cloud = prepared.clone();
        let (copying, deleting) = (copy(&mut cloud), cloud.submit(whole, &VmSnapshotCommand::Delete));
        while cloud.world().jobs[&copying].outcome.is_none() {
            cloud.agents.values_mut().for_each(|agent| agent.fails = true);
            cloud.step();
        }
        cloud.settle();
        assert!(cloud.failure(deleting).unwrap().text.contains("a copy of it has failed"));
        cloud.run(whole, &VmSnapshotCommand::Delete);
    }
    let (_, cloning) = prepared.clone_vm(whole, KINDS[0]);
    let detaching = prepared.submit(data, &VolumeCommand::Detach);
    prepared.complete(cloning);
    assert!(prepared.failure(detaching).unwrap().text.contains("being cloned"));
}

#[test]
fn clone_fails_if_it_is_requested_after_its_source_is_gone() {
    let mut cloud = Cloud::new(0);
    let source = cloud.deploy(KINDS[0]);
    let (whole, job) = cloud.snapshot_vm(source);
    cloud.complete(job);
    cloud.submit(source, &EXPUNGE);
    while cloud.world().vms.contains_key(&source) {
        assert!(cloud.step());
    }
    assert!(cloud.world().vm_snapshots.contains_key(&whole));
    let (_, job) = cloud.clone_vm(whole, KINDS[0]);
    cloud.settle();
    assert!(cloud.failure(job).unwrap().text.contains("VM no longer exists"));
    cloud.assert_nothing_remains_after_deletion();
}
