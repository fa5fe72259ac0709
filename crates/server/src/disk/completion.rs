//! Acts on work that the log thread has synced.
//!
//! - On a standalone server, a transaction is committed once it is on disk, so it is applied and its reply
//!   is sent.
//! - An ensemble member notifies the Zab peer, which decides when to commit ([`crate::quorum`]).
//!
//! The log thread does this itself for a small batch, because waking another thread would delay the replies.
//! A larger batch goes to an async task. The log thread can then sync the next batch meanwhile, and the
//! transactions are usually applied on the CPU that prepared them.

use std::iter;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::apply::commit::{self, DeferredWork};
use crate::quorum;
use crate::state::serving::ServingState;
use crate::state::{self, Core, FailOnPanic};

/// The largest batch that the log thread completes itself.
const DIRECT_TXNS_MAX: u64 = 32;
const DIRECT_BYTES_MAX: u64 = 8 << 10;

/// The maximum number of transactions that are applied before their replies are sent and reads can run again.
const TXNS_PER_TURN: usize = 128;

/// Starts the tasks that work for the log thread: one completes large batches, and one starts delayed
/// batches. They run until the result is dropped.
pub(crate) fn spawn_tasks(core: &Arc<Core>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(run(Arc::clone(core)));
    let core = Arc::clone(core);
    tasks.spawn(async move { core.storage.log_queue.run_delayed_starts().await });
    tasks
}

async fn run(core: Arc<Core>) {
    loop {
        core.storage.flushed.filled.notified().await;
        while complete_some(&core) {
            if core.fairness.mixed_load.holds(core.clock.now().millis()) {
                core.fairness.cpu_yield.offer();
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Completes the queued work, which has just grown by `entries` transactions of `bytes` in total, now or on the
/// async task.
pub(super) fn start(core: &Core, entries: u64, bytes: u64) {
    // A single transaction of any size usually has a client that waits for it.
    let is_small = entries <= 1 || (entries <= DIRECT_TXNS_MAX && bytes <= DIRECT_BYTES_MAX);
    // Writing the audit log can block, which must not delay reads.
    if is_small || core.live.audits() {
        complete_all(core);
    } else {
        core.storage.flushed.filled.notify_one();
    }
}

/// Completes all queued work. The caller must hold no lock.
pub(super) fn complete_all(core: &Core) {
    while complete_some(core) {}
}

/// Completes a part of the queued work, and returns whether more remains.
fn complete_some(core: &Core) -> bool {
    let _guard = FailOnPanic { core, part: "completing a batch of the transaction log" };
    if core.is_member() {
        // The iterator is lazy, so the reports are removed under the `serving_state` lock.
        quorum::handle_inputs(core, iter::once_with(|| core.storage.flushed.take_inputs()).flatten());
        return false;
    }
    let mut after = DeferredWork::default();
    let has_more = commit(core, &mut core.serving_state.lock(), TXNS_PER_TURN, &mut after);
    after.run(core);
    has_more
}

/// Applies up to `max` of a standalone server's synced transactions, and returns whether more remain.
/// Stops the server if a transaction cannot be decoded.
pub(super) fn commit(
    core: &Core,
    serving_state: &mut ServingState,
    max: usize,
    after: &mut DeferredWork,
) -> bool {
    // An earlier transaction may have been applied only in part.
    if core.lifecycle.has_failed() {
        return false;
    }
    let (payloads, has_more) = core.storage.flushed.take_txns(max);
    if !payloads.is_empty() {
        let _guard = FailOnPanic { core, part: "applying transactions" };
        if let Err(why) = commit::apply(core, serving_state, &payloads, after) {
            state::fail(core, why);
        }
    }
    has_more
}
