//! `corral undo` and its API commands, on a simulated cloud.

use serde_json::Value;

use crate::cloud::Cloud;
use crate::user::{User, text, until};

fn operations(cloud: &Cloud) -> Vec<Value> {
    serde_json::from_str(&cloud.line_ok("undo --list --json")).unwrap()
}

fn disks(cloud: &Cloud) -> Vec<Value> {
    cloud.api(&["listVolumes"])["volume"].as_array().unwrap().iter().map(|it| it["path"].clone()).collect()
}

#[test]
fn revert_of_a_vm_is_undone_and_only_by_its_owner() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    cloud.line_ok("run hello --name db --disk 3G");
    cloud.line_ok("volume create data 2G --attach db");
    cloud.line_ok("stop db");
    assert!(cloud.line_err("undo db").contains("nothing to undo"));
    let vm = admin.send("listVirtualMachines")["virtualmachine"][0]["id"].clone();
    let snapshot = admin.send(&format!("createVMSnapshot virtualmachineid={}", text(&vm)));
    let original = disks(&cloud);
    admin.send(&format!("revertToVMSnapshot vmsnapshotid={}", text(&snapshot["vmsnapshot"]["id"])));
    let (reverted, listed) = (disks(&cloud), operations(&cloud));
    assert_eq!((listed.len(), listed[0]["size"].as_u64()), (1, Some(5 << 30)));
    assert!(cloud.line_ok("undo --list db").contains("ROOT-db,data"));
    assert_eq!(
        admin.send("listStoragePools scope=HOST")["storagepool"][0]["corralreplacedsize"],
        5_u64 << 30
    );

    let (eve, id) = (admin.create_account("eve"), text(&listed[0]["id"]));
    assert_eq!(
        eve.count("listReplacedDisks listall=true") + eve.count(&format!("listReplacedDisks id={id}")),
        0
    );
    for command in ["restoreReplacedDisks", "deleteReplacedDisks"] {
        eve.refused(&format!("{command} id={id}"), 531, "");
    }

    cloud.line_ok("start db");
    assert!(cloud.line_err("undo db").contains("--yes"));
    assert_eq!(cloud.line_ok("undo data --yes"), "ROOT-db  revert undone\ndata  revert undone\n");
    assert!(disks(&cloud) == original && cloud.line_ok("ls").contains("Running"));

    cloud.line_ok("stop db");
    cloud.line_ok("volume detach data");
    assert!(cloud.line_err("undo db").contains("--only"));
    cloud.line_ok("undo db --only db");
    assert_eq!(disks(&cloud), [reverted[0].clone(), original[1].clone()]);
    assert!(cloud.line_err("undo data").contains("--only"));

    assert!(cloud.line_err("undo data --discard").contains("--yes"));
    cloud.line_ok("undo data --discard --yes");
    assert_eq!(operations(&cloud).len(), 1);
    cloud.line_ok("rm db");
    until("only the data volume has a disk", || {
        let files = std::fs::read_dir(data.path().join("disks")).unwrap().flatten();
        (files.filter(|it| it.path().is_file()).count() == 1).then_some(())
    });
}
