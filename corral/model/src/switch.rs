//! Switches: the records that a volume has left one disk for another.
//!
//! Agents keep these records outside the cluster state, for as long as the old disk may exist. After a restore from a
//! backup, they show that the disk which the cluster state names is outdated.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::id::{DiskId, VolumeId};

/// Switches, by the id of the old disk.
pub type Switches = BTreeMap<DiskId, Switch>;

/// The successor of an old disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// The volume whose data both disks hold.
    pub volume: VolumeId,
    /// The new disk.
    pub disk: Disk,
    /// The sequence number, which is higher than that of every switch of the volume that was known at the time.
    pub between: u32,
}

impl Switch {
    /// Adds this switch from the disk `old` to `switches`, unless they have a newer one.
    pub fn add_to(self, switches: &mut Switches, old: DiskId) {
        if switches.get(&old).is_none_or(|known| known.between <= self.between) {
            switches.insert(old, self);
        }
    }
}

/// The changes that an agent must make to its switches. The agent keeps all other switches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SwitchPlan {
    /// The switches to save.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub record: Switches,
    /// The old disks whose switches the agent must remove.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub forget: BTreeSet<DiskId>,
}

impl SwitchPlan {
    /// Returns whether the plan asks for nothing.
    pub fn is_empty(&self) -> bool {
        self.record.is_empty() && self.forget.is_empty()
    }

    /// Makes the changes to `switches`.
    pub fn apply(&self, switches: &mut Switches) {
        switches.retain(|old, _| !self.forget.contains(old));
        self.record.iter().for_each(|(&old, switch)| switch.add_to(switches, old));
    }
}
