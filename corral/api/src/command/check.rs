//! Checks a request's parameters against the declaration of its command, before the handler runs.

use corral_model::World;
use corral_responses::ErrorKind;

use super::declaration::Command;
use super::narrowing::Circumstances;
use super::parameter::{Kind, Parameter};
use super::restriction::Restriction;
use super::retry;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Parameters;

/// The parameters that clients add to any request. None of them can narrow a change for which it is not declared.
const HARMLESS: &[&str] = &["command", "exclude", "filter", "listall", "page", "pagesize", "zoneid"];

/// The start of the names of Corral's own parameters. A client that sends one relies on it, so it is never ignored.
const OWN_PREFIX: &str = "corral";

/// Fails if the request lacks a parameter, or has one that the command cannot honour.
pub(super) fn check(
    command: &Command,
    parameters: &Parameters,
    world: &World,
    caller: Caller,
) -> Result<(), ApiError> {
    for parameter in command.all_parameters().filter(|parameter| parameter.is_required) {
        parameters.require(parameter.name)?;
    }
    reject_unsupported(&["customjobid"], parameters)?;
    for restriction in command.restrictions {
        match restriction {
            Restriction::Unsupported(names) => reject_unsupported(names, parameters)?,
            Restriction::Fixed(names, only) => reject_other_values(names, only, parameters)?,
            Restriction::Ignored(_) => {}
        }
    }
    if command.is_reading {
        return Ok(());
    }
    let request = Circumstances { command, parameters, world, caller };
    reject_unknown(request)?;
    command.all_parameters().try_for_each(|parameter| check_value(parameter, parameters))?;
    retry::check(command, parameters)
}

fn reject_unsupported(names: &[&str], parameters: &Parameters) -> Result<(), ApiError> {
    match names.iter().find(|name| parameters.is_set(name)) {
        Some(name) => Err(ApiError::parameter(format_args!("Corral does not support {name}; omit it"))),
        None => Ok(()),
    }
}

fn reject_other_values(names: &[&str], only: &str, parameters: &Parameters) -> Result<(), ApiError> {
    for name in names {
        if parameters.list(name).iter().any(|given| !given.eq_ignore_ascii_case(only)) {
            let other = parameters.required(name)?;
            return Err(ApiError::parameter(format_args!(
                "Corral does not support {name}={other}; omit it or pass {name}={only}"
            )));
        }
    }
    Ok(())
}

/// CloudStack ignores unknown parameters. However, an unknown parameter may be a misspelt one that narrows, whose
/// default would then apply and, for example, open all ports.
fn reject_unknown(request: Circumstances<'_>) -> Result<(), ApiError> {
    let command = request.command;
    let optional = || command.all_parameters().filter(|parameter| !parameter.is_required).map(|it| it.name);
    let restricted = || command.restrictions.iter().flat_map(Restriction::names).copied();
    if optional().chain(restricted()).next().is_none() {
        return Ok(());
    }
    for (sent, value) in request.parameters.iter() {
        let (name, has_index) = sent.split_once('[').map_or((sent, false), |(name, _)| (name, true));
        let is_known = match command.all_parameters().find(|parameter| parameter.name == name) {
            Some(parameter)
                if has_index
                    && parameter.kind != Kind::Map
                    && (parameter.is_narrowing || parameter.is_required || parameter.kind == Kind::List) =>
            {
                let form = if parameter.kind == Kind::List { "A,B" } else { "VALUE" };
                return Err(ApiError::parameter(format_args!("{name} has no index; pass {name}={form}")));
            }
            Some(_) => true,
            None => {
                restricted().any(|known| known == name)
                    || sent == "projectid" && names_a_resource(command)
                    || [HARMLESS, &retry::TRANSPORT, &[retry::PARAMETER, "customjobid"]]
                        .concat()
                        .contains(&sent)
            }
        };
        // The name is limited only by the size of the request.
        let name: String = name.chars().take(64).collect();
        if !is_known && (name.starts_with(OWN_PREFIX) || request.may_be_restriction(&name, value)) {
            let likeness = |known: &str| strsim::jaro_winkler(known, &name);
            let nearest = optional().max_by(|left, right| likeness(left).total_cmp(&likeness(right)));
            let advice = match nearest.filter(|nearest| likeness(nearest) > 0.8) {
                Some(nearest) => format!("did you mean {nearest}?"),
                None => format!("omit it, or see listApis name={}", command.name),
            };
            let text = format!("{} has no parameter {name}; {advice}", command.name);
            return Err(ApiError::parameter(&text).about(ErrorKind::UnknownParameter, &name, &text));
        }
    }
    Ok(())
}

/// Returns whether a command requires the ID of a resource, which then determines the project. CloudStack's web UI adds
/// `projectid` to every request in a project's view.
fn names_a_resource(command: &Command) -> bool {
    let is_resource = |it: &Parameter| it.kind == Kind::Id && it.name != "zoneid" || it.name == "resourceids";
    command.all_parameters().any(|parameter| parameter.is_required && is_resource(parameter))
}

fn check_value(parameter: &Parameter, parameters: &Parameters) -> Result<(), ApiError> {
    let name = parameter.name;
    let is_own_flag = parameter.kind == Kind::Flag && name.starts_with(OWN_PREFIX);
    // Only the last value would count. A list or a map would silently lose items.
    if parameter.is_narrowing || matches!(parameter.kind, Kind::Flag | Kind::List | Kind::Map) {
        parameters.reject_ambiguous(name)?;
    }
    // Every value other than `true` is read as false.
    let is_flag = |text: &str| {
        ["true", "false", "no", "off", "0"].iter().any(|word| word.eq_ignore_ascii_case(text.trim()))
    };
    match parameter.kind {
        Kind::Flag if parameter.is_protecting || is_own_flag => match parameters.text(name)? {
            Some(text) if !is_flag(text) => Err(invalid!(name = text, "is not valid; pass true or false")),
            _ => Ok(()),
        },
        Kind::Map
            if (parameter.is_narrowing || parameter.is_required) && !parameters.list(name).is_empty() =>
        {
            Err(ApiError::map(format_args!("{name} is a map; pass its entries as {name}[0].FIELD=VALUE")))
        }
        _ => Ok(()),
    }
}
