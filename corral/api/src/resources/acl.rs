//! Access control lists (ACLs), which filter the connections of a VPC's tiers.

use std::collections::BTreeMap;

use corral_model::{Acl, NetworkId, NetworkSpec, Rule, RuleAction, RuleId, Transaction};
use corral_responses as responses;
use uuid::Uuid;

use super::rule::{Found, check_rule_count, new_rule};
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, Fixed, OWNERS, PAGE, Unsupported, flag, id, text};
use crate::context::networks::{NetworkView, has_overlay};
use crate::context::request::Request;
use crate::context::vpcs::BUILT_IN_ACLS;
use crate::error::ApiError;
use crate::list::{Audience, List};
use crate::output::answer::Answer;

/// The maximum number of ACLs in one VPC.
const ACLS_MAX: usize = 50;

/// The maximum length of the description of an ACL or of a rule.
pub(super) const DESCRIPTION_MAX: usize = 1024;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listNetworkACLLists", "Lists the ACLs of VPCs, and the two built-in ACLs", list)
        .takes(&[id("id"), text("name"), id("networkid"), id("vpcid"), flag("fordisplay").always("true")])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::Acl>(),
    Command::change("createNetworkACLList", "Creates an ACL without rules in a VPC", create)
        .takes(&[text("name").required(), id("vpcid").required(), text("description")])
        .serialized()
        .asynchronous()
        .restricts(&[Fixed(&["fordisplay"], "true")])
        .event("NETWORK.ACL.CREATE", "NetworkAcl")
        .returns::<responses::Acl>(),
    Command::change("updateNetworkACLList", "Changes the name or description of an ACL", update)
        .takes(&[id("id").required(), text("name"), text("description")])
        .serialized()
        .asynchronous()
        .restricts(&[Unsupported(&["customid"]), Fixed(&["fordisplay"], "true")])
        .event("NETWORK.ACL.UPDATE", "NetworkAcl")
        .returns::<responses::Success>(),
    Command::change(
        "deleteNetworkACLList",
        "Deletes an ACL that no tier uses, together with its rules",
        delete,
    )
    .takes(&[id("id").required()])
    .serialized()
    .asynchronous()
    .event("NETWORK.ACL.DELETE", "NetworkAcl")
    .returns::<responses::Success>(),
    Command::change(
        "replaceNetworkACLList",
        "Gives a tier another ACL, and ends the connections that this ACL does not allow",
        replace,
    )
    .takes(&[id("aclid").required(), id("networkid").required()])
    .serialized()
    .asynchronous()
    .restricts(&[Unsupported(&["gatewayid"])])
    .event("NETWORK.ACL.REPLACE", "NetworkAcl")
    .returns::<responses::Success>(),
];

pub(super) const fn acl(action: &RuleAction) -> Option<&Acl> {
    if let RuleAction::Acl(acl) = action { Some(acl) } else { None }
}

/// Looks up an ACL that the caller may change. `name` is the API parameter's name, used in error messages.
pub(super) fn changeable<'a>(
    request: &Request<'a>,
    name: &str,
    id: RuleId,
) -> Result<Found<'a, Acl>, ApiError> {
    if let Some((_, name, _)) = BUILT_IN_ACLS.iter().find(|(known, ..)| *known == id) {
        return Err(ApiError::parameter(format_args!(
            "the built-in ACL {name} cannot be changed or deleted; create an ACL of your own"
        )));
    }
    Found::by_id(request, name, id, acl)
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    if !has_overlay(world) {
        return Ok(Answer::default());
    }
    let (owners, vpc) = (request.owners_by(&["id", "vpcid", "networkid"])?, request.optional_vpc()?);
    let network =
        parameters.id::<NetworkId>("networkid")?.map(|_| request.network("networkid")).transpose()?;
    let stored = Found::all(world, acl).map(|it| {
        (it.id, it.action.name.as_str(), it.action.description.as_str(), Some((it.network, it.rule)))
    });
    let built_in = BUILT_IN_ACLS.map(|(id, name, description)| (id, name, description, None));
    List::owned(request, owners, stored.chain(built_in), |&(.., stored)| {
        stored.map_or(Audience::Everyone, |(_, rule)| rule.account.into())
    })
    .ids(|&(id, ..)| id)
    .filter(vpc, |&(.., stored), vpc| stored.is_none_or(|(home, _)| home.id == vpc.id))
    .filter(network, |&(id, ..), it| it.parent(world).and_then(|vpc| vpc.acl_of(it.id)) == Some(id))
    .name_and_keyword(&["description"])
    .sorted_by(|&(id, .., stored)| (stored.is_none(), stored.map(|(_, rule)| (rule.created_ms, id))))
    .answer("networkacllist", |&(id, name, description, stored)| {
        describe_acl(stored.as_ref().map(|(vpc, _)| vpc), id, name, description)
    })
}

/// Rejects the name of a built-in ACL, because clients look those up by name.
fn check_name(name: &str) -> Result<String, ApiError> {
    if BUILT_IN_ACLS.iter().any(|(_, known, _)| known.eq_ignore_ascii_case(name)) {
        return Err(ApiError::parameter(format_args!(
            "{name} is the name of a built-in ACL; choose another name"
        )));
    }
    Ok(name.into())
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (vpc, parameters) = (request.vpc("vpcid")?, request.parameters);
    let account = vpc.account.unwrap_or(request.caller.account);
    if vpc.rules().filter(|(_, rule)| acl(&rule.action).is_some()).count() >= ACLS_MAX {
        return Err(ApiError::limit(format_args!(
            "a VPC can have at most {ACLS_MAX} ACLs; delete some first"
        )));
    }
    check_rule_count(&vpc, account, 1)?;
    let action = Acl {
        name: check_name(parameters.required("name")?)?,
        description: parameters.long_text("description", DESCRIPTION_MAX)?.unwrap_or_default().into(),
        rules: BTreeMap::new(),
    };
    let (id, rule): (RuleId, _) = (Uuid::new_v4().into(), new_rule(account, RuleAction::Acl(action.clone())));
    let transaction = vpc
        .check_unchanged(Transaction::default())
        .create(NetworkSpec::rule_path(vpc.zone, vpc.id, id), &rule);
    let result =
        Answer::named("networkacllist", &describe_acl(Some(&vpc), id, &action.name, &action.description));
    Ok(operation(id, &rule, &action, "creating").complete(request, transaction, result)?.with_id(id))
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let parameters = request.parameters;
    let found = changeable(request, "id", parameters.required_id("id")?)?;
    let mut action = found.action.clone();
    action.name = parameters.text("name")?.map(check_name).transpose()?.unwrap_or(action.name);
    action.description =
        parameters.long_text("description", DESCRIPTION_MAX)?.map_or(action.description, Into::into);
    let transaction =
        Transaction::default().set(found.path(), found.rule, &found.with_action(RuleAction::Acl(action)));
    operation(found.id, found.rule, found.action, "updating").complete(
        request,
        transaction,
        Answer::success(),
    )
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let found = changeable(request, "id", request.parameters.required_id("id")?)?;
    let (vpc, (tiers, complete)) = (found.network, found.network.stored_tiers(request.world));
    if let Some((_, tier)) = tiers.iter().find(|(tier, _)| vpc.acl_of(*tier) == Some(found.id)) {
        return Err(ApiError::in_use(format_args!(
            "the tier {} uses the ACL {}; give the tier another ACL first",
            tier.name, found.action.name
        )));
    }
    let transaction = found
        .action
        .rules
        .values()
        .fold(vpc.check_unchanged(complete).delete_unchanged(found.path(), found.rule), |all, &rule| {
            all.delete(NetworkSpec::rule_path(vpc.zone, vpc.id, rule))
        });
    operation(found.id, found.rule, found.action, "deleting").complete(
        request,
        transaction,
        Answer::success(),
    )
}

fn replace(request: &Request<'_>) -> Result<Change, ApiError> {
    let ((tier, vpc), id) = (request.tier()?, request.parameters.required_id::<RuleId>("aclid")?);
    let transaction = vpc.set_tier(tier.check_unchanged(Transaction::default()), tier.id, Some(id))?;
    let operation = UserOperation {
        resource: ("Network", tier.id.into()),
        owner: tier.account.unwrap_or(request.caller.account),
        description: format!(
            "giving the tier {} the ACL {}",
            tier.name,
            vpc.acl_name(id).unwrap_or_default()
        ),
    };
    operation.apply(request, vpc.id, transaction, Answer::success())
}

fn operation(id: RuleId, rule: &Rule, acl: &Acl, doing: &str) -> UserOperation {
    let description = format!("{doing} the ACL {}", acl.name);
    UserOperation { resource: ("NetworkAcl", id.into()), owner: rule.account, description }
}

fn describe_acl(vpc: Option<&NetworkView<'_>>, id: RuleId, name: &str, description: &str) -> responses::Acl {
    responses::Acl {
        id: id.to_string(),
        name: name.into(),
        description: description.into(),
        vpcid: vpc.map(|vpc| vpc.id.to_string()),
        vpcname: vpc.map(|vpc| vpc.name.into()),
        fordisplay: true,
    }
}
