//! Tests of `corral clone` in a simulated cloud.

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::passwords::piped;
use crate::user::{User, text};

fn rows(cloud: &Cloud, line: &str) -> Vec<Value> {
    serde_json::from_str(&cloud.line_ok(&format!("{line} --json"))).unwrap()
}

#[test]
fn clone_of_a_running_vm_has_its_size_volumes_and_logins_but_its_own_identity() {
    let root = tempfile::tempdir().unwrap();
    let (data, script) = (root.path().join("data"), root.path().join("script"));
    let cloud = Cloud::start(&data);
    std::fs::write(&script, "#!/bin/sh\n").unwrap();
    cloud.add_image("debian");
    cloud.run_ok(&["ssh-key", "generate", "laptop", root.path().join("key").to_str().unwrap()]);
    cloud.line_ok("sg create front");
    let options = "--cpus 2 --memory 768M --disk 3G --uefi --key laptop --sg front --password --user-data";
    let output = piped(&data, &format!("run debian --name web {options} {}", script.display()), "secret");
    assert!(output.status.success(), "{output:?}");
    cloud.line_ok("volume create data 2G --attach web");

    assert!(cloud.line_ok("clone web web2").ends_with("Running\n"));
    let vms = rows(&cloud, "ls");
    let kept = "state cpunumber memory templateid boottype keypairs passwordenabled corralhardware";
    for field in kept.split(' ') {
        assert!(vms[0][field] == vms[1][field] && !vms[0][field].is_null(), "{field}: {vms:?}");
    }
    assert_eq!(vms[1]["securitygroup"][0]["name"], "front");
    for field in ["ipaddress", "corralhostkey"] {
        assert_ne!(text(&vms[0][field]), text(&vms[1][field]));
    }
    let (admin, clone) = (User::admin(&cloud), text(&vms[1]["id"]));
    let user_data = admin.send(&format!("getVirtualMachineUserData virtualmachineid={clone}"));
    assert!(user_data["virtualmachineuserdata"]["userdata"].is_null(), "{user_data}");
    let volumes = admin.send(&format!("listVolumes virtualmachineid={clone}"))["volume"].clone();
    let sizes: Value =
        volumes.as_array().unwrap().iter().map(|it| json!([it["deviceid"], it["size"]])).collect();
    assert_eq!(sizes, json!([[0, 3_u64 << 30], [1, 2_u64 << 30]]));
    assert_eq!(volumes[1]["name"], "web2-data");
    assert_eq!(rows(&cloud, "snapshot vm ls").len(), 0);

    cloud.line_ok("snapshot vm create web before");
    cloud.line_ok("net create app");
    let stopped = cloud.line_ok("clone web web3 --snapshot before --net app --no-start --json");
    let stopped: Value = serde_json::from_str(&stopped).unwrap();
    assert_eq!(json!([stopped["state"], stopped["nic"][0]["networkname"]]), json!(["Stopped", "app"]));
    assert_eq!(rows(&cloud, "snapshot vm ls").len(), 1, "a snapshot of the user's stays");
}

#[test]
fn refused_clone_leaves_no_snapshot_or_volume() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (ada, bob) = (admin.create_account("ada"), admin.create_account("bob"));
    let web = ada.deploy(&[("name", "web")]);
    assert!(ada.run(&["volume", "create", "data", "2G", "--attach", "web"]).status.success());
    let limit = |kind: u8, max: i8| {
        let owner = format!("account=ada domainid={}", text(&web["domainid"]));
        admin.send(&format!("updateResourceLimit {owner} resourcetype={kind} max={max}"));
    };
    let refuses = |name: &str, reason: &str| {
        let output = ada.run(&["clone", "web", name]);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
        assert!(ada.send("listVMSnapshot")["count"].is_null());
        assert_eq!(ada.send("listVolumes type=DATADISK")["count"], 1);
    };
    for (name, reason) in [("WEB", "already exists"), ("a b", "not a valid host name")] {
        refuses(name, reason);
        assert!(ada.send("listEvents type=VMSNAPSHOT.CREATE")["count"].is_null(), "{name} cost a snapshot");
    }
    limit(0, 1);
    refuses("web2", "quota");
    limit(0, -1);
    // The root volume fits, but not the data volume.
    limit(2, 3);
    refuses("web2", "could not be cloned");
    limit(2, -1);
    let failed = rows(&cloud, "ls --all").into_iter().find(|vm| vm["state"] == "Error").unwrap();
    for command in ["destroyVirtualMachine", "recoverVirtualMachine"] {
        admin.send(&format!("{command} id={}", text(&failed["id"])));
    }
    let listed = ada.run(&["ls"]);
    assert!(String::from_utf8_lossy(&listed.stderr).contains("web2 is incomplete"), "{listed:?}");

    let snapshot = ada.send(&format!("createVMSnapshot virtualmachineid={}", text(&web["id"])));
    let create =
        format!("createVMFromVMSnapshot vmsnapshotid={} name=web2", text(&snapshot["vmsnapshot"]["id"]));
    bob.refused(&create, 531, "another account");
    admin.send(&format!("deleteServiceOffering id={}", text(&web["serviceofferingid"])));
    ada.refused(&create, 431, "no longer available");
    assert_eq!(admin.send(&create)["virtualmachine"]["account"], "ada");
}

#[test]
fn source_cannot_be_removed_until_its_clone_is_complete() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with_slow_tasks(data.path());
    cloud.line_ok("run hello --name web --size tiny");
    let (admin, source) = (User::admin(&cloud), rows(&cloud, "ls")[0]["id"].clone());
    let request = [("virtualmachineid", text(&source)), ("name", "web2"), ("startvm", "false")];
    admin.call("createVMFromVMSnapshot", &request).unwrap();
    let refusal = admin.call("destroyVirtualMachine", &[("id", text(&source)), ("expunge", "true")]);
    assert!(format!("{refusal:?}").contains("the VM is being cloned"), "{refusal:?}");
    eventually("the snapshot is deleted", || rows(&cloud, "snapshot vm ls").is_empty().then_some(()));
    cloud.line_ok("rm web --yes");
    assert!(cloud.line_ok("start web2").ends_with("Running\n"));
}

#[test]
fn clone_on_a_lan_starts_only_on_request() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    crate::lan::create_lan(&cloud);
    cloud.line_ok("run hello --name web --size tiny --net lan");
    let output = cloud.run(&["clone", "web", "web2"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("web2 stays stopped"), "{output:?}");
    cloud.line_ok("clone web web3 --start");
    cloud.line_ok("clone web web4 --net guests");
    let vms = rows(&cloud, "ls");
    let states: Vec<_> = vms.iter().map(|vm| text(&vm["state"])).collect();
    assert_eq!(states, ["Running", "Stopped", "Running", "Running"]);
    let macs: std::collections::BTreeSet<_> =
        vms.iter().map(|vm| text(&vm["nic"][0]["macaddress"])).collect();
    assert_eq!(macs.len(), 4, "{macs:?}");
}

#[test]
fn clone_of_an_old_snapshot_removes_the_ssh_keys_that_were_retired_since() {
    let root = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(&root.path().join("data"));
    for name in ["old", "new"] {
        cloud.run_ok(&["ssh-key", "generate", name, root.path().join(name).to_str().unwrap()]);
    }
    for line in [
        "run hello --name web --key old",
        "stop web",
        "snapshot vm create web before",
        "reset-key web new",
        "clone web web2 --snapshot before",
    ] {
        cloud.line_ok(line);
    }
    assert!(cloud.end("TERM"));
    // Only the VM's record shows the keys that its boot hook removes.
    let stored = crate::secrets::files(&root.path().join("data"));
    let record = stored.split(r#"{"name":"web2","display_name""#).nth(1).unwrap();
    let record = record.split(r#""notes""#).next().unwrap();
    let old = std::fs::read_to_string(root.path().join("old.pub")).unwrap();
    let retired = record.split_once(r#""retired""#).unwrap_or_else(|| panic!("{record}")).1;
    assert!(retired.contains(old.split_whitespace().nth(1).unwrap()), "{record}");
}
