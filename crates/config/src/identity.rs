//! Decides whether two `server.N` lines name the same server. The running server and the
//! `zabra server --join` command share this code so that they always agree.

use std::net::{IpAddr, ToSocketAddrs};

use zabra_types::{Host, ServerSpec};

/// The name of the file in `dataDir` where a server started with `zabra server --join` stores its `server.N`
/// line until it has joined the ensemble.
pub const JOINING: &str = "joining";

/// Returns whether two `server.N` lines refer to the same server, even if one uses a host name and the other
/// an IP address.
pub fn is_same_server_address(one: &ServerSpec, other: &ServerSpec) -> bool {
    one.addresses.iter().any(|a| {
        let mut others = other.addresses.iter();
        others.any(|b| {
            (a.quorum_port, a.election_port) == (b.quorum_port, b.election_port)
                && is_same_host(&a.host, &b.host)
        })
    })
}

/// Returns whether two hosts are the same, resolving host names if necessary.
pub fn is_same_host(one: &Host, other: &Host) -> bool {
    one == other || resolve(one).iter().any(|ip| resolve(other).contains(ip))
}

/// Returns the IP addresses of a host, or an empty list if the lookup fails.
pub fn resolve(host: &Host) -> Vec<IpAddr> {
    match host {
        Host::Any => Vec::new(),
        Host::Ip(ip) => vec![*ip],
        Host::Name(name) => (name.as_str(), 0)
            .to_socket_addrs()
            .map_or_else(|_| Vec::new(), |found| found.map(|address| address.ip()).collect()),
    }
}
