//! The representation of a storage pool in API responses. It never contains a Ceph key.

use corral_model::{CephAccess, HostId, Pool, PoolId, VolumeLocation, World};
use corral_planner::controller::{PoolState, pool_state};
use corral_planner::{StorageUsage, storage_factor, storage_size_mib};
use corral_responses as responses;

use crate::context::volumes::local_pool_id;
use crate::output::fields::comma_list;

/// The only storage provider.
pub(super) const PROVIDER: &str = "DefaultPrimary";

pub(super) fn monitor_hosts(ceph: &CephAccess) -> String {
    ceph.monitors.iter().map(|monitor| monitor.host.as_str()).collect::<Vec<_>>().join(",")
}

pub(super) fn describe_pools(
    world: &World,
    usage: &StorageUsage,
    locations: &[VolumeLocation],
) -> Vec<responses::StoragePool> {
    locations.iter().filter_map(|location| find_pool(world, usage, *location)).collect()
}

pub(super) fn find_pool(
    world: &World,
    usage: &StorageUsage,
    location: VolumeLocation,
) -> Option<responses::StoragePool> {
    match location {
        VolumeLocation::Pool(id) => describe_pool(world, usage, id, world.pools.spec(id)?),
        VolumeLocation::Host(id) => describe_local_storage(world, usage, id),
    }
}

/// Describes the pool `id` with the spec `pool`, which does not have to be in the cluster state yet.
pub(super) fn describe_pool(
    world: &World,
    usage: &StorageUsage,
    id: PoolId,
    pool: &Pool,
) -> Option<responses::StoragePool> {
    let (location, (zoneid, zone)) = (VolumeLocation::Pool(id), world.zone()?);
    let (state, corralreason) = match pool_state(world, id) {
        PoolState::Up => ("Up", None),
        PoolState::Unprobed => ("Initialized", None),
        PoolState::Down(reason) => ("Disabled", Some(reason)),
    };
    let state = match (pool.settings.maintenance, pool.settings.is_disabled) {
        (true, _) => "Maintenance",
        (false, true) => "Disabled",
        (false, false) => state,
    };
    let (kind, ipaddress) = match &pool.ceph {
        Some(ceph) => ("RBD", monitor_hosts(ceph)),
        None => ("NBD", pool.address.rsplit_once(':')?.0.into()),
    };
    // The cluster state may still have a limit that `pool` removes.
    let had_limit = world.pools.spec(id).is_some_and(|stored| stored.settings.capacity_mib.is_some());
    let detected = || match pool.ceph {
        Some(_) => storage_size_mib(world, location).filter(|_| !had_limit),
        None => Some(pool.disk_mib),
    };
    let capacity = pool.settings.capacity_mib.or_else(detected).map(to_bytes);
    Some(responses::StoragePool {
        id: id.to_string(),
        name: pool.name.clone(),
        state: state.into(),
        scope: "ZONE".into(),
        kind: kind.into(),
        hypervisor: "KVM".into(),
        ipaddress,
        disksizetotal: capacity,
        disksizeallocated: to_bytes(usage.allocated_mib(location)),
        overprovisionfactor: storage_factor(world, location).to_string(),
        zoneid: zoneid.to_string(),
        zonename: zone.name.clone(),
        capacitybytes: capacity,
        path: pool.ceph.as_ref().map_or_default(|ceph| ceph.pool.clone()),
        tags: comma_list(&pool.settings.tags).unwrap_or_default(),
        provider: PROVIDER.into(),
        managed: false,
        corralreplacedsize: Some(to_bytes(usage.kept_mib(location))).filter(|bytes| *bytes > 0),
        corralreason,
    })
}

/// Describes a host's local storage as a pool that has the host's name.
fn describe_local_storage(world: &World, usage: &StorageUsage, id: HostId) -> Option<responses::StoragePool> {
    let (entry, location, (zoneid, zone)) = (world.hosts.get(&id)?, VolumeLocation::Host(id), world.zone()?);
    let (host, capacity) = (entry.host.as_ref()?, storage_size_mib(world, location).map(to_bytes));
    let state = match (entry.alive, host.maintenance) {
        (false, _) => "Disabled",
        (true, true) => "Maintenance",
        (true, false) => "Up",
    };
    Some(responses::StoragePool {
        id: local_pool_id(id).to_string(),
        name: host.name.clone(),
        state: state.into(),
        scope: "HOST".into(),
        kind: "Filesystem".into(),
        hypervisor: "KVM".into(),
        ipaddress: entry.facts.as_ref()?.address.clone(),
        disksizetotal: capacity,
        disksizeallocated: to_bytes(usage.allocated_mib(location)),
        overprovisionfactor: storage_factor(world, location).to_string(),
        zoneid: zoneid.to_string(),
        zonename: zone.name.clone(),
        capacitybytes: capacity,
        path: String::new(),
        tags: comma_list(&host.labels).unwrap_or_default(),
        provider: PROVIDER.into(),
        managed: false,
        corralreplacedsize: Some(to_bytes(usage.kept_mib(location))).filter(|bytes| *bytes > 0),
        corralreason: None,
    })
}

const fn to_bytes(mib: u64) -> u64 {
    mib.saturating_mul(1 << 20)
}
