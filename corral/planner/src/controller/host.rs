//! The host planner: decides when a host counts as lost, and cleans up VM instances left on hosts where they
//! no longer belong.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use corral_model::{
    Assignment, DesiredState, DiskId, GuestState, HostId, Resources, Scope, TemplateId, Transaction, VmId,
    World, path, settings,
};

use super::round::Round;
use super::volume;

pub(super) fn plan(round: &mut Round<'_>) {
    remove_departed_guests(round);
    stop_fenced_strays(round);
}

/// Whether a host's agent has a session.
pub(super) fn is_alive(world: &World, host: HostId) -> bool {
    world.hosts.get(&host).is_some_and(|entry| entry.alive)
}

/// Whether a host counts as lost: its agent has no session, and the delays of failover have passed or the host
/// is known to be off.
/// The host's VMs may still be running.
pub(super) fn is_lost(round: &Round<'_>, host: HostId) -> bool {
    let Some(entry) = round.world.hosts.get(&host) else { return true };
    let is_overdue = || {
        !round.awaited.contains(&host)
            && shutdown_deadline_ms(round.world, host).is_none_or(|deadline_ms| round.now_ms >= deadline_ms)
    };
    !entry.alive && (is_overdue() || round.world.is_known_off(host))
}

/// Whether a host's agent has shut down cleanly and may still return within `failover.shutdown.delay`.
pub(super) fn is_away(round: &Round<'_>, host: HostId) -> bool {
    shutdown_deadline_ms(round.world, host).is_some_and(|deadline_ms| round.now_ms < deadline_ms)
        && !round.world.is_known_off(host)
}

/// If a host's agent has shut down cleanly, returns the time from which the host may count as lost.
fn shutdown_deadline_ms(world: &World, host: HostId) -> Option<i64> {
    let away_ms = world.hosts.status(host)?.away_ms?;
    let delay = world.setting(&settings::FAILOVER_SHUTDOWN_DELAY, Scope::Host(host));
    Some(away_ms.saturating_add(delay.as_millis() as i64 + 1))
}

/// Marks the hosts whose `failover.delay` has not passed, and schedules a round for the end of each delay.
pub(super) fn await_absent(round: &mut Round<'_>, absent_since_ms: &BTreeMap<HostId, i64>) {
    for (&host, &since_ms) in absent_since_ms {
        let delay = round.world.setting(&settings::FAILOVER_DELAY, Scope::Host(host));
        if !delay.is_zero() && round.is_before(since_ms + delay.as_millis() as i64)
            || shutdown_deadline_ms(round.world, host).is_some_and(|deadline_ms| round.is_before(deadline_ms))
        {
            round.awaited.insert(host);
        }
    }
}

pub(super) fn is_in_maintenance(world: &World, host: HostId) -> bool {
    world.hosts.spec(host).is_some_and(|host| host.maintenance)
}

/// Returns a host's name, or its id if the host was removed.
pub(super) fn name(world: &World, host: HostId) -> String {
    world.hosts.spec(host).map_or_else(|| host.to_string(), |host| host.name.clone())
}

/// Removes a VM's assignment to a host once the host reports that the VM is gone. This frees the capacity
/// allocated to it.
fn remove_departed_guests(round: &mut Round<'_>) {
    let world = round.world;
    for (&host, entry) in world.hosts.iter().filter(|(_, entry)| !entry.is_quiet()) {
        let (Some(plan), Some(report)) = (&entry.plan, &entry.report) else { continue };
        let has_left = |vm: VmId, assignment: &Assignment| {
            let reported = report.guests.get(&vm).filter(|guest| guest.epoch == assignment.epoch);
            reported.is_some_and(|guest| guest.state == GuestState::Erased)
                && world.vms.status(vm).is_none_or(|allocation| allocation.host != Some(host))
        };
        // A planner that ran earlier in this planning round may have assigned the VM to the host again.
        let is_unchanged = |vm: VmId, assignment: &Assignment| {
            round.ledger.host_plan(host).is_some_and(|plan| plan.guests.get(&vm) == Some(assignment))
        };
        let departed = plan.guests.iter().filter(|&(&vm, assignment)| {
            assignment.wish == DesiredState::Leave && has_left(vm, assignment) && is_unchanged(vm, assignment)
        });
        let departed: Vec<_> = departed.map(|(&vm, _)| vm).collect();
        if departed.is_empty() {
            continue;
        }
        let transaction = round.change_host(Transaction::default(), host, |plan| {
            plan.guests.retain(|vm, _| !departed.contains(vm));
        });
        round.push(transaction);
        round.end_decision();
    }
}

/// Stops running VM instances that the cluster state does not list, but only if the storage pool has given
/// their volume to a newer instance. Other unlisted instances are left running, because the cluster state may
/// have been restored from an older backup.
fn stop_fenced_strays(round: &mut Round<'_>) {
    let world = round.world;
    for (&host, entry) in world.hosts.iter().filter(|(_, entry)| entry.alive && !entry.is_quiet()) {
        let Some(report) = &entry.report else { continue };
        for (&vm, &epoch) in report.strays.iter().filter(|(vm, _)| !world.vms.contains_key(vm)) {
            let pool = volume::pool_that_fenced(world, DiskId::root_of(vm), epoch);
            if pool.is_none() || round.ledger.host_plan(host).is_none_or(|plan| plan.guests.contains_key(&vm))
            {
                continue;
            }
            let leave = Assignment {
                epoch,
                wish: DesiredState::Leave,
                granted: Resources::default(),
                // The template id is a placeholder. It is never used, because no volume is created for a VM
                // that is being removed from the host.
                template: TemplateId::from_bytes([0; 16]),
                pool,
                duty: None,
                restoration: None,
            };
            let unchanged = Transaction::default().check(path::report(round.zone, host), report);
            let transaction = round.change_host(unchanged, host, |plan| plan.guests.extend([(vm, leave)]));
            round.push(transaction);
            round.end_decision();
        }
    }
}
