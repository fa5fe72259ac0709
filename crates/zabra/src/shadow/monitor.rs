//! Computes the shadow's lag from periodic readings, and decides when it must leave. Times count from its start.

use std::collections::VecDeque;
use std::time::Duration;

use zabra_server::Replication;
use zabra_types::{Epoch, Zxid};

/// The leader's heap use for a queued transaction, in bytes, besides the transaction itself.
const PACKET_OVERHEAD: u64 = 100;
/// The time, in addition to the lag limit, for finding a member that answers `srvr`.
const QUERY_ALLOWANCE: Duration = Duration::from_secs(10);
/// A shadow that has followed waits this many times longer for a leader, because an election may be slow.
const ELECTION_FACTOR: u32 = 3;
/// The number of times that the shadow may connect to the same leader again.
const RECONNECTIONS_MAX: u32 = 3;

/// The conditions under which the shadow leaves. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// How long to stay after the first synchronization.
    pub(super) duration: Option<Duration>,
    pub(super) lag: Duration,
    /// The lag limit during synchronization.
    pub(super) sync_lag: Duration,
    /// How long to wait for a leader.
    pub(super) wait: Duration,
    /// The most that the leader may have queued for the shadow.
    pub(super) queue_len: u64,
    /// The assumed length of a transaction, until one has arrived.
    pub(super) assumed_txn_len: u64,
    pub(super) memory_reserve: u64,
    pub(super) disk_reserve: u64,
}

/// A member's report of the ensemble's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) zxid: Zxid,
    /// The length in bytes of the last proposal, which only the leader reports.
    pub(super) proposal_len: Option<u64>,
}

/// The state of the observer and its host at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reading {
    pub(super) at: Duration,
    pub(super) replication: Replication,
    /// The resident memory of this process.
    pub(super) memory: u64,
    pub(super) memory_available: Option<u64>,
    pub(super) disk_free: Option<u64>,
}

/// The reason why the shadow left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The time of `--for` is over.
    Finished,
    /// A signal arrived, or the reader of the output has gone.
    Stopped,
    /// The user pressed Ctrl-Z.
    Suspended,
    Behind,
    LowMemory,
    LowDisk,
    NoLeader,
    /// No member answers `srvr`, so the lag is unknown.
    NoAnswer,
    /// The same leader has begun to send another snapshot.
    RepeatedSnapshot,
    /// The connection to the same leader was lost too often.
    Unstable,
    Reconfigured,
    Failed(String),
}

/// The figures that the shadow reports.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Status {
    pub(super) replication: Replication,
    /// The bytes of the latest snapshot that have arrived, or `None` if this synchronization has none.
    pub(super) snapshot_received: Option<u64>,
    /// The time since the ensemble was first seen with a transaction that the shadow still lacks.
    pub(super) lag: Duration,
    pub(super) lag_max: Duration,
    pub(super) transactions_behind: u64,
    /// The estimated size in bytes of those transactions in the leader's queue.
    pub(super) queue_len: u64,
    pub(super) memory: u64,
    pub(super) memory_max: u64,
    /// The time since the first synchronization, or `None` before it.
    pub(super) followed: Option<Duration>,
    pub(super) leader_changes: u64,
}

/// Tracks the shadow's progress against the ensemble's.
#[derive(Debug)]
pub(super) struct Monitor {
    limits: Limits,
    status: Status,
    /// The ensemble's last known zxid.
    newest: Option<Zxid>,
    /// The zxids that the ensemble has reported and the shadow has not stored, with the times of the reports.
    missing: VecDeque<(Duration, Zxid)>,
    /// The ensemble's zxid when the current synchronization began. The leader queues only later transactions.
    sync_start: Option<Zxid>,
    /// The total of snapshot bytes before the current synchronization.
    earlier_snapshot_bytes: u64,
    /// The last two proposal lengths that a leader has reported.
    proposal_lens: [u64; 2],
    /// The number of times that the shadow has synchronized again in this epoch.
    reconnections: u32,
    last_answer: Duration,
    last_progress: Duration,
    first_followed: Option<Duration>,
    last_epoch: Option<Epoch>,
}

impl Monitor {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            status: Status::default(),
            newest: None,
            missing: VecDeque::new(),
            sync_start: None,
            earlier_snapshot_bytes: 0,
            proposal_lens: [0; 2],
            reconnections: 0,
            last_answer: Duration::ZERO,
            last_progress: Duration::ZERO,
            first_followed: None,
            last_epoch: None,
        }
    }

    pub(super) fn status(&self) -> Status {
        self.status
    }

    pub(super) fn note_ensemble(&mut self, at: Duration, Answer { zxid, proposal_len }: Answer) {
        self.last_answer = at;
        if let Some(len) = proposal_len {
            self.proposal_lens = [self.proposal_lens[1], len];
        }
        // A later epoch has another leader, which queues nothing until the shadow has connected to it.
        let is_current = self.status.replication.epoch.is_none_or(|epoch| zxid.epoch() <= epoch);
        if is_current && Some(zxid) >= self.newest {
            self.newest = Some(zxid);
            self.missing.push_back((at, zxid));
        }
    }

    /// Updates the status, and returns the reason to leave if there is one.
    pub(super) fn update(&mut self, reading: Reading) -> Option<Ending> {
        let Reading { at, replication: now, memory, .. } = reading;
        let before = std::mem::replace(&mut self.status.replication, now);
        if now.epoch.is_some() || now.snapshot_bytes > before.snapshot_bytes {
            self.last_progress = at;
        }
        if let Some(epoch) = now.epoch {
            self.first_followed.get_or_insert(at);
            match self.last_epoch.replace(epoch) {
                Some(last) if last != epoch => {
                    self.status.leader_changes += 1;
                    self.reconnections = 0;
                }
                Some(_) if before.epoch.is_none() => self.reconnections += 1,
                _ => {}
            }
        }
        if now.leader.is_none() || now.epoch.is_some() {
            self.earlier_snapshot_bytes = now.snapshot_bytes;
        }
        if now.leader.is_none() {
            self.last_answer = at;
        }
        self.measure_lag(at);
        let status = &mut self.status;
        status.snapshot_received =
            Some(now.snapshot_bytes - self.earlier_snapshot_bytes).filter(|len| *len > 0);
        (status.memory, status.memory_max) = (memory, status.memory_max.max(memory));
        status.followed = self.first_followed.map(|first| at - first);
        self.ending(&reading, &before)
    }

    fn measure_lag(&mut self, at: Duration) {
        let now = self.status.replication;
        let is_syncing = now.leader.is_some() && now.epoch.is_none();
        self.sync_start = self.sync_start.or(self.newest).filter(|_| is_syncing);
        let reached = match (now.epoch, self.sync_start) {
            // The leader reports the start of its epoch as a zxid, but sends no such transaction.
            (Some(epoch), _) => now.stored.max(Zxid::new(epoch, 0)),
            (None, Some(start)) => now.stored.max(start),
            (None, None) => Zxid::from_raw(i64::MAX),
        };
        self.missing.retain(|(_, zxid)| *zxid > reached && zxid.counter() > 0);
        let status = &mut self.status;
        status.lag = self.missing.front().map_or(Duration::ZERO, |(since, _)| at.saturating_sub(*since));
        if now.epoch.is_some() {
            status.lag_max = status.lag_max.max(status.lag);
        }
        status.transactions_behind = self.missing.back().map_or(0, |(_, newest)| {
            let done = if newest.epoch() == reached.epoch() { reached.counter() } else { 0 };
            u64::from(newest.counter() - done)
        });
        let average =
            now.transaction_bytes.checked_div(now.transactions).unwrap_or(self.limits.assumed_txn_len);
        // An average hides a burst of large writes. One large proposal is no burst, so the smaller of two counts.
        let txn_len = average.max(self.proposal_lens[0].min(self.proposal_lens[1]));
        status.queue_len = status.transactions_behind.saturating_mul(txn_len.saturating_add(PACKET_OVERHEAD));
    }

    fn ending(&self, reading: &Reading, before: &Replication) -> Option<Ending> {
        let (limits, status, now) = (&self.limits, &self.status, &reading.replication);
        let lag_limit = if now.epoch.is_some() { limits.lag } else { limits.sync_lag };
        let wait = limits.wait.saturating_mul(if status.followed.is_some() { ELECTION_FACTOR } else { 1 });
        let is_same_epoch = before.snapshots > 0 && now.snapshot_zxid.epoch() == before.snapshot_zxid.epoch();
        let new_snapshots = now.snapshots - before.snapshots;
        let since = |time| reading.at.saturating_sub(time);
        [
            (reading.memory_available.is_some_and(|left| left < limits.memory_reserve), Ending::LowMemory),
            (reading.disk_free.is_some_and(|left| left < limits.disk_reserve), Ending::LowDisk),
            (status.lag > lag_limit || status.queue_len > limits.queue_len, Ending::Behind),
            (new_snapshots > u64::from(!is_same_epoch), Ending::RepeatedSnapshot),
            (self.reconnections > RECONNECTIONS_MAX, Ending::Unstable),
            // The observer keeps its member list, and cannot rule out that a new member has its id.
            (now.reconfigs > 0, Ending::Reconfigured),
            (since(self.last_progress) > wait, Ending::NoLeader),
            (since(self.last_answer) > limits.lag.saturating_add(QUERY_ALLOWANCE), Ending::NoAnswer),
            (
                status.followed.zip(limits.duration).is_some_and(|(time, wanted)| time >= wanted),
                Ending::Finished,
            ),
        ]
        .into_iter()
        .find_map(|(applies, ending)| applies.then_some(ending))
    }
}

#[cfg(test)]
mod tests {
    use zabra_types::ServerId;

    use super::*;

    const LIMITS: Limits = Limits {
        duration: None,
        lag: Duration::from_secs(10),
        sync_lag: Duration::from_secs(30),
        wait: Duration::from_secs(20),
        queue_len: 1_000_000,
        assumed_txn_len: 900,
        memory_reserve: 100,
        disk_reserve: 100,
    };

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch::new(epoch), counter)
    }

    fn following(stored: Zxid) -> Replication {
        Replication { epoch: Some(stored.epoch()), stored, ..syncing(0) }
    }

    fn syncing(snapshot_bytes: u32) -> Replication {
        let leader = Some(ServerId::new(3));
        Replication { leader, snapshots: 1, snapshot_bytes: snapshot_bytes.into(), ..Replication::default() }
    }

    /// Runs a monitor for up to 100 seconds. `state` returns the ensemble's answer and the observer's state for each
    /// second. Returns the second and the reason of the ending.
    fn run(limits: Limits, state: impl Fn(u32) -> (Option<Zxid>, Replication)) -> Option<(u32, Ending)> {
        let mut monitor = Monitor::new(limits);
        (0..100).find_map(|second| {
            let (at, (answer, replication)) = (Duration::from_secs(second.into()), state(second));
            answer
                .into_iter()
                .for_each(|zxid| monitor.note_ensemble(at, Answer { zxid, proposal_len: None }));
            Some((second, monitor.update(Reading { at, replication, ..Reading::default() })?))
        })
    }

    #[test]
    fn shadow_with_a_steady_small_lag_stays() {
        assert_eq!(run(LIMITS, |second| (Some(zxid(1, second + 5)), following(zxid(1, second)))), None);
    }

    #[test]
    fn slow_shadow_leaves_although_it_makes_progress() {
        let ended = run(LIMITS, |second| (Some(zxid(1, 2 * second)), following(zxid(1, second))));
        assert_eq!(ended, Some((23, Ending::Behind)));
    }

    #[test]
    fn long_queue_ends_the_shadow_before_the_lag_limit() {
        let ended = run(LIMITS, |second| (Some(zxid(1, 400 * second)), following(zxid(1, 0))));
        assert_eq!(ended, Some((3, Ending::Behind)));
    }

    #[test]
    fn burst_of_large_writes_during_a_snapshot_counts_at_its_size() {
        let ending = |lens: [u64; 3]| {
            let mut monitor = Monitor::new(LIMITS);
            (1..).zip(lens).find_map(|(second, len)| {
                let at = Duration::from_secs(second.into());
                monitor.note_ensemble(at, Answer { zxid: zxid(1, 100 * second), proposal_len: Some(len) });
                monitor.update(Reading { at, replication: syncing(second), ..Reading::default() })
            })
        };
        assert_eq!(ending([100, 500_000, 500_000]), Some(Ending::Behind));
        assert_eq!(ending([100, 500_000, 100]), None);
    }

    #[test]
    fn shadow_leaves_a_leader_that_it_keeps_losing() {
        let state = |second: u32| if second % 2 == 1 { syncing(0) } else { following(zxid(1, 1)) };
        assert_eq!(run(LIMITS, |second| (Some(zxid(1, 1)), state(second))), Some((8, Ending::Unstable)));
    }

    #[test]
    fn only_writes_during_a_snapshot_count_as_lag() {
        assert_eq!(run(LIMITS, |second| (Some(zxid(7, 500_000)), syncing(second))), None);
        let ended = run(LIMITS, |second| (Some(zxid(7, 500_000 + second)), syncing(second)));
        assert_eq!(ended, Some((32, Ending::Behind)));
    }

    #[test]
    fn new_epoch_is_no_lag() {
        let idle = Replication { epoch: Some(Epoch::new(2)), ..following(zxid(1, 9)) };
        assert_eq!(run(LIMITS, |_| (Some(zxid(2, 0)), idle)), None);
        assert_eq!(
            run(LIMITS, |second| (Some(zxid(3, second)), idle)),
            None,
            "the old leader has gone silent"
        );
    }

    #[test]
    fn shadow_leaves_without_a_leader_or_without_answers() {
        assert_eq!(run(LIMITS, |_| (None, Replication::default())), Some((21, Ending::NoLeader)));
        assert_eq!(run(LIMITS, |_| (Some(zxid(1, 1)), syncing(0))), Some((21, Ending::NoLeader)));
        let lost =
            |second| Replication { leader: None, epoch: (second == 0).then(Epoch::default), ..syncing(0) };
        assert_eq!(run(LIMITS, |second| (None, lost(second))), Some((61, Ending::NoLeader)));
        assert_eq!(run(LIMITS, |_| (None, following(zxid(1, 1)))), Some((21, Ending::NoAnswer)));
    }

    #[test]
    fn each_leader_sends_at_most_one_snapshot() {
        let second_snapshot = |epoch| {
            run(LIMITS, |second| {
                let (snapshots, epoch) = if second < 5 { (1, 1) } else { (2, epoch) };
                (
                    Some(zxid(1, 1)),
                    Replication { snapshots, snapshot_zxid: zxid(epoch, 1), ..syncing(second) },
                )
            })
        };
        assert_eq!(second_snapshot(1), Some((5, Ending::RepeatedSnapshot)));
        assert_eq!(second_snapshot(2), None);
    }

    #[test]
    fn duration_counts_from_the_first_synchronization() {
        let limits = Limits { duration: Some(Duration::from_secs(10)), ..LIMITS };
        let state = |second| if second < 7 { syncing(second) } else { following(zxid(1, 1)) };
        assert_eq!(run(limits, |second| (Some(zxid(1, 1)), state(second))), Some((17, Ending::Finished)));
    }

    #[test]
    fn shadow_leaves_when_a_reserve_is_reached() {
        let ending = |memory, disk| {
            let reading =
                Reading { memory_available: Some(memory), disk_free: Some(disk), ..Reading::default() };
            Monitor::new(LIMITS).update(reading)
        };
        assert_eq!(ending(100, 100), None);
        assert_eq!(ending(99, 100), Some(Ending::LowMemory));
        assert_eq!(ending(100, 99), Some(Ending::LowDisk));
    }
}
