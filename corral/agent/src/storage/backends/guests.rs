//! The interface through which storage reaches the disks that running VMs have open.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;

use corral_model::{BootTest, CdChange, DiskId, Instance, TaskId};
use futures_util::future::BoxFuture;

use super::local::disks::Disks;
use crate::confinement::Confinement;
use crate::error::Operation;
use crate::live_disks::TestGuest;

/// A function that receives the copied and the total number of bytes.
pub(crate) type Copied<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// Lets a frozen or paused guest continue when it is awaited, and yields whether the guest was certainly still held.
pub(crate) type Release = BoxFuture<'static, bool>;

/// The running VMs of this host. [`LiveDisks`](crate::live_disks::LiveDisks) documents the operations.
pub(crate) trait Guests: Debug + Send + Sync {
    fn open(&self, guest: Instance) -> Operation<'_, Box<dyn OpenGuest>>;

    fn grow(&self, guest: Instance, disk: DiskId, size_mib: u64) -> Operation<'_, u64>;

    fn back_up<'a>(
        &'a self,
        guest: Instance,
        disk: DiskId,
        target: &'a Path,
        progress: Copied<'a>,
    ) -> Operation<'a, ()>;

    fn abort_backup(&self, guest: Instance) -> Operation<'_, ()>;

    fn change_cd<'a>(
        &'a self,
        guest: Instance,
        change: CdChange,
        medium: Option<&'a Path>,
    ) -> Operation<'a, ()>;

    /// Freezes a guest's file systems. The future must not be dropped.
    fn freeze<'a>(&'a self, disks: &'a Disks, guest: Instance, timeout_s: u8) -> Operation<'a, Release>;

    /// Pauses a guest. The future must not be dropped.
    fn pause<'a>(&'a self, disks: &'a Disks, guest: Instance) -> Operation<'a, Release>;

    /// Returns the means to confine the guests of the host whose data directory is `directory`.
    fn confinement(&self, directory: &Path) -> Confinement;

    fn test_boot<'a>(
        &'a self,
        guest: &'a TestGuest<'a>,
        test: &'a BootTest,
    ) -> Operation<'a, Result<String, String>>;

    fn end_test(&self, task: TaskId) -> BoxFuture<'_, ()>;

    fn end_earlier_tests(&self) -> BoxFuture<'_, ()>;
}

/// One VM instance. [`LiveGuest`](crate::live_disks::LiveGuest) documents the operations.
pub(crate) trait OpenGuest: Debug + Send + Sync {
    /// Returns the disks that the instance has open, which are none unless it runs on this host.
    fn open_disks(&self) -> Operation<'_, Vec<DiskId>>;

    fn size(&self, disk: DiskId) -> Operation<'_, u64>;

    fn changed_bytes<'a>(&'a self, disk: DiskId, bitmap: &'a str) -> Operation<'a, Option<u64>>;

    /// Returns the names of the bitmaps that were added since the VM's start.
    fn checkpoints(&self) -> Operation<'_, Vec<String>>;

    fn remove_bitmap<'a>(&'a self, bitmap: &'a str, disks: &'a BTreeSet<DiskId>) -> Operation<'a, ()>;

    fn begin_backup<'a>(
        &'a self,
        disks: Vec<(DiskId, &'a Path, Option<String>)>,
        bitmap: Option<&'a str>,
    ) -> Operation<'a, ()>;

    fn finish_backup<'a>(&'a self, progress: Copied<'a>) -> Operation<'a, u64>;

    fn abort_backup(&self) -> Operation<'_, ()>;
}
