//! The quorum oracle (`QuorumOracleMaj`): an external arbiter that lets one server of a two-voter ensemble
//! continue without the other.
//!
//! The oracle's permission counts in place of the other voter's acknowledgement. Like an acknowledgement, it
//! covers only the state at the time of the request. A server that was paused while the oracle's decision
//! changed therefore commits nothing based on an outdated permission. The oracle is not consulted while both
//! voters are working together.

use zabra_types::{Now, ServerId, Zxid};

use super::Context;
use crate::round::Round;
use crate::{Output, Ticket};

/// Tracks the requests that this server has sent to the quorum oracle since losing contact with the other
/// voter of a two-voter ensemble.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    response: Option<OracleResponse>,
    request: Option<OracleRequest>,
    /// The deadline of the pending request to the quorum oracle, after which the request counts as denied. If
    /// no request is pending, this is the time to send the next one.
    due: Option<Now>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OracleResponse {
    Granted(GrantScope),
    Denied,
}

#[derive(Debug)]
struct OracleRequest {
    ticket: Ticket,
    scope: GrantScope,
}

/// The limits of a permission that the quorum oracle granted to one server of a two-voter ensemble. They
/// determine which transactions the server may commit and which `sync` requests it may answer without an
/// acknowledgement from the other voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GrantScope {
    /// The last zxid that may be committed with the oracle's permission. This is the last zxid that was on
    /// this server's disk when the oracle was queried.
    pub(crate) flushed: Zxid,
    /// The latest round of leadership-confirming pings that had started when this server queried the quorum
    /// oracle. The oracle's permission lets it answer the `sync` requests that wait for this round, without a
    /// ping reply from the other voter.
    pub(crate) round: Round,
}

impl Oracle {
    /// Returns what the oracle currently allows this server to do without the other voter, or `None` if it
    /// has not given permission.
    pub(crate) fn granted(&self) -> Option<GrantScope> {
        match self.response? {
            OracleResponse::Granted(matter) => Some(matter),
            OracleResponse::Denied => None,
        }
    }

    /// Returns the deadline for the next call to [`Context::consult_oracle`], which is due even if no input
    /// arrives. Returns `None` while the quorum oracle is not needed.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        self.due
    }
}

impl Context<'_> {
    /// Returns whether a quorum oracle (`oraclePath`) is configured and the ensemble has exactly two voters,
    /// the only case in which the oracle is used.
    pub(crate) fn has_oracle(&self) -> bool {
        self.options.oracle && self.membership.is_pair()
    }

    /// Returns the id of the other voter in a two-voter ensemble that uses a quorum oracle. The oracle's
    /// permission can substitute for that voter's acknowledgements. Returns `None` if no oracle is in use or
    /// this server is not a voter.
    pub(crate) fn partner(&self) -> Option<ServerId> {
        let (own, members) = (self.options.id, self.membership.committed());
        if !self.has_oracle() || !members.is_voter(own) {
            return None;
        }
        members.voters().find(|voter| *voter != own)
    }

    /// Returns whether the servers for which `has` returns true would form a quorum if the quorum oracle gave
    /// its permission. Returns false if the oracle's last response was a denial.
    pub(crate) fn may_do_with_oracle(&self, has: impl Fn(ServerId) -> bool) -> bool {
        self.partner().is_some()
            && self.state.oracle.response != Some(OracleResponse::Denied)
            && self.membership.is_quorum_with_oracle(has)
    }

    /// Sends a new request to the quorum oracle if one is needed. That is the case when the last response has
    /// expired, or when this server has flushed more transactions or started a new `round` of
    /// leadership-confirming pings since the last permission.
    pub(crate) fn consult_oracle(&mut self, round: Round) {
        let scope = GrantScope { flushed: self.state.flushed, round };
        let oracle = &mut self.state.oracle;
        let is_due = oracle.due.is_none_or(|due| due <= self.now);
        let is_new = oracle.request.is_none() && oracle.granted().is_some_and(|granted| granted != scope);
        if !is_due && !is_new {
            return;
        }
        if oracle.request.is_some() {
            oracle.response = Some(OracleResponse::Denied);
        }
        oracle.due = Some(self.now + self.options.tick * self.options.sync_limit);
        let ticket = self.ticket();
        self.state.oracle.request = Some(OracleRequest { ticket, scope });
        self.out.push(Output::AskOracle(ticket));
    }

    /// Records the quorum oracle's response to the request identified by `ticket`. Returns `true` if that
    /// request is the pending one and the oracle permits this server to continue without the other voter.
    pub(crate) fn note_oracle(&mut self, ticket: Ticket, grants: bool) -> bool {
        let oracle = &mut self.state.oracle;
        let Some(question) = oracle.request.take_if(|question| question.ticket == ticket) else {
            return false;
        };
        oracle.response =
            Some(if grants { OracleResponse::Granted(question.scope) } else { OracleResponse::Denied });
        oracle.due = Some(self.now + self.options.finalize_wait);
        grants
    }
}
