//! Measures the cost of archiving in write throughput and in CPU time per write.

use std::fmt;
use std::io::{self, Write};

use fastrand::Rng;
use serde_json::{Value, json};
use zabra_load::{
    Process, RequestClass, Row, RunConfig, Template, Workload, drive, drive_on, node, prepare, requests,
};

use super::{
    Args, DATA_LEN, affinity, median, random_values, url, verdict, wait_for_base, wait_until_archived,
};
use crate::Failure;

const COST_PERCENT_MAX: f64 = 5.0;
const LOADS: [Load; 4] = [
    Load { connections: 1, depth: 1, is_random: false },
    Load { connections: 64, depth: 1, is_random: false },
    Load { connections: 64, depth: 4, is_random: false },
    Load { connections: 64, depth: 4, is_random: true },
];

#[derive(Clone, Copy)]
struct Load {
    connections: usize,
    depth: usize,
    /// Whether the values are random. The standard workload repeats one byte, which is cheaper to compress.
    is_random: bool,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}x{}{}", self.connections, self.depth, if self.is_random { " random" } else { "" }))
    }
}

/// A workload that writes random values to the znodes of the standard workload.
struct RandomSets {
    writes: Vec<Template>,
    rng: Rng,
}

impl RandomSets {
    fn new(nodes: usize) -> Self {
        let mut rng = Rng::with_seed(1);
        let values = random_values(&mut rng);
        let writes = values.chunks(DATA_LEN).zip((0..nodes).cycle());
        Self { writes: writes.map(|(value, n)| Template::new(&requests::set(node(n), value))).collect(), rng }
    }
}

impl Workload for RandomSets {
    fn next(&mut self, _: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        self.writes[self.rng.usize(..self.writes.len())].put(xid, out);
        Some(RequestClass::Write)
    }
}

/// The medians over the rounds of one load. A pair has the figure without archiving, and then with it.
pub(super) struct Cost {
    load: Load,
    writes_per_second: [f64; 2],
    cpu_micros: [f64; 2],
    percent: f64,
    /// The lowest and the highest cost of a round, which show how noisy the measurement was.
    percent_range: [f64; 2],
    foreign_cpus: f64,
}

impl Cost {
    fn of(load: Load, rounds: &[[Row; 2]]) -> Self {
        let medians = |figure: fn(&Row) -> f64| {
            [0, 1].map(|side| median(rounds.iter().map(|rows| figure(&rows[side])).collect()))
        };
        let mut percents: Vec<_> =
            rounds.iter().map(|[off, on]| (1.0 - on.throughput / off.throughput) * 100.0).collect();
        percents.sort_by(f64::total_cmp);
        let [foreign_off, foreign_on] = medians(|row| row.foreign_cpus);
        Self {
            load,
            writes_per_second: medians(|row| row.throughput),
            cpu_micros: medians(|row| row.cpu_per_op.unwrap_or_default().as_secs_f64() * 1e6),
            percent_range: [percents[0], percents[percents.len() - 1]],
            percent: median(percents),
            foreign_cpus: foreign_off.max(foreign_on),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let pair = |[off, on]: [f64; 2]| json!({ "off": off, "on": on });
        json!({
            "load": self.load.to_string(), "percent": self.percent, "percent_range": self.percent_range,
            "writes_per_second": pair(self.writes_per_second), "cpu_us_per_write": pair(self.cpu_micros),
            "foreign_cpus": self.foreign_cpus,
        })
    }
}

/// Measures every load.
pub(super) fn measure(args: &Args) -> Result<Vec<Cost>, Failure> {
    if args.spare_core {
        affinity::leave_spare_core()?;
    }
    let measure = |load: Load| {
        writeln!(io::stderr(), "measuring throughput at {load}")?;
        let rounds = (0..args.rounds).map(|number| round(args, load, usize::from(number % 2)));
        Ok(Cost::of(load, &rounds.collect::<Result<Vec<_>, Failure>>()?))
    };
    LOADS.into_iter().map(measure).collect()
}

/// Measures a server without archiving and a server with it, beginning with the one at index `first`. Each
/// round starts new servers, so that a process that happens to be slow does not bias every round.
fn round(args: &Args, load: Load, first: usize) -> Result<[Row; 2], Failure> {
    let config = RunConfig { connections: load.connections, depth: load.depth, ..args.load() };
    let measure = |side: usize| -> Result<Row, Failure> {
        let (archive, is_on) = (args.temporary_dir()?, side == 1);
        let spec = args.server()?;
        let server = if is_on { spec.with("archive.url", &url(archive.path())) } else { spec }.start()?;
        prepare(server.addr(), config.shape)?;
        if is_on {
            wait_for_base(&server)?;
            // The writes that prepared the znodes must not be archived during the measurement.
            wait_until_archived(&server)?;
        }
        let pid = server.pid().ok_or("the server is not running")?;
        if is_on && args.spare_core {
            affinity::move_archiver_to_spare_core(pid)?;
        }
        let process = [Process::new(pid)];
        let row = if load.is_random {
            drive_on(&[server.addr()], &process, &config, &mut RandomSets::new(config.shape.nodes))?
        } else {
            drive(server.addr(), &process, &config)?
        };
        if is_on {
            // An archiver that has failed would seem to cost nothing.
            wait_until_archived(&server)?;
        }
        Ok(row)
    };
    let mut rows = [measure(first)?, measure(1 - first)?];
    rows.rotate_left(first);
    Ok(rows)
}

pub(super) fn print(costs: &[Cost], out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "cost     in write throughput (target: under {COST_PERCENT_MAX} %)")?;
    for Cost { load, writes_per_second, cpu_micros, percent, percent_range, foreign_cpus } in costs {
        let ([off, on], [cpu_off, cpu_on], [low, high]) = (writes_per_second, cpu_micros, percent_range);
        writeln!(
            out,
            "         {load:<11} {percent:4.1} % ({}; rounds from {low:.1} to {high:.1} %), \
             off {off:.0} writes/s at {cpu_off:.2} us CPU, on {on:.0} writes/s at {cpu_on:.2} us CPU, \
             foreign CPU {foreign_cpus:.2}",
            verdict(*percent < COST_PERCENT_MAX)
        )?;
    }
    Ok(())
}
