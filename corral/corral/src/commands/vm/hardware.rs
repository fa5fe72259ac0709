//! `corral hardware`, and the option that chooses a VM's hardware profile.

use clap::Args;
use corral_daemon::Failure;
use corral_model::HardwareProfile;
use corral_responses::VirtualMachine;

use crate::client::Client;
use crate::output::say;

pub(crate) fn parse(name: &str) -> Result<HardwareProfile, &'static str> {
    HardwareProfile::named(name).ok_or("expected standard, windows or legacy")
}

/// Returns the API parameter that selects `profile`.
pub(crate) const fn parameter(profile: HardwareProfile) -> (&'static str, &'static str) {
    ("details[0].hardwareProfile", profile.name())
}

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The VM's name or ID
    #[arg(value_name = "VM")]
    machine: String,
    /// The new profile: standard, windows or legacy
    #[arg(value_parser = parse)]
    profile: Option<HardwareProfile>,
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let mut vm = client.find_any::<VirtualMachine>(&arguments.machine)?;
    if let Some(profile) = arguments.profile {
        vm = client.call_for("updateVirtualMachine", &[("id", &*vm.id), parameter(profile)])?;
    }
    say!("{}  {}", vm.name, vm.corralhardware.as_deref().unwrap_or("-"));
    Ok(())
}
