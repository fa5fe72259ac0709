//! Live migration.

use corral_model::{
    HostId, JobId, Role, Transaction, VmCommand, VmState, VolumeCommand, VolumeId, VolumeLocation, path,
};
use corral_planner::StorageUsage;
use corral_planner::controller::{
    check_migration_with_volumes, destination_of_stopped, destinations, destinations_with_volumes,
};
use corral_responses as responses;
use uuid::Uuid;

use super::deploy::chosen_host;
use super::lifecycle::job;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, PAGE, Unsupported, flag, id, map};
use crate::context::request::Request;
use crate::context::volumes::{VolumeView, has_unfinished_job};
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::resources::volume;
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
        "Migrates a running or stopped VM together with its local volumes, and optionally moves a running VM's volumes to other pools",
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
    let ((vm, known), (zone, _)) = (request.vm("virtualmachineid")?, request.zone()?);
    let host = destination(request)?;
    // An earlier job may still start the VM.
    let is_idle = !has_unfinished_job(request.world, VolumeId::root_of(vm), &[Some(vm)]);
    if is_idle && VmState::of(request.world, vm) == VmState::Stopped {
        return move_stopped(request, host);
    }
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
    if is_idle {
        check_migration_with_volumes(request.world, vm, host, &job.placements)
            .map_err(|failure| ApiError::from(&failure))?;
    }
    let id: JobId = Uuid::new_v4().into();
    let transaction =
        Transaction::default().check(path::vm(zone, vm), known).create(job.znode(zone, id), &job);
    Ok(Change { transaction, answer: Answer::job(id) })
}

/// Queues a job of the stopped VM's first local volume, which moves all its local volumes to another host.
fn move_stopped(request: &Request<'_>, host: Option<HostId>) -> Result<Change, ApiError> {
    let (world, (vm, known), (zone, _)) = (request.world, request.vm("virtualmachineid")?, request.zone()?);
    if !request.parameters.rows("migrateto")?.is_empty() {
        return Err(ApiError::parameter(
            "migrateto needs a running VM; move the volumes of a stopped VM to pools with migrateVolume",
        ));
    }
    let allocation = world.vms.status(vm);
    let mut local = allocation.map_or_default(|it| it.all_disks(vm, known));
    local.retain(|attached| attached.disk.location.pool().is_none());
    let Some(view) = local.first().and_then(|first| VolumeView::find(world, first.volume)) else {
        return Err(ApiError::parameter(format_args!(
            "{} is stopped and has no local volumes, so it can start on any host",
            known.name
        )));
    };
    let host =
        host.map_or_else(|| destination_of_stopped(world, vm), Ok).map_err(|it| ApiError::from(&it))?;
    let to = VolumeLocation::Host(host);
    if view.volume.location() == Some(to) {
        return Err(ApiError::parameter("the VM's local volumes are already on that host"));
    }
    let command = VolumeCommand::Move { to, offering: None };
    volume::check(world, &view, &command)?;
    let mut job = request.new_job(view.volume.id, &command, now_ms());
    job.placements.extend(local.iter().map(|attached| (attached.volume, to)));
    let description = format!("migrating {}", known.name);
    let operation =
        UserOperation { resource: ("VirtualMachine", vm.into()), owner: known.account, description };
    let unchanged = Transaction::default().check(path::vm(zone, vm), known);
    operation.queue_job(request, Uuid::new_v4().into(), &job, unchanged, Answer::success())
}

fn hosts(request: &Request<'_>) -> Result<Answer, ApiError> {
    List::for_root_admins(request, other_hosts(request)?)
        .id_field()
        .name_and_keyword(&["type"])
        .answer("host", Clone::clone)
}

/// Lists the candidate hosts for migrating the VM given by `virtualmachineid`. Includes every host except the
/// VM's current one, each marked as suitable or not.
pub(crate) fn other_hosts(request: &Request<'_>) -> Result<Vec<responses::HostForMigration>, ApiError> {
    let (world, (vm, _)) = (request.world, request.vm("virtualmachineid")?);
    let state = VmState::of(world, vm);
    let place = world.vms.status(vm).filter(|_| state == VmState::Running);
    let place = place.ok_or_else(|| {
        ApiError::parameter(format_args!("the VM's state is {state}; only a running VM can migrate"))
    })?;
    let moves_disks = place.is_tied_to_host();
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
    Ok(rows.collect())
}
