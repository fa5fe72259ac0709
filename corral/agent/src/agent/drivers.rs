//! Opens the drivers that an agent's reconcilers use. The reconcilers cannot tell which ones they have.

use std::sync::Arc;

use corral_model::Network;

use crate::compute::{
    HypervisorDriver, Libvirt, Qemu, SimulatedHypervisor, TestDriver, has_namespace_guests,
};
use crate::error::Error;
use crate::host::monitor::{Counters, LibvirtCounters, SimulatedCounters};
use crate::libvirt::connection::LibvirtOptions;
use crate::live_disks::LiveDisks;
use crate::network::{Backend, NetworkDriver};
use crate::storage::backends::guests::Guests;
use crate::storage::{Disks, SimulatedGuests, StorageTools};

/// The compute, storage and network drivers of a host.
#[derive(Debug)]
pub struct Drivers {
    pub(crate) hypervisor: Box<dyn HypervisorDriver>,
    pub(crate) disks: Disks,
    pub(crate) tools: StorageTools,
    pub(crate) guests: Arc<dyn Guests>,
    /// The means to measure the open disks after a restore, or `None` if the hypervisor reports their sizes itself.
    pub(crate) live_disks: Option<LiveDisks>,
    pub(crate) counters: Arc<dyn Counters>,
    /// The driver for the VMs' libvirt network, or `None` for simulated VMs, which have no network.
    pub(crate) network: Option<NetworkDriver>,
    /// The backend that implements multi-host VM networks on this host.
    pub(crate) backend: Backend,
}

impl Drivers {
    /// Connects to libvirt and creates the guest network, unless it exists.
    ///
    /// # Errors
    /// The daemon cannot be reached or refuses, or another cloud uses the network.
    pub async fn qemu(
        options: LibvirtOptions,
        network: Network,
        disks: Disks,
        tools: StorageTools,
    ) -> Result<Self, Error> {
        let (mut libvirt, driver) = connect(options.clone(), network, true).await?;
        libvirt.is_filtered = driver.define_filter().await?;
        let live_disks = LiveDisks::new(options.clone(), network.zone);
        Ok(Self {
            hypervisor: Box::new(Qemu::new(libvirt)),
            disks,
            tools,
            guests: Arc::new(live_disks.clone()),
            live_disks: Some(live_disks),
            counters: Arc::new(LibvirtCounters::new(&options)),
            network: Some(driver),
            backend: Backend::Kernel(Some((options, network))),
        })
    }

    /// Opens drivers for simulated VMs, which keep their state beside `disks` and run no code.
    ///
    /// # Errors
    /// The saved VMs cannot be read.
    pub fn simulated(disks: Disks, tools: StorageTools) -> Result<Self, Error> {
        let hypervisor = Box::new(SimulatedHypervisor::open(disks.directory())?);
        let backend = if has_namespace_guests() { Backend::Kernel(None) } else { Backend::Simulated };
        Ok(Self { backend, ..Self::without_guests(hypervisor, disks, tools) })
    }

    /// Like [`qemu`](Self::qemu), for libvirt's test driver.
    ///
    /// # Errors
    /// The daemon cannot be reached or refuses.
    pub async fn test_driver(
        options: LibvirtOptions,
        network: Network,
        disks: Disks,
        tools: StorageTools,
    ) -> Result<Self, Error> {
        let (libvirt, driver) = connect(options, network, false).await?;
        let hypervisor = Box::new(TestDriver(Qemu::new(libvirt)));
        Ok(Self { network: Some(driver), ..Self::without_guests(hypervisor, disks, tools) })
    }

    fn without_guests(hypervisor: Box<dyn HypervisorDriver>, disks: Disks, tools: StorageTools) -> Self {
        Self {
            hypervisor,
            guests: Arc::new(SimulatedGuests::new(disks.clone())),
            disks,
            tools,
            live_disks: None,
            counters: Arc::new(SimulatedCounters::default()),
            network: None,
            backend: Backend::Simulated,
        }
    }
}

async fn connect(
    options: LibvirtOptions,
    network: Network,
    has_dns: bool,
) -> Result<(Libvirt, NetworkDriver), Error> {
    let mut libvirt = Libvirt::open(options, network).await?;
    // The test driver keeps its state per connection, so both drivers must use the same one.
    let network = NetworkDriver::new(libvirt.connection(), network, has_dns);
    let has_guests = !libvirt.running().await?.is_empty();
    match network.ensure_network(has_guests).await {
        // Continue without a usable network, because the agent is still needed to stop the running VMs.
        Err(error @ Error::Network(_)) if has_guests => {
            tracing::warn!(%error, "no VM can start on this host")
        }
        ensured => drop(ensured?),
    }
    Ok((libvirt, network))
}
