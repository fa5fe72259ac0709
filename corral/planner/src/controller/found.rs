//! Decides whether a VM instance that a host has found after a restore of the cluster state wins over the records.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    Agent, AttachedDisk, Disk, DiskId, Epoch, FoundDisk, FoundGuest, HostId, PoolId, ROOT_DEVICE, VmId,
    VolumeId, VolumeLocation, VolumeState, World, WriteGrant,
};

use super::{host, timeline, volume};
use crate::health;

/// A running instance whose plan is held, or that no plan lists.
#[derive(Clone, Copy)]
pub(super) struct Found<'w> {
    pub(super) vm: VmId,
    pub(super) host: HostId,
    pub(super) guest: &'w FoundGuest,
}

pub(super) enum Verdict {
    /// No disk outranks the instance, which has these disks open.
    Wins(Vec<AttachedDisk>),
    /// The instance was fenced, or one of its disks is being deleted.
    Loses,
    /// A storage host or the hypervisor has yet to answer.
    Unknown,
}

/// Iterates over the instances that connected hosts have found.
pub(super) fn all(world: &World) -> impl Iterator<Item = Found<'_>> {
    let hosts = world.hosts.iter().filter(|(_, entry)| entry.alive && !entry.is_quiet());
    hosts.flat_map(|(&host, entry)| {
        let guests = entry.report.iter().flat_map(|report| &report.storage.found);
        guests.filter_map(move |(&vm, guest)| Some(Found { vm, host, guest: guest.as_ref()? }))
    })
}

/// Fails if an instance of another VM than `vm` may write to `disk`, although the records do not say so.
pub(super) fn check_unused(world: &World, disk: DiskId, vm: Option<VmId>) -> Result<(), String> {
    let writes = |found: &Found<'_>| {
        let open = found.guest.disks.iter().find(|it| it.id == disk);
        Some(found.vm) != vm && open.is_some_and(|open| !is_fenced(world, found.host, open))
    };
    timeline::restored_ms(world).and_then(|_| all(world).find(writes)).map_or(Ok(()), |found| {
        Err(format!(
            "a VM on host {} has the disk {disk} open, although the restored cluster state does not say so; an \
             administrator can see it with `corral findings`",
            host::name(world, found.host)
        ))
    })
}

/// Returns whether its storage has taken a disk from the instance on `host` that has it open.
fn is_fenced(world: &World, host: HostId, open: &FoundDisk) -> bool {
    let own = WriteGrant { epoch: open.epoch, host: Some(host) };
    let mut reports = world.pools.statuses().filter_map(|(_, report)| report.volumes.get(&open.id));
    open.is_fenced
        || reports.any(|it| {
            !matches!(it.state, VolumeState::Failed(_)) && it.promise != own && !own.supersedes(&it.promise)
        })
}

impl Found<'_> {
    /// Compares the instance with the grants of its disks. `rivals` are all found instances.
    pub(super) fn judge(self, world: &World, rivals: &[Found<'_>]) -> Verdict {
        let (root, mut disks) = ([self.original_root(world)], Vec::new());
        for open in if self.guest.disks.is_empty() { &root[..] } else { &self.guest.disks } {
            let exporter = || volume::reporting_pool(world, open.id).map(VolumeLocation::Pool);
            let Some(location) = open.location.or_else(exporter) else {
                let may_have_it = |(&id, _): (&PoolId, _)| is_awaited(world, id);
                return if world.pools.iter().any(may_have_it) { Verdict::Unknown } else { Verdict::Loses };
            };
            let disk = Disk { id: open.id, location };
            let recorded_mib = world.volume(open.volume).map_or(0, |it| it.size_mib);
            let size_mib = recorded_mib.max(open.size_mib);
            if size_mib == 0 || location.pool().is_some_and(|pool| is_awaited(world, pool)) {
                return Verdict::Unknown;
            }
            // The other orders may have been withdrawn since the backup, by an undo or because their job succeeded.
            let order = world.garbage.get(&disk.id);
            if order.is_some_and(|it| it.kept.is_none() && it.replaces.is_none() && !it.is_unused)
                || is_fenced(world, self.host, open)
                || location.pool().is_some_and(|pool| world.is_ceph(pool))
                    && is_outranked(world, open, rivals)
            {
                return Verdict::Loses;
            }
            let FoundDisk { volume, device, epoch, .. } = *open;
            disks.push(AttachedDisk { volume, device, disk, size_mib, epoch });
        }
        Verdict::Wins(disks)
    }

    fn original_root(self, world: &World) -> FoundDisk {
        let id = DiskId::root_of(self.vm);
        let recorded = world.vms.status(self.vm).and_then(|allocation| allocation.pool);
        let pool = volume::reporting_pool(world, id).or(recorded);
        FoundDisk {
            volume: VolumeId::root_of(self.vm),
            device: ROOT_DEVICE,
            id,
            location: Some(pool.map_or(VolumeLocation::Host(self.host), VolumeLocation::Pool)),
            size_mib: 0,
            epoch: self.guest.epoch,
            is_fenced: false,
        }
    }
}

/// Returns whether a storage host's report may still be the one from the backup.
fn is_awaited(world: &World, pool: PoolId) -> bool {
    world.pools.get(&pool).is_some_and(|it| it.is_quiet()) || health::is_unreported(world, Agent::Pool(pool))
}

/// Returns whether the records or another instance show that a Ceph disk has had a later writer.
fn is_outranked(world: &World, open: &FoundDisk, rivals: &[Found<'_>]) -> bool {
    let opened =
        rivals.iter().flat_map(|it| &it.guest.disks).filter(|it| it.id == open.id).map(|it| it.epoch);
    let volume = world.volume(open.volume).filter(|it| it.disk.is_some_and(|disk| disk.id == open.id));
    let recorded = volume.and_then(|volume| match volume.attached {
        Some((vm, _)) => {
            let allocation = world.vms.status(vm)?;
            let listed = allocation.disks.iter().find(|it| it.disk.id == open.id)?;
            let closed = allocation.fencing.as_ref().map_or(Epoch(0), |fencing| fencing.epoch);
            Some(listed.epoch.max(closed))
        }
        None => Some(world.data_volumes.status(volume.id)?.epoch.next()),
    });
    opened.chain(recorded).any(|epoch| epoch > open.epoch)
}
