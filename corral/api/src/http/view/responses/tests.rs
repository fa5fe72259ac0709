use corral_model::{DomainId, Failure, FailureKind, GuestReport, HostReport, JobOutcome, Role, path};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;

const ID: Uuid = Uuid::from_bytes([1; 16]);

/// Returns a cloud with one VM that is starting on the host `h1`, and one more record.
fn world_with(more: (String, Value)) -> World {
    let host = corral_model::Host { name: "h1".into(), ..corral_model::Host::default() };
    let vm = json!({
        "name": "web", "display_name": "web", "account": ID, "template": ID, "offering": ID, "restart": true,
        "size": { "cpus": 1, "mhz": 1, "memory_mib": 1, "disk_mib": 1 }, "created_ms": 0,
    });
    let allocation = json!({ "wanted": TargetState::Running, "host": ID, "epoch": 1, "lease": "10.0.0.2" });
    let mut world = World::default();
    for (path, record) in [
        (path::CLOUD.into(), json!({ "layout": 3, "zone": ID })),
        (path::host(ID.into(), ID.into()), json!(host)),
        (path::alive(ID.into(), ID.into()), json!(1)),
        (path::vm(ID.into(), ID.into()), vm),
        (path::allocation(ID.into(), ID.into()), allocation),
        more,
    ] {
        world.apply_znode(&path, Some((record.to_string().as_bytes(), 0))).unwrap();
    }
    world
}

fn details_for(world: &World, role: Role) -> MachineDetails {
    let caller =
        Caller { user: ID.into(), account: ID.into(), domain: DomainId::ROOT, role, is_read_only: false };
    details(world, caller, ID.into(), &Journal::default()).unwrap()
}

#[test]
fn only_a_root_administrator_sees_why_a_migration_failed() {
    let mut job = JobRecord::new(ID.into(), &VmCommand::Migrate { host: None }, Uuid::nil().into(), None, 1);
    let failure = Failure::new(FailureKind::Host, "cannot connect to 192.0.2.9".into());
    job.outcome = Some(JobOutcome { at_ms: 2, failure: Some(failure), remains: None });
    let world = world_with((job.znode(ID.into(), ID.into()), json!(job)));
    for role in [Role::User, Role::DomainAdmin, Role::Admin] {
        let what = &details_for(&world, role).life[0].what;
        assert!(what.starts_with("Failed to migrate"), "{what}");
        assert_eq!(what.contains("192.0.2.9"), role == Role::Admin, "{what}");
    }
}

#[test]
fn only_a_root_administrator_sees_the_host_named_in_a_failed_start() {
    let state = GuestState::Failed("host h1 is out of memory".into());
    let guests = [(ID.into(), GuestReport { epoch: corral_model::Epoch(1), state })].into();
    let report = HostReport { guests, ..HostReport::default() };
    let world = world_with((path::report(ID.into(), ID.into()), json!(report)));
    for (role, name) in [(Role::User, "(hidden)"), (Role::Admin, "h1")] {
        let expected = format!("Restarting after a failure: host {name} is out of memory.");
        assert_eq!(details_for(&world, role).machine.why, Some(expected));
    }
}

#[test]
fn only_a_root_administrator_sees_the_host_that_prevents_a_failover() {
    let world = world_with((path::report(ID.into(), ID.into()), json!(HostReport::default())));
    for (role, reason) in [(Role::User, "its disk is on its host"), (Role::Admin, "its disk is on h1")] {
        assert_eq!(details_for(&world, role).machine.no_failover.as_deref(), Some(reason));
    }
}
