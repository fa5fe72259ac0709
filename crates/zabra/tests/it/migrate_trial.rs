//! Tests of the findings of `zabra migrate check` that come from a trial of the start, or that concern access.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use zabra_config::{Config, Flags};
use zabra_storage::{DataDirs, DryRunDisk, LogReader};
use zabra_testkit::{ServerProcess, eventually};
use zabra_types::Zxid;

use crate::migrate_check::{StandIn, create, migrate, printed, zabra, zabra_spec};

/// A copy of a server's snapshots and logs, without the files that only Zabra writes.
struct Host {
    dir: TempDir,
    server: ServerProcess,
}

impl Host {
    fn new(server: ServerProcess) -> Self {
        let host = Self { dir: tempfile::tempdir().unwrap(), server };
        fs::create_dir(host.data()).unwrap();
        for name in ["snapshot.0", "log.1"] {
            fs::copy(host.server.data_dir().join("version-2").join(name), host.data().join(name)).unwrap();
        }
        host
    }

    fn with_znode() -> Self {
        let server = zabra_spec().start().unwrap();
        create(&server, "/a", 0, &[]);
        Self::new(server)
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("version-2")
    }

    fn configure(&self, lines: &str) -> PathBuf {
        let file = self.dir.path().join("zoo.cfg");
        let base = "clientPort=0\nclientPortAddress=127.0.0.1\nadmin.serverAddress=127.0.0.1\nadmin.enableServer=false";
        fs::write(&file, format!("dataDir={}\n{base}\n{lines}", self.dir.path().display())).unwrap();
        file
    }

    /// Returns the texts of a list of findings by kind. `shell` becomes ZooKeeper's stand-in.
    fn check(&self, list: &str, shell: &mut Command, lines: &str) -> BTreeMap<String, String> {
        let zookeeper = StandIn::start_with(shell, "", &self.configure(lines));
        let output =
            migrate("check", zookeeper.0.id(), &["--json", "--members", &self.server.addr().to_string()]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        report[list].as_array().unwrap().iter().map(|it| (text(&it["kind"]), text(&it["text"]))).collect()
    }

    fn findings(&self, list: &str, lines: &str) -> BTreeMap<String, String> {
        self.check(list, &mut Command::new("sh"), lines)
    }
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    files.map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

// Test tags: slow
#[test]
fn check_finds_data_that_fails_its_digests_and_changes_no_file() {
    let (server, mut other) = (zabra_spec().start().unwrap(), zabra_spec().start().unwrap());
    for (server, path) in [(&server, "/a"), (&server, "/b"), (&other, "/other")] {
        create(server, path, 0, &[]);
    }
    other.restart().unwrap();
    let foreign = other.data_dir().join("version-2/snapshot.3");
    eventually("the snapshot after the restart", || foreign.exists());
    let host = Host::new(server);
    fs::copy(foreign, host.data().join("snapshot.3")).unwrap();
    // A start would set the foreign snapshot aside, and use the older one.
    let before = contents(&host.data());
    assert_eq!(host.findings("blockers", ""), BTreeMap::new());
    assert!(contents(&host.data()) == before);

    fs::remove_file(host.data().join("snapshot.0")).unwrap();
    let blockers = host.findings("blockers", "");
    assert!(blockers["data"].contains("does not match the digests"), "{blockers:?}");
    let start = zabra(&["server"], &host.configure("")).output().unwrap();
    assert!(printed(&start).contains("does not match the digests"), "{start:?}");
}

// Test tags: slow
#[test]
fn check_finds_an_archive_key_or_a_port_that_would_stop_the_start() {
    let host = Host::with_znode();
    let blockers = host.findings("blockers", "archive.url=/archive\narchive.recipients=wrong");
    assert!(blockers["configuration"].contains("archive.recipients"), "{blockers:?}");

    let [own, foreign] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
    for (admin_port, expected) in [(port(&foreign), &["port"][..]), (0, &[])] {
        let lines =
            format!("clientPort={}\nadmin.enableServer=true\nadmin.serverPort={admin_port}", port(&own));
        let mut shell = Command::new("sh");
        shell.stderr(OwnedFd::from(own.try_clone().unwrap()));
        assert_eq!(Vec::from_iter(host.check("blockers", &mut shell, &lines).into_keys()), expected);
    }
}

#[test]
fn trial_fails_a_memory_limit_unless_the_guard_is_off() {
    let host = Host::with_znode();
    for (lines, limit, fits) in
        [("", 1 << 20, false), ("", 1 << 40, true), ("memoryLimitBytes=0", 1 << 20, true)]
    {
        let config = Config::load(&host.configure(lines), &Flags::default()).unwrap().config;
        assert_eq!(zabra_server::try_recovery(&config, DryRunDisk::default(), Some(limit)).unwrap(), fits);
    }
}

#[test]
fn trial_does_not_see_writes_after_its_last_transaction() {
    let host = Host::with_znode();
    let dirs = DataDirs::new(host.dir.path(), host.dir.path());
    let disk = DryRunDisk::up_to(&dirs, Zxid::from_raw(2)).unwrap();
    fs::write(host.data().join("log.4"), "half of a new file").unwrap();
    let limit = zabra_proto::FieldLimit(1 << 20);
    let mut log = LogReader::open(std::sync::Arc::new(disk), &dirs.logs, Zxid::ZERO, limit).unwrap();
    while log.next().unwrap().is_some() {}
    assert_eq!((log.last().raw(), log.notices()), (2, &[][..]));
}

#[test]
fn trial_sees_the_whole_log_but_no_later_snapshot() {
    let host = Host::with_znode();
    let dirs = DataDirs::new(host.dir.path(), host.dir.path());
    let disk = DryRunDisk::at_present(&dirs, Zxid::from_raw(1)).unwrap();
    fs::copy(host.data().join("snapshot.0"), host.data().join("snapshot.4")).unwrap();
    assert_eq!(zabra_storage::list_snapshots(&disk, &dirs.snapshots).unwrap().len(), 1);
    let limit = zabra_proto::FieldLimit(1 << 20);
    let mut log = LogReader::open(std::sync::Arc::new(disk), &dirs.logs, Zxid::ZERO, limit).unwrap();
    while log.next().unwrap().is_some() {}
    assert_eq!(log.last().raw(), 3);
}

#[test]
fn check_names_the_users_who_lose_access() {
    let server = zabra_spec().start().unwrap();
    let set_acl = ["shell", "-s", &server.addr().to_string(), "setAcl", "/"];
    assert!(zabra(&set_acl, "world:anyone:r,ip:127.0.0.1:cdrwa".as_ref()).status().unwrap().success());
    let host = Host::new(server);
    let admin = "admin.enableServer=true\nadmin.serverPort=0";
    let found = host.findings("differences", admin);
    assert!(found["backup_identities"].contains("the users in the ACL of /"), "{found:?}");

    let chmod = |dir: &Path, mode| fs::set_permissions(dir, fs::Permissions::from_mode(mode)).unwrap();
    chmod(&host.data(), 0o755);
    for (mode, expected) in [(0o750, false), (0o755, true)] {
        chmod(host.dir.path(), mode);
        let found = host.findings("differences", "");
        assert_eq!(
            (found.contains_key("permissions"), found.contains_key("backup_identities")),
            (expected, false)
        );
    }
}
