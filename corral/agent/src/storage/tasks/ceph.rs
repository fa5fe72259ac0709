//! The operations of tasks on Ceph pools.

use corral_model::{CephAccess, DiskId, Original, Task, TaskResult};

use super::progress::Progress;
use super::qemu_img::{Input, QemuImg};
use crate::error::Error;
use crate::storage::images::Images;

/// One Ceph pool, as seen by one task.
#[expect(dead_code, reason = "this build has no Ceph client")]
pub(super) struct Ceph<'a> {
    pub(super) access: CephAccess,
    pub(super) images: &'a Images,
    pub(super) qemu: QemuImg,
}

impl Ceph<'_> {
    /// Performs a task that involves no other storage: `Create` from zeros, a template or data in this pool,
    /// `Grow` without a guest, `Snapshot`, `Close`, `Delete` and `DeleteSnapshot`.
    pub(super) async fn run(&self, _task: &Task, _progress: &Progress) -> Result<TaskResult, Error> {
        Err(unsupported())
    }

    /// Returns the options with which `qemu-img` reads a disk or snapshot.
    pub(super) async fn input(&self, _original: Original) -> Result<Input, Error> {
        Err(unsupported())
    }

    /// Returns a disk's size in MiB, or `None` if the disk does not exist.
    pub(super) async fn size_mib(&self, _disk: DiskId) -> Result<Option<u64>, Error> {
        Err(unsupported())
    }

    /// Creates a disk of exactly `size_mib` that starts with the contents of `source`.
    pub(super) async fn import(
        &self,
        _disk: DiskId,
        _size_mib: u64,
        _source: &Input,
        _progress: &Progress,
    ) -> Result<TaskResult, Error> {
        Err(unsupported())
    }

    /// Removes the partial results of a task that failed or was cancelled.
    pub(super) async fn abandon(&self, _task: &Task) {}
}

fn unsupported() -> Error {
    Error::Storage("this host cannot use Ceph pools".into())
}
