//! The record from which a controller learns that the cluster state was restored from a backup.

use alloc::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::{HostId, ZoneId};
use crate::resource::{Directory, plain_resource};
use crate::work::Agent;

plain_resource!(Timeline, ZoneId, Directory::Zone("timelines"));

/// The ensemble's epoch as the last controller saw it, and the agents that are awaited after a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timeline {
    /// The epoch. An election raises it by one, and a restore by much more.
    pub epoch: u32,
    /// The time at which a controller noticed the latest restore, in milliseconds since 1970.
    pub restored_ms: i64,
    /// The position of that restore in the ensemble's history. `None` if release 0.1.5 has noticed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<RestorePoint>,
    /// The hosts that have not reported since that restore, even if they were removed or are not awaited.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub silent: BTreeSet<HostId>,
    /// The agents that have not reported since that restore.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreported: BTreeSet<Agent>,
    /// The value of `epoch` before the last jump after which no access remains to be suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoked_after: Option<u32>,
}

/// The two ends of a restore. A [`HostMemory`](crate::HostMemory) from between them is newer than the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The zxid of the backup's last change to a network or to a host's plan.
    pub backup_zxid: i64,
    /// The ensemble's epoch in which a controller noticed the restore.
    pub epoch: u32,
}

impl RestorePoint {
    /// Returns whether records that a host has read at `zxid` belong to the state that the restore has replaced.
    pub const fn has_replaced(self, zxid: i64) -> bool {
        zxid > 0 && zxid >> 32 < self.epoch as i64
    }
}

impl Timeline {
    /// The minimum amount by which a restore or a recovery raises the ensemble's epoch.
    const EPOCH_STEP: u32 = 1 << 16;

    /// The number of elections that may lie between a recovery and the first controller after it.
    const ELECTIONS_MAX: u32 = 1024;

    /// Returns whether a restore or a recovery lies between two epochs of the ensemble.
    pub const fn has_jumped(before: u32, epoch: u32) -> bool {
        epoch.saturating_sub(before) >= Self::EPOCH_STEP
    }

    /// Returns whether the ensemble has reached `epoch` through the recovery that gave it the epoch `recovered`.
    pub fn is_recovery(recovered: u32, epoch: u32) -> bool {
        epoch.checked_sub(recovered).is_some_and(|it| it <= Self::ELECTIONS_MAX)
    }
}
