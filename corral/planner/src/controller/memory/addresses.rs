//! Reserves the addresses that are in use, and takes them from the records that have lost them since the backup.

use alloc::format;
use alloc::vec::Vec;

use corral_model::{
    AccountId, Endpoint, EndpointOwner, Epoch, GatewayAddress, Lease, NetworkId, NetworkSpec, Notes,
    PublicAddress, PublicAddressId, RememberedNetwork, Resource as _, Rule, RuleAction, Transaction, VmId,
    path,
};

use super::{Follower, instances, kept, report, running, unfollowed};
use crate::controller::nic;
use crate::controller::vm::{VmDraft, with_nics};

impl<'w> Follower<'_, 'w> {
    pub(super) fn restore_public_addresses(&mut self) {
        let world = self.world;
        for (network, known) in self.networks() {
            let inherited = world.restored_network(network).map(|it| &it.inherited);
            for (&id, held) in &known.allocation.addresses {
                // An inherited address without a record was released after the restore.
                if self.is_newest(network)
                    && world.public_addresses.status(id).is_none()
                    && !inherited.is_some_and(|it| it.contains_key(&id.into()))
                    && self.vacate_public(held)
                {
                    self.create_public_address((network, known), id, held);
                }
                if self.round.has_decided() {
                    return;
                }
            }
        }
    }

    /// Returns whether a public address is free. Otherwise it takes the address from its holder, if that has lost it.
    fn vacate_public(&mut self, held: &GatewayAddress) -> bool {
        let lease = Lease(held.allocation.address);
        match held.allocation.range {
            Some(_) => !self.drop_public_address(lease),
            None => self.vacate(self.round.shared_network(), lease),
        }
    }

    /// Returns whether a public address has a record. Deletes that record if it is older than the host's knowledge.
    fn drop_public_address(&mut self, lease: Lease) -> bool {
        let (world, zone) = (self.world, self.round.zone);
        let holder = world.public_addresses.statuses().find(|(_, it)| it.address == lease.0);
        let Some((id, allocation)) = holder else { return false };
        let Some(spec) = world.public_addresses.spec(id) else { return true };
        let origin = world.restored_network(spec.network).filter(|it| it.inherited.contains_key(&id.into()));
        let is_remembered = self.networks().any(|(_, known)| known.allocation.addresses.contains_key(&id));
        if (spec.released || origin.is_some_and(|it| it.zxid < self.memory.zxid)) && !is_remembered {
            let shared = self.round.shared_network();
            let freed = match allocation.range {
                Some(_) => Transaction::default().delete(path::lease(zone, lease)),
                None => nic::release(self.round, Transaction::default(), shared, lease),
            };
            let freed = freed.delete(PublicAddress::status_path(zone, id));
            self.round.push(freed.delete_unchanged(PublicAddress::path(zone, id), spec));
            let mut origin = self.origin(spec.network);
            origin.adopted.insert(format!("Its public address {} was released after the backup.", lease.0));
            self.write_origin(spec.network, &origin);
        }
        true
    }

    fn create_public_address(
        &mut self,
        (network, known): (NetworkId, &RememberedNetwork),
        id: PublicAddressId,
        held: &GatewayAddress,
    ) {
        let (world, zone, lease) = (self.world, self.round.zone, Lease(held.allocation.address));
        let of_vm = || Some(world.vms.spec(held.static_nat?)?.account);
        let owner = known.spec.account.or_else(|| owner_of_rules(known, id)).or_else(of_vm);
        let admin = || world.accounts.keys().copied().find(|&it| world.is_root_admin(it));
        let Some(account) = owner.or_else(admin) else { return };
        let (mut all, stored) = (Transaction::default(), world.public_addresses.spec(id));
        if stored.is_none() {
            let spec = PublicAddress {
                account,
                network,
                requested: None,
                source_nat: held.source_nat,
                tier: held.tier,
                static_nat: held.static_nat,
                static_nat_address: held.static_nat_address,
                released: false,
                created_ms: self.round.now_ms,
                notes: Notes::default(),
                rules: [].into(),
            };
            all = all.create(PublicAddress::path(zone, id), &spec);
        }
        all = all
            .create(path::lease(zone, lease), &id)
            .create(PublicAddress::status_path(zone, id), &held.allocation);
        if held.allocation.range.is_none() {
            let endpoint = Endpoint::new(EndpointOwner::Gateway(network), None, Epoch(0));
            all = self.round.set_endpoint(all, self.round.shared_network(), lease, Some(endpoint));
        }
        self.round.push(all);
        let mut origin = self.origin(network);
        origin.inherited.insert(id.into(), stored.map_or(0, |it| it.version));
        let unowned =
            if owner.is_none() { " Its owner is unknown, so a root administrator has it." } else { "" };
        origin.adopted.insert(format!("It got the public address {} after the backup.{unowned}", lease.0));
        self.write_origin(network, &origin);
    }

    /// Returns the addresses of the VMs that run on this host, and those that were last seen on an absent one.
    pub(super) fn used_addresses(
        &self,
        network: NetworkId,
        known: &'w RememberedNetwork,
    ) -> Vec<(Lease, &'w Endpoint)> {
        let used = known.endpoints.iter().filter_map(|(&lease, endpoint)| {
            let host = endpoint.host?;
            let is_used = if host == self.host {
                matches!(endpoint.owner, EndpointOwner::Vm(vm) if running(self.report, vm).is_some())
            } else {
                self.is_newest(network)
                    && report(self.world, host).is_none()
                    && (self.world.hosts.contains_key(&host)
                        || self.round.now_ms < self.restored_ms + kept::UNKNOWN_HOST_MS)
            };
            is_used.then_some((lease, endpoint))
        });
        used.collect()
    }

    pub(super) fn reserve_addresses(&mut self) {
        let (world, mut taken) = (self.world, Vec::new());
        for (network, known) in self.networks() {
            for (lease, endpoint) in self.used_addresses(network, known) {
                let stored = world.nets.get(&network).and_then(|entry| entry.endpoint(lease));
                let mut all = Transaction::default();
                match stored {
                    _ if !self.round.has_room() => return,
                    Some(stored) if stored.owner != endpoint.owner => {
                        taken.push((network, lease));
                        continue;
                    }
                    Some(stored) if !stored.is_kept || stored.epoch >= endpoint.epoch => continue,
                    None if network == self.round.shared_network() => {
                        let EndpointOwner::Vm(vm) = endpoint.owner else { continue };
                        all = all.create(path::lease(self.round.zone, lease), &vm);
                    }
                    _ => {}
                }
                let kept = Endpoint { is_kept: true, draining: false, ..endpoint.clone() };
                let all = self.round.set_endpoint(all, network, lease, Some(kept));
                self.round.push(all);
            }
        }
        // The free addresses come first, so that no holder is moved to one of them.
        for (network, lease) in taken {
            if !self.round.has_decided() {
                self.vacate(network, lease);
            }
        }
    }

    /// Returns whether an address is free. Otherwise it takes the address from its holder, if that has lost it.
    fn vacate(&mut self, network: NetworkId, lease: Lease) -> bool {
        let Some(stored) = self.world.nets.get(&network).and_then(|it| it.endpoint(lease)) else {
            return true;
        };
        match stored.owner {
            EndpointOwner::Vm(vm) if !stored.is_kept => self.displace(vm, network, lease),
            // Another host has seen this VM earlier, and the VM's own host is absent.
            EndpointOwner::Vm(_) => {
                let is_outdated = self.has_newer_rules(network)
                    && stored.host.is_some_and(|host| report(self.world, host).is_none());
                if is_outdated {
                    let freed = nic::release(self.round, Transaction::default(), network, lease);
                    self.round.push(freed);
                }
            }
            EndpointOwner::Gateway(_) if network == self.round.shared_network() => {
                if !self.drop_public_address(lease) {
                    self.withdraw_shared_gateway(lease);
                }
            }
            EndpointOwner::Gateway(_) | EndpointOwner::Host(_) => {}
        }
        false
    }

    /// Frees the inner address of the shared network's gateway. The network planner places another gateway if one is needed.
    fn withdraw_shared_gateway(&mut self, lease: Lease) {
        let shared = self.round.shared_network();
        let Some(stored) = self.world.nets.status(shared) else { return };
        let mut after = stored.record.clone();
        let Some(gateway) = after.gateway.take_if(|it| it.inner == lease) else { return };
        let withdrawn = self.withdraw(shared, gateway, &mut after);
        let freed = nic::release(self.round, withdrawn, shared, lease);
        self.round.push(freed.set(NetworkSpec::status_path(self.round.zone, shared), stored, &after));
    }

    /// Takes an address from a VM that has given it up since the backup. The VM's NIC gets another one.
    pub(super) fn displace(&mut self, vm: VmId, network: NetworkId, lease: Lease) {
        let (world, zone) = (self.world, self.round.zone);
        let has_it = |(host, _)| {
            let known = unfollowed(world, host).and_then(|memory| memory.networks.get(&network));
            known
                .is_none_or(|it| it.endpoints.get(&lease).is_some_and(|it| it.owner == EndpointOwner::Vm(vm)))
        };
        let Some(mut draft) = VmDraft::find(world, vm) else { return };
        if draft.spec.created_ms >= self.restored_ms || instances(world, vm).any(has_it) {
            return;
        }
        let (lost, others): (Vec<_>, Vec<_>) = draft
            .allocation
            .allocated_nics(zone, vm)
            .partition(|it| (it.network, it.lease) == (network, lease));
        draft.allocation.secondary_addresses.retain(|it| (it.network, it.lease) != (network, lease));
        if let [lost] = lost[..] {
            draft.spec.nics.iter_mut().filter(|it| it.id == lost.id).for_each(|it| it.address = None);
            let Ok((nics, reserved)) = nic::allocate(self.round, vm, &draft.spec, &others) else { return };
            self.round.push(reserved);
            draft.allocation = with_nics(draft.allocation.clone(), &draft.spec, nics);
        }
        if draft.has_changed() {
            draft.allocation.adoption_mut(self.restored_ms).has_other_nics = true;
            let transaction = draft.write(self.round);
            self.round.push(transaction);
            nic::follow(self.round, vm);
        }
    }
}

/// Returns the account that has created a rule for a public address.
fn owner_of_rules(known: &RememberedNetwork, id: PublicAddressId) -> Option<AccountId> {
    let has_it = |rule: &&Rule| match &rule.action {
        RuleAction::Firewall(rule) => rule.address == id,
        RuleAction::Forward(rule) => rule.address == id,
        RuleAction::Balance(rule) => rule.address == id,
        RuleAction::Egress(_) | RuleAction::Ipv6(_) | RuleAction::Acl(_) | RuleAction::AclRule(_) => false,
    };
    known.rules.values().flatten().find(has_it).map(|rule| rule.account)
}
