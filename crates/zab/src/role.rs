//! The result types that the election, leader and learner state machines return to `Peer`.
//!
//! The peer owns [`crate::context::State`], an `Election`, and at most one of `Leader` and `Learner`. Each
//! call into them gets its own [`Context`](crate::context::Context).
//!
//! | Call | Leader | Learner | Meaning |
//! |---|---|---|---|
//! | `begin(ctx, ..) -> Self` | × | × | Starts the role and emits `Output::Became`. All appends are flushed and no store is in flight |
//! | `handle_packet(ctx, link, packet) -> Verdict` | × | × | Packets on links that do not belong to the role are ignored |
//! | `handle_closed(ctx, link) -> Verdict` | × | × | As above |
//! | `handle_flushed(ctx) -> Verdict` | × | × | `ctx.state.flushed` has advanced |
//! | `handle_stored(ctx, ticket) -> Verdict` | × | × | Called after `handle_flushed` for any flush that the store implies |
//! | `send(ctx, link, packet)` | × | × | `Input::Send`: forwarded if the link is in the broadcast phase |
//! | `handle_deadline(ctx) -> Verdict` | × | × | May be called when nothing is due |
//! | `next_deadline(&self) -> Option<Now>` | × | × | |
//! | `established(&self) -> Option<Epoch>` | × | × | Set with `Became(Leading)`, `Following` or `Observing`; the peer then updates the vote |
//! | `end(self, ctx)` | × | × | Closes every link. Called after `Leave` and `Input::StepDown`; the peer emits `Became(Looking)` |
//! | `handle_accepted(ctx, link)` | × | | Also called for links that were waiting in the peer; their first packet follows |
//! | `handle_found(ctx, ticket, floor)` | × | | |
//! | `handle_history_sent(ctx, link) -> Verdict` | × | | |
//! | `propose(ctx, zxid, payload) -> Verdict` | × | | |
//! | `sync(ctx, learner, token)` | × | | |
//! | `handle_connected(ctx, link)`, `handle_not_connected` | | × | |
//! | `handle_snapshot_progress(ctx, link)`, `handle_snapshot_received` | | × | |
//! | `handle_cannot_truncate(ctx, ticket)` | | × | The state already records that a snapshot is needed |
//!
//! The election lives as long as the peer, because a server keeps replying to votes after it has settled:
//!
//! | Call | Meaning |
//! |---|---|
//! | `begin(ctx) -> Option<Elected>` | Starts an election. `ctx.state` is durable, and its epoch and last zxid form the vote |
//! | `handle(ctx, from, &notification) -> Option<Elected>` | In every state. While a role is ending, the peer holds back voters' notifications until `begin` |
//! | `peer_up(ctx, server)`, `peer_down(ctx, server) -> Option<Elected>` | In every state |
//! | `leave()` | A role has ended and `begin` will follow; observers are no longer directed to the old leader |
//! | `suspect(server)` | Before `begin`: `server` timed out, so the next election does not wait for it |
//! | `settled(epoch)` | The role is established: `epoch` becomes the vote's peer epoch |
//! | `handle_deadline(ctx) -> Option<Elected>`, `next_deadline` | As above |
//! | `expected()`, `leader_is_looking()` | Until `settled`: the servers that may still connect to this leader; whether this learner's leader has begun another election |
//!
//! `Some(Elected)` ends the election. The state and vote then reflect the result until the next `begin`.

use zabra_types::ServerId;

/// The decision of the leader or learner state machine after an input: keep the role or start a new election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Verdict {
    /// The role continues.
    Stay,
    /// Stop leading or following. The peer closes the role's connections, waits until all appends are on
    /// disk, and starts an election.
    Leave {
        /// The id of the leader, if it timed out. The next election does not wait for its vote, even if
        /// connections to it are still open.
        suspect: Option<ServerId>,
    },
}

impl Verdict {
    /// Stops leading or following, without marking any server as timed out.
    pub(crate) const LEAVE: Self = Self::Leave { suspect: None };
}

/// The result of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Elected {
    /// This server is the leader.
    Leading,
    /// This server follows the given leader.
    Following(ServerId),
    /// This server observes the given leader.
    Observing(ServerId),
}
