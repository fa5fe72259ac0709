//! Domains, which group accounts in a hierarchy.

use corral_model::{Domain, DomainCommand, DomainId, Role, Transaction, Versioned, World, path};
use corral_planner::controller::DeletionScope;
use corral_planner::quota::{Holder, Usage};
use corral_responses as responses;
use uuid::Uuid;

use super::cleanup::{self, CLEANUP};
use crate::change::Change;
use crate::command::{Command, PAGE, Unsupported, flag, id, number, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::{Audience, List};
use crate::output::answer::Answer;
use crate::output::fields::{domain_name, domain_path};
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listDomains", "Lists domains", list)
        .takes(&[id("id"), text("name"), number("level"), flag("listall")])
        .shares(&[PAGE])
        .returns::<responses::Domain>(),
    Command::change("createDomain", "Creates a domain", create)
        .takes(&[
            text("name").required(),
            id("parentdomainid").narrows().about("The ID of the parent domain (see listDomains)"),
        ])
        .only_for(Role::DomainAdmin)
        .restricts(&[Unsupported(&["domainid", "networkdomain"])])
        .event("DOMAIN.CREATE", "Domain")
        .returns::<responses::Domain>(),
    Command::change("updateDomain", "Renames a domain", update)
        .takes(&[id("id").required(), text("name")])
        .only_for(Role::DomainAdmin)
        .restricts(&[Unsupported(&["networkdomain"])])
        .event("DOMAIN.UPDATE", "Domain")
        .returns::<responses::Domain>(),
    Command::change(
        "deleteDomain",
        "Deletes a domain; with cleanup=true, also deletes all that it contains",
        delete,
    )
    .takes(&[id("id").required(), CLEANUP])
    .only_for(Role::DomainAdmin)
    .asynchronous()
    .event("DOMAIN.DELETE", "Domain")
    .returns::<responses::Success>(),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, caller) = (request.world, request.caller);
    let shows_all = request.parameters.flag("listall", false) || request.parameters.has("id");
    let usage = Usage::new(world, now_ms());
    List::accessible(request, world.domains.specs(), |&(id, _)| Audience::Domain(id))
        .ids(|&(id, _)| id)
        .only(|&(id, _)| shows_all || caller.role == Role::Admin || id == caller.domain)
        .fields(&["level"])
        .name_and_keyword(&[])
        .sorted_by(|&(id, domain)| (domain.created_ms, id))
        .answer("domain", |&(id, domain)| {
            let mut row = describe_domain(world, &usage, id, domain);
            // A domain's usage includes that of other accounts.
            row.quotas.take_if(|_| caller.role == Role::User);
            row
        })
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let name = request.parameters.required("name")?;
    let parent = request.parameters.id("parentdomainid")?.unwrap_or(request.caller.domain);
    managed_domain(request, "parentdomainid", parent)?;
    check_name(name)?;
    let domain = Domain { name: name.into(), parent: Some(parent), created_ms: now_ms() };
    let id: DomainId = Uuid::new_v4().into();
    let transaction =
        Transaction::default().create(unique_name_path(parent, name), &id).create(path::domain(id), &domain);
    let answer = describe_domain(request.world, &Usage::default(), id, &domain);
    Ok(Change { transaction, answer: Answer::named("domain", &answer) })
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let id: DomainId = request.parameters.required_id("id")?;
    let known = managed_domain(request, "id", id)?;
    let (name, parent) = (request.parameters.text("name")?.unwrap_or(&known.name), parent_of(known)?);
    let domain = Domain { name: name.into(), ..known.record.clone() };
    let mut transaction = Transaction::default().set(path::domain(id), known, &domain);
    if name != known.name {
        check_name(name)?;
        transaction = transaction
            .create(unique_name_path(parent, name), &id)
            .delete(unique_name_path(parent, &known.name));
    }
    let answer = describe_domain(request.world, &Usage::new(request.world, now_ms()), id, &domain);
    Ok(Change { transaction, answer: Answer::named("domain", &answer) })
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let id: DomainId = request.parameters.required_id("id")?;
    let (world, known) = (request.world, managed_domain(request, "id", id)?);
    let parent = parent_of(known)?;
    let is_used = world.accounts.values().any(|account| account.domain == id)
        || world.domains.values().any(|domain| domain.parent == Some(id));
    if is_used && cleanup::is_requested(request) {
        let scope = DeletionScope::of_domain(world, id);
        return cleanup::begin(request, &scope, ("Domain", &known.name), id, &DomainCommand::Delete);
    }
    if is_used {
        return Err(ApiError::in_use(format_args!(
            "the domain {} still has accounts, projects or subdomains; remove them first, or delete them too",
            known.name
        ))
        .with_hint("cleanup=true"));
    }
    let transaction = Transaction::default()
        .check(path::domain(id), known)
        .delete(path::domain(id))
        .delete(unique_name_path(parent, &known.name));
    Change::with_receipt(request, transaction, Answer::success())
}

/// Looks up a domain and checks that the caller may manage it.
pub(super) fn managed_domain<'a>(
    request: &Request<'a>,
    name: &str,
    id: DomainId,
) -> Result<&'a Versioned<Domain>, ApiError> {
    let domain = request.world.domains.get(&id).ok_or_else(|| ApiError::no_such(name, id))?;
    if request.caller.may_manage(request.world, id) {
        Ok(domain)
    } else {
        Err(ApiError::denied("the domain is not your own domain or one of its subdomains"))
    }
}

/// Returns the parent of a domain. Fails for the root domain.
fn parent_of(domain: &Domain) -> Result<DomainId, ApiError> {
    domain.parent.ok_or_else(|| ApiError::parameter("the root domain cannot be changed or deleted"))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if name.contains('/') {
        return Err(ApiError::parameter(
            "a domain name must not contain a slash, because slashes separate the parts of a domain path",
        ));
    }
    Ok(())
}

fn unique_name_path(parent: DomainId, name: &str) -> String {
    path::catalog_name("domains", parent, name)
}

/// Builds the API response for a domain. The domain may not be in the cached cluster state `world` yet,
/// so its path is derived from its parent's path.
fn describe_domain(world: &World, usage: &Usage, id: DomainId, domain: &Domain) -> responses::Domain {
    let path = match domain.parent.filter(|parent| world.domains.contains_key(parent)) {
        Some(parent) => format!("{}/{}", domain_path(world, parent), domain.name),
        None => domain.name.clone(),
    };
    responses::Domain {
        id: id.to_string(),
        name: domain.name.clone(),
        level: path.matches('/').count(),
        path,
        state: "Active".into(),
        parentdomainid: domain.parent.map(|id| id.to_string()),
        parentdomainname: domain.parent.and_then(|parent| domain_name(world, parent)),
        haschild: world.domains.values().any(|other| other.parent == Some(id)),
        created: time(domain.created_ms),
        quotas: Some(describe::quotas(world, usage, Holder::Domain(id), |counted| counted)),
    }
}
