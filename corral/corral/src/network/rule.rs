//! `corral rule`: the firewall, egress and port forwarding rules of gateways.

use std::net::Ipv4Addr;

use clap::Subcommand;
use corral_model::Cidr;
use serde_json::{Value, json};

use super::address::{cidr_list, find_address};
use super::net::find_network;
use super::ports::{PortSpec, borrowed};
use super::range::exact_range;
use crate::client::Client;
use crate::failure::Failure;
use crate::lookup::{all, field, find_machine};
use crate::output::print_table;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Opens ports of a public address in the firewall
    Open {
        /// The public address
        address: Ipv4Addr,
        /// The ports, such as 80, 8000-8010 or 53/udp; or icmp
        ports: PortSpec,
        /// The ranges that may connect (default: all)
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
    let ((_, noun, key), parameters) = match command {
        Command::Open { address, ports, from } => {
            let target = vec![("ipaddressid", address_id(address)?), ("cidrlist", cidr_list(&from))];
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
            let target =
                vec![("networkid", find_network(client, &network)?), ("destcidrlist", cidr_list(&to))];
            (egress, [target, ports.parameters()].concat())
        }
        Command::Ls { json } => {
            print_table(&list(client)?, json, &["kind", "on", "ports", "peer", "id"]);
            return Ok(());
        }
        Command::Rm { id } => return remove(client, &id),
    };
    let created = client.wait(&format!("create{noun}"), &borrowed(&parameters))?;
    say!("{}  added", field(&created[key], "id"));
    Ok(())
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

/// Returns the caller's rules of all kinds, with the same fields for each kind.
fn list(client: &Client) -> Result<Vec<Value>, Failure> {
    let networks = all(client, "listNetworks", "network", &[])?;
    let mut rows = Vec::new();
    for (kind, noun, key) in KINDS {
        for rule in all(client, &format!("list{noun}s"), key, &[])? {
            let filtered = PortSpec::describe(&rule, "startport", "endport");
            let (on, ports, peer) = match kind {
                "open" => (&rule["ipaddress"], filtered, format!("from {}", field(&rule, "cidrlist"))),
                "forward" => (
                    &rule["ipaddress"],
                    PortSpec::describe(&rule, "publicport", "publicendport"),
                    format!("to {}:{}", field(&rule, "virtualmachinename"), field(&rule, "privateport")),
                ),
                _ => {
                    let network = networks.iter().find(|network| network["id"] == rule["networkid"]);
                    let to = rule["destcidrlist"].as_str().filter(|list| !list.is_empty());
                    let name = network.map_or(&rule["networkid"], |network| &network["name"]);
                    (name, filtered, format!("to {}", to.unwrap_or("0.0.0.0/0")))
                }
            };
            rows.push(json!({ "kind": kind, "on": on, "ports": ports, "peer": peer, "id": rule["id"] }));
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
