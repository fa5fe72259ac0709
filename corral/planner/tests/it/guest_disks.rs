//! Tests of a host's decisions about VMs with several disks.

use corral_model::{
    Assignment, AttachedDisk, DesiredState, Destination, Disk, DiskId, Epoch, GuestDisks, HostId, HostPlan,
    HostReport, MigrationRole, PoolEntry, PoolId, PoolReport, Resources, TemplateId, Versioned, VmId,
    VolumeId, VolumeLocation, VolumeReport, VolumeState, World, WriteGrant,
};
use corral_planner::host::{Guest, HostAction, ObservedHost, reconcile, update_access};

const HOST: HostId = HostId::from_bytes([1; 16]);
const VM: VmId = VmId::from_bytes([2; 16]);
const OTHER: VmId = VmId::from_bytes([3; 16]);
const STORAGE_HOST: PoolId = PoolId::from_bytes([4; 16]);
const CEPH: PoolId = PoolId::from_bytes([5; 16]);
const EPOCH: Epoch = Epoch(7);

const fn disk(device: u8, location: VolumeLocation) -> AttachedDisk {
    let id = [*VM.as_bytes(), [10 + device; 16]][(device > 0) as usize];
    let disk = Disk { id: DiskId::from_bytes(id), location };
    AttachedDisk { volume: VolumeId::from_bytes(id), device, disk, size_mib: 1, epoch: EPOCH }
}

const ROOT: AttachedDisk = disk(0, VolumeLocation::Pool(STORAGE_HOST));
const SHARED: AttachedDisk = disk(1, VolumeLocation::Pool(STORAGE_HOST));
const ON_CEPH: AttachedDisk = disk(2, VolumeLocation::Pool(CEPH));
const LOCAL: AttachedDisk = disk(4, VolumeLocation::Host(HOST));

#[derive(Default)]
struct Case {
    plan: HostPlan,
    pool: PoolReport,
    observed: ObservedHost,
    report: HostReport,
}

impl Case {
    /// Plans a VM with `disks`, of which only the root disk has been granted.
    fn new(disks: &[AttachedDisk]) -> Self {
        let mut case = Self::default();
        let assignment = Assignment {
            epoch: EPOCH,
            wish: DesiredState::Run { abrupt: false },
            granted: Resources::default(),
            template: TemplateId::from_bytes([6; 16]),
            pool: Some(STORAGE_HOST),
            duty: None,
            restoration: None,
        };
        case.plan.guests.insert(VM, assignment);
        case.plan.storage.disks.insert(VM, disks.into());
        case.plan.storage.probes.insert(CEPH);
        case.grant(ROOT, EPOCH);
        case
    }

    fn grant(&mut self, disk: AttachedDisk, epoch: Epoch) -> &mut VolumeReport {
        let promise = WriteGrant { epoch, host: Some(HOST) };
        self.pool
            .volumes
            .insert(disk.disk.id, VolumeReport { promise, state: VolumeState::Open, beside: None });
        self.pool.volumes.get_mut(&disk.disk.id).unwrap()
    }

    fn run(&mut self, vm: VmId, disks: &[AttachedDisk]) -> &mut Guest {
        self.observed
            .attached
            .open
            .insert(vm, disks.iter().map(|&disk| (disk.device, disk.into())).collect());
        let guest = Guest { epoch: EPOCH, shutdown_elapsed_ms: None, is_stuck: false, is_arrival: false };
        self.observed.guests.entry(vm).or_insert(guest)
    }

    fn assignment(&mut self) -> &mut Assignment {
        self.plan.guests.get_mut(&VM).unwrap()
    }

    fn actions(&mut self) -> Vec<HostAction> {
        let mut world = World::default();
        let report = Some(Versioned::new(self.pool.clone(), 0));
        world.pools.insert(STORAGE_HOST, PoolEntry { report, ..PoolEntry::default() });
        update_access(&world, HOST, &self.plan, &mut self.observed);
        let decision = reconcile(&self.plan, &self.observed, &self.report);
        self.report = decision.report;
        decision.actions
    }

    fn disks(&self) -> &GuestDisks {
        &self.report.storage.disks[&VM]
    }
}

#[test]
fn vm_starts_only_when_every_disk_is_granted_and_free() {
    let mut case = Case::new(&[ROOT, SHARED, ON_CEPH, LOCAL]);
    assert_eq!(case.actions(), []);
    case.grant(SHARED, EPOCH);
    case.run(OTHER, &[LOCAL]);
    assert_eq!(case.actions(), [], "another VM has the file open");
    case.run(OTHER, &[]);
    assert_eq!(case.actions(), [HostAction::Start { vm: VM, epoch: EPOCH }]);
    case.plan.storage.probes.clear();
    assert_eq!(case.actions(), [], "a pool that is not known to be Ceph must grant its disk");
}

#[test]
fn disk_is_attached_once_granted_and_is_announced_before_it_is_opened() {
    let mut case = Case::new(&[ROOT, SHARED]);
    case.run(VM, &[ROOT]);
    case.grant(SHARED, EPOCH.next());
    assert_eq!(case.actions(), [], "a fenced disk that the VM has not opened does not stop it");
    case.grant(SHARED, EPOCH);
    assert_eq!(case.actions(), [HostAction::Attach(VM, SHARED)]);
    assert_eq!(case.disks().attaching, [SHARED.disk.id].into());

    case.run(VM, &[ROOT, SHARED]);
    case.observed.attached.attaching.insert(VM, [SHARED.disk.id].into());
    assert_eq!(case.actions(), []);
    assert_eq!(case.disks().open, [(ROOT.disk.id, EPOCH)].into());
    case.observed.attached.attaching.clear();
    assert_eq!(case.actions(), []);
    let open = [(ROOT.disk.id, EPOCH), (SHARED.disk.id, EPOCH)].into();
    assert_eq!(
        *case.disks(),
        GuestDisks { epoch: EPOCH, open, root: Some(ROOT.disk), ..GuestDisks::default() }
    );
}

#[test]
fn paused_vm_resumes_only_with_all_its_disks_and_is_powered_off_if_one_is_fenced() {
    let mut case = Case::new(&[ROOT, SHARED]);
    case.run(VM, &[ROOT, SHARED]).is_stuck = true;
    assert_eq!(case.actions(), []);
    case.grant(SHARED, EPOCH);
    assert_eq!(case.actions(), [HostAction::Resume(VM)]);
    case.grant(SHARED, EPOCH.next());
    assert_eq!(case.actions(), [HostAction::PowerOff(VM)]);
}

#[test]
fn disk_that_left_the_plan_is_detached_and_stays_reported_until_it_is_gone() {
    let mut case = Case::new(&[ROOT]);
    case.plan.storage.disks.clear();
    case.run(VM, &[ROOT, LOCAL]);
    case.observed.attached.failures.insert(VM, [(LOCAL.disk.id, "still in use".into())].into());
    assert_eq!(case.actions(), [HostAction::Detach(VM, LOCAL.disk.id)]);
    assert!(case.disks().open.contains_key(&LOCAL.disk.id) && case.disks().failures.len() == 1);

    case.plan.storage.disks.insert(VM, vec![ROOT, ON_CEPH]);
    assert_eq!(case.actions(), [HostAction::Attach(VM, ON_CEPH)], "a failed change holds up no other");
    case.assignment().wish = DesiredState::ShutDown;
    assert_eq!(case.actions(), [HostAction::ShutDown(VM)]);
}

#[test]
fn vm_with_only_its_original_root_disk_adds_nothing_to_the_report() {
    let mut case = Case::new(&[]);
    case.plan.storage = Default::default();
    case.run(VM, &[ROOT]);
    assert_eq!(case.actions(), []);
    assert!(case.report.storage.is_empty(), "earlier versions must be able to read the report");
}

#[test]
fn disks_of_a_moving_volume_and_of_a_stray_vm_are_left_alone() {
    let moved = AttachedDisk { disk: ON_CEPH.disk, ..LOCAL };
    let mut case = Case::new(&[ROOT, moved]);
    case.run(VM, &[ROOT, LOCAL]);
    assert_eq!(case.actions(), []);
    case.plan = HostPlan::default();
    assert_eq!(case.actions(), []);
    assert_eq!(case.disks().open.len(), 2);
}

#[test]
fn migration_needs_every_shared_disk_on_standby_and_then_open() {
    let mut case = Case::new(&[ROOT, SHARED, ON_CEPH]);
    case.assignment().duty = Some(MigrationRole::Receive);
    let beside = Some(Destination { host: HOST, epoch: EPOCH }.grant());
    case.grant(ROOT, Epoch(6)).beside = beside;
    case.grant(SHARED, Epoch(6));
    assert_eq!(case.actions(), []);
    case.grant(SHARED, Epoch(6)).beside = beside;
    assert_eq!(case.actions(), [HostAction::Receive { vm: VM, epoch: EPOCH }]);

    case.run(VM, &[ROOT, SHARED, ON_CEPH]).is_arrival = true;
    case.assignment().duty = Some(MigrationRole::TakeOver);
    case.grant(ROOT, EPOCH);
    assert_eq!(case.actions(), [], "the source can still write to the data disk");
    case.grant(SHARED, EPOCH);
    assert_eq!(case.actions(), [HostAction::Resume(VM)]);
}
