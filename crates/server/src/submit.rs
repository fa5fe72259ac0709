//! Passes prepared writes on, when their caller releases the serving lock: to the log on a standalone server, and
//! to [`crate::quorum`] on an ensemble member.

use std::iter;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use parking_lot::MutexGuard;
use zabra_node::Proposal;

use crate::quorum;
use crate::state::serving::ServingState;
use crate::state::storage::{LogOp, QueuedTxn};
use crate::state::{self, Core};

/// Releases the `serving_state` lock and submits the proposals that were queued while it was held. They go
/// to the transaction log on a standalone server, and to the Zab state machine on an ensemble member. They are
/// submitted immediately if no other request is outstanding, and otherwise with the next batch. The caller
/// must hold no other lock.
#[inline]
pub(crate) fn release_and_notify(core: &Core, mut serving_state: MutexGuard<'_, ServingState>) {
    let Some(ensemble) = &core.ensemble else {
        let (added, is_full) = queue_proposals(core, &mut serving_state);
        drop(serving_state);
        let is_alone = core.stats.outstanding.load(Relaxed) <= added as i64;
        let queue = &core.storage.log_queue;
        // The fsync of a full batch overlaps with the preparation of the other connections' writes.
        return if is_alone || is_full { queue.start() } else { queue.start_soon() };
    };
    let has_inputs = !serving_state.serving.inputs.is_empty();
    drop(serving_state);
    if !has_inputs {
        return;
    }
    if core.stats.outstanding.load(Relaxed) > 1 {
        ensemble.schedule_input_batch();
    } else {
        quorum::handle_inputs(core, []);
    }
}

/// Queues a standalone server's proposals for the log. Returns their number, and whether a batch is full.
fn queue_proposals(core: &Core, serving_state: &mut ServingState) -> (usize, bool) {
    serving_state.report_quotas(&core.stats);
    let serving = &mut serving_state.serving;
    let (queued, mut added) = (Instant::now(), 0);
    let proposals = iter::from_fn(|| serving.next_proposal()).map(|Proposal { header, payload }| {
        added += 1;
        LogOp::Append(QueuedTxn { zxid: header.zxid, payload: payload.into(), queued })
    });
    let is_full = core.storage.log_queue.push(proposals);
    core.stats.sync_processor_request_queued.add(added as u64);
    if let Some(used_up) = serving.epoch_exhausted() {
        state::fail(core, used_up.to_string());
    }
    (added, is_full)
}
