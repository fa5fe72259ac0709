//! A simulated client that keeps a session open and sends requests. It switches to another server when its
//! current server stops responding.

use std::collections::VecDeque;
use std::time::Duration;

use zabra_types::{CreateMode, KeeperError, SessionId, Xid, Zxid};

use crate::endpoint::{ConnId, Node, Side};
use crate::env::Env;
use crate::messages::{ClientMessage, NodeView, Op, OpResult, ServerMessage};
use crate::properties::Observation;
use crate::schedule::Event;
use crate::time::Time;
use crate::violation::Violation;
use crate::wire::{Arrival, ConnKind, Wire};

/// Number of shared znodes that all clients write to.
const REGISTERS: usize = 3;

/// A request that waits for this long on a working connection has been forgotten. Every fault ends much sooner.
const STARVED_AFTER: Duration = Duration::from_secs(20);

/// How long an impatient client waits for a reply.
const PATIENCE: Duration = Duration::from_millis(100);

/// The phase of a client's workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPhase {
    /// The client is sending random requests.
    Busy,
    /// The client is performing a write, a sync and a read to verify that the ensemble has recovered from the
    /// injected faults.
    Verifying,
    /// The client has verified that the ensemble works.
    Verified,
    /// The client is closing its session.
    Leaving,
    /// The client has stopped permanently.
    Gone,
}

/// A simulated client.
#[derive(Debug)]
pub(crate) struct Client {
    index: usize,
    session: Option<SessionId>,
    /// Whether the client is connected to a read-only server. If so, the client's session ends when the
    /// connection does.
    read_only: bool,
    /// The highest zxid seen in a reply.
    last_zxid_seen: Zxid,
    conn: Option<ConnId>,
    /// The server that the client last connected to.
    server: usize,
    attached: bool,
    next_xid: i32,
    /// Requests that are awaiting a reply, in send order.
    pending: VecDeque<(Xid, Op)>,
    /// Time of the last received message or of the last connection attempt.
    last_received: Time,
    last_sent: Time,
    /// The time at which the oldest pending request became the oldest.
    waiting_since: Time,
    turn: u64,
    written: u64,
    pub(crate) phase: ClientPhase,
    /// The path and state of the shared znode that this client read most recently. The client uses them for
    /// its next conditional write.
    last_read: Option<(String, NodeView)>,
    /// Sequential znodes that this client created and may delete.
    created: Vec<String>,
}

impl Client {
    pub(crate) fn new(index: usize) -> Self {
        Self {
            index,
            session: None,
            read_only: false,
            last_zxid_seen: Zxid::ZERO,
            conn: None,
            server: index,
            attached: false,
            next_xid: 1,
            pending: VecDeque::new(),
            last_received: Time::ZERO,
            last_sent: Time::ZERO,
            waiting_since: Time::ZERO,
            turn: 0,
            written: 0,
            phase: ClientPhase::Busy,
            last_read: None,
            created: Vec::new(),
        }
    }

    /// Schedules the client's next action after `delay`.
    pub(crate) fn schedule_turn(&mut self, env: &mut Env, delay: Duration) {
        self.turn += 1;
        env.schedule.after(delay, Event::Client { client: self.index, turn: self.turn });
    }

    /// Runs one step of the client: checks the connection timeout, then connects or sends a request.
    pub(crate) fn act(&mut self, env: &mut Env, turn: u64) -> Result<(), Violation> {
        if turn != self.turn || self.phase == ClientPhase::Gone {
            return Ok(());
        }
        let now = env.schedule.now();
        let read_timeout = env.scenario.session_timeout * 2 / 3;
        let (from, to) = match env.scenario.think {
            // The leader hears of a quiet client's session least often, so that session expires earliest.
            (from, _) if env.chaos && env.scenario.has_quiet_clients && self.index % 2 == 1 => {
                (from, env.scenario.session_timeout / 4)
            }
            think => think,
        };
        let pause = env.schedule.between(from, to);
        if self.conn.is_some() && now.since(self.last_received) > read_timeout {
            env.trace(|| format!("c{} times out and drops its connection", self.index));
            self.disconnect(env);
        }
        match self.conn {
            None => self.dial(env),
            // A client connected to a read-only server keeps searching for a read-write one.
            Some(_) if self.read_only && (self.phase != ClientPhase::Busy || env.schedule.rng.one_in(20)) => {
                self.disconnect(env);
            }
            Some(conn) if self.attached => {
                if self.phase == ClientPhase::Busy && env.chaos && env.schedule.rng.one_in(150) {
                    // Disconnect at random.
                    self.disconnect(env);
                } else if self.phase == ClientPhase::Busy && env.chaos && self.loses_patience(env) {
                    env.trace(|| format!("c{} abandons its connection without closing it", self.index));
                    self.on_connection_lost(env);
                } else if self.pending.len() < env.scenario.pipeline {
                    self.send_next_request(env, conn)?;
                }
            }
            Some(_) => {}
        }
        if let Some((conn, session)) =
            self.conn.zip(self.session).filter(|_| self.attached && env.scenario.has_heartbeats())
        {
            if now.since(self.last_sent) >= env.scenario.session_timeout / 4 {
                self.ping(env, conn);
            }
            if !self.pending.is_empty() && now.since(self.waiting_since) > STARVED_AFTER {
                env.observe(&Observation::Starved { session })?;
            }
        }
        self.schedule_turn(env, pause);
        Ok(())
    }

    fn loses_patience(&self, env: &mut Env) -> bool {
        env.scenario.has_impatient_clients
            && !self.pending.is_empty()
            && env.schedule.now().since(self.waiting_since) > PATIENCE
            && env.schedule.rng.one_in(3)
    }

    fn dial(&mut self, env: &mut Env) {
        // Move to a different server if there is one. When verifying recovery, try every server in order.
        let further = if self.phase == ClientPhase::Verifying { 0 } else { env.schedule.rng.below(2) };
        self.server = (self.server + 1 + further) % env.ensemble.len();
        let from = (Node::Client(self.index), 0);
        self.conn =
            Some(env.network.dial(&mut env.schedule, ConnKind::Client, from, Node::Server(self.server)));
        self.last_received = env.schedule.now();
        self.attached = false;
    }

    fn disconnect(&mut self, env: &mut Env) {
        if let Some(conn) = self.conn.take() {
            env.network.close(&mut env.schedule, conn, Side::Dialler);
        }
        self.on_connection_lost(env);
    }

    /// Resets the client's state after its connection is lost. The client can no longer learn the outcome of
    /// its pending requests.
    fn on_connection_lost(&mut self, env: &mut Env) {
        if let Some(session) = self.session {
            // No property fails because a connection ends.
            let _ = env.observe(&Observation::Disconnected { session });
        }
        self.conn = None;
        self.attached = false;
        if std::mem::take(&mut self.read_only) || self.pending.iter().any(|(_, op)| *op == Op::Close) {
            // Abandon the session, whether or not it was closed.
            self.session = None;
            self.next_xid = 1;
        }
        self.pending.clear();
        if self.phase == ClientPhase::Leaving && self.session.is_none() {
            self.phase = ClientPhase::Gone;
        }
    }

    fn send_next_request(&mut self, env: &mut Env, conn: ConnId) -> Result<(), Violation> {
        match self.phase {
            ClientPhase::Busy => {
                let op = self.choose(env);
                self.send_request(env, conn, op)
            }
            ClientPhase::Verifying if self.pending.is_empty() => {
                let path = format!("/p{}", self.index);
                let data = self.unique_value();
                self.send_request(
                    env,
                    conn,
                    Op::Create { path: path.clone(), data, mode: CreateMode::Persistent },
                )?;
                let data = self.unique_value();
                self.send_request(env, conn, Op::SetData { path: path.clone(), data, version: -1 })?;
                self.send_request(env, conn, Op::Sync)?;
                self.send_request(env, conn, Op::Get(path))
            }
            ClientPhase::Leaving if self.pending.is_empty() => self.send_request(env, conn, Op::Close),
            _ if self.pending.is_empty() => {
                self.ping(env, conn);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn ping(&mut self, env: &mut Env, conn: ConnId) {
        self.last_sent = env.schedule.now();
        env.network.send(&mut env.schedule, conn, Side::Dialler, Wire::Ask(ClientMessage::Ping));
    }

    fn send_request(&mut self, env: &mut Env, conn: ConnId, op: Op) -> Result<(), Violation> {
        let Some(session) = self.session else { return Ok(()) };
        let xid = Xid::from_raw(self.next_xid);
        self.next_xid += 1;
        env.trace(|| format!("c{} sends {xid} {op:?}", self.index));
        if !self.read_only {
            env.observe(&Observation::Request { session, xid, op: &op })?;
        }
        env.network.send(
            &mut env.schedule,
            conn,
            Side::Dialler,
            Wire::Ask(ClientMessage::Request { xid, op: op.clone() }),
        );
        self.last_sent = env.schedule.now();
        if self.pending.is_empty() {
            self.waiting_since = self.last_sent;
        }
        self.pending.push_back((xid, op));
        Ok(())
    }

    /// Returns a value that has never been written before.
    fn unique_value(&mut self) -> String {
        self.written += 1;
        format!("c{}-{}", self.index, self.written)
    }

    fn choose(&mut self, env: &mut Env) -> Op {
        let data = self.unique_value();
        let rng = &mut env.schedule.rng;
        let register = format!("/r{}", rng.below(REGISTERS));
        match rng.below(20) {
            0..=3 => Op::SetData { path: register, data, version: -1 },
            4..=5 => Op::Create { path: register, data, mode: CreateMode::Persistent },
            6..=7 => match self.last_read.take() {
                Some((path, view)) => Op::SetData { path, data, version: view.version },
                None => Op::Get(register),
            },
            8 => Op::Delete { path: register, version: -1 },
            9 => Op::Create { path: "/q".to_owned(), data, mode: CreateMode::Persistent },
            10 => Op::Create { path: "/q/n".to_owned(), data, mode: CreateMode::PersistentSequential },
            11 => match self.created.pop() {
                Some(path) => Op::Delete { path, version: -1 },
                None => Op::Create { path: "/q/e".to_owned(), data, mode: CreateMode::EphemeralSequential },
            },
            12 => Op::Create { path: format!("/e{}", rng.below(4)), data, mode: CreateMode::Ephemeral },
            13 => Op::Multi(vec![
                Op::SetData { path: register, data: data.clone(), version: -1 },
                Op::SetData { path: format!("/r{}", rng.below(REGISTERS)), data, version: -1 },
            ]),
            14..=15 => Op::Sync,
            16..=17 => Op::Get(register),
            18 => Op::Children(if rng.one_in(2) { "/" } else { "/q" }.to_owned()),
            _ if rng.one_in(8) => Op::Close,
            _ => Op::Get(format!("/e{}", rng.below(4))),
        }
    }

    /// Handles an event on the client's connection.
    pub(crate) fn arrived(&mut self, env: &mut Env, conn: ConnId, arrival: Arrival) -> Result<(), Violation> {
        if self.conn != Some(conn) || self.phase == ClientPhase::Gone {
            return Ok(());
        }
        self.last_received = env.schedule.now();
        match arrival {
            Arrival::Connected => {
                let timeout_ms = i32::try_from(env.scenario.session_timeout.as_millis()).unwrap_or(i32::MAX);
                // A client that needs to write does not accept a read-only server.
                let read_only = self.phase == ClientPhase::Busy && env.scenario.read_only_after.is_some();
                let ask = ClientMessage::Connect {
                    session: self.session,
                    timeout_ms,
                    seen: self.last_zxid_seen,
                    read_only,
                };
                env.network.send(&mut env.schedule, conn, Side::Dialler, Wire::Ask(ask));
            }
            Arrival::Refused | Arrival::Closed => self.on_connection_lost(env),
            Arrival::Message(Wire::Tell(told)) => {
                self.handle_message(env, told)?;
                let trusts = self.attached && !self.read_only && env.scenario.guarantees_sessions();
                if let Some(session) = self.session.filter(|_| trusts) {
                    let until = self.last_received + env.scenario.session_timeout * 2 / 3;
                    env.observe(&Observation::Trusts { session, until })?;
                }
            }
            Arrival::Message(_) | Arrival::Partial => {}
        }
        Ok(())
    }

    fn handle_message(&mut self, env: &mut Env, told: ServerMessage) -> Result<(), Violation> {
        match told {
            ServerMessage::Connected { session, read_only } => {
                env.trace(|| format!("c{} has session {session}, read-only: {read_only}", self.index));
                env.counts.read_only += u64::from(read_only);
                self.session = Some(session);
                self.read_only = read_only;
                self.attached = true;
            }
            ServerMessage::Expired => {
                if let Some(session) = self.session.take() {
                    env.trace(|| format!("c{} learns that session {session} has expired", self.index));
                    env.observe(&Observation::Expired { session })?;
                }
                self.next_xid = 1;
                self.disconnect(env);
            }
            ServerMessage::Pong => {}
            ServerMessage::Reply(frame) => {
                let Some((_, op)) = self.pending.front() else {
                    let what =
                        format!("c{} received a reply without a pending request: {frame:?}", self.index);
                    return Err(Violation { property: "answered_once", what });
                };
                let Some((xid, zxid, answer)) = OpResult::decode(op, &frame) else {
                    let what = format!("invalid reply to {op:?}: {frame:?}");
                    return Err(Violation { property: "codec", what });
                };
                return self.handle_reply(env, xid, zxid, answer);
            }
        }
        Ok(())
    }

    fn handle_reply(
        &mut self,
        env: &mut Env,
        xid: Xid,
        zxid: Zxid,
        answer: OpResult,
    ) -> Result<(), Violation> {
        let Some(session) = self.session else { return Ok(()) };
        let Some((expected, op)) = self.pending.pop_front() else { return Ok(()) };
        self.waiting_since = env.schedule.now();
        if expected != xid {
            let what =
                format!("session {session} expected the reply to {expected} but received the reply to {xid}");
            return Err(Violation { property: "session_order", what });
        }
        env.trace(|| format!("c{} receives {xid} {zxid} {answer:?}", self.index));
        env.add_to_fingerprint(zxid.raw() as u64);
        if self.read_only {
            check_read_only(&op, &answer)?;
        } else if !is_local_session_reply(env, session, &op, &answer) {
            env.observe(&Observation::Response { session, xid, op: &op, zxid, answer: &answer })?;
        }
        self.last_zxid_seen = self.last_zxid_seen.max(zxid);
        *(if op.is_write() { &mut env.counts.acknowledged } else { &mut env.counts.reads }) += 1;
        match (op, answer) {
            (Op::Get(path), OpResult::Data(view)) if self.confirms_recovery(&path, &view) => {
                self.phase = ClientPhase::Verified
            }
            (Op::Get(path), OpResult::Data(view)) => self.last_read = Some((path, view)),
            (Op::Create { mode, .. }, OpResult::Created(made)) if mode.is_sequential() => {
                self.created.push(made)
            }
            (Op::Close, _) => {
                self.session = None;
                self.next_xid = 1;
                if self.phase == ClientPhase::Leaving {
                    self.phase = ClientPhase::Gone;
                }
                self.disconnect(env);
            }
            (_, OpResult::Error(code)) if code == KeeperError::SessionExpired.code() => {
                // The server sends this error before it closes the connection.
                self.disconnect(env);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns whether a read of `path` returned the value that this client wrote to check that the ensemble
    /// has recovered from the faults.
    fn confirms_recovery(&self, path: &str, view: &NodeView) -> bool {
        self.phase == ClientPhase::Verifying
            && path == format!("/p{}", self.index)
            && view.data == format!("c{}-{}", self.index, self.written)
    }

    /// Lets the client use a history that ends before the last zxid that it has seen, as a restart would.
    pub(crate) fn forget_last_zxid(&mut self) {
        self.last_zxid_seen = Zxid::ZERO;
    }

    /// Switches the client to a new phase.
    pub(crate) fn set_phase(&mut self, phase: ClientPhase) {
        self.phase = phase;
        if phase == ClientPhase::Leaving && self.session.is_none() {
            self.phase = ClientPhase::Gone;
        }
    }
}

/// Checks a reply from a read-only server. Such a server must reject writes and syncs, and must serve reads
/// from its local state, even if that state is not committed.
fn check_read_only(op: &Op, answer: &OpResult) -> Result<(), Violation> {
    let is_refused = *answer == OpResult::Error(KeeperError::NotReadOnly.code());
    let is_served = matches!(op, Op::Get(_) | Op::Children(_) | Op::Close);
    if is_refused == is_served {
        let what = format!("a read-only server replied {answer:?} to {op:?}");
        return Err(Violation { property: "read_only", what });
    }
    Ok(())
}

/// Returns whether the server produced this reply without a transaction. It does so when it closes a local
/// session, or when it rejects a local session's attempt to create an ephemeral znode.
fn is_local_session_reply(env: &Env, session: SessionId, op: &Op, answer: &OpResult) -> bool {
    let is_unknown = env.properties.ground_truth().model.session(session).is_none();
    env.scenario.local_sessions
        && (*op == Op::Close && is_unknown
            || *answer == OpResult::Error(KeeperError::EphemeralOnLocalSession.code()))
}
