//! VM snapshots: snapshots of all of a VM's volumes at one moment, without the VM's memory.

use corral_model::{
    Notes, Resource as _, SnapshotState, Transaction, Versioned, VmId, VmSnapshot, VmSnapshotCommand,
    VmSnapshotId, VolumeCommand, VolumeId, World, ZoneId,
};
use serde::Serialize;
use uuid::Uuid;

use super::snapshot::default_name;
use super::tag::{TagAnswer, TagFilter};
use super::volume;
use crate::change::Change;
use crate::change::operation::Operation;
use crate::command::{Command, Fixed, OWNERS, PAGE, flag, id, list, map, text};
use crate::context::request::Request;
use crate::context::volumes::VolumeView;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::fields::Owner;
use crate::output::rows::{CommonFilter, Page, field_filter};
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listVMSnapshot", "Lists VM snapshots", snapshots)
        .takes(&[
            id("vmsnapshotid"),
            list("vmsnapshotids").about("The IDs of VM snapshots (see listVMSnapshot)"),
            text("name"),
            text("state"),
            id("virtualmachineid"),
            map("tags"),
        ])
        .shares(&[OWNERS, PAGE]),
    Command::change("createVMSnapshot", "Takes a snapshot of all of a VM's volumes at one moment", create)
        .takes(&[
            id("virtualmachineid").required(),
            text("name"),
            text("description"),
            flag("snapshotmemory").about("Must be false, because snapshots do not include memory"),
        ])
        .asynchronous()
        .restricts(&[Fixed(&["quiescevm"], "false")])
        .event("VMSNAPSHOT.CREATE", "VmSnapshot"),
    Command::change(
        "revertToVMSnapshot",
        "Replaces the contents of a stopped VM's volumes with a VM snapshot",
        revert,
    )
    .takes(&[id("vmsnapshotid").required()])
    .asynchronous()
    .event("VMSNAPSHOT.REVERTTO", "VmSnapshot"),
    Command::change("deleteVMSnapshot", "Deletes a VM snapshot", delete)
        .takes(&[id("vmsnapshotid").required()])
        .asynchronous()
        .event("VMSNAPSHOT.DELETE", "VmSnapshot"),
];

/// The maximum number of IDs in `vmsnapshotids`.
const IDS_MAX: usize = 500;

fn snapshots(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let owners = request.owners_by(&["vmsnapshotid", "vmsnapshotids", "virtualmachineid"])?;
    let (mut ids, tags) =
        (parameters.ids::<VmSnapshotId>("vmsnapshotids", IDS_MAX)?, TagFilter::new(parameters)?);
    ids.extend(parameters.id::<VmSnapshotId>("vmsnapshotid")?);
    let common = CommonFilter::new(parameters)?.with_state(parameters.text("state")?);
    let has_vm = field_filter(parameters, "virtualmachineid")?;
    let mut found: Vec<_> = world.vm_snapshots.specs().collect();
    found.retain(|(id, snapshot)| {
        (ids.is_empty() || ids.contains(id))
            && owners.include(snapshot.account)
            && common.matches((*id).into(), || (&snapshot.name, state(world, *id).0))
            && has_vm(Some(snapshot.vm))
            && tags.matches(&snapshot.notes)
    });
    found.sort_unstable_by_key(|(id, snapshot)| (snapshot.created_ms, *id));
    let describe = |(id, snapshot): (_, &Versioned<VmSnapshot>)| VmSnapshotAnswer::new(world, id, snapshot);
    // CloudStack writes this key with a capital S in lists only.
    Ok(Page::from_parameters(parameters)?.render("vmSnapshot", found, describe))
}

/// Returns a VM snapshot's state, and the reason if it has failed.
fn state(world: &World, id: VmSnapshotId) -> (&'static str, Option<&str>) {
    match world.vm_snapshots.status(id).map(|status| &status.state) {
        None | Some(SnapshotState::Creating) => ("Creating", None),
        Some(SnapshotState::Ready) => ("Ready", None),
        Some(SnapshotState::Failed(reason)) => ("Error", Some(reason)),
    }
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    request.require_volumes("snapshots")?;
    if parameters.flag("snapshotmemory", false) {
        return Err(ApiError::parameter(
            "Corral does not support snapshotmemory=true, because it takes snapshots of disks only; omit it",
        ));
    }
    let ((vm, known), (zone, _), created_ms) = (request.vm("virtualmachineid")?, request.zone()?, now_ms());
    let name = parameters.text("name")?;
    if let Some(name) =
        name.filter(|name| world.vm_snapshots.specs().any(|(_, it)| it.vm == vm && it.name == *name))
    {
        return Err(ApiError::parameter(format_args!(
            "the VM {} already has a snapshot named {name}",
            known.name
        )));
    }
    let snapshot = VmSnapshot {
        name: name.map_or_else(|| default_name(&known.name, created_ms), Into::into),
        description: parameters.text("description")?.unwrap_or_default().into(),
        account: known.account,
        vm,
        created_ms,
        notes: Notes::default(),
    };
    let id: VmSnapshotId = Uuid::new_v4().into();
    let transaction = Transaction::default().create(VmSnapshot::path(zone, id), &snapshot);
    let operation = operation(id, &snapshot, "createVMSnapshot", "VMSNAPSHOT.CREATE", "taking");
    let result = answer(world, id, &snapshot);
    Ok(queue(request, vm, operation, &VolumeCommand::SnapshotVm(id), transaction, result)?.with_id(id))
}

fn named<'a>(
    request: &Request<'a>,
) -> Result<(VmSnapshotId, &'a Versioned<VmSnapshot>, Transaction), ApiError> {
    let id = request.parameters.required_id("vmsnapshotid")?;
    let snapshot =
        request.world.vm_snapshots.spec(id).ok_or_else(|| ApiError::no_such("vmsnapshotid", id))?;
    request.check_access(snapshot.account)?;
    Ok((id, snapshot, Transaction::default().check_exists(VmSnapshot::path(request.zone()?.0, id))))
}

fn revert(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, snapshot, exists) = named(request)?;
    let operation = operation(id, snapshot, "revertToVMSnapshot", "VMSNAPSHOT.REVERTTO", "reverting to");
    queue(request, snapshot.vm, operation, &VolumeCommand::RevertVm(id), exists, Answer::success())
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, snapshot, exists) = named(request)?;
    let operation = operation(id, snapshot, "deleteVMSnapshot", "VMSNAPSHOT.DELETE", "deleting");
    operation.queue(request, id, &VmSnapshotCommand::Delete, exists, Answer::success())
}

/// Checks `command` and queues it as a job of the VM's root volume.
fn queue(
    request: &Request<'_>,
    vm: VmId,
    operation: Operation,
    command: &VolumeCommand,
    transaction: Transaction,
    result: Answer,
) -> Result<Change, ApiError> {
    let root = VolumeView::find(request.world, VolumeId::root_of(vm));
    let root = root.ok_or_else(|| ApiError::no_such("virtualmachineid", vm))?;
    volume::check(request.world, &root, command)?;
    operation.queue(
        request,
        root.volume.id,
        command,
        root.check_unchanged(request.zone()?.0, transaction),
        result,
    )
}

fn operation(
    id: VmSnapshotId,
    snapshot: &VmSnapshot,
    command: &'static str,
    event: &'static str,
    doing: &str,
) -> Operation {
    let description = format!("{doing} the VM snapshot {}", snapshot.name);
    Operation { command, event, resource: ("VmSnapshot", id.into()), owner: snapshot.account, description }
}

pub(super) fn answer(world: &World, id: VmSnapshotId, snapshot: &VmSnapshot) -> Answer {
    Answer::named("vmsnapshot", &VmSnapshotAnswer::new(world, id, snapshot))
}

#[derive(Serialize)]
struct VmSnapshotAnswer {
    id: VmSnapshotId,
    name: String,
    displayname: String,
    description: String,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    corralreason: Option<String>,
    #[serde(rename = "type")]
    kind: &'static str,
    /// Always false, because VM snapshots are independent of each other and of the VM's current disks.
    current: bool,
    virtualmachineid: VmId,
    #[serde(skip_serializing_if = "Option::is_none")]
    virtualmachinename: Option<String>,
    hypervisor: &'static str,
    created: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    zoneid: Option<ZoneId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zonename: Option<String>,
    tags: Vec<TagAnswer>,
    #[serde(flatten)]
    owner: Option<Owner>,
}

impl VmSnapshotAnswer {
    fn new(world: &World, id: VmSnapshotId, snapshot: &VmSnapshot) -> Self {
        let (state, failure) = state(world, id);
        let zone = world.zone();
        Self {
            id,
            name: snapshot.name.clone(),
            displayname: snapshot.name.clone(),
            description: snapshot.description.clone(),
            state,
            corralreason: failure.map(Into::into),
            kind: "Disk",
            current: false,
            virtualmachineid: snapshot.vm,
            virtualmachinename: world.vms.spec(snapshot.vm).map(|vm| vm.name.clone()),
            hypervisor: "KVM",
            created: time(snapshot.created_ms),
            zoneid: zone.map(|(id, _)| id),
            zonename: zone.map(|(_, zone)| zone.name.clone()),
            tags: TagAnswer::all(world, snapshot.account, "VMSnapshot", &id.to_string(), &snapshot.notes),
            owner: Owner::new(world, snapshot.account),
        }
    }
}
