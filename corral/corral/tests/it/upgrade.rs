//! Upgrade tests that run simulated hosts of the previous release and of the current version in one cloud.
//!
//! `CORRAL_OLD_BIN` names the previous binary. `cargo xtask long corral/upgrade` builds it from the Git history and runs
//! these tests.
//!
//! Test tags: slow, serial, suite=upgrade

mod isolation;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use corral_model::path;
use corral_store::Store;
use serde_json::{Value, json};
use zabra_testkit::{free_ports, try_eventually};

use crate::cloud::Cloud;
use crate::encryption::connect;
use crate::user::{User, text};

const KEY: &str = "the key of this test";

/// The log message that both the old and the new version print when they cannot decode a znode.
const UNREADABLE: &str = "a record cannot be read";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Old,
    New,
}
use Version::{New, Old};

/// The data directories and logs of the processes of one cloud.
pub(crate) struct TestCloud {
    data: tempfile::TempDir,
    /// The addresses of the processes that run the embedded ensemble. They are named `0`, `1` and so on.
    members: Vec<String>,
    /// The number of members in `--hosts`. The others join.
    founders: usize,
}

impl TestCloud {
    pub(crate) fn new(members: usize) -> Self {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join("key"), KEY).unwrap();
        // A host uses seven consecutive ports.
        Self {
            data,
            founders: members,
            members: (0..members).map(|_| format!("127.0.0.1:{}", free_ports(7).unwrap().start)).collect(),
        }
    }

    /// Makes the only host of a release's recorded cloud the member `0`, which two more members can join.
    pub(crate) fn recorded_by(release: &str) -> Self {
        let site = Self { founders: 1, ..Self::new(3) };
        let recordings = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/promises/data");
        copy(&recordings.join(release).join("corral"), &site.file("0"));
        fs::copy(site.file("0/corral.key"), site.file("key")).unwrap();
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    fn spawn(&self, version: Version, name: &str, parts: &str) -> Cloud {
        let binary = match version {
            Old => {
                std::env::var("CORRAL_OLD_BIN").expect("set CORRAL_OLD_BIN to the previous release's binary")
            }
            New => crate::corral_bin().into(),
        };
        let log =
            File::options().create(true).append(true).open(self.file(&format!("{version:?}.log"))).unwrap();
        Cloud::spawn_binary(&binary, &self.file(name), |up| {
            let member = name.parse::<usize>().ok();
            match member {
                Some(member) if member < self.founders => {
                    up.args(["--hosts", &self.members[..self.founders].join(",")])
                }
                _ => up.args(["--join", &self.members[0]]),
            };
            up.args(member.into_iter().flat_map(|member| ["--address", &self.members[member]]));
            up.args(["--pretend", "--session-timeout", "10", "--only", parts, "--key"]).arg(self.file("key"));
            up.env_remove("CORRAL_LOG").stderr(log)
        })
    }

    pub(crate) fn start(&self, version: Version, name: &str, parts: &str) -> Cloud {
        self.spawn(version, name, parts).ready()
    }

    fn host_id(&self, name: &str) -> String {
        fs::read_to_string(self.file(name).join("host.id")).unwrap()
    }

    /// Returns the epoch (start number) of each simulated VM running on the named host, keyed by VM id.
    fn guests(&self, name: &str) -> serde_json::Map<String, Value> {
        fs::read(self.file(name).join("pretended.json"))
            .map_or_default(|data| serde_json::from_slice(&data).unwrap())
    }

    /// Returns the hosts in `hosts` that are running the VM.
    fn hosts_of<'a>(&self, vm: &str, hosts: &[&'a str]) -> Vec<&'a str> {
        hosts.iter().copied().filter(|host| self.guests(host).contains_key(vm)).collect()
    }

    fn log(&self, version: Version) -> String {
        fs::read_to_string(self.file(&format!("{version:?}.log"))).unwrap_or_default()
    }

    fn assert_all_records_were_readable(&self) {
        for log in [Old, New].map(|version| self.log(version)) {
            assert!(!log.contains(UNREADABLE), "{log}");
        }
    }

    /// Runs `access` with a direct connection to the ensemble, bypassing the API.
    pub(crate) fn with_store<T>(&self, access: impl AsyncFnOnce(&Store) -> T) -> T {
        let key = fs::read_to_string(self.file("key")).unwrap();
        tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(async { access(&connect(&self.file("0"), &self.members[0], key.trim()).await).await })
    }

    fn read(&self, path: &str) -> Value {
        self.with_store(async |store| {
            serde_json::from_slice(&store.client().get(path).await.unwrap().0).unwrap()
        })
    }

    pub(crate) fn edit(&self, path: &str, change: impl FnOnce(&mut Value)) {
        let mut record = self.read(path);
        change(&mut record);
        self.with_store(async |store| store.client().set(path, record.to_string()).await.unwrap());
    }

    #[track_caller]
    fn until(&self, what: &str, is_true: impl FnMut() -> bool) {
        if let Err(message) = try_eventually(what, is_true) {
            panic!("{message}\nold: {}\nnew: {}", self.log(Old), self.log(New));
        }
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

fn vm(api: &Cloud, name: &str) -> Value {
    api.api(&["listVirtualMachines", &format!("name={name}")])["virtualmachine"][0].clone()
}

/// Returns the states, ids and addresses of all VMs, NICs, volumes and networks.
fn inventory(api: &Cloud) -> Value {
    let rows = |command: &str, key: &str, fields: &[&str]| -> Value {
        let answer = api.api(&[command]);
        let select = |row: &Value| fields.iter().map(|field| row[field].clone()).collect::<Value>();
        // The releases list failed deployments in different places.
        let mut rows: Vec<_> = answer[key].as_array().into_iter().flatten().map(select).collect();
        rows.sort_by_key(Value::to_string);
        rows.into()
    };
    json!([
        rows("listVirtualMachines", "virtualmachine", &["id", "name", "state", "hostid", "nic"]),
        rows("listVolumes", "volume", &["id", "virtualmachineid", "state", "size"]),
        rows("listNetworks", "network", &["id", "cidr", "gateway", "netmask"]),
    ])
}

/// Tests a VM's lifecycle in a mixed-version cloud, in which the old and new Corral versions each run one API
/// server and one host. The arguments select the versions of the controller and the storage pool.
fn life_cycle_in_a_mixed_cloud(controller: Version, storage: Version) {
    let site = TestCloud::new(1);
    // The previous release creates the cloud, as before a real upgrade.
    assert!(site.start(Old, "0", "storage").end("TERM"));
    let _storage = site.start(storage, "0", "storage");
    let _controller = site.start(controller, "controller", "controller");
    let apis = [site.start(Old, "old-api", "api"), site.start(New, "new-api", "api")];
    let (old_host, new_host) = (site.start(Old, "old", "agent"), site.start(New, "new", "agent"));
    let hosts = ["old", "new"];
    // Alternate between the old and the new API server. Before each step, wait until both show the result of
    // the previous one.
    let mut turns = apis.iter().cycle();
    let mut next_api = || {
        site.until("both API servers agree", || inventory(&apis[0]) == inventory(&apis[1]));
        turns.next().unwrap()
    };
    apis[0].add_image("debian");
    site.until("the image is listed", || apis[1].run_ok(&["image", "ls"]).contains("debian"));
    for name in ["web", "db"] {
        next_api().run_ok(&["run", "debian", "--name", name]);
    }
    let web = vm(next_api(), "web");
    let id = text(&web["id"]);

    for _ in 0..2 {
        let from = site.hosts_of(id, &hosts)[0];
        let to = if from == "old" { "new" } else { "old" };
        next_api().run_ok(&["move", "web", &site.host_id(to)]);
        assert_eq!(site.hosts_of(id, &hosts), [to]);
    }
    for command in ["stop", "start", "reboot"] {
        next_api().run_ok(&[command, "web"]);
    }
    for _ in 0..2 {
        let api = next_api();
        let job = api.api(&["restoreVirtualMachine", &format!("virtualmachineid={id}"), "expunge=true"]);
        let status = || {
            api.api(&["queryAsyncJobResult", &format!("jobid={}", text(&job["jobid"]))])["jobstatus"].clone()
        };
        site.until("the restore has ended", || status() != 0);
        assert_eq!(status(), 1);
    }

    // Kill the host whose version differs from the controller's, so that the VM fails over to the other host.
    let (lost, survivor, version, process, _survivor) = match controller {
        Old => ("new", "old", New, new_host, old_host),
        New => ("old", "new", Old, old_host, new_host),
    };
    if site.hosts_of(id, &hosts) != [lost] {
        next_api().run_ok(&["move", "web", &site.host_id(lost)]);
    }
    drop(process);
    site.until("both VMs run on the surviving host", || site.guests(survivor).len() == 2);
    assert!(
        site.guests(survivor)[id].as_u64() > site.guests(lost)[id].as_u64(),
        "the new guest has a higher epoch"
    );
    let _returned = site.start(version, lost, "agent");
    site.until("the lost host has stopped its stale guests", || site.guests(lost).is_empty());
    assert_eq!(vm(next_api(), "web")["nic"], web["nic"]);

    for name in ["web", "db"] {
        next_api().run_ok(&["rm", name]);
    }
    assert!(fs::read_dir(site.file("0/volumes")).unwrap().all(|it| it.unwrap().file_name() == "marker"));
    site.assert_all_records_were_readable();
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn controller_running_the_old_version_manages_hosts_of_both_versions() {
    life_cycle_in_a_mixed_cloud(Old, New);
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn controller_running_the_new_version_manages_hosts_of_both_versions() {
    life_cycle_in_a_mixed_cloud(New, Old);
}

const VOTERS: [&str; 3] = ["0", "1", "2"];

fn roles(host: &str) -> &'static str {
    if host == "0" { "agent,api,controller,storage" } else { "agent,api,controller" }
}

/// Clients that keep creating affinity groups, one through each host.
struct Load {
    /// The names of the groups that each host has acknowledged.
    acknowledged: [Mutex<Vec<String>>; 3],
    has_ended: AtomicBool,
}

/// Ends the load, also if the test panics.
struct EndOnDrop<'a>(&'a Load);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Load {
    fn write(&self, host: usize, data: &Path) {
        for number in (0..).take_while(|_| !self.has_ended.load(Ordering::Relaxed)) {
            let name = format!("load-{host}-{number}");
            // The command line finds the API's port, which changes at each start.
            let mut create = crate::cloud::corral(data);
            create.args(["api", "createAffinityGroup", &format!("name={name}"), "type=host affinity"]);
            if create.output().unwrap().status.success() {
                self.acknowledged[host].lock().unwrap().push(name);
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }

    fn counts(&self) -> [usize; 3] {
        self.acknowledged.each_ref().map(|names| names.lock().unwrap().len())
    }

    /// Waits until the cloud has acknowledged further writes, also through each host in `required`.
    #[track_caller]
    fn await_progress(&self, site: &TestCloud, required: Range<usize>) {
        let before = self.counts();
        let has_advanced = |host: usize| self.counts()[host] > before[host] + 1;
        site.until("the hosts accept writes", || {
            (0..3).any(has_advanced) && required.clone().all(has_advanced)
        });
    }
}

/// Upgrades three voters one at a time while clients write, and then rolls them back. The VM `stopped` must be stopped.
fn upgrade_under_load_and_roll_back(site: &TestCloud, hosts: [Cloud; 3]) -> Vec<Cloud> {
    let await_voters = |api: &Cloud| {
        site.until("three voters are up", || {
            serde_json::from_str::<Value>(&api.line_ok("voters --json")).unwrap()["up"] == 3
        })
    };
    let mut hosts = Vec::from(hosts);
    // An offline host of the previous release keeps the format from rising.
    assert!(site.start(Old, "spare", "agent").end("TERM"));
    await_voters(&hosts[0]);
    // The VM gets its address and its disk at its first start.
    let start_and_stop = |api: &Cloud| ["start stopped", "stop stopped"].map(|line| api.line_ok(line));
    start_and_stop(&hosts[0]);
    let (before, guests) = (inventory(&hosts[0]), VOTERS.map(|name| site.guests(name)));
    assert!(guests.iter().all(|guests| !guests.is_empty()), "{guests:?}");
    let await_same_cloud = |hosts: &[Cloud]| {
        await_voters(&hosts[0]);
        site.until("all hosts show the same cloud", || hosts.iter().all(|host| inventory(host) == before));
        assert_eq!(VOTERS.map(|name| site.guests(name)), guests);
    };

    // A change of the voters makes hosts load the cluster state again, which 0.1.5 may never finish under load.
    let mut attempts = 0;
    for host in &hosts {
        site.until("the host accepts a write", || {
            attempts += 1;
            let name = format!("name=ready-{attempts}");
            host.run(&["api", "createAffinityGroup", &name, "type=host affinity"]).status.success()
        });
    }
    let load = &Load { acknowledged: Default::default(), has_ended: AtomicBool::new(false) };
    std::thread::scope(|threads| {
        let _end = EndOnDrop(load);
        for (index, name) in VOTERS.into_iter().enumerate() {
            threads.spawn(move || load.write(index, &site.file(name)));
        }
        load.await_progress(site, 0..3);
        // Under steady writes, a host of release 0.1.5 may never finish loading the cluster state after a start or a
        // reconnection. Only the upgraded hosts must therefore keep accepting writes, and the rollback has no load.
        for (index, name) in VOTERS.into_iter().enumerate() {
            assert!(hosts.remove(index).end("TERM"));
            load.await_progress(site, 0..index);
            hosts.insert(index, site.start(New, name, roles(name)));
            load.await_progress(site, 0..index + 1);
            await_same_cloud(&hosts);
        }
    });
    start_and_stop(&hosts[1]);
    for (index, name) in VOTERS.into_iter().enumerate() {
        assert!(hosts.remove(index).end("TERM"));
        hosts.insert(index, site.start(Old, name, roles(name)));
        await_same_cloud(&hosts);
    }
    start_and_stop(&hosts[1]);
    let acknowledged = Vec::from_iter(load.acknowledged.iter().flat_map(|it| it.lock().unwrap().clone()));
    for host in &hosts {
        site.until("the host lists every acknowledged write", || {
            let groups = host.api(&["listAffinityGroups", "pagesize=-1"]);
            let listed = groups["affinitygroup"].as_array().unwrap().iter().map(|it| text(&it["name"]));
            let listed = BTreeSet::from_iter(listed);
            acknowledged.iter().all(|name| listed.contains(name.as_str()))
        });
    }
    site.assert_all_records_were_readable();
    hosts
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn rolling_upgrade_and_rollback_keep_vms_running_and_lose_no_write() {
    let site = TestCloud::new(3);
    let hosts = VOTERS.map(|name| site.spawn(Old, name, roles(name))).map(Cloud::ready);
    hosts[0].add_image("debian");
    for name in ["a", "b", "c", "stopped"] {
        hosts[0].run_ok(&["run", "debian", "--name", name]);
    }
    hosts[0].run_ok(&["stop", "stopped"]);
    assert_eq!(inventory(&hosts[0])[1].as_array().unwrap().len(), 4);
    let mut hosts = upgrade_under_load_and_roll_back(&site, hosts);

    for (index, name) in VOTERS.into_iter().enumerate() {
        assert!(hosts.remove(index).end("TERM"));
        hosts.insert(index, site.start(New, name, roles(name)));
    }
    assert_eq!(site.read(path::CLOUD)["layout"], 5);
    let spare = site.host_id("spare");
    site.until("the spare host is removed", || hosts[0].run(&["host", "rm", &spare]).status.success());
    site.until("the format rises", || site.read(path::CLOUD)["layout"] == 6);
    assert!(!site.spawn(Old, "spare", "agent").wait() && site.log(Old).contains("layout version 6"));
}

/// The previous release runs a cloud that an earlier one has created, and that still has its `format`.
fn rolling_upgrade_from_format(format: u32, release: &str) {
    let site = TestCloud::recorded_by(release);
    let hosts = VOTERS.map(|name| site.start(Old, name, roles(name)));
    hosts[0].line_ok("set quorum.voters 3");
    for name in &VOTERS[1..] {
        let host = site.host_id(name);
        site.until("the host is up", || hosts[0].api(&["listHosts", &format!("id={host}")])["count"] == 1);
        User::admin(&hosts[0]).deploy(&[("name", &format!("on-{name}")), ("hostid", &host)]);
    }
    assert_eq!(site.read(path::CLOUD)["layout"], format);
    let _hosts = upgrade_under_load_and_roll_back(&site, hosts);
    assert_eq!(site.read(path::CLOUD)["layout"], 5);
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn rolling_upgrade_migrates_format_2() {
    rolling_upgrade_from_format(2, "e200f0f");
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn rolling_upgrade_migrates_format_3() {
    rolling_upgrade_from_format(3, "2d030332");
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn rolling_upgrade_migrates_format_4() {
    rolling_upgrade_from_format(4, "0cf569a2");
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn state_that_the_old_version_saved_is_restored_under_hosts_of_both_versions() {
    let site = TestCloud::new(1);
    let (hosts, parts) = (["old", "new"], "api,controller");
    let running =
        [("0", parts), ("old", "agent"), ("new", "agent")].map(|(it, parts)| site.start(Old, it, parts));
    let api = &running[0];
    for name in hosts {
        User::admin(api).deploy(&[("name", name), ("hostid", &site.host_id(name))]);
    }
    for name in hosts {
        api.run_ok(&["stop", name]);
    }
    assert!(running.into_iter().rev().all(|it| it.end("TERM")));
    copy(&site.file("0/records"), &site.file("backup"));

    let start_all =
        || [site.start(New, "0", parts), site.start(Old, "old", "agent"), site.start(New, "new", "agent")];
    let running = start_all();
    for name in hosts {
        running[0].run_ok(&["start", name]);
    }
    assert!(running.into_iter().rev().all(|it| it.end("TERM")));
    let guests = hosts.map(|name| site.guests(name));
    let mut restore = crate::cloud::corral(&site.file("0"));
    assert!(
        restore
            .args(["voters", "restore", "--yes", "--from"])
            .arg(site.file("backup"))
            .status()
            .unwrap()
            .success()
    );

    let [api, _old, _new] = start_all();
    site.until("both VMs are adopted", || api.line_ok("findings").matches("Adopted").count() == 2);
    assert_eq!(hosts.map(|name| site.guests(name)), guests);
    for name in hosts {
        api.run_ok(&["stop", name]);
        api.run_ok(&["start", name]);
    }
    site.assert_all_records_were_readable();
}

#[test]
fn unknown_fields_are_preserved_when_api_and_controller_rewrite_records() {
    let site = TestCloud::new(1);
    let cloud = site.start(New, "0", "agent,api,controller,storage");
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    let web = vm(&cloud, "web");
    let (zone, id) = (text(&web["zoneid"]).parse().unwrap(), text(&web["id"]).parse().unwrap());
    let host = site.host_id("0");
    let kept = [
        (path::vm(zone, id), "/size".to_owned()),
        (path::allocation(zone, id), String::new()),
        (path::plan(zone, host.parse().unwrap()), format!("/guests/{id}")),
        (path::pool_plan(zone, host.parse().unwrap()), format!("/volumes/{id}")),
    ];
    let facts = path::facts(zone, host.parse().unwrap());
    site.edit(&facts, |record| record["later"] = json!(true));
    for (path, object) in &kept {
        site.edit(path, |record| record.pointer_mut(object).unwrap()["later"] = json!([1, 2]));
    }

    cloud.api(&["updateVirtualMachine", &format!("id={id}"), "displayname=renamed"]);
    cloud.run_ok(&["stop", "web"]);
    assert_eq!(site.read(&kept[0].0)["display_name"], "renamed");
    for (path, object) in &kept {
        assert_eq!(site.read(path).pointer(object).unwrap()["later"], json!([1, 2]), "{path}");
    }

    assert!(cloud.end("TERM"));
    let _cloud = site.start(New, "0", "agent,api,controller,storage");
    assert_eq!(
        site.read(&facts)["later"],
        Value::Null,
        "an agent must not claim features of a later version"
    );
}

#[test]
fn missing_parent_znode_for_a_resource_type_is_created_at_startup() {
    let site = TestCloud::new(1);
    let cloud = site.start(New, "0", "api");
    site.with_store(async |store| store.client().delete("/catalog/groups").await.unwrap());
    let _joined = site.start(New, "joined", "api");
    cloud.api(&["createAffinityGroup", "name=pair", "type=host affinity"]);
    assert_eq!(cloud.api(&["listAffinityGroups"])["count"], 1);
}
