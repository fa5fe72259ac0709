//! Connects tasks to the driver for Ceph pools, and gives that driver access to `qemu-img`.

use corral_model::{DiskId, Original, Task, TaskResult, TemplateId};
use serde_json::Value;

use crate::disk_fence::Pending;
use crate::error::Error;
use crate::storage::backends::ceph::{CephPool, TemplateImporter};
use crate::storage::images::Images;
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, MIB, QemuImg};

/// Copies this host's template images into Ceph.
#[derive(Clone, Debug)]
pub(crate) struct Importer {
    pub(super) images: Images,
    pub(super) qemu: QemuImg,
    pub(super) progress: Progress,
}

impl TemplateImporter for Importer {
    fn size_mib(&self, template: TemplateId) -> Pending<u64> {
        let Self { images, qemu, .. } = self.clone();
        Box::pin(async move {
            images.obtain(template).await?;
            Ok(qemu.size(&Input::qcow2(&images.path(template))).await?.div_ceil(MIB))
        })
    }

    fn copy(&self, template: TemplateId, target: Value) -> Pending<()> {
        let Self { images, qemu, progress } = self.clone();
        Box::pin(
            async move { qemu.copy(&Input::qcow2(&images.path(template)), &Input(target), &progress).await },
        )
    }
}

/// One Ceph pool, as seen by one task.
pub(super) struct Ceph {
    pub(super) pool: CephPool,
    pub(super) importer: Importer,
}

impl Ceph {
    /// Performs a task that involves no other storage: `Create` from zeros, a template or data in this pool,
    /// `Grow` without a guest, `Snapshot`, `Close`, `Delete` and `DeleteSnapshot`.
    pub(super) async fn run(&self, task: &Task, progress: &Progress) -> Result<TaskResult, Error> {
        self.pool.run(task, &self.importer, &|percent| progress.set(percent.into(), 100)).await.map(of_size)
    }

    /// Returns the options with which `qemu-img` reads a disk or snapshot.
    pub(super) async fn input(&self, original: Original) -> Result<Input, Error> {
        self.pool.reader(original).await.map(Input)
    }

    /// Returns a disk's size in MiB, or `None` if the disk does not exist.
    pub(super) async fn size_mib(&self, disk: DiskId) -> Result<Option<u64>, Error> {
        self.pool.size_mib(disk).await
    }

    /// Creates a disk of exactly `size_mib` that starts with the contents of `source`.
    pub(super) async fn import(
        &self,
        disk: DiskId,
        size_mib: u64,
        source: &Input,
        progress: &Progress,
    ) -> Result<TaskResult, Error> {
        let fill = |target| async move { self.importer.qemu.copy(source, &Input(target), progress).await };
        self.pool.import(disk, size_mib, fill).await.map(of_size)
    }

    /// Removes the partial results of a task that failed or was cancelled. Only `Create` has any.
    pub(super) async fn abandon(&self, task: &Task) {
        if let Task::Create { disk, .. } = task {
            self.pool.abandon(disk.id).await;
        }
    }
}

fn of_size(size_mib: u64) -> TaskResult {
    TaskResult { size_mib, ..TaskResult::default() }
}
