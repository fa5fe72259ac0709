//! The queue of work that is on disk, from the log thread to the code that acts on it.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use zabra_zab::Input;

use super::log_queue::QueuedTxn;

/// Disk writes that have been synced but not yet acted on. Entries are removed only while the `serving_state`
/// lock is held, so they take effect in order on any thread.
#[derive(Debug, Default)]
pub(crate) struct SyncedQueue {
    /// A standalone server's transactions.
    payloads: Mutex<VecDeque<Bytes>>,
    /// An ensemble member's reports for the Zab state machine.
    inputs: Mutex<Vec<Input>>,
    /// Wakes the task that empties the queue.
    pub(crate) filled: Notify,
}

impl SyncedQueue {
    /// Moves synced transactions into the queue.
    pub(crate) fn push_txns(&self, txns: &mut Vec<QueuedTxn>) {
        self.payloads.lock().extend(txns.drain(..).map(|txn| txn.payload));
    }

    /// Removes up to `max` transactions. Also returns whether more remain.
    pub(crate) fn take_txns(&self, max: usize) -> (Vec<Bytes>, bool) {
        let mut payloads = self.payloads.lock();
        let len = payloads.len().min(max);
        (payloads.drain(..len).collect(), !payloads.is_empty())
    }

    /// Moves reports into the queue.
    pub(crate) fn push_inputs(&self, inputs: &mut Vec<Input>) {
        self.inputs.lock().append(inputs);
    }

    /// Removes all reports.
    pub(crate) fn take_inputs(&self) -> Vec<Input> {
        std::mem::take(&mut self.inputs.lock())
    }
}
