//! The log thread's work queue.

use std::fmt;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use zabra_config as config;
use zabra_storage::TxnLog;
use zabra_types::Zxid;
use zabra_zab::{StoreOp, Ticket};

use crate::state::scheduling::BusyPoll;
use crate::state::serving::ServingState;
use crate::stats::ServerStats;

/// The number of operations in a full batch.
const FULL_BATCH_LEN: usize = 128;
/// The size of the transactions in a full batch. Multis and large values reach it first.
const FULL_BATCH_BYTES: usize = 32 << 10;

/// A job that needs exclusive access to the database. The transaction log thread runs it when no transaction
/// is in flight, and new transactions are blocked until it ends.
pub(crate) type ExclusiveWork = Box<dyn FnOnce(&mut ExclusiveAccess<'_>) + Send>;

/// The state that an [`ExclusiveWork`] job has access to.
pub(crate) struct ExclusiveAccess<'a> {
    /// The server's mutable request-processing state. Its lock is held, so no new transaction can be created.
    pub(crate) serving_state: &'a mut ServingState,
    /// The transaction log. On a standalone server, every transaction in it has been applied to the tree.
    pub(crate) log: &'a mut TxnLog,
}

/// A disk write that is queued for the transaction log thread.
#[derive(Debug)]
pub(crate) enum LogOp {
    /// Appends a transaction to the log.
    Append(QueuedTxn),
    /// Performs a storage operation that the Zab state machine requested and that is not a log append. It
    /// runs once all earlier operations are on disk.
    Store {
        /// Identifies the operation. The log thread passes it back to the Zab state machine on completion.
        ticket: Ticket,
        /// The operation to perform.
        op: StoreOp,
    },
    /// Closes the current log file, and reports the zxid of its last transaction.
    Roll(SyncSender<Zxid>),
}

impl LogOp {
    /// Builds the log thread command that appends a transaction.
    pub(crate) fn append(stats: &ServerStats, zxid: Zxid, payload: Bytes, queued: Instant) -> Self {
        stats.sync_processor_request_queued.increment();
        Self::Append(QueuedTxn { zxid, payload, queued })
    }
}

/// A transaction waiting to be written to the log.
#[derive(Debug)]
pub(crate) struct QueuedTxn {
    pub(crate) zxid: Zxid,
    /// The encoded header, record and digest.
    pub(crate) payload: Bytes,
    /// When the transaction was queued.
    pub(crate) queued: Instant,
}

/// The queue of operations for the log thread. Operations are pushed while the `serving_state` lock is held,
/// which keeps transactions in zxid order.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    waiting: Mutex<LogQueueState>,
    filled: Condvar,
    start_requested: Notify,
}

#[derive(Default)]
struct LogQueueState {
    orders: Vec<LogOp>,
    /// The size of the transactions that were queued since the log thread last took a batch.
    bytes: usize,
    exclusive_work: Option<ExclusiveWork>,
    /// Whether the log thread may take the queued work. Until then, more operations join the batch.
    is_started: bool,
    /// Whether the log thread is blocked waiting for work.
    thread_is_idle: bool,
    closed: bool,
}

impl fmt::Debug for LogQueueState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogQueueState").field("orders", &self.orders).finish_non_exhaustive()
    }
}

impl LogQueueState {
    fn is_empty(&self) -> bool {
        self.orders.is_empty() && self.exclusive_work.is_none()
    }

    fn is_ready(&self) -> bool {
        self.closed || self.is_started && !self.is_empty()
    }
}

impl LogQueue {
    /// Queues operations, and returns whether a full batch is waiting. The log thread takes them only after
    /// [`Self::start`] or [`Self::start_soon`].
    pub(crate) fn push(&self, orders: impl IntoIterator<Item = LogOp>) -> bool {
        let mut waiting = self.waiting.lock();
        for order in orders {
            if let LogOp::Append(txn) = &order {
                waiting.bytes += txn.payload.len();
            }
            waiting.orders.push(order);
        }
        waiting.orders.len() >= FULL_BATCH_LEN || waiting.bytes >= FULL_BATCH_BYTES
    }

    /// Calls [`Self::start`] once the connections that have input now have been served, so that their writes
    /// share one fsync.
    pub(crate) fn start_soon(&self) {
        self.start_requested.notify_one();
    }

    /// Carries out [`Self::start_soon`] until the future is dropped.
    pub(crate) async fn run_delayed_starts(&self) {
        loop {
            self.start_requested.notified().await;
            tokio::task::yield_now().await;
            self.start();
        }
    }

    /// Lets the log thread take the queued work, and wakes it if it is idle. The caller must hold no lock. Send
    /// proposals to the other servers first, so that they write to their disks in parallel with this server.
    pub(crate) fn start(&self) {
        let mut waiting = self.waiting.lock();
        waiting.is_started = !waiting.is_empty();
        if waiting.thread_is_idle && waiting.is_started {
            waiting.thread_is_idle = false;
            drop(waiting);
            self.filled.notify_one();
        }
    }

    /// Schedules `work` to run on the log thread once no transaction is in flight. Only one job can be
    /// pending. The job is dropped without running if the server stops first.
    pub(crate) fn run_exclusively(&self, work: ExclusiveWork) {
        {
            let mut waiting = self.waiting.lock();
            if !waiting.closed {
                waiting.exclusive_work = Some(work);
            }
        }
        self.start();
    }

    /// Closes the queue. The log thread exits after processing the remaining operations.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        waiting.exclusive_work = None;
        self.filled.notify_all();
    }

    /// Blocks until the flush policy `pace` says that a batch should be written, and moves the batch into
    /// `orders`, which must be empty. The batch is empty only if an [`ExclusiveWork`] job is pending. Returns
    /// false once the queue is closed and empty.
    pub(crate) fn take_batch(&self, orders: &mut Vec<LogOp>, pace: &FlushPolicy) -> bool {
        let mut waiting = self.waiting.lock();
        while !waiting.is_ready() {
            waiting.thread_is_idle = true;
            self.filled.wait(&mut waiting);
        }
        if waiting.is_empty() {
            return false;
        }
        waiting.thread_is_idle = false;
        if !pace.delay.is_zero() && waiting.exclusive_work.is_none() {
            let deadline = Instant::now() + pace.delay;
            while !waiting.closed && waiting.orders.len() < pace.batch_max && Instant::now() < deadline {
                let before = waiting.orders.len();
                self.filled.wait_until(&mut waiting, deadline.min(Instant::now() + pace.idle_max));
                if waiting.orders.len() == before {
                    break;
                }
            }
        }
        std::mem::swap(&mut waiting.orders, orders);
        waiting.bytes = 0;
        if orders.len() > pace.batch_max {
            waiting.orders = orders.split_off(pace.batch_max);
        }
        waiting.is_started = !waiting.is_empty();
        true
    }

    /// Waits for work without sleeping, for as long as `busy_poll` allows.
    pub(crate) fn spin(&self, busy_poll: &mut BusyPoll) {
        let since = Instant::now();
        while !self.waiting.lock().is_ready() && !busy_poll.is_too_long(since.elapsed()) {
            std::thread::yield_now();
        }
        busy_poll.record(since.elapsed());
    }

    /// Removes and returns the pending `ExclusiveWork` job, if any. The caller must finish all queued log
    /// operations before running the job.
    pub(crate) fn take_exclusive_work(&self) -> Option<ExclusiveWork> {
        self.waiting.lock().exclusive_work.take()
    }

    /// Appends all queued operations to `orders`.
    pub(crate) fn take_rest(&self, orders: &mut Vec<LogOp>) {
        orders.append(&mut self.waiting.lock().orders);
    }
}

/// The settings that decide when a batch is flushed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlushPolicy {
    /// The maximum time to delay a log flush in order to collect more operations, measured from the first
    /// operation in the batch (`flushDelay`).
    delay: Duration,
    /// The batch is flushed early if no operation arrives for this long (`maxWriteQueuePollTime`).
    idle_max: Duration,
    /// Maximum number of operations per flush (`maxBatchSize`).
    batch_max: usize,
}

impl FlushPolicy {
    pub(crate) fn new(storage: &config::Storage) -> Self {
        Self {
            delay: storage.flush_delay,
            idle_max: storage.write_queue_poll_max,
            batch_max: storage.batch_max.max(1) as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const AT_ONCE: FlushPolicy =
        FlushPolicy { delay: Duration::ZERO, idle_max: Duration::ZERO, batch_max: 3 };

    fn txn(zxid: i64) -> LogOp {
        let zxid = Zxid::from_raw(zxid);
        LogOp::Append(QueuedTxn { zxid, payload: Bytes::new(), queued: Instant::now() })
    }

    fn zxids(orders: &[LogOp]) -> Vec<i64> {
        let zxid = |order: &LogOp| match order {
            LogOp::Append(txn) => txn.zxid.raw(),
            LogOp::Store { .. } | LogOp::Roll(_) => panic!("not a transaction: {order:?}"),
        };
        orders.iter().map(zxid).collect()
    }

    #[test]
    fn take_batch_returns_queued_operations_in_order_up_to_batch_limit() {
        let queue = LogQueue::default();
        queue.push((1..=4).map(txn));
        queue.push([txn(5)]);
        queue.start();
        let mut orders = Vec::new();
        for expected in [&[1, 2, 3][..], &[4, 5]] {
            assert!(queue.take_batch(&mut orders, &AT_ONCE));
            assert_eq!(zxids(&orders), expected);
            orders.clear();
        }
        queue.push([txn(6)]);
        queue.close();
        assert!(queue.take_batch(&mut orders, &AT_ONCE), "operations queued before close are still returned");
        assert_eq!(zxids(&orders), [6]);
        orders.clear();
        assert!(!queue.take_batch(&mut orders, &AT_ONCE));
    }

    #[test]
    fn batch_is_full_with_many_small_or_few_large_transactions() {
        let (queue, payload) = (LogQueue::default(), Bytes::from(vec![0; FULL_BATCH_BYTES / 2]));
        let large = || {
            LogOp::Append(QueuedTxn {
                zxid: Zxid::from_raw(1),
                payload: payload.clone(),
                queued: Instant::now(),
            })
        };
        assert!(!queue.push([large()]));
        assert!(queue.push([large()]));
        queue.start();
        assert!(queue.take_batch(&mut Vec::new(), &AT_ONCE));
        assert!(!queue.push((1..FULL_BATCH_LEN as i64).map(txn)));
        assert!(queue.push([txn(0)]));
    }

    #[test]
    fn operations_join_the_batch_until_it_is_started() {
        let queue = LogQueue::default();
        queue.start();
        queue.push([txn(1)]);
        assert!(!queue.waiting.lock().is_ready());
        queue.start();
        queue.push([txn(2)]);
        let mut orders = Vec::new();
        assert!(queue.take_batch(&mut orders, &AT_ONCE));
        assert_eq!(zxids(&orders), [1, 2]);
        queue.push([txn(3)]);
        assert!(!queue.waiting.lock().is_ready());
    }

    /// The consumer thread repeatedly blocks on the empty queue, so a lost wake-up would hang this test.
    #[test]
    fn idle_log_thread_always_wakes_up_when_queued_writes_are_submitted() {
        let queue = Arc::new(LogQueue::default());
        let taken = Arc::new(Mutex::new(Vec::new()));
        let thread = std::thread::spawn({
            let (queue, taken) = (Arc::clone(&queue), Arc::clone(&taken));
            move || {
                let mut orders = Vec::new();
                while queue.take_batch(&mut orders, &AT_ONCE) {
                    taken.lock().extend(zxids(&orders));
                    orders.clear();
                }
            }
        });
        for zxid in 1..=1000 {
            queue.push([txn(zxid)]);
            queue.start();
            while zxid % 3 == 0 && taken.lock().last() != Some(&zxid) {
                std::thread::yield_now();
            }
        }
        queue.close();
        assert!(thread.join().is_ok());
        assert_eq!(*taken.lock(), (1..=1000).collect::<Vec<_>>());
    }

    #[test]
    fn closing_the_log_queue_discards_a_job_that_is_waiting_for_exclusive_access_to_the_log() {
        let queue = LogQueue::default();
        queue.run_exclusively(Box::new(|_| {}));
        assert!(
            queue.take_batch(&mut Vec::new(), &AT_ONCE),
            "a pending job makes take return without operations"
        );
        queue.close();
        assert!(queue.take_exclusive_work().is_none());
        queue.run_exclusively(Box::new(|_| {}));
        assert!(queue.take_exclusive_work().is_none());
    }
}
