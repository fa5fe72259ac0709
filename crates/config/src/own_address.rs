//! Resolves the ensemble members' host names, to determine which member runs on this machine and whether
//! other machines can reach that member.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use zabra_types::ServerId;

use super::conflicts::is_loopback;
use super::settings::{Endpoint, Host, Members, ServerSpec};
use crate::address;

/// The total time allowed for resolving members' host names. It is short because the result is only used for
/// hints in messages.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's host and the addresses that it resolves to.
struct ResolvedHost {
    id: ServerId,
    host: Host,
    addresses: Vec<IpAddr>,
}

/// A host name that resolves only to loopback addresses on this machine.
#[derive(Debug)]
pub(super) struct LoopbackName {
    pub(super) name: String,
    /// The first address that the name resolves to.
    pub(super) address: IpAddr,
}

/// Returns the only member that has an address on this machine, or `None` if there is not exactly one.
pub(super) fn only_member_here(membership: &Members) -> Option<ServerId> {
    let mut here = None;
    for found in resolve_hosts(membership.servers.values()) {
        let is_here = found.addresses.into_iter().any(is_local_address);
        match here {
            Some(other) if is_here && other != found.id => return None,
            _ if is_here => here = Some(found.id),
            _ => {}
        }
    }
    here
}

/// Returns those of this server's host names that resolve only to loopback addresses, provided that other
/// members run on other machines. This is common on Debian, which maps the machine's name to `127.0.1.1` in
/// `/etc/hosts`. Hosts written as loopback addresses are checked in [`super::conflicts`].
pub(super) fn loopback_names(own: ServerId, membership: &Members) -> Vec<LoopbackName> {
    let names: Vec<_> = resolve_hosts(membership.servers.get(&own))
        .filter(|found| !is_loopback(&found.host) && found.addresses.iter().all(IpAddr::is_loopback))
        .filter_map(|ResolvedHost { host, addresses, .. }| match host {
            Host::Name(name) => addresses.first().map(|&address| LoopbackName { name, address }),
            Host::Any | Host::Ip(_) => None,
        })
        .collect();
    let others = membership.servers.values().filter(|server| server.id != own);
    let is_elsewhere = |ip: &IpAddr| !ip.is_unspecified() && !is_local_address(*ip);
    if names.is_empty() || !resolve_hosts(others).any(|found| found.addresses.iter().any(is_elsewhere)) {
        return Vec::new();
    }
    names
}

/// Returns this machine's host name.
pub(super) fn machine_name() -> Option<Host> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(Host::new(name.trim())).filter(|host| !name.trim().is_empty() && !host.is_any())
}

/// Resolves all hosts of `servers` in parallel. Hosts that do not resolve in time are omitted.
fn resolve_hosts<'a>(
    servers: impl IntoIterator<Item = &'a ServerSpec>,
) -> impl Iterator<Item = ResolvedHost> {
    let (sender, receiver) = mpsc::channel();
    for server in servers {
        for address in &server.addresses {
            let (tell, id, host) = (sender.clone(), server.id, address.host.clone());
            // The thread is detached, so a slow DNS server cannot block the caller.
            let _ = thread::Builder::new().spawn(move || {
                let addresses = address::resolve_endpoint(&Endpoint::new(host.clone(), 0));
                let addresses = addresses.into_iter().flatten().map(|address| address.ip()).collect();
                tell.send(ResolvedHost { id, host, addresses })
            });
        }
    }
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    std::iter::from_fn(move || receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok())
}

/// Returns whether `ip` is a local address, by trying to bind it.
fn is_local_address(ip: IpAddr) -> bool {
    !ip.is_unspecified() && UdpSocket::bind(SocketAddr::new(ip, 0)).is_ok()
}
