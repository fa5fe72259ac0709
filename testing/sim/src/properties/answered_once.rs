//! A request on a connection that stays open is answered exactly once.
//!
//! `at_most_once` and `acknowledged_writes` check that the one answer is the true result.

use std::collections::{BTreeMap, BTreeSet};

use zabra_types::{SessionId, Xid};

use super::{GroundTruth, Observation, Property};

/// Checks that no request is forgotten or answered twice.
#[derive(Debug, Default)]
pub(super) struct AnsweredOnce {
    unanswered: BTreeMap<SessionId, BTreeSet<Xid>>,
}

impl Property for AnsweredOnce {
    fn name(&self) -> &'static str {
        "answered_once"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        match *seen {
            Observation::Request { session, xid, .. } => {
                self.unanswered.entry(session).or_default().insert(xid);
            }
            Observation::Response { session, xid, .. }
                if !self.unanswered.entry(session).or_default().remove(&xid) =>
            {
                return Err(format!(
                    "request {xid} of session {session} was answered again, or on another connection"
                ));
            }
            Observation::Disconnected { session } => {
                self.unanswered.remove(&session);
            }
            Observation::Starved { session } => {
                let unanswered = self.unanswered.get(&session);
                return Err(format!("session {session} is connected, but gets no answer to {unanswered:?}"));
            }
            _ => {}
        }
        Ok(())
    }
}
