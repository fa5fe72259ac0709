//! The expired sessions, dropped connections and waiting times of one run.

use super::faults::TimedFault;
use crate::time::Time;

/// A time in which a client waited unusually long for a read or a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) from: Time,
    pub(super) until: Time,
    /// The rank of the member that last served the client.
    pub(super) member: usize,
}

/// The end of an established connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disconnection {
    pub(super) at: Time,
    pub(super) member: usize,
    /// Whether the session had expired when the client came back.
    pub(super) has_expired: bool,
}

/// One client's losses.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientLosses {
    pub(super) waits: Vec<Wait>,
    pub(super) disconnections: Vec<Disconnection>,
}

/// The result of one run.
#[derive(Clone, Debug, Default)]
pub(super) struct Losses {
    /// The clients, in the order of the plan.
    pub(super) clients: Vec<ClientLosses>,
    /// The number of epochs that began with an election, without the first.
    pub(super) elections: u64,
    /// The time at which the dead client's lock was released, or else the end of the run.
    pub(super) unlocked: Time,
    /// The times at which the probes' writes were acknowledged, in order.
    pub(super) writes: Vec<Time>,
    /// The power loss that [`super::faults::Effect::NextLeaderLost`] has caused.
    pub(super) lost_leader: Option<TimedFault>,
}
