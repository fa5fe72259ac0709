//! `corral rule`: the firewall, egress and port forwarding rules of gateways.

use std::net::Ipv4Addr;

use clap::Subcommand;
use corral_daemon::Failure;
use corral_model::{Cidr, Cidr6};
use corral_responses::{FirewallRule, Network, PortForwardingRule, Traffic, VirtualMachine};
use serde::Serialize;

use super::address::{cidr_list, find_address, is_in_vpc};
use super::ports::{PortSpec, borrowed};
use super::range::{exact_range, exact_range6};
use crate::client::Client;
use crate::client::lookup::find_machine;
use crate::output::{Cell as _, print_notice, say, table};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Opens ports of a public address in the firewall
    Open {
        /// The public address
        address: Ipv4Addr,
        /// The ports, such as 80, 8000-8010 or 53/udp; or icmp
        ports: PortSpec,
        /// The source address ranges that may connect (default: all)
        #[arg(long, value_name = "ADDRESS/BITS", value_parser = exact_range, value_delimiter = ',')]
        from: Vec<Cidr>,
    },
    /// Forwards ports of a public address to a VM, and opens them in the firewall
    Forward {
        /// The public address
        address: Ipv4Addr,
        /// The public ports, such as 80, 8000-8010 or 53/udp
        ports: PortSpec,
        /// The VM's name or ID
        vm: String,
        /// The first port on the VM (default: the first public port)
        #[arg(long, value_name = "PORT")]
        to_port: Option<u16>,
        /// A secondary address of the VM that receives the connections (default: its NIC's own address)
        #[arg(long, value_name = "ADDRESS")]
        to_ip: Option<Ipv4Addr>,
        /// Leaves the firewall unchanged, so that `corral rule open --from` can restrict the sources
        #[arg(long)]
        closed: bool,
    },
    /// Adds an egress rule. It allows the matching outgoing connections if the network was created with
    /// --closed, and otherwise blocks them
    Egress {
        /// The network's name or ID
        network: String,
        /// The destination ports, such as 443 or 53/udp; or icmp; or all
        ports: PortSpec,
        /// The destination ranges (default: all)
        #[arg(long, value_name = "ADDRESS/BITS", value_parser = exact_range, value_delimiter = ',')]
        to: Vec<Cidr>,
    },
    /// Allows incoming IPv6 connections to the VMs of a dual-stack network
    Open6 {
        /// The network's name or ID
        network: String,
        /// The ports, such as 80, 8000-8010 or 53/udp; or icmp; or all
        ports: PortSpec,
        /// The source address ranges that may connect (default: all)
        #[arg(long, value_name = "ADDRESS/BITS", value_parser = exact_range6, value_delimiter = ',')]
        from: Vec<Cidr6>,
        /// Opens the ports only for this VM's address (default: for all VMs of the network)
        #[arg(long, value_name = "VM")]
        vm: Option<String>,
    },
    /// Adds an egress rule for IPv6. Like `egress`, it makes an exception to the network's default
    Egress6 {
        /// The network's name or ID
        network: String,
        /// The destination ports, such as 443 or 53/udp; or icmp; or all
        ports: PortSpec,
        /// The destination ranges (default: all)
        #[arg(long, value_name = "ADDRESS/BITS", value_parser = exact_range6, value_delimiter = ',')]
        to: Vec<Cidr6>,
    },
    /// Lists firewall, forwarding and egress rules
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Deletes a rule
    Rm {
        /// The rule's ID, as `corral rule ls` prints it
        id: String,
    },
}

/// A rule of any kind, as `corral rule ls` prints it.
#[derive(Serialize)]
struct Rule {
    kind: &'static str,
    on: Option<String>,
    ports: String,
    peer: String,
    action: &'static str,
    id: String,
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Open { address, ports, from } => {
            let id = find_address(client, address)?.id;
            let existing = client.list::<FirewallRule>(&[("ipaddressid", &id)])?;
            let parameters =
                [vec![("ipaddressid", id), ("cidrlist", cidr_list(&from))], ports.parameters()].concat();
            let rule: FirewallRule = client.wait_for("createFirewallRule", &borrowed(&parameters))?;
            say!("{}  added", rule.id);
            if let Some(wider) = existing.iter().find(|rule| covers(rule, ports, &from)) {
                print_notice(format_args!(
                    "the new rule restricts nothing, because another rule opens {} to {}; delete that rule with \
                     `corral rule rm {}`",
                    PortSpec::describe(&wider.traffic),
                    wider.cidrlist,
                    wider.id
                ));
            }
        }
        Command::Forward { address, ports, vm, to_port, to_ip, closed } => {
            let found = find_address(client, address)?;
            let has_acl = is_in_vpc(&found);
            let mut parameters = vec![
                ("ipaddressid", found.id),
                ("virtualmachineid", find_machine(client, &vm)?),
                ("openfirewall", (!closed && !has_acl).to_string()),
            ];
            parameters.extend(forwarded_ports(ports, to_port)?);
            parameters.extend(to_ip.map(|ip| ("vmguestip", ip.to_string())));
            let rule: PortForwardingRule =
                client.wait_for("createPortForwardingRule", &borrowed(&parameters))?;
            say!("{}  added", rule.id);
            if has_acl {
                print_notice(format_args!(
                    "the ACL of the VM's tier must allow port {}; see `corral acl ls`",
                    rule.privateport
                ));
            }
        }
        Command::Egress { network, ports, to } => {
            let (network, to) = (client.find_any::<Network>(&network)?, cidr_list(&to));
            let mut parameters = ports.parameters();
            parameters.extend([("networkid", network.id.clone()), ("destcidrlist", to.clone())]);
            let rule: FirewallRule = client.wait_for("createEgressFirewallRule", &borrowed(&parameters))?;
            say!("{}  added  {}s {ports} to {to}", rule.id, egress_action(&network));
            if network.ipv6.is_some() {
                print_notice(format_args!(
                    "the rule applies only to IPv4; use `corral rule egress6` for IPv6"
                ));
            }
        }
        Command::Open6 { network, ports, from, vm } => {
            let network = client.find_any::<Network>(&network)?;
            let to = vm.map(|vm| ipv6_address(client, &vm, &network)).transpose()?;
            let rule = add_ipv6(client, &network, ("Ingress", ports), &from, to.as_slice())?;
            say!("{}  added", rule.id);
        }
        Command::Egress6 { network, ports, to } => {
            let network = client.find_any::<Network>(&network)?;
            let rule = add_ipv6(client, &network, ("Egress", ports), &[], &to)?;
            say!("{}  added  {}s {ports} to {}", rule.id, egress_action(&network), rule.destcidrlist.text());
        }
        Command::Ls { json } => {
            let rules = list(client)?;
            table!(rules, json, |rule| {
                "kind" => rule.kind, "on" => rule.on, "ports" => rule.ports, "peer" => rule.peer,
                "action" => rule.action, "id" => rule.id,
            });
        }
        Command::Rm { id } => remove(client, &id)?,
    }
    Ok(())
}

fn add_ipv6(
    client: &Client,
    network: &Network,
    (direction, ports): (&str, PortSpec),
    from: &[Cidr6],
    to: &[Cidr6],
) -> Result<FirewallRule, Failure> {
    let mut parameters = ports.parameters();
    parameters.extend([("networkid", network.id.clone()), ("traffictype", direction.into())]);
    for (name, ranges) in [("cidrlist", from), ("destcidrlist", to)].into_iter().filter(|it| !it.1.is_empty())
    {
        parameters.push((name, ranges.iter().map(Cidr6::to_string).collect::<Vec<_>>().join(",")));
    }
    client.wait_for("createIpv6FirewallRule", &borrowed(&parameters))
}

fn ipv6_address(client: &Client, vm: &str, network: &Network) -> Result<Cidr6, Failure> {
    let found = client.find_any::<VirtualMachine>(vm)?;
    let nic = found.nic.iter().find(|nic| nic.networkid == network.id);
    nic.and_then(|nic| nic.ipv6.as_ref()?.ip6address.parse().ok())
        .ok_or_else(|| Failure::Refused(format!("VM {vm} has no IPv6 address in network {}", network.name)))
}

/// Returns whether a firewall rule already allows all connections from `sources` to `ports`.
fn covers(rule: &FirewallRule, ports: PortSpec, sources: &[Cidr]) -> bool {
    let Ok(open) = PortSpec::describe(&rule.traffic).parse::<PortSpec>() else { return false };
    let has_ports = match (open.range, ports.range) {
        (Some(open), Some(new)) => open.0 <= new.0 && new.1 <= open.1,
        _ => rule.traffic.icmptype.is_none_or(|kind| kind == -1),
    };
    let allowed: Vec<Cidr> = rule.cidrlist.split(',').filter_map(|range| range.parse().ok()).collect();
    let is_allowed = |source: &Cidr| {
        allowed.iter().any(|range| range.prefix() <= source.prefix() && range.overlaps(*source))
    };
    let sources = if sources.is_empty() { &[Cidr::ALL] } else { sources };
    open.protocol == ports.protocol && has_ports && sources.iter().all(is_allowed)
}

/// Returns the effect of a network's egress rules, which is the opposite of its default policy.
fn egress_action(network: &Network) -> &'static str {
    if network.overlay.as_ref().is_some_and(|it| it.egressdefaultpolicy) { "block" } else { "allow" }
}

fn forwarded_ports(ports: PortSpec, to_port: Option<u16>) -> Result<Vec<(&'static str, String)>, Failure> {
    let Some((first, last)) = ports.range else {
        return Err(Failure::Refused(format!(
            "cannot forward {ports}: only TCP and UDP have ports. Use `corral ip nat` to map a whole address"
        )));
    };
    let private = to_port.unwrap_or(first);
    Ok(vec![
        ("protocol", ports.protocol.to_owned()),
        ("publicport", first.to_string()),
        ("publicendport", last.to_string()),
        ("privateport", private.to_string()),
        ("privateendport", (u32::from(private) + u32::from(last - first)).to_string()),
    ])
}

/// Returns the caller's firewall, port forwarding and egress rules.
fn list(client: &Client) -> Result<Vec<Rule>, Failure> {
    let (networks, mut rules) = (client.list::<Network>(&[])?, Vec::new());
    for rule in client.list::<FirewallRule>(&[])? {
        let (on, id, ports) = (rule.ipaddress.clone(), rule.id.clone(), PortSpec::describe(&rule.traffic));
        rules.push(Rule {
            kind: "open",
            on,
            ports,
            peer: format!("from {}", rule.cidrlist),
            action: "allow",
            id,
        });
    }
    for rule in client.list::<PortForwardingRule>(&[])? {
        let [startport, endport] = [&rule.publicport, &rule.publicendport].map(|port| port.parse().ok());
        let traffic = Traffic { protocol: rule.protocol.clone(), startport, endport, ..Traffic::default() };
        let (on, id, ports) = (rule.ipaddress.clone(), rule.id.clone(), PortSpec::describe(&traffic));
        let peer = format!("to {}:{}", rule.virtualmachinename.text(), rule.privateport);
        rules.push(Rule { kind: "forward", on, ports, peer, action: "forward", id });
    }
    for rule in client.list_with::<FirewallRule>("listEgressFirewallRules", &[])? {
        let network = networks.iter().find(|network| network.id == rule.networkid);
        let (on, action) = network.map_or((&rule.networkid, "-"), |it| (&it.name, egress_action(it)));
        let (on, id, ports) = (Some(on.clone()), rule.id.clone(), PortSpec::describe(&rule.traffic));
        let to = rule.destcidrlist.as_deref().filter(|list| !list.is_empty()).unwrap_or("0.0.0.0/0");
        rules.push(Rule { kind: "egress", on, ports, peer: format!("to {to}"), action, id });
    }
    if networks.iter().any(|network| network.ipv6.is_some()) {
        for rule in client.list_with::<FirewallRule>("listIpv6FirewallRules", &[])? {
            let Some(network) = networks.iter().find(|network| network.id == rule.networkid) else {
                continue;
            };
            let (kind, action) = if rule.traffictype == "Egress" {
                ("egress6", egress_action(network))
            } else {
                ("open6", "allow")
            };
            let (on, id, ports) =
                (Some(network.name.clone()), rule.id.clone(), PortSpec::describe(&rule.traffic));
            let peer = format!("from {} to {}", rule.cidrlist, rule.destcidrlist.text());
            rules.push(Rule { kind, on, ports, peer, action, id });
        }
    }
    Ok(rules)
}

fn remove(client: &Client, id: &str) -> Result<(), Failure> {
    let Some(rule) = list(client)?.into_iter().find(|rule| rule.id == id) else {
        return Err(Failure::Refused(format!("no rule has the ID {id}; `corral rule ls` lists the rules")));
    };
    let command = match rule.kind {
        "open" => "deleteFirewallRule",
        "forward" => "deletePortForwardingRule",
        "open6" | "egress6" => "deleteIpv6FirewallRule",
        _ => "deleteEgressFirewallRule",
    };
    client.wait(command, &[("id", id)])?;
    say!("{id}  gone");
    Ok(())
}
