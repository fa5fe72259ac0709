//! The interface through which tasks work on a Ceph pool.

use std::fmt::Debug;

use corral_model::{BackupId, CephAccess, Disk, DiskId, Original, PoolId, SnapshotId, Task, TaskResult};
use futures_util::future::BoxFuture;

use super::progress::Progress;
use super::qemu_img::{Input, QemuImg};
use crate::error::Operation;
use crate::storage::backends::ceph::{CephPools, TemplateImporter};

/// Opens a pool. Fails if another copy of this cloud has it.
pub(in crate::storage) type OpenPool =
    fn(CephPools, PoolId, CephAccess) -> Operation<'static, Box<dyn TaskPool>>;

/// One Ceph pool. [`CephPool`](crate::storage::backends::ceph::CephPool) documents the operations.
pub(in crate::storage) trait TaskPool: Debug + Send + Sync {
    fn run<'a>(
        &'a self,
        task: &'a Task,
        importer: &'a dyn TemplateImporter,
        progress: &'a Progress,
    ) -> Operation<'a, u64>;

    /// Returns the result of a `Find` task.
    fn find(&self, disk: Disk, snapshot: Option<SnapshotId>) -> Operation<'_, TaskResult>;

    fn size_mib(&self, disk: DiskId) -> Operation<'_, Option<u64>>;

    fn reader(&self, original: Original) -> Operation<'_, Input>;

    /// Creates a disk as a copy of `from`, and returns its size in MiB.
    fn import<'a>(
        &'a self,
        disk: DiskId,
        size_mib: u64,
        from: (&'a QemuImg, &'a Input),
        progress: &'a Progress,
    ) -> Operation<'a, u64>;

    fn abandon(&self, disk: DiskId) -> BoxFuture<'_, ()>;

    fn live_size_mib(&self, disk: DiskId) -> Operation<'_, u64>;

    fn snapshots(&self, disk: DiskId) -> Operation<'_, Vec<String>>;

    /// Returns the snapshot of a backup, if an increment can start from it.
    fn find_mark(&self, disk: DiskId, backup: BackupId) -> Operation<'_, Option<String>>;

    fn changed_bytes<'a>(&'a self, disk: DiskId, since: Option<&'a str>) -> Operation<'a, u64>;

    fn create_backup_snapshot<'a>(
        &'a self,
        disk: DiskId,
        snapshot: &'a str,
        is_in_use: bool,
    ) -> Operation<'a, ()>;

    /// Copies a snapshot into an empty qcow2 file: all data, or the changes since the snapshot `since`.
    fn copy_snapshot<'a>(
        &'a self,
        snapshot: (DiskId, &'a str),
        since: Option<&'a str>,
        to: (&'a QemuImg, Input),
        progress: &'a Progress,
    ) -> Operation<'a, ()>;

    fn remove_backup_snapshot<'a>(&'a self, disk: DiskId, snapshot: &'a str) -> Operation<'a, ()>;
}
