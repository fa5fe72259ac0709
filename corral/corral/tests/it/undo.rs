//! `corral undo` and its API commands, on a simulated cloud.
//!
//! Test tags: slow

use serde_json::Value;
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::user::{User, text};

fn operations(cloud: &Cloud) -> Vec<Value> {
    serde_json::from_str(&cloud.line_ok("undo --list --json")).unwrap()
}

fn disks(cloud: &Cloud) -> Vec<Value> {
    cloud.api(&["listVolumes"])["volume"].as_array().unwrap().iter().map(|it| it["path"].clone()).collect()
}

/// Runs a command, and returns the command in the last line of its stderr.
pub(crate) fn hint(cloud: &Cloud, line: &str) -> Option<String> {
    let output = cloud.run(&line.split(' ').collect::<Vec<_>>());
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{stderr}");
    Some(stderr.lines().last()?.split_once("`corral ")?.1.split_once('`')?.0.into())
}

#[test]
fn revert_names_the_command_that_undoes_it_if_disks_are_kept() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for line in ["run hello --name db", "stop db", "snapshot create db one", "snapshot vm create db all"] {
        cloud.line_ok(line);
    }
    assert!(cloud.line_err("snapshot revert all").contains("`corral snapshot vm revert db all`"));
    let original = disks(&cloud);
    for line in ["snapshot revert one", "snapshot vm revert db all"] {
        let output = cloud.run(&hint(&cloud, line).unwrap().split(' ').collect::<Vec<_>>());
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("from before the revert at 20"),
            "{output:?}"
        );
        assert_eq!(disks(&cloud), original);
    }
    cloud.api(&["updateConfiguration", "name=storage.undo.period", "value=0"]);
    assert_eq!(hint(&cloud, "snapshot revert one"), None);
    let output = cloud.run(&["snapshot", "revert", "one"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot be undone"), "{output:?}");
}

#[test]
fn reinstall_is_undone_unless_it_expunges() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = admin.deploy(&[("name", "db")]);
    let (reinstall, original) =
        (format!("restoreVirtualMachine virtualmachineid={}", text(&vm["id"])), disks(&cloud));
    for more in ["", " expunge=false"] {
        assert_eq!(admin.send(&format!("{reinstall}{more}"))["virtualmachine"]["state"], "Running");
        assert_ne!(disks(&cloud), original);
        assert_eq!(cloud.line_ok("undo db --yes"), "ROOT-db  reinstall undone\n");
        assert_eq!(disks(&cloud), original);
    }
    admin.send(&format!("{reinstall} expunge=true"));
    assert_eq!(operations(&cloud).len(), 2);
}

#[test]
fn replaced_disk_counts_against_the_quota_but_does_not_prevent_an_undo() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let vm = ada.deploy(&[("name", "db"), ("rootdisksize", "2")]);
    admin.send(&format!(
        "updateResourceLimit account=ada domainid={} resourcetype=10 max=4",
        text(&vm["domainid"])
    ));
    let run = |line: &str| {
        let output = ada.run(&line.split(' ').collect::<Vec<_>>());
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    for line in ["snapshot create db one", "snapshot revert one --restart"] {
        assert_eq!(run(line), None);
    }
    assert!(run("volume create data 1G").unwrap().contains("`corral undo --discard`"));
    assert!(run("snapshot revert one --restart").unwrap().contains("--no-undo"));
    let job = ada.call("restoreVirtualMachine", &[("virtualmachineid", text(&vm["id"]))]).unwrap();
    let refusal = eventually("the reinstall ends", || {
        let job = ada.call("queryAsyncJobResult", &[("jobid", text(&job["jobid"]))]).unwrap();
        (job["jobstatus"] != 0).then(|| job["jobresult"].to_string())
    });
    assert!(refusal.contains("expunge=true"), "{refusal}");
    assert_eq!(ada.send("listVirtualMachines")["virtualmachine"][0]["state"], "Running");
    for line in [
        "undo db --yes",
        "snapshot revert one --restart --no-undo",
        "undo db --discard --yes",
        "volume create data 1G",
    ] {
        assert_eq!(run(line), None, "{line}");
    }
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
    cloud.line_ok("start db");
    // The command does not ask to stop the VM for a request that the server refuses.
    assert!(cloud.line_err("undo db").contains("--only"));
    assert_eq!(cloud.line_ok("undo db --only db --yes"), "ROOT-db  undo reversed\n");
    let events = cloud.line_ok("events db --type VOLUME.UNDO");
    assert!(events.contains("undoing the revert of") && events.contains("reversing the undo of"), "{events}");
    assert_eq!(disks(&cloud), [reverted[0].clone(), original[1].clone()]);
    assert!(cloud.line_err("undo data").contains("--only"));

    assert!(cloud.line_err("undo data --discard").contains("--yes"));
    cloud.line_ok("undo data --discard --yes");
    assert_eq!(operations(&cloud).len(), 1);
    cloud.line_ok("rm db");
    eventually("only the data volume has a disk", || {
        let files = std::fs::read_dir(data.path().join("disks")).unwrap().flatten();
        (files.filter(|it| it.path().is_file()).count() == 1).then_some(())
    });
}
