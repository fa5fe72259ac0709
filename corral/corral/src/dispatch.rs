//! Dispatches the commands that use the API, and implements the short ones for VMs and hosts.

use std::path::Path;

use corral_daemon::Failure;
use corral_responses::{self as responses, Alert, ApiCommand, StoragePool, VirtualMachine, VmSnapshot};
use zabra_cli::escape::one_field;

use crate::cli::{Command, Host, Image};
use crate::client::lookup::{find_machine, require_root_admin};
use crate::client::{Client, PROJECT_ID, Parameters};
use crate::commands::hosts::{power, rebalance, topology};
use crate::commands::identity::{account, domain, project, user};
use crate::commands::monitoring::{alerts, events, metrics};
use crate::commands::network::{address, balancer, group, net, rule};
use crate::commands::settings::{encryption_status, set};
use crate::commands::storage::{image, pool, snapshot, volume};
use crate::commands::vm::run::{self, print_row};
use crate::commands::vm::{key_pair, ssh_key};
use crate::commands::vm_console::{attach, log, vnc};
use crate::commands::{offering, quota};
use crate::output::{Cell as _, print_json, print_notice, say, table};

/// Runs a command and prints its output.
pub(crate) fn run(client: &Client, data: &Path, command: Command) -> Result<(), Failure> {
    match &command {
        Command::Alerts(_) => require_root_admin(client, "alerts")?,
        Command::Cluster(_) => require_root_admin(client, "cluster")?,
        Command::Host(_) => require_root_admin(client, "host")?,
        Command::Hosts { .. } => require_root_admin(client, "hosts")?,
        Command::Pod(_) => require_root_admin(client, "pod")?,
        Command::Rebalance(_) => require_root_admin(client, "rebalance")?,
        _ => {}
    }
    match command {
        Command::Up(_)
        | Command::Doctor { .. }
        | Command::Down { .. }
        | Command::Setup(_)
        | Command::Completions { .. }
        | Command::ManPages { .. }
        | Command::Key
        | Command::Top(_)
        | Command::Env
        | Command::Console
        | Command::Mirror(_) => {
            unreachable!("main should have handled this command")
        }
        Command::Run(arguments) => run::run(client, &arguments)?,
        Command::Ls { json, all } => print_machines(client, all, json)?,
        Command::Start { machine } => run_vm_command(client, "startVirtualMachine", &machine, &[])?,
        Command::Stop { machine, force } => {
            run_vm_command(client, "stopVirtualMachine", &machine, &[("forced", text(force))])?
        }
        Command::Reboot { machine, force } => {
            run_vm_command(client, "rebootVirtualMachine", &machine, &[("forced", text(force))])?;
        }
        Command::Move { machine, host, with_disks } => {
            let id = find_machine(client, &machine)?;
            let host = host.map(|host| power::find_host(client, &host)).transpose()?;
            let mut chosen = vec![("virtualmachineid", &*id)];
            chosen.extend(host.as_deref().map(|host| ("hostid", host)));
            let command =
                if with_disks { "migrateVirtualMachineWithVolume" } else { "migrateVirtualMachine" };
            let moved: VirtualMachine = client.wait_for(command, &chosen)?;
            say!("{machine}  on {}", moved.hostname.text());
        }
        Command::Set(arguments) => set::run(client, &arguments)?,
        Command::Rm { machine } => {
            let id = find_machine(client, &machine)?;
            let snapshots = client.list::<VmSnapshot>(&[("virtualmachineid", &id), ("listall", "true")]);
            client.wait("destroyVirtualMachine", &[("id", &id), ("expunge", "true")])?;
            say!("{machine}  gone");
            for snapshot in snapshots.unwrap_or_default() {
                print_notice(format_args!("the VM snapshot {} was deleted with the VM", snapshot.name));
            }
        }
        Command::Metrics(command) => metrics::run(client, command)?,
        Command::Why { machine } => why(client, &machine)?,
        Command::Log { machine } => log::run(client, data, &machine)?,
        Command::Attach(arguments) => attach::run(client, &arguments)?,
        Command::Vnc(arguments) => vnc::run(client, &arguments)?,
        Command::ResetKey { machine, keys } => key_pair::reset(client, &machine, &keys)?,
        Command::Hosts { json } | Command::Host(Host::Ls { json }) => print_hosts(client, json)?,
        Command::Host(Host::Drain { host }) => {
            change_maintenance(client, "prepareHostForMaintenance", &host)?
        }
        Command::Host(Host::Return { host }) => change_maintenance(client, "cancelHostMaintenance", &host)?,
        Command::Host(Host::Disable { host }) => topology::set_host_state(client, &host, "Disable")?,
        Command::Host(Host::Enable { host }) => topology::set_host_state(client, &host, "Enable")?,
        Command::Cluster(command) => topology::run_cluster(client, command)?,
        Command::Pod(command) => topology::run_pod(client, command)?,
        Command::Host(Host::Power(command)) => power::run(client, command)?,
        Command::Host(Host::Off { host, cancel }) => power::declare_off(client, &host, cancel)?,
        Command::Host(Host::Rm { host, force }) => {
            let id = power::find_host(client, &host)?;
            client.call("deleteHost", &[("id", &id), ("forced", text(force))])?;
            say!("{host}  gone");
            image::warn_about_abandoned(client, &id);
        }
        Command::Image(Image::Add { name, source, checksum, uefi }) => {
            image::add(client, &name, &image::Source::new(&source, checksum.as_deref())?, uefi)?
        }
        Command::Image(Image::Ls { all: of_all, json }) => image::print_list(client, of_all, json)?,
        Command::Image(Image::Rm { name }) => image::remove(client, &name)?,
        Command::Alerts(arguments) => alerts::run(client, arguments)?,
        Command::Rebalance(arguments) => rebalance::run(client, &arguments)?,
        Command::Volume(command) => volume::run(client, command)?,
        Command::Snapshot(command) => snapshot::run(client, command)?,
        Command::Pool(command) => pool::run(client, command)?,
        Command::Net(command) => net::run(client, command)?,
        Command::Ip(command) => address::run(client, command)?,
        Command::Rule(command) => rule::run(client, command)?,
        Command::Lb(command) => balancer::run(client, command)?,
        Command::Sg(command) => group::run(client, command)?,
        Command::SshKey(command) => ssh_key::run(client, command)?,
        Command::Size(command) => offering::run_size(client, command)?,
        Command::DiskOffering(command) => offering::run_disk(client, command)?,
        Command::Account(command) => account::run(client, command)?,
        Command::User(command) => user::run(client, command)?,
        Command::Domain(command) => domain::run(client, command)?,
        Command::Project(command) => project::run(client, command)?,
        Command::Quota(arguments) => quota::run(client, &arguments)?,
        Command::Events(arguments) => events::run(client, &arguments)?,
        Command::Api { command, parameters } => call_api(client, &command, &parameters)?,
    }
    Ok(())
}

const fn text(flag: bool) -> &'static str {
    if flag { "true" } else { "false" }
}

fn call_api(client: &Client, command: &str, parameters: &[String]) -> Result<(), Failure> {
    let pairs: Result<Vec<_>, _> = parameters.iter().map(|pair| pair.split_once('=').ok_or(pair)).collect();
    let mut pairs =
        pairs.map_err(|pair| Failure::Refused(format!("{pair:?} is not of the form NAME=VALUE")))?;
    if let Some(project) = client.project() {
        if pairs.iter().any(|(name, _)| name.eq_ignore_ascii_case(PROJECT_ID)) {
            return Err(Failure::Refused(format!("pass either --project or {PROJECT_ID}")));
        }
        let declared = client.first::<ApiCommand>(&[("name", command)])?;
        if declared.is_some_and(|it| it.params.iter().all(|parameter| parameter.name != PROJECT_ID)) {
            return Err(Failure::Refused(format!("{command} has no parameter {PROJECT_ID}; omit --project")));
        }
        pairs.push((PROJECT_ID, &project.id));
    }
    print_json(&client.send(command, &pairs)?);
    Ok(())
}

fn change_maintenance(client: &Client, command: &str, host: &str) -> Result<(), Failure> {
    let id = power::find_host(client, host)?;
    client.wait(command, &[("id", &id)])?;
    let host = client.get::<responses::Host>(&id)?;
    say!("{}  {}", host.name, host.resourcestate);
    Ok(())
}

fn run_vm_command(
    client: &Client,
    command: &str,
    machine: &str,
    parameters: &Parameters,
) -> Result<(), Failure> {
    let id = find_machine(client, machine)?;
    print_row(&client.wait_for(command, &[parameters, &[("id", &id)]].concat())?);
    Ok(())
}

fn print_machines(client: &Client, all: bool, json: bool) -> Result<(), Failure> {
    let machines = client.list_owned::<VirtualMachine>(all, &[])?;
    table!(machines, json, |vm| {
        "name" => vm.name, "state" => vm.state, "ipaddress" => vm.ipaddress, "host" => vm.hostname,
        "serviceoffering" => vm.serviceofferingname, "template" => vm.templatename,
        "account" if all => vm.owner, "id" if all => vm.id,
    });
    for vm in machines.iter().filter(|vm| !json && vm.corralhealth.is_some()) {
        print_notice(format_args!("{} {}", headline(&one_field(&vm.name), vm), vm.corralreason.text()));
    }
    Ok(())
}

/// Prints the hosts. The table is followed by the pools, the problems that hosts report, and the other current alerts.
fn print_hosts(client: &Client, json: bool) -> Result<(), Failure> {
    let hosts = client.list::<responses::Host>(&[])?;
    table!(hosts, json, |host| {
        "name" => host.name, "state" => host.state, "resourcestate" => host.resourcestate,
        "ipaddress" => host.ipaddress, "capabilities" => host.capabilities,
    });
    if json {
        return Ok(());
    }
    let pools = client.list::<StoragePool>(&[])?;
    if hosts.len() + pools.len() > 1 {
        encryption_status::warn_about_plaintext(client);
    }
    topology::print_disabled(client, &hosts);
    for pool in pools {
        let state = if pool.state == "Up" { "up" } else { "down" };
        say!("storage pool {} at {} is {state}", pool.name, pool.ipaddress);
    }
    let reasons: Vec<_> = hosts.iter().filter_map(|host| host.corralreason.as_deref()).collect();
    for reason in &reasons {
        say!("{}", one_field(reason));
    }
    // A server of an earlier release has no alerts.
    for alert in client.list::<Alert>(&[]).unwrap_or_default() {
        if !reasons.iter().any(|reason| reason.contains(&alert.summary)) {
            print_notice(format_args!("alert: {}", one_field(&alert.summary)));
        }
    }
    Ok(())
}

/// Returns the sentence that gives a VM's state. It says "is running" only if the VM is known to work.
fn headline(name: &str, machine: &VirtualMachine) -> String {
    match (machine.corralhealth.as_deref(), &*machine.state) {
        (Some("unknown"), _) => format!("The state of {name} is unknown."),
        (Some(health), _) => format!("{name} is {health}."),
        (None, "Error") => format!("{name} is in error."),
        (None, state) => format!("{name} is {}.", state.to_lowercase()),
    }
}

fn why(client: &Client, name: &str) -> Result<(), Failure> {
    let machine = match client.find_any::<VirtualMachine>(name) {
        // The API explains what a VM waits for only if the request selects the VM by its ID.
        Ok(machine) => client.get::<VirtualMachine>(&machine.id)?,
        Err(error) => {
            return match net::find_network(client, name) {
                Ok(network) => net::explain(client, &network),
                Err(_) => match client.find::<responses::LoadBalancer>(name) {
                    Ok(found) => balancer::explain(client, &found),
                    Err(_) => power::explain(client, &power::find_host(client, name).map_err(|_| error)?),
                },
            };
        }
    };
    let (state, details) = (&*machine.state, machine.details.clone().unwrap_or_default());
    let obstacle = details.waits.as_ref().or(machine.corralreason.as_ref());
    say!("{}", headline(name, &machine));
    if let Some(reason) = &details.why {
        let what = if state == "Running" { "Restarted" } else { "Reason" };
        say!("  {what}: {}.", one_field(reason));
    } else if state == "Stopped" && obstacle.is_none() {
        say!("  Stopped by a user, or never started.");
    }
    match (obstacle, state) {
        (Some(obstacle), _) => say!("  {obstacle}"),
        (None, "Stopped") => say!("  corral start {name}"),
        (None, "Error") => say!("  corral rm {name}"),
        _ => {}
    }
    net::explain_problems_of(client, &machine)
}
