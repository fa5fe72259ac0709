//! Decides how long the disks that a revert or a restore has replaced are kept.
//!
//! Kept disks count towards neither quotas nor the allocated space. They are therefore released as soon as anything
//! else needs their space.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use corral_model::settings::STORAGE_UNDO_PERIOD;
use corral_model::{
    Disk, DiskId, Garbage, KeptDisk, LogEntry, LowDisk, PoolProbe, Resource as _, Scope, TargetState,
    Transaction, Versioned, Volume, VolumeCommand, VolumeId, VolumeLocation, World, ZoneId, derive_id,
};

use crate::controller::round::Round;
use crate::controller::volume;
use crate::expiry::Expiry;
use crate::health;
use crate::ledger::VOLUMES_MAX;
use crate::usage::storage_capacity_mib;

/// The number of disks that are kept for one volume.
const PER_VOLUME_MAX: usize = 10;

/// The number of disks that are kept in the cloud. Each has a replacement in the plans and reports of hosts, and a znode is
/// limited to 1 MB.
const PER_CLOUD_MAX: usize = 500;

/// The time in which all hosts measure a nearly full Ceph pool again, in milliseconds.
const MEASUREMENT_MS: i64 = 60_000;

const NEARLY_FULL: &str = "its storage is nearly full";

/// A replaced disk that can be brought back.
#[derive(Clone, Copy, Debug)]
pub struct Replaced<'w> {
    /// The disk's id.
    pub id: DiskId,
    /// The order to delete the disk, which has its location and size.
    pub order: &'w Versioned<Garbage>,
    /// The volume and the operation.
    pub kept: &'w KeptDisk,
}

impl<'w> Replaced<'w> {
    /// Iterates over all such disks.
    pub fn all(world: &'w World) -> impl Iterator<Item = Self> {
        world.garbage.keys().filter_map(|&id| Self::find(world, id))
    }

    pub(in crate::controller) fn find(world: &'w World, id: DiskId) -> Option<Self> {
        let order = world.garbage.get(&id)?;
        Some(Self { id, order, kept: order.undoable()? })
    }

    /// Returns the time at which the disk is released if the cloud keeps running, in milliseconds since 1970.
    pub fn expires_ms(&self, world: &World, now_ms: i64) -> i64 {
        Expiry::new(world, now_ms).end_ms(self.kept.replacement.at_ms, period_ms(world))
    }

    /// Returns the capacity that must stay unallocated for the disk, in MiB.
    fn needed_mib(&self) -> u64 {
        if self.kept.exceeds_capacity { 0 } else { self.order.size_mib }
    }

    /// Returns whether the disk's storage can be reached.
    pub fn is_reachable(&self, world: &World) -> bool {
        health::outage(world, self.order.location).is_none()
    }

    /// Extends `transaction` so that the disk is deleted once the volume's current disk is known to exist. If the
    /// cluster state comes from a backup, an undo may have made the kept disk the only one.
    pub fn release(&self, world: &World, zone: ZoneId, transaction: Transaction) -> Transaction {
        self.release_for(world.volume(self.kept.volume).and_then(|volume| volume.disk), zone, transaction)
    }

    /// Adds an event to `transaction` if the disk is released earlier than users were told.
    pub(super) fn note_early_release(&self, round: &Round<'_>, transaction: Transaction) -> Transaction {
        let (world, id) = (round.world, self.kept.volume);
        let is_early = round.now_ms < self.expires_ms(world, round.now_ms) && !is_deleted(world, id);
        let Some(volume) = world.volume(id).filter(|_| is_early) else { return transaction };
        let name = match world.data_volumes.spec(id) {
            Some(spec) => spec.name.clone(),
            None => format!("ROOT-{}", world.vms.spec(id.vm_if_root()).map_or("", |vm| &vm.name)),
        };
        let reason = if is_nearly_full(world, self.order.location) {
            NEARLY_FULL
        } else {
            "its space is needed, or too many replaced disks are kept"
        };
        let text = format!(
            "deleting the replaced disk of the volume {name} early, because {reason}; `corral undo` cannot bring it back"
        );
        let mut event = LogEntry::new(
            derive_id(self.id, u64::MAX),
            round.now_ms,
            "VOLUME.UNDO.DELETE",
            volume.account,
            text,
        )
        .about("Volume", volume.api_id, Some(&name));
        event.level = Some("WARN".into());
        if let Some((vm, _)) = volume.attached {
            event = event.of_vm(vm);
        }
        event.add_to(round.zone, transaction)
    }

    /// Like [`release`](Self::release), for a volume whose disk is `current` after the transaction.
    pub(in crate::controller) fn release_for(
        &self,
        current: Option<Disk>,
        zone: ZoneId,
        transaction: Transaction,
    ) -> Transaction {
        let released = Garbage {
            kept: Some(KeptDisk { is_released: true, ..self.kept.clone() }),
            replaces: current.map(|disk| (self.kept.volume, disk)).or(self.order.replaces),
            retry_ms: 0,
            ..self.order.record.clone()
        };
        transaction.set(Garbage::path(zone, self.id), self.order, &released)
    }
}

fn period_ms(world: &World) -> i64 {
    world.setting(&STORAGE_UNDO_PERIOD, Scope::Cloud).as_millis() as i64
}

/// Returns the reason why the current disk of a volume would be released soon after a revert or a restore.
pub fn undo_obstacle(world: &World, volume: &Volume) -> Option<&'static str> {
    is_nearly_full(world, volume.location()?).then_some(NEARLY_FULL)
}

/// Returns the disks that unfinished jobs are about to bring back.
pub fn disks_being_restored(world: &World) -> BTreeSet<DiskId> {
    let unfinished = world.jobs.values().filter(|job| job.outcome.is_none());
    let sets = unfinished.filter_map(|job| match job.decode()? {
        (_, VolumeCommand::Undo(disks)) => Some(disks),
        _ => None,
    });
    sets.flatten().collect()
}

/// Releases all disks that are kept in `location`, because a task has run out of space there. Returns whether any of
/// them has yet to be deleted.
pub(in crate::controller) fn make_room(round: &mut Round<'_>, location: VolumeLocation) -> bool {
    round.short_of_space.insert(location);
    let needed = disks_being_restored(round.world);
    let mut orders = round.world.garbage.specs();
    orders.any(|(id, order)| order.location == location && order.kept.is_some() && !needed.contains(&id))
}

/// Returns the disks to release in this round.
pub(super) fn due(round: &mut Round<'_>) -> BTreeSet<DiskId> {
    let world = round.world;
    let mut disks: Vec<_> = Replaced::all(world).collect();
    let mut due = BTreeSet::new();
    if disks.is_empty() {
        return due;
    }
    let needed = disks_being_restored(world);
    disks.retain(|disk| !needed.contains(&disk.id) && round.ledger.usage.owner(disk.id).is_none());
    disks.sort_unstable_by_key(|disk| core::cmp::Reverse((disk.kept.replacement.position(), disk.id)));
    let mut per_volume: BTreeMap<VolumeId, usize> = BTreeMap::new();
    let mut per_location: BTreeMap<VolumeLocation, (u64, usize)> = BTreeMap::new();
    disks.retain(|disk| {
        let (volume, location) = (disk.kept.volume, disk.order.location);
        let (count, total) =
            (per_volume.entry(volume).or_default(), per_location.entry(location).or_default());
        let with_disk = (total.0.saturating_add(disk.needed_mib()), total.1 + 1);
        let stays = round.keeps(disk.kept.replacement.at_ms, period_ms(world))
            && !is_deleted(world, volume)
            && *count < PER_VOLUME_MAX
            && has_room(round, location, with_disk);
        if stays {
            (*count, *total) = (*count + 1, with_disk);
        } else {
            due.insert(disk.id);
        }
        stays
    });
    due.extend(surplus(world, &disks));
    // One disk at a time is released, because the reports do not say how much space is missing.
    for &location in per_location.keys().filter(|&&it| is_nearly_full(world, it)) {
        let oldest = disks.iter().rfind(|disk| disk.order.location == location);
        let Some(oldest) = oldest.filter(|disk| !due.contains(&disk.id)) else { continue };
        if is_freeing(world, location) {
            spare(round, oldest);
        } else if !round.is_before(oldest.order.retry_ms) {
            due.insert(oldest.id);
        }
    }
    due
}

/// Keeps a Ceph disk until the reports include the space that a deletion in progress frees.
fn spare(round: &mut Round<'_>, disk: &Replaced<'_>) {
    let is_ceph = disk.order.location.pool().is_some_and(|pool| round.world.is_ceph(pool));
    if !is_ceph || round.is_excluded(disk.id) || round.is_before(disk.order.retry_ms - MEASUREMENT_MS) {
        return;
    }
    let spared = Garbage { retry_ms: round.now_ms + 2 * MEASUREMENT_MS, ..disk.order.record.clone() };
    let transaction = Transaction::default().set(Garbage::path(round.zone, disk.id), disk.order, &spared);
    if !round.has_outdated(&transaction) {
        round.push(transaction);
        round.end_decision_about(disk.id);
    }
}

/// Returns whether a volume has been deleted, or is being deleted with its VM.
pub(super) fn is_deleted(world: &World, volume: VolumeId) -> bool {
    world.volume(volume).is_none()
        || world.vms.status(volume.vm_if_root()).is_some_and(|vm| vm.wanted == TargetState::Expunged)
}

/// Returns whether `location` can keep `count` disks of `mib` in total, next to its allocated space.
fn has_room(round: &Round<'_>, location: VolumeLocation, (mib, count): (u64, usize)) -> bool {
    let (world, allocated_mib) = (round.world, round.ledger.allocated_mib(location));
    let pool = location.pool().and_then(|pool| world.pools.spec(pool));
    // Such a pool is about to be removed, and nothing would delete the disks afterwards.
    let is_retiring = pool.is_some_and(|pool| pool.settings.maintenance) && allocated_mib == 0;
    let is_crowded = volume::storage_host(world, location).is_some()
        && round.ledger.usage.items(location) + count > VOLUMES_MAX;
    !is_retiring
        && !is_crowded
        && !round.short_of_space.contains(&location)
        && round.tight_pools.get(&location).is_none_or(|&it| allocated_mib.saturating_add(mib) <= it)
        && storage_capacity_mib(world, location).is_none_or(|it| mib <= it.saturating_sub(allocated_mib))
}

/// Returns whether a connected agent reports that the storage itself is running out of space.
fn is_nearly_full(world: &World, location: VolumeLocation) -> bool {
    let of_host = |host| world.hosts.get(&host).filter(|it| it.alive).and_then(|it| it.report.as_ref());
    let is_short = |low: Option<&LowDisk>| low.is_some_and(|it| !it.is_apart_from_disks);
    match location {
        VolumeLocation::Host(host) => of_host(host).is_some_and(|report| is_short(report.low_disk.as_ref())),
        VolumeLocation::Pool(pool) if world.is_ceph(pool) => {
            // A host that cannot reach the pool reports its last measurement.
            world.hosts.keys().copied().filter_map(of_host).any(|it| {
                it.storage.nearly_full.contains(&pool)
                    && matches!(it.storage.pools.get(&pool), Some(PoolProbe::Up { .. }))
            })
        }
        VolumeLocation::Pool(pool) => {
            let entry = world.pools.get(&pool).filter(|it| it.alive);
            entry.and_then(|it| it.report.as_ref()).is_some_and(|report| is_short(report.low_disk.as_ref()))
        }
    }
}

/// Returns whether the deletion of a released disk in `location` is making progress.
fn is_freeing(world: &World, location: VolumeLocation) -> bool {
    world.garbage.values().any(|order| {
        order.location == location
            && order.kept.is_some()
            && order.undoable().is_none()
            && order.failure.is_none()
            && order.replaces.is_none_or(|(_, current)| health::outage(world, current.location).is_none())
    })
}

/// Returns the disks beyond [`PER_CLOUD_MAX`]. They are the oldest ones of the accounts that have the most, so that one
/// account cannot displace the disks of the others.
fn surplus(world: &World, newest_first: &[Replaced<'_>]) -> impl Iterator<Item = DiskId> + use<> {
    let mut counts = BTreeMap::new();
    let rank = |disk: &Replaced<'_>| {
        let count = counts.entry(world.volume(disk.kept.volume).map(|it| it.account)).or_insert(0_usize);
        *count += 1;
        (*count, disk.id)
    };
    let mut ranked: Vec<_> = newest_first.iter().map(rank).collect();
    ranked.sort_by_key(|&(rank, _)| rank);
    ranked.into_iter().skip(PER_CLOUD_MAX).map(|(_, id)| id)
}
