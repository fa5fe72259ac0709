//! Live migration.

use corral_model::{HostId, JobId, Role, Transaction, VmCommand, VmState, VolumeId, path};
use corral_planner::StorageUsage;
use corral_planner::controller::{check_migration_with_volumes, destinations, destinations_with_volumes};
use corral_responses as responses;
use uuid::Uuid;

use super::deploy::chosen_host;
use super::lifecycle::job;
use crate::change::Change;
use crate::command::{Command, PAGE, Unsupported, flag, id, map};
use crate::context::request::Request;
use crate::context::volumes::{has_unfinished_job, has_volumes};
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{Row, described_rows, filtered};
use crate::time::now_ms;

pub(crate) const COMMANDS: &[Command] = &[
    Command::change("migrateVirtualMachine", "Live-migrates a VM to another host", migrate)
        .takes(&[id("virtualmachineid").required(), id("hostid"), flag("autoselect")])
        .asynchronous()
        .only_for(Role::Admin)
        .restricts(&[Unsupported(&["storageid"])])
        .event("VM.MIGRATE", "VirtualMachine")
        .returns::<responses::VirtualMachine>(),
    Command::change(
        "migrateVirtualMachineWithVolume",
        "Live-migrates a VM together with its local volumes, and optionally moves volumes to other pools",
        migrate_with_volumes,
    )
    .takes(&[id("virtualmachineid").required(), id("hostid"), flag("autoselect"), map("migrateto")])
    .asynchronous()
    .only_for(Role::Admin)
    .event("VM.MIGRATE", "VirtualMachine")
    .returns::<responses::VirtualMachine>(),
    Command::read(
        "findHostsForMigration",
        "Lists the hosts other than a VM's current one, and whether the VM can migrate to each",
        hosts,
    )
    .takes(&[id("virtualmachineid").required()])
    .shares(&[PAGE])
    .only_for(Role::Admin)
    .returns::<responses::HostForMigration>(),
];

fn destination(request: &Request<'_>) -> Result<Option<HostId>, ApiError> {
    let host = chosen_host(request)?;
    if host.is_none() && !request.parameters.flag("autoselect", true) {
        return Err(ApiError::parameter(
            "the migration has no destination host; pass a hostid, or omit autoselect=false to let Corral choose one",
        ));
    }
    Ok(host)
}

fn migrate(request: &Request<'_>) -> Result<Change, ApiError> {
    job(request, VmCommand::Migrate { host: destination(request)? })
}

fn migrate_with_volumes(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_volumes("migrations with volumes")?;
    let ((vm, known), (zone, _)) = (request.vm("virtualmachineid")?, request.zone()?);
    let host = destination(request)?;
    let mut job = request.new_job(vm, &VmCommand::MigrateWithVolumes { host }, now_ms());
    for row in request.parameters.rows("migrateto")? {
        let id = |field: &str| {
            let text = row
                .get(field)
                .ok_or_else(|| ApiError::parameter("each row of migrateto needs volume and pool"))?;
            text.parse().map_err(|_| ApiError::no_such("migrateto", text))
        };
        let view = request.volume_by_id("migrateto", id("volume")?)?;
        let location = request.location("migrateto", id("pool")?)?;
        if view.vm() != Some(vm) || job.placements.insert(view.volume.id, location).is_some() {
            return Err(ApiError::parameter(format_args!(
                "the volume {} is not attached to {}, or appears twice in migrateto",
                view.name(),
                known.name
            )));
        }
    }
    if !has_unfinished_job(request.world, VolumeId::root_of(vm), &[Some(vm)]) {
        check_migration_with_volumes(request.world, vm, host, &job.placements)
            .map_err(|failure| ApiError::from(&failure))?;
    }
    let id: JobId = Uuid::new_v4().into();
    let transaction =
        Transaction::default().check(path::vm(zone, vm), known).create(job.znode(zone, id), &job);
    Ok(Change { transaction, answer: Answer::job(id) })
}

fn hosts(request: &Request<'_>) -> Result<Answer, ApiError> {
    filtered("host", other_hosts(request)?, request.parameters)
}

/// Lists the candidate hosts for migrating the VM given by `virtualmachineid`. Includes every host except the
/// VM's current one, each marked as suitable or not.
pub(crate) fn other_hosts<'a>(request: &'a Request<'_>) -> Result<Vec<Row<'a>>, ApiError> {
    let (world, (vm, _)) = (request.world, request.vm("virtualmachineid")?);
    let state = VmState::of(world, vm);
    let place = world.vms.status(vm).filter(|_| state == VmState::Running);
    let place = place.ok_or_else(|| {
        ApiError::parameter(format_args!("the VM's state is {state}; only a running VM can migrate"))
    })?;
    let moves_disks = place.is_tied_to_host() && has_volumes(world);
    let usage = StorageUsage::of(world);
    let search = if moves_disks { destinations_with_volumes } else { destinations };
    let suitable = search(world, &usage, vm);
    let rows = world.hosts.keys().filter(|host| place.host != Some(**host)).filter_map(|host| {
        let is_suitable = suitable.contains(host);
        let host = responses::Host {
            suitableformigration: Some(is_suitable),
            hasenoughcapacity: Some(is_suitable),
            requires_storage_motion: Some(place.is_tied_to_host()),
            ..describe::host(world, &usage, *host)?
        };
        Some(responses::HostForMigration { host })
    });
    Ok(described_rows(rows))
}
