//! The capacity of a host's local disks, in a simulated cloud.

use crate::cloud::Cloud;

/// Returns the size of the host's file system in GiB.
fn size_gib(cloud: &Cloud) -> u64 {
    cloud.api(&["listHosts"])["host"][0]["disksizetotal"].as_u64().unwrap() >> 30
}

#[test]
fn revert_needs_no_capacity_for_a_second_disk_and_can_be_undone() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let disk = || cloud.api(&["listVolumes"])["volume"][0]["path"].clone();
    cloud.line_ok(&format!("run hello --name db --disk {}G", size_gib(&cloud) * 3 / 10));
    for line in ["stop db", "snapshot create db one", "snapshot vm create db all"] {
        cloud.line_ok(line);
    }
    assert!(cloud.line_err("snapshot create db two").contains("has only"));
    let original = disk();
    for line in ["snapshot revert one", "snapshot vm revert db all"] {
        cloud.line_ok(line);
        assert_ne!(disk(), original);
        cloud.line_ok("start db");
        cloud.line_ok("stop db");
        cloud.line_ok("undo db --yes");
        assert_eq!(disk(), original);
    }
}

#[test]
fn only_their_own_setting_overcommits_local_disks() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let size = size_gib(&cloud) * 6 / 10;
    let run = |name| format!("run hello --name {name} --size tiny --disk {size}G");
    cloud.line_ok(&run("a"));
    cloud.line_ok("set storage.overprovisioning.factor 2");
    assert!(cloud.line_err("snapshot create a one").contains("has only"));
    cloud.line_ok("set storage.local.overprovisioning.factor 2");
    cloud.line_ok("snapshot create a two");
    cloud.line_ok(&run("b"));
    assert!(cloud.line_err("snapshot create a three").contains("has only"));
    assert_eq!(
        cloud.api(&["listStoragePools", "scope=HOST"])["storagepool"][0]["overprovisionfactor"],
        "2.0"
    );

    // The disks that exist stay usable.
    cloud.line_ok("set storage.local.overprovisioning.factor 1");
    for line in ["stop a", "snapshot revert two", "start a"] {
        cloud.line_ok(line);
    }
}
