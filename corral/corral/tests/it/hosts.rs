//! Multi-host tests, with one process per host and simulated VMs: host failures, ensemble outages and live
//! migration.
//!
//! Test tags: serial

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use corral_model::{Host, Lease, Transaction, path};
use corral_store::Store;
use serde_json::Value;
use zabra_testkit::{JvmOptions, ServerSpec, ZooKeeperInstall, eventually, free_ports};

use crate::cloud::{Cloud, corral};

/// The timeout for detecting a lost host and restarting its VMs elsewhere. It normally takes about seven
/// seconds.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a loopback address and port such that this port and the next four are free. Each Corral host
/// listens on five consecutive ports.
fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(5).unwrap().start)
}

/// The startup options of a three-host cloud.
struct ClusterSetup {
    key: PathBuf,
    addresses: [String; 3],
    directories: [PathBuf; 3],
}

impl ClusterSetup {
    fn start(&self, number: usize) -> Cloud {
        // The last host stores the disks, and is never the one that is killed.
        let parts = if number == 2 { "agent,api,controller,storage" } else { "agent,api,controller" };
        Cloud::spawn(&self.directories[number], |up| {
            up.args([
                "--pretend",
                "--hosts",
                &self.addresses.join(","),
                "--address",
                &self.addresses[number],
            ]);
            up.arg("--key").arg(&self.key).args(["--only", parts])
        })
    }

    /// Returns the IDs of the simulated VMs running on a host.
    fn running_vms(&self, number: usize) -> Vec<String> {
        let guests =
            std::fs::read(self.directories[number].join("pretended.json")).unwrap_or_else(|_| b"{}".to_vec());
        let guests: Value = serde_json::from_slice(&guests).unwrap();
        guests.as_object().unwrap().keys().cloned().collect()
    }
}

#[test]
fn vms_of_lost_host_restart_elsewhere_exactly_once() {
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    std::fs::write(&key, corral(Path::new("/")).arg("key").output().unwrap().stdout).unwrap();
    let addresses = std::array::from_fn(|_| free_address());
    let directories = std::array::from_fn(|number| data.path().join(format!("h{number}")));
    let plan = ClusterSetup { key, addresses, directories };
    let [first, second, third] = [0, 1, 2].map(|number| plan.start(number)).map(Cloud::ready);
    third.add_image("debian");
    for _ in 0..3 {
        // Any host's API can serve the request.
        second.run_ok(&["run", "debian", "--size", "tiny"]);
    }
    let lost = plan.running_vms(0);
    assert_eq!(
        [lost.len(), plan.running_vms(1).len(), plan.running_vms(2).len()],
        [1, 1, 1],
        "VMs are spread"
    );

    for _ in 0..5 {
        let job = second.api(&["startVirtualMachine", &format!("id={}", lost[0])]);
        let job = format!("jobid={}", job["jobid"].as_str().unwrap());
        eventually("another host has the job's result", || {
            third.api(&["queryAsyncJobResult", &job])["jobstatus"] == 2
        });
    }

    // Like `kill -9`: the other hosts get no notice.
    drop(first);
    eventually("all VMs run on the other two", || {
        let elsewhere = [plan.running_vms(1), plan.running_vms(2)].concat();
        elsewhere.len() == 3 && elsewhere.contains(&lost[0])
    });
    eventually("the API says so", || third.api(&["listVirtualMachines", "state=Running"])["count"] == 3);
    assert_eq!(plan.running_vms(0), lost, "the killed host cannot have stopped its VM");
    let why = third.run_ok(&["why", &lost[0]]);
    assert!(
        why.contains("Last change: restarted by Corral at ") && why.contains("its host was lost"),
        "{why}"
    );

    let first = plan.start(0).ready();
    eventually("the lost host has stopped the VM that now runs elsewhere", || plan.running_vms(0).is_empty());
    assert_eq!(first.api(&["listVirtualMachines", "state=Running"])["count"], 3);
    assert_eq!([plan.running_vms(1), plan.running_vms(2)].concat().len(), 3);

    // A host that is stopped gracefully keeps its VMs.
    let (on_second, is_well) = (plan.running_vms(1), second.end("INT"));
    assert!(is_well && !on_second.is_empty());
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(
        [plan.running_vms(0), on_second, plan.running_vms(2)].concat().len(),
        3,
        "a VM of the gracefully stopped host was started elsewhere"
    );
}

/// A test cloud in which one host, named `records`, stores the cluster state, and the other hosts connect to
/// it with `--join`.
pub(crate) struct JoinedCloud {
    data: tempfile::TempDir,
    address: String,
}

impl JoinedCloud {
    /// Changes the cluster state directly, bypassing all hosts.
    pub(crate) fn edit_cluster_state(&self, change: impl AsyncFnOnce(Store)) {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            change(
                crate::encryption::connect(&self.data.path().join("records"), &self.address, "of this test")
                    .await,
            )
            .await;
        });
    }

    pub(crate) fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join("key"), "of this test").unwrap();
        Self { data, address: free_address() }
    }

    pub(crate) fn start(&self, name: &str, parts: &str) -> Cloud {
        self.start_in(Path::new("."), name, parts)
    }

    /// Starts a host with a working directory, so that `/proc/self/cwd` names another directory on each host.
    pub(crate) fn start_in(&self, directory: &Path, name: &str, parts: &str) -> Cloud {
        Cloud::start_with(&self.directory(name), |up| self.options(up.current_dir(directory), name, parts))
    }

    /// Starts a host that must be refused, and returns its stderr.
    #[track_caller]
    pub(crate) fn refusal(&self, name: &str, parts: &str) -> String {
        Cloud::refusal(&self.directory(name), |up| self.options(up, name, parts))
    }

    fn options<'a>(&self, up: &'a mut Command, name: &str, parts: &str) -> &'a mut Command {
        match name {
            "records" => up.args(["--hosts", &self.address, "--address", &self.address]),
            _ => up.args(["--join", &self.address]),
        };
        up.args(["--pretend", "--only", parts, "--key"]).arg(self.data.path().join("key"))
    }

    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    pub(crate) fn id(&self, name: &str) -> String {
        std::fs::read_to_string(self.data.path().join(name).join("host.id")).unwrap()
    }
}

// Test tags: slow
#[test]
fn vms_in_an_affinity_group_move_together_when_their_host_is_drained_or_lost() {
    let hosts = JoinedCloud::new();
    let (cloud, first) = (hosts.start("records", "api,controller,storage"), hosts.start("a", "agent"));
    cloud.api(&["createAffinityGroup", "name=pair", "type=host affinity"]);
    for name in ["web", "db"] {
        cloud.run_ok(&["run", "hello", "--name", name]);
        cloud.run_ok(&["stop", name]);
        let machine = &cloud.api(&["listVirtualMachines", &format!("name={name}")])["virtualmachine"][0];
        cloud.api(&[
            "updateVMAffinityGroup",
            &format!("id={}", machine["id"].as_str().unwrap()),
            "affinitygroupnames=pair",
        ]);
        cloud.run_ok(&["start", name]);
    }
    let mut others = Vec::from(["b", "c"].map(|name| (hosts.start(name, "agent"), hosts.id(name))));
    let has_both = |id: &str| {
        cloud.api(&["listVirtualMachines", "state=Running", &format!("hostid={id}")])["count"] == 2
    };
    cloud.run_ok(&["host", "drain", &hosts.id("a")]);
    eventually("both have left", || others.iter().any(|(_, id)| has_both(id)));
    others.retain(|(_, id)| !has_both(id));
    eventually("both run on the host that is left", || has_both(&others[0].1));

    assert!(cloud.run_err(&["down"]).contains("--all"));
    assert!(first.run_err(&["ls"]).contains("serves no API") && !first.greeting.contains("http"));
    assert!(cloud.run_ok(&["hosts"]).contains("at 127.0.0.1 is up"));
    let name = &cloud.api(&["listHosts"])["host"][0]["name"];
    assert!(cloud.run_err(&["host", "drain", name.as_str().unwrap()]).contains(&hosts.id("b")));
}

// Test tags: slow
#[test]
fn dead_host_can_be_removed_and_cli_reports_ensemble_outage() {
    let hosts = JoinedCloud::new();
    let (records, cloud, host) =
        (hosts.start("records", "controller"), hosts.start("api", "api"), hosts.start("a", "agent"));
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    assert!(cloud.run_err(&["host", "rm", &hosts.id("a")]).contains("Corral is still running on that host"));
    assert!(host.end("TERM"));
    eventually("the VM's disk blocks the removal", || {
        cloud.run_err(&["host", "rm", &hosts.id("a")]).contains("--force")
    });
    cloud.run_ok(&["host", "rm", "--force", &hosts.id("a")]);
    eventually("the loss is reported", || {
        cloud.run_ok(&["why", "web"]).contains("held the VM's disk was removed")
    });
    cloud.run_ok(&["rm", "web"]);

    let admin = &cloud.api(&["listUsers"])["user"][0]["id"];
    cloud.api(&["registerUserKeys", &format!("id={}", admin.as_str().unwrap())]);
    eventually("the command line has the new keys", || cloud.run(&["ls"]).status.success());
    let elsewhere =
        corral(&hosts.data.path().join("none")).envs(cloud.environment()).arg("ls").output().unwrap();
    assert!(!elsewhere.status.success(), "the environment took precedence over the explicit data directory");

    drop(records);
    eventually("lists come with a warning", || {
        String::from_utf8_lossy(&cloud.run(&["ls"]).stderr).contains("out of date")
    });
    assert!(cloud.run_err(&["run", "hello"]).contains("nothing was changed"));
}

// Test tags: slow
#[test]
fn host_stays_connected_when_a_restarted_ensemble_restores_the_session_that_it_gave_up() {
    let hosts = JoinedCloud::new();
    let (cloud, log) = (hosts.start("records", "api,controller,storage"), hosts.directory("a.log"));
    let _host = Cloud::start_with(&hosts.directory("a"), |up| {
        up.args(["--join", &hosts.address, "--pretend", "--only", "agent", "--key"]);
        up.arg(hosts.directory("key")).stderr(std::fs::File::create(&log).unwrap())
    });
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    let guests = || std::fs::read_to_string(hosts.directory("a").join("pretended.json")).unwrap();
    let before = guests();
    drop(cloud);
    // The client gives up its session after 4/3 of the session timeout.
    std::thread::sleep(Duration::from_secs(8));

    let cloud = hosts.start("records", "api,controller,storage");
    // The job ends only after the previous controller's session has expired, and with it the agent's.
    cloud.run_ok(&["run", "hello", "--name", "db"]);
    cloud.run_ok(&["rm", "db"]);
    let log = std::fs::read_to_string(log).unwrap();
    assert!(!log.contains("another Corral process"), "{log}");
    eventually("web has its first epoch", || guests() == before);
}

// Test tags: slow
#[test]
fn why_command_reports_that_the_vms_host_was_removed() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller,storage"), hosts.start("a", "agent"));
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    drop(host);
    eventually("it is removed", || cloud.run(&["host", "rm", "--force", &hosts.id("a")]).status.success());
    eventually("the reason is reported", || {
        cloud.run_ok(&["why", "web"]).contains("The VM's host was removed")
    });
    let _other = hosts.start("b", "agent");
    let there = format!("hostid={}", hosts.id("b"));
    eventually("it runs again", || {
        cloud.api(&["listVirtualMachines", "state=Running", &there])["count"] == 1
    });
}

// Test tags: slow
#[test]
fn host_updates_its_name_on_startup() {
    let hosts = JoinedCloud::new();
    let (cloud, host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    let listed = || cloud.api(&["listHosts"])["host"][0].clone();
    eventually("it is listed", || listed()["name"].is_string());
    let first = listed();
    assert!(host.end("TERM"));
    let id = hosts.id("a").parse().unwrap();
    let path = path::host(first["zoneid"].as_str().unwrap().parse().unwrap(), id);
    hosts.edit_cluster_state(async |store| {
        let world = store.read([path.clone()]).await.unwrap();
        let known = world.hosts[&id].host.as_ref().unwrap();
        let renamed = Host { name: "its old name".into(), ..known.record.clone() };
        store.commit(&Transaction::default().set(path, known, &renamed)).await.unwrap();
    });
    eventually("the old name is listed", || listed()["name"] == "its old name");
    let _host = hosts.start("a", "agent");
    eventually("the new name is listed", || listed()["name"] == first["name"]);
}

// Test tags: slow
#[test]
fn damaged_vm_state_does_not_block_other_vms() {
    let hosts = JoinedCloud::new();
    let (cloud, _host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    let web = &cloud.api(&["listVirtualMachines"])["virtualmachine"][0];
    let names = format!("/{}/names", web["zoneid"].as_str().unwrap());
    hosts.edit_cluster_state(async |store| {
        for account in store.client().children(&names).await.unwrap() {
            store.client().delete(format!("{names}/{account}/web")).await.unwrap();
        }
    });
    cloud.api(&["destroyVirtualMachine", &format!("id={}", web["id"].as_str().unwrap()), "expunge=true"]);
    eventually("the VM has stopped", || cloud.api(&["listVirtualMachines", "state=Expunging"])["count"] == 1);
    std::thread::scope(|scope| {
        let other = scope.spawn(|| cloud.run(&["run", "hello", "--name", "db"]));
        let begun = Instant::now();
        while !other.is_finished() && begun.elapsed() < FAILOVER_TIMEOUT {
            std::thread::sleep(Duration::from_millis(100));
        }
        let is_done = other.is_finished();
        cloud.signal("KILL");
        assert!(is_done && other.join().unwrap().status.success(), "the other VM was blocked");
    });
}

#[test]
fn leftover_ip_address_lease_does_not_block_jobs_for_other_vms() {
    let hosts = JoinedCloud::new();
    let (cloud, _host) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    let web = &cloud.api(&["listVirtualMachines"])["virtualmachine"][0];
    let given = |name: &str| format!("{name}={}", web[name].as_str().unwrap());
    let next = Lease(web["ipaddress"].as_str().unwrap().replace(".0.2", ".0.3").parse().unwrap());
    let next = path::lease(web["zoneid"].as_str().unwrap().parse().unwrap(), next);
    hosts.edit_cluster_state(async |store| {
        store.commit(&Transaction::default().create(next, &web["id"])).await.unwrap();
    });
    for _ in 0..2 {
        cloud.api(&[
            "deployVirtualMachine",
            &given("zoneid"),
            &given("templateid"),
            &given("serviceofferingid"),
        ]);
    }
    cloud.api(&["stopVirtualMachine", &given("id")]);
    eventually("it has stopped", || {
        cloud.api(&["listVirtualMachines", "name=web", "state=Stopped"])["count"] == 1
    });
    eventually("the new VMs run", || cloud.api(&["listVirtualMachines", "state=Running"])["count"] == 2);
    assert!(
        !cloud.run_ok(&["ls"]).contains("10.77.0.3"),
        "a VM missing from the cluster state may still have that address"
    );
}

#[test]
#[ignore = "slow: waits for the timeout of corral down"]
fn down_command_with_force_flag_times_out_if_a_host_is_unresponsive() {
    let hosts = JoinedCloud::new();
    let (cloud, silent) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    drop(silent);
    let mut down = corral(&hosts.data.path().join("records"));
    let mut down = down.args(["down", "--force", "--all"]).stderr(Stdio::piped()).spawn().unwrap();
    eventually("corral down ends", || down.try_wait().unwrap().is_some());
    let output = down.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("gave up waiting for web"), "{said}");
}

#[test]
fn down_command_waits_for_a_vm_that_is_already_stopping() {
    let hosts = JoinedCloud::new();
    let (cloud, slow) = (hosts.start("records", "agent,api,controller"), hosts.start("a", "agent"));
    for name in ["web", "db"] {
        cloud.run_ok(&["run", "hello", "--name", name]);
    }
    let there =
        &cloud.api(&["listVirtualMachines", &format!("hostid={}", hosts.id("a"))])["virtualmachine"][0];
    slow.pause();
    cloud.api(&["stopVirtualMachine", &format!("id={}", there["id"].as_str().unwrap())]);
    eventually("it is stopping", || cloud.api(&["listVirtualMachines", "state=Stopping"])["count"] == 1);
    std::thread::scope(|scope| {
        let down = scope.spawn(|| cloud.run_ok(&["down", "--all"]));
        eventually("the other has stopped", || {
            cloud.api(&["listVirtualMachines", "state=Stopped"])["count"] == 1
        });
        slow.signal("CONT");
        let said = down.join().unwrap();
        assert!(said.contains("web  Stopped") && said.contains("db  Stopped"), "{said}");
    });
    assert_eq!(std::fs::read_to_string(hosts.data.path().join("a/pretended.json")).unwrap().trim(), "{}");
}

// Test tags: slow
#[test]
fn host_cannot_join_with_a_copy_of_the_data_directory_of_another_host() {
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    std::fs::write(&key, corral(Path::new("/")).arg("key").output().unwrap().stdout).unwrap();
    let [address, other] = std::array::from_fn(|_| free_address());
    let [original, copy] = ["original", "copy"].map(|name| data.path().join(name));
    let host = Cloud::spawn(&original, |up| {
        up.args(["--pretend", "--hosts", &address, "--address", &address, "--key"]).arg(&key)
    });
    let host = host.ready();
    // Copy only `host.id`, which is enough for Corral to detect a copied data directory. The other files
    // change while the original host runs.
    std::fs::create_dir(&copy).unwrap();
    std::fs::copy(original.join("host.id"), copy.join("host.id")).unwrap();

    let mut up = Command::new("timeout");
    up.args(["60", crate::corral_bin(), "up", "--pretend", "--port", "0", "--join", &address]);
    let up = up.args(["--address", &other, "--key"]).arg(&key).env("CORRAL_DATA", &copy).output().unwrap();
    let said = String::from_utf8(up.stderr).unwrap();
    assert!(said.contains(&format!("{} on ", original.display())) && said.contains("is a copy"), "{said}");
    host.add_image("debian");
    assert!(host.run_ok(&["run", "debian"]).ends_with("Running\n"), "the original host keeps working");
}

/// Runs a cloud whose cluster state is in Apache ZooKeeper, under a path that does not exist yet.
#[test]
#[ignore = "needs ZooKeeper"]
fn vms_migrate_and_fail_over_on_apache_zookeeper() {
    let install = ZooKeeperInstall::require();
    // Use sessions long enough not to expire on a busy machine.
    let spec = ServerSpec::new(install.program(&JvmOptions::small())).with("minSessionTimeout", "8000");
    let mut zookeeper = spec.with("maxSessionTimeout", "8000").start().unwrap();
    let ensemble = format!("{}/clouds/first", zookeeper.addr());
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    std::fs::write(&key, corral(Path::new("/")).arg("key").output().unwrap().stdout).unwrap();
    let start = |name: &str, parts: &str| {
        Cloud::start_with(&data.path().join(name), |up| {
            up.args([
                "--pretend",
                "--ensemble",
                &ensemble,
                "--only",
                parts,
                "--network",
                "10.80.0.0/20",
                "--key",
            ])
            .arg(&key)
        })
    };
    let file = |host: &str, name: &str| {
        std::fs::read_to_string(data.path().join(host).join(name)).unwrap_or("{}".into())
    };
    let guests =
        || ["a", "b"].map(|host| serde_json::from_str::<Value>(&file(host, "pretended.json")).unwrap());
    let counts = || guests().map(|guests| guests.as_object().unwrap().len());
    let cloud = start("s", "api,controller,storage");
    let (first, second) = (start("a", "agent"), start("b", "agent"));
    let [a, b] = ["a", "b"].map(|host| file(host, "host.id"));

    cloud.add_image("debian");
    cloud.run_ok(&["set", "placement.strategy", "pack"]);
    cloud.run_ok(&["host", "drain", &b]);
    assert!(cloud.run_ok(&["run", "debian", "--name", "web", "--size", "large"]).contains("10.80.0.2"));
    assert!(cloud.run_err(&["move", "web"]).contains("1 host already runs the VM, 1 host is in maintenance"));
    assert!(cloud.run_err(&["move", "web", &a]).contains("already runs on that host"));
    cloud.run_ok(&["host", "return", &b]);
    cloud.run_ok(&["run", "debian", "--name", "db", "--size", "large"]);
    assert_eq!(counts(), [2, 0], "VMs are packed");

    let web = &cloud.api(&["listVirtualMachines", "name=web"])["virtualmachine"][0];
    assert_eq!(web["nic"][0]["netmask"], "255.255.240.0");
    let found =
        cloud.api(&["findHostsForMigration", &format!("virtualmachineid={}", web["id"].as_str().unwrap())]);
    assert!(found["count"] == 1 && found["host"][0]["suitableformigration"] == true, "{found}");
    cloud.run_ok(&["move", "web", &b]);
    assert_eq!(counts(), [1, 1]);
    cloud.run_ok(&["host", "drain", &a]);
    eventually("the host in maintenance is empty", || counts() == [0, 2]);
    cloud.run_ok(&["host", "return", &a, "--without-vms"]);

    // VMs that have just migrated are exempt from balancing for an hour. This new one is not.
    cloud.run_ok(&["run", "debian", "--name", "new", "--size", "large"]);
    assert!(cloud.run_err(&["set", "mem.overprovisioning.factor", "NaN"]).contains("from 0.1 to 100"));
    cloud.run_ok(&["set", "mem.overprovisioning.factor", "0.2"]);
    cloud.run_ok(&["set", "placement.strategy", "spread"]);
    assert_eq!(counts(), [0, 3]);
    cloud.run_ok(&["set", "drs.automatic.enable", "true"]);
    eventually("the hosts are evened out", || counts() == [1, 2]);
    cloud.run_ok(&["set", "drs.automatic.enable", "false"]);

    // Pause for longer than the session timeout, so that all sessions expire when the server resumes.
    let before = guests();
    zookeeper.pause().unwrap();
    std::thread::sleep(Duration::from_secs(12));
    zookeeper.resume().unwrap();
    let tries = |words: &[&str]| corral(&data.path().join("s")).args(words).output().unwrap();
    eventually("the controller answers jobs again", || {
        String::from_utf8_lossy(&tries(&["start", "web"]).stderr).contains("only a stopped")
    });
    assert_eq!(guests(), before, "a VM was restarted");

    drop(second);
    eventually("all VMs run on the host that is left", || counts()[0] == 3);
    drop(first);
    eventually("the reason is reported", || {
        cloud
            .run_ok(&["why", "web"])
            .contains("no host can accept the VM: 2 hosts are unreachable. Add a host")
    });
    zookeeper.kill().unwrap();
}

#[test]
fn simulated_vm_migrates_with_local_disks_and_its_volumes_move_while_it_runs() {
    let hosts = JoinedCloud::new();
    let (cloud, _a) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    let first = |words: &[&str], kind: &str, field: &str| {
        cloud.api(words)[kind][0][field].as_str().unwrap().to_owned()
    };
    let run_job = |words: &[&str]| {
        let job = format!("jobid={}", cloud.api(words)["jobid"].as_str().unwrap());
        eventually("the job ends", || cloud.api(&["queryAsyncJobResult", &job])["jobstatus"] != 0);
        let result = cloud.api(&["queryAsyncJobResult", &job]);
        assert_eq!(result["jobstatus"], 1, "{result}");
    };
    let vm = format!("virtualmachineid={}", first(&["listVirtualMachines"], "virtualmachine", "id"));
    let custom = first(&["listDiskOfferings", "name=custom"], "diskoffering", "id");
    let offering = format!("diskofferingid={custom}");
    run_job(&["createVolume", &offering, "size=1", &vm]);
    let _others = [hosts.start("b", "agent"), hosts.start("s", "storage")];
    let pool = first(&["listStoragePools"], "storagepool", "id");
    let volume = |kind: &str, field| first(&["listVolumes", &format!("type={kind}")], "volume", field);
    let locations = || ["ROOT", "DATADISK"].map(|kind| volume(kind, "storageid"));

    let before = locations();
    run_job(&["migrateVirtualMachineWithVolume", &vm]);
    let [root, data] = locations();
    assert!(root == data && root != before[0] && root != pool, "{root} {data}");
    let root = format!("volumeid={}", volume("ROOT", "id"));
    run_job(&["migrateVolume", &root, &format!("storageid={pool}"), "livemigrate=true"]);
    let data = format!("migrateto[0].volume={}", volume("DATADISK", "id"));
    run_job(&["migrateVirtualMachineWithVolume", &vm, &data, &format!("migrateto[0].pool={pool}")]);
    assert_eq!(locations(), [pool.clone(), pool]);
    assert_eq!(first(&["listVirtualMachines", "state=Running"], "virtualmachine", "hostid"), hosts.id("a"));
}

/// Follows the steps in `docs/corral/storage.md#retire-a-storage-host`, in a cloud that has no other pool.
#[test]
fn storage_host_is_retired_without_losing_a_snapshot_or_an_image() {
    let hosts = JoinedCloud::new();
    let (cloud, storage) = (hosts.start("records", "agent,api,controller"), hosts.start("st", "storage"));
    let (host, pool) = (hosts.id("records"), hosts.id("st"));
    eventually("the pool is up", || cloud.line_ok("pool ls").contains(" Up "));
    for line in ["run hello --name web", "snapshot create web old", "snapshot to-image old made", "rm web"] {
        cloud.line_ok(line);
    }
    cloud.line_ok(&format!("snapshot to-volume old kept --pool {pool}"));
    cloud.line_ok("run made --name carrier");
    cloud.line_ok("stop carrier");
    cloud.line_ok(&format!("pool set {pool} --enabled false"));
    for volume in ["kept", "carrier"] {
        cloud.line_ok(&format!("volume move {volume} {host}"));
    }
    assert!(cloud.line_err(&format!("pool rm {pool}")).contains("snapshot old"));
    cloud.line_ok("snapshot rm old");
    assert!(cloud.line_err(&format!("pool rm {pool}")).contains("only copy of these images: made."));
    for line in ["snapshot create carrier new", "snapshot to-image new remade", "image rm made --force"] {
        cloud.line_ok(line);
    }
    assert!(cloud.line_ok("image ls --all").contains("storage"));
    eventually("the old disks are erased", || cloud.line_ok("pool ls").contains(" 0 GiB "));
    assert!(storage.end("TERM"));
    cloud.line_ok(&format!("pool rm {pool}"));
    cloud.line_ok("run remade");
}
