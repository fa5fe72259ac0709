//! Tests the backup commands on cluster states that the API itself cannot produce.

use corral_model::{Backup, Resource as _, Role, Vm, World, path};
use corral_planner::quota::written_by;
use serde_json::{Value, json};

use crate::command::Action;
use crate::context::request::Request;
use crate::dispatch::all_commands;
use crate::fuzz::{ID, VOLUME, caller, initial_records};
use crate::parameters::Parameters;

/// Plans `COMMAND FORM` after replacing the value at `pointer` in the record `changed`. Returns the written records.
fn plan(line: &str, changed: &str, pointer: &str, value: &Value) -> Result<World, String> {
    let mut world = World::default();
    for (path, mut record) in initial_records() {
        if path == changed {
            let (parent, field) = pointer.rsplit_once('/').unwrap();
            record.pointer_mut(parent).unwrap()[field] = value.clone();
        }
        world.apply_znode(&path, Some((record.to_string().as_bytes(), 0))).unwrap();
    }
    let (name, form) = line.split_once(' ').unwrap();
    let command = all_commands().find(|command| command.name == name).unwrap();
    let Action::Change(plan) = command.action else { panic!("{name} changes nothing") };
    let pairs: Vec<_> = form_urlencoded::parse(form.as_bytes()).into_owned().collect();
    let (parameters, sealer) = (&Parameters::new(&pairs), &corral_store::Sealer::new("key"));
    let (world, caller) = (&world, caller(Role::Admin));
    let request =
        Request { host: None, is_stale: false, sealer, world, caller, parameters, label: command.label() };
    plan(&request).map(|change| written_by(&change.transaction)).map_err(|error| error.text)
}

fn create_vm(more: &str, pointer: &str, value: &Value) -> Result<Vm, String> {
    let (line, status) =
        (format!("createVMFromBackup backupid={ID}&{more}"), Backup::status_path(ID.into(), ID.into()));
    let written = plan(&line, &status, &format!("/manifest{pointer}"), value)?;
    Ok(written.vms.specs().next().unwrap().1.record.clone())
}

#[test]
fn invalid_values_in_a_manifest_are_refused() {
    let custom = &format!("serviceofferingid={}", corral_responses::CUSTOM_OFFERING);
    for (more, pointer, value, reason) in [
        ("", "/vm/name", json!("a\nruncmd: b"), "not a valid host name"),
        ("", "/vm/display_name", json!("a".repeat(256)), "at most 255"),
        ("", "/vm/keys", json!([{ "name": "a", "public_key": "a\nb" }]), "invalid SSH key"),
        ("", "/vm/tags", json!({ "a": "" }), "invalid tags"),
        (custom, "/vm/size/cpus", json!(0), "the number of CPUs must be"),
        ("", "/volumes/0/size_mib", json!(u64::MAX), "a volume must have"),
        ("", "/volumes", json!([]), "invalid list of volumes"),
        ("preserveip=true", "/vm/nics/0/address", json!("10.1.1.1"), "not an address for VMs"),
        // An isolated network must not become the shared network, although that has the same name.
        ("", "/vm/nics/0/network", json!({ "id": VOLUME, "name": "guests" }), "no network named guests"),
    ] {
        let refusal = create_vm(more, pointer, &value).unwrap_err();
        assert!(refusal.contains(reason), "{pointer}: {refusal}");
    }
}

#[test]
fn vm_from_a_backup_keeps_its_devices() {
    let devices = json!({ "disks": "sata", "nics": "e1000" });
    assert_eq!(json!(create_vm("", "/vm/devices", &devices).unwrap().devices), devices);
    for (saved, expected) in [(json!("windows"), "windows"), (Value::Null, "legacy")] {
        assert_eq!(create_vm("", "/vm/hardware_profile", &saved).unwrap().hardware_profile.name(), expected);
    }
}

#[test]
fn vm_snapshot_requires_a_freeze_only_with_quiescevm() {
    for wanted in [false, true] {
        let line = format!("createVMSnapshot virtualmachineid={ID}&quiescevm={wanted}");
        let written = plan(&line, &path::allocation(ID.into(), ID.into()), "/pool", &json!(ID)).unwrap();
        assert_eq!(written.vm_snapshots.specs().next().unwrap().1.freeze, wanted);
    }
}

#[test]
fn snapshot_requires_a_freeze_with_quiescevm() {
    let line = format!("createSnapshot volumeid={VOLUME}&quiescevm=true");
    let written = plan(&line, path::CLOUD, "/layout", &corral_model::Cloud::LAYOUT.into()).unwrap();
    assert!(written.snapshots.specs().next().unwrap().1.freeze);
}
