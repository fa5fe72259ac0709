//! Renders the nftables table `ip6 gateway`: the firewall and the egress policy of a dual-stack network, or the ACLs of
//! a VPC's dual-stack tiers.
//!
//! Rules match a connection's original addresses and port, and are checked for every packet in both directions.
//! Deleting a rule therefore ends the connections that it allowed.

use corral_model::{Cidr6, Direction, Ports, Traffic};

use super::plan::{GatewayPlan, INNER, Inner, OUTER};
use super::ruleset::{self, chain, ports, set};

/// The metadata services of cloud providers that are not link-local. The hosts may be VMs of such a provider.
const PROVIDER_METADATA: [&str; 2] = ["fd00:ec2::254", "fd20:ce::254"];

/// The script that deletes the table, if it exists.
pub(super) const REMOVAL: &str = "table ip6 gateway {}\ndelete table ip6 gateway\n";

/// Returns the script that atomically replaces the table's contents, or nothing if the gateway has no IPv6.
pub(super) fn render(plan: &GatewayPlan) -> String {
    let subnets: Vec<_> = plan.dual_stack().map(|(_, subnet)| subnet.range).collect();
    if subnets.is_empty() {
        return String::new();
    }
    let guests: Vec<_> = (plan.dual_stack())
        .flat_map(|(inner, subnet)| inner.guests.values().map(move |guest| subnet.guest(guest.lease)))
        .collect();
    let guests = if guests.is_empty() { String::new() } else { format!(" elements = {};", set(guests)) };
    let screen = vec![format!("iifname \"{OUTER}\" ip6 saddr {} drop", set(subnets))];
    let mut chains = vec![
        chain("screen", "type filter hook prerouting priority -300", screen),
        chain("input", "type filter hook input priority 0", input()),
        chain("forward", "type filter hook forward priority 0", forward(plan)),
    ];
    for (number, (inner, _)) in plan.dual_stack().enumerate() {
        chains.push(chain(&format!("ingress_{number}"), "", rules(plan, inner, Direction::Ingress)));
        chains.push(chain(&format!("egress_{number}"), "", rules(plan, inner, Direction::Egress)));
    }
    // The table keeps its hooks, because a packet can miss both the old and the new hook when a table is deleted.
    format!(
        "table ip6 gateway {{ set guests {{ type ipv6_addr; }}; }}
flush table ip6 gateway
flush set ip6 gateway guests
table ip6 gateway {{
  set guests {{ type ipv6_addr;{guests} }}
{}}}
",
        chains.concat()
    )
}

fn input() -> Vec<String> {
    vec![
        "iifname \"lo\" accept".into(),
        "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, echo-request } accept"
            .into(),
        format!("iifname \"{INNER}*\" icmpv6 type nd-router-solicit accept"),
        "ct state related accept".into(),
        "drop".into(),
    ]
}

fn forward(plan: &GatewayPlan) -> Vec<String> {
    let mut rules = vec![
        "ct state { invalid, untracked } drop".to_owned(),
        format!("iifname \"{OUTER}\" oifname \"{OUTER}\" drop"),
        format!("iifname != \"{OUTER}\" ip6 saddr != @guests drop"),
        // A scan of the subnet would otherwise fill the kernel's neighbor table, which all namespaces share.
        format!("oifname != \"{OUTER}\" ip6 daddr != @guests drop"),
        "meta l4proto icmpv6 ct state related accept".into(),
        // A reply has another ICMPv6 type than the request that the rules have matched.
        "meta l4proto icmpv6 ct direction reply accept".into(),
        format!("ip6 daddr {} drop", set(PROVIDER_METADATA)),
    ];
    // A host can get an IPv6 address at any time from a router advertisement, so its ports are closed everywhere.
    rules.extend(plan.site.cluster_ports.iter().map(|range| {
        let range = ports(Ports { first: *range.start(), last: *range.end() });
        format!("oifname \"{OUTER}\" ct direction original meta l4proto {{ tcp, udp }} th dport {range} drop")
    }));
    for (number, (_, subnet)) in plan.dual_stack().enumerate() {
        rules.push(format!("ct original ip6 saddr {} jump egress_{number}", subnet.range));
        rules.push(format!("ct original ip6 daddr {} jump ingress_{number}", subnet.range));
    }
    rules
}

/// Returns the rules for the connections that enter or leave `network`. The first matching rule decides.
fn rules(plan: &GatewayPlan, network: &Inner, direction: Direction) -> Vec<String> {
    let (is_egress, all) = (direction == Direction::Egress, &[Cidr6::ALL][..]);
    // An egress rule for IPv4 closes IPv6 too, as in CloudStack, because "deny all" is usually written as 0.0.0.0/0.
    let has_egress_rules = network.acl.iter().any(|rule| rule.direction == Direction::Egress);
    let is_open = is_egress && if plan.is_vpc { !has_egress_rules } else { plan.egress_allowed };
    let firewall = plan.ipv6_rules.iter().filter(|rule| !plan.is_vpc && rule.is_egress == is_egress);
    let firewall = firewall.map(|it| rule(&it.sources, &it.destinations, it.traffic, !is_open));
    let acl = network.acl.iter().filter(|rule| rule.direction == direction && !rule.peers6.is_empty());
    let acl = acl.map(|it| match is_egress {
        true => rule(all, &it.peers6, it.traffic, it.allows),
        false => rule(&it.peers6, all, it.traffic, it.allows),
    });
    firewall.chain(acl).chain((!is_open).then(|| "drop".into())).collect()
}

fn rule(sources: &[Cidr6], destinations: &[Cidr6], traffic: Traffic, allows: bool) -> String {
    let traffic = match traffic {
        Traffic::Ports { transport, ports: Some(range) } => {
            format!("meta l4proto {} ct original proto-dst {} ", transport.name(), ports(range))
        }
        Traffic::Icmp { .. } => ruleset::traffic(traffic).replace("icmp", "icmpv6"),
        _ => ruleset::traffic(traffic),
    };
    let (sources, destinations, verdict) =
        (set(sources), set(destinations), if allows { "return" } else { "drop" });
    format!("ct original ip6 saddr {sources} ct original ip6 daddr {destinations} {traffic}{verdict}")
}
