//! Puts the files of a storage host back from a copy, and takes mounts away, under simulated VMs.
//!
//! Test tags: slow

use std::fs;
use std::process::Command;

use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::user::User;

/// A host that runs VMs and stores the cluster state, and a storage host.
struct Hosts {
    home: tempfile::TempDir,
    address: String,
}

impl Hosts {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("key"), "of this test").unwrap();
        Self { home, address: format!("127.0.0.1:{}", zabra_testkit::free_ports(7).unwrap().start) }
    }

    fn start(&self, name: &str) -> Cloud {
        Cloud::start_with(&self.home.path().join(name), |up| {
            match name {
                "pool" => up.args(["--join", &self.address, "--only", "storage"]),
                _ => up.args([
                    "--hosts",
                    &self.address,
                    "--address",
                    &self.address,
                    "--only",
                    "api,controller,agent",
                ]),
            };
            up.args(["--pretend", "--key"]).arg(self.home.path().join("key"))
        })
    }

    fn shell(&self, line: &str) {
        assert!(
            Command::new("sh").args(["-c", line]).current_dir(&self.home).status().unwrap().success(),
            "{line}"
        );
    }

    fn disks(&self, directory: &str) -> usize {
        let files = fs::read_dir(self.home.path().join(directory)).unwrap();
        files.filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|it| it == "qcow2")).count()
    }
}

fn await_output(cloud: &Cloud, line: &str, text: &str) -> String {
    eventually(&format!("`{line}` prints `{text}`"), || {
        Some(cloud.line_ok(line)).filter(|it| it.contains(text))
    })
}

#[test]
fn vms_stay_off_after_their_storage_host_was_put_back_from_an_image() {
    let hosts = Hosts::new();
    let (cloud, pool) = (hosts.start("host"), hosts.start("pool"));
    cloud.line_ok("run hello --name old");
    assert!(pool.end("TERM"));
    hosts.shell("cp -a pool image");
    let pool = hosts.start("pool");
    cloud.line_ok("run hello --name new");
    assert_eq!(cloud.line_ok("ls").matches("Running").count(), 2, "an ordinary restart disturbs no VM");

    assert!(pool.end("TERM"));
    hosts.shell("rm -r pool && mv image pool");
    let _pool = hosts.start("pool");
    for vm in ["old", "new"] {
        let why = await_output(&cloud, &format!("why {vm}"), "is stopped");
        assert!(why.contains("went back to an earlier state") && !why.contains("Restarted"), "{why}");
    }
    await_output(&cloud, "alerts", "disks-went-back");
    assert!(cloud.line_err("start new").contains("is missing"));
    assert_eq!(hosts.disks("pool/volumes"), 1, "the missing disk must not be created again");
    cloud.line_ok("start old");
}

#[test]
fn crash_copied_directory_and_restored_state_are_not_taken_for_a_rollback() {
    let hosts = Hosts::new();
    hosts.shell("mkdir pool drive && ln -s ../drive pool/volumes");
    let (cloud, pool) = (hosts.start("host"), hosts.start("pool"));
    // A new VM starts only after the storage host has compared its files with the cluster state.
    let assert_undisturbed = |cloud: &Cloud, name: &str| {
        await_output(cloud, "pool ls", "Up");
        cloud.line_ok(&format!("run hello --name {name}"));
        let (why, alerts) = (cloud.line_ok("why kept"), cloud.line_ok("alerts"));
        assert!(why.contains("is running") && !why.contains("Restarted"), "{why}");
        assert!(!alerts.contains("disks-went-back") && !alerts.contains("mount-missing"), "{alerts}");
    };
    cloud.line_ok("run hello --name kept");
    assert!(cloud.end("TERM"));
    hosts.shell("cp -a host/records backup");
    let cloud = hosts.start("host");

    pool.end("KILL");
    let pool = hosts.start("pool");
    assert_undisturbed(&cloud, "after-crash");

    assert!(pool.end("TERM"));
    hosts.shell("cp -aL pool copy && rm -r pool drive && mv copy pool");
    let pool = hosts.start("pool");
    assert_undisturbed(&cloud, "after-copy");

    assert!(pool.end("TERM") && cloud.end("TERM"));
    let mut restore = corral(&hosts.home.path().join("host"));
    restore.args(["voters", "restore", "--yes", "--from"]).arg(hosts.home.path().join("backup"));
    let output = restore.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let (cloud, _pool) = (hosts.start("host"), hosts.start("pool"));
    assert_undisturbed(&cloud, "after-restore");
}

#[test]
fn no_disk_is_created_or_deleted_while_its_mount_is_missing() {
    let hosts = Hosts::new();
    // Links stand in for mounts, which would need root.
    hosts
        .shell("mkdir host pool drive1 drive2 && ln -s ../drive1 host/disks && ln -s ../drive2 pool/volumes");
    let cloud = hosts.start("host");
    cloud.line_ok("run hello --name local");
    let pool = hosts.start("pool");
    for line in ["run hello --name pooled", "run hello --name kept", "stop local"] {
        cloud.line_ok(line);
    }
    hosts.shell("mv drive1 away");
    // The host checks its mount when its plan changes. A start that comes before that check waits for the mount.
    cloud.line_ok("stop pooled");
    await_output(&cloud, "alerts", "host/disks on host");
    assert!(cloud.line_err("start local").contains("mounted"));
    let host = fs::read_to_string(hosts.home.path().join("host/host.id")).unwrap();
    let refusal = cloud.line_err(&format!("volume move pooled {}", host.trim()));
    assert!(refusal.contains("lacks the file system"), "{refusal}");

    assert!(pool.end("TERM"));
    hosts.shell("rm pool/volumes && mkdir pool/volumes");
    let _pool = hosts.start("pool");
    await_output(&cloud, "alerts", "pool/volumes on host");
    let refusal = cloud.line_err("run hello --name new");
    assert!(refusal.contains("1 pool has not mounted its disks"), "{refusal}");
    let expunge = |name: &str| {
        let id =
            cloud.api(&["listVirtualMachines", &format!("name={name}")])["virtualmachine"][0]["id"].clone();
        let parameters = [("id", id.as_str().unwrap()), ("expunge", "true")];
        User::admin(&cloud).call("destroyVirtualMachine", &parameters).unwrap();
    };
    ["local", "pooled"].into_iter().for_each(expunge);
    assert_eq!(["away", "drive2", "pool/volumes"].map(|it| hosts.disks(it)), [1, 2, 0]);

    hosts.shell("mv away drive1 && rm -d pool/volumes && ln -s ../drive2 pool/volumes");
    eventually("the deletions are carried out", || {
        (["drive1", "drive2"].map(|it| hosts.disks(it)) == [0, 1]).then_some(())
    });
    let why = cloud.line_ok("why kept");
    assert!(why.contains("is running") && !why.contains("Restarted"), "{why}");
}
