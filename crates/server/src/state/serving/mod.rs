//! The state behind the serving lock.

mod waiter;

use zabra_node::Serving;

pub(crate) use self::waiter::{Origin, Waiter};
use super::ensemble::Member;
use crate::stats::ServerStats;

/// The state machines for client sessions and ensemble membership.
#[derive(Debug)]
pub(crate) struct ServingState {
    /// The state machine for client sessions and writes. The proposals and Zab inputs that it produces are
    /// forwarded by [`crate::submit::release_and_notify`].
    pub(crate) serving: Serving<Waiter>,
    /// The Zab state of an ensemble member. `None` on a standalone server.
    pub(crate) member: Option<Member>,
}

impl ServingState {
    /// Reports the quotas that the queued proposals have exceeded, before any client learns the result.
    #[inline]
    pub(crate) fn report_quotas(&mut self, stats: &ServerStats) {
        if let Some(excesses) = self.serving.take_quota_excesses() {
            stats.record_quota_excesses(&excesses);
        }
    }
}
