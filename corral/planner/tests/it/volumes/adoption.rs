//! After a restore of the cluster state, the running VMs win over the restored records.

use std::collections::BTreeMap;

use corral_model::{
    Disk, Epoch, Garbage, HostId, Resource as _, StorageFacts, StorageNeeds, Transaction, VmCommand, VmId,
    VmState, VolumeCommand, VolumeId, VolumeOrigin,
};
use corral_planner::controller::{FindingState, findings};

use super::random_step_with_volumes;
use super::scenarios::{START, STOP, assert_fails, attach, kinds, pooled_kinds};
use super::user::{VOLUME_MIB, local, tagged};
use crate::cloud::{Cloud, Fault};

type Guests = BTreeMap<(HostId, VmId), (Epoch, Vec<(VolumeId, Disk)>)>;

impl Cloud {
    /// Creates a cloud with all kinds of storage, whose controller notices restores.
    pub(super) fn noticing_restores(seed: u64) -> Self {
        let mut cloud = Self::with_storage(seed, 2, 1, true);
        let facts =
            StorageFacts { has_repository_checks: true, holds_restored_vms: true, ..StorageFacts::default() };
        (0..2).for_each(|host| cloud.set_storage_facts(host, facts.clone()));
        cloud.exclusions.ensemble_epoch = Some(1);
        cloud.settle();
        cloud
    }

    fn guests(&self) -> Guests {
        let all = self.hosts.iter().flat_map(|(&host, it)| it.running.iter().map(move |guest| (host, guest)));
        all.map(|(host, (&vm, guest))| {
            let disks = guest.disks().map(|it| (it.attached.volume, it.attached.disk)).collect();
            ((host, vm), (guest.guest.epoch, disks))
        })
        .collect()
    }

    pub(super) fn restore_state(&mut self) {
        self.advance_time(1000);
        self.restores_backups = true;
        self.fault(Fault::BackupIsRestored);
    }

    /// Restores the backup, and checks that no guest notices, whichever agents report first.
    #[track_caller]
    fn restore_unnoticed_by_guests(&mut self, case: &str) {
        self.restore_with_late_hosts(case, &[]);
    }

    /// Restores the backup, and lets minutes pass without the hosts `absent`.
    fn restore_without(&mut self, absent: &[usize]) {
        self.restore_state();
        self.exclusions.elected_ms = Some(self.now_ms);
        for &host in absent {
            self.partition_host(host);
        }
        for _ in 0..4 * absent.len() {
            self.run_for(5);
            self.advance_time(60_000);
        }
    }

    #[track_caller]
    fn restore_with_late_hosts(&mut self, case: &str, late: &[usize]) {
        let before = self.guests();
        self.restore_without(late);
        for _ in 0..60 {
            match self.rng.u8(0..12) {
                0 => self.fault(Fault::HostPartitioned),
                1 => self.fault(Fault::PoolPartitioned),
                2 => self.fault(Fault::SessionsExpire),
                3..6 => _ = self.control(),
                6 => self.control_with_an_old_view(),
                _ => drop(self.step_agents(true)),
            }
            if self.world().timelines.values().any(|it| it.restored_ms > 0 && it.unreported.is_empty()) {
                break;
            }
        }
        self.settle();
        self.run_for(4);
        let after = self.guests();
        for (key @ &(host, vm), guest) in &before {
            // A job from the backup may attach another volume.
            let now =
                after.get(key).filter(|it| it.0 == guest.0 && guest.1.iter().all(|disk| it.1.contains(disk)));
            let guest = now.unwrap_or_else(|| panic!("{case}: {guest:?} is gone: {}", self.describe(vm)));
            let running = self.hosts[&host].running[&vm];
            assert!(!running.guest.is_stuck, "{case}: {running:?} is paused: {}", self.describe_all());
            let Some((spec, allocation)) = self.world().vms.spec(vm).zip(self.world().vms.status(vm)) else {
                continue;
            };
            let mut listed = allocation.all_disks(vm, spec);
            listed.sort_by_key(|it| it.device);
            let listed: Vec<_> = listed.iter().map(|it| (it.volume, it.disk)).collect();
            let recorded = (VmState::of(self.world(), vm), listed);
            assert_eq!(recorded, (VmState::Running, guest.1.clone()), "{case}: {}", self.describe(vm));
        }
    }

    fn deploy_on_first_host(&mut self, storage: StorageNeeds) -> VmId {
        let vm = self.create_vm(|vm| (vm.storage, vm.size.memory_mib) = (storage, 100));
        let host = self.hosts.keys().next().copied();
        assert_eq!(self.ask_vm(vm, VmCommand::Deploy { start: true, host }), Ok(()));
        vm
    }
}

#[test]
fn vm_that_was_started_after_the_backup_keeps_running() {
    for (kind, rounds) in kinds().into_iter().flat_map(|kind| [0, 1, 9].map(|rounds| (kind.clone(), rounds)))
    {
        let mut cloud = Cloud::noticing_restores(rounds as u64);
        let vm = cloud.deploy_on_first_host(kind.clone());
        cloud.submit(vm, &STOP);
        cloud.run_for(rounds);
        cloud.take_backup();
        cloud.settle();
        assert_eq!(cloud.ask_vm(vm, START), Ok(()));
        cloud.restore_unnoticed_by_guests(&format!("{kind:?}, {rounds}"));
        assert!(cloud.world().vms.status(vm).unwrap().adoption.as_ref().unwrap().is_newer);
        assert_eq!(cloud.ask_vm(vm, STOP), Ok(()));
        assert_eq!(cloud.guests(), Guests::new());
    }
}

#[test]
fn volumes_stay_with_the_vms_that_have_them_open() {
    for (seed, kind) in (0..).zip(kinds().iter().cycle().take(9)) {
        let mut cloud = Cloud::noticing_restores(seed);
        let [first, second] = [local(), tagged("nbd")].map(|root| cloud.deploy_on_first_host(root));
        let handed = cloud.create_volume(kind.clone(), Some(first));
        let empty = cloud.create_volume(kind.clone(), None);
        cloud.settle();
        cloud.take_backup();
        assert_eq!(cloud.ask_volume(handed, VolumeCommand::Detach), Ok(()));
        assert_eq!(cloud.ask_volume(handed, attach(second)), Ok(()));
        assert_eq!(cloud.ask_volume(empty, attach(first)), Ok(()));
        let new = cloud.store_volume(kind.clone(), VolumeOrigin::Blank);
        assert_eq!(cloud.ask_volume(new, attach(first)), Ok(()));
        cloud.restore_unnoticed_by_guests(&format!("seed {seed}"));

        let adoption = |vm| cloud.world().vms.status(vm).unwrap().adoption.clone().unwrap();
        assert_eq!((adoption(first).created, adoption(first).attached), ([new].into(), [empty].into()));
        assert_eq!(adoption(second).attached, [handed].into());
        assert_eq!(cloud.world().volume(new).unwrap().size_mib, VOLUME_MIB);
        assert_eq!(cloud.ask_volume(new, VolumeCommand::Detach), Ok(()));
        assert_eq!(cloud.ask_volume(new, attach(second)), Ok(()));
        assert_eq!(cloud.ask_vm(second, VmCommand::Reboot { forced: true }), Ok(()));
        assert_eq!(cloud.open_volumes(second), [VolumeId::root_of(second), handed, new]);
    }
}

#[test]
fn stop_from_the_backup_does_not_fence_a_later_instance_on_an_absent_host() {
    for (kind, rounds) in pooled_kinds().into_iter().flat_map(|it| (0..3).map(move |n| (it.clone(), n))) {
        let mut cloud = Cloud::noticing_restores(0);
        let vm = cloud.deploy_on_first_host(kind.clone());
        cloud.create_volume(tagged("ceph"), Some(vm));
        cloud.settle();
        cloud.submit(vm, &VmCommand::Stop { forced: true });
        cloud.run_for(rounds);
        cloud.take_backup();
        cloud.settle();
        let host = cloud.hosts.keys().next().copied();
        assert_eq!(cloud.ask_vm(vm, VmCommand::Start { host }), Ok(()));
        cloud.restore_with_late_hosts(&format!("{kind:?}, {rounds}"), &[0]);
    }
}

#[test]
fn job_that_had_not_begun_in_the_backup_leaves_a_running_vm_alone() {
    for (kind, late) in kinds().into_iter().flat_map(|it| [&[][..], &[0]].map(|late| (it.clone(), late))) {
        let mut cloud = Cloud::noticing_restores(0);
        let vm = cloud.deploy_on_first_host(kind.clone());
        let job = cloud.submit(vm, &cloud.restore(vm, 1200));
        cloud.take_backup();
        cloud.restore_with_late_hosts(&format!("{kind:?}, {late:?}"), late);
        let failure = cloud.world().jobs[&job].outcome.as_ref().and_then(|it| it.failure.as_ref());
        assert!(failure.unwrap().text.contains("repeat the command"));
    }
}

// Test tags: slow
#[test]
fn reinstallation_from_the_backup_spares_the_later_instance_on_an_absent_host() {
    for (kind, rounds) in pooled_kinds().into_iter().flat_map(|it| (0..6).map(move |n| (it.clone(), n))) {
        let mut cloud = Cloud::noticing_restores(0);
        let vm = cloud.deploy_on_first_host(kind.clone());
        cloud.create_volume(kind.clone(), Some(vm));
        cloud.settle();
        cloud.submit(vm, &cloud.restore(vm, 1200));
        cloud.run_for(rounds);
        cloud.take_backup();
        cloud.settle();
        assert_eq!(cloud.ask_vm(vm, STOP), Ok(()));
        let host = cloud.hosts.keys().nth(1).copied();
        assert_eq!(cloud.ask_vm(vm, VmCommand::Start { host }), Ok(()));
        cloud.restore_with_late_hosts(&format!("{kind:?}, {rounds}"), &[1]);
    }
}

#[test]
fn user_can_stop_a_vm_whose_host_is_absent_after_a_restore() {
    let mut cloud = Cloud::noticing_restores(0);
    let vm = cloud.deploy_on_first_host(tagged("ceph"));
    cloud.take_backup();
    cloud.restore_without(&[0]);
    cloud.submit(vm, &VmCommand::Stop { forced: true });
    cloud.run_for(15);
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped, "{}", cloud.describe(vm));
}

// Test tags: slow
#[test]
fn attachment_from_the_backup_does_not_take_a_volume_from_a_vm_on_an_absent_host() {
    for (kind, rounds) in pooled_kinds().into_iter().flat_map(|it| (0..6).map(move |n| (it.clone(), n))) {
        for late in [&[0][..], &[1], &[0, 1]] {
            let mut cloud = Cloud::noticing_restores(0);
            let first = cloud.deploy_on_first_host(local());
            let second = cloud.create_vm(|vm| (vm.storage, vm.size.memory_mib) = (local(), 100));
            let host = cloud.hosts.keys().nth(1).copied();
            assert_eq!(cloud.ask_vm(second, VmCommand::Deploy { start: true, host }), Ok(()));
            let volume = cloud.create_volume(kind.clone(), Some(first));
            cloud.settle();
            assert_eq!(cloud.ask_volume(volume, VolumeCommand::Detach), Ok(()));
            cloud.submit(volume, &attach(first));
            cloud.run_for(rounds);
            cloud.take_backup();
            cloud.settle();
            assert_eq!(cloud.ask_volume(volume, VolumeCommand::Detach), Ok(()));
            assert_eq!(cloud.ask_volume(volume, attach(second)), Ok(()));
            cloud.restore_with_late_hosts(&format!("{kind:?}, {rounds}, {late:?}"), late);
        }
    }
}

#[test]
fn volume_is_not_taken_from_an_unknown_vm() {
    for kind in kinds() {
        let mut cloud = Cloud::noticing_restores(0);
        let known = cloud.deploy_on_first_host(local());
        let volume = cloud.create_volume(kind, Some(known));
        cloud.settle();
        assert_eq!(cloud.ask_vm(known, STOP), Ok(()));
        cloud.take_backup();
        let unknown = cloud.deploy_on_first_host(local());
        assert_eq!(cloud.ask_volume(volume, VolumeCommand::Detach), Ok(()));
        assert_eq!(cloud.ask_volume(volume, attach(unknown)), Ok(()));
        cloud.restore_unnoticed_by_guests("");
        assert!(!cloud.world().vms.contains_key(&unknown));
        assert_eq!(cloud.world().volume(volume).unwrap().attached, None);
        assert_fails(cloud.ask_volume(volume, attach(known)), "corral findings");
        assert_eq!(cloud.ask_vm(known, START), Ok(()));
    }
}

#[test]
fn vm_that_was_stopped_after_the_backup_stays_stopped_and_loses_the_volume_that_it_has_handed_over() {
    for (kind, late) in kinds().into_iter().flat_map(|it| [&[][..], &[0]].map(|late| (it.clone(), late))) {
        let mut cloud = Cloud::noticing_restores(0);
        let [first, second] = [(); 2].map(|()| cloud.deploy_on_first_host(tagged("nbd")));
        cloud.change_vm(first, |vm| vm.restart = true);
        let [handed, kept] = [(); 2].map(|()| cloud.create_volume(kind.clone(), Some(first)));
        cloud.settle();
        cloud.take_backup();
        assert_eq!(cloud.ask_volume(handed, VolumeCommand::Detach), Ok(()));
        assert_eq!(cloud.ask_volume(handed, attach(second)), Ok(()));
        for vm in [first, second] {
            assert_eq!(cloud.ask_vm(vm, STOP), Ok(()));
        }
        cloud.restore_with_late_hosts(&format!("{kind:?}"), late);
        assert_eq!(cloud.guests(), Guests::new(), "{}", cloud.describe_all());
        let stopped =
            |cloud: &Cloud| findings(cloud.world()).iter().filter(|it| it.kind == "stopped-vm").count();
        assert_eq!(stopped(&cloud), 2);
        assert_eq!(cloud.ask_vm(first, START), Ok(()));
        assert_eq!(cloud.open_volumes(first), [VolumeId::root_of(first), kept]);
        assert_eq!(cloud.ask_volume(handed, attach(second)), Ok(()));
        assert_eq!(cloud.ask_vm(first, STOP), Ok(()));
        assert_eq!(stopped(&cloud), 1);
    }
}

#[test]
fn job_that_has_not_begun_restarts_no_vm_that_was_stopped_after_the_backup() {
    let mut cloud = Cloud::noticing_restores(0);
    let vm = cloud.deploy_on_first_host(tagged("nbd"));
    cloud.change_vm(vm, |vm| vm.restart = true);
    cloud.settle();
    cloud.submit(vm, &VmCommand::Recover);
    cloud.take_backup();
    assert_eq!(cloud.ask_vm(vm, STOP), Ok(()));
    cloud.restore_with_late_hosts("a waiting job", &[]);
    assert_eq!(cloud.guests(), Guests::new(), "{}", cloud.describe_all());
}

#[test]
fn fenced_instance_is_powered_off_although_the_backup_names_it() {
    for (kind, is_newer) in
        pooled_kinds().into_iter().flat_map(|kind| [false, true].map(|it| (kind.clone(), it)))
    {
        let mut cloud = Cloud::noticing_restores(0);
        let vm = cloud.create_vm(|vm| (vm.storage, vm.restart, vm.size.memory_mib) = (kind, true, 100));
        let host = cloud.hosts.keys().next().copied();
        assert_eq!(cloud.ask_vm(vm, VmCommand::Deploy { start: true, host }), Ok(()));
        cloud.take_backup();
        if is_newer {
            assert_eq!(cloud.ask_vm(vm, STOP), Ok(()));
            assert_eq!(cloud.ask_vm(vm, VmCommand::Start { host }), Ok(()));
        }
        cloud.partition_host(0);
        cloud.run_for(10);
        assert_eq!(cloud.hosts_of(vm), [0, 1]);
        let mut expected = cloud.guests();
        expected.pop_first();
        cloud.restore_state();
        cloud.settle();
        assert_eq!(cloud.guests(), expected, "{}", cloud.describe(vm));
    }
}

// Test tags: slow
#[test]
fn no_guest_notices_a_restore_after_random_jobs_and_faults() {
    // With seed 41, a `Close` task from the backup fails after its disk's VM was adopted.
    for seed in (0..zabra_testkit::rounds(12) as u64).chain([41]) {
        let mut cloud = Cloud::noticing_restores(seed);
        for _ in 0..3 {
            let (root, data) = (cloud.random_needs(), cloud.random_needs());
            let vm = cloud.deploy_on(root);
            cloud.create_volume(data, Some(vm));
        }
        cloud.settle();
        cloud.restores_backups = false;
        // The backup of an odd seed has unfinished jobs.
        (0..seed % 2 * 60).for_each(|_| random_step_with_volumes(&mut cloud));
        cloud.take_backup();
        (0..200).for_each(|_| random_step_with_volumes(&mut cloud));
        cloud.settle();
        println!("seed {seed}");
        cloud.restore_with_late_hosts(&format!("seed {seed}"), [&[][..], &[0], &[1]][seed as usize % 3]);
    }
}

/// `Cloud::check` asserts the invariants after each step.
#[test]
fn no_volume_has_two_writers_when_restores_are_noticed_amid_faults() {
    for seed in 0..zabra_testkit::rounds(8) as u64 {
        let mut cloud = Cloud::noticing_restores(seed);
        for _ in 0..3 {
            let (root, data) = (cloud.random_needs(), cloud.random_needs());
            let vm = cloud.deploy_on(root);
            cloud.create_volume(data, Some(vm));
        }
        cloud.settle();
        cloud.take_backup();
        crate::simulate(&mut cloud, seed, random_step_with_volumes);
        assert_eq!(cloud.check_settled_storage(), Ok(()), "seed {seed}");
    }
}

#[test]
fn disks_are_compared_with_the_storage_and_nothing_is_deleted() {
    let undecided = |cloud: &Cloud| -> Vec<_> {
        let all = findings(cloud.world()).into_iter().filter(|it| it.state != FindingState::Adopted);
        all.map(|it| (it.kind, it.name)).collect()
    };
    for kind in kinds() {
        let mut cloud = Cloud::noticing_restores(0);
        let vm = cloud.deploy_on_first_host(local());
        let (lost, empty) = (cloud.create_volume(kind.clone(), Some(vm)), cloud.create_volume(kind, None));
        cloud.settle();
        assert_eq!(cloud.ask_volume(lost, VolumeCommand::Detach), Ok(()));
        cloud.take_backup();
        assert_eq!(undecided(&cloud), []);
        for (volume, command) in [
            (empty, attach(vm)),
            (empty, VolumeCommand::Detach),
            (lost, VolumeCommand::Destroy { expunge: true }),
        ] {
            assert_eq!(cloud.ask_volume(volume, command), Ok(()));
        }
        cloud.settle();
        let disk = cloud.world().volume(empty).unwrap().disk.unwrap();
        cloud.restore_unnoticed_by_guests("");
        assert_eq!(undecided(&cloud), [("disk", disk.id.to_string()), ("volume", "data".into())]);
        assert!(cloud.world().volume(lost).is_some() && cloud.oracle.storage.images.contains_key(&disk));

        assert_eq!(cloud.ask_volume(empty, VolumeCommand::Adopt(disk)), Ok(()));
        assert_eq!(cloud.ask_volume(empty, attach(vm)), Ok(()));
        assert_eq!(cloud.ask_volume(lost, VolumeCommand::Destroy { expunge: true }), Ok(()));
        assert_eq!(undecided(&cloud), []);
    }
}

#[test]
fn used_disk_of_a_failed_job_is_listed_once_its_deletion_is_declined() {
    let listed =
        |cloud: &Cloud| Vec::from_iter(findings(cloud.world()).into_iter().map(|it| (it.state, it.kind)));
    let mut cloud = Cloud::noticing_restores(0);
    let (vm, volume) = (cloud.deploy_on_first_host(local()), cloud.create_volume(local(), None));
    cloud.settle();
    cloud.take_backup();
    for command in [attach(vm), VolumeCommand::Detach] {
        assert_eq!(cloud.ask_volume(volume, command), Ok(()));
    }
    let disk = cloud.world().volume(volume).unwrap().disk.unwrap();
    cloud.restore_state();
    // A repeated job that fails leaves this order. The delay puts the first survey before the deletion.
    let order = Garbage {
        location: disk.location,
        snapshot_of: None,
        size_mib: VOLUME_MIB,
        epoch: Epoch(0),
        creator: None,
        is_unused: true,
        replaces: None,
        kept: None,
        salvage: None,
        agent: None,
        attempts: 0,
        retry_ms: cloud.now_ms + 5000,
        failure: None,
    };
    let ordered = Transaction::default().create(Garbage::path(cloud.zone, disk.id), &order);
    cloud.commit(&ordered);
    cloud.run_for(30);
    assert_eq!(listed(&cloud), [(FindingState::Waiting, "storage")]);
    cloud.advance_time(5000);
    for _ in 0..30 {
        cloud.run_for(1);
        assert_ne!(listed(&cloud), []);
    }
    assert_eq!(listed(&cloud), [(FindingState::Undecided, "disk")]);
}

#[test]
fn disk_that_was_given_to_the_wrong_volume_can_be_taken_back() {
    for kind in kinds() {
        let mut cloud = Cloud::noticing_restores(0);
        let vm = cloud.deploy_on_first_host(local());
        let (wrong, empty) = (cloud.create_volume(kind.clone(), Some(vm)), cloud.create_volume(kind, None));
        cloud.settle();
        assert_eq!(cloud.ask_volume(wrong, VolumeCommand::Detach), Ok(()));
        cloud.take_backup();
        for command in [attach(vm), VolumeCommand::Detach] {
            assert_eq!(cloud.ask_volume(empty, command), Ok(()));
        }
        let [own, found] = [wrong, empty].map(|id| cloud.world().volume(id).unwrap().disk.unwrap());
        cloud.restore_unnoticed_by_guests("");

        for command in [VolumeCommand::Adopt(found), VolumeCommand::Undo([own.id].into())] {
            assert_eq!(cloud.ask_volume(wrong, command), Ok(()));
            assert!([own, found].iter().all(|disk| cloud.oracle.storage.images.contains_key(disk)));
        }
        assert_eq!(cloud.world().volume(wrong).unwrap().disk, Some(own));
    }
}
