//! Invariant: writes, and reads that follow a `sync`, take effect between request and response. Such a
//! request must see every change that any client had seen before the request was sent.
//!
//! The zxids in the responses define the linearization order. `acknowledged_writes` and `exact_reads` check
//! that each response is consistent with that order.

use std::collections::BTreeMap;

use zabra_types::{SessionId, Xid, Zxid};

use super::{GroundTruth, Observation, Property};
use crate::messages::Op;

/// Checks that writes and synced reads respect real-time order.
#[derive(Debug, Default)]
pub(super) struct Linearizable {
    /// The highest zxid in any response so far.
    highest_response_zxid: Zxid,
    /// For each write or sync awaiting its response, the highest zxid that any client had seen when the
    /// request was sent.
    pending: BTreeMap<(SessionId, Xid), Zxid>,
    /// For each session, the lowest zxid that a response to its reads may carry. The session's last `sync`
    /// sets this bound.
    synced: BTreeMap<SessionId, Zxid>,
}

impl Property for Linearizable {
    fn name(&self) -> &'static str {
        "linearizable"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        match *seen {
            Observation::Request { session, xid, op } if op.is_write() || *op == Op::Sync => {
                self.pending.insert((session, xid), self.highest_response_zxid);
            }
            Observation::Response { session, xid, op, zxid, .. } => {
                let asked = self.pending.remove(&(session, xid));
                let mut floor = self.synced.get(&session).copied().unwrap_or(Zxid::ZERO);
                if op.is_write() {
                    floor = asked.unwrap_or(Zxid::ZERO);
                } else if *op == Op::Sync {
                    floor = floor.max(asked.unwrap_or(Zxid::ZERO));
                    self.synced.insert(session, floor);
                }
                self.highest_response_zxid = self.highest_response_zxid.max(zxid);
                if zxid < floor || (op.is_write() && zxid == floor) {
                    return Err(format!(
                        "{op:?} ({xid}) of session {session} takes effect at {zxid}, but a client saw {floor} before it was \
                         sent, or before the preceding sync"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ground_truth, verdicts};
    use super::*;
    use crate::messages::OpResult;

    #[test]
    fn linearizability_checker_accepts_a_stale_read_unless_it_follows_a_sync() {
        let (get, set, sync) = (
            Op::Get("/".to_owned()),
            Op::SetData { path: "/".to_owned(), data: String::new(), version: -1 },
            Op::Sync,
        );
        let ask = |session, op| Observation::Request {
            session: SessionId::from_raw(session),
            xid: Xid::from_raw(1),
            op,
        };
        let response = |session, op, zxid| Observation::Response {
            session: SessionId::from_raw(session),
            xid: Xid::from_raw(1),
            op,
            zxid: Zxid::from_raw(zxid),
            answer: &OpResult::Done,
        };
        let seen = [
            ask(1, &set),
            response(1, &set, 5),
            response(2, &get, 3),
            ask(2, &sync),
            response(2, &sync, 5),
            response(2, &get, 4),
            ask(3, &set),
            response(3, &set, 5),
        ];
        let right = [true, true, true, true, true, false, true, false];
        assert_eq!(verdicts(&mut Linearizable::default(), &ground_truth(), &seen), right);
    }
}
