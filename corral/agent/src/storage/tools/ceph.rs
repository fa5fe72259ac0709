//! Gives tasks the driver for Ceph pools.

use corral_model::{
    BackupId, CephAccess, Disk, DiskId, Inventory, Original, PoolId, SnapshotId, StoredSnapshot, Task,
    TaskResult,
};
use futures_util::future::BoxFuture;

use crate::error::Operation;
use crate::storage::backends::ceph::{CephPool, CephPools, TemplateImporter};
use crate::storage::backups::capture::rbd;
use crate::storage::work::pool::TaskPool;
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, QemuImg};

pub(super) fn open(
    pools: CephPools,
    id: PoolId,
    access: CephAccess,
) -> Operation<'static, Box<dyn TaskPool>> {
    Box::pin(async move {
        let pool = pools.get(id, &access)?;
        pool.check_ownership().await?;
        Ok(Box::new(pool) as _)
    })
}

impl TaskPool for CephPool {
    fn run<'a>(
        &'a self,
        task: &'a Task,
        importer: &'a dyn TemplateImporter,
        progress: &'a Progress,
    ) -> Operation<'a, u64> {
        Box::pin(async move { self.run(task, importer, &|percent| progress.set(percent.into(), 100)).await })
    }

    fn find(&self, disk: Disk, snapshot: Option<SnapshotId>) -> Operation<'_, TaskResult> {
        Box::pin(async move {
            if disk.id == Inventory::DISK {
                let inventory = self.inventory().await?;
                return Ok(TaskResult { inventory: Some(inventory.into()), ..TaskResult::default() });
            }
            let has_snapshot = match snapshot {
                Some(id) => self.has_snapshot(StoredSnapshot { id, disk }).await?,
                None => false,
            };
            Ok(TaskResult {
                is_missing: !self.has_disk(disk.id).await?,
                has_snapshot,
                ..TaskResult::default()
            })
        })
    }

    fn size_mib(&self, disk: DiskId) -> Operation<'_, Option<u64>> {
        Box::pin(self.size_mib(disk))
    }

    fn reader(&self, original: Original) -> Operation<'_, Input> {
        Box::pin(async move { self.reader(original).await.map(Input) })
    }

    fn import<'a>(
        &'a self,
        disk: DiskId,
        size_mib: u64,
        (qemu, from): (&'a QemuImg, &'a Input),
        progress: &'a Progress,
    ) -> Operation<'a, u64> {
        let fill = move |target| async move { qemu.copy(from, &Input(target), progress).await };
        Box::pin(self.import(disk, size_mib, fill))
    }

    fn abandon(&self, disk: DiskId) -> BoxFuture<'_, ()> {
        Box::pin(self.abandon(disk))
    }

    fn live_size_mib(&self, disk: DiskId) -> Operation<'_, u64> {
        Box::pin(self.live_size_mib(disk))
    }

    fn snapshots(&self, disk: DiskId) -> Operation<'_, Vec<String>> {
        Box::pin(self.snapshots(disk))
    }

    fn find_mark(&self, disk: DiskId, backup: BackupId) -> Operation<'_, Option<String>> {
        Box::pin(rbd::find_mark(self, disk, backup))
    }

    fn changed_bytes<'a>(&'a self, disk: DiskId, since: Option<&'a str>) -> Operation<'a, u64> {
        Box::pin(self.changed_bytes(disk, since))
    }

    fn create_backup_snapshot<'a>(
        &'a self,
        disk: DiskId,
        snapshot: &'a str,
        is_in_use: bool,
    ) -> Operation<'a, ()> {
        Box::pin(self.create_backup_snapshot(disk, snapshot, is_in_use))
    }

    fn copy_snapshot<'a>(
        &'a self,
        snapshot: (DiskId, &'a str),
        since: Option<&'a str>,
        (qemu, target): (&'a QemuImg, Input),
        progress: &'a Progress,
    ) -> Operation<'a, ()> {
        Box::pin(rbd::copy((self, qemu), snapshot, since, target, progress))
    }

    fn remove_backup_snapshot<'a>(&'a self, disk: DiskId, snapshot: &'a str) -> Operation<'a, ()> {
        Box::pin(self.remove_backup_snapshot(disk, snapshot))
    }
}
