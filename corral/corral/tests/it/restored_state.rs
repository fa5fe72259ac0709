//! Loses and restores the cluster state under simulated VMs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::user::{User, text};
use crate::voters::backups::{back_up, restore};

#[track_caller]
fn assert_founds_no_cloud(data: &Path, options: &[&str]) {
    let mut up = Command::new("timeout");
    up.args(["60", crate::corral_bin(), "up", "--pretend", "--port", "0"]).args(options);
    let said = String::from_utf8(up.env("CORRAL_DATA", data).output().unwrap().stderr).unwrap();
    assert!(said.contains("has no cluster state") && said.contains("restore-state.md"), "{said}");
}

#[test]
fn host_that_has_lost_the_cluster_state_founds_no_empty_cloud() {
    let home = tempfile::tempdir().unwrap();
    let [data, backup] = ["data", "backup"].map(|name| home.path().join(name));
    let cloud = Cloud::start(&data);
    cloud.line_ok("run hello --name db");
    assert!(cloud.end("TERM"));
    zabra_system::file::rename(data.join("records/version-2"), &backup).unwrap();
    fs::remove_dir_all(data.join("records")).unwrap();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let empty = runtime.block_on(zabra_embedded::Server::start()).unwrap();
    let address = format!("127.0.0.1:{}", zabra_testkit::free_ports(7).unwrap().start);
    let key = data.join("corral.key");
    let networked = ["--address", &address, "--key", key.to_str().unwrap()];
    assert_founds_no_cloud(&data, &[]);
    assert_founds_no_cloud(&data, &[&["--hosts", &address], &networked[..]].concat());
    let servers = empty.connect_string();
    let external = [&["--ensemble", &servers], &networked[..]].concat();
    assert_founds_no_cloud(&data, &external);
    let founder = Cloud::start_with(&home.path().join("new"), |up| up.arg("--pretend").args(&external));
    assert!(founder.end("TERM"));
    assert_founds_no_cloud(&data, &external);

    fs::create_dir_all(data.join("records")).unwrap();
    zabra_system::file::rename(&backup, data.join("records/version-2")).unwrap();
    assert!(Cloud::start(&data).line_ok("ls").contains("Running"));
}

#[test]
#[ignore = "restarts three hosts twice, which takes about a minute"]
fn vm_does_not_start_on_a_disk_that_was_replaced_after_the_backup() {
    let home = tempfile::tempdir().unwrap();
    let (key, address) =
        (home.path().join("key"), format!("127.0.0.1:{}", zabra_testkit::free_ports(7).unwrap().start));
    fs::write(&key, "of this test").unwrap();
    let start = |name: &str, roles: &str| {
        Cloud::start_with(&home.path().join(name), |up| {
            match name {
                "records" => up.args(["--hosts", &address, "--address", &address]),
                _ => up.args(["--join", &address]),
            };
            up.args(["--pretend", "--only", roles, "--key"]).arg(&key)
        })
    };
    let start_all = || [start("records", "api,controller"), start("host", "agent"), start("pool", "storage")];
    let shell = |line: &str| {
        assert!(Command::new("sh").args(["-c", line]).current_dir(&home).status().unwrap().success())
    };
    let volume = |cloud: &Cloud| cloud.api(&["listVolumes"])["volume"][0].clone();

    let [cloud, host, pool] = start_all();
    cloud.line_ok("run hello --name db");
    let old = volume(&cloud);
    assert!(pool.end("TERM") && host.end("TERM") && cloud.end("TERM"));
    shell("cp -a records backup");

    // The storage host stays down, so the old disk remains.
    let (cloud, host) = (start("records", "api,controller"), start("host", "agent"));
    let host_id = fs::read_to_string(home.path().join("host/host.id")).unwrap();
    let [id, old] = ["id", "path"].map(|field| old[field].as_str().unwrap().to_owned());
    cloud.line_ok(&format!("volume move db {host_id}"));
    let new = volume(&cloud)["path"].as_str().unwrap().to_owned();
    cloud.line_ok("stop db");
    assert!(host.end("TERM") && cloud.end("TERM"));
    shell("rm -r records && mv backup records");

    let [cloud, _host, _pool] = start_all();
    let why = eventually("Corral has decided", || {
        let why = cloud.line_ok("why db");
        (why.contains("is stopped") || why.contains("Restarted")).then_some(why)
    });
    assert!(why.contains("is stopped") && why.contains(&format!("corral volume adopt {id} {new}")), "{why}");
    assert!(cloud.line_err("start db").contains("corral volume adopt"));
    eventually("an alert names the volume", || {
        cloud.line_ok("alerts").contains("disk-conflict").then_some(())
    });

    cloud.line_ok(&format!("volume adopt db {new}"));
    cloud.line_ok("start db");
    assert_eq!(volume(&cloud)["path"], *new);
    eventually("the old disk and its record are gone", || {
        let switches = fs::read_to_string(home.path().join("host/switches.json")).unwrap();
        (switches == "{}" && !home.path().join(format!("pool/volumes/{old}.qcow2")).exists()).then_some(())
    });
}

#[test]
fn commands_after_a_restore_explain_what_they_ignore() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for (version, is_lower) in [("5", true), ("6", false)] {
        let output = cloud.run(&["set", "cloud.format.version", version]);
        let is_explained = String::from_utf8_lossy(&output.stderr).contains("stays 6");
        assert!(output.status.success() && is_explained == is_lower, "{output:?}");
    }
    cloud.line_ok("volume create data 1G");
    cloud.assert_refused(&[("volume adopt data 00327fbc", "00327fbc is not an ID")]);
    cloud.line_ok("volume rm data --expunge --yes");
}

/// Runs `before`, backs the state up, runs `after`, restores the backup, and waits until no finding is `Waiting`.
fn restored(data: &Path, before: impl FnOnce(&Cloud), after: impl FnOnce(&Cloud)) -> Cloud {
    let cloud = Cloud::start(data);
    before(&cloud);
    assert!(cloud.end("TERM"));
    let (backup, cloud) = (back_up(data), Cloud::start(data));
    after(&cloud);
    assert!(cloud.end("TERM"));
    restore(data, &backup, &["--yes"]).unwrap();
    let cloud = Cloud::start(data);
    eventually("the records have followed the host", || {
        let found = cloud.line_ok("findings");
        if found.contains("Adopted") && !found.contains("Waiting") { Ok(()) } else { Err(found) }
    });
    cloud
}

fn address_of(cloud: &Cloud, vm: &str) -> String {
    let listed = cloud.api(&["listVirtualMachines", &format!("name={vm}")]);
    listed["virtualmachine"][0]["nic"][0]["ipaddress"].as_str().unwrap().into()
}

// Test tags: slow
#[test]
fn restore_leaves_networks_addresses_and_rules_as_the_host_has_them() {
    let home = tempfile::tempdir().unwrap();
    let data = &home.path().join("data");
    let (mut lease, mut shown) = (String::new(), Vec::new());
    let show = |cloud: &Cloud| {
        let addresses = cloud.api(&["listPublicIpAddresses"])["publicipaddress"].take();
        let rules = cloud.api(&["listFirewallRules"])["firewallrule"].take();
        let nics = cloud.api(&["listVirtualMachines", "name=db"])["virtualmachine"][0]["nic"].take();
        let fields = [(addresses, "ipaddress"), (rules, "startport"), (nics, "ipaddress")];
        Vec::from(fields.map(|(rows, field)| {
            BTreeSet::from_iter(rows.as_array().unwrap().iter().map(|row| row[field].to_string()))
        }))
    };
    let first_address =
        |cloud: &Cloud, line| cloud.line_ok(line).split_whitespace().next().unwrap().to_owned();
    let cloud = restored(
        data,
        |cloud| {
            for line in ["net create app", "run hello --name db --net app", "run hello --name old"] {
                cloud.line_ok(line);
            }
            cloud.line_ok(&format!("rule open {} 22", first_address(cloud, "ip add app")));
        },
        |cloud| {
            let rule = cloud.api(&["listFirewallRules"])["firewallrule"][0]["id"].take();
            cloud.line_ok(&format!("rule rm {}", rule.as_str().unwrap()));
            for line in ["rm old --yes", "run hello --name new", "net create back", "net attach back db"] {
                cloud.line_ok(line);
            }
            cloud.line_ok(&format!("rule forward {} 80 db", first_address(cloud, "ip add back")));
            (lease, shown) = (address_of(cloud, "new"), show(cloud));
        },
    );
    assert_eq!(show(&cloud), shown);
    assert!(cloud.line_ok("findings").contains(&format!("It stays reachable at {lease}.")));

    assert!(cloud.end("TERM"));
    let cloud = Cloud::start(data);
    cloud.line_ok("run hello --name next");
    assert!(address_of(&cloud, "next") != lease && address_of(&cloud, "old") != lease);
    assert_eq!(show(&cloud), shown);
}

// Test tags: slow
#[test]
fn vms_that_do_not_run_after_a_restore_wait_for_one_command() {
    let home = tempfile::tempdir().unwrap();
    let running = |cloud: &Cloud| cloud.line_ok("ls").matches("Running").count();
    let cloud = restored(
        &home.path().join("data"),
        |cloud| {
            for line in [
                "run hello --name db",
                "run hello --name web",
                "run hello --name off",
                "stop off",
                "run hello --name gone",
            ] {
                cloud.line_ok(line);
            }
        },
        |cloud| _ = ["stop db web", "rm gone --yes"].map(|line| cloud.line_ok(line)),
    );
    assert_eq!(running(&cloud), 0);
    assert!(cloud.line_ok("why db").contains("was not running when the cluster state was restored"));
    cloud.line_ok("findings --start-vms");
    assert_eq!(running(&cloud), 2);
    assert!(!cloud.line_ok("findings").contains("stopped-vm"));

    cloud.assert_refused(&[("start gone", "root disk is missing")]);
    cloud.line_ok("start off");
    let gone = cloud.api(&["listVirtualMachines", "name=gone"])["virtualmachine"][0]["id"].take();
    assert!(!home.path().join(format!("data/disks/{}.qcow2", text(&gone))).exists());
    User::admin(&cloud).send(&format!("restoreVirtualMachine virtualmachineid={}", text(&gone)));
    assert!(cloud.line_ok("start gone").contains("Running"));
}
