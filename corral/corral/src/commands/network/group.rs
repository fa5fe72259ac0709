//! `corral sg`: security groups.

use clap::{Args, Subcommand};
use corral_daemon::Failure;
use corral_model::Cidr;
use serde_json::{Value, json};

use super::address::cidr_list;
use super::ports::{PortSpec, borrowed};
use super::range::exact_range;
use crate::client::Client;
use crate::client::lookup::{all, field, find};
use crate::output::{print_table, say};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates a security group. Its VMs accept no connections until a rule allows them
    Create {
        /// The group's name
        name: String,
    },
    /// Allows incoming connections to a group's VMs, or outgoing connections with --out
    Allow(Allow),
    /// Lists security groups and their rules
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Deletes a rule of a security group
    Revoke {
        /// The rule's ID, as `corral sg ls` prints it
        id: String,
    },
    /// Deletes a security group that no VM uses
    Rm {
        /// The group's name or ID
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Allow {
    /// The group's name or ID
    name: String,
    /// The ports, such as 22, 8000-8010 or 53/udp; or icmp; or all
    ports: PortSpec,
    /// The address ranges that may connect, or with --out the allowed destinations (default: all)
    #[arg(long, visible_alias = "to", value_name = "ADDRESS/BITS", value_parser = exact_range, value_delimiter = ',')]
    from: Vec<Cidr>,
    /// Allows traffic with the VMs of this security group, instead of with an address range
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    group: Option<String>,
    /// Makes the rule apply to outgoing connections. Once a group has such a rule, outgoing connections that
    /// match no rule are blocked
    #[arg(long)]
    out: bool,
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { name } => {
            client.call("createSecurityGroup", &[("name", &name)])?;
            say!("{name}  created");
        }
        Command::Allow(options) => allow(client, &options)?,
        Command::Ls { json: true } => print_table(&groups(client)?, true, &[]),
        Command::Ls { json: false } => {
            print_table(&rules(client)?, false, &["name", "direction", "ports", "peer", "id"])
        }
        Command::Revoke { id } => {
            let Some(rule) = rules(client)?.into_iter().find(|rule| rule["id"] == id) else {
                return Err(Failure::Refused(format!(
                    "no rule has the ID {id}; `corral sg ls` lists the rules"
                )));
            };
            let direction = if rule["direction"] == "in" { "Ingress" } else { "Egress" };
            client.wait(&format!("revokeSecurityGroup{direction}"), &[("id", &id)])?;
            say!("{id}  gone");
        }
        Command::Rm { name } => {
            client.call("deleteSecurityGroup", &[("id", &find_group(client, &name)?)])?;
            say!("{name}  gone");
        }
    }
    Ok(())
}

/// Returns the ID of one of the caller's security groups.
pub(crate) fn find_group(client: &Client, name: &str) -> Result<String, Failure> {
    find(client, "listSecurityGroups", "securitygroup", name, &[])
}

fn groups(client: &Client) -> Result<Vec<Value>, Failure> {
    all(client, "listSecurityGroups", "securitygroup", &[])
}

fn allow(client: &Client, options: &Allow) -> Result<(), Failure> {
    let mut parameters = options.ports.parameters();
    parameters.push(("securitygroupid", find_group(client, &options.name)?));
    if let Some(peer) = &options.group {
        let listed = client.call("listSecurityGroups", &[("id", &find_group(client, peer)?)])?;
        let peer = &listed["securitygroup"][0];
        parameters.push(("usersecuritygrouplist[0].account", field(peer, "account").to_owned()));
        parameters.push(("usersecuritygrouplist[0].group", field(peer, "name").to_owned()));
    } else {
        parameters.push(("cidrlist", cidr_list(&options.from)));
    }
    let (direction, word) = if options.out { ("Egress", "out") } else { ("Ingress", "in") };
    client.wait(&format!("authorizeSecurityGroup{direction}"), &borrowed(&parameters))?;
    say!("{}  allows {} {word}", options.name, options.ports);
    Ok(())
}

/// Returns the table rows for listing security groups: one for each rule, and one for each group that has no
/// rules.
fn rules(client: &Client) -> Result<Vec<Value>, Failure> {
    let mut rows = Vec::new();
    for group in groups(client)? {
        let before = rows.len();
        for (direction, key) in [("in", "ingressrule"), ("out", "egressrule")] {
            rows.extend(group[key].as_array().into_iter().flatten().map(|rule| {
                json!({
                    "name": group["name"],
                    "direction": direction,
                    "ports": PortSpec::describe(rule, "startport", "endport"),
                    "peer": rule["cidr"].as_str().or(rule["securitygroupname"].as_str()),
                    "id": rule["ruleid"],
                })
            }));
        }
        if rows.len() == before {
            rows.push(json!({ "name": group["name"] }));
        }
    }
    Ok(rows)
}
