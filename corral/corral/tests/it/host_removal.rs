//! A removed host stays out of its cloud until an administrator admits it.
//!
//! Test tags: slow

use std::fs;

use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::hosts::JoinedCloud;
use crate::voters::backups::{back_up, restore};

fn remove(cloud: &Cloud, id: &str) {
    eventually("the host is removed", || cloud.run(&["host", "rm", "--force", id]).status.success());
}

fn has_key_alert(cloud: &Cloud) -> bool {
    let alerts = cloud.api(&["listAlerts"]);
    let mut alerts = alerts["alert"].as_array().into_iter().flatten();
    alerts.any(|it| it["kind"] == "key-not-rotated" && it["cleared"].is_null())
}

fn runs_vms(hosts: &JoinedCloud, name: &str) -> bool {
    fs::read_to_string(hosts.directory(name).join("pretended.json")).unwrap() != "{}"
}

fn is_enabled(cloud: &Cloud) -> bool {
    let host = &cloud.api(&["listHosts"])["host"][0];
    host["state"] == "Up" && host["resourcestate"] == "Enabled"
}

#[test]
fn retired_host_is_refused_until_it_is_admitted() {
    let hosts = JoinedCloud::new();
    let cloud = hosts.start("records", "api,controller");
    assert!(hosts.start("a", "agent,api").end("TERM"));
    let id = hosts.id("a");
    assert!(cloud.run_err(&["host", "admit", &id]).contains("no removed host"));
    remove(&cloud, &id);
    for roles in ["agent", "api"] {
        assert!(hosts.refusal("a", roles).contains(&format!("`corral host admit {id}`")));
    }
    assert!(cloud.api(&["listHosts"])["host"].is_null());
    eventually("an alert asks for a new key", || has_key_alert(&cloud));

    cloud.run_ok(&["host", "admit", &id]);
    let _host = hosts.start("a", "agent");
    eventually("the host is in service, and the alert ends", || is_enabled(&cloud) && !has_key_alert(&cloud));
}

#[test]
fn removed_host_stops_its_abandoned_vm_and_keeps_the_disk() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    cloud.line_ok("run hello --name web");
    assert!(host.end("TERM"));
    remove(&cloud, &hosts.id("a"));
    eventually("the loss is reported", || {
        cloud.line_ok("why web").contains("held the VM's disk was removed")
    });
    assert!(runs_vms(&hosts, "a"));

    assert!(hosts.refusal("a", "agent").contains("stops the VMs that it still runs"));
    assert!(!runs_vms(&hosts, "a"));
    assert!(!hosts.refusal("a", "agent").contains("stops the VMs"));

    cloud.run_ok(&["host", "admit", &hosts.id("a")]);
    let _host = hosts.start("a", "agent");
    eventually("the host is in service", || is_enabled(&cloud));
    assert!(cloud.line_ok("start web").contains("Running"));
}

#[test]
fn admitted_host_brings_back_its_stopped_vms_and_their_snapshots() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    for line in [
        "run hello --name plain",
        "run hello --name reverted",
        "stop plain reverted",
        "snapshot create reverted old",
        "snapshot revert old --no-undo",
    ] {
        cloud.line_ok(line);
    }
    let disks =
        || Vec::from_iter((0..2).map(|row| cloud.api(&["listVolumes"])["volume"][row]["path"].take()));
    let snapshot = || cloud.api(&["listSnapshots"])["snapshot"][0]["state"].take();
    let before = disks();
    assert!(host.end("TERM"));
    remove(&cloud, &hosts.id("a"));
    eventually("all is lost", || cloud.line_ok("ls").matches("Error").count() == 2 && snapshot() == "Error");

    cloud.run_ok(&["host", "admit", &hosts.id("a")]);
    let _host = hosts.start("a", "agent");
    eventually("all is back", || {
        cloud.line_ok("ls").matches("Stopped").count() == 2 && snapshot() == "BackedUp"
    });
    assert_eq!(disks(), before);
    cloud.line_ok("snapshot revert old");
    cloud.line_ok("start plain reverted");
}

#[test]
fn restore_of_the_state_keeps_a_removed_host_out() {
    let hosts = JoinedCloud::new();
    let (start, data) = (|| hosts.start("records", "api,controller"), &hosts.directory("records"));
    let cloud = start();
    assert!(hosts.start("a", "agent").end("TERM") && cloud.end("TERM"));
    let (backup, cloud) = (back_up(data), start());
    remove(&cloud, &hosts.id("a"));
    assert!(cloud.end("TERM"));
    restore(data, &backup, &["--yes"]).unwrap();

    let cloud = start();
    eventually("an alert asks for a new key", || has_key_alert(&cloud));
    assert!(hosts.refusal("a", "agent").contains("corral host admit"));
    cloud.run_ok(&["host", "admit", &hosts.id("a")]);
    let _host = hosts.start("a", "agent");
    eventually("the host is in service", || is_enabled(&cloud));
}

#[test]
fn restore_of_the_state_keeps_an_admitted_host_in() {
    let hosts = JoinedCloud::new();
    let (start, data) = (|| hosts.start("records", "api,controller"), &hosts.directory("records"));
    let cloud = start();
    assert!(hosts.start("a", "agent").end("TERM"));
    remove(&cloud, &hosts.id("a"));
    assert!(cloud.end("TERM"));
    let (backup, cloud) = (back_up(data), start());
    cloud.run_ok(&["host", "admit", &hosts.id("a")]);
    let host = hosts.start("a", "agent");
    cloud.line_ok("run hello --name web");
    assert!(host.end("TERM") && cloud.end("TERM"));
    restore(data, &backup, &["--yes"]).unwrap();

    let (cloud, _host) = (start(), hosts.start("a", "agent"));
    eventually("the host is in service", || is_enabled(&cloud));
    assert!(runs_vms(&hosts, "a"));
}

#[test]
fn forced_removal_names_the_lost_vms_and_how_to_restore_them() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    let directory = hosts.directory("");
    fs::write(directory.join("password"), "correct horse\n").unwrap();
    cloud
        .line_ok(&format!("backup repo add vault {0}vault --password-file {0}password", directory.display()));
    for line in ["run hello --name db", "run hello --name web", "backup create db"] {
        cloud.line_ok(line);
    }
    let _other = hosts.start("b", "agent");
    cloud.line_ok(&format!("host disable {}", hosts.id("a")));
    cloud.line_ok("run hello --name safe");
    assert!(host.end("TERM"));
    let id = hosts.id("a");
    eventually("the refusal names the VMs", || {
        let said = cloud.run_err(&["host", "rm", &id]);
        said.contains("disks: db, web.") || said.contains("disks: web, db.")
    });

    let said = String::from_utf8(cloud.run(&["host", "rm", "--force", &id]).stderr).unwrap();
    for text in
        ["gave up the VM db; `corral backup restore db` restores", "gave up the VM web; it has no backup"]
    {
        assert!(said.contains(text) && !said.contains("safe"), "{said}");
    }
    eventually("both VMs are lost", || cloud.line_ok("ls").matches("Error").count() == 2);
    assert!(cloud.line_ok("why web").contains("corral rm web"));
    let why = cloud.line_ok("why db");
    assert!(why.contains("`corral backup restore db`") && !why.contains("corral rm"), "{why}");
    assert!(cloud.line_ok("backup restore db --yes").contains("Running"));
}

#[test]
fn host_that_was_removed_while_unreachable_ends_its_stale_vm_and_exits() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller,storage"), hosts.start("a", "agent"));
    cloud.line_ok("run hello --name web");
    let _other = hosts.start("b", "agent");
    host.pause();
    let id = format!("id={}", hosts.id("a"));
    assert!(
        cloud
            .run_err(&["api", "deleteHost", &id, "forcedestroylocalstorage=false"])
            .contains("does not support")
    );
    remove(&cloud, &hosts.id("a"));
    eventually("the VM fails over", || {
        hosts.directory("b").join("pretended.json").exists() && runs_vms(&hosts, "b")
    });
    host.signal("CONT");
    assert!(!host.wait());
    assert!(!runs_vms(&hosts, "a") && runs_vms(&hosts, "b"));
    eventually("only the other host is listed", || cloud.api(&["listHosts"])["count"] == 1);
}

#[test]
fn alert_about_a_removed_host_ends_with_the_rotation_of_the_key() {
    let hosts = JoinedCloud::new();
    let cloud = hosts.start("records", "api,controller");
    assert!(hosts.start("a", "agent").end("TERM"));
    remove(&cloud, &hosts.id("a"));
    eventually("an alert asks for a new key", || has_key_alert(&cloud));
    let new = hosts.directory("new.key");
    fs::write(&new, cloud.line_ok("key")).unwrap();
    cloud.run_ok(&["key", "rotate", new.to_str().unwrap(), "--yes"]);
    eventually("the alert ends", || !has_key_alert(&cloud));
}

#[test]
fn machine_that_only_gives_up_running_vms_stays_in_the_cloud() {
    let hosts = JoinedCloud::new();
    let _records = hosts.start("records", "controller");
    assert!(hosts.start("a", "agent,api").end("TERM"));
    let api = hosts.start("a", "api");
    remove(&api, &hosts.id("a"));
    assert!(api.end("TERM"));
    assert!(!has_key_alert(&hosts.start("a", "api")));
}
