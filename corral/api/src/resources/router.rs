//! The network infrastructure in CloudStack's terms: gateways are virtual routers, and the hosts' network is the
//! only physical network.

use std::net::Ipv4Addr;

use corral_model::{HostId, NetworkId, Role, World, ZoneId};
use serde::Serialize;
use uuid::Uuid;

use super::catalog::PHYSICAL_NETWORK;
use super::topology::Location;
use crate::command::{Command, OWNERS, PAGE, flag, id, text};
use crate::context::networks::NetworkView;
use crate::context::request::Request;
use crate::derived_id::derived_id;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::fields::Owner;
use crate::output::rows::{field_filter, filtered, keep, to_rows};
use crate::time::time;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listRouters", "Lists the gateways of networks", routers)
        .takes(&[
            id("id"),
            text("name"),
            text("state"),
            id("networkid"),
            id("zoneid"),
            id("hostid"),
            id("podid"),
            id("clusterid"),
            text("arch").always("x86_64"),
            flag("forvpc").always("false"),
            flag("healthchecksfailed").about("Whether the router fails its health checks").always("false"),
            text("version").never(),
            id("vpcid").never(),
        ])
        .shares(&[OWNERS, PAGE]),
    Command::read(
        "listPhysicalNetworks",
        "Lists the network that connects the hosts; only root administrators see it",
        physical_networks,
    )
    .takes(&[id("id"), text("name"), id("zoneid")])
    .shares(&[PAGE]),
];

fn routers(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters, owners) = (request.world, request.parameters, request.owners()?);
    let (is_admin, has_network) =
        (request.caller.role == Role::Admin, field_filter(parameters, "networkid")?);
    // No account owns the shared network.
    let names_owner = ["account", "projectid"].iter().any(|name| parameters.is_set(name));
    let shared = NetworkView::shared(world).filter(|_| is_admin && !names_owner);
    let isolated = NetworkView::all_isolated(world)
        .filter(|network| network.account.is_some_and(|it| owners.include(it)));
    let networks = shared.into_iter().chain(isolated).filter(|network| has_network(Some(network.id)));
    let mut rows = to_rows(networks.filter_map(|network| RouterAnswer::new(world, &network, is_admin)));
    keep(&mut rows, parameters, &["state", "zoneid", "hostid", "podid", "clusterid"])?;
    filtered("router", rows, parameters)
}

fn physical_networks(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (zoneid, zone) = request.zone()?;
    let only = PhysicalNetworkAnswer {
        id: PHYSICAL_NETWORK,
        name: "hosts",
        zoneid,
        zonename: zone.name.clone(),
        state: "Enabled",
        broadcastdomainrange: "ZONE",
        isolationmethods: if zone.networking.overlay { "VXLAN" } else { "" },
    };
    let mut rows = to_rows(Some(only).filter(|_| request.caller.role == Role::Admin));
    keep(&mut rows, request.parameters, &["zoneid"])?;
    filtered("physicalnetwork", rows, request.parameters)
}

#[derive(Serialize)]
struct PhysicalNetworkAnswer {
    id: &'static str,
    name: &'static str,
    zoneid: ZoneId,
    zonename: String,
    state: &'static str,
    broadcastdomainrange: &'static str,
    isolationmethods: &'static str,
}

#[derive(Serialize)]
struct RouterAnswer {
    id: Uuid,
    name: String,
    state: &'static str,
    role: &'static str,
    guestnetworkid: NetworkId,
    guestnetworkname: String,
    guestipaddress: Ipv4Addr,
    guestnetmask: Ipv4Addr,
    networkdomain: String,
    /// The source NAT address. Libcloud needs this field and `vpcid` even if they are empty.
    publicip: String,
    vpcid: &'static str,
    isredundantrouter: bool,
    zoneid: ZoneId,
    zonename: String,
    created: String,
    #[serde(flatten)]
    host: Option<HostFields>,
    #[serde(flatten)]
    owner: Option<Owner>,
}

/// The fields that only root administrators see.
#[derive(Serialize)]
struct HostFields {
    hostid: HostId,
    hostname: String,
    #[serde(flatten)]
    location: Location,
}

impl RouterAnswer {
    /// Describes a network's gateway. Returns `None` if the network has none.
    fn new(world: &World, network: &NetworkView<'_>, shows_host: bool) -> Option<Self> {
        let (gateway, spec) = (network.gateway()?, network.spec()?);
        let is_alive = world.hosts.get(&gateway.host).is_some_and(|host| host.alive);
        let state = match network.gateway_report(world) {
            Some(_) => "Running",
            None if is_alive => "Starting",
            None => "Unknown",
        };
        let source_nat =
            network.entry?.status.as_ref()?.addresses.values().find(|address| address.source_nat);
        let host = world.hosts.spec(gateway.host).filter(|_| shows_host).and_then(|host| {
            let location = Location::of(world, gateway.host)?;
            Some(HostFields { hostid: gateway.host, hostname: host.name.clone(), location })
        });
        Some(Self {
            id: derived_id(&format!("gateway of {}", network.id)),
            name: format!("gateway-{}", network.name),
            state,
            role: "VIRTUAL_ROUTER",
            guestnetworkid: network.id,
            guestnetworkname: network.name.into(),
            guestipaddress: gateway.inner.0,
            guestnetmask: network.range.netmask(),
            networkdomain: spec.domain.clone(),
            publicip: source_nat.map(|address| address.allocation.address.to_string()).unwrap_or_default(),
            vpcid: "",
            isredundantrouter: false,
            zoneid: network.zone,
            zonename: world.zone()?.1.name.clone(),
            created: time(spec.created_ms),
            host,
            owner: network.account.and_then(|account| Owner::new(world, account)),
        })
    }
}
