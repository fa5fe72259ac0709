//! Keeps clients connected while their server has no leader, and submits their requests to the next one.
//!
//! A request that was in flight either is in the next leader's history, and is answered when its transaction is
//! applied, or can never commit, and is submitted again. A learner tells the two apart in three steps:
//!
//! 1. The learner claims each session. The leader refuses if the session has ended or moved to another server.
//! 2. The learner sends a `sync`, because the same leader may still be committing the earlier requests.
//! 3. When the `sync` completes, every request that is still unanswered is submitted again, in order.
//!
//! If anything about a connection is in doubt, the connection is closed. A local session cannot be claimed, so it
//! keeps its connection only if it has no unanswered request.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use zabra_proto::{ForwardedRequest, OpCode, QuorumPacket, TxnHeader};
use zabra_tree::Tree;
use zabra_types::{Epoch, Identity, Now, SessionId, Zxid};
use zabra_zab::Lease;

use super::{Context, Serving, ServingRole, Waiters};
use crate::session::Kept;
use crate::watch::ConnId;
use crate::{ClientRequest, Owner, PendingRequests, SessionKind};

/// A client's request in the form in which it is sent to a leader.
#[derive(Debug)]
pub(super) struct Forwarded<W> {
    /// The position among the requests that were sent to the same leader.
    pub(super) order: u64,
    pub(super) packet: QuorumPacket,
    /// Whether this is a write that had already been sent to an earlier leader.
    pub(super) is_repeat: bool,
    pub(super) waiter: W,
}

/// The unanswered requests of the clients that wait for the next leader.
#[derive(Debug)]
pub(super) struct Held<W> {
    /// The epoch in which the clients were last served.
    epoch: Epoch,
    /// The writes that this server proposed as the leader. They cannot be submitted again, because copying every
    /// request would slow the leader down.
    pub(super) proposed: Waiters<W>,
    /// The writes that the previous leader may have proposed.
    pub(super) sent: PendingRequests<Forwarded<W>>,
    /// The `sync` requests that the previous leader has not answered.
    pub(super) syncs: Vec<Forwarded<W>>,
    /// The requests for the next leader, oldest first.
    unsent: Vec<Forwarded<W>>,
    /// Whether the result of every request that was sent is known, so that the rest can be submitted.
    is_settled: bool,
}

impl<W> Held<W> {
    pub(super) fn new(epoch: Epoch) -> Self {
        let (proposed, sent) = (Waiters::default(), PendingRequests::default());
        Self { epoch, proposed, sent, syncs: Vec::new(), unsent: Vec::new(), is_settled: false }
    }

    pub(super) fn push(&mut self, request: &ClientRequest<'_>, waiter: W) {
        let packet = request.forwarded().to_packet(Some(request.identities.into()));
        self.unsent.push(Forwarded { order: 0, packet, is_repeat: false, waiter });
    }

    #[cold]
    pub(super) fn take_waiter(&mut self, txn: &TxnHeader) -> Option<W> {
        self.proposed.take(txn.zxid).or_else(|| Some(self.sent.take(txn)?.origin.waiter))
    }

    /// Queues the unanswered requests again, in their original order, and returns those that cannot be repeated.
    /// A write is repeated only once, because it may be the reason why its leaders fail.
    fn requeue(&mut self) -> Vec<W> {
        let mut lost: Vec<_> = core::mem::take(&mut self.proposed).into_all().collect();
        let mut requests = core::mem::take(&mut self.syncs);
        for write in self.sent.drain() {
            match write.is_repeat {
                true => lost.push(write.waiter),
                false => requests.push(Forwarded { is_repeat: true, ..write }),
            }
        }
        requests.sort_by_key(|request| request.order);
        requests.append(&mut self.unsent);
        self.unsent = requests;
        lost
    }

    pub(super) fn into_waiters(mut self) -> impl Iterator<Item = W> {
        self.requeue().into_iter().chain(self.unsent.into_iter().map(|request| request.waiter))
    }
}

/// A group of client connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// The connections that have no session yet.
    WithoutSession,
    /// All connections.
    All,
    /// All connections, each after the replies to its requests in flight.
    AllOnceAnswered,
}

/// The client connections that the caller must close.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub struct Closing<W> {
    /// A whole group of connections.
    pub group: Option<Clients>,
    /// Single connections.
    pub conns: Vec<ConnId>,
    /// The requests whose outcome is unknown. Their connections must be closed too.
    pub waiters: Vec<W>,
}

impl<W> Default for Closing<W> {
    fn default() -> Self {
        Self { group: None, conns: Vec::new(), waiters: Vec::new() }
    }
}

/// The result of [`Serving::resubmit`].
#[derive(Debug)]
#[must_use]
pub struct Resubmitted<W> {
    /// The requests of connections that have closed. They get no reply.
    pub dropped: Vec<W>,
    /// The writes that this server has proposed as the new leader, with the identities of their clients.
    pub proposed: Vec<(SessionId, Zxid, Arc<[Identity]>)>,
}

impl<W> Serving<W> {
    /// Sets whether clients stay connected when this server's role ends. If not, the clients that are already
    /// waiting for a leader are disconnected.
    pub fn keep_clients(&mut self, keeps: bool) -> Closing<W> {
        self.keeps_clients = keeps;
        if keeps { Closing::default() } else { self.drop_clients() }
    }

    /// Disconnects the clients that are waiting for a leader.
    pub fn drop_clients(&mut self) -> Closing<W> {
        let mut closing = Closing::default();
        self.drop_held(&mut closing);
        closing
    }

    /// Returns whether clients are connected and wait for a leader.
    pub const fn holds_clients(&self) -> bool {
        self.held.is_some()
    }

    /// Records the lease that the Zab state machine has obtained. If the previous one had ended, the gap does not
    /// count against the sessions. The callback returns the time of a connection's last activity.
    pub fn set_lease(&mut self, lease: Lease, now: Now, last_activity: impl FnMut(ConnId) -> Option<Now>) {
        let shortest = Duration::from_millis(u64::try_from(self.options.timeouts.min_ms).unwrap_or(0));
        if self.coverage().ended(shortest, now).is_some() {
            self.sessions.discount_outage(self.coverage(), self.granted_at, now, last_activity);
        }
        (self.granted, self.granted_at) = (lease, now);
    }

    /// Returns the lease that covers this server's clients. A new lease covers the waiting clients only after the
    /// leader has confirmed their sessions.
    pub fn lease(&self) -> Lease {
        match (&self.role, &self.held) {
            (ServingRole::Standalone(_) | ServingRole::ReadOnly, _) => Lease::Unlimited,
            (_, Some(_)) => self.held_lease,
            (_, None) => self.granted,
        }
    }

    /// Keeps this leader's new writes for its successor.
    pub fn hold_writes(&mut self) {
        if matches!(self.role, ServingRole::Leading(_)) {
            self.begin_holding();
            self.inputs.push(zabra_zab::Input::WritesHeld);
        }
    }

    pub(super) fn begin_holding(&mut self) -> &mut Held<W> {
        self.held_lease = self.lease();
        let epoch = self.epoch_begin.epoch();
        self.held.get_or_insert_with(|| Held::new(epoch).into())
    }

    pub(super) fn drop_held(&mut self, closing: &mut Closing<W>) {
        let Some(held) = self.held.take() else { return };
        closing.group = Some(Clients::All);
        closing.waiters.extend(held.into_waiters());
        if matches!(self.role, ServingRole::Looking(_)) {
            self.sessions.clear();
        }
    }

    /// Disconnects the waiting clients if an unknown leader may have served them in between. Such a leader would
    /// not have logged the moves of their sessions.
    pub(super) fn check_held_epoch(&mut self, epoch: Epoch, closing: &mut Closing<W>) {
        if self.held.as_ref().is_some_and(|held| epoch.get().saturating_sub(held.epoch.get()) > 1) {
            self.drop_held(closing);
        }
    }

    /// Makes this new leader the owner of its waiting clients' sessions.
    pub(super) fn adopt_held(&mut self, kept: Vec<Kept>, now: Now, closing: &mut Closing<W>) {
        for Kept { session, timeout_ms, conn, is_current } in kept {
            if is_current && self.sessions.renew(session, timeout_ms, now) {
                self.sessions.attach(session, conn);
            } else {
                closing.conns.push(conn);
            }
        }
        self.settle_held(now, closing);
    }

    /// Asks the new leader for the waiting clients' sessions. Each claim includes the client's idle time, because the
    /// last reports of its activity may have been lost.
    pub(super) fn claim_held(
        &mut self,
        tree: &Tree,
        now: Now,
        mut last_activity: impl FnMut(ConnId) -> Option<Now>,
        closing: &mut Closing<W>,
    ) {
        let (ServingRole::Learning(learning), Some(_)) = (&mut self.role, &self.held) else { return };
        for kept in self.sessions.remote() {
            let idle = now.since(last_activity(kept.conn).unwrap_or(now));
            match kept.is_current {
                true => {
                    self.inputs.push(learning.claim(kept.session, kept.timeout_ms, tree.last_zxid(), idle))
                }
                false => closing.conns.push(kept.conn),
            }
        }
        self.sessions.mark_reported(now);
        self.inputs.push(learning.send_barrier());
    }

    /// Records that all transactions for the requests that were sent have been applied.
    pub(super) fn settle_held(&mut self, now: Now, closing: &mut Closing<W>) {
        let Some(held) = &mut self.held else { return };
        held.is_settled = true;
        closing.waiters.extend(held.requeue());
        // No leader can confirm that a local session's client is still here. If this server was paused for long, a
        // write that the client has abandoned may even be unread.
        let is_local = |request: &mut Forwarded<W>| {
            let sent = ForwardedRequest::decode(request.packet.data.as_deref());
            // A local session that its client has closed is already unknown.
            let kind = |session| self.sessions.kind(session).unwrap_or(SessionKind::Local);
            sent.is_ok_and(|sent| sent.session != SessionId::NONE && kind(sent.session) == SessionKind::Local)
        };
        closing.waiters.extend(held.unsent.extract_if(.., is_local).map(|request| request.waiter));
        if self.lease() != Lease::Unlimited {
            closing.conns.extend(self.sessions.local_conns(|timeout| self.is_overdue(timeout, now)));
        }
    }

    /// Submits the held requests to the new leader, if the time has come. Call this after closing the connections
    /// of each [`Closing`]. `is_open` tells whether a request's connection is still open.
    pub fn resubmit(&mut self, at: &Context<'_>, is_open: impl Fn(&W) -> bool) -> Option<Resubmitted<W>> {
        let held = self.held.take_if(|held| held.is_settled)?;
        let mut done = Resubmitted { dropped: Vec::new(), proposed: Vec::new() };
        for Forwarded { packet, is_repeat, waiter, .. } in held.unsent {
            let sent = ForwardedRequest::decode(packet.data.as_deref()).ok().filter(|_| is_open(&waiter));
            let Some((sent, op)) = sent.and_then(|sent| Some((sent, OpCode::from_code(sent.op)?))) else {
                done.dropped.push(waiter);
                continue;
            };
            let identities = packet.identities.clone().unwrap_or_default();
            let ForwardedRequest { session, cxid: xid, body, .. } = sent;
            let request = ClientRequest { session, xid, op, body, identities: &identities };
            match (&mut self.role, op) {
                (ServingRole::Leading(leading), OpCode::Sync) => self.inputs.push(leading.sync(waiter)),
                (ServingRole::Learning(learning), OpCode::Sync) => {
                    self.inputs.push(learning.sync(&sent, &identities, waiter));
                }
                (ServingRole::Learning(learning), _) => {
                    self.inputs.push(learning.forward(
                        &sent,
                        op,
                        self.sessions.moved(session),
                        Some(&identities),
                        is_repeat,
                        waiter,
                    ));
                }
                _ => {
                    let mut waiter = Some(waiter);
                    self.propose_write(at, &request, Owner::Here, || waiter.take());
                    match waiter {
                        Some(waiter) => done.dropped.push(waiter),
                        None => done.proposed.push((session, self.last_zxid(), identities)),
                    }
                }
            }
        }
        Some(done)
    }
}
