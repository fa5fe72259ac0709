//! Virtual private clouds (VPCs), and the access control lists (ACLs) of their tiers.
//!
//! A VPC is stored as a network without pages. It has the gateway, the public addresses and all rules. Its tiers are
//! networks without a gateway.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::cidr::Cidr;
use crate::cidr6::Cidr6;
use crate::id::{NetworkId, RuleId};
use crate::lan::Lan;
use crate::traffic::Traffic;

/// The kind of a network's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkRole {
    /// The record is the shared network, or an isolated network outside any VPC.
    #[default]
    Plain,
    /// The record is a VPC. It has no NICs, and its `router` is unused.
    Vpc(Vpc),
    /// The record is a tier of the given VPC.
    Tier(NetworkId),
    /// The record is a LAN network. It has no gateway, and its `range`, `router` and `domain` are placeholders.
    Lan(Lan),
}

impl NetworkRole {
    /// Returns whether the role is [`Self::Plain`].
    pub const fn is_plain(&self) -> bool {
        matches!(self, Self::Plain)
    }
}

/// The parameters of [`NetworkRole::Vpc`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vpc {
    /// The tiers, each with its ACL. A tier is listed from its creation until its records are removed, so commands that
    /// depend on the set of tiers conflict with each other.
    pub tiers: BTreeMap<NetworkId, Option<RuleId>>,
}

/// The parameters of [`RuleAction::Acl`](crate::RuleAction::Acl).
///
/// The matching rule with the lowest number decides. If none matches, a tier accepts no incoming connection, and may open
/// any outgoing one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// The list's name.
    pub name: String,
    /// The description shown to users.
    pub description: String,
    /// The list's rules by their number. Only this record holds the numbers, so two rules cannot get the same one.
    pub rules: BTreeMap<u32, RuleId>,
}

impl Acl {
    /// The id of the built-in list that allows everything. It has no record.
    pub const DEFAULT_ALLOW: RuleId =
        RuleId::from_bytes(0xac10_0000_0000_4000_8000_0000_0000_0010_u128.to_be_bytes());

    /// The id of the built-in list that denies everything. It has no record.
    pub const DEFAULT_DENY: RuleId =
        RuleId::from_bytes(0xac20_0000_0000_4000_8000_0000_0000_0020_u128.to_be_bytes());

    /// Returns the rules of `list` in their order, if it is a built-in list.
    pub fn built_in_rules(list: RuleId) -> Option<[AclRule; 2]> {
        let rule = |direction| AclRule {
            list,
            direction,
            allows: list == Self::DEFAULT_ALLOW,
            traffic: Traffic::All,
            peers: [Cidr::ALL].into(),
            peers6: [Cidr6::ALL].into(),
            reason: String::new(),
        };
        [Self::DEFAULT_ALLOW, Self::DEFAULT_DENY]
            .contains(&list)
            .then(|| [Direction::Ingress, Direction::Egress].map(rule))
    }
}

/// The parameters of [`RuleAction::AclRule`](crate::RuleAction::AclRule).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRule {
    /// The list that the rule belongs to.
    pub list: RuleId,
    /// Whether the rule matches the connections that enter a tier, or those that leave it.
    pub direction: Direction,
    /// Whether the matching connections are allowed.
    pub allows: bool,
    /// The matching protocol and ports.
    pub traffic: Traffic,
    /// The matching IPv4 addresses outside the tier.
    pub peers: Vec<Cidr>,
    /// The matching IPv6 addresses outside the tier.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers6: Vec<Cidr6>,
    /// The description shown to users.
    pub reason: String,
}

/// The direction in which a connection is opened, as seen from a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    /// Into the tier.
    Ingress,
    /// Out of the tier.
    Egress,
}
