//! Follows a VM's serial log, for `corral log --follow`.
//!
//! The follower sends one line of JSON with its [`LogCursor`] or `null`, and the host answers with one [`LogChunk`] per
//! line. The host keeps no state between connections. A cursor names a file by its inode, which survives a rotation. A
//! start of the VM copies the end of the log into a new file, and records a [`Start`] through which older cursors are
//! mapped to that file.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corral_model::{ConsoleTicket, Epoch, HostId, ZoneId, path};
use corral_store::Store;
use serde::{Deserialize, Serialize};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::time::{Instant, sleep, timeout};

/// The text that stands for a file of the log that this process may not read.
pub(crate) const UNREADABLE_LOG: &[u8] =
    b"\n[corral: only root can read this part of the log; run `sudo corral log` on the VM's host]\n";

/// The maximum number of the log's bytes in one chunk.
const CHUNK_MAX: u64 = 64 * 1024;

/// The maximum length of a follower's request in bytes.
const REQUEST_MAX: u64 = 1024;

/// The timeout for a follower's request, and for reading the VM's allocation.
const TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often the host checks that the VM is still there, and sends a chunk even if the guest is silent.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The position up to which a follower has read a VM's serial log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCursor {
    /// `None` for a simulated VM, whose log does not move with it.
    host: Option<HostId>,
    /// The VM's epoch when the follower connected to `host`.
    epoch: Epoch,
    /// `None` if the host had no log yet.
    position: Option<Position>,
}

/// A piece of a followed log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogChunk {
    /// The guest's output in base64.
    data: String,
    /// Whether output before this chunk was discarded before the follower had read it.
    pub follows_gap: bool,
    /// The position after this chunk.
    pub cursor: LogCursor,
}

impl LogChunk {
    /// Returns the guest's output, or `None` if the chunk is damaged.
    pub fn output(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.data).ok()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    file: FileId,
    offset: u64,
    /// The number of the latest [`Start`] that the position already accounts for.
    start: u64,
}

/// A file's inode number, and its creation time in microseconds, because inode numbers are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileId(u64, u64);

impl FileId {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self(metadata.ino(), created.map_or(0, |since| since.as_micros() as u64))
    }
}

/// The replacement of a log's files before a start of the VM, or before its arrival by live migration.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    /// Counts the starts on this host, from 1.
    pub(crate) number: u64,
    pub(crate) epoch: Epoch,
    /// The new file, and the offset at which the output of this run begins.
    pub(crate) file: FileId,
    pub(crate) offset: u64,
    pub(crate) copies: Vec<CopiedTail>,
}

/// The end of an old file in the new one: the offset `len` in `file` corresponds to the offset `end` in the new file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct CopiedTail {
    pub(crate) file: FileId,
    pub(crate) len: u64,
    pub(crate) end: u64,
}

/// Returns the file that lists the latest starts of the VM whose log is `log`.
pub(crate) fn starts_file(log: &Path) -> PathBuf {
    log.with_extension("starts")
}

/// One file of a log.
#[derive(Debug)]
struct Part {
    id: FileId,
    /// `None` if only root can read the file.
    file: Option<File>,
}

/// The files of a log and its starts, both oldest first.
#[derive(Debug, Default)]
pub(crate) struct Log {
    parts: Vec<Part>,
    pub(crate) starts: Vec<Start>,
}

impl Log {
    pub(crate) fn open(log: &Path) -> io::Result<Self> {
        let mut parts = Vec::<Part>::new();
        // A rotation moves files towards the older names, so this order may see a file twice but never skips one.
        for extension in ["log", "log.0", "log.1", "log.2"] {
            let name = log.with_extension(extension);
            let opened = match File::open(&name) {
                Ok(file) => file.metadata().map(|metadata| (metadata, Some(file))),
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    fs::metadata(&name).map(|metadata| (metadata, None))
                }
                Err(error) => Err(error),
            };
            match opened.map(|(metadata, file)| Part { id: FileId::of(&metadata), file }) {
                Ok(part) if parts.iter().all(|known| known.id != part.id) => parts.insert(0, part),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        // Damaged starts cost a follower its position, and must not keep the VM from starting.
        let starts = fs::read(starts_file(log)).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let mut this = Self { parts, starts: starts.unwrap_or_default() };
        if let Some(last) = this.starts.last() {
            match this.index_of(last.file) {
                // The rotated files are removed only after the new file is in place.
                Some(index) => drop(this.parts.drain(..index)),
                // A start is recorded before its file is in place.
                None if last.copies.iter().any(|copy| this.index_of(copy.file).is_some()) => {
                    this.starts.pop();
                }
                None => {}
            }
        }
        Ok(this)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    fn index_of(&self, file: FileId) -> Option<usize> {
        self.parts.iter().position(|part| part.id == file)
    }

    fn at(&self, part: &Part, offset: u64) -> Position {
        Position { file: part.id, offset, start: self.starts.last().map_or(0, |start| start.number) }
    }

    /// Returns the position at which the first run after `epoch` begins, or else the end of the log.
    fn after(&self, epoch: Epoch) -> io::Result<Option<Position>> {
        if let Some(start) = self.starts.iter().find(|start| start.epoch > epoch) {
            return Ok(Some(Position { file: start.file, offset: start.offset, start: start.number }));
        }
        let Some(last) = self.parts.last() else { return Ok(None) };
        let len = last.file.as_ref().map_or(Ok(0), |file| file.metadata().map(|it| it.len()))?;
        Ok(Some(self.at(last, len)))
    }

    /// Returns the index of a part and an offset in it, or `None` if the output at `position` has been discarded.
    fn locate(&self, position: Position) -> Option<(usize, u64)> {
        let (mut file, mut offset) = (position.file, position.offset);
        for start in self.starts.iter().filter(|start| start.number > position.start) {
            let copy = start.copies.iter().find(|copy| copy.file == file)?;
            (file, offset) = (start.file, copy.end.checked_sub(copy.len.saturating_sub(offset))?);
        }
        Some((self.index_of(file)?, offset))
    }

    /// Reads from an offset in a part, or from the following parts if that offset is at the end.
    fn read(&self, (first, mut offset): (usize, u64)) -> io::Result<(Vec<u8>, Option<Position>)> {
        let mut position = None;
        for part in &self.parts[first..] {
            let data = match &part.file {
                Some(file) => {
                    let unread = file.metadata()?.len().saturating_sub(offset);
                    let mut data = vec![0; unread.min(CHUNK_MAX) as usize];
                    if unread > 0 {
                        file.read_exact_at(&mut data, offset)?;
                    }
                    data
                }
                None if offset == 0 => UNREADABLE_LOG.to_vec(),
                None => Vec::new(),
            };
            position = Some(self.at(part, offset + data.len() as u64));
            if !data.is_empty() {
                return Ok((data, position));
            }
            offset = 0;
        }
        Ok((Vec::new(), position))
    }
}

/// Reads `bytes` as a follower's cursor and a log's starts, and maps the cursor into that log. Returns whether that
/// succeeded.
pub(crate) fn check_cursor(bytes: &[u8]) -> bool {
    let Ok((cursor, starts)) = serde_json::from_slice::<(LogCursor, Vec<Start>)>(bytes) else { return false };
    let parts = starts.last().map(|start| Part { id: start.file, file: None }).into_iter().collect();
    let log = Log { parts, starts };
    let found = cursor.position.and_then(|position| log.locate(position));
    let (_, next) = log.read(found.unwrap_or((0, 0))).expect("a log without open files should be readable");
    assert!(next.is_none_or(|next| log.index_of(next.file).is_some()));
    found.is_some()
}

/// Reads a log on this host from a follower's position.
#[derive(Debug)]
pub(crate) struct Reader {
    path: PathBuf,
    log: Log,
    cursor: LogCursor,
}

impl Reader {
    /// Continues after `known`, or else starts with the oldest output. `epoch` is the VM's current epoch.
    pub(crate) fn new(
        path: PathBuf,
        host: Option<HostId>,
        epoch: Epoch,
        known: Option<LogCursor>,
    ) -> io::Result<Self> {
        let log = Log::open(&path)?;
        let position = match known {
            Some(known) if known.host == host => known.position,
            // The log may still have the runs from the last time that the VM was on this host.
            Some(known) => log.after(known.epoch)?,
            None => None,
        };
        Ok(Self { path, log, cursor: LogCursor { host, epoch, position } })
    }

    /// Returns the next chunk, which has no output at the end of the log.
    pub(crate) fn next_chunk(&mut self) -> io::Result<LogChunk> {
        let mut found = None;
        // A start of the VM can remove a file while the others are being opened.
        for _ in 0..2 {
            let log = Log::open(&self.path)?;
            // The open files still have the last output of a VM whose log was deleted after its disk had moved away.
            if !log.is_empty() {
                self.log = log;
            }
            found = self.cursor.position.map_or(Some((0, 0)), |position| self.log.locate(position));
            if found.is_some() {
                break;
            }
        }
        let (data, position) = self.log.read(found.unwrap_or((0, 0)))?;
        self.cursor.position = position;
        Ok(LogChunk { data: STANDARD.encode(data), follows_gap: found.is_none(), cursor: self.cursor })
    }
}

/// The open log of a follower.
#[derive(Debug)]
pub(crate) struct FollowedLog {
    pub(crate) store: Store,
    pub(crate) zone: ZoneId,
    pub(crate) path: PathBuf,
    pub(crate) ticket: ConsoleTicket,
    /// The host whose file this is, or `None` if each API server has its own file.
    pub(crate) host: Option<HostId>,
}

impl FollowedLog {
    /// Sends the log until the VM has left this host and its last output has been sent.
    pub(crate) async fn relay(
        self,
        from_user: impl AsyncRead + Unpin,
        mut to_user: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut request = String::new();
        timeout(TIMEOUT, BufReader::new(from_user.take(REQUEST_MAX)).read_line(&mut request)).await??;
        let (known, path, ticket) = (serde_json::from_str(&request)?, self.path.clone(), self.ticket);
        let host = self.host;
        let mut reader = blocking(move || Reader::new(path, host, ticket.epoch, known)).await?;
        let (mut checked, mut is_here) = (None::<Instant>, true);
        loop {
            let is_due = checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
            if is_due {
                (is_here, checked) = (self.is_here().await, Some(Instant::now()));
            }
            let chunk;
            (chunk, reader) = blocking(move || Ok((reader.next_chunk()?, reader))).await?;
            let is_at_end = chunk.data.is_empty();
            if is_due || !is_at_end || chunk.follows_gap {
                to_user.write_all(format!("{}\n", serde_json::to_string(&chunk)?).as_bytes()).await?;
                to_user.flush().await?;
            }
            match (is_at_end, is_here) {
                (true, false) => return Ok(()),
                (true, true) => sleep(POLL_INTERVAL).await,
                (false, _) => {}
            }
        }
    }

    /// Returns whether the VM is known to be on the ticket's host. Without the ensemble, it may run elsewhere already.
    async fn is_here(&self) -> bool {
        let ConsoleTicket { vm, host, .. } = self.ticket;
        let read = timeout(TIMEOUT, self.store.read([path::allocation(self.zone, vm)])).await;
        matches!(read, Ok(Ok(world)) if world.vms.status(vm).is_some_and(|it| it.host == Some(host)))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
