//! The zone.

use std::net::Ipv4Addr;

use corral_model::{Network, Role, Versioned, Zone, ZoneId};
use serde::Serialize;

use super::capacity::{Capacity, of_hosts};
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
        ZoneAnswer::new(id, zone, shows_capacity.then(|| of_hosts(world)))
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
