//! The parameters that narrow only some requests. A name has the same condition in every command.

use corral_model::{NetworkId, Role};

use super::Circumstances;

/// The commands that create a rule which can only allow traffic.
const ALLOWING_COMMANDS: [&str; 3] =
    ["createFirewallRule", "authorizeSecurityGroupIngress", "authorizeSecurityGroupEgress"];

/// Returns whether a value for the narrowing parameter `name` could restrict `request`.
pub(super) fn could_restrict(request: Circumstances<'_>, name: &str) -> bool {
    let lacks = |other: &str| !request.parameters.is_set(other);
    match name {
        // Rules for traffic.
        "icmptype" | "icmpcode" => !has_protocol(request, &["tcp", "udp", "all"]),
        "startport" => has_ports(request),
        "endport" => has_ports(request) && !allows_one_port(request),

        // The owner is either an account or a project. An ordinary user can name only their own account.
        "projectid" => lacks("account") && may_use_a_project(request),
        "account" | "domainid" => lacks("projectid") && request.caller.role > Role::User,

        // A VM's networks and security groups can each be given in two forms.
        "networkids" => lacks("iptonetworklist"),
        "iptonetworklist" => lacks("networkids"),
        "securitygroupids" => lacks("securitygroupnames") && may_use_shared_network(request),
        "securitygroupnames" => lacks("securitygroupids") && may_use_shared_network(request),

        // Events and alerts are selected by their IDs, or by filters.
        "type" | "startdate" | "enddate" => lacks("ids"),

        _ => true,
    }
}

fn has_protocol(request: Circumstances<'_>, names: &[&str]) -> bool {
    let given = request.parameters.list("protocol");
    given.first().is_some_and(|given| names.iter().any(|name| name.eq_ignore_ascii_case(given)))
}

fn has_ports(request: Circumstances<'_>) -> bool {
    !has_protocol(request, &["icmp", "all"])
}

/// Without `endport`, such a rule allows only `startport`, which is the least that a rule can allow.
fn allows_one_port(request: Circumstances<'_>) -> bool {
    request.parameters.is_set("startport") && ALLOWING_COMMANDS.contains(&request.command.name)
}

fn may_use_a_project(Circumstances { world, caller, .. }: Circumstances<'_>) -> bool {
    world.accounts.keys().any(|&id| world.is_project(id) && caller.may_use(world, id))
}

/// Security groups filter only the shared network.
fn may_use_shared_network(request: Circumstances<'_>) -> bool {
    let shared = request.world.zone().map(|(zone, _)| NetworkId::default_of(zone));
    let networks = request.parameters.list("networkids");
    networks.is_empty() || networks.iter().any(|id| id.parse().ok() == shared)
}
