//! Live moves: a running VM's volumes change their storage, and the VM migrates with its local disks. At every
//! step, the disk that the cluster state names must hold every write that the guest has seen complete.

mod backups;
mod cloud;
mod host;
mod maintenance;
mod paths;
mod storage;

use corral_model::{
    Agent, DiskOffering, DiskOfferingId, JobId, MirrorPhase, MoveStage, Resource as _, Transaction,
    VmCommand, VmState, VolumeId, VolumeLocation, VolumeSpec,
};
use corral_planner::{StorageUsage, controller};
use serde_json::json;

use self::cloud::{Cloud, DATA, HOSTS, ROOT, STORAGE_HOSTS, VM, locations};
use self::host::Rules;
use crate::simulation::{CEPH, ZONE};

const LOCAL: VolumeLocation = VolumeLocation::Host(HOSTS[0]);
const OTHER_HOST: VolumeLocation = VolumeLocation::Host(HOSTS[1]);
const EXPORTED: VolumeLocation = VolumeLocation::Pool(STORAGE_HOSTS[0]);
const ON_CEPH: VolumeLocation = VolumeLocation::Pool(CEPH);

#[derive(Clone, Copy, Debug)]
enum Fault {
    AgentIsKilled(usize),
    GuestCrashes,
    HostIsCutOff(usize),
    HostLosesPower(usize),
    StorageDaemonCrashes,
    StorageHostIsCutOff,
    TargetIsFull,
    ForcedStop,
}

const FAULTS: [Fault; 11] = [
    Fault::AgentIsKilled(0),
    Fault::AgentIsKilled(1),
    Fault::GuestCrashes,
    Fault::HostIsCutOff(0),
    Fault::HostIsCutOff(1),
    Fault::HostLosesPower(0),
    Fault::HostLosesPower(1),
    Fault::StorageDaemonCrashes,
    Fault::StorageHostIsCutOff,
    Fault::TargetIsFull,
    Fault::ForcedStop,
];

impl Cloud {
    fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::AgentIsKilled(host) => self.hosts.get_mut(&HOSTS[host]).unwrap().restart_agent(),
            Fault::GuestCrashes => self.host().guest = None,
            Fault::HostIsCutOff(host) => self.cut(Agent::Host(HOSTS[host])),
            Fault::HostLosesPower(host) => {
                self.hosts.get_mut(&HOSTS[host]).unwrap().guest = None;
                self.inject(Fault::AgentIsKilled(host));
                self.inject(Fault::HostIsCutOff(host));
            }
            Fault::StorageDaemonCrashes => self.crash_storage_daemon(STORAGE_HOSTS[0]),
            Fault::StorageHostIsCutOff => self.cut(Agent::Pool(STORAGE_HOSTS[0])),
            Fault::TargetIsFull => {
                let mirrors = self.allocation().active_move().map_or_default(|it| it.mirrors.clone());
                self.storage.full.extend(mirrors.iter().map(|mirror| mirror.to.disk));
            }
            Fault::ForcedStop => _ = self.submit(VM, &VmCommand::Stop { forced: true }),
        }
    }

    /// Returns a cloud whose VM runs on the first host, with both volumes in `location`.
    fn with_volumes_in(location: VolumeLocation) -> Self {
        let mut cloud = Self::new();
        cloud.begin_move(ROOT, location);
        cloud.begin_move(DATA, location);
        cloud.settle();
        cloud
    }

    fn location(&self, volume: VolumeId) -> VolumeLocation {
        self.disk(volume).unwrap().location
    }

    fn has_ended(&self, job: JobId) -> bool {
        self.world().jobs[&job].outcome.is_some()
    }

    fn step_until(&mut self, is_reached: impl Fn(&mut Self) -> bool) {
        for _ in 0..100 {
            if is_reached(self) {
                return;
            }
            self.step();
        }
        panic!("the state was not reached: {}", self.describe());
    }

    fn random_step(&mut self) {
        let (host, pool) = (HOSTS[self.rng.usize(..2)], STORAGE_HOSTS[self.rng.usize(..2)]);
        let volume = [ROOT, DATA][self.rng.usize(..2)];
        let location = self.rng.choice(locations().collect::<Vec<_>>()).unwrap();
        let is_idle = self.world().jobs.values().all(|job| job.outcome.is_some());
        match self.rng.u8(0..100) {
            0..10 if is_idle && VmState::of(self.world(), VM) == VmState::Stopped => {
                self.submit(VM, &VmCommand::Start { host: None });
            }
            0..6 if is_idle => _ = self.begin_move(volume, location),
            6..8 if is_idle => _ = self.begin_migration(&[]),
            8..10 if is_idle => _ = self.begin_migration(&[(volume, location)]),
            10 => {
                let fault = self.rng.choice(FAULTS).unwrap();
                self.inject(fault);
            }
            11..14 => self.heal(),
            14..22 => self.control_with_stale_cache(),
            22..36 => _ = self.control(),
            36..50 => self.step_pool(pool),
            50..76 => {
                let is_current = self.rng.u8(0..4) > 0;
                self.step_host(host, is_current);
            }
            76..94 => {
                let is_saved = self.rng.u8(0..20) > 0;
                self.step_hypervisor(host, is_saved);
            }
            _ => self.write(),
        }
    }
}

/// Injects each fault after each step of `job`. Returns the first case that loses an acknowledged write.
fn break_at_each_step(mut cloud: Cloud, job: JobId, faults: &[Fault]) -> Option<String> {
    for step in 0.. {
        for &fault in faults {
            let mut broken = cloud.clone();
            broken.inject(fault);
            for _ in 0..12 {
                broken.step();
                if broken.damaged_volume().is_some() {
                    return Some(format!("{fault:?} after step {step}"));
                }
            }
            broken.settle();
        }
        if cloud.has_ended(job) {
            break;
        }
        assert!(step < 100, "the job does not end: {}", cloud.describe());
        cloud.step();
    }
    assert_eq!(cloud.failure(job), None);
    None
}

#[test]
fn volumes_move_between_all_kinds_of_storage_without_a_restart() {
    let mut cloud = Cloud::new();
    let epoch = cloud.allocation().epoch;
    for to in [EXPORTED, VolumeLocation::Pool(STORAGE_HOSTS[1]), ON_CEPH, EXPORTED, LOCAL, ON_CEPH, LOCAL] {
        for volume in [ROOT, DATA] {
            let job = cloud.begin_move(volume, to);
            cloud.settle();
            assert_eq!((cloud.failure(job), cloud.location(volume)), (None, to));
        }
    }
    assert_eq!(cloud.host().guest.as_ref().unwrap().epoch, epoch);
}

// Test tags: slow
#[test]
fn move_to_a_storage_host_survives_each_fault_at_each_step() {
    let mut cloud = Cloud::new();
    let job = cloud.begin_move(ROOT, EXPORTED);
    assert_eq!(break_at_each_step(cloud, job, &FAULTS), None);
}

// Test tags: slow
#[test]
fn move_from_a_storage_host_to_ceph_survives_each_fault_at_each_step() {
    let mut cloud = Cloud::with_volumes_in(EXPORTED);
    let job = cloud.begin_move(DATA, ON_CEPH);
    assert_eq!(break_at_each_step(cloud, job, &FAULTS), None);
}

// Test tags: slow
#[test]
fn move_from_ceph_to_local_storage_survives_each_fault_at_each_step() {
    let mut cloud = Cloud::with_volumes_in(ON_CEPH);
    let job = cloud.begin_move(ROOT, LOCAL);
    assert_eq!(break_at_each_step(cloud, job, &FAULTS), None);
}

// Test tags: slow
#[test]
fn migration_with_local_disks_survives_each_fault_at_each_step() {
    let mut cloud = Cloud::new();
    let job = cloud.begin_migration(&[]);
    assert_eq!(break_at_each_step(cloud, job, &FAULTS), None);
}

#[test]
fn no_acknowledged_write_is_lost_under_random_faults() {
    let (runs, initial, mut moves) = (zabra_testkit::rounds(4), Cloud::new(), 0);
    for seed in 0..runs as u64 {
        let mut cloud = initial.clone();
        cloud.rng.seed(seed);
        for _ in 0..1500 {
            let before = [ROOT, DATA].map(|volume| cloud.disk(volume));
            cloud.random_step();
            assert_eq!(cloud.damaged_volume(), None, "seed {seed}: {}", cloud.describe());
            moves += usize::from(before != [ROOT, DATA].map(|volume| cloud.disk(volume)));
        }
        println!("seed {seed} settles");
        cloud.settle();
    }
    assert!(moves >= runs, "only {moves} moves completed");
}

#[test]
fn simulation_detects_lost_writes_if_a_safety_rule_is_disabled() {
    // The controller is away, so the cluster state still names the old disk while the guest writes to the new one.
    let mut cloud = Cloud::new();
    cloud.begin_move(ROOT, EXPORTED);
    cloud.step_until(|cloud| cloud.host().saved.as_ref().is_some_and(|it| it.phase == MirrorPhase::Ready));
    let loses_writes = |rules, fault: Option<Fault>, has_controller: bool| {
        let mut cloud = cloud.clone();
        cloud.rules = rules;
        cloud.step_host(HOSTS[0], true);
        cloud.step_host(HOSTS[0], true);
        fault.into_iter().for_each(|fault| cloud.inject(fault));
        (0..12).any(|_| {
            cloud.step_hypervisor(HOSTS[0], true);
            cloud.step_host(HOSTS[0], true);
            cloud.write();
            if has_controller {
                cloud.control();
            }
            cloud.damaged_volume().is_some()
        })
    };
    assert!(!loses_writes(Rules::ALL, None, false));
    assert!(loses_writes(Rules { pauses: false, ..Rules::ALL }, None, false));
    assert!(!loses_writes(Rules::ALL, Some(Fault::StorageDaemonCrashes), true));
    assert!(loses_writes(Rules { flushes: false, ..Rules::ALL }, Some(Fault::StorageDaemonCrashes), true));

    let mut cloud = Cloud::new();
    cloud.rules.mirrors = false;
    cloud.begin_migration(&[]);
    cloud.step_until(|cloud| cloud.damaged_volume().is_some());
}

#[test]
fn migration_moves_the_volumes_that_the_user_has_placed() {
    let mut cloud = Cloud::new();
    cloud.begin_move(DATA, EXPORTED);
    cloud.settle();
    let job = cloud.begin_migration(&[(ROOT, ON_CEPH), (DATA, OTHER_HOST)]);
    cloud.settle();
    assert_eq!((cloud.failure(job), cloud.allocation().host), (None, Some(HOSTS[1])));
    assert_eq!([ROOT, DATA].map(|volume| cloud.location(volume)), [ON_CEPH, OTHER_HOST]);

    let job = cloud.begin_migration(&[]);
    cloud.settle();
    assert_eq!((cloud.failure(job), cloud.allocation().has_migrated()), (None, true));
    assert_eq!([ROOT, DATA].map(|volume| cloud.location(volume)), [ON_CEPH, LOCAL]);
}

#[test]
fn vm_restarts_if_a_storage_host_loses_an_export_with_a_write_cache() {
    for volume in [ROOT, DATA] {
        let mut cloud = Cloud::with_volumes_in(EXPORTED);
        let (epoch, disk) = (cloud.allocation().epoch, cloud.disk(volume).unwrap());
        cloud.crash_storage_daemon(STORAGE_HOSTS[0]);
        cloud.settle();
        assert_eq!(cloud.host().guest.as_ref().unwrap().epoch, epoch);

        cloud.storage.storage_hosts.get_mut(&STORAGE_HOSTS[0]).unwrap().write_back.insert(disk.id);
        cloud.crash_storage_daemon(STORAGE_HOSTS[0]);
        cloud.settle();
        assert!(cloud.host().guest.as_ref().unwrap().epoch > epoch);
    }
}

#[test]
fn only_volumes_of_an_offering_created_for_write_back_may_have_a_cache() {
    for (allows_write_back, mode, expected) in
        [(true, "writeback", true), (false, "writeback", false), (true, "none", false)]
    {
        let mut cloud = Cloud::new();
        let id = DiskOfferingId::from_bytes([8; 16]);
        let offering = json!({
            "name": "fast", "display_text": "", "created_ms": 0, "allows_write_back": allows_write_back,
            "notes": { "settings": { "cacheMode": mode } },
        });
        let stored = cloud.world().data_volumes.spec(DATA).unwrap().clone();
        let spec = VolumeSpec { offering: Some(id), ..stored.record.clone() };
        let created = Transaction::default().create(DiskOffering::path(ZONE, id), &offering);
        cloud.commit(&created.set(VolumeSpec::path(ZONE, DATA), &stored, &spec));
        let has_cache = |cloud: &Cloud, volume| {
            let plan = cloud.world().pools[&STORAGE_HOSTS[0]].plan.as_ref().unwrap();
            let plan = plan.volumes[&cloud.disk(volume).unwrap().id];
            plan.allows_cache(plan.promise)
        };
        for volume in [ROOT, DATA] {
            cloud.begin_move(volume, EXPORTED);
            cloud.settle();
        }
        for command in [
            VmCommand::Migrate { host: None },
            VmCommand::Stop { forced: true },
            VmCommand::Start { host: None },
        ] {
            assert_eq!([ROOT, DATA].map(|volume| has_cache(&cloud, volume)), [false, expected]);
            let job = cloud.submit(VM, &command);
            cloud.settle();
            assert_eq!(cloud.failure(job), None);
        }
        assert_eq!(has_cache(&cloud, DATA), expected);
    }
}

#[test]
fn impossible_moves_are_refused_with_the_reason() {
    let mut cloud = Cloud::new();
    let jobs = [
        (cloud.begin_move(ROOT, OTHER_HOST), "its local volumes must be on host h0"),
        (cloud.begin_migration(&[(DATA, LOCAL)]), "already runs on that host"),
        (cloud.begin_migration(&[(ROOT, LOCAL), (DATA, OTHER_HOST)]), "only on the VM's destination host"),
        (cloud.begin_migration(&[(VolumeId::from_bytes([9; 16]), EXPORTED)]), "is not attached to the VM"),
        (cloud.submit(VM, &VmCommand::Migrate { host: None }), "migrate the VM and its disks"),
    ];
    cloud.settle();
    for (job, expected) in jobs {
        let failure = cloud.failure(job).unwrap().text;
        assert!(failure.contains(expected), "{failure}");
    }
    let usage = StorageUsage::of(cloud.world());
    assert_eq!(controller::destinations_with_volumes(cloud.world(), &usage, VM), [HOSTS[1]].into());
}

#[test]
fn forced_stop_and_expunge_do_not_wait_for_a_copy() {
    for (migrates, command) in [false, true]
        .into_iter()
        .flat_map(|it| [(it, VmCommand::Stop { forced: true }), (it, VmCommand::Destroy { expunge: true })])
    {
        let mut cloud = Cloud::new();
        let job = if migrates { cloud.begin_migration(&[]) } else { cloud.begin_move(DATA, EXPORTED) };
        cloud.step_until(|cloud| {
            cloud.allocation().active_move().is_some_and(|it| it.stage == MoveStage::Copying)
        });
        assert!(controller::progress(cloud.world(), job) < 100);
        let stop = cloud.submit(VM, &command);
        // The hypervisor makes no progress with the copy.
        for _ in 0..10 {
            cloud.control();
            HOSTS.into_iter().for_each(|host| cloud.step_host(host, true));
        }
        assert_eq!(cloud.failure(stop), None);
        assert!(cloud.failure(job).unwrap().text.contains("abandoned"), "{:?}", cloud.failure(job));
        cloud.settle();
        assert_eq!(cloud.location(DATA), LOCAL);
    }
}

#[test]
fn backup_from_the_middle_of_a_copy_does_not_discard_the_new_disk() {
    let commands = [None, Some(VmCommand::Stop { forced: true }), Some(VmCommand::Reboot { forced: true })];
    for (target, command) in
        [None, Some(EXPORTED), Some(ON_CEPH)].into_iter().flat_map(|it| commands.map(|command| (it, command)))
    {
        println!("{target:?} {command:?}");
        let mut cloud = Cloud::new();
        match target {
            Some(target) => cloud.begin_move(DATA, target),
            None => cloud.begin_migration(&[]),
        };
        cloud.step_until(|cloud| {
            cloud.allocation().active_move().is_some_and(|it| it.stage == MoveStage::Copying)
        });
        let backup = cloud.ensemble.clone();
        cloud.settle();
        if let Some(command) = command {
            cloud.submit(VM, &command);
        }
        cloud.settle();
        let disk = cloud.disk(DATA);
        cloud.restore(&backup);
        cloud.settle();
        assert_eq!(cloud.disk(DATA), disk);
    }
}

#[test]
#[ignore = "restores about 100 backups"]
fn backup_from_any_step_of_a_move_does_not_delete_the_only_copy() {
    let mut losses = Vec::new();
    for (volume, from, to) in [
        (DATA, LOCAL, EXPORTED),
        (DATA, EXPORTED, ON_CEPH),
        (DATA, LOCAL, OTHER_HOST),
        (ROOT, ON_CEPH, LOCAL),
        (ROOT, EXPORTED, ON_CEPH),
    ] {
        let (mut cloud, mut backups) = (Cloud::with_volumes_in(from), Vec::new());
        let job = if to == OTHER_HOST { cloud.begin_migration(&[]) } else { cloud.begin_move(volume, to) };
        while !cloud.has_ended(job) {
            backups.push(cloud.ensemble.clone());
            cloud.step();
        }
        cloud.settle();
        for command in [VmCommand::Reboot { forced: true }, VmCommand::Stop { forced: true }] {
            cloud.submit(VM, &command);
            cloud.settle();
            let writes = &cloud.storage.disks[&cloud.disk(volume).unwrap()];
            for (step, backup) in backups.iter().enumerate() {
                let mut restored = cloud.clone();
                restored.restore(backup);
                restored.run_until_idle();
                if !restored.storage.disks.values().any(|disk| disk.is_superset(writes)) {
                    losses.push(format!(
                        "{from:?} to {to:?}, step {step}, {command:?}: {}",
                        restored.describe()
                    ));
                }
            }
        }
    }
    assert!(losses.is_empty(), "{}", losses.join("\n\n"));
}
