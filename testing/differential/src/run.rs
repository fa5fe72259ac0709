//! Runs a plan on both servers in lockstep.

use crate::plan::{
    Action, BrokenFrame, Call, Handshake, KnownState, Request, SLOTS, SessionChoice, SessionlessInput,
    XidChoice,
};
use crate::side::{DUMP_SLOT, Responses, ServerMessage, SessionCredentials, Side, framed, handshake};
use std::collections::BTreeMap;
use std::fmt;
use zabra_proto::{OpClass, OpCode};
use zabra_testkit::{Body, HarnessError, RawRequest, Reply, Shape};

/// A difference between the two servers' responses.
#[derive(Clone, Debug)]
pub(crate) struct Mismatch {
    /// Index of the action at which the servers differed.
    pub(crate) step: usize,
    /// A description of the action and of where the difference appeared.
    pub(crate) context: String,
    pub(crate) left: String,
    pub(crate) right: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "step {}: {}", self.step, self.context)?;
        writeln!(f, "  left:  {}", self.left)?;
        write!(f, "  right: {}", self.right)
    }
}

/// The reason a run ended early.
#[derive(Debug)]
pub(crate) enum StopReason {
    /// The servers differ.
    Mismatch(Box<Mismatch>),
    /// The harness itself failed.
    Harness(HarnessError),
}

impl From<HarnessError> for StopReason {
    fn from(error: HarnessError) -> Self {
        Self::Harness(error)
    }
}

/// Number of results per (opcode, error code). The operations in a multi are also counted individually.
pub(crate) type Coverage = BTreeMap<(i32, i32), usize>;

/// The two servers being compared. Also tracks the progress of the comparison, and the last zxid and znode
/// versions seen in replies.
#[derive(Debug)]
pub(crate) struct Pair {
    sides: [Side; 2],
    known: KnownState,
    next_xid: [i32; SLOTS + 1],
    step: usize,
    /// Number of replies and events compared so far.
    pub(crate) compared: usize,
    /// Differences between the servers that were recorded without stopping the test. `Some` only with
    /// `--keep-going`.
    pub(crate) skipped_mismatches: Option<Vec<Mismatch>>,
    /// Number of results per opcode and error code.
    pub(crate) coverage: Coverage,
}

impl Pair {
    pub(crate) fn new(left: Side, right: Side) -> Self {
        Self {
            sides: [left, right],
            known: KnownState::default(),
            next_xid: [1; SLOTS + 1],
            step: 0,
            compared: 0,
            skipped_mismatches: None,
            coverage: Coverage::new(),
        }
    }

    pub(crate) fn sides(&self) -> &[Side; 2] {
        &self.sides
    }

    pub(crate) fn sides_mut(&mut self) -> &mut [Side; 2] {
        &mut self.sides
    }

    /// Runs the actions in `plan` on both servers and compares the responses.
    pub(crate) fn run(&mut self, plan: &[Action]) -> Result<(), StopReason> {
        for action in plan {
            self.act(action)?;
            self.step += 1;
        }
        Ok(())
    }

    fn act(&mut self, action: &Action) -> Result<(), StopReason> {
        match action {
            Action::Connect(slot, hello) => self.connect(*slot, hello),
            Action::Drop(slot) => {
                self.sides.iter_mut().for_each(|side| side.drop_connection(*slot));
                Ok(())
            }
            Action::Batch(slot, calls) => {
                self.ensure_connected(*slot)?;
                self.batch(*slot, calls)?;
                if calls.iter().any(changes_something) {
                    self.barrier(*slot, has_close(calls))
                } else {
                    Ok(())
                }
            }
            Action::Broken(slot, broken) => {
                self.ensure_connected(*slot)?;
                self.broken(*slot, broken)
            }
            Action::Sessionless(stranger) => self.sessionless(stranger),
            Action::Restart { kill } => self.restart(*kill),
        }
    }

    /// Opens connection number `slot` to both servers with a normal handshake, unless it is already open.
    pub(crate) fn ensure_connected(&mut self, slot: usize) -> Result<(), StopReason> {
        if self.sides[0].is_connected(slot) {
            return Ok(());
        }
        let session = match self.sides[0].session(slot) {
            Some(_) if slot.is_multiple_of(2) => SessionChoice::Own,
            _ => SessionChoice::New(Some(vec![0; 16])),
        };
        self.connect(slot, &Handshake { session, ..Handshake::ordinary() })?;
        if self.sides[0].is_connected(slot) { Ok(()) } else { self.connect(slot, &Handshake::ordinary()) }
    }

    pub(crate) fn connect(&mut self, slot: usize, hello: &Handshake) -> Result<(), StopReason> {
        let take_over = matches!(hello.session, SessionChoice::TakeOver) && self.sides[0].is_connected(slot);
        if !take_over {
            self.sides.iter_mut().for_each(|side| side.drop_connection(slot));
        }
        self.next_xid[slot] = 1;
        let calls = self.numbered(slot, &hello.pipelined);
        let mut old = Vec::new();
        for side in 0..2 {
            let mut bytes = self.first_bytes(side, slot, hello);
            for (xid, request) in self.resolved(side, &hello.pipelined, &calls) {
                bytes.extend_from_slice(&request_frame(xid, &request));
            }
            old.push(self.sides[side].open(slot, &bytes));
        }
        let shapes = shapes(&hello.pipelined);
        let responses = self.sides.each_mut().map(|side| side.receive(slot, true, &shapes));
        self.compare(&format!("slot {slot}: connect {hello:?}"), &responses)?;
        self.learn(&hello.pipelined, &responses[0]);
        if take_over {
            self.old_connection(slot, old)?;
        }
        self.barrier(slot, false)
    }

    /// Checks a session's old connection after a client tried to resume the session on a new one. The server
    /// should have closed the old connection, unless it rejected the new one.
    fn old_connection(
        &mut self,
        slot: usize,
        old: Vec<Option<zabra_testkit::RawClient>>,
    ) -> Result<(), StopReason> {
        let new: Vec<_> = self
            .sides
            .iter_mut()
            .zip(old)
            .map(|(side, old)| {
                let new = side.replace_connection(slot, old);
                side.send_all(slot, &[ping()]);
                new
            })
            .collect();
        let responses = self.sides.each_mut().map(|side| side.receive(slot, false, &[Shape::Nothing]));
        self.compare(&format!("slot {slot}: its older connection"), &responses)?;
        for (side, new) in self.sides.iter_mut().zip(new) {
            if new.is_some() {
                drop(side.replace_connection(slot, new));
            }
        }
        Ok(())
    }

    fn first_bytes(&self, side: usize, slot: usize, hello: &Handshake) -> Vec<u8> {
        let side = &self.sides[side];
        let own = side.session(slot).cloned();
        let unknown =
            || SessionCredentials { id: side.normaliser().unknown_session(), password: vec![1; 16] };
        let last_zxid = self.known.zxid(hello.last_zxid, side.normaliser().base_zxid());
        match &hello.session {
            SessionChoice::New(password) => handshake(hello, None, password.as_deref(), last_zxid),
            SessionChoice::Own | SessionChoice::TakeOver => {
                let password = own.as_ref().map_or_else(|| vec![0; 16], |own| own.password.clone());
                handshake(hello, own.as_ref(), Some(&password), last_zxid)
            }
            SessionChoice::WrongPassword(password) => {
                handshake(hello, Some(&own.unwrap_or_else(unknown)), password.as_deref(), last_zxid)
            }
            SessionChoice::Unknown => handshake(hello, Some(&unknown()), Some(&[1; 16]), last_zxid),
        }
    }

    /// Sends pipelined requests and compares the replies.
    pub(crate) fn batch(&mut self, slot: usize, calls: &[Call]) -> Result<[Responses; 2], StopReason> {
        let xids = self.numbered(slot, calls);
        for side in 0..2 {
            let requests = self.resolved(side, calls, &xids);
            self.sides[side].send_all(slot, &requests);
        }
        let shapes = shapes(calls);
        let mut responses = self.sides.each_mut().map(|side| side.receive(slot, false, &shapes));
        if has_close(calls) {
            responses.iter_mut().for_each(Responses::sort_events);
        }
        self.compare_with(|at| describe(slot, calls, &responses[0].messages[..at]), &responses)?;
        self.learn(calls, &responses[0]);
        Ok(responses)
    }

    fn broken(&mut self, slot: usize, broken: &BrokenFrame) -> Result<(), StopReason> {
        let bytes = match broken {
            BrokenFrame::Length(len) => len.to_be_bytes().to_vec(),
            BrokenFrame::ShortHeader(len) => framed(&vec![0; *len]),
        };
        self.sides.iter_mut().for_each(|side| side.send(slot, &bytes));
        let responses = self.sides.each_mut().map(|side| side.receive_until_closed(slot));
        self.compare(&format!("slot {slot}: {broken:?}"), &responses)
    }

    fn sessionless(&mut self, stranger: &SessionlessInput) -> Result<(), StopReason> {
        let bytes = match stranger {
            SessionlessInput::Word(word) => word.to_vec(),
            SessionlessInput::Frame(payload) => framed(payload),
        };
        let mut kept = Vec::new();
        for side in &mut self.sides {
            kept.push(side.open(DUMP_SLOT, &bytes));
        }
        let responses = self.sides.each_mut().map(|side| side.receive_until_closed(DUMP_SLOT));
        for (side, kept) in self.sides.iter_mut().zip(kept) {
            drop(side.replace_connection(DUMP_SLOT, kept));
        }
        self.compare(&format!("{stranger:?}"), &responses)
    }

    fn restart(&mut self, kill: bool) -> Result<(), StopReason> {
        let [left, right] = &mut self.sides;
        let (left, right) = std::thread::scope(|scope| {
            let right = scope.spawn(|| right.restart(kill));
            (left.restart(kill), right.join().expect("the thread restarting the right server panicked"))
        });
        Ok(left.and(right)?)
    }

    /// Compares the watch events that are pending on all connections except `acting`. To collect them, it
    /// sends a ping on each connection, because the ping reply arrives after any pending events.
    fn barrier(&mut self, acting: usize, any_order: bool) -> Result<(), StopReason> {
        let others: Vec<usize> =
            (0..SLOTS).filter(|&slot| slot != acting && self.sides[0].is_connected(slot)).collect();
        for &slot in &others {
            self.sides.iter_mut().for_each(|side| side.send_all(slot, &[ping()]));
        }
        for slot in others {
            let mut responses =
                self.sides.each_mut().map(|side| side.receive(slot, false, &[Shape::Nothing]));
            if any_order {
                responses.iter_mut().for_each(Responses::sort_events);
            }
            self.compare_with(|_| format!("slot {slot}: events caused by slot {acting}"), &responses)?;
        }
        Ok(())
    }

    fn compare(&mut self, doing: &str, responses: &[Responses; 2]) -> Result<(), StopReason> {
        self.compare_with(|_| doing.to_owned(), responses)
    }

    fn compare_with(
        &mut self,
        doing: impl FnOnce(usize) -> String,
        responses: &[Responses; 2],
    ) -> Result<(), StopReason> {
        let [left, right] = responses;
        if left == right {
            self.compared += left.messages.len();
            return Ok(());
        }
        let at = left.messages.iter().zip(&right.messages).take_while(|(left, right)| left == right).count();
        let show = |heard: &Responses| match heard.messages.get(at) {
            Some(said) => format!("{said:?}"),
            None => format!("{:?}", heard.end),
        };
        let stop = self.mismatch(doing(at), show(left), show(right));
        // After a missing response or a lost connection, nothing further can be compared.
        match (&mut self.skipped_mismatches, stop) {
            (Some(passed_over), StopReason::Mismatch(mismatch))
                if left.end == right.end && left.messages.len() == right.messages.len() =>
            {
                passed_over.push(*mismatch);
                Ok(())
            }
            (_, stop) => Err(stop),
        }
    }

    /// Builds the error that reports differing responses from the two servers to the current action.
    pub(crate) fn mismatch(&self, doing: String, left: String, right: String) -> StopReason {
        StopReason::Mismatch(Box::new(Mismatch { step: self.step, context: doing, left, right }))
    }

    fn numbered(&mut self, slot: usize, calls: &[Call]) -> Vec<i32> {
        let next = &mut self.next_xid[slot];
        calls
            .iter()
            .map(|call| match call.xid {
                XidChoice::Fixed(xid) => xid,
                XidChoice::Next => {
                    *next += 1;
                    *next - 1
                }
            })
            .collect()
    }

    fn resolved(&self, side: usize, calls: &[Call], xids: &[i32]) -> Vec<(i32, RawRequest)> {
        let base = self.sides[side].normaliser().base_zxid();
        calls
            .iter()
            .zip(xids)
            .map(|(call, &xid)| {
                let mut raw = call.request.resolve(&self.known, base);
                call.mutation.apply(&mut raw.body);
                (xid, raw)
            })
            .collect()
    }

    fn count(&mut self, request: &Request, reply: &Reply) {
        *self.coverage.entry((request.op(), reply.err)).or_default() += 1;
        if let (Request::Multi { ops, .. }, Body::Results(results)) = (request, &reply.body) {
            for (op, result) in ops.iter().zip(results) {
                *self.coverage.entry((op.op(), result.err)).or_default() += 1;
            }
        }
    }

    /// Records the zxids and znode versions from the replies. They are used to fill in the placeholders in
    /// later requests.
    fn learn(&mut self, calls: &[Call], responses: &Responses) {
        let replies = responses.messages.iter().filter_map(|said| match said {
            ServerMessage::Reply(reply) if reply.event().is_none() => Some(reply),
            _ => None,
        });
        for (call, reply) in calls.iter().zip(replies) {
            self.known.last_zxid = self.known.last_zxid.max(reply.zxid);
            self.count(&call.request, reply);
            if let Some((path, versions)) = versions(&call.request, reply) {
                self.known.versions.insert(path, versions);
            }
        }
    }
}

/// Describes the first request in `calls` that has no reply among the messages in `said`.
fn describe(slot: usize, calls: &[Call], said: &[ServerMessage]) -> String {
    let answered = said
        .iter()
        .filter(|said| matches!(said, ServerMessage::Reply(reply) if reply.event().is_none()))
        .count();
    match calls.get(answered) {
        Some(call) => format!("slot {slot}: request {} of {}: {call:?}", answered + 1, calls.len()),
        None => format!("slot {slot}: after {} requests, the last {:?}", calls.len(), calls.last()),
    }
}

fn versions(request: &Request, reply: &Reply) -> Option<(Vec<u8>, (i32, i32))> {
    if let Body::Path(path) = &reply.body
        && matches!(request, Request::Create { .. })
    {
        return Some((path.0.clone()?, (0, 0)));
    }
    let stat = reply.stat()?;
    let path = match (&reply.body, request) {
        (Body::PathStat(path, _), _) => path.0.clone(),
        (_, Request::SetData(path, ..) | Request::SetAcl(path, ..)) => path.0.clone(),
        (_, Request::Read(_, path, _) | Request::Path(_, path)) => path.0.clone(),
        _ => None,
    };
    Some((path?, (stat.version, stat.aversion)))
}

fn shapes(calls: &[Call]) -> Vec<Shape> {
    calls.iter().map(|call| Shape::of(call.request.op())).collect()
}

fn has_close(calls: &[Call]) -> bool {
    calls.iter().any(|call| call.request.op() == OpCode::CloseSession.code())
}

fn changes_something(call: &Call) -> bool {
    OpCode::from_code(call.request.op()).is_some_and(|op| op.class() == OpClass::Write)
}

fn ping() -> (i32, RawRequest) {
    (-2, RawRequest::bare(OpCode::Ping))
}

fn request_frame(xid: i32, request: &RawRequest) -> Vec<u8> {
    let mut payload = Vec::with_capacity(request.body.len() + 8);
    zabra_proto::Put::put_i32(&mut payload, xid);
    zabra_proto::Put::put_i32(&mut payload, request.op);
    payload.extend_from_slice(&request.body);
    framed(&payload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::side::ReceiveEnd;
    use zabra_testkit::{Blob, Event};

    fn event(zxid: i64, path: &str) -> ServerMessage {
        let event = Event { kind: 2, state: 3, path: Blob(Some(path.into())) };
        ServerMessage::Reply(Reply { xid: -1, zxid, err: 0, body: Body::Event(event), rest: Blob::default() })
    }

    #[test]
    fn sorting_watch_events_reorders_them_only_within_a_transaction() {
        let mut heard = Responses {
            messages: vec![event(1, "/b"), event(1, "/a"), event(2, "/0")],
            end: ReceiveEnd::Complete,
        };
        heard.sort_events();
        assert_eq!(heard.messages, [event(1, "/a"), event(1, "/b"), event(2, "/0")]);
    }
}
