//! Reads transactions for the archiver from the transaction log when they are no longer in the in-memory
//! queue.

use std::sync::Arc;

use tracing::{debug, warn};
use zabra_proto::{decode_txn, normalize_txn};
use zabra_storage::{LogReader, ReadError, StorageError, list_snapshots};
use zabra_types::Zxid;

use crate::state::Core;
use crate::state::feed::{Chunk, FeedState};
use crate::state::settings::Rules;
use crate::state::storage::Storage;

/// The archiver's read position in the on-disk transaction log, kept from one read to the next.
#[derive(Debug, Default)]
pub(super) struct LogFallback {
    /// The tree's last zxid at the time the tree was loaded. If the tree is loaded again with a different
    /// zxid, the other fields are reset.
    loaded: Zxid,
    /// The result of checking the on-disk log for gaps: the lowest zxid from which the log is known to
    /// contain every later transaction up to `loaded`.
    complete_after: Option<Zxid>,
    reader: Option<LogReader>,
}

impl LogFallback {
    /// Returns about `bytes_max` bytes of the committed transactions that directly follow `after`, or `None`
    /// if the log does not have them.
    pub(super) fn read(
        &mut self,
        core: &Core,
        feed: &FeedState,
        after: Zxid,
        bytes_max: usize,
    ) -> Result<Option<Chunk>, StorageError> {
        let _no_purge = core.storage.purge_suspensions.begin();
        let (loaded, floor, committed) = {
            let queue = feed.queue.lock();
            (queue.loaded(), queue.floor(), queue.committed())
        };
        if floor < loaded {
            // A restore has moved the log away.
            return Ok(None);
        }
        if loaded != self.loaded {
            *self = Self { loaded, ..Self::default() };
        }
        let last = floor.min(committed).min(core.flushed_zxid());
        if last <= after || last < loaded {
            return Ok(Some(Chunk::default()));
        }
        let read = self.read_until(core, after, last, bytes_max);
        if feed.queue.lock().loaded() != loaded {
            // The files may have changed while they were read.
            return Ok(Some(Chunk::default()));
        }
        match read {
            Ok(txns) => Ok(txns),
            Err(ReadError::Disk(error)) => Err(error),
            Err(ReadError::Damage(damage)) => {
                debug!(%after, %damage, "the log does not have the transactions that the archive needs");
                Ok(None)
            }
        }
    }

    fn read_until(
        &mut self,
        core: &Core,
        after: Zxid,
        last: Zxid,
        bytes_max: usize,
    ) -> Result<Option<Chunk>, ReadError> {
        if after < self.loaded && self.complete_after.is_none_or(|complete| after < complete) {
            if !is_complete(&core.rules, &core.storage, after, self.loaded)? {
                return Ok(None);
            }
            self.complete_after = Some(after);
        }
        // A kept reader may have reached its end, or a purge may have removed its files since.
        if let Some(mut reader) = self.reader.take().filter(|reader| reader.last() == after)
            && let Ok(Some(txns)) = take(&mut reader, bytes_max)
            && txns.last().is_some()
        {
            self.reader = Some(reader);
            return Ok(Some(txns));
        }
        let version = core.storage.files.log_version();
        let mut reader = open(&core.rules, &core.storage, after, last)?;
        if !core.storage.files.is_log_complete(after, version) {
            // The archive needs a gap only if the deleted file does not come back.
            let may_return = core.storage.files.find_lost().is_ok_and(|lost| lost.has_logs())
                || core.storage.files.log_version() != version;
            return Ok(may_return.then(Chunk::default));
        }
        let txns = take(&mut reader, bytes_max)?;
        self.reader = Some(reader);
        Ok(txns)
    }
}

fn open(rules: &Rules, storage: &Storage, after: Zxid, last: Zxid) -> Result<LogReader, StorageError> {
    let (disk, before) = (Arc::clone(&storage.disk), Zxid::from_raw(last.raw().saturating_add(1)));
    LogReader::open_found(disk, &storage.dirs, after, before, rules.field_limit())
}

/// Returns the next transactions, or `None` if one cannot be decoded.
fn take(reader: &mut LogReader, bytes_max: usize) -> Result<Option<Chunk>, ReadError> {
    let mut txns = Chunk::default();
    while let Some(entry) = reader.next()? {
        let (Ok((header, ..)), Ok(normalized)) = (decode_txn(entry.payload), normalize_txn(entry.payload))
        else {
            warn!(zxid = %entry.zxid, "cannot decode a transaction in the log, so it cannot be archived");
            return Ok(None);
        };
        txns.push(&header, normalized.as_deref().unwrap_or(entry.payload));
        if txns.len() >= bytes_max {
            break;
        }
    }
    Ok(Some(txns))
}

/// Returns whether the on-disk log, written by an earlier run of the server, contains exactly the committed
/// transactions from `after` to `loaded`.
///
/// Zxids cannot show that the end of an epoch is missing. ZooKeeper leaves such a log when it receives a
/// leader's snapshot, which it then stores under a zxid that is not in its log.
fn is_complete(rules: &Rules, storage: &Storage, after: Zxid, loaded: Zxid) -> Result<bool, ReadError> {
    let snapshots = list_snapshots(&*storage.disk, &storage.dirs.snapshots)?;
    let mut expected: Vec<_> =
        snapshots.iter().rev().map(|file| file.zxid).filter(|&zxid| after < zxid && zxid <= loaded).collect();
    expected.dedup();
    let mut reader = open(rules, storage, after, loaded)?;
    while let Some(entry) = reader.next()? {
        expected.pop_if(|zxid| *zxid == entry.zxid);
    }
    Ok(expected.is_empty() && reader.last() == loaded)
}
