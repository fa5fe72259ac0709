//! The settings and results of fast failover, which `docs/internals/failover.md` describes.

use core::fmt;
use core::time::Duration;

use zabra_proto::HandOverCause;
use zabra_types::{Now, ServerId};

/// How long a leader may be silent before its followers suspect it (`failover.timeout`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverTimeout {
    /// This server exchanges no heartbeats, so its ensemble uses ZooKeeper's timing.
    Off,
    /// The timeout adapts to the round-trip time and to false suspicions.
    Adaptive,
    /// The timeout never changes.
    Fixed(Duration),
}

impl FailoverTimeout {
    /// Returns the time between two heartbeats. A lease must last for three of them, and the shortest default
    /// session timeout of two ticks gives a lease of half a tick.
    pub fn heartbeat_interval(self, tick: Duration) -> Duration {
        let longest = match self {
            Self::Fixed(timeout) => (timeout / 5).min(HEARTBEAT_INTERVAL_MAX),
            Self::Off | Self::Adaptive => HEARTBEAT_INTERVAL_MAX,
        };
        (tick / 6).min(longest).max(HEARTBEAT_INTERVAL_MIN)
    }
}

const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(5);
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// A server's permission to reply to its clients. A reply tells a client that its session is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lease {
    /// The server must hold all replies.
    None,
    /// No leader expires a session of this server's clients earlier than one session timeout after this time.
    Since(Now),
    /// The server replies at any time, as ZooKeeper does.
    Unlimited,
}

impl Lease {
    /// Returns how long a lease lasts for a session. The client leaves two thirds of its timeout after the last
    /// reply, so a twelfth remains for the reply's way to the client and for clock drift.
    #[inline]
    pub fn duration(session_timeout: Duration, heartbeat_interval: Duration) -> Duration {
        (session_timeout / 4).max(heartbeat_interval * 3)
    }
}

/// The reason why a member sends its clients to other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The member is not in contact with a leader that has a quorum.
    NoContact,
    /// The member's log has not been synced for a long time.
    DiskHung,
    /// The member's disk is nearly full.
    DiskFull,
    /// The member is far behind the leader.
    Lagging,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoContact => "it has no contact with a quorum",
            Self::DiskHung => "its disk does not complete writes",
            Self::DiskFull => "its disk is nearly full",
            Self::Lagging => "it is far behind the leader",
        })
    }
}

/// The reason why a leader hands over to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferCause {
    /// The caller asked for the transfer.
    Requested,
    /// The leader cannot serve clients well.
    Trouble(Trouble),
    /// The follower reaches a quorum much faster.
    Network {
        /// The leader's round-trip time to a quorum.
        leader: Duration,
        /// The follower's round-trip time to a quorum.
        follower: Duration,
    },
}

/// The reason why a leader transfer cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferError {
    /// This server is not an established leader.
    NotLeader,
    /// A voter exchanges no heartbeats.
    Unsupported,
    /// This member has reported other voters than the leader's.
    VotersDiffer(ServerId),
    /// Another transfer or a reconfiguration is in progress.
    Busy,
    /// The chosen server is an observer, a voter that may not lead, or no member.
    NotElectable(ServerId),
    /// The chosen server cannot become the leader now.
    Unfit(ServerId),
    /// No follower can become the leader now.
    NoCandidate,
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader => f.write_str("this server is not the leader; send the request to the leader"),
            Self::Unsupported => f.write_str(
                "a voter runs ZooKeeper, or has failover.timeout=off or oraclePath; restart the leader instead",
            ),
            Self::VotersDiffer(server) => write!(
                f,
                "server {server} and the leader have different voters in their configuration, so a transfer could result in two leaders; give all members the same server.N lines, and restart those that you have changed"
            ),
            Self::Busy => f.write_str("another transfer or a reconfiguration is in progress; try again"),
            Self::NotElectable(server) => {
                write!(f, "server {server} is not a voter that can lead; zabra ensemble plan lists the members")
            }
            Self::Unfit(server) => {
                write!(f, "server {server} is disconnected, lags, or has a disk problem; check it with zabra status")
            }
            Self::NoCandidate => f.write_str("no other voter is healthy and connected; check them with zabra status"),
        }
    }
}

/// An event that operators should find in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverEvent {
    /// Fast failover is now on or off for this server's clients, depending on the other voters.
    Switched(bool),
    /// This server suspects its leader, which has been silent for this long.
    Suspected(Duration),
    /// A quorum suspects the leader, so this server leaves it.
    Deposed,
    /// A deposed leader was alive, so the timeout has grown to this value.
    TimeoutRaised(Duration),
    /// This leader will hand over as soon as the follower has caught up.
    TransferStarted(ServerId, TransferCause),
    /// The follower did not catch up, so this server remains the leader.
    TransferAbandoned(ServerId),
    /// The leader, which may be this server, hands over to this follower. The event can repeat before the role ends.
    HandOver(ServerId, HandOverCause),
    /// This established leader ends its role.
    SteppedDown(StepDownCause),
}

/// The reason why an established leader ends its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDownCause {
    /// A transfer or a reconfiguration has made another server the leader.
    Replaced,
    /// A quorum has reported that it has no contact with the leader.
    Deposed,
    /// Too few voters follow the leader.
    QuorumLost,
    /// The epoch has no zxids left.
    EpochExhausted,
    /// The leader needs a new epoch for a reason that another output reports, such as a repair or a restore.
    Other,
}

/// The times up to which a learner has reported session activity and may have received a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionReport {
    /// The learner has reported all session activity up to this time.
    pub complete_until: Now,
    /// No lease of the learner starts later than this time.
    pub leased_at: Now,
}
