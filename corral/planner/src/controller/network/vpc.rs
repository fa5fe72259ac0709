//! Connects a VPC's gateway to its tiers.
//!
//! The routers of all tiers move in the transaction that moves the gateway. A deleted tier is first disconnected, then
//! removed like any other network, and finally dropped from the VPC's record.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use corral_model::{
    Gateway, Lease, NetworkAllocation, NetworkId, NetworkRole, NetworkSpec, Resource as _, Transaction,
    ZoneId,
};

use super::planner::{NetworkPlanner, StoredNetwork, current_report, has_nics};
use crate::controller::host;

/// Iterates over the tiers that a VPC's record lists.
fn listed<'a>(network: &StoredNetwork<'a>) -> impl Iterator<Item = NetworkId> + use<'a> {
    network.spec.as_vpc().into_iter().flat_map(|vpc| vpc.tiers.keys().copied())
}

/// Returns whether a deleted network may be removed: no tier names a VPC any more, and no gateway routes a tier.
pub(super) fn is_detached(network: &StoredNetwork<'_>) -> bool {
    let is_routed = network.spec.parent().is_some() && network.entry.endpoints().next().is_some();
    !is_routed && listed(network).next().is_none()
}

/// If the tier of a rule or address is gone, returns a transaction that checks this at commit time.
pub(super) fn has_lost_tier(
    zone: ZoneId,
    network: &StoredNetwork<'_>,
    tier: Option<NetworkId>,
) -> Option<Transaction> {
    let tier = tier.filter(|&tier| !listed(network).any(|it| it == tier))?;
    Some(Transaction::default().check_absent(NetworkSpec::path(zone, tier)))
}

impl<'w> NetworkPlanner<'_, 'w> {
    /// Iterates over the tiers of a VPC that are not being deleted. A tier of another account is never connected, even if
    /// the API has accepted it.
    pub(super) fn kept_tiers<'a>(
        &self,
        network: &StoredNetwork<'a>,
    ) -> impl Iterator<Item = NetworkId> + use<'a, 'w> {
        let (world, owner) = (self.world, (Some(network.id), network.spec.account));
        listed(network).filter(move |tier| {
            let entry = world.nets.get(tier);
            entry.and_then(|entry| entry.spec.as_ref()).is_some_and(|spec| {
                (spec.parent(), spec.account) == owner && (!spec.deleted || entry.is_some_and(has_nics))
            })
        })
    }

    /// Returns whether a deleted tier is disconnected, but all earlier gateways that may still serve it are on lost hosts.
    pub(super) fn awaits_lost_gateway(&self, tier: &StoredNetwork<'_>) -> bool {
        let previous =
            tier.spec.parent().and_then(|vpc| self.world.nets.status(vpc)).map(|it| &it.previous_gateways);
        is_detached(tier)
            && previous.is_some_and(|hosts| {
                !hosts.is_empty() && hosts.keys().all(|&it| !host::is_alive(self.world, it))
            })
    }

    /// Makes `transaction` fail if the record of `tier` has changed since it was read.
    pub(super) fn check_tier(&self, transaction: Transaction, tier: NetworkId) -> Transaction {
        transaction.check_same(NetworkSpec::path(self.round.zone, tier), self.world.nets.spec(tier))
    }

    /// Returns the addresses that a gateway has in the networks that it serves.
    pub(super) fn inner_addresses(
        &self,
        network: &StoredNetwork<'_>,
        allocation: &NetworkAllocation,
        gateway: Gateway,
    ) -> Vec<(NetworkId, Lease)> {
        if network.spec.as_vpc().is_none() {
            return [(network.id, gateway.inner)].into();
        }
        allocation.tiers.iter().filter_map(|&tier| Some((tier, self.router_of(tier)?))).collect()
    }

    fn router_of(&self, tier: NetworkId) -> Option<Lease> {
        self.world.nets.spec(tier).map(|spec| Lease(spec.router))
    }

    /// Updates the tiers of a VPC's gateway in its allocation and in its host's plan, and frees the routers' addresses of
    /// the others.
    pub(super) fn update_tiers(&mut self, network: &StoredNetwork<'_>, after: &mut NetworkAllocation) {
        if network.spec.as_vpc().is_none() {
            return;
        }
        let kept: BTreeSet<_> = self.kept_tiers(network).filter(|_| after.gateway.is_some()).collect();
        let before = core::mem::replace(&mut after.tiers, kept);
        let changed: BTreeSet<_> = before.symmetric_difference(&after.tiers).copied().collect();
        for tier in changed {
            // A dual-stack tier gives the gateway an address on the uplink.
            after.address_changes +=
                u64::from(self.world.nets.spec(tier).is_some_and(|it| it.ipv6.is_some()));
            let mut transaction = self.check_tier(Transaction::default(), tier);
            if let Some(router) = self.router_of(tier).filter(|_| before.contains(&tier)) {
                transaction = self.round.set_endpoint(transaction, tier, router, None);
            }
            self.round.push(transaction);
        }
        let Some(Gateway { host, .. }) = after.gateway else { return };
        let is_planned = self.round.ledger.host_plan(host).is_some_and(|plan| {
            let own = plan.network.tiers.iter().filter(|(_, vpc)| **vpc == network.id);
            own.map(|(tier, _)| tier).eq(&after.tiers)
        });
        if !is_planned {
            let transaction = self.round.change_host(Transaction::default(), host, |plan| {
                plan.network.tiers.retain(|_, vpc| *vpc != network.id);
                plan.network.tiers.extend(after.tiers.iter().map(|&tier| (tier, network.id)));
            });
            self.round.push(transaction);
        }
    }

    /// Unless a gateway of a VPC may still hold the IPv6 subnet of `network`, returns a transaction that checks this
    /// at commit time.
    pub(super) fn has_freed_subnet(&self, network: &StoredNetwork<'_>) -> Option<Transaction> {
        let vpc =
            network.spec.ipv6.and(network.spec.parent()).filter(|&vpc| self.world.nets.spec(vpc).is_some());
        let Some(vpc) = vpc else { return Some(Transaction::default()) };
        let allocation = self.world.nets.status(vpc).filter(|_| !self.reallocated.contains(&vpc))?;
        let is_free = allocation.previous_gateways.is_empty()
            && !allocation.tiers.contains(&network.id)
            && (allocation.gateway.is_none() || current_report(self.world, vpc).is_some());
        is_free
            .then(|| Transaction::default().check(NetworkSpec::status_path(self.round.zone, vpc), allocation))
    }

    /// Drops the tiers that no longer exist from a VPC's record. Returns whether there were any.
    pub(super) fn forget_removed_tiers(&mut self, network: &StoredNetwork<'_>) -> bool {
        let removed: Vec<_> = listed(network).filter(|&tier| self.world.nets.spec(tier).is_none()).collect();
        let Some(mut vpc) = network.spec.as_vpc().filter(|_| !removed.is_empty()).cloned() else {
            return false;
        };
        vpc.tiers.retain(|tier, _| !removed.contains(tier));
        let spec = NetworkSpec { role: NetworkRole::Vpc(vpc), ..network.spec.record.clone() };
        let absent = removed.iter().fold(Transaction::default(), |all, &tier| self.check_tier(all, tier));
        self.round.push(absent.set(NetworkSpec::path(self.round.zone, network.id), network.spec, &spec));
        true
    }
}
