//! Services, barriers and other groups: znodes whose children are ephemeral.

use serde::{Deserialize, Serialize};

/// Groups of ephemeral znodes other than locks, semaphores and elections.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Groups {
    /// The total number of groups.
    pub total: u64,
    /// Up to 200 groups, largest first.
    pub groups: Vec<Group>,
    /// The members that were asked. Empty without the `server` parameter.
    #[serde(default)]
    pub sources: Vec<crate::Source>,
}

/// A znode with ephemeral children.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// The path of the parent znode.
    pub path: String,
    /// The inferred kind of group.
    pub kind: GroupKind,
    /// The total number of members.
    pub length: u64,
    /// The first 100 members, ordered by name.
    pub members: Vec<GroupMember>,
}

/// The kind of a group, inferred from the names and data of its znodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GroupKind {
    /// A service whose members advertise their addresses, as in Curator's service discovery.
    Service,
    /// A barrier that is still waiting for members.
    ClosedBarrier,
    /// A barrier whose members have all arrived.
    OpenBarrier,
    /// Anything else.
    Group,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// The name of the member's znode.
    pub node: String,
    /// The session that owns the znode.
    pub session: String,
    /// The client's address, if it is connected to a server that was asked.
    pub address: Option<String>,
    /// The id of the server that the client is connected to, if known.
    #[serde(default)]
    pub server: Option<i64>,
    /// The znode's creation time, in milliseconds since the Unix epoch.
    pub since: i64,
    /// The address that the group member advertises in its znode's data, or else the beginning of that data.
    /// Null if the data is not text or the caller may not read it.
    pub about: Option<String>,
}
