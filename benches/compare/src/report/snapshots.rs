//! The effect of snapshots on the latency of writes to a large tree.

use super::figures::count;
use super::results::{Contender, FULL_SIZE, Kind, Line};
use super::rounds::Rounds;
use super::servers::Programs;
use super::usage::Meter;
use crate::Failure;
use crate::filled::{RandomAccess, fill};
use crate::series::Round;
use serde_json::json;
use std::time::Duration;
use zabra_load::paced::{self, Schedule};
use zabra_load::{Op, Percentiles, Process, RunConfig, WorkloadSpec, drive_on, micros};
use zabra_testkit::{ServerProcess, ServerSpec, four_letter};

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
const PEAK_TIME: Duration = Duration::from_millis(1500);
const ZABRA_WARM_UP: Duration = Duration::from_secs(2);
const FOUR_LETTER_TIMEOUT: Duration = Duration::from_secs(30);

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
    fn of(contender: Contender, rate: f64, interval: Duration) -> Self {
        let count = rate * interval.as_secs_f64() / SHARE_OF_LIMIT;
        match contender {
            Contender::ZooKeeper => Self::Count(count as u64),
            _ => Self::Kib((count * TXN_LEN / 1024.0) as u64),
        }
    }
}

pub(super) fn measure(programs: &Programs, rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let environment = rounds.environment();
    let znodes = environment.znodes;
    let time = Duration::from_secs(if znodes < FULL_SIZE { 12 } else { 30 });
    // Shorten the interval so that a short run also includes a snapshot.
    let interval = INTERVAL.min(time / 3);
    let p999 = format!("Write p99.9 with {} znodes", count(znodes));
    let lines = vec![
        Line::new("snapshots-off", format!("{p999}, no snapshots"), Kind::Microseconds),
        Line::new(
            "snapshots",
            format!("{p999}, a snapshot every {} s", interval.as_secs()),
            Kind::Microseconds,
        ),
        Line::new("snapshots-ratio", "Write p99.9 with snapshots, relative to none", Kind::Times),
        Line::new("snapshots-rate", "Writes sent per second", Kind::Rate),
    ];
    let contenders = programs.contenders(Contender::is_complete).into_iter();
    let mut entrants: Vec<_> = contenders.map(|it| (it, (it, environment.warm_up_of(it)))).collect();
    rounds.alternate(1, lines, &mut entrants, |&mut (contender, warm_up), _| {
        let mut server = with_limit(programs.spec(contender, HEAP_MIB)?, None).start()?;
        fill(server.addr(), znodes, DATA_LEN)?;
        let rate = (peak(&server, znodes, warm_up)? * SHARE_OF_PEAK).min(RATE_MAX);
        let warm_up = if contender.is_zabra() { ZABRA_WARM_UP } else { warm_up };
        // Restart the server before each phase, so that both are equally warm.
        let mut run = |limit| {
            *server.spec_mut() = with_limit(server.spec_mut().clone(), limit);
            server.restart()?;
            phase(&server, znodes, Schedule { connections: CONNECTIONS, rate, warm_up, measure: time })
        };
        let (without, none) = run(None)?;
        let (with, some) = run(Some(SnapshotThreshold::of(contender, rate, interval)))?;
        // ZooKeeper takes one snapshot at every startup.
        if some <= none || none > 1 {
            return Err(format!(
                "unexpected snapshot counts: {some} with snapshots on, {none} with snapshots off"
            )
            .into());
        }
        let foreign_cpus = with.foreign_cpus.zip(without.foreign_cpus).map(|(a, b)| a.max(b));
        let of_both =
            |value| Round { values: vec![value], cpu_us_per_op: None, foreign_cpus, details: json!({}) };
        let ratio = with.values[0] / without.values[0];
        Ok(vec![without, with, of_both(ratio), of_both(rate)])
    })
}

/// Writes across the whole tree at a fixed rate. Returns the p99.9 latency, and the number of snapshots since the
/// server started.
fn phase(server: &ServerProcess, znodes: usize, schedule: Schedule) -> Result<(Round, u64), Failure> {
    let process = Process::new(server.pid().ok_or("the server is not running")?);
    let (mut load, mut meter) = (RandomAccess::new(znodes, 0, DATA_LEN), None);
    let outcome = paced::run(server.addr(), schedule, &mut load, || meter = Some(Meter::start(&[process])))?;
    let usage = meter.ok_or("the measurement did not start")??.stop()?;
    if outcome.errors > 0 {
        return Err(format!("{} writes failed", outcome.errors).into());
    }
    let metrics = four_letter(server.addr(), "mntr", FOUR_LETTER_TIMEOUT)?;
    let metric = |key: &str| -> f64 {
        let line = metrics.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('\t'));
        line.and_then(|value| value.parse().ok()).unwrap_or(0.0)
    };
    let (latency, snapshots) = (Percentiles::of(&outcome.writes), metric("zk_cnt_snapshottime"));
    let mut round = usage.round(vec![micros(latency.p999)]);
    for (key, value) in [
        ("latency", latency.json()),
        ("generator_late_max_us", micros(outcome.late_max).into()),
        ("snapshots", snapshots.into()),
        ("snapshot_mean_ms", (metric("zk_sum_snapshottime") / snapshots.max(1.0)).into()),
        ("log_sync_mean_ms", metric("zk_avg_fsynctime").into()),
        ("log_sync_max_ms", metric("zk_max_fsynctime").into()),
        ("server_resident_bytes", process.resident()?.into()),
    ] {
        round.details[key] = value;
    }
    Ok((round, snapshots as u64))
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
fn peak(server: &ServerProcess, znodes: usize, warm_up: Duration) -> Result<f64, Failure> {
    let shape = WorkloadSpec::of(Op::Set);
    let load = RunConfig { shape, connections: CONNECTIONS, depth: DEPTH, warm_up, measure: PEAK_TIME };
    Ok(drive_on(&[server.addr()], &[], &load, &mut RandomAccess::new(znodes, 0, DATA_LEN))?.throughput)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_snapshot_threshold_is_computed_from_the_write_rate() {
        // 10 s of 206-byte writes at 7,500 per second reach three quarters of the threshold.
        let ten = Duration::from_secs(10);
        assert_eq!(
            SnapshotThreshold::of(Contender::ZooKeeper, 7500.0, ten),
            SnapshotThreshold::Count(100_000)
        );
        assert_eq!(SnapshotThreshold::of(Contender::Zabra, 7500.0, ten), SnapshotThreshold::Kib(20_117));
        assert_eq!(
            SnapshotThreshold::of(Contender::Zabra, 15_000.0, ten / 2),
            SnapshotThreshold::Kib(20_117)
        );
    }
}
