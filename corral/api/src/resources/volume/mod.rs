//! The API commands for volumes.

pub(super) mod change;
pub(super) mod create;
mod job;
pub(super) mod list;
pub(super) mod transfer;

pub(super) use self::job::{check, operation, queue, queue_with_restart};
