//! The public IPv6 range, in which gateways have their outer addresses. The commands for
//! [public ranges](super::public_range) pass their IPv6 requests to this module.

use corral_model::{Ipv6Uplink, PublicRangeId, Resource as _, Transaction, Versioned, World, ZoneId};
use corral_responses as responses;
use uuid::Uuid;

use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::addressing6;

/// Returns whether a request describes an IPv6 range, or has the ID of the zone's IPv6 range.
pub(super) fn is_meant(request: &Request<'_>) -> bool {
    let is_set = |name| request.parameters.declares(name) && request.parameters.is_set(name);
    is_set("ip6cidr") || is_set("ip6gateway") || is_set("id") && stored(request).is_ok()
}

fn stored<'a>(request: &Request<'a>) -> Result<&'a Versioned<Ipv6Uplink>, ApiError> {
    let id: PublicRangeId = request.parameters.required_id("id")?;
    request
        .world
        .ipv6_uplinks
        .values()
        .find(|uplink| uplink.id == id)
        .ok_or_else(|| invalid!("id" = id, "is not an IPv6 range; omit ip6cidr and ip6gateway"))
}

pub(super) fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, (zone, _)) = (request.world, request.zone()?);
    if let Some(other) = world.ipv6_uplinks.get(&zone) {
        return Err(ApiError::parameter(format_args!(
            "a zone can have only one public IPv6 range; update or delete the range {}",
            other.subnet
        )));
    }
    let range = requested(request, None)?;
    let transaction = Transaction::default().create(Ipv6Uplink::path(zone, zone), &range);
    operation(request, &range, "adding").respond(
        request,
        transaction,
        Answer::named("vlan", &describe(zone, &range)),
    )
}

pub(super) fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let (known, (zone, _)) = (stored(request)?, request.zone()?);
    let range = requested(request, Some(&known.record))?;
    if range != known.record {
        check_unused(request.world)?;
    }
    let transaction = Transaction::default().set(Ipv6Uplink::path(zone, zone), known, &range);
    operation(request, &range, "changing").respond(
        request,
        transaction,
        Answer::named("vlan", &describe(zone, &range)),
    )
}

pub(super) fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (known, (zone, _)) = (stored(request)?, request.zone()?);
    check_unused(request.world)?;
    let transaction = Transaction::default().delete_unchanged(Ipv6Uplink::path(zone, zone), known);
    operation(request, known, "deleting").respond(request, transaction, Answer::success())
}

fn check_unused(world: &World) -> Result<(), ApiError> {
    match world.nets.specs().find(|(_, spec)| spec.ipv6.is_some() && !spec.deleted) {
        Some((_, network)) => Err(ApiError::in_use(format_args!(
            "the gateway of the network {} has an address in this range; delete all dual-stack networks first",
            network.name
        ))),
        None => Ok(()),
    }
}

/// Reads the range from the request. The parts that the request omits are taken from `before`.
fn requested(request: &Request<'_>, before: Option<&Ipv6Uplink>) -> Result<Ipv6Uplink, ApiError> {
    let parameters = request.parameters;
    if let Some(name) = ["gateway", "netmask", "startip", "endip"].iter().find(|name| parameters.is_set(name))
    {
        return Err(ApiError::parameter(format_args!(
            "an IPv6 range cannot have {name}; add the IPv4 addresses as a range of their own"
        )));
    }
    let subnet = parameters.text("ip6cidr")?.map(|text| addressing6::routable("ip6cidr", text, 64..=64));
    let subnet = subnet.transpose()?.or(before.map(|it| it.subnet));
    let router = addressing6::address(parameters, "ip6gateway")?.or(before.map(|it| it.router));
    let (subnet, router) = subnet
        .zip(router)
        .ok_or_else(|| ApiError::parameter("ip6cidr and ip6gateway must be passed together"))?;
    if !router.is_unicast_link_local() && (!subnet.contains(router) || router == subnet.address()) {
        return Err(invalid!(
            "ip6gateway" = router,
            "must be a host address of {subnet}, or a link-local address"
        ));
    }
    Ok(Ipv6Uplink { id: before.map_or_else(|| Uuid::new_v4().into(), |it| it.id), subnet, router })
}

fn operation(request: &Request<'_>, range: &Ipv6Uplink, doing: &str) -> UserOperation {
    let description = format!("{doing} the public IPv6 range {}", range.subnet);
    UserOperation { resource: ("VlanIpRange", range.id.into()), owner: request.caller.account, description }
}

pub(super) fn describe(zone: ZoneId, range: &Ipv6Uplink) -> responses::PublicRange {
    responses::PublicRange {
        id: range.id.to_string(),
        zoneid: zone.to_string(),
        ip6cidr: Some(range.subnet.to_string()),
        ip6gateway: Some(range.router.to_string()),
        vlan: "untagged".into(),
        forvirtualnetwork: true,
        ..responses::PublicRange::default()
    }
}
