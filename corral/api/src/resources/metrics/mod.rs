//! The commands that add measurements to the rows of another list command, and the usage history.

pub(super) mod hosts;
pub(super) mod recent_usage;
pub(super) mod storage;

use serde::de::DeserializeOwned;

use crate::command::{Action, Command};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::Page;

/// Runs a list command, whose rows are under `key`.
fn listed_by<T: DeserializeOwned>(
    command: &Command,
    key: &str,
    request: &Request<'_>,
) -> Result<Page<T>, ApiError> {
    let Action::Read(list) = command.action else {
        unreachable!("{} should answer from the cache", command.name)
    };
    Page::parse(list(request)?, key)
}

/// Formats bytes as CloudStack does, whose GB is 1024 MiB.
pub(super) fn gb(bytes: u64) -> String {
    format!("{:.2} GB", bytes as f64 / f64::from(1 << 30))
}
