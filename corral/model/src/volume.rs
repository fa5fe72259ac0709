//! Volumes. Each VM has a root volume, which is derived from the VM's records.

use uuid::Uuid;

use crate::id::{AccountId, HostId, PoolId, TemplateId, VmId, VolumeId, derive};
use crate::vm::{Vm, VmAllocation};

/// A virtual disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The volume's internal id, used in the records of hosts and pools and in file names.
    pub id: VolumeId,
    /// The volume id shown by the API. For a root volume it differs from `id`, because `id` equals the VM's
    /// id and API ids must be unique.
    pub api_id: Uuid,
    /// The VM that the volume is attached to.
    pub vm: VmId,
    /// The account that owns the volume.
    pub account: AccountId,
    /// The template that the volume is cloned from.
    pub template: TemplateId,
    /// The virtual size in MiB.
    pub size_mib: u64,
    /// The host or pool that stores the volume. `None` before the VM's first start, and after the host with a
    /// local volume was removed.
    pub location: Option<VolumeLocation>,
}

/// The storage that holds a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeLocation {
    /// A file on a host. The VM can run only on that host.
    Host(HostId),
    /// The volume is in a storage pool, so the VM can run on any host. The pool allows writes only from the
    /// holder of the current [`WriteGrant`](crate::WriteGrant).
    Pool(PoolId),
}

impl Volume {
    /// Returns the volume that a VM boots from.
    pub fn root(id: VmId, vm: &Vm, allocation: Option<&VmAllocation>) -> Self {
        let location = allocation.and_then(|allocation| {
            allocation.pool.map(VolumeLocation::Pool).or(allocation.host.map(VolumeLocation::Host))
        });
        Self {
            id: VolumeId::root_of(id),
            api_id: derive(id.as_bytes(), 2),
            vm: id,
            account: vm.account,
            template: vm.template,
            size_mib: vm.size.disk_mib,
            location,
        }
    }

    /// Returns the storage pool that holds the volume, if one does.
    pub const fn pool(&self) -> Option<PoolId> {
        match self.location {
            Some(VolumeLocation::Pool(pool)) => Some(pool),
            _ => None,
        }
    }
}
