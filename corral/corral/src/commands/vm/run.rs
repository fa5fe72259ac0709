//! `corral run`: creates VMs.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use corral_daemon::Failure;
use corral_model::USER_DATA_MAX;
use corral_responses::{AffinityGroup, QueuedJob, SecurityGroup, ServiceOffering, VirtualMachine};

use super::key_pair;
use crate::client::Client;
use crate::client::lookup::zone;
use crate::commands::network::net;
use crate::commands::storage::image;
use crate::output::{Cell as _, print_notice, say};
use crate::size;

/// The type of an affinity group whose VMs never share a host.
const APART: &str = "host anti-affinity";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The template's name
    template: String,
    /// The VM's name
    #[arg(long)]
    name: Option<String>,
    /// The VM's size, as the name of a service offering
    #[arg(long, default_value = "small")]
    size: String,
    /// An SSH key to authorize: a public key file, or the name of a registered key pair
    #[arg(long, value_name = "FILE-OR-NAME")]
    key: Vec<String>,
    /// A file of user data for cloud-init, such as a script or a #cloud-config file
    #[arg(long, value_name = "FILE")]
    user_data: Option<PathBuf>,
    /// A network to join, optionally with a fixed address. Repeat it for several NICs (default: guests)
    #[arg(long, value_name = "NAME[=ADDRESS]")]
    net: Vec<String>,
    /// A security group that filters the VM's traffic in the network guests. May be repeated
    #[arg(long, value_name = "NAME")]
    sg: Vec<String>,
    /// The size of the root volume, such as 40G (default: the size in the service offering)
    #[arg(long, value_name = "SIZE", value_parser = size::parse_volume_gib)]
    disk: Option<u64>,
    /// Boots the VM with UEFI instead of a BIOS
    #[arg(long)]
    uefi: bool,
    /// Creates this many VMs, named NAME-1, NAME-2 and so on
    #[arg(long, value_name = "N", requires = "name", value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: Option<u16>,
    /// Never puts two VMs of this anti-affinity group on one host. Creates the group if it does not exist
    #[arg(long, value_name = "GROUP")]
    spread: Option<String>,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { template, name, size, key, user_data, net, sg, disk, uefi, count, spread } = arguments;
    let numbered = name.as_deref().zip(*count).map(|(name, count)| free_names(client, name, count));
    let numbered = numbered.transpose()?;
    if count.is_some_and(|count| count > 1) && net.iter().any(|net| net.contains('=')) {
        return Err(Failure::Refused("several VMs cannot have the same address; omit it from --net".into()));
    }
    let nics = net::deployment_parameters(client, net)?;
    let groups = sg.iter().map(|name| client.find_id::<SecurityGroup>(name));
    let groups = groups.collect::<Result<Vec<_>, _>>()?.join(",");
    let template = image::find(client, template)?;
    let keys = key.iter().map(|key| key_pair::name(client, key)).collect::<Result<Vec<_>, _>>()?.join(",");
    let user_data = user_data.as_deref().map(read_user_data).transpose()?.unwrap_or_default();
    let offering = client.find_id::<ServiceOffering>(size)?;
    let (zone, disk) = (zone(client)?, disk.map(|gib| gib.to_string()));
    let spread = spread.as_deref().map(|name| anti_affinity_group(client, name)).transpose()?;
    let mut chosen = vec![("templateid", &*template), ("serviceofferingid", &offering), ("zoneid", &zone)];
    chosen.extend((!key.is_empty()).then_some(("keypairs", &*keys)));
    chosen.extend((!user_data.is_empty()).then_some(("userdata", &*user_data)));
    chosen.extend(nics.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    chosen.extend((!sg.is_empty()).then_some(("securitygroupids", &*groups)));
    chosen.extend(disk.as_deref().map(|gib| ("rootdisksize", gib)));
    chosen.extend([("boottype", "UEFI"), ("bootmode", "LEGACY")].into_iter().filter(|_| *uefi));
    chosen.extend(spread.as_deref().map(|id| ("affinitygroupids", id)));
    if let Some(names) = numbered {
        return deploy_all(client, &chosen, &names);
    }
    chosen.extend(name.as_deref().map(|name| ("name", name)));
    let job = client.start("deployVirtualMachine", &chosen)?;
    print_row(&await_deployment(client, &job)?);
    Ok(())
}

/// Returns the result of a deployment's job. The error names the VM that a failed deployment leaves behind,
/// because that VM makes the name ambiguous after a second attempt.
fn await_deployment(client: &Client, job: &QueuedJob) -> Result<VirtualMachine, Failure> {
    let id = job.id.text();
    let remains = || client.get::<VirtualMachine>(&id).is_ok_and(|vm| vm.state == "Error");
    client.result(job).map_err(|failure| match failure {
        Failure::Refused(reason) if remains() => Failure::Refused(format!(
            "{reason}\nThe VM remains in the Error state; delete it with `corral rm {id}`."
        )),
        other => other,
    })
}

/// Returns the names of `count` VMs, and fails if one of them is taken.
fn free_names(client: &Client, name: &str, count: u16) -> Result<Vec<String>, Failure> {
    let names: Vec<_> = (1..=count).map(|number| format!("{name}-{number}")).collect();
    let mut existing = client.list::<VirtualMachine>(&[("keyword", name)])?;
    // A VM that could not be deployed has given up its name.
    existing.retain(|vm| vm.state != "Error");
    match names.iter().find(|name| existing.iter().any(|vm| vm.name.eq_ignore_ascii_case(name))) {
        Some(name) => {
            Err(Failure::Refused(format!("a VM named {name} already exists; choose another --name")))
        }
        None => Ok(names),
    }
}

/// Returns the ID of the caller's anti-affinity group with this name, and creates the group if necessary.
fn anti_affinity_group(client: &Client, name: &str) -> Result<String, Failure> {
    let group = match client.list::<AffinityGroup>(&[])?.iter().find(|group| group.name == name) {
        Some(group) => AffinityGroup::clone(group),
        None => client.wait_for("createAffinityGroup", &[("name", name), ("type", APART)])?,
    };
    let AffinityGroup { id, kind, .. } = group;
    if kind != APART {
        return Err(Failure::Refused(format!(
            "the group {name} has the type {kind}, but --spread needs {APART}; choose another name"
        )));
    }
    Ok(id)
}

/// Deploys one VM for each name, all at the same time. A failure does not undo the other deployments.
fn deploy_all(client: &Client, parameters: &[(&str, &str)], names: &[String]) -> Result<(), Failure> {
    let (mut jobs, mut running) = (Vec::new(), 0);
    for name in names {
        match client.start("deployVirtualMachine", &[parameters, &[("name", name)]].concat()) {
            Ok(job) => jobs.push((name, job)),
            Err(failure) if jobs.is_empty() => return Err(failure),
            // The remaining requests would be refused for the same reason.
            Err(failure) => {
                print_notice(format_args!("{name}: {failure}"));
                break;
            }
        }
    }
    for (name, job) in jobs {
        match await_deployment(client, &job) {
            Ok(machine) => {
                print_row(&machine);
                running += 1;
            }
            Err(failure @ Failure::Unreachable { .. }) => return Err(failure),
            Err(failure) => print_notice(format_args!("{name}: {failure}")),
        }
    }
    if running < names.len() {
        let count = names.len();
        return Err(Failure::Refused(format!(
            "{running} of {count} VMs were started; `corral ls` lists them"
        )));
    }
    Ok(())
}

/// Reads a user data file and encodes it in base64.
fn read_user_data(file: &Path) -> Result<String, Failure> {
    let mut data = Vec::new();
    let read = File::open(file).and_then(|file| file.take(USER_DATA_MAX as u64 + 1).read_to_end(&mut data));
    if read.map_err(Failure::file("read", file))? > USER_DATA_MAX {
        return Err(Failure::Refused(format!(
            "{} is too long: user data is limited to {USER_DATA_MAX} bytes",
            file.display()
        )));
    }
    Ok(STANDARD.encode(data))
}

/// Prints a VM's name, address and state.
pub(crate) fn print_row(machine: &VirtualMachine) {
    say!("{}  {}  {}", machine.name, machine.ipaddress.text(), machine.state);
}
