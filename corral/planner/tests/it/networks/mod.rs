//! Random simulations of networks with lagging, partitioned and restarted agents. For each safety mechanism,
//! one test shows the failure that occurs without it.

pub(crate) mod agent;
pub(crate) mod invariants;
mod isolation;
mod lan;
mod limits;
mod restored;
mod scenarios;
mod sizes;
mod static_nat;
mod user;
mod vpcs;

use std::collections::BTreeSet;
use std::sync::Arc;

use corral_model::{HostReport, NetworkId, PublicAddressId, Transaction, VmCommand, World, path};
use corral_planner::settings::NetworkSetting;

use self::invariants::{CUT_OFF, FREED_EARLY, PAGE_LAGS, WENT_BACK};
use self::user::SHARED;
use crate::cloud::{Cloud, Fault};
use crate::disks::Rules;
use crate::simulation::{ACCOUNT, ZONE};

/// Creates an idle cloud whose networks span its hosts.
pub(crate) fn overlay_cloud(seed: u64, hosts: u8) -> Cloud {
    let mut cloud = Cloud::with_pools(seed, hosts, 1, Rules::ALL);
    cloud.set(NetworkSetting::Overlay(true));
    cloud.settle();
    cloud
}

/// Creates an isolated network with a public address, and a load balancer with `members` running VMs.
pub(crate) fn balanced_cloud(seed: u64, hosts: u8, members: usize) -> (Cloud, NetworkId, PublicAddressId) {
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
        9..14 => cloud.control_with_fences(),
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
        (8..15, _) => cloud.control_with_fences(),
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
            cloud.submit(*vm.unwrap(), &command.unwrap());
        }
        2 => cloud.advance_time(2_000),
        3 => cloud.fault(Fault::StartFails),
        4 => cloud.fault(Fault::AgentRestarts),
        5..8 => cloud.control_with_an_old_view(),
        8..12 => cloud.control_with_fences(),
        _ => _ = cloud.step_agents(false),
    }
    cloud.check_drains(&before)
}

impl Cloud {
    /// Returns the index of the first host that runs a gateway.
    pub(crate) fn gateway_host(&self) -> usize {
        self.hosts.values().position(|host| !host.networking.kernel.gateways.is_empty()).unwrap()
    }

    /// Makes a host apply its desired state from the cluster snapshot `plans`, combined with the network
    /// records from the snapshot `networks`, and report the result. The host receives no newer snapshot.
    fn show(&mut self, number: usize, plans: &Arc<World>, networks: &Arc<World>) {
        let (&id, host) = self.model.hosts.iter_mut().nth(number).unwrap();
        host.is_partitioned = true;
        host.networking.set_caches(plans, networks);
        let network = host.networking.apply(id, self.ensemble.world(), self.model.fences).unwrap();
        let before = self.world().hosts.status(id).unwrap();
        let report = HostReport { network, ..before.record.clone() };
        self.commit(&Transaction::default().set(path::report(ZONE, id), before, &report));
    }

    /// Runs the controller and the agents without asserting the invariants.
    fn run_unchecked(&mut self) {
        for _ in 0..6 {
            self.control_with_fences();
            self.step_agents(true);
        }
    }

    /// Makes a gateway stop sending by simulating that a newer gateway (one with a higher epoch) announced
    /// the same address.
    fn silence_a_gateway(&mut self) {
        let gateways: Vec<_> = self
            .model
            .hosts
            .values_mut()
            .flat_map(|host| host.networking.kernel.gateways.values_mut())
            .collect();
        self.rng.choice(gateways).into_iter().for_each(|gateway| gateway.is_silenced = true);
    }
}

// Test tags: slow
#[test]
fn network_invariants_hold_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(16) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 1 + (seed % 4) as u8, 2);
        if seed % 2 == 0 {
            cloud.add_uplink(3);
            cloud.take_backup();
        }
        crate::simulate(&mut cloud, seed, random_step);
        cloud.assert_networks_converged(seed);
    }
}

// Test tags: slow
#[test]
fn existing_cloud_switches_to_overlay_networks_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(10) as u64 {
        let mut cloud = crate::busy_cloud(seed, Rules::ALL);
        (0..30).for_each(|_| crate::random_step_with_outages(&mut cloud));
        cloud.set(NetworkSetting::Overlay(true));
        cloud.take_backup();
        crate::simulate(&mut cloud, seed, crate::random_step_with_outages);
        cloud.assert_networks_converged(seed);
    }
}

// Test tags: slow
#[test]
fn public_address_is_not_freed_while_a_lagging_gateway_may_still_hold_it() {
    for seed in 0..zabra_testkit::rounds(20) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 0);
        crate::simulate(&mut cloud, seed, random_step_with_addresses);
        cloud.assert_networks_converged(seed);
    }
}

// Test tags: slow
#[test]
fn planned_stops_and_migrations_break_no_load_balancer_connections() {
    for seed in 0..zabra_testkit::rounds(10) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 3);
        crate::simulate(&mut cloud, seed, |cloud| random_step_with_drains(cloud).unwrap());
        cloud.assert_networks_converged(seed);
    }
}

#[test]
fn address_records_become_stale_if_they_are_not_written_in_the_same_transaction_as_their_vm() {
    for atomic_pages in [true, false] {
        let (mut cloud, ..) = balanced_cloud(0, 2, 2);
        cloud.fences.atomic_pages = atomic_pages;
        let host = cloud.hosts.values().position(|host| host.networking.kernel.gateways.is_empty());
        cloud.partition_host(host.unwrap());
        cloud.control_with_fences();
        assert_eq!(cloud.check_networks(), if atomic_pages { Ok(()) } else { Err(PAGE_LAGS) });
    }
}

#[test]
fn vm_network_does_not_revert_to_an_older_epoch_after_a_backup_is_restored_if_agents_remember_epochs() {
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
fn vm_is_restarted_after_restoring_a_backup_that_predates_its_failover() {
    let (mut cloud, ..) = balanced_cloud(0, 2, 2);
    let vm = *cloud.world().vms.keys().find(|&&vm| cloud.hosts_of(vm) == [0]).unwrap();
    cloud.partition_host(0);
    cloud.control_with_fences();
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
fn disabling_the_wait_for_an_unreachable_gateway_frees_an_address_that_it_still_uses() {
    for awaits_previous in [true, false] {
        let (mut cloud, _, address) = balanced_cloud(0, 2, 0);
        cloud.fences.awaits_previous = awaits_previous;
        cloud.partition_host(cloud.gateway_host());
        cloud.release(address);
        cloud.run_unchecked();
        assert_eq!(cloud.check_networks(), if awaits_previous { Ok(()) } else { Err(FREED_EARLY) });
    }
}

#[test]
fn disabling_the_address_change_counter_lets_a_lagging_gateway_use_a_freed_address() {
    for counts_changes in [true, false] {
        let (mut cloud, network, _) = balanced_cloud(0, 1, 0);
        cloud.fences.counts_changes = counts_changes;
        let (before, (address, _)) = (cloud.ensemble.snapshot(), cloud.associate(network));
        cloud.control_with_fences();
        let with_address = cloud.ensemble.snapshot();
        cloud.release(address);
        cloud.control_with_fences();
        cloud.show(0, &before, &before);
        cloud.run_unchecked();
        cloud.show(0, &with_address, &with_address);
        assert_eq!(cloud.check_networks(), if counts_changes { Ok(()) } else { Err(FREED_EARLY) });
    }
}

#[test]
fn public_address_is_freed_too_early_if_hosts_do_not_report_which_plan_they_have_applied() {
    for reports_serial in [true, false] {
        let mut cloud = overlay_cloud(0, 1);
        cloud.fences.reports_serial = reports_serial;
        let (before, (address, _)) = (cloud.ensemble.snapshot(), cloud.associate(SHARED));
        cloud.control_with_fences();
        let with_gateway = cloud.ensemble.snapshot();
        cloud.release(address);
        cloud.control_with_fences();
        cloud.show(0, &before, &before);
        cloud.run_unchecked();
        cloud.show(0, &with_gateway, &with_gateway);
        assert_eq!(cloud.check_networks(), if reports_serial { Ok(()) } else { Err(FREED_EARLY) });
    }
}

#[test]
fn disabling_the_check_for_outdated_allocations_lets_a_new_gateway_use_a_freed_address() {
    for matches_allocation in [true, false] {
        let (mut cloud, _, address) = balanced_cloud(0, 2, 0);
        cloud.fences.matches_allocation = matches_allocation;
        let (before, first) = (cloud.ensemble.snapshot(), cloud.gateway_host());
        cloud.release(address);
        cloud.settle();
        cloud.put_into_maintenance(&[first]);
        cloud.control_with_fences();
        cloud.show(1 - first, &cloud.ensemble.snapshot(), &before);
        assert_eq!(cloud.check_networks(), if matches_allocation { Ok(()) } else { Err(FREED_EARLY) });
    }
}

#[test]
fn simulation_detects_cut_load_balancer_connections_when_draining_is_disabled() {
    let fails = |seed: u64| {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 3);
        cloud.fences.awaits_connections = false;
        (0..150).try_for_each(|_| random_step_with_drains(&mut cloud)) == Err(CUT_OFF)
    };
    assert!((0..100).any(fails), "the simulation failed to detect a cut connection");
}

#[test]
fn disabling_version_checks_lets_two_controllers_assign_the_same_gateway_epoch() {
    for checks_versions in [true, false] {
        let (mut cloud, ..) = balanced_cloud(0, 2, 0);
        cloud.ensemble.checks_versions = checks_versions;
        let mut stale = cloud.world().clone();
        cloud.associate(SHARED);
        cloud.control_with_fences();
        assert_eq!(cloud.check_networks(), Ok(()));
        let network = cloud.create_network(ACCOUNT);
        stale.nets.insert(network, cloud.world().nets[&network].clone());
        cloud.control_from(&stale);
        let expected = if checks_versions { Ok(()) } else { Err("4: two gateways had one epoch") };
        assert_eq!(cloud.check_networks(), expected);
    }
}
