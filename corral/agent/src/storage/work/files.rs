//! The operations of tasks on the qcow2 files of a host or storage host.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::{DiskId, Inventory, Original, SnapshotId, TaskResult};
use tokio::time::{Instant, sleep};

use super::context::TaskContext;
use super::partial::{Partial, sync};
use super::progress::Progress;
use super::qemu_img::{Input, MIB};
use crate::error::{Error, unless_missing};
use crate::storage::backends::local::disks::Disks;
use crate::storage::backends::storage_host::exports::{BackupJob, BackupState, Exports};

/// How long a task waits for a VM that is stopping to close a disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a task polls a file lock or a backup job.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl TaskContext {
    /// Creates an empty temporary file next to the disks.
    pub(in crate::storage) fn partial(&self) -> Result<Partial, Error> {
        Partial::create(&self.disks.partial_disks(), self.task)
    }

    /// Creates a temporary qcow2 image that reads as zeros.
    pub(in crate::storage) async fn blank(&self, size_mib: u64) -> Result<Partial, Error> {
        let partial = self.partial()?;
        self.qemu().create(partial.path(), size_mib, None).await?;
        Ok(partial)
    }

    /// Returns the virtual size of a qcow2 file in MiB.
    pub(in crate::storage) async fn size_mib(&self, file: &Path) -> Result<u64, Error> {
        Ok(self.qemu().size(&Input::qcow2(file)).await?.div_ceil(MIB))
    }

    /// Returns the sizes of a complete file, or `None` if the file does not exist. An earlier attempt may have
    /// ended right after renaming the file, so its name is made durable first.
    pub(in crate::storage) async fn finished(&self, file: &Path) -> Result<Option<TaskResult>, Error> {
        let file_bytes = match tokio::fs::metadata(file).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            about => about.map_err(Error::file("reading", file))?.len(),
        };
        sync(file.parent().unwrap_or(file)).await.map_err(Error::file("syncing", file))?;
        Ok(Some(TaskResult { size_mib: self.size_mib(file).await?, file_bytes, ..TaskResult::default() }))
    }

    /// Gives a temporary image its final name, and returns its sizes.
    pub(in crate::storage) async fn commit(
        &self,
        partial: Partial,
        name: &Path,
    ) -> Result<TaskResult, Error> {
        let result = self.verify(&partial).await?;
        partial.commit(name).await.map(|()| result)
    }

    /// Checks a temporary image and returns its sizes.
    pub(in crate::storage) async fn verify(&self, partial: &Partial) -> Result<TaskResult, Error> {
        let file = partial.path();
        self.qemu().check(file).await?;
        let file_bytes = tokio::fs::metadata(file).await.map_err(Error::file("reading", file))?.len();
        Ok(TaskResult { size_mib: self.size_mib(file).await?, file_bytes, ..TaskResult::default() })
    }

    /// Fills `partial` with a standalone copy of `source` that is at least `size_mib` large.
    pub(in crate::storage) async fn copy(
        &self,
        source: &Input,
        partial: &Partial,
        size_mib: u64,
        progress: &Progress,
    ) -> Result<(), Error> {
        let size_mib = size_mib.max(self.qemu().size(source).await?.div_ceil(MIB));
        self.qemu().create(partial.path(), size_mib, None).await?;
        partial.fill(self.qemu().copy(source, &Input::qcow2(partial.path()), progress)).await
    }

    /// Returns the path of a disk's or snapshot's file.
    pub(in crate::storage) fn path(&self, original: Original) -> PathBuf {
        match original {
            Original::Disk(disk) => self.disks.disk(disk.id),
            Original::Snapshot(snapshot) => self.disks.snapshot(snapshot.id),
        }
    }

    /// Returns the path of a disk's or snapshot's file, once the file is certain not to change.
    pub(in crate::storage) async fn settled(&self, original: Original) -> Result<PathBuf, Error> {
        let file = existing(self.path(original))?;
        if let Original::Disk(disk) = original {
            self.wait_until_closed(disk.id).await?;
        }
        Ok(file)
    }

    /// Grows a disk that no VM uses, unless it is already large enough.
    pub(in crate::storage) async fn grow(&self, disk: DiskId, size_mib: u64) -> Result<TaskResult, Error> {
        let file = existing(self.disks.disk(disk))?;
        if self.size_mib(&file).await? < size_mib {
            self.wait_until_closed(disk).await?;
            self.qemu().grow(&file, size_mib).await?;
        }
        sync(&file).await.map_err(Error::file("syncing", &file))?;
        Ok(TaskResult { size_mib: self.size_mib(&file).await?, ..TaskResult::default() })
    }

    /// Copies one moment of a storage host's disk, to which a VM may be writing.
    pub(in crate::storage) async fn back_up(
        &self,
        server: &Exports,
        disk: DiskId,
        progress: &Progress,
    ) -> Result<Partial, Error> {
        let file = existing(self.disks.disk(disk))?;
        let partial = self.partial()?;
        let bytes = self.qemu().size(&Input::qcow2(&file)).await?;
        self.qemu().create(partial.path(), bytes.div_ceil(MIB), None).await?;
        let copy = async {
            server.prepare_backup(disk, &file, partial.path()).await?;
            server.start_backups(vec![BackupJob { disk, file, since: None }], None).await?;
            while let BackupState::Running { done, total } = server.poll_backup(disk).await? {
                progress.set(done, total);
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        partial.fill(copy).await?;
        Ok(partial)
    }

    /// Deletes a disk's file, unless a VM is writing to it.
    pub(in crate::storage) async fn delete(&self, disk: DiskId) -> Result<(), Error> {
        self.wait_until_closed(disk).await?;
        remove(&self.disks.disk(disk)).await
    }

    /// Waits until no process has the disk open for writing.
    async fn wait_until_closed(&self, disk: DiskId) -> Result<(), Error> {
        let (file, deadline) = (self.disks.disk(disk), Instant::now() + CLOSE_TIMEOUT);
        while self.qemu().has_writer(&file).await {
            if Instant::now() > deadline {
                return Err(Error::Storage(
                    "the disk is in use; stop its VM or detach the volume first".into(),
                ));
            }
            // The daemon may have the file open without exporting it. It refuses to close an exported file.
            if let Some(server) = &self.server {
                let _ = server.release(disk).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns `file`, or an error if it does not exist.
pub(in crate::storage) fn existing(file: PathBuf) -> Result<PathBuf, Error> {
    if file.try_exists().map_err(Error::file("checking for", &file))? {
        return Ok(file);
    }
    let file = file.display();
    Err(Error::Storage(format!("the file {file} is missing; restore the file or mount its file system")))
}

/// Returns the result of a `Find` task for the files of a disk and a snapshot.
pub(in crate::storage) fn find(
    disks: &Disks,
    disk: DiskId,
    snapshot: Option<SnapshotId>,
) -> Result<TaskResult, Error> {
    let exists = |file: PathBuf| file.try_exists().map_err(Error::file("checking for", &file));
    if disk == Inventory::DISK {
        let inventory = Inventory { disks: disks.all()?, snapshots: disks.all_snapshots()? };
        return Ok(TaskResult { inventory: Some(inventory.into()), ..TaskResult::default() });
    }
    let has_snapshot = snapshot.map_or(Ok(false), |id| exists(disks.snapshot(id)))?;
    Ok(TaskResult { is_missing: !exists(disks.disk(disk))?, has_snapshot, ..TaskResult::default() })
}

/// Removes a file durably. Succeeds if the file does not exist.
pub(in crate::storage) async fn remove(file: &Path) -> Result<(), Error> {
    unless_missing(tokio::fs::remove_file(file).await).map_err(Error::file("removing", file))?;
    unless_missing(sync(file.parent().unwrap_or(file)).await).map_err(Error::file("removing", file))
}
