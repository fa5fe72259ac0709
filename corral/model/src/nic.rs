//! The NICs of VMs. They have no records of their own, and are derived from each VM's spec and allocation
//! records.

use crate::host_network::AllocatedNic;
use crate::id::{NetworkId, NicId, VmId, ZoneId, derive};
use crate::network::Lease;
use crate::vm::{NicRequest, Vm, VmAllocation};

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
    /// Returns a VM's default NIC.
    pub fn primary(zone: ZoneId, vm: VmId, allocation: &VmAllocation) -> Self {
        Self::new(vm, allocation.nics.first().copied().unwrap_or_else(|| implicit_nic(zone, vm, allocation)))
    }

    pub(crate) const fn new(vm: VmId, AllocatedNic { id, network, lease, .. }: AllocatedNic) -> Self {
        Self { id, vm, network, lease }
    }
}

const fn implicit_nic(zone: ZoneId, vm: VmId, allocation: &VmAllocation) -> AllocatedNic {
    AllocatedNic {
        id: NicId::primary_of(vm),
        network: NetworkId::default_of(zone),
        lease: allocation.lease,
        mac: None,
    }
}

impl Vm {
    /// Iterates over the NICs requested for the VM, starting with the default NIC. There is always at least
    /// one.
    pub fn requested_nics(&self, zone: ZoneId, vm: VmId) -> impl Iterator<Item = NicRequest> + Clone {
        let implicit = NicRequest {
            id: NicId::primary_of(vm),
            network: NetworkId::default_of(zone),
            address: None,
            mac: None,
        };
        self.nics.is_empty().then_some(implicit).into_iter().chain(self.nics.iter().copied())
    }
}

impl VmAllocation {
    /// Iterates over the NICs allocated to the VM, starting with the default NIC. Only a
    /// [released](Self::is_released) VM has none.
    pub fn allocated_nics(&self, zone: ZoneId, vm: VmId) -> impl Iterator<Item = AllocatedNic> + Clone {
        let implicit = (self.nics.is_empty() && !self.is_released).then(|| implicit_nic(zone, vm, self));
        implicit.into_iter().chain(self.nics.iter().copied())
    }
}
