//! Turns the parameters that a client has sent into those that the command's handler reads.

use corral_model::World;

use super::check::check;
use super::declaration::Command;
use super::name;
use super::parameter::{Empty, Kind, OWNERS, PAGE, Parameter, id, list, text};
use super::restriction::Restriction;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::parameters::{Declaration, Parameters, Treatment, empty_error};

/// The filters that every list accepts. Ignoring one that the list does not declare would select more rows.
const LIST_FILTERS: [&[Parameter]; 3] = [&[id("id"), list("ids"), text("name")], OWNERS, PAGE];

/// Checks a request, and returns only its declared parameters, none of which has an empty value. Returns `None` if the
/// command is a list and one of its filters matches nothing, so that the handler must not run.
pub(crate) fn parse(
    command: &'static Command,
    sent: &Parameters,
    world: &World,
    caller: Caller,
) -> Result<Option<Parameters>, ApiError> {
    check(command, sent, world, caller)?;
    let mut has_rows = true;
    let parsed = sent.declared_by(command, |key, value| {
        let (name, index) = key.split_once('[').map_or((key, None), |(name, index)| (name, Some(index)));
        let Some(parameter) = command.parameter(name) else { return undeclared(command, name, value) };
        if command.is_reading && index.is_some() && parameter.kind != Kind::Map {
            return Err(ApiError::parameter(format_args!("{name} has no index; pass {name}=VALUE")));
        }
        if index.is_none() && !value.is_empty() && command.is_blank(parameter, value) {
            let has_item = value.contains(|it: char| it != ',' && !it.is_whitespace());
            return Err(if has_item {
                invalid!(name, "has an empty item; remove it")
            } else {
                empty_error(key)
            });
        }
        let field = index.and_then(|index| Some(index.split_once("].")?.1));
        match command.if_empty(parameter) {
            _ if !value.is_empty() => Ok(Treatment::Keep),
            Empty::Omitted(_) => Ok(Treatment::Omit),
            Empty::FieldsOmitted(fields, _) if field.is_some_and(|it| fields.contains(&it)) => {
                Ok(Treatment::Omit)
            }
            Empty::Clears(_) if index.is_none() => Ok(Treatment::Keep),
            Empty::MatchesNothing(_) if index.is_none() => {
                has_rows &= !command.is_reading;
                Ok(Treatment::Keep)
            }
            _ => Err(empty_error(key)),
        }
    })?;
    name::check(command, sent, world)?;
    Ok(has_rows.then_some(parsed))
}

/// Treats a parameter that the command at most restricts. Terraform sends many of these empty. That is refused only
/// where the default selects everything: in a filter, and in the sources of a rule.
fn undeclared(command: &Command, name: &str, value: &str) -> Result<Treatment, ApiError> {
    match command.restriction(name) {
        Some(_) if !value.is_empty() => Ok(Treatment::Keep),
        Some(Restriction::Unsupported(_) | Restriction::Fixed(..))
            if command.is_reading || name == "cidrlist" =>
        {
            Err(empty_error(name))
        }
        _ => Ok(Treatment::Omit),
    }
}

impl Command {
    fn parameter(&self, name: &str) -> Option<&'static Parameter> {
        let common = LIST_FILTERS.into_iter().flatten().filter(|_| self.is_list());
        self.all_parameters().chain(common).find(|parameter| parameter.name == name)
    }

    fn restriction(&self, name: &str) -> Option<&'static Restriction> {
        self.restrictions.iter().find(|restriction| restriction.names().contains(&name))
    }
}

impl Declaration for Command {
    fn command_name(&self) -> &str {
        self.name
    }

    fn declares(&self, name: &str) -> bool {
        self.parameter(name).is_some() || self.restriction(name).is_some()
    }
}
