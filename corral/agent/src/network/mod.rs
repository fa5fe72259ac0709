//! The network reconciler, which connects VMs to their networks on this host.
//!
//! Without networks that span hosts, a VM's NIC is a port of libvirt's `corral0`. Otherwise `task` maintains a
//! namespace for each network. A module imports only those above it:
//!
//! | Module | Job |
//! |---|---|
//! | `kernel` | Runs commands, and reads devices |
//! | `desired` | Turns the records into the desired state |
//! | `filters`, `limits` | Render the rules that admit and limit traffic |
//! | `gateway` | Routes, translates and balances for an isolated network or a VPC |
//! | `host` | Maintains the host's own namespace, `corral0` and the tunnel to other hosts |
//! | `metadata` | Serves guests their own data |
//! | `lan` | Attaches a network to a bridge of the host |
//! | `data_plane` | Applies the desired state of each network in a safe order |
//! | `task` | Runs all of these whenever the records change |
//! | `ssh` | Connects users to their guests |

mod data_plane;
mod desired;
mod filters;
pub(crate) mod fuzz;
mod gateway;
pub(crate) mod host;
pub(crate) mod kernel;
mod lan;
mod limits;
mod metadata;
mod ssh;
mod task;
#[cfg(test)]
mod tests;

use corral_model::{AllocatedNic, HostPlan, NetworkId, NetworkSpec, Resource as _, World, ZoneId};
use corral_store::Store;

pub use self::gateway::statistics::{BalancerStatistics, ConnectionCounters, MemberStatistics};
pub(crate) use self::host::driver::NetworkDriver;
pub use self::host::facts::detect_network_facts;
pub use self::host::firewall::GuestFirewall;
pub use self::host::subnets::read_host_addresses;
pub use self::host::tunnel::Tunnel;
pub use self::kernel::announce6::run_announcement_helper;
pub(crate) use self::kernel::names::{METADATA_LISTEN_PORT, VXLAN_PORT};
pub use self::kernel::socket::run_socket_helper;
pub(crate) use self::lan::CopyGuard;
pub use self::lan::{BlockedBridge, blocked_bridges, bridges_with_stp};
pub(crate) use self::ssh::connect_to_ssh;
pub use self::task::NetworkTask;
pub(crate) use self::task::{Backend, NetworkHandle, NetworkSetup};
use crate::error::Error;
use crate::libvirt::connection::LibvirtOptions;
use crate::shared::guest::{GuestNic, GuestSpec};

/// Removes the zone's network and its NAT rules from this host, unless VMs use the network.
///
/// # Errors
/// The daemon cannot be reached or refuses.
pub async fn remove_unused_network(options: &LibvirtOptions, zone: ZoneId) -> Result<(), Error> {
    if host::driver::remove_if_unused(options, zone).await? {
        host::nat::remove().await;
        host::firewall::remove().await;
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) struct NetworkReconciler {
    driver: Option<NetworkDriver>,
    store: Store,
    zone: ZoneId,
    pub(crate) task: NetworkHandle,
}

impl NetworkReconciler {
    pub(crate) const fn new(
        driver: Option<NetworkDriver>,
        store: Store,
        zone: ZoneId,
        task: NetworkHandle,
    ) -> Self {
        Self { driver, store, zone, task }
    }

    /// Returns the paths of the records that [`prepare_nics`](Self::prepare_nics) needs.
    pub(crate) fn paths_for(&self, nics: &[AllocatedNic]) -> Vec<String> {
        nics.iter().map(|nic| NetworkSpec::path(self.zone, nic.network)).collect()
    }

    /// Prepares the NICs of a running VM.
    pub(crate) async fn prepare_changed_nics(&self, nics: &[AllocatedNic]) -> Result<Vec<GuestNic>, Error> {
        self.prepare_nics(&self.store.read(self.paths_for(nics)).await?, nics, true).await
    }

    /// Prepares a VM's NICs in networks that span hosts. `has_guests` has the same meaning as in
    /// [`prepare`](Self::prepare).
    pub(crate) async fn prepare_nics(
        &self,
        records: &World,
        nics: &[AllocatedNic],
        has_guests: bool,
    ) -> Result<Vec<GuestNic>, Error> {
        let shared = nics.iter().find(|nic| nic.network == NetworkId::default_of(self.zone));
        if let Some((driver, nic)) = self.driver.as_ref().zip(shared) {
            driver.reserve(&driver.ensure_network(has_guests).await?, nic.lease).await?;
        }
        let describe = |&AllocatedNic { id, network, lease, mac }: &AllocatedNic| {
            let mtu = records.nets.spec(network).ok_or_else(Error::records_gone)?.mtu;
            Ok(GuestNic {
                id,
                network,
                lease,
                mtu,
                mac,
                is_shared: network == NetworkId::default_of(self.zone),
            })
        };
        nics.iter().map(describe).collect()
    }

    /// Ensures that the network, the VM's DHCP reservation and its DNS name exist. `has_guests` says whether
    /// other VMs run on this host, in which case the network must not be replaced. Does nothing for a VM
    /// whose networks span hosts.
    pub(crate) async fn prepare(
        &self,
        guest: &GuestSpec,
        plan: &HostPlan,
        has_guests: bool,
    ) -> Result<(), Error> {
        if guest.nics.is_empty() {
            self.task.memory.note_lease(guest.vm, guest.lease);
        }
        let Some(driver) = self.driver.as_ref().filter(|_| guest.nics.is_empty()) else { return Ok(()) };
        let network = driver.ensure_network(has_guests).await?;
        driver.reserve(&network, guest.lease).await?;
        if driver.has_dns() && rustix::process::geteuid().is_root() {
            kernel::tracking::forget_outgoing(None, [guest.lease.0]).await;
        }
        if driver.has_dns()
            && let Err(error) =
                host::dns::publish((driver, &network), guest, &self.store, self.zone, plan).await
        {
            tracing::warn!(vm = %guest.vm, %error, "failed to publish a VM's DNS name; other guests cannot resolve the name");
        }
        Ok(())
    }
}
