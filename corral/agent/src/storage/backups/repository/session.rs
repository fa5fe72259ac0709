//! Opens a repository for one task, and verifies what it reads.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::{BackupId, BackupRepository, Manifest, RepositoryCredentials, StoredFile};
use jiff::Timestamp;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::backend::{Backend, MARKER, Repositories};
use super::catalog::Catalog;
use super::problem::{Cause, Problem};
use super::raw::Raw;
use super::restic::{LockWait, Restic};
use super::{manifest, scratch};
use crate::error::Error;
use crate::storage::work::context::TaskContext;
use crate::storage::work::progress::Progress;

/// How long a network file system may take to list a directory.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(60);

/// An open repository whose id has been checked.
pub(super) struct RepositorySession {
    backend: Box<dyn Backend>,
    is_read_only: bool,
    /// A private directory that lasts as long as the task.
    pub(super) scratch: PathBuf,
    pub(super) id: String,
}

/// The repository that a task expects at the address.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expected<'a> {
    Id(&'a str),
    Any { may_create: bool },
}

impl RepositorySession {
    /// Opens a repository whose credentials have been unsealed.
    pub(super) async fn open(
        context: &TaskContext,
        repositories: Repositories,
        spec: &BackupRepository,
        expected: Expected<'_>,
    ) -> Result<Self, Problem> {
        // The parser's message could quote a secret.
        let credentials = serde_json::from_str::<RepositoryCredentials>(spec.credentials.as_stored()).ok();
        let credentials = credentials.filter(|it| !it.password.is_empty());
        let credentials = credentials.ok_or_else(|| Problem::other("the repository has no password"))?;
        let scratch = scratch::directory(context)?;
        let backend = (repositories.0)(context, &scratch, spec, credentials)?;
        let mut session = Self { backend, is_read_only: spec.is_read_only, scratch, id: String::new() };
        session.id = match (session.backend.id().await, expected) {
            (Err(problem), Expected::Any { may_create }) if problem.cause == Cause::Absent => {
                if spec.address.starts_with('/') {
                    check_empty(spec.address.clone().into()).await?;
                }
                if !may_create || spec.is_read_only {
                    return Err(problem);
                }
                session.backend.init().await?;
                session.backend.id().await?
            }
            (Ok(found), Expected::Id(known)) if found != known => {
                return Err(Problem::other(
                    "this host finds a different repository at the address; mount the same directory on every host, or \
                     remove the repository from the cloud and add it again",
                ));
            }
            // A repository that cannot be opened says nothing about any one backup.
            (found, _) => found.map_err(|problem| Problem::other(problem.text))?,
        };
        Ok(session)
    }

    /// Makes restic read everything from the repository, and stop at the first file that proves to be unreadable. Its cache
    /// would hide damage to the repository's metadata.
    pub(super) fn look_for_damage(&mut self) {
        self.backend.look_for_damage(&self.scratch.join("cache"));
    }

    pub(super) async fn catalog(&self) -> Result<Catalog, Problem> {
        self.backend.catalog().await
    }

    /// Stores files of `directory`, given with their sizes, as a new snapshot, which is dated `time` or else now. Returns
    /// the start of its id.
    pub(super) async fn save(
        &self,
        directory: &Path,
        files: &[(String, u64)],
        tags: &[String],
        time: Option<Timestamp>,
        progress: &Progress,
    ) -> Result<String, Problem> {
        self.writable()?.save(directory, files, tags, time, progress).await
    }

    /// Stores one file as a new snapshot.
    pub(super) async fn save_bytes(
        &self,
        name: &str,
        bytes: &[u8],
        tags: &[String],
        time: Option<Timestamp>,
    ) -> Result<(), Problem> {
        scratch::write(&self.scratch.join(name), bytes)?;
        let files = [(name.to_owned(), bytes.len() as u64)];
        self.save(&self.scratch, &files, tags, time, &Progress::default()).await.map(drop)
    }

    /// Removes the locks that killed processes have left, and old damaged ones.
    pub(super) async fn remove_stale_locks(&self) {
        self.backend.remove_stale_locks().await;
    }

    /// Removes snapshots and returns true, or waits a while for the repository's lock and returns false.
    pub(super) async fn try_forget(
        &self,
        snapshots: &[String],
        wait: &mut LockWait,
    ) -> Result<bool, Problem> {
        self.writable()?.try_forget(snapshots, wait).await
    }

    /// Frees the space of the data that no snapshot uses.
    pub(super) async fn free_space(&self) -> Result<(), Problem> {
        self.writable()?.prune().await
    }

    /// Turns the downloaded file of a disk into a qcow2 image.
    pub(super) fn expand(&self, file: &Path, size_mib: u64) -> Result<(), Problem> {
        self.backend.expand(file, size_mib)
    }

    /// Returns restic and the repository's files, if it has packs and indexes to check and repair.
    pub(super) fn packs(&self) -> Option<(&Restic, &Raw)> {
        self.backend.restic().map(|restic| (restic, &restic.raw))
    }

    pub(super) fn check_writable(&self) -> Result<(), Problem> {
        self.writable().map(drop)
    }

    fn writable(&self) -> Result<&dyn Backend, Problem> {
        if self.is_read_only {
            Err(Problem::other("the repository is read-only"))
        } else {
            Ok(&*self.backend)
        }
    }

    /// Reads the manifest of a backup, or returns `None` if the repository has none.
    pub(super) async fn manifest(
        &self,
        catalog: &Catalog,
        backup: BackupId,
    ) -> Result<Option<Manifest>, Problem> {
        let Some(snapshot) = catalog.manifest(backup) else { return catalog.check_complete().map(|()| None) };
        let file = self.scratch.join("read.json");
        self.backend
            .dump((snapshot, Manifest::FILE), &file, manifest::FILE_BYTES_MAX, &Progress::default())
            .await?;
        let manifest = manifest::parse(&std::fs::read(&file).map_err(Error::file("reading", file))?)?;
        if manifest.id != backup {
            return Err(Problem::damaged("the manifest describes another backup than its snapshot's tags"));
        }
        Ok(Some(manifest))
    }

    /// Like [`manifest`](Self::manifest), but a missing manifest is a failure.
    pub(super) async fn existing_manifest(
        &self,
        catalog: &Catalog,
        backup: BackupId,
    ) -> Result<Manifest, Problem> {
        let manifest = self.manifest(catalog, backup).await;
        let manifest = manifest.map_err(|problem| problem.within(format_args!("backup {backup}")))?;
        manifest.ok_or_else(|| Problem::damaged(format!("the repository does not have the backup {backup}")))
    }

    /// Downloads a file of a backup to `path`, and verifies its size and checksum.
    pub(super) async fn download(
        &self,
        catalog: &Catalog,
        (backup, file): (BackupId, &StoredFile),
        path: &Path,
        progress: &Progress,
    ) -> Result<(), Problem> {
        self.verify(catalog, (backup, file), Some((path, progress))).await
    }

    /// Like [`download`](Self::download), but does not store the file.
    pub(super) async fn compare(
        &self,
        catalog: &Catalog,
        file: (BackupId, &StoredFile),
    ) -> Result<(), Problem> {
        self.verify(catalog, file, None).await
    }

    async fn verify(
        &self,
        catalog: &Catalog,
        (backup, file): (BackupId, &StoredFile),
        target: Option<(&Path, &Progress)>,
    ) -> Result<(), Problem> {
        let verify = async {
            let Some(snapshot) = catalog.files(backup, &file.snapshot) else {
                catalog.check_complete()?;
                return Err(Problem::corrupt(format!(
                    "the repository does not have the snapshot {}",
                    file.snapshot
                )));
            };
            let is_correct = if let Some((path, progress)) = target {
                self.backend.dump((snapshot, &file.name), path, file.bytes, progress).await?;
                let (bytes, sha256) = scratch::digest(path).await?;
                (bytes, &sha256) == (file.bytes, &file.sha256)
            } else {
                self.backend.digest((snapshot, &file.name), file.bytes).await? == file.sha256
            };
            if !is_correct {
                return Err(Problem::corrupt("its size or SHA-256 checksum differs from the manifest's"));
            }
            Ok(())
        };
        let verified: Result<(), Problem> = verify.await;
        verified.map_err(|problem| problem.within(format_args!("{} of backup {backup}", file.name)))
    }

    /// Like [`download`](Self::download), but returns the contents of a small file.
    pub(super) async fn read(
        &self,
        catalog: &Catalog,
        file: (BackupId, &StoredFile),
    ) -> Result<Vec<u8>, Problem> {
        let path = self.scratch.join("read");
        self.download(catalog, file, &path, &Progress::default()).await?;
        Ok(std::fs::read(&path).map_err(Error::file("reading", path))?)
    }
}

/// Fails unless a new repository may be created in `directory`.
async fn check_empty(directory: PathBuf) -> Result<(), Problem> {
    let check = move || match std::fs::read_dir(&directory) {
        Ok(_) if directory.join(MARKER).exists() => Err(Problem::other(
            "the directory holds the backups of simulated VMs, which contain no data; choose another directory",
        )),
        Ok(entries) => match entries.flatten().find(|entry| entry.file_name() != "lost+found") {
            Some(_) => Err(Problem::other(
                "the directory is neither empty nor a repository; choose an empty directory",
            )),
            None => Ok(()),
        },
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::file("reading", &directory)(error).into())
        }
        Err(_) if directory.parent().is_some_and(Path::is_dir) => Ok(()),
        // A missing parent suggests a misspelled path, or a file system that is not mounted.
        Err(_) => {
            Err(Problem::other("the directory's parent does not exist on this host; create or mount it"))
        }
    };
    match timeout(DIRECTORY_TIMEOUT, spawn_blocking(check)).await {
        Ok(Ok(checked)) => checked,
        _ => Err(Problem::other("the directory's file system does not respond; check its server")),
    }
}
