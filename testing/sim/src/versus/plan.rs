//! The schedule of a comparison. It depends only on the seed.

use std::fmt;
use std::time::Duration;

use zabra_testkit::Rng;

use super::faults::{self, LEADER, SNAPSHOT_TIME, Theme, TimedFault};
use crate::ensemble::Ensemble;
use crate::network::Bandwidth;
use crate::scenario::Scenario;
use crate::time::Time;

pub(super) const TICK: Duration = Duration::from_secs(2);

/// The first leader has been elected by this time, and the clients start.
pub(super) const CLIENTS_START: Time = Time::from_micros(2_000_000);

/// A byte of a bulk write stands for this many, which keeps the logs and checksums cheap.
const WEIGHT: usize = 64;

const MEGABYTE: usize = 1_000_000;

/// The time after the last fault in which the clients' losses still count.
const AFTERMATH: Duration = Duration::from_secs(12);

/// The network between the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Links {
    /// 1 Gbit/s.
    Fast,
    /// 100 Mbit/s.
    Narrow,
    /// 1 Gbit/s, with a round trip of 50 ms.
    Distant,
}

impl Links {
    /// Returns each member's output rate in bytes per second.
    const fn rate(self) -> u64 {
        match self {
            Self::Fast | Self::Distant => 125_000_000,
            Self::Narrow => 12_500_000,
        }
    }

    pub(super) const fn round_trip(self) -> Duration {
        Duration::from_millis(if matches!(self, Self::Distant) { 50 } else { 0 })
    }
}

/// A client's pattern of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Idle,
    Reader,
    Writer,
    /// Keeps one write of `len` bytes in flight, and sends at least one.
    Bulk {
        len: usize,
        from: Time,
        until: Time,
    },
    /// Takes the lock, and falls silent at this time without closing its connection.
    LockHolder(Time),
    /// Writes to one member, and reconnects at once. It shows when the ensemble accepts writes.
    Probe,
}

/// One client.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientPlan {
    pub(super) workload: Workload,
    pub(super) timeout: Duration,
    /// The rank of the first member that it connects to.
    pub(super) home: usize,
    /// Whether its session stays local. The other clients create an ephemeral znode.
    pub(super) is_local: bool,
    /// The seed of its own random choices, which are the same in both runs.
    pub(super) seed: u64,
}

/// The ensemble, its clients and the faults.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) theme: Theme,
    pub(super) voters: usize,
    pub(super) links: Links,
    pub(super) local_sessions: bool,
    pub(super) clients: Vec<ClientPlan>,
    pub(super) faults: Vec<TimedFault>,
    pub(super) end: Time,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let themes = Theme::ALL.len() as u64;
        let theme = Theme::ALL[(seed % themes) as usize];
        // The numbers of themes and of links have no common divisor, so 48 seeds cover all pairs.
        let links = [Links::Narrow, Links::Fast, Links::Distant][(seed % 3) as usize];
        let (voters, local_sessions) = (rng.weighted(&[(2, 3), (1, 5)]), rng.one_in(4));
        let follower = 1 + rng.below(voters - 1);
        let start = CLIENTS_START + Duration::from_millis(3000 + rng.below(2000) as u64);
        let faults = faults::choose(theme, voters, follower, start, rng);
        let mut last = faults.iter().map(|fault| fault.until).fold(start, Time::max);

        let (short, long): (&[u64], &[u64]) = (&[4, 6], &[10, 20, 30, 40]);
        let mut roster = Vec::new();
        for home in 0..voters {
            roster.push((Workload::Probe, &[40][..], home));
            for workload in [Workload::Idle, Workload::Reader, Workload::Writer] {
                roster.extend([(workload, short, home), (workload, long, home)]);
            }
        }
        let death = start - Duration::from_millis(rng.below(1000) as u64);
        let home = if theme == Theme::FlappingLink || rng.one_in(2) { follower } else { rng.below(voters) };
        roster.push((Workload::LockHolder(death), &[4, 6, 10], home));
        let once = |len| Workload::Bulk { len: len / WEIGHT, from: start, until: start };
        match theme {
            Theme::HugeWrite => roster.push((once(10 * MEGABYTE), &[30], follower)),
            Theme::LargePacketLoss => roster.push((once(MEGABYTE / 4), &[30], LEADER)),
            _ if theme == Theme::BulkWrites || rng.one_in(8) => {
                let until = start + Duration::from_secs(12);
                let bulk = Workload::Bulk { len: MEGABYTE / WEIGHT, from: start, until };
                let count = if theme == Theme::BulkWrites { *rng.pick(&[10, 20, 30]) } else { 2 };
                roster.extend((0..count).map(|number| (bulk, long, number % voters)));
                last = last.max(until);
            }
            _ => {}
        }
        let client = |(workload, timeouts, home): (Workload, &[u64], usize)| ClientPlan {
            workload,
            timeout: Duration::from_secs(*rng.pick(timeouts)),
            home,
            is_local: local_sessions && !matches!(workload, Workload::LockHolder(_)) && rng.one_in(2),
            seed: rng.next_u64(),
        };
        let clients = roster.into_iter().map(client).collect();
        let end = last.max(start + Duration::from_secs(6)) + AFTERMATH;
        Self { seed, theme, voters, links, local_sessions, clients, faults, end }
    }

    /// Returns the size that each snapshot has in addition to the simulated tree.
    pub(super) fn snapshot_len(&self) -> usize {
        if self.theme == Theme::Snapshot { (self.links.rate() * SNAPSHOT_TIME.as_secs()) as usize } else { 0 }
    }

    /// Returns how long a new leader may need to send the data that must precede a small write: a snapshot, and
    /// each bulk write once as history and once more because it is submitted again.
    pub(super) fn transfer_time(&self) -> Duration {
        let len =
            |client: &ClientPlan| if let Workload::Bulk { len, .. } = client.workload { len } else { 0 };
        let bulk = 2 * WEIGHT * self.clients.iter().map(len).sum::<usize>() * (self.voters - 1);
        Duration::from_micros((self.snapshot_len() + bulk) as u64 * 1_000_000 / self.links.rate())
    }

    /// Returns a scenario with the default settings of a real server, and without random faults.
    pub(super) fn scenario(&self, has_fast_failover: bool) -> Scenario {
        let (us, ms) = (Duration::from_micros, Duration::from_millis);
        let needs_snapshot = self.theme == Theme::Snapshot;
        Scenario {
            ensemble: Ensemble { voters: self.voters, observers: 0, groups: None },
            clients: 0,
            tick: TICK,
            notification_max: Duration::from_secs(60),
            connect_attempts: 10,
            history_len: if needs_snapshot { 100 } else { 500 },
            window_min: (512 << 10) / WEIGHT,
            catch_up_bytes: (16 << 20) / WEIGHT,
            log_sync: !needs_snapshot,
            force_snapshot: false,
            snapshot_every: 100_000,
            snapshot_at_start: false,
            joins_packets: true,
            latency: (us(100), us(300)),
            spikes: (1, Duration::ZERO),
            bandwidth: Some(Bandwidth {
                rate: self.links.rate(),
                queue: ms(if self.links == Links::Narrow { 30 } else { 3 }),
                weight: WEIGHT,
            }),
            disk: (us(500), ms(2)),
            disks_read_every: 1000,
            skew_ppm: 100,
            think: (Duration::ZERO, Duration::ZERO),
            session_timeout: TICK * 2,
            local_sessions: self.local_sessions,
            local_upgrading: true,
            read_only_after: None,
            eager_acl_check: false,
            scrubs_during_faults: false,
            with_heartbeats: 0..if has_fast_failover { self.voters } else { 0 },
            fault_kinds: Vec::new(),
            ..Scenario::new(&mut Rng::new(0))
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { theme, voters, links, .. } = self;
        let bulk =
            self.clients.iter().filter(|client| matches!(client.workload, Workload::Bulk { .. })).count();
        let sessions = if self.local_sessions { "local" } else { "global" };
        write!(f, "{theme:?}: {voters} voters, {links:?} links, {sessions} sessions, {bulk} bulk writers")?;
        for TimedFault { from, until, effect } in &self.faults {
            write!(f, "\n{from} for {:?}: {effect:?}", until.since(*from))?;
        }
        Ok(())
    }
}
