//! The migration of older formats of the cluster state, and the check of the format in a running host.
//!
//! Test tags: slow

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use corral_model::{HostId, Member, Resource as _, Transaction, ZoneId, path};
use corral_store::Store;
use serde_json::Value;
use tokio::runtime::Runtime;
use zabra_embedded::blocking::Server;
use zabra_testkit::{eventually, free_ports};

use crate::cloud::{Cloud, corral};
use crate::encryption::connect;
use crate::released;

const SAVED: &str = "saved the cluster state to";
const MIGRATED: &str = "the cluster state was migrated";
const KEY: &str = "the key of this test";

/// The data directory and the log of one host.
struct Host {
    home: tempfile::TempDir,
    api_port: u16,
}

impl Host {
    fn new() -> Self {
        let host = Self { home: tempfile::tempdir().unwrap(), api_port: free_ports(1).unwrap().start };
        fs::create_dir(host.data()).unwrap();
        fs::write(host.data().join("corral.key"), KEY).unwrap();
        host
    }

    /// Copies the stopped cloud that a release has left.
    fn of_release(release: &str) -> Self {
        let host = Self::new();
        copy(&recording(release).join("corral"), &host.data());
        host
    }

    fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    fn spawn(&self, options: &[&str]) -> Cloud {
        let log = File::options().create(true).append(true).open(self.home.path().join("log")).unwrap();
        Cloud::spawn_on_port(&self.data(), self.api_port, |up| {
            up.arg("--pretend").args(options).env("CORRAL_LOG", "warn,corral_store::sealing=info");
            up.current_dir(self.data()).stderr(log)
        })
    }

    fn start(&self) -> Cloud {
        self.spawn(&[]).ready()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap()
    }

    #[track_caller]
    fn await_log(&self, text: &str) {
        eventually(text, || Some(self.log()).filter(|log| log.contains(text)).ok_or_else(|| self.log()));
    }

    /// Returns the copies of the formats 2 to 4.
    fn saved_files(&self) -> Vec<PathBuf> {
        self.all_saved_files()
            .into_iter()
            .filter(|file| !file.to_str().unwrap().contains("/format-5-"))
            .collect()
    }

    fn all_saved_files(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.data().join("before-migration")).into_iter().flatten();
        let files = files.map(|entry| entry.unwrap().path());
        files.filter(|file| file.extension().is_some_and(|it| it == "backup")).collect()
    }

    fn restore(&self, backup: &Path) {
        let output = corral(&self.data()).args(["voters", "restore", "--yes", "--from"]).arg(backup).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    }

    /// Returns the data of the znodes of a stopped host, without the empty and the ephemeral ones.
    fn records(&self) -> BTreeMap<String, String> {
        let directory = tempfile::tempdir().unwrap();
        copy(&self.data().join("records"), directory.path());
        let server = Server::builder().data_dir(directory.path()).start_blocking().unwrap();
        let key = fs::read_to_string(self.data().join("corral.key")).unwrap();
        block_on(async {
            let store = connect(directory.path(), &server.connect_string(), key.trim()).await;
            let (client, mut level, mut all) = (store.client(), vec![String::from("/")], BTreeMap::new());
            while !level.is_empty() {
                let read = |path: String| (client.get(&path).send(), client.children(&path).send(), path);
                for (node, children, path) in Vec::from_iter(level.drain(..).map(read)) {
                    // Locks and the znodes of old sessions expire meanwhile.
                    let (Ok((data, stat)), Ok(children)) = (node.await, children.await) else { continue };
                    level.extend(
                        children.iter().map(|child| format!("{}/{child}", path.trim_end_matches('/'))),
                    );
                    if !data.is_empty() && stat.ephemeral_owner == 0 {
                        all.insert(path, String::from_utf8_lossy(&data).into_owned());
                    }
                }
            }
            all
        })
    }

    fn stored_format(&self) -> Value {
        serde_json::from_str::<Value>(&self.records()[path::CLOUD]).unwrap()["layout"].clone()
    }

    fn guests(&self) -> String {
        fs::read_to_string(self.data().join("pretended.json")).unwrap()
    }
}

/// Runs a future on a runtime that keeps the test's sessions alive between calls.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    RUNTIME.block_on(future)
}

fn recording(release: &str) -> PathBuf {
    crate::clients::root().join("testing/promises/data").join(release)
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").arg(from.join(".")).arg(to).status().unwrap().success());
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(7).unwrap().start)
}

/// Waits until a command succeeds or fails with `text` in its output.
#[track_caller]
fn await_output(cloud: &Cloud, line: &str, text: &str) {
    eventually(line, || {
        let output = cloud.run(&Vec::from_iter(line.split(' ')));
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if printed.contains(text) { Ok(()) } else { Err(printed) }
    });
}

#[track_caller]
fn await_current_format(cloud: &Cloud) {
    eventually("the host serves the current format", || {
        cloud.run(&["set", "cloud.format.version", "--show"]).stdout == b"6\n"
    });
}

/// Changes the format version, as the restore of a backup or a later release would. Returns the cloud's zone.
fn set_format(store: &Store, layout: u32) -> ZoneId {
    eventually("the ensemble has a quorum", || {
        block_on(async {
            let zone = store.read([path::CLOUD.into()]).await.ok()?.cloud?.zone;
            let cloud = corral_model::Cloud { layout, zone };
            store.commit(&Transaction::default().overwrite(path::CLOUD.into(), &cloud)).await.ok()?;
            Some(zone)
        })
    })
}

/// Leaves out the records that every restore changes.
fn lasting(mut records: BTreeMap<String, String>) -> BTreeMap<String, String> {
    records.retain(|path, _| !path.starts_with("/catalog/users/") && !path.contains("/timelines/"));
    records
}

fn migrate_and_go_back(release: &str, format: u32) {
    let host = Host::of_release(release);
    let before = host.records();
    let cloud = host.start();
    await_current_format(&cloud);
    cloud.line_ok("volume create after-the-migration 1G");
    let offerings = cloud.api(&["listDiskOfferings"]);
    assert!(cloud.end("TERM"));
    let [file] = &host.saved_files()[..] else { panic!("{:?}", host.saved_files()) };
    let modes =
        [file, file.parent().unwrap()].map(|it| fs::metadata(it).unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o600, 0o700]);
    assert!(host.log().contains(&format!("{SAVED} {}", file.display())), "{}", host.log());

    let cloud = host.start();
    assert_eq!(cloud.api(&["listDiskOfferings"]), offerings);
    assert!(cloud.end("TERM"));
    let log = host.log();
    assert_eq!([SAVED, MIGRATED].map(|text| log.matches(text).count()), [1, 1], "{log}");

    host.restore(file);
    assert_eq!((lasting(host.records()), host.stored_format()), (lasting(before), format.into()));
    let cloud = host.start();
    await_current_format(&cloud);
    assert!(!cloud.line_ok("volume ls").contains("after-the-migration"));
}

#[test]
fn format_2_is_migrated_once_and_its_private_copy_restores_the_old_state() {
    migrate_and_go_back("e200f0f", 2);
}

#[test]
fn format_3_is_migrated_once_and_its_private_copy_restores_the_old_state() {
    migrate_and_go_back("2d030332", 3);
}

#[test]
fn format_4_is_migrated_once_and_its_private_copy_restores_the_old_state() {
    migrate_and_go_back("8b9bd52e", 4);
}

#[test]
fn format_5_rises_only_after_its_private_copy_is_saved() {
    let host = Host::of_release("3bb4c921");
    let obstacle = host.data().join("before-migration");
    fs::write(&obstacle, "").unwrap();
    let cloud = host.start();
    host.await_log("cannot raise the format");
    assert_eq!(cloud.line_ok("set cloud.format.version --show"), "5\n");
    fs::remove_file(obstacle).unwrap();
    await_current_format(&cloud);
    assert!(cloud.end("TERM"));
    let [file] = &host.all_saved_files()[..] else { panic!("{}", host.log()) };
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    host.restore(file);
    assert_eq!(host.stored_format(), 5);
}

#[test]
fn new_cloud_needs_no_migration() {
    let host = Host::new();
    assert!(host.start().end("TERM"));
    await_current_format(&host.start());
    assert!(host.all_saved_files().is_empty() && !host.log().contains(MIGRATED));
}

#[test]
fn state_backup_of_an_earlier_release_is_restored_and_migrated() {
    let host = Host::of_release("0cf569a2");
    let cloud = host.start();
    cloud.line_ok("size add later --cpus 1 --memory 1G");
    assert!(cloud.end("TERM"));
    let snapshots = fs::read_dir(host.data().join("vault")).unwrap();
    let mut backups = snapshots.map(|entry| entry.unwrap().path().join("cluster-state.backup"));
    host.restore(&backups.find(|file| file.exists()).unwrap());
    assert_eq!(host.stored_format(), 4);

    let cloud = host.start();
    await_current_format(&cloud);
    assert!(cloud.line_ok("ls").contains("web") && !cloud.line_ok("size ls").contains("later"));
    assert_eq!(host.saved_files().len(), 2, "each migration keeps the state that it has found");
}

#[test]
fn kill_at_any_step_of_the_migration_loses_nothing() {
    type Step = fn(&Host) -> bool;
    let steps: [Step; 5] = [
        |host| host.data().join("before-migration").exists(),
        |host| host.log().contains(SAVED),
        // Between these two messages, the host creates the directories that the old release lacked.
        |host| {
            let is_saved = host.log().contains(SAVED);
            std::thread::sleep(Duration::from_millis(if is_saved { 100 } else { 0 }));
            is_saved
        },
        |host| host.log().contains(MIGRATED),
        |host| host.log().contains("sealed secrets"),
    ];
    let before = Host::of_release("e200f0f").records();
    for (number, is_reached) in steps.into_iter().enumerate() {
        let host = Host::of_release("e200f0f");
        // The next start waits for the lock of the killed session.
        let cloud = host.spawn(&["--session-timeout", "4"]);
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_reached(&host) {
            assert!(Instant::now() < deadline, "step {number}: {}", host.log());
            std::thread::sleep(Duration::from_millis(1));
        }
        cloud.end("KILL");
        let first = host.saved_files().pop();

        let cloud = host.start();
        released::assert_recorded_state(&cloud, &recording("e200f0f").join("corral"));
        await_output(&cloud, "set secrets.status --show", "sealed");
        assert_eq!(cloud.api(&["listDiskOfferings"])["count"], 4, "step {number}");
        assert!(cloud.end("TERM"));

        let file = first.unwrap_or_else(|| host.saved_files().remove(0));
        host.restore(&file);
        assert_eq!(lasting(host.records()), lasting(before.clone()), "step {number}");
    }
}

#[test]
fn secrets_of_format_2_are_sealed_by_a_later_process_after_a_kill() {
    let host = Host::of_release("e200f0f");
    let keys: Value = serde_json::from_slice(&fs::read(host.data().join("api.json")).unwrap()).unwrap();
    let secret = keys["secret"].as_str().unwrap();
    let has_plain_secret = || host.records().values().any(|record| record.contains(secret));
    // Without a controller, sealing cannot begin before the kill.
    let cloud = host.spawn(&["--only", "agent,api"]).ready();
    await_output(&cloud, "set secrets.status --show", "sealing");
    cloud.end("KILL");
    assert!(has_plain_secret() && host.stored_format() == 5);

    let cloud = host.start();
    await_output(&cloud, "set secrets.status --show", "sealed");
    assert!(cloud.end("TERM"));
    assert!(!has_plain_secret());
}

#[test]
fn migration_keeps_the_permissions_of_a_linked_directory() {
    let host = Host::of_release("e200f0f");
    let shared = host.home.path().join("shared");
    fs::create_dir(&shared).unwrap();
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o755)).unwrap();
    std::os::unix::fs::symlink(&shared, host.data().join("before-migration")).unwrap();
    await_current_format(&host.start());
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!([mode(&shared), mode(&host.saved_files()[0])], [0o755, 0o600]);
}

#[test]
fn state_that_cannot_be_saved_is_not_migrated() {
    let host = Host::of_release("e200f0f");
    let (before, obstacle) = (host.records(), host.data().join("before-migration"));
    fs::write(&obstacle, "").unwrap();
    let cloud = host.spawn(&[]);
    host.await_log(&format!("cannot create {}", obstacle.display()));
    assert_eq!(host.records(), before);
    fs::remove_file(obstacle).unwrap();
    await_current_format(&cloud.ready());
}

#[test]
fn host_stops_without_harming_its_vms_if_the_ensemble_has_a_later_format_after_a_reconnection() {
    let (server, host, address) = (Server::start().unwrap(), Host::new(), free_address());
    let options = ["--ensemble", &server.connect_string(), "--address", &address, "--session-timeout", "20"];
    let cloud = host.spawn(&options).ready();
    cloud.line_ok("run hello --name web");
    let guests = host.guests();
    let store = block_on(connect(server.data_dir(), &server.connect_string(), KEY));
    server.cut_all();
    eventually("the host works after a reconnection", || {
        cloud.run(&["set", "vm.restart.limit", "2"]).status.success()
    });
    assert!(!host.log().contains("restarts"), "{}", host.log());

    cloud.pause();
    server.cut_all();
    set_format(&store, corral_model::Cloud::LAYOUT + 1);
    cloud.signal("CONT");
    host.await_log("its cluster state has layout version 7");
    assert!(!cloud.wait());
    assert_eq!(host.guests(), guests);

    set_format(&store, corral_model::Cloud::LAYOUT);
    let cloud = host.spawn(&options).ready();
    await_output(&cloud, "ls", "Running");
    assert_eq!(host.guests(), guests);
}

#[test]
fn external_ensemble_that_goes_back_to_an_older_format_is_migrated_under_running_vms() {
    let (server, host, address) = (Server::start().unwrap(), Host::new(), free_address());
    let cloud = host.spawn(&["--ensemble", &server.connect_string(), "--address", &address]).ready();
    cloud.line_ok("run hello --name web");
    let guests = host.guests();
    set_format(&block_on(connect(server.data_dir(), &server.connect_string(), KEY)), 3);
    host.await_log("migrated from format 3 to 5");
    await_current_format(&cloud);
    cloud.line_ok("volume create data 1G");
    assert_eq!((host.guests(), host.saved_files().len()), (guests, 1));
}

/// Registers a process whose latest format is `layout`, for as long as the session of `store` lasts.
fn fake_process(store: &Store, zone: ZoneId, name: &str, layout: u32) -> HostId {
    let id = HostId::from_bytes([name.as_bytes()[0]; 16]);
    let member = Member { name: name.into(), layout, session: store.session(), ..Member::default() };
    block_on(async {
        store.commit(&Transaction::default().create(Member::path(zone, id), &member)).await.unwrap();
        store.client().create(path::member_alive(zone, id), "").ephemeral().await.unwrap();
    });
    id
}

#[test]
fn ensemble_keeps_its_quorum_while_its_voters_wait_for_an_old_host_or_refuse_a_later_format() {
    let (hosts, addresses) = ([(); 3].map(|()| Host::new()), [(); 3].map(|()| free_address()));
    let all = addresses.join(",");
    let spawn = |number: usize| {
        hosts[number].spawn(&["--hosts", &all, "--address", &addresses[number], "--session-timeout", "10"])
    };
    let clouds = [0, 1, 2].map(spawn).map(Cloud::ready);
    clouds[0].line_ok("run hello --name web");
    let store = block_on(connect(&hosts[0].data(), &all, KEY));
    let zone = set_format(&store, corral_model::Cloud::LAYOUT);
    let old = fake_process(&store, zone, "ancient", 4);
    let previous = fake_process(&store, zone, "previous", 5);

    set_format(&store, 4);
    for (host, cloud) in hosts.iter().zip(&clouds) {
        host.await_log("these hosts run Corral before 0.1.5: ancient. Upgrade all hosts to 0.1.5 first");
        await_output(cloud, "ls", "or stop Corral on all hosts and upgrade them at once");
        assert!(host.saved_files().is_empty());
    }
    // This write needs the quorum. The old host keeps its record, and the one of the previous release stays connected.
    block_on(store.commit(&Transaction::default().delete(path::member_alive(zone, old)))).unwrap();
    clouds.iter().for_each(|cloud| await_output(cloud, "set cloud.format.version --show", "5\n"));
    assert_eq!(hosts.iter().flat_map(Host::all_saved_files).count(), 1);
    block_on(store.commit(&Transaction::default().delete(path::member_alive(zone, previous)))).unwrap();
    clouds.iter().for_each(await_current_format);
    assert_eq!(hosts.iter().flat_map(Host::all_saved_files).count(), 2);

    set_format(&store, corral_model::Cloud::LAYOUT + 1);
    for cloud in &clouds {
        await_output(cloud, "ls", "Upgrade Corral on this host");
    }
    set_format(&store, corral_model::Cloud::LAYOUT);
    for cloud in &clouds {
        await_output(cloud, "ls", "Running");
    }
}
