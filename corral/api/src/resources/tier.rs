//! The parts of `createNetwork` that make a network a tier of a VPC.

use std::net::Ipv4Addr;

use corral_model::{Cidr, NetworkId, NetworkRole, NetworkSpec, Transaction};

use crate::context::networks::NetworkView;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::parameters::addressing;

/// The maximum number of tiers in a VPC. Its gateway runs two processes for each.
const TIERS_MAX: usize = 16;

/// The prefix length of a tier that was created without a range.
const USUAL_PREFIX: u8 = 24;

/// Returns the range and the router of a new tier: the requested ones, or else the first free range of the VPC.
pub(super) fn subnet(request: &Request<'_>, vpc: &NetworkView<'_>) -> Result<(Cidr, Ipv4Addr), ApiError> {
    let (tiers, _) = vpc.stored_tiers(request.world);
    let obstacle = |range: Cidr| tiers.iter().map(|(_, tier)| tier).find(|tier| tier.range.overlaps(range));
    let Some((range, router)) = addressing::subnet(request.parameters, 16..=29)? else {
        let prefix = vpc.range.prefix().max(USUAL_PREFIX);
        let starts = (0..1 << (prefix - vpc.range.prefix())).map(|it: u32| it << (32 - prefix));
        let routers = starts.map(|start| vpc.range.address() | Ipv4Addr::from_bits(start + 1));
        let free =
            routers.map(|router| (Cidr::new(router, prefix), router)).find(|it| obstacle(it.0).is_none());
        return free.ok_or_else(|| {
            ApiError::parameter(format_args!(
                "the VPC {} has no free /{prefix} in {}; choose a smaller range",
                vpc.name, vpc.range
            ))
            .with_hint("gateway,netmask")
        });
    };
    if range.prefix() < vpc.range.prefix() || !vpc.range.contains(router) {
        return Err(ApiError::parameter(format_args!(
            "{range} is not within the VPC {}; choose a range in {}",
            vpc.name, vpc.range
        )));
    }
    match obstacle(range) {
        Some(other) => Err(ApiError::parameter(format_args!(
            "{range} overlaps the tier {} ({}){}; choose another range",
            other.name,
            other.range,
            if other.deleted { ", which is still being deleted" } else { "" }
        ))),
        None => Ok((range, router)),
    }
}

/// Fails if the request gives a tier another DNS suffix than its VPC's, under which the tiers resolve each other's VMs.
pub(super) fn check_domain(request: &Request<'_>, vpc: &NetworkView<'_>) -> Result<String, ApiError> {
    let domain = vpc.spec().map_or_default(|spec| spec.domain.clone());
    if addressing::dns_suffix(request.parameters)?.is_some_and(|it| !it.eq_ignore_ascii_case(&domain)) {
        return Err(ApiError::parameter(format_args!(
            "a tier has the DNS suffix of its VPC; omit networkdomain or pass networkdomain={domain}"
        )));
    }
    Ok(domain)
}

/// Makes `spec` a tier of `vpc`, and returns the transaction that lists it there as `id`.
pub(super) fn join(
    request: &Request<'_>,
    vpc: &NetworkView<'_>,
    id: NetworkId,
    spec: &mut NetworkSpec,
) -> Result<Transaction, ApiError> {
    if request.parameters.is_set("sourcenatipaddress") {
        return Err(ApiError::parameter(
            "a tier uses the source NAT address of its VPC; omit sourcenatipaddress",
        ));
    }
    let (tiers, complete) = vpc.stored_tiers(request.world);
    if tiers.len() >= TIERS_MAX {
        return Err(ApiError::limit(format_args!(
            "a VPC can have at most {TIERS_MAX} tiers; delete one first"
        )));
    }
    (spec.role, spec.domain) = (NetworkRole::Tier(vpc.id), check_domain(request, vpc)?);
    vpc.set_tier(complete, id, request.parameters.id("aclid")?)
}
