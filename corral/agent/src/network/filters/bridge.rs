//! The anti-spoofing filter of a network's bridge. Each port may send frames only from its own addresses, and
//! receives only frames for those addresses.
//!
//! A secondary address has a MAC address of its own, which the filter exchanges for the NIC's. The ARP caches of other
//! guests therefore stay valid when the address moves to another VM, and other hosts fence it like any other address.

use std::fmt::Write as _;

use super::bridge6;
use super::kept_macs::{self, DHCP_CLIENT};
use crate::network::desired::layout::{Layout, Port, Role};
use crate::network::kernel::mac::Mac;
use crate::network::kernel::names::{NAT_PORT, TUNNEL_PORT, VXLAN, VXLAN_PORT};

/// The nftables expressions for two words of a DHCP message: its operation with its hardware type, and the end of the
/// padding after the client's MAC address.
const DHCP_KIND: &str = "@th,64,16";
const DHCP_PADDING: &str = "@th,400,16";

/// The rule that makes the bridge answer an ARP request to a single MAC address, with which a guest confirms a
/// neighbor. Recent kernels answer only broadcast requests.
const BROADCAST_ARP: &str = "arp operation request ether daddr set ff:ff:ff:ff:ff:ff";

/// The size of the IPv4 and TCP headers without options.
const TCP_HEADERS: u16 = 40;

/// Returns the script that replaces the filter. `ports` are the ports that may carry traffic.
///
/// The chains end with a `drop` rule instead of having that policy. While the kernel swaps two tables, it briefly
/// applies the policy of the emptied one. The swap also empties the old table's verdict map while packets are still
/// passing through that table, so plain rules repeat the map's entries.
pub(in crate::network) fn script(layout: &Layout, ports: &[(&str, Port)], router_mac: Mac) -> String {
    let router = layout.router;
    let [mut chains, mut dispatch, mut fallback, mut own, mut deliveries] = [const { String::new() }; 5];
    let (mut receivers, mut disguises) = (Vec::new(), String::new());
    for &(name, port) in ports {
        let mac = if port.role == Role::Router { router_mac } else { Mac::of(port.lease) };
        let rules = match port.role {
            Role::Router => {
                let _ = writeln!(deliveries, "    oifname \"{name}\" accept");
                from_router(layout)
            }
            _ => {
                receivers.push(format!("\"{name}\" . {mac} . {}", port.lease.0));
                from_nic(layout, name, port, router_mac)
            }
        };
        for lease in layout.secondaries_of(name) {
            let (ip, alias) = (lease.0, Mac::of(lease));
            let _ = writeln!(
                deliveries,
                "    oifname \"{name}\" ether daddr {alias} ip daddr {ip} ether daddr set {mac} accept"
            );
            let _ = writeln!(
                disguises,
                "    oifname \"{VXLAN}\" ether saddr {mac} ip saddr {ip} ether saddr set {alias}"
            );
            let _ = write!(own, "{alias}, ");
        }
        let _ = write!(chains, "  chain from_{name} {{\n    ether saddr != {mac} drop\n{rules}  }}\n");
        let _ = write!(dispatch, ", \"{name}\" : goto from_{name}");
        let _ = writeln!(fallback, "    iifname \"{name}\" goto from_{name}");
        let _ = write!(own, "{mac}, ");
    }
    if !disguises.is_empty() {
        let _ = write!(
            chains,
            "  chain disguise {{\n    type filter hook postrouting priority 0;\n{disguises}  }}\n"
        );
    }
    chains += &kept_macs::chains(layout, ports);
    // A container in a guest announces the segment size of its own MTU, and ICMP may never reach its peer.
    let mss = layout.mtu.saturating_sub(TCP_HEADERS);
    let elements = match receivers.is_empty() {
        true => String::new(),
        false => format!(" elements = {{ {} }};", receivers.join(", ")),
    };
    let not_ours = if own.is_empty() { own } else { format!("ether saddr {{ {own}}} drop") };
    let [admit6, deliver6] = ["admit6", "deliver6"]
        .map(|chain| layout.ipv6.map_or_default(|_| format!("    ether type ip6 goto {chain}\n")));
    chains.extend(layout.ipv6.map(|subnet| bridge6::chains(&subnet, layout.mtu, ports, router_mac)));
    // DHCP replies may be addressed to the IP broadcast address. Only admitted ports have a forwarding entry, so
    // no other port gets them.
    format!(
        r#"add table bridge corral
delete table bridge corral
table bridge corral {{
  set receivers {{ type ifname . ether_addr . ipv4_addr;{elements} }}
{chains}  chain from_{VXLAN} {{
    {not_ours}
    ether type ip accept
    drop
  }}
  chain admit {{
    type filter hook prerouting priority -300;
{admit6}    ether type != {{ ip, arp }} drop
    iifname vmap {{ "{VXLAN}" : goto from_{VXLAN}{dispatch} }}
    iifname "{VXLAN}" goto from_{VXLAN}
{fallback}    drop
  }}
  chain deliver {{
    type filter hook forward priority -300;
{deliver6}    ether type != ip drop
    ether type ip tcp flags syn tcp option maxseg size set {mss}
    oifname . ether daddr . ip daddr @receivers accept
    oifname "{VXLAN}" iifname != "{NAT_PORT}" accept
{deliveries}    oifname != "{VXLAN}" ether saddr {router_mac} ip saddr {router} udp sport 67 udp dport 68 accept
    drop
  }}
  chain to_bridge {{
    type filter hook input priority -300;
    drop
  }}
}}
"#
    )
}

/// Returns the nftables rules for frames sent by the network's router. DHCP replies are rewritten to unicast,
/// because the bridge does not forward broadcasts.
fn from_router(layout: &Layout) -> String {
    let router = layout.router;
    let reply = format!("ip saddr {router} udp sport 67 udp dport 68");
    let mut rules = format!("    {BROADCAST_ARP}\n    {reply} @ll,0,48 set {DHCP_CLIENT}\n");
    if layout.is_shared && !layout.additional.is_empty() {
        let _ = writeln!(rules, "    {reply} {}", rewrite_dhcp((0x0206, 0xfffa), (0x0201, 0)));
    }
    rules + "    accept\n"
}

/// Returns the statements that change the words [`DHCP_KIND`] and [`DHCP_PADDING`] of a DHCP message.
///
/// libvirt cannot give one reservation other options than the rest. The requests of an additional NIC therefore get
/// the hardware type 6, by which libvirt's DHCP server [withholds](crate::libvirt::xml::network) the router and DNS, and the
/// replies get the type 1 back. The padding makes up for the difference, so that the UDP checksum stays valid.
fn rewrite_dhcp(from: (u16, u16), to: (u16, u16)) -> String {
    format!(
        "{DHCP_KIND} {:#x} {DHCP_PADDING} {:#x} {DHCP_KIND} set {:#x} {DHCP_PADDING} set {:#x}",
        from.0, from.1, to.0, to.1
    )
}

/// Returns the anti-spoofing rules for frames from a bridge port that may use only its own addresses, such as a
/// VM's NIC.
///
/// The bridge answers ARP requests itself. Requests for the sender's own address are dropped, because a DHCP client
/// would take the answer for a conflict. A DHCP request must name its sender, or a guest could decline the address
/// of another.
fn from_nic(layout: &Layout, name: &str, port: Port, router_mac: Mac) -> String {
    let (Layout { router, range, .. }, address, mac) = (layout, port.lease.0, Mac::of(port.lease));
    let dhcp_request = format!(
        "ip saddr {{ 0.0.0.0, {address} }} ip daddr {{ 255.255.255.255, {router} }} udp dport 67 {DHCP_CLIENT} {mac:#x}"
    );
    let guest_mac = layout.kept_macs.get(name).copied().unwrap_or(mac);
    let secondaries: String = layout.secondaries_of(name).map(|lease| format!(", {}", lease.0)).collect();
    let own =
        if secondaries.is_empty() { address.to_string() } else { format!("{{ {address}{secondaries} }}") };
    let mut rules = format!("    {BROADCAST_ARP}\n");
    if layout.is_shared && layout.additional.contains(&port.lease) {
        let _ = writeln!(rules, "    {dhcp_request} {}", rewrite_dhcp((0x0101, 0), (0x0106, 0xfffa)));
    }
    format!(
        "{rules}    arp saddr ether {guest_mac} arp saddr ip {own} arp daddr ip != {own} accept
    {dhcp_request} ether daddr set {router_mac} accept
    udp dport {{ 67, 68 }} drop
    ip daddr != {range} udp dport {{ {VXLAN_PORT}, {TUNNEL_PORT} }} drop
    ip saddr {own} accept
    drop
"
    )
}
