//! Deliberately injected bugs, used to prove that the simulator can detect them.

use clap::ValueEnum;

/// A bug to inject: either a past Apache ZooKeeper bug or a plausible implementation mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Sabotage {
    /// ZOOKEEPER-3911: a follower acknowledges NEWLEADER while the history it received is only in memory.
    AckNewLeaderBeforeLogging,
    /// ZOOKEEPER-4646: NEWLEADER is acknowledged while the history and epoch are queued for writing but not
    /// yet durable.
    AckNewLeaderBeforeFlush,
    /// ZOOKEEPER-4785: NEWLEADER is acknowledged when the epoch is durable but its history is not.
    AckNewLeaderBeforeHistory,
    /// ZOOKEEPER-4643: `currentEpoch` is written before the history of that epoch.
    EpochBeforeHistory,
    /// ZOOKEEPER-4685: a proposal is acknowledged before NEWLEADER.
    AckProposalBeforeNewLeader,
    /// ZOOKEEPER-4925: transactions received during synchronization are missing from the history that the
    /// server later sends as leader.
    GapInWindow,
    /// ZOOKEEPER-1783: the initial membership gets no version, so it does not take precedence over a new
    /// server's own configuration.
    FirstMembersWithoutVersion,
    /// ZOOKEEPER-1784 and 2172: a reconfiguration committed during synchronization is not activated.
    ActivateOnlyInBroadcast,
    /// Transactions are acknowledged before they are durable.
    AckBeforeFlush,
    /// Elections compare server ids before histories.
    WrongVoteOrder,
    /// A transaction is committed as soon as a quorum has it, even if earlier ones are not committed.
    CommitOutOfOrder,
    /// An observer is counted towards a quorum.
    CountNonVoter,
    /// A log truncation leaves the truncated transactions in the snapshots and in the in-memory tree.
    TruncateKeepsSnapshots,
    /// `acceptedEpoch` is acknowledged but not written to disk.
    ForgetAcceptedEpoch,
    /// A new leader needs a quorum of the active membership only, ignoring a pending reconfiguration.
    IgnoreProposedMembers,
    /// A server continues without persisting a pending reconfiguration, as ZooKeeper does when it cannot
    /// write the file.
    ForgetProposedMembers,
    /// A server continues without persisting any reconfiguration, as ZooKeeper does when it cannot write the
    /// files.
    ForgetMembers,
    /// A follower forwards a session's requests from an observer that the session has since left, as
    /// ZooKeeper does.
    RelayForMovedSessions,
    /// A server caches the quorum oracle's permission to continue without the other voter, instead of asking
    /// the oracle again.
    RememberOracle,
}

impl Sabotage {
    /// Returns the corresponding bug in the Zab core, if this bug is injected there.
    pub(crate) fn of_peer(self) -> Option<zabra_zab::Sabotage> {
        match self {
            Self::WrongVoteOrder => Some(zabra_zab::Sabotage::WrongVoteOrder),
            Self::CountNonVoter => Some(zabra_zab::Sabotage::CountNonVoters),
            Self::IgnoreProposedMembers => Some(zabra_zab::Sabotage::IgnoreProposedMembers),
            Self::FirstMembersWithoutVersion => Some(zabra_zab::Sabotage::FirstMembersWithoutVersion),
            Self::ActivateOnlyInBroadcast => Some(zabra_zab::Sabotage::ActivateOnlyInBroadcast),
            Self::RelayForMovedSessions => Some(zabra_zab::Sabotage::RelayForMovedSessions),
            _ => None,
        }
    }
}
