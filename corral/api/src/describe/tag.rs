//! The tags of a resource.

use corral_model::{AccountId, Notes, Rule, RuleAction, RuleId, World};
use corral_responses as responses;

use super::owner::owner;

/// Returns the API representation of each tag on one resource.
pub(crate) fn tags(
    world: &World,
    account: impl Into<Option<AccountId>>,
    kind: &'static str,
    id: &str,
    notes: &Notes,
) -> Vec<responses::Tag> {
    let account = account.into();
    notes.tags.iter().map(|pair| tag(world, account, (kind, id), notes, pair)).collect()
}

/// Returns the API representation of one of the tags in `notes`.
pub(crate) fn tag(
    world: &World,
    account: Option<AccountId>,
    (kind, id): (&'static str, &str),
    notes: &Notes,
    (key, value): (&String, &String),
) -> responses::Tag {
    responses::Tag {
        key: key.clone(),
        value: value.clone(),
        resourcetype: kind.into(),
        resourceid: id.into(),
        customer: notes.customers.get(key).cloned(),
        owner: account.and_then(|account| owner(world, account)),
    }
}

pub(crate) fn rule_tags(world: &World, id: RuleId, rule: &Rule) -> Vec<responses::Tag> {
    tags(world, rule.account, rule_type(rule), &id.to_string(), &rule.notes)
}

pub(crate) const fn rule_type(rule: &Rule) -> &'static str {
    match rule.action {
        RuleAction::Firewall(_) | RuleAction::Egress(_) | RuleAction::Ipv6(_) => "FirewallRule",
        RuleAction::Forward(_) => "PortForwardingRule",
        RuleAction::Balance(_) => "LoadBalancer",
        RuleAction::Acl(_) => "NetworkACLList",
        RuleAction::AclRule(_) => "NetworkACL",
    }
}
