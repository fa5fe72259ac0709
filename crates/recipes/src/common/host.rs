//! Finds this host's IP address, which recipes store in their znodes by default to identify the creator.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use bytes::Bytes;
use zabra_client::Client;

/// Returns the local IP address through which this host reaches the server, as text. Like Curator, the
/// recipes use this address as the default data of their znodes.
///
/// Returns an empty value if the client is not connected.
pub(crate) fn local_address(client: &Client) -> Bytes {
    client.server().and_then(address_towards).map_or_default(Bytes::from)
}

/// Returns the local IP address that this host would use to reach `server`. The address is found by
/// connecting a UDP socket, which sends no packets.
fn address_towards(server: SocketAddr) -> Option<String> {
    let any = match server {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(server).ok()?;
    Some(socket.local_addr().ok()?.ip().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_address_used_to_reach_a_loopback_server_is_the_loopback_address() {
        assert_eq!(address_towards(SocketAddr::from(([127, 0, 0, 1], 2181))).as_deref(), Some("127.0.0.1"));
    }
}
