//! `corral run --count --spread` and `corral ip range --uplink`. `corral/testing/tutorial` runs them with real VMs.

use crate::cloud::Cloud;

#[test]
fn run_creates_numbered_vms_and_keeps_a_spread_group_apart() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let started = cloud.line_ok("run hello --name db --count 2");
    assert_eq!(started.lines().map(|line| &line[..5]).collect::<Vec<_>>(), ["db-1 ", "db-2 "]);
    assert!(cloud.line_err("run hello --name db --count 3").contains("db-1 already exists"));
    assert!(cloud.line_err("run hello --name a --count 2 --net guests=10.77.0.9").contains("same address"));
    assert_eq!(cloud.api(&["listVirtualMachines"])["count"], 2);

    // The cloud has one host.
    let refusal = cloud.line_err("run hello --name web --count 2 --spread web");
    assert!(refusal.contains("affinity groups") && refusal.contains("1 of 2 VMs were started"), "{refusal}");
    cloud.api(&["createAffinityGroup", "name=pair", "type=host affinity"]);
    assert!(cloud.line_err("run hello --spread pair").contains("has the type host affinity"));

    let range = |last: u8, uplink: &str| {
        format!(
            "ip range 10.0.0.{last} 10.0.0.{last} --subnet 10.0.0.0/24 --router 10.0.0.1 --uplink {uplink}"
        )
    };
    cloud.line_ok(&range(10, "eth0"));
    assert!(cloud.line_err(&range(11, "eth1")).contains("which is eth0"));
    cloud.line_ok(&range(11, "eth0"));
}
