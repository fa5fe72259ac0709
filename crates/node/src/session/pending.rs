//! Tracks the requests that a learner has forwarded to the leader.

use alloc::collections::{BTreeMap, VecDeque};
use zabra_proto::{OpCode, TxnHeader, TxnType};
use zabra_types::{SessionId, Xid, Zxid};

/// A request that has been forwarded to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending<T> {
    /// The request's xid.
    pub xid: Xid,
    /// The request's opcode.
    pub op: OpCode,
    /// The zxid at which the session moved to the request's connection, or zero. An earlier transaction with the
    /// same xid comes from another connection, because some clients restart their xids.
    pub moved: Zxid,
    /// The handle through which the client's reply is sent.
    pub origin: T,
}

/// The writes that a learner has forwarded to the leader, per session and in the order they were sent
/// (`CommitProcessor.queuedWriteRequests`).
///
/// The leader responds to each request with one transaction, in request order, carrying the request's session
/// and xid. A transaction that matches the oldest pending request of its session is therefore the response to
/// it. Any other transaction originated elsewhere.
#[derive(Debug)]
pub struct PendingRequests<T> {
    by_session: BTreeMap<SessionId, VecDeque<Pending<T>>>,
    len: usize,
}

impl<T> Default for PendingRequests<T> {
    fn default() -> Self {
        Self { by_session: BTreeMap::new(), len: 0 }
    }
}

impl<T> PendingRequests<T> {
    /// Records a client request of `session` that is about to be forwarded to the leader, so that it can be
    /// matched with the resulting transaction.
    pub fn push(&mut self, session: SessionId, request: Pending<T>) {
        self.by_session.entry(session).or_default().push_back(request);
        self.len += 1;
    }

    /// Removes and returns the forwarded request that produced the transaction `txn`, if that request is
    /// pending on this learner.
    pub fn take(&mut self, txn: &TxnHeader) -> Option<Pending<T>> {
        let waiting = self.by_session.get_mut(&txn.session)?;
        if !waiting
            .front()
            .is_some_and(|first| first.moved < txn.zxid && is_response_to(first.xid, first.op, txn))
        {
            return None;
        }
        let request = waiting.pop_front();
        if waiting.is_empty() {
            self.by_session.remove(&txn.session);
        }
        self.len -= 1;
        request
    }

    /// Returns the number of pending requests.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no pending requests.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all requests and returns their reply handles. Used when the leader is lost and the requests'
    /// outcome is unknown.
    pub fn drain(&mut self) -> impl Iterator<Item = T> + use<T> {
        self.len = 0;
        core::mem::take(&mut self.by_session).into_values().flatten().map(|request| request.origin)
    }
}

/// Returns whether `txn` is the result of the forwarded request with this xid and opcode. The xid alone is
/// ambiguous, because 0 is used for creating a session, for closing one on the leader's initiative, and
/// possibly for an ordinary client request.
fn is_response_to(xid: Xid, op: OpCode, txn: &TxnHeader) -> bool {
    let kind = TxnType::from_code(txn.kind);
    xid == txn.cxid
        && (kind == Some(TxnType::Error)
            || (op == OpCode::CreateSession) == (kind == Some(TxnType::CreateSession))
                && (op == OpCode::CloseSession) == (kind == Some(TxnType::CloseSession)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use zabra_types::WallTime;

    const SESSION: SessionId = SessionId::from_raw(0x0200_0000_0000_0001);

    fn txn(session: SessionId, xid: i32, kind: TxnType) -> TxnHeader {
        let (zxid, time) = (Zxid::from_raw(1), WallTime::from_millis(0));
        TxnHeader { session, cxid: Xid::from_raw(xid), zxid, time, kind: kind.code() }
    }

    fn request(xid: i32, op: OpCode, origin: char) -> Pending<char> {
        Pending { xid: Xid::from_raw(xid), op, moved: Zxid::ZERO, origin }
    }

    #[test]
    fn transaction_from_before_a_move_is_not_the_response_to_a_request_of_the_new_connection() {
        let mut pending = PendingRequests::default();
        pending.push(SESSION, Pending { moved: Zxid::from_raw(11), ..request(1, OpCode::Create, 'b') });
        let at = |zxid| TxnHeader { zxid: Zxid::from_raw(zxid), ..txn(SESSION, 1, TxnType::Create) };
        assert_eq!(pending.take(&at(10)), None);
        assert_eq!(pending.take(&at(12)).map(|request| request.origin), Some('b'));
    }

    #[test]
    fn transaction_is_matched_to_the_oldest_pending_request_of_its_session() {
        let mut pending = PendingRequests::default();
        let other = SESSION.next();
        pending.push(SESSION, request(5, OpCode::Create, 'a'));
        pending.push(other, request(5, OpCode::SetData, 'b'));
        pending.push(SESSION, request(6, OpCode::Multi, 'c'));
        assert_eq!(pending.len(), 3);
        let mut take = |session, xid, kind| pending.take(&txn(session, xid, kind)).map(|found| found.origin);
        assert_eq!(take(SESSION, 6, TxnType::Multi), None, "not the oldest");
        assert_eq!(take(other.next(), 5, TxnType::Create), None, "a session of another server");
        assert_eq!(take(other, 5, TxnType::SetData), Some('b'));
        assert_eq!(take(other, 5, TxnType::SetData), None, "already answered");
        assert_eq!(take(SESSION, 5, TxnType::Error), Some('a'));
        assert_eq!(take(SESSION, 6, TxnType::Multi), Some('c'));
        assert!(pending.is_empty());
    }

    /// The closeSession transaction of an expired session has xid 0. It must not be mistaken for the response
    /// to a client request with xid 0.
    #[test]
    fn session_transaction_created_by_the_leader_is_not_mistaken_for_the_result_of_a_pending_request() {
        for (op, kind, answers) in [
            (OpCode::Create, TxnType::CloseSession, false),
            (OpCode::Create, TxnType::CreateSession, false),
            (OpCode::CreateSession, TxnType::CloseSession, false),
            (OpCode::CreateSession, TxnType::CreateSession, true),
            (OpCode::CreateSession, TxnType::Error, true),
            (OpCode::CloseSession, TxnType::CloseSession, true),
            (OpCode::Create2, TxnType::Create, true),
        ] {
            let mut pending = PendingRequests::default();
            pending.push(SESSION, request(0, op, 'a'));
            assert_eq!(pending.take(&txn(SESSION, 0, kind)).is_some(), answers, "{op:?} {kind:?}");
        }
    }

    #[test]
    fn draining_pending_requests_returns_all_their_reply_handles_and_empties_the_queue() {
        let mut pending = PendingRequests::default();
        pending.push(SESSION, request(1, OpCode::Create, 'a'));
        pending.push(SESSION, request(2, OpCode::Create, 'b'));
        assert_eq!(pending.drain().collect::<Vec<_>>(), ['a', 'b']);
        assert!(pending.is_empty());
        assert_eq!(pending.take(&txn(SESSION, 1, TxnType::Create)), None);
    }
}
