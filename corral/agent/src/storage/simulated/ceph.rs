//! A Ceph pool that stores nothing, because simulated hosts share no storage. Every disk seems to exist, and has an unknown
//! size, for which the controller uses its own record.

use std::future::ready;

use corral_model::{
    BackupId, CephAccess, Disk, DiskId, DiskSource, Original, PoolId, SnapshotId, Task, TaskResult,
};
use futures_util::future::BoxFuture;

use super::programs::remote;
use super::time;
use crate::error::Operation;
use crate::storage::backends::ceph::{CephPools, TemplateImporter};
use crate::storage::work::pool::TaskPool;
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, QemuImg};

pub(super) fn open(_: CephPools, _: PoolId, _: CephAccess) -> Operation<'static, Box<dyn TaskPool>> {
    Box::pin(ready(Ok(Box::new(Pool) as _)))
}

#[derive(Debug)]
struct Pool;

impl TaskPool for Pool {
    fn run<'a>(
        &'a self,
        task: &'a Task,
        _: &'a dyn TemplateImporter,
        progress: &'a Progress,
    ) -> Operation<'a, u64> {
        Box::pin(async move {
            if let Task::Create { source: DiskSource::Disk(_) | DiskSource::Snapshot(_), .. }
            | Task::Snapshot { .. } = task
            {
                time::copy(false, |done, total| progress.set(done, total)).await;
            }
            Ok(match task {
                Task::Create { size_mib, .. } | Task::Grow { size_mib, .. } => *size_mib,
                _ => 0,
            })
        })
    }

    fn find(&self, _: Disk, _: Option<SnapshotId>) -> Operation<'_, TaskResult> {
        Box::pin(ready(Ok(TaskResult::default())))
    }

    fn size_mib(&self, _: DiskId) -> Operation<'_, Option<u64>> {
        Box::pin(ready(Ok(None)))
    }

    fn reader(&self, _: Original) -> Operation<'_, Input> {
        Box::pin(ready(Ok(Input(remote(1)))))
    }

    fn import<'a>(
        &'a self,
        _: DiskId,
        size_mib: u64,
        (qemu, from): (&'a QemuImg, &'a Input),
        progress: &'a Progress,
    ) -> Operation<'a, u64> {
        Box::pin(async move { qemu.copy(from, &Input(remote(size_mib)), progress).await.map(|()| size_mib) })
    }

    fn abandon(&self, _: DiskId) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn live_size_mib(&self, _: DiskId) -> Operation<'_, u64> {
        Box::pin(ready(Ok(0)))
    }

    fn snapshots(&self, _: DiskId) -> Operation<'_, Vec<String>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn find_mark(&self, _: DiskId, backup: BackupId) -> Operation<'_, Option<String>> {
        Box::pin(ready(Ok(Some(backup.to_string()))))
    }

    fn changed_bytes<'a>(&'a self, _: DiskId, _: Option<&'a str>) -> Operation<'a, u64> {
        Box::pin(ready(Ok(0)))
    }

    fn create_backup_snapshot<'a>(&'a self, _: DiskId, _: &'a str, _: bool) -> Operation<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    fn copy_snapshot<'a>(
        &'a self,
        _: (DiskId, &'a str),
        since: Option<&'a str>,
        _: (&'a QemuImg, Input),
        progress: &'a Progress,
    ) -> Operation<'a, ()> {
        Box::pin(async move {
            time::copy(since.is_some(), |done, total| progress.set(done, total)).await;
            Ok(())
        })
    }

    fn remove_backup_snapshot<'a>(&'a self, _: DiskId, _: &'a str) -> Operation<'a, ()> {
        Box::pin(ready(Ok(())))
    }
}
