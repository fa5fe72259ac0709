//! The agents that run on each host and carry out the controller's decisions there.
//!
//! [`Agent::run`] observes its host, asks `corral-planner` for the next actions, reports to the ensemble and carries out the
//! actions through three reconcilers. The reconcilers do not import each other; they exchange the types in `guest`,
//! `firmware`, `wiring`, `disk_fence` and `live_disks`.
//!
//! | Module | Manages | Driver |
//! |---|---|---|
//! | `compute` | VMs and live migrations | libvirt, or a simulated hypervisor |
//! | `storage` | volumes, seed disks, serial logs and [`Images`] | qcow2 files ([`Disks`]) |
//! | `network` | networks, gateways, DHCP, DNS and metadata | the kernel and a libvirt network, or none for simulated VMs |
//!
//! [`PoolAgent::run`] is the same loop for a storage pool, whose volumes VMs reach through [`Exports`].
//!
//! A [`Monitor`] measures the host and its VMs.
//!
//! Agents make no decisions. A restarted agent continues from the state that it finds.

mod acl;
mod agent;
mod apparmor;
mod compute;
mod confinement;
mod connection;
mod consoles;
mod cpu_shares;
mod disk_fence;
mod disk_guard;
mod drivers;
mod error;
mod firmware;
mod fuzz;
mod guest;
pub mod host_shutdown;
mod hyper_v;
mod live_disks;
mod monitor;
mod nbd_proxy;
mod network;
mod presence;
pub mod process;
mod qcow2_header;
mod restored;
mod saved;
mod serial_log;
mod shutdown_timeout;
mod ssh_relay;
mod storage;
pub mod survey;
mod turns;
mod wiring;
mod xml;

pub use acl::Acl;
pub use agent::{Agent, HostSetup};
pub use compute::TransferTasks;
#[doc(hidden)]
pub use compute::has_namespace_guests;
pub use connection::LibvirtOptions;
pub use consoles::{Consoles, OpenConsole};
pub use disk_guard::DiskGuard;
pub use drivers::Drivers;
pub use error::Error;
#[cfg(feature = "testing")]
pub use fuzz::fuzz_proc_files;
#[doc(hidden)]
pub use fuzz::{fuzz_domain_xml, fuzz_log_cursor, fuzz_nbd, fuzz_network_output, fuzz_uefi};
pub use monitor::{GuestSource, Monitor};
pub use nbd_proxy::run_nbd_proxy;
pub use network::{
    BalancerStatistics, ConnectionCounters, GuestFirewall, MemberStatistics, NetworkTask, Tunnel,
    detect_network_facts, read_host_addresses, remove_unused_network, run_announcement_helper,
    run_socket_helper,
};
pub use presence::Presence;
pub use serial_log::{LogChunk, LogCursor};
#[cfg(feature = "testing")]
pub use storage::fuzz_restic_output;
pub use storage::{
    Disks, Exports, ExtractReader, Images, PoolAgent, PoolSetup, StorageTasks, run_hold_watchdog,
};
pub use storage::{KEY_PREFIX, KEYS_DIRECTORY, NEXT_KEY_FILE};
#[doc(hidden)]
pub use storage::{fuzz_ceph_output, fuzz_checksum_file, fuzz_image, fuzz_manifest};
