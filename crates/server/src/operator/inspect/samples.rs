//! Recent samples of the metrics: one per second, kept in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use zabra_admin_api::{History, Latency, Resolution, Sample};
use zabra_system::{Clock, process};

use super::Inspector;
use super::busy::{self, BusiestClients};
use super::ephemerals::EphemeralsCache;
use super::tiers::{self, Tiers, rounded};
use crate::state::Core;
use crate::state::conns::Connections;
use crate::stats::{Distribution, DistributionReading, Mark, ServerStats};

/// The interval between samples.
const INTERVAL: Duration = Duration::from_secs(1);

/// Samples the server's metrics once per second and stores the recent samples for the console's charts.
#[derive(Debug)]
pub(super) struct Recorder {
    samples: Mutex<Tiers>,
    /// The clients that sent the most requests.
    pub(super) busy: Mutex<BusiestClients>,
}

impl Inspector {
    /// Returns the samples taken after the time `after`, in milliseconds since the Unix epoch.
    pub fn history(&self, resolution: Resolution, after: i64) -> History {
        let tiers = self.recorder.samples.lock();
        let samples = tiers.samples(resolution);
        let first = samples.partition_point(|sample| sample.time <= after);
        History {
            interval_ms: resolution.interval_seconds() * 1000,
            samples: samples.range(first..).cloned().collect(),
        }
    }

    /// Merges all samples of one resolution into one.
    pub(super) fn summary(&self, resolution: Resolution) -> Sample {
        tiers::merge(self.recorder.samples.lock().samples(resolution).iter())
    }
}

impl Recorder {
    pub(super) fn new(now: Instant) -> Self {
        Self { samples: Mutex::default(), busy: Mutex::new(BusiestClients::new(now)) }
    }

    fn count_clients(&self, conns: &Connections, now: Instant) {
        let mut busy = self.busy.lock();
        if busy.is_due(now) {
            busy.record(busy::counts(conns), now);
        }
    }

    /// Takes samples and evicts expired cache entries until `stop` becomes true.
    pub(super) async fn run(
        self: Arc<Self>,
        core: Arc<Core>,
        ephemerals: Arc<EphemeralsCache>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Skip the first tick, which completes immediately.
        ticks.tick().await;
        let mut last = PreviousSample::new(&core);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = stop.wait_for(|&stop| stop) => return,
            }
            core.stats.paths.shrink_gap_if_slow(Instant::now());
            ephemerals.evict_expired();
            self.count_clients(&core.conns, Instant::now());
            let passed = last.at.elapsed();
            let mut sample = last.sample(&core);
            let mut samples = self.samples.lock();
            if let Some(last) = samples.samples(Resolution::Fine).back() {
                sample.time = time_after(last.time, passed, sample.time);
            }
            samples.push(sample);
        }
    }
}

/// Returns the timestamp for a new metrics sample. This is normally the wall-clock time `wall`. If the clock
/// was set back, the timestamp instead continues from the previous timestamp `last`, based on the elapsed
/// time `passed`, until the clock catches up. Timestamps must keep increasing, because samples are queried
/// and plotted by time.
fn time_after(last: i64, passed: Duration, wall: i64) -> i64 {
    wall.max(last.saturating_add_unsigned(crate::stats::millis(passed).max(1)))
}

/// The values of the server's cumulative counters at the previous metrics sample. The next sample reports the
/// increase since these values.
#[derive(Debug)]
struct PreviousSample {
    at: Instant,
    reads: Mark,
    writes: Mark,
    syncs: Mark,
    expired: u64,
    slow_syncs: u64,
    refused: u64,
    refused_requests: u64,
    cpu_seconds: Option<f64>,
}

impl PreviousSample {
    fn new(core: &Core) -> Self {
        let stats = &core.stats;
        let ServerStats { readlatency, updatelatency, fsynctime, .. } = stats;
        let marked = |distribution: &Distribution| {
            let mut mark = Mark::default();
            distribution.since(&mut mark);
            mark
        };
        Self {
            at: Instant::now(),
            reads: marked(readlatency),
            writes: marked(updatelatency),
            syncs: marked(fsynctime),
            expired: stats.stale_sessions_expired.get(),
            slow_syncs: stats.fsync_threshold_exceed_count.get(),
            refused: stats.connection_rejected.get(),
            refused_requests: refused_requests(core),
            cpu_seconds: process::footprint().map(|footprint| footprint.cpu_seconds),
        }
    }

    fn sample(&mut self, core: &Core) -> Sample {
        let stats = &core.stats;
        let now = Instant::now();
        let seconds = now.duration_since(std::mem::replace(&mut self.at, now)).as_secs_f64().max(0.001);
        let (reads, writes) =
            (stats.readlatency.since(&mut self.reads), stats.updatelatency.since(&mut self.writes));
        let per_second = |reading: &Option<DistributionReading>| {
            rounded(reading.as_ref().map_or(0.0, |reading| reading.summary.count as f64 / seconds))
        };
        let since = |last: &mut u64, now: u64| now.saturating_sub(std::mem::replace(last, now));
        let footprint = process::footprint();
        let cpu_seconds = footprint.map(|footprint| footprint.cpu_seconds);
        let cpu_before = std::mem::replace(&mut self.cpu_seconds, cpu_seconds);
        Sample {
            time: Clock::wall().millis(),
            reads: per_second(&reads),
            writes: per_second(&writes),
            read_latency: reads.as_ref().map(latency),
            write_latency: writes.as_ref().map(latency),
            sync_latency: stats.fsynctime.since(&mut self.syncs).as_ref().map(latency),
            outstanding: stats.outstanding.load(Relaxed),
            connections: core.conns.len() as u64,
            watches: core.db.watches.lock().watch_count() as u64,
            expired_sessions: since(&mut self.expired, stats.stale_sessions_expired.get()),
            slow_syncs: since(&mut self.slow_syncs, stats.fsync_threshold_exceed_count.get()),
            refused_connections: since(&mut self.refused, stats.connection_rejected.get()),
            refused_requests: since(&mut self.refused_requests, refused_requests(core)),
            cpu: cpu_seconds.zip(cpu_before).map(|(now, then)| rounded((now - then).max(0.0) / seconds)),
            memory_bytes: footprint.and_then(|footprint| footprint.resident),
        }
    }
}

fn refused_requests(core: &Core) -> u64 {
    core.memory.refused.get() + core.limits.refused_for_disk.get() + core.limits.refused.get()
}

fn latency(reading: &DistributionReading) -> Latency {
    Latency {
        average_ms: rounded(reading.summary.average()),
        p99_ms: reading.percentiles.unwrap_or_default().p99,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_times_increase_when_clock_is_set_back() {
        let second = Duration::from_secs(1);
        assert_eq!(time_after(10_000, second, 11_003), 11_003);
        assert_eq!(time_after(10_000, second, 2_000), 11_000);
        assert_eq!(time_after(10_000, Duration::ZERO, 10_000), 10_001);
    }
}
