//! Opens the drivers that an agent's reconcilers use.

use std::path::Path;
use std::sync::Arc;

use corral_model::Network;

use crate::compute::{HypervisorDriver, Libvirt, SimulatedHypervisor, has_namespace_guests};
use crate::error::Error;
use crate::libvirt::connection::LibvirtOptions;
use crate::live_disks::LiveDisks;
use crate::network::{Backend, NetworkDriver};
use crate::storage::backends::guests::Guests;
use crate::storage::{Disks, SimulatedGuests, StorageTools};

/// The compute, storage and network drivers of a host.
#[derive(Debug)]
pub struct Drivers {
    pub(crate) hypervisor: HypervisorDriver,
    pub(crate) disks: Disks,
    pub(crate) tools: StorageTools,
    pub(crate) guests: Arc<dyn Guests>,
    /// The driver for the VMs' libvirt network, or `None` for simulated VMs, which have no network.
    pub(crate) network: Option<NetworkDriver>,
    /// The backend that implements multi-host VM networks on this host.
    pub(crate) backend: Backend,
}

impl Drivers {
    /// Opens drivers for simulated VMs, which keep their state in `directory` and run no code.
    ///
    /// # Errors
    /// The files in the directory cannot be read or created.
    pub fn simulated(directory: &Path, tools: StorageTools) -> Result<Self, Error> {
        let disks = Disks::open(directory, tools.disks)?;
        Ok(Self {
            hypervisor: HypervisorDriver::Simulated(SimulatedHypervisor::open(directory)?),
            guests: Arc::new(SimulatedGuests::new(disks.clone())),
            disks,
            tools,
            network: None,
            backend: if has_namespace_guests() { Backend::Kernel(None) } else { Backend::Simulated },
        })
    }

    /// Connects to libvirt and creates the guest network, unless it exists.
    ///
    /// # Errors
    /// The daemon cannot be reached or refuses, or another cloud uses the network.
    pub async fn libvirt(
        options: LibvirtOptions,
        network: Network,
        disks: Disks,
        tools: StorageTools,
    ) -> Result<Self, Error> {
        let is_real = options.is_real();
        let (backend, guests): (_, Arc<dyn Guests>) = if is_real {
            let guests = LiveDisks::new(options.clone(), network.zone);
            (Backend::Kernel(Some((options.clone(), network))), Arc::new(guests))
        } else {
            (Backend::Simulated, Arc::new(SimulatedGuests::new(disks.clone())))
        };
        let mut libvirt = Libvirt::open(options, network).await?;
        // The test driver keeps its state per connection, so both drivers must use the same one.
        let network = NetworkDriver::new(libvirt.connection(), network, is_real);
        let has_guests = !libvirt.running().await?.is_empty();
        match network.ensure_network(has_guests).await {
            // Continue without a usable network, because the agent is still needed to stop the running VMs.
            Err(error @ Error::Network(_)) if has_guests => {
                tracing::warn!(%error, "no VM can start on this host")
            }
            ensured => drop(ensured?),
        }
        libvirt.is_filtered = is_real && network.define_filter().await?;
        Ok(Self {
            hypervisor: HypervisorDriver::Libvirt(libvirt),
            disks,
            tools,
            guests,
            network: Some(network),
            backend,
        })
    }
}
