//! `corral rule`: the firewall, egress and port forwarding rules of gateways.

use std::net::Ipv4Addr;

use clap::Subcommand;
use corral_daemon::Failure;
use corral_model::Cidr;
use serde_json::{Value, json};

use super::address::{cidr_list, find_address};
use super::net::find_network;
use super::ports::{PortSpec, borrowed};
use super::range::exact_range;
use crate::client::Client;
use crate::client::lookup::{all, field, find_machine};
use crate::output::{print_notice, print_table, say};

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

/// The kinds of rules. Each entry has the kind's name on the command line, its name in API commands, and its
/// key in API responses.
const KINDS: [(&str, &str, &str); 3] = [
    ("open", "FirewallRule", "firewallrule"),
    ("forward", "PortForwardingRule", "portforwardingrule"),
    ("egress", "EgressFirewallRule", "firewallrule"),
];

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    let address_id = |address| Ok::<_, Failure>(field(&find_address(client, address)?, "id").to_owned());
    let [open, forward, egress] = KINDS;
    let (mut effect, mut notice) = (String::new(), None);
    let ((_, noun, key), parameters) = match command {
        Command::Open { address, ports, from } => {
            let id = address_id(address)?;
            let existing = all(client, "listFirewallRules", "firewallrule", &[("ipaddressid", &id)])?;
            notice = existing.iter().find(|rule| covers(rule, ports, &from)).map(|wider| {
                format!(
                    "the new rule restricts nothing, because another rule opens {} to {}; delete that rule with \
                     `corral rule rm {}`",
                    PortSpec::describe(wider, "startport", "endport"),
                    field(wider, "cidrlist"),
                    field(wider, "id")
                )
            });
            let target = vec![("ipaddressid", id), ("cidrlist", cidr_list(&from))];
            (open, [target, ports.parameters()].concat())
        }
        Command::Forward { address, ports, vm, to_port, closed } => {
            let target = vec![
                ("ipaddressid", address_id(address)?),
                ("virtualmachineid", find_machine(client, &vm)?),
                ("openfirewall", (!closed).to_string()),
            ];
            (forward, [target, forwarded_ports(ports, to_port)?].concat())
        }
        Command::Egress { network, ports, to } => {
            let id = find_network(client, &network)?;
            let action = egress_action(&client.call("listNetworks", &[("id", &id)])?["network"][0]);
            effect = format!("  {action}s {ports} to {}", cidr_list(&to));
            let target = vec![("networkid", id), ("destcidrlist", cidr_list(&to))];
            (egress, [target, ports.parameters()].concat())
        }
        Command::Ls { json } => {
            print_table(&list(client)?, json, &["kind", "on", "ports", "peer", "action", "id"]);
            return Ok(());
        }
        Command::Rm { id } => return remove(client, &id),
    };
    let created = client.wait(&format!("create{noun}"), &borrowed(&parameters))?;
    say!("{}  added{effect}", field(&created[key], "id"));
    if let Some(notice) = notice {
        print_notice(format_args!("{notice}"));
    }
    Ok(())
}

/// Returns whether a firewall rule already allows all connections from `sources` to `ports`.
fn covers(rule: &Value, ports: PortSpec, sources: &[Cidr]) -> bool {
    let Ok(open) = PortSpec::describe(rule, "startport", "endport").parse::<PortSpec>() else { return false };
    let has_ports = match (open.range, ports.range) {
        (Some(open), Some(new)) => open.0 <= new.0 && new.1 <= open.1,
        _ => rule["icmptype"].as_i64().is_none_or(|kind| kind == -1),
    };
    let allowed: Vec<Cidr> =
        field(rule, "cidrlist").split(',').filter_map(|range| range.parse().ok()).collect();
    let is_allowed = |source: &Cidr| {
        allowed.iter().any(|range| range.prefix() <= source.prefix() && range.overlaps(*source))
    };
    let sources = if sources.is_empty() { &[Cidr::ALL] } else { sources };
    open.protocol == ports.protocol && has_ports && sources.iter().all(is_allowed)
}

/// Returns the effect of a network's egress rules, which is the opposite of its default policy.
fn egress_action(network: &Value) -> &'static str {
    if network["egressdefaultpolicy"] == true { "block" } else { "allow" }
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

/// Returns the caller's firewall, port forwarding and egress rules, converted to a common set of fields.
fn list(client: &Client) -> Result<Vec<Value>, Failure> {
    let networks = all(client, "listNetworks", "network", &[])?;
    let mut rows = Vec::new();
    for (kind, noun, key) in KINDS {
        for rule in all(client, &format!("list{noun}s"), key, &[])? {
            let filtered = PortSpec::describe(&rule, "startport", "endport");
            let mut action = if kind == "forward" { "forward" } else { "allow" };
            let (on, ports, peer) = match kind {
                "open" => (&rule["ipaddress"], filtered, format!("from {}", field(&rule, "cidrlist"))),
                "forward" => (
                    &rule["ipaddress"],
                    PortSpec::describe(&rule, "publicport", "publicendport"),
                    format!("to {}:{}", field(&rule, "virtualmachinename"), field(&rule, "privateport")),
                ),
                _ => {
                    let network = networks.iter().find(|network| network["id"] == rule["networkid"]);
                    action = network.map_or("-", egress_action);
                    let to = rule["destcidrlist"].as_str().filter(|list| !list.is_empty());
                    let name = network.map_or(&rule["networkid"], |network| &network["name"]);
                    (name, filtered, format!("to {}", to.unwrap_or("0.0.0.0/0")))
                }
            };
            rows.push(json!({ "kind": kind, "on": on, "ports": ports, "peer": peer, "action": action, "id": rule["id"] }));
        }
    }
    Ok(rows)
}

fn remove(client: &Client, id: &str) -> Result<(), Failure> {
    let rules = list(client)?;
    let kind = rules.iter().find(|rule| rule["id"] == id).map(|rule| field(rule, "kind"));
    let Some((_, noun, _)) = KINDS.into_iter().find(|(name, ..)| Some(*name) == kind) else {
        return Err(Failure::Refused(format!("no rule has the ID {id}; `corral rule ls` lists the rules")));
    };
    client.wait(&format!("delete{noun}"), &[("id", id)])?;
    say!("{id}  gone");
    Ok(())
}
