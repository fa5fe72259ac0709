//! Builds a [`HostMemory`], and compares it with the stored records.

use alloc::collections::BTreeMap;

use crate::host::{DesiredState, HostPlan};
use crate::host_memory::{HostMemory, RememberedNetwork, RememberedVm, RestoredNetwork};
use crate::host_network::AllocatedNic;
use crate::id::{HostId, NetworkId, VmId};
use crate::network::Lease;
use crate::network_records::{EndpointOwner, NetworkEntry};
use crate::record::Versioned;
use crate::world::World;

impl HostMemory {
    /// Collects the records that a host has applied. `leases` are the addresses of the VMs that it has started in a network
    /// that does not span hosts.
    pub fn new<'a>(
        zxid: i64,
        plan: &HostPlan,
        networks: impl Iterator<Item = (NetworkId, &'a NetworkEntry)>,
        leases: &BTreeMap<VmId, Lease>,
    ) -> Self {
        let vm = |&id: &VmId| RememberedVm {
            epoch: plan.guests.get(&id).map(|it| it.epoch),
            nics: plan.network.nics.get(&id).cloned().unwrap_or_default(),
            lease: leases.get(&id).copied(),
            volumes: plan.storage.disks.get(&id).into_iter().flatten().map(|it| it.volume).collect(),
        };
        let network = |entry: &NetworkEntry| {
            // A tier's router is recorded nowhere else on a host that lacks the VPC's gateway.
            let is_tier = entry.spec.as_ref()?.parent().is_some();
            let running = entry
                .endpoints()
                .filter(|(_, it)| (is_tier || matches!(it.owner, EndpointOwner::Vm(_))) && it.host.is_some());
            Some(RememberedNetwork {
                spec: entry.spec.as_ref()?.record.clone(),
                allocation: entry.status.as_ref()?.record.clone(),
                endpoints: running.map(|(lease, endpoint)| (lease, endpoint.clone())).collect(),
                rules: entry.rules.iter().map(|(&id, it)| (id, Some(it.record.clone()))).collect(),
                groups: entry.groups.iter().map(|(&id, it)| (id, Some(it.record.clone()))).collect(),
                compared_zxid: 0,
            })
        };
        let present = plan.guests.iter().filter(|(_, it)| it.wish != DesiredState::Leave);
        Self {
            zxid,
            vms: present.map(|(id, _)| id).chain(plan.network.kept.keys()).map(|id| (*id, vm(id))).collect(),
            networks: networks.filter_map(|(id, entry)| Some((id, network(entry)?))).collect(),
        }
    }

    /// Returns the part that `host` reports to the controller. It omits the rules, the security groups and the addresses on
    /// other hosts that `stored` has too, so its size depends on the changes since the backup and not on the cloud.
    #[must_use]
    pub fn differences(&self, host: HostId, stored: &World) -> Self {
        let missing = NetworkEntry::default();
        let network = |id, known: &RememberedNetwork| {
            let entry = stored.nets.get(id).unwrap_or(&missing);
            let endpoints = known.endpoints.iter().filter(|&(&lease, it)| {
                it.host == Some(host) || entry.endpoint(lease).is_none_or(|stored| stored.owner != it.owner)
            });
            RememberedNetwork {
                spec: known.spec.clone(),
                allocation: known.allocation.clone(),
                endpoints: endpoints.map(|(&lease, endpoint)| (lease, endpoint.clone())).collect(),
                rules: differing(&known.rules, &entry.rules),
                groups: differing(&known.groups, &entry.groups),
                compared_zxid: stored.restored_network(*id).map_or(0, |it| it.zxid),
            }
        };
        let networks = self.networks.iter().map(|(id, known)| (*id, network(id, known))).collect();
        Self { zxid: self.zxid, vms: self.vms.clone(), networks }
    }
}

fn differing<Id: Copy + Ord, T: Clone + PartialEq>(
    known: &BTreeMap<Id, Option<T>>,
    stored: &BTreeMap<Id, Versioned<T>>,
) -> BTreeMap<Id, Option<T>> {
    let pairs = known.keys().chain(stored.keys()).map(|id| (id, known.get(id).and_then(Option::as_ref)));
    let pairs = pairs.filter(|&(id, known)| known != stored.get(id).map(|it| &it.record));
    pairs.map(|(&id, known)| (id, known.cloned())).collect()
}

impl World {
    /// Returns the origin of a network's records, if the network is older than the latest restore.
    pub fn restored_network(&self, id: NetworkId) -> Option<&RestoredNetwork> {
        let record = &self.restored_networks.get(&id)?.record;
        self.timelines.values().any(|it| it.restored_ms == record.restored_ms).then_some(record)
    }

    /// Iterates over the NICs of the VMs that run without a record.
    pub fn kept_nics(&self) -> impl Iterator<Item = &AllocatedNic> {
        let plans = self.hosts.values().filter_map(|host| Some(&host.plan.as_ref()?.network));
        plans.flat_map(|plan| plan.kept.keys().filter_map(|vm| plan.nics.get(vm)).flatten())
    }
}
