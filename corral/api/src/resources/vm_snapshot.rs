//! VM snapshots: snapshots of all of a VM's volumes at one moment, without the VM's memory.

use corral_model::{
    Lookup, Notes, Resource as _, SnapshotState, Transaction, Versioned, VmId, VmSnapshot, VmSnapshotCommand,
    VmSnapshotId, VolumeCommand, VolumeId, World,
};
use corral_planner::controller::copies::Part;
use corral_planner::controller::vm_snapshot_tree::VmSnapshotTree;
use corral_responses as responses;
use uuid::Uuid;

use super::replaced_disks::NO_UNDO;
use super::restart::{self, RESTART};
use super::snapshot::default_name;
use super::volume;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, OWNERS, PAGE, flag, id, list, map, text};
use crate::context::request::Request;
use crate::context::volumes::VolumeView;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::candidates::Candidates;
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listVMSnapshot", "Lists VM snapshots", snapshots)
        .takes(&[
            id("vmsnapshotid"),
            list("vmsnapshotids").about("The IDs of VM snapshots (see listVMSnapshot)"),
            text("name"),
            text("state"),
            id("virtualmachineid"),
            id("corralvolumeid").about("The ID of a volume that the snapshots include (see listVolumes)"),
            map("tags"),
        ])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::VmSnapshot>(),
    Command::change("createVMSnapshot", "Takes a snapshot of all of a VM's volumes at one moment", create)
        .takes(&[
            id("virtualmachineid").required(),
            text("name"),
            text("description"),
            flag("quiescevm"),
            flag("snapshotmemory").about("Must be false, because snapshots do not include memory"),
        ])
        .asynchronous()
        .event("VMSNAPSHOT.CREATE", "VmSnapshot")
        .returns::<responses::VmSnapshot>(),
    Command::change(
        "revertToVMSnapshot",
        "Replaces the contents of a stopped VM's volumes with a VM snapshot",
        revert,
    )
    .takes(&[id("vmsnapshotid").required(), RESTART, NO_UNDO])
    .asynchronous()
    .event("VMSNAPSHOT.REVERTTO", "VmSnapshot")
    .returns::<responses::VirtualMachine>(),
    Command::change("deleteVMSnapshot", "Deletes a VM snapshot", delete)
        .takes(&[id("vmsnapshotid").required()])
        .asynchronous()
        .event("VMSNAPSHOT.DELETE", "VmSnapshot")
        .returns::<responses::Success>(),
];

/// The maximum number of IDs in `vmsnapshotids`.
const IDS_MAX: usize = 500;

fn snapshots(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let owners = request.owners_by(&["vmsnapshotid", "vmsnapshotids", "virtualmachineid"])?;
    let ids = parameters.ids::<VmSnapshotId>("vmsnapshotids", IDS_MAX)?;
    let candidates = Candidates::of(
        parameters,
        &["id", "ids", "vmsnapshotid", "vmsnapshotids"],
        &["virtualmachineid", "corralvolumeid"],
    );
    List::owned(request, owners, candidates.rows(&world.vm_snapshots), |(_, snapshot)| snapshot.account)
        .ids(|&(id, _)| id)
        .among(ids.into_iter().chain(parameters.id("vmsnapshotid")?), |&(id, _)| id)
        .reference("virtualmachineid", |(_, snapshot)| Some(snapshot.vm))
        .relation("corralvolumeid", |&(id, _), volume: Uuid| {
            let parts = world.vm_snapshots.status(id).into_iter().flat_map(|it| it.parts.values());
            parts.filter_map(|&part| world.snapshots.spec(part)).any(|it| it.volume_api_id() == volume)
        })
        .name("name", |(_, snapshot)| snapshot.name.as_str().into())
        .text("state", |&(id, _)| state(world, id).0)
        .tags(|(_, snapshot)| Some(&snapshot.notes))
        .keyword(|&(id, snapshot), keyword| {
            keyword.is_in(&[&snapshot.name, &snapshot.description, state(world, id).0])
        })
        // Scripts keep the first rows and delete the rest, because CloudStack lists the newest first.
        .sorted_by(|&(id, snapshot)| std::cmp::Reverse((snapshot.created_ms, id)))
        // CloudStack writes this key with a capital S in lists only.
        .answer("vmSnapshot", |&(id, snapshot)| describe_snapshot(world, id, snapshot))
}

/// Returns a VM snapshot's state, and the reason if it has failed or has gaps.
fn state(world: &World, id: VmSnapshotId) -> (&'static str, Option<String>) {
    match world.vm_snapshots.status(id).map(|status| &status.state) {
        None | Some(SnapshotState::Creating) => ("Creating", None),
        Some(SnapshotState::Ready) => {
            let parts = Part::all(world, id);
            let problems: Vec<_> = parts.iter().filter_map(Part::problem).collect();
            let has_root = parts.iter().all(|part| !part.is_root || part.has_data());
            (if has_root { "Ready" } else { "Error" }, (!problems.is_empty()).then(|| problems.join("; ")))
        }
        Some(SnapshotState::Failed(reason)) => ("Error", Some(reason.clone())),
    }
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    take(request, Uuid::new_v4().into(), None)
}

/// Queues the VM snapshot `id` with the parameters of `createVMSnapshot`. A snapshot for a clone is temporary.
pub(super) fn take(
    request: &Request<'_>,
    id: VmSnapshotId,
    for_clone: Option<VmId>,
) -> Result<Change, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    if parameters.flag("snapshotmemory", false) {
        return Err(ApiError::parameter(
            "Corral does not support snapshotmemory=true, because it takes snapshots of disks only; omit it",
        ));
    }
    let ((vm, known), (zone, _), now_ms) = (request.vm("virtualmachineid")?, request.zone()?, now_ms());
    let name = parameters.text("name")?;
    if let Some(name) =
        name.filter(|name| world.vm_snapshots.find(Lookup::related(vm)).any(|(_, it)| it.name == *name))
    {
        return Err(ApiError::parameter(format_args!(
            "the VM {} already has a snapshot named {name}",
            known.name
        )));
    }
    let snapshot = VmSnapshot {
        name: name.map_or_else(|| default_name(&known.name, now_ms), Into::into),
        description: parameters.text("description")?.unwrap_or_default().into(),
        account: known.account,
        vm,
        for_clone,
        freeze: request.parameters.flag("quiescevm", false),
        hardware_profile: Some(known.hardware_profile),
        created_ms: VmSnapshotTree::new(world, vm).next_ms(vm, now_ms),
        notes: Notes::default(),
    };
    let transaction = Transaction::default().create(VmSnapshot::path(zone, id), &snapshot);
    let operation = operation(id, &snapshot, "taking");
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
    let operation = operation(id, snapshot, "reverting to");
    let (root, command) = (VolumeId::root_of(snapshot.vm), VolumeCommand::RevertVm(id));
    match restart::requested(request, root) {
        Some(restart) => restart.queue(request, operation, (root, &command), exists, Answer::success()),
        None => queue(request, snapshot.vm, operation, &command, exists, Answer::success()),
    }
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, snapshot, exists) = named(request)?;
    let operation = operation(id, snapshot, "deleting");
    operation.queue(request, id, &VmSnapshotCommand::Delete, exists, Answer::success())
}

/// Checks `command` and queues it as a job of the VM's root volume.
fn queue(
    request: &Request<'_>,
    vm: VmId,
    operation: UserOperation,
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

fn operation(id: VmSnapshotId, snapshot: &VmSnapshot, doing: &str) -> UserOperation {
    let description = format!("{doing} the VM snapshot {}", snapshot.name);
    UserOperation { resource: ("VmSnapshot", id.into()), owner: snapshot.account, description }
}

pub(super) fn answer(world: &World, id: VmSnapshotId, snapshot: &VmSnapshot) -> Answer {
    Answer::named("vmsnapshot", &describe_snapshot(world, id, snapshot))
}

fn describe_snapshot(world: &World, id: VmSnapshotId, snapshot: &VmSnapshot) -> responses::VmSnapshot {
    let tree = VmSnapshotTree::new(world, snapshot.vm);
    let (state, corralreason) = state(world, id);
    let describe_part = |part: Part<'_>| {
        Some(responses::VmSnapshotPart {
            volumeid: world.snapshots.spec(part.snapshot)?.volume_api_id().to_string(),
            volumename: part.name.into(),
            snapshotid: part.has_data().then(|| part.snapshot.to_string()),
            problem: part.problem(),
        })
    };
    let (zone, parent) = (world.zone(), tree.parent(snapshot.vm, snapshot.created_ms));
    responses::VmSnapshot {
        id: id.to_string(),
        name: snapshot.name.clone(),
        displayname: snapshot.name.clone(),
        description: snapshot.description.clone(),
        state: state.into(),
        corralreason,
        corralparts: Part::all(world, id).into_iter().filter_map(describe_part).collect(),
        kind: "Disk".into(),
        current: tree.current(snapshot.vm) == Some(id),
        parent: parent.map(|id| id.to_string()),
        parent_name: parent.and_then(|id| world.vm_snapshots.spec(id)).map(|it| it.name.clone()),
        virtualmachineid: snapshot.vm.to_string(),
        virtualmachinename: world.vms.spec(snapshot.vm).map(|vm| vm.name.clone()),
        hypervisor: "KVM".into(),
        created: time(snapshot.created_ms),
        zoneid: zone.map(|(id, _)| id.to_string()),
        zonename: zone.map(|(_, zone)| zone.name.clone()),
        tags: describe::tags(world, snapshot.account, "VMSnapshot", &id.to_string(), &snapshot.notes),
        owner: describe::owner(world, snapshot.account),
    }
}
