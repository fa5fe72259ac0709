//! The entry point of the fuzz target: commands with arbitrary parameters, on a small cloud in memory.

use std::sync::LazyLock;

use corral_model::{
    Backup, BackupAssignment, BackupOffering, BackupRepository, DiskOffering, NetworkSpec, PublicAddress,
    Resource as _, Role, Snapshot, Transaction, VolumeSpec, World, Write, path,
};
use corral_planner::quota::written_by;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::auth::caller::Caller;
use crate::change::audit;
use crate::command::summary;
use crate::command::{self, Action, Command, Kind};
use crate::context::request::Request;
use crate::dispatch::{RESPONSE_FIELDS, available};
use crate::output::answer::Answer;
use crate::output::response::{ResponseFormat, respond};
use crate::parameters::Parameters;

/// The id shared by all resources in the fuzz target's initial cluster state.
pub(crate) const ID: Uuid = Uuid::from_bytes([1; 16]);

/// The id of the data volume, which must differ from the VM's.
pub(crate) const VOLUME: Uuid = Uuid::from_bytes([2; 16]);

/// Returns the paths and the records of a small cloud.
pub(crate) fn initial_records() -> impl Iterator<Item = (String, Value)> {
    let root = corral_model::DomainId::ROOT;
    let size = json!({ "cpus": 1, "mhz": 500, "memory_mib": 512, "disk_mib": 0 });
    let ready = json!({ "ready": { "disk_mib": 1024, "file_bytes": 1 } });
    let nic = json!({ "id": ID, "network": ID, "lease": "10.1.1.2" });
    let disk = json!({ "id": VOLUME, "location": { "pool": ID } });
    let balancer = json!({
        "name": "a", "description": "", "address": ID, "protocol": "tcp", "public_port": 80, "private_port": 80,
        "algorithm": "source", "sources": [], "members": [],
    });
    let named = json!({ "id": ID, "name": "a" });
    let file = json!({ "snapshot": "a", "name": "disk-0.qcow2", "bytes": 1, "sha256": "a" });
    let manifest = json!({
        "format": 1, "id": ID, "name": "a", "zone": ID, "cut_ms": 0, "consistency": "stopped",
        "vm": {
            "id": ID, "name": "saved", "display_name": "a", "account": named, "template": named, "offering": named,
            "size": size, "restart": true, "uefi": false, "nics": [{ "network": named, "address": "10.1.1.9" }],
        },
        "volumes": [{ "id": ID, "name": "a", "device": 0, "disk": ID, "size_mib": 1024, "file": file }],
    });
    let records = [
        (path::CLOUD.into(), json!({ "layout": corral_model::Cloud::LAYOUT, "zone": ID.to_string() })),
        (path::zone(ID.into()), json!({ "network": "10.77.0.0", "networking": { "overlay": true } })),
        (
            NetworkSpec::path(ID.into(), ID.into()),
            json!({ "display_text": "a", "range": "10.1.1.0/24", "router": "10.1.1.1", "domain": "a", "mtu": 1370, "egress_allowed": false }),
        ),
        (PublicAddress::path(ID.into(), ID.into()), json!({ "network": ID, "source_nat": false })),
        (
            PublicAddress::status_path(ID.into(), ID.into()),
            json!({ "address": "10.77.0.254", "subnet": "10.77.0.0/24", "router": "10.77.0.1" }),
        ),
        (
            NetworkSpec::rule_path(ID.into(), ID.into(), ID.into()),
            json!({ "action": { "balance": balancer } }),
        ),
        (
            NetworkSpec::group_path(ID.into(), ID.into()),
            json!({ "description": "", "ingress": {}, "egress": {} }),
        ),
        (
            path::vm(ID.into(), ID.into()),
            json!({ "display_name": "a", "template": ID, "offering": ID, "size": size, "restart": true, "nics": [nic] }),
        ),
        (
            path::allocation(ID.into(), ID.into()),
            json!({ "wanted": "stopped", "epoch": 0, "lease": "10.1.1.2", "nics": [nic] }),
        ),
        (VolumeSpec::path(ID.into(), VOLUME.into()), json!({ "size_mib": 1024, "origin": "blank" })),
        (
            VolumeSpec::status_path(ID.into(), VOLUME.into()),
            json!({ "size_mib": 1024, "epoch": 0, "disk": disk }),
        ),
        (Snapshot::path(ID.into(), ID.into()), json!({ "volume": VOLUME, "volume_name": "a" })),
        (
            Snapshot::status_path(ID.into(), ID.into()),
            json!({ "disk": disk, "size_mib": 1024, "state": "ready" }),
        ),
        (DiskOffering::path(ID.into(), ID.into()), json!({ "display_text": "a" })),
        (path::pool(ID.into(), ID.into()), json!({ "address": "a:1", "disk_mib": 4096 })),
        (BackupRepository::path(ID.into(), ID.into()), json!({ "address": "/a", "credentials": "" })),
        (BackupRepository::status_path(ID.into(), ID.into()), json!({ "restic_id": "a", "synced_ms": 0 })),
        (
            BackupOffering::path(ID.into(), ID.into()),
            json!({ "description": "a", "repository": ID, "allows_users": true }),
        ),
        (BackupAssignment::path(ID.into(), ID.into()), json!({ "offering": ID })),
        (Backup::path(ID.into(), ID.into()), json!({ "vm": ID, "vm_name": "a", "repository": ID })),
        (Backup::status_path(ID.into(), ID.into()), json!({ "state": "ready", "manifest": manifest })),
        (path::domain(root), json!({})),
        (path::account(ID.into()), json!({ "domain": root, "role": Role::Admin, "standing": "enabled" })),
        (
            path::user(ID.into()),
            json!({ "first_name": "a", "last_name": "b", "email": "", "standing": "enabled" }),
        ),
        (path::offering(ID.into()), json!({ "size": size, "restart": true })),
        (
            path::template(ID.into()),
            json!({ "display_text": "a", "url": "", "format": "raw", "state": ready }),
        ),
    ];
    records.into_iter().map(|(path, mut record)| {
        (record["name"], record["account"], record["created_ms"]) =
            ("a".into(), ID.to_string().into(), 0.into());
        (path, record)
    })
}

static CLOUD: LazyLock<World> = LazyLock::new(|| {
    let mut world = World::default();
    for (path, record) in initial_records() {
        world
            .apply_znode(&path, Some((record.to_string().as_bytes(), 0)))
            .expect("the initial record should be valid");
    }
    for name in ["deployVirtualMachine", "createAffinityGroup"] {
        let command = available(caller(Role::Admin)).find(|command| command.name == name);
        run(&mut world, Role::Admin, command.expect("the command should exist"), &mut std::iter::empty());
    }
    assert!(world.vms.len() > 1, "the cloud has no VM to run commands on");
    world
});

/// Runs up to four commands, one for each line. Must not panic.
///
/// A line's first byte selects the role and its second one the command, from the second 256 if the first byte is above
/// 127. The rest is split at zero bytes into the values of the command's parameters, and then further parameters in URL
/// encoding. `@` and a byte stand for the id of a record.
pub fn fuzz_commands(bytes: &[u8]) {
    let mut world = CLOUD.clone();
    for line in bytes.split(|byte| *byte == b'\n').take(4) {
        let [role, number, values @ ..] = line else { continue };
        let number = usize::from(*number) + if *role > 127 { 256 } else { 0 };
        let role = [Role::Admin, Role::DomainAdmin, Role::User][usize::from(*role) % 3];
        if let Some(command) = available(caller(role)).nth(number) {
            run(&mut world, role, command, &mut values.split(|byte| *byte == 0));
        }
    }
}

pub(crate) fn caller(role: Role) -> Caller {
    Caller {
        user: ID.into(),
        account: ID.into(),
        domain: corral_model::DomainId::ROOT,
        role,
        is_read_only: false,
    }
}

fn run(world: &mut World, role: Role, command: &'static Command, values: &mut dyn Iterator<Item = &[u8]>) {
    let mut ids = vec![ID.to_string(), corral_model::DomainId::ROOT.to_string()];
    ids.extend(world.vms.keys().map(ToString::to_string).chain(world.jobs.keys().map(ToString::to_string)));
    ids.extend(world.nets.values().flat_map(|network| network.rules.keys()).map(ToString::to_string));
    ids.extend(world.volumes().map(|volume| volume.api_id.to_string()));
    let mut pairs = Vec::new();
    for parameter in command.all_parameters() {
        let value = match values.next().unwrap_or_default() {
            [b'@', number] => ids[usize::from(*number) % ids.len()].clone(),
            [] if parameter.is_required && parameter.kind == Kind::Flag => "true".into(),
            [] if parameter.is_required => ID.to_string(),
            [] => continue,
            value => String::from_utf8_lossy(value).into_owned(),
        };
        pairs.push((parameter.name.to_owned(), value));
    }
    pairs.extend(values.flat_map(|form| form_urlencoded::parse(form).into_owned()));
    // Drop password parameters, because password hashing is deliberately slow and would stall the fuzzer.
    pairs.retain(|(name, _)| !name.to_lowercase().contains("password"));
    let Ok(Some(parameters)) = command::parse(command, &Parameters::new(&pairs), world, caller(role)) else {
        return;
    };
    let sealer = &corral_store::Sealer::new("key");
    let request = Request {
        host: None,
        is_stale: false,
        sealer,
        world,
        caller: caller(role),
        parameters: &parameters,
        label: command.label(),
    };
    let mut transaction = Transaction::default();
    let answer = match command.action {
        Action::Read(read) => read(&request),
        Action::Change(plan) => plan(&request).map(|change| {
            let (acting, written) =
                (summary::acting(command, caller(role), &parameters), written_by(&change.transaction));
            let events =
                audit::events(&acting, (request.world, &written), (&change.transaction, &change.answer), 0);
            let is_changed =
                change.transaction.writes.iter().any(|write| !matches!(write, Write::Check { .. }));
            assert!(
                !is_changed || !events.is_empty() || command.name == "updateVirtualMachine",
                "{} has no event",
                command.name
            );
            transaction = audit::with_events(request.world, change.transaction, events);
            change.answer
        }),
        Action::Wait(_) | Action::EmptyList => Ok(Answer::default()),
    };
    if let Ok(answer) = &answer {
        check_declared(command, answer);
    }
    respond(ResponseFormat::Xml, command.name, answer);
    for write in &transaction.writes {
        let node = match write {
            Write::Create { data, .. } | Write::Set { data, .. } => Some((&data[..], 0)),
            Write::Delete { .. } => None,
            Write::Check { .. } => continue,
        };
        world
            .apply_znode(write.path(), node)
            .expect("a command should write only records that can be decoded");
    }
}

/// Panics if a returned object has a field that the command's response type lacks.
fn check_declared(command: &Command, answer: &Answer) {
    let declared = RESPONSE_FIELDS.of(command);
    // With `lbvmips=true`, `listLoadBalancerRuleInstances` wraps its rows, as in CloudStack.
    for (_, value) in answer.fields().iter().filter(|(key, _)| *key != "lbrulevmidip") {
        let rows = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for name in rows.iter().filter_map(Value::as_object).flat_map(Map::keys) {
            assert!(
                declared.iter().any(|it| it.name == *name),
                "{} returns the undeclared field {name}",
                command.name
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    /// The target asserts that a change has an event, and that a response has only declared fields.
    #[test]
    fn every_command_runs_with_only_its_required_parameters() {
        for page in [0, 129] {
            (0..=u8::MAX).for_each(|command| super::fuzz_commands(&[page, command]));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_command_parameters_never_cause_a_panic(
            page in prop::sample::select(vec![0, 129]),
            command in 0..=u8::MAX,
            values in prop::collection::vec("|@.|-?[0-9]{1,20}|true|tcp|daily|UTC|[0-9]:[0-9]|10\\.1\\.1\\.[0-9]{1,3}(/32)?|tags\\[[0-9]\\]\\.key=.|.{0,8}", 0..12),
        ) {
            super::fuzz_commands(&[&[page, command], values.join("\0").as_bytes()].concat());
        }
    }
}
