//! Live migration.

use corral_model::{Role, VmCommand, VmState};
use corral_planner::controller::destinations;
use serde::Serialize;

use super::deploy::chosen_host;
use super::lifecycle::job;
use crate::answer::Answer;
use crate::change::Change;
use crate::command::{Command, PAGE, flag, id};
use crate::error::ApiError;
use crate::request::Request;
use crate::resources::host::HostAnswer;
use crate::rows::{Row, filtered, to_rows};

pub(crate) const COMMANDS: &[Command] = &[
    Command::change("migrateVirtualMachine", "Live-migrates a VM to another host", migrate)
        .takes(&[id("virtualmachineid").required(), id("hostid"), flag("autoselect")])
        .asynchronous()
        .only_for(Role::Admin),
    Command::read(
        "findHostsForMigration",
        "Lists the hosts other than a VM's current one, and whether the VM can migrate to each",
        hosts,
    )
    .takes(&[id("virtualmachineid").required()])
    .shares(&[PAGE])
    .only_for(Role::Admin),
];

fn migrate(request: &Request<'_>) -> Result<Change, ApiError> {
    let host = chosen_host(request)?;
    if host.is_none() && !request.parameters.flag("autoselect", true) {
        return Err(ApiError::parameter(
            "the migration has no destination host; pass a hostid, or omit autoselect=false to let Corral choose one",
        ));
    }
    job(request, VmCommand::Migrate { host })
}

fn hosts(request: &Request<'_>) -> Result<Answer, ApiError> {
    filtered("host", other_hosts(request)?, request.parameters)
}

/// Lists the candidate hosts for migrating the VM given by `virtualmachineid`. Includes every host except the
/// VM's current one, each marked as suitable or not.
pub(crate) fn other_hosts(request: &Request<'_>) -> Result<Vec<Row>, ApiError> {
    let (world, (vm, _)) = (request.world, request.vm("virtualmachineid")?);
    let state = VmState::of(world, vm);
    let place = world.vms.status(vm).filter(|_| state == VmState::Running);
    let place = place.ok_or_else(|| {
        ApiError::parameter(format_args!("the VM is {state}; only a running VM can migrate"))
    })?;
    let suitable = destinations(world, vm);
    let rows = world.hosts.keys().filter(|host| place.host != Some(**host)).filter_map(|host| {
        let is_suitable = suitable.contains(host);
        Some(DestinationAnswer {
            host: HostAnswer::new(world, *host)?,
            suitableformigration: is_suitable,
            hasenoughcapacity: is_suitable,
            requires_storage_motion: place.pool.is_none(),
        })
    });
    Ok(to_rows(rows))
}

/// The API representation of a candidate host for a live migration, including whether the VM can migrate to
/// it.
#[derive(Serialize)]
struct DestinationAnswer {
    #[serde(flatten)]
    host: HostAnswer,
    suitableformigration: bool,
    hasenoughcapacity: bool,
    #[serde(rename = "requiresStorageMotion")]
    requires_storage_motion: bool,
}
