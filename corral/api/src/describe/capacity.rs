//! The capacity of hosts and storage.

use corral_model::settings::{CPU_OVERPROVISIONING_FACTOR, Hundredths, MEM_OVERPROVISIONING_FACTOR};
use corral_model::{Area, HostId, VolumeLocation, World};
use corral_planner::{StorageUsage, storage_capacity_mib};
use corral_responses as responses;

/// Returns the memory and CPU capacity of a zone, pod or cluster.
pub(crate) fn area_capacity(world: &World, area: Area) -> Vec<responses::Capacity> {
    host_capacity(world, &hosts_in(world, area))
}

pub(crate) fn hosts_in(world: &World, area: Area) -> Vec<HostId> {
    world.hosts.keys().copied().filter(|&id| area.has_host(world, Some(id))).collect()
}

/// Returns the hosts' total allocatable memory and CPU capacity, and how much of each is allocated.
pub(crate) fn host_capacity(world: &World, hosts: &[HostId]) -> Vec<responses::Capacity> {
    let entries = || hosts.iter().filter_map(|id| Some((id, world.hosts.get(id)?)));
    let granted = || entries().filter_map(|(_, entry)| Some(entry.plan.as_ref()?.granted()));
    let (mut memory, mut mhz) = (0_u64, 0_u64);
    for (id, facts) in entries().filter_map(|(&id, entry)| Some((id, entry.facts.as_deref()?))) {
        let factor = |setting| world.setting::<Hundredths>(setting, corral_model::Scope::Host(id));
        memory = memory.saturating_add(factor(&MEM_OVERPROVISIONING_FACTOR).times(facts.memory_mib << 20));
        let physical_mhz = u64::from(facts.cpus) * u64::from(facts.mhz);
        mhz = mhz.saturating_add(factor(&CPU_OVERPROVISIONING_FACTOR).times(physical_mhz));
    }
    vec![
        capacity(0, "MEMORY", memory, granted().map(|all| all.memory_mib << 20).sum()),
        capacity(1, "CPU", mhz, granted().map(|all| all.mhz).sum()),
    ]
}

/// Returns the capacity of the shared pools and of the hosts' local storage. Pools without a known capacity
/// are left out.
pub(crate) fn storage_capacity(
    world: &World,
    pools: Vec<VolumeLocation>,
    hosts: &[HostId],
) -> Vec<responses::Capacity> {
    let usage = StorageUsage::of(world);
    let sum = |kind, name, locations: Vec<VolumeLocation>| {
        let known = locations
            .into_iter()
            .filter_map(|it| Some((storage_capacity_mib(world, it)?, usage.allocated_mib(it))));
        let (total, used) = known.reduce(|a, b| (a.0.saturating_add(b.0), a.1.saturating_add(b.1)))?;
        Some(capacity(kind, name, total.saturating_mul(1 << 20), used.saturating_mul(1 << 20)))
    };
    let pools = sum(3, "STORAGE_ALLOCATED", pools);
    let local = sum(9, "LOCAL_STORAGE", hosts.iter().copied().map(VolumeLocation::Host).collect());
    pools.into_iter().chain(local).collect()
}

fn capacity(kind: u8, name: &'static str, total: u64, used: u64) -> responses::Capacity {
    let mut capacity = responses::Capacity {
        kind,
        name: name.into(),
        capacitytotal: total,
        capacityused: used,
        percentused: String::new(),
    };
    capacity.percentused = format!("{:.2}", percent_used(&capacity));
    capacity
}

pub(crate) fn percent_used(capacity: &responses::Capacity) -> f64 {
    capacity.capacityused as f64 * 100.0 / capacity.capacitytotal.max(1) as f64
}
