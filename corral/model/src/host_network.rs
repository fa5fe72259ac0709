//! The networking parts of a host's plan and report.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::fencing::Epoch;
use crate::id::{HostId, NetworkId, NicId, PublicAddressId, RuleId, VmId};
use crate::network::Lease;

/// A NIC with its allocated address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocatedNic {
    /// The NIC's id in the API.
    pub id: NicId,
    /// The network that the NIC is attached to.
    pub network: NetworkId,
    /// The NIC's address in that network.
    pub lease: Lease,
}

/// The networks that a host must provide. Empty while each host has its own separate guest network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNetworkPlan {
    /// The networks in which the host has a NIC or a gateway. The agent watches their records and removes all others.
    pub networks: BTreeSet<NetworkId>,
    /// The NICs of each VM that runs on the host or migrates to it. The default NIC comes first.
    pub nics: BTreeMap<VmId, Vec<AllocatedNic>>,
    /// The gateways that the host must run, with their epochs.
    pub gateways: BTreeMap<NetworkId, Epoch>,
    /// The host's own address in the shared network, if it asked for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Lease>,
    /// The number of gateways that the controller has taken away from the host so far. The agent copies this
    /// number into its report, to show which plan the report reflects.
    #[serde(default)]
    pub serial: u64,
}

impl HostNetworkPlan {
    /// Returns whether all fields are empty.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The observed networking state of a host. A change to a NIC on another host does not change this report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNetworkReport {
    /// The networks that exist on the host.
    pub networks: BTreeSet<NetworkId>,
    /// The NICs that are attached to the host's running VMs.
    pub nics: BTreeSet<NicId>,
    /// The gateways that exist on the host.
    pub gateways: BTreeMap<NetworkId, GatewayReport>,
    /// The reasons why networks do not work on this host, as messages for an administrator.
    pub troubles: BTreeMap<NetworkId, String>,
    /// The [serial](HostNetworkPlan::serial) of the plan that `gateways` reflects. With it, the controller
    /// can tell whether a missing gateway was removed or a lagging agent has not built it yet.
    #[serde(default)]
    pub serial: u64,
    /// The gateways for which the host has seen a higher epoch than the one in the cluster state. This can
    /// happen after a restore from a backup.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub newer_gateways: BTreeMap<NetworkId, Epoch>,
    /// The VMs for which the host has seen a newer instance than the one in the networks' address records,
    /// each with that instance's epoch and host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub newer_vms: BTreeMap<VmId, (Epoch, HostId)>,
}

impl HostNetworkReport {
    /// Returns whether all fields are empty.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The observed state of one gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayReport {
    /// The epoch of the gateway that this report describes.
    pub epoch: Epoch,
    /// The [revision](crate::NetworkEntry::gateway_revision) of the addresses and rules that the gateway has applied.
    pub revision: u64,
    /// The public addresses that the gateway holds.
    pub addresses: BTreeSet<PublicAddressId>,
    /// Whether the gateway has stopped sending on the uplink because it saw its address with a higher epoch.
    pub silenced: bool,
    /// The draining VMs that have no open load balancer connections left, with the epoch of each.
    pub drained: BTreeMap<VmId, Epoch>,
    /// The running members of each load balancer that fail their health check, or have not been checked yet.
    pub unhealthy: BTreeMap<RuleId, BTreeSet<VmId>>,
}
