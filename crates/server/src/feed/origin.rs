//! Finds the data with which the latest restore or recovery started the current timeline.
//!
//! The archiver may reach its store long after the restore. With this snapshot as the timeline's first base,
//! every transaction since the restore can still be archived and restored.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use zabra_proto::{FieldLimit, decode_txn};
use zabra_storage::{
    EPOCH_STEP, LogReader, NamedFile, ReadError, RootOnly, SnapshotOptions, StorageError, is_restored_zxid,
    list_logs, list_snapshots, load_snapshot, open_snapshot, read_snapshot_part, stream_snapshot,
};
use zabra_system::Clock;
use zabra_types::{WallTime, Zxid};

use crate::disk::restore::old_files_folder;
use crate::options;
use crate::state::Core;
use crate::state::settings::Rules;
use crate::state::storage::Storage;

/// The size of the largest snapshot that is loaded beside the server's own tree. A larger one might exhaust the
/// memory of a server that has just been recovered.
const LOADED_LEN_MAX: u64 = 32 << 20;
const ANY_LEN: FieldLimit = FieldLimit(i32::MAX as usize);

/// The start of a timeline.
#[derive(Clone, Debug)]
pub struct FeedOrigin {
    /// The zxid before the timeline's first transaction.
    pub zxid: Zxid,
    /// The time of the restore.
    pub time: WallTime,
    snapshot: NamedFile,
    /// Whether transactions of an earlier timeline lie between the snapshot and `zxid`, as after a recovery.
    needs_replay: bool,
}

/// Returns the start of the timeline that contains `applied`, or `None` if the server's files do not reach
/// back to a restore.
pub(super) fn find(core: &Core, applied: Zxid) -> Result<Option<FeedOrigin>, StorageError> {
    if applied.epoch().get() < EPOCH_STEP {
        return Ok(None);
    }
    let (disk, dirs) = (&core.storage.disk, &core.storage.dirs);
    let _no_purge = core.storage.purge_suspensions.begin();
    let is_current = |zxid: Zxid| {
        applied.epoch().get().saturating_sub(zxid.epoch().get()) < EPOCH_STEP && !is_restored_zxid(zxid)
    };
    let (current, earlier): (Vec<_>, Vec<_>) =
        list_snapshots(&**disk, &dirs.snapshots)?.into_iter().partition(|file| is_current(file.zxid));
    let first_log = list_logs(&**disk, &dirs.logs)?.into_iter().find(|file| is_current(file.zxid));

    // A snapshot that no log leads to was written by a restore on a standalone server, unless it came from a
    // leader or replaced the logs on a full disk. Only a restore leaves the replaced data beside it.
    let is_unlogged =
        |zxid: Zxid| zxid.counter() != 0 && first_log.as_ref().is_none_or(|log| log.zxid > zxid);
    if let Some(file) = current.iter().find(|file| is_unlogged(file.zxid)) {
        let has_replaced =
            !earlier.is_empty() || disk.is_dir(&dirs.snapshots.join(old_files_folder(file.zxid)));
        if core.is_member() || !has_replaced {
            return Ok(None);
        }
        let entry = disk.list(&dirs.snapshots).into_iter().flatten().find(|it| file.path.ends_with(&it.name));
        let written = entry.and_then(|entry| entry.modified?.duration_since(UNIX_EPOCH).ok());
        let time = written.map_or_else(Clock::wall, |time| WallTime::from_millis(time.as_millis() as i64));
        let origin = FeedOrigin { zxid: file.zxid, time, snapshot: file.clone(), needs_replay: false };
        return Ok(Some(origin));
    }

    // Other restores leave a snapshot with a zxid from before the timeline, and a log that leads into it.
    let Some(file) = earlier.last() else { return Ok(None) };
    let mut log = open_log(&core.rules, &core.storage, file.zxid, applied.min(core.flushed_zxid()))?;
    let mut needs_replay = false;
    let first = loop {
        match log.next() {
            Ok(Some(entry)) if !is_current(entry.zxid) => needs_replay = true,
            Ok(entry) => break entry.and_then(|entry| Some(decode_txn(entry.payload).ok()?.0)),
            Err(ReadError::Damage(_)) => break None,
            Err(ReadError::Disk(error)) => return Err(error),
        }
    };
    Ok(first.filter(|first| first.zxid.counter() == 1).map(|first| FeedOrigin {
        zxid: Zxid::new(first.zxid.epoch(), 0),
        time: first.time,
        snapshot: file.clone(),
        needs_replay,
    }))
}

/// Returns whether the server's history began with an empty tree, and has its first transaction after `zxid`. A member that
/// has lost its data can skip whole epochs, and would otherwise seem to have purged the log that had `zxid`.
pub(super) fn begins_empty_after(storage: &Storage, zxid: Zxid) -> Result<bool, StorageError> {
    let _no_purge = storage.purge_suspensions.begin();
    let first = list_logs(&*storage.disk, &storage.dirs.logs)?.first().map(|file| file.zxid);
    let Some(first) = first.filter(|first| zxid < *first && first.counter() == 1) else { return Ok(false) };
    let snapshots = list_snapshots(&*storage.disk, &storage.dirs.snapshots)?;
    Ok(snapshots.iter().rfind(|file| file.zxid < first).is_some_and(|file| file.zxid == Zxid::ZERO))
}

fn open_log(rules: &Rules, storage: &Storage, after: Zxid, last: Zxid) -> Result<LogReader, StorageError> {
    let (disk, before) = (Arc::clone(&storage.disk), Zxid::from_raw(last.raw().saturating_add(1)));
    LogReader::open_range(disk, &storage.dirs.logs, after, before, rules.field_limit())
}

/// Writes the data at `origin` to `out` as an uncompressed snapshot, and checks the stored checksums. Returns
/// the last zxid that the snapshot may reflect.
pub(super) fn copy(core: &Core, origin: &FeedOrigin, out: &mut dyn Write) -> io::Result<Zxid> {
    if origin.needs_replay {
        return replay(core, origin, out).map(|()| origin.zxid);
    }
    let (path, options) = (&origin.snapshot.path, options::tree(&core.config));
    let input = open_snapshot(&*core.storage.disk, path).map_err(io::Error::other)?;
    let loaded = read_snapshot_part(Tee { input, out }, Some(origin.zxid), options, ANY_LEN, &mut RootOnly);
    let loaded = loaded.map_err(|(offset, problem)| {
        io::Error::other(format!("cannot copy {} at byte {offset}: {problem}", path.display()))
    })?;
    Ok(loaded.last_zxid.into_iter().chain(loaded.digest.map(|(zxid, _)| zxid)).fold(origin.zxid, Zxid::max))
}

fn replay(core: &Core, origin: &FeedOrigin, out: &mut dyn Write) -> io::Result<()> {
    let NamedFile { zxid, path, len } = &origin.snapshot;
    if *len > LOADED_LEN_MAX {
        return Err(io::Error::other(format!("{} is too large to load a second time", path.display())));
    }
    let no_purge = core.storage.purge_suspensions.begin();
    let loaded = load_snapshot(&*core.storage.disk, path, options::tree(&core.config), ANY_LEN);
    let mut tree = loaded.map_err(io::Error::other)?.tree;
    let mut log = open_log(&core.rules, &core.storage, *zxid, origin.zxid).map_err(io::Error::other)?;
    while let Some(entry) = log.next().map_err(io::Error::other)? {
        let (header, txn, _) = decode_txn(entry.payload).map_err(io::Error::other)?;
        tree.apply(&header, &txn, &mut ());
    }
    drop(no_purge);
    stream_snapshot(&tree, SnapshotOptions::default(), out).map(drop)
}

struct Tee<'a> {
    input: Box<dyn Read>,
    out: &'a mut dyn Write,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(buffer)?;
        self.out.write_all(&buffer[..len]).map(|()| len)
    }
}
