//! Projects, which own resources that several accounts share.

use corral_model::settings::ALLOW_USER_CREATE_PROJECTS;
use corral_model::{
    AccessState, Account, AccountCommand, AccountId, DomainId, Notes, Project, ProjectMember, ProjectRole,
    Role, Scope, Transaction, UserId, World, path,
};
use corral_planner::controller::DeletionScope;
use corral_planner::quota::{self, Holder, Usage};
use corral_responses as responses;
use uuid::Uuid;

use super::account::{check_owns_nothing, count_vms, stop_vms, with_account};
use super::cleanup::{self, CLEANUP};
use super::project_member::{ROLE_TYPE, user_named, with_changed_roles};
use crate::auth::caller::{Caller, is_within};
use crate::change::Change;
use crate::command::{Command, PAGE, flag, id, map, text};
use crate::context::projects::{ProjectView, markers};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::output::fields::domain_name;
use crate::time::{now_ms, time};

/// The maximum number of VMs that the suspension of a project stops. All their jobs are in one transaction.
const STOPS_MAX: usize = 1000;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listProjects", "Lists projects; by default those of which the caller is a member", list)
        .takes(&[
            id("id"),
            text("name"),
            text("displaytext"),
            text("state"),
            map("tags"),
            text("account").about("The name of a member account (see listAccounts)"),
            text("username").about("The name of a user who is a member (see listUsers)"),
            id("domainid"),
            flag("isrecursive"),
            flag("listall"),
        ])
        .shares(&[PAGE])
        .returns::<responses::Project>(),
    Command::change("createProject", "Creates a project, with the caller's account as its administrator", create)
        .takes(&[
            text("name").required(),
            text("displaytext"),
            text("account").narrows().about("The account that administers the project; needs domainid (see listAccounts)"),
            id("domainid").narrows(),
            id("accountid").narrows().about("The ID of the account that administers the project (see listAccounts)"),
            id("userid")
                .about("The ID of the user who administers the project, instead of a whole account (see listUsers)")
                .narrows(),
        ])
        .asynchronous()
        .event("PROJECT.CREATE", "Project")
        .returns::<responses::Project>(),
    Command::change("updateProject", "Changes the name of a project, or the role of a member", update)
        .takes(&[
            id("id").required(),
            text("name"),
            text("displaytext"),
            text("account")
                .empty_is_omitted("Terraform sends unset attributes")
                .about("The name of a member account (see listProjectAccounts)"),
            id("userid")
                .empty_is_omitted("Terraform sends unset attributes")
                .about("The ID of a user who is a member (see listProjectAccounts)"),
            ROLE_TYPE.narrows(),
            flag("swapowner")
                .protects()
                .about("Whether the member replaces the first administrator; the default is true without roletype")
                .narrows(),
        ])
        .serialized()
        .asynchronous()
        .event("PROJECT.UPDATE", "Project")
        .returns::<responses::Project>(),
    Command::change("suspendProject", "Stops a project's VMs, and refuses starts and new resources", suspend)
        .takes(&[id("id").required()])
        .asynchronous()
        .event("PROJECT.SUSPEND", "Project")
        .returns::<responses::Project>(),
    Command::change("activateProject", "Activates a suspended project; its VMs stay stopped", activate)
        .takes(&[id("id").required()])
        .asynchronous()
        .event("PROJECT.ACTIVATE", "Project")
        .returns::<responses::Project>(),
    Command::change("deleteProject", "Deletes a project; with cleanup=true, also deletes its resources", delete)
        .takes(&[id("id").required(), CLEANUP])
        .asynchronous()
        .event("PROJECT.DELETE", "Project")
        .returns::<responses::Success>(),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, caller, parameters) = (request.world, request.caller, request.parameters);
    let domain: Option<DomainId> = parameters.id("domainid")?;
    if let Some(unknown) = domain.filter(|id| !world.domains.contains_key(id)) {
        return Err(ApiError::no_such("domainid", unknown));
    }
    let home = domain.unwrap_or(caller.domain);
    let account = parameters.text("account")?.map(|name| request.account(name, home)).transpose()?;
    // The error must not reveal whether another account has a user of this name.
    let user = parameters.text("username")?.map(|name| {
        let found = user_named(world, name, home).ok().filter(|(account, _)| caller.may_use(world, *account));
        found.ok_or_else(|| invalid!("username" = name, "names no user that you may see"))
    });
    let user = user.transpose()?;
    let is_wide = parameters.flag("listall", false)
        || ["id", "domainid", "account", "username"].iter().any(|name| parameters.is_set(name));
    let is_member = |view: &ProjectView<'_>| view.project.role_of(caller.account, caller.user).is_some();
    let usage = Usage::new(world, now_ms());
    // Members see a project that is being deleted, although they cannot use it.
    List::accessible(
        request,
        ProjectView::all(world),
        |view| if is_member(view) { caller.account } else { view.id },
    )
    .ids(|view| view.id)
    .only(|view| is_wide || is_member(view))
    .filter(domain, |view, &domain| {
        view.account.domain == domain
            || parameters.flag("isrecursive", false) && is_within(world, view.account.domain, domain)
    })
    .filter(account, |view, &account| view.project.members.iter().any(|member| member.account == account))
    .filter(user, |view, &(account, user)| view.project.role_of(account, user).is_some())
    .tags(|view| Some(&view.project.notes))
    .fields(&["state", "displaytext"])
    .name_and_keyword(&[])
    .sorted_by(|view| (view.account.created_ms, view.id))
    .answer("project", |view| describe_project(world, &usage, view.id, view.account))
}

/// Returns whether the caller may create projects.
pub(super) fn may_create(world: &World, caller: Caller) -> bool {
    caller.role > Role::User || world.setting(&ALLOW_USER_CREATE_PROJECTS, Scope::Account(caller.account))
}

/// Returns the first administrator of a new project, and the domain of that administrator.
fn first_admin(request: &Request<'_>) -> Result<(ProjectMember, DomainId), ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let (domain, user) = (parameters.id::<DomainId>("domainid")?, parameters.id::<UserId>("userid")?);
    let of_user = user
        .map(|id| world.users.get(&id).map(|it| it.account).ok_or_else(|| ApiError::no_such("userid", id)));
    let by_name = parameters.is_set("account").then(|| request.owner());
    let named = [by_name.transpose()?, parameters.id("accountid")?, of_user.transpose()?];
    let account = named.into_iter().flatten().next().unwrap_or(request.caller.account);
    let record = world.accounts.get(&account).filter(|it| it.project.is_none());
    let record = record.ok_or_else(|| ApiError::no_such("accountid", account))?;
    request.check_access(account)?;
    if named.into_iter().flatten().any(|other| other != account) {
        return Err(ApiError::parameter("account, accountid and userid must all refer to the same account"));
    }
    if domain.is_some_and(|domain| domain != record.domain) {
        return Err(ApiError::parameter(
            "a project is in the domain of its administrator; pass an account of the chosen domain",
        ));
    }
    Ok((ProjectMember { account, user, role: ProjectRole::Admin }, record.domain))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters, (zone, _)) = (request.world, request.parameters, request.zone()?);
    if !may_create(world, request.caller) {
        return Err(ApiError::denied(
            "only administrators can create projects; ask one to create the project, or to allow it",
        )
        .with_hint("allow.user.create.projects=true"));
    }
    let (name, (admin, domain)) = (parameters.required("name")?, first_admin(request)?);
    let id: AccountId = Uuid::new_v4().into();
    let display_text = parameters.text("displaytext")?.unwrap_or(name).into();
    let project = Project {
        display_text,
        members: vec![admin],
        suspended: None,
        charged: None,
        notes: Notes::default(),
    };
    let account = Account {
        name: name.into(),
        domain,
        role: Role::User,
        is_read_only: false,
        standing: AccessState::Enabled,
        is_deleting: false,
        project: Some(project.clone().into()),
        created_ms: now_ms(),
    };
    let created =
        Transaction::default().create(path::account(id), &account).create(path::names(zone, id), &());
    let transaction =
        markers(id, &account, &project).into_iter().fold(created, |all, path| all.create(path, &id));
    // The cache lacks the project, and would therefore give it the default quotas of an account.
    let usage = &Usage::default();
    let quotas = describe::quotas(&with_account(world, id, &account), usage, Holder::Account(id), |vms| vms);
    let result = responses::Project { quotas, ..describe_project(world, usage, id, &account) };
    Ok(Change::with_receipt(request, transaction, Answer::named("project", &result))?.with_id(id))
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let (view, parameters) = (request.administered_project("id")?, request.parameters);
    let display_text = parameters.text("displaytext")?.unwrap_or(&view.project.display_text).into();
    let mut account = view.with_project(Project { display_text, ..with_changed_roles(request, &view)? });
    if let Some(name) = parameters.text("name")? {
        account.name = name.into();
    }
    respond(request, view.id, &account, view.replace(request, &account)?)
}

fn suspend(request: &Request<'_>) -> Result<Change, ApiError> {
    let (view, (zone, _)) = (request.administered_project("id")?, request.zone()?);
    let stops = stop_vms(request, view.id)?.writes;
    if stops.len() > STOPS_MAX {
        return Err(ApiError::limit(format_args!(
            "the project {} has more than {STOPS_MAX} running VMs; stop some of them first",
            view.account.name
        )));
    }
    let account = Account { standing: AccessState::Disabled, ..view.account.record.clone() };
    let mut transaction = view.replace(request, &account)?;
    transaction
        .writes
        .extend(quota::check_unclaimed(request.world, zone, Holder::Account(view.id).id()).writes);
    transaction.writes.extend(stops);
    respond(request, view.id, &account, transaction)
}

fn activate(request: &Request<'_>) -> Result<Change, ApiError> {
    let view = request.administered_project("id")?;
    let account =
        Account { standing: AccessState::Enabled, is_deleting: false, ..view.account.record.clone() };
    respond(request, view.id, &account, view.replace(request, &account)?)
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (ProjectView { id, account, project }, (zone, _)) =
        (request.administered_project("id")?, request.zone()?);
    let is_empty = check_owns_nothing(request.world, id, &format!("the project {}", account.name));
    if cleanup::is_requested(request) && (is_empty.is_err() || account.is_being_deleted()) {
        let scope = DeletionScope::of_account(request.world, id);
        return cleanup::begin(request, &scope, ("Project", &account.name), id, &AccountCommand::Delete);
    }
    is_empty?;
    let removal = quota::check_unclaimed(request.world, zone, Holder::Account(id).id())
        .delete_unchanged(path::account(id), account)
        .delete(path::names(zone, id));
    let transaction = markers(id, account, project).into_iter().fold(removal, Transaction::delete);
    Change::with_receipt(request, transaction, Answer::success())
}

fn respond(
    request: &Request<'_>,
    id: AccountId,
    account: &Account,
    transaction: Transaction,
) -> Result<Change, ApiError> {
    let result = describe_project(request.world, &Usage::new(request.world, now_ms()), id, account);
    Change::with_receipt_about(request, id, transaction, Answer::named("project", &result))
}

fn describe_project(world: &World, usage: &Usage, id: AccountId, account: &Account) -> responses::Project {
    let (project, (total, running)) = (account.project.as_deref(), count_vms(world, id));
    let owner = |admin: &ProjectMember| responses::ProjectOwner {
        account: world.accounts.get(&admin.account).map_or_default(|it| it.name.clone()),
        accountid: admin.account.to_string(),
        user: admin.user.and_then(|id| Some(world.users.get(&id)?.name.clone())),
        userid: admin.user.map(|id| id.to_string()),
    };
    let tags = project.map(|it| describe::tags(world, id, "Project", &id.to_string(), &it.notes));
    responses::Project {
        id: id.to_string(),
        name: account.name.clone(),
        displaytext: project.map_or_default(|it| it.display_text.clone()),
        domainid: account.domain.to_string(),
        domain: domain_name(world, account.domain),
        owner: project.into_iter().flat_map(Project::admins).map(owner).collect(),
        projectaccountname: account.account_name().into_owned(),
        state: if account.standing == AccessState::Enabled { "Active" } else { "Suspended" }.into(),
        created: time(account.created_ms),
        tags: tags.unwrap_or_default(),
        quotas: describe::quotas(world, usage, Holder::Account(id), |_| total as u64),
        vmrunning: running,
        vmstopped: total - running,
    }
}
