//! Tests of individual network scenarios, which check the results and messages that users see.

use corral_model::settings::LB_DRAIN_TIMEOUT;
use corral_model::{
    Cidr, Facts, FirewallRule, ForwardRule, Gateway, HostId, JobId, Lease, NetworkCommand, NetworkFacts,
    NetworkId, PageChanges, Ports, RuleAction, Scope, SecurityGroupId, Traffic, Transaction, Transport,
    VmCommand, VmId, VmState, Write, path,
};
use corral_planner::controller::{self, network_obstacle};
use corral_planner::settings::{self, NetworkSetting};

use super::user::{SHARED, STRANGER};
use super::{balanced_cloud, overlay_cloud};
use crate::cloud::{Cloud, Fault};
use crate::simulation::{ACCOUNT, ZONE};

impl Cloud {
    /// Returns the error of a finished job, or an empty text if the job succeeded.
    #[track_caller]
    pub(super) fn error_of(&self, job: JobId) -> &str {
        let outcome = self.world().jobs[&job].outcome.as_ref().expect("the job should have finished");
        outcome.failure.as_ref().map_or("", |failure| &failure.text)
    }

    pub(super) fn gateway(&self, network: NetworkId) -> Gateway {
        self.world().nets.status(network).unwrap().gateway.unwrap()
    }

    fn number_of(&self, host: HostId) -> usize {
        self.hosts.keys().position(|id| *id == host).unwrap()
    }

    fn addresses_of(&self, vm: VmId) -> Vec<String> {
        self.world().nics_of(vm).map(|nic| nic.lease.0.to_string()).collect()
    }

    fn first_vm(&self) -> VmId {
        *self.world().vms.keys().next().unwrap()
    }

    fn draining(&self, network: NetworkId) -> usize {
        self.world().nets[&network].endpoints().filter(|(_, endpoint)| endpoint.draining).count()
    }

    /// Replaces each host's report on its uplink, and runs the controller.
    fn set_dead_uplinks(&mut self, dead: &[HostId]) {
        for host in self.world().hosts.keys().copied().collect::<Vec<_>>() {
            let mut report = self.world().hosts.status(host).unwrap().record.clone();
            report.network.uplink_problem =
                dead.contains(&host).then(|| "the uplink up0 has no carrier".into());
            self.commit(&Transaction::default().overwrite(path::report(ZONE, host), &report));
        }
        for transaction in controller::plan(self.world(), self.now_ms) {
            self.commit(&transaction);
        }
    }

    fn set_abilities(&mut self, number: usize, network: Option<NetworkFacts>) {
        let (&id, host) = self.world().hosts.iter().nth(number).unwrap();
        let before = host.facts.as_ref().unwrap();
        let facts = Facts { network, ..before.record.clone() };
        self.commit(&Transaction::default().set(path::facts(ZONE, id), before, &facts));
    }
}

#[test]
fn cloud_without_overlay_networks_writes_only_the_earlier_storage_format() {
    let mut cloud = crate::settled(2, 2);
    let nic = cloud.nic(SHARED, Some([10, 77, 0, 99]));
    let (_, refused) = cloud.deploy_with(vec![nic]);
    cloud.submit(cloud.first_vm(), &VmCommand::Migrate { host: None });
    cloud.settle();
    assert!(cloud.error_of(refused).contains("network.overlay"));
    for (path, node) in cloud.ensemble.nodes().filter(|(path, _)| !path.ends_with("/facts")) {
        let text = node.map_or_default(|(data, _)| String::from_utf8_lossy(data));
        assert!(!["/nets/", "/peers/", "/counters/"].iter().any(|new| path.contains(new)), "{path}");
        assert!(
            !["\"nics\"", "\"networks\"", "\"drain\"", "deadline"].iter().any(|new| text.contains(new)),
            "{text}"
        );
    }
}

#[test]
fn enabling_the_overlay_requires_all_hosts_and_keeps_addresses_and_running_vms() {
    let mut cloud = crate::settled(2, 2);
    let change = |cloud: &Cloud, setting| settings::change(cloud.world(), setting);
    assert!(
        change(&cloud, NetworkSetting::Uplink(Some("eth1".into())))
            .unwrap_err()
            .contains("needs network.overlay")
    );
    let outdated = change(&cloud, NetworkSetting::Overlay(true)).unwrap();
    cloud.set_abilities(1, None);
    assert!(cloud.ensemble.commit(&outdated).is_err(), "a host was downgraded meanwhile");
    assert!(
        change(&cloud, NetworkSetting::Overlay(true))
            .unwrap_err()
            .contains("host h1: it has not reported its network features")
    );
    cloud.set_abilities(1, Some(NetworkFacts::default()));

    let before = cloud.world().clone();
    cloud.submit(cloud.first_vm(), &VmCommand::Reboot { forced: true });
    let stale = controller::plan(cloud.world(), cloud.now_ms);
    let (vm, backup) = (cloud.first_vm(), cloud.ensemble.clone());
    cloud.set(NetworkSetting::Overlay(true));
    assert!(cloud.ensemble.commit(&stale[0]).is_err(), "a decision without pages came too late");
    assert!(backup.clone().commit(&stale[0]).is_ok());
    cloud.settle();
    cloud.assert_networks_converged(0);
    let world = cloud.world();
    assert_eq!(world.nets.spec(SHARED).unwrap().mtu, 1500);
    assert!(world.nics().eq(before.nics()));
    assert!(
        world
            .vms
            .iter()
            .eq(world.vms.iter().map(|(id, it)| (id, if *id == vm { it } else { &before.vms[id] })))
    );
    assert_eq!(world.peers.values().map(|page| page.peers.len()).collect::<Vec<_>>(), [2]);
    assert!(change(&cloud, NetworkSetting::Overlay(false)).unwrap_err().contains("cannot be turned off"));
    for name in ["eth0; ls", "-x", "a234567890123456"] {
        assert!(change(&cloud, NetworkSetting::Uplink(Some(name.into()))).is_err(), "{name}");
    }
}

#[test]
fn peer_list_and_host_addresses_are_updated_when_hosts_change() {
    let mut cloud = overlay_cloud(0, 70);
    let pages = |cloud: &Cloud| cloud.world().peers.values().map(|page| page.peers.len()).collect::<Vec<_>>();
    assert_eq!((pages(&cloud), cloud.world().nets.spec(SHARED).unwrap().mtu), (vec![64, 6], 1370));
    let leases =
        |cloud: &Cloud| cloud.world().nets[&SHARED].endpoints().map(|(lease, _)| lease).collect::<Vec<_>>();
    assert_eq!(leases(&cloud), [Lease([10, 77, 0, 254].into())]);
    cloud.without_host(0, |cloud| {
        cloud.settle();
        assert_eq!((pages(cloud), leases(cloud)), (vec![63, 6], vec![]));
    });
    cloud.settle();
    assert_eq!(pages(&cloud), [64, 6]);
    cloud.assert_networks_converged(0);
}

#[test]
fn nic_gets_its_requested_address_or_the_job_fails_with_a_reason() {
    let mut cloud = overlay_cloud(0, 2);
    let (back, foreign) = (cloud.create_network(ACCOUNT), cloud.create_network(STRANGER));
    let nics = vec![cloud.nic(back, Some([10, 1, 0, 3])), cloud.nic(SHARED, None)];
    let (vm, _) = cloud.deploy_with(nics);
    cloud.settle();
    assert_eq!(cloud.addresses_of(vm), ["10.1.0.3", "10.77.0.2"]);
    for (network, address, error) in [
        (back, Some([10, 1, 0, 3]), "10.1.0.3 is not a free address of network back"),
        (back, Some([10, 1, 0, 1]), "not a free address"),
        (back, Some([10, 1, 0, 7]), "not a free address"),
        (back, Some([10, 2, 0, 2]), "not a free address"),
        (foreign, None, "the VM's account has no network"),
        (SHARED, None, "only one NIC in each network"),
    ] {
        let nics = vec![cloud.nic(SHARED, None), cloud.nic(network, address)];
        let (_, job) = cloud.deploy_with(nics);
        cloud.settle();
        assert!(cloud.error_of(job).contains(error), "{}", cloud.error_of(job));
    }
    let (other, _) = cloud.deploy_with(Vec::new());
    cloud.settle();
    for (network, addresses) in [(foreign, &["10.77.0.3"][..]), (back, &["10.77.0.3", "10.1.0.2"])] {
        let nic = cloud.nic(network, None);
        let job = cloud.update_nics(other, |nics| nics.push(nic));
        cloud.settle();
        assert_eq!(
            (cloud.error_of(job).is_empty(), cloud.addresses_of(other)),
            (network == back, addresses.iter().map(ToString::to_string).collect())
        );
    }
    assert!(cloud.world().nets[&back].endpoint(Lease([10, 1, 0, 2].into())).unwrap().secondary);
    let job = cloud.update_nics(vm, |nics| nics.truncate(1));
    cloud.settle();
    assert_eq!((cloud.error_of(job), cloud.addresses_of(vm).len()), ("", 1));
    cloud.assert_networks_converged(0);
}

#[test]
fn address_records_are_updated_when_a_vm_changes_its_name_or_security_groups() {
    let mut cloud = overlay_cloud(0, 1);
    let [first, second] = [(); 2].map(|()| cloud.deploy_with(Vec::new()).0);
    let group = SecurityGroupId::from_bytes([1; 16]);
    let mut rename = |vm, name: &str| {
        cloud.settle();
        cloud.change_vm(vm, |vm| (vm.name, vm.security_groups) = (name.into(), [group].into()));
        cloud.settle();
        let endpoint =
            |vm| cloud.world().nets[&SHARED].endpoint(cloud.world().vms.status(vm).unwrap().lease).unwrap();
        assert!(endpoint(vm).groups.contains(&group));
        [first, second].map(|vm| endpoint(vm).name.clone())
    };
    assert_eq!(rename(first, "web"), ["web", "vm-2"]);
    assert_eq!(rename(second, "WEB"), ["web", ""]);
    assert_eq!(rename(first, "db"), ["db", "WEB"]);
}

#[test]
fn vms_and_gateways_are_not_placed_on_hosts_that_lack_the_required_networking() {
    let mut cloud = overlay_cloud(0, 1);
    let problem = Some("haproxy is missing; run apt-get install haproxy".to_owned());
    cloud
        .set_abilities(0, Some(NetworkFacts { gateway_problem: problem.clone(), ..NetworkFacts::default() }));
    let network = cloud.create_network(ACCOUNT);
    let (nic, (_, associate)) = (cloud.nic(network, None), cloud.associate(network));
    let (vm, _) = cloud.deploy_with(vec![nic]);
    cloud.run_for(10);
    let why = network_obstacle(cloud.world(), network).unwrap();
    assert!(
        why.ends_with("Host h0 cannot run gateways: haproxy is missing; run apt-get install haproxy."),
        "{why}"
    );
    assert!(cloud.error_of(associate).ends_with(&why) && cloud.world().public_addresses.is_empty());
    assert!(controller::obstacle(cloud.world(), vm, 0).unwrap().ends_with(&why));

    cloud.set_abilities(0, Some(NetworkFacts { overlay_problem: problem, ..NetworkFacts::default() }));
    let (_, deploy) = cloud.deploy_with(Vec::new());
    cloud.settle();
    assert_eq!(cloud.error_of(deploy), "no host can accept the VM: 1 host lacks overlay network support");
}

#[test]
fn gateway_gets_a_higher_epoch_whenever_its_host_can_no_longer_run_it() {
    type Event = fn(&mut Cloud, NetworkId, usize);
    let events: [(Event, bool); 5] = [
        (|cloud, _, host| cloud.partition_host(host), true),
        (|cloud, _, host| cloud.put_into_maintenance(&[host]), true),
        (|cloud, _, host| cloud.without_host(host, Cloud::settle), true),
        (|cloud, _, _| cloud.silence_a_gateway(), false),
        (|cloud, network, _| _ = cloud.submit(network, &NetworkCommand::Restart), false),
    ];
    for (event, moves) in events {
        let (mut cloud, network, _) = balanced_cloud(0, 2, 0);
        let before = cloud.gateway(network);
        let number = cloud.number_of(before.host);
        event(&mut cloud, network, number);
        cloud.step_agents(true);
        cloud.control_with_fences();
        let after = cloud.gateway(network);
        assert_eq!((after.epoch, after.host != before.host), (before.epoch.next(), moves));
        cloud.settle();
        assert_eq!(cloud.gateway(network), after);
        assert!(cloud.world().jobs.keys().all(|&job| cloud.error_of(job).is_empty()));
        cloud.assert_networks_converged(0);
    }
}

#[test]
fn gateway_failover_is_briefly_delayed_while_its_agent_restarts() {
    let (mut cloud, network, _) = balanced_cloud(0, 2, 0);
    let before = cloud.gateway(network);
    let stale = cloud.stop_agent(cloud.number_of(before.host));
    cloud.control_from(&stale);
    let plan = controller::plan_without(cloud.world(), cloud.now_ms, &controller::Exclusions::default());
    assert_eq!(
        (cloud.gateway(network), plan.transactions, plan.wake_ms),
        (before, vec![], Some(cloud.now_ms + 20_000))
    );
    cloud.advance_time(20_000);
    cloud.control_with_fences();
    assert_ne!(cloud.gateway(network).host, before.host);
}

#[test]
fn network_tables_stay_unchanged_while_the_ensemble_or_the_agent_is_down() {
    let (mut cloud, ..) = balanced_cloud(0, 3, 3);
    let tables = |cloud: &Cloud| {
        let kernels = cloud.hosts.values().map(|host| &host.networking.kernel);
        kernels
            .map(|it| (it.tables.clone(), it.gateways.values().map(|it| it.epoch).collect()))
            .collect::<Vec<(_, Vec<_>)>>()
    };
    let before = tables(&cloud);
    (0..3).for_each(|host| cloud.partition_host(host));
    (0..5).for_each(|_| cloud.fault(Fault::AgentRestarts));
    cloud.advance_time(600_000);
    cloud.run_for(20);
    assert_eq!(tables(&cloud), before);
    cloud.settle();
    assert_eq!(tables(&cloud), before);
}

#[test]
fn addresses_released_while_their_gateway_is_unreachable_stay_reserved_without_delaying_jobs() {
    let mut cloud = overlay_cloud(0, 2);
    cloud.add_uplink(1);
    let network = cloud.create_network(ACCOUNT);
    let (address, _) = cloud.associate(network);
    cloud.settle();
    assert!(settings::change(cloud.world(), NetworkSetting::Uplink(None)).unwrap_err().contains("in use"));
    cloud.partition_host(cloud.number_of(cloud.gateway(network).host));
    let release = cloud.release(address);
    cloud.run_for(10);
    let (delete, (_, associate)) = (cloud.delete_network(network), cloud.associate(SHARED));
    cloud.run_for(10);
    assert_eq!((cloud.error_of(release), cloud.error_of(delete)), ("", ""));
    assert!(cloud.error_of(associate).contains("all public addresses are taken"));
    assert!(network_obstacle(cloud.world(), network).unwrap().contains("has not confirmed"));
    cloud.settle();
    let (address, _) = cloud.associate(SHARED);
    cloud.settle();
    assert_eq!(cloud.world().public_addresses.status(address).unwrap().address.to_string(), "198.51.100.2");
    assert_eq!(cloud.ensemble.paths().find(|path| path.contains(&format!("/nets/{network}"))), None);
    cloud.assert_networks_converged(0);
}

#[test]
fn a_job_fails_after_a_minute_if_the_gateway_does_not_respond() {
    let (mut cloud, network, address) = balanced_cloud(0, 1, 0);
    cloud.hosts.values_mut().for_each(|host| host.is_partitioned = true);
    cloud.add_balancer(address, [].into());
    let job = cloud.submit(network, &NetworkCommand::Apply);
    cloud.run_for(3);
    assert_eq!(cloud.world().jobs[&job].outcome, None);
    cloud.advance_time(60_000);
    cloud.run_for(1);
    assert!(
        cloud.error_of(job).contains("The gateway on host h0 has not applied"),
        "{}",
        cloud.error_of(job)
    );
}

#[test]
fn expunging_a_vm_removes_its_network_rules_and_allows_its_network_to_be_deleted() {
    let (mut cloud, network, address) = balanced_cloud(0, 2, 1);
    let (vm, ports) = (cloud.first_vm(), Ports { first: 22, last: 22 });
    let forward = ForwardRule {
        address,
        transport: Transport::Tcp,
        public: ports,
        private: ports,
        vm,
        vm_address: None,
    };
    let opened_by = Some(cloud.add_rule(network, RuleAction::Forward(forward)));
    let firewall = FirewallRule { address, traffic: Traffic::All, sources: vec![Cidr::ALL], opened_by };
    cloud.add_rule(network, RuleAction::Firewall(firewall));
    cloud.change_address(address, |address| address.static_nat = Some(vm));
    let refused = cloud.delete_network(network);
    cloud.settle();
    assert!(cloud.error_of(refused).contains("VMs still have NICs"));
    assert_eq!(cloud.world().nets[&network].rules.len(), 3);
    cloud.submit(vm, &VmCommand::Destroy { expunge: true });
    cloud.settle();
    assert_eq!(cloud.world().nets[&network].rules.len(), 1);
    cloud.assert_networks_converged(0);
    let job = cloud.delete_network(network);
    cloud.settle();
    assert_eq!((cloud.error_of(job), cloud.world().nets.len()), ("", 1));
    cloud.assert_networks_converged(0);
}

#[test]
fn load_balancer_draining_lasts_at_most_30_seconds_and_is_skipped_when_a_vm_is_force_stopped() {
    for forced in [false, true] {
        let (mut cloud, ..) = balanced_cloud(0, 1, 1);
        let vm = cloud.first_vm();
        cloud.submit(vm, &VmCommand::Stop { forced: false });
        cloud.control_with_fences();
        cloud.advance_time(29_000);
        cloud.control_with_fences();
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Running);
        assert!(controller::obstacle(cloud.world(), vm, 0).unwrap().contains("load balancer connections"));
        if forced {
            cloud.submit(vm, &VmCommand::Stop { forced });
        } else {
            cloud.advance_time(1_000);
        }
        cloud.control_with_fences();
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopping);
    }
}

#[test]
fn load_balancer_draining_obeys_the_configured_timeout() {
    let (mut cloud, ..) = balanced_cloud(0, 1, 1);
    crate::settings::set(&mut cloud, &LB_DRAIN_TIMEOUT, Scope::Cloud, "90");
    let vm = cloud.first_vm();
    cloud.submit(vm, &VmCommand::Stop { forced: false });
    cloud.control_with_fences();
    for (ms, state) in [(89_000, VmState::Running), (1_000, VmState::Stopping)] {
        cloud.advance_time(ms);
        cloud.control_with_fences();
        assert_eq!(VmState::of(cloud.world(), vm), state);
    }
}

#[test]
fn host_maintenance_never_drains_all_members_of_a_load_balancer_at_once() {
    for members in [1, 4] {
        let (mut cloud, network, _) = balanced_cloud(0, 2, members);
        let host = cloud.hosts_of(cloud.first_vm())[0];
        cloud.put_into_maintenance(&[host]);
        let draining = (0..40).map(|_| {
            cloud.run_for(1);
            cloud.draining(network)
        });
        let most = draining.max().unwrap();
        assert!(most < members && (most > 0) == (members > 1), "{most} of {members} were draining");
        assert!(cloud.world().vms.keys().all(|&vm| cloud.hosts_of(vm) == [1 - host]));
        cloud.assert_networks_converged(0);
    }
}

#[test]
fn failover_in_a_large_network_logs_only_the_endpoints_that_moved() {
    let mut cloud = overlay_cloud(0, 2);
    for number in 0..70 {
        let vm = cloud.create_vm(|vm| (vm.size.disk_mib, vm.size.memory_mib, vm.restart) = (10, 100, true));
        cloud.submit(vm, &VmCommand::Deploy { start: number % 20 == 0, host: None });
    }
    cloud.run_for(3);
    let moved = cloud.world().vms.keys().filter(|&&vm| cloud.hosts_of(vm) == [1]).count();
    let mut pages = cloud.world().nets[&SHARED].pages.clone();
    cloud.partition_host(1);
    let mut logged = 0;
    for transaction in controller::plan(cloud.world(), cloud.now_ms) {
        cloud.commit(&transaction);
        for write in transaction.writes.iter().filter(|write| PageChanges::is_slot(write.path())) {
            let (Write::Create { data, .. } | Write::Set { data, .. }) = write else { panic!("{write:?}") };
            for (number, change) in PageChanges::decode(data).unwrap().pages {
                logged += change.endpoints.len();
                assert!(change.apply(pages.get_mut(&number).unwrap()));
            }
        }
    }
    assert_eq!((moved, logged), (2, 2));
    assert_eq!(pages, cloud.world().nets[&SHARED].pages);
}

#[test]
fn deleting_a_network_removes_its_change_log() {
    let mut cloud = overlay_cloud(0, 1);
    let network = cloud.create_network(ACCOUNT);
    cloud
        .commit(&Transaction::default().create(PageChanges::path(ZONE, network, 3), &PageChanges::default()));
    cloud.settle();
    cloud.delete_network(network);
    cloud.settle();
    assert!(!cloud.world().nets.contains_key(&network));
}

#[test]
fn gateway_leaves_a_dead_uplink_only_for_a_working_one() {
    let (mut cloud, without_uplink, _) = balanced_cloud(1, 3, 1);
    cloud.add_uplink(3);
    let network = cloud.create_network(ACCOUNT);
    cloud.associate(network);
    cloud.settle();
    let hosts: Vec<_> = cloud.world().hosts.keys().copied().collect();
    let (before, other) = (cloud.gateway(network), cloud.gateway(without_uplink));

    cloud.set_dead_uplinks(&hosts);
    assert_eq!(cloud.gateway(network), before);
    let reason = network_obstacle(cloud.world(), network).unwrap();
    assert!(reason.contains("the uplink up0 has no carrier"), "{reason}");

    let working = *hosts.iter().find(|&&host| host != before.host && host != other.host).unwrap();
    cloud.set_dead_uplinks(&hosts.into_iter().filter(|&host| host != working).collect::<Vec<_>>());
    assert_eq!((cloud.gateway(network).host, cloud.gateway(without_uplink)), (working, other));
    cloud.settle();
    assert_eq!(network_obstacle(cloud.world(), network), None);
}

#[test]
fn secondary_address_has_one_owner_and_can_leave_a_lost_host() {
    let (mut cloud, network, public) = balanced_cloud(0, 2, 2);
    let vms: Vec<_> = cloud.world().vms.keys().copied().collect();
    let (floating, ports) = ([10, 1, 0, 6], Ports { first: 22, last: 22 });
    let jobs = [0, 1].map(|index| cloud.add_secondary(vms[index], Some(floating)).unwrap());
    cloud.settle();
    let winner = usize::from(!cloud.error_of(jobs[0]).is_empty());
    assert!(
        cloud.error_of(jobs[winner]).is_empty()
            && cloud.error_of(jobs[1 - winner]).contains("not a free address")
    );

    // The API refuses to release an address that a rule uses, but two requests can race.
    let (vm, vm_address) = (vms[winner], Some(Lease(floating.into())));
    let forward = ForwardRule {
        address: public,
        transport: Transport::Tcp,
        public: ports,
        private: ports,
        vm,
        vm_address,
    };
    let rule = cloud.add_rule(network, RuleAction::Forward(forward));
    cloud.change_address(public, |it| (it.static_nat, it.static_nat_address) = (Some(vm), vm_address));
    cloud.settle();
    assert!(cloud.world().nets[&network].rules.contains_key(&rule));
    cloud.partition_host(cloud.hosts_of(vm)[0]);
    let removal = cloud.remove_secondary(vm).unwrap();
    cloud.control_with_fences();
    let addition = cloud.add_secondary(vms[1 - winner], Some(floating)).unwrap();
    cloud.control_with_fences();
    assert_eq!((cloud.error_of(removal), cloud.error_of(addition)), ("", ""));
    cloud.settle();
    assert!(!cloud.world().nets[&network].rules.contains_key(&rule));
    assert_eq!(cloud.world().public_addresses.spec(public).unwrap().static_nat, None);
    cloud.assert_networks_converged(0);
}

#[test]
fn concurrent_requests_do_not_exceed_an_accounts_secondary_addresses_in_the_shared_network() {
    let mut cloud = overlay_cloud(0, 1);
    let vms = [(); 3].map(|()| cloud.deploy_with(Vec::new()).0);
    cloud.settle();
    let jobs: Vec<_> = (0..24).map(|turn| cloud.add_secondary(vms[turn % 3], None).unwrap()).collect();
    cloud.settle();
    let refused = jobs.iter().filter(|&&job| cloud.error_of(job).contains("in the shared network")).count();
    assert_eq!(refused, 4);
    cloud.submit(vms[0], &VmCommand::Destroy { expunge: true });
    cloud.settle();
    cloud.assert_networks_converged(0);
}

#[test]
fn address_of_a_host_is_never_allocated_and_is_taken_from_its_gateway() {
    let mut cloud = overlay_cloud(0, 1);
    cloud.add_uplink(3);
    let host = *cloud.hosts.keys().next().unwrap();
    let set_address = |cloud: &mut Cloud, address: &str| {
        let before = cloud.world().hosts[&host].facts.as_ref().unwrap();
        let facts = Facts { address: address.into(), ..before.record.clone() };
        cloud.commit(&Transaction::default().set(path::facts(ZONE, host), before, &facts));
    };
    set_address(&mut cloud, "198.51.100.2");
    let (public, _) = cloud.associate(SHARED);
    cloud.control_with_fences();
    assert_eq!(cloud.world().public_addresses.status(public).unwrap().address.to_string(), "198.51.100.3");
    for (address, is_held) in [("198.51.100.3", false), ("198.51.100.2", true)] {
        set_address(&mut cloud, address);
        cloud.control_with_fences();
        let allocation = cloud.world().nets.status(SHARED).unwrap();
        assert_eq!(allocation.addresses.contains_key(&public), is_held);
        assert_eq!(allocation.remark.iter().any(|it| it.contains("198.51.100.3 belongs to host")), !is_held);
    }
}

#[test]
fn ipv6_subnet_is_reused_only_after_the_last_gateway_of_its_network_is_gone() {
    let mut cloud = overlay_cloud(0, 2);
    let (subnet, network) = (cloud.free_subnet(), cloud.create_network(ACCOUNT));
    cloud.settle();
    cloud.partition_host(cloud.gateway_host());
    cloud.delete_network(network);
    cloud.run_for(20);
    assert_ne!(cloud.free_subnet(), subnet);
    cloud.fault(Fault::PartitionsHeal);
    cloud.settle();
    // The creation fails if the reservation is left.
    let successor = cloud.create_network(ACCOUNT);
    assert_eq!(cloud.world().nets.spec(successor).unwrap().ipv6, subnet);
}
