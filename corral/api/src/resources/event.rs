//! The event log in the API. It lists VM jobs, changes to VM settings, actions taken by the controller, and
//! changes to networks and storage.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use corral_model::{
    AccountId, Event, EventKind, History, Job, JobId, Receipt, ResourceId as _, Role, Vm, VmCommand, VmId,
    VolumeCommand, World,
};
use serde::Serialize;
use uuid::Uuid;

use super::job::is_vm_type;
use crate::answer::Answer;
use crate::change::{derived_id, now_ms};
use crate::command::{Command, OWNERS, PAGE, flag, id, number, parameter, text};
use crate::error::ApiError;
use crate::fields::Owner;
use crate::networks::failure_text;
use crate::rows::{Page, period};
use crate::time::time;

use crate::parameters::Parameters;
use crate::request::Request;
use crate::volumes::VolumeView;

pub(super) const COMMANDS: &[Command] =
    &[Command::read("listEvents", "Lists the events of the last day, newest first", events)
        .takes(&[
            id("id"),
            id("startid"),
            text("type"),
            text("level"),
            text("state"),
            text("resourceid"),
            text("resourcetype"),
            parameter("startdate", "date"),
            parameter("enddate", "date"),
            number("duration"),
            number("entrytime"),
            flag("archived").always("false"),
        ])
        .shares(&[OWNERS, PAGE])];

/// The `username` of events that no user triggered, as in CloudStack.
const SYSTEM: &str = "system";

/// One row of `listEvents`.
struct Row<'a> {
    id: Uuid,
    at_ms: i64,
    resource: Uuid,
    resource_type: &'a str,
    resource_name: Option<&'a str>,
    owner: AccountId,
    user: Option<&'a str>,
    kind: &'a str,
    state: &'static str,
    level: &'static str,
    description: String,
}

fn events(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let (owners, now_ms) = (request.owners_by(&["id", "startid", "resourceid"])?, now_ms());
    let (vms, role) = (known_vms(world), request.caller.role);
    let jobs =
        world.jobs.iter().filter(|(id, _)| !world.receipts.contains_key(id)).filter_map(|(&id, job)| {
            let Some((vm_id, command)) = job.decode::<VmCommand>() else {
                return of_scheduled_snapshot(world, role, id, job);
            };
            Some(of_job(role, id, job, command, vm_id, vms.get(&vm_id).map(|(vm, _)| *vm)))
        });
    let receipts = world.receipts.specs().filter_map(|(id, receipt)| of_receipt(world, role, id, receipt));
    let mut rows: Vec<_> = jobs.chain(receipts).filter(|row| owners.include(row.owner)).collect();
    for (&id, &(vm, history)) in vms.iter().filter(|(_, (vm, _))| owners.include(vm.account)) {
        let events =
            history.into_iter().chain([&vm.notes.changes]).flat_map(|history| history.recent(now_ms));
        rows.extend(events.map(|event| of_history(id, vm, event)));
    }
    filter(&mut rows, parameters, now_ms)?;
    rows.sort_unstable_by_key(|row| Reverse((row.at_ms, row.id)));
    Ok(Page::from_parameters(parameters)?.render("event", rows, |row| EventAnswer::new(world, row)))
}

fn filter(rows: &mut Vec<Row<'_>>, parameters: &Parameters, now_ms: i64) -> Result<(), ApiError> {
    let (period, pending) = (period(parameters)?, pending_period(parameters, now_ms)?);
    // CloudStack's `startid` selects all events of one operation. Corral has one event per operation, so it
    // acts like `id`.
    let ids: [Option<Uuid>; 2] = [parameters.id("id")?, parameters.id("startid")?];
    let resource = parameters.text("resourceid")?;
    let resource_type =
        parameters.text("resourcetype")?.map(|kind| if is_vm_type(kind) { VmId::KIND } else { kind });
    let keyword = parameters.text("keyword")?.map(str::to_lowercase);
    rows.retain(|row| {
        let mentions = |keyword: &String| {
            [row.kind, row.level, &row.description].iter().any(|text| text.to_lowercase().contains(keyword))
        };
        resource_type.is_none_or(|kind| kind.eq_ignore_ascii_case(row.resource_type))
            && period.contains(&row.at_ms)
            && pending.as_ref().is_none_or(|pending| row.state != "Completed" && pending.contains(&row.at_ms))
            && ids.iter().flatten().all(|id| *id == row.id)
            && resource.is_none_or(|id| id.eq_ignore_ascii_case(&row.resource.to_string()))
            && parameters.allows("type", row.kind)
            && parameters.allows("level", row.level)
            && parameters.allows("state", row.state)
            && keyword.as_ref().is_none_or(mentions)
    });
    Ok(())
}

/// Returns the range of start times selected by the `entrytime` and `duration` parameters of `listEvents`.
/// They select unfinished operations that began at most `entrytime` and at least `duration` seconds ago.
fn pending_period(parameters: &Parameters, now_ms: i64) -> Result<Option<RangeInclusive<i64>>, ApiError> {
    let ago = |seconds: u32| now_ms - i64::from(seconds) * 1000;
    match (parameters.read::<u32>("entrytime")?, parameters.read::<u32>("duration")?) {
        (None, None) => Ok(None),
        (Some(entry), Some(duration)) if entry > duration => Ok(Some(ago(entry)..=ago(duration))),
        _ => Err(ApiError::parameter(
            "entrytime and duration must be passed together, and entrytime must be greater than duration",
        )),
    }
}

/// Returns all VMs, each with the events that the controller recorded for it. Includes VMs that a job removed
/// during the last day.
fn known_vms(world: &World) -> BTreeMap<VmId, (&Vm, Option<&History>)> {
    let removed = world.jobs.values().filter_map(|job| {
        let remains = job.outcome.as_ref()?.remains.as_ref()?;
        Some((job.target.id()?, (&remains.vm, Some(&remains.place.history))))
    });
    let existing = world.vms.iter().filter_map(|(&id, entry)| {
        Some((id, (&entry.spec.as_ref()?.record, entry.status.as_ref().map(|place| &place.history))))
    });
    removed.chain(existing).collect()
}

fn of_job<'a>(
    role: Role,
    id: JobId,
    job: &'a Job,
    command: VmCommand,
    vm_id: VmId,
    vm: Option<&'a Vm>,
) -> Row<'a> {
    let (kind, doing) = match command {
        VmCommand::Deploy { .. } => ("VM.CREATE", "deploying"),
        VmCommand::Start { .. } => ("VM.START", "starting"),
        VmCommand::Stop { .. } => ("VM.STOP", "stopping"),
        VmCommand::Reboot { .. } => ("VM.REBOOT", "rebooting"),
        VmCommand::Restore { .. } => ("VM.RESTORE", "restoring"),
        VmCommand::Migrate { .. } | VmCommand::MigrateWithVolumes { .. } => ("VM.MIGRATE", "migrating"),
        VmCommand::Destroy { .. } => ("VM.DESTROY", "destroying"),
        VmCommand::UpdateNics => ("NIC.UPDATE", "changing the NICs of"),
        VmCommand::Recover => ("VM.RECOVER", "recovering"),
        VmCommand::Expunge => ("VM.EXPUNGE", "expunging"),
    };
    let name = vm.map_or_else(|| vm_id.to_string(), |vm| vm.name.clone());
    let (state, level, description) = progress(role, Some(job), format!("{doing} {name}"));
    Row {
        id: Uuid::from_bytes(*id.as_bytes()),
        at_ms: job.created_ms,
        resource: vm_id.into(),
        resource_type: VmId::KIND,
        resource_name: vm.map(|vm| vm.name.as_str()),
        owner: vm.map_or(job.account, |vm| vm.account),
        user: job.user.as_deref(),
        kind,
        state,
        level,
        description,
    }
}

/// Describes a job that a snapshot policy created. Returns `None` for any other job.
fn of_scheduled_snapshot<'a>(world: &World, role: Role, id: JobId, job: &Job) -> Option<Row<'a>> {
    let (volume, VolumeCommand::Snapshot(snapshot)) = job.decode()? else { return None };
    let name = VolumeView::find(world, volume).map_or_else(|| volume.to_string(), |view| view.name());
    let (state, level, description) =
        progress(role, Some(job), format!("taking a scheduled snapshot of the volume {name}"));
    Some(Row {
        id: id.into(),
        at_ms: job.created_ms,
        resource: snapshot.into(),
        resource_type: "Snapshot",
        resource_name: None,
        owner: job.account,
        user: Some(SYSTEM),
        kind: "SNAPSHOT.CREATE",
        state,
        level,
        description,
    })
}

fn of_receipt<'a>(world: &World, role: Role, id: JobId, receipt: &'a Receipt) -> Option<Row<'a>> {
    let event = receipt.event.as_ref()?;
    let (state, level, description) =
        progress(role, world.jobs.get(&id).map(|job| &job.record), event.description.clone());
    Some(Row {
        id: id.into(),
        at_ms: receipt.at_ms,
        resource: event.resource,
        resource_type: &event.resource_type,
        resource_name: None,
        owner: event.owner,
        user: event.user.as_deref(),
        kind: &event.kind,
        state,
        level,
        description,
    })
}

/// Returns the state, level and description to show in the event log for `action`, based on the progress of
/// its `job`. If `job` is `None`, the action is shown as completed.
fn progress(role: Role, job: Option<&Job>, action: String) -> (&'static str, &'static str, String) {
    let Some(job) = job else { return ("Completed", "INFO", action) };
    match (job.outcome.as_ref().map(|outcome| &outcome.failure), job.begun) {
        (Some(Some(failure)), _) => {
            ("Completed", "ERROR", format!("{action} failed: {}", failure_text(role, job, failure)))
        }
        (Some(None), _) => ("Completed", "INFO", action),
        (None, Some(_)) => ("Started", "INFO", action),
        (None, None) => ("Scheduled", "INFO", action),
    }
}

fn of_history<'a>(id: VmId, vm: &'a Vm, event: &'a Event) -> Row<'a> {
    let (kind, level, happened) = match event.kind {
        EventKind::Restarted => ("VM.START", "WARN", "was restarted"),
        EventKind::Stopped => ("VM.STOP", "WARN", "stopped"),
        EventKind::Migrated => ("VM.MIGRATE", "INFO", "migrated"),
        EventKind::MigrationFailed => ("VM.MIGRATE", "ERROR", "could not migrate"),
        EventKind::Scaled => ("VM.UPGRADE", "INFO", "was scaled"),
        EventKind::Updated => ("VM.UPDATE", "INFO", "was updated"),
    };
    Row {
        // Derive the ID from the event's contents, so that every host gives the event the same ID.
        id: derived_id(&format!("{id} {kind} {}", event.at_ms)),
        at_ms: event.at_ms,
        resource: id.into(),
        resource_type: VmId::KIND,
        resource_name: Some(&vm.name),
        owner: vm.account,
        user: Some(event.user.as_deref().unwrap_or(SYSTEM)),
        kind,
        state: "Completed",
        level,
        description: format!("{} {happened}: {}", vm.name, event.text),
    }
}

#[derive(Serialize)]
struct EventAnswer {
    id: String,
    #[serde(rename = "type")]
    kind: String,
    state: &'static str,
    level: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    username: Option<String>,
    description: String,
    resourceid: Uuid,
    resourcetype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    resourcename: Option<String>,
    created: String,
    archived: bool,
    #[serde(flatten)]
    owner: Option<Owner>,
}

impl EventAnswer {
    fn new(world: &World, row: Row<'_>) -> Self {
        Self {
            id: row.id.to_string(),
            kind: row.kind.into(),
            state: row.state,
            level: row.level,
            username: row.user.map(Into::into),
            description: row.description,
            resourceid: row.resource,
            resourcetype: row.resource_type.into(),
            resourcename: row.resource_name.map(Into::into),
            created: time(row.at_ms),
            archived: false,
            owner: Owner::new(world, row.owner),
        }
    }
}
