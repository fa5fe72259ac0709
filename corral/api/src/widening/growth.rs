//! Tests that a list of few rows examines only those, however large the cloud is.

use corral_model::{Backup, Job, LogEntry, Resource as _, Snapshot, VmSnapshot, VolumeSpec, path};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Cloud, pairs};
use crate::command::Action;
use crate::dispatch::all_commands;
use crate::fuzz::{ID, VOLUME, initial_records};
use crate::list::EXAMINED;
use crate::time::now_ms;

const VMS: u8 = 100;

/// Returns the ID of one of the records of the VM `number`.
fn id(kind: u8, number: u8) -> Uuid {
    corral_model::hashed_id(&format!("{kind} {number}"))
}

/// Returns a cloud in which each VM has a data volume, snapshots, a backup, a job with its derived event, and two logged
/// events, of which one has expired.
fn large_cloud() -> Cloud {
    let (mut cloud, zone, now_ms) = (Cloud::default(), ID.into(), now_ms());
    initial_records().for_each(|(path, record)| cloud.put(&path, record).unwrap());
    let models = cloud.records.clone();
    for number in 0..VMS {
        let (vm, volume, name, at_ms) =
            (id(0, number), id(1, number), format!("n{number}"), now_ms - i64::from(number));
        let mut put = |path: String, model: &str, fields: Value| {
            let mut record =
                models.get(model).cloned().unwrap_or_else(|| json!({ "account": ID, "created_ms": at_ms }));
            record["name"] = name.as_str().into();
            record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            cloud.put(&path, record).unwrap();
        };
        let order = json!({ "after": [id(0, number + 1)] });
        put(
            path::vm(zone, vm.into()),
            &path::vm(zone, ID.into()),
            json!({ "start_order": order, "notes": { "tags": { "a": "b" } } }),
        );
        put(VolumeSpec::path(zone, volume.into()), &VolumeSpec::path(zone, VOLUME.into()), json!({}));
        let attachment = json!({ "attachment": { "vm": vm, "device": 1, "since_ms": 0 } });
        put(
            VolumeSpec::status_path(zone, volume.into()),
            &VolumeSpec::status_path(zone, VOLUME.into()),
            attachment,
        );
        put(
            Snapshot::path(zone, id(2, number).into()),
            &Snapshot::path(zone, ID.into()),
            json!({ "volume": volume }),
        );
        put(VmSnapshot::path(zone, id(3, number).into()), "", json!({ "vm": vm }));
        let parts = json!({ "state": "ready", "parts": { volume.to_string(): id(2, number) } });
        put(VmSnapshot::status_path(zone, id(3, number).into()), "", parts);
        put(
            Backup::path(zone, id(4, number).into()),
            &Backup::path(zone, ID.into()),
            json!({ "vm": vm, "vm_name": format!("old{number}") }),
        );
        put(
            Job::path(zone, id(5, number).into()),
            "",
            json!({ "vm": vm, "command": "recover", "outcome": { "at_ms": at_ms } }),
        );
        for (kind, at_ms) in [(6, at_ms), (7, 1000)] {
            let event = LogEntry::new(id(kind, number), at_ms, "VM.STOP", ID.into(), String::new()).about(
                "VirtualMachine",
                vm,
                None,
            );
            put(LogEntry::path(zone, event.key()), "", json!(event));
        }
    }
    cloud
}

/// Runs a list, and returns its count, the IDs of its rows, and how many records it has examined.
fn list(cloud: &Cloud, line: &str) -> (u64, Vec<Value>, usize) {
    let (name, words) = line.split_once(' ').unwrap();
    let command = all_commands().find(|command| command.name == name).unwrap();
    let Action::Read(read) = command.action else { panic!("{name} is not a list") };
    EXAMINED.set(0);
    let answer = cloud.as_admin(command, &pairs(words), read).unwrap();
    let rows = answer.fields().values().filter_map(Value::as_array).flatten();
    (answer.field("count").as_u64().unwrap_or(0), rows.map(|row| row["id"].clone()).collect(), EXAMINED.get())
}

#[test]
fn list_by_name_id_or_relation_examines_only_its_matches() {
    let (cloud, vm, volume) = (large_cloud(), id(0, 7), id(1, 7));
    for (line, expected) in [
        ("listVirtualMachines name=N7".to_owned(), 1),
        ("listVirtualMachines name=typo".into(), 0),
        (format!("listVirtualMachines corralstartafter={vm}"), 1),
        ("listVolumes name=n7".into(), 1),
        ("listVolumes name=root-n7".into(), 1),
        (format!("listVolumes id={volume}"), 1),
        (format!("listVolumes virtualmachineid={vm}"), 2),
        ("listSnapshots name=n7".into(), 1),
        (format!("listSnapshots volumeid={volume}"), 1),
        (format!("listVMSnapshot virtualmachineid={vm}"), 1),
        (format!("listVMSnapshot corralvolumeid={volume}"), 1),
        (format!("listBackups virtualmachineid={vm}"), 1),
        ("listBackups corralvmname=n7".into(), 1),
        ("listBackups corralvmname=old7".into(), 1),
        (format!("listTags resourceid={vm}"), 1),
        (format!("listAsyncJobs resourceid={vm}"), 1),
        (format!("listEvents resourceid={vm}"), 2),
    ] {
        let (count, _, examined) = list(&cloud, &line);
        assert!(count == expected && examined <= 3, "{line}: {count} rows of {examined}");
    }
}

#[test]
fn page_of_events_examines_only_its_own_rows() {
    let cloud = large_cloud();
    // A filter that every event passes makes the list examine all of them.
    let (count, all, _) = list(&cloud, "listEvents level=INFO");
    assert_eq!(count, 2 * u64::from(VMS));
    for (page, rows) in (1..).zip(all.chunks(7).chain([&[][..]])) {
        assert_eq!(
            list(&cloud, &format!("listEvents page={page} pagesize=7")),
            (count, rows.to_vec(), rows.len())
        );
    }
}
