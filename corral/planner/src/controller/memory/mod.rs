//! Makes restored records follow the [`HostMemory`] of each host, and then lets the host apply its networks again.
//!
//! A host counts only if its memory is newer than the backup. For each network, the newest host decides, whenever it
//! reports. Each round takes one step for one host, so a step always reads the results of the earlier ones.

mod addresses;
mod kept;
mod networks;
mod rules;
mod vms;
mod volumes;

use alloc::vec::Vec;
use core::cmp::Reverse;

use corral_model::restore_policy::FollowHosts;
use corral_model::{
    Epoch, GuestState, HostId, HostMemory, HostReport, NetworkCounters, NetworkId, NetworkSpec,
    PublicAddress, RememberedNetwork, Resource as _, RestoredNetwork, Transaction, Versioned, Vm, VmId,
    VolumeSpec, World, path,
};

use super::round::Round;
use super::{timeline, vm};

/// The steps, in the order in which they depend on each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Counters,
    Networks,
    PublicAddresses,
    PrivateAddresses,
    Nics,
    Volumes,
    Rules,
}

/// Collects the steps of the tables whose restore policy is to follow the hosts.
#[derive(Default)]
struct Steps(Vec<Step>);

macro_rules! follow_hosts {
    ($($table:ty => $($step:ident),+;)+) => {$(
        impl FollowHosts<$table> for Steps {
            fn follow_hosts(&mut self) {
                self.0.extend([$(Step::$step),+]);
            }
        }
    )+};
}

follow_hosts! {
    NetworkCounters => Counters;
    NetworkSpec => Networks, PrivateAddresses, Rules;
    PublicAddress => PublicAddresses;
    Vm => Nics;
    VolumeSpec => Volumes;
}

/// Takes the next step for the newest memory that the records have yet to follow. Returns whether it has planned anything,
/// in which case no other change may be planned in the same round.
pub(super) fn follow(round: &mut Round<'_>) -> bool {
    let world = round.world;
    let Some((point, restored_ms)) = timeline::point(world).zip(timeline::restored_ms(world)) else {
        return false;
    };
    let mut pending: Vec<_> = world
        .hosts
        .keys()
        .filter_map(|&host| Some((host, report(world, host)?, unfollowed(world, host)?)))
        .collect();
    pending.sort_by_key(|(.., memory)| Reverse(memory.zxid));
    let mut steps = Steps::default();
    World::follow_hosts(&mut steps);
    steps.0.sort();
    for (host, report, memory) in pending {
        if round.is_excluded(host) {
            continue;
        }
        let is_newer = memory.zxid > point.backup_zxid;
        let mut follower =
            Follower { round: &mut *round, world, host, report, memory, restored_ms, is_newer };
        for &step in &steps.0 {
            follower.take(step);
            if !follower.round.is_idle() || follower.round.has_decided() {
                round.end_decision_about(host);
                return true;
            }
        }
        // The host compares its rules again if another host has changed them.
        if !follower.networks().any(|(id, _)| follower.has_newer_rules(id)) {
            let unchanged = Transaction::default().check(path::report(round.zone, host), report);
            let followed =
                round.change_host(unchanged, host, |plan| plan.network.followed_zxid = Some(memory.zxid));
            round.push(followed);
            round.end_decision_about(host);
            return true;
        }
    }
    false
}

/// Lets hosts apply their networks again, and frees the addresses of kept VMs that have ended. This must follow the planners
/// of networks and NICs, whose changes a released host has to find.
pub(super) fn plan(round: &mut Round<'_>) {
    let world = round.world;
    let Some(restored_ms) = timeline::restored_ms(world) else { return };
    for (&host, entry) in &world.hosts {
        let Some((plan, report)) = entry.plan.as_ref().zip(report(world, host)) else { continue };
        let (followed, released) = (plan.network.followed_zxid, plan.network.released_zxid);
        // The records of such a VM still place it elsewhere, or nowhere.
        let awaits_storage = || report.storage.found.keys().any(|&vm| vm::awaits_storage(world, vm));
        if followed != released && !round.is_excluded(host) && !awaits_storage() {
            let transaction =
                round.change_host(Transaction::default(), host, |plan| plan.network.released_zxid = followed);
            round.push(transaction);
            round.end_decision_about(host);
        }
    }
    kept::release_ended(round, restored_ms);
}

/// Returns the report of a connected host, if it has written one in its current session.
fn report(world: &World, host: HostId) -> Option<&Versioned<HostReport>> {
    world.hosts.get(&host).filter(|it| it.alive && !it.is_quiet())?.report.as_ref()
}

/// Returns the memory that a host reports, unless the records have followed it.
pub(super) fn unfollowed(world: &World, host: HostId) -> Option<&HostMemory> {
    let followed = world.hosts.get(&host)?.plan.as_ref()?.network.followed_zxid;
    report(world, host)?.memory.as_deref().filter(|it| Some(it.zxid) != followed)
}

/// Returns the epoch with which a VM runs on the host of `report`.
fn running(report: &HostReport, vm: VmId) -> Option<Epoch> {
    let assigned = report.guests.get(&vm).filter(|it| it.state == GuestState::Running);
    let found = report.storage.found.get(&vm).map(|it| it.as_ref().map(|it| it.epoch));
    found.unwrap_or_else(|| report.strays.get(&vm).copied().or(assigned.map(|it| it.epoch)))
}

/// Iterates over the connected hosts that run a VM, each with the instance's epoch.
fn instances(world: &World, vm: VmId) -> impl Iterator<Item = (HostId, Epoch)> {
    world.hosts.keys().filter_map(move |&host| Some((host, running(report(world, host)?, vm)?)))
}

/// The comparison of one host's memory with the records.
struct Follower<'r, 'w> {
    round: &'r mut Round<'w>,
    world: &'w World,
    host: HostId,
    report: &'w HostReport,
    memory: &'w HostMemory,
    restored_ms: i64,
    /// Whether the memory is newer than the backup.
    is_newer: bool,
}

impl<'w> Follower<'_, 'w> {
    fn take(&mut self, step: Step) {
        match step {
            Step::Rules => self.follow_rules(),
            _ if !self.is_newer => {}
            Step::Counters => self.raise_counters(),
            Step::Networks => self.restore_networks(),
            Step::PublicAddresses => self.restore_public_addresses(),
            Step::PrivateAddresses => self.reserve_addresses(),
            Step::Nics => self.follow_nics(),
            Step::Volumes => self.detach_volumes(),
        }
    }

    /// Iterates over the remembered networks that have records.
    fn networks(&self) -> impl Iterator<Item = (NetworkId, &'w RememberedNetwork)> + use<'w> {
        let (world, all) = (self.world, self.memory.networks.iter().map(|(&id, known)| (id, known)));
        all.filter(move |&(id, _)| world.nets.spec(id).is_some() && world.nets.status(id).is_some())
    }

    /// Returns whether neither the backup nor another host has a later state of a network.
    fn is_newest(&self, id: NetworkId) -> bool {
        self.is_newer && self.world.restored_network(id).is_none_or(|it| it.zxid <= self.memory.zxid)
    }

    fn has_newer_rules(&self, id: NetworkId) -> bool {
        self.is_newer && self.world.restored_network(id).is_none_or(|it| it.zxid < self.memory.zxid)
    }

    /// Returns a copy of a network's [`RestoredNetwork`], for [`write_origin`](Self::write_origin).
    fn origin(&self, id: NetworkId) -> RestoredNetwork {
        let new = || RestoredNetwork { restored_ms: self.restored_ms, ..RestoredNetwork::default() };
        self.world.restored_network(id).map_or_else(new, Clone::clone)
    }

    fn write_origin(&mut self, id: NetworkId, origin: &RestoredNetwork) {
        let (path, stored) =
            (RestoredNetwork::path(self.round.zone, id), self.world.restored_networks.get(&id));
        self.round.push(Transaction::default().put(path, stored, origin));
    }
}
