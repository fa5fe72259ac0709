//! Quotas, which CloudStack calls resource limits.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The limit, total and available amount of each resource type. As in CloudStack, only the total is a number, and
/// the others may be `Unlimited`. Memory is in MiB and storage in GiB.
///
/// `Count` is the type of `vmtotal`, which `listApis` reports as an integer for accounts and as a long for domains.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Quotas<Count: Default> {
    pub vmlimit: String,
    pub vmtotal: Count,
    pub vmavailable: String,
    pub iplimit: String,
    pub iptotal: u64,
    pub ipavailable: String,
    pub volumelimit: String,
    pub volumetotal: u64,
    pub volumeavailable: String,
    pub snapshotlimit: String,
    pub snapshottotal: u64,
    pub snapshotavailable: String,
    pub templatelimit: String,
    pub templatetotal: u64,
    pub templateavailable: String,
    pub projectlimit: String,
    pub projecttotal: u64,
    pub projectavailable: String,
    pub networklimit: String,
    pub networktotal: u64,
    pub networkavailable: String,
    pub vpclimit: String,
    pub vpctotal: u64,
    pub vpcavailable: String,
    pub cpulimit: String,
    pub cputotal: u64,
    pub cpuavailable: String,
    pub memorylimit: String,
    pub memorytotal: u64,
    pub memoryavailable: String,
    pub primarystoragelimit: String,
    pub primarystoragetotal: u64,
    pub primarystorageavailable: String,
    pub secondarystoragelimit: String,
    pub secondarystoragetotal: f64,
    pub secondarystorageavailable: String,
    pub backuplimit: String,
    pub backuptotal: u64,
    pub backupavailable: String,
    pub backupstoragelimit: String,
    pub backupstoragetotal: u64,
    pub backupstorageavailable: String,
}

/// One quota of an account, a project or a domain.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceLimit {
    #[serde(flatten)]
    pub scope: QuotaScope,
    /// The limit, or -1 for none. Memory is in MiB and storage in GiB.
    pub max: i64,
    /// The limit that applies although `max` is -1. Only lists have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralmax: Option<u64>,
    /// The usage, in the unit of `max`. Only lists have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralused: Option<u64>,
}

/// The usage of one resource type by an account, a project or a domain.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceCount {
    #[serde(flatten)]
    pub scope: QuotaScope,
    /// Memory is in MiB and storage in bytes.
    pub resourcecount: u64,
}

/// The account, project or domain and the resource type to which a quota applies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaScope {
    /// Omitted for the quota of a project or a domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub projectid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    pub domainid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    pub domainpath: String,
    /// CloudStack's number for the resource type.
    pub resourcetype: String,
    pub resourcetypename: String,
}
