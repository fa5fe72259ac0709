//! The messages with which `corral up` reports that it is ready, and that it has stopped.

use std::path::Path;

use crate::bootstrap::hello::FirstImage;
use crate::host::hypervisor::HypervisorChoice;
use crate::http::web_console;
use crate::say;

pub(super) fn print_banner(
    endpoint: Option<&str>,
    data: &Path,
    hypervisor: &HypervisorChoice,
    encryption: Option<&str>,
    first_image: &FirstImage,
) {
    say!("Corral is ready.");
    match hypervisor {
        HypervisorChoice::Qemu(how) if how.kvm => say!("  VMs       QEMU through libvirt, with KVM"),
        HypervisorChoice::Qemu(_) => {
            say!(
                "  VMs       QEMU through libvirt, emulated; --kvm is many times faster where /dev/kvm works"
            );
        }
        HypervisorChoice::TestDriver(_) => say!("  VMs       simulated by libvirt's test driver"),
        HypervisorChoice::Simulated(missing) => {
            say!("  VMs       simulated: they have states and addresses but run nothing");
            if let Some(missing) = missing {
                say!("            {}", missing.explain());
            }
        }
    }
    if let Some(encryption) = encryption {
        say!("  hosts     {encryption}");
    }
    let Some(endpoint) = endpoint else {
        say!("  data      {}", data.display());
        return say!(
            "Try: corral hosts, on a host that serves the API. Ctrl-C stops Corral, but not your VMs."
        );
    };
    say!("  API       {endpoint}   CloudStack; keys: corral env");
    say!("  console   {}   log in with: corral console", web_console::page_of(endpoint));
    say!("  data      {}", data.display());
    let run = match first_image {
        FirstImage::Offered => "corral run hello",
        FirstImage::Missing(reason) => {
            say!("  images    could not build hello: {reason}");
            "corral image add NAME FILE-OR-URL, then corral run NAME"
        }
        FirstImage::Unneeded => "corral ls",
    };
    say!("Try: {run}. Ctrl-C stops Corral, but not your VMs; corral down stops both.");
}

pub(super) fn print_exit_message(hypervisor: &HypervisorChoice) {
    match hypervisor {
        HypervisorChoice::Qemu(_) => {
            say!("Corral has stopped. Its VMs keep running; corral up reconnects to them.")
        }
        HypervisorChoice::TestDriver(_) => {
            say!("Corral has stopped, and libvirt's test driver has discarded its VMs.")
        }
        HypervisorChoice::Simulated(_) => say!("Corral has stopped. corral up resumes with the same VMs."),
    }
}
