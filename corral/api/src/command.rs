//! The declaration of a command: its name, parameters, required role and handler.

use std::pin::Pin;

use corral_model::Role;

use crate::answer::Answer;
use crate::api::Api;
use crate::caller::Caller;
use crate::change::Change;
use crate::error::ApiError;
use crate::parameters::Parameters;
use crate::request::Request;

/// An API command.
pub(crate) struct Command {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) action: Action,
    pub(crate) is_async: bool,
    pub(crate) is_serialized: bool,
    /// Whether the command changes nothing.
    pub(crate) is_reading: bool,
    /// Whether the response holds a secret or a ticket.
    pub(crate) is_granting: bool,
    /// The lowest role that may call the command.
    pub(crate) role: Role,
    pub(crate) parameters: &'static [Parameter],
    /// Groups of parameters that this command shares with other commands, such as the pagination parameters.
    common: &'static [&'static [Parameter]],
}

/// A read-only handler that responds from the cached cluster state.
pub(crate) type ReadHandler = fn(&Request<'_>) -> Result<Answer, ApiError>;

/// A command handler that builds the transaction for a change to the cluster state, without committing it.
pub(crate) type ChangeHandler = fn(&Request<'_>) -> Result<Change, ApiError>;

/// An async handler, for commands that must wait before they can respond.
pub(crate) type AsyncHandler = for<'a> fn(&'a Api, Caller, &'a Parameters) -> HandlerFuture<'a>;

/// The future returned by an async handler.
pub(crate) type HandlerFuture<'a> = Pin<Box<dyn Future<Output = Result<Answer, ApiError>> + Send + 'a>>;

/// A command's handler.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    Read(ReadHandler),
    Change(ChangeHandler),
    Wait(AsyncHandler),
    /// Always returns an empty list. Used for resource kinds that clients query but Corral does not have.
    EmptyList,
}

impl Command {
    const fn new(name: &'static str, description: &'static str, action: Action) -> Self {
        Self {
            name,
            description,
            action,
            is_async: false,
            is_serialized: false,
            is_reading: matches!(action, Action::Read(_) | Action::EmptyList),
            is_granting: false,
            role: Role::User,
            parameters: &[],
            common: &[],
        }
    }

    /// Declares a read-only command.
    pub(crate) const fn read(name: &'static str, description: &'static str, look: ReadHandler) -> Self {
        Self::new(name, description, Action::Read(look))
    }

    /// Declares a command that changes the cluster state.
    pub(crate) const fn change(name: &'static str, description: &'static str, plan: ChangeHandler) -> Self {
        Self::new(name, description, Action::Change(plan))
    }

    /// Declares a command with an async handler.
    pub(crate) const fn wait(name: &'static str, description: &'static str, wait: AsyncHandler) -> Self {
        Self::new(name, description, Action::Wait(wait))
    }

    pub(crate) const fn empty_list(name: &'static str) -> Self {
        Self::new(name, "Returns an empty list; Corral has no resources of this kind", Action::EmptyList)
    }

    pub(crate) const fn takes(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    pub(crate) const fn shares(mut self, common: &'static [&'static [Parameter]]) -> Self {
        self.common = common;
        self
    }

    /// Marks the command as asynchronous: it responds with a job ID.
    pub(crate) const fn asynchronous(mut self) -> Self {
        self.is_async = true;
        self
    }

    /// Marks the command as serialized: each server runs only one such command at a time. Use this for
    /// commands that often change the same record, such as the rules of one public IP address. Otherwise
    /// parallel requests would keep conflicting until they run out of retries.
    pub(crate) const fn serialized(mut self) -> Self {
        self.is_serialized = true;
        self
    }

    /// Declares that an async handler changes nothing, so that read-only accounts may call the command.
    pub(crate) const fn only_reads(mut self) -> Self {
        self.is_reading = true;
        self
    }

    /// Declares that the response holds a secret, user data or a ticket. Read-only accounts may not call the
    /// command.
    pub(crate) const fn grants_access(mut self) -> Self {
        self.is_granting = true;
        self
    }

    /// Returns whether the caller's role allows the command.
    pub(crate) fn is_open_to(&self, caller: Caller) -> bool {
        caller.role >= self.role && (!caller.is_read_only || self.is_reading && !self.is_granting)
    }

    pub(crate) const fn only_for(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    /// Returns the command `name` of a table. A missing command is an error at compile time.
    pub(crate) const fn named(table: &'static [Self], name: &str) -> &'static Self {
        match table {
            [first, ..] if is_same(first.name.as_bytes(), name.as_bytes()) => first,
            [_, rest @ ..] => Self::named(rest, name),
            [] => panic!("the table has no command of this name"),
        }
    }

    /// Declares a command that adds fields to the rows of `list`, and so has its parameters and its role.
    pub(crate) const fn extends(self, list: &Self) -> Self {
        self.takes(list.parameters).shares(list.common).only_for(list.role).only_reads()
    }

    pub(crate) fn all_parameters(&self) -> impl Iterator<Item = &'static Parameter> {
        self.parameters.iter().chain(self.common.iter().copied().flatten())
    }
}

/// Compares bytes in a constant expression, where `==` is not available for slices.
const fn is_same(left: &[u8], right: &[u8]) -> bool {
    match (left, right) {
        ([a, left @ ..], [b, right @ ..]) => *a == *b && is_same(left, right),
        _ => left.is_empty() && right.is_empty(),
    }
}

/// A command parameter, as reported by `listApis`.
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) is_required: bool,
    rows: Rows,
}

/// How a filter parameter of a list command is evaluated. Some CloudStack filters refer to properties that
/// have the same value for all Corral resources, or that no Corral resource has.
#[derive(Clone, Copy)]
enum Rows {
    /// The command's handler applies the filter itself, or the parameter is not a filter.
    Vary,
    /// Every listed resource has this value for the filtered property, so filtering by any other value gives
    /// an empty list.
    AllHave(&'static str),
    /// No listed resource has the filtered property, so filtering by any value gives an empty list.
    NoneHas,
}

impl Parameter {
    pub(crate) const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    /// Declares that every Corral resource has `value` for the property that this list parameter filters on.
    /// Filtering by another value gives an empty list.
    pub(crate) const fn always(mut self, value: &'static str) -> Self {
        self.rows = Rows::AllHave(value);
        self
    }

    /// Declares that no Corral resource has the property that this list parameter filters on. Filtering by
    /// any value gives an empty list.
    pub(crate) const fn never(mut self) -> Self {
        self.rows = Rows::NoneHas;
        self
    }

    pub(crate) const fn matches_nothing(&self) -> bool {
        matches!(self.rows, Rows::NoneHas)
    }

    pub(crate) fn excludes_all_rows(&self, parameters: &Parameters) -> bool {
        match self.rows {
            Rows::Vary => false,
            Rows::AllHave(value) => !parameters.allows(self.name, value),
            Rows::NoneHas => parameters.is_set(self.name),
        }
    }
}

pub(crate) const fn parameter(name: &'static str, kind: &'static str) -> Parameter {
    Parameter { name, kind, is_required: false, rows: Rows::Vary }
}

pub(crate) const fn text(name: &'static str) -> Parameter {
    parameter(name, "string")
}

pub(crate) const fn id(name: &'static str) -> Parameter {
    parameter(name, "uuid")
}

pub(crate) const fn flag(name: &'static str) -> Parameter {
    parameter(name, "boolean")
}

pub(crate) const fn number(name: &'static str) -> Parameter {
    parameter(name, "integer")
}

pub(crate) const fn long(name: &'static str) -> Parameter {
    parameter(name, "long")
}

pub(crate) const fn list(name: &'static str) -> Parameter {
    parameter(name, "list")
}

pub(crate) const fn map(name: &'static str) -> Parameter {
    parameter(name, "map")
}

/// The search and pagination parameters of list commands.
pub(crate) const PAGE: &[Parameter] = &[text("keyword"), number("page"), number("pagesize")];

/// The parameters that filter a list by owner.
pub(crate) const OWNERS: &[Parameter] =
    &[text("account"), id("domainid"), flag("isrecursive"), flag("listall"), id("projectid")];

/// The list parameter that requests only the number of matching rows, without the rows.
pub(crate) const COUNT_ONLY: Parameter = flag("retrieveonlyresourcecount");

/// The parameters that select the owner of a new resource.
pub(crate) const OWNER: &[Parameter] = &[text("account"), id("domainid")];
