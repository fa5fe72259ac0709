//! Leader election. Use [`LeaderLatch`] to check whether this process is the leader, and [`LeaderElection`]
//! to run a task while it is.
//!
//! # Common behaviour
//!
//! Each participant creates an ephemeral sequential node and watches its predecessor. The first participant
//! is the leader. There is no herd effect: when the leader goes, only one participant is notified.
//!
//! *There is at most one leader, as far as the servers know.* A disconnected leader remains the leader until
//! its session expires, and learns of the expiry later than its successor does. By default, both recipes
//! therefore treat leadership as lost as soon as it is in doubt. A successor can appear only after the
//! session timeout, so there are never two leaders, provided that the client's and the servers' clocks run at
//! the same rate and the process is not paused. If that is not enough, send the [`Fence`](crate::Fence) to
//! the resource that the leader acts on.

mod election;
mod latch;

use crate::common::retry::Backoff;
use crate::common::{Guard, Result};
use crate::lock::{Lock, Mutex};
pub(crate) use election::StopMode;
pub use election::{Candidate, LeaderElection, Leadership};
pub use latch::{LatchChange, LatchChanges, LatchOptions, LeaderLatch};

/// Waits until this participant wins the election, retrying after every recoverable error. Without the
/// retries, a participant would silently drop out of the election during an outage.
async fn acquire_leadership(lock: &Mutex) -> Result<Guard> {
    let mut backoff = Backoff::default();
    loop {
        match lock.acquire().await {
            Err(error) if !error.is_final() => {
                tracing::warn!(path = lock.path(), %error, "cannot join the leader election; retrying");
                backoff.pause().await;
            }
            won => return won,
        }
    }
}
