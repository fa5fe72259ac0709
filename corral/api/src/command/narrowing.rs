//! Decides whether an unknown parameter may be a misspelt one whose omission widens the change. Real clients send
//! parameters that CloudStack does not define, so a request is refused only if a restriction would be lost.

use corral_model::{MacAddress, NetworkId, Role, World};
use uuid::Uuid;

use super::declaration::Command;
use super::parameter::{Kind, Parameter};
use super::restriction::Restriction;
use crate::auth::caller::Caller;
use crate::parameters::Parameters;

/// The least share of equal letters with which a name counts as a misspelling of another.
const LIKENESS_MIN: f64 = 0.7;

/// The commands that create a rule which can only allow traffic.
const ALLOWING_COMMANDS: [&str; 3] =
    ["createFirewallRule", "authorizeSecurityGroupIngress", "authorizeSecurityGroupEgress"];

/// A request, with the facts that decide which parameters could restrict it.
#[derive(Clone, Copy)]
pub(super) struct Circumstances<'a> {
    pub(super) command: &'a str,
    pub(super) parameters: &'a Parameters,
    pub(super) world: &'a World,
    pub(super) caller: Caller,
}

impl Circumstances<'_> {
    /// Returns whether a value for `parameter` could restrict this request.
    fn could_restrict(self, parameter: &Parameter) -> bool {
        let Self { command, parameters, world, caller } = self;
        let has_protocol = |names: &[&str]| {
            let given = parameters.list("protocol");
            given.first().is_some_and(|given| names.iter().any(|name| name.eq_ignore_ascii_case(given)))
        };
        parameter.is_narrowing
            && match parameter.name {
                "icmptype" | "icmpcode" => !has_protocol(&["tcp", "udp", "all"]),
                // One port is the least that a rule can allow.
                "endport" if parameters.is_set("startport") && ALLOWING_COMMANDS.contains(&command) => false,
                "startport" | "endport" => !has_protocol(&["icmp", "all"]),
                "projectid" => {
                    !parameters.is_set("account")
                        && world.accounts.keys().any(|&id| world.is_project(id) && caller.may_use(world, id))
                }
                // An ordinary user can name only their own account.
                "account" | "domainid" => caller.role > Role::User && !parameters.is_set("projectid"),
                "networkids" => !parameters.is_set("iptonetworklist"),
                "iptonetworklist" => !parameters.is_set("networkids"),
                "securitygroupids" => {
                    !parameters.is_set("securitygroupnames") && self.may_use_shared_network()
                }
                "securitygroupnames" => {
                    !parameters.is_set("securitygroupids") && self.may_use_shared_network()
                }
                "type" | "startdate" | "enddate" => !parameters.is_set("ids"),
                _ => true,
            }
    }

    /// Security groups filter only the shared network.
    fn may_use_shared_network(self) -> bool {
        let shared = self.world.zone().map(|(zone, _)| NetworkId::default_of(zone));
        let networks = self.parameters.list("networkids");
        networks.is_empty() || networks.iter().any(|id| id.parse().ok() == shared)
    }

    /// Returns whether the unknown parameter `name` may stand for an omitted one that would restrict the request.
    pub(super) fn may_be_restriction(self, command: &Command, name: &str, value: &str) -> bool {
        // Spelt correctly, such a parameter would have the request refused.
        let refused = command.restrictions.iter().filter(|it| !matches!(it, Restriction::Ignored(_)));
        let may_be =
            |known: &str| resembles(name, known) || known.ends_with("cidrlist") && value.contains('/');
        if !value.is_empty() && refused.flat_map(Restriction::names).copied().any(may_be) {
            return true;
        }
        command.all_parameters().filter(|parameter| parameter.is_narrowing).any(|parameter| {
            let is_omitted = !self.parameters.is_set(parameter.name);
            // A map can lose one of its fields.
            (is_omitted || parameter.kind == Kind::Map) && resembles(name, parameter.name)
                || is_omitted && self.could_restrict(parameter) && self.may_be_value(parameter, value.trim())
        })
    }

    /// Returns whether `value` could be meant for `parameter`, even if that parameter would refuse its form.
    fn may_be_value(self, parameter: &Parameter, value: &str) -> bool {
        let is_reference = ["account", "iptonetworklist", "securitygroupnames"].contains(&parameter.name)
            || parameter.name.ends_with("ids");
        !value.is_empty()
            && match parameter.kind {
                Kind::Flag => ["true", "false", "yes", "no", "on", "off", "1", "0"]
                    .iter()
                    .any(|word| word.eq_ignore_ascii_case(value)),
                Kind::Short | Kind::Integer | Kind::Long => value.starts_with(|it: char| it.is_ascii_digit()),
                _ if parameter.name.ends_with("cidrlist") => value.contains(['.', ':']),
                _ if parameter.name == "macaddress" => value.parse::<MacAddress>().is_ok(),
                kind if kind == Kind::Id || is_reference => {
                    value.split(',').take(100).any(|it| self.may_refer(it.trim()))
                }
                _ => true,
            }
    }

    /// Returns whether `text` is an ID, or the name of an owner, a network or a security group that the caller may use.
    fn may_refer(self, text: &str) -> bool {
        let Self { world, caller, .. } = self;
        let is_usable = |name: &str, owner| name.eq_ignore_ascii_case(text) && caller.may_use(world, owner);
        Uuid::try_parse(text).is_ok()
            || world.accounts.specs().any(|(id, account)| is_usable(&account.name, id))
            || world.nets.specs().any(|(_, it)| is_usable(&it.name, it.account.unwrap_or(caller.account)))
            || world.nets.values().flat_map(|it| it.groups.values()).any(|it| is_usable(&it.name, it.account))
    }
}

/// Returns whether `sent` looks like a misspelling, an abbreviation or an extension of `known`.
fn resembles(sent: &str, known: &str) -> bool {
    sent.len() > 1 && known.contains(sent)
        || sent.starts_with(known)
        || strsim::normalized_damerau_levenshtein(sent, known) >= LIKENESS_MIN
}
