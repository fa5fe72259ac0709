//! Ranges of public IP addresses on the hosts' external network. CloudStack calls them VLAN IP ranges.

use corral_model::{PublicAddress, PublicRange, PublicRangeId, Resource as _, Role, Transaction, ZoneId};
use corral_planner::machines::machines;
use corral_responses as responses;
use uuid::Uuid;

use super::ipv6_range;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, Fixed, PAGE, Parameter, Unsupported, flag, id, text};
use crate::context::networks::NetworkView;
use crate::context::request::Request;
use crate::describe::PHYSICAL_NETWORK;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::addressing;

/// The maximum number of public address ranges. The limit exists because every Corral process caches all
/// ranges.
const RANGES_MAX: usize = 100;

const IPV6: &[Parameter] = &[
    text("ip6cidr").about("The uplink's IPv6 subnet, a /64, for a range without IPv4 addresses"),
    text("ip6gateway").about("The router of the IPv6 subnet"),
];

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listVlanIpRanges", "Lists the ranges of public addresses", list)
        .takes(&[
            id("id"),
            id("zoneid"),
            flag("forvirtualnetwork").always("true"),
            text("vlan").always("untagged"),
            text("account").never(),
            id("domainid").never(),
            id("networkid").never(),
            id("physicalnetworkid").always(PHYSICAL_NETWORK),
            id("podid").never(),
            id("projectid").never(),
        ])
        .shares(&[PAGE])
        .only_for(Role::Admin)
        .returns::<responses::PublicRange>(),
    Command::change("createVlanIpRange", "Adds a range of public addresses on the hosts' uplink", create)
        .takes(&[text("gateway"), text("netmask"), text("startip"), text("endip"), id("zoneid")])
        .shares(&[IPV6])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&[
                "account",
                "domainid",
                "endipv6",
                "networkid",
                "physicalnetworkid",
                "podid",
                "projectid",
                "provider",
                "startipv6",
            ]),
            Fixed(&["forsystemvms"], "false"),
            Fixed(&["forvirtualnetwork"], "true"),
            Fixed(&["vlan"], "untagged"),
        ])
        .event("VLAN.IP.RANGE.CREATE", "VlanIpRange")
        .returns::<responses::PublicRange>(),
    Command::change("updateVlanIpRange", "Changes a range of public addresses", update)
        .takes(&[id("id").required(), text("gateway"), text("netmask"), text("startip"), text("endip")])
        .shares(&[IPV6])
        .only_for(Role::Admin)
        .restricts(&[Unsupported(&["endipv6", "startipv6"]), Fixed(&["forsystemvms"], "false")])
        .event("VLAN.IP.RANGE.UPDATE", "VlanIpRange")
        .returns::<responses::PublicRange>(),
    Command::change(
        "deleteVlanIpRange",
        "Deletes a public address range; none of its addresses may be allocated",
        delete,
    )
    .takes(&[id("id").required()])
    .only_for(Role::Admin)
    .event("VLAN.IP.RANGE.DELETE", "VlanIpRange")
    .returns::<responses::Success>(),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, (zone, _)) = (request.world, request.zone()?);
    let ipv4 =
        world.public_ranges.specs().map(|(id, range)| (Some(range.first), describe_range(zone, id, range)));
    let ipv6 = world.ipv6_uplinks.values().map(|range| (None, ipv6_range::describe(zone, range)));
    List::for_root_admins(request, ipv4.chain(ipv6))
        .id_field()
        .fields(&["zoneid"])
        .keyword_in(&["cidr", "startip", "endip", "ip6cidr", "vlan"])
        .sorted_by(|&(first, _)| (first.is_none(), first))
        .answer("vlaniprange", |(_, range)| range.clone())
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_overlay("public addresses")?;
    request.check_zone()?;
    if ipv6_range::is_meant(request) {
        return ipv6_range::create(request);
    }
    let (range, (zone, _)) = (requested_range(request, None)?, request.zone()?);
    let id: PublicRangeId = Uuid::new_v4().into();
    check_conflicts(request, id, &range)?;
    let transaction = Transaction::default().create(PublicRange::path(zone, id), &range);
    let answer = Answer::named("vlan", &describe_range(zone, id, &range));
    operation(request, id, &range, "adding").respond(request, transaction, answer)
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    if ipv6_range::is_meant(request) {
        return ipv6_range::update(request);
    }
    let (id, world, (zone, _)) =
        (request.parameters.required_id::<PublicRangeId>("id")?, request.world, request.zone()?);
    let known = world.public_ranges.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    let range = requested_range(request, Some(&known.record))?;
    check_conflicts(request, id, &range)?;
    for (_, used) in world.public_addresses.statuses().filter(|(_, used)| used.range == Some(id)) {
        if (used.subnet, used.router) != (range.subnet, range.router)
            || !(range.first..=range.last).contains(&used.address)
        {
            return Err(ApiError::in_use(format_args!(
                "the address {} of this range is allocated; keep that address, the gateway and the netmask, or \
                 release the address first",
                used.address
            )));
        }
    }
    let transaction = check_unallocated(request)?.set(PublicRange::path(zone, id), known, &range);
    let answer = Answer::named("vlan", &describe_range(zone, id, &range));
    operation(request, id, &range, "changing a range to").respond(request, transaction, answer)
}

/// Returns a transaction that fails if the controller has meanwhile allocated an address, which may be in any range.
fn check_unallocated(request: &Request<'_>) -> Result<Transaction, ApiError> {
    let (addresses, (zone, _)) = (&request.world.public_addresses, request.zone()?);
    let waiting = addresses.specs().filter(|(id, _)| addresses.status(*id).is_none());
    Ok(waiting
        .fold(Transaction::default(), |all, (id, _)| all.check_absent(PublicAddress::status_path(zone, id))))
}

/// Reads a range from the request. The parts that the request omits are taken from `before`.
fn requested_range(request: &Request<'_>, before: Option<&PublicRange>) -> Result<PublicRange, ApiError> {
    let parameters = request.parameters;
    let missing = || ApiError::parameter("gateway, netmask and startip are required");
    let (subnet, router) = addressing::subnet(parameters, 16..=30)?
        .or(before.map(|it| (it.subnet, it.router)))
        .ok_or_else(missing)?;
    let first =
        addressing::address(parameters, "startip")?.or(before.map(|it| it.first)).ok_or_else(missing)?;
    let last = addressing::address(parameters, "endip")?.or(before.map(|it| it.last)).unwrap_or(first);
    if matches!(router.octets()[0], 0 | 127 | 224..) || router.is_link_local() {
        return Err(ApiError::parameter(format_args!(
            "{subnet} is reserved and cannot be used for public addresses"
        )));
    }
    if first > last || ![first, last].iter().all(|&end| addressing::is_host_address(subnet, end)) {
        return Err(ApiError::parameter(format_args!(
            "the first address {first} and the last address {last} must be host addresses of {subnet}, in ascending order"
        )));
    }
    if (first..=last).contains(&router) {
        return Err(ApiError::parameter(format_args!("the range must not contain its gateway {router}")));
    }
    Ok(PublicRange { subnet, router, first, last })
}

fn check_conflicts(request: &Request<'_>, id: PublicRangeId, range: &PublicRange) -> Result<(), ApiError> {
    let world = request.world;
    if world.public_ranges.keys().filter(|other| **other != id).count() >= RANGES_MAX {
        return Err(ApiError::limit(format_args!("a zone can have at most {RANGES_MAX} public ranges")));
    }
    // A range that already has such an address can still be changed. The controller never allocates that address.
    let is_old =
        |address| world.public_ranges.get(&id).is_some_and(|old| (old.first..=old.last).contains(address));
    let machines = machines(world);
    if let Some((address, machine)) = machines.range(range.first..=range.last).find(|(it, _)| !is_old(*it)) {
        return Err(ApiError::parameter(format_args!(
            "the range contains {address}, which belongs to {machine}; choose addresses that no machine uses"
        )));
    }
    match NetworkView::shared(world).filter(|shared| shared.range.overlaps(range.subnet)) {
        Some(network) => Err(ApiError::parameter(format_args!(
            "{} overlaps the network {} ({}); choose another subnet",
            range.subnet, network.name, network.range
        ))),
        None => Ok(()),
    }
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    if ipv6_range::is_meant(request) {
        return ipv6_range::delete(request);
    }
    let (id, world) = (request.parameters.required_id::<PublicRangeId>("id")?, request.world);
    let range = world.public_ranges.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    // This includes the released addresses that a gateway may still use.
    if let Some((_, used)) = world.public_addresses.statuses().find(|(_, used)| used.range == Some(id)) {
        return Err(ApiError::in_use(format_args!(
            "the address {} of this range is allocated; release the address first",
            used.address
        )));
    }
    let transaction = check_unallocated(request)?.delete(PublicRange::path(request.zone()?.0, id));
    operation(request, id, range, "deleting").respond(request, transaction, Answer::success())
}

fn operation(request: &Request<'_>, id: PublicRangeId, range: &PublicRange, doing: &str) -> UserOperation {
    let description = format!("{doing} the public addresses {}-{}", range.first, range.last);
    UserOperation { resource: ("VlanIpRange", id.into()), owner: request.caller.account, description }
}

fn describe_range(zone: ZoneId, id: PublicRangeId, range: &PublicRange) -> responses::PublicRange {
    responses::PublicRange {
        id: id.to_string(),
        zoneid: zone.to_string(),
        gateway: range.router.to_string(),
        netmask: range.subnet.netmask().to_string(),
        cidr: range.subnet.to_string(),
        startip: range.first.to_string(),
        endip: range.last.to_string(),
        ip6cidr: None,
        ip6gateway: None,
        vlan: "untagged".into(),
        forvirtualnetwork: true,
        forsystemvms: false,
    }
}
