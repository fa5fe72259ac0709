//! Pods and clusters, and the parameters that refer to them.

pub(super) mod cluster;
pub(super) mod membership;
pub(super) mod pod;

use corral_model::{Area, Role, Transaction, path};
use serde::Serialize;

use crate::context::request::Request;
use crate::error::ApiError;
use crate::parameters::Parameters;

/// The maximum number of pods, and of clusters.
const GROUPS_MAX: usize = 1000;

/// Reads the `podid` and `clusterid` filters of a list command.
pub(crate) fn area_filter(parameters: &Parameters) -> Result<Area, ApiError> {
    Ok(Area { pod: parameters.id("podid")?, cluster: parameters.id("clusterid")? })
}

/// Reads the `podid` and `clusterid` parameters of a command that places something. They must exist and agree.
pub(crate) fn chosen_area(request: &Request<'_>) -> Result<Area, ApiError> {
    let (world, area) = (request.world, area_filter(request.parameters)?);
    if area.is_whole_zone() {
        return Ok(area);
    }
    if request.caller.role != Role::Admin {
        return Err(ApiError::denied("only root administrators can choose the pod or the cluster"));
    }
    if let Some(pod) = area.pod.filter(|&pod| world.pod(pod).is_none()) {
        return Err(ApiError::no_such("podid", pod));
    }
    if let Some(id) = area.cluster {
        let cluster = world.cluster(id).ok_or_else(|| ApiError::no_such("clusterid", id))?;
        if area.pod.is_some_and(|pod| pod != cluster.pod) {
            return Err(ApiError::parameter(format_args!(
                "the cluster {} is in another pod; omit podid or pass podid={}",
                cluster.name, cluster.pod
            )));
        }
    }
    Ok(area)
}

/// Reads `allocationstate`, and returns whether it disables the resource. `updateHost` takes `Enable` and
/// `Disable`, and the other commands take `Enabled` and `Disabled`.
pub(super) fn is_disabled(parameters: &Parameters) -> Result<Option<bool>, ApiError> {
    let Some(text) = parameters.text("allocationstate")? else { return Ok(None) };
    match text.to_ascii_lowercase().as_str() {
        "enable" | "enabled" => Ok(Some(false)),
        "disable" | "disabled" => Ok(Some(true)),
        _ => Err(invalid!("allocationstate" = text, "must be Enabled or Disabled")),
    }
}

pub(super) const fn allocation_state(is_disabled: bool) -> &'static str {
    if is_disabled { "Disabled" } else { "Enabled" }
}

fn check_count(kind: &str, count: usize) -> Result<(), ApiError> {
    if count >= GROUPS_MAX {
        return Err(ApiError::limit(format_args!("a zone can have at most {GROUPS_MAX} {kind}")));
    }
    Ok(())
}

/// Checks that `name` cannot be mistaken for another name. `others` are the names of the other pods or clusters.
fn check_name(noun: &str, name: &str, mut others: impl Iterator<Item = String>) -> Result<(), ApiError> {
    if name.contains(char::is_control) {
        return Err(ApiError::parameter(format_args!(
            "the {noun} name {name:?} must not contain control characters"
        )));
    }
    let folded = name.to_lowercase();
    match others.find(|other| other.to_lowercase() == folded) {
        Some(other) => Err(ApiError::parameter(format_args!("a {noun} named {other} already exists"))),
        None => Ok(()),
    }
}

/// Returns a transaction that moves the reservation of a name from `stored` to `name`.
fn reserve_name(kind: &str, id: &impl Serialize, stored: Option<&str>, name: &str) -> Transaction {
    if stored.is_some_and(|stored| name_path(kind, stored) == name_path(kind, name)) {
        return Transaction::default();
    }
    let released = stored.map(|stored| name_path(kind, stored));
    released.into_iter().fold(Transaction::default().create(name_path(kind, name), id), Transaction::delete)
}

fn name_path(kind: &str, name: &str) -> String {
    path::catalog_name(kind, "all", &name.to_lowercase())
}
