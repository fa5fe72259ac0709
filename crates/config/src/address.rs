//! Name resolution for endpoints.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use crate::{Endpoint, Host};

/// Resolves an endpoint to socket addresses. May block on DNS.
///
/// For [`Host::Any`], the IPv6 wildcard comes first: when bound without `IPV6_V6ONLY` it accepts both IPv4
/// and IPv6, like a Java wildcard socket. The IPv4 wildcard is the fallback for hosts without IPv6.
///
/// # Errors
/// Fails if the host name cannot be resolved.
pub fn resolve_endpoint(endpoint: &Endpoint) -> io::Result<Vec<SocketAddr>> {
    let port = endpoint.port;
    match &endpoint.host {
        Host::Any => Ok(vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]),
        Host::Ip(ip) => Ok(vec![SocketAddr::new(*ip, port)]),
        Host::Name(name) => Ok((name.as_str(), port).to_socket_addrs()?.collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_resolves_to_the_dual_stack_address_first() {
        let addresses = resolve_endpoint(&Endpoint::any(1)).unwrap();
        assert_eq!(addresses, ["[::]:1".parse().unwrap(), "0.0.0.0:1".parse().unwrap()]);
    }
}
