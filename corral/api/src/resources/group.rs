//! Affinity groups: sets of VMs that should run on the same host, or on different hosts.

use corral_model::{AccountId, Affinity, Group, GroupId, Transaction, Vm, path};
use corral_responses as responses;
use uuid::Uuid;

use crate::change::Change;
use crate::command::{Command, Ignored, OWNER, OWNERS, PAGE, id, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::time::now_ms;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listAffinityGroups", "Lists affinity groups", list)
        .takes(&[id("id"), text("name"), text("type"), id("virtualmachineid")])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::AffinityGroup>(),
    Command::read("listAffinityGroupTypes", "Lists affinity group types", types)
        .shares(&[PAGE])
        .returns::<responses::AffinityGroupType>(),
    Command::change("createAffinityGroup", "Creates an affinity group", create)
        .takes(&[
            text("name").required(),
            text("type")
                .about("The placement rule, such as host anti-affinity (see listAffinityGroupTypes)")
                .required(),
            text("description"),
        ])
        .shares(&[OWNER])
        .asynchronous()
        // Marvin always sends a display text.
        .restricts(&[Ignored(&["displaytext"])])
        .event("AG.CREATE", "AffinityGroup")
        .returns::<responses::AffinityGroup>(),
    Command::change(
        "deleteAffinityGroup",
        "Deletes an affinity group; the group's VMs stay on their current hosts",
        delete,
    )
    .takes(&[id("id"), text("name").names_existing()])
    .shares(&[OWNER])
    .asynchronous()
    .event("AG.DELETE", "AffinityGroup")
    .returns::<responses::Success>(),
];

/// The affinity group types: API name, affinity, and whether it is strict.
const TYPES: [(&str, Affinity, bool); 4] = [
    ("host anti-affinity", Affinity::Apart, true),
    ("host affinity", Affinity::Together, true),
    ("non-strict host anti-affinity", Affinity::Apart, false),
    ("non-strict host affinity", Affinity::Together, false),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, owners) = (request.world, request.owners()?);
    let vm =
        request.parameters.has("virtualmachineid").then(|| request.vm("virtualmachineid")).transpose()?;
    List::owned(request, owners, world.groups.specs(), |(_, group)| group.account)
        .ids(|&(id, _)| id)
        .filter(vm, |(id, _), (_, vm)| vm.groups.contains(id))
        .fields(&["type"])
        .name_and_keyword(&["type"])
        .sorted_by(|&(id, group)| (group.created_ms, id))
        .answer("affinitygroup", |&(id, group)| describe::affinity_group(world, id, group))
}

fn types(request: &Request<'_>) -> Result<Answer, ApiError> {
    List::public(request, TYPES)
        .keyword_in(&["type"])
        // Clients expect this exact capitalization.
        .answer("affinityGroupType", |&(kind, ..)| responses::AffinityGroupType { kind: kind.into() })
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (name, account, kind) =
        (request.parameters.required("name")?, request.owner()?, request.parameters.required("type")?);
    let known = TYPES.iter().find(|(name, ..)| name.eq_ignore_ascii_case(kind));
    let (_, affinity, is_strict) = *known.ok_or_else(|| {
        let names: Vec<_> = TYPES.iter().map(|(name, ..)| *name).collect();
        invalid!("type" = kind, "must be one of: {}", names.join(", "))
    })?;
    let group = Group {
        name: name.into(),
        description: request.parameters.text("description")?.unwrap_or_default().into(),
        account,
        affinity,
        is_strict,
        created_ms: now_ms(),
    };
    let id: GroupId = Uuid::new_v4().into();
    let transaction =
        Transaction::default().create(unique_name_path(account, name), &id).create(path::group(id), &group);
    let result = Answer::named("affinitygroup", &describe::affinity_group(request.world, id, &group));
    Ok(Change::with_receipt_about(request, account, transaction, result)?.with_id(id))
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let (id, group) = match (parameters.id::<GroupId>("id")?, parameters.text("name")?) {
        (Some(id), _) => (id, world.groups.get(&id).ok_or_else(|| ApiError::no_such("id", id))?),
        (None, Some(name)) => {
            let account = request.owner()?;
            let found = world.groups.iter().find(|(_, group)| group.account == account && group.name == name);
            let no_such = || ApiError::parameter(format_args!("there is no affinity group named {name}"));
            found.map(|(id, group)| (*id, group)).ok_or_else(no_such)?
        }
        (None, None) => return Err(ApiError::parameter("the affinity group's id or name is required")),
    };
    request.check_access(group.account)?;
    let (zone, _) = request.zone()?;
    let removal =
        Transaction::default().delete(unique_name_path(group.account, &group.name)).delete(path::group(id));
    let members = world.vms.iter().filter_map(|(vm, entry)| Some((*vm, entry.spec.as_ref()?)));
    let members = members.filter(|(_, vm)| vm.groups.contains(&id));
    let transaction = members.fold(removal, |all, (vm_id, vm)| {
        let groups = vm.groups.iter().copied().filter(|other| *other != id).collect();
        all.set(path::vm(zone, vm_id), vm, &Vm { groups, ..vm.record.clone() })
    });
    Change::with_receipt(request, transaction, Answer::success())
}

fn unique_name_path(account: AccountId, name: &str) -> String {
    path::catalog_name("groups", account, name)
}
