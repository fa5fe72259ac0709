//! Serves this host's VMs in the shared network, whose router is the host itself.
//!
//! The agent does not bind ports 80 and 8080, because the host's own web server could then not start. It redirects the
//! guests' connections instead, and only while the host uses neither port.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use corral_model::{Lease, Network};
use parking_lot::Mutex;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::claim::Claim;
use super::server::{ProblemLog, Server, bind, listen};
use super::taps::{self, Taps};
use crate::libvirt::xml::NETWORK;
use crate::network::desired::view::View;
use crate::network::host::nat;
use crate::network::kernel::names::{
    METADATA_LISTEN_PORT, METADATA_PORT, NAT_INTERFACE, Names, PASSWORD_PORT, TO_METADATA,
};
use crate::network::kernel::program;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How often the rules are loaded again, to undo changes by other programs.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// The name of the nftables tables, of which the host has two and the shared network's namespace has one.
const TABLE: &str = "corral_metadata";

const LLMNR_PORT: u16 = 5355;
const NETBIOS_NAME_PORT: u16 = 137;

pub(super) async fn run(
    server: &Arc<Server>,
    names: Option<&Names>,
    mut views: watch::Receiver<Option<View>>,
) {
    let network = nat::shared_network(&server.store, server.zone).await;
    if names.is_some() && views.wait_for(Option::is_some).await.is_err() {
        return;
    }
    let (namespace, mut log) = (names.map(|names| names.network(network.id)), ProblemLog::new("guests"));
    let listener = loop {
        let error = match TcpSocket::new_v4().and_then(|socket| listen(socket, network.router)) {
            Ok(listener) => break listener,
            Err(error) => error,
        };
        log.update(Some(format!("cannot listen on {}:{METADATA_LISTEN_PORT}: {error}", network.router)));
        replace_rules(namespace.as_deref(), &neighbor_rules(&network, None)).await;
        sleep(REPAIR_INTERVAL).await;
    };
    let taps = Mutex::new(Some(Taps::new()));
    let identify = |lease: Lease| match &*taps.lock() {
        None => Claim::in_view(views.borrow().as_ref()?, network.id, lease),
        Some(taps) => {
            let &(_, instance) = taps.get(&lease)?;
            Some(Claim { instance, host: server.host, network: network.id, lease, public: None })
        }
    };
    let redirection = Redirection { server, network, namespace, taps: &taps, loaded: None };
    tokio::join!(server.serve(listener, identify), redirection.maintain(&views, log));
}

/// The rules that lead the guests' connections to the listener.
struct Redirection<'a> {
    server: &'a Server,
    network: Network,
    /// The shared network's namespace, if this host can have one.
    namespace: Option<String>,
    /// The taps that the loaded rules admit, or `None` if the rules admit the shared network's namespace.
    taps: &'a Mutex<Option<Taps>>,
    /// The host's script and the identity of the namespace when the rules were last loaded, and that time.
    loaded: Option<((String, Option<u64>), Instant)>,
}

impl Redirection<'_> {
    async fn maintain(mut self, views: &watch::Receiver<Option<View>>, mut log: ProblemLog) -> ! {
        loop {
            let is_overlay = views.borrow().as_ref().is_some_and(|view| view.networking.overlay);
            log.update(self.update(is_overlay).await.err().map(|error| error.to_string()));
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn update(&mut self, is_overlay: bool) -> io::Result<()> {
        let router = self.network.router;
        // cloud-init sets any text from port 8080 as the password, so port 80 must not be served without that port.
        if let Some(port) = [METADATA_PORT, PASSWORD_PORT].into_iter().find(|&port| is_used(router, port)) {
            if self.is_due(&(String::new(), None)) {
                replace_rules(self.namespace.as_deref(), &neighbor_rules(&self.network, None)).await;
                self.loaded = Some(((String::new(), None), Instant::now()));
            }
            return Err(io::Error::other(format!(
                "another program listens on {router}:{port}; make that program listen only on the host's other addresses"
            )));
        }
        let known = self.taps.lock().clone().unwrap_or_default();
        let taps = if is_overlay { None } else { Some(taps::refresh(self.server, &known).await?) };
        let identity = self.namespace.as_deref().and_then(program::namespace_identity);
        let wanted = (host_rules(&self.network, taps.as_ref()), identity);
        if !self.is_due(&wanted) {
            *self.taps.lock() = taps;
            return Ok(());
        }
        self.loaded = None;
        program::nft(None, &wanted.0).await.map_err(io::Error::other)?;
        *self.taps.lock() = taps;
        if identity.is_some() {
            program::nft(self.namespace.as_deref(), &exemption(router)).await.map_err(io::Error::other)?;
        }
        self.loaded = Some((wanted, Instant::now()));
        Ok(())
    }

    fn is_due(&self, wanted: &(String, Option<u64>)) -> bool {
        self.loaded.as_ref().is_none_or(|(loaded, at)| loaded != wanted || at.elapsed() >= REPAIR_INTERVAL)
    }
}

/// Returns whether a program on this host listens on a port of the router's address. The probe does not listen, so
/// it takes the port from no server.
fn is_used(router: Ipv4Addr, port: u16) -> bool {
    let bound = TcpSocket::new_v4().and_then(|socket| bind(&socket, router, port));
    bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

/// Removes the rules from the host and from the shared network's namespace, if they exist.
pub(in crate::network) async fn remove_rules(namespace: Option<&str>) {
    replace_rules(namespace, "").await;
}

/// Removes the rules, and loads `script` on the host in the same transaction.
async fn replace_rules(namespace: Option<&str>, script: &str) {
    let mut result = Ok(());
    if namespace.is_some_and(program::is_mounted) {
        result = program::nft(namespace, &removal("ip")).await;
    }
    if let Err(error) = result.and(program::nft(None, &(removal("ip") + &removal("bridge") + script)).await) {
        tracing::debug!(%error, "failed to replace the nftables tables {TABLE}");
    }
}

fn removal(family: &str) -> String {
    format!("add table {family} {TABLE}\ndelete table {family} {TABLE}\n")
}

/// Returns the script that redirects the guests' connections, and confines each address to one port of libvirt's
/// bridge. That port is the address's tap, or without `taps` the link to the shared network's namespace.
///
/// libvirt's own filter does not suffice, because a VM can run without it, and the bridge floods frames.
pub(super) fn host_rules(network: &Network, taps: Option<&Taps>) -> String {
    let router = network.router;
    let stranger = |interface: &str, address: &str| match taps {
        None => format!("{interface}name != \"{NAT_INTERFACE}\""),
        Some(_) => format!("{interface} . ip {address} != @taps"),
    };
    let elements = taps.into_iter().flatten().map(|(lease, (index, _))| format!("{index} . {}", lease.0));
    let elements = match elements.collect::<Vec<_>>().join(", ") {
        list if list.is_empty() => list,
        list => format!(" elements = {{ {list} }};"),
    };
    let (public, own) = (format!("{METADATA_PORT}, {PASSWORD_PORT}"), METADATA_LISTEN_PORT);
    format!(
        r#"{}{}table ip {TABLE} {{
  chain from_guests {{
    type nat hook prerouting priority -110;
    iifname "{NETWORK}" ip daddr {router} tcp dport {{ {public} }} dnat to {router}:{own}
  }}
  chain from_others {{
    type filter hook prerouting priority -120;
    ip daddr {router} tcp dport {own} drop
  }}
}}
table bridge {TABLE} {{
  set taps {{ type iface_index . ipv4_addr;{elements} }}
  chain requests {{
    type filter hook input priority 0;
    ip daddr {router} tcp dport {{ {public}, {own} }} {} drop
  }}
  chain responses {{
    type filter hook output priority 0;
    ip saddr {router} tcp sport {{ {public}, {own} }} {} drop
  }}
}}
{}"#,
        removal("ip"),
        removal("bridge"),
        stranger("iif", "saddr"),
        stranger("oif", "daddr"),
        neighbor_rules(network, taps),
    )
}

/// Returns the script that keeps a guest on libvirt's bridge from answering for the service's name. cloud-init takes
/// its data from any address to which that name resolves.
///
/// Resolvers look up a name without a domain by LLMNR or NetBIOS. They use mDNS only for `.local`, so mDNS may pass.
/// The chain `routed` stops answers that a guest sends through the router. `from_guest` repeats the parts of libvirt's
/// filter that keep a guest from acting as the DHCP or DNS server.
///
/// The hooks see all bridges of the host, and not every kernel can match a bridge's name. The rules therefore select
/// frames by address or by tap.
pub(super) fn neighbor_rules(network: &Network, taps: Option<&Taps>) -> String {
    let (router, range) = (network.router, format!("{}/{}", network.address, network.prefix));
    let indexes: Vec<_> = taps.into_iter().flatten().map(|(_, (index, _))| index.to_string()).collect();
    let from_taps = match indexes.join(", ") {
        list if list.is_empty() => list,
        list => format!("iif {{ {list} }} jump from_guest"),
    };
    format!(
        r"table bridge {TABLE} {{
  chain name_lookups {{
    udp dport {{ {NETBIOS_NAME_PORT}, {LLMNR_PORT} }} drop
    udp sport {{ {NETBIOS_NAME_PORT}, {LLMNR_PORT} }} drop
    tcp dport {LLMNR_PORT} drop
  }}
  chain from_guest {{
    ether type != {{ ip, arp }} drop
    arp saddr ip {router} drop
    ip saddr {router} drop
    udp dport 68 drop
  }}
  chain bridged {{
    type filter hook forward priority 0;
    ip saddr {range} jump name_lookups
    ip daddr {range} jump name_lookups
    {from_taps}
  }}
  chain routed {{
    type filter hook input priority 0;
    ip daddr {range} ip daddr != {router} jump name_lookups
  }}
}}
"
    )
}

/// Returns the script that exempts the service from security groups. A permanent exemption would also open a web
/// server on the host to VMs whose groups forbid that.
fn exemption(router: Ipv4Addr) -> String {
    format!(
        "{}table ip {TABLE} {{
  chain exempt {{
    type filter hook forward priority -1;
    ip daddr {router} tcp dport {{ {METADATA_PORT}, {PASSWORD_PORT} }} meta mark set meta mark | {TO_METADATA}
  }}
}}
",
        removal("ip")
    )
}
