//! NICs. Each deployed VM has one, which is derived from the VM's allocation.

use crate::id::{NetworkId, NicId, VmId, ZoneId, derive};
use crate::network::Lease;
use crate::vm::VmAllocation;

impl NicId {
    /// Returns the id of a VM's first NIC.
    pub const fn primary_of(vm: VmId) -> Self {
        Self::from_bytes(derive(vm.as_bytes(), 1).into_bytes())
    }
}

/// A virtual network interface, which attaches a VM to a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nic {
    /// The NIC's id in the API.
    pub id: NicId,
    /// The VM that has the NIC.
    pub vm: VmId,
    /// The network that the NIC is attached to.
    pub network: NetworkId,
    /// The IP and MAC addresses, which stay the same until the VM is expunged.
    pub lease: Lease,
}

impl Nic {
    /// Returns a VM's first NIC, which is attached to the zone's default network.
    pub const fn primary(zone: ZoneId, vm: VmId, allocation: &VmAllocation) -> Self {
        Self { id: NicId::primary_of(vm), vm, network: NetworkId::default_of(zone), lease: allocation.lease }
    }
}
