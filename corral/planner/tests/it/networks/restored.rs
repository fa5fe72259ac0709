//! After a restore of the cluster state, networks, addresses and rules follow what the hosts have last applied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_model::{
    AccountId, AllocatedNic, DomainId, EndpointOwner, FirewallRule, GroupRule, HostId, HostMemory, Lease,
    NetworkId, NetworkSpec, Notes, Ports, PublicAddressId, Remote, RuleAction, RuleId, SecurityGroup,
    SecurityGroupId, Traffic, Transaction, Transport, VmCommand, VmId, World, path,
};
use corral_planner::controller::alerts::{self, Timers};
use corral_planner::controller::{FindingState, findings};
use serde_json::json;

use super::overlay_cloud;
use super::user::{SHARED, STRANGER};
use crate::cloud::{Cloud, Fault};
use crate::disks::Rules;
use crate::host::ModelHost;
use crate::simulation::{ACCOUNT, ZONE};

impl ModelHost {
    /// Returns the memory that the host must report after a restore. Otherwise remembers the current records.
    pub(crate) fn offer_or_remember(
        &mut self,
        id: HostId,
        world: &Arc<World>,
        zxid: i64,
    ) -> Option<Box<HostMemory>> {
        let plan = world.hosts[&id].plan.as_ref().unwrap();
        let is_replaced =
            world.timelines.values().filter_map(|it| it.point).any(|it| it.has_replaced(self.memory.zxid));
        if is_replaced && plan.network.released_zxid != Some(self.memory.zxid) {
            return Some(self.memory.differences(id, world).into());
        }
        let networks = plan.network.networks.iter().filter_map(|id| Some((*id, world.nets.get(id)?)));
        let mut leases =
            BTreeMap::from_iter(self.memory.vms.iter().filter_map(|(&vm, it)| Some((vm, it.lease?))));
        let nics = self.running.keys().flat_map(|&vm| world.nics_of(vm));
        leases.extend(nics.filter(|_| world.nets.is_empty()).map(|nic| (nic.vm, nic.lease)));
        self.memory = HostMemory::new(zxid, plan, networks, &leases);
        None
    }
}

const fn tcp(port: u16) -> Traffic {
    Traffic::Ports { transport: Transport::Tcp, ports: Some(Ports { first: port, last: port }) }
}

/// The NICs of the running VMs, and all addresses that the VMs' hosts admit for them.
type Wiring = BTreeMap<VmId, (Vec<AllocatedNic>, BTreeSet<(NetworkId, Lease)>)>;

impl Cloud {
    fn remembering(seed: u64, hosts: u8) -> Self {
        let mut cloud = overlay_cloud(seed, hosts);
        let admin = json!({ "name": "admin", "domain": DomainId::ROOT, "role": "admin", "created_ms": 0 });
        cloud.commit(&Transaction::default().create(path::account(AccountId::from_bytes([7; 16])), &admin));
        cloud.exclusions.ensemble_epoch = Some(1);
        cloud.settle();
        cloud
    }

    fn deploy_at(&mut self, number: usize, network: NetworkId) -> VmId {
        let nics = vec![self.nic(network, None)];
        let vm = self.create_vm(|vm| (vm.nics, vm.restart, vm.size.memory_mib) = (nics, false, 100));
        let host = self.hosts.keys().nth(number).copied();
        self.submit(vm, &VmCommand::Deploy { start: true, host });
        self.settle();
        vm
    }

    fn wiring(&self) -> Wiring {
        let mut all = Wiring::new();
        for (&id, host) in &self.hosts {
            for &vm in host.running.keys() {
                let tables = host.networking.kernel.tables.iter();
                let endpoints =
                    tables.flat_map(|(&network, table)| table.iter().map(move |it| (network, it)));
                let admitted =
                    endpoints.filter(|(_, (_, it))| (it.owner, it.host) == (EndpointOwner::Vm(vm), Some(id)));
                let nics = host.memory.vms.get(&vm).map_or_default(|it| it.nics.clone());
                all.insert(vm, (nics, admitted.map(|(network, (&lease, _))| (network, lease)).collect()));
            }
        }
        all
    }

    /// Restores the backup, and runs without the hosts `absent`. No running VM may lose a NIC or an address meanwhile.
    #[track_caller]
    fn restore_keeping_guests(&mut self, absent: &[usize]) {
        let before = self.wiring();
        self.advance_time(1000);
        self.fault(Fault::BackupIsRestored);
        absent.iter().for_each(|&host| self.partition_host(host));
        self.run_keeping(&before);
    }

    #[track_caller]
    fn run_keeping(&mut self, before: &Wiring) {
        for _ in 0..200 {
            let has_acted = self.control() | self.step_agents(true);
            self.check();
            let now = self.wiring();
            for (vm, (nics, addresses)) in before {
                let is_kept = now.get(vm).is_some_and(|it| it.0 == *nics && it.1.is_superset(addresses));
                assert!(
                    is_kept,
                    "{nics:?} and {addresses:?} became {:?}: {}",
                    now.get(vm),
                    self.describe_all()
                );
            }
            if !has_acted {
                return;
            }
        }
        panic!("the cloud did not converge: {:?}", self.plan().transactions);
    }

    /// Lets the absent hosts return.
    #[track_caller]
    fn reconnect_keeping_guests(&mut self) {
        self.fault(Fault::PartitionsHeal);
        self.run_keeping(&self.wiring());
    }

    fn open_port(&mut self, address: PublicAddressId, port: u16) -> RuleId {
        let network = self.world().public_addresses.spec(address).unwrap().network;
        let rule = FirewallRule { address, traffic: tcp(port), sources: Vec::new(), opened_by: None };
        self.add_rule(network, RuleAction::Firewall(rule))
    }

    fn delete_rule(&mut self, network: NetworkId, rule: RuleId) {
        self.commit(&Transaction::default().delete(NetworkSpec::rule_path(ZONE, network, rule)));
    }

    fn rules(&self, network: NetworkId) -> BTreeSet<RuleId> {
        self.world().nets[&network].rules.keys().copied().collect()
    }

    /// Makes a security group admit exactly these ports.
    fn set_group(&mut self, id: SecurityGroupId, ports: &[u8]) {
        let remote = Remote::Range("0.0.0.0/0".parse().unwrap());
        let rule =
            |&port: &u8| (RuleId::from_bytes([port; 16]), GroupRule { traffic: tcp(port.into()), remote });
        let group = SecurityGroup {
            name: id.to_string(),
            description: String::new(),
            account: ACCOUNT,
            ingress: ports.iter().map(rule).collect(),
            egress: BTreeMap::new(),
            notes: Notes::default(),
        };
        let stored = self.world().nets[&SHARED].groups.get(&id);
        self.commit(&Transaction::default().put(NetworkSpec::group_path(ZONE, id), stored, &group));
    }

    fn group_ports(&self, id: SecurityGroupId) -> Vec<u8> {
        self.world().nets[&SHARED].groups[&id].ingress.keys().map(|it| it.as_bytes()[0]).collect()
    }

    fn gateways(&self) -> Vec<impl PartialEq + std::fmt::Debug + use<>> {
        let all = self.hosts.iter().map(|(&id, host)| (id, &host.networking.kernel.gateways));
        all.flat_map(|(id, all)| {
            all.iter().map(move |(&network, it)| (id, network, it.epoch, it.addresses.clone()))
        })
        .collect()
    }

    fn undecided(&self) -> Vec<&'static str> {
        let all = findings(self.world()).into_iter().filter(|it| it.state == FindingState::Undecided);
        all.map(|it| it.kind).filter(|&kind| kind != "disk").collect()
    }

    fn alert_kinds(&mut self) -> BTreeSet<String> {
        let mut timers = Timers::default();
        for _ in 0..2 {
            alerts::plan(self.world(), self.now_ms, &mut timers)
                .transactions
                .iter()
                .for_each(|it| self.commit(it));
            self.advance_time(31_000);
        }
        self.world().alerts.values().filter(|it| it.is_active()).map(|it| it.kind.clone()).collect()
    }
}

#[test]
fn unknown_vm_keeps_its_address_until_it_ends_even_if_the_backup_gives_that_to_a_deleted_vm() {
    for absent in [&[][..], &[1]] {
        let mut cloud = Cloud::remembering(0, 2);
        let deleted = cloud.deploy_at(0, SHARED);
        cloud.take_backup();
        cloud.submit(deleted, &VmCommand::Destroy { expunge: true });
        cloud.settle();
        let unknown = [(); 2].map(|()| cloud.deploy_at(1, SHARED));
        let leases = unknown.map(|vm| cloud.world().nics_of(vm).next().unwrap().lease);
        cloud.restore_keeping_guests(absent);
        let new = cloud.create_vm(|vm| vm.size.memory_mib = 100);
        cloud.submit(new, &VmCommand::Deploy { start: false, host: None });
        cloud.run_for(3);
        assert_eq!(cloud.world().nics().filter(|nic| !leases.contains(&nic.lease)).count(), 2);
        cloud.reconnect_keeping_guests();
        cloud.hosts.values_mut().for_each(ModelHost::restart_agent);
        cloud.renew_session(1);
        cloud.run_keeping(&cloud.wiring());
        assert!(cloud.alert_kinds().contains("findings-undecided"));

        cloud.hosts.values_mut().for_each(|host| host.running.clear());
        cloud.settle();
        assert!(leases.iter().all(|&lease| cloud.world().nets[&SHARED].endpoint(lease).is_none()));
        cloud.assert_networks_converged(0);
    }
}

#[test]
fn address_of_an_unknown_vm_is_reserved_in_a_network_that_does_not_span_hosts() {
    let mut cloud = Cloud::with_pools(0, 1, 1, Rules::ALL);
    cloud.exclusions.ensemble_epoch = Some(1);
    let deploy = |cloud: &mut Cloud| {
        let vm = cloud.deploy_with(Vec::new()).0;
        cloud.settle();
        (vm, cloud.world().nics_of(vm).next().unwrap().lease)
    };
    let (deleted, _) = deploy(&mut cloud);
    cloud.take_backup();
    cloud.submit(deleted, &VmCommand::Destroy { expunge: true });
    cloud.settle();
    let leases = [(); 2].map(|()| deploy(&mut cloud).1);
    cloud.restore_keeping_guests(&[]);
    deploy(&mut cloud);
    assert_eq!(cloud.world().nics().filter(|nic| !leases.contains(&nic.lease)).count(), 2);
}

// Test tags: slow
#[test]
fn unknown_network_keeps_its_gateway_addresses_and_rules() {
    for (is_vpc, absent) in
        [(false, &[][..]), (false, &[0]), (false, &[1]), (true, &[]), (true, &[0]), (true, &[1])]
    {
        let mut cloud = Cloud::remembering(0, 2);
        cloud.add_uplink(3);
        let old = cloud.create_network(STRANGER);
        let (released, _) = cloud.associate(old);
        cloud.settle();
        cloud.take_backup();
        cloud.release(released);
        cloud.settle();
        let network = if is_vpc { cloud.create_vpc() } else { cloud.create_network(ACCOUNT) };
        let (address, _) = cloud.associate(network);
        if is_vpc {
            let tier = cloud.create_tier(network, ACCOUNT);
            cloud.add_tier_balancer(address, tier, 2);
        } else {
            let members = [0, 1].map(|host| cloud.deploy_at(host, network));
            cloud.add_balancer(address, members.into());
        }
        cloud.settle();
        let actions = |cloud: &Cloud| {
            Vec::from_iter(cloud.world().nets[&network].rules.values().map(|it| it.action.clone()))
        };
        let before = (cloud.gateways(), actions(&cloud));

        cloud.restore_keeping_guests(absent);
        if !absent.is_empty() {
            let mut tables = cloud.hosts.values().flat_map(|it| {
                it.networking.kernel.tables.iter().filter(|it| *it.0 != SHARED && !it.1.is_empty())
            });
            assert!(tables.all(|(_, table)| {
                table.get(&Lease([10, 1, 0, 1].into())).is_some_and(|it| it.host.is_some())
            }));
            let (_, job) = cloud.associate(old);
            cloud.run_for(3);
            assert!(cloud.failure(job).unwrap().text.contains("may be in use"));
        }
        cloud.reconnect_keeping_guests();
        assert_eq!((cloud.gateways(), actions(&cloud)), before, "{is_vpc}, {absent:?}");
        assert_eq!(Vec::from_iter(cloud.world().public_addresses.keys()), [&address]);
        let (_, job) = cloud.associate(old);
        cloud.settle();
        assert_eq!(cloud.failure(job), None);
    }
}

#[test]
fn running_vm_keeps_its_newer_nic_address_and_security_group() {
    let mut cloud = Cloud::remembering(0, 2);
    let vm = cloud.deploy_at(1, SHARED);
    cloud.take_backup();
    let (network, group) = (cloud.create_network(ACCOUNT), SecurityGroupId::from_bytes([1; 16]));
    cloud.set_group(group, &[80]);
    cloud.change_vm(vm, |vm| vm.security_groups = [group].into());
    let nic = cloud.nic(network, None);
    cloud.update_nics(vm, |nics| nics.push(nic));
    cloud.settle();
    cloud.add_secondary(vm, None);
    cloud.settle();
    let recorded = |cloud: &Cloud| {
        let secondaries = Vec::from_iter(cloud.world().secondary_addresses_of(vm).map(|it| it.lease));
        (
            Vec::from_iter(cloud.world().nics_of(vm)),
            secondaries,
            cloud.world().vms.spec(vm).unwrap().security_groups.clone(),
        )
    };
    let before = recorded(&cloud);
    cloud.restore_keeping_guests(&[]);
    assert_eq!((recorded(&cloud), cloud.group_ports(group)), (before, vec![80]));
    cloud.assert_networks_converged(0);
}

#[test]
fn rules_follow_a_late_host_without_undoing_changes_since_the_restore() {
    let mut cloud = Cloud::remembering(0, 1);
    let (network, group) = (cloud.create_network(ACCOUNT), SecurityGroupId::from_bytes([1; 16]));
    let (address, _) = cloud.associate(network);
    let [kept, deleted, deleted_later] = [1, 2, 3].map(|port| cloud.open_port(address, port));
    cloud.set_group(group, &[1, 2, 3]);
    cloud.settle();
    cloud.take_backup();
    cloud.delete_rule(network, deleted);
    let added = cloud.open_port(address, 4);
    cloud.set_group(group, &[1, 3, 4]);
    cloud.settle();

    cloud.restore_keeping_guests(&[0]);
    cloud.delete_rule(network, deleted_later);
    let added_later = cloud.open_port(address, 5);
    cloud.set_group(group, &[1, 2, 5]);
    cloud.reconnect_keeping_guests();
    assert_eq!(
        (cloud.rules(network), cloud.group_ports(group)),
        ([kept, added, added_later].into(), vec![1, 4, 5])
    );
    assert_eq!(cloud.undecided(), [""; 0]);
}

#[test]
fn newest_host_decides_and_one_that_is_older_than_the_backup_changes_nothing() {
    for absent in [&[][..], &[0], &[1], &[2]] {
        let mut cloud = Cloud::remembering(0, 3);
        let group = SecurityGroupId::from_bytes([1; 16]);
        (1..3).for_each(|host| _ = cloud.deploy_at(host, SHARED));
        for (ports, leaving) in [([1, 9], Some(1)), ([2, 9], None), ([3, 9], Some(2)), ([4, 9], None)] {
            cloud.set_group(group, &ports);
            cloud.run_for(3);
            leaving
                .into_iter()
                .for_each(|host| cloud.hosts.values_mut().nth(host).unwrap().is_partitioned = true);
            if ports[0] == 2 {
                cloud.take_backup();
            }
        }
        cloud.restore_keeping_guests(absent);
        assert_eq!(cloud.group_ports(group), [if absent == [0] { 3 } else { 4 }, 9], "{absent:?}");
        cloud.reconnect_keeping_guests();
        assert_eq!(cloud.group_ports(group), [4, 9], "{absent:?}");
    }
}

#[test]
fn rules_that_no_host_knows_apply_with_an_alert() {
    for is_forgotten in [false, true] {
        let mut cloud = Cloud::remembering(0, 1);
        let (address, _) = cloud.associate(SHARED);
        let rule = cloud.open_port(address, 22);
        cloud.settle();
        cloud.take_backup();
        if is_forgotten {
            cloud.hosts.values_mut().for_each(|host| host.memory = HostMemory::default());
        }
        cloud.restore_keeping_guests(&[]);
        assert_eq!(cloud.rules(SHARED), [rule].into());
        assert_eq!(cloud.undecided().contains(&"rules"), is_forgotten);
        assert_eq!(cloud.alert_kinds().contains("rules-unconfirmed"), is_forgotten);
        cloud.open_port(address, 80);
        assert_eq!(cloud.undecided(), [""; 0]);
    }
}

#[test]
fn recovery_makes_no_host_offer_its_memory() {
    let mut cloud = Cloud::remembering(0, 2);
    cloud.deploy_at(1, SHARED);
    (cloud.exclusions.ensemble_epoch, cloud.exclusions.recovered_epoch) = (Some(100_000), 100_000);
    cloud.renew_session(1);
    cloud.run_keeping(&cloud.wiring());
    assert!(cloud.world().hosts.values().all(|it| it.plan.as_ref().unwrap().network.followed_zxid.is_none()));
    assert!(cloud.world().restored_networks.is_empty() && findings(cloud.world()).is_empty());
}

fn restore_after_random_changes(seed: u64) {
    let mut cloud = Cloud::remembering(seed, 3);
    if seed.is_multiple_of(2) {
        cloud.add_uplink(3);
    }
    for step in 0..50 {
        cloud.change_networks_randomly();
        if step % 4 == 0 {
            let host = cloud.rng.usize(..3);
            cloud.deploy_at(host, SHARED);
            cloud.submit_random_command();
        }
        cloud.settle();
        if step == 20 {
            cloud.take_backup();
        }
    }
    let public = |cloud: &Cloud| {
        let gateways = cloud.hosts.values().flat_map(|host| &host.networking.kernel.gateways);
        BTreeSet::from_iter(
            gateways.flat_map(|(&id, it)| it.addresses.values().map(move |&address| (id, address))),
        )
    };
    let before = public(&cloud);
    cloud.restore_keeping_guests([&[][..], &[0], &[1, 2]][seed as usize % 3]);
    cloud.reconnect_keeping_guests();
    assert!(public(&cloud).is_superset(&before), "{before:?} became {:?}", public(&cloud));
}

// Test tags: slow
#[test]
fn no_guest_loses_a_nic_or_an_address_after_random_changes() {
    let fails = |&seed: &u64| std::panic::catch_unwind(|| restore_after_random_changes(seed)).is_err();
    assert_eq!(
        Vec::from_iter((0..zabra_testkit::rounds(6) as u64).filter(fails)),
        [0; 0],
        "these seeds fail"
    );
}
