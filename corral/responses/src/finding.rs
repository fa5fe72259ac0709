//! The differences that Corral has found after a restore of the cluster state. CloudStack has no such resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A difference between the restored cluster state and the VMs or the storage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreFinding {
    /// `Adopted`, `Waiting` or `Undecided`.
    pub state: String,
    /// `vm`, `stopped-vm`, `volume`, `disk`, `snapshot`, `storage`, `repository`, `host`, `network` or `rules`; for suspended access, `user`, `project`, `sshkey`,
    /// `webhook` or `setting`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The resource's name, or its ID if it has no record or is a `stopped-vm`.
    pub name: String,
    pub description: String,
}

/// The result of `readmitSuspendedAccess`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Readmission {
    /// One line for each suspension that has ended.
    pub done: Vec<String>,
    /// The number of suspensions that are left.
    pub remaining: usize,
}
