//! Tests of volumes, snapshots and pools with unmodified third-party CloudStack clients.
//!
//! Test tags: suite=clients

use serde_json::json;

use crate::clients::play;
use crate::cloud::Cloud;
use crate::network_clients::assert_passes;

#[test]
#[ignore = "needs CloudStack's clients"]
fn python_cs_client_passes_the_storage_scenario() {
    assert_passes("corral/testing/cs/storage.py");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn libcloud_manages_volumes_and_snapshots() {
    assert_passes("corral/testing/libcloud/storage.py");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn running_the_ansible_storage_playbook_a_second_time_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with_slow_tasks(data.path());
    for (wanted, changes) in [("present", 7), ("present", 0), ("changed", 5), ("absent", 6)] {
        let output = play(&cloud, data.path(), "storage.yml", &format!("wanted={wanted}"));
        assert!(
            output.contains(&format!("changed={changes} ")) && output.contains("failed=0"),
            "{wanted}: {output}"
        );
    }
    for list in ["listVolumes", "listSnapshotPolicies", "listVMSnapshot", "listStoragePools"] {
        assert_eq!(cloud.api(&[list]), json!({}), "{list}");
    }
}
