//! The log thread, which performs all durable writes in one ordered stream: transaction log appends and, on
//! an ensemble member, epoch updates, truncations and snapshots received from the leader.
//!
//! The thread takes all queued work, appends it and fsyncs once. [`super::completion`] then applies the
//! transactions, or reports them to the Zab state machine.
//!
//! No reply or acknowledgement is sent before its batch is on disk. Reordering these steps has lost committed
//! data in ZooKeeper (ZOOKEEPER-3911, 4643, 4646).

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tracing::warn;
use zabra_storage::{Flushed, LogError, TxnLog};
use zabra_system::{Clock, chain};
use zabra_zab::{Input, StoreOp, Ticket};

use super::completion;
use super::snapshots::{LogVolume, SnapshotScheduler};
use super::store::store;
use crate::apply::commit::DeferredWork;
use crate::quorum::{self, age_ms};
use crate::state::ensemble::Ensemble;
use crate::state::scheduling::BusyPoll;
use crate::state::storage::{ExclusiveAccess, ExclusiveWork, FlushPolicy, LogOp, QueuedTxn, Storage};
use crate::state::{self, Core, FailOnPanic};
use crate::stats::{BufferedMeter, millis};

/// How often a held log thread checks whether it may continue.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the log thread until the queue is closed and drained. A disk error stops the server.
pub(crate) fn run(core: &Arc<Core>, log: TxnLog, snapshots: SnapshotScheduler) {
    let _guard = FailOnPanic { core, part: "the log thread" };
    let mut thread = LogThread {
        core,
        log,
        snapshots,
        taken: Instant::now(),
        appended: Vec::new(),
        done: Vec::new(),
        has_given_up: false,
    };
    if let Err(why) = thread.run() {
        state::fail(core, why);
    }
}

struct LogThread<'a> {
    core: &'a Arc<Core>,
    log: TxnLog,
    snapshots: SnapshotScheduler,
    /// The time at which the current batch of log operations was taken from the queue, for latency metrics.
    taken: Instant,
    /// Transactions of the current batch that have been appended but not yet reported as durable.
    appended: Vec<QueuedTxn>,
    /// The completed disk operations that have not been reported to the Zab state machine yet.
    done: Vec<Input>,
    /// Whether a batch was dropped at shutdown because of deleted files. A later one would leave a gap.
    has_given_up: bool,
}

impl LogThread<'_> {
    fn run(&mut self) -> Result<(), String> {
        let core = self.core;
        let flush_policy = FlushPolicy::new(&core.config.storage);
        let mut ops = Vec::new();
        let mut busy_poll = BusyPoll::new(core.rules.busy_poll);
        let mut idle_since = Instant::now();
        while core.storage.log_queue.take_batch(&mut ops, &flush_policy) {
            self.taken = Instant::now();
            let (idle, is_lone_write) =
                (self.taken.duration_since(idle_since), ops.len() == 1 && !core.is_member());
            match core.storage.log_queue.take_exclusive_work() {
                None => self.process_batch(&mut ops)?,
                Some(work) if core.is_member() => self.run_exclusive_work_as_member(&mut ops, work)?,
                Some(work) => self.run_exclusive_work(&mut ops, work)?,
            }
            idle_since = Instant::now();
            if is_lone_write && busy_poll.should_spin(idle) {
                core.storage.log_queue.spin(&mut busy_poll);
            }
        }
        completion::complete_all(core);
        Ok(())
    }

    fn process_batch(&mut self, ops: &mut Vec<LogOp>) -> Result<(), String> {
        if (self.has_given_up || self.core.storage.rewrite.holds_log()) && !self.wait_for_files()? {
            ops.clear();
            return Ok(());
        }
        // Nothing may be appended behind damage that the scrub has found.
        let wants_new_log = &self.core.storage.integrity.wants_new_log;
        if wants_new_log.load(Relaxed) {
            self.log.roll().map_err(|error| log_failure("rotate", &error))?;
            wants_new_log.store(false, Relaxed);
        }
        let paced = &self.core.fairness.paced_writes;
        let is_paced = paced.has_ever_held() && paced.holds(self.core.clock.at(self.taken).millis());
        let is_short_of_space = self.core.limits.is_disk_low() || self.core.storage.disk_allowance.is_small();
        // This mode preallocates in small steps, which also spares a nearly full disk.
        self.log.set_low_latency(is_paced || is_short_of_space);
        let mut logged = LogVolume::default();
        for order in ops.drain(..) {
            match order {
                LogOp::Append(txn) => self.append(txn)?,
                LogOp::Store { ticket, op } => {
                    // Flush and report earlier transactions first, so that they do not wait for a slow store
                    // operation.
                    logged.add(self.flush_and_report()?);
                    completion::complete_all(self.core);
                    self.store(ticket, op)?;
                }
                LogOp::Roll(done) => {
                    logged.add(self.flush_and_report()?);
                    let rolled = self.log.roll().map_err(|error| log_failure("rotate", &error))?;
                    // The receiver may have given up.
                    let _ = done.try_send(rolled.zxid);
                }
            }
        }
        logged.add(self.flush_and_report()?);
        if logged.entries > 0 {
            let Self { core, log, snapshots, .. } = self;
            core.storage.disk_allowance.spend(logged.bytes);
            snapshots.after_flush(core, log, logged).map_err(|error| log_failure("rotate", &error))?;
            // Preallocate now that the batch is passed on: an fsync that does not grow the file takes half
            // the time.
            if !core.storage.disk_allowance.is_small() {
                watched(&core.storage, Instant::now(), || log.preallocate())
                    .map_err(|error| log_failure("extend", &error))?;
            }
        }
        Ok(())
    }

    /// Waits until deleted files have been written again. Returns false if the server stops first, after which nothing may
    /// be logged.
    #[cold]
    fn wait_for_files(&mut self) -> Result<bool, String> {
        let (core, rewrite) = (self.core, &self.core.storage.rewrite);
        let rolled = self.log.roll().map_err(|error| log_failure("rotate", &error))?;
        completion::complete_all(core);
        *rewrite.held_at.lock() = Some(rolled.zxid);
        watched(&core.storage, Instant::now(), || {
            while rewrite.holds_log() && !core.lifecycle.is_shutting_down() {
                std::thread::sleep(HOLD_POLL_INTERVAL);
            }
        });
        *rewrite.held_at.lock() = None;
        self.has_given_up |= rewrite.holds_log() && core.lifecycle.is_shutting_down();
        Ok(!self.has_given_up)
    }

    /// Commits all pending transactions, and then runs `work` while no write is in progress. New writes are
    /// held off by locking `serving_state`. Used only on a standalone server.
    fn run_exclusive_work(&mut self, ops: &mut Vec<LogOp>, work: ExclusiveWork) -> Result<(), String> {
        let core = self.core;
        let mut after = DeferredWork::default();
        let mut serving_state = core.serving_state.lock();
        // No new transactions are queued while `serving_state` is locked. Finish the ones already queued
        // first.
        core.storage.log_queue.take_rest(ops);
        for order in ops.drain(..) {
            // A standalone server has no Zab peer, and the sender of a dropped roll tries again.
            if let LogOp::Append(txn) = order {
                self.append(txn)?;
            }
        }
        self.flush()?;
        core.storage.flushed.push_txns(&mut self.appended);
        completion::commit(core, &mut serving_state, usize::MAX, &mut after);
        if core.lifecycle.has_failed() {
            return Ok(());
        }
        work(&mut ExclusiveAccess { serving_state: &mut serving_state, log: &mut self.log });
        drop(serving_state);
        after.run(core);
        Ok(())
    }

    /// Runs `work` on an ensemble member with `serving_state` locked, while every transaction is on disk and
    /// no snapshot is being written.
    fn run_exclusive_work_as_member(
        &mut self,
        ops: &mut Vec<LogOp>,
        work: ExclusiveWork,
    ) -> Result<(), String> {
        let core = self.core;
        let (no_snapshot, mut serving_state) = loop {
            self.process_batch(ops)?;
            completion::complete_all(core);
            let locks = (core.storage.snapshotting.lock(), core.serving_state.lock());
            core.storage.log_queue.take_rest(ops);
            // Other operations take these locks themselves.
            if ops.iter().all(|op| matches!(op, LogOp::Append(_))) {
                break locks;
            }
        };
        for op in ops.drain(..) {
            if let LogOp::Append(txn) = op {
                self.append(txn)?;
            }
        }
        self.flush()?;
        let flushed = self.appended.last().map(|txn| Input::Flushed(txn.zxid));
        self.appended.clear();
        work(&mut ExclusiveAccess { serving_state: &mut serving_state, log: &mut self.log });
        drop((serving_state, no_snapshot));
        quorum::handle_inputs(core, flushed);
        Ok(())
    }

    fn append(&mut self, txn: QueuedTxn) -> Result<(), String> {
        self.log.append(txn.zxid, &txn.payload).map_err(|error| log_failure("write", &error))?;
        self.appended.push(txn);
        Ok(())
    }

    /// Performs a storage operation that the Zab state machine requested. All earlier operations are already
    /// on disk.
    fn store(&mut self, ticket: Ticket, op: StoreOp) -> Result<(), String> {
        self.done.push(store(self.core, &mut self.log, ticket, op)?);
        Ok(())
    }

    /// Fsyncs the appended transactions, and passes all completed operations on.
    fn flush_and_report(&mut self) -> Result<LogVolume, String> {
        let (core, logged) = (self.core, self.flush()?);
        if core.is_member() {
            self.done.extend(self.appended.last().map(|txn| Input::Flushed(txn.zxid)));
            self.appended.clear();
            if self.done.is_empty() {
                return Ok(logged);
            }
            core.storage.flushed.push_inputs(&mut self.done);
        } else if self.appended.is_empty() {
            return Ok(logged);
        } else {
            core.storage.flushed.push_txns(&mut self.appended);
        }
        completion::start(core, logged.entries, logged.bytes);
        Ok(logged)
    }

    fn flush(&mut self) -> Result<LogVolume, String> {
        if self.appended.is_empty() {
            return Ok(LogVolume::default());
        }
        let since = Instant::now();
        let flushed = watched(&self.core.storage, since, || self.log.flush())
            .map_err(|error| log_failure("write", &error))?;
        if let Some(recorder) = &self.core.storage.change_recorder {
            let txns = self.appended.iter().map(|txn| (txn.zxid, &txn.payload[..]));
            recorder.note_flushed(txns);
        }
        self.record_flush(&flushed, since);
        Ok(LogVolume { entries: flushed.entries, bytes: flushed.bytes })
    }

    /// Records metrics for a flush that started at `since`, and logs a warning if the fsync was slow.
    fn record_flush(&self, flushed: &Flushed, since: Instant) {
        let (stats, now) = (&self.core.stats, Instant::now());
        stats.sync_processor_queue_size.record(flushed.entries);
        stats.sync_processor_queue_flush_time_ms.record(millis(now.duration_since(since)));
        stats.fsynctime.record(millis(flushed.sync_time));
        stats.sync_processor_batch_size.record(flushed.entries);
        stats.sync_process_time.record_many(millis(now.duration_since(self.taken)), flushed.entries);
        let mut waited = BufferedMeter::new(&stats.sync_processor_queue_time_ms);
        let mut both = BufferedMeter::new(&stats.sync_processor_queue_and_flush_time_ms);
        for together in self.appended.chunk_by(|a, b| a.queued == b.queued) {
            let (queued, count) = (together[0].queued, together.len() as u64);
            waited.record_many(millis(self.taken.duration_since(queued)), count);
            both.record_many(millis(now.duration_since(queued)), count);
        }
        // Skip transactions received while syncing with the leader: their age says nothing about the
        // ensemble's latency.
        if self.core.ensemble.as_ref().is_some_and(Ensemble::is_established) {
            let (mut acknowledged, wall) =
                (BufferedMeter::new(&stats.proposal_ack_creation_latency), Clock::wall());
            let ages = self.appended.iter().filter_map(|txn| age_ms(&txn.payload, wall));
            ages.for_each(|age| acknowledged.record(age));
        }
        if flushed.sync_time > self.core.config.storage.sync_warning_threshold {
            stats.fsync_threshold_exceed_count.increment();
            warn!(
                took_ms = millis(flushed.sync_time),
                "slow fsync of the transaction log: the disk is busy or slow, which delays every write"
            );
        }
    }
}

/// Runs a write to the log, so that the health reports notice if it does not return.
fn watched<R>(storage: &Storage, now: Instant, write: impl FnOnce() -> R) -> R {
    *storage.log_write_began.lock() = Some(now);
    let result = write();
    *storage.log_write_began.lock() = None;
    result
}

fn log_failure(what: impl Display, error: &LogError) -> String {
    let remedy = match error {
        LogError::Disk(error) if error.source.kind() == std::io::ErrorKind::StorageFull => {
            ". The next start frees the obsolete logs, unless autopurge.purgeInterval=0. If that does not help, enlarge \
             the disk, or move the data directories to a larger one"
        }
        _ => "",
    };
    format!("cannot {what} the transaction log: {}{remedy}", chain(error))
}
