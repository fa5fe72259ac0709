//! The nftables table `replies`, which ends the answers on a connection that no rule allows any more.
//!
//! The gateway's main table checks the packets of the side that opened a connection. The other side could go on
//! sending, as a UDP stream does. This table applies the same rules to those packets, by the addresses and ports with
//! which their connection was opened. Deleting the tracked connection would not do, because the next packet would open
//! a new one in the other direction.

use corral_model::{BalancerProtocol, Cidr, Traffic};

use super::plan::{Address, GatewayPlan, INNER};
use super::ruleset::{chain, matching, ports};

/// The rules that let all packets pass except replies. ICMP is only ever sent in answer to another packet.
const ONLY_REPLIES: [&str; 3] =
    ["ct direction original accept", "meta l4proto icmp accept", "oifname \"lo\" accept"];

/// Returns the script that atomically replaces the table.
pub(super) fn render(plan: &GatewayPlan) -> String {
    let name = |address: &Address| format!("firewall_{:08x}", address.ip.to_bits());
    let mut incoming = Vec::from(ONLY_REPLIES.map(String::from));
    incoming
        .extend(plan.addresses.iter().map(|it| format!("ct original ip daddr {} goto {}", it.ip, name(it))));
    // `postrouting` also sees the packets of the load balancers, which are not forwarded.
    let mut chains = chain("incoming", "type filter hook postrouting priority 0", incoming);
    chains.extend(plan.addresses.iter().map(|address| chain(&name(address), "", firewall(plan, address))));
    if plan.is_router() && !(plan.egress_allowed && plan.egress.is_empty()) {
        chains += &chain("outgoing", "type filter hook forward priority 0", egress(plan));
    }
    format!("table ip replies {{}}\ndelete table ip replies\ntable ip replies {{\n{chains}}}\n")
}

fn firewall(plan: &GatewayPlan, address: &Address) -> Vec<String> {
    let restricted = plan.balancers.iter().filter(|it| it.ip == address.ip && !it.sources.is_empty());
    let strangers = restricted.map(|service| {
        let transport = if service.protocol == BalancerProtocol::Udp { "udp" } else { "tcp" };
        let others = matching("ct original ip saddr !=", &service.sources);
        format!("meta l4proto {transport} ct original proto-dst {} {others}drop", service.public_port)
    });
    let open = address.openings.iter().filter_map(|(kind, sources)| rule(sources, &[], *kind, "accept"));
    strangers.chain(open).chain(["drop".into()]).collect()
}

fn egress(plan: &GatewayPlan) -> Vec<String> {
    let (exception, policy) = if plan.egress_allowed { ("drop", "accept") } else { ("accept", "drop") };
    let mut rules = Vec::from(ONLY_REPLIES.map(String::from));
    rules.extend([format!("iifname \"{INNER}*\" accept"), "ct status dnat accept".into()]);
    rules.extend(
        plan.egress.iter().filter_map(|it| rule(&it.sources, &it.destinations, it.traffic, exception)),
    );
    rules.push(policy.into());
    rules
}

/// Renders a rule for the connections from `sources` to `destinations`. An empty list matches every address.
fn rule(sources: &[Cidr], destinations: &[Cidr], traffic: Traffic, verdict: &str) -> Option<String> {
    let traffic = match traffic {
        Traffic::Icmp { .. } => return None,
        Traffic::All => String::new(),
        Traffic::Protocol(number) => format!("meta l4proto {number} "),
        Traffic::Ports { transport, ports: range } => {
            let range = range.map(|range| format!("ct original proto-dst {} ", ports(range)));
            format!("meta l4proto {} {}", transport.name(), range.unwrap_or_default())
        }
    };
    let (from, to) =
        (matching("ct original ip saddr", sources), matching("ct original ip daddr", destinations));
    Some(format!("{from}{to}{traffic}{verdict}"))
}
