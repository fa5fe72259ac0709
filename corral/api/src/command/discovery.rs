//! The descriptions of commands in the response to `listApis`. CloudMonkey builds its help and its completion from
//! them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use corral_responses as responses;

use super::declaration::Command;
use super::parameter::Parameter;

/// The fields of each response type, by the type's name.
pub(crate) struct ResponseFields(BTreeMap<Cow<'static, str>, Vec<responses::ApiField>>);

impl ResponseFields {
    pub(crate) fn new<'a>(commands: impl Iterator<Item = &'a Command>) -> Self {
        let mut fields = BTreeMap::new();
        for response in commands.filter_map(|command| command.response) {
            fields.entry(response.name()).or_insert_with(|| response.fields());
        }
        Self(fields)
    }

    pub(crate) fn of(&self, command: &Command) -> &[responses::ApiField] {
        command.response.and_then(|response| self.0.get(&response.name())).map_or(&[], Vec::as_slice)
    }
}

/// Describes `command`. `available` has the commands that the caller may use.
pub(crate) fn describe_command(
    command: &Command,
    available: &[&Command],
    fields: &ResponseFields,
) -> responses::ApiCommand {
    let resource = |command: &Command| Some(command.response.filter(|it| it.is_resource())?.name());
    let own = resource(command);
    let related = available
        .iter()
        .filter(|other| other.name != command.name && own.is_some() && resource(other) == own);
    responses::ApiCommand {
        name: command.name.into(),
        description: command.description.into(),
        isasync: command.is_async,
        related: related.map(|other| other.name).collect::<Vec<_>>().join(","),
        params: command.all_parameters().map(describe_parameter).collect(),
        response: fields.of(command).to_vec(),
    }
}

fn describe_parameter(parameter: &Parameter) -> responses::ApiParameter {
    let description = parameter.description().unwrap_or(parameter.name);
    responses::ApiParameter {
        name: parameter.name.into(),
        kind: parameter.kind.name().into(),
        required: parameter.is_required,
        description: description.into(),
        length: 255,
        related: lister(description).map(Into::into),
    }
}

/// Returns the command in a description that ends with `(see COMMAND)`.
pub(crate) fn lister(description: &str) -> Option<&str> {
    Some(description.strip_suffix(')')?.rsplit_once("(see ")?.1)
}
