//! Users and their API keys.

use std::time::Instant;

use corral_model::{
    AccessState, AccountId, ApiKeys, PasswordHash, Purpose, Role, Secret, Transaction, User, UserId,
    Versioned, World, path,
};
use corral_responses as responses;
use uuid::Uuid;

use super::role::{role_id, role_name, role_number};
use crate::auth::caller::Caller;
use crate::auth::password;
use crate::auth::throttle::Limits;
use crate::change::Change;
use crate::command::{Command, Fixed, HandlerFuture, PAGE, Unsupported, flag, id, number, text};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::output::fields::domain_name;
use crate::parameters::Parameters;
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listUsers", "Lists users", list)
        .takes(&[
            id("id"),
            text("username"),
            text("state"),
            number("accounttype"),
            text("apikeyaccess").always("Inherit"),
            text("usersource").about("native").always("native"),
            text("account"),
            id("domainid"),
            flag("isrecursive"),
            flag("listall"),
        ])
        .shares(&[PAGE])
        .returns::<responses::User>(),
    Command::wait("createUser", "Creates a user in an account", create)
        .hashes_password()
        .takes(&[
            text("account").required(),
            text("username").required(),
            text("password").required(),
            text("firstname").required(),
            text("lastname").required(),
            text("email").required(),
            text("timezone"),
            id("domainid").narrows(),
        ])
        .only_for(Role::DomainAdmin)
        .restricts(&[Unsupported(&["userid"])])
        .event("USER.CREATE", "User")
        .returns::<responses::User>(),
    Command::wait("updateUser", "Changes a user's name, email address or password", update)
        .hashes_password()
        .takes(&[
            id("id").required(),
            text("username"),
            text("firstname"),
            text("lastname"),
            text("email"),
            text("timezone"),
            text("password"),
            text("currentpassword").about("The user's current password"),
        ])
        .restricts(&[
            Unsupported(&["userapikey", "usersecretkey"]),
            Fixed(&["apikeyaccess"], "Inherit"),
            Fixed(&["mandate2fa"], "false"),
        ])
        .event("USER.UPDATE", "User")
        .returns::<responses::User>(),
    Command::change("enableUser", "Enables a user", enable)
        .takes(&[id("id").required()])
        .only_for(Role::DomainAdmin)
        .event("USER.ENABLE", "User")
        .returns::<responses::User>(),
    Command::change("lockUser", "Locks a user out", lock)
        .takes(&[id("id").required()])
        .only_for(Role::DomainAdmin)
        .event("USER.LOCK", "User")
        .returns::<responses::User>(),
    Command::change("disableUser", "Disables a user", disable)
        .takes(&[id("id").required()])
        .only_for(Role::DomainAdmin)
        .asynchronous()
        .event("USER.DISABLE", "User")
        .returns::<responses::User>(),
    Command::change("deleteUser", "Deletes a user", delete)
        .takes(&[id("id").required()])
        .only_for(Role::DomainAdmin)
        .event("USER.DELETE", "User")
        .returns::<responses::Success>(),
    Command::change(
        "registerUserKeys",
        "Generates new API keys for a user; the old keys stop working, and the user's other sessions end",
        register_keys,
    )
    .grants_access()
    .takes(&[id("id").required()])
    .event("REGISTER.USER.KEY", "User")
    .returns::<responses::UserKeys>(),
    Command::read("getUserKeys", "Returns the API keys of a user", keys)
        .grants_access()
        .takes(&[id("id").required()])
        .returns::<responses::UserKeys>(),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, caller, owners) = (request.world, request.caller, request.owners()?);
    let asks_for_owners =
        ["id", "account", "domainid", "listall"].iter().any(|name| request.parameters.has(name));
    let owners = if asks_for_owners { owners } else { request.accessible_owners() };
    let account = |user: &User| world.accounts.get(&user.account);
    List::owned(request, owners, world.users.specs(), |(_, user)| user.account)
        .ids(|&(id, _)| id)
        // Without an owner filter, an administrator sees the users that they may manage in their own domain.
        .only(|(_, user)| asks_for_owners || account(user).is_some_and(|it| it.domain == caller.domain))
        .name("username", |(_, user)| user.name.as_str().into())
        .fields(&["state", "accounttype"])
        .keyword_in_or(
            &["username", "firstname", "lastname", "email", "account", "state"],
            |(_, user), keyword| {
                account(user).is_some_and(|account| {
                    keyword.is(match account.role {
                        Role::User => "NORMAL",
                        Role::DomainAdmin => "DOMAIN_ADMIN",
                        Role::Admin => "ADMIN",
                    })
                })
            },
        )
        .sorted_by(|&(id, user)| (user.created_ms, id))
        .answer("user", |&(id, user)| describe_user(world, id, user))
}

/// Builds a new user from the request's parameters.
pub(super) fn new(
    request: &Request<'_>,
    account: AccountId,
    password: &PasswordHash,
) -> Result<(UserId, User), ApiError> {
    let text = |name: &str| request.parameters.required(name).map(str::to_owned);
    let user = User {
        account,
        name: text("username")?,
        first_name: text("firstname")?,
        last_name: text("lastname")?,
        email: text("email")?,
        time_zone: request.parameters.text("timezone")?.map(Into::into),
        password: Some(password.clone()),
        keys: None,
        standing: AccessState::Enabled,
        sessions: Vec::new(),
        revoked_ms: 0,
        suspended: None,
        created_ms: now_ms(),
    };
    Ok((Uuid::new_v4().into(), user))
}

fn create<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let password = password::hash(parameters.required("password")?).await;
        api.change(|world| plan_create(&Request::new(api, world, caller, parameters), &password)).await
    })
}

fn plan_create(request: &Request<'_>, password: &PasswordHash) -> Result<Change, ApiError> {
    let domain = request.parameters.id("domainid")?.unwrap_or(request.caller.domain);
    let account = request.account(request.parameters.required("account")?, domain)?;
    let known = request.world.accounts.get(&account).ok_or_else(|| ApiError::no_such("account", account))?;
    if known.role > request.caller.role {
        return Err(ApiError::denied(
            "you cannot create a user in an account that has a higher role than yours",
        ));
    }
    let (id, user) = new(request, account, password)?;
    let transaction = Transaction::default()
        .check(path::account(account), known)
        .create(path::catalog_name("users", domain, &user.name), &id)
        .create(path::user(id), &user);
    Ok(Change { transaction, answer: Answer::named("user", &describe_user(request.world, id, &user)) })
}

/// Looks up the user given by the `id` parameter, who must be the caller or a user the caller manages.
fn target_user<'a>(request: &Request<'a>) -> Result<(UserId, &'a Versioned<User>), ApiError> {
    let id: UserId = request.parameters.required_id("id")?;
    let user = request.world.users.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    request.check_access(user.account)?;
    let (caller, account) = (request.caller, request.world.accounts.get(&user.account));
    let is_managed = caller.role > Role::User && account.is_none_or(|account| account.role <= caller.role);
    if id != caller.user && !is_managed {
        return Err(ApiError::denied("you may not manage this user"));
    }
    Ok((id, user))
}

/// Looks up the user given by the `id` parameter, who must be managed by the caller. Fails if it is the
/// caller's own user.
fn other_user<'a>(request: &Request<'a>) -> Result<(UserId, &'a Versioned<User>), ApiError> {
    match target_user(request)? {
        (id, _) if id == request.caller.user => {
            Err(ApiError::parameter("you cannot enable, lock, disable or delete your own user"))
        }
        other => Ok(other),
    }
}

fn replace(request: &Request<'_>, id: UserId, known: &Versioned<User>, user: &User) -> Change {
    let transaction = Transaction::default().set(path::user(id), known, user);
    Change { transaction, answer: Answer::named("user", &describe_user(request.world, id, user)) }
}

fn update<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let known = {
            let world = api.cache.world();
            let (id, user) = target_user(&Request::new(api, &world, caller, parameters))?;
            (id, user.password.clone())
        };
        let password = match parameters.text("password")? {
            Some(new) => {
                // Require the current password, so that an unattended browser session is not enough to take
                // over the user.
                let current = parameters.text("currentpassword")?.unwrap_or_default();
                if let (true, Some(hash)) = (known.0 == caller.user && caller.role == Role::User, &known.1) {
                    let attempt = api.throttle.password_change(caller.user, Limits::of(&api.cache.world()));
                    attempt.begin(Instant::now())?;
                    if !password::verify(current, hash).await {
                        return Err(ApiError::parameter("the current password is incorrect"));
                    }
                    attempt.succeed(Instant::now());
                }
                Some(password::hash(new).await)
            }
            None => None,
        };
        api.change(|world| plan_update(&Request::new(api, world, caller, parameters), password.as_ref()))
            .await
    })
}

fn plan_update(request: &Request<'_>, password: Option<&PasswordHash>) -> Result<Change, ApiError> {
    let ((id, known), parameters) = (target_user(request)?, request.parameters);
    let mut user = known.record.clone();
    for (name, field) in
        [("firstname", &mut user.first_name), ("lastname", &mut user.last_name), ("email", &mut user.email)]
    {
        if let Some(text) = parameters.text(name)? {
            *field = text.into();
        }
    }
    if let Some(zone) = parameters.text("timezone")? {
        user.time_zone = Some(zone.into());
    }
    if let Some(password) = password {
        user.password = Some(password.clone());
    }
    let Some(name) = parameters.text("username")?.filter(|name| *name != known.name) else {
        return Ok(replace(request, id, known, &user));
    };
    let account = request.world.accounts.get(&known.account).ok_or_else(|| ApiError::no_such("id", id))?;
    user.name = name.into();
    let Change { transaction, answer } = replace(request, id, known, &user);
    let transaction = transaction
        .create(path::catalog_name("users", account.domain, name), &id)
        .delete(path::catalog_name("users", account.domain, &known.name));
    Ok(Change { transaction, answer })
}

fn set_standing(request: &Request<'_>, standing: AccessState) -> Result<Change, ApiError> {
    let (id, known) = other_user(request)?;
    Ok(replace(request, id, known, &User { standing, ..known.record.clone() }))
}

fn enable(request: &Request<'_>) -> Result<Change, ApiError> {
    set_standing(request, AccessState::Enabled)
}

fn lock(request: &Request<'_>) -> Result<Change, ApiError> {
    set_standing(request, AccessState::Locked)
}

fn disable(request: &Request<'_>) -> Result<Change, ApiError> {
    let Change { transaction, answer } = set_standing(request, AccessState::Disabled)?;
    Change::with_receipt(request, transaction, answer)
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, known) = other_user(request)?;
    let account = request.world.accounts.get(&known.account).ok_or_else(|| ApiError::no_such("id", id))?;
    let transaction = request
        .leave_projects(|member| member.user == Some(id))?
        .check(path::user(id), known)
        .delete(path::user(id))
        .delete(path::catalog_name("users", account.domain, &known.name));
    Ok(Change { transaction, answer: Answer::success() })
}

fn register_keys(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, known) = target_user(request)?;
    let keys = ApiKeys { api_key: password::secret(), secret_key: Secret::from_stored(password::secret()) };
    let answer = Answer::named("userkeys", &describe_keys(request, Some(&keys))?);
    let Change { transaction, .. } = replace(
        request,
        id,
        known,
        &request.sealer.sealed(User { keys: Some(keys), ..known.record.clone() }),
    );
    Ok(Change { transaction, answer })
}

fn keys(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (_, user) = target_user(request)?;
    Ok(Answer::named("userkeys", &describe_keys(request, user.keys.as_ref())?))
}

pub(super) fn describe_user(world: &World, id: UserId, user: &User) -> responses::User {
    let account = world.accounts.get(&user.account);
    let role = account.map(|account| account.role);
    let domain = account.map(|account| account.domain);
    responses::User {
        id: id.to_string(),
        username: user.name.clone(),
        firstname: user.first_name.clone(),
        lastname: user.last_name.clone(),
        email: user.email.clone(),
        timezone: user.time_zone.clone(),
        state: state_name(user.standing).into(),
        created: time(user.created_ms),
        account: account.map(|account| account.name.clone()),
        accountid: user.account.to_string(),
        accounttype: role.map(role_number),
        roletype: role.map(|role| role_name(role, false).into()),
        rolename: account.map(|it| role_name(it.role, it.is_read_only).into()),
        roleid: account.map(|it| role_id(it.role, it.is_read_only)),
        domainid: domain.map(|id| id.to_string()),
        domain: domain.and_then(|domain| domain_name(world, domain)),
        apikey: user.keys.as_ref().map(|keys| keys.api_key.clone()),
        // The built-in user can be renamed, but was created together with its account.
        isdefault: account.is_some_and(|it| it.is_built_in() && it.created_ms == user.created_ms),
    }
}

fn describe_keys(request: &Request<'_>, keys: Option<&ApiKeys>) -> Result<responses::UserKeys, ApiError> {
    let secret = keys.map(|keys| request.sealer.open(Purpose::SECRET_KEY, &keys.secret_key));
    Ok(responses::UserKeys { apikey: keys.map(|keys| keys.api_key.clone()), secretkey: secret.transpose()? })
}

/// Returns the value of the API's `state` field for a user or an account.
pub(super) const fn state_name(standing: AccessState) -> &'static str {
    match standing {
        AccessState::Enabled => "enabled",
        AccessState::Locked => "locked",
        AccessState::Disabled => "disabled",
    }
}
