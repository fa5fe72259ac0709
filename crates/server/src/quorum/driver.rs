//! Drives the Zab peer: feeds it inputs and executes its outputs.
//!
//! Outputs are executed in order while `serving_state` is locked. An input that arises meanwhile, such as the
//! proposal for a forwarded request, is queued until all outputs have been executed.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::{trace, warn};
use zabra_net::quorum::links::{Batch, Links};
use zabra_node::ServingRole;
use zabra_proto::{PacketKind, TxnType, decode_txn_header};
use zabra_system::Clock;
use zabra_tree::Tree;
use zabra_types::{Epoch, Now, ServerId, WallTime};
use zabra_zab::{Input, LinkId, Output, Role, TransferError};

use super::age::age_ms;
use super::failover::{self, TransferFailure};
use super::{integrity, members, namespaces, replacement, requests, role_log};
use crate::apply::commit::{self, DeferredWork};
use crate::state::ensemble::{Ensemble, Member, RoleSince};
use crate::state::serving::ServingState;
use crate::state::storage::LogOp;
use crate::state::{self, Core, FailOnPanic};
use crate::stats::{BufferedMeter, ServerStats, millis};

/// The number of ephemeral znodes from which closing their session takes far longer than sending a packet.
const SLOW_CLOSE_ZNODES: usize = 1000;

/// Feeds `inputs` to the Zab state machine and executes the outputs that it produces.
pub(crate) fn handle_inputs(core: &Core, inputs: impl IntoIterator<Item = Input>) {
    let mut after = DeferredWork::default();
    {
        let mut serving_state = core.serving_state.lock();
        serving_state.serving.inputs.extend(inputs);
        run_peer(core, &mut serving_state, &mut after);
    }
    flush_queues(core);
    after.run(core);
}

/// Starts sending the queued packets to the other servers, then starts writing the queued transactions to the
/// local log. Sending first lets the other servers write to disk in parallel with this one. The caller must
/// hold no lock.
fn flush_queues(core: &Core) {
    if let Some(links) = core.ensemble.as_ref().and_then(Ensemble::links) {
        links.flush();
    }
    core.storage.log_queue.start();
}

/// Feeds the queued inputs to the Zab peer and executes its outputs. The caller must hold the `serving_state`
/// lock and no other.
fn run_peer(core: &Core, serving_state: &mut ServingState, after: &mut DeferredWork) {
    let (Some(ensemble), Some(member)) = (&core.ensemble, &mut serving_state.member) else { return };
    let _guard = FailOnPanic { core, part: "the Zab state machine" };
    let mut inputs = mem::take(&mut member.inputs);
    let mut outputs = mem::take(&mut member.outputs);
    let mut executor = OutputExecutor::new(core, ensemble, after);
    while !serving_state.serving.inputs.is_empty() {
        serving_state.report_quotas(&core.stats);
        mem::swap(&mut serving_state.serving.inputs, &mut inputs);
        // Measure proposal latency only once synced, because transactions received while catching up are old.
        let is_synced = matches!(serving_state.serving.role(), ServingRole::Learning(_));
        record_inputs(&core.stats, &inputs, is_synced.then_some(executor.wall));
        for input in inputs.drain(..) {
            let Some(member) = &mut serving_state.member else { return };
            if executor.is_current(&input) {
                member.peer.handle(executor.now, input, &mut outputs);
            }
            for output in outputs.drain(..) {
                executor.execute(serving_state, output);
            }
        }
        executor.finish_batch(serving_state);
    }
    if let Some(member) = &mut serving_state.member {
        member.inputs = inputs;
        member.outputs = outputs;
        ensemble.timer.arm(member.peer.next_deadline());
        if let Some(links) = ensemble.links() {
            links.note_flushed(member.peer.flushed());
        }
        core.memory.set_shared_max(member.peer.shared_data_limit());
    }
}

/// Starts the Zab state machine and executes its initial outputs.
pub(super) fn start_peer(core: &Core) {
    call_peer(core, |member, now, outputs| member.peer.start(now, outputs));
}

/// Lets the Zab state machine handle its timeouts, if its next deadline has passed.
fn handle_peer_deadline(core: &Core) {
    call_peer(core, |member, now, outputs| {
        if member.peer.next_deadline().is_some_and(|deadline| deadline <= now) {
            member.peer.handle_deadline(now, outputs);
        }
    });
}

/// Hands the leadership to `to`, or to the best follower, and returns the new leader.
pub(crate) async fn transfer_leadership(
    core: &Core,
    to: Option<ServerId>,
    timeout: Duration,
) -> Result<ServerId, TransferFailure> {
    let mut started = Err(TransferError::NotLeader);
    call_peer(core, |member, now, outputs| started = member.peer.transfer(now, to, outputs));
    let to = started.map_err(TransferFailure::Refused)?;
    failover::wait_for_successor(core, to, timeout).await.map(|()| to)
}

/// Gives up this member's history. Returns false unless the member has a conflict and no leader.
pub(crate) fn abandon_history(core: &Core) -> bool {
    let mut is_abandoned = false;
    call_peer(core, |member, now, outputs| is_abandoned = member.peer.abandon_history(now, outputs));
    is_abandoned
}

/// Continues with the data that is left. Returns false unless the member reports a loss or an election that can continue.
pub(crate) fn accept_loss(core: &Core) -> bool {
    let mut is_accepted = false;
    call_peer(core, |member, now, outputs| is_accepted = member.peer.accept_loss(now, outputs));
    is_accepted
}

pub(super) fn call_peer(core: &Core, call: impl FnOnce(&mut Member, Now, &mut Vec<Output>)) {
    let Some(ensemble) = &core.ensemble else { return };
    let mut after = DeferredWork::default();
    {
        let mut serving_state = core.serving_state.lock();
        let mut outputs = Vec::new();
        let Some(member) = &mut serving_state.member else { return };
        let _guard = FailOnPanic { core, part: "the Zab state machine" };
        call(member, core.clock.now(), &mut outputs);
        let mut executor = OutputExecutor::new(core, ensemble, &mut after);
        for output in outputs {
            executor.execute(&mut serving_state, output);
        }
        executor.finish_batch(&mut serving_state);
        drop(executor);
        run_peer(core, &mut serving_state, &mut after);
    }
    flush_queues(core);
    after.run(core);
}

/// Installs the restored `tree`, which is already on disk, as this leader's database, and starts an election
/// for an epoch higher than `epoch`. The caller must hold the `serving_state` lock and must have checked
/// [`Peer::may_replace_history`](zabra_zab::Peer::may_replace_history). After releasing the lock, it must
/// call [`handle_inputs`].
///
/// Returns the links to the learners, which the caller must close. If they closed at once, the followers could
/// elect one of themselves before this server's vote arrives.
pub(crate) fn adopt_restored(
    core: &Core,
    serving_state: &mut ServingState,
    tree: Tree,
    epoch: Epoch,
) -> Vec<LinkId> {
    let (Some(ensemble), Some(member)) = (&core.ensemble, &mut serving_state.member) else {
        return Vec::new();
    };
    let (zxid, mut outputs, mut links) = (tree.last_zxid(), Vec::new(), Vec::new());
    member.peer.lead_above(epoch);
    member.peer.replace_history(core.clock.now(), zxid, &mut outputs);
    // No transaction is applied here, so no work is deferred.
    let mut after = DeferredWork::default();
    let mut executor = OutputExecutor::new(core, ensemble, &mut after);
    for output in outputs {
        match output {
            Output::Close { link, .. } => links.push(link),
            output => executor.execute(serving_state, output),
        }
    }
    executor.finish_batch(serving_state);
    // The change of role has disconnected all clients, so no old session reads the restored data.
    replacement::swap_tree(core, tree);
    if let Some(feed) = &core.feed {
        feed.continue_after_restore(zxid);
    }
    *ensemble.base.lock() = zxid;
    links
}

/// Runs a loop that passes client requests to the Zab state machine in batches, until the task is dropped.
/// All requests that are ready at the same time form one batch, which needs only one packet to each server
/// and one fsync on each disk.
pub(super) async fn run_input_batches(core: Arc<Core>) {
    let Some(ensemble) = &core.ensemble else { return };
    loop {
        ensemble.inputs_queued.notified().await;
        // Let all ready tasks run first, so that their requests join the batch.
        yield_now().await;
        handle_inputs(&core, []);
    }
}

/// Runs the timer loop of the Zab state machine: sleeps until its next deadline and then lets it handle the
/// timeout. Runs until the task is dropped.
pub(super) async fn run_timer(core: Arc<Core>) {
    let Some(ensemble) = &core.ensemble else { return };
    loop {
        let armed = ensemble.timer.armed.load(SeqCst);
        if armed == u64::MAX {
            ensemble.timer.changed.notified().await;
            continue;
        }
        let wait = Now::new(Duration::from_millis(armed)).since(core.clock.now());
        if wait.is_zero() {
            handle_peer_deadline(&core);
            if ensemble.timer.armed.load(SeqCst) <= core.clock.now().millis() {
                // The timer's deadline is truncated to milliseconds, so the peer's real deadline may still be
                // ahead. Sleep briefly to avoid spinning.
                sleep(Duration::from_millis(1)).await;
            }
            continue;
        }
        tokio::select! {
            () = sleep(wait) => {}
            () = ensemble.timer.changed.notified() => {}
        }
    }
}

/// Updates metrics and trace logs for a batch of inputs to the Zab state machine. `now` is the current
/// wall-clock time on a follower or observer that has synced with the leader, and `None` on any other server.
fn record_inputs(stats: &ServerStats, inputs: &[Input], now: Option<WallTime>) {
    let (mut proposed, mut received, mut commits) = (0, 0, 0);
    let mut latency = BufferedMeter::new(&stats.proposal_latency);
    for input in inputs {
        match input {
            Input::Notified { from, notification } => {
                trace!(%from, ?notification, "received election notification")
            }
            Input::PeerUp(peer) => trace!(%peer, "election peer up"),
            Input::PeerDown(peer) => trace!(%peer, "election peer down"),
            Input::Propose { payload, .. } => {
                proposed += 1;
                stats.proposal_sizes.record(payload.len());
            }
            Input::Packet { packet, .. } => match packet.kind {
                PacketKind::Proposal => {
                    received += 1;
                    let age = packet.data.as_deref().zip(now).and_then(|(payload, now)| age_ms(payload, now));
                    age.into_iter().for_each(|age| latency.record(age));
                }
                PacketKind::Commit | PacketKind::Inform => commits += 1,
                _ => {}
            },
            Input::Packets { run, .. } if run.kind() == PacketKind::Commit => commits += run.count(),
            _ => {}
        }
    }
    stats.proposal_count.add(proposed);
    stats.learner_proposal_received_count.add(received);
    stats.learner_commit_received_count.add(commits);
}

/// Executes the Zab peer's outputs while `serving_state` is locked.
///
/// The outputs that every transaction causes (send, append and apply) are collected, and carried out together
/// by [`Self::finish_batch`], which the caller must call before it releases the lock.
struct OutputExecutor<'a> {
    core: &'a Core,
    ensemble: &'a Ensemble,
    after: &'a mut DeferredWork,
    /// The packets to send, or `None` before the ports are open.
    packets: Option<Batch<'a>>,
    /// The time at which the batch began. Reading a clock costs about as much as handling an input.
    now: Now,
    wall: WallTime,
}

impl<'a> OutputExecutor<'a> {
    fn new(core: &'a Core, ensemble: &'a Ensemble, after: &'a mut DeferredWork) -> Self {
        let packets = ensemble.links().map(Links::batch);
        Self { core, ensemble, after, packets, now: core.clock.now(), wall: Clock::wall() }
    }

    /// Returns whether `input` should be passed to the Zab state machine. Inputs from a server-to-server
    /// connection that has already been closed are stale and are dropped.
    #[inline]
    fn is_current(&mut self, input: &Input) -> bool {
        let Some(packets) = &mut self.packets else { return true };
        match input {
            Input::Closed(link) | Input::NotConnected(link) => {
                packets.submit();
                self.ensemble.links().is_some_and(|links| links.forget(*link))
            }
            Input::Accepted(link)
            | Input::AcceptedObserver(link)
            | Input::Connected(link)
            | Input::Packet { link, .. }
            | Input::Packets { link, .. }
            | Input::Progress(link)
            | Input::SnapshotReceived(link)
            | Input::HistorySent(link)
            | Input::Send { link, .. } => packets.is_open(*link),
            _ => true,
        }
    }

    #[inline]
    fn execute(&mut self, serving_state: &mut ServingState, output: Output) {
        let Some(member) = &mut serving_state.member else { return };
        match output {
            Output::Send { link, packet } => {
                match packet.kind {
                    PacketKind::Diff | PacketKind::Trunc => self.core.stats.diff_count.increment(),
                    PacketKind::Snap => {
                        self.core.stats.snap_count.increment();
                        role_log::log_snapshot(&member.peer, link);
                    }
                    PacketKind::UpToDate => role_log::log_join(&member.peer, link),
                    _ => {}
                }
                if let Some(packets) = &mut self.packets {
                    packets.send(link, &packet);
                }
            }
            Output::Append { zxid, payload } => member.appended.push((zxid, payload)),
            Output::Apply { payload, .. } => member.committed.push(payload),
            Output::FromLearner { link, packet } => {
                self.apply(serving_state);
                requests::from_learner(self.core, serving_state, (self.now, self.wall), link, &packet);
            }
            output => {
                self.queue_collected(serving_state);
                self.execute_in_order(serving_state, output);
                // Some outputs are slow, such as replacing the tree.
                self.read_clocks();
            }
        }
    }

    /// Carries out everything that has been collected.
    fn finish_batch(&mut self, serving_state: &mut ServingState) {
        self.queue_collected(serving_state);
        self.apply(serving_state);
        if !serving_state.serving.inputs.is_empty() {
            self.read_clocks();
        }
    }

    fn read_clocks(&mut self) {
        (self.now, self.wall) = (self.core.clock.now(), Clock::wall());
    }

    /// Moves the collected packets to the send queues, and the collected transactions to the log queue.
    fn queue_collected(&mut self, serving_state: &mut ServingState) {
        if let Some(packets) = &mut self.packets {
            packets.submit();
        }
        if let Some(member) = serving_state.member.as_mut().filter(|member| !member.appended.is_empty()) {
            let (stats, queued) = (&self.core.stats, Instant::now());
            let appends =
                member.appended.drain(..).map(|(zxid, payload)| LogOp::append(stats, zxid, payload, queued));
            self.core.storage.log_queue.push(appends);
        }
    }

    /// Executes an output that must follow all earlier packets and log appends, which must already be queued.
    fn execute_in_order(&mut self, serving_state: &mut ServingState, output: Output) {
        let Self { core, ensemble, .. } = *self;
        if let Some(links) = ensemble.links() {
            match output {
                Output::Connect { link, leader } => return links.connect(link, leader),
                Output::ConnectToMaster { link, master } => {
                    let port = core.config.quorum.observer_master_port.unwrap_or_default();
                    return links.connect_to_master(link, master, port);
                }
                Output::SendLog { link, after, before } => return links.send_log(link, after, before),
                Output::ApplyAhead { link, payload, .. } => return links.apply_ahead(link, payload),
                Output::Close { link, why } => {
                    role_log::note_close(ensemble, link, &why);
                    return links.close(link, &why);
                }
                _ => {}
            }
        }
        match output {
            Output::Store { ticket, op } => {
                // A truncation or a reload starts from the tree's last zxid.
                self.apply(serving_state);
                core.storage.log_queue.push([LogOp::Store { ticket, op }]);
            }
            Output::FindInLog { ticket, at, before } => {
                if let Some(data) = ensemble.data() {
                    data.find(ticket, at, before);
                }
            }
            Output::ReadTransaction { ticket, zxid } => {
                if let Some(data) = ensemble.data() {
                    data.read(ticket, zxid);
                }
            }
            Output::Notify { to, notification } => {
                trace!(%to, ?notification, "sending election notification");
                if let Some(election) = ensemble.election() {
                    election.notify(to, &notification);
                }
            }
            Output::Signal { to, signal } => {
                if let Some(election) = ensemble.election() {
                    election.signal(to, signal);
                }
            }
            Output::Lease(lease) => {
                let last_activity = |conn| core.conns.get(conn).map(|conn| conn.last_activity());
                serving_state.serving.set_lease(lease, core.clock.now(), last_activity);
                core.conns.set_lease(serving_state.serving.lease());
            }
            Output::Reported { link, report } => serving_state.serving.note_report(link, report),
            Output::Failover(event) => failover::report_event(ensemble, event),
            Output::Outdated { server, why, is_refused } => role_log::note_outdated(server, why, is_refused),
            Output::SaveHistory(update) => {
                ensemble.history_update.send_replace(Some(update));
            }
            Output::AskOracle(ticket) => {
                ensemble.oracle_question.send_replace(Some(ticket));
            }
            Output::Redial(to) => {
                if let Some(election) = ensemble.election() {
                    election.redial(to);
                }
            }
            Output::DialPeers => {
                if let Some(election) = ensemble.election() {
                    election.dial_all();
                }
            }
            output => {
                self.apply(serving_state);
                self.execute_after_apply(serving_state, output);
            }
        }
    }

    /// Executes an output of the Zab state machine, such as sending a snapshot or changing role. These
    /// outputs require that all committed transactions have already been applied to the tree.
    fn execute_after_apply(&mut self, serving_state: &mut ServingState, output: Output) {
        let Self { core, ensemble, .. } = *self;
        match output {
            Output::SendSnapshot { link } => {
                if let Some(links) = ensemble.links() {
                    links.send_snapshot(link);
                }
            }
            Output::AdoptSnapshot { link, .. } => self.adopt_snapshot(serving_state, link),
            Output::MembersChanged(membership) => {
                members::apply_membership_change(core, ensemble, membership)
            }
            Output::Became(role) => self.change_role(serving_state, role),
            Output::FromLeader { link, packet } => requests::from_leader(core, serving_state, link, &packet),
            Output::KeepClients(keeps) => requests::keep_clients(core, serving_state, keeps),
            Output::Shed(trouble) => failover::shed(core, ensemble, serving_state, trouble),
            Output::HoldWrites => serving_state.serving.hold_writes(),
            Output::Synced(token) => requests::synced(core, serving_state, token),
            Output::ComputeDigest(ticket) => {
                let digest = serving_state.member.as_mut().and_then(|member| {
                    namespaces::compared_state(&core.db.tree.read(), &mut member.namespace_checksum)
                });
                serving_state.serving.inputs.push(Input::DigestComputed { ticket, digest });
            }
            Output::Integrity(event) => integrity::handle_event(&core.config, &core.storage, event),
            Output::Fatal(why) => state::fail(core, why.to_owned()),
            // The remaining outputs were handled earlier, or have no effect before the ports are open. A
            // learner's disconnect needs no action here: its sessions stay assigned to it until another
            // server claims them.
            _ => {}
        }
    }

    /// Applies to the tree the transactions that Zab has committed since the last call.
    fn apply(&mut self, serving_state: &mut ServingState) {
        let Some(member) = &mut serving_state.member else { return };
        if member.committed.is_empty() {
            return;
        }
        let mut committed = mem::take(&mut member.committed);
        let leads = matches!(member.peer.role(), Role::Leading(_));
        if leads && has_slow_close(&self.core.db.tree.read(), &committed) {
            // The learners would otherwise get the commit, and start the same work, only after this server is done.
            self.send_now();
        }
        if let Err(why) = commit::apply(self.core, serving_state, &committed, self.after) {
            state::fail(self.core, why);
        }
        committed.clear();
        if let Some(member) = &mut serving_state.member {
            member.committed = committed;
            member.peer.set_has_namespaces(!self.core.db.tree.read().namespaces().is_empty());
        }
    }

    /// Sends the queued packets without waiting for [`flush_queues`]. The links never block, so this is safe under the
    /// `serving_state` lock, but it would prolong that lock for every batch.
    #[cold]
    fn send_now(&mut self) {
        if let (Some(packets), Some(links)) = (&mut self.packets, self.ensemble.links()) {
            packets.submit();
            links.flush();
        }
    }

    /// Takes the tree out of service, and leaves it and the leader's snapshot for the log thread.
    fn adopt_snapshot(&mut self, serving_state: &mut ServingState, link: LinkId) {
        let Self { core, ensemble, .. } = *self;
        if let Some(pending) = ensemble.links().and_then(|links| links.take_snapshot(link)) {
            let old = replacement::vacate_tree(core, serving_state);
            *ensemble.adopted_snapshot.lock() = Some((pending, old));
        }
    }

    fn change_role(&mut self, serving_state: &mut ServingState, role: Role) {
        let Self { core, ensemble, .. } = *self;
        let before = ensemble.role_since();
        let now = core.clock.now();
        let lost = match role {
            Role::Leading(_) | Role::Following { .. } | Role::Observing { .. } => None,
            _ => before.leaderless_since.or(Some(now)),
        };
        *ensemble.role.lock() = RoleSince { role, since: now, leaderless_since: lost };
        if ensemble.is_established() {
            core.storage.snapshot_requests.add_for_role(core.db.tree.read().last_zxid());
        }
        record_role_change(&core.stats, before, role, now);
        role_log::record(ensemble, &core.journal, before.role, role);
        if let Some(member) = &mut serving_state.member {
            namespaces::note_role(&core.db.tree.read(), &mut member.peer);
        }
        if core.config.quorum.observer_master_port.is_some() {
            members::listen_for_observers(&core.config, &core.security, ensemble);
            let master = serving_state.member.as_ref().and_then(|member| member.peer.learner_master());
            if matches!(role, Role::Observing { leader, .. } if master == Some(leader)) {
                warn!(
                    "this observer could not sync from any follower on observerMasterPort, so it is connected to the leader instead"
                );
            }
        }
        requests::on_role_change(core, serving_state, role);
    }
}

/// Returns whether one of the transactions closes a session that has many ephemeral znodes.
fn has_slow_close(tree: &Tree, payloads: &[Bytes]) -> bool {
    let mut headers = payloads.iter().filter_map(|payload| decode_txn_header(payload).ok());
    tree.ephemeral_count() >= SLOW_CLOSE_ZNODES as u64
        && headers.any(|header| {
            header.kind == TxnType::CloseSession.code()
                && tree.ephemeral_count_of(header.session) >= SLOW_CLOSE_ZNODES
        })
}

/// Records metrics for a role change, including how long the previous role lasted.
fn record_role_change(stats: &ServerStats, before: RoleSince, role: Role, now: Now) {
    let lasted = millis(now.since(before.since));
    let unavailable = before.leaderless_since.map(|lost| millis(now.since(lost)));
    match role {
        Role::Looking => stats.looking_count.increment(),
        Role::PreparingToLead | Role::Synchronizing(_) => stats.election_time.record(lasted),
        Role::Leading(_) => unavailable.into_iter().for_each(|ms| stats.leader_unavailable_time.record(ms)),
        Role::Following { .. } => stats.follower_sync_time.record(lasted),
        Role::Observing { .. } => stats.observer_sync_time.record(lasted),
    }
    if matches!(role, Role::Leading(_) | Role::Following { .. } | Role::Observing { .. }) {
        unavailable.into_iter().for_each(|ms| stats.unavailable_time.record(ms));
    }
}
