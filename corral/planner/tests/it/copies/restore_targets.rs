//! The volumes that a restore overwrites, and their serial numbers. The cloud's oracle checks that the disk with each
//! saved serial number has the saved data, and that no other volume changes.

use std::collections::BTreeSet;

use corral_model::{BackupId, DiskSerial, VmId, VolumeCommand, VolumeId, VolumeOrigin};

use super::backups::{cloud_with, restore, volumes};
use super::cloud::{Cloud, in_backup};
use super::{KINDS, START, STOP};

fn serials(cloud: &Cloud, vm: VmId) -> Vec<DiskSerial> {
    let spec = cloud.world().vms.spec(vm).unwrap();
    let all: Vec<_> = volumes(cloud, vm).into_iter().map(|(_, id)| spec.disk_serial(id)).collect();
    assert_eq!(BTreeSet::from_iter(&all).len(), all.len(), "two disks have one serial number");
    all
}

fn restore_in_place(cloud: &mut Cloud, vm: VmId, backup: BackupId) {
    cloud.run(vm, &STOP);
    let job = restore(cloud, vm, backup);
    cloud.complete(job);
    cloud.run(vm, &START);
}

fn attach(cloud: &mut Cloud, volume: VolumeId, vm: VmId) {
    cloud.run(volume, &VolumeCommand::Attach { vm, device: None });
}

#[test]
fn substitute_that_is_in_the_backup_gets_only_its_own_data() {
    let (mut cloud, vm) = cloud_with(&[KINDS[1]; 2]);
    let (original, first) = (volumes(&cloud, vm)[1].1, cloud.back_up(vm));
    cloud.run(original, &VolumeCommand::Detach);
    restore_in_place(&mut cloud, vm, first);
    attach(&mut cloud, original, vm);
    let (before, second) = (BTreeSet::from_iter(serials(&cloud, vm)), cloud.back_up(vm));
    cloud.run(original, &VolumeCommand::Detach);
    restore_in_place(&mut cloud, vm, second);
    assert_eq!((before.len(), BTreeSet::from_iter(serials(&cloud, vm))), (3, before));
    cloud.assert_nothing_remains_after_deletion();
}

#[test]
fn undo_gives_the_volumes_their_serial_numbers_back() {
    let (mut cloud, vm) = cloud_with(&[KINDS[1]; 2]);
    let (original, backup) = (volumes(&cloud, vm)[1].1, cloud.back_up(vm));
    cloud.run(original, &VolumeCommand::Detach);
    let (other, job) =
        cloud.create_volume(VolumeOrigin::Backup(in_backup(backup, original)), KINDS[1], Some(vm));
    cloud.complete(job);
    let serial = |cloud: &Cloud| cloud.world().vms.spec(vm).unwrap().disk_serial(other);
    let before = serial(&cloud);
    restore_in_place(&mut cloud, vm, backup);
    assert_ne!(serial(&cloud), before);
    cloud.run(vm, &STOP);
    let job = cloud.undo().unwrap();
    cloud.complete(job);
    assert_eq!((serial(&cloud), serials(&cloud, vm).len()), (before, 3));
}

#[test]
fn volume_that_was_restored_for_another_vm_is_not_overwritten() {
    let (mut cloud, vm) = cloud_with(&[KINDS[1]; 2]);
    let (original, backup) = (volumes(&cloud, vm)[1].1, cloud.back_up(vm));
    let (copy, job) = cloud.restore_as_new_vm(backup, KINDS[1], true);
    cloud.complete(job);
    let foreign = volumes(&cloud, copy)[1].1;
    [original, foreign].into_iter().for_each(|volume| cloud.run(volume, &VolumeCommand::Detach));
    attach(&mut cloud, foreign, vm);
    let disk = cloud.world().volume(foreign).unwrap().disk;
    restore_in_place(&mut cloud, vm, backup);
    assert_eq!((cloud.world().volume(foreign).unwrap().disk, serials(&cloud, vm).len()), (disk, 3));
}

#[test]
fn restores_survive_random_detachments_and_swaps() {
    for seed in 0..zabra_testkit::rounds(2) {
        let (mut cloud, vm) = cloud_with(&[KINDS[1]; 3]);
        let (mut rng, mut backups) = (fastrand::Rng::with_seed(seed as u64), vec![cloud.back_up(vm)]);
        for _ in 0..14 {
            let volume = rng.choice(Vec::from_iter(cloud.world().data_volumes.keys().copied())).unwrap();
            match rng.u8(0..5) {
                0 => backups.push(cloud.back_up(vm)),
                1 if volumes(&cloud, vm).len() < 7 => {
                    restore_in_place(&mut cloud, vm, *rng.choice(&backups).unwrap());
                }
                _ if cloud.world().volume(volume).unwrap().attached.is_some() => {
                    cloud.run(volume, &VolumeCommand::Detach);
                }
                _ => attach(&mut cloud, volume, vm),
            }
            serials(&cloud, vm);
        }
    }
}

#[test]
fn serial_numbers_survive_a_backup_of_a_restored_vm() {
    let (mut cloud, mut vm) = cloud_with(&KINDS[..2]);
    let expected = serials(&cloud, vm);
    for _ in 0..2 {
        let backup = cloud.back_up(vm);
        let (copy, job) = cloud.restore_as_new_vm(backup, KINDS[1], true);
        cloud.complete(job);
        vm = copy;
        assert_eq!(serials(&cloud, vm), expected);
    }
}

#[test]
fn restored_volume_has_the_saved_serial_number_unless_the_vm_has_that_number() {
    let (mut cloud, vm) = cloud_with(&[KINDS[1]; 2]);
    let (original, backup) = (volumes(&cloud, vm)[1].1, cloud.back_up(vm));
    let (copy, job) =
        cloud.create_volume(VolumeOrigin::Backup(in_backup(backup, original)), KINDS[1], Some(vm));
    cloud.complete(job);
    assert_eq!(serials(&cloud, vm)[1..], [original, copy].map(DiskSerial::of));
    [original, copy].into_iter().for_each(|volume| cloud.run(volume, &VolumeCommand::Detach));
    attach(&mut cloud, copy, vm);
    assert_eq!(serials(&cloud, vm)[1..], [DiskSerial::of(original)]);
}
