//! Pods, which group clusters.

use std::net::Ipv4Addr;

use corral_model::{Area, Pod, PodId, PublicRange, Resource as _, Role, Transaction, Zone, ZoneId};
use corral_responses as responses;
use uuid::Uuid;

use super::{allocation_state, check_count, check_name, is_disabled, name_path, reserve_name};
use crate::change::Change;
use crate::command::{Command, PAGE, Parameter, Unsupported, flag, id, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::parameters::addressing;

const KIND: &str = "pods";

const RANGE: &[Parameter] = &[text("gateway"), text("netmask"), text("startip"), text("endip")];

pub(crate) const COMMANDS: &[Command] = &[
    Command::read("listPods", "Lists pods; only root administrators see them", list)
        .takes(&[
            id("id"),
            text("name"),
            id("zoneid"),
            text("allocationstate"),
            flag("showcapacities"),
            text("storageaccessgroup").never(),
        ])
        .shares(&[PAGE])
        .returns::<responses::Pod>(),
    Command::change("createPod", "Creates a pod, which is a group of clusters", create)
        .takes(&[text("name").required(), id("zoneid").required(), text("allocationstate")])
        .shares(&[RANGE])
        .only_for(Role::Admin)
        .restricts(&[Unsupported(&["storageaccessgroups"])])
        .event("POD.CREATE", "Pod")
        .returns::<responses::Pod>(),
    Command::change("updatePod", "Renames, enables or disables a pod", update)
        .takes(&[id("id").required(), text("name"), text("allocationstate")])
        .shares(&[RANGE])
        .only_for(Role::Admin)
        .event("POD.EDIT", "Pod")
        .returns::<responses::Pod>(),
    Command::change("deletePod", "Deletes a pod that has no clusters", delete)
        .takes(&[id("id").required()])
        .only_for(Role::Admin)
        .event("POD.DELETE", "Pod")
        .returns::<responses::Success>(),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, shows_capacity) = (request.world, request.parameters.flag("showcapacities", false));
    let zone = request.zone()?;
    List::for_root_admins(request, world.all_pods())
        .ids(|&(id, _)| id)
        .fields(&["zoneid", "allocationstate"])
        .name_and_keyword(&[])
        .answer("pod", |(id, pod)| responses::Pod {
            capacity: shows_capacity
                .then(|| describe::area_capacity(world, Area { pod: Some(*id), cluster: None })),
            ..describe_in_zone(zone, *id, pod)
        })
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    request.check_zone()?;
    check_count(KIND, request.world.pods.len())?;
    store(request, Uuid::new_v4().into(), Pod { name: String::new(), is_disabled: false, range: None })
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let id = request.parameters.required_id("id")?;
    store(request, id, request.world.pod(id).ok_or_else(|| ApiError::no_such("id", id))?.into_owned())
}

/// Applies the request's parameters to `before`, and stores the result.
fn store(request: &Request<'_>, id: PodId, before: Pod) -> Result<Change, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let pod = Pod {
        name: parameters.text("name")?.map_or(before.name, Into::into),
        is_disabled: is_disabled(parameters)?.unwrap_or(before.is_disabled),
        range: range(parameters, before.range)?,
    };
    let others = world.all_pods().filter(|(other, _)| *other != id);
    check_name("pod", &pod.name, others.map(|(_, known)| known.name.clone()))?;
    let stored = world.pods.get(&id);
    let transaction = reserve_name(KIND, &id, stored.map(|stored| stored.name.as_str()), &pod.name);
    Ok(Change {
        transaction: transaction.put(Pod::path(request.zone()?.0, id), stored, &pod),
        answer: Answer::named("pod", &describe_pod(request, id, &pod)?),
    })
}

/// Reads the pod's address range. The parts that the request omits are taken from `before`.
fn range(parameters: &Parameters, before: Option<PublicRange>) -> Result<Option<PublicRange>, ApiError> {
    if !RANGE.iter().any(|parameter| parameters.is_set(parameter.name)) {
        return Ok(before);
    }
    let missing = || ApiError::parameter("gateway, netmask and startip must be passed together");
    let (subnet, router) = addressing::subnet(parameters, 8..=30)?
        .or(before.as_ref().map(|before| (before.subnet, before.router)))
        .ok_or_else(missing)?;
    let first = addressing::address(parameters, "startip")?;
    let first = first.or(before.as_ref().map(|before| before.first)).ok_or_else(missing)?;
    let highest = Ipv4Addr::from_bits((subnet.address() | !subnet.netmask()).to_bits() - 1);
    let last =
        addressing::address(parameters, "endip")?.or(before.map(|before| before.last)).unwrap_or(highest);
    if first > last || ![first, last].iter().all(|&end| addressing::is_host_address(subnet, end)) {
        return Err(invalid!(
            "startip" = first,
            "and endip={last} must be host addresses of {subnet}, in ascending order"
        ));
    }
    Ok(Some(PublicRange { subnet, router, first, last }))
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, world, (zone, _)) =
        (request.parameters.required_id::<PodId>("id")?, request.world, request.zone()?);
    if id == PodId::default_of(zone) {
        return Err(ApiError::parameter("the default pod cannot be deleted, because new hosts join it"));
    }
    let pod = world.pods.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    let transaction =
        Transaction::default().delete_unchanged(Pod::path(zone, id), pod).delete(name_path(KIND, &pod.name));
    Ok(Change { transaction, answer: Answer::success() })
}

fn describe_pod(request: &Request<'_>, id: PodId, pod: &Pod) -> Result<responses::Pod, ApiError> {
    Ok(describe_in_zone(request.zone()?, id, pod))
}

fn describe_in_zone((zoneid, zone): (ZoneId, &Zone), id: PodId, pod: &Pod) -> responses::Pod {
    let range = pod.range.as_ref();
    responses::Pod {
        id: id.to_string(),
        name: pod.name.clone(),
        zoneid: zoneid.to_string(),
        zonename: zone.name.clone(),
        allocationstate: allocation_state(pod.is_disabled).into(),
        gateway: range.map(|range| range.router.to_string()),
        netmask: range.map(|range| range.subnet.netmask().to_string()),
        startip: vec![range.map_or_default(|range| range.first.to_string())],
        endip: vec![range.map_or_default(|range| range.last.to_string())],
        vlanid: vec![if range.is_some() { "vlan://untagged" } else { "" }.into()],
        capacity: None,
    }
}
