//! The local files of a task that uses a repository.

use std::fs::DirBuilder;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use corral_model::hex;
use sha2::{Digest as _, Sha256};

use crate::error::Error;
use crate::storage::work::context::TaskContext;

/// The number of bytes that are hashed between two chances to cancel the task.
const DIGEST_STEP: u64 = 32 << 20;

/// Creates a private directory, which is removed when the task ends.
pub(super) fn directory(context: &TaskContext) -> Result<PathBuf, Error> {
    let path = context.partial()?.path().with_extension("d");
    DirBuilder::new().mode(0o700).create(&path).map_err(Error::file("creating", &path))?;
    Ok(path)
}

/// Creates or empties a file that only this user can read.
pub(super) fn create(path: &Path) -> std::io::Result<std::fs::File> {
    std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Writes a file that only this user can read.
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    create(path).and_then(|mut file| file.write_all(bytes)).map_err(Error::file("writing", path))
}

/// Returns the size of a file in bytes, and its SHA-256 digest.
pub(super) async fn digest(path: &Path) -> Result<(u64, String), Error> {
    let read = async {
        let (mut state, mut total) = ((std::fs::File::open(path)?, Sha256::new()), 0);
        loop {
            let step = tokio::task::spawn_blocking(move || {
                let (mut buffer, mut count) = (vec![0; 256 << 10], 0);
                while count < DIGEST_STEP
                    && let read @ 1.. = state.0.read(&mut buffer)?
                {
                    state.1.update(&buffer[..read]);
                    count += read as u64;
                }
                std::io::Result::Ok((state, count))
            });
            let count;
            (state, count) = step.await??;
            total += count;
            if count < DIGEST_STEP {
                return std::io::Result::Ok((total, hex(&state.1.finalize())));
            }
        }
    };
    read.await.map_err(Error::file("reading", path))
}
