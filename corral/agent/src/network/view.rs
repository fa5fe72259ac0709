//! The part of the cluster state that determines a host's networks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_model::{
    Epoch, HostId, HostNetworkPlan, NetworkEntry, NetworkId, Peer, VmId, ZoneId, ZoneNetworking,
};

/// A snapshot of the records that a host's networks depend on. The records may be from slightly different moments.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) zone: ZoneId,
    pub(super) host: HostId,
    pub(super) networking: ZoneNetworking,
    pub(super) plan: HostNetworkPlan,
    /// The VMs that are migrating to this host, or have migrated to it.
    pub(super) arrivals: BTreeSet<VmId>,
    /// The networks that this host needs and whose records have been loaded. An address in them never reverts
    /// to an older instance (a lower epoch) of its owner.
    pub(super) networks: BTreeMap<NetworkId, Arc<NetworkEntry>>,
    pub(super) peers: Arc<BTreeMap<HostId, Peer>>,
    /// The gateways for which this host has seen a higher epoch than the one in the cluster state.
    pub(super) newer_gateways: BTreeMap<NetworkId, Epoch>,
    /// The VMs for which this host has seen a newer instance than the one in the networks' address records,
    /// each with that instance's epoch and host.
    pub(super) newer_vms: BTreeMap<VmId, (Epoch, HostId)>,
    /// The networks whose namespace and bridge exist on this host.
    pub(super) ready: BTreeSet<NetworkId>,
}

impl View {
    /// Returns the view of a host that has no networks.
    pub(super) fn new(zone: ZoneId, host: HostId) -> Self {
        Self {
            zone,
            host,
            networking: ZoneNetworking::default(),
            plan: HostNetworkPlan::default(),
            arrivals: BTreeSet::new(),
            networks: BTreeMap::new(),
            peers: Arc::default(),
            newer_gateways: BTreeMap::new(),
            newer_vms: BTreeMap::new(),
            ready: BTreeSet::new(),
        }
    }

    /// Returns whether `other` has the same records, without comparing the contents of networks.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.networking, &self.plan, &self.ready) == (&other.networking, &other.plan, &other.ready)
            && self.newer_gateways == other.newer_gateways
            && self.newer_vms == other.newer_vms
            && Arc::ptr_eq(&self.peers, &other.peers)
            && self.networks.keys().eq(other.networks.keys())
            && self.networks.values().zip(other.networks.values()).all(|(a, b)| Arc::ptr_eq(a, b))
    }
}
