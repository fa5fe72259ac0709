//! Tests that the current binary can open data directories written by earlier releases. The directories and
//! expected API responses were recorded with `testing/promises/record-corral-data`.
//!
//! Test tags: slow

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use crate::cloud::Cloud;

/// Response fields whose values depend on the machine, the binary or the date of the test, rather than on the
/// stored data.
const LOCAL_FIELDS: [&str; 12] = [
    // A replaced disk is available only while its host is connected.
    ".disks[0].available",
    ".backuptotal",
    ".backupstoragetotal",
    ".corralnext",
    ".hostname",
    ".gatewayhostname",
    ".corralhost",
    ".storage",
    ".datastorename",
    ".host[0].name",
    ".disksizetotal",
    ".hypervisorversion",
];

/// Known errors in the recorded responses of earlier releases. Each entry has the suffix of the field's JSON
/// path, the recorded value and the correct value.
const CORRECTED: [(&str, &str, &str); 7] = [
    // The job had succeeded, and its snapshot was deleted since.
    (".jobresult.vmsnapshot.state", "Creating", "Ready"),
    // The image `hello` is a raw disk.
    (".template[0].format", "QCOW2", "RAW"),
    (".description", "deploying b8485959-2369-4ea3-b11c-e4e532dae170", "deploying expunged"),
    // An administrator deployed this VM for another account, which owns the event.
    (".event[9].account", "admin", "lab"),
    (".event[9].domain", "ROOT", "research"),
    (".event[9].domainid", "00000000-0000-4000-8000-000000000001", "4bac5f24-a055-4b02-b2b2-6f5b67dc74a0"),
    (".event[9].domainpath", "ROOT", "ROOT/research"),
];

#[test]
fn corral_opens_data_directories_written_by_earlier_releases() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/promises/data");
    let list = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut clouds: Vec<_> = list(&data).flat_map(|release| list(&release)).collect();
    clouds.retain(|path| path.is_dir() && path.file_name().unwrap().to_str().unwrap().starts_with("corral"));
    assert!(clouds.len() >= 8, "recordings are missing from testing/promises/data");
    // All clouds at once would starve each other on two cores.
    for batch in clouds.chunks(4) {
        std::thread::scope(|threads| {
            for cloud in batch {
                threads.spawn(move || open_and_change(cloud));
            }
        });
    }
}

/// Returns the recorded responses, with the corrections and the effects of the migration to the current format.
fn expected_answers(recording: &Path) -> Map<String, Value> {
    let mut answers: Map<String, Value> =
        serde_json::from_slice(&fs::read(recording.with_extension("json")).unwrap()).unwrap();
    if !recording.parent().unwrap().ends_with("3bb4c921") {
        answers.values_mut().for_each(correct_flags);
    }
    // Format 2 had no downloads of volumes.
    if recording.ends_with("e200f0f/corral") || recording.ends_with("corral-from-e200f0f") {
        for volume in answers["listVolumes listall=true"]["volume"].as_array_mut().unwrap() {
            volume.as_object_mut().unwrap().remove("isextractable");
        }
    }
    // The deployment of an expunged VM was recorded without the VM, which its result now keeps.
    let jobs =
        answers.get_mut("listAsyncJobs listall=true").and_then(|it| it.get_mut("asyncjobs")?.as_array_mut());
    for job in jobs.into_iter().flatten() {
        if job["cmd"].as_str().unwrap().ends_with("deployVirtualMachine")
            && job["jobresult"]["success"] == true
        {
            job["jobresult"] = json!({ "virtualmachine": { "id": job["jobinstanceid"] } });
        }
    }
    release_failed_deployment(&mut answers);
    forget_missing_quotas(&mut answers);
    let format = corral_model::Cloud::LAYOUT.to_string();
    let migrated = [
        ("cloud.format.version", &*format),
        ("secrets.status", "sealed"),
        ("storage.volumes", "true"),
        ("allow.public.user.templates", "false"),
    ];
    let listed = &mut answers["listConfigurations listall=true"];
    let rows = listed["configuration"].as_array_mut().unwrap();
    rows.retain(|row| row["name"] != "security.profile");
    for row in rows.iter_mut() {
        // The cloud now shows the defaults of restricted accounts.
        let setting = corral_model::settings::find(row["name"].as_str().unwrap());
        if let Some(default) = setting.and_then(|it| it.restricted_default) {
            row["defaultvalue"] = default.into();
            if row["corralsource"] == "default" {
                row["value"] = default.into();
            }
        }
        if let Some((name, value)) = migrated.iter().find(|(name, _)| row["name"] == *name) {
            *row = json!({ "name": name, "value": value });
        }
    }
    listed["count"] = rows.len().into();
    answers
}

/// Removes the unlimited quotas of all but the administrator and the root domain, because default quotas now apply.
fn forget_missing_quotas(answers: &mut Map<String, Value>) {
    for (list, key) in [("listAccounts", "account"), ("listDomains", "domain"), ("listProjects", "project")] {
        let rows =
            answers.get_mut(&format!("{list} listall=true")).and_then(|it| it.get_mut(key)?.as_array_mut());
        for row in rows.into_iter().flatten().filter(|row| row["name"] != "admin" && row["name"] != "ROOT") {
            row.as_object_mut().unwrap().retain(|_, value| value != "Unlimited");
        }
    }
}

/// Takes the address and the root volume of 1 GiB from the administrator's failed deployment, which every recording has,
/// and lists it last.
fn release_failed_deployment(answers: &mut Map<String, Value>) {
    for (list, key, name) in [
        ("listVirtualMachines", "virtualmachine", "too-large"),
        ("listAccounts", "account", "admin"),
        ("listDomains", "domain", "ROOT"),
    ] {
        let rows = answers[&format!("{list} listall=true")][key].as_array_mut().unwrap();
        let row = rows.iter_mut().find(|row| row["name"] == name).unwrap().as_object_mut().unwrap();
        row.retain(|field, _| field != "ipaddress" && field != "nic");
        for (_, total) in row
            .iter_mut()
            .filter(|(field, _)| ["volumetotal", "primarystoragetotal"].contains(&field.as_str()))
        {
            *total = json!(total.as_u64().unwrap() - 1);
        }
    }
    let vms = answers["listVirtualMachines listall=true"]["virtualmachine"].as_array_mut().unwrap();
    vms.sort_by_key(|vm| vm["name"] == "too-large");
}

/// Returns whether the controller changes the response to a query. It deletes jobs, their events and replaced disks after
/// a day, and takes scheduled backups.
fn is_history(query: &str) -> bool {
    ["listAsyncJobs", "listEvents", "listBackup", "listReplacedDisks"]
        .iter()
        .any(|list| query.starts_with(list))
}

/// Asserts that a cloud has the current format, and everything that a recording had except its history.
pub(crate) fn assert_recorded_state(cloud: &Cloud, recording: &Path) {
    let answers = expected_answers(recording);
    assert_answers(cloud, &Vec::from_iter(answers.iter().filter(|(query, _)| !is_history(query))));
    zabra_testkit::eventually("the cloud has the current format", || {
        cloud.line_ok("set cloud.format.version --show").trim() == corral_model::Cloud::LAYOUT.to_string()
    });
}

/// Sets the flags that releases before 0.1.5 always reported as false.
fn correct_flags(recorded: &mut Value) {
    // Each recording has at most one VM snapshot.
    if let Some(current) = recorded.get_mut("current") {
        *current = true.into();
    }
    if recorded["isdefault"] == false && (recorded["name"] == "admin" || recorded["username"] == "admin") {
        recorded["isdefault"] = true.into();
    }
    match recorded {
        Value::Object(fields) => fields.values_mut().for_each(correct_flags),
        Value::Array(rows) => rows.iter_mut().for_each(correct_flags),
        _ => {}
    }
}

/// `recording` is `RELEASE/corral`, or `RELEASE/corral-from-CREATOR` for a cloud that an earlier release created.
fn open_and_change(recording: &Path) {
    let is_created_by = |release| {
        recording.ends_with(format!("{release}/corral"))
            || recording.ends_with(format!("corral-from-{release}"))
    };
    let data = tempfile::tempdir().unwrap();
    assert!(
        Command::new("cp").arg("-r").arg(recording.join(".")).arg(data.path()).status().unwrap().success()
    );
    let answers = expected_answers(recording);
    let history = Vec::from_iter(answers.iter().filter(|(query, _)| is_history(query)));

    let cloud = Cloud::start_with(data.path(), |up| up.args(["--pretend", "--only", "api"]));
    // The API hides events after a week.
    cloud.line_ok("set event.purge.delay 3650");
    assert_answers(&cloud, &history);
    cloud.line_ok("set event.purge.delay --reset");
    assert!(cloud.end("TERM"));

    // The backup repository's address leads through the working directory.
    let cloud = Cloud::start_with(data.path(), |up| up.arg("--pretend").current_dir(data.path()));
    assert_recorded_state(&cloud, recording);
    let has_custom_sizes = cloud.line_ok("set allow.custom.vm.sizes --show").trim() == "true";
    assert_eq!(has_custom_sizes, !is_created_by("e200f0f") && !is_created_by("2d030332"));
    let login = cloud.api(&["login", "username=ada", "password=example-password", "domain=/research"]);
    assert_eq!(login["account"], "lab");
    for command in
        [&["start", "stopped"][..], &["stop", "web"], &["run", "debian", "--name", "new", "--size", "fast"]]
    {
        cloud.run_ok(command);
    }
    // That release had neither volumes nor isolated networks.
    if !is_created_by("e200f0f") {
        change_volumes_and_networks(&cloud);
    }
    if answers.contains_key("listBackups listall=true") {
        restore_backup_into_vpc(&cloud);
    }
    if answers.contains_key("listReplacedDisks listall=true") {
        use_import_and_rotated_key(&cloud, data.path());
    }
    if is_created_by("3bb4c921") {
        use_lan_and_clone(&cloud);
    }
    assert!(cloud.end("TERM"));

    let cloud = Cloud::start(data.path());
    let changed = [("stopped", "Running"), ("web", "Stopped"), ("new", "Running")].map(|(name, state)| {
        let vms = cloud.api(&["listVirtualMachines", &format!("name={name}")]);
        (format!("listVirtualMachines id={}", vms["virtualmachine"][0]["id"].as_str().unwrap()), state)
    });
    for (query, state) in changed {
        assert_answers(&cloud, &[(&query, &json!({"virtualmachine": [{"state": state}]}))]);
    }
}

/// Uses the recorded disks, snapshots, network, public address and security group in new jobs.
fn change_volumes_and_networks(cloud: &Cloud) {
    let balancers = cloud.api(&["listLoadBalancerRules"]);
    for command in [
        "snapshot to-volume nightly copy --attach new",
        "volume detach data",
        "snapshot revert nightly",
        "volume recover removed",
        "volume attach detached backend",
        "run debian --name second --size fast --net app",
        "lb add site second",
        &format!(
            "rule forward {} 2223 second",
            balancers["loadbalancerrule"][0]["publicip"].as_str().unwrap()
        ),
        "sg allow ssh 2222",
    ] {
        cloud.run_ok(&command.split(' ').collect::<Vec<_>>());
    }
    assert_eq!(cloud.api(&["listVolumes", "name=copy"])["volume"][0]["size"], 2_u64 << 30);
    let address = |name| {
        let vms = cloud.api(&["listVirtualMachines", &format!("name={name}")]);
        vms["virtualmachine"][0]["nic"][0]["ipaddress"].as_str().unwrap().to_owned()
    };
    assert_ne!(address("second"), address("backend"), "the recorded address should still be reserved");
}

/// Uses the recorded repository, backups, VPC and ACL in new jobs.
fn restore_backup_into_vpc(cloud: &Cloud) {
    cloud.line_ok("acl allow database 22");
    cloud.line_ok("backup restore increment --as restored");
    let vm = &cloud.api(&["listVirtualMachines", "name=restored"])["virtualmachine"][0];
    assert_eq!(vm["nic"][0]["networkname"], "tier");
    let volumes = cloud.api(&["listVolumes", &format!("virtualmachineid={}", vm["id"].as_str().unwrap())]);
    assert_eq!(volumes["count"], 2);
}

/// Uses the recorded import, TLS load balancer, repository checks and retired key in new jobs.
fn use_import_and_rotated_key(cloud: &Cloud, data: &Path) {
    for line in ["start imported", "lb add tls imported", "backup repo check vault"] {
        cloud.line_ok(line);
    }
    let vm = &cloud.api(&["listVirtualMachines", "name=imported"])["virtualmachine"][0];
    assert_eq!([&vm["state"], &vm["nic"][0]["macaddress"]], ["Running", "00:15:5d:01:02:03"]);
    let retired = fs::read_dir(data.join("keys/earlier")).unwrap().next().unwrap().unwrap().path();
    let refusal = cloud.run_err(&["key", "rotate", retired.to_str().unwrap(), "--yes"]);
    assert!(refusal.contains("has had this key before"), "{refusal}");
}

/// Uses the recorded LAN network, clone and VM with a login password in new jobs.
fn use_lan_and_clone(cloud: &Cloud) {
    for line in ["start copy-on-lan", "stop desktop", "start desktop", "clone copy-on-lan second-copy"] {
        cloud.line_ok(line);
    }
    let vm = &cloud.api(&["listVirtualMachines", "name=second-copy"])["virtualmachine"][0];
    assert_eq!(vm["nic"][0]["networkname"], "lan");
}

/// Asserts that each API query returns the recorded response. Retries, because the host writes its first
/// report shortly after the API starts.
fn assert_answers(cloud: &Cloud, answers: &[(&String, &Value)]) {
    assert!(!answers.is_empty(), "the recording is incomplete");
    let deadline = Instant::now() + Duration::from_secs(60);
    for (query, recorded) in answers {
        loop {
            let found = differences(
                "$",
                recorded,
                &without_new_rows(recorded, cloud.api(&query.split(' ').collect::<Vec<_>>())),
            );
            if found.is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "{query} differs from the recording:\n{}", found.join("\n"));
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

/// Removes the settings and events that did not exist when the response was recorded.
fn without_new_rows(recorded: &Value, mut found: Value) -> Value {
    for (list, key) in [("configuration", "name"), ("event", "id")] {
        if let (Some(known), Some(Value::Array(rows))) = (recorded[list].as_array(), found.get_mut(list)) {
            rows.retain(|row| known.iter().any(|old| old[key] == row[key]));
            found["count"] = rows.len().into();
        }
    }
    found
}

/// Compares two JSON responses and lists the recorded values that are missing or different in `found`. Extra
/// object fields are allowed, but extra array elements are not.
fn differences(path: &str, recorded: &Value, found: &Value) -> Vec<String> {
    match (recorded, found) {
        (Value::Object(fields), Value::Object(_)) => fields
            .iter()
            .flat_map(|(key, field)| differences(&format!("{path}.{key}"), field, &found[key]))
            .collect(),
        (Value::Array(rows), Value::Array(others)) if rows.len() == others.len() => (0..rows.len())
            .flat_map(|index| differences(&format!("{path}[{index}]"), &rows[index], &others[index]))
            .collect(),
        _ if recorded == found => Vec::new(),
        _ if !found.is_null() && LOCAL_FIELDS.iter().any(|field| path.ends_with(field)) => Vec::new(),
        // The descriptions of settings are help texts in the binary, whose wording may change.
        _ if found.is_string() && path.starts_with("$.configuration[") && path.ends_with(".description") => {
            Vec::new()
        }
        _ if CORRECTED
            .iter()
            .any(|&(field, old, new)| path.ends_with(field) && recorded == old && found == new) =>
        {
            Vec::new()
        }
        _ => vec![format!("{path}: recorded {recorded}, found {found}")],
    }
}

#[test]
fn response_comparison_detects_missing_and_changed_values() {
    let recorded = json!({"vm": [{"name": "web"}]});
    assert!(differences("$", &recorded, &json!({"vm": [{"name": "web", "new": 1}]})).is_empty());
    for found in [json!({}), json!({"vm": []}), json!({"vm": [{}]}), json!({"vm": [{"name": "db"}]})] {
        assert_eq!(differences("$", &recorded, &found).len(), 1, "{found}");
    }
}
