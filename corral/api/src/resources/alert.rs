//! Alerts.

use std::cmp::Reverse;

use corral_model::{
    Alert, AlertEvent, AlertId, AlertSeverity, PodId, Resource as _, Role, Transaction, Versioned,
};
use corral_planner::controller::alerts::{MANUAL, Outbox, type_name};
use corral_responses as responses;
use uuid::Uuid;

use crate::change::Change;
use crate::command::{Command, Kind, PAGE, Parameter, date, id, list, parameter, text};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::period::period;
use crate::time::{now_ms, time};

/// The maximum number of alerts that one command rewrites, which keeps its transaction small enough.
const CHANGED_MAX: usize = 300;

/// The maximum number of active alerts that administrators have generated.
const MANUAL_MAX: usize = 200;

/// The maximum length of a generated alert's description, as in CloudStack.
const DESCRIPTION_MAX: usize = 999;

const FILTERS: &[Parameter] = &[id("id"), text("name"), text("type")];
const SELECTION: &[Parameter] =
    &[list("ids").narrows(), text("type").narrows(), date("startdate").narrows(), date("enddate").narrows()];

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listAlerts", "Lists the current alerts", |request| {
        alerts(request, Alert::needs_attention)
    })
    .takes(FILTERS)
    .shares(&[PAGE])
    .only_for(Role::Admin)
    .returns::<responses::Alert>(),
    Command::read("listAlertHistory", "Lists alerts, including cleared and archived ones", |request| {
        alerts(request, |alert| !alert.is_deleted)
    })
    .takes(FILTERS)
    .shares(&[PAGE])
    .only_for(Role::Admin)
    .returns::<responses::Alert>(),
    Command::change("archiveAlerts", "Hides alerts from listAlerts", archive)
        .takes(SELECTION)
        .only_for(Role::Admin)
        .event("ALERT.ARCHIVE", "")
        .returns::<responses::Success>(),
    Command::change("deleteAlerts", "Deletes alerts", delete)
        .takes(SELECTION)
        .only_for(Role::Admin)
        .event("ALERT.DELETE", "")
        .returns::<responses::Success>(),
    Command::change(
        "generateAlert",
        "Raises an alert, which lasts for a day or until it is archived",
        generate,
    )
    .takes(&[
        text("name").required(),
        parameter("type", Kind::Short).about("CloudStack's number for the type of the alert").required(),
        text("description").required(),
        id("zoneid"),
        id("podid"),
    ])
    .asynchronous()
    .only_for(Role::Admin)
    .event("ALERT.GENERATE", "")
    .returns::<responses::Success>(),
];

/// Returns whether an alert matches the `type` parameter, which may be CloudStack's number or name, or Corral's kind.
fn has_type(alert: &Alert, wanted: Option<&str>) -> bool {
    wanted.is_none_or(|wanted| {
        wanted.parse() == Ok(alert.code)
            || [&alert.name, &alert.kind].iter().any(|it| it.eq_ignore_ascii_case(wanted))
    })
}

fn alerts(request: &Request<'_>, is_listed: fn(&Alert) -> bool) -> Result<Answer, ApiError> {
    List::for_root_admins(request, request.world.alerts.specs().filter(|(_, alert)| is_listed(alert)))
        .ids(|&(id, _)| id)
        .filter(request.parameters.text("type")?, |(_, alert), &wanted| has_type(alert, Some(wanted)))
        .text("name", |&(_, alert)| &alert.name)
        .keyword(|(_, alert), keyword| keyword.is_in(&[&alert.summary]))
        .sorted_by(|&(id, alert)| Reverse((alert.raised_ms, id)))
        .answer("alert", |&(id, alert)| describe_alert(id, alert))
}

/// Returns the alerts that the parameters of `archiveAlerts` or `deleteAlerts` select.
fn selected<'a>(request: &Request<'a>) -> Result<Vec<(AlertId, &'a Versioned<Alert>)>, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let (ids, wanted) = (parameters.ids::<AlertId>("ids", CHANGED_MAX)?, parameters.text("type")?);
    let (has_start, has_end) = (parameters.is_set("startdate"), parameters.is_set("enddate"));
    if has_start && !has_end {
        return Err(invalid!("startdate", "requires enddate"));
    }
    if ids.is_empty() && wanted.is_none() && !has_end {
        return Err(ApiError::parameter("no alerts are selected; pass ids, type or enddate"));
    }
    if let Some(unknown) = ids.iter().find(|id| world.alerts.get(id).is_none_or(|alert| alert.is_deleted)) {
        return Err(ApiError::no_such("ids", unknown));
    }
    let period = period(parameters)?;
    let found = world.alerts.specs().filter(|(id, alert)| {
        !alert.is_deleted
            && (ids.is_empty() || ids.contains(id))
            && has_type(alert, wanted)
            && period.contains(&alert.raised_ms)
    });
    Ok(found.collect())
}

/// Extends `transaction` so that it applies `change` to each of `alerts`.
fn rewrite(
    request: &Request<'_>,
    transaction: Transaction,
    alerts: Vec<(AlertId, &Versioned<Alert>)>,
    change: fn(Alert) -> Alert,
) -> Result<Change, ApiError> {
    if alerts.len() > CHANGED_MAX {
        return Err(ApiError::parameter(format_args!(
            "one command can change {CHANGED_MAX} alerts, but {} are selected; narrow the selection",
            alerts.len()
        )));
    }
    let (zone, _) = request.zone()?;
    let transaction = alerts.into_iter().fold(transaction, |all, (id, alert)| {
        all.set(Alert::path(zone, id), alert, &change(alert.record.clone()))
    });
    Ok(Change { transaction, answer: Answer::success() })
}

fn archive(request: &Request<'_>) -> Result<Change, ApiError> {
    let mut alerts = selected(request)?;
    alerts.retain(|(_, alert)| alert.needs_attention());
    rewrite(request, Transaction::default(), alerts, |alert| Alert { is_archived: true, ..alert })
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (zone, _) = request.zone()?;
    let (active, cleared): (Vec<_>, Vec<_>) =
        selected(request)?.into_iter().partition(|(_, alert)| alert.is_active());
    let deletion =
        cleared.into_iter().fold(Transaction::default(), |all, (id, _)| all.delete(Alert::path(zone, id)));
    rewrite(request, deletion, active, |alert| Alert { is_deleted: true, ..alert })
}

fn generate(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters, (zone, _)) = (request.world, request.parameters, request.zone()?);
    request.check_zone()?;
    if let Some(pod) = parameters.id::<PodId>("podid")?.filter(|&pod| world.pod(pod).is_none()) {
        return Err(ApiError::no_such("podid", pod));
    }
    let (name, code) = (parameters.required("name")?, parameters.read::<i16>("type")?.unwrap_or_default());
    if let Some(known) = type_name(code).filter(|known| !known.eq_ignore_ascii_case(name)) {
        return Err(ApiError::parameter(format_args!("alerts of type {code} must have the name {known}")));
    }
    if world.alerts.values().filter(|alert| alert.kind == MANUAL && alert.is_active()).count() >= MANUAL_MAX {
        return Err(ApiError::parameter(format_args!(
            "{MANUAL_MAX} generated alerts are active; archive some of them with archiveAlerts"
        )));
    }
    let description = parameters.long_text("description", DESCRIPTION_MAX)?.unwrap_or_default();
    let (id, alert) = (Uuid::new_v4().into(), manual(code, name, description));
    let announced = Outbox::new(world, zone, alert.raised_ms).announce(AlertEvent::Raised, id, &alert);
    Change::with_receipt(request, announced.create(Alert::path(zone, id), &alert), Answer::success())
}

/// Returns an alert that an administrator has asked for.
pub(super) fn manual(code: i16, name: &str, summary: &str) -> Alert {
    Alert {
        kind: MANUAL.into(),
        code,
        name: name.into(),
        severity: AlertSeverity::Warning,
        resource: None,
        summary: summary.into(),
        advice: String::new(),
        raised_ms: now_ms(),
        cleared_ms: None,
        is_archived: false,
        is_deleted: false,
    }
}

fn describe_alert(id: AlertId, alert: &Alert) -> responses::Alert {
    responses::Alert {
        id: id.to_string(),
        code: alert.code,
        name: alert.name.clone(),
        description: format!("{} {}", alert.summary, alert.advice).trim_end().into(),
        sent: time(alert.raised_ms),
        kind: alert.kind.clone(),
        severity: alert.severity.name().into(),
        state: match (alert.is_active(), alert.is_archived) {
            (false, _) => "Cleared",
            (true, true) => "Archived",
            (true, false) => "Active",
        }
        .into(),
        summary: alert.summary.clone(),
        advice: alert.advice.clone(),
        resourcetype: alert.resource.as_ref().map(|resource| resource.kind().into()),
        resourceid: alert.resource.as_ref().map(|resource| resource.uuid().to_string()),
        cleared: alert.cleared_ms.map(time),
    }
}
