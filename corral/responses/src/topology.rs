//! The zone, its pods and clusters, and their capacity.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tag::Tag;

/// The only zone of a cloud.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Zone {
    pub id: String,
    pub name: String,
    pub networktype: String,
    pub allocationstate: String,
    pub dns1: String,
    pub internaldns1: String,
    pub guestcidraddress: String,
    pub localstorageenabled: bool,
    pub securitygroupsenabled: bool,
    pub dhcpprovider: String,
    pub tags: Vec<Tag>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Vec<Capacity>>,
}

/// A pod. Terraform and Ansible read the first item of the lists without checking their
/// length, so a pod without a range has one empty string in each.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Pod {
    pub id: String,
    pub name: String,
    pub zoneid: String,
    pub zonename: String,
    pub allocationstate: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub netmask: Option<String>,
    pub startip: Vec<String>,
    pub endip: Vec<String>,
    pub vlanid: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Vec<Capacity>>,
}

/// A cluster of hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Cluster {
    pub id: String,
    pub name: String,
    pub podid: String,
    pub podname: String,
    pub zoneid: String,
    pub zonename: String,
    pub allocationstate: String,
    pub clustertype: String,
    pub hypervisortype: String,
    pub managedstate: String,
    pub arch: String,
    pub cpuovercommitratio: String,
    pub memoryovercommitratio: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Vec<Capacity>>,
}

/// The total and the allocated amount of one resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Capacity {
    /// 0 for memory in bytes, 1 for CPU in MHz, 3 for storage pools and 9 for local storage, both in bytes.
    #[serde(rename = "type")]
    pub kind: u8,
    pub name: String,
    pub capacitytotal: u64,
    pub capacityused: u64,
    pub percentused: String,
}

/// A capacity, with the zone, pod or cluster that it covers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ZoneCapacity {
    #[serde(flatten)]
    pub capacity: Capacity,
    pub capacityallocated: u64,
    pub zoneid: String,
    pub zonename: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub podid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clusterid: Option<String>,
}
