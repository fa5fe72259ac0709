//! The capacity of the zone's hosts and storage.

use corral_model::settings::{CPU_OVERPROVISIONING_FACTOR, Hundredths, MEM_OVERPROVISIONING_FACTOR};
use corral_model::{Area, ClusterId, HostId, PodId, Role, VolumeLocation, World, ZoneId};
use corral_planner::{StorageUsage, storage_capacity_mib};
use serde::Serialize;

use super::topology::area_filter;
use crate::command::{Command, PAGE, flag, id, number, text};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{Page, keep, search, to_rows};

pub(super) const COMMANDS: &[Command] =
    &[Command::read("listCapacity", "Lists the total and allocated memory, CPU and storage", list)
        .takes(&[
            number("type").about("0 for memory, 1 for CPU, 3 for storage pools, 9 for local storage"),
            id("zoneid"),
            text("sortby").about("usage lists the most used resource first"),
            // The figures are always current.
            flag("fetchlatest").about("Has no effect, because the figures are always current"),
            id("clusterid"),
            id("podid"),
            text("tag"),
        ])
        .shares(&[PAGE])
        .only_for(Role::Admin)];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters, (zoneid, zone)) = (request.world, request.parameters, request.zone()?);
    let (area, tag) = (area_filter(parameters)?, parameters.text("tag")?);
    let mut hosts = hosts_in(world, area);
    hosts.retain(|&id| {
        tag.is_none_or(|tag| world.hosts.spec(id).is_some_and(|host| host.labels.contains(tag)))
    });
    // Shared pools belong to the zone, and to no pod or cluster.
    let pools = world
        .pools
        .specs()
        .filter(|(_, pool)| area.is_whole_zone() && tag.is_none_or(|tag| pool.settings.tags.contains(tag)));
    let pools = pools.map(|(id, _)| VolumeLocation::Pool(id)).collect();
    let is_unmatched = hosts.is_empty() && (tag.is_some() || !area.is_whole_zone());
    let mut capacities = if is_unmatched { Vec::new() } else { of_hosts(world, &hosts) };
    capacities.extend(of_storage(world, pools, &hosts));
    if parameters.is_set("sortby") {
        if !parameters.allows("sortby", "usage") {
            return Err(ApiError::parameter("sortby must be usage"));
        }
        capacities.sort_by(|a, b| b.percent().total_cmp(&a.percent()));
    }
    let mut rows = to_rows(capacities.into_iter().map(|capacity| CapacityAnswer {
        capacityallocated: capacity.capacityused,
        capacity,
        zoneid,
        zonename: &zone.name,
        podid: area.pod,
        clusterid: area.cluster,
    }));
    keep(&mut rows, parameters, &["type", "zoneid"])?;
    search(&mut rows, parameters, &["name"])?;
    Ok(Page::from_parameters(parameters)?.of("capacity", rows))
}

#[derive(Serialize)]
struct CapacityAnswer<'a> {
    #[serde(flatten)]
    capacity: Capacity,
    capacityallocated: u64,
    zoneid: ZoneId,
    zonename: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    podid: Option<PodId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clusterid: Option<ClusterId>,
}

/// Returns the capacity of the shared pools and of the hosts' local storage. Pools without a known capacity
/// are left out.
fn of_storage(world: &World, pools: Vec<VolumeLocation>, hosts: &[HostId]) -> Vec<Capacity> {
    let usage = StorageUsage::of(world);
    let sum = |kind, name, locations: Vec<VolumeLocation>| {
        let known = locations
            .into_iter()
            .filter_map(|it| Some((storage_capacity_mib(world, it)?, usage.allocated_mib(it))));
        let (total, used) = known.reduce(|a, b| (a.0.saturating_add(b.0), a.1.saturating_add(b.1)))?;
        Some(Capacity::new(kind, name, total.saturating_mul(1 << 20), used.saturating_mul(1 << 20)))
    };
    let pools = sum(3, "STORAGE_ALLOCATED", pools);
    let local = sum(9, "LOCAL_STORAGE", hosts.iter().copied().map(VolumeLocation::Host).collect());
    pools.into_iter().chain(local).collect()
}

#[derive(Serialize)]
pub(super) struct Capacity {
    #[serde(rename = "type")]
    kind: u8,
    name: &'static str,
    capacitytotal: u64,
    capacityused: u64,
    percentused: String,
}

impl Capacity {
    fn new(kind: u8, name: &'static str, total: u64, used: u64) -> Self {
        let mut capacity =
            Self { kind, name, capacitytotal: total, capacityused: used, percentused: String::new() };
        capacity.percentused = format!("{:.2}", capacity.percent());
        capacity
    }

    fn percent(&self) -> f64 {
        self.capacityused as f64 * 100.0 / self.capacitytotal.max(1) as f64
    }
}

fn hosts_in(world: &World, area: Area) -> Vec<HostId> {
    world.hosts.keys().copied().filter(|&id| area.has_host(world, Some(id))).collect()
}

/// Returns the memory and CPU capacity of a zone, pod or cluster.
pub(super) fn of_area(world: &World, area: Area) -> Vec<Capacity> {
    of_hosts(world, &hosts_in(world, area))
}

/// Returns the hosts' total allocatable memory and CPU capacity, and how much of each is allocated.
fn of_hosts(world: &World, hosts: &[HostId]) -> Vec<Capacity> {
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
        Capacity::new(0, "MEMORY", memory, granted().map(|all| all.memory_mib << 20).sum()),
        Capacity::new(1, "CPU", mhz, granted().map(|all| all.mhz).sum()),
    ]
}
