//! Chooses the address, ports and id of a joining server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};

use zabra_cli::exit::{Code, Failure};
use zabra_config::{Config, is_same_host, is_same_server_address};
use zabra_system::chain;
use zabra_tls::TlsContext;
use zabra_types::{Endpoint, Host, Members, PeerRole, ServerId, ServerSpec};

use super::JoinArguments;
use super::routes::is_same_subnet;
use crate::commands::ensemble::members::UsedIds;
use crate::commands::ensemble::resolve::resolve;

/// An address of this machine.
#[derive(Clone, Copy, Debug)]
struct OwnAddress {
    ip: IpAddr,
    /// Whether an ensemble member is on the same subnet as this IP address. If not, the address may be
    /// unreachable from other machines, as with a container's private address.
    shares_subnet: bool,
}

/// Builds the `server.N` line for a new server. The server becomes an observer if the existing members might
/// be unable to reach it, that is, if `--address` is not given and no member is on the same subnet.
pub(super) fn new_line(
    arguments: &JoinArguments,
    members: &Members,
    id: ServerId,
    client_port: Option<u16>,
    can_bind: fn(IpAddr, u16) -> bool,
) -> Result<ServerSpec, Failure> {
    let first = line_with(&can_bind, arguments, members, id, client_port)?;
    // If a member already has this address, it may be this server after losing its data. Keep the same ports
    // so that the caller reports an error, instead of adding a second entry on other ports.
    if predecessor(members, &first).is_some() {
        return Ok(first);
    }
    // Also avoid ports that are in the member list but not currently bound: ZooKeeper binds its quorum port
    // only while it is the leader.
    let is_here = |there: &&ServerSpec| {
        there.addresses.iter().any(|at| first.addresses.iter().any(|own| is_same_host(&own.host, &at.host)))
    };
    let listed: Vec<_> =
        members.servers.values().filter(is_here).flat_map(endpoints).map(|at| at.port).collect();
    line_with(&|ip, port| !listed.contains(&port) && can_bind(ip, port), arguments, members, id, client_port)
}

/// Builds a `server.N` line for [`new_line`], using the ports given in the arguments or free ones.
fn line_with(
    is_free: &dyn Fn(IpAddr, u16) -> bool,
    arguments: &JoinArguments,
    members: &Members,
    id: ServerId,
    client_port: Option<u16>,
) -> Result<ServerSpec, Failure> {
    let here = own_address(members);
    let address = arguments.address.clone().unwrap_or_else(|| Host::Ip(here.ip).to_string());
    // The client port that is appended below would become a secure port.
    if address.contains(';') {
        let text =
            format!("--address {address}: expected HOST or HOST:PORT:PORT; set the client port with --port");
        return Err(Failure::new(Code::Invocation, text));
    }
    let free = |first: u16| (first..first + 100).find(|port| is_free(here.ip, *port)).unwrap_or(first);
    // Skip the colons inside a bracketed IPv6 address.
    let has_ports = address.rsplit(']').next().unwrap_or(&address).contains(':');
    let host = if has_ports { address.rsplitn(3, ':').last().unwrap_or(&address) } else { &address };
    let between =
        if has_ports { address.clone() } else { format!("{address}:{}:{}", free(2888), free(3888)) };
    let client = client_port.unwrap_or_else(|| free(2181));
    let line = ServerSpec::parse(id, &format!("{between};{host}:{client}"));
    let line =
        line.map_err(|error| Failure::new(Code::Invocation, format!("--address {address}: {error}")))?;
    let votes = !arguments.observer && (arguments.address.is_some() || here.shares_subnet);
    Ok(ServerSpec { role: if votes { PeerRole::Participant } else { PeerRole::Observer }, ..line })
}

/// Replaces the IP address in a new line with the name for it in the server's certificate, unless the certificate has
/// that address. The members would otherwise refuse the server after it has registered.
pub(super) fn use_certified_host(line: &mut ServerSpec, config: Config) -> Result<(), Failure> {
    let options = config.quorum_tls;
    if !config.quorum.tls || !options.hostname_verification || options.allow_reverse_dns {
        return Ok(());
    }
    let tls = TlsContext::load(options).map_err(|error| Failure::new(Code::Invocation, chain(&error)))?;
    let names = tls.server_certificate().map_or_default(|own| own.hosts());
    let hosts: Vec<_> = names.iter().filter(|name| !name.contains('*')).map(|name| Host::new(name)).collect();
    for address in line.addresses.iter_mut().filter(|address| !hosts.contains(&address.host)) {
        let ips = resolve(&address.host);
        let named = hosts.iter().find(|host| resolve(host).iter().any(|ip| ips.contains(ip)));
        address.host = named.cloned().ok_or_else(|| {
            let text = format!(
                "the members would refuse this server at {}, because its certificate is for {}. Pass --address with a \
                 host that the certificate is for",
                address.host,
                names.join(", ")
            );
            Failure::new(Code::Invocation, text)
        })?;
    }
    Ok(())
}

/// Returns an id for a new server that is higher than the ids of the current `members`. A former member may
/// have had that id, so use this only for the first server of a new ensemble that former members cannot
/// reach.
pub(in crate::commands::ensemble) fn free_id(members: &Members) -> ServerId {
    UsedIds::only(members).next(members)
}

/// Returns a member with a loopback or wildcard address, which other machines cannot reach.
pub(super) fn unreachable_member(members: &Members) -> Option<&ServerSpec> {
    let is_local = |host: &Host| match host {
        Host::Any => true,
        Host::Ip(ip) => ip.is_loopback() || ip.is_unspecified(),
        Host::Name(name) => name == "localhost",
    };
    members.servers.values().find(|server| server.addresses.iter().any(|at| is_local(&at.host)))
}

/// Returns the existing member, if any, that has the same address as the new server `own`. This can happen
/// when a server rejoins after losing its data.
pub(super) fn predecessor<'a>(members: &'a Members, own: &ServerSpec) -> Option<&'a ServerSpec> {
    // Many systems, notably Debian, resolve their own host name to a loopback address. A server that is given an
    // address such as 127.0.0.14 is one of several on its machine, and shares the ports but not the address.
    let mut own_ips = own.addresses.iter().flat_map(|at| resolve(&at.host));
    let is_one_of_several = own_ips.any(|ip| ip.is_ipv4() && ip.is_loopback() && ip != Ipv4Addr::LOCALHOST);
    let is_own_name = |host: &Host| {
        !is_one_of_several && matches!(host, Host::Name(_)) && resolve(host).iter().any(IpAddr::is_loopback)
    };
    let ports = |server: &ServerSpec| -> Vec<_> {
        server.addresses.iter().map(|at| (at.quorum_port, at.election_port)).collect()
    };
    members.servers.values().find(|there| {
        is_same_server_address(there, own)
            || ports(there) == ports(own) && there.addresses.iter().any(|at| is_own_name(&at.host))
    })
}

/// Returns an existing member, if any, that uses one of the new server's ports on the same host. This check
/// is needed because the leader does not detect such conflicts on loopback addresses.
pub(super) fn port_conflict<'a>(members: &'a Members, own: &ServerSpec) -> Option<&'a ServerSpec> {
    let own = endpoints(own);
    members.servers.values().find(|there| endpoints(there).iter().any(|at| own.contains(at)))
}

/// Returns the quorum, election and client endpoints (host and port) in a server's `server.N` line, skipping
/// wildcard hosts.
fn endpoints(server: &ServerSpec) -> Vec<Endpoint> {
    let mut all = Vec::new();
    for at in server.addresses.iter().filter(|at| !at.host.is_any()) {
        all.extend([at.quorum_port, at.election_port].map(|port| Endpoint::new(at.host.clone(), port)));
        all.extend(server.clients().filter(|client| client.host == at.host).cloned());
    }
    all
}

/// Returns the local IP address that this machine would use to connect to the ensemble members. No packets
/// are sent.
fn own_address(members: &Members) -> OwnAddress {
    let routes = zabra_system::proc_files::routes();
    let towards = |server: &ServerSpec| {
        let member = *resolve(&server.addresses.first()?.host).first()?;
        let any: IpAddr =
            if member.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // The port is arbitrary: connecting a UDP socket only selects the local address.
        socket.connect((member, 2888)).ok()?;
        let ip = socket.local_addr().ok()?.ip();
        Some(OwnAddress { ip, shares_subnet: is_same_subnet(ip, member, &routes) })
    };
    let addresses: Vec<_> = members.servers.values().filter_map(towards).collect();
    let best = addresses.iter().max_by_key(|address| (!address.ip.is_loopback(), address.shares_subnet));
    best.copied().unwrap_or(OwnAddress { ip: Ipv4Addr::LOCALHOST.into(), shares_subnet: false })
}

/// Returns whether a TCP port is free.
pub(super) fn can_bind(address: IpAddr, port: u16) -> bool {
    TcpListener::bind((address, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::ensemble::resolve::is_this_machine;

    fn members(text: &str) -> Members {
        Members::parse(text).unwrap()
    }

    #[test]
    fn address_with_a_client_port_is_refused() {
        let arguments = JoinArguments { address: Some("zoo4:1:2;3".to_owned()), ..JoinArguments::default() };
        let line =
            new_line(&arguments, &members("server.1=127.0.0.1:1:2"), ServerId::new(2), Some(3), can_bind);
        assert!(line.unwrap_err().text().contains("--port"));
    }

    #[test]
    fn new_server_gets_default_ports_and_routable_address() {
        let arguments = JoinArguments { address: Some("zoo4:1:2".to_owned()), ..JoinArguments::default() };
        let others = members("server.1=127.0.0.1:1:2");
        let own = new_line(&arguments, &others, ServerId::new(2), Some(5), can_bind).unwrap();
        assert_eq!(own.to_string(), "zoo4:1:2:participant;zoo4:5");
        let observer = JoinArguments { observer: true, ..JoinArguments::default() };
        let own = new_line(&observer, &others, ServerId::new(9), None, can_bind).unwrap();
        assert_eq!((own.role, own.id.get()), (PeerRole::Observer, 9));
        assert_eq!(own.addresses[0].host.to_string(), "127.0.0.1");
        assert!((2888..2988).contains(&own.addresses[0].quorum_port));
    }

    #[test]
    fn members_with_loopback_addresses_are_detected() {
        assert!(unreachable_member(&members("server.1=10.0.0.1:1:2\nserver.2=127.0.0.1:1:2")).is_some());
        assert!(unreachable_member(&members("server.1=10.0.0.1:1:2")).is_none());
        let own = |line: &str| ServerSpec::parse(ServerId::new(9), line).unwrap();
        // `localhost` stands in for a machine's own host name, which often resolves to a loopback address.
        let named = members("server.3=localhost:1:2");
        assert!(predecessor(&named, &own("10.0.0.3:1:2")).is_some());
        assert!(predecessor(&named, &own("10.0.0.3:1:3")).is_none());
        assert!(predecessor(&named, &own("127.0.0.14:1:2")).is_none());
        assert!(predecessor(&members("server.3=127.0.0.14:1:2"), &own("127.0.0.14:1:2")).is_some());
        assert!(is_this_machine(&Host::new("127.0.0.1")) && !is_this_machine(&Host::new("192.0.2.1")));
    }

    #[test]
    fn two_servers_using_the_same_port_on_the_same_host_are_reported_as_a_conflict() {
        let listed = members("server.1=a:1:2;a:3\nserver.2=b:1:2;localhost:3");
        let has_rival = |line: &str| {
            port_conflict(&listed, &ServerSpec::parse(ServerId::new(9), line).unwrap()).is_some()
        };
        assert!(has_rival("a:2:5") && has_rival("a:4:5;a:3"));
        assert!(!has_rival("a:4:5;a:6") && !has_rival("c:1:2;localhost:3"));
    }

    #[test]
    fn new_server_avoids_ports_assigned_to_other_members() {
        let arguments = JoinArguments { address: Some("127.0.0.1".into()), ..JoinArguments::default() };
        for host in ["127.0.0.1", "localhost"] {
            let others = members(&format!("server.1={host}:2888:1"));
            // Treat every port as free, so the test does not depend on what else is running.
            let own = new_line(&arguments, &others, ServerId::new(2), Some(5), |_, _| true).unwrap();
            assert_eq!(own.addresses[0].quorum_port, 2889, "{host}");
        }
    }
}
