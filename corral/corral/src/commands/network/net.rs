//! `corral net`: isolated networks and the NICs of VMs.

use std::net::Ipv4Addr;

use clap::Subcommand;
use corral_daemon::Failure;
use corral_model::{Cidr, NetworkId};
use serde_json::Value;
use zabra_cli::escape::one_field;

use super::range::exact_range;
use crate::client::Client;
use crate::client::lookup::{all, field, find, find_machine, zone};
use crate::output::{print_table, say};

const OPEN_EGRESS_OFFERING: &str = "IsolatedNetworkOfferingWithOpenEgress";
const CLOSED_EGRESS_OFFERING: &str = "DefaultIsolatedNetworkOfferingWithSourceNatService";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates an isolated network, which only your account's VMs can join
    Create {
        /// The network's name
        name: String,
        /// The address range (default: a free /24 in 10.1.0.0/16)
        #[arg(long, value_name = "ADDRESS/BITS", value_parser = network_range)]
        range: Option<Cidr>,
        /// Blocks outgoing connections unless an egress rule allows them
        #[arg(long)]
        closed: bool,
    },
    /// Lists networks
    Ls {
        /// Includes the networks of other accounts
        #[arg(long)]
        all: bool,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Adds a NIC in this network to a VM
    Attach {
        /// The network's name or ID
        network: String,
        /// The VM's name or ID
        vm: String,
        /// The address of the new NIC (default: the first free address)
        #[arg(long, value_name = "ADDRESS")]
        ip: Option<Ipv4Addr>,
    },
    /// Removes a VM's NIC in this network
    Detach {
        /// The network's name or ID
        network: String,
        /// The VM's name or ID
        vm: String,
    },
    /// Replaces a network's gateway, which breaks the connections that pass through it
    Restart {
        /// The network's name or ID
        network: String,
    },
    /// Deletes a network that has no VMs, with its public addresses and rules
    Rm {
        /// The network's name or ID
        network: String,
    },
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { name, range, closed } => create(client, &name, range, closed)?,
        Command::Ls { all: of_all, json } => {
            let networks = all(client, "listNetworks", "network", &[("listall", &of_all.to_string())])?;
            let mut columns = vec!["name", "type", "cidr", "state"];
            columns.extend(["account", "id"].into_iter().filter(|_| of_all));
            print_table(&networks, json, &columns);
        }
        Command::Attach { network, vm, ip } => {
            let (network_id, vm_id) = (find_network(client, &network)?, find_machine(client, &vm)?);
            let ip = ip.map(|ip| ip.to_string());
            let mut parameters = vec![("networkid", &*network_id), ("virtualmachineid", &vm_id)];
            parameters.extend(ip.as_deref().map(|ip| ("ipaddress", ip)));
            let changed = client.wait("addNicToVirtualMachine", &parameters)?;
            let nic = nic_in(&changed["virtualmachine"], &network_id).unwrap_or(&Value::Null);
            say!("{vm}  {}  in {network}", field(nic, "ipaddress"));
        }
        Command::Detach { network, vm } => {
            let (network_id, vm_id) = (find_network(client, &network)?, find_machine(client, &vm)?);
            let listed = client.call("listVirtualMachines", &[("id", &vm_id)])?;
            let nic = nic_in(&listed["virtualmachine"][0], &network_id)
                .ok_or_else(|| Failure::Refused(format!("VM {vm} has no NIC in network {network}")))?;
            let parameters = [("virtualmachineid", &*vm_id), ("nicid", field(nic, "id"))];
            client.wait("removeNicFromVirtualMachine", &parameters)?;
            say!("{vm}  detached from {network}");
        }
        Command::Restart { network } => {
            client.wait("restartNetwork", &[("id", &find_network(client, &network)?)])?;
            say!("{network}  restarted");
        }
        Command::Rm { network } => {
            client.wait("deleteNetwork", &[("id", &find_network(client, &network)?)])?;
            say!("{network}  gone");
        }
    }
    Ok(())
}

fn create(client: &Client, name: &str, range: Option<Cidr>, closed: bool) -> Result<(), Failure> {
    // The API accepts duplicate names, but the other commands could then select the network only by ID.
    if all(client, "listNetworks", "network", &[])?.iter().any(|network| network["name"] == name) {
        return Err(Failure::Refused(format!("a network named {name} already exists; choose another name")));
    }
    let offering = if closed { CLOSED_EGRESS_OFFERING } else { OPEN_EGRESS_OFFERING };
    let offerings = all(client, "listNetworkOfferings", "networkoffering", &[("name", offering)])?;
    let Some(offering) = offerings.first() else {
        let advice =
            "this cloud has no isolated networks; enable them with `corral set network.overlay true`";
        return Err(Failure::Refused(advice.into()));
    };
    let zone = zone(client)?;
    let mut parameters =
        vec![("name", name), ("networkofferingid", field(offering, "id")), ("zoneid", &zone)];
    let addresses = range.map(|range| {
        let router = Ipv4Addr::from_bits(range.address().to_bits().saturating_add(1));
        (router.to_string(), range.netmask().to_string())
    });
    if let Some((router, netmask)) = &addresses {
        parameters.extend([("gateway", &**router), ("netmask", netmask)]);
    }
    say!("{name}  {}", field(&client.call("createNetwork", &parameters)?["network"], "cidr"));
    Ok(())
}

fn network_range(text: &str) -> Result<Cidr, String> {
    let range = exact_range(text)?;
    if (16..=29).contains(&range.prefix()) {
        Ok(range)
    } else {
        Err("a network needs a range from /16 to /29, such as 10.0.0.0/16".into())
    }
}

/// Escapes a reason from the API, and ends it with exactly one full stop.
fn sentence(reason: &str) -> String {
    format!("{}.", one_field(reason.trim_end_matches('.')))
}

fn nic_in<'a>(vm: &'a Value, network: &str) -> Option<&'a Value> {
    vm["nic"].as_array()?.iter().find(|nic| nic["networkid"] == network)
}

/// Returns the ID of a network. A name matches only the networks that the caller's own VMs can join.
pub(crate) fn find_network(client: &Client, name: &str) -> Result<String, Failure> {
    let by_id = name.parse::<NetworkId>().ok().map(|_| ("id", name));
    find(client, "listNetworks", "network", name, by_id.as_slice())
}

/// Converts the `--net NAME[=ADDRESS]` options of `corral run` to parameters of `deployVirtualMachine`.
pub(crate) fn deployment_parameters(
    client: &Client,
    nets: &[String],
) -> Result<Vec<(String, String)>, Failure> {
    let mut parameters = Vec::new();
    for (index, net) in nets.iter().enumerate() {
        let (name, address) = net.split_once('=').map_or((&**net, None), |(name, ip)| (name, Some(ip)));
        parameters.push((format!("iptonetworklist[{index}].networkid"), find_network(client, name)?));
        parameters.extend(address.map(|ip| (format!("iptonetworklist[{index}].ip"), ip.to_owned())));
    }
    Ok(parameters)
}

/// Prints whether a network is ready, and the reason if it is not.
pub(crate) fn explain(client: &Client, id: &str) -> Result<(), Failure> {
    let network = &client.call("listNetworks", &[("id", id)])?["network"][0];
    let name = one_field(field(network, "name"));
    match network["corralreason"].as_str() {
        Some(reason) => say!("Network {name} is not ready.\n  Reason: {}", sentence(reason)),
        None => say!("Network {name} is ready."),
    }
    if let Some(host) = network["gatewayhostname"].as_str() {
        say!("  Gateway host: {}.", one_field(host));
    }
    Ok(())
}

/// For each of a VM's networks that is not ready, prints the reason.
pub(crate) fn explain_problems_of(client: &Client, vm: &Value) -> Result<(), Failure> {
    for nic in vm["nic"].as_array().into_iter().flatten() {
        let network = &client.call("listNetworks", &[("id", field(nic, "networkid"))])?["network"][0];
        if let Some(reason) = network["corralreason"].as_str() {
            say!("  Network {} is not ready: {}", one_field(field(network, "name")), sentence(reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_stop_is_appended_to_a_message_only_if_it_does_not_end_with_one() {
        assert_eq!([sentence("It starts."), sentence("It starts")], ["It starts."; 2]);
    }
}
