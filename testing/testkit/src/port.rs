//! Loopback port allocation that avoids collisions between parallel tests.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The range from which test ports are chosen. It is below the kernel's ephemeral port range, so an outgoing
/// connection can never occupy a server's port while that server restarts.
const PORTS: Range<u16> = 10_000..32_000;
const ATTEMPTS: usize = 100;

/// The UDP sockets with which this process reserves its test ports. The operating system releases them when
/// the process exits.
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns an unused loopback TCP port and reserves it until this process exits.
///
/// The reservation is a UDP socket bound to the same port number. `interop/harness.py` and
/// `testing/console/rig.mjs` follow the same convention, so no other test picks the port, even while the
/// server that uses it is down.
///
/// # Errors
/// No free port was found.
pub fn free_port() -> io::Result<u16> {
    free_ports(1).map(|ports| ports.start)
}

/// Returns `count` consecutive ports, each reserved as by [`free_port`].
///
/// # Errors
/// Fails if `count` is zero or too large, or if there are not enough consecutive free ports.
pub fn free_ports(count: u16) -> io::Result<Range<u16>> {
    let available = PORTS.end - PORTS.start;
    if !(1..=available).contains(&count) {
        let message = format!("cannot reserve {count} ports: ask for 1 to {available}");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    let first = free_ports_at(&(0..count).collect::<Vec<_>>())?;
    Ok(first..first + count)
}

/// Returns a port number such that the ports at all `offsets` from it are reserved as by [`free_port`].
///
/// Reserve only the ports that a test uses. `cargo test` runs hundreds of tests in one process, whose
/// reservations leave no long gaps and each hold a file descriptor.
///
/// # Errors
/// No such port was found.
pub fn free_ports_at(offsets: &[u16]) -> io::Result<u16> {
    let (count, span) = (offsets.len(), offsets.iter().copied().max().unwrap_or(0));
    let choices = (PORTS.end - PORTS.start).checked_sub(span).filter(|choices| *choices > 0);
    let choices = choices.ok_or(io::ErrorKind::InvalidInput)?;
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for _ in 0..ATTEMPTS {
        // Each `RandomState` has a different seed, which saves a dependency on a random number crate.
        let offset = RandomState::new().hash_one(()) % u64::from(choices);
        let first = PORTS.start + offset as u16;
        match offsets.iter().map(|offset| claim(first + offset)).collect::<io::Result<Vec<_>>>() {
            Ok(claims) => {
                CLAIMS.lock().unwrap_or_else(PoisonError::into_inner).extend(claims);
                return Ok(first);
            }
            Err(error) => last_error = error,
        }
    }
    let message = format!("cannot reserve {count} loopback port(s) in {PORTS:?}: {last_error}");
    Err(io::Error::new(last_error.kind(), message))
}

fn claim(port: u16) -> io::Result<UdpSocket> {
    let address = (Ipv4Addr::LOCALHOST, port);
    let claim = UdpSocket::bind(address)?;
    TcpListener::bind(address)?;
    Ok(claim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_cannot_be_claimed_twice() {
        let port = free_port().unwrap();
        assert!(PORTS.contains(&port));
        assert_eq!(claim(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn free_ports_reserves_every_port_in_the_range() {
        let ports = free_ports(4).unwrap();
        assert_eq!(ports.len(), 4);
        assert!(ports.into_iter().all(|port| claim(port).is_err()));
    }

    #[test]
    fn a_port_with_a_tcp_listener_cannot_be_claimed() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(claim(listener.local_addr().unwrap().port()).is_err());
    }

    #[test]
    fn free_ports_rejects_zero_or_too_many_ports() {
        for count in [0, u16::MAX] {
            assert_eq!(free_ports(count).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
    }
}
