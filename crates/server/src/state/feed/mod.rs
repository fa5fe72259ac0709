//! The queue of applied transactions that have yet to be archived, and the archiver's progress. Both are read
//! by [`crate::feed`].
//!
//! The queue is locked after the watches and before any output buffer. The actors and the progress come last
//! in the lock order.

mod actors;
mod chunk;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use zabra_admin_api::ArchiveStatus;
use zabra_proto::TxnHeader;
use zabra_system::Clock;
use zabra_types::{WallTime, Zxid};

pub use self::actors::Actor;
pub(crate) use self::actors::ActorCache;
use self::actors::Actors;
pub(crate) use self::chunk::Chunk;

/// The capacity of a chunk in bytes. A larger transaction gets a chunk of its own.
const CHUNK_LEN: usize = 64 << 10;
/// The maximum number of empty chunks that are kept for reuse, which spares the commit path page faults.
const SPARE_CHUNKS_MAX: usize = 128;

/// The state that the commit path and the archiver share.
#[derive(Debug)]
pub(crate) struct FeedState {
    pub(crate) queue: Mutex<FeedQueue>,
    pub(crate) actors: Mutex<Actors>,
    progress: Mutex<ArchiveProgress>,
    /// The total size in bytes of the files that the last purge would have deleted if the archiver did not
    /// still need them.
    pub(crate) kept_log_bytes: AtomicU64,
}

/// The progress that the archiver reports to the server.
#[derive(Clone, Debug, Default)]
pub struct ArchiveProgress {
    /// The id of the archive at `archive.url`, once the archiver has read it.
    pub archive_id: Option<String>,
    /// The zxid up to which transactions are archived, or `None` if that is not known yet.
    pub archived: Option<Zxid>,
    /// The time of the oldest transaction that is not archived, if the archiver knows it.
    pub oldest_pending: Option<WallTime>,
    /// The archiver's state and counters. The archiver need not set the last zxid, the lag or the size of the
    /// retained logs: the server fills those in.
    pub status: ArchiveStatus,
}

/// Transactions that have been taken from the queue or the log, and can be read without a lock.
pub(crate) struct Excerpt {
    pub(crate) chunks: Vec<Arc<Chunk>>,
    pub(crate) after: Zxid,
    pub(crate) committed: Zxid,
}

impl Excerpt {
    /// Returns the header and payload of each committed transaction that follows `after`.
    pub(crate) fn txns(&self) -> impl Iterator<Item = (&TxnHeader, &[u8])> {
        let txns = self.chunks.iter().flat_map(|chunk| chunk.following(self.after));
        txns.take_while(|(header, _)| header.zxid <= self.committed)
    }
}

/// A queue of the most recently applied transactions, kept for the archiver. No transaction is missing
/// between the first and the last.
///
/// Transactions are copied into chunks. The archiver takes and frees whole chunks, so it holds the lock only
/// briefly, and does no reference counting for each transaction.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    /// The memory limit in bytes. Older transactions that no longer fit are read from the transaction log instead.
    bytes_max: usize,
    /// The chunks before `open`, oldest first. None of them is empty.
    full: VecDeque<Arc<Chunk>>,
    /// The memory of the chunks in `full`.
    bytes: usize,
    /// The chunk to which transactions are appended.
    open: Chunk,
    spare: Vec<Chunk>,
    /// The zxid before the first queued transaction.
    floor: Zxid,
    /// The last zxid of the tree.
    last: Zxid,
    /// The data tree's last zxid at the time the tree was loaded or restored. All later transactions were
    /// written to the log by this process.
    loaded: Zxid,
    /// The last zxid that is known to be committed, or [`Zxid::NONE`].
    committed: Zxid,
    /// The value of `committed` before the latest restore.
    replaced: Option<Zxid>,
    /// The last zxid that the archiver has reported as archived, or [`Zxid::NONE`].
    archived: Zxid,
    /// The timestamp of the oldest transaction that was evicted from the queue before it could be archived.
    evicted_since: Option<WallTime>,
}

impl FeedQueue {
    fn after(zxid: Zxid, bytes_max: usize) -> Self {
        Self {
            bytes_max,
            full: VecDeque::new(),
            bytes: 0,
            open: Chunk::default(),
            spare: Vec::new(),
            floor: zxid,
            last: zxid,
            loaded: zxid,
            committed: Zxid::NONE,
            replaced: None,
            archived: Zxid::NONE,
            evicted_since: None,
        }
    }

    /// Appends a transaction, and drops the oldest ones if the queue is full.
    pub(crate) fn push(&mut self, header: &TxnHeader, payload: &[u8]) {
        if self.open.len() + payload.len() > self.open.capacity() {
            self.start_chunk(payload.len());
        }
        self.open.push(header, payload);
        self.last = header.zxid;
        if payload.len() > CHUNK_LEN {
            // Readers copy the open chunk while they hold the lock, so it must stay small.
            self.start_chunk(0);
        }
    }

    /// Replaces the open chunk with one that has room for at least `len` bytes.
    fn start_chunk(&mut self, len: usize) {
        let spare = self.spare.pop_if(|spare| len <= spare.capacity());
        let next = spare.unwrap_or_else(|| Chunk::with_capacity(len.max(CHUNK_LEN)));
        let closed = std::mem::replace(&mut self.open, next);
        if closed.last().is_some() {
            self.bytes += closed.memory();
            self.full.push_back(Arc::new(closed));
        } else if closed.capacity() == CHUNK_LEN {
            self.spare.push(closed);
        }
        while self.bytes + self.open.memory() > self.bytes_max
            && let Some(oldest) = self.full.front()
        {
            let unarchived = oldest.following(self.archived).next();
            self.evicted_since = self.evicted_since.or(unarchived.map(|(header, _)| header.time));
            self.pop();
        }
    }

    /// Removes the oldest full chunk. Returns the chunk unless it is kept for reuse.
    fn pop(&mut self) -> Option<Arc<Chunk>> {
        let mut oldest = self.full.pop_front()?;
        self.bytes -= oldest.memory();
        self.floor = oldest.last().unwrap_or(self.floor);
        match Arc::get_mut(&mut oldest) {
            Some(chunk) if chunk.capacity() == CHUNK_LEN && self.spare.len() < SPARE_CHUNKS_MAX => {
                chunk.clear();
                self.spare.push(std::mem::take(chunk));
                None
            }
            _ => Some(oldest),
        }
    }

    /// Records that all transactions so far are committed.
    pub(crate) fn mark_committed(&mut self) {
        self.committed = self.last;
    }

    /// Returns the last zxid that is known to be committed, or [`Zxid::NONE`].
    pub(crate) fn committed(&self) -> Zxid {
        self.committed
    }

    /// Returns the zxid before the first queued transaction.
    pub(crate) fn floor(&self) -> Zxid {
        self.floor
    }

    /// Returns the last zxid of the tree when it was loaded or restored.
    pub(crate) fn loaded(&self) -> Zxid {
        self.loaded
    }

    /// Returns the last committed zxid before the latest restore.
    pub(crate) fn replaced(&self) -> Option<Zxid> {
        self.replaced
    }

    fn full_after(&self, zxid: Zxid) -> impl Iterator<Item = &Arc<Chunk>> {
        self.full.range(self.full.partition_point(|chunk| chunk.last() <= Some(zxid))..)
    }

    /// Returns the header of the first queued transaction after `zxid`.
    pub(crate) fn first_after(&self, zxid: Zxid) -> Option<&TxnHeader> {
        let chunk = self.full_after(zxid).next().map_or(&self.open, Arc::as_ref);
        chunk.following(zxid).next().map(|(header, _)| header)
    }

    /// Returns at least `len` bytes of the committed transactions after `zxid`, or all of them. Returns `None`
    /// if the queue does not reach back as far as `zxid`.
    pub(crate) fn excerpt(&self, zxid: Zxid, len: usize) -> Option<Excerpt> {
        Some(Excerpt { chunks: self.chunks_after(zxid, len)?, after: zxid, committed: self.committed })
    }

    fn chunks_after(&self, zxid: Zxid, len: usize) -> Option<Vec<Arc<Chunk>>> {
        if zxid < self.floor {
            return None;
        }
        let (mut chunks, mut found) = (Vec::new(), 0);
        for chunk in self.full_after(zxid) {
            found += if chunks.is_empty() { chunk.len_after(zxid) } else { chunk.len() };
            chunks.push(Arc::clone(chunk));
            if found >= len {
                return Some(chunks);
            }
        }
        if self.open.last() > Some(zxid) {
            chunks.push(Arc::new(self.open.clone()));
        }
        Some(chunks)
    }
}

impl FeedState {
    /// Creates the archive queue for a data tree whose last zxid is `zxid`. No transaction is treated as
    /// committed yet.
    pub(crate) fn new(zxid: Zxid, queue_bytes_max: usize) -> Self {
        Self {
            queue: Mutex::new(FeedQueue::after(zxid, queue_bytes_max)),
            actors: Mutex::default(),
            progress: Mutex::default(),
            kept_log_bytes: AtomicU64::new(0),
        }
    }

    /// Empties the archive queue after the data tree has been replaced. `zxid` is the last zxid of the new
    /// tree.
    pub(crate) fn restart_after(&self, zxid: Zxid) {
        let mut queue = self.queue.lock();
        let empty = FeedQueue::after(zxid, queue.bytes_max);
        let before = std::mem::replace(&mut *queue, empty);
        drop(queue);
        drop(before);
    }

    /// Records that this server has restored a backup whose last zxid is `zxid`. Transactions queued before
    /// the restore are still archived, which makes it possible to undo a mistaken restore.
    pub(crate) fn continue_after_restore(&self, zxid: Zxid) {
        let mut queue = self.queue.lock();
        (queue.last, queue.loaded, queue.replaced) = (zxid, zxid, Some(queue.committed));
    }

    /// Returns the zxid up to which transactions are archived, if that is known.
    pub(crate) fn archived(&self) -> Option<Zxid> {
        self.progress.lock().archived
    }

    /// Stores the archiver's progress and frees the chunks before the last archived transaction.
    pub(crate) fn record(&self, progress: ArchiveProgress) {
        let archived = progress.archived;
        *self.progress.lock() = progress;
        let Some(archived) = archived else { return };
        let (mut queue, mut freed) = (self.queue.lock(), Vec::new());
        queue.archived = archived;
        if archived >= queue.floor {
            queue.evicted_since = None;
        }
        while queue.full.front().is_some_and(|chunk| chunk.last() < Some(archived)) {
            freed.extend(queue.pop());
        }
        // The chunks are freed outside the lock.
        drop(queue);
    }

    pub(crate) fn archive_id(&self) -> Option<String> {
        self.progress.lock().archive_id.clone()
    }

    /// Returns the current archiving status. The lag is computed on each call, so it keeps growing even if
    /// the archiver hangs and stops reporting progress.
    pub(crate) fn status(&self) -> ArchiveStatus {
        let ArchiveProgress { archived, oldest_pending, status, .. } = self.progress.lock().clone();
        let pending_since = oldest_pending.or_else(|| {
            let queue = self.queue.lock();
            let queued = || queue.first_after(archived.unwrap_or(Zxid::NONE)).map(|header| header.time);
            queue.evicted_since.or_else(queued)
        });
        let age = |since: WallTime| u64::try_from(Clock::wall().millis().saturating_sub(since.millis())).ok();
        ArchiveStatus {
            last_zxid: archived.map(|zxid| zxid.to_string()),
            lag_ms: pending_since.and_then(age).unwrap_or(0),
            kept_log_bytes: self.kept_log_bytes.load(Relaxed),
            ..status
        }
    }
}

#[cfg(test)]
mod tests {
    use zabra_types::{SessionId, Xid};

    use super::*;

    const QUEUE_BYTES_MAX: usize = 64 << 20;

    fn push(feed: &FeedState, zxid: i64, payload: &[u8]) {
        let (zxid, time) = (Zxid::from_raw(zxid), WallTime::from_millis(0));
        let header = TxnHeader { session: SessionId::NONE, cxid: Xid::default(), zxid, time, kind: 0 };
        feed.queue.lock().push(&header, payload);
    }

    fn after(feed: &FeedState, zxid: i64) -> Option<Vec<i64>> {
        let excerpt = feed.queue.lock().excerpt(Zxid::from_raw(zxid), usize::MAX)?;
        Some(excerpt.txns().map(|(header, _)| header.zxid.raw()).collect())
    }

    fn archived(zxid: i64) -> ArchiveProgress {
        ArchiveProgress { archived: Some(Zxid::from_raw(zxid)), ..ArchiveProgress::default() }
    }

    #[test]
    fn only_committed_transactions_are_passed_to_the_archiver() {
        let feed = FeedState::new(Zxid::ZERO, QUEUE_BYTES_MAX);
        push(&feed, 1, &[0]);
        feed.queue.lock().mark_committed();
        push(&feed, 2, &[0]);
        assert_eq!(after(&feed, 0), Some(vec![1]));
    }

    #[test]
    fn queue_returns_unarchived_transactions_of_any_size_unchanged_while_it_reuses_chunks() {
        let feed = FeedState::new(Zxid::ZERO, QUEUE_BYTES_MAX);
        let lengths = [100, 20_000, CHUNK_LEN, 1, CHUNK_LEN + 1, 3 * CHUNK_LEN, 50_000];
        let payload = |zxid: i64| vec![zxid as u8; lengths[zxid as usize % lengths.len()]];
        for last in 1..100 {
            push(&feed, last, &payload(last));
            feed.queue.lock().mark_committed();
            let done = (last - 9).max(0);
            feed.record(archived(done));
            for zxid in done..last {
                let (queue, before) = (feed.queue.lock(), Zxid::from_raw(zxid));
                let chunks = queue.chunks_after(before, 1).unwrap();
                let (header, found) = chunks[0].following(before).next().unwrap();
                assert!(chunks.len() == 1 && header.zxid.raw() == zxid + 1 && found == payload(zxid + 1));
                assert_eq!(queue.first_after(before), Some(header));
            }
            assert_eq!(after(&feed, done), Some((done + 1..=last).collect()));
        }
        assert_eq!(after(&feed, 80), None);
    }

    #[test]
    fn full_archive_queue_drops_its_oldest_transactions_but_still_counts_them_in_the_reported_lag() {
        let feed = FeedState::new(Zxid::ZERO, QUEUE_BYTES_MAX);
        let payload = vec![0; QUEUE_BYTES_MAX / 3];
        (1..=4).for_each(|zxid| push(&feed, zxid, &payload));
        feed.queue.lock().mark_committed();
        assert_eq!((after(&feed, 1), after(&feed, 2)), (None, Some(vec![3, 4])));
        feed.record(archived(1));
        assert!(feed.status().lag_ms > 0);
        feed.record(archived(4));
        assert_eq!((feed.status().lag_ms, after(&feed, 2)), (0, None));
    }
}
