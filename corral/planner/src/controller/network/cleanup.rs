//! Removes released addresses, deleted networks, and the rules of VMs and addresses that are gone.

use alloc::collections::BTreeSet;

use corral_model::{
    EndpointOwner, HostId, Lease, NetworkAllocation, NetworkId, NetworkSpec, PageChanges, PublicAddress,
    Resource as _, Rule, RuleAction, TargetState, Transaction, VmId, World, path,
};

use super::planner::{NetworkPlanner, Request, StoredNetwork, has_nics};
use super::vpc::{has_lost_tier, is_detached};

impl NetworkPlanner<'_, '_> {
    /// Returns whether the network cannot be deleted, because it is the shared one, a VM has a NIC in it, or it is a VPC
    /// with a tier.
    pub(super) fn is_in_use(&self, network: &StoredNetwork<'_>) -> bool {
        network.id == self.round.shared_network()
            || has_nics(network.entry)
            || self.kept_tiers(network).next().is_some()
    }

    /// Cancels a network's deletion, for the case that a VM was deployed into the network at the same time.
    /// The deletion job then fails.
    pub(super) fn undelete(&mut self, network: &StoredNetwork<'_>) {
        let (zone, id) = (self.round.zone, network.id);
        let unchanged = self.check_pages(network);
        let unchanged = self.kept_tiers(network).fold(unchanged, |all, tier| self.check_tier(all, tier));
        let spec = NetworkSpec { deleted: false, ..network.spec.record.clone() };
        self.round.push(unchanged.set(NetworkSpec::path(zone, id), network.spec, &spec));
    }

    fn check_pages(&self, network: &StoredNetwork<'_>) -> Transaction {
        let pages = network.entry.pages.keys();
        pages.fold(Transaction::default(), |all, &page| {
            self.round.addresses.check_page(all, (network.id, page))
        })
    }

    pub(super) fn clean_up(&mut self, network: &StoredNetwork<'_>, allocation: &NetworkAllocation) {
        if self.forget_removed_tiers(network) {
            return;
        }
        if !network.spec.deleted {
            self.prune_rules(network);
            self.prune_static_nat(network);
        }
        // An earlier gateway may still answer for any address that the network had.
        let has_one_holder = allocation.previous_gateways.is_empty();
        for request in network.requests.iter().filter(|request| !request.is_wanted(network)) {
            if !self.round.has_room() {
                return;
            }
            if request.allocation.is_none() || has_one_holder && self.gateway_has_dropped(network, request.id)
            {
                let removal = self.free(request);
                self.round.push(removal);
            }
        }
        let is_unused = network.spec.deleted && has_one_holder && network.requests.is_empty();
        if is_unused
            && is_detached(network)
            && !self.round.addresses.has_changed(network.id)
            && users(self.world, network.id).next().is_none()
            && let Some(proof) = self.has_freed_subnet(network)
        {
            self.round.push(proof);
            self.remove(network);
        }
    }

    fn remove(&mut self, network: &StoredNetwork<'_>) {
        let (zone, id, entry) = (self.round.zone, network.id, network.entry);
        for &rule in entry.rules.keys() {
            if !self.round.has_room() {
                // A VM that was deployed meanwhile cancels the deletion, and needs the rules.
                let unchanged = self.check_pages(network).check(NetworkSpec::path(zone, id), network.spec);
                return self.round.push(unchanged);
            }
            self.round.push(Transaction::default().delete(NetworkSpec::rule_path(zone, id, rule)));
        }
        let pages = entry.pages.iter().fold(Transaction::default(), |all, (&number, page)| {
            all.delete_unchanged(NetworkSpec::page_path(zone, id, number), page)
        });
        let log =
            entry.log_slots.keys().fold(pages, |all, &slot| all.delete(PageChanges::path(zone, id, slot)));
        let mut all = log.delete(NetworkSpec::status_path(zone, id));
        if let Some(subnet) = network.spec.ipv6 {
            all = all.delete(subnet.reservation_path(zone));
        }
        self.round.push(all.delete_unchanged(NetworkSpec::path(zone, id), network.spec));
    }

    /// Checks whether a VM has left the network, because it is being expunged or has no NIC there. If so,
    /// returns a transaction that verifies this again at commit time.
    fn has_left(&self, network: NetworkId, vm: VmId) -> Option<Transaction> {
        let (zone, allocation) = (self.round.zone, self.world.vms.status(vm));
        let Some(spec) = self.world.vms.spec(vm) else {
            return Some(Transaction::default().check_absent(path::vm(zone, vm)));
        };
        let is_expunged = allocation.is_some_and(|allocation| allocation.wanted == TargetState::Expunged);
        let is_attached = spec.requested_nics(zone, vm).any(|nic| nic.network == network)
            || self.world.nics_of(vm).any(|nic| nic.network == network);
        // The checks would fail if this round has rewritten the VM's records.
        ((is_expunged || !is_attached) && !self.round.followed.contains(&vm)).then(|| {
            Transaction::default()
                .check(path::vm(zone, vm), spec)
                .check_same(path::allocation(zone, vm), allocation)
        })
    }

    /// Like [`has_left`](Self::has_left), for a VM that also counts as gone if it has lost the secondary `address`.
    fn has_left_address(&self, network: NetworkId, vm: VmId, address: Option<Lease>) -> Option<Transaction> {
        let is_lost = |lease| self.world.secondary_addresses_of(vm).all(|it| it.lease != lease);
        let proof = self.has_left(network, vm).or_else(|| {
            (address.is_some_and(is_lost) && !self.round.followed.contains(&vm)).then(|| {
                Transaction::default()
                    .check_same(path::allocation(self.round.zone, vm), self.world.vms.status(vm))
            })
        })?;
        // After a restore of the cluster state, a VM can run in the network without a record of that.
        let mut endpoints = self.world.nets.get(&network).into_iter().flat_map(|entry| entry.endpoints());
        (!endpoints.any(|(_, it)| it.is_kept && it.owner == EndpointOwner::Vm(vm))).then_some(proof)
    }

    /// If a rule's public address was released, returns a transaction that checks that this is still true at
    /// commit time.
    fn has_lost_address(&self, rule: &Rule) -> Option<Transaction> {
        let id = match &rule.action {
            RuleAction::Firewall(rule) => rule.address,
            RuleAction::Forward(rule) => rule.address,
            RuleAction::Balance(rule) => rule.address,
            RuleAction::Egress(_) | RuleAction::Ipv6(_) | RuleAction::Acl(_) | RuleAction::AclRule(_) => {
                return None;
            }
        };
        let spec = self.world.public_addresses.spec(id);
        let is_lost = spec.is_none_or(|spec| spec.released);
        is_lost.then(|| Transaction::default().check_same(PublicAddress::path(self.round.zone, id), spec))
    }

    fn prune_rules(&mut self, network: &StoredNetwork<'_>) {
        let (zone, id, rules) = (self.round.zone, network.id, &network.entry.rules);
        let mut deleted = BTreeSet::new();
        for (&rule_id, rule) in rules {
            if !self.round.has_room() {
                return;
            }
            let path = || NetworkSpec::rule_path(zone, id, rule_id);
            let inner = rule.tier.unwrap_or(id);
            let proof = self.has_lost_address(rule).or_else(|| match &rule.action {
                RuleAction::Forward(forward) => self.has_left_address(inner, forward.vm, forward.vm_address),
                _ => None,
            });
            if let Some(proof) = proof.or_else(|| has_lost_tier(zone, network, rule.tier)) {
                self.round.push(proof.delete_unchanged(path(), rule));
                deleted.insert(rule_id);
            } else if let RuleAction::Balance(balancer) = &rule.action
                && balancer.members.iter().any(|&vm| {
                    self.has_left_address(inner, vm, balancer.member_addresses.get(&vm).copied()).is_some()
                })
            {
                let mut pruned = balancer.clone();
                pruned.members.retain(|&vm| {
                    let address = balancer.member_addresses.get(&vm).copied();
                    self.has_left_address(inner, vm, address).map(|proof| self.round.push(proof)).is_none()
                });
                pruned.member_addresses.retain(|vm, _| pruned.members.contains(vm));
                let pruned = Rule { action: RuleAction::Balance(pruned), ..rule.record.clone() };
                self.round.push(Transaction::default().set(path(), rule, &pruned));
            }
        }
        for (&rule_id, rule) in rules.iter().filter(|(id, _)| !deleted.contains(id)) {
            if !self.round.has_room() {
                return;
            }
            if let RuleAction::Firewall(firewall) = &rule.action
                && let Some(opener) =
                    firewall.opened_by.filter(|it| deleted.contains(it) || !rules.contains_key(it))
            {
                let is_gone = Transaction::default().check_absent(NetworkSpec::rule_path(zone, id, opener));
                self.round.push(is_gone.delete_unchanged(NetworkSpec::rule_path(zone, id, rule_id), rule));
            }
        }
    }

    fn prune_static_nat(&mut self, network: &StoredNetwork<'_>) {
        for request in network.requests.iter().filter(|request| request.is_wanted(network)) {
            if !self.round.has_room() {
                return;
            }
            let (tier, lost) =
                (request.spec.tier, has_lost_tier(self.round.zone, network, request.spec.tier));
            let kept = tier.filter(|_| lost.is_none());
            let has_left =
                |vm| self.has_left_address(tier.unwrap_or(network.id), vm, request.spec.static_nat_address);
            if let Some(proof) = lost.or_else(|| request.spec.static_nat.and_then(has_left)) {
                let spec = PublicAddress {
                    tier: kept,
                    static_nat: None,
                    static_nat_address: None,
                    ..request.spec.record.clone()
                };
                let proof = self.close_ports(network, request, proof);
                self.round.push(proof.set(
                    PublicAddress::path(self.round.zone, request.id),
                    request.spec,
                    &spec,
                ));
            }
        }
    }

    /// Extends `transaction` to delete the firewall rules of an address that loses its static NAT, so that its next VM does
    /// not inherit open ports. The caller must rewrite the address, because each new rule changes its record.
    fn close_ports(
        &self,
        network: &StoredNetwork<'_>,
        request: &Request<'_>,
        mut transaction: Transaction,
    ) -> Transaction {
        if request.spec.static_nat.is_none() {
            return transaction;
        }
        let (rules, path) =
            (&network.entry.rules, |rule| NetworkSpec::rule_path(self.round.zone, network.id, rule));
        for &uncached in request.spec.rules.iter().filter(|rule| !rules.contains_key(rule)) {
            transaction = transaction.check_absent(path(uncached));
        }
        for (&id, rule) in rules {
            // `prune_rules` deletes a rule that was opened for another one.
            if matches!(&rule.action, RuleAction::Firewall(it) if it.address == request.id && it.opened_by.is_none())
            {
                transaction = transaction.delete(path(id));
            }
        }
        transaction
    }
}

/// Iterates over the reachable hosts on which `network` is still set up.
pub(super) fn users(world: &World, network: NetworkId) -> impl Iterator<Item = HostId> {
    let reports = world
        .hosts
        .iter()
        .filter(|(_, host)| host.alive)
        .filter_map(|(&id, host)| Some((id, host.report.as_ref()?)));
    reports.filter(move |(_, report)| report.network.networks.contains(&network)).map(|(id, _)| id)
}
