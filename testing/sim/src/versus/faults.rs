//! The sequences of faults that the comparison injects.
//!
//! Members are named by *rank*. Rank 0 is the member that leads when the faults begin, and its followers come after
//! it in descending order of their ids.

use std::time::Duration;

use zabra_testkit::Rng;

use crate::nemesis::CrashPoint;
use crate::time::Time;

pub(super) const LEADER: usize = 0;

/// How long a lost machine stays away. ZooKeeper's way has replaced a leader by then.
const OUTAGE: Duration = Duration::from_secs(14);

/// The time after which a member gives up a silent quorum connection: `syncLimit` ticks.
pub(super) const SYNC_LIMIT: Duration = Duration::from_secs(10);

/// The time that a large snapshot needs on an idle link.
pub(super) const SNAPSHOT_TIME: Duration = Duration::from_secs(2);

/// A kind of schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    BulkWrites,
    LostQuorum,
    FlappingLink,
    LostLeader,
    LostNewLeader,
    DeadElectionConnection,
    HugeWrite,
    Pause,
    Partition,
    Interruption,
    Hiccups,
    HungDisk,
    Transfer,
    Snapshot,
    LostFollower,
    LargePacketLoss,
}

impl Theme {
    pub(super) const ALL: [Self; 16] = [
        Self::BulkWrites,
        Self::LostQuorum,
        Self::FlappingLink,
        Self::LostLeader,
        Self::LostNewLeader,
        Self::DeadElectionConnection,
        Self::HugeWrite,
        Self::Pause,
        Self::Partition,
        Self::Interruption,
        Self::Hiccups,
        Self::HungDisk,
        Self::Transfer,
        Self::Snapshot,
        Self::LostFollower,
        Self::LargePacketLoss,
    ];
}

/// A kind of fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Pause(usize),
    PowerLoss(usize),
    Kill(usize),
    /// These directions between members deliver nothing.
    Block(Vec<(usize, usize)>),
    /// The member's quorum connection is reset.
    Reset(usize),
    /// The member's quorum connection dies.
    DeadLink(usize),
    /// The election connections between the followers die.
    DeadElectionConnections,
    /// The leader's packets of more than 1,000 bytes are dropped.
    LargePacketLoss,
    HungDisk(usize),
    /// An operator moves the leadership to this member. Without fast failover, that takes an election.
    Transfer(usize),
    /// The leader steps down, and the next one loses power at this step.
    NextLeaderLost(CrashPoint),
}

/// A fault and its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimedFault {
    pub(super) from: Time,
    pub(super) until: Time,
    pub(super) effect: Effect,
}

/// Returns the faults of a theme. The first begins at `start`, and `follower` is the preferred victim.
pub(super) fn choose(
    theme: Theme,
    voters: usize,
    follower: usize,
    start: Time,
    rng: &mut Rng,
) -> Vec<TimedFault> {
    let ms = Duration::from_millis;
    let mut faults = Vec::new();
    let mut add = |after: Duration, lasts: Duration, effect| {
        faults.push(TimedFault { from: start + after, until: start + after + lasts, effect });
    };
    let now = Duration::ZERO;
    let lasts = ms(*rng.pick(&[200, 400, 800, 1500, 3000, 5000, 7000, 8500, 14_000]));
    let member = if rng.one_in(2) { LEADER } else { follower };
    let pairs = || (0..voters).flat_map(|a| (0..voters).map(move |b| (a, b))).filter(|(a, b)| a != b);
    match theme {
        Theme::BulkWrites | Theme::HugeWrite => {}
        Theme::LostQuorum => {
            let stopped = rng.below(voters / 2 + 1);
            let lasts = lasts.max(ms(*rng.pick(&[1500, 8500])));
            for rank in 1..voters {
                let effect = if rank <= stopped { Effect::Kill(rank) } else { Effect::Pause(rank) };
                add(now, if rank <= stopped { lasts + ms(5000) } else { lasts }, effect);
            }
        }
        Theme::FlappingLink => {
            let every = ms(*rng.pick(&[2000, 3000, 7000]));
            for after in (0..).map(|count| every * count).take_while(|after| *after < ms(22_000)) {
                add(after, now, Effect::Reset(follower));
            }
        }
        Theme::LostLeader => {
            add(now, OUTAGE, if rng.one_in(4) { Effect::Kill(LEADER) } else { Effect::PowerLoss(LEADER) });
        }
        Theme::LostNewLeader => {
            let step = *rng.pick(&[
                CrashPoint::BecamePreparing,
                CrashPoint::SentLeaderInfo,
                CrashPoint::SentSync,
                CrashPoint::SentNewLeader,
                CrashPoint::BecameLeading,
                CrashPoint::SentUpToDate,
            ]);
            add(now, OUTAGE, Effect::NextLeaderLost(step));
        }
        Theme::DeadElectionConnection => {
            add(now, now, Effect::DeadElectionConnections);
            let loss = if rng.one_in(2) { Effect::Kill(LEADER) } else { Effect::PowerLoss(LEADER) };
            add(ms(rng.below(3000) as u64), OUTAGE, loss);
        }
        Theme::Pause => add(now, lasts, Effect::Pause(member)),
        Theme::Partition => {
            let minority = if voters > 3 && rng.one_in(2) { [LEADER, follower] } else { [member; 2] };
            let way = rng.below(4);
            let is_cut =
                |&(from, to): &(usize, usize)| match (minority.contains(&from), minority.contains(&to)) {
                    (true, false) => way != 0,
                    (false, true) => way != 1,
                    _ => false,
                };
            add(now, lasts, Effect::Block(pairs().filter(is_cut).collect()));
        }
        Theme::Interruption => add(now, lasts, Effect::Block(pairs().collect())),
        Theme::Hiccups => {
            let (count, lasts) = (4 + rng.below(9) as u32, ms(*rng.pick(&[300, 600, 800])));
            let direction = if rng.one_in(2) { (follower, LEADER) } else { (LEADER, follower) };
            for number in 0..count {
                add(ms(2000) * number, lasts, Effect::Block(vec![direction]));
            }
            add(ms(2000) * count, OUTAGE, Effect::PowerLoss(LEADER));
        }
        Theme::HungDisk => add(now, lasts, Effect::HungDisk(member)),
        Theme::Transfer => {
            if rng.one_in(2) {
                add(now, OUTAGE, Effect::HungDisk(follower));
            }
            add(now, now, Effect::Transfer(follower));
        }
        Theme::Snapshot => {
            let down = ms(6000);
            add(now, down, Effect::Kill(follower));
            if !rng.one_in(3) {
                add(down + ms(400 + rng.below(1400) as u64), OUTAGE, Effect::PowerLoss(LEADER));
            }
        }
        Theme::LostFollower if rng.one_in(2) => add(now, SYNC_LIMIT, Effect::DeadLink(follower)),
        Theme::LostFollower => add(now, OUTAGE, Effect::PowerLoss(follower)),
        Theme::LargePacketLoss => add(now, OUTAGE, Effect::LargePacketLoss),
    }
    faults
}
