//! The files that tasks are still writing. A file gets its final name only when it is complete and durable.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use corral_model::{TaskId, TaskReport};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use tokio::fs::{self, File};

use super::qemu_img::MIB;
use crate::error::Error;
use crate::storage::backends::local::disks::{create_directory, restrict};

/// The space in bytes that a copy leaves free, so that running VMs can keep writing.
const RESERVE_BYTES: u64 = 256 * MIB;

/// The space in bytes that a backup leaves free. It is well above the level at which the disk guard pauses VMs.
pub(in crate::storage) const BACKUP_RESERVE_BYTES: u64 = 1024 * MIB;

/// How often a copy checks the free space.
const SPACE_INTERVAL: Duration = Duration::from_millis(50);

/// An unfinished file. Its name starts with the task's id and is never used again, so a program that has
/// outlived an earlier attempt cannot write to it.
#[derive(Debug)]
pub(in crate::storage) struct Partial(PathBuf);

impl Partial {
    /// Creates an empty private file in `directory`, which must be on the file system of the final name.
    pub(in crate::storage) fn create(directory: &Path, task: TaskId) -> Result<Self, Error> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let file = directory.join(format!("{task}-{time:x}-{}.qcow2", COUNT.fetch_add(1, Ordering::Relaxed)));
        let created = create_directory(directory)
            .and_then(|()| std::fs::File::create_new(&file))
            .and_then(|_| restrict(&file));
        created.map_err(Error::file("creating a file in", directory))?;
        Ok(Self(file))
    }

    pub(in crate::storage) fn path(&self) -> &Path {
        &self.0
    }

    /// Allocates space for `bytes` in advance if the file system can, and fails if they do not fit. A guest's writes wait
    /// for a backup job, and would fail together with it.
    pub(in crate::storage) async fn reserve(&self, bytes: u64) -> Result<(), Error> {
        check_space(&self.0, bytes, BACKUP_RESERVE_BYTES)?;
        let file =
            File::options().write(true).open(&self.0).await.map_err(Error::file("opening", &self.0))?;
        let file = file.into_std().await;
        match tokio::task::spawn_blocking(move || fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes)).await
        {
            Ok(Err(Errno::NOSPC | Errno::DQUOT)) => Err(no_space()),
            _ => Ok(()),
        }
    }

    /// Fails unless [`fill`](Self::fill) has room for `bytes`. A copy that cannot succeed must not fill the file system first.
    pub(in crate::storage) fn check_room(&self, bytes: u64) -> Result<(), Error> {
        check_space(&self.0, bytes, RESERVE_BYTES)
    }

    /// Frees the space that was reserved beyond the end of the file, and returns the file's size in bytes.
    pub(in crate::storage) async fn release_unused(&self) -> Result<u64, Error> {
        let release = async {
            let file = File::options().write(true).open(&self.0).await?;
            let bytes = file.metadata().await?.len();
            file.set_len(bytes).await.map(|()| bytes)
        };
        release.await.map_err(Error::file("truncating", &self.0))
    }

    /// Awaits `work`, which fills this file, but fails before the file system is full.
    pub(in crate::storage) async fn fill<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.fill_leaving(RESERVE_BYTES, work).await
    }

    /// Like [`fill`](Self::fill), but leaves `reserve` bytes free.
    pub(in crate::storage) async fn fill_leaving<T>(
        &self,
        reserve: u64,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let watch = async {
            loop {
                if let Err(error) = check_space(&self.0, 0, reserve) {
                    return error;
                }
                tokio::time::sleep(SPACE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            error = watch => Err(error),
            result = work => result,
        }
    }

    /// Syncs the file, and renames it to `name` while `rename` runs the renaming function that it is given.
    #[expect(clippy::disallowed_methods, reason = "the directory is synced without blocking the runtime")]
    pub(in crate::storage) async fn commit_with(
        self,
        name: &Path,
        rename: impl FnOnce(&dyn Fn() -> io::Result<()>) -> io::Result<()>,
    ) -> Result<(), Error> {
        let directory = name.parent().unwrap_or(name);
        let commit = async {
            File::open(&self.0).await?.sync_all().await?;
            create_directory(directory)?;
            // The rename is not asynchronous, so that it cannot happen after the task has been cancelled.
            rename(&|| match name.try_exists()? {
                true => Err(ErrorKind::AlreadyExists.into()),
                false => std::fs::rename(&self.0, name),
            })?;
            sync(directory).await.inspect_err(|_| drop(std::fs::remove_file(name)))
        };
        commit.await.map_err(Error::file("creating", name))
    }

    /// Syncs the file and gives it its final name, which must be free.
    pub(in crate::storage) async fn commit(self, name: &Path) -> Result<(), Error> {
        self.commit_with(name, |rename| rename()).await
    }
}

/// Fails if writing `bytes` more would leave less than `reserve` bytes, or a twentieth of a small file system.
fn check_space(file: &Path, bytes: u64, reserve: u64) -> Result<(), Error> {
    let Ok(stat) = rustix::fs::statvfs(file) else { return Ok(()) };
    let [free, total] = [stat.f_bavail, stat.f_blocks].map(|it| it.saturating_mul(stat.f_frsize));
    if free < reserve.min(total / 20).saturating_add(bytes) { Err(no_space()) } else { Ok(()) }
}

fn no_space() -> Error {
    Error::Storage(format!("{}; delete volumes or snapshots, or add space", TaskReport::NO_SPACE))
}

/// Syncs a file or directory.
pub(in crate::storage) async fn sync(path: &Path) -> io::Result<()> {
    File::open(path).await?.sync_all().await
}

/// Removes the entries of `directory` whose names `is_unwanted` selects. Failures are only logged, because the
/// next process tries again.
pub(in crate::storage) async fn remove_where(directory: &Path, is_unwanted: impl Fn(&str) -> bool) {
    let Ok(mut entries) = fs::read_dir(directory).await else { return };
    while let Ok(Some(entry)) = entries.next_entry().await {
        if entry.file_name().to_str().is_some_and(&is_unwanted)
            && let Err(error) = remove_entry(&entry).await
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot remove the temporary file {}", entry.path().display());
        }
    }
}

async fn remove_entry(entry: &fs::DirEntry) -> io::Result<()> {
    if entry.file_type().await?.is_dir() {
        fs::remove_dir_all(entry.path()).await
    } else {
        fs::remove_file(entry.path()).await
    }
}
