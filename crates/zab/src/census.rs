//! A member's knowledge of its own and the other members' histories, and the rules for who may vote with whom. See
//! `docs/internals/histories.md`.

mod electorate;
mod log_state;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use zabra_types::{ServerId, WallTime, Zxid};

pub(crate) use self::electorate::{ElectionCase, Electorate};
pub use self::log_state::LogState;
use crate::Membership;
use crate::lineage::Lineage;
use crate::log_tail::LogTail;
use crate::record::{HistoryRecord, LastVoters, Loss, Rank};
use crate::sabotage::Sabotage;

/// The settings for telling histories apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryOptions {
    /// Whether a member without data votes like any other, as in ZooKeeper (`election.emptyMembersVote`).
    pub empty_members_vote: bool,
    /// Whether a voter with an ensemble's data never leads where it could lack acknowledged writes, not even if all
    /// voters answer or the operator consents.
    pub waits_for_recovery: bool,
    /// Whether flushed transactions survive a power failure (`forceSync`). If not, a shorter log is no sign of a
    /// replaced disk.
    pub is_log_durable: bool,
    /// The longest packet body that the other members accept.
    pub packet_len_max: usize,
}

/// A member's view of the histories in its ensemble, for monitoring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    /// This member's history.
    pub lineage: Lineage,
    /// The connected members that have another history.
    pub conflicts: Vec<Conflict>,
    /// Whether this member has no data or has lost some, and has not synchronized since.
    pub is_empty: bool,
    /// Whether the operator has given up this member's history, and the member waits for a snapshot.
    pub is_abandoned: bool,
    /// Set if the voters that answer are a quorum, but may not elect a leader.
    pub waiting: Option<Waiting>,
    /// The voters that do not answer, if the others are too few to elect a leader.
    pub unreachable: Vec<ServerId>,
    /// The voters that are not known to have ever had data. Only a leader lists them.
    pub never_joined: Vec<ServerId>,
    /// The transactions that the ensemble has continued without, until the operator accepts their loss.
    pub loss: Option<Loss>,
}

/// A member that has another history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The member.
    pub server: ServerId,
    /// The last transaction that both histories provably have.
    pub common: Option<Zxid>,
    /// The member's last zxid.
    pub last: Zxid,
    /// The time of the member's last transaction.
    pub last_write: Option<WallTime>,
    /// Whether the member has an established leader.
    pub has_quorum: bool,
}

/// The reason why a quorum of voters elects no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The voters that answer, but have lost their data or never had any. Without any, the election waits because
    /// the voters were changed in the configuration files, and too many of the previous ones are missing or removed.
    pub empty: Vec<ServerId>,
    /// The voters that do not answer, or have another history.
    pub missing: Vec<ServerId>,
    /// The previous voters that were removed from the configuration files, and may have the latest writes.
    pub removed: Vec<ServerId>,
    /// A voter, and the server that it last followed or votes for, which this member's configuration does not list as a voter.
    pub unlisted_leader: Option<(ServerId, ServerId)>,
    /// Whether [`Peer::accept_loss`](crate::Peer::accept_loss) would end the wait.
    pub can_accept_loss: bool,
}

/// The records of this member and of the others.
#[derive(Debug)]
pub(crate) struct Census {
    pub(crate) options: HistoryOptions,
    pub(crate) id: ServerId,
    /// Brought up to date only when it is needed, so that a transaction does not pay for it.
    pub(crate) own: HistoryRecord,
    pub(crate) log: LogState,
    pub(crate) reports: BTreeMap<ServerId, Report>,
    /// The lineage from the latest LEADERINFO.
    pub(crate) leader_lineage: Option<Lineage>,
    /// The voters from the latest NEWLEADER. This member's configuration file may list others.
    pub(crate) leader_voters: Option<LastVoters>,
    /// The last record that was passed to the disk, and its serial number.
    pub(crate) saved: (HistoryRecord, u64),
    pub(crate) sabotage: Option<Sabotage>,
}

/// The latest information from another member.
#[derive(Debug)]
pub(crate) struct Report {
    /// `None` for ZooKeeper.
    pub(crate) record: Option<HistoryRecord>,
    /// Without a record, the rank is known only from the member's vote for itself.
    pub(crate) rank: Option<Rank>,
    /// False for a member that may not create a database (`db.autocreate=false`), and has none.
    pub(crate) has_database: bool,
    /// `None` for ZooKeeper and for release 0.1.5, which elect a leader regardless of it.
    pub(crate) log: Option<LogState>,
    /// The server that the member votes for in an election.
    pub(crate) candidate: Option<ServerId>,
    /// The leader that the member follows. Only known while this member has no established leader.
    pub(crate) leader: Option<ServerId>,
    pub(crate) is_connected: bool,
    pub(crate) is_conflict: bool,
}

impl Census {
    pub(crate) fn has(&self, sabotage: Sabotage) -> bool {
        cfg!(feature = "testing") && self.sabotage == Some(sabotage)
    }

    pub(crate) fn record_of(&self, server: ServerId) -> Option<&HistoryRecord> {
        if server == self.id { Some(&self.own) } else { self.reports.get(&server)?.record.as_ref() }
    }

    pub(crate) fn is_conflict(&self, server: ServerId) -> bool {
        self.reports.get(&server).is_some_and(|report| report.is_conflict && report.is_connected)
    }

    pub(crate) fn is_empty(&self, server: ServerId) -> bool {
        !self.options.empty_members_vote && self.record_of(server).is_some_and(HistoryRecord::is_empty)
    }

    /// Returns the state of an empty member's log.
    pub(crate) fn log_of(&self, server: ServerId) -> LogState {
        if server == self.id {
            return self.log;
        }
        let Some(report) = self.reports.get(&server) else { return LogState::Present };
        // Only a log supplies the last transaction's fingerprint.
        let lacks_tip = |record: &HistoryRecord| record.lineage().tip.is_none() && !record.is_abandoned();
        let is_absent = report.record.as_ref().is_some_and(lacks_tip);
        report.log.unwrap_or(if is_absent { LogState::Absent } else { LogState::Present })
    }

    /// Decides again whether `server` has another history.
    pub(crate) fn compare(&mut self, server: ServerId, history: &LogTail) {
        let Some(report) = self.reports.get(&server) else { return };
        let is_excluded = report.rank.is_some_and(|rank| self.own.excluded().get(&server) == Some(&rank));
        let differs = |theirs: &HistoryRecord| {
            self.has_diverged(theirs.lineage(), history)
                || theirs.excluded().get(&self.id) == Some(&self.own.rank())
                || would_erase(&self.own, theirs)
                || would_erase(theirs, &self.own)
        };
        let is_conflict = !self.has(Sabotage::IgnoreConflicts)
            && (is_excluded || report.record.as_ref().is_some_and(differs));
        self.reports.entry(server).and_modify(|report| report.is_conflict = is_conflict);
    }

    pub(crate) fn has_diverged(&self, theirs: &Lineage, history: &LogTail) -> bool {
        let own = self.own.lineage();
        // This comparison also works in an epoch whose identifier is unknown.
        let tips = theirs.tip.zip(history.fingerprint(theirs.last()));
        tips.is_some_and(|(theirs, own)| theirs != own)
            || if self.has(Sabotage::YieldToForks) {
                own.contradicts(theirs)
            } else {
                own.has_diverged_from(theirs)
            }
    }

    /// Returns the members whose history provably differs, with their ranks. A member whose log is shorter cannot
    /// compare this member's last transaction, so only this member may have the proof.
    pub(crate) fn diverged(&self, history: &LogTail) -> impl Iterator<Item = (ServerId, Rank)> {
        let conflicts = self.reports.iter().filter(|(server, _)| self.is_conflict(**server));
        let records = conflicts.filter_map(|(server, report)| Some((*server, report.record.as_ref()?)));
        let diverged = records.filter(|(_, record)| self.has_diverged(record.lineage(), history));
        diverged.map(|(server, record)| (server, record.rank()))
    }

    /// Returns whether `server` knows of a commit that this member lacks.
    pub(crate) fn lacks_commit_of(&self, server: ServerId) -> bool {
        !self.has(Sabotage::IgnoreConflicts)
            && self
                .record_of(server)
                .is_some_and(|it| it.lineage().is_within(self.own.lineage()) == Some(false))
    }

    /// Returns whether `server` has synchronized in a later epoch than this member. A mere promise does not count.
    pub(crate) fn has_later_epoch(&self, server: ServerId) -> bool {
        let rank = self.reports.get(&server).and_then(|report| report.rank);
        !self.has(Sabotage::IgnoreConflicts)
            && rank.is_some_and(|(epoch, _)| epoch > self.own.current_epoch())
    }

    /// Returns whether `server` is this member, or is connected and has the same history.
    pub(crate) fn answers(&self, server: ServerId) -> bool {
        server == self.id || self.reports.get(&server).is_some_and(|it| it.is_connected && !it.is_conflict)
    }

    pub(crate) fn conflicts(&self) -> Vec<Conflict> {
        let conflicts = self.reports.iter().filter(|(server, _)| self.is_conflict(**server));
        let describe = |(server, report): (&ServerId, &Report)| {
            let record = report.record.as_ref();
            Conflict {
                server: *server,
                common: record.and_then(|record| record.lineage().proven_common_point(self.own.lineage())),
                last: report.rank.unwrap_or_default().1,
                last_write: record.and_then(|record| record.lineage().last_write()),
                has_quorum: record.is_some_and(HistoryRecord::is_established),
            }
        };
        conflicts.map(describe).collect()
    }

    pub(crate) fn waiting(&self, rules: &QuorumRules<'_>) -> Option<Waiting> {
        let answers = |server| self.answers(server);
        let is_empty = |server| self.is_empty(server);
        // A vote for a server that this member does not list is not counted.
        let unlisted_candidate = |server| {
            let candidate = self.reports.get(&server)?.candidate?;
            (rules.is_static && answers(server) && !rules.membership.is_voter(candidate)).then_some(candidate)
        };
        let supports = |server| answers(server) && unlisted_candidate(server).is_none();
        let electorate = Electorate::new(self, rules, &supports, &is_empty);
        if !rules.membership.is_quorum_of(answers) || electorate.case().is_some() {
            return None;
        }
        let (mut empty, missing): (Vec<_>, _) =
            rules.membership.voters().into_iter().partition(|id| answers(*id));
        empty.retain(|server| self.is_empty(*server));
        let mut voters = rules.membership.voters().into_iter();
        let astray = voters.find_map(|voter| Some((voter, unlisted_candidate(voter)?)));
        Some(Waiting {
            empty,
            missing,
            removed: electorate.removed_voters(),
            unlisted_leader: electorate.unlisted_leaders().next().or(astray),
            can_accept_loss: astray.is_none() && electorate.can_elect_with_consent(),
        })
    }
}

/// Returns whether `winner` would win an election against `loser`, although it lacks one of its commits.
fn would_erase(winner: &HistoryRecord, loser: &HistoryRecord) -> bool {
    // An empty member understates its rank.
    !loser.is_empty() && winner.rank() >= loser.rank() && loser.lineage().is_lost_in(winner.lineage())
}

/// The ways in which an ensemble can commit a transaction.
pub(crate) struct QuorumRules<'a> {
    pub(crate) membership: &'a Membership,
    /// Whether an oracle may have let another voter commit without this one.
    pub(crate) has_oracle: bool,
    /// Whether the members come from configuration files, which can add voters without a transaction.
    pub(crate) is_static: bool,
    /// Whether this member has a database, without which it cannot vote.
    pub(crate) has_database: bool,
}

impl QuorumRules<'_> {
    pub(crate) fn could_commit(&self, has: impl Fn(ServerId) -> bool) -> bool {
        let lists = [self.membership.committed(), self.membership.latest()];
        lists.iter().any(|members| members.is_quorum_of(&has))
            || self.has_oracle && self.membership.is_quorum_with_oracle(has)
    }
}
