//! `corral ip`: public addresses and static NAT.

use std::net::Ipv4Addr;

use clap::Subcommand;
use corral_daemon::Failure;
use corral_model::Cidr;
use serde_json::Value;

use super::net::find_network;
use super::ports::borrowed;
use super::range::exact_range;
use crate::client::Client;
use crate::client::lookup::{all, field, find_machine};
use crate::output::{print_notice, print_table, say};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Acquires a public address for a network. Its ports are closed until a rule opens them
    Add {
        /// The network's name or ID
        #[arg(default_value = "guests")]
        network: String,
        /// The address to acquire (default: any free address)
        #[arg(long, value_name = "ADDRESS")]
        ip: Option<Ipv4Addr>,
    },
    /// Lists public addresses
    Ls {
        /// Includes the addresses of other accounts
        #[arg(long)]
        all: bool,
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Maps all open ports of a public address to one VM (static NAT)
    Nat {
        /// The public address
        address: Ipv4Addr,
        /// The VM's name or ID
        #[arg(required_unless_present = "off")]
        vm: Option<String>,
        /// Removes the mapping
        #[arg(long, conflicts_with = "vm")]
        off: bool,
    },
    /// Releases a public address, and deletes its rules and load balancers
    Rm {
        /// The public address
        address: Ipv4Addr,
    },
    /// Adds a range of IP addresses in the hosts' external network to the pool of public addresses
    /// (administrators only)
    Range {
        /// The lowest address of the range
        first: Ipv4Addr,
        /// The highest address of the range
        last: Ipv4Addr,
        /// The subnet of the hosts' external network
        #[arg(long, value_name = "ADDRESS/BITS", value_parser = exact_range)]
        subnet: Cidr,
        /// The IP address of the external subnet's router
        #[arg(long, value_name = "ADDRESS")]
        router: Ipv4Addr,
        /// The hosts' interface in the external network. Changes the cloud's setting network.uplink
        #[arg(long, value_name = "INTERFACE")]
        uplink: Option<String>,
    },
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add { network, ip } => {
            let address = acquire(client, &find_network(client, &network)?, ip)?;
            say!("{}  in {network}", field(&address, "ipaddress"));
        }
        Command::Ls { all: of_all, json } => {
            let filter = [("listall", &*of_all.to_string())];
            let addresses = all(client, "listPublicIpAddresses", "publicipaddress", &filter)?;
            let mut columns = vec!["ipaddress", "associatednetworkname", "issourcenat", "virtualmachinename"];
            columns.extend(["account"].into_iter().filter(|_| of_all));
            print_table(&addresses, json, &columns);
        }
        Command::Nat { address, vm: Some(vm), .. } => {
            let (found, vm_id) = (find_address(client, address)?, find_machine(client, &vm)?);
            client.call(
                "enableStaticNat",
                &[("ipaddressid", field(&found, "id")), ("virtualmachineid", &vm_id)],
            )?;
            say!("{address}  mapped to {vm}");
        }
        Command::Nat { address, vm: None, .. } => {
            client
                .wait("disableStaticNat", &[("ipaddressid", field(&find_address(client, address)?, "id"))])?;
            say!("{address}  not mapped");
        }
        Command::Rm { address } => {
            let found = find_address(client, address)?;
            let filter = [("publicipid", field(&found, "id"))];
            let balancers = all(client, "listLoadBalancerRules", "loadbalancerrule", &filter)?;
            release(client, &found)?;
            say!("{address}  gone");
            for balancer in &balancers {
                print_notice(format_args!(
                    "deleted the load balancer {}, which used {address}",
                    field(balancer, "name")
                ));
            }
        }
        Command::Range { first, last, subnet, router, uplink } => {
            let parameters = [
                ("zoneid", field(&client.call("listZones", &[])?["zone"][0], "id").to_owned()),
                ("forvirtualnetwork", "true".to_owned()),
                ("startip", first.to_string()),
                ("endip", last.to_string()),
                ("netmask", subnet.netmask().to_string()),
                ("gateway", router.to_string()),
            ];
            if !subnet.contains(router) {
                return Err(Failure::Refused(format!("the router {router} is not in the subnet {subnet}")));
            }
            add_range(client, &borrowed(&parameters), uplink.as_deref())?;
            say!("{first} to {last}  added");
        }
    }
    Ok(())
}

/// Adds a range of public addresses, after setting the uplink if there is one.
fn add_range(client: &Client, range: &[(&str, &str)], uplink: Option<&str>) -> Result<(), Failure> {
    const SETTING: (&str, &str) = ("name", "network.uplink");
    if let Some(uplink) = uplink {
        let listed = client.call("listConfigurations", &[SETTING])?;
        let current = listed["configuration"][0]["value"].as_str().unwrap_or_default();
        if current != uplink {
            // Another uplink would cut off the addresses of the existing ranges.
            if !current.is_empty() && !all(client, "listVlanIpRanges", "vlaniprange", &[])?.is_empty() {
                return Err(Failure::Refused(format!(
                    "all ranges share one uplink, which is {current}; to change it, run `corral set network.uplink {uplink}`"
                )));
            }
            client.call("updateConfiguration", &[SETTING, ("value", uplink)])?;
        }
    }
    client.call("createVlanIpRange", range).map(drop)
}

/// Acquires a public address for a network, and returns its API object.
pub(super) fn acquire(client: &Client, network: &str, ip: Option<Ipv4Addr>) -> Result<Value, Failure> {
    let mut parameters = vec![("networkid", network.to_owned())];
    parameters.extend(ip.map(|ip| ("ipaddress", ip.to_string())));
    Ok(client.wait("associateIpAddress", &borrowed(&parameters))?["ipaddress"].take())
}

pub(super) fn release(client: &Client, address: &Value) -> Result<(), Failure> {
    client.wait("disassociateIpAddress", &[("id", field(address, "id"))]).map(drop)
}

/// Returns the API object of one of the caller's public addresses.
pub(super) fn find_address(client: &Client, address: Ipv4Addr) -> Result<Value, Failure> {
    let filter = [("ipaddress", &*address.to_string())];
    all(client, "listPublicIpAddresses", "publicipaddress", &filter)?.pop().ok_or_else(|| {
        Failure::Refused(format!("{address} is not one of your public addresses; `corral ip ls` lists them"))
    })
}

/// Formats address ranges as a value for the API's `cidrlist` parameter. An empty list stands for all
/// addresses.
pub(super) fn cidr_list(ranges: &[Cidr]) -> String {
    let ranges = if ranges.is_empty() { &[Cidr::ALL] } else { ranges };
    ranges.iter().map(Cidr::to_string).collect::<Vec<_>>().join(",")
}
