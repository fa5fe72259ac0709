//! The top-level state machine of a server, which combines its state, election and role.

#[cfg(test)]
mod arbitrary_input;
#[cfg(test)]
mod reconfig;
mod retry;
#[cfg(test)]
mod tests;
mod viability;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zabra_proto::{Notification, QuorumPacket, ServerState};
use zabra_types::{Epoch, Members, Now, ServerId, Zxid};

use crate::context::{Context, Oracle, State};
use crate::election::{Election, Vote};
use crate::leader::{Leader, LearnerStatus, ObserverMaster};
use crate::learner::{Learner, LearnerKind, Route};
use crate::membership_codec;
use crate::restore::is_restored;
use crate::rng::SplitMix64;
use crate::role::{Elected, Verdict};
use crate::round::Round;
use crate::{CloseReason, Durable, Input, LinkId, Membership, Options, Output, Role, StoreOp, Ticket};

use retry::Retry;
use viability::RoleViability;

/// The maximum number of learner links that may wait for this server's election to end. Further links are
/// closed.
const WAITING_MAX: usize = 256;
/// How long a learner's connection may wait for this server's election to end, as a multiple of
/// `finalize_wait`. If this server has not been elected by then, the learner connected because of an outdated
/// election result. Closing the connection makes the learner vote again, and the election may need that vote.
const WAITING_FACTOR: u32 = 5;

/// The Zab state machine of one server in an ensemble.
///
/// ```text
///            ┌────────────────────── Leave ◄─────────────────────┐
///            ▼                                                   │
///  start ► Looking ── elected ──► PreparingToLead ► Leading      │ what was appended is flushed, then
///            ▲    └─ elected ──► Synchronizing ► Following ──────┤ the next election begins
///            └────── flushed ◄──────────── or Observing ─────────┘
/// ```
///
/// If a reconfiguration ends a role and designates the next leader, the next role starts without an election.
///
/// The caller passes events to [`Self::handle`], calls [`Self::handle_deadline`] when [`Self::next_deadline`]
/// is reached, and executes the outputs in order. Inputs from other servers may be arbitrary. Inputs that
/// respond to outputs must be accurate: reporting a flush of a transaction that was never appended is a fault
/// that stops the server.
#[derive(Debug)]
pub struct Peer {
    data: PeerData,
    election: Election,
    role_state: RoleState,
    /// Learners that connected before this server became leader, because they learned the election result
    /// first.
    waiting: BTreeMap<LinkId, WaitingLink>,
    /// Whether the election code has been notified (through `Election::settled`) that this server is now
    /// serving as leader, follower or observer.
    settled: bool,
    /// Detects when the attempt to lead or follow can no longer succeed, so that a new election can start
    /// early.
    viability: RoleViability,
    retry: Retry,
    rng: SplitMix64,
}

/// The options, membership and protocol state that the leader or learner code borrows while handling an
/// input.
#[derive(Debug)]
struct PeerData {
    options: Options,
    membership: Membership,
    state: State,
}

#[derive(Debug)]
enum RoleState {
    Looking,
    /// This server has stopped leading, following or observing, and is waiting for its log to be flushed. The
    /// next election starts only afterwards, because the server's vote must reflect what is on disk.
    Leaving(Leaving),
    Leading(Leader),
    Learning(Learner),
}

#[derive(Debug)]
struct Leaving {
    /// The pending flush, or `None` once it has completed.
    ticket: Option<Ticket>,
    /// The earliest time at which the next election may start. Observers delay their election, because many
    /// observers may have lost the same leader at once.
    not_before: Now,
    /// The latest election notification received from each voter while waiting for the next election to
    /// start. They are kept because voters do not repeat them.
    notifications: BTreeMap<ServerId, Notification>,
    /// The next leader, if a reconfiguration designated one. In that case there is no election.
    successor: Option<ServerId>,
}

/// A learner's connection that is waiting for this server's election to end, with the first packet received
/// on it. A learner sends nothing more until it gets a response.
#[derive(Debug)]
struct WaitingLink {
    until: Now,
    first_packet: Option<QuorumPacket>,
}

impl RoleState {
    fn observer_master(&mut self) -> Option<&mut ObserverMaster> {
        match self {
            Self::Learning(learner) => learner.observer_master(),
            _ => None,
        }
    }
}

impl PeerData {
    fn context<'a>(&'a mut self, now: Now, out: &'a mut Vec<Output>) -> Context<'a> {
        Context { now, options: &self.options, membership: &mut self.membership, state: &mut self.state, out }
    }
}

impl Peer {
    /// Creates a peer from the state recovered at startup.
    ///
    /// `recent` is the tail of the log, in ascending order without gaps, up to `durable.last_zxid`. It may be
    /// empty; learners that need older transactions are served from disk. The whole log must have been
    /// applied. `seed` seeds the random delays.
    pub fn new(
        options: Options,
        membership: Membership,
        durable: Durable,
        recent: Vec<(Zxid, Bytes)>,
        seed: u64,
    ) -> Self {
        let election = Election::new(options.id, &durable);
        let state = State::new(&durable, recent);
        Self {
            data: PeerData { options, membership, state },
            election,
            role_state: RoleState::Looking,
            waiting: BTreeMap::new(),
            settled: false,
            viability: RoleViability::default(),
            retry: Retry::default(),
            rng: SplitMix64(seed),
        }
    }

    /// Injects a deliberate bug. Must be called before any other method.
    #[cfg(feature = "testing")]
    pub fn sabotage(&mut self, sabotage: crate::Sabotage) {
        self.data.state.sabotage(sabotage);
    }

    /// Starts the first election. Must be called once, before the first input.
    pub fn start(&mut self, now: Now, out: &mut Vec<Output>) {
        self.start_election(now, BTreeMap::new(), None, out);
        self.consult_oracle(now, out);
    }

    /// Handles an input and appends the resulting outputs to `out`.
    pub fn handle(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        let verdict = match input {
            Input::Notified { from, notification } => self.handle_notified(now, from, notification, out),
            Input::PeerUp(server) => {
                self.election.peer_up(&mut self.data.context(now, out), server);
                Verdict::Stay
            }
            Input::PeerDown(server) => {
                let elected = self.election.peer_down(&mut self.data.context(now, out), server);
                self.assume_role(now, elected, out)
            }
            Input::Accepted(link) => {
                self.handle_accepted(now, link, out);
                Verdict::Stay
            }
            Input::AcceptedObserver(link) => {
                let ctx = &mut self.data.context(now, out);
                match self.role_state.observer_master() {
                    Some(master) => master.handle_accepted(ctx, link),
                    None => ctx.close(link, CloseReason::NotFollowing),
                }
                Verdict::Stay
            }
            Input::OracleAnswered { ticket, grants } => self.handle_oracle(now, ticket, grants, out),
            Input::Packet { link, packet } => self.handle_packet(now, link, packet, out),
            Input::Closed(link) => match self.waiting.remove(&link) {
                Some(_) => Verdict::Stay,
                None => self.handle_closed(now, link, out),
            },
            Input::Flushed(zxid) => {
                self.data.state.note_flushed(zxid);
                self.handle_flushed(now, out)
            }
            Input::Stored(ticket) => self.handle_stored(now, ticket, out),
            Input::CannotTruncate(ticket) => {
                self.data.state.note_cannot_truncate(ticket);
                match &mut self.role_state {
                    RoleState::Learning(learner) => {
                        learner.handle_cannot_truncate(&mut self.data.context(now, out), ticket)
                    }
                    _ => Verdict::Stay,
                }
            }
            Input::StepDown => match self.role_state {
                RoleState::Leading(_) | RoleState::Learning(_) => Verdict::LEAVE,
                RoleState::Looking | RoleState::Leaving(_) => Verdict::Stay,
            },
            Input::Connected(_)
            | Input::NotConnected(_)
            | Input::SnapshotProgress(_)
            | Input::SnapshotReceived(_) => self.handle_as_learner(now, input, out),
            Input::HistorySent(_) | Input::FoundInLog { .. } | Input::Propose { .. } | Input::Sync { .. } => {
                self.handle_as_leader(now, input, out)
            }
            Input::Send { link, packet } => {
                let ctx = &mut self.data.context(now, out);
                match &mut self.role_state {
                    RoleState::Leading(leader) => leader.send(ctx, link, packet),
                    RoleState::Learning(learner) => learner.send(ctx, link, packet),
                    RoleState::Looking | RoleState::Leaving(_) => {}
                }
                Verdict::Stay
            }
        };
        self.apply_verdict(now, verdict, out);
        self.consult_oracle(now, out);
        self.leave_if_not_viable(now, out);
    }

    /// Makes this server propose an epoch above `epoch` the next time it is elected, provided that its
    /// history then ends with a restored database. The condition prevents an epoch jump after a failed
    /// restore, which archives would mistake for a successful restore.
    pub fn lead_above(&mut self, epoch: Epoch) {
        self.data.state.restore_epoch = epoch;
    }

    /// Returns whether [`Self::replace_history`] may be called with `zxid`: this server is the established
    /// leader of the zxid's epoch, has proposed only earlier zxids, and is not changing the membership.
    pub fn may_replace_history(&self, zxid: Zxid) -> bool {
        let PeerData { state, membership, .. } = &self.data;
        self.role() == Role::Leading(zxid.epoch())
            && is_restored(zxid)
            && state.history.last().next().is_some_and(|next| next < zxid)
            && membership.proposed().is_none()
            && !state.is_storing()
    }

    /// Replaces this leader's history with a database that the caller has stored durably under `zxid`, and
    /// starts an election.
    ///
    /// To the protocol, the database is a proposal that only the leader has logged. If this server wins the
    /// election, the database is the history of the next epoch, and every learner needs a snapshot. If another
    /// server wins, this server is the one that needs a snapshot, and no committed transaction is lost.
    ///
    /// # Panics
    /// Panics unless [`Self::may_replace_history`] holds.
    pub fn replace_history(&mut self, now: Now, zxid: Zxid, out: &mut Vec<Output>) {
        assert!(self.may_replace_history(zxid), "this server cannot replace its history with {zxid}");
        self.data.state.replace_history(zxid);
        self.data.state.note_flushed(zxid);
        self.leave(now, out);
    }

    /// Returns the deadline for the next call to [`Self::handle_deadline`]. The deadline may change after any
    /// input.
    pub fn next_deadline(&self) -> Option<Now> {
        let part = match &self.role_state {
            RoleState::Looking => None,
            RoleState::Leaving(leaving) => leaving.ticket.is_none().then_some(leaving.not_before),
            RoleState::Leading(leader) => leader.next_deadline(),
            RoleState::Learning(learner) => learner.next_deadline(),
        };
        let waiting = self.waiting.values().map(|waiting| waiting.until).min();
        let prospect = self.viability.next_deadline(&self.data);
        let oracle = self.data.state.oracle.next_deadline();
        [self.election.next_deadline(), part, waiting, prospect, oracle].into_iter().flatten().min()
    }

    /// Handles expired deadlines, if there are any.
    pub fn handle_deadline(&mut self, now: Now, out: &mut Vec<Output>) {
        self.waiting.retain(|link, waiting| {
            let may_wait = now < waiting.until;
            if !may_wait {
                out.push(Output::Close { link: *link, why: CloseReason::NotLeading });
            }
            may_wait
        });
        let verdict = match &mut self.role_state {
            RoleState::Looking => Verdict::Stay,
            RoleState::Leaving(_) => {
                self.start_election_when_ready(now, out);
                Verdict::Stay
            }
            RoleState::Leading(leader) => leader.handle_deadline(&mut self.data.context(now, out)),
            RoleState::Learning(learner) => learner.handle_deadline(&mut self.data.context(now, out)),
        };
        self.apply_verdict(now, verdict, out);
        let elected = self.election.handle_deadline(&mut self.data.context(now, out));
        let verdict = self.assume_role(now, elected, out);
        self.apply_verdict(now, verdict, out);
        self.consult_oracle(now, out);
        self.leave_if_not_viable(now, out);
    }

    /// Returns this server's role.
    pub fn role(&self) -> Role {
        match &self.role_state {
            RoleState::Looking | RoleState::Leaving(_) => Role::Looking,
            RoleState::Leading(leader) => leader.established().map_or(Role::PreparingToLead, Role::Leading),
            RoleState::Learning(learner) => learner.role(),
        }
    }

    /// Returns this server's current vote, or the result of the last election.
    pub fn vote(&self) -> Vote {
        self.election.vote()
    }

    /// Returns the state that this server reports to its peers.
    pub fn server_state(&self) -> ServerState {
        self.election.state()
    }

    /// Returns the highest epoch accepted from a prospective leader (`acceptedEpoch`). The write to disk may
    /// still be pending.
    pub fn accepted_epoch(&self) -> Epoch {
        self.data.state.accepted_epoch
    }

    /// Returns the epoch of the last leader that this server fully synchronized with (`currentEpoch`). The
    /// write to disk may still be pending.
    pub fn current_epoch(&self) -> Epoch {
        self.data.state.current_epoch
    }

    /// Returns the last zxid appended, or [`Zxid::NONE`] if data may be missing.
    pub fn last_zxid(&self) -> Zxid {
        self.data.state.last_zxid()
    }

    /// Returns the last zxid flushed to this server's disk.
    pub fn flushed(&self) -> Zxid {
        self.data.state.flushed
    }

    /// Returns the last zxid applied to the tree.
    pub fn applied(&self) -> Zxid {
        self.data.state.applied
    }

    /// Returns the ensemble's membership.
    pub fn membership(&self) -> &Membership {
        &self.data.membership
    }

    /// Returns whether this server is the leader and a quorum of `members` is connected and synchronized
    /// (`Leader.isQuorumSynced`). If not, a reconfiguration to `members` would stall the ensemble.
    pub fn is_quorum_synced(&self, members: &Members) -> bool {
        match &self.role_state {
            RoleState::Leading(leader) => leader.is_quorum_synced(self.data.options.id, members),
            _ => false,
        }
    }

    /// Returns the learners of this leader, or the observers served by this follower.
    pub fn learners(&self) -> impl Iterator<Item = LearnerStatus> {
        let leader = match &self.role_state {
            RoleState::Leading(leader) => Some(leader),
            RoleState::Learning(learner) => learner.observers(),
            _ => None,
        };
        leader.into_iter().flat_map(|leader| leader.learners(&self.data.membership))
    }

    /// Returns the server that this one receives transactions from: its leader or its observer master.
    pub fn learner_master(&self) -> Option<ServerId> {
        match &self.role_state {
            RoleState::Learning(learner) => Some(learner.master()),
            _ => None,
        }
    }

    /// Returns whether this server, one of two voters, has lost contact with the other and depends on the
    /// quorum oracle (`oraclePath`).
    pub fn needs_oracle(&self) -> bool {
        self.data.state.oracle.next_deadline().is_some()
    }

    /// Panics if an invariant is violated. Simulators and tests may call this after any input.
    pub fn check(&self) {
        let PeerData { state, .. } = &self.data;
        state.check();
        match &self.role_state {
            RoleState::Looking => state.check_settled(),
            RoleState::Leaving(leaving) => assert!(leaving.ticket.is_none() || state.is_storing()),
            RoleState::Leading(leader) => leader.check(state),
            RoleState::Learning(learner) => learner.check(state),
        }
        assert!(
            matches!(self.role_state, RoleState::Looking | RoleState::Leaving(_)) || self.waiting.is_empty()
        );
        assert!(self.waiting.len() <= WAITING_MAX);
    }

    fn handle_notified(
        &mut self,
        now: Now,
        from: ServerId,
        notification: Notification,
        out: &mut Vec<Output>,
    ) -> Verdict {
        if self.learn_members(now, &notification, out) {
            // The votes so far were cast under a different membership.
            self.leave(now, out);
        }
        match &mut self.role_state {
            RoleState::Leaving(leaving) if self.data.membership.is_voter(from) => {
                leaving.notifications.insert(from, notification);
                Verdict::Stay
            }
            _ => {
                let elected = self.election.handle(&mut self.data.context(now, out), from, &notification);
                self.assume_role(now, elected, out)
            }
        }
    }

    /// Adopts a newer membership from an election notification, and returns whether anything changed. This
    /// lets a server in the LOOKING state catch up if it is new or has missed a reconfiguration. An
    /// uncommitted membership is adopted only if it can affect the election, by making this server or the
    /// sender's candidate a voter or eligible to lead.
    fn learn_members(&mut self, now: Now, notification: &Notification, out: &mut Vec<Output>) -> bool {
        if !self.data.options.reconfig || !matches!(self.role_state, RoleState::Looking) {
            return false;
        }
        let own = self.data.options.id;
        let ctx = &mut self.data.context(now, out);
        if let Some(members) =
            membership_codec::newer_in_vote(notification, ctx.membership.committed().version)
        {
            ctx.activate_members(members);
            return true;
        }
        // A leader sends its membership to all other servers, which cannot reach it at a wildcard address.
        if let Some(members) = membership_codec::with_own_name(ctx.membership.committed(), own, notification)
        {
            ctx.activate_members(members);
            return true;
        }
        // Whether `members` newly makes `server` a voter, or gives it the weight needed to be elected.
        let gives_more = |members: &Members, server| {
            members.is_voter(server) && !ctx.membership.is_voter(server)
                || members.is_electable(server) && !ctx.membership.is_electable(server)
        };
        match membership_codec::proposed_in_vote(notification, ctx.membership.latest().version) {
            Some(members) if gives_more(&members, own) || gives_more(&members, notification.leader) => {
                ctx.propose_members(members);
                true
            }
            _ => false,
        }
    }

    fn handle_accepted(&mut self, now: Now, link: LinkId, out: &mut Vec<Output>) {
        let limit = self.data.options.finalize_wait * WAITING_FACTOR;
        let ctx = &mut self.data.context(now, out);
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.handle_accepted(ctx, link),
            RoleState::Looking | RoleState::Leaving(_) if self.waiting.len() < WAITING_MAX => {
                self.waiting.insert(link, WaitingLink { until: now + limit, first_packet: None });
            }
            RoleState::Looking | RoleState::Leaving(_) | RoleState::Learning(_) => {
                ctx.close(link, CloseReason::NotLeading)
            }
        }
    }

    fn handle_packet(
        &mut self,
        now: Now,
        link: LinkId,
        packet: QuorumPacket,
        out: &mut Vec<Output>,
    ) -> Verdict {
        let ctx = &mut self.data.context(now, out);
        match (&mut self.role_state, self.waiting.get_mut(&link)) {
            (_, Some(waiting)) if waiting.first_packet.is_some() => {
                ctx.close(link, CloseReason::Unexpected(packet.kind));
                self.waiting.remove(&link);
                Verdict::Stay
            }
            (_, Some(waiting)) => {
                waiting.first_packet = Some(packet);
                Verdict::Stay
            }
            (RoleState::Leading(leader), None) => leader.handle_packet(ctx, link, packet),
            (RoleState::Learning(learner), None) => learner.handle_packet(ctx, link, packet),
            (RoleState::Looking | RoleState::Leaving(_), None) => Verdict::Stay,
        }
    }

    fn handle_closed(&mut self, now: Now, link: LinkId, out: &mut Vec<Output>) -> Verdict {
        let ctx = &mut self.data.context(now, out);
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.handle_closed(ctx, link),
            RoleState::Learning(learner) => learner.handle_closed(ctx, link),
            RoleState::Looking | RoleState::Leaving(_) => Verdict::Stay,
        }
    }

    fn handle_flushed(&mut self, now: Now, out: &mut Vec<Output>) -> Verdict {
        let ctx = &mut self.data.context(now, out);
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.handle_flushed(ctx),
            RoleState::Learning(learner) => learner.handle_flushed(ctx),
            RoleState::Looking | RoleState::Leaving(_) => Verdict::Stay,
        }
    }

    fn handle_stored(&mut self, now: Now, ticket: Ticket, out: &mut Vec<Output>) -> Verdict {
        if self.data.state.note_stored(ticket) {
            let verdict = self.handle_flushed(now, out);
            self.apply_verdict(now, verdict, out);
        }
        let ctx = &mut self.data.context(now, out);
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.handle_stored(ctx, ticket),
            RoleState::Learning(learner) => learner.handle_stored(ctx, ticket),
            RoleState::Leaving(leaving) => {
                leaving.ticket.take_if(|awaited| *awaited == ticket);
                self.start_election_when_ready(now, out);
                Verdict::Stay
            }
            RoleState::Looking => Verdict::Stay,
        }
    }

    /// Handles an input that is meant for a follower or observer. If this server no longer has that role, the
    /// input needs no cleanup, because the connection to the leader is already closed.
    fn handle_as_learner(&mut self, now: Now, input: Input, out: &mut Vec<Output>) -> Verdict {
        let ctx = &mut self.data.context(now, out);
        match (&mut self.role_state, input) {
            (RoleState::Learning(learner), Input::Connected(link)) => learner.handle_connected(ctx, link),
            (RoleState::Learning(learner), Input::NotConnected(link)) => {
                learner.handle_not_connected(ctx, link)
            }
            (RoleState::Learning(learner), Input::SnapshotProgress(link)) => {
                learner.handle_snapshot_progress(ctx, link);
                Verdict::Stay
            }
            (RoleState::Learning(learner), Input::SnapshotReceived(link)) => {
                learner.handle_snapshot_received(ctx, link)
            }
            (_, Input::Connected(link)) => {
                ctx.close(link, CloseReason::NotFollowing);
                Verdict::Stay
            }
            _ => Verdict::Stay,
        }
    }

    /// Handles an input that is meant for a leader or observer master. Requests and proposals left over from
    /// an earlier term as leader are dropped.
    fn handle_as_leader(&mut self, now: Now, input: Input, out: &mut Vec<Output>) -> Verdict {
        let ctx = &mut self.data.context(now, out);
        let RoleState::Leading(leader) = &mut self.role_state else {
            match (self.role_state.observer_master(), input) {
                (Some(master), Input::HistorySent(link)) => master.handle_history_sent(ctx, link),
                (Some(master), Input::FoundInLog { ticket, floor }) => {
                    master.handle_found(ctx, ticket, floor)
                }
                _ => {}
            }
            return Verdict::Stay;
        };
        match input {
            Input::HistorySent(link) => leader.handle_history_sent(ctx, link),
            Input::FoundInLog { ticket, floor } => {
                leader.handle_found(ctx, ticket, floor);
                Verdict::Stay
            }
            Input::Propose { zxid, payload } => leader.propose(ctx, zxid, payload),
            Input::Sync { learner, token } => {
                leader.sync(ctx, learner, token);
                Verdict::Stay
            }
            _ => Verdict::Stay,
        }
    }

    fn handle_oracle(&mut self, now: Now, ticket: Ticket, grants: bool, out: &mut Vec<Output>) -> Verdict {
        let ctx = &mut self.data.context(now, out);
        if !ctx.note_oracle(ticket, grants) {
            return Verdict::Stay;
        }
        if let RoleState::Leading(leader) = &mut self.role_state {
            leader.handle_granted(ctx);
            return Verdict::Stay;
        }
        let elected = ctx.partner().and_then(|partner| self.election.handle_granted(ctx, partner));
        if elected.is_some() { self.lead(now, out) } else { Verdict::Stay }
    }

    /// Queries the quorum oracle while this server, one of two voters, has no contact with the other.
    /// Otherwise discards any earlier oracle response.
    fn consult_oracle(&mut self, now: Now, out: &mut Vec<Output>) {
        if !self.data.options.oracle {
            return;
        }
        let ctx = &mut self.data.context(now, out);
        match (&self.role_state, ctx.partner()) {
            (RoleState::Looking, Some(_)) if !ctx.state.data_missing => ctx.consult_oracle(Round::default()),
            (RoleState::Leading(leader), Some(partner)) if leader.needs_oracle(ctx, partner) => {
                ctx.consult_oracle(leader.round());
            }
            _ => ctx.state.oracle = Oracle::default(),
        }
    }

    /// Stays in the current role or leaves it for a new election, as `verdict` says.
    fn apply_verdict(&mut self, now: Now, verdict: Verdict, out: &mut Vec<Output>) {
        match verdict {
            Verdict::Stay => self.report_established(),
            Verdict::Leave { suspect } => {
                if let Some(suspect) = suspect {
                    self.election.suspect(suspect);
                }
                self.leave(now, out);
            }
        }
    }

    /// Starts a new election if the attempt to lead or follow can no longer succeed.
    fn leave_if_not_viable(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.viability.should_leave(&self.data.context(now, out), &self.role_state, &self.election) {
            self.apply_verdict(now, Verdict::LEAVE, out);
        }
    }

    fn report_established(&mut self) {
        let established = match &self.role_state {
            RoleState::Leading(leader) => leader.established(),
            RoleState::Learning(learner) => learner.established(),
            RoleState::Looking | RoleState::Leaving(_) => None,
        };
        if let Some(epoch) = established.filter(|_| !self.settled) {
            self.election.settled(epoch);
            self.settled = true;
            self.retry.reset();
        }
    }

    fn leave(&mut self, now: Now, out: &mut Vec<Output>) {
        self.viability = RoleViability::default();
        self.data.state.oracle = Oracle::default();
        let (was_looking, successor) = match &self.role_state {
            RoleState::Looking | RoleState::Leaving(_) => (true, None),
            RoleState::Leading(leader) => (false, leader.successor()),
            RoleState::Learning(learner) => (false, learner.successor()),
        };
        let observed = matches!(self.role_state, RoleState::Learning(_))
            && successor.is_none()
            && !self.data.membership.is_voter(self.data.options.id);
        let wait = if observed { self.rng.below(self.data.options.observer_delay) } else { Duration::ZERO };
        let leaving =
            Leaving { ticket: None, not_before: now + wait, notifications: BTreeMap::new(), successor };
        let ctx = &mut self.data.context(now, out);
        match core::mem::replace(&mut self.role_state, RoleState::Leaving(leaving)) {
            RoleState::Leading(leader) => leader.end(ctx),
            RoleState::Learning(learner) => learner.end(ctx),
            RoleState::Looking | RoleState::Leaving(_) => {}
        }
        self.election.leave();
        self.settled = false;
        if !was_looking {
            ctx.out.push(Output::Became(Role::Looking));
        }
        // An interrupted synchronization may have appended transactions from an epoch after `currentEpoch`.
        // The leader sent them in order, so all earlier transactions are present too, and `currentEpoch` can
        // be raised to match. Startup does the same.
        let epoch = ctx.state.history.last().epoch();
        if epoch > ctx.state.current_epoch {
            ctx.store(StoreOp::CurrentEpoch(epoch));
        }
        let ticket = ctx.store(StoreOp::Flush);
        if let RoleState::Leaving(leaving) = &mut self.role_state {
            leaving.ticket = Some(ticket);
        }
    }

    fn start_election_when_ready(&mut self, now: Now, out: &mut Vec<Output>) {
        if let RoleState::Leaving(leaving) = &mut self.role_state
            && leaving.ticket.is_none()
            && leaving.not_before <= now
        {
            let (heard, successor) = (core::mem::take(&mut leaving.notifications), leaving.successor);
            self.start_election(now, heard, successor, out);
        }
    }

    /// Starts an election, or adopts `successor` as the leader if there is one.
    fn start_election(
        &mut self,
        now: Now,
        notifications: BTreeMap<ServerId, Notification>,
        successor: Option<ServerId>,
        out: &mut Vec<Output>,
    ) {
        self.role_state = RoleState::Looking;
        let ctx = &mut self.data.context(now, out);
        let elected = match successor {
            Some(leader) => Some(self.election.appoint(ctx, leader)),
            None => self.election.begin(ctx),
        };
        let verdict = self.assume_role(now, elected, out);
        self.apply_verdict(now, verdict, out);
        for (from, notification) in notifications {
            let verdict = self.handle_notified(now, from, notification, out);
            self.apply_verdict(now, verdict, out);
        }
    }

    /// Starts the role given by the election result, if there is one.
    fn assume_role(&mut self, now: Now, elected: Option<Elected>, out: &mut Vec<Output>) -> Verdict {
        let Some(elected) = elected else { return Verdict::Stay };
        // This election was decided by votes, so any earlier permission from the quorum oracle no longer
        // applies.
        self.data.state.oracle = Oracle::default();
        let ctx = &mut self.data.context(now, out);
        let (leader, kind) = match elected {
            // Others may still report this server as their leader although it has since lost its data.
            Elected::Leading if ctx.state.data_missing => return Verdict::LEAVE,
            Elected::Leading => return self.lead(now, out),
            Elected::Following(leader) => (leader, LearnerKind::Follower),
            Elected::Observing(leader) => (leader, LearnerKind::Observer),
        };
        for link in core::mem::take(&mut self.waiting).into_keys() {
            ctx.close(link, CloseReason::NotLeading);
        }
        let route = Route::choose(ctx, leader, kind, &mut self.rng);
        let pause = self.retry.attempt(self.election.vote(), ctx.options.tick);
        self.role_state = RoleState::Learning(Learner::begin(ctx, leader, kind, route, pause));
        Verdict::Stay
    }

    fn lead(&mut self, now: Now, out: &mut Vec<Output>) -> Verdict {
        self.role_state = RoleState::Leading(Leader::begin(&mut self.data.context(now, out)));
        let first_packets: Vec<_> = core::mem::take(&mut self.waiting)
            .into_iter()
            .filter_map(|(link, waiting)| {
                self.handle_accepted(now, link, out);
                waiting.first_packet.map(|packet| (link, packet))
            })
            .collect();
        for (link, packet) in first_packets {
            let verdict = self.handle_packet(now, link, packet, out);
            self.apply_verdict(now, verdict, out);
        }
        Verdict::Stay
    }
}
