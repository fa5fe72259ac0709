//! Direct access to the files of a restic repository, because restic has no command that sets a file aside.

mod s3;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::{BackupRepository, RepositoryCredentials};
use hyper::Method;
use hyper::body::Bytes;
use sha2::{Digest as _, Sha256};
use tokio::fs;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use self::s3::Bucket;
use super::problem::Problem;
use super::scratch::hex;
use crate::storage::disks::create_directory;
use crate::storage::work::partial::sync;

/// The directory in a repository that holds the files which a repair has set aside. restic ignores it.
pub(super) const ASIDE: &str = "damaged";

/// The maximum size of a file in bytes. restic's packs have 16 MiB by default, and about 128 MiB at most.
pub(super) const FILE_BYTES_MAX: usize = 256 << 20;

/// How long reading or writing one file may take.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the path of a pack in a repository. `id` must be a digest.
pub(super) fn pack_path(id: &str) -> String {
    format!("data/{}/{id}", &id[..2])
}

/// Returns whether a file has the contents that it was written with. restic names files by their SHA-256 digest.
pub(super) async fn is_intact(path: &str, bytes: &Bytes) -> bool {
    let bytes = bytes.clone();
    let digest = tokio::task::spawn_blocking(move || hex(&Sha256::digest(&bytes))).await;
    path.ends_with(&digest.expect("hashing should not panic"))
}

/// The storage of a repository. All paths are relative to the repository.
pub(super) enum Raw {
    Directory(PathBuf),
    S3(Bucket),
}

impl Raw {
    /// `ca` is a file with the CA certificates of `spec`.
    pub(super) fn new(
        spec: &BackupRepository,
        credentials: &RepositoryCredentials,
        ca: Option<&Path>,
    ) -> Self {
        match spec.address.strip_prefix("s3:") {
            Some(url) => Self::S3(Bucket::new(url, spec.region.as_deref(), credentials, ca)),
            None => Self::Directory(spec.address.clone().into()),
        }
    }

    /// Returns the contents of a file, or `None` if it does not exist.
    pub(super) async fn read(&self, path: &str) -> Result<Option<Bytes>, Problem> {
        let read = async {
            match self {
                Self::S3(bucket) => bucket.send(Method::GET, path, Bytes::new()).await,
                Self::Directory(root) => match fs::metadata(root.join(path)).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                    Ok(about) if !about.is_file() || about.len() > FILE_BYTES_MAX as u64 => {
                        Err(std::io::Error::other("it is too large, or not a regular file"))
                    }
                    _ => Ok(Some(fs::read(root.join(path)).await?.into())),
                },
            }
        };
        in_time("read", path, read).await
    }

    /// Creates or replaces a file atomically and durably.
    pub(super) async fn write(&self, path: &str, bytes: Bytes) -> Result<(), Problem> {
        let write = async {
            match self {
                Self::S3(bucket) => bucket.send(Method::PUT, path, bytes).await.map(drop),
                Self::Directory(root) => {
                    let (file, next) = (root.join(path), root.join(path).with_extension("next"));
                    let mut directories: Vec<_> =
                        file.ancestors().skip(1).take_while(|it| it != root).collect();
                    directories.reverse();
                    directories.iter().try_for_each(|it| create_directory(it))?;
                    let mut opened = fs::File::create(&next).await?;
                    opened.write_all(&bytes).await?;
                    opened.flush().await?;
                    opened.sync_all().await?;
                    fs::rename(&next, &file).await?;
                    for directory in directories.into_iter().chain([root.as_path()]) {
                        sync(directory).await?;
                    }
                    Ok(())
                }
            }
        };
        in_time("write", path, write).await
    }

    /// Removes a file. Succeeds if it does not exist.
    pub(super) async fn remove(&self, path: &str) -> Result<(), Problem> {
        let remove = async {
            match self {
                Self::S3(bucket) => bucket.send(Method::DELETE, path, Bytes::new()).await.map(drop),
                Self::Directory(root) => match fs::remove_file(root.join(path)).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                    removed => removed,
                },
            }
        };
        in_time("remove", path, remove).await
    }

    /// Stores a copy of the file `path` below [`ASIDE`], and reads the copy back.
    pub(super) async fn keep(&self, path: &str, bytes: Bytes) -> Result<(), Problem> {
        let copy = format!("{ASIDE}/{path}");
        self.write(&copy, bytes.clone()).await?;
        if self.read(&copy).await? != Some(bytes) {
            return Err(Problem::other(format!(
                "the new file {copy} differs from the data that was written; replace the repository's storage"
            )));
        }
        Ok(())
    }
}

async fn in_time<T>(
    verb: &str,
    path: &str,
    work: impl Future<Output = std::io::Result<T>>,
) -> Result<T, Problem> {
    let result = timeout(TIMEOUT, work).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
    result.map_err(|error| Problem::other(format!("cannot {verb} the repository's file {path}: {error}")))
}
