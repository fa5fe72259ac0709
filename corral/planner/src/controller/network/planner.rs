//! The network planner's state, and the zone-wide counters.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::net::Ipv4Addr;

use corral_model::{
    EndpointOwner, Epoch, GatewayReport, HostId, Lease, NetworkCommand, NetworkCounters, NetworkEntry,
    NetworkId, NetworkSpec, PublicAddress, PublicAddressId, PublicAllocation, Resource as _, Transaction,
    Versioned, World, ZoneId,
};

use crate::controller::job::CurrentJob;
use crate::controller::round::Round;
use crate::machines::{Machine, machines};

/// The highest identifier that fits into a VXLAN header.
const VNI_MAX: u32 = (1 << 24) - 1;

pub(super) type NetworkJob<'a> = CurrentJob<'a, NetworkCommand>;

/// A network with its public addresses and unfinished jobs.
pub(super) struct StoredNetwork<'a> {
    pub(super) id: NetworkId,
    pub(super) entry: &'a NetworkEntry,
    pub(super) spec: &'a Versioned<NetworkSpec>,
    pub(super) requests: Vec<Request<'a>>,
    pub(super) jobs: Vec<NetworkJob<'a>>,
}

/// The records of one public address.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) id: PublicAddressId,
    pub(super) spec: &'a Versioned<PublicAddress>,
    pub(super) allocation: Option<&'a Versioned<PublicAllocation>>,
}

impl<'a> Request<'a> {
    pub(super) fn new(world: &'a World, id: PublicAddressId, spec: &'a Versioned<PublicAddress>) -> Self {
        Self { id, spec, allocation: world.public_addresses.status(id) }
    }

    /// Starts a transaction that fails if the request for the public address has changed since it was read.
    pub(super) fn check(&self, zone: ZoneId) -> Transaction {
        Transaction::default().check(PublicAddress::path(zone, self.id), self.spec)
    }

    pub(super) fn is_wanted(&self, network: &StoredNetwork<'_>) -> bool {
        !self.spec.released && !network.spec.deleted
    }
}

pub(super) struct NetworkPlanner<'r, 'w> {
    pub(super) world: &'w World,
    pub(super) round: &'r mut Round<'w>,
    counters: NetworkCounters,
    /// The znode of the zone's counters, as it will be after the changes planned so far.
    stored_counters: Option<Versioned<NetworkCounters>>,
    /// The highest epoch that a host reports for each network's gateway.
    pub(super) reported_epochs: BTreeMap<NetworkId, Epoch>,
    /// For each network, a gateway epoch that hosts have already seen. The network's gateway must get a
    /// higher epoch than this.
    pub(super) refused_epochs: BTreeMap<NetworkId, Epoch>,
    /// The hosts that can take a gateway. Computed on first use.
    pub(super) candidates: Option<Vec<HostId>>,
    /// The allocated addresses on the uplink. Computed on first use.
    pub(super) taken_on_uplink: Option<BTreeSet<Lease>>,
    /// The networks whose allocation this round has rewritten.
    pub(super) reallocated: BTreeSet<NetworkId>,
    /// The addresses of the cloud's own machines. Computed on first use.
    machines: Option<BTreeMap<Ipv4Addr, Machine<'w>>>,
}

impl<'r, 'w> NetworkPlanner<'r, 'w> {
    pub(super) fn new(round: &'r mut Round<'w>) -> Self {
        let world = round.world;
        let (mut reported_epochs, mut refused_epochs) = (BTreeMap::new(), BTreeMap::new());
        let raise = |epochs: &mut BTreeMap<NetworkId, Epoch>, network, epoch: Epoch| {
            epochs.entry(network).and_modify(|known| *known = epoch.max(*known)).or_insert(epoch);
        };
        for (_, report) in world.hosts.statuses() {
            for (&network, gateway) in &report.network.gateways {
                raise(&mut reported_epochs, network, gateway.epoch);
            }
            for (&network, &epoch) in &report.network.newer_gateways {
                raise(&mut refused_epochs, network, epoch);
            }
        }
        let stored_counters = world.network_counters.get(&round.zone).cloned();
        let counters = stored_counters.as_ref().map_or_default(|stored| stored.record);
        let (candidates, taken_on_uplink) = (None, None);
        Self {
            world,
            round,
            counters,
            stored_counters,
            reported_epochs,
            refused_epochs,
            candidates,
            taken_on_uplink,
            reallocated: BTreeSet::new(),
            machines: None,
        }
    }

    /// Returns the machine of the cloud that has an address on the uplink, if there is one.
    pub(super) fn machine_with(&mut self, address: Ipv4Addr) -> Option<Machine<'w>> {
        self.machines.get_or_insert_with(|| machines(self.world)).get(&address).copied()
    }

    pub(super) fn next_vni(&mut self) -> Option<u32> {
        self.counters.vni = self.counters.vni.checked_add(1).filter(|vni| *vni <= VNI_MAX)?;
        Some(self.counters.vni)
    }

    /// Returns a new gateway epoch, higher than any used in the zone. It also exceeds the epochs that hosts
    /// report, which can be ahead of the stored counter after a restore from a backup.
    pub(super) fn next_epoch(&mut self) -> Epoch {
        let known = self.reported_epochs.values().chain(self.refused_epochs.values());
        self.counters.epoch = known.copied().fold(self.counters.epoch, Epoch::max).next();
        self.counters.epoch
    }

    /// Adds a write of the zone's counters to the transaction being planned, if they have been incremented.
    pub(super) fn write_counters(&mut self) {
        let stored = self.stored_counters.as_ref();
        if stored.map_or_default(|stored| stored.record) == self.counters {
            return;
        }
        let path = NetworkCounters::path(self.round.zone, self.round.zone);
        self.round.push(Transaction::default().put(path, stored, &self.counters));
        match &mut self.stored_counters {
            Some(stored) => (stored.record, stored.version) = (self.counters, stored.version + 1),
            None => self.stored_counters = Some(Versioned::new(self.counters, 0)),
        }
    }
}

/// Returns whether a VM has an address in a network.
pub(super) fn has_nics(entry: &NetworkEntry) -> bool {
    entry.endpoints().any(|(_, endpoint)| matches!(endpoint.owner, EndpointOwner::Vm(_)))
}

/// Returns the report of a network's current gateway, if its host has written one that can be trusted.
pub(in crate::controller) fn gateway_report(world: &World, network: NetworkId) -> Option<&GatewayReport> {
    let gateway = world.nets.status(network)?.gateway?;
    let report = world.hosts.get(&gateway.host).filter(|host| !host.is_quiet())?.report.as_ref()?;
    report.network.gateways.get(&network).filter(|report| report.epoch == gateway.epoch)
}

/// Returns the gateway's report if it shows the network's current addresses and rules.
pub(super) fn current_report(world: &World, network: NetworkId) -> Option<&GatewayReport> {
    let report = gateway_report(world, network)?;
    (report.revision == world.nets.get(&network)?.gateway_revision()).then_some(report)
}
