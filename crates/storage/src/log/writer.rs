//! The transaction log writer.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use thiserror::Error;
use tracing::{info, warn};
use zabra_proto::{FieldLimit, txn_for_3_5};
use zabra_types::Zxid;

use super::format::{
    FILE_HEADER, FILE_HEADER_LEN, PAYLOAD_LEN_MIN, PIECE_ENTRIES_MAX, PIECE_LEN_MAX, payload_zxid, put_entry,
};
use super::scan::{FileScan, HeaderCheck, ScanStep};
use crate::error::{DiskOperation, IoContext, StorageError};
use crate::name::{NEW_LOG_NAME, log_name};
use crate::{Disk, DiskFile};

/// The number of zero bytes preallocated in a new log file. Kept small because the first flush has to wait
/// until they are written.
const FIRST_FILL: u64 = 64 << 10;

/// The maximum number of zero bytes preallocated at a time. Writing a megabyte takes about a millisecond, and
/// saves about 70 µs on each later sync that does not have to grow the file.
const FILL_MAX: u64 = 1 << 20;

/// The number of zero bytes preallocated at a time while [`TxnLog::set_low_latency`] is on.
const LOW_LATENCY_FILL: u64 = 64 << 10;

/// The number of zeros in one write call. The kernel caches a larger write as one large folio, and every later
/// sync then has to examine the whole folio.
const FILL_PIECE: u64 = 16 << 10;

/// The typical batch length above which no zeros are preallocated. Writing every byte twice then costs more
/// than the syncs save.
const UNFILLED_BATCH_LEN: u64 = 128 << 10;

/// The number of written log bytes that are dropped from the OS page cache at a time.
const DROP_CACHE_STEP: u64 = 1 << 20;

/// The alignment, in bytes, of the ranges dropped from the page cache. It is a multiple of the page size on
/// every supported system.
const PAGE_LEN: u64 = 64 << 10;

/// The capacity to which the batch buffer is shrunk after a flush.
const BATCH_CAPACITY_KEPT: usize = 4 << 20;

/// Options for writing the transaction log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The log directory (`dataLogDir/version-2`).
    pub dir: PathBuf,
    /// Whether a flush calls fsync (`forceSync`).
    pub force_sync: bool,
    /// The number of zero bytes to preallocate ahead of the entries, or 0 for none. ZooKeeper extends its
    /// files by this much at once (`preAllocSize`); Zabra does so in steps of at most a megabyte.
    pub growth: u64,
    /// The size in bytes above which the log rolls over to a new file (`txnLogSizeLimitInKb`), or `None` for
    /// no limit.
    pub file_size_max: Option<u64>,
    /// The maximum transaction length that ZooKeeper can read; see [`FieldLimit`]. The limit is enforced when
    /// transactions are created. The log writer only warns about a longer one, because Zabra can read it and
    /// failing here would stop the server again after every restart.
    pub payload_len_max: FieldLimit,
}

/// An error writing to the transaction log.
#[derive(Debug, Error)]
pub enum LogError {
    /// A disk operation failed, and the log is now closed.
    #[error(transparent)]
    Disk(#[from] StorageError),
    /// An earlier failure closed the log.
    #[error("the transaction log was closed because of an earlier failure")]
    Closed,
    /// The zxid is not greater than the last one. The log is unchanged.
    #[error("cannot append transaction {zxid} to the log: its zxid must be higher than the last one, {last}")]
    OutOfOrder {
        /// The last zxid appended.
        last: Zxid,
        /// The rejected zxid.
        zxid: Zxid,
    },
    /// The transaction was rejected because the zxid in its payload differs from the `zxid` argument, or
    /// because the payload exceeds the format's 2 GiB limit. The log is unchanged.
    #[error("the payload for transaction {zxid}, {len} bytes, is too long or belongs to another transaction")]
    BadPayload {
        /// The transaction's zxid.
        zxid: Zxid,
        /// The payload length in bytes.
        len: usize,
    },
    /// The file to be created already exists and contains transactions. The log is now closed.
    #[error("cannot create the log file {}: it already exists and holds transactions that were not replayed", file.display())]
    WouldReplace {
        /// The file.
        file: PathBuf,
    },
}

/// The result of a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flushed {
    /// The last zxid that is on disk.
    pub zxid: Zxid,
    /// The number of transactions written by this flush.
    pub entries: u64,
    /// The total size in bytes of the log entries written by this flush.
    pub bytes: u64,
    /// The time spent in fsync, or zero if there was nothing to sync.
    pub sync_time: Duration,
}

/// The transaction log, open for appending.
///
/// [`TxnLog::append`] buffers transactions, and [`TxnLog::flush`] persists them with one write and one sync
/// per thousand transactions. A transaction must not be acknowledged before the flush that covers it. Any
/// failure closes the log, because its contents on disk are then unknown until it is read again.
///
/// Each process starts a new file. A file gets its final name only once its header is on disk, so neither
/// Zabra nor ZooKeeper ever finds a log without a header.
#[derive(Debug)]
pub struct TxnLog {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    file: Option<OpenLog>,
    batch: Vec<u8>,
    batch_first: Zxid,
    batch_entries: u64,
    /// The offsets at which a large batch is split into pieces that are written and synced separately.
    piece_ends: Vec<usize>,
    piece_entries: u64,
    /// A moving average of the length of recent batches, in bytes.
    typical_len: u64,
    is_low_latency: bool,
    appended: Zxid,
    flushed: Zxid,
    closed: bool,
}

#[derive(Debug)]
struct OpenLog {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    /// The length of the header and the entries, in bytes.
    written: u64,
    /// The length of the file in bytes, including preallocated zeros.
    filled: u64,
    /// The number of bytes at the start of the log file that have been dropped from the OS page cache. Always
    /// page-aligned.
    cache_dropped: u64,
}

impl TxnLog {
    /// Opens the transaction log for appending transactions after the zxid `last`. No file is created until
    /// they are flushed.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions, last: Zxid) -> Self {
        if !options.force_sync {
            warn!("forceSync is off: transactions are acknowledged before they are on the disk");
        }
        Self {
            disk,
            options,
            file: None,
            batch: Vec::new(),
            batch_first: last,
            batch_entries: 0,
            piece_ends: Vec::new(),
            piece_entries: 0,
            typical_len: 0,
            is_low_latency: false,
            appended: last,
            flushed: last,
            closed: false,
        }
    }

    /// Buffers a transaction for the next flush.
    ///
    /// # Errors
    /// Fails if the log is closed, `zxid` is not greater than the last one, or the payload does not match it.
    pub fn append(&mut self, zxid: Zxid, payload: &[u8]) -> Result<(), LogError> {
        if self.closed {
            return Err(LogError::Closed);
        }
        if zxid <= self.appended {
            return Err(LogError::OutOfOrder { last: self.appended, zxid });
        }
        let bad = LogError::BadPayload { zxid, len: payload.len() };
        let Ok(len) = i32::try_from(payload.len()) else { return Err(bad) };
        if payload.len() < PAYLOAD_LEN_MIN || payload_zxid(payload) != Some(zxid) {
            return Err(bad);
        }
        if payload.len() > self.options.payload_len_max.0 {
            warn!(
                "transaction {zxid} has {len} bytes, which exceeds this server's jute.maxbuffer; it is stored, but \
                 ZooKeeper could not read it with that limit. Give all members the same jute.maxbuffer"
            );
        }
        if self.batch.is_empty() {
            self.batch_first = zxid;
        }
        // Use an encoding that older ZooKeeper releases can also read. The length does not change.
        let older = txn_for_3_5(payload);
        put_entry(&mut self.batch, older.as_deref().unwrap_or(payload), len);
        self.batch_entries += 1;
        self.piece_entries += 1;
        self.appended = zxid;
        let piece_len = self.batch.len() - self.piece_ends.last().copied().unwrap_or(0);
        if self.piece_entries >= PIECE_ENTRIES_MAX || piece_len as u64 >= PIECE_LEN_MAX {
            self.piece_ends.push(self.batch.len());
            self.piece_entries = 0;
        }
        Ok(())
    }

    /// Writes all appended transactions to disk.
    ///
    /// # Errors
    /// Fails if the log is closed, or on a disk error, which closes it. Neither this batch nor anything later
    /// may then be acknowledged.
    pub fn flush(&mut self) -> Result<Flushed, LogError> {
        self.guarded(Self::write_batch)
    }

    /// Flushes and closes the current file, so that the next transaction starts a new one.
    ///
    /// # Errors
    /// Same as [`TxnLog::flush`].
    pub fn roll(&mut self) -> Result<Flushed, LogError> {
        let flushed = self.flush()?;
        self.file = None;
        Ok(flushed)
    }

    /// Resets the log after [`crate::truncate()`] or [`crate::install_snapshot`] has changed the files. The
    /// next transaction follows `last` and starts a new file.
    ///
    /// # Errors
    /// Fails if the log is closed.
    ///
    /// # Panics
    /// Panics if there are unflushed transactions, since they belong to the replaced history.
    pub fn restart_after(&mut self, last: Zxid) -> Result<(), LogError> {
        if self.closed {
            return Err(LogError::Closed);
        }
        assert_eq!(
            self.batch_entries, 0,
            "the transaction history was replaced while transactions were waiting for a flush to disk"
        );
        self.file = None;
        (self.appended, self.flushed, self.batch_first) = (last, last, last);
        Ok(())
    }

    /// Extends the current log file with zeros if little preallocated space remains, so that later flushes
    /// need not grow the file. Call this when the log is idle. It is optional, but makes flushes faster.
    ///
    /// # Errors
    /// Fails if the log is closed, or on a disk error, which closes it.
    pub fn preallocate(&mut self) -> Result<(), LogError> {
        let step = self.useful_fill_step();
        self.guarded(|log| {
            let Some(open) = &mut log.file else { return Ok(()) };
            if step == 0 || log.is_low_latency || open.filled.saturating_sub(open.written) >= step / 2 {
                return Ok(());
            }
            open.fill_to(open.filled + step)?;
            if log.options.force_sync { open.sync() } else { Ok(()) }
        })
    }

    /// Trades throughput for latency, or stops doing so. A log that grows quickly otherwise stalls for
    /// milliseconds many times a second to preallocate. In this mode it grows in small steps, which share the
    /// fsync of a batch.
    pub fn set_low_latency(&mut self, is_on: bool) {
        self.is_low_latency = is_on;
    }

    /// Returns the last zxid appended.
    pub fn appended(&self) -> Zxid {
        self.appended
    }

    /// Returns the last zxid that is on disk.
    pub fn flushed(&self) -> Zxid {
        self.flushed
    }

    /// Returns whether a failure has closed the log.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Returns the current file and its length including preallocated zeros, or `None` before the first flush
    /// after opening or rolling.
    pub fn current_file(&self) -> Option<(&Path, u64)> {
        self.file.as_ref().map(|open| (open.path.as_path(), open.filled))
    }

    /// Runs a disk operation, and closes the log permanently if it fails.
    fn guarded<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, LogError>) -> Result<T, LogError> {
        if self.closed {
            return Err(LogError::Closed);
        }
        let result = work(self);
        if result.is_err() {
            self.closed = true;
            self.file = None;
        }
        result
    }

    fn write_batch(&mut self) -> Result<Flushed, LogError> {
        let (entries, bytes) = (self.batch_entries, self.batch.len() as u64);
        if entries == 0 {
            return Ok(Flushed { zxid: self.flushed, entries, bytes, sync_time: Duration::ZERO });
        }
        let mut open = match self.file.take() {
            Some(open) => open,
            None => self.create_file(self.batch_first)?,
        };
        self.typical_len = (self.typical_len * 7 + bytes) / 8;
        let sync_time = self.write_pieces(&mut open)?;
        self.flushed = self.appended;
        self.batch_entries = 0;
        self.batch.clear();
        self.batch.shrink_to(BATCH_CAPACITY_KEPT);
        self.piece_ends.clear();
        self.piece_entries = 0;
        let full = self.options.file_size_max.is_some_and(|max| open.written > max);
        if self.options.force_sync {
            open.drop_written_from_cache();
        }
        self.file = (!full).then_some(open);
        Ok(Flushed { zxid: self.flushed, entries, bytes, sync_time })
    }

    /// Writes and syncs the batch, in several pieces only if it is very large. Returns the total time spent
    /// in fsync.
    fn write_pieces(&mut self, open: &mut OpenLog) -> Result<Duration, LogError> {
        let batch_len = self.batch.len();
        if self.piece_ends.last() != Some(&batch_len) {
            self.piece_ends.push(batch_len);
        }
        let batch_end = open.written + batch_len as u64;
        if batch_end > open.filled {
            // The first sync below also covers these zeros.
            open.filled = batch_end;
            open.fill_to(batch_end + self.useful_fill_step())?;
        }
        let mut sync_time = Duration::ZERO;
        let mut start = 0;
        for &end in &self.piece_ends {
            open.write(&self.batch[start..end], open.written)?;
            open.written += (end - start) as u64;
            start = end;
            if self.options.force_sync {
                let started = Instant::now();
                open.sync()?;
                sync_time += started.elapsed();
            }
        }
        Ok(sync_time)
    }

    /// Creates the log file whose first transaction is `first`.
    fn create_file(&self, first: Zxid) -> Result<OpenLog, LogError> {
        let path = self.options.dir.join(log_name(first));
        let new = self.options.dir.join(NEW_LOG_NAME);
        if holds_entries(&*self.disk, &path, self.options.payload_len_max)? {
            return Err(LogError::WouldReplace { file: path });
        }
        let filled = FILE_HEADER_LEN + self.fill_step().min(FIRST_FILL);
        let mut header = FILE_HEADER.to_vec();
        header.resize(filled as usize, 0);
        let file = self.disk.create(&new).io_context(DiskOperation::Create, &new)?;
        let mut open = OpenLog { file, path: new, written: FILE_HEADER_LEN, filled, cache_dropped: 0 };
        open.write(&header, 0)?;
        if self.options.force_sync {
            open.sync()?;
        }
        self.disk.rename(&open.path, &path).io_context(DiskOperation::Rename, &open.path)?;
        if self.options.force_sync {
            self.disk.sync_dir(&self.options.dir).io_context(DiskOperation::SyncDir, &self.options.dir)?;
        }
        info!("creating new log file: {}", path.display());
        open.path = path;
        Ok(open)
    }

    fn fill_step(&self) -> u64 {
        self.options.growth.min(if self.is_low_latency { LOW_LATENCY_FILL } else { FILL_MAX })
    }

    /// Returns the number of zeros to preallocate now, which is 0 while batches are large.
    fn useful_fill_step(&self) -> u64 {
        let unfilled_len = if self.is_low_latency { LOW_LATENCY_FILL / 2 } else { UNFILLED_BATCH_LEN };
        if self.typical_len > unfilled_len { 0 } else { self.fill_step() }
    }
}

impl OpenLog {
    /// Extends the file with zeros to a length of `end`.
    fn fill_to(&mut self, end: u64) -> Result<(), LogError> {
        static ZEROS: [u8; FILL_PIECE as usize] = [0; FILL_PIECE as usize];
        while self.filled < end {
            let len = (FILL_PIECE - self.filled % FILL_PIECE).min(end - self.filled);
            self.write(&ZEROS[..len as usize], self.filled)?;
            self.filled += len;
        }
        Ok(())
    }

    /// Drops written log data from the OS page cache. The data is rarely read again, only at startup or for a
    /// learner that is far behind. If it stayed cached, the kernel would allocate new pages for every write,
    /// which can cost more than the fsync.
    fn drop_written_from_cache(&mut self) {
        let whole = self.written - self.written % PAGE_LEN;
        if whole - self.cache_dropped >= DROP_CACHE_STEP {
            self.file.drop_cache(self.cache_dropped, whole - self.cache_dropped);
            self.cache_dropped = whole;
        }
    }

    fn write(&mut self, bytes: &[u8], offset: u64) -> Result<(), LogError> {
        Ok(self.file.write_all_at(bytes, offset).io_context_at(DiskOperation::Write, &self.path, offset)?)
    }

    fn sync(&mut self) -> Result<(), LogError> {
        Ok(self.file.sync_data().io_context(DiskOperation::Sync, &self.path)?)
    }
}

/// Returns whether the log file exists and starts with an intact entry. A file left by a crash before its
/// first entry was complete does not count and is replaced, as in ZooKeeper.
fn holds_entries(disk: &dyn Disk, path: &Path, limit: FieldLimit) -> Result<bool, StorageError> {
    let file = match disk.open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error).io_context(DiskOperation::Open, path),
    };
    let mut scan = FileScan::new(file, limit);
    Ok(scan.header().io_context(DiskOperation::Read, path)? == HeaderCheck::Valid
        && matches!(scan.step().io_context(DiskOperation::Read, path)?, ScanStep::Entry { .. }))
}
