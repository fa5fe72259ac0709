//! The settings for connections to libvirt, which the compute and network drivers share.

use std::path::PathBuf;

use corral_libvirt::Connection;
use corral_model::Hypervisor;

use crate::error::Error;

/// The settings for connecting to libvirt and choosing its hypervisor.
#[derive(Clone, Debug)]
pub struct LibvirtOptions {
    /// The daemon's Unix socket.
    pub socket: PathBuf,
    /// Whether to use KVM instead of emulation.
    pub kvm: bool,
    /// The path of an XML host description for libvirt's test driver. If it is set, the test driver replaces
    /// QEMU and VMs are only simulated.
    pub test_node: Option<PathBuf>,
}

impl LibvirtOptions {
    /// Opens a new connection to the daemon.
    pub(crate) async fn connect(&self) -> Result<Connection, Error> {
        Ok(Connection::open(&self.socket, &self.uri()).await?)
    }

    pub(crate) fn uri(&self) -> String {
        self.test_node
            .as_ref()
            .map_or_else(|| "qemu:///system".into(), |node| format!("test://{}", node.display()))
    }

    pub(crate) const fn hypervisor(&self) -> Hypervisor {
        match (&self.test_node, self.kvm) {
            (Some(_), _) => Hypervisor::Pretended,
            (None, true) => Hypervisor::Kvm,
            (None, false) => Hypervisor::Qemu,
        }
    }
}
