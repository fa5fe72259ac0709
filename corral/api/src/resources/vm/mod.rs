//! The API commands and responses for VMs.

mod answer;
mod deploy;
pub(super) mod lifecycle;
pub(super) mod list;
pub(super) mod metrics;
pub(super) mod migration;
pub(super) mod update;
pub(super) mod volumes;

pub(super) use self::answer::VmAnswer;
