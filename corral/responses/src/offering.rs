//! The sizes of VMs and volumes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The ID of the built-in service offering whose VMs get their CPUs and memory from the `details` parameter.
pub const CUSTOM_OFFERING: &str = "00000000-0000-4000-8000-00000000c057";

/// A size of VMs. `memory` is in MiB and `rootdisksize` in GiB.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServiceOffering {
    pub id: String,
    pub name: String,
    pub displaytext: String,
    pub cpunumber: u32,
    pub cpuspeed: u32,
    pub memory: u32,
    pub offerha: bool,
    /// The rate of each NIC in Mbit/s, if the offering has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networkrate: Option<u32>,
    pub rootdisksize: u64,
    #[serde(flatten)]
    pub disk_rates: DiskRates,
    pub iscustomized: bool,
    pub issystem: bool,
    pub defaultuse: bool,
    pub storagetype: String,
    pub provisioningtype: String,
    pub state: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosttags: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storagetags: Option<String>,
    pub limitcpuuse: bool,
    pub isvolatile: bool,
    pub encryptroot: bool,
    #[serde(rename = "cacheMode", skip_serializing_if = "Option::is_none")]
    pub cache_mode: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diskofferingstrictness: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dynamicscalingenabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hypervisorsnapshotreserve: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purgeresources: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sortkey: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zoneid: Option<String>,
}

/// A size of data volumes. `disksize` is in GiB.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DiskOffering {
    pub id: String,
    pub name: String,
    pub displaytext: String,
    pub disksize: u64,
    pub iscustomized: bool,
    pub storagetype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<String>,
    pub provisioningtype: String,
    pub disksizestrictness: bool,
    pub displayoffering: bool,
    #[serde(flatten)]
    pub disk_rates: DiskRates,
    pub encrypt: bool,
    pub state: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: String,
    #[serde(rename = "cacheMode", skip_serializing_if = "Option::is_none")]
    pub cache_mode: Option<String>,
    /// Present if storage hosts cache the writes to the offering's volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralwriteback: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hypervisorsnapshotreserve: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sortkey: Option<i32>,
}

/// The I/O limits of a disk, per second. The `Max` fields limit bursts, whose length is in seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct DiskRates {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_read_rate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_read_rate_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_read_rate_max_length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_write_rate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_write_rate_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_write_rate_max_length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops_read_rate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops_read_rate_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops_read_rate_max_length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops_write_rate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops_write_rate_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops_write_rate_max_length: Option<u64>,
}
