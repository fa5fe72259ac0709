//! Checks whether the VMs with high availability could restart after the loss of some hosts.
//!
//! An exact answer needs bin packing for every combination of hosts. This module first tries a bound that accepts a
//! cloud with ample room in one pass over the hosts and their VMs. Otherwise it simulates the losses that are most
//! likely to be the worst. It considers CPU and memory, but neither host tags nor affinity groups.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cell::RefCell;
use core::cmp::Reverse;

use corral_model::{Assignment, DesiredState, HostId, Resources, VmId, World};

use crate::ledger::{Ledger, capacity};

/// The number of hosts with the most memory at stake whose loss is simulated.
const SIMULATED_MAX: usize = 8;

/// An amount of memory in MiB and of CPU in MHz. Amounts are ordered by memory first.
type Amount = [u64; 2];

const fn amount(resources: Resources) -> Amount {
    [resources.memory_mib, resources.mhz]
}

fn minus(a: Amount, b: Amount) -> Amount {
    [a[0].saturating_sub(b[0]), a[1].saturating_sub(b[1])]
}

/// A VM that is about to start.
#[derive(Clone, Copy)]
pub(crate) struct Newcomer {
    pub(crate) host: HostId,
    pub(crate) needs: Resources,
    /// Whether the VM would fail over.
    pub(crate) is_protected: bool,
}

/// The VMs that would fail over from each host. They are cached, because one round can start thousands of VMs.
#[derive(Default)]
pub(crate) struct Reserve {
    /// For each host, the sizes of those VMs, and the host's total grant at the time when they were listed.
    protected: BTreeMap<HostId, (Resources, Vec<Amount>)>,
}

/// A connected host.
#[derive(Clone, Copy)]
struct Member<'a> {
    id: HostId,
    /// The room for the VMs of other hosts.
    free: Amount,
    protected: &'a [Amount],
}

impl Reserve {
    /// Checks that any `failures` of the connected hosts may fail, after `newcomer` has started. The error lists hosts
    /// whose loss would leave a VM without room.
    pub(crate) fn check(
        &mut self,
        world: &World,
        ledger: &Ledger<'_>,
        failures: usize,
        newcomer: Option<Newcomer>,
    ) -> Result<(), Vec<HostId>> {
        let mut rooms = Vec::with_capacity(ledger.hosts.len());
        for (&id, planned) in &ledger.hosts {
            let Some(host) = world.hosts.get(&id).filter(|it| it.alive).and_then(|it| it.host.as_ref())
            else {
                continue;
            };
            let (listed_at, sizes) = self.protected.entry(id).or_default();
            if *listed_at != planned.granted() {
                let guests =
                    planned.plan.guests.iter().filter(|&(&vm, guest)| is_protected(world, vm, guest));
                (*listed_at, *sizes) =
                    (planned.granted(), guests.map(|(_, guest)| amount(guest.granted)).collect());
            }
            let accepts = !host.maintenance && !world.is_disabled(host);
            rooms.push((
                id,
                if accepts { minus(amount(planned.capacity), amount(planned.granted())) } else { [0; 2] },
            ));
        }
        let members =
            rooms.into_iter().map(|(id, free)| Member { id, free, protected: &self.protected[&id].1 });
        let mut members: Vec<_> = members.collect();
        let extended: Vec<_>;
        if let Some(newcomer) = newcomer
            && let Some(member) = members.iter_mut().find(|member| member.id == newcomer.host)
        {
            let needs = amount(newcomer.needs);
            extended =
                member.protected.iter().copied().chain(newcomer.is_protected.then_some(needs)).collect();
            (member.free, member.protected) = (minus(member.free, needs), &extended);
        }
        check(&members, failures)
    }
}

/// The free room of hosts, for predictions about many VMs. It remembers its results, so use it with one unchanged `World`.
#[derive(Debug, Default)]
pub struct FailoverRoom {
    free: RefCell<BTreeMap<HostId, Amount>>,
    absorbed: RefCell<BTreeMap<HostId, bool>>,
}

impl FailoverRoom {
    /// Returns whether `host` accepts VMs and has room for `needs`.
    pub(crate) fn fits(&self, world: &World, host: HostId, needs: Resources) -> bool {
        minus(amount(needs), self.free(world, host)) == [0; 2]
    }

    /// Returns whether the other hosts have room for all VMs that would fail over from `lost`.
    pub(crate) fn absorbs(&self, world: &World, lost: HostId) -> bool {
        *self.absorbed.borrow_mut().entry(lost).or_insert_with(|| {
            let plan = world.hosts.get(&lost).and_then(|entry| entry.plan.as_ref());
            let guests = plan.into_iter().flat_map(|plan| &plan.guests);
            let guests = guests.filter(|&(&vm, guest)| is_protected(world, vm, guest));
            let protected: Vec<_> = guests.map(|(_, guest)| amount(guest.granted)).collect();
            let slot = largest(&protected);
            let (mut members, mut room) =
                (Vec::from([Member { id: lost, free: [0; 2], protected: &protected }]), 0);
            for &id in world.hosts.keys().filter(|&&id| id != lost) {
                let free = self.free(world, id);
                room += slots(free, slot);
                // In a large cloud, a few hosts usually suffice.
                if room >= protected.len() as u64 {
                    return true;
                }
                members.push(Member { id, free, protected: &[] });
            }
            survives(&members, &[0].into())
        })
    }

    fn free(&self, world: &World, id: HostId) -> Amount {
        *self.free.borrow_mut().entry(id).or_insert_with(|| {
            let entry = world.hosts.get(&id).filter(|entry| {
                entry.alive && entry.host.as_ref().is_some_and(|it| !it.maintenance && !world.is_disabled(it))
            });
            let plan = entry.and_then(|entry| entry.plan.as_ref());
            plan.map_or([0; 2], |plan| minus(amount(capacity(world, id)), amount(plan.granted())))
        })
    }
}

/// Returns the smallest amount into which each of `vms` fits.
fn largest<'a>(vms: impl IntoIterator<Item = &'a Amount>) -> Amount {
    vms.into_iter().fold([1, 1], |slot: Amount, vm| [slot[0].max(vm[0]), slot[1].max(vm[1])])
}

fn slots(free: Amount, slot: Amount) -> u64 {
    (free[0] / slot[0]).min(free[1] / slot[1])
}

fn is_protected(world: &World, vm: VmId, guest: &Assignment) -> bool {
    // A VM that this round has started for the first time has no disks in its stored allocation yet.
    let is_tied =
        |allocation: &corral_model::VmAllocation| allocation.host.is_some() && allocation.is_tied_to_host();
    matches!(guest.wish, DesiredState::Run { .. })
        && guest.pool.is_some()
        && world.vms.get(&vm).is_some_and(|entry| {
            entry.spec.as_ref().is_some_and(|spec| spec.restart)
                && !entry.status.as_deref().is_some_and(is_tied)
        })
}

fn check(members: &[Member<'_>], failures: usize) -> Result<(), Vec<HostId>> {
    let failures = failures.min(members.len());
    if failures == 0 || has_enough_slots(members, failures) {
        return Ok(());
    }
    // The loss of a host takes away its free room, and its VMs need room elsewhere.
    let ranked_by = |dimension: usize| {
        let stake =
            |it: &Member<'_>| it.free[dimension] + it.protected.iter().map(|vm| vm[dimension]).sum::<u64>();
        let mut ranked: Vec<_> = (0..members.len()).collect();
        ranked.sort_by_cached_key(|&index| Reverse(stake(&members[index])));
        ranked
    };
    let (by_memory, by_cpu) = (ranked_by(0), ranked_by(1));
    let with_largest = |dimension: usize| {
        (0..members.len()).max_by_key(|&index| members[index].protected.iter().map(|vm| vm[dimension]).max())
    };
    let suspects =
        by_memory.iter().take(SIMULATED_MAX).copied().chain(with_largest(0)).map(|it| (it, &by_memory));
    let suspects =
        suspects.chain([Some(by_cpu[0]), with_largest(1)].into_iter().flatten().map(|it| (it, &by_cpu)));
    let losses = suspects.map(|(suspect, ranked)| {
        let others = ranked.iter().copied().filter(|&other| other != suspect).take(failures - 1);
        others.chain([suspect]).collect::<BTreeSet<_>>()
    });
    match losses.collect::<BTreeSet<_>>().into_iter().find(|lost| !survives(members, lost)) {
        Some(lost) => Err(lost.into_iter().map(|index| members[index].id).collect()),
        None => Ok(()),
    }
}

/// Returns whether every loss could be absorbed even if all VMs were as large as the largest one.
fn has_enough_slots(members: &[Member<'_>], failures: usize) -> bool {
    let slot = largest(members.iter().flat_map(|member| member.protected));
    let slots = |member: &Member<'_>| slots(member.free, slot);
    let mut stakes: Vec<_> =
        members.iter().map(|it| Reverse(slots(it) + it.protected.len() as u64)).collect();
    stakes.select_nth_unstable(failures - 1);
    stakes[..failures].iter().map(|stake| stake.0).sum::<u64>() <= members.iter().map(slots).sum()
}

/// Simulates the loss of the hosts with the indexes `lost`.
///
/// A real failover takes the VMs in no particular order. The simulation uses the order that is worst for large VMs:
/// small ones go first, and each takes the host with the most free memory.
fn survives(members: &[Member<'_>], lost: &BTreeSet<usize>) -> bool {
    let mut vms: Vec<_> = lost.iter().flat_map(|&index| members[index].protected).collect();
    vms.sort_unstable();
    let survivors = members.iter().enumerate().filter(|(index, _)| !lost.contains(index));
    let mut rooms: BTreeSet<_> = survivors.map(|(index, member)| (member.free, index)).collect();
    vms.into_iter().all(|&vm| {
        let mut large_enough = rooms.iter().rev().take_while(|(free, _)| free[0] >= vm[0]);
        let Some(&(free, index)) = large_enough.find(|(free, _)| free[1] >= vm[1]) else { return false };
        rooms.remove(&(free, index));
        rooms.insert((minus(free, vm), index))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks hosts that are given as their free memory and the memory of their VMs. Returns the indexes of a fatal loss.
    fn fatal(hosts: &[(u64, &[u64])], failures: usize) -> Option<Vec<u128>> {
        let sizes: Vec<Vec<_>> =
            hosts.iter().map(|(_, vms)| vms.iter().map(|&mib| [mib, 1]).collect()).collect();
        let members = hosts.iter().zip(&sizes).zip(0_u128..).map(|((&(free, _), protected), number)| {
            Member { id: HostId::from_bytes(number.to_be_bytes()), free: [free, 1000], protected }
        });
        let lost = check(&members.collect::<Vec<_>>(), failures).err()?;
        Some(lost.iter().map(|id| u128::from_be_bytes(*id.as_bytes())).collect())
    }

    #[test]
    fn free_memory_counts_only_if_a_vm_fits_into_it() {
        assert_eq!(fatal(&[(0, &[4]), (3, &[]), (3, &[])], 1), Some([0].into()));
        assert_eq!(fatal(&[(0, &[4]), (4, &[]), (0, &[])], 1), None);
        assert_eq!(fatal(&[(0, &[8, 1, 1, 1, 1]), (11, &[]), (11, &[])], 1), None);
    }

    #[test]
    fn free_memory_of_a_lost_host_does_not_count() {
        let hosts: [(u64, &[u64]); 3] = [(4, &[2]), (4, &[2]), (2, &[2])];
        assert_eq!(fatal(&hosts, 1), None);
        assert_eq!(fatal(&hosts, 2), Some([0, 1].into()));
        assert_eq!(fatal(&[(100, &[1])], 1), Some([0].into()));
        assert_eq!(fatal(&[(0, &[]), (0, &[])], 5), None, "there is nothing to restart");
    }

    #[test]
    fn one_large_vm_among_a_thousand_hosts_is_noticed() {
        let mut hosts: Vec<(u64, &[u64])> = [(10, &[4, 4, 4][..]); 1000].into();
        assert_eq!(fatal(&hosts, 32), None);
        hosts[700] = (0, &[11]);
        assert_eq!(fatal(&hosts, 1), Some([700].into()));
    }

    #[test]
    fn lack_of_cpu_is_noticed() {
        let member = |byte, free, protected| Member { id: HostId::from_bytes([byte; 16]), free, protected };
        let members = |mhz| [member(0, [0, 0], &[[1, 500]]), member(1, [100, mhz], &[])];
        assert!(check(&members(499), 1).is_err() && check(&members(500), 1).is_ok());
    }
}
