//! Live moves, which copy the disks of a running VM to new disks and then switch the VM's volumes to them.
//!
//! The records name the old disks until the guest is paused with identical copies. One transaction then
//! switches to the new disks, and only afterwards does the guest resume.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::disk::AttachedDisk;
use crate::fencing::Epoch;
use crate::id::{DiskId, HostId, JobId};

/// The controller's record of a VM's latest live move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveMove {
    /// The job that requested the move.
    pub job: JobId,
    /// The epoch of the VM instance whose disks are copied. The move fails if this instance ends.
    pub instance: Epoch,
    /// The destination host if the VM migrates together with its disks, or `None` if the VM stays on its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
    /// The disks to copy. A move without a destination host has exactly one.
    pub mirrors: Vec<Mirror>,
    /// The progress of the move.
    pub stage: MoveStage,
}

impl LiveMove {
    /// Returns whether the move has neither succeeded nor failed yet.
    pub const fn is_active(&self) -> bool {
        !matches!(self.stage, MoveStage::Done | MoveStage::Failed(_))
    }
}

/// The progress of a live move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStage {
    /// The new disks exist and are empty. The move waits for write access to them, or for both hosts to be free.
    Preparing,
    /// The hypervisor is copying the data. The volumes still use the old disks.
    Copying,
    /// The volumes use the new disks. The old disks are kept until the guest has resumed or ended.
    Switched,
    /// The move has succeeded.
    Done,
    /// The move has failed for the given reason, and the volumes still use the old disks.
    Failed(String),
}

/// A copy of one of a running VM's disks, to which the hypervisor also sends all new writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// The disk that the VM uses when the move begins.
    pub from: AttachedDisk,
    /// The new disk, which has the same volume, device number and size.
    pub to: AttachedDisk,
}

/// A host's report on the mirror of one VM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorReport {
    /// The new disk.
    pub to: DiskId,
    /// The state of the mirror.
    pub state: MirrorState,
}

/// The state of a mirror on the VM's host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// The data is being copied.
    Copying {
        /// The copied share of the data, from 0 to 100.
        percent: u8,
    },
    /// The guest uses the new disk, which durably holds all of the guest's writes. The guest stays paused until
    /// the host's plan lists the new disk.
    Pivoted,
    /// The host's plan has listed the new disk, and the guest may have written to it.
    Resumed,
    /// The mirror has failed for the given reason. The guest has never run on the new disk, and never will.
    Failed(String),
}

/// An agent's record of a VM's latest mirror. The agent syncs each phase to disk before it acts on the phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMirror {
    /// The old and the new disk.
    pub mirror: Mirror,
    /// The epoch of the VM instance.
    pub instance: Epoch,
    /// The current phase.
    pub phase: MirrorPhase,
}

/// The phase of a mirror on the VM's host. The work of each phase can safely be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorPhase {
    /// The agent starts the copy, and waits until the new disk has all data.
    Copying,
    /// The copy has caught up with the guest once. QEMU copies later writes in the background.
    Ready,
    /// The agent pauses the guest, waits until its last writes are copied, and makes the new disk durable.
    Pausing,
    /// The agent makes the paused guest use the new disk.
    Pivoting,
    /// The paused guest uses the new disk, and waits for the controller to switch the volume.
    Pivoted,
    /// The agent resumes the guest on the new disk.
    Resuming,
    /// The mirror has succeeded.
    Resumed,
    /// The agent cancels the copy.
    Aborting {
        /// The reason why the mirror failed.
        reason: String,
        /// Whether the agent may have paused the guest, and must resume it.
        is_paused: bool,
    },
    /// The mirror has failed for the given reason.
    Failed(String),
}
