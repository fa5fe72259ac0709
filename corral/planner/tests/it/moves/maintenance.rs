//! The drain and the return of a host whose VM has local disks.

use corral_model::{
    Agent, DiskId, Garbage, HostReport, LowDisk, MoveStage, Resource as _, Transaction, VmCommand,
    VolumeLocation, path,
};
use serde_json::json;

use super::cloud::{Cloud, DATA, HOSTS, ROOT, VM};
use super::{FAULTS, LOCAL, OTHER_HOST, break_at_each_step};
use crate::simulation::ZONE;

const KEPT: DiskId = DiskId::from_bytes([77; 16]);

impl Cloud {
    fn locations(&self) -> [VolumeLocation; 2] {
        [self.location(ROOT), self.location(DATA)]
    }

    /// Stores a disk on the second host for an undo.
    fn keep_disk(&mut self) {
        let replacement = json!({"job": KEPT, "kind": "revert", "at_ms": self.now_ms, "volumes": [ROOT]});
        let order = json!({
            "location": OTHER_HOST, "size_mib": 1, "epoch": 1, "replaces": [ROOT, self.disk(ROOT)],
            "kept": {"volume": ROOT, "replacement": replacement},
        });
        self.commit(&Transaction::default().create(Garbage::path(ZONE, KEPT), &order));
    }

    /// Lets the controller see that the second host is short of space, until that host reports again.
    fn report_low_disk(&mut self, is_full: bool) {
        let last = self.world().hosts.status(HOSTS[1]).unwrap().clone();
        let low_disk = Some(LowDisk { directory: "/data".into(), is_full, is_apart_from_disks: false });
        let report = HostReport { low_disk, ..last.record.clone() };
        self.commit(&Transaction::default().set(path::report(ZONE, HOSTS[1]), &last, &report));
    }
}

#[test]
fn drain_moves_local_disks_and_the_return_brings_them_back() {
    let mut cloud = Cloud::new();
    let drain = cloud.drain(HOSTS[0]);
    cloud.step_until(|cloud| cloud.has_ended(drain));
    assert!(cloud.hosts[&HOSTS[0]].guest.is_none(), "the job ended while the guest ran");
    cloud.settle();
    assert_eq!((cloud.failure(drain), cloud.locations()), (None, [OTHER_HOST; 2]));
    assert_eq!(cloud.obstacles(HOSTS[0]), "");

    let back = cloud.bring_back(HOSTS[0]);
    cloud.settle();
    assert_eq!((cloud.failure(back), cloud.locations()), (None, [LOCAL; 2]));
    assert!(cloud.allocation().has_migrated() && cloud.allocation().displacement.is_none());
}

// Test tags: slow
#[test]
fn drain_loses_no_write_under_each_fault_at_each_step() {
    let mut cloud = Cloud::new();
    let job = cloud.drain(HOSTS[0]);
    assert_eq!(break_at_each_step(cloud, job, &FAULTS), None);
}

#[test]
fn maintenance_without_a_drain_leaves_local_disks_and_says_so() {
    let mut cloud = Cloud::new();
    let flag = cloud.maintenance_flag(HOSTS[0], true);
    cloud.commit(&flag);
    cloud.settle();
    assert_eq!(cloud.locations(), [LOCAL; 2]);
    assert_eq!(cloud.obstacles(HOSTS[0]), "VM vm has a local disk. `corral host drain h0` moves it.");
}

#[test]
fn drain_names_the_vm_that_stays_and_never_stops_it() {
    let mut cloud = Cloud::new();
    let (epoch, other) = (cloud.allocation().epoch, cloud.drain(HOSTS[1]));
    cloud.settle();
    let drain = cloud.drain(HOSTS[0]);
    cloud.settle();
    assert_eq!(cloud.failure(other), None);
    let error = cloud.failure(drain).unwrap().text;
    assert!(error.contains("VM vm cannot migrate") && error.contains("1 host is in maintenance"), "{error}");
    assert_eq!(cloud.host().guest.as_ref().unwrap().epoch, epoch);

    cloud.submit(VM, &VmCommand::Stop { forced: true });
    let drain = cloud.drain(HOSTS[0]);
    cloud.settle();
    assert_eq!((cloud.failure(drain), cloud.locations()), (None, [LOCAL; 2]), "a stopped VM may stay");
}

#[test]
fn return_during_the_copy_ends_the_drain_and_brings_the_vm_back() {
    let mut cloud = Cloud::new();
    let drain = cloud.drain(HOSTS[0]);
    cloud.step_until(|cloud| cloud.allocation().destination().is_some());
    let back = cloud.bring_back(HOSTS[0]);
    cloud.settle();
    assert!(cloud.failure(drain).unwrap().text.contains("maintenance was ended"));
    assert_eq!((cloud.failure(back), cloud.locations()), (None, [LOCAL; 2]));
}

#[test]
fn return_fails_while_the_host_is_unreachable_and_can_be_repeated() {
    let mut cloud = Cloud::new();
    cloud.drain(HOSTS[0]);
    cloud.settle();
    cloud.cut(Agent::Host(HOSTS[0]));
    let back = cloud.bring_back(HOSTS[0]);
    cloud.step_until(|cloud| {
        cloud.now_ms += 1000;
        cloud.has_ended(back)
    });
    assert!(cloud.failure(back).unwrap().text.contains("Host h0 is unreachable"));
    cloud.settle();
    cloud.bring_back(HOSTS[0]);
    cloud.settle();
    assert_eq!(cloud.locations(), [LOCAL; 2]);
}

#[test]
fn drain_avoids_a_host_on_which_the_copy_could_cost_an_undo() {
    let mut cloud = Cloud::new();
    cloud.keep_disk();
    cloud.report_low_disk(false);
    cloud.drain(HOSTS[0]);
    assert!(cloud.obstacles(HOSTS[0]).contains("could cost an undo"), "{}", cloud.obstacles(HOSTS[0]));
}

#[test]
fn copy_that_fills_its_destination_is_cancelled_and_the_undo_stays() {
    let mut cloud = Cloud::new();
    cloud.keep_disk();
    cloud.drain(HOSTS[0]);
    cloud.step_until(|cloud| cloud.allocation().destination().is_some());
    cloud.report_low_disk(true);
    (0..5).for_each(|_| _ = cloud.control());
    let stage = &cloud.allocation().live_move.as_ref().unwrap().stage;
    assert!(matches!(stage, MoveStage::Failed(reason) if reason.contains("disk space")), "{stage:?}");
    assert!(cloud.world().garbage[&KEPT].undoable().is_some());
}
