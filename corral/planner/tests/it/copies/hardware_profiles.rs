//! The hardware profile in backups and VM snapshots.

use corral_model::HardwareProfile::{self, Legacy, Standard, Windows};
use corral_model::{Transaction, Vm, VmId, VolumeCommand, VolumeId, path};

use super::backups::{cloud_with, restore};
use super::cloud::Cloud;
use super::{KINDS, STOP};
use crate::simulation::ZONE;

fn set_profile(cloud: &mut Cloud, vm: VmId, hardware_profile: HardwareProfile) {
    let spec = Vm { hardware_profile, ..cloud.world().vms.spec(vm).unwrap().record.clone() };
    cloud.commit(&Transaction::default().overwrite(path::vm(ZONE, vm), &spec));
}

fn profile(cloud: &Cloud, vm: VmId) -> HardwareProfile {
    cloud.world().vms.spec(vm).unwrap().hardware_profile
}

#[test]
fn profile_comes_back_with_a_backup_a_vm_snapshot_and_an_undo() {
    let (mut cloud, vm) = cloud_with(&[KINDS[1]]);
    set_profile(&mut cloud, vm, Windows);
    let backup = cloud.back_up(vm);
    cloud.run(vm, &STOP);
    set_profile(&mut cloud, vm, Legacy);
    let (snapshot, job) = cloud.snapshot_vm(vm);
    cloud.complete(job);
    set_profile(&mut cloud, vm, Standard);

    let job = restore(&mut cloud, vm, backup);
    cloud.complete(job);
    assert_eq!(profile(&cloud, vm), Windows);
    let job = cloud.undo().unwrap();
    cloud.complete(job);
    assert_eq!(profile(&cloud, vm), Standard);
    cloud.run(VolumeId::root_of(vm), &VolumeCommand::RevertVm(snapshot));
    assert_eq!(profile(&cloud, vm), Legacy);

    // This record has no profile, like one from an earlier API server.
    let (copy, job) = cloud.restore_as_new_vm(backup, KINDS[1], false);
    cloud.complete(job);
    assert_eq!(profile(&cloud, copy), Windows);
}
