//! The VMs, disks and snapshots that agents find after a restore of the cluster state, and the resulting changes.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::disk::VolumeLocation;
use crate::fencing::Epoch;
use crate::id::{DiskId, SnapshotId, VolumeId};

/// A running VM instance as its hypervisor describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundGuest {
    /// The instance's epoch.
    pub epoch: Epoch,
    /// The open disks, the root disk first. Empty for a simulated VM that has only its original root disk.
    pub disks: Vec<FoundDisk>,
}

/// A disk that a [`FoundGuest`] has open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundDisk {
    /// The volume whose data the disk holds.
    pub volume: VolumeId,
    /// CloudStack's device number.
    pub device: u8,
    /// The disk's id.
    pub id: DiskId,
    /// The disk's location, or `None` if it is a storage host that the VM's host cannot name.
    pub location: Option<VolumeLocation>,
    /// The virtual size in MiB, or 0 if the hypervisor has not answered.
    pub size_mib: u64,
    /// The epoch with which the disk was opened.
    pub epoch: Epoch,
    /// Whether the register of a Ceph disk shows that the instance was fenced.
    pub is_fenced: bool,
}

/// The changes that made a VM's records match its running instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Adoption {
    /// The [restore](crate::Timeline::restored_ms) that caused the changes.
    pub restored_ms: i64,
    /// Whether the VM was started, rebooted or migrated after the backup.
    pub is_newer: bool,
    /// The volumes that got their records again.
    pub created: BTreeSet<VolumeId>,
    /// The known volumes that the records had elsewhere or detached.
    pub attached: BTreeSet<VolumeId>,
    /// The volumes that the VM no longer has.
    pub detached: BTreeSet<VolumeId>,
    /// The volumes that have another disk than the recorded one.
    pub replaced: BTreeSet<VolumeId>,
    /// Whether the VM's NICs, addresses or security groups were changed.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_other_nics: bool,
    /// The epoch that the backup records as running, if the VM was not found running and was therefore stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Epoch>,
}

/// The disks and snapshots that exist in one location.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// The disks.
    pub disks: BTreeSet<DiskId>,
    /// The snapshots.
    pub snapshots: BTreeSet<SnapshotId>,
}

impl Inventory {
    /// The id with which a [`Task::Find`](crate::Task::Find) asks for the inventory of its location. Earlier versions
    /// answer that there is no such disk, whereas they could not decode a plan with a new kind of task.
    pub const DISK: DiskId = DiskId::from_bytes([0xff; 16]);

    /// Returns whether there is neither a disk nor a snapshot.
    pub fn is_empty(&self) -> bool {
        self.disks.is_empty() && self.snapshots.is_empty()
    }
}
