//! This server's local view of the ensemble.

use std::net::SocketAddr;

use zabra_admin_api::{CONSOLE_PATH, Role, RoleChange};
use zabra_config::{Endpoint, Host, Members, PeerRole};
use zabra_system::environment;
use zabra_types::ServerId;
use zabra_zab::Role as Part;

use super::Inspector;
use crate::state::journal::RoleChangeRecord;

/// An ensemble member, as listed in the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownMember {
    /// The server id.
    pub id: i64,
    /// Whether the member is this server.
    pub is_this: bool,
    /// Whether the member is a voter.
    pub votes: bool,
    /// The member's client address, if known.
    pub clients: Option<Endpoint>,
}

impl Inspector {
    /// Returns the ensemble's members in id order. The list is empty on a standalone server.
    pub fn members(&self) -> Vec<KnownMember> {
        let Some(ensemble) = &self.core.ensemble else { return Vec::new() };
        let own_port = self.client_address().map(|address| address.port());
        let members = ensemble.members();
        let hosts = || members.servers.values().filter_map(|server| Some(&server.addresses.first()?.host));
        members
            .servers
            .values()
            .map(|server| KnownMember {
                id: server.id.get(),
                is_this: server.id == ensemble.id(),
                votes: server.role == PeerRole::Participant,
                clients: server.addresses.first().and_then(|address| {
                    client_endpoint(&address.host, server.client.as_ref(), own_port, hosts())
                }),
            })
            .collect()
    }

    /// Returns the address at which clients reach this server's plaintext port. A wildcard address is replaced with
    /// the host of the server's `server.N` line, or else with the machine's host name.
    pub fn own_endpoint(&self) -> Option<Endpoint> {
        self.client_address().map(|bound| self.endpoint_of(bound))
    }

    /// Returns the URL of this server's console, with the host chosen as in [`Self::own_endpoint`].
    pub(super) fn console_url(&self) -> Option<String> {
        let endpoint = self.endpoint_of(*self.core.endpoints.admin_address.get()?);
        let scheme = if self.config().admin.force_https { "https" } else { "http" };
        Some(format!("{scheme}://{endpoint}{CONSOLE_PATH}"))
    }

    fn endpoint_of(&self, bound: SocketAddr) -> Endpoint {
        let listed = self
            .core
            .ensemble
            .as_ref()
            .and_then(|ensemble| Some(ensemble.own.lock().as_ref()?.addresses.first()?.host.clone()));
        let specific = [Some(Host::Ip(bound.ip())), listed].into_iter().flatten().find(|host| !host.is_any());
        let host =
            specific.unwrap_or_else(|| Host::new(environment::host_name().as_deref().unwrap_or("localhost")));
        Endpoint::new(host, bound.port())
    }

    /// Returns how many more voters can fail, in the worst case, without the ensemble losing its quorum. The
    /// callback `serves` reports whether a given voter is currently running. Returns `None` if there is no
    /// quorum now, or if this server is standalone.
    pub fn may_fail(&self, serves: impl Fn(i64) -> bool) -> Option<u32> {
        may_fail(&self.core.ensemble.as_ref()?.members(), |server| serves(server.get()))
    }

    /// Returns this server's recent role changes, newest first.
    pub fn role_changes(&self) -> Vec<RoleChange> {
        let Some(ensemble) = &self.core.ensemble else { return Vec::new() };
        self.core.journal.roles().into_iter().map(|note| to_role_change(ensemble.id(), note)).collect()
    }
}

/// The limit on the number of running voters when computing how many failures a hierarchical quorum can
/// tolerate. The computation tries every combination of failed voters, so its cost grows exponentially.
const EXHAUSTIVE_VOTERS_MAX: usize = 12;

fn may_fail(members: &Members, serves: impl Fn(ServerId) -> bool) -> Option<u32> {
    let serving: Vec<ServerId> = members.voters().filter(|voter| serves(*voter)).collect();
    if members.groups.is_empty() {
        let majority = members.voters().count() / 2 + 1;
        return u32::try_from(serving.len().checked_sub(majority)?).ok();
    }
    // With groups and weights the result depends on which servers fail, so try every subset. Each set bit is
    // a failed server.
    let is_lost = |failing: &u32| {
        let is_left = |server| {
            serving.iter().position(|other| *other == server).is_some_and(|at| failing >> at & 1 == 0)
        };
        !members.is_quorum_of(is_left)
    };
    let choices = (serving.len() <= EXHAUSTIVE_VOTERS_MAX).then(|| 0..1_u32 << serving.len())?;
    choices.filter(is_lost).map(u32::count_ones).min()?.checked_sub(1)
}

/// Returns the address at which clients on other machines can reach an ensemble member, or `None` if it is
/// unknown. `host` is the member's quorum host, `configured` is the client address in its `server.N` line,
/// and `hosts` lists the hosts of all members.
fn client_endpoint<'a>(
    host: &Host,
    configured: Option<&Endpoint>,
    own_port: Option<u16>,
    mut hosts: impl Iterator<Item = &'a Host>,
) -> Option<Endpoint> {
    match configured {
        // A wildcard address means any address of the member's machine, but connecting to it from here would
        // reach the local machine. Use the member's quorum host instead.
        Some(endpoint) if endpoint.host.is_any() => Some(Endpoint::new(host.clone(), endpoint.port)),
        Some(endpoint) => Some(endpoint.clone()),
        // Assume that the member uses this server's `clientPort`, since members usually share one
        // configuration file. Members on the same host cannot share a port, so their address stays unknown.
        None => {
            let is_only_member_on_host = hosts.by_ref().filter(|other| *other == host).count() == 1;
            own_port.filter(|_| is_only_member_on_host).map(|port| Endpoint::new(host.clone(), port))
        }
    }
}

fn to_role_change(
    own: ServerId,
    RoleChangeRecord { time, before, role, end }: RoleChangeRecord,
) -> RoleChange {
    let (shown, leader, epoch) = match role {
        Part::Looking => (Role::Looking, None, None),
        Part::PreparingToLead => (Role::Looking, Some(own), None),
        Part::Synchronizing(leader) => (Role::Looking, Some(leader), None),
        Part::Leading(epoch) => (Role::Leader, Some(own), Some(epoch)),
        Part::Following { leader, epoch, .. } => (Role::Follower, Some(leader), Some(epoch)),
        Part::Observing { leader, epoch, .. } => (Role::Observer, Some(leader), Some(epoch)),
    };
    RoleChange {
        time: time.millis(),
        role: shown,
        leader: leader.map(ServerId::get),
        epoch: epoch.map(|epoch| epoch.get()),
        why: end.map_or_else(|| explain_role_change(before, role), |end| sentence(&end.to_string())),
    }
}

fn sentence(clause: &str) -> String {
    let mut chars = clause.chars();
    chars.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(chars).chain(['.']).collect()
}

fn explain_role_change(before: Part, role: Part) -> String {
    match (before, role) {
        (Part::PreparingToLead, Part::Looking) => {
            "This server was elected, but too few followers connected in time. It started a new election."
                .to_owned()
        }
        (Part::Synchronizing(leader), Part::Looking) => {
            format!("This server could not sync with server {leader} and started a new election.")
        }
        (_, Part::Looking) => "This server is looking for a leader.".to_owned(),
        (_, Part::PreparingToLead) => {
            "This server was elected and is waiting for a quorum of followers.".to_owned()
        }
        (_, Part::Synchronizing(leader)) => {
            format!("Server {leader} is the new leader. This server is catching up.")
        }
        (_, Part::Leading(epoch)) => format!("This server is the leader of epoch {epoch}."),
        (_, Part::Following { leader, .. }) => format!("This server follows server {leader}."),
        (_, Part::Observing { leader, .. }) => format!("This server observes server {leader}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerated_failure_count_respects_majority_and_hierarchical_quorums() {
        let ids = |ids: &[i64]| ids.iter().copied().map(ServerId::new).collect::<Vec<_>>();
        let text: String = (1..=9).map(|id| format!("server.{id}=h{id}:1:2:participant\n")).collect();
        let mut members = Members::parse(&text).expect("these are servers");
        let all_but =
            |members: &Members, gone: &[i64]| may_fail(members, |server| !gone.contains(&server.get()));
        assert_eq!(
            [&[][..], &[1], &[1, 2, 3, 4], &[1, 2, 3, 4, 5]].map(|gone| all_but(&members, gone)),
            [Some(4), Some(3), Some(0), None]
        );
        // With hierarchical quorums, a quorum needs two servers in each of two of the three groups.
        members.groups = [(1, ids(&[1, 2, 3])), (2, ids(&[4, 5, 6])), (3, ids(&[7, 8, 9]))].into();
        assert_eq!(
            [&[][..], &[1], &[1, 2], &[1, 2, 4], &[1, 2, 4, 5]].map(|gone| all_but(&members, gone)),
            [Some(3), Some(2), Some(1), Some(0), None]
        );
    }

    #[test]
    fn client_address_of_a_member_uses_its_host_name_unless_a_specific_address_is_configured() {
        let hosts = ["zoo1", "zoo2", "here", "here"].map(Host::new);
        let at = |host: &Host, configured: Option<Endpoint>, own_port| {
            client_endpoint(host, configured.as_ref(), own_port, hosts.iter()).map(|found| found.to_string())
        };
        let any = Endpoint::new(Host::new("0.0.0.0"), 2182);
        assert_eq!(at(&hosts[0], Some(any), Some(2181)).as_deref(), Some("zoo1:2182"));
        let named = Endpoint::new(Host::new("10.0.0.1"), 2182);
        assert_eq!(at(&hosts[0], Some(named), None).as_deref(), Some("10.0.0.1:2182"));
        assert_eq!(at(&hosts[1], None, Some(2181)).as_deref(), Some("zoo2:2181"));
        assert_eq!(at(&hosts[1], None, None), None);
        assert_eq!(at(&hosts[2], None, Some(2181)), None, "another server of this machine has that port");
    }
}
