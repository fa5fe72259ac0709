//! Checks of the network invariants, numbered as in docs/internals/networks.md.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{
    DesiredState, EndpointOwner, Epoch, Gateway, Lease, NetworkId, RuleAction, VmCommand, VmId, VmState,
    World, path,
};
use corral_planner::controller::network_obstacle;

use super::user::SHARED;
use crate::cloud::Cloud;
use crate::simulation::ZONE;

/// The identifiers that the controller has assigned since the cloud was created or restored.
#[derive(Default)]
pub(crate) struct Issued {
    vnis: BTreeMap<u32, NetworkId>,
    epochs: BTreeMap<Epoch, (NetworkId, Gateway)>,
}

pub(super) fn require(holds: bool, violation: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(violation) }
}

pub(crate) const PAGE_LAGS: &str = "2: a page does not match its VM's allocation";
pub(crate) const WENT_BACK: &str = "2: a host went back to a lower epoch";
pub(crate) const FREED_EARLY: &str = "6: a gateway holds an address that is free";
pub(crate) const CUT_OFF: &str = "7: a planned command cut a load balancer's connections";

impl Cloud {
    /// Checks the invariants that must hold after every transaction.
    pub(crate) fn check_networks(&mut self) -> Result<(), &'static str> {
        let world = self.ensemble.world();
        let highest = self.issued.epochs.last_key_value().map(|(&epoch, _)| epoch);
        for (id, allocation) in world.nets.statuses() {
            require(
                *self.model.issued.vnis.entry(allocation.vni).or_insert(id) == id,
                "1: two networks had one VNI",
            )?;
            let Some(gateway) = allocation.gateway else { continue };
            match self.model.issued.epochs.insert(gateway.epoch, (id, gateway)) {
                Some(earlier) => require(earlier == (id, gateway), "4: two gateways had one epoch")?,
                // The gateway may come from a host's memory.
                None if world.restored_network(id).is_some() => {}
                None => require(Some(gateway.epoch) > highest, "4: a new gateway has an old epoch")?,
            }
            let inner = world.nets[&id].endpoint(gateway.inner).map(|it| (it.host, it.epoch));
            require(
                inner == Some((Some(gateway.host), gateway.epoch))
                    || world.nets.spec(id).is_some_and(|it| it.as_vpc().is_some()),
                "2: a page does not match its gateway",
            )?;
        }
        super::vpcs::check_tiers(world)?;
        for nic in world.nics() {
            let Some(entry) = world.nets.get(&nic.network) else { continue };
            let (spec, allocation) = (world.vms.spec(nic.vm).unwrap(), world.vms.status(nic.vm).unwrap());
            let owner = entry.spec.as_ref().unwrap().account;
            require(
                owner.is_none_or(|owner| owner == spec.account),
                "1: a VM is in another account's network",
            )?;
            // A VM of an adopted cloud has no endpoint at first.
            let Some(endpoint) = entry.endpoint(nic.lease) else {
                require(nic.network == SHARED, PAGE_LAGS)?;
                continue;
            };
            let guest =
                allocation.host.and_then(|host| world.hosts.get(&host)?.plan.as_ref()?.guests.get(&nic.vm));
            let is_right = match guest.map(|guest| guest.wish) {
                Some(DesiredState::Run { .. }) => endpoint.host == allocation.host,
                Some(DesiredState::ShutDown) | None => {
                    endpoint.host.is_none() || endpoint.host == allocation.host
                }
                Some(_) => endpoint.host.is_none(),
            };
            let is_current =
                endpoint.owner == EndpointOwner::Vm(nic.vm) && endpoint.epoch == allocation.epoch;
            require(is_right && is_current, PAGE_LAGS)?;
        }
        for (vm, address) in
            world.vms.keys().flat_map(|&vm| world.secondary_addresses_of(vm).map(move |it| (vm, it)))
        {
            let nic = world
                .nics_of(vm)
                .find(|nic| nic.id == address.nic)
                .ok_or("a secondary address has no NIC")?;
            let place =
                |lease| world.nets[&nic.network].endpoint(lease).map(|it| (it.owner, it.host, it.epoch));
            let alias_of = world.nets[&nic.network].endpoint(address.lease).and_then(|it| it.alias_of);
            require(place(address.lease) == place(nic.lease) && alias_of == Some(nic.lease), PAGE_LAGS)?;
        }
        let public: BTreeSet<_> = world.public_addresses.statuses().map(|(_, it)| it.address).collect();
        require(
            public.len() == world.public_addresses.statuses().count(),
            "6: an address is allocated twice",
        )?;
        for host in self.hosts.values() {
            require(!host.networking.went_back, WENT_BACK)?;
            // A restored backup lacks the addresses that were allocated after it was taken.
            let mut held =
                host.networking.kernel.gateways.values().flat_map(|gateway| gateway.addresses.keys());
            require(
                self.was_restored || held.all(|&id| world.public_addresses.status(id).is_some()),
                FREED_EARLY,
            )?;
        }
        Ok(())
    }

    /// Checks that VMs were drained: any VM that began to stop or migrate after the cluster state `before`
    /// must have had no load balancer connections left. Assumes that every VM is a load balancer member and
    /// that no stop is forced.
    pub(crate) fn check_drains(&self, before: &World) -> Result<(), &'static str> {
        for (id, job) in self.world().jobs.specs().filter(|(_, job)| job.begun.is_some()) {
            let Some((vm, command)) = job.decode::<VmCommand>() else { continue };
            let is_new = before.jobs.get(&id).is_some_and(|job| job.begun.is_none());
            let drain = before.vms.status(vm).and_then(|allocation| allocation.active_drain());
            let needs_drain = match command {
                VmCommand::Stop { .. } | VmCommand::Reboot { .. } | VmCommand::Destroy { .. } => true,
                // The last member that serves migrates with its connections.
                VmCommand::Migrate { .. } => drain.is_some(),
                _ => false,
            };
            let has_timed_out = drain.is_some_and(|drain| self.now_ms - drain.since_ms >= 30_000);
            if is_new && needs_drain && !has_timed_out && VmState::of(before, vm) == VmState::Running {
                let mut gateways =
                    self.hosts.values().flat_map(|host| host.networking.kernel.gateways.values());
                require(
                    gateways.all(|it| !it.connected.contains(&vm) && !it.serving.contains(&vm)),
                    CUT_OFF,
                )?;
            }
        }
        Ok(())
    }

    /// Asserts that the hosts of a settled cloud match its records, and that nothing is left over.
    pub(crate) fn assert_networks_converged(&self, seed: u64) {
        let world = self.world();
        for (id, host) in &self.hosts {
            let (plan, kernel) = (&world.hosts[id].plan.as_ref().unwrap().network, &host.networking.kernel);
            assert!(kernel.tables.keys().eq(&plan.networks), "seed {seed}: 8: a host has the wrong networks");
            for (network, table) in &kernel.tables {
                let senders = world.nets[network].endpoints().map(|(lease, endpoint)| (lease, endpoint.host));
                let programmed = table.iter().map(|(&lease, endpoint)| (lease, endpoint.host));
                assert_eq!(Vec::from_iter(programmed), Vec::from_iter(senders), "seed {seed}");
            }
            for vm in host.running.keys().filter(|vm| world.vms.contains_key(vm)) {
                let nics =
                    world.nics_of(*vm).map(|nic| (nic.id, kernel.tables[&nic.network][&nic.lease].host));
                assert!(nics.eq(plan.nics[vm].iter().map(|nic| (nic.id, Some(*id)))), "seed {seed}");
            }
            let placed = world.nets.statuses().filter_map(|(network, it)| Some((network, it.gateway?)));
            let placed =
                placed.filter(|(_, it)| it.host == *id).map(|(network, it)| (network, it.epoch, false));
            let running = kernel.gateways.iter().map(|(&network, it)| (network, it.epoch, it.is_silenced));
            assert!(running.eq(placed), "seed {seed}: 4: a host has the wrong gateways");
        }
        let is_attached = |vm: &VmId, network| world.nics_of(*vm).any(|nic| nic.network == network);
        for (&id, entry) in &world.nets {
            assert!(!entry.spec.as_ref().unwrap().deleted, "seed {seed}: 8: a deleted network has records");
            assert!(entry.status.as_ref().unwrap().previous_gateways.is_empty(), "seed {seed}");
            assert_eq!(network_obstacle(world, id), None, "seed {seed}");
            for rule in entry.rules.values() {
                let RuleAction::Balance(balancer) = &rule.action else { continue };
                assert!(world.public_addresses.contains_key(&balancer.address), "seed {seed}");
                assert!(
                    balancer.members.iter().all(|vm| is_attached(vm, rule.tier.unwrap_or(id))),
                    "seed {seed}"
                );
            }
            for (lease, endpoint) in entry.endpoints() {
                if let (EndpointOwner::Vm(vm), Some(_)) = (endpoint.owner, endpoint.alias_of) {
                    let is_held =
                        world.secondary_addresses_of(vm).any(|it| (it.network, it.lease) == (id, lease));
                    assert!(is_held, "seed {seed}: a released secondary address has an endpoint");
                }
                assert!(!endpoint.draining, "seed {seed}: a VM was not returned to its load balancers");
                assert!(
                    !matches!(endpoint.owner, EndpointOwner::Vm(vm) if !is_attached(&vm, id)),
                    "seed {seed}"
                );
            }
        }
        for (_, address) in world.public_addresses.specs() {
            assert!(!address.released && world.nets.contains_key(&address.network), "seed {seed}");
            let inner = address.tier.unwrap_or(address.network);
            assert!(address.static_nat.is_none_or(|vm| is_attached(&vm, inner)), "seed {seed}");
        }
        let public = world.public_addresses.statuses().map(|(_, it)| Lease(it.address));
        let used = world.nets[&SHARED].endpoints().map(|(lease, _)| lease).chain(public);
        let reserved = self.ensemble.paths().filter(|path| path.contains("/leases/")).cloned();
        let used = used.map(|lease| path::lease(ZONE, lease));
        assert_eq!(BTreeSet::from_iter(reserved), BTreeSet::from_iter(used), "seed {seed}");
    }
}
