//! Simulations of VPCs, and the invariants of their tiers.

use std::collections::BTreeSet;

use corral_model::{
    AccountId, EndpointOwner, Lease, NetworkId, NetworkRole, NetworkSpec, PublicAddressId, Resource as _,
    Rule, Transaction, Vpc, World,
};

use super::invariants::require;
use super::user::STRANGER;
use super::{overlay_cloud, random_step, random_step_with_drains};
use crate::cloud::Cloud;
use crate::simulation::{ACCOUNT, ZONE};

/// Checks that the router of each tier is exactly where its VPC's gateway is, and that no tier outlives its VPC.
pub(super) fn check_tiers(world: &World) -> Result<(), &'static str> {
    for (id, spec) in world.nets.specs() {
        let entry = &world.nets[&id];
        require(spec.as_vpc().is_none() || entry.pages.is_empty(), "1: a VPC has addresses of its own")?;
        let Some(vpc) = spec.parent() else { continue };
        // A host that lacks the VPC's gateway can bring the tier back first.
        let is_routed = world.nets.status(vpc).is_some_and(|it| it.tiers.contains(&id));
        if !is_routed && world.restored_network(id).is_some_and(|it| it.is_new) {
            continue;
        }
        let parent = world.nets.spec(vpc).ok_or("8: a tier has outlived its VPC")?;
        require(
            entry.status.as_ref().is_none_or(|it| it.gateway.is_none()),
            "1: a tier has its own gateway",
        )?;
        let gateway = world.nets.status(vpc).filter(|it| it.tiers.contains(&id)).and_then(|it| it.gateway);
        let router = entry.endpoint(Lease(spec.router)).map(|it| (it.owner, it.host, it.epoch));
        require(
            router == gateway.map(|it| (EndpointOwner::Gateway(vpc), Some(it.host), it.epoch)),
            "2: a tier's page does not match its VPC's gateway",
        )?;
        let Some(gateway) = gateway else { continue };
        require(spec.account == parent.account, "1: a gateway routes another account's tier")?;
        let plan = world.hosts.get(&gateway.host).and_then(|host| host.plan.as_ref());
        require(plan.is_none_or(|it| it.network.networks.contains(&id)), "a gateway's host lacks a tier")?;
    }
    Ok(())
}

impl Cloud {
    fn change_network(&mut self, id: NetworkId, change: impl FnOnce(&mut NetworkSpec)) {
        let before = self.world().nets.spec(id).unwrap();
        let mut spec = before.record.clone();
        change(&mut spec);
        self.commit(&Transaction::default().set(NetworkSpec::path(ZONE, id), before, &spec));
    }

    pub(super) fn create_vpc(&mut self) -> NetworkId {
        self.create_network_as(ACCOUNT, NetworkRole::Vpc(Vpc::default()))
    }

    pub(super) fn create_tier(&mut self, vpc: NetworkId, account: AccountId) -> NetworkId {
        let tier = self.create_network_as(account, NetworkRole::Tier(vpc));
        self.change_network(vpc, |spec| {
            let NetworkRole::Vpc(vpc) = &mut spec.role else { panic!("{spec:?} is not a VPC") };
            vpc.tiers.insert(tier, None);
        });
        tier
    }

    pub(super) fn add_tier_balancer(&mut self, address: PublicAddressId, tier: NetworkId, members: usize) {
        let mut vms = BTreeSet::new();
        for _ in 0..members {
            let nic = self.nic(tier, None);
            vms.insert(self.deploy_with(vec![nic]).0);
        }
        let (id, vpc) = (self.add_balancer(address, vms), self.world().gateway_network(tier));
        let before = &self.world().nets[&vpc].rules[&id];
        let rule = Rule { tier: Some(tier), ..before.record.clone() };
        self.commit(&Transaction::default().set(NetworkSpec::rule_path(ZONE, vpc, id), before, &rule));
    }
}

/// Creates a VPC with two tiers, the first of which has a load balancer with `members` running VMs.
fn vpc_cloud(seed: u64, hosts: u8, members: usize) -> (Cloud, NetworkId, [NetworkId; 2]) {
    let mut cloud = overlay_cloud(seed, hosts);
    let vpc = cloud.create_vpc();
    let tiers = [(); 2].map(|()| cloud.create_tier(vpc, ACCOUNT));
    let (address, _) = cloud.associate(vpc);
    cloud.add_tier_balancer(address, tiers[0], members);
    cloud.settle();
    cloud.take_backup();
    cloud.refresh_all_views();
    (cloud, vpc, tiers)
}

/// Adds VPCs and tiers to the random changes of networks, which also delete them and deploy VMs in them.
fn random_step_with_tiers(cloud: &mut Cloud) {
    let world = cloud.ensemble.snapshot();
    let live = || world.nets.specs().filter(|(_, spec)| !spec.deleted);
    let vpcs: Vec<_> = live().filter(|(_, spec)| spec.as_vpc().is_some()).map(|(id, _)| id).collect();
    let tiers: Vec<_> = live().filter(|(_, spec)| spec.parent().is_some()).map(|(id, _)| id).collect();
    match (cloud.rng.u8(0..30), cloud.rng.choice(vpcs), cloud.rng.choice(tiers)) {
        (0, ..) => _ = cloud.create_vpc(),
        (1..3, Some(vpc), _) => _ = cloud.create_tier(vpc, ACCOUNT),
        (3, _, Some(tier)) => _ = cloud.delete_network(tier),
        _ => random_step(cloud),
    }
}

// Test tags: slow
#[test]
fn vpc_invariants_hold_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(12) as u64 {
        let (mut cloud, ..) = vpc_cloud(seed, 1 + (seed % 4) as u8, 2);
        crate::simulate(&mut cloud, seed, random_step_with_tiers);
        cloud.assert_networks_converged(seed);
    }
}

#[test]
fn planned_stops_and_migrations_break_no_connections_of_a_tiers_load_balancer() {
    for seed in 0..zabra_testkit::rounds(4) as u64 {
        let (mut cloud, ..) = vpc_cloud(seed, 3, 3);
        crate::simulate(&mut cloud, seed, |cloud| random_step_with_drains(cloud).unwrap());
        cloud.assert_networks_converged(seed);
    }
}

#[test]
fn tiers_come_and_go_without_replacing_the_gateway() {
    let (mut cloud, vpc, [first, second]) = vpc_cloud(0, 2, 0);
    let gateway = cloud.gateway(vpc);
    let (third, foreign) = (cloud.create_tier(vpc, ACCOUNT), cloud.create_tier(vpc, STRANGER));
    let (deleted, refused) = (cloud.delete_network(first), cloud.delete_network(vpc));
    cloud.settle();
    assert_eq!(cloud.error_of(deleted), "");
    assert!(cloud.error_of(refused).contains("still has tiers"));
    let entry = &cloud.world().nets[&vpc];
    assert_eq!(BTreeSet::from_iter(entry.tiers()), [second, third].into());
    assert!(entry.rules.is_empty(), "the load balancer of the deleted tier remains");
    assert_eq!(cloud.gateway(vpc), gateway);

    let jobs = [second, third, foreign, vpc].map(|network| cloud.delete_network(network));
    cloud.settle();
    assert_eq!(jobs.map(|job| cloud.error_of(job)), [""; 4]);
    assert_eq!(cloud.world().nets.len(), 1);
    cloud.assert_networks_converged(0);
}

#[test]
fn vm_gets_no_nic_in_a_vpc_itself() {
    let (mut cloud, vpc, _) = vpc_cloud(0, 1, 0);
    let nic = cloud.nic(vpc, None);
    let (_, job) = cloud.deploy_with(vec![nic]);
    cloud.settle();
    assert!(cloud.error_of(job).contains("has no network"));
}

#[test]
fn ipv6_subnet_of_a_tier_is_kept_while_an_earlier_gateway_of_the_vpc_may_run() {
    let (mut cloud, _, [_, tier]) = vpc_cloud(0, 2, 0);
    let subnet = cloud.world().nets.spec(tier).unwrap().ipv6;
    cloud.partition_host(cloud.gateway_host());
    let job = cloud.delete_network(tier);
    cloud.run_for(20);
    assert_eq!(cloud.error_of(job), "", "the job should not wait for the lost host");
    assert_ne!(cloud.free_subnet(), subnet);
    cloud.fault(crate::cloud::Fault::PartitionsHeal);
    cloud.settle();
    assert_eq!(cloud.free_subnet(), subnet);
}
