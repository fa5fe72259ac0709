//! The records that a host keeps on its own disk, and the controller's notes on following them after a restore of the
//! cluster state.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::fencing::Epoch;
use crate::host_network::AllocatedNic;
use crate::id::{NetworkId, RuleId, SecurityGroupId, VmId, VolumeId};
use crate::network::Lease;
use crate::network_records::{Endpoint, NetworkAllocation, NetworkSpec};
use crate::resource::{Directory, plain_resource};
use crate::rule::{Rule, SecurityGroup};

/// The VMs and networks that a host has last applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostMemory {
    /// The ensemble's zxid when the host read the records. It orders them against a backup and against other hosts.
    pub zxid: i64,
    /// The VMs that run on the host, or were last started there.
    pub vms: BTreeMap<VmId, RememberedVm>,
    /// The networks in which the host has a NIC, a gateway or an address.
    pub networks: BTreeMap<NetworkId, RememberedNetwork>,
}

/// A VM in a [`HostMemory`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RememberedVm {
    /// The epoch of the VM's assignment, or `None` if the VM runs without one.
    pub epoch: Option<Epoch>,
    /// The NICs of a running VM, if networks span hosts.
    pub nics: Vec<AllocatedNic>,
    /// The VM's address, if networks do not span hosts.
    pub lease: Option<Lease>,
    /// The attached volumes. The root volume may be missing.
    pub volumes: BTreeSet<VolumeId>,
}

/// A network in a [`HostMemory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedNetwork {
    /// The network's configuration.
    pub spec: NetworkSpec,
    /// The VXLAN identifier, gateway and public addresses.
    pub allocation: NetworkAllocation,
    /// The addresses of the running VMs of all hosts, and the router of a VPC's tier.
    pub endpoints: BTreeMap<Lease, Endpoint>,
    /// The gateway's rules. `None` stands for a stored rule that the host lacks.
    pub rules: BTreeMap<RuleId, Option<Rule>>,
    /// The security groups. `None` stands for a stored group that the host lacks.
    pub groups: BTreeMap<SecurityGroupId, Option<SecurityGroup>>,
    /// The [`RestoredNetwork::zxid`] of the records with which the [differences](HostMemory::differences) were computed.
    pub compared_zxid: i64,
}

plain_resource!(RestoredNetwork, NetworkId, Directory::Zone("restorednets"));

/// The origin of a network's records since a restore of the cluster state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredNetwork {
    /// The [restore](crate::Timeline::restored_ms) that this record is about.
    pub restored_ms: i64,
    /// The [zxid](HostMemory::zxid) of the newest host that the records have followed, or 0 if they are the backup's.
    pub zxid: i64,
    /// The ids that came from the backup or from a host, each with the version of its znode at that time: the network
    /// itself, and its rules, security groups and public addresses. Any other id or version is the work of a user since
    /// the restore, which no host may undo.
    pub inherited: BTreeMap<Uuid, i32>,
    /// Whether a host enforces the recorded rules.
    pub is_confirmed: bool,
    /// Whether the backup lacks the network.
    pub is_new: bool,
    /// The number of rules and security groups that were changed to match the hosts.
    pub changed_rules: usize,
    /// A description of each change to an address.
    pub adopted: BTreeSet<String>,
    /// The addresses and subnets that a host uses in this network, and that the records cannot give to it.
    pub conflicts: BTreeSet<String>,
}
