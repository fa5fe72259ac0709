//! Synchronization: every learner gets the history of the epoch, and a quorum of them establishes it
//! (`LearnerHandler.syncFollower`, `Leader.startForwarding`, `waitForNewLeaderAck`).

use alloc::string::ToString;

use bytes::Bytes;
use zabra_proto::{PacketKind, QuorumPacket};
use zabra_types::{Epoch, Zxid};

use super::learner::{Flow, Syncing};
use super::sync::{Choice, Start, View, is_beginning_of_epoch};
use super::{Leader, Phase, Stage, SyncMode};
use crate::change::in_new_leader;
use crate::context::Context;
use crate::role::Verdict;
use crate::{CloseReason, LinkId, Output, Role, Ticket};

/// The backlog that should at most be queued in front of NEWLEADER, as a fraction of `catch_up_bytes`. Once NEWLEADER is queued,
/// the learner has `initLimit` to acknowledge it and new writes wait for it in memory, so a slow link must be nearly drained.
const BACKLOG_DIVISOR: usize = 64;

/// The number of rounds spent on reaching that backlog. Under steady writes it may never be reached.
const SHORT_ROUNDS_MAX: u32 = 8;

impl Leader {
    /// A learner whose history ends with `last` may have this leader's.
    pub(super) fn synchronize(&mut self, ctx: &mut Context<'_>, link: LinkId, last: Zxid) {
        let choice = match self.view(ctx).choose(last) {
            Choice::From(start) if ctx.options.log_sync && is_much(ctx, start.after(), self.logged(ctx)) => {
                Choice::SearchLog
            }
            choice => choice,
        };
        self.begin_sync(ctx, link, last, choice, false);
    }

    /// The log on disk has been looked into.
    pub(crate) fn handle_found(&mut self, ctx: &mut Context<'_>, ticket: Ticket, floor: Option<Zxid>) {
        let waiting = self.learners.iter().find_map(|(link, learner)| match learner.phase {
            Phase::Searching { last, ticket: of } if of == ticket => Some((*link, last)),
            _ => None,
        });
        // The learner that it was for may be gone.
        let Some((link, last)) = waiting else { return };
        let view = self.view(ctx);
        let choice = match floor {
            Some(_) => view.choose_found(last, floor),
            // Memory can have what the log has not: what was committed while a database came is in a snapshot instead.
            None => match view.choose(last) {
                Choice::SearchLog => Choice::Snap,
                in_memory => in_memory,
            },
        };
        self.begin_sync(ctx, link, last, choice, floor.is_some());
    }

    /// The last transaction that may be read from the log on disk for learners.
    fn logged(&self, ctx: &Context<'_>) -> Zxid {
        self.broadcast.committed().min(ctx.state.flushed)
    }

    fn view<'a>(&self, ctx: &'a Context<'_>) -> View<'a> {
        View {
            history: &ctx.state.history,
            committed: self.broadcast.committed(),
            elected_epoch: self.elected.current_epoch,
            own_epoch: self.stage.epoch().unwrap_or_default(),
            log_sync: ctx.options.log_sync,
            force_snapshot: ctx.options.force_snapshot,
        }
    }

    /// `in_log`: the log on disk was found to have all that the learner lacks.
    fn begin_sync(&mut self, ctx: &mut Context<'_>, link: LinkId, last: Zxid, choice: Choice, in_log: bool) {
        if let Some(why) = self.refusal(ctx, link, last, choice) {
            return self.close(ctx, link, why);
        }
        let beat = self.beats.count();
        let place = self.snapshot_place(ctx, link, last);
        let logged = self.logged(ctx);
        let Some(learner) = self.learners.get_mut(&link) else { return };
        let (mode, has) = match choice {
            Choice::SearchLog => {
                let before =
                    if last < ctx.state.history.floor() { memory_begin(ctx) } else { behind(logged) };
                let ticket = ctx.ticket();
                ctx.out.push(Output::FindInLog { ticket, at: last, before });
                return learner.enter(Phase::Searching { last, ticket }, beat);
            }
            Choice::From(start) => {
                let committed = self.broadcast.committed();
                let (mode, packet) = match start {
                    Start::Diff(at) => (SyncMode::Diff, (PacketKind::Diff, committed.max(at))),
                    Start::Trunc(to) => (SyncMode::Trunc, (PacketKind::Trunc, to)),
                };
                ctx.send(link, packet.0, packet.1);
                (mode, Some(start.after()))
            }
            Choice::Snap => {
                let applied = ctx.state.applied;
                let zxid = place.unwrap_or(applied);
                ctx.send(link, PacketKind::Snap, zxid);
                ctx.out.push(Output::SendSnapshot { link });
                (SyncMode::Snap, None)
            }
        };
        let base = self.broadcast.committed();
        let sending = Some(ctx.state.applied);
        learner.enter(Phase::Syncing(Syncing { mode, sending, base, early: base, short_rounds: 0 }), beat);
        if let Some(has) = has {
            self.bring_on(ctx, link, has, in_log);
        }
    }

    /// Sends a learner what is behind `has`, the last transaction that it has or was sent: the rest and NEWLEADER if that is
    /// little and in memory, else what the log on disk has by now. Meanwhile more comes up, and so on. Should the log not be
    /// known to have it (`in_log`), memory does.
    fn bring_on(&mut self, ctx: &mut Context<'_>, link: LinkId, has: Zxid, in_log: bool) {
        let (committed, logged) = (self.broadcast.committed(), self.logged(ctx));
        let Some(learner) = self.learners.get_mut(&link) else { return };
        let is_observer = learner.is_observer();
        let Phase::Syncing(syncing) = &mut learner.phase else { return };
        let needs_log = has < ctx.state.history.floor() || in_log && is_much(ctx, has, logged);
        let is_short_round = !needs_log
            && in_log
            && has < logged
            && syncing.short_rounds < SHORT_ROUNDS_MAX
            && ctx.state.history.exceeds(has, ctx.options.catch_up_bytes / BACKLOG_DIVISOR);
        if needs_log || is_short_round {
            syncing.short_rounds += u32::from(is_short_round);
            syncing.sending = Some(logged);
            return ctx.out.push(Output::SendLog { link, after: has, before: behind(logged) });
        }
        syncing.sending = None;
        send_history(ctx, link, has, committed, is_observer);
        self.send_new_leader(ctx, link);
    }

    /// Under which zxid a learner whose history ends with `last` may get a snapshot; none if it must not get one now.
    ///
    /// A genuine learner keeps its log when it gets a snapshot, and replays what is behind the snapshot's zxid when it starts
    /// again. So the snapshot must not stand before anything the learner has and this leader has not. The beginning of the
    /// epoch does not, but only once it is established: later leaders take it to say what is before it.
    fn snapshot_place(&self, ctx: &Context<'_>, link: LinkId, last: Zxid) -> Option<Zxid> {
        let (applied, committed) = (ctx.state.applied, self.broadcast.committed());
        let replaces_log = self.learners.get(&link).is_some_and(|learner| learner.replaces_log);
        let beginning = Zxid::new(self.stage.epoch().unwrap_or_default(), 0);
        if last <= applied {
            Some(applied)
        } else if self.is_broadcasting() {
            Some(applied.max(beginning))
        } else {
            // What is committed is sent behind the snapshot.
            (replaces_log || last <= committed || is_beginning_of_epoch(last)).then_some(applied)
        }
    }

    /// Why a learner cannot be synchronized now.
    fn refusal(&self, ctx: &Context<'_>, link: LinkId, last: Zxid, choice: Choice) -> Option<CloseReason> {
        if choice == Choice::Snap && self.snapshot_place(ctx, link, last).is_none() {
            let epoch = self.stage.epoch().unwrap_or_default();
            return Some(CloseReason::AheadOfLeader(epoch, last));
        }
        let is_observer = self.learners.get(&link).is_some_and(|learner| learner.is_observer());
        let under_way = |snaps: bool| {
            let counts = self.learners.values().filter(|learner| match &learner.phase {
                Phase::Searching { .. } => !snaps,
                Phase::Syncing(syncing) => snaps == (syncing.mode == SyncMode::Snap),
                _ => false,
            });
            u32::try_from(counts.count()).unwrap_or(u32::MAX)
        };
        let was_searching =
            self.learners.get(&link).is_some_and(|learner| matches!(learner.phase, Phase::Searching { .. }));
        let full = match choice {
            Choice::Snap => under_way(true) >= ctx.options.snap_syncs_max,
            Choice::From(_) | Choice::SearchLog => {
                under_way(false) - u32::from(was_searching) >= ctx.options.diff_syncs_max
            }
        };
        (is_observer && full).then_some(CloseReason::Throttled)
    }

    /// A snapshot or part of the log has been sent.
    pub(crate) fn handle_history_sent(&mut self, ctx: &mut Context<'_>, link: LinkId) -> Verdict {
        if let Some(learner) = self.learners.get_mut(&link)
            && let Phase::Syncing(syncing) = &learner.phase
            && let Some(has) = syncing.sending
        {
            learner.heard(self.beats.count());
            // It was sent all there was when that began. What came up since, this leader has logged itself.
            self.bring_on(ctx, link, has, true);
        }
        Verdict::Stay
    }

    fn send_new_leader(&mut self, ctx: &mut Context<'_>, link: LinkId) {
        let (Some(epoch), Some(learner)) = (self.stage.epoch(), self.learners.get_mut(&link)) else { return };
        if let Phase::Syncing(syncing) = &mut learner.phase {
            syncing.base = self.broadcast.committed();
            syncing.early = syncing.base;
        }
        let members = match self.stage {
            // A genuine observer would take a change under way for done.
            Stage::Relaying { .. } => ctx.membership.committed().to_string(),
            _ => in_new_leader(ctx.membership),
        };
        ctx.send_packet(link, QuorumPacket::new_leader(epoch, Bytes::from(members)));
    }

    /// An ACK after NEWLEADER was sent and before NEWLEADER was acknowledged.
    pub(super) fn acknowledge_sync(
        &mut self,
        ctx: &mut Context<'_>,
        link: LinkId,
        zxid: Zxid,
    ) -> Result<(), CloseReason> {
        let (Some(epoch), Some(learner)) = (self.stage.epoch(), self.learners.get_mut(&link)) else {
            return Ok(());
        };
        let Phase::Syncing(syncing) = &mut learner.phase else { return Ok(()) };
        if zxid != Zxid::new(epoch, 0) {
            if is_beginning_of_epoch(zxid) {
                return Err(CloseReason::Malformed("an acknowledgement of another epoch"));
            }
            if let Some(acked) = acknowledged(ctx, epoch, syncing.early, zxid)? {
                syncing.early = acked;
            }
            return Ok(());
        }
        // Of what was sent before NEWLEADER only the committed part is certain to be on the learner's disk; the rest is
        // acknowledged by itself.
        let flow = Flow { mode: syncing.mode, acked: syncing.early, told: syncing.base, waiting: None };
        learner.enter(Phase::Acked(flow), self.beats.count());
        if let (Stage::Synchronizing { accepted, .. }, Some(follower)) = (&mut self.stage, learner.follower())
        {
            accepted.insert(follower);
            self.establish(ctx);
        } else if self.is_broadcasting() {
            self.activate(ctx, link);
            self.commit(ctx);
        }
        Ok(())
    }

    /// With a quorum that has the history durable under the new epoch, this one included, all of it is committed for ever.
    pub(super) fn establish(&mut self, ctx: &mut Context<'_>) {
        let Stage::Synchronizing { epoch, accepted, .. } = &self.stage else { return };
        if !accepted.contains(&ctx.options.id) || !ctx.is_quorum(accepted) {
            return;
        }
        let epoch = *epoch;
        ctx.apply_upto(self.broadcast.committed());
        self.enter(Stage::Leading { epoch });
        self.complete_change(ctx);
        if self.retired.is_none() {
            ctx.out.push(Output::Became(Role::Leading(epoch)));
        }
        for link in self.links_in(|phase| matches!(phase, Phase::Acked(_))) {
            self.activate(ctx, link);
        }
    }

    /// The learner may serve clients, and hears of what was committed since NEWLEADER.
    fn activate(&mut self, ctx: &mut Context<'_>, link: LinkId) {
        let committed = self.broadcast.committed();
        let Some(learner) = self.learners.get_mut(&link) else { return };
        let is_observer = learner.is_observer();
        let beat = self.beats.count();
        // The phase is taken out for a moment to move the flow on.
        let Phase::Acked(mut flow) = core::mem::replace(&mut learner.phase, Phase::Connected) else {
            unreachable!("only a learner that has acknowledged NEWLEADER is activated")
        };
        ctx.send_packet(link, QuorumPacket::up_to_date());
        if !is_observer {
            flow.tell(ctx, link, committed, self.broadcast.changes());
        }
        if let Some(follower) = learner.follower() {
            self.broadcast.note_ack(follower, flow.acked);
        }
        let votes = learner.votes(ctx.membership);
        learner.enter(Phase::Active(flow), beat);
        if votes {
            self.ask_newcomer(ctx, link);
        }
    }
}

/// Whether `zxid` moves on what a learner has acknowledged: to where. Proposals of earlier epochs may be acknowledged as well, by
/// learners that got them in synchronization, and mean nothing.
pub(super) fn acknowledged(
    ctx: &Context<'_>,
    epoch: Epoch,
    before: Zxid,
    zxid: Zxid,
) -> Result<Option<Zxid>, CloseReason> {
    if is_beginning_of_epoch(zxid) || zxid <= before {
        return Ok(None);
    }
    if zxid.epoch() != epoch || zxid > ctx.state.history.last() {
        return Err(CloseReason::Malformed("an acknowledgement of what was never proposed"));
    }
    Ok(Some(zxid))
}

/// (PROPOSAL, COMMIT) for what is in memory behind `after` and committed; to those who vote about it or could, what is not
/// committed yet as well.
fn send_history(ctx: &mut Context<'_>, link: LinkId, after: Zxid, committed: Zxid, is_observer: bool) {
    for entry in ctx.state.history.after_zxid(after) {
        let is_committed = entry.zxid <= committed;
        if !is_committed && is_observer {
            break;
        }
        let proposal = QuorumPacket::with_data(PacketKind::Proposal, entry.zxid, entry.payload.clone());
        ctx.out.push(Output::Send { link, packet: proposal });
        if is_committed {
            let commit = QuorumPacket::bare(PacketKind::Commit, entry.zxid);
            ctx.out.push(Output::Send { link, packet: commit });
        }
    }
}

/// Whether a learner lacks so much that it is better sent from the log on disk, up to `logged`, than from memory.
fn is_much(ctx: &Context<'_>, has: Zxid, logged: Zxid) -> bool {
    has < logged && ctx.state.history.exceeds(has, ctx.options.catch_up_bytes)
}

/// The end of what is read up to `last`.
fn behind(last: Zxid) -> Zxid {
    Zxid::from_raw(last.raw().saturating_add(1))
}

/// The first transaction in memory; when there is none, what is behind the last one on disk.
fn memory_begin(ctx: &Context<'_>) -> Zxid {
    let floor = ctx.state.history.floor();
    match ctx.state.history.after_zxid(floor).next() {
        Some(first) => first.zxid,
        None => behind(floor),
    }
}
