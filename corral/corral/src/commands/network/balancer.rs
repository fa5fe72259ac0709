//! `corral lb`: load balancers.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use corral_daemon::Failure;
use corral_model::Cidr;
use serde_json::Value;
use zabra_cli::escape::one_field;

use super::address::{acquire, cidr_list, find_address, release};
use super::net::{self, find_network};
use super::ports::{PortSpec, borrowed};
use super::range::exact_range;
use crate::client::Client;
use crate::client::lookup::{all, field, find, find_machine};
use crate::output::{print_notice, print_table, say};

/// How long a gateway may take to start a load balancer before the command says what it is waiting for.
const PATIENCE: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates a load balancer on a public address, and opens its port in the firewall
    Create(Create),
    /// Lists load balancers and the state of their members
    Ls {
        /// Prints JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Adds VMs to a load balancer
    Add(Members),
    /// Removes VMs from a load balancer
    #[command(alias = "remove")]
    Drop(Members),
    /// Deletes a load balancer. Its public IP address stays allocated until you run `corral ip rm`
    Rm {
        /// The load balancer's name or ID
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The load balancer's name
    name: String,
    /// The public port, such as 80 or 53/udp
    port: PortSpec,
    /// The VMs that receive the connections
    #[arg(value_name = "VM")]
    vms: Vec<String>,
    /// The port on the VMs (default: the public port)
    #[arg(long, value_name = "PORT")]
    to_port: Option<u16>,
    /// The network (default: the network of the first VM, or guests)
    #[arg(long, value_name = "NAME", conflicts_with = "ip")]
    net: Option<String>,
    /// A public address that you already have (default: a new address)
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<Ipv4Addr>,
    /// The ranges that may connect (default: all)
    #[arg(long, value_name = "ADDRESS/BITS", value_parser = exact_range, value_delimiter = ',')]
    from: Vec<Cidr>,
    /// The method of choosing a VM for each connection
    #[arg(long, default_value = "roundrobin", value_parser = ["roundrobin", "leastconn", "source"])]
    algorithm: String,
    /// Checks the health of each VM with an HTTP request for this path, instead of a TCP connection
    #[arg(long, value_name = "PATH")]
    check: Option<String>,
    /// Sends the client's address to the VMs in a PROXY protocol header
    #[arg(long)]
    proxy_protocol: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Members {
    /// The load balancer's name or ID
    name: String,
    /// The names or IDs of the VMs
    #[arg(value_name = "VM", required = true)]
    vms: Vec<String>,
}

pub(crate) fn run(client: &Client, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create(options) => create(client, &options),
        Command::Ls { json } => list(client, json),
        Command::Add(members) => change_members(client, "assignToLoadBalancerRule", &members),
        Command::Drop(members) => change_members(client, "removeFromLoadBalancerRule", &members),
        Command::Rm { name } => {
            client.wait("deleteLoadBalancerRule", &[("id", &find_balancer(client, &name)?)])?;
            say!("{name}  gone");
            Ok(())
        }
    }
}

pub(crate) fn find_balancer(client: &Client, name: &str) -> Result<String, Failure> {
    find(client, "listLoadBalancerRules", "loadbalancerrule", name, &[])
}

fn find_vms(client: &Client, names: &[String]) -> Result<Vec<String>, Failure> {
    names.iter().map(|name| find_machine(client, name)).collect()
}

fn create(client: &Client, options: &Create) -> Result<(), Failure> {
    let name = &options.name;
    let port = match options.port.range {
        Some((first, last)) if first == last => first,
        _ => return Err(Failure::Refused(format!("a load balancer needs one port, not {}", options.port))),
    };
    let protocol = match (options.port.protocol, options.proxy_protocol) {
        ("tcp", true) => "tcp-proxy",
        (_, true) => return Err(Failure::Refused("--proxy-protocol needs a TCP port".into())),
        (protocol, false) => protocol,
    };
    if all(client, "listLoadBalancerRules", "loadbalancerrule", &[])?
        .iter()
        .any(|rule| rule["name"] == **name)
    {
        return Err(Failure::Refused(format!(
            "a load balancer named {name} already exists; choose another name"
        )));
    }
    let vms = find_vms(client, &options.vms)?;
    let address = match options.ip {
        Some(ip) => find_address(client, ip)?,
        None => acquire(client, &network_for(client, options.net.as_deref(), vms.first())?, None)?,
    };
    let mut parameters = vec![
        ("name", name.clone()),
        ("publicipid", field(&address, "id").to_owned()),
        ("protocol", protocol.to_owned()),
        ("publicport", port.to_string()),
        ("privateport", options.to_port.unwrap_or(port).to_string()),
        ("algorithm", options.algorithm.clone()),
    ];
    if !options.from.is_empty() {
        parameters.push(("cidrlist", cidr_list(&options.from)));
    }
    let created = client
        .call("createLoadBalancerRule", &borrowed(&parameters))
        .and_then(|job| await_gateway(client, &job, field(&address, "associatednetworkid")));
    let id = created.as_ref().ok().map(|created| field(&created["loadbalancer"], "id").to_owned());
    let configured =
        created.and_then(|_| configure(client, id.as_deref().unwrap_or_default(), options, &vms));
    if configured.is_err() {
        // Undo the steps that succeeded, so that the corrected command can be run again.
        let undone = match (options.ip, &id) {
            (None, _) => release(client, &address),
            (Some(_), Some(id)) => client.wait("deleteLoadBalancerRule", &[("id", id)]).map(drop),
            (Some(_), None) => Ok(()),
        };
        if let Err(error) = undone {
            print_notice(format_args!("failed to remove the incomplete load balancer {name}: {error}"));
        }
        return configured;
    }
    say!("{name}  {}:{port}", field(&address, "ipaddress"));
    Ok(())
}

/// Waits for a job that a network's gateway must apply. If that takes long, prints why the network is not ready.
fn await_gateway(client: &Client, job: &Value, network: &str) -> Result<Value, Failure> {
    let (mut checked, mut printed) = (Instant::now(), String::new());
    while client.job(field(job, "jobid"))?["jobstatus"] == 0 {
        std::thread::sleep(POLL_INTERVAL);
        if checked.elapsed() >= PATIENCE {
            checked = Instant::now();
            let listed = client.call("listNetworks", &[("id", network)])?;
            if let Some(reason) = listed["network"][0]["corralreason"].as_str().filter(|it| *it != printed) {
                print_notice(format_args!("waiting for the network's gateway. {reason}"));
                printed = reason.to_owned();
            }
        }
    }
    client.result(job)
}

/// Prints the state of each member of a load balancer, and whether its network is ready.
pub(crate) fn explain(client: &Client, id: &str) -> Result<(), Failure> {
    let balancer = &client.call("listLoadBalancerRules", &[("id", id)])?["loadbalancerrule"][0];
    let [name, ip, port, private_port] =
        ["name", "publicip", "publicport", "privateport"].map(|key| one_field(field(balancer, key)));
    let members = members_of(client, id)?;
    let up = members.iter().filter(|vm| vm["corralstate"] == "up").count();
    say!("Load balancer {name} on {ip}:{port} has {up} of {} members up.", members.len());
    if members.is_empty() {
        say!("  corral lb add {name} VM");
    }
    for vm in &members {
        let (vm, state) = (one_field(field(vm, "name")), field(vm, "corralstate"));
        match state {
            "down" => say!("  {vm} is down: it has not passed its health check on port {private_port}."),
            "draining" => say!("  {vm} is draining: it is about to stop or migrate."),
            _ => say!("  {vm} is {}.", one_field(state)),
        }
    }
    net::explain(client, field(balancer, "networkid"))
}

fn network_for(client: &Client, name: Option<&str>, first_vm: Option<&String>) -> Result<String, Failure> {
    let (None, Some(vm)) = (name, first_vm) else { return find_network(client, name.unwrap_or("guests")) };
    let listed = client.call("listVirtualMachines", &[("id", vm)])?;
    Ok(field(&listed["virtualmachine"][0]["nic"][0], "networkid").to_owned())
}

fn configure(client: &Client, id: &str, options: &Create, vms: &[String]) -> Result<(), Failure> {
    if let Some(path) = &options.check {
        client.wait("createLBHealthCheckPolicy", &[("lbruleid", id), ("pingpath", path)])?;
    }
    if !vms.is_empty() {
        client.wait("assignToLoadBalancerRule", &[("id", id), ("virtualmachineids", &vms.join(","))])?;
    }
    Ok(())
}

fn change_members(client: &Client, command: &str, members: &Members) -> Result<(), Failure> {
    let (id, vms) = (find_balancer(client, &members.name)?, find_vms(client, &members.vms)?);
    client.wait(command, &[("id", &id), ("virtualmachineids", &vms.join(","))])?;
    say!("{}  {}", members.name, summary(&members_of(client, &id)?));
    Ok(())
}

fn members_of(client: &Client, id: &str) -> Result<Vec<Value>, Failure> {
    all(client, "listLoadBalancerRuleInstances", "loadbalancerruleinstance", &[("id", id)])
}

/// Formats members with their states, such as `web1 (up), web2 (draining)`.
fn summary(members: &[Value]) -> String {
    let describe = |vm: &Value| format!("{} ({})", field(vm, "name"), field(vm, "corralstate"));
    if members.is_empty() {
        "no members".into()
    } else {
        members.iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let mut balancers = all(client, "listLoadBalancerRules", "loadbalancerrule", &[])?;
    for balancer in &mut balancers {
        let members = members_of(client, field(balancer, "id"))?;
        balancer["members"] = if json { members.into() } else { summary(&members).into() };
    }
    let columns = ["name", "publicip", "publicport", "privateport", "protocol", "algorithm", "members"];
    print_table(&balancers, json, &columns);
    Ok(())
}
