//! Leaves each running VM with the NICs, addresses and security groups that it has.

use alloc::vec::Vec;

use corral_model::{
    AllocatedNic, EndpointOwner, Lease, NetworkId, NicId, NicRequest, RememberedVm, SecondaryAddress,
    TargetState, Transaction, VmId, derive_id, path,
};

use super::{Follower, instances, running};
use crate::controller::nic;
use crate::controller::vm::{VmDraft, with_nics};

impl Follower<'_, '_> {
    pub(super) fn follow_nics(&mut self) {
        let (world, memory) = (self.world, self.memory);
        for (&vm, known) in &memory.vms {
            let Some(epoch) = running(self.report, vm) else { continue };
            let nics = known.nics.iter().copied().filter(|nic| self.owns(vm, nic.network, nic.lease));
            let nics: Vec<_> = nics.collect();
            match VmDraft::find(world, vm) {
                None => self.keep(vm, known, nics),
                Some(draft) => {
                    let is_latest = known.epoch == Some(epoch)
                        && draft.allocation.epoch <= epoch
                        && draft.allocation.wanted != TargetState::Expunged
                        && instances(world, vm).all(|(host, other)| host == self.host || other < epoch);
                    if is_latest && !nics.is_empty() {
                        self.adopt_nics(draft, nics);
                    }
                }
            }
            if self.round.has_decided() {
                return;
            }
        }
    }

    fn owns(&self, vm: VmId, network: NetworkId, lease: Lease) -> bool {
        let stored = self.world.nets.get(&network).and_then(|entry| entry.endpoint(lease));
        stored.is_some_and(|it| it.owner == EndpointOwner::Vm(vm))
    }

    /// Adds the NICs of a VM without a record to its host's plan.
    fn keep(&mut self, vm: VmId, known: &RememberedVm, nics: Vec<AllocatedNic>) {
        let lease = known.lease.filter(|_| !self.round.has_overlay);
        if let Some(holder) = lease.and_then(|lease| self.world.nics().find(|nic| nic.lease == lease)) {
            // The holder must not get another address that a VM of this host has.
            self.round.addresses.blocked.extend(self.memory.vms.values().filter_map(|it| it.lease));
            self.displace(holder.vm, holder.network, holder.lease);
        }
        let is_assigned = self.round.ledger.host_plan(self.host).is_none_or(|it| it.guests.contains_key(&vm));
        if self.round.has_decided() || is_assigned || nics.is_empty() && lease.is_none() {
            return;
        }
        let kept = self.round.change_host(Transaction::default(), self.host, |plan| {
            plan.network.kept.insert(vm, lease);
            plan.network.nics.extend((!nics.is_empty()).then_some((vm, nics)));
        });
        if !kept.writes.is_empty() {
            self.round.push(kept);
        }
    }

    fn adopt_nics(&mut self, mut draft: VmDraft<'_>, nics: Vec<AllocatedNic>) {
        let (vm, zone, shared) = (draft.id, self.round.zone, self.round.shared_network());
        let before: Vec<_> = draft.allocation.allocated_nics(zone, vm).collect();
        let secondaries = draft.allocation.secondary_addresses.clone();
        if nics != before {
            let is_implicit =
                |it: &AllocatedNic| (it.id, it.network, it.mac) == (NicId::primary_of(vm), shared, None);
            if !(draft.spec.nics.is_empty() && nics.iter().all(is_implicit)) {
                let request = |it: &AllocatedNic| NicRequest {
                    id: it.id,
                    network: it.network,
                    address: None,
                    mac: it.mac,
                };
                // An unfinished job may be about to attach these.
                let pending = draft.spec.nics.iter().copied().filter(|it| {
                    before.iter().all(|old| old.id != it.id)
                        && nics.iter().all(|new| new.id != it.id && new.network != it.network)
                });
                draft.spec.nics = nics.iter().map(request).chain(pending).collect();
            }
            draft.allocation = with_nics(draft.allocation.clone(), &draft.spec, nics.clone());
            let addresses = &mut draft.allocation.secondary_addresses;
            addresses.retain(|it| nics.iter().all(|nic| (nic.network, nic.lease) != (it.network, it.lease)));
        }
        for nic in &nics {
            let known = self.memory.networks.get(&nic.network).into_iter().flat_map(|it| &it.endpoints);
            for (&lease, endpoint) in known.filter(|(_, it)| it.owner == EndpointOwner::Vm(vm)) {
                let addresses = &mut draft.allocation.secondary_addresses;
                if lease == nic.lease && nic.network == shared {
                    draft.spec.security_groups.clone_from(&endpoint.groups);
                } else if endpoint.alias_of == Some(nic.lease)
                    && self.owns(vm, nic.network, lease)
                    && addresses.iter().all(|it| (it.network, it.lease) != (nic.network, lease))
                {
                    let id = derive_id(nic.id, lease.0.to_bits().into());
                    addresses.push(SecondaryAddress { id, nic: nic.id, network: nic.network, lease });
                }
            }
        }
        if !draft.has_changed() {
            return;
        }
        draft.allocation.adoption_mut(self.restored_ms).has_other_nics = true;
        let transaction = draft.write(self.round);
        self.round.push(transaction);
        nic::follow(self.round, vm);
        // That has released the addresses of the replaced NICs, even where a new NIC has the same one.
        let after = &draft.allocation.secondary_addresses;
        let of_nics = before.iter().filter(|it| !nics.contains(it)).map(|it| (it.network, it.lease));
        let of_secondaries =
            secondaries.iter().filter(|it| !after.contains(it)).map(|it| (it.network, it.lease));
        for (network, lease) in of_nics.chain(of_secondaries) {
            if network == shared && self.round.addresses.endpoint(shared, lease).is_some() {
                self.round.push(Transaction::default().create(path::lease(zone, lease), &vm));
            }
        }
    }
}
