//! The volume planner. It chooses a storage pool for each volume, and decides which VM instance may write to
//! the volume.
//!
//! Only this module changes the desired state of storage pools. A write grant (fencing token) in it is only a
//! request: the pool's agent enforces it with [`admit`](crate::pool::admit), and refuses any grant older than
//! the one it has stored on disk.

use alloc::format;
use alloc::string::String;

use corral_model::{
    Destination, DiskId, Epoch, PoolId, Restoration, Transaction, Volume, VolumePlan, VolumeReport,
    VolumeState, World, WriteGrant,
};

use super::round::Round;
use crate::schedule::find_pool;

/// Iterates over the storage pools' reports on a volume. After a restore from a backup, the reports can be
/// newer than the controller's records.
fn reports(world: &World, id: DiskId) -> impl Iterator<Item = (PoolId, &VolumeReport)> {
    world.pools.statuses().filter_map(move |(pool, report)| Some((pool, report.volumes.get(&id)?)))
}

/// Returns the storage pool that reports holding the volume, even if the controller has not assigned the
/// volume to it.
pub(super) fn reporting_pool(world: &World, id: DiskId) -> Option<PoolId> {
    reports(world, id).last().map(|(pool, _)| pool)
}

/// Returns a storage pool that has revoked write access for the VM instance with this `epoch` (start number)
/// by granting the volume to a newer instance. Returns `None` if no pool has.
pub(super) fn pool_that_fenced(world: &World, id: DiskId, epoch: Epoch) -> Option<PoolId> {
    let has_fenced = |report: &VolumeReport| {
        !matches!(report.state, VolumeState::Failed(_)) && report.promise.epoch > epoch
    };
    reports(world, id).find(|(_, report)| has_fenced(report)).map(|(pool, _)| pool)
}

/// Returns the epoch (fencing token) that the volume's next writer must exceed. This is the highest epoch
/// that any storage pool reports for this volume, or that `pool` reports for volumes it has deleted.
pub(super) fn highest_epoch(world: &World, id: DiskId, pool: Option<PoolId>) -> Option<Epoch> {
    let forgotten = pool.and_then(|pool| Some(world.pools.status(pool)?.forgotten));
    reports(world, id).map(|(_, report)| report.promise.epoch).chain(forgotten).max()
}

/// Chooses the pool for a new volume. Returns `Ok(None)` if the zone has no pools, so that the volume is local to its host.
pub(super) fn choose_pool(round: &Round<'_>, id: DiskId, size_mib: u64) -> Result<Option<PoolId>, String> {
    match reporting_pool(round.world, id) {
        Some(pool) => Ok(Some(pool)),
        None => find_pool(round.world, &round.ledger.pools, size_mib),
    }
}

/// Returns an error message if the volume is in a storage pool whose agent has no ZooKeeper session.
pub(super) fn check_reachable(world: &World, volume: &Volume) -> Result<(), String> {
    match volume.pool().and_then(|pool| world.pools.get(&pool)) {
        Some(entry) if !entry.alive => {
            let name = entry.pool.as_ref().map_or("", |pool| &pool.name);
            Err(format!("its disk is in storage pool {name}, which is unreachable"))
        }
        _ => Ok(()),
    }
}

/// Fails with an explanation if the volume's host or pool has no room for it to grow to `size_mib`.
pub(super) fn check_room(round: &Round<'_>, volume: &Volume, size_mib: u64) -> Result<(), String> {
    let more_mib = size_mib.saturating_sub(volume.size_mib);
    match volume.location().and_then(|location| round.ledger.free_disk_mib(location)) {
        Some(free_mib) if more_mib > free_mib => Err(format!(
            "the new disk needs {more_mib} MiB more, but its host or storage pool has only {free_mib} MiB left; \
             choose a smaller disk or deploy a new VM"
        )),
        _ => Ok(()),
    }
}

/// Gives write access to a volume to the VM instance (host and epoch) in `grant`. If `grant` has no host, no
/// instance may write. Also cancels any pending migration or disk replacement. Does nothing for a volume on a
/// host's local disk.
pub(super) fn grant(
    round: &mut Round<'_>,
    transaction: Transaction,
    volume: &Volume,
    grant: WriteGrant,
    erase: bool,
) -> Transaction {
    let Some((pool, disk)) = volume.pool().zip(volume.disk) else { return transaction };
    let plan = VolumePlan {
        promise: grant,
        beside: None,
        disk_mib: volume.size_mib,
        template: volume.template,
        restoration: None,
        erase,
    };
    round.set_volume(transaction, pool, disk.id, Some(plan))
}

/// Removes an erased volume from its storage pool's desired state, which frees its space.
pub(super) fn forget(round: &mut Round<'_>, transaction: Transaction, volume: &Volume) -> Transaction {
    let Some((pool, disk)) = volume.pool().zip(volume.disk) else { return transaction };
    round.set_volume(transaction, pool, disk.id, None)
}

/// A volume that is assigned to a storage pool, with its desired state.
#[derive(Clone, Copy)]
pub(super) struct PooledVolume {
    id: DiskId,
    pool: PoolId,
    plan: VolumePlan,
}

impl PooledVolume {
    pub(super) fn find(round: &Round<'_>, volume: &Volume) -> Option<Self> {
        let (pool, id) = (volume.pool()?, volume.disk?.id);
        Some(Self { id, pool, plan: round.ledger.volume_plan(pool, id)? })
    }

    /// Returns whether the pool reports that the volume is writable by the host and epoch that the controller
    /// chose.
    pub(super) fn is_open(&self, world: &World) -> bool {
        let report = world.pools.status(self.pool).and_then(|report| report.volumes.get(&self.id));
        report.is_some_and(|report| report.promise == self.plan.promise && report.state == VolumeState::Open)
    }

    pub(super) fn is_migrating_to(&self, to: Destination) -> bool {
        self.plan.beside == Some(to.grant())
    }

    /// Lets the paused VM on the migration's destination connect to the volume. Write access stays with the
    /// source host.
    pub(super) fn begin_migration(
        self,
        round: &mut Round<'_>,
        transaction: Transaction,
        to: Destination,
    ) -> Transaction {
        self.write(round, transaction, VolumePlan { beside: Some(to.grant()), ..self.plan })
    }

    /// Transfers write access to the migration's destination, which fences off the source host.
    pub(super) fn hand_over(
        self,
        round: &mut Round<'_>,
        transaction: Transaction,
        to: Destination,
    ) -> Transaction {
        self.write(round, transaction, VolumePlan { promise: to.grant(), beside: None, ..self.plan })
    }

    /// Disconnects the migration's destination from the volume. Write access stays with the source host.
    pub(super) fn cancel_migration(self, round: &mut Round<'_>, transaction: Transaction) -> Transaction {
        self.write(round, transaction, VolumePlan { beside: None, ..self.plan })
    }

    /// Asks the storage pool to replace the volume's contents. Returns an empty transaction if this was
    /// already requested.
    pub(super) fn restore(self, round: &mut Round<'_>, order: Restoration) -> Transaction {
        self.write(round, Transaction::default(), VolumePlan { restoration: Some(order), ..self.plan })
    }

    fn write(self, round: &mut Round<'_>, transaction: Transaction, plan: VolumePlan) -> Transaction {
        round.set_volume(transaction, self.pool, self.id, Some(plan))
    }
}
