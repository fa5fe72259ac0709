//! The record in which the controller names itself, the resources that it has set aside, and its findings on time.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::clock::Uptime;
use crate::id::{HostId, ZoneId};
use crate::resource::{Directory, plain_resource};
use crate::target::Target;

plain_resource!(ControllerStatus, ZoneId, Directory::Zone("controllers"));

/// The state of a zone's controller. A controller of an earlier release leaves the record of its predecessor in place.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerStatus {
    /// The controller's ZooKeeper session.
    pub session: i64,
    /// The resources whose changes keep failing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<SetAside>,
    /// The time for which this controller and its predecessors have run.
    #[serde(default)]
    pub uptime: Uptime,
    /// The hosts whose clocks disagreed with the others at the last comparison.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub wrong_clocks: BTreeMap<HostId, WrongClock>,
}

/// A clock that disagrees with those of other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongClock {
    /// How far the clock is ahead of the majority, or `None` if no majority agrees. Negative if it is behind.
    pub lead_minutes: Option<i64>,
}

/// A resource that the controller skips, except for occasional retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAside {
    /// The resource.
    pub resource: Target,
    /// The error of the failed transaction.
    pub reason: String,
}
