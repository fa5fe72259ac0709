//! Renders a gateway's nftables rules: firewall, egress policy, NAT and UDP load balancing.
//!
//! The firewall and the egress policy check every packet that a connection's initiator sends, not only the first, and
//! [`replies`](super::replies) checks the other direction. Deleting a rule therefore also ends the connections that it allowed.

use std::fmt::Display;

use corral_model::{Algorithm, BalancerProtocol, Cidr, Ports, Traffic};

use super::plan::{Address, GatewayPlan, Guest, Inner, Service, Translation};
pub(super) use crate::network::filters::side::{braced as set, range as ports};
use crate::network::kernel::names::{
    METADATA_LISTEN_PORT, METADATA_PORT, PASSWORD_PORT, TUNNEL_PORT, VXLAN_PORT,
};

/// Returns the script that atomically replaces the gateway's table.
pub(super) fn render(plan: &GatewayPlan) -> String {
    // `screen` runs after connection tracking and before NAT, so it sees the public address and port.
    let mut chains = vec![
        chain("screen", "type filter hook prerouting priority -150", screen(plan)),
        chain("metadata", "type nat hook prerouting priority -110", metadata(plan)),
        chain("inbound", "type nat hook prerouting priority -100", destination_nat(plan)),
        chain("input", "type filter hook input priority 0; policy drop", input(plan)),
        chain("forward", "type filter hook forward priority 0; policy drop", forward(plan)),
        chain("output", "type route hook output priority -150", vec![ROUTE_REPLY.into()]),
        chain("outbound", "type nat hook postrouting priority 100", source_nat(plan)),
    ];
    chains.extend(
        plan.addresses.iter().map(|address| chain(&firewall_name(address), "", firewall(plan, address))),
    );
    format!("table ip gateway {{}}\ndelete table ip gateway\ntable ip gateway {{\n{}}}\n", chains.concat())
}

/// The nftables rule that sends reply packets out through the public address on which their connection
/// arrived, by selecting that address's routing table.
const ROUTE_REPLY: &str = "ct direction reply meta mark set ct mark accept";

pub(super) fn chain(name: &str, hook: &str, rules: Vec<String>) -> String {
    let lines = [hook.to_owned()].into_iter().chain(rules).filter(|line| !line.is_empty());
    format!("  chain {name} {{\n{}  }}\n", lines.map(|line| format!("    {line}\n")).collect::<String>())
}

fn firewall_name(address: &Address) -> String {
    format!("firewall_{:08x}", address.ip.to_bits())
}

fn screen(plan: &GatewayPlan) -> Vec<String> {
    let (range, inside) = (plan.range, plan.inside());
    let mut rules = vec!["iifname \"lo\" accept".to_owned(), "ct state invalid drop".into()];
    if plan.is_router() {
        rules.push(format!("iifname != \"{inside}\" ip saddr {range} drop"));
    }
    rules.extend([ROUTE_REPLY.into(), "ct state related accept".into()]);
    let addresses = plan.addresses.iter();
    rules.extend(addresses.map(|address| format!("ip daddr {} goto {}", address.ip, firewall_name(address))));
    if !plan.is_router() {
        rules.push("drop".into());
        return rules;
    }
    rules.push(format!("iifname != \"{inside}\" drop"));
    for address in &plan.addresses {
        let mark = address.ip.to_bits();
        let route = |private| format!("ip saddr {private} ip daddr != {range} meta mark set {mark} accept");
        rules.extend(address.static_nat.map(route));
    }
    rules
}

fn firewall(plan: &GatewayPlan, address: &Address) -> Vec<String> {
    let inside = plan.inside();
    let mut rules = vec![format!("iifname != \"{inside}\" ct mark set {}", address.ip.to_bits())];
    for service in plan.balancers.iter().filter(|it| it.ip == address.ip && !it.sources.is_empty()) {
        let transport = if service.protocol == BalancerProtocol::Udp { "udp" } else { "tcp" };
        rules.push(format!(
            "{transport} dport {} ip saddr != {} drop",
            service.public_port,
            set(&service.sources)
        ));
    }
    let open = |(kind, sources): &(Traffic, Vec<Cidr>)| {
        format!("ip saddr {} {}accept", set(sources), traffic(*kind))
    };
    rules.extend(address.openings.iter().map(open));
    rules.push("drop".into());
    rules
}

/// Returns the rules that lead guests to the agent's socket in the gateway's namespace.
fn metadata(plan: &GatewayPlan) -> Vec<String> {
    let ports = set([METADATA_PORT, PASSWORD_PORT]);
    let rule = |Inner { interface, router, .. }: &Inner| {
        let ip = router.0;
        format!("iifname \"{interface}\" ip daddr {ip} tcp dport {ports} dnat to {ip}:{METADATA_LISTEN_PORT}")
    };
    plan.inners.iter().filter(|_| plan.is_router()).map(rule).collect()
}

fn destination_nat(plan: &GatewayPlan) -> Vec<String> {
    let mut rules = Vec::new();
    for address in &plan.addresses {
        let ip = address.ip;
        for (rule, private) in &address.forwards {
            let (protocol, Ports { first, last }) = (rule.transport.name(), rule.public);
            let target = if rule.public == rule.private {
                private.to_string()
            } else if first == last {
                format!("{private}:{}", rule.private.first)
            } else {
                // nftables cannot shift a range of ports, so each port needs its own element.
                let pairs = (first..=last).zip(rule.private.first..=rule.private.last);
                format!(
                    "{private} : {protocol} dport map {}",
                    set(pairs.map(|(from, to)| format!("{from} : {to}")))
                )
            };
            rules.push(format!("ip daddr {ip} {protocol} dport {} dnat to {target}", ports(rule.public)));
        }
        rules.extend(plan.udp_balancers().filter(|service| service.ip == ip).filter_map(balance_udp));
        rules.extend(address.static_nat.map(|private| format!("ip daddr {ip} dnat to {private}")));
    }
    rules
}

fn balance_udp(service: &Service) -> Option<String> {
    let members: Vec<_> =
        service.serving().enumerate().map(|(index, member)| format!("{index} : {}", member.ip)).collect();
    let choice = match service.algorithm {
        // A fixed seed keeps each client's member when the rules are reloaded or the gateway moves.
        Algorithm::Source => format!("jhash ip saddr mod {} seed 0x1", members.len()),
        Algorithm::RoundRobin | Algorithm::LeastConnections => format!("numgen inc mod {}", members.len()),
    };
    let Service { ip, public_port, private_port, .. } = service;
    (!members.is_empty()).then(|| {
        format!(
            "ip daddr {ip} udp dport {public_port} dnat to {choice} map {} : {private_port}",
            set(&members)
        )
    })
}

fn input(plan: &GatewayPlan) -> Vec<String> {
    let mut rules = vec![
        "iifname \"lo\" accept".to_owned(),
        "ct state established,related accept".into(),
        // `screen` has already dropped the pings that no firewall rule allows.
        "icmp type echo-request accept".into(),
    ];
    for Inner { interface, router, .. } in plan.inners.iter().filter(|_| plan.is_router()) {
        let inner = router.0;
        rules.push(format!("iifname \"{interface}\" udp dport 67 accept"));
        rules.push(format!(
            "iifname \"{interface}\" ip daddr {inner} meta l4proto {{ tcp, udp }} th dport 53 accept"
        ));
        rules.push(format!(
            "iifname \"{interface}\" ip daddr {inner} tcp dport {METADATA_LISTEN_PORT} ct status dnat accept"
        ));
    }
    let balancers = plan.tcp_balancers();
    rules.extend(balancers.map(|it| format!("ip daddr {} tcp dport {} accept", it.ip, it.public_port)));
    rules
}

fn forward(plan: &GatewayPlan) -> Vec<String> {
    let inside = plan.inside();
    let mut rules = vec![
        "ct direction reply accept".to_owned(),
        "ct state related accept".into(),
        format!("ct status dnat oifname \"{inside}\" accept"),
    ];
    if !plan.is_router() {
        return rules;
    }
    if plan.is_vpc {
        // The ACLs have already filtered these packets. The unused parts of the VPC's range lead nowhere.
        rules.push(format!("iifname \"{inside}\" oifname \"{inside}\" accept"));
        rules.push(format!("ip daddr {} drop", plan.range));
    }
    rules.push(format!("oifname \"{inside}\" drop"));
    rules.push(format!("ip saddr != {} drop", plan.range));
    // Link-local addresses belong to the hosts' own network, where they can be a provider's metadata service.
    rules.push("ip daddr 169.254.0.0/16 drop".into());
    let hosts = plan.site.protection.cluster_addresses().map(|set| format!("ip daddr {set} "));
    // The tunnels listen on every address of a host, and trust the source address that NAT may give a guest.
    rules.extend(hosts.is_some().then(|| format!("udp dport {} drop", set([VXLAN_PORT, TUNNEL_PORT]))));
    let hosts = hosts.unwrap_or_default();
    for range in &plan.site.cluster_ports {
        let range = ports(Ports { first: *range.start(), last: *range.end() });
        rules.push(format!("{hosts}meta l4proto {{ tcp, udp }} th dport {range} drop"));
    }
    if plan.source_nat().is_none() {
        // A private source address must never appear outside its network.
        let translated: Vec<_> = plan.addresses.iter().filter_map(|address| address.static_nat).collect();
        rules.push(format!("{}drop", matching("ip saddr !=", &translated)));
    }
    let (exception, policy) = if plan.egress_allowed { ("drop", "accept") } else { ("accept", "drop") };
    rules.extend(plan.egress.iter().map(|rule| {
        let (from, to) = (matching("ip saddr", &rule.sources), matching("ip daddr", &rule.destinations));
        format!("{from}{to}{}{exception}", traffic(rule.traffic))
    }));
    rules.push(policy.into());
    rules
}

fn source_nat(plan: &GatewayPlan) -> Vec<String> {
    let (range, inners, inside) = (plan.range, plan.inners.iter(), plan.inside());
    if !plan.is_router() {
        // The VMs' default route is their host, so only replies to the inner address return to this gateway.
        return inners.map(|inner| format!("ct status dnat snat to {}", inner.router.0)).collect();
    }
    // Hairpin NAT: the reply to a client in the same network would otherwise bypass the gateway.
    let hairpin = |Inner { interface, range, router, .. }: &Inner| {
        // Another tier must see the client's own address.
        let only = if plan.is_vpc { format!("oifname \"{interface}\" ") } else { String::new() };
        format!("ct status dnat {only}ip saddr {range} snat to {}", router.0)
    };
    let mut rules: Vec<_> = inners.map(hairpin).collect();
    rules.extend(plan.inners.iter().flat_map(|inner| for_other_nics(plan, inner)));
    let mut translate = |from: &dyn Display, address: &Address| {
        rules.push(format!("oifname != \"{inside}\" ip saddr {from} snat to {}", address.ip));
    };
    for address in &plan.addresses {
        if let Some(private) = address.static_nat {
            translate(&private, address);
        }
    }
    if let Some(address) = plan.source_nat() {
        translate(&range, address);
    }
    rules
}

/// Returns the rules that hide a client from a guest which would answer it through another NIC: through its default
/// NIC, or through its NIC in the client's own network.
fn for_other_nics(plan: &GatewayPlan, inner: &Inner) -> Vec<String> {
    let rule = |clients: &[Cidr], is_affected: fn(&Guest) -> bool| {
        let targets: Vec<_> =
            inner.guests.values().filter(|it| is_affected(it)).flat_map(Guest::addresses).collect();
        let (from, to) = (matching("ip saddr", clients), matching("ip daddr", &targets));
        (!targets.is_empty()).then(|| format!("ct status dnat {from}{to}snat to {}", inner.router.0))
    };
    let shared = plan.addresses.iter().find(|address| !address.is_on_uplink);
    let from_shared = shared.and_then(|address| rule(&[address.subnet], |guest| guest.is_also_shared));
    rule(&[], |guest| guest.is_secondary).into_iter().chain(from_shared).collect()
}

/// Returns the `conntrack` argument lists that delete the tracked connections of a NAT mapping.
pub(super) fn forget(translation: Translation) -> Vec<String> {
    match translation {
        Translation::Source(public) => vec![format!("-D --src-nat --reply-dst {public}")],
        Translation::Static { public, private } => vec![
            format!("-D --orig-dst {public} --reply-src {private}"),
            format!("-D --orig-src {private} --reply-dst {public}"),
        ],
        Translation::Ports { public, transport, ports, private, .. } => {
            // `conntrack` cannot match a range. Connections of other rules that are deleted with it get the same
            // translation again with the client's next packet.
            let port =
                if ports.first == ports.last { format!(" --dport {}", ports.first) } else { String::new() };
            vec![format!("-D --orig-dst {public} --reply-src {private} -p {}{port}", transport.name())]
        }
    }
}

/// Returns the match for `traffic`, with a trailing space unless it is empty.
pub(super) fn traffic(traffic: Traffic) -> String {
    match traffic {
        Traffic::All => String::new(),
        Traffic::Protocol(number) => format!("meta l4proto {number} "),
        Traffic::Ports { transport, ports: None } => format!("meta l4proto {} ", transport.name()),
        Traffic::Ports { transport, ports: Some(range) } => {
            format!("{} dport {} ", transport.name(), ports(range))
        }
        Traffic::Icmp { kind, code } => {
            let field = |name, value: Option<u8>| value.map_or_default(|it| format!("icmp {name} {it} "));
            format!("meta l4proto icmp {}{}", field("type", kind), field("code", code))
        }
    }
}

/// Returns a match of `field` against `values` with a trailing space, or nothing if there are no values.
pub(super) fn matching(field: &str, values: &[impl Display]) -> String {
    if values.is_empty() { String::new() } else { format!("{field} {} ", set(values)) }
}
