//! Ensemble membership: the servers, their addresses and the quorum rules.

mod host;
mod line;
mod text;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use crate::ServerId;

pub use host::{Endpoint, Host};
pub use line::MemberError;

/// The servers of an ensemble and its quorum rules (`QuorumMaj`, `QuorumHierarchical`).
///
/// The text form ([`fmt::Display`], [`Members::parse`]) is exchanged between servers and stored in
/// `/zookeeper/config`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The servers, by id.
    pub servers: BTreeMap<ServerId, ServerSpec>,
    /// The groups of a hierarchical quorum (`group.N`). If empty, a simple majority is used. Otherwise every
    /// participant is in exactly one group.
    pub groups: BTreeMap<i64, Vec<ServerId>>,
    /// The server weights in a hierarchical quorum (`weight.N`). Servers that are not listed have weight 1.
    pub weights: BTreeMap<ServerId, i64>,
    /// The configuration version: the zxid of the transaction that created it, or 0 if it comes from a
    /// configuration file.
    pub version: i64,
}

/// The role of an ensemble member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerRole {
    /// A voting member.
    #[default]
    Participant,
    /// A non-voting member.
    Observer,
}

/// One `server.N` line (`QuorumPeer.QuorumServer`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerSpec {
    /// The server id, the `N` in `server.N`.
    pub id: ServerId,
    /// The addresses that other servers connect to. Never empty; more than one requires
    /// `multiAddress.enabled`.
    pub addresses: Vec<PeerAddress>,
    /// Whether the server is a participant or an observer.
    pub role: PeerRole,
    /// The plaintext client address, if the line specifies one.
    pub client: Option<Endpoint>,
    /// The TLS client address, if the line specifies one.
    pub secure_client: Option<Endpoint>,
}

/// A server-to-server address of an ensemble member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress {
    /// The host name or IP address.
    pub host: Host,
    /// The port on which the server accepts learners while it is the leader.
    pub quorum_port: u16,
    /// The leader election port. Must differ from `quorum_port`.
    pub election_port: u16,
}

impl ServerSpec {
    /// Returns the plaintext and TLS client addresses that the line specifies.
    pub fn clients(&self) -> impl Iterator<Item = &Endpoint> {
        self.client.iter().chain(&self.secure_client)
    }
}

impl Members {
    /// Returns whether any line has a TLS client address. ZooKeeper before 3.10 ignores both client addresses of such a
    /// line.
    pub fn has_secure_ports(&self) -> bool {
        self.servers.values().any(|server| server.secure_client.is_some())
    }

    /// Returns the servers that have `role`.
    pub fn with_role(&self, role: PeerRole) -> impl Iterator<Item = &ServerSpec> {
        self.servers.values().filter(move |server| server.role == role)
    }

    /// Returns the ids of the voting members.
    pub fn voters(&self) -> impl Iterator<Item = ServerId> {
        self.with_role(PeerRole::Participant).map(|server| server.id)
    }

    /// Returns whether `server` is a voting member.
    pub fn is_voter(&self, server: ServerId) -> bool {
        self.role(server) == Some(PeerRole::Participant)
    }

    /// Returns whether `server` is a member, voting or not.
    pub fn contains(&self, server: ServerId) -> bool {
        self.servers.contains_key(&server)
    }

    /// Returns the role of `server`, or `None` if it is not a member.
    pub fn role(&self, server: ServerId) -> Option<PeerRole> {
        self.servers.get(&server).map(|server| server.role)
    }

    /// Returns whether `server` can become leader: it must be a voter with a non-zero weight.
    pub fn is_electable(&self, server: ServerId) -> bool {
        self.is_voter(server) && (self.groups.is_empty() || self.weight(server) > 0)
    }

    /// Returns whether the voters among `servers` form a quorum.
    pub fn is_quorum(&self, servers: &BTreeSet<ServerId>) -> bool {
        self.is_quorum_of(|server| servers.contains(&server))
    }

    /// Returns whether the voters for which `contains` returns true form a quorum: more than half of all
    /// voters or, with groups, more than half of the weight in more than half of the groups with non-zero
    /// weight.
    pub fn is_quorum_of(&self, contains: impl Fn(ServerId) -> bool) -> bool {
        if self.groups.is_empty() {
            let (mut voters, mut there) = (0, 0);
            for voter in self.voters() {
                voters += 1;
                there += usize::from(contains(voter));
            }
            return there > voters / 2;
        }
        let (mut with_weight, mut won) = (0, 0);
        for group in self.groups.values() {
            let total: u128 = group.iter().map(|id| self.weight(*id)).sum();
            let there: u128 = group.iter().filter(|id| contains(**id)).map(|id| self.weight(*id)).sum();
            with_weight += usize::from(total > 0);
            won += usize::from(there > total / 2);
        }
        won > with_weight / 2
    }

    /// Returns the weight of a server in its group. Negative weights count as 0, because in ZooKeeper they
    /// never help to form a quorum.
    fn weight(&self, server: ServerId) -> u128 {
        self.weights.get(&server).map_or(1, |&weight| u128::try_from(weight).unwrap_or(0))
    }
}

impl fmt::Display for PeerRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Participant => "participant",
            Self::Observer => "observer",
        })
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.host.expanded(), self.quorum_port, self.election_port)
    }
}

impl fmt::Display for ServerSpec {
    /// Formats the value of the line as `QuorumServer.toString` does, with addresses sorted by host and an
    /// explicit role.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut addresses: Vec<(String, &PeerAddress)> =
            self.addresses.iter().map(|address| (address.host.expanded().to_string(), address)).collect();
        addresses.sort_by(|one, other| one.0.cmp(&other.0));
        for (index, (_, address)) in addresses.into_iter().enumerate() {
            write!(f, "{}{address}", if index == 0 { "" } else { "|" })?;
        }
        write!(f, ":{}", self.role)?;
        if self.client.is_none() && self.secure_client.is_some() {
            f.write_str(";")?;
        }
        self.clients().try_for_each(|client| write!(f, ";{}:{}", client.host.expanded(), client.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: impl IntoIterator<Item = i64>) -> BTreeSet<ServerId> {
        ids.into_iter().map(ServerId::new).collect()
    }

    /// Builds a member list with voters 1 to `voters` and an observer with id 90. `more` holds additional
    /// configuration lines, such as groups and weights.
    fn members(voters: i64, more: &str) -> Members {
        let mut text = String::from("server.90=10.0.0.90:1:2:observer\n");
        for id in 1..=voters {
            text += &alloc::format!("server.{id}=10.0.0.{id}:1:2:participant\n");
        }
        Members::parse(&(text + more)).unwrap()
    }

    #[test]
    fn a_majority_is_more_than_half_of_the_voters() {
        for (voters, servers, decides) in [
            (3, ids([1]), false),
            (3, ids([1, 2]), true),
            (3, ids([1, 90]), false),
            (4, ids([1, 2]), false),
            (5, ids([1, 3, 5]), true),
            (1, ids([1]), true),
        ] {
            assert_eq!(members(voters, "").is_quorum(&servers), decides, "{servers:?}");
        }
    }

    #[test]
    fn quorum_calculation_does_not_overflow_with_maximum_weights() {
        let weight = i64::MAX;
        let groups = alloc::format!("group.1=1:2:3\nweight.1={weight}\nweight.2={weight}\nweight.3={weight}");
        let members = members(3, &groups);
        assert!(!members.is_quorum(&ids([1])) && members.is_quorum(&ids([1, 2])));
    }

    #[test]
    fn hierarchical_quorum_needs_a_majority_in_most_groups_and_ignores_groups_with_zero_weight() {
        let groups =
            "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9\nweight.7=0\nweight.8=0\nweight.9=0\nversion=0";
        let members = members(9, groups);
        assert!(
            !members.is_quorum(&ids([1, 2, 7, 8, 9])),
            "only one of the two groups with non-zero weight has a majority"
        );
        assert!(members.is_quorum(&ids([1, 2, 4, 5])));
        assert!(!members.is_quorum(&ids([1, 2, 4])));
        assert!(members.is_electable(ServerId::new(1)) && !members.is_electable(ServerId::new(7)));
        assert!(!members.is_electable(ServerId::new(90)));
    }
}
