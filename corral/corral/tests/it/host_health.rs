//! Hosts that are dead, have a full disk or differ in hardware, as users and operators see them.
//!
//! Test tags: slow

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use corral_model::path;
use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::hosts::JoinedCloud;
use crate::http_limits;
use crate::user::{User, text};

struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Starts a cloud with the VM `web`, whose data directory is `data` on a file system of 400 MiB.
    fn with_cloud() -> (Self, Cloud) {
        let disk = Self::mount();
        let cloud = Cloud::start(&disk.path("data"));
        cloud.line_ok("run hello --name web");
        disk.shrink(cloud);
        let cloud = Cloud::start(&disk.path("data"));
        (disk, cloud)
    }

    /// A simulated VM is placed only where its disk of 1 GiB fits, so the file system is larger at first.
    fn mount() -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        disk.run_mount("size=1100m");
        disk
    }

    fn run_mount(&self, options: &str) {
        let mut mount = Command::new("mount");
        assert!(
            mount
                .args(["-t", "tmpfs", "-o", options, "small"])
                .arg(self.0.path())
                .status()
                .unwrap()
                .success()
        );
    }

    fn shrink(&self, cloud: Cloud) {
        assert!(cloud.end("TERM"));
        // The reserve was made for the larger size.
        let _ = fs::remove_dir_all(self.path("data/reserve"));
        self.run_mount("remount,size=400m");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Adds to the file `filler` until only `free` bytes are left.
    fn fill(&self, free: u64) {
        let stat = rustix::fs::statvfs(self.0.path()).unwrap();
        let bytes = vec![0; (stat.f_bavail * stat.f_frsize).saturating_sub(free) as usize];
        let mut file = File::options().create(true).append(true).open(self.path("filler")).unwrap();
        // Corral may take some of the space first.
        let _ = file.write_all(&bytes);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

/// Waits until a command prints `expected`, and returns its output.
fn until_printed(cloud: &Cloud, line: &str, expected: &str) -> String {
    eventually(&format!("`corral {line}` prints {expected}"), || {
        Some(cloud.line_ok(line)).filter(|it| it.contains(expected))
    })
}

fn console(user: &User, route: &str) -> String {
    http_limits::get(user, &format!("/client/v1/{route}")).1
}

fn printed_by(user: &User, words: &[&str]) -> String {
    let output = user.run(words);
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
#[ignore = "needs root to mount a small file system"]
fn vms_can_be_stopped_and_removed_on_a_full_disk() {
    for free in [8_000_000, 0] {
        let (disk, cloud) = SmallDisk::with_cloud();
        let admin = User::admin(&cloud);
        disk.fill(free);
        eventually("the VM is stopped", || cloud.run(&["stop", "web"]).status.success().then_some(()));
        until_printed(&cloud, "hosts", "is full.");
        // The ensemble's server needs a moment to notice the released space.
        eventually("a start is refused", || {
            cloud.line_err("start web").contains("1 host has a full disk").then_some(())
        });
        assert_eq!(cloud.line_ok("rm web"), "web  gone\n");
        assert_eq!(admin.ok("listVirtualMachines", &[])["virtualmachine"], Value::Null);
    }
}

#[test]
#[ignore = "needs root to mount a small file system"]
fn full_disk_pauses_vms_and_is_named_in_every_report() {
    let (disk, mut cloud) = SmallDisk::with_cloud();
    let data = disk.path("data");
    let host = text(&cloud.api(&["listHosts"])["host"][0]["name"]).to_owned();
    let subject = format!("The disk that holds {} on host {host} is", data.display());

    disk.fill(30 << 20);
    until_printed(&cloud, "alerts", &format!("{subject} nearly full."));
    assert!(cloud.line_ok("why web").starts_with("web is running.\n  It is simulated"));

    disk.fill(0);
    let why = until_printed(&cloud, "why web", "web is paused.");
    assert!(why.contains("the disk of its host is full") && why.contains(data.to_str().unwrap()), "{why}");
    let full = format!("{subject} full.");
    for line in ["hosts", "alerts", &format!("why {host}")] {
        until_printed(&cloud, line, &full);
    }
    let admin = User::admin(&cloud);
    assert!(console(&admin, "cloud").contains(&full));
    assert!(console(&admin, "machines").contains("The VM is paused because the disk of its host is full"));
    assert!(printed_by(&admin, &["ls"]).contains("web is paused."));

    drop(cloud);
    cloud = Cloud::start(&data);
    until_printed(&cloud, "why web", "web is paused.");

    // A program that Corral cannot pause takes the whole reserve.
    let admin = User::admin(&cloud);
    let mut number = 0;
    let refusal = eventually("the cluster state cannot grow", || {
        disk.fill(1 << 20);
        number += 1;
        admin.call("createAffinityGroup", &[("name", &format!("g{number}")), ("type", "host affinity")]).err()
    });
    assert!(
        refusal.1.contains(&format!("is full; free space in the file system of {}", data.display())),
        "{refusal:?}"
    );

    fs::remove_file(disk.path("filler")).unwrap();
    until_printed(&cloud, "why web", "web is running.");
    until_printed(&cloud, &format!("why {host}"), "is up.");
}

#[test]
#[ignore = "needs root to mount a small file system"]
fn full_storage_host_with_the_cluster_state_pauses_vms_on_other_hosts() {
    let (disk, hosts) = (SmallDisk::mount(), JoinedCloud::new());
    fs::create_dir(disk.path("data")).unwrap();
    std::os::unix::fs::symlink(disk.path("data"), hosts.directory("records")).unwrap();
    let (cloud, _host) = (hosts.start("records", "api,controller,storage"), hosts.start("a", "agent"));
    cloud.line_ok("run hello --name web");
    disk.shrink(cloud);
    let cloud = hosts.start("records", "api,controller,storage");

    disk.fill(0);
    until_printed(
        &cloud,
        "why web",
        "web is paused.\n  The VM is paused because the disk of its storage host is full.",
    );
    until_printed(
        &cloud,
        "alerts",
        &format!("The disk that holds {} on host", hosts.directory("records").display()),
    );
    fs::remove_file(disk.path("filler")).unwrap();
    until_printed(&cloud, "why web", "web is running.");
}

#[test]
fn vm_on_a_dead_host_is_not_reported_as_running() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    let admin = User::admin(&cloud);
    let ann = admin.create_account("ann");
    let id = text(&ann.deploy(&[("name", "web")])["id"]).to_owned();
    let why = printed_by(&ann, &["why", "web"]);
    assert!(why.starts_with("web is running.\n  It is simulated") && !why.contains("Host"), "{why}");

    let totals = || {
        let summary: Value = serde_json::from_str(&http_limits::get(&admin, "/client/v1/summary").1).unwrap();
        json!([summary["unknownMachines"], summary["hosts"]["allocatedCpus"], summary["hosts"]["cpus"]])
    };
    assert_eq!(totals(), json!([0, 1, 64]));

    assert!(host.end("TERM"));
    eventually("the host is gone", || (admin.ok("listHosts", &[])["host"][0]["state"] != "Up").then_some(()));
    assert_eq!(totals(), json!([1, 0, 0]));
    let unknown = "The state of web is unknown.";
    let why = printed_by(&ann, &["why", "web"]);
    assert!(why.starts_with(&format!("{unknown}\n  The VM's host is unreachable.\n")), "{why}");
    assert!(printed_by(&ann, &["ls"]).contains(unknown));
    assert!(cloud.run_ok(&["why", &id]).starts_with("The state of "));
}

#[test]
fn corral_chooses_no_destination_with_another_cpu() {
    let hosts = JoinedCloud::new();
    let (cloud, _a) = (hosts.start("records", "api,controller,storage"), hosts.start("a", "agent"));
    cloud.line_ok("run hello --name web");
    let _b = hosts.start("b", "agent");
    let zone = text(&cloud.api(&["listZones"])["zone"][0]["id"]).parse().unwrap();
    hosts.edit_cluster_state(async |store| {
        for (name, models) in [("a", &["Nehalem", "EPYC"][..]), ("b", &["Nehalem"])] {
            let path = path::facts(zone, hosts.id(name).parse().unwrap());
            let mut facts: Value =
                serde_json::from_slice(&store.client().get(&path).await.unwrap().0).unwrap();
            facts["hypervisor"] = "kvm".into();
            facts["hardware"] = json!({ "cpu": name, "cpu_models": models, "machine_types": ["pc-q35-7.2"] });
            store.client().set(&path, facts.to_string()).await.unwrap();
        }
    });
    eventually("the API has the facts", || {
        (cloud.line_ok("hosts").matches("hvm").count() == 2).then_some(())
    });

    let refusal = cloud.line_err("move web");
    assert!(refusal.contains("1 host has a different CPU"), "{refusal}");
    cloud.run_ok(&["host", "drain", &hosts.id("a"), "--no-wait"]);
    assert!(cloud.line_ok("why web").contains("1 host has a different CPU"));
    cloud.run_ok(&["move", "web", &hosts.id("b")]);

    assert!(cloud.line_err("set guest.cpu.model EPYC").contains("guest.cpu.model EPYC; it has Nehalem"));
    assert!(cloud.line_err("set guest.machine.type pc-q35-10.0").contains("it has pc-q35-7.2"));
    cloud.line_ok("set guest.cpu.model Nehalem");
    cloud.line_ok("set guest.machine.type pc-q35-7.2");
    cloud.line_ok("run hello --name db");
}
