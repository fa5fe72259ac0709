//! The IPv6 prefixes of a zone, and the allocation of their subnets to dual-stack networks.

use std::collections::BTreeSet;

use corral_model::{
    AddressSet, Cidr6, IpRange, Ipv6Prefix, Ipv6PrefixId, Ipv6Subnet, Ipv6Uplink, NetworkId, NetworkSpec,
    Resource as _, Role, Transaction, World, ZoneId,
};
use corral_responses as responses;
use uuid::Uuid;

use super::network_offering::OfferingView;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, PAGE, id, text};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::addressing6;
use crate::time::{now_ms, time};

const PREFIXES_MAX: usize = 100;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listGuestNetworkIpv6Prefixes", "Lists the IPv6 prefixes for dual-stack networks", list)
        .takes(&[id("id"), id("zoneid")])
        .shares(&[PAGE])
        .only_for(Role::Admin)
        .returns::<responses::Ipv6Prefix>(),
    Command::change(
        "createGuestNetworkIpv6Prefix",
        "Adds an IPv6 prefix, of which each dual-stack network gets a /64",
        create,
    )
    .takes(&[
        text("prefix").required().about("The prefix, from /32 to /64, such as 2001:db8:100::/56"),
        id("zoneid").required(),
    ])
    .only_for(Role::Admin)
    .asynchronous()
    .event("GUEST.IP6.PREFIX.CREATE", "GuestNetworkIpv6Prefix")
    .returns::<responses::Ipv6Prefix>(),
    Command::change("deleteGuestNetworkIpv6Prefix", "Deletes an IPv6 prefix that no network uses", delete)
        .takes(&[id("id").required()])
        .only_for(Role::Admin)
        .asynchronous()
        .event("GUEST.IP6.PREFIX.DELETE", "GuestNetworkIpv6Prefix")
        .returns::<responses::Success>(),
];

/// Iterates over the allocated subnets. A deleted network keeps its subnet until all its gateways are gone.
fn allocated(world: &World) -> impl Iterator<Item = (&NetworkSpec, Ipv6Subnet)> {
    world.nets.specs().filter_map(|(_, spec)| Some((&spec.record, spec.ipv6?)))
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, (zone, _)) = (request.world, request.zone()?);
    List::for_root_admins(request, world.ipv6_prefixes.specs())
        .ids(|&(id, _)| id)
        .fields(&["zoneid"])
        .keyword_in(&["prefix"])
        .sorted_by(|(_, prefix)| prefix.range)
        .answer("guestnetworkipv6prefix", |&(id, prefix)| describe(world, zone, id, prefix))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_overlay("IPv6 prefixes")?;
    request.check_zone()?;
    let (world, (zone, _)) = (request.world, request.zone()?);
    let range = addressing6::routable("prefix", request.parameters.required("prefix")?, 32..=64)?;
    if world.ipv6_prefixes.specs().count() >= PREFIXES_MAX {
        return Err(ApiError::limit(format_args!("a zone can have at most {PREFIXES_MAX} IPv6 prefixes")));
    }
    let own = IpRange::subnet(range.address().into(), range.prefix()).into_iter().collect::<AddressSet>();
    if own.without(&world.protected_set().addresses) != own {
        return Err(ApiError::parameter(format_args!(
            "{range} contains addresses of the hosts' networks or of network.guest.deny; choose another prefix"
        )));
    }
    let (id, prefix) = (Uuid::new_v4().into(), Ipv6Prefix { range, created_ms: now_ms() });
    let transaction = Transaction::default().create(Ipv6Prefix::path(zone, id), &prefix);
    let answer = Answer::named("guestnetworkipv6prefix", &describe(world, zone, id, &prefix));
    operation(request, id, range, "adding").complete(request, transaction, answer)
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, world) = (request.parameters.required_id::<Ipv6PrefixId>("id")?, request.world);
    let prefix = world.ipv6_prefixes.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    if let Some((network, subnet)) = allocated(world).find(|(_, subnet)| subnet.prefix == id) {
        let advice = if network.deleted {
            "wait until all hosts have confirmed that the deleted network is gone"
        } else {
            "delete the network first"
        };
        return Err(ApiError::in_use(format_args!(
            "the network {} has the subnet {} of this prefix; {advice}",
            network.name, subnet.range
        )));
    }
    let transaction = Transaction::default().delete(Ipv6Prefix::path(request.zone()?.0, id));
    operation(request, id, prefix.range, "deleting").complete(request, transaction, Answer::success())
}

/// Gives `spec` a subnet if the offering in the `networkofferingid` parameter is dual-stack. Returns the transaction
/// that reserves the subnet, to which the caller must add the network's record.
pub(super) fn allocate(
    request: &Request<'_>,
    network: NetworkId,
    spec: &mut NetworkSpec,
) -> Result<Transaction, ApiError> {
    if !request.parameters.is_set("networkofferingid") {
        return Ok(Transaction::default());
    }
    let (world, (zone, record)) = (request.world, request.zone()?);
    match (OfferingView::requested(request)?.record.is_dual_stack, spec.ipv6) {
        (true, None) if spec.parent().is_some() && world.nets.contains_key(&network) => {
            return Err(ApiError::parameter(format_args!(
                "the tier {} cannot get IPv6 after its creation; create a new tier with this offering",
                spec.name
            )));
        }
        (true, None) => {}
        (false, Some(subnet)) => {
            return Err(ApiError::parameter(format_args!(
                "the network {} has the IPv6 subnet {}, which cannot be removed; choose a DualStack offering",
                spec.name, subnet.range
            )));
        }
        _ => return Ok(Transaction::default()),
    }
    let uplink = world.ipv6_uplinks.get(&zone).filter(|_| record.networking.uplink.is_some());
    let uplink = uplink.ok_or_else(|| {
        ApiError::no_capacity(
            "the zone has no public IPv6 range; ask an administrator to set network.uplink, and to add a range",
        ).with_hint("ip6cidr,ip6gateway")
    })?;
    let mut held = world
        .nets
        .status(spec.parent().unwrap_or(network))
        .into_iter()
        .flat_map(|status| status.addresses.values());
    if held.any(|address| address.source_nat && address.allocation.range.is_none()) {
        return Err(ApiError::parameter(format_args!(
            "the gateway of {} is not on the uplink, because it is older than network.uplink; create a new network \
             or VPC for IPv6",
            spec.name
        )));
    }
    let taken: BTreeSet<_> = allocated(world).map(|(_, subnet)| subnet.range).collect();
    let free = world
        .ipv6_prefixes
        .specs()
        .filter_map(|(id, prefix)| Some((prefix.subnets().find(|range| !taken.contains(range))?, id)));
    let (range, prefix) = free.min().ok_or_else(|| {
        ApiError::no_capacity("no IPv6 subnet is free; ask an administrator to add a prefix")
            .with_hint("createGuestNetworkIpv6Prefix")
    })?;
    let subnet = Ipv6Subnet { prefix, range, uplink: uplink.record };
    spec.ipv6 = Some(subnet);
    Ok(Transaction::default()
        .check(Ipv6Uplink::path(zone, zone), uplink)
        .create(subnet.reservation_path(zone), &network))
}

fn operation(request: &Request<'_>, id: Ipv6PrefixId, range: Cidr6, doing: &str) -> UserOperation {
    let (owner, description) = (request.caller.account, format!("{doing} the IPv6 prefix {range}"));
    UserOperation { resource: ("GuestNetworkIpv6Prefix", id.into()), owner, description }
}

fn describe(world: &World, zone: ZoneId, id: Ipv6PrefixId, prefix: &Ipv6Prefix) -> responses::Ipv6Prefix {
    let used = allocated(world).filter(|(_, subnet)| subnet.prefix == id).count() as u64;
    responses::Ipv6Prefix {
        id: id.to_string(),
        prefix: prefix.range.to_string(),
        zoneid: zone.to_string(),
        usedsubnets: used,
        availablesubnets: prefix.subnet_count().saturating_sub(used),
        totalsubnets: prefix.subnet_count(),
        created: time(prefix.created_ms),
    }
}
