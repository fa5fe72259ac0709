//! Restores of the cluster state from before and during a move whose old disk was not deleted.

use corral_model::{
    Agent, BackupId, Disk, DiskId, MoveStage, Resource as _, Scope, SnapshotId, StorageSurvey, Timeline,
    Transaction, VmCommand, VmSnapshotId, VmState, VolumeCommand, VolumeId, VolumeLocation, derive_id,
    settings,
};
use corral_planner::controller::{self, FindingState, conflicts, findings};

use super::cloud::{Cloud, DATA, HOSTS, ROOT, STORAGE_HOSTS, VM};
use super::{EXPORTED, LOCAL, ON_CEPH};
use crate::ensemble::Ensemble;
use crate::simulation::ZONE;

const OTHER_POOL: VolumeLocation = VolumeLocation::Pool(STORAGE_HOSTS[1]);

/// A stopped VM whose volume has left a storage host that is cut off, and the backups from each step of the first move.
struct Moved {
    cloud: Cloud,
    backups: Vec<Ensemble>,
    old: Disk,
    new: Disk,
}

impl Moved {
    fn new(volume: VolumeId, path: &[VolumeLocation]) -> Self {
        let mut cloud = Cloud::with_volumes_in(ON_CEPH);
        cloud.begin_move(volume, EXPORTED);
        cloud.settle();
        let (old, mut backups) = (cloud.disk(volume).unwrap(), vec![cloud.ensemble.clone()]);
        for (number, &to) in path.iter().enumerate() {
            let job = cloud.begin_move(volume, to);
            while !cloud.has_ended(job) {
                if cloud.allocation().active_move().is_some() {
                    cloud.cut(Agent::Pool(STORAGE_HOSTS[0]));
                }
                backups.extend((number == 0).then(|| cloud.ensemble.clone()));
                cloud.step();
            }
            assert_eq!(cloud.failure(job), None);
        }
        let migrate = (path.last() != Some(&LOCAL)).then_some(VmCommand::Migrate { host: None });
        for command in migrate.into_iter().chain([VmCommand::Stop { forced: true }]) {
            let job = cloud.submit(VM, &command);
            (0..20).for_each(|_| _ = cloud.step());
            assert_eq!(cloud.failure(job), None);
        }
        assert!(cloud.storage.disks.contains_key(&old));
        let new = cloud.disk(volume).unwrap();
        Self { cloud, backups, old, new }
    }

    fn restored(&self, backup: usize) -> Cloud {
        let mut cloud = self.cloud.clone();
        cloud.restore(&self.backups[backup]);
        cloud
    }

    /// Checks that the newer disk has survived, and that no guest has written to the older one.
    fn check(&self, cloud: &Cloud) {
        let [old, new] = [self.old, self.new].map(|disk| cloud.storage.disks.get(&disk));
        assert!(
            new.is_some_and(|it| it.is_superset(&self.cloud.storage.disks[&self.new])),
            "{}",
            cloud.describe()
        );
        assert!(old.is_none_or(|it| *it == self.cloud.storage.disks[&self.old]), "{}", cloud.describe());
    }
}

fn adopt(cloud: &mut Cloud, volume: VolumeId, disk: Disk) -> Option<String> {
    let job = cloud.submit(volume, &VolumeCommand::Adopt(disk));
    cloud.run_until_idle();
    cloud.failure(job).map(|it| it.text)
}

fn restore_each_backup(volume: VolumeId, path: &[VolumeLocation]) {
    let moved = Moved::new(volume, path);
    for backup in 0..moved.backups.len() {
        let mut cloud = moved.restored(backup);
        assert!(cloud.run_until_idle(), "{volume:?} {path:?}, backup {backup}: {}", cloud.describe());
        moved.check(&cloud);
        if cloud.disk(volume) == Some(moved.old) {
            let why = controller::obstacle(cloud.world(), VM, 0).unwrap_or_default();
            assert!(why.contains("corral volume adopt") && why.contains(&moved.new.id.to_string()), "{why}");
            assert_eq!(adopt(&mut cloud, volume, moved.new), None);
        } else if path.len() > 1 {
            // The backup names the disk between the two, which has been deleted.
            continue;
        }
        cloud.submit(VM, &VmCommand::Start { host: None });
        cloud.settle();
        assert_eq!((cloud.disk(volume), VmState::of(cloud.world(), VM)), (Some(moved.new), VmState::Running));
    }
}

#[test]
fn backup_from_any_step_of_a_move_to_ceph_loses_no_write() {
    restore_each_backup(ROOT, &[ON_CEPH]);
}

#[test]
#[ignore = "restores about 80 backups"]
fn backup_from_any_step_of_a_move_to_any_storage_loses_no_write() {
    for volume in [ROOT, DATA] {
        for path in [&[ON_CEPH][..], &[OTHER_POOL], &[LOCAL], &[OTHER_POOL, ON_CEPH]] {
            restore_each_backup(volume, path);
        }
    }
}

#[test]
fn commands_on_an_outdated_disk_are_refused_until_the_operator_keeps_it() {
    let moved = Moved::new(DATA, &[OTHER_POOL]);
    let mut cloud = moved.restored(0);
    cloud.run_until_idle();
    let jobs = [cloud.submit(VM, &VmCommand::Start { host: None }), cloud.begin_move(DATA, ON_CEPH)];
    cloud.run_until_idle();
    for job in jobs {
        assert!(cloud.failure(job).unwrap().text.contains("corral volume adopt"));
    }
    moved.check(&cloud);
    let root = cloud.disk(ROOT).unwrap();
    assert!(adopt(&mut cloud, DATA, root).unwrap().contains("is in use"));

    assert_eq!(adopt(&mut cloud, DATA, moved.old), None);
    assert!(conflicts(cloud.world()).is_empty() && !cloud.storage.disks.contains_key(&moved.new));
    let job = cloud.submit(VM, &VmCommand::Start { host: None });
    cloud.run_until_idle();
    assert_eq!((cloud.failure(job), cloud.disk(DATA)), (None, Some(moved.old)));
}

#[test]
fn new_disk_survives_if_its_storage_host_returns_last() {
    let moved = Moved::new(DATA, &[OTHER_POOL]);
    let is_copying = |backup: &Ensemble| {
        backup.world().vms.status(VM).unwrap().active_move().is_some_and(|it| it.stage == MoveStage::Copying)
    };
    let mut cloud = moved.restored(moved.backups.iter().position(is_copying).unwrap());
    [Agent::Pool(STORAGE_HOSTS[1]), Agent::Host(HOSTS[0])].into_iter().for_each(|agent| cloud.cut(agent));
    let mut stopped = cloud.clone();
    stopped.submit(VM, &VmCommand::Stop { forced: true });
    for cloud in [&mut cloud, &mut stopped] {
        (0..20).for_each(|_| _ = cloud.step());
        cloud.run_until_idle();
        moved.check(cloud);
    }
    assert_eq!(cloud.disk(DATA), Some(moved.new));
    assert_eq!(adopt(&mut stopped, DATA, moved.new), None);
    stopped.settle();
}

#[test]
fn vm_does_not_fail_over_to_its_old_disk_while_its_host_and_its_new_storage_are_absent() {
    let moved = Moved::new(ROOT, &[LOCAL]);
    let mut cloud = moved.restored(0);
    let host = moved.cloud.allocation().host.unwrap();
    let recorded = cloud.allocation().host.unwrap();
    assert_eq!((recorded, moved.new.location), (host, VolumeLocation::Host(host)));
    cloud.cut(Agent::Host(host));
    (0..30).for_each(|_| _ = cloud.step());
    moved.check(&cloud);
    assert!(controller::obstacle(cloud.world(), VM, 0).unwrap().contains("corral volume adopt"));
}

/// The agents that are connected while the root volume moves in [`restored_without_witnesses`].
const WITNESSES: [Agent; 2] = [Agent::Host(HOSTS[0]), Agent::Pool(STORAGE_HOSTS[1])];

/// Returns a restored cloud in which only the agents that have missed a move are connected.
fn restored_without_witnesses() -> Cloud {
    let mut cloud = Cloud::with_volumes_in(EXPORTED);
    let backup = cloud.ensemble.clone();
    [Agent::Host(HOSTS[1]), Agent::Pool(STORAGE_HOSTS[0])].into_iter().for_each(|agent| cloud.cut(agent));
    let job = cloud.begin_move(ROOT, OTHER_POOL);
    steps(&mut cloud);
    assert_eq!(cloud.failure(job), None);
    cloud.restore(&backup);
    WITNESSES.into_iter().for_each(|agent| cloud.cut(agent));
    (cloud.exclusions.ensemble_epoch, cloud.exclusions.elected_ms) = (Some(100_000), Some(cloud.now_ms));
    cloud
}

fn steps(cloud: &mut Cloud) {
    for _ in 0..30 {
        cloud.step();
        cloud.now_ms += 1000;
    }
}

#[test]
fn vm_waits_for_the_hosts_that_have_not_reported_since_a_restore() {
    let mut cloud = restored_without_witnesses();
    let epoch = cloud.allocation().epoch;
    let job = cloud.begin_move(ROOT, ON_CEPH);
    steps(&mut cloud);
    let why = controller::obstacle(cloud.world(), VM, 0).unwrap();
    assert!(why.contains("host h0, storage pool s1 have not reported since"), "{why}");
    assert!(cloud.failure(job).unwrap().text.contains("restore.await.hosts"));
    assert_eq!((cloud.allocation().epoch, cloud.allocation().host), (epoch, Some(HOSTS[0])));

    cloud.run_until_idle();
    assert!(cloud.world().timelines[&ZONE].unreported.is_empty());
    assert_eq!(
        cloud.world().volume(ROOT).unwrap().location(),
        Some(OTHER_POOL),
        "the running VM's disk is adopted"
    );
    assert_eq!(cloud.allocation().epoch, epoch);
}

#[test]
fn vm_fails_over_after_an_election_a_recovery_or_the_operators_consent() {
    let restored = restored_without_witnesses();
    let changes: [fn(&mut Cloud); 3] = [
        |cloud| cloud.exclusions.ensemble_epoch = Some(900),
        |cloud| cloud.exclusions.recovered_epoch = 99_999,
        |cloud| {
            let setting = &settings::RESTORE_AWAIT_HOSTS.definition;
            cloud.commit(&settings::store(cloud.world(), ZONE, setting, Scope::Cloud, Some("false")));
        },
    ];
    for change in changes {
        let mut cloud = restored.clone();
        change(&mut cloud);
        (0..4).for_each(|_| _ = cloud.step());
        assert_eq!(cloud.allocation().host, Some(HOSTS[1]));
    }
}

#[test]
fn disks_are_not_replaced_while_hosts_have_not_reported_since_a_restore() {
    let mut cloud = restored_without_witnesses();
    cloud.step();
    for command in [
        VolumeCommand::Revert(SnapshotId::from_bytes([1; 16])),
        VolumeCommand::RevertVm(VmSnapshotId::from_bytes([1; 16])),
        VolumeCommand::RestoreVm(BackupId::from_bytes([1; 16])),
    ] {
        let failure = controller::check_volume_command(cloud.world(), ROOT, &command).unwrap_err();
        assert!(failure.text.contains("restore.await.hosts"), "{command:?}: {}", failure.text);
    }
}

#[test]
fn deleted_ceph_disk_is_restored_from_an_imported_image() {
    let mut cloud = Cloud::with_volumes_in(ON_CEPH);
    cloud.submit(VM, &VmCommand::Stop { forced: true });
    cloud.settle();
    let (backup, disk) = (cloud.ensemble.clone(), cloud.disk(ROOT).unwrap());
    let exported = cloud.storage.disks[&disk].clone();
    cloud.submit(VM, &VmCommand::Destroy { expunge: true });
    cloud.settle();
    cloud.restore(&backup);
    assert!(adopt(&mut cloud, ROOT, disk).unwrap().contains("missing"));

    cloud.storage.disks.insert(disk, exported);
    assert_eq!(adopt(&mut cloud, ROOT, disk), None);
    let job = cloud.submit(VM, &VmCommand::Start { host: None });
    cloud.settle();
    assert_eq!(cloud.failure(job), None);
    assert_ne!(cloud.disk(ROOT), Some(disk));
}

#[test]
fn findings_advise_deleting_no_disk_that_may_be_in_use() {
    let moved = Moved::new(DATA, &[OTHER_POOL]);
    let mut cloud = moved.restored(0);
    cloud.run_until_idle();
    let (stranger, id) = (DiskId::from_bytes([0xee; 16]), derive_id(STORAGE_HOSTS[1], u64::MAX - 1));
    let mut survey = StorageSurvey { restored_ms: 1, ..StorageSurvey::new(OTHER_POOL) };
    survey.unknown.disks = [moved.new.id, stranger].into();
    let timeline = Timeline { restored_ms: 1, ..Timeline::default() };
    let restored =
        Transaction::default().put(Timeline::path(ZONE, ZONE), cloud.world().timelines.get(&ZONE), &timeline);
    cloud.commit(&restored.create(StorageSurvey::path(ZONE, id), &survey));

    // The volume's newer disk is no orphan, and the other storage has yet to list its disks.
    let disks = findings(cloud.world()).into_iter().filter(|it| it.kind == "disk");
    let disks = Vec::from_iter(disks.map(|it| (it.name, it.state, it.text.contains("delete"))));
    assert_eq!(disks, [(stranger.to_string(), FindingState::Waiting, false)]);
}
