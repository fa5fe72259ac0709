//! Load balancing: running VMs migrate from busy hosts to idle ones, one at a time.

use alloc::vec::Vec;

use corral_model::{HostId, Resources, Strategy};

use super::planner::{DeployedVm, VmPlanner};
use crate::controller::nic;
use crate::controller::round::Round;

/// How far a host's load may exceed that of the least loaded host before VMs are migrated off it, in
/// thousandths of host capacity.
const IMBALANCE_MAX: u64 = 200;

/// The minimum improvement that justifies a load-balancing migration, in thousandths of host capacity: the
/// source's load before the migration minus the destination's load after it.
const GAIN_MIN: u64 = 50;

/// How long a VM is exempt from load balancing after a migration, in milliseconds: one hour.
const COOLDOWN_MS: i64 = 60 * 60 * 1000;

/// The maximum number of VMs that one load-balancing run tries to find a destination host for. Each attempt
/// examines all hosts.
const SEARCHES_MAX: usize = 200;

/// Starts at most one live migration to even out host load. Does nothing unless the zone enables balancing
/// and this planning round has made no other changes.
pub(in crate::controller) fn balance(round: &mut Round<'_>) {
    let Some((_, zone)) = round.world.zone() else { return };
    if zone.placement.balance && zone.placement.strategy == Strategy::Spread && round.is_idle() {
        VmPlanner::new(round).balance();
    }
}

impl VmPlanner<'_, '_> {
    fn balance(&mut self) {
        let world = self.world;
        if world.hosts.keys().any(|host| self.is_in_migration(*host) || self.has_draining_vm(*host)) {
            return;
        }
        let loads =
            world.hosts.keys().filter_map(|&host| Some((self.load(host, Resources::default())?, host)));
        let mut loads: Vec<_> = loads.collect();
        loads.sort_unstable();
        let Some(&(lowest, _)) = loads.first() else { return };
        let mut searches = 0..SEARCHES_MAX;
        for &(load, host) in loads.iter().rev().take_while(|(load, _)| load - lowest > IMBALANCE_MAX) {
            for (&id, guest) in world.hosts[&host].plan.iter().flat_map(|plan| &plan.guests) {
                let Some(vm) = DeployedVm::find(world, id) else { continue };
                let allocation = vm.allocation;
                let moved_recently = allocation
                    .migration
                    .as_ref()
                    .is_some_and(|last| self.round.now_ms - last.since_ms < COOLDOWN_MS);
                if moved_recently
                    || allocation.active_drain().is_some()
                    || allocation.is_tied_to_host()
                    || allocation.volume_job.is_some()
                    || allocation.host != Some(host)
                    || world.awaits_report(allocation)
                {
                    continue;
                }
                if searches.next().is_none() {
                    return;
                }
                let Ok(to) = self.find_destination(vm, None) else { continue };
                let gains = self.load(to, guest.granted).is_some_and(|after| after + GAIN_MIN <= load);
                if gains && self.migrate_unasked(vm, to) {
                    nic::follow(self.round, id);
                    return self.round.end_decision();
                }
            }
        }
    }

    /// Returns the load that `host` would have with the resources `more` added, in thousandths of its
    /// capacity. Returns `None` if the host accepts no VMs.
    fn load(&self, host: HostId, more: Resources) -> Option<u64> {
        let entry = self.world.hosts.get(&host).filter(|entry| entry.alive && entry.facts.is_some())?;
        entry.host.as_ref().filter(|host| !host.maintenance)?;
        Some(self.round.ledger.hosts.get(&host)?.load(more))
    }
}
