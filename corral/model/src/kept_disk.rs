//! The disks that a revert or a restore has replaced, and that are kept so that the user can undo it.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::disk_serial::DiskSerial;
use crate::hardware::HardwareProfile;
use crate::id::{JobId, TemplateId, VolumeId};
use crate::sequence::Sequence;
use crate::virtual_devices::VirtualDevices;

/// The part of a [`Garbage`](crate::Garbage) record that postpones the deletion. Earlier versions ignore it, and delete
/// the disk at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptDisk {
    /// The volume that had the disk.
    pub volume: VolumeId,
    /// The operation that replaced the disk.
    pub replacement: Replacement,
    /// For a root volume, the VM's settings on which the system on this disk depends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<KeptSystem>,
    /// Whether the disk's virtual size exceeded the unallocated capacity from the start. Its file did fit, so the disk gives
    /// way only when the file system is nearly full.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub exceeds_capacity: bool,
    /// Whether the disk may be deleted. It cannot be brought back afterwards.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_released: bool,
}

/// The settings that a VM had with a kept root disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptSystem {
    /// The template.
    pub template: TemplateId,
    /// The disk controller and the NIC model.
    pub devices: VirtualDevices,
    /// The hardware profile, or `None` if an earlier release wrote the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware_profile: Option<HardwareProfile>,
    /// The serial number of each attached volume.
    pub serials: BTreeMap<VolumeId, DiskSerial>,
    /// The `created_ms` of the VM snapshot from which the disk descends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_snapshot_ms: Option<i64>,
}

/// An operation that has replaced the disks of one or more volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The operation's job.
    pub job: JobId,
    /// The kind of operation.
    pub kind: ReplacementKind,
    /// The time of the replacement, in milliseconds since 1970.
    pub at_ms: i64,
    /// The position among the operations whose disks are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<Sequence>,
    /// The volumes whose disks were kept.
    pub volumes: BTreeSet<VolumeId>,
}

impl Replacement {
    /// Returns the position among the operations whose disks are kept.
    pub fn position(&self) -> Sequence {
        Sequence::of(self.at_ms, self.sequence)
    }
}

/// The kind of a [`Replacement`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplacementKind {
    /// A revert to a snapshot.
    Revert,
    /// The undoing of an earlier replacement.
    Undo,
    /// A restore from a backup. The kinds of later versions also decode to this variant.
    #[serde(other)]
    Restore,
}
