//! The model of a cloud with one VM, which writes to a root volume and a data volume.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use corral_model::{
    Agent, Disk, HostId, HostReport, JobId, PoolId, PoolReport, Resource as _, TaskReports, Transaction,
    VmAllocation, VmCommand, VmId, VolumeCommand, VolumeId, VolumeLocation, VolumeSpec, path,
};
use corral_planner::StorageUsage;
use corral_planner::replacements::guard_pool;
use serde_json::json;

use super::host::{ModelHost, Rules, Transfer};
use super::storage::{Storage, Writes};
use crate::ensemble::Ensemble;
use crate::simulation::{self, ACCOUNT, CEPH, Model, ZONE};

pub(super) const VM: VmId = VmId::from_bytes([50; 16]);
pub(super) const ROOT: VolumeId = VolumeId::root_of(VM);
pub(super) const DATA: VolumeId = VolumeId::from_bytes([51; 16]);
pub(super) const HOSTS: [HostId; 2] = [HostId::from_bytes([10; 16]), HostId::from_bytes([11; 16])];
pub(super) const STORAGE_HOSTS: [PoolId; 2] = [PoolId::from_bytes([100; 16]), PoolId::from_bytes([101; 16])];
pub(super) const SIZE_MIB: u64 = 1000;

pub(super) type Cloud = simulation::Cloud<Moves>;

impl Model for Moves {
    const UPDATED_FIFTHS: RangeInclusive<u8> = 4..=4;
}

#[derive(Clone)]
pub(super) struct Moves {
    pub(super) rules: Rules,
    pub(super) storage: Storage,
    pub(super) hosts: BTreeMap<HostId, ModelHost>,
    /// The agents that are cut off from the ensemble.
    cut: BTreeSet<Agent>,
    pool_tasks: BTreeMap<PoolId, TaskReports>,
    acknowledged: BTreeMap<VolumeId, Writes>,
}

impl Cloud {
    /// Creates a cloud whose VM runs on the first host, with both volumes on that host's local storage.
    pub(super) fn new() -> Self {
        let model = Moves {
            rules: Rules::ALL,
            storage: Storage::default(),
            hosts: HOSTS.into_iter().map(|id| (id, ModelHost::default())).collect(),
            cut: BTreeSet::new(),
            pool_tasks: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        };
        // No test reseeds the cloud with this seed, which would repeat the ids of the first jobs.
        let mut cloud = Self::with_zone(model, u64::MAX, ZONE);
        cloud.exclusions.ensemble_epoch = Some(1);
        let facts = json!({
            "cpus": 8, "memory_mib": 8000, "disk_mib": 10 * SIZE_MIB, "exports": "127.0.0.1:1",
            "storage": {},
        });
        HOSTS.into_iter().for_each(|id| cloud.add_host(id, facts.clone()));
        STORAGE_HOSTS.into_iter().for_each(|id| cloud.add_storage_host(id, 10 * SIZE_MIB));
        cloud.add_ceph_pool();
        let vm = json!({
            "name": "vm", "display_name": "", "account": ACCOUNT, "template": VM, "offering": VM, "restart": true,
            "size": {"cpus": 1, "mhz": 500, "memory_mib": 500, "disk_mib": SIZE_MIB}, "created_ms": 0,
        });
        let volume = json!({"name": "data", "account": ACCOUNT, "size_mib": SIZE_MIB, "origin": "blank", "created_ms": 0});
        let records = Transaction::default()
            .create(path::name(ZONE, ACCOUNT, "vm"), &VM)
            .create(path::vm(ZONE, VM), &vm)
            .create(VolumeSpec::path(ZONE, DATA), &volume);
        cloud.commit(&records);
        cloud.heal();
        cloud.submit(VM, &VmCommand::Deploy { start: true, host: Some(HOSTS[0]) });
        cloud.settle();
        cloud.submit(DATA, &VolumeCommand::Create { attach_to: Some(VM) });
        cloud.settle();
        for volume in [ROOT, DATA] {
            cloud.begin_move(volume, VolumeLocation::Host(HOSTS[0]));
            cloud.settle();
        }
        cloud
    }

    pub(super) fn allocation(&self) -> &VmAllocation {
        self.world().vms.status(VM).unwrap()
    }

    pub(super) fn host(&mut self) -> &mut ModelHost {
        let id = self.allocation().host.unwrap();
        self.hosts.get_mut(&id).unwrap()
    }

    /// Returns the disk that the cluster state names for a volume.
    pub(super) fn disk(&self, volume: VolumeId) -> Option<Disk> {
        self.world().volume(volume)?.disk
    }

    pub(super) fn begin_move(&mut self, volume: VolumeId, to: VolumeLocation) -> JobId {
        self.submit(volume, &VolumeCommand::Move { to, offering: None })
    }

    pub(super) fn begin_migration(&mut self, placements: &[(VolumeId, VolumeLocation)]) -> JobId {
        let mut job = self.new_job(VM, &VmCommand::MigrateWithVolumes { host: None });
        job.placements.extend(placements.iter().copied());
        self.store_job(Transaction::default(), &job)
    }

    /// Cuts an agent off from the ensemble, and ends its session.
    pub(super) fn cut(&mut self, agent: Agent) {
        self.cut.insert(agent);
        self.end_session(agent);
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
        self.storage.full.clear();
        for agent in HOSTS.map(Agent::Host).into_iter().chain(STORAGE_HOSTS.map(Agent::Pool)) {
            self.now_ms += 1;
            self.open_session(agent, self.now_ms);
        }
    }

    /// Replaces the cluster state with a backup. Every agent gets a new session.
    pub(super) fn restore(&mut self, backup: &Ensemble) {
        self.now_ms += 1;
        self.ensemble.restore(backup, self.now_ms);
        self.heal();
    }

    pub(super) fn crash_storage_daemon(&mut self, pool: PoolId) {
        self.model.storage.storage_hosts.get_mut(&pool).unwrap().open.clear();
        self.model
            .hosts
            .values_mut()
            .for_each(|host| host.lose_cache(VolumeLocation::Pool(pool), &mut self.model.storage));
    }

    /// Runs one step of a host's agent. Unless `is_current`, its cache lacks the latest changes.
    pub(super) fn step_host(&mut self, id: HostId, is_current: bool) {
        let (is_cut, host) =
            (self.model.cut.contains(&Agent::Host(id)), self.model.hosts.get_mut(&id).unwrap());
        let entry = &self.ensemble.world().hosts[&id];
        if !is_cut && (is_current || entry.is_quiet()) {
            host.view = self.ensemble.snapshot();
        }
        let last = entry.report.clone().unwrap();
        let report = HostReport {
            session: Some(entry.session),
            ..host.step(id, &last, is_cut, &mut self.model.storage)
        };
        if !is_cut && report != last.record {
            self.commit(&Transaction::default().set(path::report(ZONE, id), &last, &report));
        }
    }

    pub(super) fn step_pool(&mut self, id: PoolId) {
        if self.model.cut.contains(&Agent::Pool(id)) {
            return;
        }
        let (entry, tasks) =
            (self.ensemble.world().pools[&id].clone(), self.model.pool_tasks.entry(id).or_default());
        let (mut plan, last) = (entry.plan.unwrap().record, entry.report.unwrap());
        plan.replacements.apply(self.model.storage.replacements(id));
        guard_pool(&mut plan, self.model.storage.replacements(id));
        self.model.storage.run(&plan.tasks, tasks);
        let report = PoolReport {
            session: Some(entry.session),
            tasks: tasks.clone(),
            replacements: self.model.storage.replacements(id).clone(),
            ..self.model.storage.admit(id, &plan)
        };
        if report != last.record {
            self.commit(&Transaction::default().set(path::pool_report(ZONE, id), &last, &report));
        }
    }

    /// Advances the mirror or the outgoing migration of a host.
    pub(super) fn step_hypervisor(&mut self, id: HostId, is_saved: bool) {
        let mut host = self.model.hosts.remove(&id).unwrap();
        host.work(id, &mut self.model.storage, self.model.rules, is_saved);
        if host.transfer.as_ref().is_some_and(|(_, side)| !matches!(side, Transfer::Receiving(_))) {
            host.send(
                self.model.hosts.values_mut().next().unwrap(),
                &mut self.model.storage,
                self.model.rules,
            );
        }
        self.model.hosts.insert(id, host);
    }

    pub(super) fn write(&mut self) {
        for (&id, host) in &mut self.model.hosts {
            self.now_ms += 1;
            host.write(id, self.now_ms.unsigned_abs(), &mut self.model.storage, &mut self.model.acknowledged);
        }
    }

    /// Lets every part of the cloud take one step. Returns whether the controller has work left.
    pub(super) fn step(&mut self) -> bool {
        let plan = self.commit_plan();
        STORAGE_HOSTS.into_iter().for_each(|id| self.step_pool(id));
        for id in HOSTS {
            self.step_host(id, true);
            self.step_hypervisor(id, true);
        }
        self.write();
        !plan.transactions.is_empty() || plan.wake_ms.is_some()
    }

    /// Returns a volume whose recorded disk lacks an acknowledged write.
    pub(super) fn damaged_volume(&self) -> Option<VolumeId> {
        let is_intact = |volume, writes: &Writes| {
            let disk = self.disk(volume).and_then(|disk| self.storage.disks.get(&disk));
            self.world().volume(volume).is_none() || disk.is_some_and(|disk| disk.is_superset(writes))
        };
        self.acknowledged
            .iter()
            .find(|&(&volume, writes)| !is_intact(volume, writes))
            .map(|(&volume, _)| volume)
    }

    /// Heals all faults, and runs until the cloud is idle. Returns `false` if it is still busy after 500 steps.
    pub(super) fn run_until_idle(&mut self) -> bool {
        self.heal();
        let mut idle = 0;
        for _ in 0..500 {
            idle = if self.step() { 0 } else { idle + 1 };
            self.now_ms += 1000;
            if idle == 12 {
                break;
            }
        }
        idle == 12
    }

    /// Heals all faults, runs until the cloud is idle, and checks that nothing is lost or left over.
    pub(super) fn settle(&mut self) {
        let is_idle = self.run_until_idle();
        let (world, state) = (self.world(), || self.describe());
        assert!(
            is_idle && world.jobs.values().all(|job| job.outcome.is_some()),
            "the cloud is stuck: {}",
            state()
        );
        assert_eq!(self.damaged_volume(), None, "{}", state());
        let recorded: BTreeSet<_> = [ROOT, DATA].into_iter().filter_map(|volume| self.disk(volume)).collect();
        assert_eq!(self.storage.disks.keys().copied().collect::<BTreeSet<_>>(), recorded, "{}", state());
        let usage = StorageUsage::of(world);
        let allocated_mib: u64 = locations().map(|location| usage.allocated_mib(location)).sum();
        assert_eq!(allocated_mib, recorded.len() as u64 * SIZE_MIB, "{}", state());
        assert!(self.storage.replacements.values().all(BTreeMap::is_empty), "{}", state());
        for (id, host) in &self.hosts {
            assert!(host.replacements.is_empty(), "{}", state());
            assert!(
                host.guest.as_ref().is_none_or(|it| it.pause.is_none() && it.copy.is_none()),
                "{}",
                state()
            );
            assert!(world.hosts[id].plan.as_ref().unwrap().storage.mirrors.is_empty(), "{}", state());
        }
    }

    pub(super) fn describe(&self) -> String {
        let world = self.world();
        let jobs: Vec<_> = world.jobs.values().filter(|job| job.outcome.is_none()).collect();
        let hosts: Vec<_> =
            self.hosts.values().map(|host| (&host.guest, &host.saved, &host.transfer)).collect();
        format!(
            "\n{:?}\n\n{jobs:?}\n\n{hosts:?}\n\n{:?}\n\n{:?}\n\n{:?}",
            world.vms.status(VM),
            world.hosts.values().map(|host| (&host.plan, &host.report)).collect::<Vec<_>>(),
            world.pools.values().map(|pool| (&pool.plan, &pool.report)).collect::<Vec<_>>(),
            world.garbage,
        )
    }
}

pub(super) fn locations() -> impl Iterator<Item = VolumeLocation> {
    let pools = STORAGE_HOSTS.into_iter().chain([CEPH]);
    HOSTS.map(VolumeLocation::Host).into_iter().chain(pools.map(VolumeLocation::Pool))
}
