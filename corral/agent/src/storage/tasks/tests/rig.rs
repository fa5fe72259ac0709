//! Runs real agents in processes of their own, and plays the controller by writing their plans.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use corral_model::{
    Cloud, Disk, DiskId, Epoch, HostId, HostPlan, HostStoragePlan, PoolId, PoolPlan, Task, TaskId,
    TaskReport, TaskReports, TaskResult, Transaction, VolumeLocation, VolumePlan, VolumeState, World,
    WriteGrant, ZoneId, path,
};
use corral_store::{StateCache, Store};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;
pub(super) use zabra_testkit::eventually_async as eventually;

use crate::storage::backends::export_names::{volume_name, with_token};
use crate::{Agent, Drivers, Exports, HostSetup, PoolAgent, PoolSetup, StorageTools};

pub(super) const ZONE: ZoneId = ZoneId::from_bytes([0xee; 16]);

/// The environment variable that makes a test's process run an agent instead of the test.
pub(super) const AGENT_VARIABLE: &str = "CORRAL_TEST_AGENT";

/// Stands in for `prlimit`, with which each sandbox starts. It slows copies down while the file `slow` exists. The file `countdown` holds the
/// number of calls of `qemu-img` until it kills the agent, and then continues as an orphan.
const WRAPPER: &str = r#"#!/bin/sh
here=$(dirname "$0")
PATH=${PATH#*:}
case "$*" in */qemu-img\ *) ;; *) exec prlimit "$@" ;; esac
[ -e "$here/slow" ] && is_slow=1
if [ -e "$here/countdown" ]; then
    left=$(($(cat "$here/countdown") - 1))
    echo "$left" > "$here/countdown"
    if [ "$left" = 0 ]; then
        kill -KILL "$PPID"
        is_slow=1
    fi
fi
for argument; do
    shift
    set -- "$@" "$argument"
    [ "$argument" = convert ] && [ -n "$is_slow" ] && set -- "$@" -r 1M
done
exec prlimit "$@"
"#;

/// Returns an id that this process has not used yet. All ids differ only in their last byte.
pub(super) fn new_id() -> [u8; 16] {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let mut id = [0x11; 16];
    id[15] = NEXT.fetch_add(1, Ordering::Relaxed);
    id
}

/// An ensemble that holds a cloud without a controller.
pub(super) struct Rig {
    server: zabra_embedded::Server,
    pub(super) store: Store,
}

/// The settings of an agent's process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Settings {
    servers: String,
    data: PathBuf,
    pub(super) name: String,
    pub(super) location: VolumeLocation,
    /// `None` for the only host of a cloud.
    pub(super) address: Option<SocketAddr>,
    pub(super) is_real: bool,
}

/// A host or storage host.
pub(super) struct Site {
    pub(super) settings: Settings,
    /// The size of the tmpfs that holds the data directory, if any.
    pub(super) tmpfs_mib: Option<u64>,
    store: Store,
    home: TempDir,
    process: Option<Child>,
}

async fn connect(servers: &str) -> Store {
    Store::connect(servers, "/corral", "secret", Duration::from_secs(30)).await.unwrap()
}

impl Rig {
    /// Creates a cloud. In an agent's process, runs the agent instead and never returns.
    pub(super) async fn start() -> Self {
        if let Ok(settings) = std::env::var(AGENT_VARIABLE) {
            run_agent(serde_json::from_str(&settings).unwrap()).await;
            std::process::exit(1);
        }
        let server = zabra_embedded::Server::start().await.unwrap();
        let store = connect(&server.connect_string()).await;
        store.create_missing_znodes(path::parents(ZONE)).await.unwrap();
        let records = Transaction::default()
            .create(path::zone(ZONE), &json!({ "name": "here", "network": "10.77.0.0" }))
            .create(path::CLOUD.into(), &Cloud { layout: Cloud::LAYOUT, zone: ZONE });
        store.commit(&records).await.unwrap();
        Self { server, store }
    }

    /// Returns a host whose agent has not been started.
    pub(super) fn host(&self) -> Site {
        self.site(VolumeLocation::Host(HostId::from_bytes(new_id())))
    }

    /// Returns a storage host whose agent has not been started.
    pub(super) fn pool(&self) -> Site {
        self.site(VolumeLocation::Pool(PoolId::from_bytes(new_id())))
    }

    fn site(&self, location: VolumeLocation) -> Site {
        let home = tempfile::tempdir().unwrap();
        let (data, wrapper) = (home.path().join("data"), home.path().join("prlimit"));
        std::fs::create_dir(&data).unwrap();
        std::fs::write(&wrapper, WRAPPER).unwrap();
        std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
        let address = Some(SocketAddr::from(([127, 0, 0, 1], zabra_testkit::free_port().unwrap())));
        let (servers, name) = (self.server.connect_string(), "first".into());
        let settings = Settings { servers, data, name, location, address, is_real: true };
        Site { settings, tmpfs_mib: None, store: self.store.clone(), home, process: None }
    }
}

async fn run_agent(settings: Settings) {
    let Settings { servers, data: directory, name, location, address, is_real } = settings;
    let store = connect(&servers).await;
    let cache = StateCache::of_catalog(&store).await.unwrap();
    let (tools, exports) = if is_real {
        (StorageTools::INSTALLED, address.map(|address| Exports::at(address, &directory)))
    } else {
        (
            StorageTools::simulated(&directory).unwrap(),
            address.and(Some(Exports::simulated(&directory).await.unwrap())),
        )
    };
    let images = tools.open_images(store.clone(), cache, &directory, exports.clone()).unwrap();
    let (zone, tasks) = (ZONE, Default::default());
    match location {
        VolumeLocation::Pool(id) => {
            let setup = PoolSetup {
                disk_guard: crate::DiskGuard::default(),
                zone,
                id,
                name,
                directory,
                address: address.unwrap(),
                tools,
                tasks,
            };
            PoolAgent::start(setup, store, exports.unwrap(), images).await.unwrap().run().await.unwrap();
        }
        VolumeLocation::Host(id) => {
            let drivers = Drivers::simulated(tools.open_disks(&directory).unwrap(), tools).unwrap();
            let (transfers, network) = Default::default();
            let setup = HostSetup {
                disk_guard: crate::DiskGuard::default(),
                zone,
                id,
                name,
                directory,
                address,
                transfers,
                network,
                tasks,
                key_file: None,
                wants_address: false,
            };
            Agent::start(setup, store, drivers, images, None).await.unwrap().run().await.unwrap();
        }
    }
}

impl Site {
    pub(super) async fn started(mut self) -> Self {
        self.start().await;
        self
    }

    /// Starts the agent, and waits for its first report.
    pub(super) async fn start(&mut self) {
        let (before, program) = (self.session().await, std::env::current_exe().unwrap());
        let mut command = Command::new(&program);
        if let Some(size) = self.tmpfs_mib {
            command = Command::new("unshare");
            command.args(if rustix::process::geteuid().is_root() { ["-m"] } else { ["-rm"] });
            command.args(["sh", "-c", &format!(r#"mount -t tmpfs -o size={size}m tmpfs "$0" && exec "$@""#)]);
            command.arg(&self.settings.data).arg(program);
        }
        command.args(["--exact", std::thread::current().name().unwrap(), "--include-ignored", "--nocapture"]);
        // Without proxy variables, downloads go straight to the test's own server.
        command.env_clear().env(AGENT_VARIABLE, json!(self.settings).to_string());
        command.env("PATH", format!("{}:{}", self.home.path().display(), std::env::var("PATH").unwrap()));
        self.process = Some(command.stdout(Stdio::null()).spawn().unwrap());
        eventually("the agent", async || self.session().await.filter(|now| Some(*now) != before)).await;
    }

    pub(super) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    pub(super) fn has_exited(&mut self) -> bool {
        self.process.as_mut().unwrap().try_wait().unwrap().is_some()
    }

    /// Kills the site's `qemu-storage-daemon`, if it has one.
    pub(super) fn kill_daemon(&self) {
        let file = self.data().join("exports.pid");
        if let Ok(pid) = std::fs::read_to_string(&file) {
            // After the kill, the file could already be that of the next daemon.
            let _ = std::fs::remove_file(file);
            let _ = zabra_testkit::signal(pid.trim().parse().unwrap(), "KILL");
        }
    }

    /// Returns the files that the site's `qemu-storage-daemon` has open in the data directory.
    pub(super) fn daemon_files(&self) -> Vec<PathBuf> {
        let Ok(pid) = std::fs::read_to_string(self.data().join("exports.pid")) else { return Vec::new() };
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", pid.trim())).unwrap().flatten();
        let files = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok());
        files.filter(|file| file.to_string_lossy().contains(".qcow2")).collect()
    }

    /// Returns the path of a file that controls the stand-in for `qemu-img`, or of a scratch file.
    pub(super) fn control(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Returns the data directory, as seen from outside the agent's mount namespace.
    pub(super) fn data(&self) -> PathBuf {
        match self.process.as_ref().filter(|_| self.tmpfs_mib.is_some()) {
            Some(process) => format!("/proc/{}/root{}", process.id(), self.settings.data.display()).into(),
            None => self.settings.data.clone(),
        }
    }

    /// Returns the path of a file among the disks.
    pub(super) fn file(&self, name: impl std::fmt::Display) -> PathBuf {
        let disks = if self.settings.location.pool().is_some() { "volumes" } else { "disks" };
        self.data().join(format!("{disks}/{name}.qcow2"))
    }

    /// Returns all disks, snapshots, images and temporary files.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let (mut files, mut pending) =
            (Vec::new(), Vec::from(["disks", "volumes", "images"].map(|it| self.data().join(it))));
        while let Some(next) = pending.pop() {
            match std::fs::read_dir(&next) {
                _ if next.ends_with("volumes/marker") => {}
                Ok(entries) => pending.extend(entries.flatten().map(|entry| entry.path())),
                Err(_) => files.extend(next.is_file().then_some(next)),
            }
        }
        files.sort();
        files
    }

    pub(super) fn new_disk(&self) -> Disk {
        Disk { id: DiskId::from_bytes(new_id()), location: self.settings.location }
    }

    /// Returns the paths of the plan and the report.
    pub(super) fn paths(&self) -> [String; 2] {
        match self.settings.location {
            VolumeLocation::Host(id) => [path::plan(ZONE, id), path::report(ZONE, id)],
            VolumeLocation::Pool(id) => [path::pool_plan(ZONE, id), path::pool_report(ZONE, id)],
        }
    }

    async fn records(&self) -> World {
        self.store.read(self.paths()).await.unwrap()
    }

    async fn session(&self) -> Option<i64> {
        let records = self.records().await;
        match self.settings.location {
            VolumeLocation::Host(id) => records.hosts.status(id)?.session,
            VolumeLocation::Pool(id) => records.pools.status(id)?.session,
        }
    }

    pub(super) async fn reports(&self) -> TaskReports {
        let records = self.records().await;
        match self.settings.location {
            VolumeLocation::Host(id) => records.hosts.status(id).unwrap().storage.tasks.clone(),
            VolumeLocation::Pool(id) => records.pools.status(id).unwrap().tasks.clone(),
        }
    }

    /// Changes the plan. A host uses only the tasks.
    pub(super) async fn edit(&self, change: impl FnOnce(&mut PoolPlan)) {
        let (records, [path, _]) = (self.records().await, self.paths());
        let mut plan = match self.settings.location {
            VolumeLocation::Host(id) => {
                let tasks = records.hosts.get(&id).unwrap().plan.as_ref().unwrap().storage.tasks.clone();
                PoolPlan { tasks, ..PoolPlan::default() }
            }
            VolumeLocation::Pool(id) => records.pools.get(&id).unwrap().plan.clone().unwrap().record,
        };
        change(&mut plan);
        let transaction = if self.settings.location.pool().is_some() {
            Transaction::default().overwrite(path, &plan)
        } else {
            let storage = HostStoragePlan { tasks: plan.tasks, ..HostStoragePlan::default() };
            Transaction::default().overwrite(path, &HostPlan { storage, ..HostPlan::default() })
        };
        self.store.commit(&transaction).await.unwrap();
    }

    pub(super) async fn assign(&self, task: Task) -> TaskId {
        let id = TaskId::from_bytes(new_id());
        self.edit(|plan| plan.tasks.extend([(id, task)])).await;
        id
    }

    pub(super) async fn withdraw(&self, id: TaskId) {
        self.edit(|plan| plan.tasks.retain(|other, _| *other != id)).await;
        eventually("the report to drop the task", async || {
            (!self.reports().await.contains_key(&id)).then_some(())
        })
        .await;
    }

    /// Returns a task's outcome, or `None` while it is running.
    pub(super) async fn outcome(&self, id: TaskId) -> Option<Result<TaskResult, String>> {
        match self.reports().await.remove(&id)? {
            TaskReport::Running { .. } => None,
            TaskReport::Done(result) => Some(Ok(result)),
            TaskReport::Failed(reason) => Some(Err(reason)),
        }
    }

    pub(super) async fn finish(&self, id: TaskId) -> Result<TaskResult, String> {
        eventually("the task to end", async || self.outcome(id).await).await
    }

    pub(super) async fn run(&self, task: Task) -> Result<TaskResult, String> {
        let id = self.assign(task).await;
        let outcome = self.finish(id).await;
        self.withdraw(id).await;
        outcome
    }

    /// Asks a storage host to let `epoch` write to a disk, or to close the disk.
    pub(super) async fn request(&self, disk: Disk, epoch: u64, is_open: bool) -> WriteGrant {
        let promise =
            WriteGrant { epoch: Epoch(epoch), host: is_open.then_some(HostId::from_bytes([9; 16])) };
        let volume = VolumePlan {
            promise,
            beside: None,
            disk_mib: 1,
            template: None,
            restoration: None,
            erase: false,
            write_back: None,
        };
        self.edit(|plan| plan.volumes.extend([(disk.id, volume)])).await;
        promise
    }

    /// Returns the state that a storage host reports for a disk's grant of `epoch`.
    pub(super) async fn state(&self, disk: Disk, epoch: u64) -> Option<VolumeState> {
        let records = self.records().await;
        let report = records.pools.status(disk.location.pool()?)?.volumes.get(&disk.id)?;
        (report.promise.epoch == Epoch(epoch)).then(|| report.state.clone())
    }

    /// Like [`request`](Self::request), but waits until the storage host has complied. Returns the export's URL.
    pub(super) async fn grant(&self, disk: Disk, epoch: u64, is_open: bool) -> String {
        let grant = self.request(disk, epoch, is_open).await;
        let wanted = if is_open { VolumeState::Open } else { VolumeState::Closed };
        let is_settled = |state: &VolumeState| *state == wanted || matches!(state, VolumeState::Failed(_));
        assert_eq!(
            eventually("the grant", async || self.state(disk, epoch).await.filter(is_settled)).await,
            wanted
        );
        let (pool, name) = (disk.location.pool().unwrap(), volume_name(disk.id, grant));
        let excerpt = self.store.read(grant.host.map(|host| path::excerpt(ZONE, host, pool))).await.unwrap();
        let token = excerpt.pools.status(pool).and_then(|report| report.tokens.get(&name));
        format!("nbd://{}/{}", self.settings.address.unwrap(), with_token(&name, token.map(String::as_str)))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if self.tmpfs_mib.is_some() {
            self.kill_daemon();
        }
        self.kill();
        self.kill_daemon();
    }
}

/// Runs a program that must succeed, and returns its output.
pub(super) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// Runs one `qemu-io` command on a qcow2 file or an NBD URL.
pub(super) fn qemu_io(image: impl AsRef<Path>, command: &str) -> String {
    let image = image.as_ref();
    let format = if image.starts_with("nbd:") { "raw" } else { "qcow2" };
    let access = command.starts_with("read").then_some("-r");
    output(Command::new("qemu-io").args(access).args(["-f", format, "-c", command]).arg(image))
}

/// Checks a qcow2 file, and returns its size in MiB and whether it has a backing file.
pub(super) fn inspect(file: &Path) -> (u64, bool) {
    output(Command::new("qemu-img").args(["check", "-f", "qcow2"]).arg(file));
    let info = output(Command::new("qemu-img").args(["info", "--output=json"]).arg(file));
    let info: Value = serde_json::from_str(&info).unwrap();
    (info["virtual-size"].as_u64().unwrap() >> 20, info.get("backing-filename").is_some())
}

/// Serves `body` over HTTP on loopback until the process ends, and returns its URL.
pub(super) fn serve(body: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/disk", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            let _ = stream
                .read(&mut [0; 4096])
                .and_then(|_| stream.write_all(&[head.as_bytes(), &body].concat()));
        }
    });
    url
}
