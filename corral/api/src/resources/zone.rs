//! The zone, and the capacity of its hosts.

use std::net::Ipv4Addr;

use corral_model::{Network, Role, Versioned, World, Zone, ZoneId};
use serde::Serialize;

use crate::answer::Answer;
use crate::command::{Command, PAGE, flag, id, list, map, text};
use crate::error::ApiError;
use crate::fields::EmptyList;
use crate::request::Request;
use crate::rows::{filtered, to_rows};

pub(super) const COMMANDS: &[Command] = &[Command::read("listZones", "Lists zones", zones)
    .takes(&[
        id("id"),
        list("ids"),
        text("name"),
        flag("available"),
        id("domainid"),
        flag("showcapacities"),
        text("networktype").always("Advanced"),
        text("storageaccessgroup").never(),
        map("tags").never(),
    ])
    .shares(&[PAGE])];

fn zones(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    // The zone is available to all domains, so `domainid` is validated but does not filter the list.
    request.owners()?;
    let shows_capacity = parameters.flag("showcapacities", false) && request.caller.role == Role::Admin;
    let describe = |(&id, zone): (_, &Versioned<Zone>)| {
        ZoneAnswer::new(id, zone, shows_capacity.then(|| capacities(world)))
    };
    let mut rows = to_rows(world.zones.iter().map(describe));
    let mut vms = world.vms.values().filter_map(|entry| entry.spec.as_ref());
    if !parameters.flag("available", true) && !vms.any(|vm| vm.account == request.caller.account) {
        rows.clear();
    }

    filtered("zone", rows, parameters)
}

#[derive(Serialize)]
struct ZoneAnswer {
    id: ZoneId,
    name: String,
    networktype: &'static str,
    allocationstate: &'static str,
    dns1: Ipv4Addr,
    internaldns1: Ipv4Addr,
    guestcidraddress: String,
    localstorageenabled: bool,
    securitygroupsenabled: bool,
    dhcpprovider: &'static str,
    tags: EmptyList,
    #[serde(skip_serializing_if = "Option::is_none")]
    capacity: Option<Vec<Capacity>>,
}

impl ZoneAnswer {
    fn new(id: ZoneId, zone: &Zone, capacity: Option<Vec<Capacity>>) -> Self {
        let network = Network::default_of(id, zone);
        Self {
            id,
            name: zone.name.clone(),
            networktype: "Advanced",
            allocationstate: "Enabled",
            dns1: network.gateway(),
            internaldns1: network.gateway(),
            guestcidraddress: format!("{}/{}", network.address, network.prefix),
            localstorageenabled: true,
            securitygroupsenabled: false,
            dhcpprovider: "VirtualRouter",
            tags: [],
            capacity,
        }
    }
}

#[derive(Serialize)]
struct Capacity {
    #[serde(rename = "type")]
    kind: u8,
    name: &'static str,
    capacitytotal: u64,
    capacityused: u64,
    percentused: String,
}

impl Capacity {
    /// Creates a capacity entry whose total is the `physical` amount scaled by the overprovisioning factor
    /// `percent`.
    fn new(kind: u8, name: &'static str, physical: u64, percent: u32, used: u64) -> Self {
        let total = physical.saturating_mul(percent.into()) / 100;
        Self {
            kind,
            name,
            capacitytotal: total,
            capacityused: used,
            percentused: format!("{:.2}", used as f64 * 100.0 / total.max(1) as f64),
        }
    }
}

/// Returns the zone's total allocatable memory and CPU capacity, and how much of each is allocated.
fn capacities(world: &World) -> Vec<Capacity> {
    let placement = world.zone().map(|(_, zone)| zone.placement).unwrap_or_default();
    let facts = || world.hosts.values().filter_map(|entry| entry.facts.as_deref());
    let granted = || world.hosts.values().filter_map(|entry| Some(entry.plan.as_ref()?.granted()));

    let memory = facts().map(|facts| facts.memory_mib << 20).sum();
    let mhz = facts().map(|facts| u64::from(facts.cpus) * u64::from(facts.mhz)).sum();
    vec![
        Capacity::new(
            0,
            "MEMORY",
            memory,
            placement.memory_percent,
            granted().map(|all| all.memory_mib << 20).sum(),
        ),
        Capacity::new(1, "CPU", mhz, placement.cpu_percent, granted().map(|all| all.mhz).sum()),
    ]
}
