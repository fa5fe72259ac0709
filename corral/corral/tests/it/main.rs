//! End-to-end tests of the `corral` binary: `corral up` with simulated VMs, the command line, and CloudStack
//! clients.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod accounts;
mod alerts;
mod backup_api;
mod backup_defaults;
mod backup_names;
mod backups;
mod catalog;
mod certificates;
mod cleanup;
mod client_faults;
mod clients;
mod clocks;
mod clones;
mod cloud;
mod consoles;
mod disk_rates;
mod doctor;
mod downloads;
mod encryption;
mod everyday;
mod full_account;
mod growth;
mod hardware_profiles;
mod host_health;
mod host_removal;
mod hosts;
mod http_limits;
mod https;
mod identity_commands;
mod image_catalog;
mod imports;
mod input;
mod interruptions;
mod ipv6;
mod isos;
mod kept_behaviour;
mod kept_results;
mod keywords;
mod lan;
mod large_files;
mod local_capacity;
mod maintenance;
mod migration;
mod mirror;
mod mistakes;
mod monitoring;
mod network_clients;
mod network_commands;
mod network_limits;
mod networks;
mod output_files;
mod parameters;
mod passwords;
mod power;
mod projects;
mod protection;
mod races;
mod recorded_clients;
mod released;
mod replicas;
mod restored_state;
mod retries;
mod revocation;
mod rotation;
mod secrets;
mod settings;
mod sharing;
mod simulation;
mod snapshot_policies;
mod ssh;
mod start_order;
mod start_refusals;
mod stopped_moves;
mod storage;
mod storage_clients;
mod storage_commands;
mod storage_faults;
mod storage_host;
mod strict;
mod templates;
mod terraform;
mod topology;
mod tutorials;
mod uefi;
mod undo;
mod upgrade;
mod user;
mod vm_imports;
mod vm_snapshots;
mod voters;
mod vpcs;
mod warnings;
mod web_console;
mod write_back;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cloud::{Cloud, corral};
use serde_json::{Value, json};

/// Returns the path of the binary under test. `cargo xtask check` sets `CORRAL_BIN` to a regular build,
/// because a binary built by `cargo test` includes extra features enabled by dev-dependencies.
fn corral_bin() -> &'static str {
    static PATH: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    PATH.get_or_init(|| {
        std::env::var("CORRAL_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_corral").to_owned())
    })
}

#[test]
fn cli_can_run_stop_start_reboot_and_remove_a_vm() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    assert!(cloud.greeting.contains("simulated"), "{}", cloud.greeting);
    cloud.add_image("debian");
    assert!(cloud.run_ok(&["run", "debian", "--name", "web"]).starts_with("web  10.77.0.2  Running"));
    cloud.run_ok(&["run", "debian", "--name", "db", "--size", "large"]);
    let machines: Value = serde_json::from_str(&cloud.run_ok(&["ls", "--json"])).unwrap();
    let of =
        |field: &str| machines.as_array().unwrap().iter().map(|row| row[field].clone()).collect::<Value>();
    assert_eq!((of("name"), of("memory")), (json!(["web", "db"]), json!([512, 8192])));
    for (words, state) in
        [(["stop", "web"], "Stopped"), (["start", "web"], "Running"), (["reboot", "web"], "Running")]
    {
        assert!(cloud.run_ok(&words).ends_with(&format!("{state}\n")), "{words:?}");
        assert!(cloud.run_ok(&["why", "web"]).contains(&state.to_lowercase()), "{words:?}");
    }
    cloud.run_ok(&["rm", "web"]);
    cloud.run_ok(&["image", "rm", "debian", "--force"]);
    assert!(!cloud.run_ok(&["ls"]).contains("web"));
}

#[test]
fn vm_still_shows_its_template_and_offering_names_after_both_are_removed() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.add_image("debian");
    cloud.run_ok(&["run", "debian", "--size", "tiny"]);
    let vm = || cloud.api(&["listVirtualMachines"])["virtualmachine"][0].clone();
    let id = |field: &str| format!("id={}", vm()[field].as_str().unwrap());
    cloud.api(&["updateTemplate", &id("templateid"), "name=bookworm", "displaytext=Debian 12"]);
    assert!(cloud.line_err("image rm bookworm").contains("delete it anyway with --force"));
    cloud.line_ok("image rm bookworm --force");
    cloud.api(&["deleteServiceOffering", &id("serviceofferingid")]);

    let names =
        ["templatename", "templatedisplaytext", "serviceofferingname"].map(|field| vm()[field].clone());
    assert_eq!(json!(names), json!(["bookworm", "Debian 12", "tiny"]));
    assert_eq!(cloud.api(&["listVolumes"])["volume"][0]["templatename"], "bookworm");
    assert!(!cloud.run_ok(&["api", "listTemplates", "templatefilter=all"]).contains("bookworm"));
    assert!(!cloud.run_ok(&["api", "listServiceOfferings"]).contains("tiny"));
}

#[test]
fn concurrently_deployed_vms_each_start_exactly_once() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.add_image("debian");
    std::thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| cloud.run_ok(&["run", "debian", "--size", "tiny"]));
        }
    });
    let machines = cloud.api(&["listVirtualMachines", "state=Running"]);
    assert_eq!(machines["count"], 12);
    for machine in machines["virtualmachine"].as_array().unwrap() {
        assert_eq!(machine["details"], Value::Null, "the VM must not have been restarted");
    }
}

#[test]
fn invalid_commands_print_helpful_errors() {
    let data = tempfile::tempdir().unwrap();
    let nowhere = corral(&data.path().join("none")).arg("ls").output().unwrap();
    assert!(String::from_utf8_lossy(&nowhere.stderr).contains("start one with `corral up`"));

    let cloud = Cloud::start(data.path());
    cloud.add_image("debian");
    cloud.run_ok(&["run", "debian", "--name", "web"]);
    for (words, said) in [
        (&["run", "debain"][..], "no image is named debain; available: hello, debian"),
        (&["run", "debian", "--size", "huge"], "available: tiny, small, medium, large"),
        (&["run", "debian", "--name", "web"], "a VM named web already exists"),
        (&["run", "debian", "--name", "WEB"], "a VM named WEB already exists"),
        (&["run", "debian", "--name", "a b"], "is not a valid host name"),
        (&["stop", "db"], "available: web"),
        (&["start", "web"], "only a stopped VM can be started"),
        (&["log", "web"], "web has no serial log"),
        (&["image", "add", "x", "/no/such/file"], "/no/such/file"),
        (&["image", "add", "x", "ftp://host/file"], "must begin with http://"),
        (&["api", "createKubernetesCluster"], "does not exist"),
        (&["api", "listZones", "name"], "is not of the form NAME=VALUE"),
    ] {
        let error = cloud.run_err(words);
        assert!(error.contains(said) && error.lines().count() == 1, "{words:?}: {error}");
    }

    let early = format!("{} ls | true", corral_bin());
    let early = Command::new("sh").args(["-c", &early]).env("CORRAL_DATA", data.path()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&early.stderr), "", "a broken pipe is not an error");

    let (_, endpoint) = cloud.environment().swap_remove(0);
    let port = endpoint.split(['/', ':']).nth(4).unwrap().to_owned();
    let second = |directory: &Path, port: &str| {
        let output = corral(directory).args(["up", "--pretend", "--port", port]).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let taken = second(&data.path().join("other"), &port);
    assert!(taken.contains(&format!("port {port}")) && taken.contains("--port"), "{taken}");
    let held = second(data.path(), &port);
    assert!(held.contains("another `corral up` uses"), "{held}");
    assert!(cloud.run_ok(&["ls"]).contains("Running"), "the first process keeps working");

    let mut stranger = corral(data.path());
    stranger.env_remove("CORRAL_DATA").envs(cloud.environment()).env("CLOUDSTACK_SECRET", "wrong");
    let rejected = String::from_utf8(stranger.arg("ls").output().unwrap().stderr).unwrap();
    assert!(rejected.contains("unable to verify") && rejected.contains("CLOUDSTACK_SECRET"), "{rejected}");
    fs::remove_file(data.path().join("api.json")).unwrap();
    assert!(cloud.run_err(&["ls"]).contains("api.json is missing"));
}

#[test]
fn no_vms_are_placed_on_a_host_in_maintenance_mode() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let hosts: Value = serde_json::from_str(&cloud.run_ok(&["hosts", "--json"])).unwrap();
    let name = hosts[0]["name"].as_str().unwrap();
    assert!(cloud.run_ok(&["host", "drain", name, "--no-wait"]).ends_with("Maintenance\n"));
    assert!(cloud.run_err(&["run", "hello"]).contains("1 host is in maintenance"));
    assert!(cloud.run_ok(&["host", "return", name]).ends_with("Enabled\n"));
    assert!(cloud.run_ok(&["run", "hello"]).ends_with("Running\n"));
}

// Test tags: slow
#[test]
fn renaming_a_failed_vm_does_not_affect_a_new_vm_that_has_taken_its_old_name() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let host = cloud.api(&["listHosts"])["host"][0]["id"].as_str().unwrap().to_owned();
    // Unlike the API, the command line waits until the image is ready.
    cloud.run_ok(&["run", "hello", "--name", "first"]);
    cloud.run_ok(&["rm", "first"]);
    cloud.run_ok(&["host", "drain", &host, "--no-wait"]);
    let first = |command, key: &str| {
        cloud.api(&[command, "templatefilter=all"])[key][0]["id"].as_str().unwrap().to_owned()
    };
    let deployed = cloud.api(&[
        "deployVirtualMachine",
        "name=web",
        &format!("zoneid={}", first("listZones", "zone")),
        &format!("templateid={}", first("listTemplates", "template")),
        &format!("serviceofferingid={}", first("listServiceOfferings", "serviceoffering")),
    ]);
    let refused = format!("id={}", deployed["id"].as_str().unwrap());
    let status = |job: &Value| loop {
        let job = cloud.api(&["queryAsyncJobResult", &format!("jobid={}", job["jobid"].as_str().unwrap())]);
        if job["jobstatus"] != 0 {
            break job["jobstatus"].clone();
        }
    };
    assert_eq!(status(&deployed), 2);
    cloud.run_ok(&["host", "return", &host]);
    cloud.run_ok(&["run", "hello", "--name", "web"]);
    assert_eq!(status(&cloud.api(&["destroyVirtualMachine", &refused])), 1);
    cloud.api(&["recoverVirtualMachine", &refused]);
    cloud.api(&["updateVirtualMachine", &refused, "name=old"]);
    for name in ["web", "old"] {
        cloud.run_ok(&["rm", name]);
        cloud.run_ok(&["run", "hello", "--name", name]);
    }
}

#[test]
fn api_returns_offering_display_text_user_timezone_and_job_command() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let offering =
        ["createServiceOffering", "name=a", "displaytext=Big one", "cpunumber=1", "cpuspeed=1", "memory=64"];
    assert_eq!(cloud.api(&offering)["serviceoffering"]["displaytext"], "Big one");
    let user = format!("id={}", cloud.api(&["listUsers"])["user"][0]["id"].as_str().unwrap());
    assert_eq!(
        cloud.api(&["updateUser", &user, "timezone=Europe/Zurich"])["user"]["timezone"],
        "Europe/Zurich"
    );
    cloud.run_ok(&["run", "hello"]);
    assert_eq!(cloud.api(&["listAsyncJobs"])["asyncjobs"][0]["cmd"], "deployVirtualMachine");
}

#[test]
fn down_command_fails_when_environment_points_to_another_cloud() {
    let folder = tempfile::tempdir().unwrap();
    let [usual, other] = ["corral-data", "other"].map(|name| Cloud::start(&folder.path().join(name)));
    let mut down = corral(folder.path());
    let down =
        down.env_remove("CORRAL_DATA").envs(other.environment()).current_dir(folder.path()).arg("down");
    let said = String::from_utf8(down.output().unwrap().stderr).unwrap();
    assert!(said.contains("pass --data"), "{said}");
    usual.run_ok(&["ls"]);
}

#[test]
fn vms_survive_a_corral_restart() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.add_image("debian");
    cloud.run_ok(&["run", "debian", "--name", "web"]);
    cloud.run_ok(&["run", "debian", "--name", "off"]);
    cloud.run_ok(&["stop", "off"]);
    let (machines, keys) = (cloud.run_ok(&["ls", "--json"]), cloud.environment().split_off(2));
    assert!(cloud.end("INT"), "Ctrl-C exits successfully");
    let cloud = Cloud::start(data.path());
    assert_eq!(cloud.run_ok(&["ls", "--json"]), machines);
    assert_eq!(cloud.environment().split_off(2), keys);
    assert!(cloud.run_ok(&["start", "off"]).ends_with("Running\n"));
}

#[test]
fn vm_can_be_started_from_the_hello_image_in_a_new_cloud_without_any_setup() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    assert!(cloud.greeting.contains("Try: corral run hello"), "{}", cloud.greeting);
    let key = data.path().join("laptop.pub");
    fs::write(&key, KEY).unwrap();
    let script = data.path().join("script");
    fs::write(&script, "#!/bin/sh\n").unwrap();
    let (key, script) = (key.to_str().unwrap(), script.to_str().unwrap());
    for name in ["web", "db"] {
        // The second time, the key is already registered.
        cloud.run_ok(&["run", "hello", "--name", name, "--key", key, "--user-data", script]);
    }
    let machines = cloud.api(&["listVirtualMachines", "userdata=true", "keypair=laptop"]);
    assert_eq!(machines["count"], 2);
    assert_eq!(machines["virtualmachine"][0]["userdata"], "IyEvYmluL3NoCg==");
    assert!(cloud.run_err(&["run", "hello", "--key", "desktop"]).contains("no key pair named desktop"));

    let said = cloud.run_ok(&["down"]);
    assert!(said.contains("web  Stopped") && said.contains("db  Stopped"), "{said}");
    assert!(cloud.run_err(&["ls"]).contains("Is `corral up` running?"));
    assert!(cloud.run_err(&["down"]).contains("Corral is not running"));
    let cloud = Cloud::start(data.path());
    assert!(!cloud.run_ok(&["ls"]).contains("Running"));
}

/// A public key that belongs to no real user.
const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGk1n2RgRpNNwwZTnlEVMQy2fNWDSPBQMRoSpJqrTvKY nobody@example.com\n";

/// Repeatedly kills Corral right after it has accepted a job.
// Test tags: slow
#[test]
fn accepted_job_is_completed_after_corral_crashes_and_restarts() {
    let data = tempfile::tempdir().unwrap();
    let mut cloud = Cloud::start(data.path());
    cloud.add_image("debian");
    let id = |command: &str, key: &str, filter: &str| {
        cloud.api(&[command, filter])[key][0]["id"].as_str().unwrap().to_owned()
    };
    let chosen = [
        ("zoneid", id("listZones", "zone", "name=here")),
        ("templateid", id("listTemplates", "template", "templatefilter=all")),
        ("serviceofferingid", id("listServiceOfferings", "serviceoffering", "name=tiny")),
    ];
    let mut begun_late = 0;
    for round in 0..3 {
        let name = format!("vm-{round}");
        let mut request: Vec<_> = chosen.iter().map(|(name, value)| (*name, value.as_str())).collect();
        request.push(("name", &name));
        let answer = user::User::admin(&cloud).call("deployVirtualMachine", &request).unwrap();
        let ran = running(data.path());
        drop(cloud);
        begun_late += usize::from(ran <= round);
        cloud = Cloud::start(data.path());
        let job = format!("jobid={}", answer["jobid"].as_str().unwrap());
        let result = loop {
            let result = cloud.api(&["queryAsyncJobResult", &job]);
            if result["jobstatus"] != 0 {
                break result;
            }
            std::thread::sleep(Duration::from_millis(100));
        };
        assert_eq!(result["jobresult"]["virtualmachine"]["state"], "Running", "{result}");
        assert_eq!(running(data.path()), round + 1);
    }
    assert!(begun_late > 0, "every job was done before the program could be killed");
}

/// Returns the number of VMs running on the simulated host.
fn running(data: &Path) -> usize {
    let guests = fs::read(data.join("pretended.json")).unwrap_or_else(|_| b"{}".to_vec());
    serde_json::from_slice::<Value>(&guests).unwrap().as_object().unwrap().len()
}
