//! The VMs that a caller sees, and the names under which the console shows hosts.

use std::collections::BTreeMap;

use corral_model::{AccountId, HostEntry, HostId, Vm, VmId, World};

use super::listing::Listing;
use crate::auth::caller::Caller;
use crate::error::ApiError;

/// Returns the VMs that the caller may see.
pub(super) fn visible(world: &World, caller: Caller) -> impl Iterator<Item = (VmId, &Vm)> {
    let vms = world.vms.iter().filter_map(|(&id, entry)| Some((id, &entry.spec.as_ref()?.record)));
    vms.filter(move |(_, vm)| caller.may_use(world, vm.account))
}

/// Returns a predicate that checks a resource's owner against the parameter `project`.
pub(super) fn project_filter<'a>(
    world: &'a World,
    listing: &Listing,
) -> Result<impl Fn(AccountId) -> bool + use<'a>, ApiError> {
    let excludes_projects = listing.get("project") == Some("none");
    let wanted: Option<AccountId> =
        if excludes_projects { None } else { listing.value("project", "the ID of a project, or none")? };
    Ok(move |owner| match wanted {
        Some(wanted) => owner == wanted && world.is_project(owner),
        None => !(excludes_projects && world.is_project(owner)),
    })
}

/// Returns a host's display name. Appends the start of its ID if the name is not unique, and returns only the
/// ID if the host was removed.
pub(super) fn host_name(world: &World, id: HostId) -> String {
    let name = |entry: &HostEntry| entry.host.as_ref().map(|host| host.name.clone());
    let Some(own) = world.hosts.get(&id).and_then(name) else { return id.to_string() };
    let namesakes = world.hosts.values().filter(|entry| name(entry).as_ref() == Some(&own)).count();
    distinct_name(&own, id, namesakes)
}

fn distinct_name(name: &str, id: HostId, namesakes: usize) -> String {
    if namesakes > 1 { format!("{name}-{}", &id.to_string()[..4]) } else { name.to_owned() }
}

/// The [`host_name`] of every host, for responses that name many hosts.
pub(super) struct HostNames(BTreeMap<HostId, String>);

impl HostNames {
    pub(super) fn new(world: &World) -> Self {
        let mut namesakes: BTreeMap<&str, usize> = BTreeMap::new();
        for (_, host) in world.hosts.specs() {
            *namesakes.entry(&host.name).or_default() += 1;
        }
        let hosts = world.hosts.specs();
        Self(hosts.map(|(id, host)| (id, distinct_name(&host.name, id, namesakes[&*host.name]))).collect())
    }

    /// Returns `None` if the host was removed.
    pub(super) fn get(&self, id: HostId) -> Option<&str> {
        self.0.get(&id).map(String::as_str)
    }
}
