//! Detects conflicts between `server.N` lines: addresses that are used twice, or that other servers cannot
//! reach.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use zabra_types::{PeerRole, ServerId};

use super::report::{NoticeKind, Report, Subject};
use super::settings::{Endpoint, Host, Members, ServerSpec};

/// The purpose of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortKind {
    Quorum,
    Election,
    Clients,
    SecureClients,
}

impl PortKind {
    const fn label(self) -> &'static str {
        match self {
            Self::Quorum => "quorum port",
            Self::Election => "election port",
            Self::Clients => "client port",
            Self::SecureClients => "secure client port",
        }
    }
}

/// Reports addresses that appear more than once in the `server.N` lines. ZooKeeper does not check this. With
/// a duplicate address, one of the two servers never joins the ensemble, or a server connects to itself
/// instead of its peer.
pub(super) fn check(
    servers: &BTreeMap<ServerId, ServerSpec>,
    report: &mut Report,
    subject: &impl Fn(&str) -> Subject,
) {
    let mut taken: BTreeMap<(String, String, u16), (ServerId, PortKind)> = BTreeMap::new();
    for server in servers.values() {
        for (host, port, what) in listen_addresses(server) {
            // A wildcard address or port 0 is local to each machine and cannot conflict.
            if host.is_any() || port == 0 {
                continue;
            }
            let is_for_clients = matches!(what, PortKind::Clients | PortKind::SecureClients);
            let machine = if is_for_clients && is_loopback(host) { machine(server) } else { String::new() };
            match taken.entry((machine, host.to_string().to_ascii_lowercase(), port)) {
                Entry::Vacant(place) => {
                    place.insert((server.id, what));
                }
                Entry::Occupied(place) => {
                    let (other, other_use) = *place.get();
                    let whose = if other == server.id {
                        "this server's".to_owned()
                    } else {
                        format!("server {other}'s")
                    };
                    let text = format!(
                        "the {} {}:{port} is also {whose} {}; change one of the two ports",
                        what.label(),
                        place.key().1,
                        other_use.label()
                    );
                    report.problem(subject(&format!("server.{}", server.id)), text);
                }
            }
        }
    }
    check_reachability(servers, report, subject);
}

/// Returns a name that identifies the machine on which `server` runs: the first non-loopback host in its
/// `server.N` line, or an empty string if there is none. This is needed because identical loopback client
/// addresses conflict only on the same machine.
fn machine(server: &ServerSpec) -> String {
    let host = server.addresses.iter().map(|address| &address.host).find(|host| !is_loopback(host));
    host.filter(|host| !host.is_any()).map_or_default(|host| host.to_string().to_ascii_lowercase())
}

fn listen_addresses(server: &ServerSpec) -> Vec<(&Host, u16, PortKind)> {
    let mut places = Vec::new();
    for address in &server.addresses {
        places.push((&address.host, address.quorum_port, PortKind::Quorum));
        places.push((&address.host, address.election_port, PortKind::Election));
    }
    for (client, kind) in
        [(&server.client, PortKind::Clients), (&server.secure_client, PortKind::SecureClients)]
    {
        places.extend(client.iter().map(|client| (&client.host, client.port, kind)));
    }
    places
}

/// Warns about servers with a loopback address when other servers are on remote hosts.
fn check_reachability(
    servers: &BTreeMap<ServerId, ServerSpec>,
    report: &mut Report,
    subject: &impl Fn(&str) -> Subject,
) {
    let hosts =
        || servers.values().flat_map(|server| server.addresses.iter().map(move |at| (server, &at.host)));
    let elsewhere = hosts().find(|(_, host)| !is_loopback(host) && !host.is_any());
    let Some((_, elsewhere)) = elsewhere else { return };
    for (server, host) in hosts().filter(|(_, host)| is_loopback(host)) {
        let text = format!(
            "{host} is a loopback address, so the server at {elsewhere} cannot use it to reach this server; use a network address"
        );
        report.notice(NoticeKind::Ensemble, subject(&format!("server.{}", server.id)), text);
    }
}

/// Returns whether `host` is a loopback address or a well-known loopback name. Does not use DNS.
pub fn is_loopback(host: &Host) -> bool {
    match host {
        Host::Any => false,
        Host::Ip(ip) => ip.to_canonical().is_loopback(),
        Host::Name(name) => {
            let name = name.trim_suffix('.').to_ascii_lowercase();
            let first = name.split('.').next().unwrap_or_default();
            let is_local_domain = name == first || name[first.len()..].starts_with(".localdomain");
            name.ends_with(".localhost")
                || is_local_domain
                    && ["localhost", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"]
                        .contains(&first)
        }
    }
}

/// Runs the `server.N` checks that need this server's own id. They detect wildcard addresses in other voters'
/// lines, and a client port that equals this server's quorum or election port.
pub(super) fn check_own(
    id: ServerId,
    membership: &Members,
    client: Option<&Endpoint>,
    report: &mut Report,
    subject: &impl Fn(&str) -> Subject,
) {
    // An observer connects to the others, so it needs no address at which they can reach it.
    for server in
        membership.servers.values().filter(|server| server.id != id && server.role != PeerRole::Observer)
    {
        for address in server.addresses.iter().filter(|address| address.host.is_any()) {
            let text = format!(
                "no server can be reached at {}; a wildcard address is allowed only in a server's own line (the server.N line with its own id)",
                address.host
            );
            report.problem(subject(&format!("server.{}", server.id)), text);
        }
    }
    let (Some(own), Some(client)) = (membership.servers.get(&id), client) else { return };
    for address in &own.addresses {
        let same_host = client.host.is_any() || address.host.is_any() || client.host == address.host;
        for (port, what) in
            [(address.quorum_port, PortKind::Quorum), (address.election_port, PortKind::Election)]
        {
            // If this server's `server.N` line has a non-wildcard client address, `check` has already
            // reported the conflict.
            if same_host && port == client.port && own.client.as_ref().is_none_or(|said| said.host.is_any()) {
                let text = format!(
                    "port {port} is also the {} of this server (server.{id}); use different ports",
                    what.label()
                );
                report.problem(subject("clientPort"), text);
            }
        }
    }
}
