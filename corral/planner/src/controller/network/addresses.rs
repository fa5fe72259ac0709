//! Allocates public IP addresses, and frees released ones once no gateway can still be using them.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use corral_model::{
    Agent, Failure, FailureKind, GatewayAddress, Lease, NetworkAllocation, NetworkCommand, PublicAddress,
    PublicAddressId, PublicAllocation, PublicRange, Resource as _, Transaction, path,
};

use super::planner::{NetworkPlanner, Request, StoredNetwork, current_report};
use crate::controller::{nic, timeline};
use crate::machines::machines;

/// Converts a public IP address that was taken from the shared network to a `Lease`. Returns `None` if the
/// address belongs to the hosts' external network instead.
pub(super) fn shared_lease(allocation: &PublicAllocation) -> Option<Lease> {
    allocation.range.is_none().then_some(Lease(allocation.address))
}

impl NetworkPlanner<'_, '_> {
    /// Fails each job whose requested public IP address cannot be allocated, and deletes the address request.
    /// Returns whether any job failed.
    pub(super) fn fail_unallocatable(&mut self, network: &StoredNetwork<'_>) -> bool {
        for request in network.requests.iter().filter(|it| it.allocation.is_none() && it.is_wanted(network)) {
            let job = network.jobs.iter().find(|job| job.command == NetworkCommand::Associate(request.id));
            if let Some(job) = job
                && self.round.has_room()
                && let Err(text) = self.choose_address(network, request.spec)
            {
                let removal = self.free(request);
                job.finish(self.round, removal, Some(Failure::new(FailureKind::NoRoom, text)));
            }
        }
        self.round.has_decided()
    }

    /// Allocates the public IP addresses requested for a network, and updates the list of addresses that its
    /// gateway must have.
    pub(super) fn update_addresses(&mut self, network: &StoredNetwork<'_>, after: &mut NetworkAllocation) {
        let (zone, before) = (self.round.zone, core::mem::take(&mut after.addresses));
        for request in network.requests.iter().filter(|request| request.is_wanted(network)) {
            let allocation = match request.allocation {
                Some(allocation) => self.unless_in_conflict(allocation.record),
                None if self.round.has_room() => self.allocate(network, request),
                None => continue,
            };
            match allocation {
                Ok(allocation) => {
                    let (source_nat, static_nat) = (request.spec.source_nat, request.spec.static_nat);
                    let tier = static_nat.and(request.spec.tier);
                    let static_nat_address = static_nat.and(request.spec.static_nat_address);
                    after.addresses.insert(
                        request.id,
                        GatewayAddress { allocation, source_nat, tier, static_nat, static_nat_address },
                    );
                }
                Err(text) => after.remark = Some(text),
            }
        }
        if after.addresses == before {
            return;
        }
        after.address_changes += 1;
        let all: BTreeSet<_> = before.keys().chain(after.addresses.keys()).collect();
        for &id in all.into_iter().filter(|id| before.get(id) != after.addresses.get(id)) {
            let spec = self.world.public_addresses.spec(id);
            self.round.push(Transaction::default().check_same(PublicAddress::path(zone, id), spec));
        }
    }

    /// Keeps an address off its gateway while a host has it too, because the whole cloud depends on that host.
    fn unless_in_conflict(&mut self, allocation: PublicAllocation) -> Result<PublicAllocation, String> {
        match allocation.range.and_then(|_| self.machine_with(allocation.address)) {
            Some(machine) => Err(format!(
                "the public address {} belongs to {machine}, so the gateway does not use it; give that machine another address",
                allocation.address
            )),
            None => Ok(allocation),
        }
    }

    fn allocate(
        &mut self,
        network: &StoredNetwork<'_>,
        request: &Request<'_>,
    ) -> Result<PublicAllocation, String> {
        let (zone, allocation) = (self.round.zone, self.choose_address(network, request.spec)?);
        let lease = Lease(allocation.address);
        // The first znode fails the transaction if the address is taken in a record that the cache lacks.
        let mut transaction = Transaction::default()
            .create(path::lease(zone, lease), &request.id)
            .create(PublicAddress::status_path(zone, request.id), &allocation);
        if let Some(id) = allocation.range {
            self.taken_on_uplink.get_or_insert_default().insert(lease);
            transaction =
                transaction.check_same(PublicRange::path(zone, id), self.world.public_ranges.get(&id));
        } else if let Some(shared) = self.world.network(self.round.shared_network()) {
            self.round.addresses.reserve(shared, lease);
        }
        self.round.push(transaction);
        Ok(allocation)
    }

    /// Finds a free address: in a range if the zone has an uplink, and otherwise in the shared network.
    fn choose_address(
        &mut self,
        network: &StoredNetwork<'_>,
        spec: &PublicAddress,
    ) -> Result<PublicAllocation, String> {
        let world = self.world;
        if network.id != self.round.shared_network() && network.spec.account != Some(spec.account) {
            return Err("a public address must belong to the account that owns its network".into());
        }
        let is_host = |agent| matches!(agent, Agent::Host(_));
        if let Some(reason) = timeline::describe(world).filter(|_| timeline::unreported(world).any(is_host)) {
            return Err(format!(
                "{reason}, so any free public address may be in use; start Corral on the absent hosts, remove them, \
                 or run `corral set restore.await.hosts false`"
            ));
        }
        let has_uplink = world.zone().is_some_and(|(_, zone)| zone.networking.uplink.is_some());
        let (found, remedy) = if has_uplink {
            (
                self.find_on_uplink(network, spec),
                "release a public address, or add a range with `corral ip range` (createVlanIpRange in the API)",
            )
        } else {
            (
                self.find_in_shared(spec),
                "release a public address, or set network.uplink and add a range with `corral ip range` (createVlanIpRange in the API)",
            )
        };
        found.ok_or_else(|| match spec.requested {
            Some(address) => format!("{address} is not a free public address; choose another"),
            None => format!("all public addresses are taken; {remedy}"),
        })
    }

    fn find_in_shared(&mut self, spec: &PublicAddress) -> Option<PublicAllocation> {
        let shared = self.world.network(self.round.shared_network())?;
        let Lease(address) = match spec.requested.map(Lease) {
            Some(lease) => self.round.addresses.is_free(shared, lease).then_some(lease)?,
            None => self.round.addresses.highest_free(shared)?,
        };
        Some(PublicAllocation { address, subnet: shared.range(), router: shared.router, range: None })
    }

    fn find_on_uplink(
        &mut self,
        network: &StoredNetwork<'_>,
        spec: &PublicAddress,
    ) -> Option<PublicAllocation> {
        let taken = self.taken_on_uplink.get_or_insert_with(|| {
            let allocated =
                self.world.public_addresses.statuses().map(|(_, allocation)| Lease(allocation.address));
            let of_machines = machines(self.world).into_keys().map(Lease);
            allocated.chain(self.round.addresses.blocked.iter().copied()).chain(of_machines).collect()
        });
        let free = self.world.public_ranges.specs().filter_map(|(id, range)| {
            let (first, last) =
                spec.requested.map_or((range.first, range.last), |address| (address, address));
            let mut addresses = first.max(range.first)..=last.min(range.last);
            let address =
                addresses.find(|address| *address != range.router && !taken.contains(&Lease(*address)))?;
            Some(PublicAllocation { address, subnet: range.subnet, router: range.router, range: Some(id) })
        });
        // A gateway has one default route, so it is best served by addresses of one subnet.
        let held = || network.requests.iter().filter_map(|request| request.allocation);
        free.min_by_key(|free| !held().any(|held| held.subnet == free.subnet))
    }

    /// Returns whether a network's current gateway has reported removing a public IP address, and cannot add
    /// it back based on outdated records.
    pub(super) fn gateway_has_dropped(&self, network: &StoredNetwork<'_>, address: PublicAddressId) -> bool {
        network.entry.status.as_ref().is_some_and(|allocation| {
            let has_reported =
                || current_report(self.world, network.id).is_some_and(|it| !it.addresses.contains(&address));
            !allocation.addresses.contains_key(&address) && (allocation.gateway.is_none() || has_reported())
        })
    }

    /// Returns the transaction that deletes an address's records and makes it available again.
    pub(super) fn free(&mut self, request: &Request<'_>) -> Transaction {
        let (zone, mut transaction) = (self.round.zone, Transaction::default());
        if let Some(allocation) = request.allocation {
            let (shared, lease) = (self.round.shared_network(), Lease(allocation.address));
            transaction = match shared_lease(allocation) {
                Some(lease) => nic::release(self.round, transaction, shared, lease),
                None => transaction.delete(path::lease(zone, lease)),
            };
            transaction = transaction.delete(PublicAddress::status_path(zone, request.id));
        }
        transaction.delete_unchanged(PublicAddress::path(zone, request.id), request.spec)
    }
}
