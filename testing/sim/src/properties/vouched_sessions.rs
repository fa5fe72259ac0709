//! A client that follows the two-thirds rule has left its connection before its session expires.

use std::collections::BTreeMap;

use zabra_proto::{Txn, decode_txn};
use zabra_types::{SessionId, Xid, Zxid};

use super::{GroundTruth, Observation, Property};
use crate::time::Time;

/// Checks that no client trusts a session when its expiry is committed, or afterwards.
#[derive(Debug, Default)]
pub(super) struct VouchedSessions {
    now: Time,
    seen: Zxid,
    trusted_until: BTreeMap<SessionId, Time>,
    expired: BTreeMap<SessionId, Time>,
}

impl Property for VouchedSessions {
    fn name(&self) -> &'static str {
        "vouched_sessions"
    }

    fn observe(&mut self, seen: &Observation<'_>, facts: &GroundTruth) -> Result<(), String> {
        let session = match *seen {
            Observation::Time(now) => {
                self.now = now;
                return Ok(());
            }
            Observation::Disconnected { session } => {
                self.trusted_until.remove(&session);
                return Ok(());
            }
            Observation::Trusts { session, until } => {
                self.trusted_until.insert(session, until);
                session
            }
            Observation::Delivered { txn, .. } if txn.zxid > self.seen => {
                self.seen = txn.zxid;
                match facts.payload(txn).map(|payload| decode_txn(payload)) {
                    // A client's own request to close its session has another xid.
                    Some(Ok((header, Txn::CloseSession { .. }, _))) if header.cxid == Xid::default() => {
                        self.expired.insert(header.session, self.now);
                        header.session
                    }
                    _ => return Ok(()),
                }
            }
            _ => return Ok(()),
        };
        match self.expired.get(&session).zip(self.trusted_until.get(&session)) {
            Some((expired, until)) if expired < until => {
                Err(format!("session {session} expired at {expired}, but its client trusts it until {until}"))
            }
            _ => Ok(()),
        }
    }
}
