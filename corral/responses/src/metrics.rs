//! Resources with their current usage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field_group::group;
use crate::host::{Host, ManagementServer};
use crate::storage::{StoragePool, Volume};
use crate::topology::{Cluster, Zone};
use crate::vm::VirtualMachine;

/// A VM with its resource usage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VirtualMachineMetrics {
    #[serde(flatten)]
    pub vm: VirtualMachine,
    pub cputotal: String,
    pub memorytotal: String,
    #[serde(flatten, deserialize_with = "group")]
    pub usage: Option<VmUsage>,
    /// In bytes per second, like the other rates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralnetworkreadrate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralnetworkwriterate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corraldiskreadrate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corraldiskwriterate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralmemoryresidentkbs: Option<u64>,
}

/// The usage that a VM's host has measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VmUsage {
    pub cpuused: String,
    pub memorykbs: u64,
    pub diskioread: u64,
    pub diskiowrite: u64,
    pub diskiopstotal: u64,
    pub networkkbsread: u64,
    pub networkread: String,
    pub networkkbswrite: u64,
    pub networkwrite: String,
    pub diskkbsread: u64,
    pub diskread: String,
    pub diskkbswrite: u64,
    pub diskwrite: String,
}

/// A host with its resource usage. The measurements are omitted if the host did not respond.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostMetrics {
    #[serde(flatten)]
    pub host: Host,
    /// The numbers of running and of assigned VMs, such as `2 / 3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub systeminstances: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub powerstate: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cputotalghz: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuallocatedghz: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuused: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuusedghz: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memorytotalgb: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memoryallocatedgb: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memoryused: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memoryusedgb: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuloadaverage: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networkkbsread: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networkkbswrite: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networkread: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networkwrite: Option<String>,
    /// In bytes per second, like the other rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralnetworkreadrate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corralnetworkwriterate: Option<u64>,
    /// The free space for local disks, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corraldiskavailable: Option<u64>,
}

/// A cluster with the resource usage of its hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterMetrics {
    #[serde(flatten)]
    pub cluster: Cluster,
    /// The numbers of connected hosts and of all hosts, such as `2 / 3`.
    pub hosts: String,
    #[serde(flatten)]
    pub usage: GroupUsage,
}

/// The zone with the resource usage of its hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ZoneMetrics {
    #[serde(flatten)]
    pub zone: Zone,
    /// The numbers of enabled clusters and of all clusters, such as `2 / 3`.
    pub clusters: String,
    #[serde(flatten)]
    pub usage: GroupUsage,
}

/// The sums over the hosts of a cluster or zone. Allocation and usage are percentages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupUsage {
    pub state: String,
    pub cputotal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuallocated: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuused: Option<String>,
    pub memorytotal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memoryallocated: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memoryused: Option<String>,
}

/// A storage pool with its used space.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StoragePoolMetrics {
    #[serde(flatten)]
    pub pool: StoragePool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disksizeused: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disksizeusedgb: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disksizetotalgb: Option<String>,
    pub disksizeallocatedgb: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disksizeunallocatedgb: Option<String>,
}

/// A volume with its reads and writes, which are omitted unless its VM is running.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeMetrics {
    #[serde(flatten)]
    pub volume: Volume,
    pub sizegb: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diskioread: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diskiowrite: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diskiopstotal: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diskkbsread: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diskkbswrite: Option<u64>,
}

/// The management server with its load.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagementServerMetrics {
    #[serde(flatten)]
    pub server: ManagementServer,
    /// Only root administrators see the load.
    #[serde(flatten, deserialize_with = "group")]
    pub load: Option<ManagementServerLoad>,
}

/// The cloud's numbers of agents and jobs, and the load of the host that responds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagementServerLoad {
    pub agentcount: usize,
    pub agentscount: u64,
    pub pendingjobscount: u64,
    pub availableprocessors: usize,
    pub cpuload: String,
    pub systemmemorytotal: String,
    pub systemmemoryused: String,
    pub systemmemoryfree: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub collectiontime: String,
}
