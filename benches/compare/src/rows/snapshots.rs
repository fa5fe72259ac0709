//! Benchmark table row 11: the effect of snapshots on write latency.

use super::TablePart;
use crate::Failure;
use crate::side::Side;
use crate::snapshots::{Load, Phase, phase};
use crate::table::{Case, Round, RunSettings, Runner, Target};
use serde_json::json;
use std::time::Duration;
use zabra_load::{Op, Percentiles, Process, RandomAccess, RunConfig, WorkloadSpec, drive_on, fill};
use zabra_testkit::{ServerProcess, ServerSpec};

/// The group of benchmarks that measure snapshots under write load.
pub(super) const PART: TablePart =
    TablePart { name: "Snapshots amid writes", rows: &[11], takes: estimated_duration, run };

/// The target for p99.9 write latency with snapshots enabled: at most this multiple of the latency without
/// snapshots. `MS_MAX` is the absolute limit in milliseconds.
const TIMES_MAX: f64 = 2.0;
const MS_MAX: f64 = 5.0;
/// The ZooKeeper heap size: twice what a million znodes and the load need.
const HEAP_MIB: u32 = 2048;
/// The number of data bytes per znode.
const DATA_LEN: usize = 100;
const CONNECTIONS: usize = 16;
const DEPTH: usize = 4;
/// The write rate, as a fraction of the server's peak throughput.
const SHARE_OF_PEAK: f64 = 0.5;
/// The maximum writes per second. The generator sends each write separately and would be the bottleneck above
/// this rate.
const RATE_MAX: f64 = 40_000.0;
/// The intended interval between snapshots.
const INTERVAL: Duration = Duration::from_secs(10);
/// The size in bytes of one `setData` transaction in the log, including its header, path, data, version,
/// digest, length and checksum.
const TXN_LEN: f64 = 106.0 + DATA_LEN as f64;
/// The average fraction of the configured snapshot threshold at which a snapshot starts. Servers pick a
/// random point between 50% and 100% of the threshold.
const SHARE_OF_LIMIT: f64 = 0.75;

fn seconds(effort: &RunSettings) -> Duration {
    if effort.quick { Duration::from_secs(12) } else { Duration::from_secs(30) }
}

fn estimated_duration(effort: &RunSettings) -> Duration {
    let millions = effort.nodes as f64 / 1e6;
    let each = seconds(effort) * 2 + effort.warm_up * 3 + Duration::from_secs_f64(5.0 + 40.0 * millions);
    each * 2
}

/// The threshold that triggers the next snapshot.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SnapshotThreshold {
    /// A number of transactions.
    Count(u64),
    /// A log size in KiB.
    Kib(u64),
}

impl SnapshotThreshold {
    /// Returns the threshold that produces one snapshot per `interval` on average.
    ///
    /// ZooKeeper gets a transaction count, because it counts preallocated space as log size. Zabra gets a log
    /// size, because it raises the transaction count as the tree grows.
    fn of(side: Side, rate: f64, interval: Duration) -> Self {
        let count = rate * interval.as_secs_f64() / SHARE_OF_LIMIT;
        match side {
            Side::ZooKeeper => Self::Count(count as u64),
            _ => Self::Kib((count * TXN_LEN / 1024.0) as u64),
        }
    }
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let effort = runner.effort();
    // Shorten the interval so that a quick run also includes a snapshot.
    let interval = INTERVAL.min(seconds(effort) / 3);
    let name = |what: &str| format!("half of peak, {} nodes: {what}", effort.nodes);
    let with = format!("p99.9, a snapshot every {} s", interval.as_secs());
    let cases = [
        Case::less(11, name(&with), "ms", Target::AtMost(MS_MAX)),
        Case::less(11, name("p99.9, no snapshots"), "ms", Target::Shown),
        Case::less(11, name("with over without"), "x", Target::AtMost(TIMES_MAX)),
        Case::more(11, name("writes sent"), "op/s", Target::Shown),
    ];
    let mut notes = Vec::new();
    runner.compare_rounds(1, &cases, &Side::SERVERS, |side, _| {
        let mut server = with_limit(side.spec(HEAP_MIB, &effort.data_root)?, None).start()?;
        fill(server.addr(), effort.nodes, DATA_LEN)?;
        let rate = (peak(&server, side, effort)? * SHARE_OF_PEAK).min(RATE_MAX);
        let warm_up = if side == Side::ZooKeeper { effort.warm_up } else { Duration::from_secs(2) };
        let load = Load {
            nodes: effort.nodes,
            size: DATA_LEN,
            connections: CONNECTIONS,
            rate,
            reads: 0,
            warm_up: warm_up.as_secs_f64(),
            seconds: seconds(effort).as_secs_f64(),
        };
        // Restart the server before measuring with and without snapshots, so that both runs are equally warm.
        let mut measure = |name, limit| -> Result<Phase, Failure> {
            *server.spec_mut() = with_limit(server.spec_mut().clone(), limit);
            server.restart()?;
            phase(name, &load, &server)
        };
        let without = measure("no snapshots", None)?;
        let with = measure("snapshots", Some(SnapshotThreshold::of(side, rate, interval)))?;
        notes.push(format!(
            "{}: {rate:.0} writes/s, {} snapshots; generator late by {:.1} and {:.1} ms at worst",
            side.name(),
            with.snapshots(),
            without.outcome.late_max.as_secs_f64() * 1e3,
            with.outcome.late_max.as_secs_f64() * 1e3
        ));
        if with.outcome.errors + without.outcome.errors > 0 {
            return Err("some writes failed".into());
        }
        // ZooKeeper takes one snapshot at every startup.
        if with.snapshots() <= without.snapshots() || without.snapshots() > 1 {
            let (some, none) = (with.snapshots(), without.snapshots());
            return Err(format!(
                "unexpected snapshot counts: {some} with snapshots on, {none} with snapshots off"
            )
            .into());
        }
        let p999 = |phase: &Phase| Percentiles::of(&phase.outcome.writes).p999.as_secs_f64() * 1e3;
        Ok(Round {
            values: vec![p999(&with), p999(&without), p999(&with) / p999(&without), rate],
            cpu_us_per_op: None,
            foreign_cpus: Some(with.foreign_cpus.max(without.foreign_cpus)),
            details: json!({ "rate": rate, "with": with.json(), "without": without.json() }),
        })
    })?;
    notes.iter().try_for_each(|note| runner.note(note))
}

/// Configures a server to take snapshots at `limit`, or never if it is `None`.
fn with_limit(spec: ServerSpec, limit: Option<SnapshotThreshold>) -> ServerSpec {
    // These defaults are too high to be reached.
    let (mut count, mut kib) = (1_000_000_000, 1 << 32);
    match limit {
        None => {}
        Some(SnapshotThreshold::Count(limit)) => count = limit,
        Some(SnapshotThreshold::Kib(limit)) => kib = limit,
    }
    spec.with_property("zookeeper.snapCount", &count.to_string())
        .with_property("zookeeper.snapSizeLimitInKb", &kib.to_string())
}

/// Measures peak `setData` throughput across the whole tree.
fn peak(server: &ServerProcess, side: Side, effort: &RunSettings) -> Result<f64, Failure> {
    let process = Process::new(server.pid().ok_or("the server is not running")?);
    let load = RunConfig {
        shape: WorkloadSpec::of(Op::Set),
        connections: CONNECTIONS,
        depth: DEPTH,
        warm_up: effort.warm_up_of(side),
        measure: effort.measure,
    };
    let mut spread = RandomAccess::new(effort.nodes, 0, DATA_LEN);
    Ok(drive_on(&[server.addr()], &[process], &load, &mut spread)?.throughput)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_snapshot_threshold_is_computed_from_the_write_rate() {
        // 10 s of 206-byte writes at 7,500 per second reach three quarters of the threshold.
        let ten = Duration::from_secs(10);
        assert_eq!(SnapshotThreshold::of(Side::ZooKeeper, 7500.0, ten), SnapshotThreshold::Count(100_000));
        assert_eq!(SnapshotThreshold::of(Side::Zabra, 7500.0, ten), SnapshotThreshold::Kib(20_117));
        assert_eq!(SnapshotThreshold::of(Side::Zabra, 15_000.0, ten / 2), SnapshotThreshold::Kib(20_117));
    }
}
