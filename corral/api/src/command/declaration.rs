//! The declaration of a command: its name, parameters, role, event, response and handler. `listApis`, the API
//! reference and the check of a request's parameters are all derived from it.

use std::pin::Pin;

use corral_model::Role;
use corral_responses::Nothing;
use schemars::JsonSchema;

use super::parameter::Parameter;
use super::response::ResponseType;
use super::restriction::Restriction;
use crate::auth::caller::Caller;
use crate::change::Change;
use crate::context::acting::{EventType, Label};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::share::Lane;

/// An API command.
pub(crate) struct Command {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) action: Action,
    pub(crate) preparation: Option<Preparation>,
    pub(crate) is_async: bool,
    pub(crate) is_serialized: bool,
    pub(crate) lane: Lane,
    /// Whether the command changes nothing.
    pub(crate) is_reading: bool,
    /// Whether the response holds a secret or a ticket.
    pub(crate) is_granting: bool,
    /// The lowest role that may call the command.
    pub(crate) role: Role,
    pub(crate) parameters: &'static [Parameter],
    /// Groups of parameters that this command shares with other commands, such as the pagination parameters.
    common: &'static [&'static [Parameter]],
    /// The parameters that CloudStack defines for the command, but that Corral supports in part or not at all.
    pub(crate) restrictions: &'static [Restriction],
    pub(crate) event: EventType,
    pub(crate) response: Option<ResponseType>,
}

/// A read-only handler that responds from the cached cluster state.
pub(crate) type ReadHandler = fn(&Request<'_>) -> Result<Answer, ApiError>;

/// A command handler that builds the transaction for a change to the cluster state, without committing it.
pub(crate) type ChangeHandler = fn(&Request<'_>) -> Result<Change, ApiError>;

/// Turns the parameters of a request into those that its [`ChangeHandler`] reads.
pub(crate) type Preparation = fn(&Parameters) -> PreparationFuture<'_>;

/// The future returned by a [`Preparation`].
pub(crate) type PreparationFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Parameters, ApiError>> + Send + 'a>>;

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
            preparation: None,
            is_async: false,
            is_serialized: false,
            lane: match action {
                Action::Read(_) | Action::EmptyList => Lane::Read,
                Action::Change(_) => Lane::Change,
                Action::Wait(_) => Lane::Wait,
            },
            is_reading: matches!(action, Action::Read(_) | Action::EmptyList),
            is_granting: false,
            role: Role::User,
            parameters: &[],
            common: &[],
            restrictions: &[],
            event: EventType { name: "", resource: "" },
            response: None,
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
            .returns::<Nothing>()
    }

    pub(crate) const fn takes(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    pub(crate) const fn shares(mut self, common: &'static [&'static [Parameter]]) -> Self {
        self.common = common;
        self
    }

    pub(crate) const fn restricts(mut self, restrictions: &'static [Restriction]) -> Self {
        self.restrictions = restrictions;
        self
    }

    /// Declares the event that the command records, and the type of the changed resource, which may be empty. Use
    /// CloudStack's names wherever it has them.
    pub(crate) const fn event(mut self, name: &'static str, resource: &'static str) -> Self {
        self.event = EventType { name, resource };
        self
    }

    /// Declares the type of the returned object. For a list it is the type of a row, and for an asynchronous command
    /// that of the job's result.
    pub(crate) const fn returns<T: JsonSchema>(mut self) -> Self {
        self.response = Some(ResponseType::of::<T>());
        self
    }

    /// Declares slow work that precedes a change. The handler itself must be fast, because it runs again after each
    /// conflict, and the state cache cannot be updated meanwhile.
    pub(crate) const fn prepared_by(mut self, preparation: Preparation) -> Self {
        self.preparation = Some(preparation);
        self
    }

    /// Marks the command as asynchronous: it responds with a job ID.
    pub(crate) const fn asynchronous(mut self) -> Self {
        self.is_async = true;
        self
    }

    /// Marks the command as serialized: each server runs only one such command at a time. Use this for
    /// commands that often change the same record, such as the rules of one public IP address. Otherwise
    /// parallel requests would keep conflicting until they run out of retries. It keeps nothing unique:
    /// for that, declare a key in [`corral_planner::integrity`].
    pub(crate) const fn serialized(mut self) -> Self {
        self.is_serialized = true;
        self
    }

    /// Declares that an async handler hashes a password, for which the logins of all accounts may have to wait.
    pub(crate) const fn hashes_password(mut self) -> Self {
        self.lane = Lane::Change;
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

    pub(crate) fn is_list(&self) -> bool {
        self.name.starts_with("list") || self.name.starts_with("find")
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

    pub(crate) const fn label(&self) -> Label {
        Label { command: self.name, event: self.event.name }
    }

    /// Returns a request whose changes are recorded under this command. Use it for the part of another command's
    /// work that this command usually does, such as the data volume of a new VM.
    pub(crate) const fn within<'a>(&self, request: &Request<'a>) -> Request<'a> {
        Request { label: self.label(), ..*request }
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
