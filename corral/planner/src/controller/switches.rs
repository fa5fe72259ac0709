//! Tells agents which [switches](corral_model::Switch) to keep, and finds the volumes whose records contradict them.
//!
//! The transaction that gives a volume a new disk also orders the deletion of the old disk, and adds the switch to the
//! plans of the VM's host and of the new disk's storage. The switch is forgotten once that deletion has ended.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    Agent, Disk, DiskId, Garbage, HostId, Resource as _, Switch, SwitchPlan, Switches, Transaction, VmId,
    VolumeId, World,
};

use super::round::Round;
use super::task;
use crate::health;

/// How long a new controller waits for connected agents to report their switches, in milliseconds.
const REPORT_TIMEOUT_MS: i64 = 15_000;

/// A volume whose recorded disk has been replaced according to an agent. The cluster state then comes from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The volume.
    pub volume: VolumeId,
    /// The VM that the volume is attached to.
    pub vm: Option<VmId>,
    /// The disk that the cluster state names.
    pub old: Disk,
    /// The volume's latest known disk.
    pub new: Disk,
}

impl Conflict {
    /// Returns a clause that names both disks.
    pub(super) fn describe(&self, world: &World) -> String {
        let volume = match (world.data_volumes.spec(self.volume), self.vm.and_then(|vm| world.vms.spec(vm))) {
            (Some(spec), _) => format!("the volume {}", spec.name),
            (None, Some(vm)) => format!("the root volume of {}", vm.name),
            (None, None) => format!("the volume {}", self.volume),
        };
        let [old, new] =
            [self.old, self.new].map(|it| format!("{} on {}", it.id, health::describe(world, it.location)));
        format!(
            "the cluster state is older than {volume}: it names the disk {old}, but the disk {new} has replaced that disk"
        )
    }

    /// Returns the sentences that tell the operator how to decide.
    pub(super) fn advice(&self, world: &World) -> String {
        let id = world.volume(self.volume).map(|volume| volume.api_id).unwrap_or_default();
        format!(
            "Corral keeps both disks until an administrator chooses one, and then deletes the other. For the newer disk, \
             stop the VM and run `corral volume adopt {id} {}`. For the older disk, run `corral volume adopt {id} {}`.",
            self.new.id, self.old.id
        )
    }

    /// Explains the conflict and its remedy in full sentences.
    pub(super) fn explain(&self, world: &World) -> String {
        format!("A volume has two disks, because {}. {}", self.describe(world), self.advice(world))
    }

    /// Returns the error message for a command that the conflict prevents.
    pub(super) fn refusal(&self, world: &World) -> String {
        format!("{}. {}", self.describe(world), self.advice(world).trim_end_matches('.'))
    }
}

/// Iterates over the agents that have switches in their plan or report.
fn keepers(world: &World) -> impl Iterator<Item = (Agent, &SwitchPlan, &Switches)> {
    let hosts = world.hosts.iter().filter_map(|(&id, host)| {
        Some((
            Agent::Host(id),
            &host.plan.as_ref()?.storage.switches,
            &host.report.as_ref()?.storage.switches,
        ))
    });
    let pools = world.pools.iter().filter_map(|(&id, pool)| {
        Some((Agent::Pool(id), &pool.plan.as_ref()?.switches, &pool.report.as_ref()?.switches))
    });
    hosts.chain(pools).filter(|(_, plan, reported)| !plan.is_empty() || !reported.is_empty())
}

/// Returns the newest switch from each old disk that an agent keeps or is about to keep.
fn known(world: &World) -> Switches {
    let mut all = Switches::new();
    for (_, plan, reported) in keepers(world) {
        for (&old, switch) in
            reported.iter().chain(&plan.record).filter(|(old, _)| !plan.forget.contains(old))
        {
            switch.add_to(&mut all, old);
        }
    }
    all
}

/// Returns the volumes whose recorded disk is outdated.
///
/// A cache can show a conflict for a moment, so a decision that depends on one must check the volume's record.
pub fn conflicts(world: &World) -> BTreeMap<VolumeId, Conflict> {
    let conflict = |(old, switch): (DiskId, Switch)| {
        let volume = world.volume(switch.volume)?;
        let (vm, old) = (volume.attached.map(|(vm, _)| vm), volume.disk.filter(|disk| disk.id == old)?);
        Some((volume.id, Conflict { volume: volume.id, vm, old, new: switch.disk }))
    };
    known(world).into_iter().filter_map(conflict).collect()
}

/// Returns whether a connected agent may still report switches. A restore from a backup always causes an election, so
/// only a controller that has just been elected waits.
pub(super) fn are_awaited(round: &mut Round<'_>, elected_ms: Option<i64>) -> bool {
    let world = round.world;
    let is_reading = |host| world.hosts.status(host).is_some_and(|it| !it.storage.unread.is_empty());
    world.cloud.as_ref().is_some_and(|cloud| cloud.has_volumes())
        && (world.hosts.iter().any(|(&id, host)| host.is_quiet() || host.alive && is_reading(id))
            || world.pools.values().any(|pool| pool.is_quiet()))
        && elected_ms.is_none_or(|elected_ms| round.is_before(elected_ms + REPORT_TIMEOUT_MS))
}

/// Makes `hosts` and the storage of `new` record that `volume` has left the disk `old`. Add the result to the
/// transaction that switches the volume and discards `old`.
pub(super) fn record(
    round: &mut Round<'_>,
    mut transaction: Transaction,
    (volume, old, new): (VolumeId, Disk, Disk),
    hosts: [Option<HostId>; 2],
) -> Transaction {
    // The volume's earlier disks that still exist are replaced by the new disk too.
    let mut switches = known(round.world);
    switches.retain(|&earlier, switch| earlier == old.id || earlier != new.id && switch.disk == old);
    for switch in switches.values_mut().filter(|switch| switch.disk != new) {
        *switch = Switch { volume, disk: new, between: switch.between.saturating_add(1) };
    }
    switches.entry(old.id).or_insert(Switch { volume, disk: new, between: 0 });
    transaction = dismiss(round, transaction, new.id);
    let storage =
        task::owner(round.world, new.location).or_else(|| task::choose_agent(round, new.location, 0).ok());
    for agent in hosts.into_iter().flatten().map(Agent::Host).chain(storage) {
        transaction = round.change_switches(transaction, agent, |plan| {
            plan.forget.retain(|old| !switches.contains_key(old));
            plan.record.extend(&switches);
        });
    }
    transaction
}

/// Makes all agents forget that the disk `old` was replaced.
pub(super) fn dismiss(round: &mut Round<'_>, transaction: Transaction, old: DiskId) -> Transaction {
    let agents = keepers(round.world)
        .filter(|(_, plan, reported)| reported.contains_key(&old) || plan.record.contains_key(&old));
    agents.fold(transaction, |all, (agent, ..)| {
        round.change_switches(all, agent, |plan| {
            plan.record.remove(&old);
            plan.forget.insert(old);
        })
    })
}

/// Brings the switches in each agent's plan in line with the deletions of their old disks.
pub(super) fn plan(round: &mut Round<'_>) {
    let world = round.world;
    for (agent, planned, reported) in keepers(world) {
        let is_complete = match agent {
            Agent::Host(id) => {
                !world.hosts[&id].is_quiet()
                    && world.hosts.status(id).is_some_and(|it| it.storage.unread.is_empty())
            }
            Agent::Pool(id) => !world.pools[&id].is_quiet(),
        };
        // An earlier decision of this round has changed the switches.
        if !is_complete || round.switch_plan(agent) != Some(planned) {
            continue;
        }
        let (mut wanted, mut checks) = (planned.clone(), Transaction::default());
        wanted.forget.retain(|old| reported.contains_key(old));
        let all: Vec<_> =
            reported.iter().chain(&planned.record).filter(|(old, _)| !planned.forget.contains(old)).collect();
        for (&old, switch) in all {
            let path = Garbage::path(round.zone, old);
            match world.garbage.get(&old) {
                Some(_) if planned.record.contains_key(&old) => {}
                Some(order) => {
                    wanted.record.insert(old, *switch);
                    checks = checks.check(path, order);
                }
                None if planned.record.contains_key(&old) || is_settled(world, old, switch) => {
                    wanted.record.remove(&old);
                    wanted.forget.extend(reported.contains_key(&old).then_some(old));
                    checks = checks.check_absent(path);
                }
                None => {}
            }
        }
        if wanted != *planned && !round.has_outdated(&checks) {
            let transaction = round.change_switches(checks, agent, |plan| *plan = wanted);
            round.push(transaction);
            round.end_decision();
        }
    }
}

/// Returns whether the cluster state has gone past a switch, because the volume has the new disk or has left it too.
fn is_settled(world: &World, old: DiskId, switch: &Switch) -> bool {
    let current = world.volume(switch.volume).and_then(|volume| volume.disk);
    let has_left =
        world.garbage.get(&switch.disk.id).is_some_and(|it| it.replaces.is_none() && !it.is_unused);
    current == Some(switch.disk) || has_left && current.is_none_or(|disk| disk.id != old)
}
