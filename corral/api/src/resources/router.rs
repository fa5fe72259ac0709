//! The network infrastructure in CloudStack's terms: gateways are virtual routers, and the hosts' network is the
//! only physical network.

use corral_model::{Role, World};
use corral_responses as responses;

use crate::command::{Command, OWNERS, PAGE, flag, id, text};
use crate::context::networks::NetworkView;
use crate::context::request::Request;
use crate::derived_id::derived_id;
use crate::describe::{self, PHYSICAL_NETWORK};
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{described_rows, field_filter, filtered, keep, to_rows};
use crate::time::time;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listRouters", "Lists the gateways of networks and VPCs", routers)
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
            flag("forvpc"),
            flag("healthchecksfailed").about("Whether the router fails its health checks").always("false"),
            text("version").never(),
            id("vpcid"),
        ])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::Router>(),
    Command::read(
        "listPhysicalNetworks",
        "Lists the network that connects the hosts; only root administrators see it",
        physical_networks,
    )
    .takes(&[id("id"), text("name"), id("zoneid")])
    .shares(&[PAGE])
    .returns::<responses::PhysicalNetwork>(),
];

fn routers(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters, owners) = (request.world, request.parameters, request.owners()?);
    let (is_admin, has_network) =
        (request.caller.role == Role::Admin, field_filter(parameters, "networkid")?);
    // No account owns the shared network.
    let shared = NetworkView::shared(world).filter(|_| is_admin && !request.names_owner());
    let isolated =
        NetworkView::all_owned(world).filter(|network| network.account.is_some_and(|it| owners.include(it)));
    let networks = shared.into_iter().chain(isolated).filter(|network| {
        let is_vpc = network.is_vpc();
        parameters.flag("forvpc", is_vpc) == is_vpc
            && (has_network((!is_vpc).then_some(network.id))
                || network.tiers(world).iter().any(|tier| has_network(Some(tier.id))))
    });
    let networks =
        networks.filter(|it| it.gateway().is_some() && it.spec().is_some() && world.zone().is_some());
    let mut rows = to_rows(networks, |network| {
        describe_router(world, &network, is_admin).expect("the network should have a gateway")
    });
    keep(&mut rows, parameters, &["state", "zoneid", "hostid", "podid", "clusterid", "vpcid"])?;
    filtered("router", rows, parameters)
}

fn physical_networks(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (zoneid, zone) = request.zone()?;
    let only = responses::PhysicalNetwork {
        id: PHYSICAL_NETWORK.into(),
        name: "hosts".into(),
        zoneid: zoneid.to_string(),
        zonename: zone.name.clone(),
        state: "Enabled".into(),
        broadcastdomainrange: "ZONE".into(),
        isolationmethods: if zone.networking.overlay { "VXLAN" } else { "" }.into(),
    };
    let mut rows = described_rows((request.caller.role == Role::Admin).then_some(only));
    keep(&mut rows, request.parameters, &["zoneid"])?;
    filtered("physicalnetwork", rows, request.parameters)
}

/// Describes a network's gateway. Returns `None` if the network has none.
fn describe_router(world: &World, network: &NetworkView<'_>, shows_host: bool) -> Option<responses::Router> {
    let (gateway, spec) = (network.gateway()?, network.spec()?);
    let is_alive = world.hosts.get(&gateway.host).is_some_and(|host| host.alive);
    let state = match network.gateway_report(world) {
        Some(_) => "Running",
        None if is_alive => "Starting",
        None => "Unknown",
    };
    let source_nat = network.entry?.status.as_ref()?.addresses.values().find(|address| address.source_nat);
    let host = world.hosts.spec(gateway.host).filter(|_| shows_host).and_then(|host| {
        let location = describe::host_location(world, host)?;
        Some(responses::RouterHost {
            hostid: gateway.host.to_string(),
            hostname: host.name.clone(),
            location,
        })
    });
    let unless_vpc = |text: String| if network.is_vpc() { String::new() } else { text };
    Some(responses::Router {
        id: derived_id(&format!("gateway of {}", network.id)).to_string(),
        name: format!("gateway-{}", network.name),
        state: state.into(),
        role: "VIRTUAL_ROUTER".into(),
        guestnetworkid: unless_vpc(network.id.to_string()),
        guestnetworkname: unless_vpc(network.name.into()),
        guestipaddress: unless_vpc(gateway.inner.0.to_string()),
        guestnetmask: unless_vpc(network.range.netmask().to_string()),
        networkdomain: spec.domain.clone(),
        publicip: source_nat.map_or_default(|address| address.allocation.address.to_string()),
        vpcid: if network.is_vpc() { network.id.to_string() } else { String::new() },
        isredundantrouter: false,
        zoneid: network.zone.to_string(),
        zonename: world.zone()?.1.name.clone(),
        created: time(spec.created_ms),
        host,
        owner: network.account.and_then(|account| describe::owner(world, account)),
    })
}
