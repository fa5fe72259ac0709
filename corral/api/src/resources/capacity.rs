//! The capacity of the zone's hosts and storage.

use corral_model::{Role, VolumeLocation};
use corral_responses as responses;

use super::topology::area_filter;
use crate::command::{Command, PAGE, flag, id, number, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;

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
        .only_for(Role::Admin)
        .returns::<responses::ZoneCapacity>()];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters, (zoneid, zone)) = (request.world, request.parameters, request.zone()?);
    let (area, tag) = (area_filter(parameters)?, parameters.text("tag")?);
    let mut hosts = describe::hosts_in(world, area);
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
    let mut capacities = if is_unmatched { Vec::new() } else { describe::host_capacity(world, &hosts) };
    capacities.extend(describe::storage_capacity(world, pools, &hosts));
    if parameters.is_set("sortby") {
        if !parameters.allows("sortby", "usage") {
            return Err(invalid!("sortby", "must be usage"));
        }
        capacities.sort_by(|a, b| describe::percent_used(b).total_cmp(&describe::percent_used(a)));
    }
    let list = List::for_root_admins(request, capacities).fields(&["type", "zoneid"]).keyword_in(&["name"]);
    list.answer("capacity", |capacity| responses::ZoneCapacity {
        capacityallocated: capacity.capacityused,
        capacity: capacity.clone(),
        zoneid: zoneid.to_string(),
        zonename: zone.name.clone(),
        podid: area.pod.map(|id| id.to_string()),
        clusterid: area.cluster.map(|id| id.to_string()),
    })
}
