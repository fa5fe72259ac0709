//! The zxids that a session observes never decrease, even across servers, and its writes take effect in
//! request order.

use std::collections::BTreeMap;

use zabra_types::{SessionId, Zxid};

use super::{GroundTruth, Observation, Property};

/// Checks that each session's responses have monotonic zxids.
#[derive(Debug, Default)]
pub(super) struct SessionOrder {
    seen: BTreeMap<SessionId, Zxid>,
}

impl Property for SessionOrder {
    fn name(&self) -> &'static str {
        "session_order"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        let &Observation::Response { session, xid, op, zxid, .. } = seen else { return Ok(()) };
        let before = self.seen.insert(session, zxid).unwrap_or(Zxid::ZERO);
        let right = if op.is_write() { zxid > before } else { zxid >= before };
        if right {
            Ok(())
        } else {
            Err(format!("session {session} has seen {before}, but {op:?} ({xid}) returned {zxid}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ground_truth, verdicts};
    use super::*;
    use crate::messages::{Op, OpResult};
    use zabra_types::Xid;

    #[test]
    fn checker_reports_a_violation_if_the_zxids_in_the_replies_to_a_session_decrease() {
        let (get, close) = (Op::Get("/".to_owned()), Op::Close);
        let response = |op, zxid| Observation::Response {
            session: SessionId::from_raw(1),
            xid: Xid::from_raw(1),
            op,
            zxid: Zxid::from_raw(zxid),
            answer: &OpResult::Done,
        };
        let seen = [
            response(&get, 5),
            response(&get, 5),
            response(&close, 5),
            response(&close, 6),
            response(&get, 5),
        ];
        assert_eq!(
            verdicts(&mut SessionOrder::default(), &ground_truth(), &seen),
            [true, true, false, true, false]
        );
    }
}
