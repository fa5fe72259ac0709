//! All commands, with what they take. What is in none of the tables is refused.

mod account;
mod catalog;
mod deploy;
mod domain;
mod event;
mod fuzz;
mod group;
mod host;
mod job;
mod key_pair;
mod limits;
mod machine;
mod metrics;
mod migration;
mod offering;
mod recorded;
mod rows;
mod setting;
mod tag;
mod template;
mod tombstone;
mod user;
mod vm_change;
mod vm_list;

use std::pin::Pin;

use corral_model::Role;
use serde_json::{Value, json};

pub use self::fuzz::fuzz_commands;
use crate::caller::Caller;
use crate::change::Change;
use crate::error::ApiError;
use crate::parameters::Parameters;
use crate::request::Request;
use crate::server::Api;

/// The tables of commands, one for each kind of thing.
const TABLES: [&[Command]; 19] = [
    &[Command::look("listApis", "Lists the commands that there are", apis).takes(&[text("name")])],
    catalog::COMMANDS,
    host::COMMANDS,
    offering::COMMANDS,
    template::COMMANDS,
    machine::COMMANDS,
    vm_list::COMMANDS,
    metrics::COMMANDS,
    vm_change::COMMANDS,
    migration::COMMANDS,
    setting::COMMANDS,
    job::COMMANDS,
    event::COMMANDS,
    key_pair::COMMANDS,
    group::COMMANDS,
    tag::COMMANDS,
    domain::COMMANDS,
    account::COMMANDS,
    user::COMMANDS,
];

/// A command that can be asked for.
pub(crate) struct Command {
    name: &'static str,
    description: &'static str,
    action: Action,
    is_async: bool,
    /// Who may ask for it: this role and those above it.
    role: Role,
    parameters: &'static [Parameter],
    /// Parameters that it shares with others.
    common: &'static [&'static [Parameter]],
}

/// A function that answers from what is known.
type Look = fn(&Request<'_>) -> Result<Value, ApiError>;

/// A function that says what a command changes.
type Plan = fn(&Request<'_>) -> Result<Change, ApiError>;

/// A function that has to wait for something before it can answer.
type Wait = for<'a> fn(&'a Api, Caller, &'a Parameters) -> Answer<'a>;

pub(crate) type Answer<'a> = Pin<Box<dyn Future<Output = Result<Value, ApiError>> + Send + 'a>>;

/// How a command is answered.
#[derive(Clone, Copy)]
enum Action {
    Look(Look),
    Change(Plan),
    Wait(Wait),
    /// With an empty list, always: clients ask for things that Corral has none of.
    Nothing,
}

impl Command {
    const fn new(name: &'static str, description: &'static str, action: Action) -> Self {
        Self { name, description, action, is_async: false, role: Role::User, parameters: &[], common: &[] }
    }

    /// Is answered from what is known.
    const fn look(name: &'static str, description: &'static str, look: Look) -> Self {
        Self::new(name, description, Action::Look(look))
    }

    /// Changes records.
    const fn change(name: &'static str, description: &'static str, plan: Plan) -> Self {
        Self::new(name, description, Action::Change(plan))
    }

    /// Waits for something.
    const fn wait(name: &'static str, description: &'static str, wait: Wait) -> Self {
        Self::new(name, description, Action::Wait(wait))
    }

    const fn nothing(name: &'static str) -> Self {
        Self::new(name, "Lists nothing: there are none", Action::Nothing)
    }

    const fn takes(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    const fn shares(mut self, common: &'static [&'static [Parameter]]) -> Self {
        self.common = common;
        self
    }

    /// Answers with a job.
    const fn asynchronous(mut self) -> Self {
        self.is_async = true;
        self
    }

    const fn only_for(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    fn all_parameters(&self) -> impl Iterator<Item = &'static Parameter> {
        self.parameters.iter().chain(self.common.iter().copied().flatten())
    }
}

/// A parameter, as `listApis` tells it.
struct Parameter {
    name: &'static str,
    kind: &'static str,
    is_required: bool,
    rows: Rows,
}

/// Which rows of a list match a filter.
#[derive(Clone, Copy)]
enum Rows {
    /// The command decides, or the parameter is not a filter.
    Vary,
    /// All rows match this value, and none matches another.
    AllHave(&'static str),
    /// No row matches any value.
    NoneHas,
}

impl Parameter {
    const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    /// A filter for a property that has the same value in all of Corral's objects.
    const fn always(mut self, value: &'static str) -> Self {
        self.rows = Rows::AllHave(value);
        self
    }

    /// A filter for a property that none of Corral's objects has.
    const fn never(mut self) -> Self {
        self.rows = Rows::NoneHas;
        self
    }

    fn excludes_all_rows(&self, parameters: &Parameters) -> bool {
        match self.rows {
            Rows::Vary => false,
            Rows::AllHave(value) => !parameters.allows(self.name, value),
            Rows::NoneHas => parameters.is_set(self.name),
        }
    }
}

const fn parameter(name: &'static str, kind: &'static str) -> Parameter {
    Parameter { name, kind, is_required: false, rows: Rows::Vary }
}

const fn text(name: &'static str) -> Parameter {
    parameter(name, "string")
}

const fn id(name: &'static str) -> Parameter {
    parameter(name, "uuid")
}

const fn flag(name: &'static str) -> Parameter {
    parameter(name, "boolean")
}

const fn number(name: &'static str) -> Parameter {
    parameter(name, "integer")
}

const fn long(name: &'static str) -> Parameter {
    parameter(name, "long")
}

const fn list(name: &'static str) -> Parameter {
    parameter(name, "list")
}

const fn map(name: &'static str) -> Parameter {
    parameter(name, "map")
}

/// What selects a page of a list.
const PAGE: &[Parameter] = &[text("keyword"), number("page"), number("pagesize")];

/// What selects whose objects are listed.
const OWNERS: &[Parameter] =
    &[text("account"), id("domainid"), flag("isrecursive"), flag("listall"), id("projectid")];

/// Leaves the rows out of a list, and returns only their number.
const COUNT_ONLY: Parameter = flag("retrieveonlyresourcecount");

/// What says whose a new object is.
const OWNER: &[Parameter] = &[text("account"), id("domainid")];

/// The commands that somebody may ask for.
fn available(caller: Caller) -> impl Iterator<Item = &'static Command> {
    TABLES.iter().copied().flatten().filter(move |command| caller.role >= command.role)
}

/// Answers a command.
pub(crate) async fn run(
    api: &Api,
    caller: Caller,
    name: &str,
    parameters: &Parameters,
) -> Result<Value, ApiError> {
    let command = available(caller).find(|command| command.name == name);
    let command = command.ok_or_else(|| ApiError::unknown_command(name))?;
    for parameter in command.parameters.iter().filter(|parameter| parameter.is_required) {
        parameters.require(parameter.name)?;
    }
    limits::check(name, parameters)?;
    let mut answer = match command.action {
        Action::Look(look) => {
            look(&Request { host: api.host, world: &api.follower.world(), caller, parameters })
        }
        Action::Change(plan) => {
            api.change(|world| plan(&Request { host: api.host, world, caller, parameters })).await
        }
        Action::Wait(wait) => wait(api, caller, parameters).await,
        Action::Nothing => Ok(json!({})),
    }?;
    // After the command, so that its other parameters are still checked.
    if command.all_parameters().any(|parameter| parameter.excludes_all_rows(parameters)) {
        return Ok(json!({}));
    }
    if parameters.flag(COUNT_ONLY.name, false)
        && command.all_parameters().any(|parameter| parameter.name == COUNT_ONLY.name)
        && let Some(fields) = answer.as_object_mut()
    {
        fields.retain(|name, _| name == "count");
    }
    Ok(answer)
}

fn apis(request: &Request<'_>) -> Result<Value, ApiError> {
    let name = request.parameters.text("name")?;
    let found = available(request.caller).filter(|command| name.is_none_or(|name| name == command.name));
    let rows: Vec<_> = found
        .map(|command| {
            let parameters = command.all_parameters().map(|parameter| {
                json!({
                    "name": parameter.name, "type": parameter.kind, "required": parameter.is_required,
                    "description": parameter.name, "length": 255,
                })
            });
            json!({
                "name": command.name, "description": command.description, "isasync": command.is_async, "related": "",
                "params": parameters.collect::<Vec<_>>(), "response": [],
            })
        })
        .collect();
    Ok(if rows.is_empty() { json!({}) } else { json!({ "count": rows.len(), "api": rows }) })
}
