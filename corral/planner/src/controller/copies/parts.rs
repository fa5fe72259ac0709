//! The parts of a VM snapshot, and which of them a revert leaves out.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{SnapshotId, SnapshotState, VmSnapshotId, VolumeId, World};

/// The snapshot of one volume in a VM snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Part<'w> {
    /// The volume, which may no longer exist.
    pub volume: VolumeId,
    /// The volume's current name, or else its name at the time of the snapshot.
    pub name: &'w str,
    /// The snapshot of that volume.
    pub snapshot: SnapshotId,
    /// Whether the volume is the VM's root volume.
    pub is_root: bool,
    /// The reason why the volume cannot be reverted to this part.
    pub gap: Option<Gap<'w>>,
}

/// The reason why a volume cannot be reverted to its part of a VM snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap<'w> {
    /// The data volume was destroyed or expunged. The part still has its data.
    Deleted,
    /// The VM was reinstalled from another template. The part still has its data.
    Reinstalled,
    /// The part's data is unusable for this reason.
    Lost(&'w str),
}

impl<'w> Part<'w> {
    /// Returns the parts of a VM snapshot. A part keeps its position for as long as the VM snapshot exists.
    pub fn all(world: &'w World, id: VmSnapshotId) -> Vec<Self> {
        let root = world.vm_snapshots.spec(id).map(|spec| VolumeId::root_of(spec.vm));
        let part = |(&volume, &snapshot): (&VolumeId, &SnapshotId)| {
            let (spec, data) = (world.snapshots.spec(snapshot), world.data_volumes.spec(volume));
            let is_root = root == Some(volume);
            let is_destroyed = world.data_volumes.status(volume).is_some_and(|it| it.destroyed_ms.is_some());
            let is_reinstalled =
                || spec.zip(world.volume(volume)).is_some_and(|(then, now)| then.template != now.template);
            let gap = match world.snapshots.status(snapshot).map(|it| &it.state) {
                Some(SnapshotState::Failed(reason)) => Some(Gap::Lost(reason)),
                _ if is_root => is_reinstalled().then_some(Gap::Reinstalled),
                _ => (data.is_none() || is_destroyed).then_some(Gap::Deleted),
            };
            let name = data.map(|it| &*it.name).or_else(|| spec.map(|it| &*it.volume_name));
            Self { volume, name: name.unwrap_or_default(), snapshot, is_root, gap }
        };
        world.vm_snapshots.status(id).into_iter().flat_map(|it| &it.parts).map(part).collect()
    }

    /// Describes the part's gap for the user.
    pub fn problem(&self) -> Option<String> {
        let name = self.name;
        Some(match self.gap? {
            Gap::Deleted => format!("the volume {name} has been deleted"),
            Gap::Reinstalled => "the VM has been reinstalled from another template".into(),
            Gap::Lost(reason) => format!("the part for the volume {name} is lost: {reason}"),
        })
    }

    /// Returns whether a volume or a template can be made from the part.
    pub const fn has_data(&self) -> bool {
        !matches!(self.gap, Some(Gap::Lost(_)))
    }
}
