//! The queue of applied transactions that have yet to be archived, and the archiver's progress. Both are read
//! by [`crate::feed`].
//!
//! The queue is locked after the watches and before any output buffer. The actors and the progress come last
//! in the lock order.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use zabra_admin_api::ArchiveStatus;
use zabra_proto::TxnHeader;
use zabra_system::Clock;
use zabra_types::{WallTime, Zxid};

use super::actors::Actors;

/// The memory limit in bytes for transactions queued for archiving. Older transactions that no longer fit are
/// read from the transaction log instead.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The maximum number of transactions that the archiver fetches or discards each time it locks the queue. The
/// limit keeps the lock brief, because commits wait for it.
const STEP_LEN: usize = 1024;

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
    /// The zxid up to which transactions are archived, or `None` if that is not known yet.
    pub archived: Option<Zxid>,
    /// The time of the oldest transaction that is not archived, if the archiver knows it.
    pub oldest_pending: Option<WallTime>,
    /// The archiver's state and counters. The archiver need not set the last zxid, the lag or the size of the
    /// retained logs: the server fills those in.
    pub status: ArchiveStatus,
}

/// An applied transaction.
#[derive(Clone, Debug)]
pub(crate) struct AppliedTxn {
    pub(crate) header: TxnHeader,
    /// The encoded header, record and digest.
    pub(crate) payload: Bytes,
}

impl AppliedTxn {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.payload.len()
    }
}

/// A queue of the most recently applied transactions, kept for the archiver. No transaction is missing
/// between the first and the last.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    txns: VecDeque<AppliedTxn>,
    bytes: usize,
    /// The zxid before the first transaction in `txns`.
    floor: Zxid,
    /// The last zxid of the tree.
    last: Zxid,
    /// The data tree's last zxid at the time the tree was loaded or restored. All later transactions were
    /// written to the log by this process.
    loaded: Zxid,
    /// The last zxid that is known to be committed, or [`Zxid::NONE`].
    committed: Zxid,
    /// The timestamp of the oldest transaction that was evicted from the queue before it could be archived.
    evicted_since: Option<WallTime>,
}

impl FeedQueue {
    fn after(zxid: Zxid) -> Self {
        let txns = VecDeque::new();
        Self {
            txns,
            bytes: 0,
            floor: zxid,
            last: zxid,
            loaded: zxid,
            committed: Zxid::NONE,
            evicted_since: None,
        }
    }

    /// Appends a transaction, and drops the oldest ones if the queue is full.
    pub(crate) fn push(&mut self, txn: AppliedTxn) {
        self.bytes += txn.bytes();
        self.last = txn.header.zxid;
        self.txns.push_back(txn);
        while self.bytes > QUEUE_BYTES_MAX
            && let Some(oldest) = self.pop()
        {
            self.evicted_since.get_or_insert(oldest.header.time);
        }
    }

    fn pop(&mut self) -> Option<AppliedTxn> {
        let oldest = self.txns.pop_front()?;
        self.bytes -= oldest.bytes();
        self.floor = oldest.header.zxid;
        Some(oldest)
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

    /// Returns the queued transactions after `zxid`.
    pub(crate) fn following(&self, zxid: Zxid) -> impl Iterator<Item = &AppliedTxn> {
        self.txns.range(self.txns.partition_point(|txn| txn.header.zxid <= zxid)..)
    }

    /// Returns a limited batch of committed transactions that follow `zxid`. Returns `None` if the queue does
    /// not reach back as far as `zxid`.
    pub(crate) fn step_after(&self, zxid: Zxid) -> Option<impl Iterator<Item = &AppliedTxn>> {
        let committed = self.following(zxid).take_while(|txn| txn.header.zxid <= self.committed);
        (zxid >= self.floor).then_some(committed.take(STEP_LEN))
    }
}

impl FeedState {
    /// Creates the archive queue for a data tree whose last zxid is `zxid`. No transaction is treated as
    /// committed yet.
    pub(crate) fn new(zxid: Zxid) -> Self {
        Self {
            queue: Mutex::new(FeedQueue::after(zxid)),
            actors: Mutex::default(),
            progress: Mutex::default(),
            kept_log_bytes: AtomicU64::new(0),
        }
    }

    /// Empties the archive queue after the data tree has been replaced. `zxid` is the last zxid of the new
    /// tree.
    pub(crate) fn restart_after(&self, zxid: Zxid) {
        let before = std::mem::replace(&mut *self.queue.lock(), FeedQueue::after(zxid));
        drop(before);
    }

    /// Records that this server has restored a backup whose last zxid is `zxid`. Transactions queued before
    /// the restore are still archived, which makes it possible to undo a mistaken restore.
    pub(crate) fn continue_after_restore(&self, zxid: Zxid) {
        let mut queue = self.queue.lock();
        (queue.last, queue.loaded) = (zxid, zxid);
    }

    /// Returns the zxid up to which transactions are archived, if that is known.
    pub(crate) fn archived(&self) -> Option<Zxid> {
        self.progress.lock().archived
    }

    /// Stores the archiver's progress and frees the transactions before the last archived one.
    pub(crate) fn record(&self, progress: ArchiveProgress) {
        let archived = progress.archived;
        *self.progress.lock() = progress;
        let Some(archived) = archived else { return };
        // The transactions are freed outside the lock.
        let mut freed = Vec::new();
        loop {
            let mut queue = self.queue.lock();
            if archived >= queue.floor {
                queue.evicted_since = None;
            }
            while freed.len() < STEP_LEN && queue.txns.front().is_some_and(|txn| txn.header.zxid < archived) {
                freed.extend(queue.pop());
            }
            drop(queue);
            if freed.len() < STEP_LEN {
                return;
            }
            freed.clear();
        }
    }

    /// Returns the current archiving status. The lag is computed on each call, so it keeps growing even if
    /// the archiver hangs and stops reporting progress.
    pub(crate) fn status(&self) -> ArchiveStatus {
        let ArchiveProgress { archived, oldest_pending, status } = self.progress.lock().clone();
        let pending_since = oldest_pending.or_else(|| {
            let queue = self.queue.lock();
            let queued = || queue.following(archived.unwrap_or(Zxid::NONE)).next().map(|txn| txn.header.time);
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

    fn push(feed: &FeedState, zxid: i64, payload: &Bytes) {
        let (zxid, time) = (Zxid::from_raw(zxid), WallTime::from_millis(0));
        let header = TxnHeader { session: SessionId::NONE, cxid: Xid::default(), zxid, time, kind: 0 };
        feed.queue.lock().push(AppliedTxn { header, payload: payload.clone() });
    }

    fn after(feed: &FeedState, zxid: i64) -> Option<Vec<i64>> {
        let queue = feed.queue.lock();
        Some(queue.step_after(Zxid::from_raw(zxid))?.map(|txn| txn.header.zxid.raw()).collect())
    }

    fn archived(zxid: i64) -> ArchiveProgress {
        ArchiveProgress { archived: Some(Zxid::from_raw(zxid)), ..ArchiveProgress::default() }
    }

    #[test]
    fn only_committed_transactions_are_passed_to_the_archiver() {
        let feed = FeedState::new(Zxid::ZERO);
        push(&feed, 1, &Bytes::new());
        feed.queue.lock().mark_committed();
        push(&feed, 2, &Bytes::new());
        assert_eq!(after(&feed, 0), Some(vec![1]));
    }

    #[test]
    fn full_archive_queue_drops_its_oldest_transactions_but_still_counts_them_in_the_reported_lag() {
        let feed = FeedState::new(Zxid::ZERO);
        let payload = Bytes::from(vec![0; QUEUE_BYTES_MAX / 3]);
        (1..=4).for_each(|zxid| push(&feed, zxid, &payload));
        feed.queue.lock().mark_committed();
        assert_eq!((after(&feed, 1), after(&feed, 2)), (None, Some(vec![3, 4])));
        feed.record(archived(1));
        assert!(feed.status().lag_ms > 0);
        feed.record(archived(4));
        assert_eq!((feed.status().lag_ms, after(&feed, 2)), (0, None));
    }
}
