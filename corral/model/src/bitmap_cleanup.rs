//! The order to remove the dirty bitmaps and RBD snapshots of a backup.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::{BackupId, DiskId, VolumeId};
use crate::resource::{Directory, plain_resource};
use crate::work::AssignedTask;

plain_resource!(BitmapCleanup, BackupId, Directory::Zone("bitmapcleanups"));

/// The disks that still track their changes since a backup on which no increment is going to build. The record has the
/// backup's id, and outlives the backup until the disks have been cleaned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BitmapCleanup {
    /// The remaining disks, each with its volume.
    pub disks: Vec<(VolumeId, DiskId)>,
    /// The task that cleans the last of `disks`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<AssignedTask>,
    /// The earliest time of the next attempt, in milliseconds since 1970.
    pub retry_ms: i64,
}
