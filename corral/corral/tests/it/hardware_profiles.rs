//! The choice of hardware profiles, in a simulated cloud.
//!
//! Test tags: slow

use std::fs;

use crate::cloud::Cloud;
use crate::user::{User, text};

fn profile(cloud: &Cloud, vm: &str) -> String {
    cloud.run_ok(&["hardware", vm]).split_whitespace().last().unwrap().into()
}

#[test]
fn profile_follows_the_guest_os_and_changes_only_while_the_vm_is_stopped() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let types = admin.ok("listOsTypes", &[("description", "Windows Server 2025")]);
    admin.register(data.path(), "server", &[("ostypeid", text(&types["ostype"][0]["id"]))]);
    cloud.line_ok("run server --name dc --size tiny");
    cloud.line_ok("run hello --name web");
    cloud.line_ok("run hello --name old --hardware legacy");
    assert_eq!(["dc", "web", "old"].map(|vm| profile(&cloud, vm)), ["windows", "standard", "legacy"]);

    assert!(cloud.line_err("hardware old windows").contains("stop it first"));
    cloud.line_ok("stop old");
    let vm = admin.ok("listVirtualMachines", &[("name", "old")])["virtualmachine"][0].clone();
    let this = ("id", text(&vm["id"]));
    let (_, error) =
        admin.call("updateVirtualMachine", &[this, ("details[0].hardwareProfile", "x")]).unwrap_err();
    assert!(error.contains("use standard, windows or legacy"), "{error}");
    cloud.line_ok("hardware old windows");
    admin.ok("updateVirtualMachine", &[this, ("cleanupdetails", "true")]);
    cloud.line_ok("resize old --size small");
    assert_eq!(profile(&cloud, "old"), "windows");

    let file = data.path().join("1.conf");
    fs::write(&file, "name: files\nostype: win11\nmemory: 128\nsata0: local:vm-1-disk-0\n").unwrap();
    fs::write(data.path().join("vm-1-disk-0"), [0; 512]).unwrap();
    let report = cloud.run_ok(&["import", file.to_str().unwrap()]);
    assert!(!report.contains("local time"), "{report}");
    assert_eq!(profile(&cloud, "files"), "windows");
}
