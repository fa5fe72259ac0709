//! A server's own snapshots and transaction logs as a [`Source`]. The server may be running.

use std::fs;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use zabra_proto::FieldLimit;
use zabra_storage::{
    DataDirs, LoadedSnapshot, LogReader, NamedFile, RealDisk, load_snapshot, valid_snapshots,
};
use zabra_tree::TreeOptions;
use zabra_types::{OwnerRules, WallTime, Zxid, chain};

use super::source::{Base, Entry, ReplayError, Source, Visit};

/// No limit on field lengths, because the server that wrote the files has already enforced its own limit.
const ANY_LEN: FieldLimit = FieldLimit(i32::MAX as usize);

/// The file that exists while a server replaces its data with a leader's.
const INSTALL_MARKER: &str = "installing";

/// The data directories of a Zabra or ZooKeeper server.
#[derive(Debug)]
pub struct LocalFiles {
    dirs: DataDirs,
    owner_rules: OwnerRules,
    snapshots: Vec<NamedFile>,
    bases: Vec<Base>,
}

impl LocalFiles {
    /// Lists the snapshots. Nothing is ever written to the directories.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed, or if its server is replacing the data.
    pub fn open(dirs: DataDirs, owner_rules: OwnerRules) -> Result<Self, ReplayError> {
        if dirs.snapshots.join(INSTALL_MARKER).exists() {
            return Err(ReplayError::Unreadable(
                "the server has not finished installing a leader's data; start it if it is stopped, and try again".to_owned(),
            ));
        }
        let mut snapshots = valid_snapshots(&RealDisk, &dirs.snapshots, usize::MAX).map_err(unreadable)?;
        snapshots.reverse();
        let bases = snapshots.iter().map(|file| Base { zxid: file.zxid, time: modified(file) }).collect();
        Ok(Self { dirs, owner_rules, snapshots, bases })
    }

    fn reader(&self, after: Zxid) -> Result<LogReader, ReplayError> {
        LogReader::open(Arc::new(RealDisk), &self.dirs.logs, after, ANY_LEN).map_err(unreadable)
    }

    /// Returns the zxid of a snapshot which shows that transactions are missing between the consecutive log
    /// entries `last` and `next`. A learner that received a leader's whole database has such a gap. If `next`
    /// starts an epoch, the two zxids do not reveal the gap.
    fn snapshot_between(&self, last: Zxid, next: Zxid) -> Option<Zxid> {
        if last.next() == Some(next) {
            return None;
        }
        self.bases
            .iter()
            .map(|base| base.zxid)
            .find(|&zxid| last < zxid && zxid < next && zxid.counter() != 0)
    }
}

impl Source for LocalFiles {
    fn bases(&self) -> &[Base] {
        &self.bases
    }

    fn load(&self, index: usize) -> Result<LoadedSnapshot, ReplayError> {
        let file = self.snapshots.get(index).ok_or(ReplayError::NoBase)?;
        let options = TreeOptions { owner_rules: self.owner_rules, ..TreeOptions::default() };
        load_snapshot(&RealDisk, &file.path, options, ANY_LEN).map_err(unreadable)
    }

    fn read(&self, after: Zxid, visit: &mut Visit<'_>) -> Result<(), ReplayError> {
        let mut reader = self.reader(after)?;
        let mut last = after;
        loop {
            let entry = match reader.next() {
                Ok(Some(entry)) => entry,
                Ok(None) => return Ok(()),
                // A log that is being appended to looks damaged if the reader sees a later write but missed
                // an earlier one. Real damage is still there on a second look.
                Err(error) => match self.reader(last)?.next() {
                    Ok(_) => return Ok(()),
                    Err(_) => return Err(ReplayError::Interrupted { last, reason: chain(&error) }),
                },
            };
            if let Some(zxid) = self.snapshot_between(last, entry.zxid) {
                let reason = format!("the logs lack the transactions up to the snapshot at {zxid}");
                return Err(ReplayError::Interrupted { last, reason });
            }
            last = entry.zxid;
            if visit(Entry { zxid: entry.zxid, payload: entry.payload, actor: None })?.is_break() {
                return Ok(());
            }
        }
    }
}

fn modified(file: &NamedFile) -> Option<WallTime> {
    let since_epoch = fs::metadata(&file.path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(WallTime::from_millis(since_epoch.as_millis().try_into().ok()?))
}

fn unreadable(error: impl std::error::Error) -> ReplayError {
    ReplayError::Unreadable(chain(&error))
}
