//! The tools with which a storage task works: temporary files, `qemu-img`, and progress reports.

pub(super) mod files;
pub(super) mod orphans;
pub(super) mod partial;
pub(super) mod progress;
pub(super) mod qemu_img;

use corral_model::{VolumeLocation, ZoneId};
use corral_store::Store;

use self::files::Files;
use self::progress::Progress;
use crate::live_disks::LiveDisks;

/// The context of one attempt at a task.
pub(super) struct Work<'a> {
    pub(super) files: Files<'a>,
    pub(super) progress: &'a Progress,
    pub(super) store: &'a Store,
    pub(super) zone: ZoneId,
    /// The agent's own storage.
    pub(super) location: VolumeLocation,
    /// The VMs on this host, or `None` on a storage host and for simulated VMs.
    pub(super) guests: Option<&'a LiveDisks>,
}
