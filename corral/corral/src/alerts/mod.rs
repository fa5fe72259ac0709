//! Alerts: the `corral alerts` command, and the sending of webhook messages in `corral up`.

pub(crate) mod command;
pub(crate) mod sender;
mod webhook;
