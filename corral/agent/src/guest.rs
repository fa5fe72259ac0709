//! Types that describe a running VM. They are shared by the agent's compute, storage and network code.

use std::net::SocketAddr;
use std::path::PathBuf;

use corral_model::{Epoch, Lease, NetworkId, NicId, Size, VmId};
use serde::{Deserialize, Serialize};

/// The parameters for one start of a VM.
#[derive(Clone, Debug)]
pub(crate) struct GuestSpec {
    pub(crate) vm: VmId,
    pub(crate) name: String,
    pub(crate) epoch: Epoch,
    pub(crate) size: Size,
    /// The address of the default NIC.
    pub(crate) lease: Lease,
    /// The VM's NICs in multi-host networks. If this is empty, the VM gets a single NIC in the host's local
    /// libvirt network.
    pub(crate) nics: Vec<GuestNic>,
    pub(crate) disk: GuestDisk,
}

/// The prefix of every tap device name that [`tap_name`] returns.
pub(crate) const TAP_PREFIX: &str = "cnic";

/// Returns the name of a NIC's tap device. The name is the same on every host, and fits the kernel's limit of
/// 15 characters.
pub(crate) fn tap_name(nic: NicId) -> String {
    // FNV-1a, because the ids of one VM's NICs may have most of their bytes in common.
    let step = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = nic.as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, step);
    format!("{TAP_PREFIX}{:011x}", (hash ^ hash >> 44) & ((1 << 44) - 1))
}

/// A VM's network interface in a multi-host network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GuestNic {
    pub(crate) id: NicId,
    pub(crate) network: NetworkId,
    /// Whether `network` is the zone's shared network.
    pub(crate) is_shared: bool,
    pub(crate) lease: Lease,
    pub(crate) mtu: u16,
}

impl GuestNic {
    /// Returns the name of the tap device that the hypervisor must create for this NIC, in the agent's
    /// network namespace.
    pub(crate) fn tap(&self) -> String {
        tap_name(self.id)
    }
}

/// The way a VM accesses its root volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GuestDisk {
    /// A file on this host.
    Local,
    /// A volume in a storage pool, accessed over NBD at `address`. The export name `name` includes the VM
    /// epoch and the host that may write to the volume.
    Volume { address: SocketAddr, name: String },
}

/// The paths of a VM's files on this host.
pub(crate) struct GuestFiles {
    /// The path of the VM's root disk image. Used only if the disk is stored on this host rather than in a
    /// storage pool.
    pub(crate) disk: PathBuf,
    /// The cloud-init seed disk.
    pub(crate) seed: PathBuf,
    /// The file that receives the VM's serial console output.
    pub(crate) log: PathBuf,
}

/// The parts of a VM's domain XML that differ between the source and the destination of a migration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HostSpecifics {
    pub(crate) epoch: Epoch,
    /// The NBD export name under which this host accesses the VM's root volume.
    pub(crate) volume: String,
    pub(crate) seed: String,
    pub(crate) log: String,
}
