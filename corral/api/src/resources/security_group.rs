//! Security groups, which filter the connections of VMs on the shared network.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{
    AccountId, GroupRule, NetworkId, NetworkSpec, Notes, Remote, RuleId, SecurityGroup, SecurityGroupId,
    Transaction, Versioned, Vm, VmId, World, ZoneId, path,
};
use corral_responses as responses;
use uuid::Uuid;

use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, OWNER, OWNERS, PAGE, Parameter, id, list, map, number, text};
use crate::context::networks::{find_security_group, has_overlay, security_groups};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::addressing::{self, describe_traffic};

/// The maximum number of groups of one account.
const GROUPS_MAX: usize = 100;

/// The maximum number of rules in each direction of one group.
const RULES_MAX: usize = 200;

/// The maximum number of security groups of one VM. The limit exists because every host of the shared network
/// reads each VM's list of groups.
const VM_GROUPS_MAX: usize = 8;

const RULE: &[Parameter] = &[
    id("securitygroupid"),
    text("securitygroupname"),
    text("protocol").narrows(),
    number("startport").narrows(),
    number("endport").narrows(),
    number("icmptype").narrows(),
    number("icmpcode").narrows(),
    list("cidrlist"),
    map("usersecuritygrouplist")
        .empty_fields_are_omitted(&["account"], "Terraform sends it for a project's group")
        .about("Security groups, as usersecuritygrouplist[0].group and usersecuritygrouplist[0].account"),
];

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listSecurityGroups", "Lists security groups", list_groups)
        .takes(&[id("id"), text("securitygroupname"), id("virtualmachineid"), map("tags")])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::SecurityGroup>(),
    Command::change("createSecurityGroup", "Creates a security group without rules", create)
        .takes(&[text("name").required(), text("description")])
        .shares(&[OWNER])
        .serialized()
        .event("SG.CREATE", "SecurityGroup")
        .returns::<responses::SecurityGroup>(),
    Command::change("deleteSecurityGroup", "Deletes a security group that is not in use", delete)
        .takes(&[id("id"), text("name").names_existing()])
        .shares(&[OWNER])
        .serialized()
        .event("SG.DELETE", "SecurityGroup")
        .returns::<responses::Success>(),
    Command::change(
        "authorizeSecurityGroupIngress",
        "Allows incoming connections to a group's VMs",
        |request| authorize(request, Direction::Ingress),
    )
    .takes(RULE)
    .shares(&[OWNER])
    .serialized()
    .asynchronous()
    .event("SG.AUTH.INGRESS", "SecurityGroup")
    .returns::<responses::SecurityGroup>(),
    Command::change(
        "authorizeSecurityGroupEgress",
        "Allows outgoing connections from a group's VMs",
        |request| authorize(request, Direction::Egress),
    )
    .takes(RULE)
    .shares(&[OWNER])
    .serialized()
    .asynchronous()
    .event("SG.AUTH.EGRESS", "SecurityGroup")
    .returns::<responses::SecurityGroup>(),
    Command::change("revokeSecurityGroupIngress", "Deletes an ingress rule of a security group", |request| {
        revoke(request, Direction::Ingress)
    })
    .takes(&[id("id").required()])
    .serialized()
    .asynchronous()
    .event("SG.REVOKE.INGRESS", "SecurityGroup")
    .returns::<responses::Success>(),
    Command::change("revokeSecurityGroupEgress", "Deletes an egress rule of a security group", |request| {
        revoke(request, Direction::Egress)
    })
    .takes(&[id("id").required()])
    .serialized()
    .asynchronous()
    .event("SG.REVOKE.EGRESS", "SecurityGroup")
    .returns::<responses::Success>(),
];

#[derive(Clone, Copy)]
enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    const fn rules(self, group: &SecurityGroup) -> &BTreeMap<RuleId, GroupRule> {
        match self {
            Self::Ingress => &group.ingress,
            Self::Egress => &group.egress,
        }
    }

    const fn rules_mut(self, group: &mut SecurityGroup) -> &mut BTreeMap<RuleId, GroupRule> {
        match self {
            Self::Ingress => &mut group.ingress,
            Self::Egress => &mut group.egress,
        }
    }
}

type FoundGroup<'a> = (SecurityGroupId, &'a Versioned<SecurityGroup>);

fn find_by_name<'a>(world: &'a World, account: AccountId, name: &str) -> Result<FoundGroup<'a>, ApiError> {
    let found = security_groups(world).find(|(_, group)| group.account == account && has_name(group, name));
    found.ok_or_else(|| ApiError::parameter(format_args!("there is no security group named {name}")))
}

/// Returns whether the security group is called `name`. Case is ignored, as in CloudStack, because Ansible
/// relies on this when it compares a VM's groups.
fn has_name(group: &SecurityGroup, name: &str) -> bool {
    group.name.eq_ignore_ascii_case(name)
}

fn unique_name_path(group: &SecurityGroup) -> String {
    path::catalog_name("securitygroups", group.account, &group.name.to_ascii_lowercase())
}

/// Looks up the group given by the parameter `id` or `name`, and checks that the caller may access it.
fn requested<'a>(request: &Request<'a>, [id, name]: [&str; 2]) -> Result<FoundGroup<'a>, ApiError> {
    let (id, group) = match (request.parameters.id(id)?, request.parameters.text(name)?) {
        (Some(found), None) => {
            (found, find_security_group(request.world, found).ok_or_else(|| ApiError::no_such(id, found))?)
        }
        (None, Some(name)) => find_by_name(request.world, request.owner()?, name)?,
        _ => return Err(ApiError::parameter(format_args!("pass either {id} or {name}"))),
    };
    request.check_access(group.account)?;
    Ok((id, group))
}

/// Looks up the security groups requested for a VM of `account` in the `securitygroupids` or
/// `securitygroupnames` parameter.
pub(super) fn for_vm(
    request: &Request<'_>,
    account: AccountId,
) -> Result<BTreeSet<SecurityGroupId>, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let names = parameters.list("securitygroupnames");
    if names.is_empty() && parameters.list("securitygroupids").is_empty() {
        return Ok(BTreeSet::new());
    }
    request.require_overlay("security groups")?;
    let ids: Vec<SecurityGroupId> = parameters.ids("securitygroupids", VM_GROUPS_MAX)?;
    if !ids.is_empty() && !names.is_empty() {
        return Err(ApiError::parameter("securitygroupids and securitygroupnames are mutually exclusive"));
    }
    if names.len() > VM_GROUPS_MAX {
        return Err(invalid!("securitygroupnames", "can have at most {VM_GROUPS_MAX} items"));
    }
    let by_id = ids.into_iter().map(|id| {
        let own = find_security_group(world, id).filter(|group| group.account == account);
        own.map(|_| id).ok_or_else(|| ApiError::no_such("securitygroupids", id))
    });
    let by_name = names.into_iter().map(|name| find_by_name(world, account, name).map(|(id, _)| id));
    by_id.chain(by_name).collect()
}

/// Fails if a VM has security groups but no NIC in the shared network, the only network in which they apply.
pub(super) fn check_applicable(zone: ZoneId, id: VmId, vm: &Vm) -> Result<(), ApiError> {
    let shared = NetworkId::default_of(zone);
    if vm.security_groups.is_empty() || vm.requested_nics(zone, id).any(|nic| nic.network == shared) {
        return Ok(());
    }
    Err(ApiError::parameter(
        "the VM has no NIC in the shared network `guests`, and security groups filter only that network's traffic",
    ))
}

fn list_groups(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    if !has_overlay(world) {
        return Ok(Answer::default());
    }
    let owners = request.owners_by(&["id", "virtualmachineid"])?;
    let vm = parameters.is_set("virtualmachineid").then(|| request.vm("virtualmachineid")).transpose()?;
    List::owned(request, owners, security_groups(world), |(_, group)| group.account)
        .among(parameters.id::<SecurityGroupId>("id")?, |&(id, _)| id)
        .filter(vm, |(id, _), (_, vm)| vm.security_groups.contains(id))
        .text("securitygroupname", |&(_, group)| &group.name)
        .tags(|(_, group)| Some(&group.notes))
        .keyword(|(_, group), keyword| keyword.is_in(&[&group.name, &group.description]))
        .sorted_by(|&(id, group)| (&group.name, id))
        .answer("securitygroup", |&(id, group)| describe_group(world, id, group))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_overlay("security groups")?;
    let (world, account, name) = (request.world, request.owner()?, request.parameters.required("name")?);
    if name.contains(',') {
        return Err(ApiError::parameter("the name of a security group cannot have a comma"));
    }
    if security_groups(world).filter(|(_, group)| group.account == account).count() >= GROUPS_MAX {
        return Err(ApiError::limit(format_args!(
            "an account can have at most {GROUPS_MAX} security groups"
        )));
    }
    let group = SecurityGroup {
        name: name.into(),
        description: request.parameters.text("description")?.unwrap_or_default().into(),
        account,
        ingress: BTreeMap::new(),
        egress: BTreeMap::new(),
        notes: Notes::default(),
    };
    let id: SecurityGroupId = Uuid::new_v4().into();
    let transaction = Transaction::default()
        .create(unique_name_path(&group), &id)
        .create(NetworkSpec::group_path(request.zone()?.0, id), &group);
    let answer = Answer::named("securitygroup", &describe_group(world, id, &group));
    operation(id, &group, "creating").respond(request, transaction, answer)
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, group) = requested(request, ["id", "name"])?;
    let transaction = Transaction::default()
        .delete(unique_name_path(group))
        .delete(NetworkSpec::group_path(request.zone()?.0, id));
    operation(id, group, "deleting").respond(request, transaction, Answer::success())
}

fn members(world: &World, id: SecurityGroupId) -> impl Iterator<Item = (VmId, &Versioned<Vm>)> {
    world.vms.specs().filter(move |(_, vm)| vm.security_groups.contains(&id))
}

/// Reads the peers that a security group rule allows from the `cidrlist` and `usersecuritygrouplist`
/// parameters. Account names are looked up in the domain of `owner`.
fn requested_remotes(request: &Request<'_>, owner: AccountId) -> Result<Vec<Remote>, ApiError> {
    let world = request.world;
    let mut remotes: Vec<_> =
        addressing::ranges(request.parameters, "cidrlist")?.into_iter().map(Remote::Range).collect();
    // A project's rule can refer only to the project's own groups. Terraform sends an empty account for them.
    if !world.is_project(owner) {
        request.parameters.reject_empty("usersecuritygrouplist")?;
    }
    request.parameters.check_rows("usersecuritygrouplist", ["group", "account"])?;
    for row in request.parameters.rows("usersecuritygrouplist")? {
        let name = row.get("group").ok_or_else(|| {
            ApiError::parameter("each row of the usersecuritygrouplist parameter needs a group")
        })?;
        let account = match row.get("account").zip(world.accounts.get(&owner)) {
            Some((account, owner)) if *account != owner.account_name() => {
                request.account(account, owner.domain)?
            }
            _ => owner,
        };
        request.check_same_project(owner, account, &format!("the security group {name}"))?;
        remotes.push(Remote::Group(find_by_name(world, account, name)?.0));
    }
    if remotes.is_empty() {
        return Err(ApiError::parameter("cidrlist or usersecuritygrouplist is required"));
    }
    Ok(remotes)
}

fn authorize(request: &Request<'_>, direction: Direction) -> Result<Change, ApiError> {
    let ((id, known), (zone, _)) =
        (requested(request, ["securitygroupid", "securitygroupname"])?, request.zone()?);
    let traffic = addressing::traffic_or_protocol(request.parameters, 0)?;
    let mut group = known.record.clone();
    // Terraform takes the ID of its rule from the result, which must therefore have only the new rules.
    let mut added =
        SecurityGroup { ingress: BTreeMap::new(), egress: BTreeMap::new(), ..known.record.clone() };
    for remote in requested_remotes(request, known.account)? {
        let (rule_id, rule, rules) =
            (Uuid::new_v4().into(), GroupRule { traffic, remote }, direction.rules_mut(&mut group));
        if rules.values().any(|existing| *existing == rule) {
            return Err(ApiError::parameter(format_args!(
                "the rule already exists in the security group {}",
                known.name
            )));
        }
        if rules.len() >= RULES_MAX {
            return Err(ApiError::limit(format_args!(
                "a security group can have at most {RULES_MAX} rules in each direction"
            )));
        }
        rules.insert(rule_id, rule);
        direction.rules_mut(&mut added).insert(rule_id, rule);
        // Terraform compares the range that it reads back with the one that it sent.
        if let Remote::Range(range) = remote
            && let Some(text) =
                request.parameters.list("cidrlist").into_iter().find(|text| text.parse() == Ok(range))
            && text != range.to_string()
        {
            for notes in [&mut group.notes, &mut added.notes] {
                notes.settings.insert(rule_id.to_string(), text.into());
            }
        }
    }
    let transaction = Transaction::default().set(NetworkSpec::group_path(zone, id), known, &group);
    // The result is stored in a znode, so it omits the list of VMs, whose length has no limit.
    let answer = responses::SecurityGroup {
        virtualmachineids: Vec::new(),
        ..describe_group(request.world, id, &added)
    };
    operation(id, known, &format!("allowing {} in", describe_traffic(traffic))).complete(
        request,
        transaction,
        Answer::named("securitygroup", &answer),
    )
}

fn revoke(request: &Request<'_>, direction: Direction) -> Result<Change, ApiError> {
    let rule: RuleId = request.parameters.required_id("id")?;
    let found = security_groups(request.world).find(|(_, group)| direction.rules(group).contains_key(&rule));
    let (id, known) = found.ok_or_else(|| ApiError::no_such("id", rule))?;
    request.check_access(known.account)?;
    let mut group = known.record.clone();
    direction.rules_mut(&mut group).remove(&rule);
    group.notes.settings.remove(&rule.to_string());
    let transaction =
        Transaction::default().set(NetworkSpec::group_path(request.zone()?.0, id), known, &group);
    operation(id, known, "revoking a rule of").complete(request, transaction, Answer::success())
}

fn operation(id: SecurityGroupId, group: &SecurityGroup, doing: &str) -> UserOperation {
    let description = format!("{doing} the security group {}", group.name);
    UserOperation { resource: ("SecurityGroup", id.into()), owner: group.account, description }
}

fn describe_group(world: &World, id: SecurityGroupId, group: &SecurityGroup) -> responses::SecurityGroup {
    let rules = |direction: Direction| {
        direction
            .rules(group)
            .iter()
            .map(|(&id, rule)| describe_rule(world, &group.notes, id, rule))
            .collect()
    };
    let members: Vec<_> = members(world, id).map(|(vm, _)| vm.to_string()).collect();
    responses::SecurityGroup {
        summary: describe::security_group_summary(world, id, group),
        ingressrule: rules(Direction::Ingress),
        egressrule: rules(Direction::Egress),
        virtualmachinecount: members.len(),
        virtualmachineids: members,
        tags: describe::tags(world, group.account, "SecurityGroup", &id.to_string(), &group.notes),
    }
}

fn describe_rule(world: &World, notes: &Notes, id: RuleId, rule: &GroupRule) -> responses::SecurityGroupRule {
    let (cidr, group) = match rule.remote {
        Remote::Range(range) => (Some(range), None),
        Remote::Group(group) => (None, find_security_group(world, group)),
    };
    responses::SecurityGroupRule {
        ruleid: id.to_string(),
        traffic: describe::traffic(rule.traffic),
        cidr: cidr.map(|range| addressing::spelled(notes, &id.to_string(), &[range])),
        securitygroupname: group.map(|group| group.name.clone()),
        account: group.and_then(|group| {
            Some(world.accounts.get(&group.account).filter(|it| it.project.is_none())?.name.clone())
        }),
        tags: Vec::new(),
    }
}
