//! Reads the transaction log across all of its files.

use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;
use zabra_proto::FieldLimit;
use zabra_types::Zxid;

use super::damage::{Damage, DamageKind};
use super::scan::{FileScan, HeaderCheck, ScanStep};
use super::tail::{Tail, classify_tail};
use crate::error::{DiskOperation, IoContext, StorageError};
use crate::name::{NamedFile, list_logs, list_snapshots};
use crate::{DataDirs, Disk};

/// An error reading the log.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] StorageError),
    /// The log is corrupt or incomplete.
    #[error(transparent)]
    Damage(#[from] Box<Damage>),
}

/// A transaction in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntry<'a> {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The header, record and digest; see [`zabra_proto::decode_txn`].
    pub payload: &'a [u8],
    /// The offset of the entry in its file.
    pub offset: u64,
}

/// An anomaly that did not prevent the log from being read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogNotice {
    /// A write that was interrupted by a crash and never acknowledged.
    TornTail {
        /// The file.
        file: PathBuf,
        /// The offset at which the partial write starts.
        offset: u64,
        /// The last zxid before the partial write.
        last: Zxid,
    },
    /// The last file is empty because of a crash before its header was written.
    EmptyFile {
        /// The file.
        file: PathBuf,
    },
    /// A transaction whose zxid is not greater than the previous one. It was skipped.
    OutOfOrder {
        /// The file.
        file: PathBuf,
        /// The offset of the entry.
        offset: u64,
        /// The transaction's zxid.
        zxid: Zxid,
    },
}

impl fmt::Display for LogNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TornTail { file, offset, last } => write!(
                f,
                "{}: a write after transaction {last} was cut short by a crash, at byte {offset}; it was never acknowledged",
                file.display()
            ),
            Self::EmptyFile { file } => {
                write!(
                    f,
                    "{}: removed this empty log file, which was left by a crash before anything was written to it",
                    file.display()
                )
            }
            Self::OutOfOrder { file, offset, zxid } => write!(
                f,
                "{}: skipped transaction {zxid} at byte {offset}, because its zxid is not higher than the previous transaction's",
                file.display()
            ),
        }
    }
}

/// Reads transactions in order across all log files, and checks that none is missing.
///
/// Reading a file stops where no further entry can be parsed. That is accepted as the end of the file only if
/// the rest is zeros, if the next file continues with the next transaction, or if the rest is a write torn by
/// a crash. Anything else is reported as [`Damage`]. ZooKeeper treats any unreadable entry as the end, which
/// lets a corrupt length or end marker hide acknowledged writes.
#[derive(Debug)]
pub struct LogReader {
    disk: Arc<dyn Disk>,
    limit: FieldLimit,
    files: VecDeque<NamedFile>,
    scan: Option<(PathBuf, FileScan)>,
    after: Zxid,
    /// The exclusive upper bound of the zxids to read.
    before: Option<Zxid>,
    last: Zxid,
    /// Whether the first transaction read must have the zxid `after + 1`. If false, the first transaction of
    /// a later epoch is accepted too.
    adjoining: bool,
    /// Whether the reader reports an error if the log ends before the upper bound of the requested zxid range
    /// (`before`).
    must_reach: bool,
    /// Unreadable data found at the ends of log files that were already read. The reader decides whether this
    /// is a harmless torn write or corruption once it sees the zxid of the next transaction.
    suspect_ends: Vec<SuspectEnd>,
    notices: Vec<LogNotice>,
    entries: u64,
}

#[derive(Debug)]
struct SuspectEnd {
    damage: Box<Damage>,
    torn: bool,
}

impl LogReader {
    /// Opens the logs in `dir` to read the transactions with zxids greater than `after`. The caller must
    /// already have transaction `after`, and the log must continue from it without a gap. `limit` is the
    /// maximum payload size that servers accept from each other. Longer payloads are still read, because
    /// ZooKeeper can write them.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        after: Zxid,
        limit: FieldLimit,
    ) -> Result<Self, StorageError> {
        let mut files = VecDeque::from(list_logs(&*disk, dir)?);
        // Skip older files. The first transaction after `after` may be in the newest file that starts at or
        // before `after`.
        while files.get(1).is_some_and(|next| next.zxid <= after) {
            files.pop_front();
        }
        Ok(Self {
            disk,
            limit,
            files,
            scan: None,
            after,
            before: None,
            last: after,
            adjoining: false,
            must_reach: false,
            suspect_ends: Vec::new(),
            notices: Vec::new(),
            entries: 0,
        })
    }

    /// Opens the logs in `dir` to read the transactions after `after` and before `before`.
    ///
    /// The log may be appended to concurrently, provided that everything before `before` is already flushed;
    /// later data is not examined. Unless `before` directly follows the last transaction read, the caller
    /// must know that none is missing between them.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
    pub fn open_range(
        disk: Arc<dyn Disk>,
        dir: &Path,
        after: Zxid,
        before: Zxid,
        limit: FieldLimit,
    ) -> Result<Self, StorageError> {
        let mut reader = Self::open(disk, dir, after, limit)?;
        reader.files.retain(|file| file.zxid < before);
        reader.before = Some(before);
        Ok(reader)
    }

    /// Opens a range of the log like [`Self::open_range`], starting after a zxid that [`crate::find_in_log`]
    /// returned. Also checks that no needed transaction has been purged since that call. Otherwise the reader
    /// could miss a purge of an epoch's last transactions, because a jump to the next epoch looks normal.
    ///
    /// # Errors
    /// Fails if a directory cannot be listed. Missing transactions are reported while reading.
    pub fn open_found(
        disk: Arc<dyn Disk>,
        dirs: &DataDirs,
        after: Zxid,
        before: Zxid,
        limit: FieldLimit,
    ) -> Result<Self, StorageError> {
        let mut reader = Self::open_range(Arc::clone(&disk), &dirs.logs, after, before, limit)?;
        // A purge removes snapshots before logs, so checking the oldest snapshot detects it. If it removes a
        // log after the logs were listed, opening that file fails.
        let oldest = oldest_snapshot(&*disk, dirs)?;
        reader.adjoining = oldest.is_some_and(|oldest| after < oldest);
        // The purge may have removed all the transactions to be read.
        reader.must_reach = true;
        Ok(reader)
    }

    /// Reads the log as if `files` did not exist.
    pub(crate) fn skip_files(&mut self, files: &[NamedFile]) {
        self.files.retain(|file| files.iter().all(|skipped| skipped.path != file.path));
    }

    /// Returns the next transaction, or `None` at the end.
    ///
    /// # Errors
    /// Fails on a disk error or if the log is damaged. The reader must not be used after an error.
    #[expect(clippy::should_implement_trait, reason = "the entry borrows from the reader")]
    pub fn next(&mut self) -> Result<Option<LogEntry<'_>>, ReadError> {
        let (zxid, payload, offset) = loop {
            if self.is_at_end() {
                return Ok(None);
            }
            if self.scan.is_none() && !self.open_next()? {
                return self.end().map(|()| None);
            }
            let Some((path, scan)) = &mut self.scan else { continue };
            match scan.step().io_context(DiskOperation::Read, path)? {
                ScanStep::Entry { zxid, payload } => {
                    let offset = scan.offset();
                    let last = self.last;
                    if self.accept(zxid, offset)? {
                        if self.before.is_some_and(|before| zxid >= before) {
                            self.last = last;
                            self.files.clear();
                            self.scan = None;
                            return Ok(None);
                        }
                        break (zxid, payload, offset);
                    }
                }
                ScanStep::Stop(stop) => {
                    let offset = scan.offset();
                    let tail = classify_tail(scan.file(), offset, stop, self.last, self.limit)
                        .io_context_at(DiskOperation::Read, path, offset)?;
                    if let Tail::Dirty { torn, certain, hidden } = tail {
                        let found = DamageKind::Stop { stop, hidden };
                        let damage = Damage { file: path.clone(), offset, last: self.last, torn, found };
                        let torn = torn && (certain || damage.may_drop_if_torn());
                        self.suspect_ends.push(SuspectEnd { damage: Box::new(damage), torn });
                    }
                    self.scan = None;
                }
            }
        };
        let payload = self.scan.as_ref().map_or(&[][..], |(_, scan)| scan.bytes(payload));
        self.entries += 1;
        Ok(Some(LogEntry { zxid, payload, offset }))
    }

    /// Returns the file that contains the last transaction read.
    pub fn file(&self) -> Option<&Path> {
        self.scan.as_ref().map(|(path, _)| path.as_path())
    }

    /// Returns the zxid of the last transaction read, or `after` if there is none yet.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Returns the number of transactions read.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Returns the anomalies found so far.
    pub fn notices(&self) -> &[LogNotice] {
        &self.notices
    }

    /// Returns whether the last transaction of the requested zxid range has been read. The reader must stop
    /// there, because later log data may be only partially written.
    fn is_at_end(&self) -> bool {
        self.before.is_some_and(|before| self.last.raw().checked_add(1) == Some(before.raw()))
    }

    fn path(&self) -> PathBuf {
        self.file().unwrap_or(Path::new("")).to_owned()
    }

    fn open_next(&mut self) -> Result<bool, ReadError> {
        let Some(NamedFile { path, .. }) = self.files.pop_front() else { return Ok(false) };
        let file = self.disk.open(&path).io_context(DiskOperation::Open, &path)?;
        let mut scan = FileScan::new(file, self.limit);
        let found = match scan.header().io_context(DiskOperation::Read, &path)? {
            HeaderCheck::Valid => {
                self.scan = Some((path, scan));
                return Ok(true);
            }
            HeaderCheck::Empty if self.files.is_empty() => {
                warn!("the log file {} is empty", path.display());
                self.notices.push(LogNotice::EmptyFile { file: path });
                return Ok(false);
            }
            HeaderCheck::Empty | HeaderCheck::Short => DamageKind::ShortHeader,
            HeaderCheck::WrongMagic(magic) => DamageKind::WrongMagic(magic),
        };
        Err(Box::new(Damage { file: path, offset: 0, last: self.last, torn: false, found }).into())
    }

    /// Checks an intact entry's zxid against the previous one. Returns true if it is the next transaction and
    /// false if it is an old one to skip. Fails if transactions are missing.
    fn accept(&mut self, zxid: Zxid, offset: u64) -> Result<bool, ReadError> {
        if zxid <= self.last {
            if zxid > self.after {
                warn!(
                    "skipped transaction {zxid} in {}, because its zxid is not higher than the previous one, {}",
                    self.path().display(),
                    self.last
                );
                self.notices.push(LogNotice::OutOfOrder { file: self.path(), offset, zxid });
            } else {
                // The caller already has this transaction. Any transaction lost in the unreadable end of an
                // earlier file is older still, so that damage can be ignored.
                self.suspect_ends.clear();
            }
            return Ok(false);
        }
        let next = self.last.next() == Some(zxid);
        // Each epoch starts at counter 1, so a zxid gap cannot reveal that the end of the previous epoch is
        // missing. Only unreadable data at the end of that epoch's files can.
        let may_be_new_epoch = !self.adjoining || self.entries > 0;
        let new_epoch = may_be_new_epoch && zxid.epoch() > self.last.epoch() && zxid.counter() == 1;
        if !next {
            self.reject_suspect_ends(|doubt| !(new_epoch && doubt.torn))?;
        }
        if !next && !new_epoch {
            let found = DamageKind::Gap { zxid };
            return Err(
                Box::new(Damage { file: self.path(), offset, last: self.last, torn: false, found }).into()
            );
        }
        self.accept_torn_tails();
        self.last = zxid;
        Ok(true)
    }

    /// Checks, after the last log file has been read, that the log does not end in corruption or before the
    /// required zxid.
    fn end(&mut self) -> Result<(), ReadError> {
        self.reject_suspect_ends(|doubt| !doubt.torn)?;
        self.accept_torn_tails();
        if let Some(before) = self.before.filter(|before| self.must_reach && !self.reaches(*before)) {
            let found = DamageKind::Gap { zxid: before };
            return Err(Box::new(Damage {
                file: self.path(),
                offset: 0,
                last: self.last,
                torn: false,
                found,
            })
            .into());
        }
        Ok(())
    }

    /// Returns whether the zxid `before` can be the immediate successor of the last transaction read, meaning
    /// that no transaction is missing between them.
    fn reaches(&self, before: Zxid) -> bool {
        let begins_an_epoch = before.epoch() > self.last.epoch() && before.counter() == 1;
        self.last.next() == Some(before) || (begins_an_epoch && (!self.adjoining || self.entries > 0))
    }

    fn reject_suspect_ends(&mut self, refuse: impl Fn(&SuspectEnd) -> bool) -> Result<(), ReadError> {
        match self.suspect_ends.iter().position(refuse) {
            Some(at) => Err(self.suspect_ends.remove(at).damage.into()),
            None => Ok(()),
        }
    }

    fn accept_torn_tails(&mut self) {
        for SuspectEnd { damage, .. } in self.suspect_ends.drain(..) {
            let Damage { file, offset, last, .. } = *damage;
            warn!(
                "the last write to {} was cut short at offset {offset}, after transaction {last}",
                file.display()
            );
            self.notices.push(LogNotice::TornTail { file, offset, last });
        }
    }
}

/// Returns the zxid in the file name of the oldest snapshot. The log contains every transaction after that
/// zxid, unless a purge is in progress.
pub(super) fn oldest_snapshot(disk: &dyn Disk, dirs: &DataDirs) -> Result<Option<Zxid>, StorageError> {
    Ok(list_snapshots(disk, &dirs.snapshots)?.first().map(|oldest| oldest.zxid))
}
