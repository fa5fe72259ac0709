//! The HTTP health checks of load balancers. CloudStack calls them health check policies.

use corral_model::{Balancer, HealthCheck, RuleAction, RuleId, Transaction, World};
use corral_responses as responses;
use uuid::Uuid;

use super::balancer::{balancer, check_supported, operation};
use super::rule::{ACTIVE, Found};
use crate::change::Change;
use crate::command::{Command, Fixed, PAGE, flag, id, number, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::addressing::bounded;

/// The punctuation characters allowed in a health check's URL path, in addition to letters and digits. None
/// of them has a special meaning in HAProxy's configuration.
const PATH_PUNCTUATION: &str = "/._~?=&%+,:@-";

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listLBHealthCheckPolicies", "Lists the health checks of load balancers", list)
        .takes(&[id("id"), id("lbruleid"), flag("fordisplay").always("true")])
        .shares(&[PAGE])
        .returns::<responses::HealthCheckPolicies>(),
    Command::change("createLBHealthCheckPolicy", "Adds an HTTP health check to a load balancer", create)
        .takes(&[
            id("lbruleid").required(),
            text("description"),
            text("pingpath").about("The URL path that the health check requests"),
            number("intervaltime").about("The time between two checks in seconds"),
            number("responsetimeout").about("How long a check waits for a response, in seconds"),
            number("healthythreshold").about("The number of successful checks after which a VM is up"),
            number("unhealthythreshold").about("The number of failed checks after which a VM is down"),
        ])
        .serialized()
        .asynchronous()
        .restricts(&[Fixed(&["fordisplay"], "true")])
        .event("LB.HEALTHCHECKPOLICY.CREATE", "LoadBalancerRule")
        .returns::<responses::HealthCheckPolicies>(),
    Command::change("deleteLBHealthCheckPolicy", "Deletes the health check of a load balancer", delete)
        .takes(&[id("id").required()])
        .serialized()
        .asynchronous()
        .event("LB.HEALTHCHECKPOLICY.DELETE", "LoadBalancerRule")
        .returns::<responses::Success>(),
];

/// Looks up the load balancer that has the health check given by the `id` parameter.
fn balancer_of_check<'a>(request: &Request<'a>) -> Result<Found<'a, Balancer>, ApiError> {
    let id: RuleId = request.parameters.required_id("id")?;
    let found = Found::all(request.world, balancer)
        .find(|found| found.action.health_check.as_ref().is_some_and(|check| check.id == id))
        .ok_or_else(|| ApiError::no_such("id", id))?;
    request.check_access(found.rule.account)?;
    Ok(found)
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let parameters = request.parameters;
    let balancers = match (parameters.is_set("lbruleid"), parameters.is_set("id")) {
        (true, _) => vec![Found::requested(request, "lbruleid", balancer)?],
        (false, true) => vec![balancer_of_check(request)?],
        (false, false) => Found::all(request.world, balancer)
            .filter(|found| found.rule.account == request.caller.account)
            .collect(),
    };
    let checks = balancers.iter().filter_map(|found| Some((found, found.action.health_check.as_ref()?)));
    List::accessible(request, checks, |(found, _)| found.rule.account)
        .among(parameters.id::<RuleId>("id")?, |(_, check)| check.id)
        .keyword(|(_, check), keyword| keyword.is_in(&[&check.path, &check.description]))
        .answer("healthcheckpolicies", |&(found, check)| describe_policies(request.world, found, check))
}

fn requested_check(request: &Request<'_>) -> Result<HealthCheck, ApiError> {
    let parameters = request.parameters;
    let path = parameters.text("pingpath")?.unwrap_or("/");
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || PATH_PUNCTUATION.contains(character);
    if !path.starts_with('/') || !path.chars().all(is_allowed) {
        return Err(invalid!(
            "pingpath" = format_args!("{path:?}"),
            "must begin with / and contain only letters, digits and these characters: {PATH_PUNCTUATION}"
        ));
    }
    // As in CloudStack, 0 selects the default.
    let number = |name, max, default| {
        bounded(parameters, name, 0..=max)
            .map(|value| value.filter(|&value| value > 0).map_or(default, |value| value as u32))
    };
    Ok(HealthCheck {
        id: Uuid::new_v4().into(),
        description: parameters.text("description")?.unwrap_or_default().into(),
        path: path.into(),
        interval_s: number("intervaltime", 20_940, 5)?,
        timeout_s: number("responsetimeout", 60, 2)?,
        rise: number("healthythreshold", 100, 2)?,
        fall: number("unhealthythreshold", 100, 1)?,
        sends_host: true,
    })
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (found, check) = (Found::requested(request, "lbruleid", balancer)?, requested_check(request)?);
    if found.action.health_check.is_some() {
        return Err(ApiError::parameter(format_args!(
            "the load balancer {} already has a health check policy; delete that policy first",
            found.action.name
        )));
    }
    let result = Answer::named("healthcheckpolicies", &describe_policies(request.world, &found, &check));
    let (id, transaction) = (check.id, replace(&found, Some(check))?);
    let operation = operation(found.id, found.rule, found.action, "adding a health check to");
    Ok(operation.apply(request, found.network.id, transaction, result)?.with_id(id))
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let found = balancer_of_check(request)?;
    operation(found.id, found.rule, found.action, "deleting the health check of").apply(
        request,
        found.network.id,
        replace(&found, None)?,
        Answer::success(),
    )
}

fn replace(found: &Found<'_, Balancer>, health_check: Option<HealthCheck>) -> Result<Transaction, ApiError> {
    let action = Balancer { health_check, ..found.action.clone() };
    check_supported(&action)?;
    Ok(Transaction::default().set(found.path(), found.rule, &found.with_action(RuleAction::Balance(action))))
}

fn describe_policies(
    world: &World,
    found: &Found<'_, Balancer>,
    check: &HealthCheck,
) -> responses::HealthCheckPolicies {
    let policy = responses::HealthCheckPolicy {
        id: check.id.to_string(),
        description: check.description.clone(),
        pingpath: check.path.clone(),
        healthcheckinterval: check.interval_s,
        responsetime: check.timeout_s,
        healthcheckthresshold: check.rise,
        unhealthcheckthresshold: check.fall,
        state: ACTIVE.into(),
    };
    let owner = describe::owner(world, found.rule.account);
    responses::HealthCheckPolicies {
        lbruleid: found.id.to_string(),
        zoneid: found.network.zone.to_string(),
        healthcheckpolicy: vec![policy],
        owner,
    }
}
