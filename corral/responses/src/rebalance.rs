//! Rebalancing plans, which CloudStack calls DRS plans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A list of migrations that even out a cluster's load. A proposed plan has no `id`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RebalancePlan {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub clusterid: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub migrations: Vec<RebalanceStep>,
    /// The hosts whose load a proposed plan changes. CloudStack has no such field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostLoad>,
}

/// One migration of a plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RebalanceStep {
    pub virtualmachineid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtualmachinename: Option<String>,
    pub sourcehostid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sourcehostname: Option<String>,
    pub destinationhostid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destinationhostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobstatus: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errortext: Option<String>,
}

/// The allocated share of a host's CPU or memory, whichever is higher, in percent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostLoad {
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub loadbefore: u64,
    pub loadafter: u64,
}
