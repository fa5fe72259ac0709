//! The placement of VMs in LAN networks.

use corral_model::{
    HostReport, Lan, NetworkId, NetworkRole, NetworkSpec, Resource as _, Transaction, VmCommand, VmId, path,
};
use corral_planner::controller::{self, FailoverObstacle, failover_obstacle, network_obstacle};
use corral_planner::{FailoverRoom, trust};

use super::overlay_cloud;
use crate::cloud::Cloud;
use crate::simulation::{ACCOUNT, ZONE};

impl Cloud {
    fn set_bridges(&mut self, has_bridge: [bool; 3]) {
        for (host, has_bridge) in self.hosts.values_mut().zip(has_bridge) {
            host.networking.kernel.lacks_bridge = !has_bridge;
        }
        self.run_for(10);
    }

    fn set_encrypted(&mut self, is_encrypted: bool) {
        let mut zone = self.world().zone().unwrap().1.clone();
        zone.networking.encrypted = is_encrypted;
        self.commit(&Transaction::default().overwrite(path::zone(ZONE), &zone));
    }
}

/// Returns an encrypted cloud with a LAN network, and a VM on the second host, which alone has the bridge.
fn lan_cloud() -> (Cloud, NetworkId, VmId) {
    let mut cloud = overlay_cloud(0, 3);
    cloud.set_encrypted(true);
    cloud.set_bridges([false, true, false]);
    let network =
        cloud.create_network_as(ACCOUNT, NetworkRole::Lan(Lan { bridge: "br0".into(), vlan: None }));
    let known = cloud.world().nets.spec(network).unwrap().record.clone();
    let spec = NetworkSpec { range: Lan::placeholders(), router: [240, 0, 0, 1].into(), ..known };
    cloud.commit(&Transaction::default().overwrite(NetworkSpec::path(ZONE, network), &spec));
    let nic = cloud.nic(network, None);
    let (vm, deploy) = cloud.deploy_with(vec![nic]);
    cloud.settle();
    assert_eq!((cloud.error_of(deploy), cloud.hosts_of(vm)), ("", vec![1]));
    assert_eq!(cloud.world().nets.status(network).unwrap().gateway, None);
    assert_eq!(network_obstacle(cloud.world(), network), None);
    (cloud, network, vm)
}

#[test]
fn vm_migrates_and_fails_over_only_to_a_host_with_the_bridge() {
    let (mut cloud, _, vm) = lan_cloud();
    let predicted = |cloud: &Cloud| {
        let (world, room) = (cloud.world(), FailoverRoom::default());
        let (spec, allocation) = (world.vms.spec(vm).unwrap(), world.vms.status(vm).unwrap());
        failover_obstacle(world, &room, (vm, spec), allocation, allocation.host.unwrap())
    };
    let migrate = cloud.submit(vm, &VmCommand::Migrate { host: None });
    cloud.settle();
    assert!(cloud.error_of(migrate).contains("2 hosts lack the bridge"), "{}", cloud.error_of(migrate));
    assert_eq!(predicted(&cloud), Some(FailoverObstacle::NoBridge));

    cloud.set_bridges([false, true, true]);
    assert_eq!(predicted(&cloud), None);
    let migrate = cloud.submit(vm, &VmCommand::Migrate { host: None });
    cloud.settle();
    assert_eq!((cloud.error_of(migrate), cloud.hosts_of(vm)), ("", vec![2]));

    cloud.set_bridges([false, false, true]);
    cloud.partition_host(2);
    cloud.run_for(10);
    let obstacle = controller::obstacle(cloud.world(), vm, cloud.now_ms).unwrap();
    assert!(obstacle.contains("2 hosts lack the bridge"), "{obstacle}");
    cloud.set_bridges([true, false, true]);
    assert_eq!(cloud.world().vms.status(vm).unwrap().host.as_ref(), cloud.hosts.keys().next());
}

#[test]
fn vm_does_not_start_on_the_lan_of_several_unencrypted_hosts() {
    let (mut cloud, network, _) = lan_cloud();
    cloud.set_encrypted(false);
    let nic = cloud.nic(network, None);
    let (_, deploy) = cloud.deploy_with(vec![nic]);
    cloud.settle();
    assert!(
        cloud.error_of(deploy).contains("several hosts without encryption"),
        "{}",
        cloud.error_of(deploy)
    );
    assert!(network_obstacle(cloud.world(), network).unwrap().contains("corral set network.encryption true"));
}

#[test]
fn lan_network_keeps_a_cloud_from_becoming_strict_only_during_the_upgrade() {
    let (mut cloud, ..) = lan_cloud();
    let is_refused = |cloud: &Cloud| {
        trust::set_for_cloud(cloud.world(), Some(false)).is_err_and(|it| it.contains("LAN network back"))
    };
    assert!(!is_refused(&cloud));
    cloud.set_layout(corral_model::Cloud::PREVIOUS_LAYOUT);
    assert!(is_refused(&cloud));
}

#[test]
fn address_of_a_vm_never_points_at_the_client_or_a_metadata_service() {
    let (cloud, _, vm) = lan_cloud();
    let mut world = cloud.world().clone();
    let (nic, host) = (world.nics_of(vm).next().unwrap().id, world.vms.status(vm).unwrap().host.unwrap());
    for (claimed, is_shown) in [
        ("192.168.1.7", true),
        ("127.0.0.1", false),
        ("0.0.0.0", false),
        ("169.254.169.254", false),
        ("240.0.0.2", false),
    ] {
        let report: &mut HostReport =
            &mut world.hosts.get_mut(&host).unwrap().report.as_mut().unwrap().record;
        report.network.lan_addresses.insert(nic, claimed.parse().unwrap());
        assert_eq!(world.default_address(vm), is_shown.then(|| claimed.parse().unwrap()), "{claimed}");
    }
}

#[test]
fn vm_waits_for_a_late_bridge_without_using_up_its_restarts() {
    // With `has_tried`, the controller has started the VM before it knew that the bridge was missing.
    for has_tried in [false, true] {
        let (mut cloud, _, vm) = lan_cloud();
        let host = cloud.hosts.values_mut().nth(1).unwrap();
        host.fail();
        (host.next_start_fails, host.networking.kernel.lacks_bridge) = (has_tried, !has_tried);
        cloud.step_agents(true);
        cloud.control();
        cloud.set_bridges([false; 3]);
        cloud.settle();
        let obstacle = controller::obstacle(cloud.world(), vm, cloud.now_ms).unwrap();
        assert!(obstacle.contains("lack the bridge") && cloud.hosts_of(vm).is_empty(), "{obstacle}");
        cloud.set_bridges([false, true, false]);
        cloud.settle();
        assert_eq!((cloud.hosts_of(vm), cloud.world().vms.status(vm).unwrap().failures), (vec![1], 0));
    }
}

#[test]
fn start_fails_with_the_cause_if_the_host_finds_its_bridge_missing() {
    let (mut cloud, _, vm) = lan_cloud();
    cloud.submit(vm, &VmCommand::Stop { forced: true });
    cloud.settle();
    let start = cloud.submit(vm, &VmCommand::Start { host: None });
    cloud.control();
    cloud.hosts.values_mut().nth(1).unwrap().next_start_fails = true;
    while cloud.step_agents(true) {}
    assert!(cloud.hosts.values().any(|host| host.failures.contains_key(&vm)));
    cloud.hosts.values_mut().for_each(|host| host.networking.kernel.lacks_bridge = true);
    while cloud.step_agents(true) {}
    cloud.settle();
    assert!(cloud.error_of(start).contains("lack the bridge"), "{}", cloud.error_of(start));
    cloud.set_bridges([false, true, false]);
    cloud.settle();
    assert_eq!(cloud.hosts_of(vm), [1]);
}
