//! The API commands that list CloudStack management servers. All hosts with the `api` role serve the same
//! state, so they are shown as a single server.

use corral_model::ZoneId;
use serde::Serialize;

use super::catalog::RELEASE;
use crate::answer::Answer;
use crate::command::{Command, PAGE, Parameter, flag, id, text};
use crate::error::ApiError;
use crate::request::Request;
use crate::rows::{filtered, keep, to_rows};

const FILTERS: &[Parameter] = &[id("id"), text("name"), text("version"), flag("peers")];

/// The API commands for management servers. Every role may call them, because CloudStack's Kubernetes
/// provider needs them to read the server version at startup.
pub(super) const COMMANDS: &[Command] = &[
    Command::read(
        "listManagementServers",
        "Lists a single management server entry, which represents the whole cloud",
        list,
    )
    .takes(FILTERS)
    .shares(&[PAGE]),
    Command::read(
        "listManagementServersMetrics",
        "Lists a single management server entry, which represents the whole cloud",
        list,
    )
    .takes(FILTERS)
    .shares(&[PAGE]),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let mut rows =
        to_rows([ServerAnswer { id: request.zone()?.0, name: "corral", state: "Up", version: RELEASE }]);
    keep(&mut rows, request.parameters, &["version"])?;
    filtered("managementserver", rows, request.parameters)
}

#[derive(Serialize)]
struct ServerAnswer {
    id: ZoneId,
    name: &'static str,
    state: &'static str,
    version: &'static str,
}
