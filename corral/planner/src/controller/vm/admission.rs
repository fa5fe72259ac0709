//! Keeps VMs that users start out of the capacity that is reserved for a failover.
//!
//! Restarts, reboots and migrations are never refused, because they add no load.

use alloc::format;
use alloc::string::String;

use corral_model::{Area, DesiredState, Scope, Vm, VmId, World, settings};

use super::planner::{DeployedVm, Location, VmPlanner};
use crate::controller::round::Round;
use crate::reserve::Newcomer;
use crate::schedule::needs;

fn reserved_hosts(world: &World) -> usize {
    world.setting(&settings::HA_RESERVE_HOSTS, Scope::Cloud) as usize
}

impl VmPlanner<'_, '_> {
    /// Returns `location`, unless starting the VM there would use reserved capacity.
    pub(super) fn admit(&mut self, id: VmId, spec: &Vm, location: Location) -> Result<Location, String> {
        let (world, reserved) = (self.world, reserved_hosts(self.world));
        let facts = world.hosts.get(&location.host).and_then(|entry| entry.facts.as_ref());
        let Some(facts) = facts.filter(|_| reserved > 0) else { return Ok(location) };
        let mut disks = world.vms.status(id).into_iter().flat_map(|allocation| &allocation.disks);
        let is_movable =
            location.pool.is_some() && disks.all(|attached| attached.disk.location.pool().is_some());
        let newcomer = Newcomer {
            host: location.host,
            needs: needs(spec.size, facts.hypervisor, location.pool.is_some()),
            is_protected: spec.restart && is_movable,
        };
        // The message names no hosts, because users other than administrators read it.
        self.reserve.check(world, &self.round.ledger, reserved, Some(newcomer)).map(|()| location).map_err(|_| {
            format!(
                "the VM would use capacity that is reserved for the failure of {reserved} host{}; add a host, stop other VMs, or lower the setting ha.reserve.hosts",
                if reserved == 1 { "" } else { "s" }
            )
        })
    }
}

/// Checks that a VM, once stopped, could start with the larger spec `resized` without using the capacity that is reserved
/// for a failover.
///
/// # Errors
/// Capacity is reserved, and the VM would use it or fits on no host.
pub fn check_resize(world: &World, id: VmId, resized: &Vm, now_ms: i64) -> Result<(), String> {
    let Some(vm) = DeployedVm::find(world, id).filter(|_| reserved_hosts(world) > 0) else { return Ok(()) };
    let (before, after) = (vm.spec.size.running(), resized.size.running());
    let grows = after.mhz > before.mhz || after.memory_mib > before.memory_mib;
    let Some(mut round) = grows.then(|| Round::new(world, now_ms)).flatten() else { return Ok(()) };
    if let Some(planned) = vm.allocation.host.and_then(|host| round.ledger.hosts.get_mut(&host)) {
        planned.change(|plan| {
            plan.guests.entry(id).and_modify(|guest| {
                (guest.wish, guest.granted.mhz, guest.granted.memory_mib) = (DesiredState::ShutDown, 0, 0);
            });
        });
    }
    let mut planner = VmPlanner::new(&mut round);
    let location = match vm.allocation.host {
        Some(_) => {
            let host = planner.find_host(DeployedVm { spec: resized, ..vm }, None, None);
            Location { host: host.map_err(|refusals| refusals.explain())?, pool: vm.allocation.pool }
        }
        None => planner.find_location(id, resized, (None, Area::default()), 0)?,
    };
    planner.admit(id, resized, location).map(drop)
}
