//! Recognizes the IP addresses of this host.

use std::io;
use std::net::{IpAddr, Ipv6Addr, UdpSocket};

/// Whether `address` belongs to this host at present, on any interface. No packet is sent.
pub(crate) fn is_own(address: IpAddr) -> io::Result<bool> {
    let socket = match UdpSocket::bind((address, 0)) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => return Ok(false),
        bound => bound?,
    };
    // With the sysctl `ip_nonlocal_bind`, every address can be bound, so check the routing table too.
    let target = socket.local_addr()?;
    if address.is_ipv4() {
        // Linux finds no route from a source address that it does not have.
        return match socket.connect(target) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NetworkUnreachable | io::ErrorKind::InvalidInput
                ) =>
            {
                Ok(false)
            }
            connected => connected.map(|()| true),
        };
    }
    // An IPv6 connect does not validate the source address. Instead, check whether the kernel picks `address`
    // as the source for reaching `address`, which it does only for local addresses.
    let unbound = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
    unbound.connect(target)?;
    Ok(unbound.local_addr()?.ip() == address)
}
