//! The history of client operations and their results, timestamped with a single clock.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Time since the start of the run.
pub(crate) type Timestamp = Duration;

/// An operation on a register, which is a znode whose data is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Unconditional setData.
    Write(i64),
    /// setData conditional on the version (compare-and-swap).
    Swap {
        /// The expected version.
        version: i32,
        /// The new value.
        value: i64,
    },
    /// sync, then getData.
    Read,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The operation succeeded. Contains the test znode's value and version after the operation.
    Done {
        /// The value that was read or written.
        value: i64,
        /// The test znode's data version after the operation.
        version: i32,
    },
    /// The server rejected a conditional write because the expected version did not match.
    Refused,
    /// No definite response. The operation may have been applied, may be applied later, or may never be.
    Unknown,
}

/// One read or write of a register (a test znode that holds a number).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Op {
    /// Number of the client that issued the operation.
    pub(crate) client: usize,
    /// The index of the test znode (register) that the operation read or wrote.
    pub(crate) key: usize,
    pub(crate) action: Action,
    /// Time the request was sent.
    pub(crate) sent_at: Timestamp,
    /// Time the response arrived or the client gave up.
    pub(crate) returned_at: Timestamp,
    pub(crate) outcome: Outcome,
}

impl Op {
    /// Returns whether the operation is a write that succeeded. Reads are excluded because they can succeed
    /// without a quorum, so they do not prove that the ensemble makes progress.
    pub(crate) fn is_acknowledged_write(&self) -> bool {
        self.action != Action::Read && matches!(self.outcome, Outcome::Done { .. })
    }
}

/// A session's lifetime, as observed by its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionLifetime {
    /// The session id.
    pub(crate) id: i64,
    /// The time from which the session's ephemeral znode is known to exist, or `None` if its creation has not
    /// been confirmed.
    pub(crate) ephemeral: Option<Timestamp>,
    /// The time at which the client sent the last request that a server accepted. The session was still alive
    /// at that time.
    pub(crate) alive: Timestamp,
    /// Time the client sent closeSession. The session may have ended at any point after it.
    pub(crate) closing: Option<Timestamp>,
    /// The time at which the client learned that the session had ended, because a server acknowledged the
    /// close or reported expiry.
    pub(crate) ended_at: Option<Timestamp>,
}

/// A listing of the clients' ephemeral znodes, which shows the sessions that were alive. It is obtained with
/// `sync` followed by `getChildren` on their parent znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    /// Time just before the sync was sent.
    pub(crate) sent_at: Timestamp,
    /// Time the listing arrived.
    pub(crate) returned_at: Timestamp,
    /// Ids of the sessions that had an ephemeral znode.
    pub(crate) sessions: BTreeSet<i64>,
}

/// The shared history of a run, and its clock.
#[derive(Debug)]
pub(crate) struct HistoryRecorder {
    begun: Instant,
    inner: Mutex<History>,
}

/// Everything that the clients recorded during a run: operations, session lifetimes and observed violations.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The clients' reads and writes of the test znodes, in completion order.
    pub(crate) ops: Vec<Op>,
    /// The lifetimes of the sessions that the test clients no longer use.
    pub(crate) sessions: Vec<SessionLifetime>,
    /// The results of the clients' `getChildren` calls on the parent of the per-session ephemeral znodes.
    pub(crate) listings: Vec<Listing>,
    /// Consistency violations that the clients observed.
    pub(crate) violations: Vec<String>,
    /// Number of watch events received.
    pub(crate) events: u64,
    /// Number of times that a connection outlived an election.
    pub(crate) kept: u64,
}

impl HistoryRecorder {
    /// Creates an empty history and starts its clock.
    pub(crate) fn begin() -> Self {
        Self { begun: Instant::now(), inner: Mutex::default() }
    }

    /// Returns the time since the start of the run.
    pub(crate) fn now(&self) -> Timestamp {
        self.begun.elapsed()
    }

    /// Calls `f` with exclusive access to the history.
    pub(crate) fn with<R>(&self, f: impl FnOnce(&mut History) -> R) -> R {
        // Ignore poisoning: a client that panicked cannot have left a partial entry.
        f(&mut self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }
}

impl History {
    /// Returns the longest interval between `from` and `to` in which no write was acknowledged.
    pub(crate) fn longest_write_gap(&self, from: Timestamp, to: Timestamp) -> Duration {
        let mut times: Vec<Timestamp> = self
            .ops
            .iter()
            .filter(|op| op.is_acknowledged_write())
            .map(|op| op.returned_at)
            .filter(|&back| (from..to).contains(&back))
            .collect();
        times.push(to);
        times.sort_unstable();
        let mut last = from;
        let mut longest = Duration::ZERO;
        for time in times {
            longest = longest.max(time.saturating_sub(last));
            last = time;
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_writes_count_as_acknowledged() {
        let (done, at) = (Outcome::Done { value: 1, version: 1 }, Duration::ZERO);
        let swap = Action::Swap { version: 0, value: 1 };
        for (action, outcome, expected) in [
            (Action::Write(1), done, true),
            (swap, done, true),
            (Action::Read, done, false),
            (swap, Outcome::Refused, false),
            (Action::Write(1), Outcome::Unknown, false),
        ] {
            let op = Op { client: 0, key: 0, action, sent_at: at, returned_at: at, outcome };
            assert_eq!(op.is_acknowledged_write(), expected, "{op:?}");
        }
    }
}
