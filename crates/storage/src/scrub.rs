//! Verifies the files that the next start would read, while the server is running.

use std::sync::Arc;

use thiserror::Error;
use zabra_proto::FieldLimit;
use zabra_types::Zxid;

use crate::snapshot::verify_snapshot;
use crate::{
    DataDirs, Disk, LoadSnapshotError, LogReader, NamedFile, ReadError, StorageError, list_snapshots,
};

/// The reason why a server could not recover from its newest snapshot and the logs after it.
#[derive(Debug, Error)]
pub enum ScrubError {
    /// A directory cannot be listed.
    #[error(transparent)]
    Disk(#[from] StorageError),
    /// The snapshot is unreadable or damaged.
    #[error(transparent)]
    Snapshot(#[from] LoadSnapshotError),
    /// A log is unreadable or damaged.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The end of the log is missing.
    #[error("the transaction log ends at {last}, but it was written up to {flushed}")]
    LogEndsEarly {
        /// The last transaction that can be read.
        last: Zxid,
        /// The last transaction that was written.
        flushed: Zxid,
    },
}

/// Checks the checksums of the newest snapshot, and of the logged transactions after it up to `flushed`.
/// The logs in `obsolete` count as removed.
///
/// `pace` receives the length of each record. It may sleep, and ends the check early by returning false. The
/// log may be appended to meanwhile, but any other change to the files can cause an error.
///
/// # Errors
/// Returns the first damage found.
pub fn scrub_files(
    disk: &Arc<dyn Disk>,
    dirs: &DataDirs,
    obsolete: &[NamedFile],
    flushed: Zxid,
    limit: FieldLimit,
    mut pace: impl FnMut(usize) -> bool,
) -> Result<(), ScrubError> {
    let Some(snapshot) = list_snapshots(&**disk, &dirs.snapshots)?.pop() else { return Ok(()) };
    verify_snapshot(&**disk, &snapshot.path, &mut pace)?;
    if flushed <= snapshot.zxid || flushed.counter() == 0 {
        return Ok(());
    }
    let before = Zxid::from_raw(flushed.raw().saturating_add(1));
    let mut log = LogReader::open_range(Arc::clone(disk), &dirs.logs, snapshot.zxid, before, limit)?;
    log.skip_files(obsolete);
    while let Some(entry) = log.next()? {
        if !pace(entry.payload.len()) {
            return Ok(());
        }
    }
    if log.last() < flushed { Err(ScrubError::LogEndsEarly { last: log.last(), flushed }) } else { Ok(()) }
}
