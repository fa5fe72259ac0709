//! Random simulations of networks with late, partitioned and restarted agents, and a control run for each fence.

pub(crate) mod agent;
pub(crate) mod invariants;
mod scenarios;
mod user;

use std::collections::BTreeSet;

use corral_model::{NetworkId, PublicAddressId, VmCommand};
use corral_planner::settings::NetworkSetting;

use self::agent::Fences;
use self::invariants::{CUT_OFF, FREED_EARLY, PAGE_LAGS, WENT_BACK};
use self::user::SHARED;
use crate::cloud::{ACCOUNT, Cloud, Fault};
use crate::disks::Rules;

/// Creates an idle cloud whose networks span its hosts.
fn overlay_cloud(seed: u64, hosts: u8) -> Cloud {
    let mut cloud = Cloud::with_pools(seed, hosts, 1, Rules::ALL);
    cloud.set(NetworkSetting::Overlay(true));
    cloud.settle();
    cloud
}

/// Creates an isolated network with a public address, and a load balancer with `members` running VMs.
fn balanced_cloud(seed: u64, hosts: u8, members: usize) -> (Cloud, NetworkId, PublicAddressId) {
    let mut cloud = overlay_cloud(seed, hosts);
    let network = cloud.create_network(ACCOUNT);
    let (address, _) = cloud.associate(network);
    let mut vms = BTreeSet::new();
    for _ in 0..members {
        let nic = cloud.nic(network, None);
        vms.insert(cloud.deploy_with(vec![nic]).0);
    }
    cloud.add_balancer(address, vms);
    cloud.settle();
    cloud.take_backup();
    cloud.refresh_all_views();
    (cloud, network, address)
}

fn random_step(cloud: &mut Cloud) {
    match cloud.rng.u8(0..40) {
        0..6 => cloud.change_networks_randomly(),
        6 => cloud.submit_random_migration(),
        7 => cloud.advance_time(10_000),
        8 => cloud.silence_a_gateway(),
        9..14 => cloud.control(),
        _ => crate::random_step_with_outages(cloud),
    }
}

/// Acquires and releases addresses and moves gateways so quickly that agents fall behind.
fn random_step_with_addresses(cloud: &mut Cloud) {
    let world = cloud.ensemble.snapshot();
    let wanted = world.public_addresses.specs().find(|(_, address)| !address.released);
    match (cloud.rng.u8(0..20), wanted) {
        (0..4, Some((address, _))) => _ = cloud.release(address),
        (0..4, None) => {
            let network = *cloud.rng.choice(world.nets.keys()).unwrap();
            cloud.associate(network);
        }
        (4, _) => cloud.fault(Fault::HostPartitioned),
        (5, _) => cloud.fault(Fault::SessionsExpire),
        (6, _) => cloud.fault(Fault::PartitionsHeal),
        (7, _) => cloud.control_with_an_old_view(),
        (8..15, _) => cloud.control(),
        _ => _ = cloud.step_agents(false),
    }
}

/// Stops, starts and moves the members of a load balancer, while its gateway keeps opening connections.
fn random_step_with_drains(cloud: &mut Cloud) -> Result<(), &'static str> {
    let before = cloud.ensemble.snapshot();
    match cloud.rng.u8(0..20) {
        0..2 => {
            let (start, migrate) = (VmCommand::Start { host: None }, VmCommand::Migrate { host: None });
            let commands =
                [start, migrate, VmCommand::Stop { forced: false }, VmCommand::Reboot { forced: false }];
            let (vm, command) = (cloud.rng.choice(before.vms.keys()), cloud.rng.choice(commands));
            cloud.submit(*vm.unwrap(), command.unwrap());
        }
        2 => cloud.advance_time(2_000),
        3 => cloud.fault(Fault::StartFails),
        4 => cloud.fault(Fault::AgentRestarts),
        5..8 => cloud.control_with_an_old_view(),
        8..12 => cloud.control(),
        _ => _ = cloud.step_agents(false),
    }
    cloud.check_drains(&before)
}

impl Cloud {
    /// Makes a gateway hear its address with a higher epoch.
    fn silence_a_gateway(&mut self) {
        let gateways: Vec<_> =
            self.hosts.values_mut().flat_map(|host| host.networking.kernel.gateways.values_mut()).collect();
        self.rng.choice(gateways).into_iter().for_each(|gateway| gateway.is_silenced = true);
    }
}

#[test]
fn network_invariants_hold_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(20) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 1 + (seed % 4) as u8, 2);
        if seed % 2 == 0 {
            cloud.add_uplink(3);
            cloud.take_backup();
        }
        crate::simulate(&mut cloud, seed, random_step);
        cloud.assert_networks_converged(seed);
    }
}

#[test]
fn an_existing_cloud_is_adopted_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(10) as u64 {
        let mut cloud = crate::busy_cloud(seed, Rules::ALL);
        (0..30).for_each(|_| crate::random_step_with_outages(&mut cloud));
        cloud.set(NetworkSetting::Overlay(true));
        cloud.take_backup();
        crate::simulate(&mut cloud, seed, crate::random_step_with_outages);
        cloud.assert_networks_converged(seed);
    }
}

#[test]
fn no_address_is_freed_while_a_late_gateway_may_hold_it() {
    for seed in 0..zabra_testkit::rounds(20) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 0);
        crate::simulate(&mut cloud, seed, random_step_with_addresses);
        cloud.assert_networks_converged(seed);
    }
}

#[test]
fn planned_commands_cut_no_connections() {
    for seed in 0..zabra_testkit::rounds(10) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 3);
        crate::simulate(&mut cloud, seed, |cloud| random_step_with_drains(cloud).unwrap());
        cloud.assert_networks_converged(seed);
    }
}

/// Asserts that a simulation without one of the fences reaches `violation`.
fn assert_control_fails(fences: Fences, step: fn(&mut Cloud) -> Result<(), &'static str>, violation: &str) {
    let fails = |seed: u64| {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 2);
        cloud.fences = fences;
        (0..150).try_for_each(|_| step(&mut cloud).and_then(|()| cloud.check_networks())) == Err(violation)
    };
    assert!((0..300).any(fails), "no run with {fences:?} reached {violation:?}");
}

#[test]
fn a_page_lags_behind_its_vm_without_a_common_transaction() {
    for atomic_pages in [true, false] {
        let (mut cloud, ..) = balanced_cloud(0, 2, 2);
        cloud.fences.atomic_pages = atomic_pages;
        let host = cloud.hosts.values().position(|host| host.networking.kernel.gateways.is_empty());
        cloud.partition_host(host.unwrap());
        cloud.control();
        assert_eq!(cloud.check_networks(), if atomic_pages { Ok(()) } else { Err(PAGE_LAGS) });
    }
}

#[test]
fn a_restore_reopens_a_fenced_vm_unless_agents_remember_epochs() {
    for remembers_epochs in [true, false] {
        let (mut cloud, ..) = balanced_cloud(0, 3, 3);
        cloud.fences.remembers_epochs = remembers_epochs;
        cloud.partition_host(0);
        cloud.run_for(20);
        cloud.fault(Fault::BackupIsRestored);
        cloud.step_agents(true);
        assert_eq!(cloud.check_networks(), if remembers_epochs { Ok(()) } else { Err(WENT_BACK) });
        if remembers_epochs {
            cloud.settle();
            cloud.assert_networks_converged(0);
        }
    }
}

#[test]
fn a_vm_is_restarted_if_hosts_remember_a_failover_that_a_backup_lacks() {
    let (mut cloud, ..) = balanced_cloud(0, 2, 2);
    let vm = *cloud.world().vms.keys().find(|&&vm| cloud.hosts_of(vm) == [0]).unwrap();
    cloud.partition_host(0);
    cloud.control();
    // The other host sees the failover, but the storage pool does not.
    cloud.fault(Fault::PoolPartitioned);
    cloud.step_agents(true);
    let seen = cloud.world().vms.status(vm).unwrap().epoch;
    cloud.fault(Fault::BackupIsRestored);
    cloud.settle();
    assert!(cloud.world().vms.status(vm).unwrap().epoch > seen);
    cloud.assert_networks_converged(0);
}

#[test]
fn a_held_address_is_freed_without_any_one_of_its_fences() {
    for fences in [
        Fences { awaits_previous: false, ..Fences::ALL },
        Fences { reports_serial: false, ..Fences::ALL },
        Fences { counts_changes: false, ..Fences::ALL },
    ] {
        let step = |cloud: &mut Cloud| {
            random_step_with_addresses(cloud);
            Ok(())
        };
        assert_control_fails(fences, step, FREED_EARLY);
    }
}

#[test]
fn connections_are_cut_unless_gateways_wait_for_them() {
    assert_control_fails(
        Fences { awaits_connections: false, ..Fences::ALL },
        random_step_with_drains,
        CUT_OFF,
    );
}

#[test]
fn two_controllers_reuse_an_epoch_without_version_checks() {
    for checks_versions in [true, false] {
        let (mut cloud, ..) = balanced_cloud(0, 2, 0);
        cloud.ensemble.checks_versions = checks_versions;
        let mut stale = cloud.world().clone();
        cloud.associate(SHARED);
        cloud.control();
        assert_eq!(cloud.check_networks(), Ok(()));
        let network = cloud.create_network(ACCOUNT);
        stale.nets.insert(network, cloud.world().nets[&network].clone());
        cloud.control_from(&stale);
        let expected = if checks_versions { Ok(()) } else { Err("4: two gateways had one epoch") };
        assert_eq!(cloud.check_networks(), expected);
    }
}
