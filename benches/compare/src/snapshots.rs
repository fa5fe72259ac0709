//! Measures the effect of snapshots on client latency. The same fixed-rate load runs on a large tree, first
//! without snapshots and then with back-to-back snapshots.

use crate::side::{HEAP_MIB, Side};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use std::error::Error;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use zabra_load::paced::{self, PacedOutcome, Schedule};
use zabra_load::{Percentiles, Process, RandomAccess, busy, fill, micros};
use zabra_testkit::{ServerProcess, ServerSpec, four_letter};

/// A `snapCount` that no run reaches, which disables snapshots.
const NEVER: u64 = 1_000_000_000;
/// On a large tree, Zabra takes a snapshot only after `snapCount` multiplied by this number of transactions.
const ZABRA_SNAP_COUNT_FACTOR: u64 = 8;
const FOUR_LETTER_TIMEOUT: Duration = Duration::from_secs(30);

/// Options for the snapshot benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The server to measure: genuine (ZooKeeper) or zabra. It is started three times on the same data.
    #[arg(long, value_enum, default_value = "zabra")]
    server: Side,
    #[command(flatten)]
    load: Load,
    /// The number of writes between snapshots. A snapshot starts only after the previous one has finished.
    #[arg(long, default_value_t = 200)]
    snap_every: u64,
    /// A system property for the server, such as forceSync=no to exclude the cost of fsync.
    #[arg(long, value_name = "KEY=VALUE")]
    property: Vec<String>,
    /// The directory for the server's data.
    #[arg(long)]
    data_root: Option<PathBuf>,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
}

/// The tree size and the load to run on it.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Load {
    /// The number of znodes in the tree.
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) nodes: usize,
    /// The number of data bytes per znode.
    #[arg(long, default_value_t = 100)]
    pub(crate) size: usize,
    /// The number of connections.
    #[arg(long, default_value_t = 8)]
    pub(crate) connections: usize,
    /// The total requests per second across all connections.
    #[arg(long, default_value_t = 1000.0)]
    pub(crate) rate: f64,
    /// The percentage of requests that are reads.
    #[arg(long, default_value_t = 50)]
    pub(crate) reads: usize,
    /// The unmeasured warm-up time of each phase, in seconds.
    #[arg(long, default_value_t = 10.0)]
    pub(crate) warm_up: f64,
    /// The measured time of each phase, in seconds.
    #[arg(long, default_value_t = 20.0)]
    pub(crate) seconds: f64,
}

/// The results of one load run, with or without snapshots.
#[derive(Debug)]
pub(crate) struct Phase {
    name: &'static str,
    pub(crate) outcome: PacedOutcome,
    /// The server's snapshot and fsync metrics.
    disk: DiskMetrics,
    /// The average number of CPUs that unrelated programs used during the measurement.
    pub(crate) foreign_cpus: f64,
    /// The server's resident memory after the phase, in bytes.
    resident: u64,
}

/// Fills a server with znodes, measures latency without and then with snapshots, and prints the results.
pub(crate) fn snapshots(args: &Args, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let spec = args.server.spec(HEAP_MIB, &args.data_root.clone().unwrap_or_else(std::env::temp_dir))?;
    let spec = args.property.iter().try_fold(spec, |spec, line| {
        let (key, value) = line.split_once('=').ok_or_else(|| format!("{line:?} is not KEY=VALUE"))?;
        Ok::<_, String>(spec.with_property(&format!("zookeeper.{key}"), value))
    })?;
    let mut server = with_snap_count(spec, NEVER).start()?;
    progress(&format!("filling {} nodes", args.load.nodes));
    fill(server.addr(), args.load.nodes, args.load.size)?;
    let every =
        if args.server == Side::Zabra { args.snap_every / ZABRA_SNAP_COUNT_FACTOR } else { args.snap_every };
    let mut phases = Vec::new();
    for (name, snap_count) in [("no snapshots", NEVER), ("snapshots", every)] {
        progress(&format!("phase: {name}"));
        *server.spec_mut() = with_snap_count(server.spec_mut().clone(), snap_count);
        // Restart the server before measuring with and without snapshots, so that both runs are equally warm.
        server.restart()?;
        phases.push(phase(name, &args.load, &server)?);
    }
    if args.json {
        let phases: Vec<_> = phases.iter().map(Phase::json).collect();
        let all = json!({
            "server": args.server.name(), "nodes": args.load.nodes, "data_len": args.load.size, "rate": args.load.rate,
            "reads_percent": args.load.reads, "connections": args.load.connections, "seconds": args.load.seconds,
            "load_average": load_average(), "phases": phases,
        });
        writeln!(out, "{all:#}")?;
    } else {
        table(args, &phases, out)?;
    }
    Ok(())
}

fn with_snap_count(spec: ServerSpec, count: u64) -> ServerSpec {
    spec.with_property("zookeeper.snapCount", &count.to_string())
}

/// Runs the load against a server for its configured duration.
///
/// # Errors
/// Fails if the server does not respond.
pub(crate) fn phase(
    name: &'static str,
    args: &Load,
    server: &ServerProcess,
) -> Result<Phase, Box<dyn Error>> {
    let process = Process::new(server.pid().ok_or("the server is not running")?);
    let timetable = Schedule {
        connections: args.connections,
        rate: args.rate,
        warm_up: Duration::from_secs_f64(args.warm_up),
        measure: Duration::from_secs_f64(args.seconds),
    };
    let mut load = RandomAccess::new(args.nodes, args.reads, args.size);
    let mut before = Ok(CpuTimes::default());
    let outcome = paced::run(server.addr(), timetable, &mut load, || before = CpuTimes::now(process))?;
    let (before, after) = (before?, CpuTimes::now(process)?);
    let used = |of: fn(&CpuTimes) -> Duration| of(&after).saturating_sub(of(&before));
    let foreign = used(|used| used.all).saturating_sub(used(|used| used.server) + used(|used| used.own));
    Ok(Phase {
        name,
        outcome,
        disk: DiskMetrics::fetch(server.addr())?,
        foreign_cpus: foreign.as_secs_f64() / args.seconds,
        resident: process.resident()?,
    })
}

/// The cumulative CPU time of the server, this program and the whole machine.
#[derive(Clone, Copy, Debug, Default)]
struct CpuTimes {
    server: Duration,
    own: Duration,
    all: Duration,
}

impl CpuTimes {
    fn now(server: Process) -> io::Result<Self> {
        Ok(Self { server: server.cpu()?, own: Process::own().cpu()?, all: busy()? })
    }
}

/// Snapshot and fsync metrics from `mntr`, cumulative since the server started.
#[derive(Clone, Copy, Debug)]
struct DiskMetrics {
    snapshots: u64,
    /// The total time spent on snapshots, in milliseconds.
    snapshot_ms: f64,
    /// The longest log fsync, in milliseconds.
    sync_max_ms: f64,
    sync_mean_ms: f64,
}

impl DiskMetrics {
    fn fetch(addr: SocketAddr) -> io::Result<Self> {
        let answer = four_letter(addr, "mntr", FOUR_LETTER_TIMEOUT)?;
        let figure = |key: &str| -> f64 {
            let line = answer.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('\t'));
            line.and_then(|value| value.parse().ok()).unwrap_or(0.0)
        };
        Ok(Self {
            snapshots: figure("zk_cnt_snapshottime") as u64,
            snapshot_ms: figure("zk_sum_snapshottime"),
            sync_max_ms: figure("zk_max_fsynctime"),
            sync_mean_ms: figure("zk_avg_fsynctime"),
        })
    }

    fn snapshot_mean_ms(&self) -> f64 {
        self.snapshot_ms / self.snapshots.max(1) as f64
    }
}

impl Phase {
    /// Returns the number of snapshots completed since the server started.
    pub(crate) const fn snapshots(&self) -> u64 {
        self.disk.snapshots
    }

    fn classes(&self) -> [(&'static str, &Histogram<u64>); 2] {
        [("get", &self.outcome.reads), ("set", &self.outcome.writes)]
    }

    /// Returns all results as JSON.
    pub(crate) fn json(&self) -> Value {
        let latencies =
            self.classes().map(|(op, histogram)| (op.to_owned(), Percentiles::of(histogram).json()));
        json!({
            "phase": self.name,
            "latencies": serde_json::Map::from_iter(latencies),
            "errors": self.outcome.errors,
            "generator_late_max_us": micros(self.outcome.late_max),
            "snapshots": self.disk.snapshots,
            "snapshot_mean_ms": self.disk.snapshot_mean_ms(),
            "log_sync_mean_ms": self.disk.sync_mean_ms,
            "log_sync_max_ms": self.disk.sync_max_ms,
            "foreign_cpus": (self.foreign_cpus * 100.0).round() / 100.0,
            "server_resident_bytes": self.resident,
        })
    }
}

fn table(args: &Args, phases: &[Phase], out: &mut impl Write) -> io::Result<()> {
    writeln!(
        out,
        "{}: {} nodes of {} B; {} requests/s on {} connections, {}% gets; load average {}",
        args.server.name(),
        args.load.nodes,
        args.load.size,
        args.load.rate,
        args.load.connections,
        args.load.reads,
        load_average()
    )?;
    writeln!(out, "latency in ms               p50       p99     p99.9       max")?;
    for op in 0..2 {
        for phase in phases {
            let (name, histogram) = phase.classes()[op];
            let latency = Percentiles::of(histogram);
            let ms = |time: Duration| time.as_secs_f64() * 1000.0;
            writeln!(
                out,
                "{name}, {:<16} {:>9.2} {:>9.2} {:>9.2} {:>9.2}",
                phase.name,
                ms(latency.p50),
                ms(latency.p99),
                ms(latency.p999),
                ms(latency.max)
            )?;
        }
    }
    for Phase { name, disk, resident, foreign_cpus, outcome } in phases {
        writeln!(
            out,
            "{name}: {} finished since the start, {:.0} ms each; log syncs {:.2} ms, {:.0} ms at worst; RSS {} MiB",
            disk.snapshots,
            disk.snapshot_mean_ms(),
            disk.sync_mean_ms,
            disk.sync_max_ms,
            resident >> 20
        )?;
        let late_ms = outcome.late_max.as_secs_f64() * 1000.0;
        let errors = if outcome.errors > 0 { format!("; {} ERRORS", outcome.errors) } else { String::new() };
        writeln!(out, "  foreign CPU {foreign_cpus:.2}; generator late by {late_ms:.1} ms at worst{errors}")?;
    }
    Ok(())
}

/// Returns the system's one-minute load average.
fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().unwrap_or("?").to_owned()
}

/// Reports the current step on stderr.
fn progress(doing: &str) {
    let _ = writeln!(io::stderr(), "{doing} ...");
}
