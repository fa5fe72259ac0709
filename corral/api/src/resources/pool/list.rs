//! Commands that list storage pools.

use corral_model::{HostId, Role, VolumeLocation, World};
use corral_planner::StorageUsage;
use corral_planner::controller::volume_destinations;
use corral_responses as responses;

use super::answer::{PROVIDER, describe_pools, find_pool};
use crate::command::{Command, PAGE, id, text};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::resources::topology::chosen_area;

pub(crate) const COMMANDS: &[Command] = &[
    Command::read(
        "listStoragePools",
        "Lists storage pools; with scope=HOST, the local storage of hosts",
        pools,
    )
    .takes(&[
        id("id"),
        text("name"),
        id("zoneid"),
        id("hostid"),
        text("ipaddress"),
        text("status").about("The state of the pool"),
        text("scope").about("The scope of the resources"),
        id("clusterid"),
        text("path").about("The name of the pool in Ceph"),
        id("podid"),
        text("storageaccessgroup").never(),
    ])
    .shares(&[PAGE])
    .only_for(Role::Admin)
    .returns::<responses::StoragePool>(),
    Command::read(
        "findStoragePoolsForMigration",
        "Lists the pools other than a volume's current one, and whether the volume can move to each",
        destinations,
    )
    .takes(&[id("id").required()])
    .shares(&[PAGE])
    .only_for(Role::Admin)
    .returns::<responses::StoragePoolForMigration>(),
    Command::read("listStorageProviders", "Lists storage providers", providers)
        .takes(&[text("type").required().always("primary")])
        .shares(&[PAGE])
        .only_for(Role::Admin)
        .returns::<responses::StorageProvider>(),
];

fn locations(world: &World) -> impl Iterator<Item = VolumeLocation> {
    let pools = world.pools.keys().copied().map(VolumeLocation::Pool);
    pools.chain(world.hosts.keys().copied().map(VolumeLocation::Host))
}

fn pools(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let host = parameters.id::<HostId>("hostid")?;
    if let Some(host) = host.filter(|host| !world.hosts.contains_key(host)) {
        return Err(ApiError::no_such("hostid", host));
    }
    let area = chosen_area(request)?;
    let shows_local = parameters.is_set("scope") || parameters.is_set("id");
    let shown = locations(world).filter(|location| match location {
        // Every host can reach every shared pool.
        VolumeLocation::Pool(_) => true,
        VolumeLocation::Host(id) => {
            shows_local && host.is_none_or(|host| host == *id) && area.has_host(world, Some(*id))
        }
    });
    let pools = describe_pools(world, &StorageUsage::of(world), &shown.collect::<Vec<_>>());
    List::for_root_admins(request, pools)
        .id_field()
        .field("status", "state")
        .fields(&["zoneid", "ipaddress", "scope", "path"])
        .name_and_keyword(&["type"])
        .answer("storagepool", Clone::clone)
}

fn destinations(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, volume) = (request.world, request.volume("id")?.volume);
    let usage = StorageUsage::of(world);
    let suitable = volume_destinations(world, &usage, volume.id);
    let others = locations(world).filter(|location| volume.location() != Some(*location));
    let pools = others.filter_map(|to| {
        let suitableformigration = suitable.contains(&to);
        Some(responses::StoragePoolForMigration { pool: find_pool(world, &usage, to)?, suitableformigration })
    });
    List::for_root_admins(request, pools).keyword_in(&["name"]).answer("storagepool", Clone::clone)
}

fn providers(request: &Request<'_>) -> Result<Answer, ApiError> {
    let provider = responses::StorageProvider { name: PROVIDER.into(), kind: "PRIMARY".into() };
    List::for_root_admins(request, [provider]).name_and_keyword(&[]).answer("dataStoreProvider", Clone::clone)
}
