//! Queues a connection's requests behind its pending writes, so that replies are sent in request order.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use zabra_proto::OpCode;
use zabra_types::{Identity, KeeperError, Xid};

/// Identifies a pending request of a connection: a write, or a `sync` forwarded to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GateToken(u64);

/// A read that must wait for earlier writes of its own session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedRead {
    /// The request's xid.
    pub xid: Xid,
    /// The request's opcode.
    pub op: OpCode,
    /// The undecoded body.
    pub body: Box<[u8]>,
    /// The identities that the connection had when the request arrived.
    pub identities: Arc<[Identity]>,
}

/// A request whose turn has come: all earlier requests on its connection have been answered, so its reply can
/// now be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Released {
    /// A read request that was waiting for earlier writes on its connection and can now be executed.
    Read(QueuedRead),
    /// A request that was rejected without creating a transaction. Its reply header is built when it leaves
    /// the queue, so that it has the current zxid.
    Refusal(Xid, OpCode, KeeperError),
    /// A closeSession request for a local session, which needs no transaction. The reply header is built when
    /// the request leaves the reply queue.
    LocalSessionClose(Xid),
    /// A reply that is already encoded.
    Reply(Vec<u8>),
}

/// Keeps the replies of one connection in the order of its requests.
///
/// A write waits until its transaction is applied, and all later requests wait behind it:
///
/// ```text
///   t = push_write()  push_read(a)  push_refusal(b)  u = push_write()  push_read(c)
///   complete(t):      send the reply to t; pop() then returns a, b and None
///   complete(u):      send the reply to u; pop() then returns c
/// ```
///
/// While [`Gate::is_waiting`] is false, reads and rejections are answered immediately, without going through
/// the gate. Ping and setWatches count as reads. Auth and SASL packets always bypass the gate.
///
/// After `complete`, the caller must send everything that `pop` returns before pushing or completing anything
/// else.
#[derive(Debug, Default)]
pub struct Gate {
    waiting: VecDeque<Waiting>,
    next: GateToken,
}

#[derive(Debug)]
enum Waiting {
    Write(GateToken),
    Ready(Released),
}

impl Gate {
    /// Returns whether the connection has requests that are still waiting for a reply. If so, new requests
    /// must be queued behind them to keep replies in order.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the number of queued requests.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues a pending write, or a `sync` forwarded to the leader, and returns a token for it. Tokens are
    /// never reused.
    pub fn push_write(&mut self) -> GateToken {
        let token = self.next;
        self.next.0 += 1;
        self.waiting.push_back(Waiting::Write(token));
        token
    }

    /// Queues a read behind the waiting requests.
    pub fn push_read(&mut self, read: QueuedRead) {
        self.push(Released::Read(read));
    }

    /// Queues an error reply for a request that was rejected without creating a transaction.
    pub fn push_refusal(&mut self, xid: Xid, op: OpCode, error: KeeperError) {
        self.push(Released::Refusal(xid, op, error));
    }

    /// Queues the reply to a local session's closeSession request, to be sent after the replies to all
    /// earlier requests.
    pub fn push_local_session_close(&mut self, xid: Xid) {
        self.push(Released::LocalSessionClose(xid));
    }

    /// Queues an already encoded reply. Its header must not contain the server's last zxid, because that
    /// value would be stale by the time the reply is sent.
    pub fn push_reply(&mut self, reply: Vec<u8>) {
        self.push(Released::Reply(reply));
    }

    /// Marks the connection's oldest pending write as complete, after its transaction has been applied. The
    /// caller sends the write's reply. The requests queued behind it can then be answered, up to the next
    /// pending write.
    ///
    /// Returns false and does nothing if `token` is not the oldest waiting write. This means that the queue
    /// was [cleared](Gate::clear) in the meantime, so the reply must not be sent.
    pub fn complete(&mut self, token: GateToken) -> bool {
        match self.waiting.front() {
            Some(&Waiting::Write(first)) if first == token => {
                self.waiting.pop_front();
                true
            }
            _ => false,
        }
    }

    /// Returns the next item to send, or `None` if the queue is empty or starts with a pending write.
    pub fn pop(&mut self) -> Option<Released> {
        match self.waiting.pop_front()? {
            Waiting::Ready(released) => Some(released),
            write @ Waiting::Write(_) => {
                self.waiting.push_front(write);
                None
            }
        }
    }

    /// Discards all queued requests, for a connection that is closing and sends no more replies.
    pub fn clear(&mut self) {
        self.waiting.clear();
    }

    fn push(&mut self, ready: Released) {
        self.waiting.push_back(Waiting::Ready(ready));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(xid: i32) -> QueuedRead {
        let (xid, body) = (Xid::from_raw(xid), Box::default());
        QueuedRead { xid, op: OpCode::GetData, body, identities: Arc::default() }
    }

    #[test]
    fn completing_a_write_releases_the_requests_queued_behind_it() {
        let mut gate = Gate::default();
        let (xid, error) = (Xid::from_raw(2), KeeperError::MarshallingError);
        let first = gate.push_write();
        gate.push_read(read(1));
        gate.push_refusal(xid, OpCode::Create, error);
        let second = gate.push_write();
        gate.push_reply([3].into());
        gate.push_local_session_close(xid);
        assert_eq!((gate.len(), gate.pop()), (6, None));
        assert!(!gate.complete(second), "only the oldest write can be completed");
        assert!(gate.complete(first));
        assert_eq!(gate.pop(), Some(Released::Read(read(1))));
        assert_eq!(gate.pop(), Some(Released::Refusal(xid, OpCode::Create, error)));
        assert_eq!(gate.pop(), None);
        assert!(gate.complete(second));
        assert_eq!(gate.pop(), Some(Released::Reply([3].into())));
        assert_eq!((gate.pop(), gate.pop()), (Some(Released::LocalSessionClose(xid)), None));
        assert!(!gate.is_waiting() && gate.is_empty());
    }

    #[test]
    fn writes_queued_before_the_queue_was_cleared_cannot_be_completed() {
        let mut gate = Gate::default();
        let before = gate.push_write();
        gate.clear();
        assert!(!gate.complete(before));
        let after = gate.push_write();
        assert!(!gate.complete(before), "an old token must not complete a new write");
        assert!(gate.complete(after));
    }

    #[derive(Clone, Debug)]
    enum GateAction {
        Read,
        Refusal,
        Write,
        /// Applies the oldest pending transaction, regardless of which connection submitted it.
        Apply,
    }

    fn step() -> impl Strategy<Value = (usize, GateAction)> {
        let step = prop_oneof![
            3 => Just(GateAction::Read),
            1 => Just(GateAction::Refusal),
            2 => Just(GateAction::Write),
            3 => Just(GateAction::Apply),
        ];
        (0..3_usize, step)
    }

    /// A reply as the client sees it: the xid, and the last applied zxid at that time.
    type ObservedReply = (i32, i64);

    /// A simplified server for tests, with one reply queue per connection and a single transaction log.
    #[derive(Default)]
    struct Server {
        gates: [Gate; 3],
        log: VecDeque<(usize, i32, i64, GateToken)>,
        applied: i64,
        replies: [Vec<ObservedReply>; 3],
    }

    impl Server {
        fn apply(&mut self) {
            let Some((conn, xid, zxid, token)) = self.log.pop_front() else { return };
            self.applied = zxid;
            assert!(self.gates[conn].complete(token));
            self.replies[conn].push((xid, zxid));
            while let Some(released) = self.gates[conn].pop() {
                let xid = match released {
                    Released::Read(read) => read.xid,
                    Released::Refusal(xid, ..) => xid,
                    Released::LocalSessionClose(_) | Released::Reply(_) => unreachable!("none was pushed"),
                };
                self.replies[conn].push((xid.raw(), self.applied));
            }
        }
    }

    proptest! {
        /// The model answers each connection's requests in order: a write when its transaction is applied,
        /// and any other request as soon as all earlier ones are answered.
        #[test]
        fn pipelined_requests_get_same_replies_as_if_executed_one_at_a_time(
            steps in proptest::collection::vec(step(), 1..60),
        ) {
            let mut server = Server::default();
            let mut asked: [Vec<(i32, Option<i64>)>; 3] = Default::default();
            let mut expected: [Vec<ObservedReply>; 3] = Default::default();
            let mut proposed = 0;
            let drain = core::iter::repeat_n((0, GateAction::Apply), steps.len());
            for (number, (conn, step)) in steps.iter().cloned().chain(drain).enumerate() {
                let xid = number as i32;
                match step {
                    GateAction::Read if server.gates[conn].is_waiting() => server.gates[conn].push_read(read(xid)),
                    GateAction::Refusal if server.gates[conn].is_waiting() => {
                        let xid = Xid::from_raw(xid);
                        server.gates[conn].push_refusal(xid, OpCode::Create, KeeperError::MarshallingError);
                    }
                    GateAction::Read | GateAction::Refusal => server.replies[conn].push((xid, server.applied)),
                    GateAction::Write => {
                        proposed += 1;
                        let token = server.gates[conn].push_write();
                        server.log.push_back((conn, xid, proposed, token));
                    }
                    GateAction::Apply => server.apply(),
                }
                match step {
                    GateAction::Apply => {}
                    GateAction::Write => asked[conn].push((xid, Some(proposed))),
                    GateAction::Read | GateAction::Refusal => asked[conn].push((xid, None)),
                }
                for conn in 0..3 {
                    while let Some(&(xid, zxid)) = asked[conn].get(expected[conn].len())
                        && zxid.is_none_or(|zxid| zxid <= server.applied)
                    {
                        expected[conn].push((xid, server.applied));
                    }
                }
                prop_assert_eq!(&server.replies, &expected);
            }
            for (asked, answered) in asked.iter().zip(&server.replies) {
                prop_assert!(asked.iter().map(|(xid, _)| xid).eq(answered.iter().map(|(xid, _)| xid)));
            }
        }
    }
}
