//! Renders the ACLs of a VPC's tiers as the nftables table `ip acl`.
//!
//! The rules match a packet's tracked connection rather than its headers, and see the packets of both directions. Replies
//! therefore need no rule, and a connection stops in both directions as soon as an ACL no longer allows it.

use corral_model::{AclRule, Direction, Traffic};

use super::plan::{GatewayPlan, INNER, Inner};
use super::ruleset::{chain, ports, set, traffic};

/// Returns the script that atomically replaces the table, or nothing if the gateway is not a VPC's.
pub(super) fn render(plan: &GatewayPlan) -> String {
    if !plan.is_vpc {
        return String::new();
    }
    let mut chains = vec![
        chain("forward", "type filter hook forward priority -10", forward(plan)),
        chain("input", "type filter hook input priority -10", input(plan)),
    ];
    for tier in &plan.inners {
        chains.push(chain(&format!("ingress_{}", tier.interface), "", ingress(plan, tier)));
        chains.push(chain(
            &format!("egress_{}", tier.interface),
            "",
            rules(tier, Direction::Egress).collect(),
        ));
    }
    format!("table ip acl {{}}\ndelete table ip acl\ntable ip acl {{\n{}}}\n", chains.concat())
}

fn forward(plan: &GatewayPlan) -> Vec<String> {
    // The interface of a tier that has left the plan is deleted only after these rules are loaded.
    let known =
        set(plan.inners.iter().map(|tier| format!("\"{}\"", tier.interface)).chain(["\"lo\"".into()]));
    let mut rules =
        Vec::from(["iifname", "oifname"].map(|side| format!("{side} \"{INNER}*\" {side} != {known} drop")));
    rules.push("ct state related accept".into());
    // A reply has another ICMP type than the request that the rules have matched.
    rules.push("ct direction reply meta l4proto icmp accept".into());
    for Inner { interface, range, .. } in &plan.inners {
        rules.extend([
            format!("iifname \"{interface}\" ip saddr != {range} drop"),
            format!("ct direction original iifname \"{interface}\" jump egress_{interface}"),
            format!("ct direction reply oifname \"{interface}\" jump egress_{interface}"),
            format!("ct direction original oifname \"{interface}\" jump ingress_{interface}"),
            format!("ct direction reply iifname \"{interface}\" jump ingress_{interface}"),
        ]);
    }
    rules
}

/// Applies the egress rules to connections to the VPC's own load balancers. DHCP, DNS and metadata need no rule.
fn input(plan: &GatewayPlan) -> Vec<String> {
    let rule = |Inner { interface, router, .. }: &Inner| {
        format!(
            "ct direction original iifname \"{interface}\" ip daddr != {{ {}, 255.255.255.255 }} jump egress_{interface}",
            router.0
        )
    };
    plan.inners.iter().map(rule).collect()
}

fn ingress(plan: &GatewayPlan, tier: &Inner) -> Vec<String> {
    // As in CloudStack, only its own list of sources restricts a load balancer. Those for TCP never reach this chain.
    let balancers = plan.udp_balancers().map(|it| {
        format!(
            "ct original ip daddr {} meta l4proto udp ct original proto-dst {} return",
            it.ip, it.public_port
        )
    });
    balancers.chain(rules(tier, Direction::Ingress)).chain(["drop".into()]).collect()
}

fn rules(tier: &Inner, direction: Direction) -> impl Iterator<Item = String> {
    // Either side of the gateway sees the destination as it is on that side: before NAT for egress, after NAT for ingress.
    let (peer, port) = match direction {
        Direction::Ingress => ("ct original ip saddr", "ct reply proto-src"),
        Direction::Egress => ("ct original ip daddr", "ct original proto-dst"),
    };
    let render = move |rule: &AclRule| {
        let matched = match rule.traffic {
            Traffic::Ports { transport, ports: Some(range) } => {
                format!("meta l4proto {} {port} {} ", transport.name(), ports(range))
            }
            other => traffic(other),
        };
        format!("{peer} {} {matched}{}", set(&rule.peers), if rule.allows { "return" } else { "drop" })
    };
    tier.acl.iter().filter(move |rule| rule.direction == direction && !rule.peers.is_empty()).map(render)
}
