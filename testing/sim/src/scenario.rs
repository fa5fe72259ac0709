//! The scenario generated from a seed: servers and their settings, clients, timings and fault kinds. Enabling
//! only a few fault kinds per run finds more bugs than always enabling all of them.

use std::ops::Range;
use std::time::Duration;

use zabra_node::{NodeOptions, ServingOptions, TimeoutBounds};
use zabra_testkit::Rng;
use zabra_types::ServerId;
use zabra_zab::{FailoverTimeout, Options, RepairMode};

use crate::ensemble::{Ensemble, Groups};
use crate::fault::FaultKind;
use crate::network::Bandwidth;
use crate::resize::MACHINES;

/// The randomly chosen parameters of one simulation run, such as the ensemble size, timings and enabled
/// faults.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    /// The members of the ensemble.
    pub(crate) ensemble: Ensemble,
    /// The number of clients.
    pub(crate) clients: usize,
    /// The servers' tick time.
    pub(crate) tick: Duration,
    /// The longest interval at which a server repeats its vote.
    pub(crate) notification_max: Duration,
    /// The number of times that a learner tries to connect to its leader.
    pub(crate) connect_attempts: u32,
    /// The number of recent transactions that each server keeps in memory for synchronizing learners.
    pub(crate) history_len: usize,
    /// The most bytes that a leader sends to a synchronizing learner from memory.
    pub(crate) catch_up_bytes: usize,
    /// The least size of a leader's window of proposals, in bytes.
    pub(crate) window_min: usize,
    /// Whether learners may be synchronized from the transaction log.
    pub(crate) log_sync: bool,
    /// Whether learners always receive a full snapshot.
    pub(crate) force_snapshot: bool,
    /// The number of transactions between snapshots.
    pub(crate) snapshot_every: usize,
    /// Whether a server writes a snapshot of its recovered state at startup, as a ZooKeeper server does when
    /// it is elected.
    pub(crate) snapshot_at_start: bool,
    /// Whether one read from a quorum connection can return several packets.
    pub(crate) joins_packets: bool,
    /// The range of network latencies.
    pub(crate) latency: (Duration, Duration),
    /// Latency spikes, as `(n, max)`: one in `n` messages is delayed by up to `max`.
    pub(crate) spikes: (usize, Duration),
    /// The limit of each server's output while faults are injected.
    pub(crate) bandwidth: Option<Bandwidth>,
    /// The range of disk latencies.
    pub(crate) disk: (Duration, Duration),
    /// On average, one in this many acknowledged writes is checked against the disks' actual contents.
    pub(crate) disks_read_every: usize,
    /// The maximum clock drift, in parts per million.
    pub(crate) skew_ppm: usize,
    /// The range of a client's think time between requests.
    pub(crate) think: (Duration, Duration),
    /// The number of requests that a client may have in flight.
    pub(crate) pipeline: usize,
    /// The session timeout.
    pub(crate) session_timeout: Duration,
    /// Whether new sessions are local sessions.
    pub(crate) local_sessions: bool,
    /// Whether local sessions are upgraded to global sessions when needed.
    pub(crate) local_upgrading: bool,
    /// The time without a leader after which a server enters read-only mode, or `None` if that mode is
    /// disabled.
    pub(crate) read_only_after: Option<Duration>,
    /// Whether servers check ACLs locally before forwarding a write.
    pub(crate) eager_acl_check: bool,
    /// Whether the ensemble is reconfigured while faults are injected.
    pub(crate) reconfig: bool,
    /// Whether reconfigurations also change quorum groups and weights, and disks may be lost between
    /// reconfigurations.
    pub(crate) regroup: bool,
    /// Whether an operator changes the voters by editing the configuration files.
    pub(crate) resize: bool,
    /// Whether the servers compare their data.
    pub(crate) compare: bool,
    /// Whether the scrub runs while faults are injected. In a real server, the next scrub can be an hour away.
    pub(crate) scrubs_during_faults: bool,
    /// Whether one server's tree is corrupted.
    pub(crate) corrupt: bool,
    /// Whether followers act as observer masters.
    pub(crate) observer_masters: bool,
    /// The maximum total size, in bytes, of the recent transactions that an observer master keeps for its
    /// observers.
    pub(crate) observer_master_bytes: usize,
    /// The maximum time that an observer waits before it reconnects to the leader or an observer master.
    pub(crate) observer_reconnect_delay: Duration,
    /// Whether the ensemble has two voters and a quorum oracle, which lets one of them continue without the
    /// other.
    pub(crate) oracle: bool,
    /// The servers that exchange heartbeats, as a range of their indexes. The others behave like ZooKeeper.
    pub(crate) with_heartbeats: Range<usize>,
    /// Whether every second client sends requests about as rarely as an idle client pings.
    pub(crate) has_quiet_clients: bool,
    /// Whether clients move away from a slow server without that server noticing.
    pub(crate) has_impatient_clients: bool,
    /// The duration of the fault injection phase.
    pub(crate) chaos: Duration,
    /// The range of intervals between faults.
    pub(crate) fault_every: (Duration, Duration),
    /// The enabled fault kinds, with their weights.
    pub(crate) fault_kinds: Vec<(usize, FaultKind)>,
}

impl Scenario {
    /// Generates a random scenario.
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let ms = Duration::from_millis;
        let us = Duration::from_micros;
        let voters = rng.weighted(&[(10, 3), (1, 4), (6, 5), (1, 6), (1, 7)]);
        let groups = (voters > 4 && rng.one_in(4)).then(|| groups(rng, voters));
        let observers = rng.weighted(&[(5, 0), (3, 1), (1, 2)]);
        let tick = ms(rng.weighted(&[(1, 100), (2, 200), (1, 400)]));
        let disk = rng.weighted(&[(3, (50, 500)), (2, (500, 3000)), (1, (2000, 20_000))]);
        let latency = rng.weighted(&[(3, (100, 1000)), (2, (200, 5000)), (1, (2000, 30_000))]);
        let fault_every = rng.weighted(&[(1, (50, 400)), (2, (200, 1500)), (1, (1000, 4000))]);
        Self {
            reconfig: false,
            regroup: false,
            resize: false,
            compare: true,
            scrubs_during_faults: true,
            corrupt: false,
            observer_masters: false,
            observer_master_bytes: 0,
            observer_reconnect_delay: Duration::ZERO,
            oracle: false,
            with_heartbeats: 0..0,
            has_quiet_clients: false,
            has_impatient_clients: false,
            ensemble: Ensemble { voters, observers, groups },
            clients: 2 + rng.below(3),
            tick,
            notification_max: ms(1600),
            connect_attempts: 5,
            history_len: rng.weighted(&[(2, 3), (2, 20), (1, 500)]),
            // Enough for only a few transactions, so that most learners have to catch up from the on-disk log
            // first.
            catch_up_bytes: 500,
            window_min: 512 << 10,
            log_sync: !rng.one_in(3),
            force_snapshot: rng.one_in(10),
            snapshot_every: rng.weighted(&[(1, 5), (2, 20), (1, 60), (1, 1000)]),
            snapshot_at_start: rng.one_in(3),
            joins_packets: false,
            latency: (us(latency.0), us(latency.1)),
            spikes: (10 + rng.below(500), ms(rng.weighted(&[(1, 0), (1, 50), (1, 600)]))),
            bandwidth: None,
            disk: (us(disk.0), us(disk.1)),
            disks_read_every: 16,
            skew_ppm: rng.weighted(&[(1, 0), (1, 1000), (1, 100_000)]),
            think: (ms(1), ms(rng.weighted(&[(2, 20), (2, 60), (1, 200)]))),
            pipeline: rng.weighted(&[(2, 1), (1, 3), (1, 8)]),
            session_timeout: tick * rng.weighted(&[(1, 4), (2, 10), (1, 20)]),
            local_sessions: rng.one_in(4),
            local_upgrading: !rng.one_in(4),
            read_only_after: rng.one_in(3).then(|| ms(rng.weighted(&[(1, 50), (1, 500)]))),
            eager_acl_check: rng.one_in(4),
            chaos: ms(3000 + rng.below(7000) as u64),
            fault_every: (ms(fault_every.0), ms(fault_every.1)),
            fault_kinds: choose_fault_kinds(rng),
        }
    }

    /// Varies the leader's limits. Drawing random numbers would change the runs that tests select by their seed.
    pub(crate) fn vary_limits(&mut self, seed: u64) {
        match seed % 5 {
            // One proposal at a time, and a few at a time.
            1 => self.window_min = 1,
            2 => self.window_min = 200,
            _ => {}
        }
        if seed.is_multiple_of(3) {
            // A DIFF of a few transactions then counts as small, so new proposals follow NEWLEADER at once.
            self.catch_up_bytes = 128 << 10;
        }
    }

    /// Adds observers and makes followers act as observer masters.
    pub(crate) fn add_observer_masters(&mut self, rng: &mut Rng) {
        self.observer_masters = true;
        self.ensemble.observers = 1 + rng.below(3);
        self.observer_master_bytes = rng.weighted(&[(2, 0), (1, 400), (1, 5000)]);
        self.observer_reconnect_delay = Duration::from_millis(rng.weighted(&[(2, 0), (1, 300)]));
    }

    /// Switches the ensemble to two voters with a quorum oracle.
    pub(crate) fn add_oracle(&mut self) {
        self.oracle = true;
        self.ensemble = Ensemble { voters: 2, observers: self.ensemble.observers, groups: None };
    }

    /// Provides the machines and the time for resizing. If `is_calm`, the network causes no election by itself.
    pub(crate) fn add_resizing(&mut self, is_calm: bool) {
        self.resize = true;
        self.ensemble = Ensemble { voters: MACHINES, observers: 0, groups: None };
        self.chaos *= 2;
        // Whether the ensemble can spare a disk would depend on the progress of the change.
        self.fault_kinds.retain(|(_, kind)| *kind != FaultKind::ReplaceDisk);
        if is_calm {
            (self.spikes.1, self.bandwidth) = (Duration::ZERO, None);
        }
    }

    /// Lets the servers in `servers` exchange heartbeats, and adds the faults that matter to fast failover.
    pub(crate) fn add_heartbeats(&mut self, servers: Range<usize>, rng: &mut Rng) {
        self.with_heartbeats = servers;
        (self.has_quiet_clients, self.has_impatient_clients) = (rng.one_in(3), rng.one_in(4));
        // With short ticks, `syncLimit` notices most faults before the heartbeats do.
        if rng.one_in(3) {
            self.session_timeout *= 2;
            self.tick *= 2;
        }
        let kinds = [
            FaultKind::Transfer,
            FaultKind::LossyLinks,
            FaultKind::FullDisk,
            FaultKind::Stop,
            FaultKind::Partition,
        ];
        self.fault_kinds.extend(kinds.into_iter().filter(|_| rng.one_in(2)).map(|kind| (1, kind)));
    }

    /// Limits the bandwidth, and adds the faults that stall single connections.
    pub(crate) fn add_stalls(&mut self, rng: &mut Rng) {
        // The simulated packets are small, so only low rates make them queue up and arrive in parts.
        let rate = rng.weighted(&[(1, 5_000), (2, 20_000), (1, 100_000)]);
        self.bandwidth =
            Some(Bandwidth { rate, queue: Duration::from_millis(rng.below(30) as u64), weight: 1 });
        self.fault_kinds.extend([(3, FaultKind::DeadConnection), (2, FaultKind::LargePacketLoss)]);
    }

    /// Returns whether the first server lacks features of Zabra, as ZooKeeper does.
    pub(crate) fn has_older_release(&self) -> bool {
        self.with_heartbeats.start > 0
    }

    pub(crate) fn has_heartbeats(&self) -> bool {
        !self.with_heartbeats.is_empty()
    }

    /// Returns whether the run meets the assumptions under which a server can vouch for a session: all members
    /// exchange heartbeats, the clocks agree, and clients are heard and answered in time.
    pub(crate) fn guarantees_sessions(&self) -> bool {
        self.with_heartbeats.contains(&0)
            && !self.oracle
            && !self.observer_masters
            && self.skew_ppm <= 1000
            && self.think.1 + self.latency.1 <= self.session_timeout / 12
    }

    /// Returns a server's options for serving clients.
    pub(crate) fn serving(&self, id: ServerId) -> ServingOptions {
        ServingOptions {
            node: NodeOptions {
                reconfig_enabled: self.reconfig,
                standalone_enabled: false,
                ..NodeOptions::default()
            },
            timeouts: TimeoutBounds { min_ms: 0, max_ms: i32::MAX },
            local_sessions: self.local_sessions,
            local_upgrading: self.local_upgrading,
            eager_acl_check: self.eager_acl_check,
            read_only_after: self.read_only_after,
            logs_moves: self.options(id).has_heartbeats(),
            heartbeat_interval: self.options(id).heartbeat_interval(),
        }
    }

    /// Returns the options for a server's Zab peer.
    pub(crate) fn options(&self, id: ServerId) -> Options {
        Options {
            id,
            reconfig: self.reconfig,
            tick: self.tick,
            init_limit: 10,
            sync_limit: 5,
            connect_limit: 10,
            notification_min: Duration::from_millis(200),
            notification_max: self.notification_max,
            finalize_wait: Duration::from_millis(200),
            connect_retry: Duration::from_millis(100),
            connect_attempts: self.connect_attempts,
            history_len: self.history_len,
            history_bytes: 1 << 20,
            catch_up_bytes: self.catch_up_bytes,
            window_min: self.window_min,
            window_max: 64 * self.window_min,
            unflushed_bytes_max: 2048 * self.window_min,
            log_sync: self.log_sync,
            force_snapshot: self.force_snapshot,
            snap_syncs_max: 10,
            diff_syncs_max: 100,
            observer_delay: Duration::from_millis(50),
            observer_reconnect_delay: self.observer_reconnect_delay,
            observer_masters: self.observer_masters,
            observer_master_bytes: self.observer_master_bytes,
            oracle: self.oracle,
            repair: if self.compare { RepairMode::Repair } else { RepairMode::Off },
            failover: match self
                .ensemble
                .server(id)
                .is_some_and(|server| self.with_heartbeats.contains(&server))
            {
                true => FailoverTimeout::Adaptive,
                false => FailoverTimeout::Off,
            },
        }
    }
}

/// Splits the voters into two or three hierarchical quorum groups of random size. Most voters get weight 1.
fn groups(rng: &mut Rng, voters: usize) -> Groups {
    let mut groups = vec![Vec::new(); 2 + rng.below(2)];
    for voter in 0..voters {
        // Every group gets at least one voter.
        let at = if voter < groups.len() { voter } else { rng.below(groups.len()) };
        groups[at].push(voter);
    }
    let mut weights: Vec<u64> = (0..voters).map(|_| rng.weighted(&[(1, 0), (6, 1), (1, 2)])).collect();
    // Ensure that at least two servers are electable.
    weights[0] = 1;
    weights[1] = 1;
    Groups { groups, weights }
}

/// Chooses the enabled fault kinds: usually a few, sometimes all.
fn choose_fault_kinds(rng: &mut Rng) -> Vec<(usize, FaultKind)> {
    let mut means: Vec<(usize, FaultKind)> =
        FaultKind::ALL.iter().map(|&(share, means)| (share, means)).collect();
    if !rng.one_in(4) {
        let kept = 1 + rng.below(4);
        while means.len() > kept {
            means.swap_remove(rng.below(means.len()));
        }
        // Always include crashes, since no data is ever lost without them.
        means.push((1, FaultKind::Crash));
        means.push((1, FaultKind::Ambush));
    }
    means
}
