//! Routing of replies to the callers that wait for them.

use crate::core::{CallId, Failure, Reply};
use crate::handle::ReplySender;
use std::collections::VecDeque;

/// The reply channels of outstanding requests, indexed by request id. The channels are stored in a queue
/// because ids are sequential and replies arrive almost in order. A request that completes out of order
/// leaves a `None` in the queue.
#[derive(Debug, Default)]
pub(super) struct PendingReplies {
    /// The call id of the first entry of `waiting`.
    first: u64,
    waiting: VecDeque<Option<ReplySender>>,
}

impl PendingReplies {
    /// Registers a reply channel and returns the id for its request.
    pub(super) fn register(&mut self, answer: ReplySender) -> CallId {
        let id = CallId(self.first + self.waiting.len() as u64);
        self.waiting.push_back(Some(answer));
        id
    }

    /// Sends `result` to the caller that waits for request `id`. The result is discarded if the caller has
    /// stopped waiting.
    pub(super) fn complete(&mut self, id: CallId, result: Result<Reply, Failure>) {
        let at = id.0.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        let answer = at.and_then(|at| self.waiting.get_mut(at)).and_then(Option::take);
        debug_assert!(answer.is_some(), "{id:?} completed twice");
        if let Some(answer) = answer {
            let _ = answer.send(result);
        }
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
            self.first += 1;
        }
    }

    /// Fails all outstanding requests.
    pub(super) fn fail_all(&mut self, why: Failure) {
        self.first += self.waiting.len() as u64;
        for answer in self.waiting.drain(..).flatten() {
            let _ = answer.send(Err(why));
        }
    }
}
