//! Finds one transaction in the log.

use std::sync::Arc;

use zabra_proto::{TxnHeader, decode_txn};
use zabra_storage::{LogReader, ReadError, StorageError, list_logs, list_snapshots};
use zabra_types::Zxid;

use crate::state::Core;

/// The result of looking for a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The server has the transaction.
    Found(TxnHeader),
    /// The server has the transactions before and after the zxid, but none with that zxid.
    Absent,
    /// The server's log does not cover the zxid.
    Unavailable,
}

/// Returns the first transaction after `zxid` that the log still has, or `None` if it cannot be read.
pub(crate) fn successor(core: &Core, zxid: Zxid) -> Option<TxnHeader> {
    let (disk, dirs) = (Arc::clone(&core.storage.disk), &core.storage.dirs);
    let _no_purge = core.storage.purge_suspensions.begin();
    let end = Zxid::from_raw(core.flushed_zxid().raw().saturating_add(1));
    if zxid < Zxid::ZERO || zxid >= core.flushed_zxid() {
        return None;
    }
    let mut log = LogReader::open_range(disk, &dirs.logs, zxid, end, core.rules.field_limit()).ok()?;
    decode_txn(log.next().ok()??.payload).ok().map(|(header, ..)| header)
}

/// Looks for `zxid` among the transactions up to `last`, all of which must be on disk.
///
/// # Errors
/// Fails on a disk error.
pub(crate) fn in_log(core: &Core, zxid: Zxid, last: Zxid) -> Result<Lookup, StorageError> {
    let (disk, dirs) = (&core.storage.disk, &core.storage.dirs);
    let _no_purge = core.storage.purge_suspensions.begin();
    let file = list_logs(&**disk, &dirs.logs)?.into_iter().rev().find(|file| file.zxid <= zxid);
    let Some(file) = file.filter(|_| zxid <= last) else { return Ok(Lookup::Unavailable) };
    let mut previous = Zxid::from_raw(file.zxid.raw().saturating_sub(1));
    let before = Zxid::from_raw(last.raw().saturating_add(1));
    let mut log =
        LogReader::open_range(Arc::clone(disk), &dirs.logs, previous, before, core.rules.field_limit())?;
    loop {
        let entry = match log.next() {
            Ok(Some(entry)) => entry,
            Ok(None) | Err(ReadError::Damage(_)) => return Ok(Lookup::Unavailable),
            Err(ReadError::Disk(error)) => return Err(error),
        };
        if entry.zxid == zxid {
            return Ok(
                decode_txn(entry.payload).map_or(Lookup::Unavailable, |(header, ..)| Lookup::Found(header))
            );
        }
        if entry.zxid > zxid {
            // A snapshot between two log entries came from a leader, in place of the transactions between them.
            let snapshots = list_snapshots(&**disk, &dirs.snapshots)?;
            let has_gap = snapshots.iter().any(|file| previous < file.zxid && file.zxid < entry.zxid);
            return Ok(if has_gap { Lookup::Unavailable } else { Lookup::Absent });
        }
        previous = entry.zxid;
    }
}
