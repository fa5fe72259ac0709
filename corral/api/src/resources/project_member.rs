//! The members of projects. Corral sends no invitations, and has only CloudStack's two built-in project roles.

use corral_model::{Account, AccountId, DomainId, Project, ProjectMember, ProjectRole, UserId, World};
use corral_responses as responses;

use super::role::role_number;
use crate::change::Change;
use crate::command::{Command, PAGE, Parameter, Unsupported, id, text};
use crate::context::projects::ProjectView;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::output::fields::{domain_name, domain_path};

/// The maximum number of members of a project. The limit exists because they are all stored in one znode.
const MEMBERS_MAX: usize = 500;

const PROJECT: Parameter = id("projectid").about("The ID of the project (see listProjects)").required();
const MEMBER_ACCOUNT: Parameter =
    text("account").about("The name of a member account (see listProjectAccounts)");
const MEMBER_USER: Parameter =
    id("userid").about("The ID of a user who is a member (see listProjectAccounts)");
pub(super) const ROLE_TYPE: Parameter = text("roletype").about("The member's role: Admin or Regular");

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listProjectAccounts", "Lists the members of a project", list)
        .takes(&[
            PROJECT,
            MEMBER_ACCOUNT,
            MEMBER_USER,
            text("role").about("Admin or Regular"),
            id("projectroleid").never(),
        ])
        .shares(&[PAGE])
        .returns::<responses::ProjectAccount>(),
    Command::change("addAccountToProject", "Makes all users of an account members of a project", add_account)
        .takes(&[
            PROJECT,
            text("account")
                .about("The name of an account in the project's domain (see listAccounts)")
                .required(),
            ROLE_TYPE,
        ])
        .serialized()
        .asynchronous()
        .restricts(&[Unsupported(&["email", "projectroleid"])])
        .event("PROJECT.ACCOUNT.ADD", "Project")
        .returns::<responses::Success>(),
    Command::change("addUserToProject", "Makes one user a member of a project", add_user)
        .takes(&[
            PROJECT,
            text("username")
                .names_existing()
                .about("The name of a user in the project's domain (see listUsers)")
                .required(),
            ROLE_TYPE,
        ])
        .serialized()
        .asynchronous()
        .restricts(&[Unsupported(&["email", "projectroleid"])])
        .event("PROJECT.USER.ADD", "Project")
        .returns::<responses::Success>(),
    Command::change("deleteAccountFromProject", "Removes an account from a project", |request| {
        remove(request, "account")
    })
    .takes(&[PROJECT, MEMBER_ACCOUNT.required()])
    .serialized()
    .asynchronous()
    .event("PROJECT.ACCOUNT.REMOVE", "Project")
    .returns::<responses::Success>(),
    Command::change("deleteUserFromProject", "Removes a user from a project", |request| {
        remove(request, "userid")
    })
    .takes(&[PROJECT, MEMBER_USER.required()])
    .serialized()
    .asynchronous()
    .event("PROJECT.USER.REMOVE", "Project")
    .returns::<responses::Success>(),
    Command::empty_list("listProjectInvitations"),
    Command::empty_list("listProjectRoles"),
];

const fn role_name(role: ProjectRole) -> &'static str {
    match role {
        ProjectRole::Regular => "Regular",
        ProjectRole::Admin => "Admin",
    }
}

fn requested_role(request: &Request<'_>) -> Result<Option<ProjectRole>, ApiError> {
    let Some(name) = request.parameters.text("roletype")? else { return Ok(None) };
    let found = [ProjectRole::Regular, ProjectRole::Admin]
        .into_iter()
        .find(|&it| role_name(it).eq_ignore_ascii_case(name));
    found.map(Some).ok_or_else(|| invalid!("roletype" = name, "must be Admin or Regular"))
}

/// Looks up a user by name, and returns the IDs of the user's account and of the user.
pub(super) fn user_named(
    world: &World,
    name: &str,
    domain: DomainId,
) -> Result<(AccountId, UserId), ApiError> {
    let is_there = |account| world.accounts.get(&account).is_some_and(|it| it.domain == domain);
    let found = world.users.specs().find(|(_, user)| user.name == name && is_there(user.account));
    let no_such = || ApiError::parameter(format_args!("there is no user {name} in domain {domain}"));
    found.map(|(id, user)| (user.account, id)).ok_or_else(no_such)
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let view = request.project("projectid")?;
    let members =
        view.project.members.iter().filter_map(|it| Some((it, request.world.accounts.get(&it.account)?)));
    List::accessible(request, members, |_| view.id)
        .fields(&["account", "userid", "role"])
        .keyword_in(&["account", "username"])
        .answer("projectaccount", |&(member, account)| describe_member(request.world, &view, member, account))
}

fn add_account(request: &Request<'_>) -> Result<Change, ApiError> {
    let view = request.administered_project("projectid")?;
    let account = request.find_account(request.parameters.required("account")?, view.account.domain)?;
    add(request, &view, account, None)
}

fn add_user(request: &Request<'_>) -> Result<Change, ApiError> {
    let view = request.administered_project("projectid")?;
    let (account, user) =
        user_named(request.world, request.parameters.required("username")?, view.account.domain)?;
    add(request, &view, account, Some(user))
}

fn add(
    request: &Request<'_>,
    view: &ProjectView<'_>,
    account: AccountId,
    user: Option<UserId>,
) -> Result<Change, ApiError> {
    let (name, role, mut members) =
        (&view.account.name, requested_role(request)?, view.project.members.clone());
    if request.world.is_suspended(view.id) {
        return Err(ApiError::parameter(format_args!("the project {name} is suspended; activate it first")));
    }
    let new = ProjectMember { account, user, role: role.unwrap_or(ProjectRole::Regular) };
    match view.project.members.iter().find(|it| it.overlaps(&new)) {
        // Otherwise, removing one of the two members would leave the user with access.
        Some(known) if known.user != user => {
            return Err(ApiError::parameter(format_args!(
                "an account and one of its users cannot both be members of the project {name}; remove the other one first"
            )));
        }
        Some(known) if role.is_some_and(|role| role != known.role) => {
            return Err(ApiError::parameter(format_args!(
                "the member already has the role {} in the project {name}; change it",
                role_name(known.role)
            ))
            .with_hint("updateProject"));
        }
        // As in CloudStack, adding a member again succeeds.
        Some(_) => {}
        None if members.len() >= MEMBERS_MAX => {
            return Err(ApiError::limit(format_args!("a project can have at most {MEMBERS_MAX} members")));
        }
        None => members.push(new),
    }
    Change::with_receipt(request, view.replace_members(request, members)?, Answer::success())
}

/// Returns the position of the member that the parameter `name` selects, which is `account` or `userid`.
fn position(request: &Request<'_>, view: &ProjectView<'_>, name: &str) -> Result<usize, ApiError> {
    let (value, mut members) = (request.parameters.required(name)?, view.project.members.iter());
    let found = if name == "account" {
        let account = request.find_account(value, view.account.domain)?;
        members.position(|member| member.account == account && member.user.is_none())
    } else {
        let user: UserId = request.parameters.required_id(name)?;
        members.position(|member| member.user == Some(user))
    };
    found.ok_or_else(|| {
        invalid!(name = value, "is not a member of the project {}; list the members", view.account.name)
            .with_hint("listProjectAccounts")
    })
}

fn remove(request: &Request<'_>, name: &str) -> Result<Change, ApiError> {
    let view = request.administered_project("projectid")?;
    let mut members = view.project.members.clone();
    members.remove(position(request, &view, name)?);
    Change::with_receipt(request, view.replace_members(request, members)?, Answer::success())
}

/// Returns the project with the roles that the parameters of `updateProject` ask for.
pub(super) fn with_changed_roles(request: &Request<'_>, view: &ProjectView<'_>) -> Result<Project, ApiError> {
    let (parameters, role, mut members) =
        (request.parameters, requested_role(request)?, view.project.members.clone());
    let chosen = match (parameters.is_set("account"), parameters.is_set("userid")) {
        (true, false) => position(request, view, "account")?,
        (false, true) => position(request, view, "userid")?,
        (false, false) if role.is_none() => return Ok(view.project.clone()),
        _ => return Err(ApiError::parameter("to change a member's role, pass either account or userid")),
    };
    // CloudStack swaps by default even with `roletype=Regular`, which promotes the member that was to be demoted.
    members[chosen].role = match (parameters.flag("swapowner", role.is_none()), role) {
        (false, role) => role.unwrap_or(ProjectRole::Regular),
        (true, Some(ProjectRole::Regular)) => {
            return Err(ApiError::parameter(
                "swapowner=true makes the member an administrator; omit it or roletype",
            ));
        }
        (true, _) => {
            if let Some(first) = members.iter_mut().find(|member| member.role == ProjectRole::Admin) {
                first.role = ProjectRole::Regular;
            }
            ProjectRole::Admin
        }
    };
    let named = members[chosen].account;
    Ok(view.with_members(request, members, Some(named)))
}

fn describe_member(
    world: &World,
    view: &ProjectView<'_>,
    member: &ProjectMember,
    account: &Account,
) -> responses::ProjectAccount {
    responses::ProjectAccount {
        projectid: view.id.to_string(),
        project: view.account.name.clone(),
        accountid: member.account.to_string(),
        account: account.name.clone(),
        username: member.user.and_then(|id| Some(world.users.get(&id)?.name.clone())),
        accounttype: role_number(account.role),
        userid: member.user.map(|id| id.to_string()),
        role: role_name(member.role).into(),
        domainid: account.domain.to_string(),
        domain: domain_name(world, account.domain),
        domainpath: domain_path(world, account.domain),
    }
}
