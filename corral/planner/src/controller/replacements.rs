//! Tells agents which [disk replacements](corral_model::DiskReplacement) to keep.
//!
//! The transaction that gives a volume a new disk also orders the deletion of the old disk, and adds the replacement to the
//! plans of the VM's host and of the new disk's storage. The replacement is forgotten once that deletion has ended.
//!
//! If the old disk cannot be deleted promptly, all agents get the replacement. Any one of them can then prevent a start on
//! the old disk after a restore from a backup.

use alloc::vec::Vec;

use corral_model::{
    Agent, Disk, DiskId, DiskReplacement, DiskReplacements, Garbage, HostId, ReplacementPlan, Resource as _,
    Transaction, VolumeId, World,
};

use super::conflict::{is_undone, keepers, known};
use super::round::Round;
use super::{task, timeline};
use crate::health;

/// How long a new controller waits for connected agents to report their disk replacements, in milliseconds.
const REPORT_TIMEOUT_MS: i64 = 15_000;

/// Returns whether an agent may soon report disk replacements. A restore from a backup always causes an election, so
/// only a controller that has just been elected waits.
pub(super) fn are_awaited(round: &mut Round<'_>, elected_ms: Option<i64>) -> bool {
    let world = round.world;
    let is_reading = |host| world.hosts.status(host).is_some_and(|it| !it.storage.unread.is_empty());
    (world.hosts.iter().any(|(&id, host)| host.is_quiet() || host.alive && is_reading(id))
        || world.pools.values().any(|pool| pool.is_quiet())
        || timeline::unreported(world).next().is_some())
        && elected_ms.is_none_or(|elected_ms| round.is_before(elected_ms + REPORT_TIMEOUT_MS))
}

/// Makes `hosts` and the storage of both disks record that `volume` has left the disk `old`. Add the result to the
/// transaction that switches the volume and discards `old`.
pub(super) fn record(
    round: &mut Round<'_>,
    mut transaction: Transaction,
    (volume, old, new): (VolumeId, Disk, Disk),
    hosts: [Option<HostId>; 2],
) -> Transaction {
    // The volume's earlier disks that still exist are replaced by the new disk too.
    let mut replacements = known(round.world);
    // One sequence for the whole volume orders a replacement and its reversal, which have different old disks.
    let numbers =
        replacements.values().filter(|it| it.volume == volume).map(|it| it.between.saturating_add(1));
    let replacement = DiskReplacement { volume, disk: new, between: numbers.max().unwrap_or(0) };
    replacements
        .retain(|&earlier, replacement| earlier == old.id || earlier != new.id && replacement.disk == old);
    replacements.values_mut().for_each(|earlier| *earlier = replacement);
    replacements.insert(old.id, replacement);
    transaction = dismiss(round, transaction, new.id);
    let storage =
        task::owner(round.world, new.location).or_else(|| task::choose_agent(round, new.location, 0).ok());
    let storages = storage.into_iter().chain(task::owner(round.world, old.location));
    for agent in hosts.into_iter().flatten().map(Agent::Host).chain(storages) {
        transaction = round.change_replacements(transaction, agent, |plan| {
            plan.forget.retain(|old| !replacements.contains_key(old));
            plan.record.extend(&replacements);
        });
    }
    transaction
}

/// Makes all agents forget that the disk `old` was replaced.
pub(super) fn dismiss(round: &mut Round<'_>, transaction: Transaction, old: DiskId) -> Transaction {
    let agents = keepers(round.world)
        .filter(|(_, plan, reported)| reported.contains_key(&old) || plan.record.contains_key(&old));
    agents.fold(transaction, |all, (agent, ..)| {
        round.change_replacements(all, agent, |plan| {
            plan.record.remove(&old);
            plan.forget.insert(old);
        })
    })
}

/// Brings the disk replacements in each agent's plan in line with the deletions of their old disks.
pub(super) fn plan(round: &mut Round<'_>) {
    let (world, known) = (round.world, known(round.world));
    for (agent, planned, reported) in keepers(world) {
        let is_complete = match agent {
            Agent::Host(id) => {
                !world.hosts[&id].is_quiet()
                    && world.hosts.status(id).is_some_and(|it| it.storage.unread.is_empty())
            }
            Agent::Pool(id) => !world.pools[&id].is_quiet(),
        };
        // An earlier decision of this round has changed the disk replacements.
        if !is_complete || round.replacement_plan(agent) != Some(planned) {
            continue;
        }
        let (mut wanted, mut checks) = (planned.clone(), Transaction::default());
        wanted.forget.retain(|old| reported.contains_key(old));
        let all: Vec<_> =
            reported.iter().chain(&planned.record).filter(|(old, _)| !planned.forget.contains(old)).collect();
        for (&old, replacement) in all {
            let path = Garbage::path(round.zone, old);
            match world.garbage.get(&old) {
                Some(_) if planned.record.contains_key(&old) => {}
                Some(order) => {
                    wanted.record.insert(old, *replacement);
                    checks = checks.check(path, order);
                }
                None if planned.record.contains_key(&old)
                    || is_settled(world, old, replacement)
                    || is_undone(&known, old, replacement) =>
                {
                    wanted.record.remove(&old);
                    wanted.forget.extend(reported.contains_key(&old).then_some(old));
                    checks = checks.check_absent(path);
                }
                None => {}
            }
        }
        if wanted != *planned && !round.has_outdated(&checks) && !round.is_excluded(machine(agent)) {
            let transaction = round.change_replacements(checks, agent, |plan| *plan = wanted);
            round.push(transaction);
            round.end_decision_about(machine(agent));
        }
    }
    spread(round, &known);
}

/// Adds the disk replacements whose old disks cannot be deleted at the moment to the plans of all agents.
fn spread(round: &mut Round<'_>, known: &DiskReplacements) {
    let world = round.world;
    for (&old, replacement) in known {
        // The storage of a kept disk has recorded the replacement itself.
        let Some(order) = world.garbage.get(&old).filter(|order| order.kept.is_none()) else { continue };
        let check = Transaction::default().check(Garbage::path(round.zone, old), order);
        if order.failure.is_none() && health::outage(world, order.location).is_none()
            || round.has_outdated(&check)
        {
            continue;
        }
        let hosts = world.hosts.keys().copied().map(Agent::Host);
        for agent in hosts.chain(world.pools.keys().copied().map(Agent::Pool)) {
            let lacks_it = |plan: &ReplacementPlan| {
                !plan.forget.contains(&old)
                    && plan.record.get(&old).is_none_or(|it| it.between < replacement.between)
            };
            if round.replacement_plan(agent).is_some_and(lacks_it) && !round.is_excluded(machine(agent)) {
                let add = |plan: &mut ReplacementPlan| plan.record.extend([(old, *replacement)]);
                let transaction = round.change_replacements(check.clone(), agent, add);
                round.push(transaction);
                round.end_decision_about(machine(agent));
            }
        }
    }
}

/// Returns the host of an agent. A storage host has the id of its machine.
const fn machine(agent: Agent) -> HostId {
    match agent {
        Agent::Host(id) => id,
        Agent::Pool(id) => HostId::from_bytes(*id.as_bytes()),
    }
}

/// Returns whether the cluster state has gone past a replacement, because the volume has the new disk or has left it too.
fn is_settled(world: &World, old: DiskId, replacement: &DiskReplacement) -> bool {
    let current = world.volume(replacement.volume).and_then(|volume| volume.disk);
    let has_left = world
        .garbage
        .get(&replacement.disk.id)
        .is_some_and(|it| it.kept.is_some() || it.replaces.is_none() && !it.is_unused);
    current == Some(replacement.disk) || has_left && current.is_none_or(|disk| disk.id != old)
}
