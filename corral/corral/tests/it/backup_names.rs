//! The choice of a backup by the name of a deleted VM.
//!
//! Test tags: slow

use serde_json::Value;

use crate::cloud::Cloud;

#[test]
fn name_selects_the_deleted_vm_that_had_it_last() {
    let home = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(&home.path().join("cloud"));
    std::fs::write(home.path().join("password"), "correct horse\n").unwrap();
    cloud.line_ok(&format!(
        "backup repo add vault {0}/vault --password-file {0}/password",
        home.path().display()
    ));
    let parsed =
        |line: &str| -> Value { serde_json::from_str(&cloud.line_ok(&format!("{line} --json"))).unwrap() };
    let ids = [("shop", "shop-old"), ("shop-new", "shop")].map(|(name, renamed)| {
        cloud.line_ok(&format!("run hello --name {name} --size tiny"));
        cloud.line_ok(&format!("stop {name}"));
        let id = parsed(&format!("backup create {name}"))["virtualmachineid"].as_str().unwrap().to_owned();
        cloud.api(&["updateVirtualMachine", &format!("id={id}"), &format!("name={renamed}")]);
        cloud.line_ok(&format!("rm {renamed}"));
        id
    });
    assert_eq!(parsed("backup show shop")["virtualmachineid"], ids[1]);
    assert_eq!(parsed("backup show shop-old")["virtualmachineid"], ids[0]);
    let candidate = format!("{}  renamed to shop,", ids[1]);
    cloud.assert_refused(&[
        ("backup restore shop-new", &candidate),
        ("backup rm --of shop-new --yes", &candidate),
    ]);
    assert_eq!(parsed("backup restore shop")["name"], "shop");
}

#[test]
fn running_vm_is_renamed_with_its_backups() {
    let home = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(&home.path().join("cloud"));
    std::fs::write(home.path().join("password"), "correct horse\n").unwrap();
    cloud.line_ok(&format!(
        "backup repo add vault {0}/vault --password-file {0}/password",
        home.path().display()
    ));
    let parsed =
        |line: &str| -> Value { serde_json::from_str(&cloud.line_ok(&format!("{line} --json"))).unwrap() };
    for name in ["shop", "db"] {
        cloud.line_ok(&format!("run hello --name {name} --size tiny"));
    }
    let (backup, guests) = (parsed("backup create shop"), home.path().join("cloud/pretended.json"));
    let before = std::fs::read(&guests).unwrap();
    cloud.assert_refused(&[("rename shop db", "already exists"), ("rename shop a_b", "host name")]);

    assert!(cloud.line_ok("rename shop store").starts_with("store  "));
    let vm = parsed("show store");
    assert_eq!([&vm["displayname"], &vm["state"]], ["store", "Running"]);
    assert_eq!(parsed("backup show store")["id"], backup["id"]);
    assert_eq!(std::fs::read(&guests).unwrap(), before, "the VM has not restarted");
    cloud.line_ok("rename db shop");
    cloud.line_ok("rm store");
    cloud.line_ok("run hello --name store --size tiny");
}
