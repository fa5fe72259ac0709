//! Tests of a storage host with the real `qemu-storage-daemon`. The test plays the controller, and `qemu-io` plays the
//! guest.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use corral_model::{
    DiskId, Epoch, HostId, PoolId, Transaction, VolumeReport, VolumeState, WriteGrant, ZoneId, path,
};
use corral_store::Store;
use serde_json::json;
use zabra_testkit::eventually;

use crate::cloud::Cloud;

const KEY: &str = "of this test";
const DISK: DiskId = DiskId::from_bytes([7; 16]);

fn grant(epoch: u64) -> WriteGrant {
    WriteGrant { epoch: Epoch(epoch), host: Some(HostId::from_bytes([9; 16])) }
}

/// A cloud whose only host has the storage role, and one disk.
struct StorageHost {
    home: tempfile::TempDir,
    port: u16,
    /// The tokens that the storage host has published. A guest would still know one that has expired.
    tokens: RefCell<BTreeMap<String, String>>,
}

impl StorageHost {
    fn new() -> Self {
        let host = Self {
            home: tempfile::tempdir().unwrap(),
            port: zabra_testkit::free_ports(7).unwrap().start,
            tokens: RefCell::default(),
        };
        fs::write(host.home.path().join("key"), KEY).unwrap();
        // `corral up` looks for the emulator and libvirt's socket, although a storage host uses neither.
        for name in ["qemu-system-x86_64", "libvirt"] {
            fs::write(host.home.path().join(name), "").unwrap();
        }
        fs::create_dir_all(host.data().join("volumes")).unwrap();
        let mut create = Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2"]).arg(host.data().join(format!("volumes/{DISK}.qcow2")));
        assert!(create.arg("64M").status().unwrap().success());
        host
    }

    fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn start(&self) -> Cloud {
        self.spawn().ready()
    }

    fn spawn(&self) -> Cloud {
        self.spawn_among(&self.address())
    }

    fn spawn_among(&self, voters: &str) -> Cloud {
        let (home, address) = (self.home.path(), self.address());
        Cloud::spawn(&self.data(), |up| {
            up.env("PATH", format!("{}:{}", std::env::var("PATH").unwrap(), home.display()));
            up.args([
                "--hosts",
                voters,
                "--address",
                &address,
                "--only",
                "storage",
                "--session-timeout",
                "10",
            ]);
            up.stderr(fs::File::create(home.join("log")).unwrap());
            up.arg("--key").arg(home.join("key")).arg("--libvirt").arg(home.join("libvirt"))
        })
    }

    fn with_store<T>(&self, work: impl AsyncFnOnce(&Store, ZoneId, PoolId) -> T) -> T {
        let pool = fs::read_to_string(self.data().join("host.id")).unwrap().trim().parse().unwrap();
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let store = crate::encryption::connect(&self.data(), &self.address(), KEY).await;
            let cloud = store.client().get(path::CLOUD).await.unwrap().0;
            let cloud: corral_model::Cloud = serde_json::from_slice(&cloud).unwrap();
            work(&store, cloud.zone, pool).await
        })
    }

    fn request(&self, promise: WriteGrant) {
        self.request_with(json!({ "promise": promise }));
    }

    fn request_with(&self, mut volume: serde_json::Value) {
        volume["disk_mib"] = 64.into();
        let plan = json!({ "volumes": { DISK.to_string(): volume } });
        self.with_store(async |store, zone, pool| {
            store
                .commit(&Transaction::default().overwrite(path::pool_plan(zone, pool), &plan))
                .await
                .unwrap();
        });
    }

    fn report(&self) -> Option<VolumeReport> {
        self.with_store(async |store, zone, pool| {
            let records = store.read([path::pool_report(zone, pool)]).await.unwrap();
            records.pools.status(pool)?.volumes.get(&DISK).cloned()
        })
    }

    /// Returns the URL of an export, with its token if it has one.
    fn url(&self, promise: WriteGrant) -> String {
        let mut tokens = self.tokens.borrow_mut();
        tokens.extend(self.with_store(async |store, zone, pool| {
            let records = store.read([path::excerpt(zone, grant(0).host.unwrap(), pool)]).await.unwrap();
            records.pools.status(pool).map_or_default(|report| report.tokens.clone())
        }));
        let token = tokens.get(&format!("{DISK}@{promise}")).map(|token| format!(".{token}"));
        self.url_without_token(promise) + &token.unwrap_or_default()
    }

    fn url_without_token(&self, promise: WriteGrant) -> String {
        format!("nbd://127.0.0.1:{}/{DISK}@{promise}", self.port + 3)
    }

    fn is_exported(&self, promise: WriteGrant) -> bool {
        Command::new("qemu-img").args(["info", &self.url(promise)]).output().unwrap().status.success()
    }

    fn await_export(&self, promise: WriteGrant) {
        eventually("the disk is exported", || self.is_exported(promise).then_some(()));
    }

    fn kill_daemon(&self) {
        kill_daemon(&self.data());
        eventually("the daemon has ended", || {
            let is_gone = std::net::TcpStream::connect(("127.0.0.1", self.port + 3)).is_err();
            (is_gone || self.data().join("exports.pid").exists()).then_some(())
        });
    }
}

fn kill_daemon(data: &Path) {
    if let Ok(pid) = fs::read_to_string(data.join("exports.pid")) {
        let _ = fs::remove_file(data.join("exports.pid"));
        let _ = zabra_testkit::signal(pid.trim().parse().unwrap(), "KILL");
    }
}

impl Drop for StorageHost {
    fn drop(&mut self) {
        kill_daemon(&self.data());
    }
}

/// A client that flushes only when it is asked to, like a guest.
struct Guest(Child, BufReader<ChildStdout>);

impl Guest {
    fn open(url: &str) -> Self {
        let mut program = Command::new("qemu-io");
        program.args(["-f", "raw", "-t", "writeback", url]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut program = program.spawn().unwrap();
        let output = BufReader::new(program.stdout.take().unwrap());
        Self(program, output)
    }

    /// Runs a read or write, and returns the first line of its result.
    fn run(&mut self, command: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{command}").unwrap();
        let mut lines = (&mut self.1).lines().map(Result::unwrap);
        lines.find(|line| line.contains(" at offset ") || line.contains("failed")).unwrap()
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs qemu-img, qemu-io and qemu-storage-daemon"]
fn completed_writes_survive_a_crash_of_the_storage_daemon() {
    let host = StorageHost::new();
    let _cloud = host.start();
    host.request(grant(1));
    host.await_export(grant(1));
    let mut guest = Guest::open(&host.url(grant(1)));
    assert!(guest.run("write -P 1 0 512").contains("wrote"));
    for megabyte in 1..=8 {
        assert!(guest.run(&format!("write -P {megabyte} {megabyte}M 512")).contains("wrote"));
    }
    assert!(guest.run("write -z -u 0 64k").contains("wrote"));
    host.kill_daemon();
    host.await_export(grant(1));
    let mut reader = Guest::open(&host.url(grant(1)));
    for megabyte in 0..=8 {
        let result = reader.run(&format!("read -P {megabyte} {megabyte}M 512"));
        assert!(result.contains("read 512/512"), "{result}");
    }
}

#[test]
#[ignore = "needs qemu-img and qemu-storage-daemon"]
fn lost_export_of_an_earlier_release_is_not_opened_again_for_the_same_guest() {
    let host = StorageHost::new();
    let stored = json!({ "volumes": { DISK.to_string(): grant(1) }, "forgotten": 0 });
    fs::write(host.data().join("promises.json"), stored.to_string()).unwrap();
    let _cloud = host.start();
    host.request(grant(1));
    let is_settled = |it: &VolumeReport| it.state == VolumeState::Open || it.promise.host.is_none();
    let report = eventually("the storage host has decided", || host.report().filter(is_settled));
    assert_eq!((report.promise.host, report.state), (None, VolumeState::Closed));
    assert!(!host.is_exported(grant(1)));

    host.request(grant(2));
    host.await_export(grant(2));
    host.kill_daemon();
    host.await_export(grant(2));
}

#[test]
#[ignore = "needs qemu-img, qemu-io and qemu-storage-daemon"]
fn lost_write_back_export_is_not_opened_again_for_the_same_guest() {
    let host = StorageHost::new();
    let _cloud = host.start();
    let await_revocation = |epoch| {
        let revoked = WriteGrant { host: None, ..grant(epoch) };
        eventually("the grant is revoked", || host.report().filter(|it| it.promise == revoked));
        assert!(!host.is_exported(grant(epoch)));
    };
    host.request_with(json!({ "promise": grant(1), "write_back": 1 }));
    host.await_export(grant(1));
    let mut guest = Guest::open(&host.url(grant(1)));
    assert!(guest.run("write -f -P 1 0 512").contains("wrote"));
    assert!(guest.run("write -P 2 1M 512").contains("wrote"));
    // The export keeps its cache although the volume's offering has changed.
    host.kill_daemon();
    host.request(grant(1));
    await_revocation(1);
    assert!(guest.run("write -f -P 3 2M 512").contains("failed"));

    // A controller of an earlier release has kept the field, which does not apply to this epoch.
    host.request_with(json!({ "promise": grant(2), "write_back": 1 }));
    host.await_export(grant(2));
    host.kill_daemon();
    host.request(grant(2));
    host.await_export(grant(2));
    let mut reader = Guest::open(&host.url(grant(2)));
    assert!(reader.run("read -P 1 0 512").contains("read 512/512"));
    assert!(reader.run("read -P 0 1M 512").contains("read 512/512"), "the export had no cache");

    // The export for the destination of a migration has a cache too.
    host.request_with(json!({ "promise": grant(2), "beside": grant(3), "write_back": 3 }));
    host.await_export(grant(3));
    host.request_with(json!({ "promise": grant(3), "write_back": 3 }));
    eventually("the handover is complete", || host.report().filter(|it| it.promise == grant(3)));
    host.kill_daemon();
    host.request(grant(3));
    await_revocation(3);
}

#[test]
#[ignore = "needs root, qemu-img, qemu-io and qemu-storage-daemon"]
fn daemon_of_a_replaced_data_directory_is_ended_once_it_has_no_clients() {
    /// Ends the earlier daemon if the test fails.
    struct Aside(PathBuf);
    impl Drop for Aside {
        fn drop(&mut self) {
            kill_daemon(&self.0);
        }
    }
    let host = StorageHost::new();
    let (cloud, aside) = (host.start(), Aside(host.home.path().join("aside")));
    host.request(grant(1));
    host.await_export(grant(1));
    let mut guest = Guest::open(&host.url(grant(1)));
    assert!(guest.run("write -P 1 0 512").contains("wrote"));
    assert!(cloud.end("TERM"));
    let restore = "tar -cf backup.tar data 2>/dev/null && mv data aside && tar -xf backup.tar";
    assert!(Command::new("sh").args(["-c", restore]).current_dir(&host.home).status().unwrap().success());

    let _cloud = host.start();
    let advice = format!("`kill {}`", fs::read_to_string(aside.0.join("exports.pid")).unwrap().trim());
    eventually("the log names the process", || {
        fs::read_to_string(host.home.path().join("log")).unwrap().contains(&advice).then_some(())
    });
    assert!(guest.run("write -P 2 0 512").contains("wrote"));
    drop(guest);
    host.request(grant(2));
    host.await_export(grant(2));
    fs::remove_file(aside.0.join("exports.pid")).unwrap();
    assert!(Guest::open(&host.url(grant(2))).run("read -P 1 0 512").contains("read 512/512"));
}

impl StorageHost {
    /// Waits for the token of a grant, and returns the URL with it.
    fn secret_url(&self, promise: WriteGrant) -> String {
        self.await_export(promise);
        let url = self.url(promise);
        assert_ne!(url, self.url_without_token(promise));
        url
    }

    fn lists_exports(&self) -> bool {
        let mut list = Command::new("qemu-nbd");
        let output = list.args(["--list", "-b", "127.0.0.1", "-p", &(self.port + 3).to_string()]).output();
        String::from_utf8_lossy(&output.unwrap().stdout).contains(&DISK.to_string())
    }
}

fn opens(url: &str) -> bool {
    Command::new("qemu-img").args(["info", url]).output().unwrap().status.success()
}

#[test]
#[ignore = "needs qemu-img, qemu-io, qemu-nbd and qemu-storage-daemon"]
fn export_needs_its_token_from_the_next_start_of_its_vm() {
    let host = StorageHost::new();
    let cloud = host.start();
    host.request(grant(1));
    host.await_export(grant(1));
    assert!(cloud.end("TERM"));
    // A release without tokens has made this grant, and the running VM reconnects with the name that it has.
    let file = host.data().join("promises.json");
    let mut stored: serde_json::Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    assert!(stored.as_object_mut().unwrap().remove("tokens").is_some(), "{stored}");
    fs::write(file, stored.to_string()).unwrap();
    host.kill_daemon();
    let cloud = host.start();
    eventually("the disk is exported", || opens(&host.url_without_token(grant(1))).then_some(()));

    host.request(grant(2));
    let url = host.secret_url(grant(2));
    assert!(!opens(&host.url_without_token(grant(2))) && !host.lists_exports());
    host.request_with(json!({ "promise": grant(2), "beside": grant(3) }));
    let arrived = host.secret_url(grant(3));
    assert!(
        !opens(&host.url_without_token(grant(3))) && url[url.len() - 32..] != arrived[arrived.len() - 32..]
    );
    host.request(grant(3));
    eventually("the first token has expired", || (!opens(&url)).then_some(()));
    host.kill_daemon();
    assert_eq!(host.secret_url(grant(3)), arrived);

    let mut guest = Guest::open(&arrived);
    assert!(guest.run("write -P 1 0 512").contains("wrote"));
    assert!(cloud.end("TERM"));
    assert!(guest.run("write -P 2 0 8M").contains("wrote"));
    assert!(Guest::open(&arrived).run("read -P 2 0 8M").contains("read 8388608/"));
}

impl StorageHost {
    /// Starts a daemon as releases before 0.1.4 did, which exports the disk if there is a grant.
    fn start_daemon_without_gate(&self, promise: Option<WriteGrant>) {
        let data = self.data().display().to_string();
        let disks = promise.map_or_default(|promise| {
            format!(
                "--blockdev driver=qcow2,node-name=disk,file.driver=file,file.filename={data}/volumes/{DISK}.qcow2 \
                 --export type=nbd,id=v{DISK}.1.{},node-name=disk,name={DISK}@{promise},writable=on",
                promise.host.unwrap()
            )
        });
        let arguments = format!(
            "--daemonize --pidfile {data}/exports.pid --nbd-server addr.type=inet,addr.host=127.0.0.1,addr.port={} \
             --chardev socket,id=control,path={data}/exports.sock,server=on,wait=off --monitor chardev=control {disks}",
            self.port + 3
        );
        assert!(
            Command::new("qemu-storage-daemon")
                .args(arguments.split_whitespace())
                .status()
                .unwrap()
                .success()
        );
    }
}

#[test]
#[ignore = "needs qemu-img, qemu-io, qemu-nbd and qemu-storage-daemon"]
fn ensemble_keeps_the_voter_of_a_host_whose_daemon_has_no_gate() {
    let hosts = [(); 3].map(|()| StorageHost::new());
    let voters = hosts.each_ref().map(StorageHost::address).join(",");
    hosts[..2].iter().for_each(|host| host.start_daemon_without_gate(Some(grant(1))));
    let [_first, _second, third] = hosts.each_ref().map(|host| host.spawn_among(&voters));
    for host in &hosts[..2] {
        let log = || fs::read_to_string(host.home.path().join("log")).unwrap();
        eventually("the host refuses to start", || log().contains("only runs its voter").then_some(()));
    }
    let _third = third.ready();
    // This write needs one of the refusing hosts.
    hosts[2].request(grant(1));
    hosts[2].await_export(grant(1));
}

#[test]
#[ignore = "needs qemu-img, qemu-io, qemu-nbd and qemu-storage-daemon"]
fn daemon_without_a_gate_prevents_the_start_until_it_exports_no_volume() {
    let host = StorageHost::new();
    let promise = grant(1);
    host.start_daemon_without_gate(Some(promise));
    let mut guest = Guest::open(&host.url_without_token(promise));
    let (refused, log) = (host.spawn(), host.home.path().join("log"));
    let refusal = format!("keep running: the VM of disk {DISK}.");
    eventually("the host refuses to start", || {
        fs::read_to_string(&log).unwrap().contains(&refusal).then_some(())
    });
    assert!(!refused.wait());
    assert!(guest.run("write -f -P 1 0 512").contains("wrote") && host.lists_exports());

    drop(guest);
    host.kill_daemon();
    host.start_daemon_without_gate(None);
    let cloud = host.start();
    host.request(grant(2));
    let mut guest = Guest::open(&host.secret_url(grant(2)));
    assert!(guest.run("read -P 1 0 512").contains("read 512/512") && !host.lists_exports());

    // A daemon with a gate outlasts a restart of Corral.
    assert!(cloud.end("TERM"));
    let _cloud = host.start();
    assert!(guest.run("write -f -P 2 0 512").contains("wrote"));
}
