//! The requests and responses of operators' actions: limits, locks, reloads and backups.

use serde::{Deserialize, Serialize};

/// The limit rules in force.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// One entry for each rule on each server.
    pub limits: Vec<Limit>,
    /// The members that were asked.
    pub sources: Vec<crate::Source>,
}

/// A limit rule on one server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limit {
    /// The server id; 0 for a standalone server.
    pub server: i64,
    /// The rule's name.
    pub name: String,
    /// The rule, such as `address=10.0.0.7 rate=50`.
    pub rule: String,
    /// The remaining lifetime; null for a rule from the configuration file.
    pub expires_in_seconds: Option<u64>,
    /// The number of connections that the rule applies to.
    pub connections: u64,
    /// The number of requests that the rule has delayed.
    pub delayed_requests: u64,
}

/// A request to set a temporary limit rule on every member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetLimit {
    /// The rule's name. An existing temporary rule of this name is replaced.
    pub name: String,
    /// The rule, such as `address=10.0.0.7 rate=50`.
    pub rule: String,
    /// The rule's lifetime. Defaults to 3600.
    pub seconds: Option<u32>,
}

/// The results of an action on several members.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Outcomes {
    /// The result on each member.
    pub servers: Vec<Outcome>,
}

/// The result of an action on one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    /// The server id; 0 for a standalone server.
    pub server: i64,
    /// The reason why the action failed or was not confirmed; null if it succeeded.
    pub error: Option<String>,
}

/// The response to releasing a lock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReleasedLock {
    /// The path of the deleted znode.
    pub path: String,
    /// The session that owned the znode.
    pub session: String,
}

/// A request to change the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TransferLeader {
    /// The next leader. Defaults to the follower that is least behind.
    pub server: Option<i64>,
}

/// A request to reload the configuration file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Reload {
    /// The member to reload. Defaults to every member.
    pub server: Option<i64>,
    /// Whether to only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// The results of a reload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reloaded {
    /// Whether the servers only reported what would change.
    pub dry_run: bool,
    /// The result on each member.
    pub servers: Vec<ServerReload>,
}

/// The result of a reload on one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServerReload {
    /// The server id; 0 for a standalone server.
    pub server: i64,
    /// The reason why the reload failed or was not confirmed; null if it succeeded.
    pub error: Option<String>,
    /// The changes that are now in effect, as `key: old -> new`.
    pub applied: Vec<String>,
    /// The changes that take effect at the next start.
    pub needs_restart: Vec<String>,
    /// Warnings about the file.
    pub notices: Vec<String>,
}
