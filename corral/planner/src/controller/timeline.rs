//! Notices a restore of the cluster state, and keeps VMs from starting until all agents have reported since.
//!
//! Agents keep the [disk replacements](corral_model::DiskReplacement) that the restored state lacks. Any absent agent may be the only one
//! that knows of a volume's newer disk.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{Agent, HostId, Resource as _, RestorePoint, Timeline, Transaction, World};

use super::round::Round;
use super::{Exclusions, inheritance, task};
use crate::health;

/// The number of absent agents that a message names.
const NAMED_MAX: usize = 5;

/// Updates the [`Timeline`]. Returns whether it has noticed a restore, in which case no other change may be planned in
/// the same round.
pub(super) fn update(round: &mut Round<'_>, exclusions: &Exclusions) -> bool {
    let (world, zone) = (round.world, round.zone);
    let Some(epoch) = exclusions.ensemble_epoch else { return false };
    let stored = world.timelines.get(&zone);
    let before = stored.map_or_else(|| Timeline { epoch, ..Timeline::default() }, |it| it.record.clone());
    // A recovery continues from a voter's latest state, and its purpose is to restart the VMs of the lost hosts.
    let is_recovered = Timeline::is_recovery(exclusions.recovered_epoch, epoch);
    let is_restored = Timeline::has_jumped(before.epoch, epoch) && !is_recovered;
    let next = if is_restored {
        hold_vms(round);
        inheritance::note(round);
        let hosts = world.hosts.keys().copied().map(Agent::Host);
        let pools = world.pools.keys().copied().filter(|&it| !world.is_ceph(it)).map(Agent::Pool);
        Timeline {
            epoch,
            restored_ms: round.now_ms,
            point: Some(RestorePoint { backup_zxid: exclusions.backup_zxid, epoch }),
            silent: world.hosts.keys().copied().collect(),
            unreported: hosts.chain(pools).collect(),
            ..Timeline::default()
        }
    } else {
        let is_silent = |host: &HostId| world.hosts.get(host).is_none_or(|it| !it.alive || it.is_quiet());
        let silent = before.silent.iter().copied().filter(is_silent).collect();
        Timeline { epoch: epoch.max(before.epoch), silent, unreported: unreported(world).collect(), ..before }
    };
    // A restore that cannot be recorded must still keep VMs from starting.
    if stored.is_none_or(|it| it.record != next) && !round.is_excluded(zone) {
        round.push(Transaction::default().put(Timeline::path(zone, zone), stored, &next));
        round.end_decision_about(zone);
    }
    is_restored
}

/// Marks all VMs in the hosts' plans as [held](corral_model::HostStoragePlan::held). Agents wait for the timeline, so
/// this must come before its update.
fn hold_vms(round: &mut Round<'_>) {
    for &host in round.world.hosts.keys() {
        if !round.is_excluded(host) {
            let checked = round.check_host(Transaction::default(), host);
            let held = round
                .change_host(checked, host, |plan| plan.storage.held = plan.guests.keys().copied().collect());
            round.push(held);
            round.end_decision_about(host);
        }
    }
}

/// Returns the time at which the latest restore was noticed, if there was one.
pub(super) fn restored_ms(world: &World) -> Option<i64> {
    world.timelines.values().map(|it| it.restored_ms).find(|&restored_ms| restored_ms > 0)
}

/// Returns the position of the latest restore in the ensemble's history.
pub(super) fn point(world: &World) -> Option<RestorePoint> {
    world.timelines.values().find_map(|it| it.point)
}

/// Returns whether a host has never reported since the latest restore.
pub(super) fn is_silent(world: &World, host: HostId) -> bool {
    world.timelines.values().any(|it| it.silent.contains(&host))
}

/// Iterates over the agents that are still awaited.
pub(super) fn unreported(world: &World) -> impl Iterator<Item = Agent> {
    let listed = world.timelines.values().flat_map(|it| &it.unreported).copied();
    listed.filter(move |&agent| health::is_unreported(world, agent))
}

/// Returns a clause that names the awaited agents, or `None` if there are none.
pub(super) fn describe(world: &World) -> Option<String> {
    let name = |agent| health::describe(world, task::home(agent));
    let mut names: Vec<_> = unreported(world).take(NAMED_MAX).map(name).collect();
    let count = unreported(world).count();
    names.extend((count > NAMED_MAX).then(|| format!("{} more", count - NAMED_MAX)));
    let verb = if count == 1 { "has" } else { "have" };
    (count > 0).then(|| {
        format!(
            "the cluster state was restored from a backup, and {} {verb} not reported since",
            names.join(", ")
        )
    })
}

/// The reason for the wait and the ways to end it, in full sentences.
pub(super) const ADVICE: &str = "An absent host may know that a volume has got a newer disk since the backup. Start \
    Corral on the absent hosts, or remove them. To use the recorded disks anyway, run `corral set restore.await.hosts false`.";

/// Fails unless the recorded disks of a VM or volume that was created at `created_ms` are known to be current.
pub(super) fn check(world: &World, created_ms: i64) -> Result<(), String> {
    let is_older = world.timelines.values().any(|it| created_ms < it.restored_ms);
    match describe(world).filter(|_| is_older) {
        Some(reason) => Err(format!("{reason}. {}", ADVICE.trim_end_matches('.'))),
        None => Ok(()),
    }
}
