//! Tests of networks and load balancers with unmodified third-party CloudStack clients.
//!
//! Test tags: suite=clients

use std::process::Command;

use serde_json::json;

use crate::clients::{installed, play, root, run_client};
use crate::cloud::Cloud;

pub(crate) fn assert_passes(script: &str) {
    let data = tempfile::tempdir().unwrap();
    let mut python = Command::new(installed("python"));
    let output = run_client(python.arg(root().join(script)), &Cloud::start_with_slow_tasks(data.path()));
    assert!(output.ends_with("passed\n"), "{output}");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn python_cs_client_passes_the_networking_scenario() {
    assert_passes("corral/testing/cs/networks.py");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn libcloud_manages_load_balancers_and_rules() {
    assert_passes("corral/testing/libcloud/networks.py");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn running_the_ansible_network_playbook_a_second_time_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with_slow_tasks(data.path());
    cloud.api(&["updateConfiguration", "name=network.uplink", "value=eth1"]);
    for (wanted, changes) in [("present", 16), ("present", 0), ("absent", 13)] {
        let output = play(&cloud, data.path(), "networks.yml", &format!("wanted={wanted}"));
        assert!(
            output.contains(&format!("changed={changes} ")) && output.contains("failed=0"),
            "{wanted}: {output}"
        );
    }
    for list in ["listVirtualMachines", "listPublicIpAddresses", "listSecurityGroups", "listVlanIpRanges"] {
        assert_eq!(cloud.api(&[list]), json!({}), "{list}");
    }
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn ansible_creates_lan_networks_and_a_vm_in_them() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for (wanted, changes) in [("present", 3), ("present", 0), ("absent", 3)] {
        let output = play(&cloud, data.path(), "lan.yml", &format!("wanted={wanted}"));
        assert!(
            output.contains(&format!("changed={changes} ")) && output.contains("failed=0"),
            "{wanted}: {output}"
        );
    }
}
