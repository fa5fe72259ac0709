//! The kinds of fault that the simulation injects. The `nemesis` module chooses among them.

use zabra_storage::Loss;

use crate::endpoint::Node;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// A process or a whole machine crashes.
    Crash,
    /// A process crashes at a chosen point in the protocol, possibly together with others.
    Ambush,
    /// One server crashes and stays down for a long time. The server that was taken down by the previous
    /// `RotatingCrash` restarts.
    RotatingCrash,
    /// The leader crashes while it is synchronizing a server that has fallen behind, and the remaining
    /// servers must continue without the leader. To set this up, the lagging server restarts just as another
    /// server crashes.
    LeaderCrashDuringSync,
    /// All machines lose power.
    Outage,
    /// A process is paused for a while and then resumes (SIGSTOP).
    Stop,
    /// The network splits into two partitions.
    Partition,
    /// Some links are blocked in one direction.
    OneWay,
    /// The leader's network traffic is blocked: incoming, outgoing or both.
    IsolateLeader,
    /// Some links are slow.
    SlowLinks,
    /// A connection is reset.
    Reset,
    /// A disk is slow.
    SlowDisk,
    /// A disk fails.
    FailDisk,
    /// A machine crashes and restarts with an empty disk. The server knows that data may be missing.
    ReplaceDisk,
    /// The leader is forced to step down.
    StepDown,
}

impl FaultKind {
    /// All fault kinds, with their default weights.
    pub(crate) const ALL: &[(usize, Self)] = &[
        (6, Self::Crash),
        (8, Self::Ambush),
        (1, Self::Outage),
        (4, Self::RotatingCrash),
        (4, Self::LeaderCrashDuringSync),
        (2, Self::Stop),
        (3, Self::Partition),
        (2, Self::OneWay),
        (3, Self::IsolateLeader),
        (2, Self::SlowLinks),
        (3, Self::Reset),
        (2, Self::SlowDisk),
        (2, Self::FailDisk),
        (2, Self::ReplaceDisk),
        (1, Self::StepDown),
    ];
}

/// A temporary fault that is healed later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// These directed links deliver nothing.
    Blocked(Vec<(Node, Node)>),
    /// Some network links are slow. Healing this fault restores the speed of all links.
    SlowLinks,
    /// This server's disk is slow.
    SlowDisk(usize),
}

/// The way in which a process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Crash {
    /// The effect on data that was not fsynced.
    pub(crate) loss: Loss,
    /// Whether the machine dies too, so that peers do not see their connections close.
    pub(crate) silent: bool,
}

impl Crash {
    /// Only the process dies.
    pub(crate) const KILL: Self = Self { loss: Loss::Nothing, silent: false };
}
