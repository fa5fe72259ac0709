//! The networking of a simulated host. The agent's cache can lag behind the cluster state, and the kernel's
//! network state survives agent restarts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::Arc;

use corral_model::{
    Endpoint, EndpointOwner, Epoch, GatewayReport, HostId, HostNetworkReport, Lease, NetworkId,
    PublicAddressId, VmId, World,
};
use corral_planner::fence::Fence;

/// The safety mechanisms of the simulated cloud. A test can disable one to show that it is needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fences {
    /// Whether address records change in the same transaction as their VM.
    pub(crate) atomic_pages: bool,
    /// Whether agents use [`Fence`] to refuse outdated address records.
    pub(crate) remembers_epochs: bool,
    /// Whether the controller waits for a network's previous gateways to be removed before freeing a public
    /// IP address.
    pub(crate) awaits_previous: bool,
    /// Whether an agent sets up a gateway only when the network's records have the same epoch as that
    /// gateway.
    pub(crate) matches_allocation: bool,
    /// Whether a host's status report says which version of the host's plan (desired state) was applied.
    pub(crate) reports_serial: bool,
    /// Whether a gateway's configuration revision includes a counter of address changes. The counter
    /// distinguishes two revisions that have the same addresses.
    pub(crate) counts_changes: bool,
    /// Whether a gateway waits for a VM's connections to end before it reports the VM as drained.
    pub(crate) awaits_connections: bool,
}

impl Fences {
    pub(crate) const ALL: Self = Self {
        atomic_pages: true,
        remembers_epochs: true,
        awaits_previous: true,
        matches_allocation: true,
        reports_serial: true,
        counts_changes: true,
        awaits_connections: true,
    };
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Kernel {
    pub(crate) lacks_bridge: bool,
    pub(crate) tables: BTreeMap<NetworkId, BTreeMap<Lease, Endpoint>>,
    pub(crate) gateways: BTreeMap<NetworkId, ModelGateway>,
}

impl Kernel {
    /// Closes some simulated load balancer connections, and opens a new connection to every VM that currently
    /// receives traffic.
    pub(crate) fn run_connections(&mut self, rng: &mut fastrand::Rng, ends_all: bool) {
        for gateway in self.gateways.values_mut() {
            gateway.connected.retain(|_| !ends_all && rng.u8(0..4) > 0);
            gateway.connected.extend(&gateway.serving);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelGateway {
    pub(crate) epoch: Epoch,
    revision: u64,
    pub(crate) addresses: BTreeMap<PublicAddressId, Ipv4Addr>,
    pub(crate) is_silenced: bool,
    /// The VMs to which the gateway sends new connections.
    pub(crate) serving: BTreeSet<VmId>,
    /// The VMs that have open connections.
    pub(crate) connected: BTreeSet<VmId>,
}

#[derive(Default)]
pub(crate) struct ModelNetworking {
    pub(crate) kernel: Kernel,
    /// Snapshots of the cluster state that are still queued for the agent's cache of its host plan. Network
    /// records are delivered through a separate cache.
    plans: VecDeque<Arc<World>>,
    networks: VecDeque<Arc<World>>,
    fence: Fence,
    /// The highest epoch and its host that this agent has programmed for each address and owner.
    highest: BTreeMap<(NetworkId, Lease), (EndpointOwner, Epoch, HostId)>,
    /// Whether the agent has ever routed an address to an older instance after routing it to a newer instance
    /// on another host.
    pub(crate) went_back: bool,
}

impl ModelNetworking {
    /// Restarts the agent. The kernel keeps its state.
    pub(crate) fn restart_agent(&mut self) {
        *self =
            Self { kernel: std::mem::take(&mut self.kernel), went_back: self.went_back, ..Self::default() };
    }

    /// Queues the current cluster state for delivery to each of the agent's caches. To simulate delay, up to
    /// `lag` older states stay ahead of it in each queue.
    pub(crate) fn receive(&mut self, current: &Arc<World>, mut lag: impl FnMut() -> usize) {
        for queue in [&mut self.plans, &mut self.networks] {
            queue.push_back(current.clone());
            queue.drain(..queue.len().saturating_sub(1 + lag()));
        }
    }

    pub(crate) fn set_caches(&mut self, plans: &Arc<World>, networks: &Arc<World>) {
        (self.plans, self.networks) = ([plans.clone()].into(), [networks.clone()].into());
    }

    /// Programs the kernel from the agent's caches, and returns the report. Returns `None` if the agent has not
    /// reached the ensemble since it started.
    pub(crate) fn apply(&mut self, id: HostId, current: &World, fences: Fences) -> Option<HostNetworkReport> {
        let plan = self.plans.front()?.hosts.get(&id)?.plan.as_ref()?.network.clone();
        let mut view = World::default();
        let planned = self.networks.front()?.nets.iter().filter(|(id, _)| plan.networks.contains(id));
        view.nets.extend(
            planned.filter(|(_, entry)| entry.status.is_some()).map(|(&id, entry)| (id, entry.clone())),
        );
        self.fence.update(&view);
        self.kernel.tables.retain(|network, _| plan.networks.contains(network));
        self.kernel.gateways.retain(|network, _| plan.gateways.contains_key(network));
        for (&network, entry) in view.nets.iter_mut() {
            if fences.remembers_epochs {
                self.fence.correct(network, entry);
            }
            let gateway = entry.status.as_mut().and_then(|status| status.record.gateway.as_mut());
            if let Some((gateway, &epoch)) =
                gateway.zip(plan.gateways.get(&network)).filter(|_| !fences.matches_allocation)
            {
                gateway.epoch = epoch;
            }
            let table = entry.endpoints().map(|(lease, endpoint)| (lease, endpoint.clone()));
            self.kernel.tables.insert(network, table.collect());
        }
        self.watch_epochs(&view);

        let mut report = HostNetworkReport::all_applied(&view, &plan);
        report.bridges.retain(|_| !self.kernel.lacks_bridge);
        for (network, applied) in &report.gateways {
            let (entry, gateway) = (&view.nets[network], self.kernel.gateways.entry(*network).or_default());
            if gateway.epoch != applied.epoch {
                *gateway = ModelGateway { epoch: applied.epoch, ..ModelGateway::default() };
            }
            let addresses = &entry.status.as_ref().unwrap().addresses;
            gateway.addresses = addresses.iter().map(|(&id, held)| (id, held.allocation.address)).collect();
            gateway.revision = applied.revision;
            let inners = entry.tiers().filter_map(|tier| view.nets.get(&tier)).chain([entry]);
            let serving =
                inners.flat_map(|inner| inner.endpoints()).filter_map(|(_, endpoint)| match endpoint.owner {
                    EndpointOwner::Vm(vm) if endpoint.host.is_some() && !endpoint.draining => Some(vm),
                    _ => None,
                });
            gateway.serving = serving.collect();
        }
        for (&network, gateway) in &self.kernel.gateways {
            let mut drained = report.gateways.remove(&network).map_or_default(|applied| applied.drained);
            drained.retain(|vm, _| !fences.awaits_connections || !gateway.connected.contains(vm));
            let lookalike = current.nets.get(&network).filter(|entry| {
                let status = entry.status.as_ref();
                !fences.counts_changes
                    && status.is_some_and(|it| it.addresses.keys().eq(gateway.addresses.keys()))
            });
            let reported = GatewayReport {
                epoch: gateway.epoch,
                revision: lookalike.map_or(gateway.revision, |entry| entry.gateway_revision()),
                addresses: gateway.addresses.keys().copied().collect(),
                silenced: gateway.is_silenced,
                drained,
                ..GatewayReport::default()
            };
            report.gateways.insert(network, reported);
        }
        report.networks = self.kernel.tables.keys().copied().collect();
        report.newer_gateways = self.fence.newer_gateways();
        report.newer_vms = self.fence.newer_vms();
        if !fences.reports_serial {
            report.serial = current.hosts[&id].plan.as_ref().unwrap().network.serial;
        }
        Some(report)
    }

    fn watch_epochs(&mut self, view: &World) {
        self.highest.retain(|(network, lease), (owner, ..)| {
            view.nets
                .get(network)
                .and_then(|entry| entry.endpoint(*lease))
                .is_some_and(|it| it.owner == *owner)
        });
        for (&network, entry) in &view.nets {
            for (lease, &Endpoint { owner, epoch, host, .. }) in entry.endpoints() {
                let Some(host) = host else { continue };
                let highest = self.highest.entry((network, lease)).or_insert((owner, epoch, host));
                self.went_back |= epoch < highest.1 && host != highest.2;
                if epoch > highest.1 {
                    *highest = (owner, epoch, host);
                }
            }
        }
    }
}
