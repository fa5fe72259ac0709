//! Handles client sessions and requests on an ensemble member when its role changes or another server sends a
//! session message. [`Serving`](zabra_node::Serving) decides what to do, and this module carries it out.
//!
//! All code here runs while `serving_state` is locked. Inputs for the Zab peer are queued in
//! `Serving::inputs` and delivered with the next batch at the latest ([`crate::submit::release_and_notify`]).
//! This module never calls the peer directly, so that the peer's outputs are executed with no other lock
//! held.
//!
//! When a role ends, the clients either wait for the next leader, or their connections are aborted. The pending
//! requests of an aborted connection get no reply, because their outcome is unknown here.

#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering::Relaxed;

use tracing::{debug, info, warn};
use zabra_node::{Clients, Closing, FromLeader, Resubmitted, Revalidated, ServingRole};
use zabra_proto::{ForwardedRequest, QuorumPacket};
use zabra_storage::is_restored_zxid;
use zabra_types::{Now, SessionId, WallTime, Zxid};
use zabra_zab::{LinkId, Role, SyncToken, Trouble};

use crate::apply::reads::Replies;
use crate::apply::sessions;
use crate::state::Core;
use crate::state::serving::{Origin, ServingState, Waiter};
use crate::stats::{Tally, millis};

/// Handles a change of this server's role.
pub(crate) fn on_role_change(core: &Core, serving_state: &mut ServingState, role: Role) {
    let last_activity = |conn| core.conns.get(conn).map(|conn| conn.last_activity());
    let mut closing =
        serving_state.serving.change_role(role, &core.db.tree.read(), core.clock.now(), last_activity);
    if let Role::Leading(epoch) = role {
        info!(%epoch, sessions = serving_state.serving.sessions().len(), "this server is now the leader and tracks the expiry of all sessions");
        core.db.reported_zxid_min.store(Zxid::new(epoch, 0).raw(), Relaxed);
        let tree = core.db.tree.read();
        if is_restored_zxid(tree.last_zxid()) {
            // The restored data counts as part of the new epoch only once that epoch has a transaction.
            serving_state.serving.propose_marker(&core.rules.context(&tree));
        }
    }
    if let Some(feed) = &core.feed
        && core.is_established()
    {
        feed.queue.lock().mark_committed();
    }
    core.lifecycle.update_for_role(&serving_state.serving, &core.config);
    if matches!(role, Role::Leading(_))
        && !core.config.quorum.leader_serves
        && serving_state.serving.holds_clients()
    {
        closing.group = Some(Clients::All);
    }
    close_and_resubmit(core, serving_state, closing);
    if !matches!(serving_state.serving.role(), ServingRole::Looking(_)) {
        // Wake the connections that were waiting for a leader.
        for conn in core.conns.all() {
            conn.wake();
        }
    }
}

/// Sets whether clients stay connected during elections.
pub(crate) fn keep_clients(core: &Core, serving_state: &mut ServingState, keeps: bool) {
    let closing = serving_state.serving.keep_clients(keeps);
    close_and_resubmit(core, serving_state, closing);
}

/// Starts or stops sending clients to other members.
pub(crate) fn set_trouble(core: &Core, serving_state: &mut ServingState, trouble: Option<Trouble>) {
    let closing = serving_state.serving.set_trouble(trouble);
    core.lifecycle.set_shedding(trouble.is_some());
    core.lifecycle.update_for_role(&serving_state.serving, &core.config);
    close_and_resubmit(core, serving_state, closing);
}

/// Waits until [`shed_overdue`] or [`read_only_if_due`] may have something to do. Only one task may wait.
pub(crate) async fn until_outage(core: &Core) {
    while core.serving_state.lock().serving.is_healthy_member() {
        core.lifecycle.role_updated.notified().await;
    }
}

/// Closes the connections that have waited too long for a leader or a lease.
pub(crate) fn shed_overdue(core: &Core, serving_state: &mut ServingState) {
    let is_leader_overdue =
        serving_state.member.as_ref().is_some_and(|member| member.peer.is_leader_overdue());
    if let Some(closing) = serving_state.serving.shed(core.clock.now(), is_leader_overdue) {
        close_and_resubmit(core, serving_state, closing);
    }
}

/// Closes connections, and then lets the clients that were kept continue if they have a leader again.
fn close_and_resubmit(core: &Core, serving_state: &mut ServingState, closing: Closing<Waiter>) {
    let Closing { group, conns, mut waiters } = closing;
    if let Some(group) = group {
        for conn in core.conns.all() {
            match group {
                Clients::WithoutSession if conn.session() != SessionId::NONE => {}
                Clients::WithoutSession | Clients::All => conn.abort(),
                Clients::AllOnceAnswered => conn.close_when_answered(),
            }
        }
    }
    conns.into_iter().filter_map(|conn| core.conns.get(conn)).for_each(|conn| conn.abort());
    waiters.iter().for_each(|waiter| waiter.conn().abort());

    let ServingState { serving, member } = serving_state;
    let tree = core.db.tree.read();
    let at = core.rules.context(&tree).with_peer(member.as_ref().map(|member| &member.peer));
    let is_open = |waiter: &Waiter| {
        // A client that has given up may have written again in a new session, which no claim reveals.
        waiter.conn().abort_if_client_closed();
        !waiter.conn().is_aborted() && core.conns.is_open(waiter.conn())
    };
    let resubmitted = serving.resubmit(&at, is_open);
    drop(tree);
    if let Some(Resubmitted { dropped, proposed }) = resubmitted {
        dropped.iter().for_each(|waiter| waiter.conn().abort());
        waiters.extend(dropped);
        if let Some(feed) = &core.feed {
            for (session, zxid, identities) in proposed {
                feed.actors.lock().record(session, zxid, &identities, || core.security.callers.of(session));
            }
        }
    }
    if !waiters.is_empty() {
        waiters.into_iter().for_each(|waiter| drop(waiter.leave(&core.stats)));
        core.admission.throttler.free();
    }
    core.conns.set_lease(serving.lease());
}

/// Enters read-only mode once there has been no leader for long enough.
pub(crate) fn read_only_if_due(core: &Core, serving_state: &mut ServingState) {
    if serving_state.member.as_ref().is_some_and(|member| member.peer.is_history_in_doubt()) {
        if matches!(serving_state.serving.role(), ServingRole::ReadOnly) {
            on_role_change(core, serving_state, Role::Looking);
        }
        return;
    }
    let is_quarantined =
        serving_state.member.as_ref().is_some_and(|member| member.peer.integrity().is_quarantined);
    let has_tree = !core.db.tree.read().is_placeholder();
    if has_tree
        && !is_quarantined
        && let Some(closing) = serving_state.serving.read_only_if_due(core.clock.now())
    {
        close_and_resubmit(core, serving_state, closing);
        warn!("there is no leader: serving read-only clients (readonlymode.enabled)");
        core.lifecycle.update_for_role(&serving_state.serving, &core.config);
    }
}

/// Disconnects any read-only or waiting clients before the data tree is replaced. Replacing the tree triggers no
/// watches, so those clients would otherwise miss changes.
pub(crate) fn disconnect_before_reload(core: &Core, serving_state: &mut ServingState) {
    let closing = serving_state.serving.drop_clients();
    close_and_resubmit(core, serving_state, closing);
    if matches!(serving_state.serving.role(), ServingRole::ReadOnly) {
        on_role_change(core, serving_state, Role::Looking);
    }
}

/// Handles a learner's packet about client sessions or requests.
pub(crate) fn from_learner(
    core: &Core,
    serving_state: &mut ServingState,
    (now, time): (Now, WallTime),
    link: LinkId,
    packet: &QuorumPacket,
) {
    let ServingState { serving, member } = serving_state;
    let tree = core.db.tree.read();
    let at = core.rules.context_at(&tree, time).with_peer(member.as_ref().map(|member| &member.peer));
    let before = serving.last_zxid();
    let outcome = serving.from_learner(&at, now, link, packet);
    drop(tree);
    if let Some(feed) = &core.feed
        && serving.last_zxid() != before
        && let Ok(request) = ForwardedRequest::decode(packet.data.as_deref())
    {
        let identities = packet.identities.as_deref().unwrap_or_default();
        if !identities.is_empty() {
            feed.actors.lock().record(request.session, serving.last_zxid(), &identities, || None);
        }
    }
    match outcome {
        Ok(None) => {}
        Ok(Some(Revalidated { session, valid, former })) => {
            core.stats.revalidate_count.increment();
            core.stats.connection_revalidate_count.increment();
            debug!(%session, ?link, valid, "revalidated a session at the request of a learner");
            if let Some(conn) = former.and_then(|conn| core.conns.get(conn)) {
                debug!(%session, old = %conn.remote(), "a client's session moved to another server");
                conn.abort();
            }
        }
        Err(error) => warn!(?link, kind = ?packet.kind, %error, "cannot decode a message from a learner"),
    }
}

/// Handles the leader's packet about client sessions or requests.
pub(crate) fn from_leader(
    core: &Core,
    serving_state: &mut ServingState,
    link: LinkId,
    packet: &QuorumPacket,
) {
    let last_activity = |conn| core.conns.get(conn).map(|conn| conn.last_activity());
    match serving_state.serving.from_leader(core.clock.now(), link, packet, last_activity) {
        Ok(FromLeader::Nothing) => {}
        Ok(FromLeader::Claimed(closing)) => close_and_resubmit(core, serving_state, closing),
        Ok(FromLeader::Synced(waiter)) => answer_sync(core, waiter),
        Ok(FromLeader::Renewed { conn, response, former }) => {
            let Some(conn) = core.conns.get(conn) else { return };
            sessions::close_previous_connection(&core.conns, &conn, former);
            sessions::send_connect_response(&core.stats, &conn, &response);
            conn.wake();
        }
        Err(error) => warn!(?link, kind = ?packet.kind, %error, "cannot decode a message from the leader"),
    }
}

/// Completes a `sync` from a client connected directly to this leader. Called once all proposals that were
/// outstanding when the `sync` arrived have been applied.
pub(crate) fn synced(core: &Core, serving_state: &mut ServingState, token: SyncToken) {
    if let Some(waiter) = serving_state.serving.synced(token) {
        answer_sync(core, waiter);
    }
}

/// Answers a `sync`, then runs the requests that were queued behind it. A connecting client has been waiting for
/// its refusal.
fn answer_sync(core: &Core, waiter: Waiter) {
    let (conn, token, read, received) = match waiter.leave(&core.stats) {
        (Origin::Sync { conn, token, read }, received) => (conn, token, read, received),
        (Origin::Connect { conn, newcomer }, _) => {
            info!(client = %conn.remote(), "refusing to renew a session that has ended");
            sessions::send_connect_response(&core.stats, &conn, &newcomer.refusal());
            return conn.wake();
        }
        (Origin::Request { .. }, _) => return,
    };
    let tree = core.db.tree.read();
    let mut watches = core.db.watches.lock();
    let mut outbox = conn.outbox();
    if outbox.gate.complete(token) {
        let (mut tally, latency) = (Tally::new(&core.stats, core.clock.now()), millis(received.elapsed()));
        let mut replies = Replies { core, tally: &mut tally, conn: &conn, outbox: &mut outbox, tree: &tree };
        replies.reply_to_queued_read(&read, &mut watches, latency);
        replies.run_released(&mut watches, latency);
        conn.note_answer(tally.now, latency);
    } else if outbox.gate.is_waiting() {
        // An earlier write is still unanswered, so the replies would be out of order.
        conn.abort();
    }
    drop(outbox);
    conn.wake();
}
