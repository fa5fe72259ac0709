//! `corral resize`: changes the CPUs and the memory of a VM, and grows its root volume.

use clap::{ArgGroup, Args};
use corral_daemon::Failure;
use corral_responses::{CUSTOM_OFFERING, VirtualMachine, Volume};

use super::show::{describe_size, volumes_of};
use super::sizing::Sizing;
use crate::client::Client;
use crate::output::{print_notice, say};
use crate::size;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").args(["size", "cpus", "memory", "disk"]).required(true).multiple(true)))]
#[command(mut_arg("size", |it| it.help("The new size; `corral size ls` lists the sizes")))]
#[command(mut_arg("cpus", |it| it.help("The new number of virtual CPUs")))]
#[command(mut_arg("memory", |it| it.help("The new amount of memory, such as 512M or 4G")))]
pub(crate) struct Arguments {
    /// The VM's name or ID
    #[arg(value_name = "VM")]
    machine: String,
    #[command(flatten)]
    sizing: Sizing,
    /// The new total size of the root volume, such as 40G. A volume can grow while its VM runs, and never shrinks
    #[arg(long, value_name = "SIZE", value_parser = size::parse_volume_gib)]
    disk: Option<u64>,
    /// Stops a running VM for the change, and starts it again. New CPUs and memory need a stopped VM
    #[arg(long)]
    restart: bool,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { machine: name, sizing, disk, restart } = arguments;
    let vm = client.find_any::<VirtualMachine>(name)?;
    let root = volumes_of(client, &vm)?.into_iter().find(|volume| volume.kind == "ROOT");
    let root =
        root.ok_or_else(|| Failure::Refused(format!("{name} has no root volume; see `corral why {name}`")))?;
    if disk.is_some_and(|gib| gib << 30 < root.size) {
        return Err(Failure::Refused(format!(
            "the root volume of {name} has {} and cannot shrink; pass a larger --disk",
            size::show(root.size)
        )));
    }
    let disk = disk.filter(|gib| gib << 30 > root.size).map(|gib| gib.to_string());
    let scale = if sizing.is_empty() { Vec::new() } else { sizing.for_resize(client)? };
    let scale: Vec<_> = scale.iter().map(|(name, value)| (*name, &**value)).collect();
    let scales = changes_size(&vm, &scale);
    if scales && vm.state != "Stopped" && !(*restart && vm.state == "Running") {
        let advice =
            if vm.state == "Running" { "pass --restart, or stop it first" } else { "see `corral why`" };
        return Err(Failure::Refused(format!(
            "{name} is {}, but its CPUs and memory can change only while it is stopped; {advice}",
            vm.state.to_lowercase()
        )));
    }
    let restarts = *restart && vm.state == "Running" && (scales || disk.is_some());
    let (client, flag) = (&client.catching_signals()?, restarts.then_some(("corralrestart", "true")));
    if scales {
        let grow = disk.as_deref().map(|gib| ("corralrootdisksize", gib));
        let parameters = [&[("id", &*vm.id)], &scale[..], grow.as_slice(), flag.as_slice()].concat();
        client.wait("scaleVirtualMachine", &parameters)?;
    } else if let Some(gib) = &disk {
        client.wait("resizeVolume", &[&[("id", &*root.id), ("size", &**gib)], flag.as_slice()].concat())?;
    }
    let now = client.get::<VirtualMachine>(&vm.id)?;
    let disk_size = client.get::<Volume>(&root.id)?.size;
    say!("{}  {}  disk {}  {}", now.name, describe_size(&now), size::show(disk_size), now.state);
    if disk.is_some() && !restarts && now.state == "Running" {
        print_notice(format_args!(
            "grow the file system in the guest, or reboot it if its image does so at boot"
        ));
    }
    Ok(())
}

/// Returns whether the parameters of `scaleVirtualMachine` ask for anything that the VM does not have yet. Repeating
/// a command must not restart the VM.
fn changes_size(vm: &VirtualMachine, parameters: &[(&str, &str)]) -> bool {
    parameters.iter().any(|&(name, value)| match name.rsplit('.').next().unwrap_or(name) {
        "serviceofferingid" => value != CUSTOM_OFFERING && value != vm.serviceofferingid,
        "cpuNumber" => value != vm.cpunumber.to_string(),
        "memory" => value != vm.memory.to_string(),
        _ => true,
    })
}
