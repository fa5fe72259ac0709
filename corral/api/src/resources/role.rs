//! The built-in roles of accounts.

use corral_model::Role;
use corral_responses as responses;

use crate::command::{Command, PAGE, id, text};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;

pub(super) const COMMANDS: &[Command] = &[Command::read("listRoles", "Lists roles", roles)
    .takes(&[id("id"), text("name"), text("type"), text("state").always("enabled")])
    .shares(&[PAGE])
    .only_for(Role::DomainAdmin)
    .returns::<responses::Role>()];

/// Each role with whether it is read-only.
pub(super) const ROLES: [(Role, bool); 5] = [
    (Role::User, false),
    (Role::DomainAdmin, false),
    (Role::Admin, false),
    (Role::User, true),
    (Role::Admin, true),
];

fn describe_role((role, is_read_only): (Role, bool)) -> responses::Role {
    responses::Role {
        id: role_id(role, is_read_only),
        name: role_name(role, is_read_only).into(),
        kind: role_name(role, false).replace(' ', ""),
        description: role_name(role, is_read_only).into(),
        isdefault: true,
    }
}

/// Returns CloudStack's `accounttype` number for a role.
pub(crate) const fn role_number(role: Role) -> u8 {
    match role {
        Role::User => 0,
        Role::Admin => 1,
        Role::DomainAdmin => 2,
    }
}

pub(super) const fn role_name(role: Role, is_read_only: bool) -> &'static str {
    match role {
        Role::Admin if is_read_only => "Read-Only Admin - Default",
        _ if is_read_only => "Read-Only User - Default",
        Role::User => "User",
        Role::Admin => "Root Admin",
        Role::DomainAdmin => "Domain Admin",
    }
}

pub(super) fn role_id(role: Role, is_read_only: bool) -> String {
    format!("00000000-0000-4000-8000-0000000000{}{}", 1 + u8::from(is_read_only), role_number(role))
}

fn roles(request: &Request<'_>) -> Result<Answer, ApiError> {
    // CloudStack calls the type of the root administrators `Admin`.
    let kind = request.parameters.text("type")?;
    List::public(request, ROLES)
        .id_field()
        .field_is("type", kind.map(|it| if it.eq_ignore_ascii_case("Admin") { "RootAdmin" } else { it }))
        .name_and_keyword(&[])
        .answer("role", |&role| describe_role(role))
}
