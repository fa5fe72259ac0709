//! A client with the timing of ZooKeeper's Java client, which records its losses.

use std::time::Duration;

use zabra_testkit::Rng;
use zabra_types::{CreateMode, KeeperError, SessionId, Xid, Zxid};

use super::losses::{ClientLosses, Disconnection, Wait};
use super::plan::{ClientPlan, Workload};
use crate::endpoint::{ConnId, Node, Side};
use crate::env::Env;
use crate::messages::{ClientMessage, Op, OpResult, ServerMessage};
use crate::properties::Observation;
use crate::schedule::{Event, between};
use crate::time::Time;
use crate::violation::Violation;
use crate::wire::{Arrival, ConnKind, Wire};

pub(super) const LOCK: &str = "/lock";

/// The longest pause before the client tries the next server.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// The time between a reply and the next request.
const THINK_TIME: Duration = Duration::from_millis(250);

/// Only the part of a wait beyond this time is a loss.
const USUAL_WAIT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
enum State {
    Pausing { until: Time },
    Connecting(ConnId),
    Attached(ConnId),
    Dead,
}

#[derive(Debug)]
pub(super) struct JavaClient {
    index: usize,
    plan: ClientPlan,
    rng: Rng,
    /// The members in the order in which the client tries them, as `(rank, server)`. The first is the current one.
    hosts: Vec<(usize, usize)>,
    /// The rank of the member that it was last attached to.
    member: usize,
    state: State,
    session: Option<SessionId>,
    last_zxid_seen: Zxid,
    last_xid: i32,
    /// The znodes that must be created before the workload continues.
    setup: Vec<Op>,
    pending: Option<(Xid, Op)>,
    /// The time since which the workload's next request is due.
    due: Option<Time>,
    last_received: Time,
    last_sent: Time,
    /// The time of the next scheduled turn.
    wake: Option<Time>,
    losses: ClientLosses,
    /// The times at which a probe's writes were acknowledged.
    pub(super) writes: Vec<Time>,
}

impl JavaClient {
    /// Starts a client. `servers` has the server of each rank.
    pub(super) fn start(index: usize, plan: ClientPlan, servers: &[usize], env: &mut Env) -> Self {
        let mut rng = Rng::new(plan.seed);
        let mut others: Vec<_> = servers.iter().copied().enumerate().collect();
        let mut hosts = vec![others.remove(plan.home)];
        while !others.is_empty() && plan.workload != Workload::Probe {
            hosts.push(others.remove(rng.below(others.len())));
        }
        let until = env.schedule.now() + between(&mut rng, Duration::ZERO, PAUSE_MAX);
        let due = match plan.workload {
            Workload::Idle | Workload::LockHolder(_) => None,
            Workload::Reader | Workload::Writer | Workload::Probe => Some(until + THINK_TIME * 2),
            Workload::Bulk { from, .. } => Some(from),
        };
        let mut client = Self {
            index,
            plan,
            rng,
            hosts,
            member: plan.home,
            state: State::Pausing { until },
            session: None,
            last_zxid_seen: Zxid::ZERO,
            last_xid: 0,
            setup: vec![create(format!("/c{index}"), CreateMode::Persistent)],
            pending: None,
            due,
            last_received: until,
            last_sent: until,
            wake: None,
            losses: ClientLosses::default(),
            writes: Vec::new(),
        };
        client.schedule_turn(env);
        client
    }

    /// Ends the run, and returns the client's losses.
    pub(super) fn finish(mut self, env: &Env) -> ClientLosses {
        self.note_wait(env.schedule.now());
        // A client that has found no server yet cannot know that its session has ended.
        if let (State::Pausing { .. } | State::Connecting(_), Some(session)) = (self.state, self.session)
            && let Some(last) = self.losses.disconnections.last_mut()
        {
            last.has_expired = env.properties.ground_truth().model.session(session) != Some(None);
        }
        self.losses
    }

    pub(super) fn take_turn(&mut self, env: &mut Env) -> Result<(), Violation> {
        if self.wake.take_if(|wake| *wake <= env.schedule.now()).is_some() { self.act(env) } else { Ok(()) }
    }

    /// Returns the time at which the client gives up its connection.
    fn deadline(&self) -> Time {
        match self.state {
            State::Connecting(_) => self.last_received + self.plan.timeout / self.hosts.len() as u32,
            _ => self.last_received + self.plan.timeout * 2 / 3,
        }
    }

    fn death(&self) -> Option<Time> {
        if let Workload::LockHolder(death) = self.plan.workload { Some(death) } else { None }
    }

    fn act(&mut self, env: &mut Env) -> Result<(), Violation> {
        let now = env.schedule.now();
        match self.state {
            _ if self.death().is_some_and(|death| death <= now) => {
                env.trace(|| format!("c{} dies", self.index));
                self.state = State::Dead;
                self.session.map_or(Ok(()), |session| env.observe(&Observation::Disconnected { session }))?;
            }
            State::Pausing { until } if until <= now => {
                let (from, to) = ((Node::Client(self.index), 0), Node::Server(self.hosts[0].1));
                self.state =
                    State::Connecting(env.network.dial(&mut env.schedule, ConnKind::Client, from, to));
                self.last_received = now;
            }
            State::Connecting(_) | State::Attached(_) if self.deadline() <= now => {
                self.disconnect(env, "timeout")?
            }
            State::Attached(conn) => {
                self.send_request(env, conn)?;
                if self.last_sent + self.plan.timeout / 3 <= now {
                    self.send(env, conn, ClientMessage::Ping);
                }
            }
            State::Pausing { .. } | State::Connecting(_) | State::Dead => {}
        }
        self.schedule_turn(env);
        Ok(())
    }

    fn schedule_turn(&mut self, env: &mut Env) {
        let next = match self.state {
            State::Pausing { until } => until,
            State::Connecting(_) => self.deadline(),
            State::Attached(_) => {
                let request = self.due.filter(|_| self.pending.is_none());
                request
                    .into_iter()
                    .fold(self.deadline().min(self.last_sent + self.plan.timeout / 3), Time::min)
            }
            State::Dead => return,
        };
        let next = self.death().into_iter().fold(next, Time::min);
        if self.wake.is_none_or(|wake| next < wake) {
            self.wake = Some(next);
            env.schedule.at(next, Event::Client { client: self.index, turn: 0 });
        }
    }

    fn send(&mut self, env: &mut Env, conn: ConnId, message: ClientMessage) {
        self.last_sent = env.schedule.now();
        env.network.send(&mut env.schedule, conn, Side::Dialler, Wire::Ask(message));
    }

    fn send_request(&mut self, env: &mut Env, conn: ConnId) -> Result<(), Violation> {
        let (Some(session), None) = (self.session, &self.pending) else { return Ok(()) };
        let now = env.schedule.now();
        let set = |len| Op::SetData { path: format!("/c{}", self.index), data: "x".repeat(len), version: -1 };
        let op = match (self.setup.last(), self.plan.workload) {
            (Some(op), _) => op.clone(),
            _ if self.due.is_none_or(|due| now < due) => return Ok(()),
            (_, Workload::Reader) => Op::Get("/c0".to_owned()),
            (_, Workload::Bulk { len, until, .. }) => {
                self.due = self.due.filter(|_| now < until);
                set(len)
            }
            _ => set(1),
        };
        self.last_xid += 1;
        let xid = Xid::from_raw(self.last_xid);
        env.observe(&Observation::Request { session, xid, op: &op })?;
        self.pending = Some((xid, op.clone()));
        self.send(env, conn, ClientMessage::Request { xid, op });
        Ok(())
    }

    fn disconnect(&mut self, env: &mut Env, why: &str) -> Result<(), Violation> {
        let (State::Connecting(conn) | State::Attached(conn)) = self.state else { return Ok(()) };
        let now = env.schedule.now();
        env.trace(|| format!("c{} leaves s{}: {why}", self.index, self.hosts[0].1 + 1));
        env.network.close(&mut env.schedule, conn, Side::Dialler);
        if matches!(self.state, State::Attached(_)) {
            self.losses.disconnections.push(Disconnection {
                at: now,
                member: self.member,
                has_expired: false,
            });
        }
        let pause = match self.plan.workload {
            Workload::Probe => PROBE_PAUSE,
            _ => between(&mut self.rng, Duration::ZERO, PAUSE_MAX),
        };
        self.hosts.rotate_left(1);
        (self.state, self.pending) = (State::Pausing { until: now + pause }, None);
        self.session.map_or(Ok(()), |session| env.observe(&Observation::Disconnected { session }))
    }

    pub(super) fn arrived(&mut self, env: &mut Env, conn: ConnId, arrival: Arrival) -> Result<(), Violation> {
        if !matches!(self.state, State::Connecting(own) | State::Attached(own) if own == conn) {
            return Ok(());
        }
        self.last_received = env.schedule.now();
        match arrival {
            Arrival::Connected => {
                let timeout_ms = i32::try_from(self.plan.timeout.as_millis()).unwrap_or(i32::MAX);
                let (session, seen) = (self.session, self.last_zxid_seen);
                self.send(env, conn, ClientMessage::Connect { session, timeout_ms, seen, read_only: false });
            }
            Arrival::Refused | Arrival::Closed => self.disconnect(env, "closed")?,
            Arrival::Message(Wire::Tell(message)) => self.handle_message(env, conn, message)?,
            Arrival::Message(_) | Arrival::Partial => {}
        }
        if let (State::Attached(_), Some(session)) = (self.state, self.session)
            && env.scenario.guarantees_sessions()
        {
            env.observe(&Observation::Trusts { session, until: self.deadline() })?;
        }
        self.act(env)
    }

    fn handle_message(
        &mut self,
        env: &mut Env,
        conn: ConnId,
        message: ServerMessage,
    ) -> Result<(), Violation> {
        match message {
            ServerMessage::Connected { session, .. } => {
                env.trace(|| format!("c{} has session {session} on s{}", self.index, self.hosts[0].1 + 1));
                if self.session.replace(session).is_none() && !self.plan.is_local {
                    let path = if self.death().is_some() { LOCK.to_owned() } else { format!("/e{session}") };
                    self.setup.push(create(path, CreateMode::Ephemeral));
                }
                self.state = State::Attached(conn);
                if self.due.is_none_or(|due| self.last_received < due) {
                    self.member = self.hosts[0].0;
                } else {
                    // The rest of the wait is the new member's.
                    self.note_wait(self.last_received);
                    (self.member, self.due) = (self.hosts[0].0, Some(self.last_received));
                }
            }
            ServerMessage::Expired => {
                self.disconnect(env, "expired")?;
                if let Some(session) = self.session.take() {
                    env.observe(&Observation::Expired { session })?;
                }
                self.losses.disconnections.last_mut().into_iter().for_each(|last| last.has_expired = true);
            }
            ServerMessage::Pong => {}
            ServerMessage::Reply(frame) => self.handle_reply(env, &frame)?,
        }
        Ok(())
    }

    fn handle_reply(&mut self, env: &mut Env, frame: &[u8]) -> Result<(), Violation> {
        let (Some(session), Some((expected, op))) = (self.session, self.pending.take()) else {
            let what = format!("c{} received a reply without a pending request: {frame:?}", self.index);
            return Err(Violation { property: "answered_once", what });
        };
        let Some((xid, zxid, answer)) = OpResult::decode(&op, frame).filter(|reply| reply.0 == expected)
        else {
            let what = format!("c{} received an invalid reply to {expected}: {frame:?}", self.index);
            return Err(Violation { property: "codec", what });
        };
        env.observe(&Observation::Response { session, xid, op: &op, zxid, answer: &answer })?;
        env.add_to_fingerprint(zxid.raw() as u64);
        *(if op.is_write() { &mut env.counts.acknowledged } else { &mut env.counts.reads }) += 1;
        self.last_zxid_seen = self.last_zxid_seen.max(zxid);
        let now = env.schedule.now();
        if answer == OpResult::Error(KeeperError::SessionExpired.code()) {
            return self.disconnect(env, "request refused");
        }
        if self.plan.workload == Workload::Probe {
            self.writes.push(now);
        }
        if self.setup.pop().is_none() && !matches!(self.plan.workload, Workload::Bulk { .. }) {
            self.note_wait(now);
            self.due = Some(now + THINK_TIME);
        }
        Ok(())
    }

    fn note_wait(&mut self, until: Time) {
        if let Some(from) = self.due.map(|due| due + USUAL_WAIT).filter(|from| *from < until) {
            self.losses.waits.push(Wait { from, until, member: self.member });
        }
    }
}

fn create(path: String, mode: CreateMode) -> Op {
    Op::Create { path, data: String::new(), mode }
}
