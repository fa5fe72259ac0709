//! A learner's forwarding of client requests to the leader, and its handling of the leader's replies.

use super::held::{Closing, Forwarded, Held};
use super::{ConnectingClient, Serving, ServingRole};
use crate::watch::ConnId;
use crate::{Pending, PendingRequests};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use zabra_proto::{
    BodyPool, ConnectResponse, DecodeError, ForwardedRequest, OpCode, PacketKind, QuorumPacket,
    RevalidateReply, RevalidateRequest, SessionTouch, TxnHeader,
};
use zabra_types::{Identity, Now, SessionId, Xid, Zxid};
use zabra_zab::{Input, Lease, LinkId};

/// The maximum number of sessions in one PING reply. This keeps the packet within the default
/// `jute.maxbuffer` of every ZooKeeper release.
const TOUCHES_MAX: usize = 50_000;

/// The zxid field of the answer to a claim. The answer to an ordinary REVALIDATE has -1 or the zxid of the move.
pub(super) const CLAIM_ANSWERED: Zxid = Zxid::from_raw(-2);

/// Returns a `sync` request without a path, which the leader does not need.
pub(super) fn bare_sync() -> QuorumPacket {
    ForwardedRequest { session: SessionId::NONE, cxid: Xid::default(), op: OpCode::Sync.code(), body: &[] }
        .to_packet(None)
}

/// A learner's state for the client requests it has forwarded to the leader.
#[derive(Debug)]
pub struct Learning<W> {
    link: LinkId,
    pending: PendingRequests<Forwarded<W>>,
    /// The handles for replying to clients whose `sync` requests were forwarded to the leader, oldest first.
    /// The leader's SYNC packets carry no xid, so each one is matched to the oldest request.
    syncs: VecDeque<Forwarded<W>>,
    /// The refused sessions that wait for a SYNC packet, each with the number of requests forwarded before it.
    refusals: VecDeque<(u64, SessionId)>,
    /// Whether the next SYNC packet answers the `sync` that follows the claims.
    awaits_barrier: bool,
    /// The number of requests that have been forwarded.
    forwarded: u64,
    renewals: Renewals,
    /// The identities in the last forwarded request. Consecutive requests usually come from the same client,
    /// so they can share the list.
    identities: Arc<[Identity]>,
    bodies: BodyPool,
}

/// Reconnecting clients that are waiting for the leader to revalidate their session.
#[derive(Debug, Default)]
struct Renewals {
    by_session: BTreeMap<SessionId, ConnectingClient>,
    sessions: BTreeMap<ConnId, SessionId>,
}

impl Renewals {
    /// Registers a client that is waiting for the leader to revalidate `session`. Replaces and returns any
    /// connection that was already waiting for the same session.
    fn insert(&mut self, session: SessionId, newcomer: ConnectingClient) -> Option<ConnId> {
        let before = self.take(session);
        self.by_session.insert(session, newcomer);
        self.sessions.insert(newcomer.conn, session);
        before.map(|before| before.conn)
    }

    fn take(&mut self, session: SessionId) -> Option<ConnectingClient> {
        let newcomer = self.by_session.remove(&session)?;
        self.sessions.remove(&newcomer.conn);
        Some(newcomer)
    }

    fn forget(&mut self, conn: ConnId) {
        if let Some(session) = self.sessions.remove(&conn) {
            self.by_session.remove(&session);
        }
    }
}

impl<W> Learning<W> {
    pub(super) fn new(link: LinkId) -> Self {
        let (pending, syncs) = (PendingRequests::default(), VecDeque::new());
        Self {
            link,
            pending,
            syncs,
            refusals: VecDeque::new(),
            awaits_barrier: false,
            forwarded: 0,
            renewals: Renewals::default(),
            identities: Arc::default(),
            bodies: BodyPool::default(),
        }
    }

    /// Forwards a write or a session creation to the leader and records it as pending. The leader responds
    /// with the resulting transaction.
    pub(super) fn forward(
        &mut self,
        request: &ForwardedRequest<'_>,
        op: OpCode,
        moved: Zxid,
        identities: Option<&[Identity]>,
        is_repeat: bool,
        waiter: W,
    ) -> Input {
        let (mut origin, input) = self.prepare(request, identities, waiter);
        origin.is_repeat = is_repeat;
        self.pending.push(request.session, Pending { xid: request.cxid, op, moved, origin });
        input
    }

    /// Forwards a `sync` to the leader.
    pub(super) fn sync(
        &mut self,
        request: &ForwardedRequest<'_>,
        identities: &[Identity],
        waiter: W,
    ) -> Input {
        let (sync, input) = self.prepare(request, Some(identities), waiter);
        self.syncs.push_back(sync);
        input
    }

    /// Asks the leader for a session whose connection this server has kept. `applied` is this server's last zxid.
    pub(super) fn claim(&self, session: SessionId, timeout_ms: i32, applied: Zxid, idle: Duration) -> Input {
        let idle_ms = i32::try_from(idle.as_millis()).unwrap_or(i32::MAX);
        Input::Send {
            link: self.link,
            packet: RevalidateRequest { session, timeout_ms }.to_claim(applied, idle_ms),
        }
    }

    /// Sends the `sync` that follows the claims.
    pub(super) fn send_barrier(&mut self) -> Input {
        self.awaits_barrier = true;
        Input::Send { link: self.link, packet: bare_sync() }
    }

    /// Sends a `sync` to find out whether the leader that has refused `session` still has a quorum.
    fn confirm_refusal(&mut self, session: SessionId) -> Input {
        self.refusals.push_back((self.forwarded, session));
        Input::Send { link: self.link, packet: bare_sync() }
    }

    /// Matches a SYNC packet to the oldest `sync` or refusal. An unexpected one is ignored, although ZooKeeper treats
    /// it as an internal bug.
    fn handle_sync(&mut self) -> FromLeader<W> {
        let next_sync = self.syncs.front().map_or(u64::MAX, |sync| sync.order);
        let Some(&(_, session)) = self.refusals.front().filter(|(earlier, _)| *earlier < next_sync) else {
            return self
                .syncs
                .pop_front()
                .map_or(FromLeader::Nothing, |sync| FromLeader::Synced(sync.waiter));
        };
        self.refusals.pop_front();
        self.renewals.take(session).map_or(FromLeader::Nothing, |newcomer| FromLeader::Renewed {
            conn: newcomer.conn,
            response: newcomer.refusal(),
            former: None,
        })
    }

    /// Asks the leader whether a reconnecting client's session is still valid. If an earlier connection was
    /// already waiting for the leader's answer about this session, that connection is returned.
    pub(super) fn revalidate_session(
        &mut self,
        session: SessionId,
        newcomer: ConnectingClient,
    ) -> (Input, Option<ConnId>) {
        let packet = RevalidateRequest { session, timeout_ms: newcomer.timeout_ms }.to_packet();
        (Input::Send { link: self.link, packet }, self.renewals.insert(session, newcomer))
    }

    /// Sends a request to the leader without tracking it as pending. No client gets a reply when the
    /// resulting transaction is applied.
    pub(super) fn send_request(&self, request: &ForwardedRequest<'_>) -> Input {
        Input::Send { link: self.link, packet: request.to_packet(None) }
    }

    /// Builds the packet for a client's request, and keeps it in case the leader fails.
    #[inline]
    fn prepare(
        &mut self,
        request: &ForwardedRequest<'_>,
        identities: Option<&[Identity]>,
        waiter: W,
    ) -> (Forwarded<W>, Input) {
        let identities = identities.map(|identities| {
            if *self.identities != *identities {
                self.identities = identities.into();
            }
            Arc::clone(&self.identities)
        });
        let packet = request.to_packet_in(&mut self.bodies, identities);
        self.forwarded += 1;
        (
            Forwarded { order: self.forwarded, packet: packet.clone(), is_repeat: false, waiter },
            Input::Send { link: self.link, packet },
        )
    }

    pub(super) fn take_waiter(&mut self, txn: &TxnHeader) -> Option<W> {
        self.pending.take(txn).map(|request| request.origin.waiter)
    }

    pub(super) fn forget(&mut self, conn: ConnId) {
        self.renewals.forget(conn);
    }

    /// Moves the unanswered requests to `held`, because the leader is lost. If `held` still has those for an
    /// earlier leader, this one has been sent only requests for new sessions, which are returned instead.
    pub(super) fn hand_over(mut self, held: &mut Held<W>) -> Vec<W> {
        held.syncs.extend(self.syncs);
        if held.sent.is_empty() {
            core::mem::swap(&mut held.sent, &mut self.pending);
        }
        self.pending.drain().map(|request| request.waiter).collect()
    }
}

/// The effect that a packet from the leader has on this learner's clients.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub enum FromLeader<W> {
    /// The leader's packet does not affect any client of this learner.
    Nothing,
    /// The leader has answered a client's `sync`, so the reply can now be sent. Contains the request's reply
    /// handle.
    Synced(W),
    /// The leader has answered for the clients that this server has kept. The caller must close these
    /// connections, and then call [`Serving::resubmit`].
    Claimed(Closing<W>),
    /// The leader has accepted or rejected the session of a reconnecting client.
    Renewed {
        /// The client's connection.
        conn: ConnId,
        /// The response to send to the client.
        response: ConnectResponse,
        /// The session's previous connection, which must be closed.
        former: Option<ConnId>,
    },
}

impl<W> Serving<W> {
    /// Handles a PING, REVALIDATE or SYNC packet from the leader (`Learner.processPacket`). The callback
    /// returns the time of a connection's last activity.
    ///
    /// # Errors
    /// Fails if the packet's body cannot be decoded.
    pub fn from_leader(
        &mut self,
        now: Now,
        link: LinkId,
        packet: &QuorumPacket,
        last_activity: impl FnMut(ConnId) -> Option<Now>,
    ) -> Result<FromLeader<W>, DecodeError> {
        let ServingRole::Learning(learning) = &mut self.role else { return Ok(FromLeader::Nothing) };
        if learning.link != link {
            return Ok(FromLeader::Nothing);
        }
        Ok(match packet.kind {
            PacketKind::Ping => {
                let touched = self.sessions.touched(now, last_activity);
                let replies = ping_replies(packet.zxid, &touched);
                self.inputs.extend(replies.map(|packet| Input::Send { link, packet }));
                FromLeader::Nothing
            }
            PacketKind::Revalidate => {
                let reply = RevalidateReply::decode(packet.data.as_deref())?;
                if packet.zxid == CLAIM_ANSWERED {
                    let refused = self.sessions.conn(reply.session).filter(|_| !reply.valid);
                    let closing = |conn| Closing { conns: [conn].into(), ..Closing::default() };
                    return Ok(refused.map(closing).map_or(FromLeader::Nothing, FromLeader::Claimed));
                }
                if !reply.valid && self.granted != Lease::Unlimited {
                    self.inputs.push(learning.confirm_refusal(reply.session));
                    return Ok(FromLeader::Nothing);
                }
                // A connection that replaced a waiting one was accepted with the earlier answer. This is its move.
                let renewed = match learning.renewals.take(reply.session) {
                    Some(newcomer) => self.handle_revalidate_reply(&reply, &newcomer),
                    None => FromLeader::Nothing,
                };
                if packet.zxid > Zxid::ZERO {
                    self.sessions.expect_move(reply.session, packet.zxid);
                }
                renewed
            }
            PacketKind::Sync if core::mem::take(&mut learning.awaits_barrier) => {
                let mut closing = Closing::default();
                self.settle_held(now, &mut closing);
                FromLeader::Claimed(closing)
            }
            PacketKind::Sync => learning.handle_sync(),
            _ => FromLeader::Nothing,
        })
    }

    /// Handles the leader's reply to a session revalidation.
    fn handle_revalidate_reply(
        &mut self,
        reply: &RevalidateReply,
        newcomer: &ConnectingClient,
    ) -> FromLeader<W> {
        let ConnectingClient { conn, timeout_ms, .. } = *newcomer;
        let (response, former) = if reply.valid {
            let former = self.sessions.serve_remote(reply.session, timeout_ms, conn);
            (self.response(reply.session, newcomer), former.filter(|&former| former != conn))
        } else {
            (newcomer.refusal(), None)
        };
        FromLeader::Renewed { conn, response, former }
    }
}

/// Builds a learner's reply to the leader's PING, which lists the recently active sessions in `touched`. The
/// list is split across several packets if it is too long for one.
fn ping_replies(zxid: Zxid, touched: &[(SessionId, i32)]) -> impl Iterator<Item = QuorumPacket> {
    let packets = touched.len().div_ceil(TOUCHES_MAX).max(1);
    (0..packets).map(move |at| {
        let touches = touched.iter().skip(at * TOUCHES_MAX).take(TOUCHES_MAX);
        let touches = touches.map(|&(session, timeout_ms)| SessionTouch { session, timeout_ms });
        SessionTouch::ping_reply(zxid, touches)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabra_proto::read_touches;

    #[test]
    fn learner_splits_its_ping_reply_into_several_packets_if_it_lists_too_many_sessions() {
        let zxid = Zxid::from_raw(-7);
        let sessions =
            |count: i64| -> Vec<_> { (0..count).map(|n| (SessionId::from_raw(n), 4000)).collect() };
        for (count, packets) in [(0, 1), (1, 1), (50_000, 1), (50_001, 2), (1_000_000, 20)] {
            let touched = sessions(count);
            let replies: Vec<_> = ping_replies(zxid, &touched).collect();
            assert_eq!(replies.len(), packets, "{count}");
            let reported = replies.iter().flat_map(|packet| {
                assert_eq!(packet.zxid, zxid);
                let data = packet.data.as_deref();
                assert!(data.is_some_and(|data| data.len() < 1 << 20));
                read_touches(data).map(Result::unwrap)
            });
            assert!(reported.map(|touch| (touch.session, touch.timeout_ms)).eq(touched));
        }
    }

    #[test]
    fn newer_connection_replaces_one_waiting_for_session_revalidation() {
        let (session, other) = (SessionId::from_raw(1), SessionId::from_raw(2));
        let newcomer = |conn| ConnectingClient { conn: ConnId::new(conn), timeout_ms: 1, read_only: None };
        let mut renewals = Renewals::default();
        assert_eq!(renewals.insert(session, newcomer(1)), None);
        assert_eq!(renewals.insert(other, newcomer(2)), None);
        assert_eq!(renewals.insert(session, newcomer(3)), Some(ConnId::new(1)));
        renewals.forget(ConnId::new(1));
        assert_eq!(renewals.take(session), Some(newcomer(3)));
        renewals.forget(ConnId::new(2));
        assert_eq!((renewals.take(other), renewals.sessions.len()), (None, 0));
    }
}
