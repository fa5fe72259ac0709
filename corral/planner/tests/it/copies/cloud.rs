//! The model of a cloud with every kind of storage, and an oracle that knows what each volume must contain.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{
    Agent, BackedUpVolume, Backup, BackupId, BackupRepository, BackupRepositoryId, BackupState, Disk, DiskId,
    DiskOffering, DiskOfferingId, DownloadToken, HostId, Job, JobCommand, JobId, PoolId, Resource as _,
    Snapshot, SnapshotCommand, SnapshotId, SnapshotState, StorageNeeds, TargetState, TemplateId,
    TemplateState, Transaction, VmCommand, VmId, VmSnapshot, VmSnapshotCommand, VmSnapshotId, VolumeCommand,
    VolumeId, VolumeLocation, VolumeOrigin, VolumeSpec, World, path,
};
use corral_planner::StorageUsage;
use corral_planner::controller::{self, Replaced};
use serde_json::{Value, json};

use super::agents::{Contents, INSTALLED, ModelAgent, Name, Storage, UPLOADED, ZEROS, key_of};
use crate::ensemble::Ensemble;
use crate::simulation::{self, ACCOUNT, CEPH, Model, ZONE};

pub(super) const HOSTS: [HostId; 3] =
    [HostId::from_bytes([10; 16]), HostId::from_bytes([11; 16]), HostId::from_bytes([12; 16])];
pub(super) const STORAGE_HOSTS: [PoolId; 2] = [PoolId::from_bytes([100; 16]), PoolId::from_bytes([101; 16])];
/// A disk offering that allows any storage.
pub(super) const ANYWHERE: DiskOfferingId = DiskOfferingId::from_bytes([6; 16]);
pub(super) const REPOSITORY: BackupRepositoryId = BackupRepositoryId::from_bytes([7; 16]);
pub(super) const CAPACITY_MIB: u64 = 20_000;
pub(super) const SIZE_MIB: u64 = 1000;
pub(super) const HOUR_MS: i64 = 3_600_000;

pub(super) type Cloud = simulation::Cloud<Copies>;

impl Model for Copies {
    fn after_commit(cloud: &mut Cloud) {
        cloud.check();
    }
}

#[derive(Clone, Default)]
pub(super) struct Copies {
    pub(super) storage: Storage,
    pub(super) agents: BTreeMap<Agent, ModelAgent>,
    /// A counter for sessions, names and contents.
    serial: u64,
    /// Everything that each volume has contained, in order.
    history: BTreeMap<VolumeId, Vec<Contents>>,
    /// The unfinished volume jobs, each with the length of every volume's history when the job was created.
    pending: BTreeMap<JobId, BTreeMap<VolumeId, usize>>,
    ended: BTreeSet<JobId>,
    /// The contents of the complete snapshots, templates and downloads.
    pub(super) promised: BTreeMap<Name, Contents>,
    /// For each backup, the length of every volume's history when the backup was requested.
    requested: BTreeMap<BackupId, BTreeMap<VolumeId, usize>>,
    /// The contents of the volumes in the backups that have been ready.
    backed_up: BTreeMap<(BackupId, VolumeId), Contents>,
    /// The contents of the replaced disks that can be brought back, if they are known.
    kept: BTreeMap<DiskId, (VolumeId, Option<Contents>)>,
    /// Whether new snapshots require a freeze.
    pub(super) freezes_snapshots: bool,
}

impl Cloud {
    /// Creates a cloud with three hosts, two storage hosts and a Ceph pool. The last host cannot use Ceph.
    pub(super) fn new(seed: u64) -> Self {
        let agents = HOSTS.map(Agent::Host).into_iter().chain(STORAGE_HOSTS.map(Agent::Pool));
        let agents = agents.map(|agent| (agent, ModelAgent::default())).collect();
        let mut cloud = Self::with_zone(Copies { agents, serial: 100, ..Copies::default() }, seed, ZONE);
        for (number, id) in HOSTS.into_iter().enumerate() {
            let facts = json!({
                "cpus": 8, "memory_mib": 8000, "disk_mib": CAPACITY_MIB, "exports": "127.0.0.1:1",
                "storage": {"ceph_problem": (number == 2).then_some("install ceph-common")},
            });
            cloud.add_host(id, facts);
        }
        STORAGE_HOSTS.into_iter().for_each(|id| cloud.add_storage_host(id, CAPACITY_MIB));
        cloud.add_ceph_pool();
        let offering = json!({"name": "any", "display_text": "", "created_ms": 0});
        cloud.commit(&Transaction::default().create(DiskOffering::path(ZONE, ANYWHERE), &offering));
        cloud.settle();
        cloud
    }

    /// Like [`new`](Self::new), with a backup repository.
    pub(super) fn with_backups() -> Self {
        let mut cloud = Self::new(0);
        let spec = json!({"name": "vault", "address": "/vault", "credentials": "", "created_ms": 0});
        let status =
            json!({"restic_id": "restic", "synced_ms": cloud.now_ms, "state_saved_ms": cloud.now_ms});
        let records = Transaction::default()
            .create(BackupRepository::path(ZONE, REPOSITORY), &spec)
            .create(BackupRepository::status_path(ZONE, REPOSITORY), &status);
        cloud.commit(&records);
        cloud.settle();
        cloud
    }

    /// Requests that all local volumes of a stopped VM move to `host`.
    pub(super) fn move_together(&mut self, vm: VmId, host: HostId) -> JobId {
        let (to, vms) = (VolumeLocation::Host(host), &self.world().vms);
        let mut local = vms.status(vm).unwrap().all_disks(vm, vms.spec(vm).unwrap());
        local.retain(|it| it.disk.location.pool().is_none());
        let mut job = self.new_job(local[0].volume, &VolumeCommand::Move { to, offering: None });
        job.placements.extend(local.iter().map(|it| (it.volume, to)));
        self.store_job(Transaction::default(), &job)
    }

    /// Runs until the cloud is idle, and asserts that `job` has succeeded.
    #[track_caller]
    pub(super) fn complete(&mut self, job: JobId) {
        self.settle();
        assert_eq!(self.failure(job), None, "{:?}", self.world().jobs[&job].record);
    }

    #[track_caller]
    pub(super) fn run<C: JobCommand>(&mut self, target: C::Target, command: &C) {
        let job = self.submit(target, command);
        self.complete(job);
    }

    /// Runs a VM whose root volume is in `location`.
    pub(super) fn deploy(&mut self, location: VolumeLocation) -> VmId {
        let (id, job) = self.request_vm(location, true, json!({}));
        self.complete(job);
        id
    }

    /// Runs a VM with one volume in each of `locations`, the root volume first.
    pub(super) fn deploy_with_volumes(&mut self, locations: &[VolumeLocation]) -> VmId {
        let vm = self.deploy(locations[0]);
        for &location in &locations[1..] {
            let (_, job) = self.create_volume(VolumeOrigin::Blank, location, Some(vm));
            self.complete(job);
        }
        vm
    }

    /// Requests a VM whose spec has the fields of the object `fields`.
    pub(super) fn request_vm(
        &mut self,
        location: VolumeLocation,
        start: bool,
        fields: Value,
    ) -> (VmId, JobId) {
        self.serial += 1;
        let (id, name) = (VmId::from_bytes(self.new_id()), format!("vm-{}", self.serial));
        let mut vm = json!({
            "name": name, "display_name": "", "account": ACCOUNT, "template": TemplateId::from_bytes([3; 16]),
            "offering": ACCOUNT, "size": {"cpus": 1, "mhz": 100, "memory_mib": 100, "disk_mib": SIZE_MIB},
            "restart": true, "created_ms": 0, "storage": needs(location),
        });
        let Value::Object(fields) = fields else { panic!("{fields} is not an object") };
        vm.as_object_mut().unwrap().extend(fields);
        let records = Transaction::default().create(path::name(ZONE, ACCOUNT, &name), &id);
        let host = match location {
            VolumeLocation::Host(host) => host,
            VolumeLocation::Pool(_) => HOSTS[0],
        };
        let deploy = VmCommand::Deploy { start, host: Some(host) };
        (id, self.submit_with(records.create(path::vm(ZONE, id), &vm), id, &deploy))
    }

    pub(super) fn restore_as_new_vm(
        &mut self,
        backup: BackupId,
        location: VolumeLocation,
        start: bool,
    ) -> (VmId, JobId) {
        let uefi = self.storage.captures.manifests[&backup].vm.uefi;
        self.request_vm(
            location,
            start,
            json!({"template": TemplateId::BLANK, "restoring_from": backup, "uefi": uefi}),
        )
    }

    pub(super) fn clone_vm(&mut self, whole: VmSnapshotId, location: VolumeLocation) -> (VmId, JobId) {
        self.request_vm(location, true, json!({"cloning_from": whole}))
    }

    pub(super) fn request_backup(&mut self, vm: VmId, edit: impl FnOnce(&mut Backup)) -> (BackupId, JobId) {
        self.now_ms += 1;
        let (id, job) = (BackupId::from_bytes(self.new_id()), JobId::from_bytes(self.new_id()));
        let vm_name = self.world().vms.spec(vm).map_or("", |it| &it.name);
        let spec = json!({
            "name": "manual", "account": ACCOUNT, "vm": vm, "vm_name": vm_name, "repository": REPOSITORY,
            "created_ms": self.now_ms,
        });
        let mut backup = serde_json::from_value(spec).unwrap();
        edit(&mut backup);
        self.model.requested.insert(
            id,
            self.model.history.iter().map(|(&volume, history)| (volume, history.len())).collect(),
        );
        self.commit(&controller::backups::request_backup(ZONE, id, &backup, job, ACCOUNT, None));
        (id, job)
    }

    #[track_caller]
    pub(super) fn back_up(&mut self, vm: VmId) -> BackupId {
        let (id, job) = self.request_backup(vm, |_| {});
        self.complete(job);
        id
    }

    pub(super) fn create_volume(
        &mut self,
        origin: VolumeOrigin,
        location: VolumeLocation,
        attach_to: Option<VmId>,
    ) -> (VolumeId, JobId) {
        let id = VolumeId::from_bytes(self.new_id());
        let size_mib = if matches!(origin, VolumeOrigin::Upload(_)) { 0 } else { SIZE_MIB };
        let spec = json!({
            "name": "data", "account": ACCOUNT, "size_mib": size_mib, "origin": origin, "storage": needs(location),
            "created_ms": 0,
        });
        let created = Transaction::default().create(VolumeSpec::path(ZONE, id), &spec);
        (id, self.submit_with(created, id, &VolumeCommand::Create { attach_to }))
    }

    pub(super) fn snapshot(&mut self, volume: VolumeId) -> (SnapshotId, JobId) {
        let (id, template) =
            (SnapshotId::from_bytes(self.new_id()), self.world().volume(volume).and_then(|it| it.template));
        let spec = json!({
            "name": "manual", "account": ACCOUNT, "volume": volume, "volume_name": "", "template": template,
            "created_ms": self.now_ms, "freeze": self.freezes_snapshots,
        });
        let created = Transaction::default().create(Snapshot::path(ZONE, id), &spec);
        (id, self.submit_with(created, volume, &VolumeCommand::Snapshot(id)))
    }

    pub(super) fn snapshot_vm(&mut self, vm: VmId) -> (VmSnapshotId, JobId) {
        let id = VmSnapshotId::from_bytes(self.new_id());
        let spec = json!({
            "name": "whole", "account": ACCOUNT, "vm": vm, "created_ms": self.now_ms, "freeze": self.freezes_snapshots,
            "hardware_profile": self.world().vms.spec(vm).map(|it| it.hardware_profile),
        });
        let created = Transaction::default().create(VmSnapshot::path(ZONE, id), &spec);
        (id, self.submit_with(created, VolumeId::root_of(vm), &VolumeCommand::SnapshotVm(id)))
    }

    pub(super) fn make_template<C: JobCommand>(
        &mut self,
        target: C::Target,
        command: fn(TemplateId) -> C,
    ) -> JobId {
        let id = TemplateId::from_bytes(self.new_id());
        let template = json!({
            "name": "copy", "display_text": "", "account": ACCOUNT, "url": "", "format": "qcow2",
            "state": TemplateState::Copying, "created_ms": 0,
        });
        self.submit_with(Transaction::default().create(path::template(id), &template), target, &command(id))
    }

    pub(super) fn extract(&mut self, volume: VolumeId) -> JobId {
        self.submit(volume, &VolumeCommand::Extract { token: DownloadToken::new("secret".into()) })
    }

    /// Requests the undoing of the latest replacement whose disks are still kept.
    pub(super) fn undo(&mut self) -> Option<JobId> {
        let latest = Replaced::all(self.world()).max_by_key(|it| it.kept.replacement.at_ms)?.kept.clone();
        let disks = Replaced::all(self.world()).filter(|it| it.kept.replacement == latest.replacement);
        let command = VolumeCommand::Undo(disks.map(|it| it.id).collect());
        Some(self.submit(latest.volume, &command))
    }

    /// Returns whether a disk awaits its deletion, and is not merely kept.
    pub(super) fn has_garbage(&self) -> bool {
        self.world().garbage.values().any(|order| order.undoable().is_none())
    }

    /// Runs one step of every agent. Returns whether any agent acted.
    pub(super) fn step_agents(&mut self) -> bool {
        let (world, mut reports) = (self.ensemble.snapshot(), Transaction::default());
        for (&agent, model) in &mut self.model.agents {
            match agent {
                Agent::Host(host) => {
                    let entry = &world.hosts[&host];
                    if !model.is_cut {
                        model.host_plan.clone_from(entry.plan.as_ref().unwrap());
                    }
                    let (mut report, before) =
                        (model.step_host(host, &mut self.model.storage), entry.report.as_ref().unwrap());
                    report.session = Some(entry.session);
                    if !model.is_cut && report != before.record {
                        reports = reports.replace(path::report(ZONE, host), before, &report);
                    }
                }
                Agent::Pool(pool) => {
                    let entry = &world.pools[&pool];
                    if !model.is_cut {
                        model.pool_plan.clone_from(entry.plan.as_ref().unwrap());
                    }
                    let (mut report, before) =
                        (model.step_pool(pool, &mut self.model.storage), entry.report.as_ref().unwrap());
                    report.session = Some(entry.session);
                    if !model.is_cut && report != before.record {
                        reports = reports.replace(path::pool_report(ZONE, pool), before, &report);
                    }
                }
            }
        }
        drop(world);
        self.write();
        self.commit(&reports);
        !reports.writes.is_empty() || self.model.agents.values().any(ModelAgent::is_busy)
    }

    /// Lets every guest write to each disk that accepts its writes, whatever the cluster state says.
    fn write(&mut self) {
        for (&agent, model) in &self.model.agents {
            let Agent::Host(host) = agent else { continue };
            let writers: Vec<_> =
                model.guests.iter().filter(|(vm, _)| !self.model.storage.captures.is_held(**vm)).collect();
            for (vm, attached) in
                writers.into_iter().flat_map(|(&vm, guest)| guest.disks.iter().map(move |it| (vm, it)))
            {
                if !self.model.storage.accepts(host, attached) {
                    continue;
                }
                self.model.serial += 1;
                *self.model.storage.captures.moments.entry(vm).or_default() += 1;
                let file = self.model.storage.files.get_mut(&key_of(attached.disk)).unwrap();
                let first =
                    match self.ensemble.world().data_volumes.spec(attached.volume).map(|it| &it.origin) {
                        Some(VolumeOrigin::Backup(source)) => {
                            self.model.backed_up[&(source.backup, source.volume)]
                        }
                        _ if attached.device == 0 => INSTALLED,
                        _ => ZEROS,
                    };
                let history = self.model.history.entry(attached.volume).or_insert_with(|| vec![first]);
                assert_eq!(history.last(), Some(&file.contents), "a guest sees wrong data in {attached:?}");
                file.contents = self.model.serial;
                history.push(self.model.serial);
            }
        }
    }

    pub(super) fn step(&mut self) -> bool {
        self.control() | self.step_agents()
    }

    /// Cuts an agent off from the ensemble and ends its session. Its guests and tasks keep running.
    pub(super) fn cut(&mut self, agent: Agent) {
        if !std::mem::replace(&mut self.agents.get_mut(&agent).unwrap().is_cut, true) {
            self.end_session(agent);
        }
    }

    /// Destroys the data of a volume's disk.
    pub(super) fn lose_data(&mut self, volume: VolumeId) {
        self.history.remove(&volume);
        let disk = self.world().volume(volume).unwrap().disk.unwrap();
        self.storage.files.remove(&key_of(disk));
    }

    pub(super) fn lose_kept_disk(&mut self, disk: Disk) {
        self.kept.entry(disk.id).and_modify(|(_, contents)| *contents = None);
        self.storage.files.remove(&key_of(disk));
    }

    /// Removes a host from the cloud, together with its disks.
    pub(super) fn remove_host(&mut self, host: HostId) {
        let world = self.ensemble.snapshot();
        let local = world.volumes().filter(|it| it.location() == Some(VolumeLocation::Host(host)));
        local.for_each(|volume| self.lose_data(volume.id));
        self.cut(Agent::Host(host));
        self.agents.remove(&Agent::Host(host));
        let records = [path::facts, path::plan, path::report, path::host].map(|path| path(ZONE, host));
        self.commit(&records.into_iter().fold(Transaction::default(), Transaction::delete));
        self.settle();
    }

    /// Loses the agents that have tasks for long enough that jobs give up, and tries to start `vm` meanwhile. The
    /// agents then finish their tasks late.
    pub(super) fn lose_busy_agents(&mut self, vm: VmId) {
        let mut busy = Vec::new();
        for (&agent, model) in &mut self.agents {
            model.is_slow = !model.host_plan.storage.tasks.is_empty() || !model.pool_plan.tasks.is_empty();
            busy.extend(model.is_slow.then_some(agent));
        }
        busy.into_iter().for_each(|agent| self.cut(agent));
        self.submit(vm, &VmCommand::Start { host: None });
        for _ in 0..10 {
            self.step();
            self.now_ms += 30_000;
        }
        self.agents.values_mut().for_each(|agent| agent.is_slow = false);
        self.step_agents();
    }

    pub(super) fn heal(&mut self) {
        self.storage.captures.is_hung = false;
        for agent in self.agents.keys().copied().collect::<Vec<_>>() {
            let model = self.agents.get_mut(&agent).unwrap();
            (model.is_cut, model.fails, model.is_slow) = (false, false, false);
            self.serial += 1;
            self.open_session(agent, self.serial as i64);
        }
    }

    /// Heals all faults, and runs until nothing is due within ten minutes.
    pub(super) fn settle(&mut self) {
        self.heal();
        for _ in 0..1000 {
            if self.step() {
                continue;
            }
            let plan =
                controller::plan_without(self.world(), self.now_ms, &controller::Exclusions::default());
            match plan.wake_ms.filter(|wake_ms| wake_ms - self.now_ms < 600_000 || self.has_garbage()) {
                Some(wake_ms) => self.now_ms = wake_ms,
                None => return self.stale = self.ensemble.clone(),
            }
        }
        panic!("the cloud did not converge: {:?}", controller::plan(self.world(), self.now_ms));
    }

    /// Restores a backup of the cluster state. The oracle forgets its expectations, because the records may
    /// name disks that were replaced since.
    pub(super) fn restore(&mut self, backup: &Ensemble) {
        self.restore_state_only(backup);
        self.history.clear();
        self.kept.clear();
    }

    /// Like [`restore`](Self::restore), for a state since which no volume has got another disk.
    pub(super) fn restore_state_only(&mut self, backup: &Ensemble) {
        self.model.serial += 1;
        self.ensemble.restore(backup, self.model.serial as i64);
    }

    /// Returns what a volume must contain.
    pub(super) fn contents(&self, volume: VolumeId) -> Option<Contents> {
        self.history.get(&volume)?.last().copied()
    }

    fn stored(&self, location: VolumeLocation, name: Name) -> Contents {
        self.storage.files.get(&(location, name)).unwrap_or_else(|| panic!("{name:?} is missing")).contents
    }

    /// Records the promises of the jobs that have succeeded, and asserts that all promises hold.
    fn check(&mut self) {
        let world = self.ensemble.snapshot();
        self.check_backups(&world);
        for Replaced { id, order, kept } in Replaced::all(&world) {
            let before = (kept.volume, self.contents(kept.volume));
            let contents = self.model.kept.entry(id).or_insert(before).1;
            // A host erases a VM's original root disk together with the VM.
            let is_expunged =
                world.vms.status(id.vm_if_root()).is_some_and(|it| it.wanted == TargetState::Expunged);
            if let Some(contents) = contents.filter(|_| !is_expunged && world.volume(kept.volume).is_some()) {
                assert_eq!(self.stored(order.location, Name::Disk(id)), contents, "a kept disk has changed");
            }
        }
        for (id, job) in world.jobs.specs() {
            if self.model.ended.contains(&id) {
                continue;
            }
            let lengths =
                || self.model.history.iter().map(|(&volume, history)| (volume, history.len())).collect();
            self.model.pending.entry(id).or_insert_with(lengths);
            let Some(outcome) = &job.outcome else { continue };
            self.model.ended.insert(id);
            let lengths = self.model.pending.remove(&id).unwrap();
            if outcome.failure.is_none() {
                self.record_success(&world, id, job, &lengths);
            }
        }
        self.model.kept.retain(|id, _| world.garbage.get(id).is_some_and(|order| order.undoable().is_some()));
        for volume in world.volumes() {
            let is_expunging =
                world.vms.status(volume.id.vm_if_root()).is_some_and(|it| it.wanted == TargetState::Expunged);
            let Some((disk, contents)) = volume.disk.zip(self.contents(volume.id)).filter(|_| !is_expunging)
            else {
                continue;
            };
            assert_eq!(self.stored(disk.location, Name::Disk(disk.id)), contents, "wrong data in {volume:?}");
            assert!(
                self.model.storage.files[&key_of(disk)].size_mib >= volume.size_mib,
                "{volume:?} has shrunk"
            );
        }
        for (id, snapshot) in world.snapshots.statuses().filter(|(_, it)| it.state == SnapshotState::Ready) {
            let name = Name::Snapshot(id);
            assert_eq!(
                self.stored(snapshot.disk.location, name),
                self.model.promised[&name],
                "a snapshot changed"
            );
        }
        let hosts = world.hosts.values().filter_map(|entry| Some(&entry.plan.as_ref()?.storage.tasks));
        let pools = world.pools.values().filter_map(|entry| Some(&entry.plan.as_ref()?.tasks));
        for task in hosts.chain(pools).flat_map(BTreeMap::values) {
            if let Ok(Some((_, Name::Snapshot(id)))) = self.model.storage.source(task) {
                assert!(world.snapshots.contains_key(&id), "a snapshot was deleted under {task:?}");
            }
        }
    }

    /// Asserts that each backup that is ready restores to the data of one moment since its request.
    fn check_backups(&mut self, world: &World) {
        for (id, status) in world.backups.statuses().filter(|(_, it)| it.state == BackupState::Ready) {
            // A deletion that has failed may still have removed the manifest, which only the next sync shows.
            if status.paused_ms.is_none() && !self.model.storage.captures.manifests.contains_key(&id) {
                continue;
            }
            let mut moments = BTreeSet::new();
            for saved in &status.manifest.as_ref().unwrap().volumes {
                let image = self.model.storage.captures.restore(in_backup(id, saved.id)).unwrap();
                moments.insert(image.moment);
                let promised = self.model.backed_up.entry((id, saved.id)).or_insert_with(|| {
                    let since = self.model.requested[&id].get(&saved.id).map_or(0, |length| length - 1);
                    let history =
                        self.model.history.get(&saved.id).map_or(&[INSTALLED][..], |all| &all[since..]);
                    assert!(history.contains(&image.contents), "a backup is older than its request");
                    image.contents
                });
                assert_eq!(image.contents, *promised, "a backup changed");
            }
            assert_eq!(moments.len(), 1, "the disks were captured at different moments");
        }
        for (vm, spec) in world.vms.specs().filter(|(_, spec)| spec.template == TemplateId::BLANK) {
            let is_restored = spec.restoring_from.is_none();
            let may_run = world.vms.status(vm).is_some_and(|it| it.wanted == TargetState::Running);
            assert!(is_restored || !may_run, "a VM was started before its restore");
        }
    }

    /// Records what the volumes of a VM must contain after a restore, and asserts that it has all of the backup's.
    fn record_restore(&mut self, world: &World, vm: VmId, backup: BackupId) {
        let disks = &world.vms.status(vm).unwrap().disks;
        for saved in &world.backups.status(backup).unwrap().manifest.as_ref().unwrap().volumes {
            // The guest finds a volume by its serial number.
            let spec = world.vms.spec(vm).unwrap();
            let by_serial = disks.iter().find(|it| spec.disk_serial(it.volume) == saved.guest_serial());
            let volume = by_serial.expect("a volume was not restored, or has lost its serial number").volume;
            self.model.history.entry(volume).or_default().push(self.model.backed_up[&(backup, saved.id)]);
        }
    }

    /// Asserts that each disk of a VM has the dirty bitmap of `backup`, and no other.
    #[track_caller]
    pub(super) fn assert_bitmaps(&self, vm: VmId, backup: BackupId) {
        let vms = &self.world().vms;
        for attached in vms.status(vm).unwrap().all_disks(vm, vms.spec(vm).unwrap()) {
            let bitmaps = self.storage.captures.bitmaps.keys().filter(|(disk, ..)| *disk == attached.disk);
            assert_eq!(bitmaps.map(|&(_, id, _)| id).collect::<Vec<_>>(), [backup], "{attached:?}");
        }
    }

    fn record_success(&mut self, world: &World, id: JobId, job: &Job, lengths: &BTreeMap<VolumeId, usize>) {
        let template = |cloud: &Self, id| {
            let template = &world.templates[&id];
            assert!(matches!(template.state, TemplateState::Ready { .. }), "{template:?}");
            cloud.stored(location_of(template.host.unwrap()), Name::Template(id))
        };
        if let Some((snapshot, SnapshotCommand::MakeTemplate(id))) = job.decode() {
            assert_eq!(template(self, id), self.model.promised[&Name::Snapshot(snapshot)]);
        }
        let Some((volume, command)) = job.decode::<VolumeCommand>() else { return };
        let parts = |whole| world.vm_snapshots.status(whole).unwrap().parts.clone();
        let (taken, restored) = match command {
            VolumeCommand::Snapshot(snapshot) => ([(volume, snapshot)].into(), BTreeMap::new()),
            VolumeCommand::SnapshotVm(whole) => (parts(whole), BTreeMap::new()),
            VolumeCommand::Revert(snapshot) => (BTreeMap::new(), [(volume, snapshot)].into()),
            VolumeCommand::RevertVm(whole) => {
                let mut parts = parts(whole);
                parts.retain(|&volume, _| world.volume(volume).is_some_and(|it| it.attached.is_some()));
                (BTreeMap::new(), parts)
            }
            VolumeCommand::CloneVm(whole) => {
                (BTreeMap::new(), cloned_parts(world, volume.vm_if_root(), whole))
            }
            VolumeCommand::RestoreVm(backup) => {
                return self.record_restore(world, volume.vm_if_root(), backup);
            }
            VolumeCommand::Undo(disks) => {
                for (volume, contents) in disks.iter().map(|id| self.model.kept[id]) {
                    self.model.history.entry(volume).or_default().extend(contents);
                }
                return;
            }
            VolumeCommand::BackUpVm(id) => return assert!(self.model.backed_up.contains_key(&(id, volume))),
            VolumeCommand::Create { .. } => {
                let first = match world.data_volumes.spec(volume).unwrap().origin {
                    VolumeOrigin::Blank => ZEROS,
                    VolumeOrigin::Snapshot(snapshot) => self.model.promised[&Name::Snapshot(snapshot)],
                    VolumeOrigin::Upload(_) => UPLOADED,
                    VolumeOrigin::Backup(source) => self.model.backed_up[&(source.backup, source.volume)],
                };
                self.model.history.entry(volume).or_insert_with(|| vec![first]);
                return;
            }
            VolumeCommand::MakeTemplate(id) => {
                return assert_eq!(Some(template(self, id)), self.contents(volume));
            }
            VolumeCommand::Extract { .. } => {
                let extract = &world.extracts[&id];
                let copied = self.stored(location_of(extract.host), Name::Extract(extract.task));
                return assert_eq!(Some(copied), self.contents(volume));
            }
            VolumeCommand::Move { to, .. } => {
                for &moved in job.placements.keys().chain([&volume]) {
                    assert_eq!(world.volume(moved).unwrap().location(), Some(to));
                }
                return;
            }
            _ => return,
        };
        let moments: BTreeSet<_> =
            taken.values().map(|id| self.model.storage.snapshot_moments.get(id)).collect();
        assert!(moments.len() <= 1, "the disks were captured at different moments");
        for (volume, snapshot) in taken {
            let (allocation, name) = (world.snapshots.status(snapshot).unwrap(), Name::Snapshot(snapshot));
            assert_eq!(allocation.state, SnapshotState::Ready);
            let (contents, since) =
                (self.stored(allocation.disk.location, name), lengths.get(&volume).map_or(0, |it| it - 1));
            assert!(
                self.model.history[&volume][since..].contains(&contents),
                "a snapshot is older than its request"
            );
            self.model.promised.insert(name, contents);
        }
        for (volume, snapshot) in restored {
            self.model
                .history
                .entry(volume)
                .or_default()
                .push(self.model.promised[&Name::Snapshot(snapshot)]);
        }
    }

    /// Asserts that all jobs have ended, and that every file belongs to a record.
    pub(super) fn assert_tidy(&self) {
        let world = self.world();
        for &job in world.jobs.keys() {
            self.failure(job);
        }
        assert!(!self.has_garbage(), "{:?}", world.garbage);
        assert!(world.templates.values().all(|template| template.state != TemplateState::Copying));
        let states = world.snapshots.values().map(|entry| entry.status.as_ref().map(|it| &it.state));
        for state in
            states.chain(world.vm_snapshots.values().map(|entry| entry.status.as_ref().map(|it| &it.state)))
        {
            assert!(matches!(state, Some(SnapshotState::Ready | SnapshotState::Failed(_))), "{state:?}");
        }
        assert!(world.snapshots.statuses().all(|(_, snapshot)| snapshot.readers.is_empty()));
        for status in
            world.backups.values().map(|entry| entry.status.as_ref().expect("a backup has not ended"))
        {
            assert!(status.readers.is_empty() && status.state != BackupState::Creating, "{status:?}");
        }
        assert!(self.storage.captures.is_idle(), "a scratch directory or a hold was left");
        for &(location, name) in self.storage.files.keys() {
            let is_owned = match name {
                Name::Disk(id) => {
                    world.garbage.contains_key(&id)
                        || world
                            .volumes()
                            .filter_map(|it| it.disk)
                            .any(|disk| key_of(disk) == (location, name))
                }
                Name::Snapshot(id) => {
                    world.snapshots.status(id).is_some_and(|it| it.state == SnapshotState::Ready)
                }
                // Hosts remove an image once its template is deleted.
                Name::Template(id) => world.templates.contains_key(&id),
                Name::Extract(task) => world.extracts.values().any(|extract| extract.task == task),
            };
            assert!(is_owned, "{name:?} was left in {location:?}");
        }
        let tasks =
            self.agents.values().map(|it| it.host_plan.storage.tasks.len() + it.pool_plan.tasks.len());
        assert_eq!(tasks.sum::<usize>(), world.extracts.len(), "a task was left in a plan");
    }

    /// Deletes everything, and asserts that no file and no allocated space remains.
    pub(super) fn assert_nothing_remains_after_deletion(&mut self) {
        let world = self.ensemble.snapshot();
        for &vm in world.vms.keys() {
            self.submit(vm, &VmCommand::Destroy { expunge: true });
        }
        if let Some(&whole) = world.vm_snapshots.keys().next() {
            self.submit(whole, &VmSnapshotCommand::Delete);
        }
        self.settle();
        for &volume in world.data_volumes.keys() {
            self.run(volume, &VolumeCommand::Destroy { expunge: true });
        }
        for snapshot in self.world().snapshots.keys().copied().collect::<Vec<_>>() {
            self.submit(snapshot, &SnapshotCommand::Delete);
        }
        self.now_ms += 5 * HOUR_MS;
        self.settle();
        self.assert_tidy();
        let (world, usage) = (self.world(), StorageUsage::of(self.world()));
        assert!(world.garbage.is_empty(), "{:?}", world.garbage);
        let left = (&world.vms, &world.data_volumes, &world.snapshots);
        assert!(left.0.is_empty() && left.1.is_empty() && left.2.is_empty(), "{left:?}");
        assert!(
            world.vm_snapshots.is_empty() && world.snapshot_policies.is_empty() && world.extracts.is_empty()
        );
        let pools = STORAGE_HOSTS.into_iter().chain([CEPH]).map(VolumeLocation::Pool);
        for location in pools.chain(HOSTS.map(VolumeLocation::Host)) {
            assert!(usage.is_unused(location), "{location:?} still has allocated space");
        }
    }
}

pub(super) const fn in_backup(backup: BackupId, volume: VolumeId) -> BackedUpVolume {
    BackedUpVolume { repository: REPOSITORY, backup, volume }
}

fn needs(location: VolumeLocation) -> StorageNeeds {
    StorageNeeds { is_local: location.pool().is_none(), pool: location.pool(), ..StorageNeeds::default() }
}

/// Returns the storage of the host or storage host that a template or download names.
fn location_of(host: HostId) -> VolumeLocation {
    if HOSTS.contains(&host) {
        VolumeLocation::Host(host)
    } else {
        VolumeLocation::Pool(PoolId::from_bytes(*host.as_bytes()))
    }
}

/// Returns the part that each volume of a clone must contain. The guest finds a volume by its serial number.
fn cloned_parts(world: &World, vm: VmId, whole: VmSnapshotId) -> BTreeMap<VolumeId, SnapshotId> {
    let (spec, disks) = (world.vms.spec(vm).unwrap(), &world.vms.status(vm).unwrap().disks);
    let copy = |(&volume, &part)| {
        let found =
            disks.iter().find(|it| spec.disk_serial(it.volume) == corral_model::DiskSerial::of(volume));
        (found.expect("a volume was not cloned").volume, part)
    };
    world.vm_snapshots.status(whole).unwrap().parts.iter().map(copy).collect()
}
