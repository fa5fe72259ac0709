//! A failed deployment stays in the state `Error`, and holds no address or quota.

use corral_model::{Transaction, VmCommand, VmId, VmState, path};
use corral_planner::quota::{Amounts, Holder, ResourceType, Usage};

use crate::cloud::Cloud;

fn set_format(cloud: &mut Cloud, layout: u32) {
    let record = corral_model::Cloud { layout, ..cloud.world().cloud.as_ref().unwrap().record.clone() };
    cloud.commit(&Transaction::default().overwrite(path::CLOUD.into(), &record));
}

fn fail_deployment(cloud: &mut Cloud) -> VmId {
    cloud.put_into_maintenance(&[0]);
    cloud.deploy();
    cloud.settle();
    let vm = *cloud.world().vms.keys().next().unwrap();
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Error);
    vm
}

/// Returns the number of addresses that the VM holds, and of volumes that count against its account's quota.
fn held(cloud: &Cloud, vm: VmId) -> (usize, u64) {
    let world = cloud.world();
    let usage: Amounts = Usage::new(world, i64::MAX).of(Holder::Account(world.vms.spec(vm).unwrap().account));
    (world.nics_of(vm).count(), usage[ResourceType::Volume])
}

#[test]
fn address_of_a_failed_deployment_goes_to_the_next_vm() {
    let mut cloud = Cloud::new(0, 1);
    let failed = fail_deployment(&mut cloud);
    assert_eq!(held(&cloud, failed), (0, 0));
    let lease = cloud.world().vms.status(failed).unwrap().lease;
    cloud.put_into_maintenance(&[]);
    cloud.deploy();
    cloud.settle();
    // The removal of the failed VM must not free the other's address.
    cloud.submit(failed, &VmCommand::Expunge);
    cloud.settle();
    let other = cloud.world().nics().next().unwrap();
    assert_eq!((cloud.nodes_about(failed), other.lease), (0, lease));
    assert!(!cloud.data(&path::lease(cloud.world().zone().unwrap().0, lease)).is_empty());
}

#[test]
fn failed_deployment_keeps_its_address_until_the_upgrade_is_complete() {
    let mut cloud = Cloud::new(0, 1);
    set_format(&mut cloud, corral_model::Cloud::PREVIOUS_LAYOUT);
    let vm = fail_deployment(&mut cloud);
    assert_eq!(held(&cloud, vm), (1, 1));
    set_format(&mut cloud, corral_model::Cloud::LAYOUT);
    cloud.settle();
    assert_eq!((held(&cloud, vm), VmState::of(cloud.world(), vm)), ((0, 0), VmState::Error));
}

#[test]
fn recovered_failed_deployment_gets_an_address_and_starts() {
    let mut cloud = Cloud::new(0, 1);
    let vm = fail_deployment(&mut cloud);
    cloud.put_into_maintenance(&[]);
    for command in
        [VmCommand::Destroy { expunge: false }, VmCommand::Recover, VmCommand::Start { host: None }]
    {
        cloud.submit(vm, &command);
        cloud.settle();
    }
    assert_eq!((held(&cloud, vm), VmState::of(cloud.world(), vm)), ((1, 1), VmState::Running));
}

#[test]
fn vm_that_has_lost_its_disk_keeps_its_address_and_quota() {
    let mut cloud = Cloud::new(0, 1);
    cloud.deploy();
    cloud.settle();
    let vm = *cloud.world().vms.keys().next().unwrap();
    cloud.without_host(0, |cloud| {
        cloud.settle();
        assert_eq!((held(cloud, vm), VmState::of(cloud.world(), vm)), ((1, 1), VmState::Error));
    });
}
