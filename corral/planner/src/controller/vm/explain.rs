//! Explains to users what a VM is waiting for and where it can migrate, using the same rules as the planner.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use corral_model::{HostId, MigrationState, TargetState, VmId, VmState, World};

use super::planner::{DeployedVm, VmPlanner};
use crate::controller::round::Round;
use crate::controller::{host, network};
use crate::ledger::Ledger;

/// Returns the hosts that a VM could migrate to now.
pub fn destinations(world: &World, vm: VmId) -> BTreeSet<HostId> {
    match DeployedVm::find(world, vm) {
        Some(vm) if vm.allocation.pool.is_some() && world.zone().is_some() => {
            vm.destination_search(None).all(world, &Ledger::new(world).hosts)
        }
        _ => BTreeSet::new(),
    }
}

/// Explains in full sentences what a VM is waiting for and what would help. Returns `None` if it is not waiting.
pub fn obstacle(world: &World, vm: VmId, now_ms: i64) -> Option<String> {
    lifecycle_obstacle(world, vm, now_ms).or_else(|| {
        let allocation =
            world.vms.status(vm).filter(|allocation| allocation.wanted == TargetState::Running)?;
        if allocation.active_drain().is_some_and(|drain| drain.epoch == allocation.epoch) {
            return Some(
                "The VM is waiting up to 30 seconds for its load balancer connections to drain.".into(),
            );
        }
        world.nics_of(vm).find_map(|nic| network::obstacle_of_nic(world, nic.network, allocation.host?))
    })
}

fn lifecycle_obstacle(world: &World, vm: VmId, now_ms: i64) -> Option<String> {
    if let Some(trouble) = host_reported_problem(world, vm) {
        return Some(trouble.into());
    }
    let deployed = DeployedVm::find(world, vm);
    let Some(deployed) = deployed.filter(|deployed| deployed.allocation.wanted == TargetState::Running)
    else {
        return obstacle_while_off(world, vm);
    };
    let (allocation, host) = (deployed.allocation, deployed.allocation.host?);
    let Some(entry) = world.hosts.get(&host) else {
        let refusals =
            VmPlanner::new(&mut Round::new(world, now_ms)?).find_host(deployed, None, None).err()?.explain();
        return Some(format!("The VM's host was removed, and {refusals}. Add a host or stop other VMs."));
    };
    let is_in_maintenance = entry.host.as_ref()?.maintenance;
    let has_disk = allocation.pool.and_then(|pool| world.pools.get(&pool)).is_none_or(|pool| pool.alive);
    let runs = VmState::of(world, vm) == VmState::Running;
    if runs && entry.alive && has_disk && !is_in_maintenance {
        return None;
    }
    let mut round = Round::new(world, now_ms)?;
    let planner = VmPlanner::new(&mut round);
    let name = host::name(world, host);
    if let Err(reason) = planner.check_volume(deployed) {
        return Some(format!(
            "The VM is stalled: {reason}. Corral cannot start it elsewhere, because only the pool can fence off the VM's old instance from its disk. Restart Corral on the storage host."
        ));
    }
    if let Some(to) = allocation.destination() {
        return Some(format!("The VM is live-migrating from {name} to {}.", host::name(world, to.host)));
    }
    if !entry.alive && allocation.pool.is_none() {
        return Some(format!(
            "Host {name} is unreachable. The VM's disk is on that host, so the VM cannot fail over and waits for the host to return."
        ));
    }
    if !entry.alive && !host::is_lost(planner.round, host) {
        return Some(format!(
            "Corral was stopped on host {name}. If it is not restarted within five minutes, the host is treated as failed."
        ));
    }
    if !entry.alive || !runs {
        let refusals = planner.find_host(deployed, None, None).err()?.explain();
        let start = if entry.alive {
            "The VM is waiting to start".into()
        } else {
            format!("Host {name} is unreachable")
        };
        return Some(format!("{start}, and {refusals}. Add a host or stop other VMs."));
    }
    let stays = format!("Host {name} is in maintenance, but the VM cannot migrate");
    match (
        allocation.pool,
        planner.find_destination(deployed, None),
        allocation.migration.as_ref().map(|last| &last.state),
    ) {
        (None, ..) => Some(format!("{stays}: its disk is local to that host. Stop the VM.")),
        (_, Err(reason), _) => Some(format!("{stays}: {reason}. Add a host or stop other VMs.")),
        (.., Some(MigrationState::CalledOff(reason))) => Some(format!(
            "{stays}: {reason}. Corral will retry the migration. You can also reboot the VM to move it to another host."
        )),
        _ => None,
    }
}

/// Returns the reason that a VM's host has reported for the VM being stuck. Returns `None` if the cause is an
/// unreachable storage pool.
fn host_reported_problem(world: &World, vm: VmId) -> Option<&str> {
    let allocation = world.vms.status(vm)?;
    let has_disk = allocation.pool.and_then(|pool| world.pools.get(&pool)).is_none_or(|pool| pool.alive);
    let host = world.hosts.get(&allocation.host?).filter(|host| host.alive && has_disk)?;
    host.report.as_ref()?.troubles.get(&vm).map(String::as_str)
}

/// Explains what would delay a command on a VM whose target state is not `Running`.
fn obstacle_while_off(world: &World, vm: VmId) -> Option<String> {
    if let Some(allocation) = &world.vms.get(&vm)?.status {
        let silent = match (allocation.pool, allocation.host) {
            (Some(pool), _) => world
                .pools
                .get(&pool)
                .filter(|entry| !entry.alive)
                .and_then(|entry| Some(&entry.pool.as_ref()?.name)),
            (None, Some(host)) => world
                .hosts
                .get(&host)
                .filter(|entry| !entry.alive)
                .and_then(|entry| Some(&entry.host.as_ref()?.name)),
            (None, None) => None,
        };
        if let Some(name) = silent {
            return Some(format!("The VM's disk is on {name}, which is unreachable. Restart Corral there."));
        }
    }
    let is_asked = world.jobs.values().any(|job| job.target.id() == Some(vm) && job.outcome.is_none());
    is_asked.then(|| "A command for this VM is still pending. After an outage of the ensemble, commands are delayed by twice the session timeout.".into())
}
