//! The kinds of fault that the simulation injects. The `nemesis` module chooses among them.

use zabra_storage::Loss;

use crate::endpoint::{ConnId, Node};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// A process or a whole machine crashes.
    Crash,
    /// A process crashes at a chosen point in the protocol, possibly together with others.
    Ambush,
    /// A fault that crashes one server and keeps it down for a long time. It also restarts the server that
    /// the previous `RotatingCrash` took down.
    RotatingCrash,
    /// The leader crashes while it is synchronizing a lagging server, and the remaining servers must continue
    /// without it. To set this up, the simulator restarts the lagging server and crashes another server at
    /// the same moment.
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
    /// A machine crashes and restarts with an empty disk.
    ReplaceDisk,
    /// The leader is forced to step down.
    StepDown,
    /// The leader is asked to hand over.
    Transfer,
    /// The leader's machine loses packets, which TCP sends again after growing delays.
    LossyLinks,
    /// A disk becomes nearly full, or has space again.
    FullDisk,
    /// The packets of one connection between servers vanish, while new connections work.
    DeadConnection,
    /// A server's large packets are dropped, as on a path with a wrong MTU.
    LargePacketLoss,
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
    /// One machine loses packets.
    LossyLinks,
    /// Blocked network links, as `(from, to)` pairs. They deliver nothing in that direction.
    Blocked(Vec<(Node, Node)>),
    /// Some network links are slow. Healing this fault restores the speed of all links.
    SlowLinks,
    /// This server's disk is slow.
    SlowDisk(usize),
    /// This connection is dead. Healing this fault resets it, as TCP does when it gives up.
    DeadConnection(ConnId),
    /// One machine's large packets are dropped.
    LargePacketLoss,
}

/// The way in which a process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Crash {
    /// How much of the data that was written but not yet fsynced is lost in the crash.
    pub(crate) loss: Loss,
    /// Whether the whole machine dies with the process. If so, peers are not notified that their connections
    /// to it have closed.
    pub(crate) silent: bool,
}

impl Crash {
    /// A crash of the process only, as with SIGKILL: the machine stays up and no written data is lost.
    pub(crate) const KILL: Self = Self { loss: Loss::Nothing, silent: false };
}
