//! Measures how cost scales with connections, znodes, value sizes, watches and servers, and where it stops
//! being linear.
//!
//! Each size gets fresh servers, which are set up, warmed up and then measured in alternating rounds. The
//! median round is reported. A failed measurement is reported in place of its result, and the others
//! continue.

mod bench;
mod connections;
mod curve;
mod nodes;
mod report;
mod servers;
mod values;
mod watches;

use self::bench::Bench;
use self::curve::{Column, Curve, Point};
use crate::Failure;
use crate::side::Side;
use crate::table::{Machine, build_zabra};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use zabra_load::{Process, busy};

/// A quantity that the scaling benchmark increases step by step, such as the number of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum DimensionName {
    /// 1 to 5,000 connections
    Connections,
    /// 10 thousand to 1 million znodes, or 10 million with --large
    Nodes,
    /// 100 B to 512 KiB of data per znode
    Values,
    /// 1 to 100,000 watches triggered by one write
    Watches,
    /// 1, 3 and 5 servers
    Servers,
}

/// Options for the scaling benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The servers to measure, each started fresh: genuine (ZooKeeper), zabra.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "zabra")]
    servers: Vec<Side>,
    /// The quantities to scale up, such as the number of connections.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "connections,nodes,values,watches,servers"
    )]
    only: Vec<DimensionName>,
    /// How many times to repeat the measurement at each size. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The measurement time per metric and round, in seconds.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// The warm-up time per operation for ZooKeeper, in seconds.
    #[arg(long, default_value_t = 10.0)]
    warm_up: f64,
    /// Use smaller sizes, and measure each only once and briefly.
    #[arg(long)]
    quick: bool,
    /// Also measure 10 million znodes, for which ZooKeeper gets an 11 GiB heap.
    #[arg(long)]
    large: bool,
    /// The directory for the servers' data.
    #[arg(long)]
    data_root: Option<PathBuf>,
    /// Write all results to this file, updating it after each scaling benchmark.
    #[arg(long)]
    json: Option<PathBuf>,
}

/// The flags that select the sizes to measure: `quick` omits the largest sizes, and `large` adds a tree of 10
/// million znodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SizeRange {
    quick: bool,
    large: bool,
}

/// A quantity whose effect on cost is measured at increasing sizes.
trait Dimension {
    /// Returns the name of the quantity, such as `connections`.
    fn name(&self) -> &'static str;
    /// Describes how the measurement is made.
    fn method(&self) -> String;
    fn columns(&self) -> &'static [Column];
    fn sizes(&self, extent: SizeRange) -> Vec<u64>;
    /// Formats a value of the scaled quantity, such as a number of connections, for the report.
    fn label(&self, size: u64) -> String {
        report::grouped(size)
    }
    /// Starts and warms up the servers for measuring one value (`size`) of the scaled quantity.
    fn set_up(&self, bench: &Bench, side: Side, size: u64) -> Result<Box<dyn Measurable>, Failure>;
}

/// One measured value per metric of a scaling benchmark, or `None` where the metric is not available.
type Figures = Vec<Option<f64>>;

/// A set of servers ready to be measured.
trait Measurable {
    /// Returns the server processes.
    fn processes(&self) -> Vec<Process>;
    /// Measures the servers once and returns a value for each metric.
    fn round(&mut self, bench: &Bench) -> Result<Figures, Failure>;
}

fn dimension(name: DimensionName) -> Box<dyn Dimension> {
    match name {
        DimensionName::Connections => Box::new(connections::Connections),
        DimensionName::Nodes => Box::new(nodes::Nodes),
        DimensionName::Values => Box::new(values::Values),
        DimensionName::Watches => Box::new(watches::Watches),
        DimensionName::Servers => Box::new(servers::Servers),
    }
}

/// Runs the selected scaling benchmarks and prints the results.
pub(crate) fn growth(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    let data_root = args.data_root.clone().unwrap_or_else(std::env::temp_dir);
    let (mut rounds, mut bench) = (
        args.rounds.max(1),
        Bench {
            data_root,
            measure: Duration::from_secs_f64(args.seconds),
            warm_up: Duration::from_secs_f64(args.warm_up),
        },
    );
    if args.quick {
        (rounds, bench.measure, bench.warm_up) = (1, Duration::from_secs(1), Duration::from_secs(3));
    }
    // Fail early if a server is not installed.
    build_zabra()?;
    for side in &args.servers {
        bench.spec(*side, 1)?;
    }
    let machine = Machine::detect(&bench.data_root)?;
    writeln!(out, "{}; median of {rounds} rounds", machine.line())?;
    let extent = SizeRange { quick: args.quick, large: args.large };
    let mut results = Vec::new();
    for &name in &args.only {
        let dimension = dimension(name);
        let begun = Instant::now();
        let curves = measure(&*dimension, &args.servers, extent, rounds, &bench);
        report::print(&*dimension, &curves, out)?;
        writeln!(io::stderr(), "{} took {:.0} s", dimension.name(), begun.elapsed().as_secs_f64())?;
        results.extend(curves.iter().map(|(side, curve)| {
            let mut json = curve.json();
            json["server"] = json!(side.name());
            json["dimension"] = json!(dimension.name());
            json["method"] = json!(dimension.method());
            json
        }));
        if let Some(path) = &args.json {
            save(path, &machine, rounds, &results)?;
        }
    }
    Ok(())
}

fn save(path: &Path, machine: &Machine, rounds: usize, curves: &[Value]) -> io::Result<()> {
    let all = json!({ "machine": machine.json(), "rounds": rounds, "curves": curves });
    std::fs::write(path, format!("{all:#}\n"))
}

/// Measures every size of one scaled quantity, and returns the results for each server implementation.
fn measure(
    dimension: &dyn Dimension,
    sides: &[Side],
    extent: SizeRange,
    rounds: usize,
    bench: &Bench,
) -> Vec<(Side, Curve)> {
    let empty = Curve { columns: dimension.columns(), points: Vec::new() };
    let mut curves: Vec<_> = sides.iter().map(|side| (*side, empty.clone())).collect();
    for size in dimension.sizes(extent) {
        let _ = writeln!(io::stderr(), "{}: {}", dimension.name(), dimension.label(size));
        let points = points(dimension, sides, size, rounds, bench);
        for ((side, curve), point) in curves.iter_mut().zip(points) {
            if let Some(failure) = &point.failure {
                let _ = writeln!(
                    io::stderr(),
                    "{} {} on {} FAILED: {failure}",
                    dimension.label(size),
                    dimension.name(),
                    side.name()
                );
            }
            curve.points.push(point);
        }
    }
    curves
}

/// Measures each server implementation at one size, such as 1,000 connections.
fn points(dimension: &dyn Dimension, sides: &[Side], size: u64, rounds: usize, bench: &Bench) -> Vec<Point> {
    let mut running: Vec<_> =
        sides.iter().map(|side| dimension.set_up(bench, *side, size).map(|it| (it, Vec::new()))).collect();
    let mut foreign_cpus = vec![0.0_f64; sides.len()];
    for _ in 0..rounds {
        for (entry, foreign) in running.iter_mut().zip(&mut foreign_cpus) {
            let Ok((subject, measured)) = entry else { continue };
            match round(&mut **subject, bench) {
                Ok((figures, busy)) => {
                    measured.push(figures);
                    *foreign = foreign.max(busy);
                }
                Err(error) => *entry = Err(error),
            }
        }
    }
    let results = running.into_iter().zip(foreign_cpus);
    results
        .map(|(entry, foreign_cpus)| {
            let (figures, failure) = match entry {
                Ok((_, measured)) => (medians(&measured, dimension.columns().len()), None),
                Err(error) => (vec![None; dimension.columns().len()], Some(error.to_string())),
            };
            Point { size, figures, foreign_cpus, failure }
        })
        .collect()
}

/// Measures the servers once. Returns the metric values and the number of CPUs that unrelated programs kept
/// busy.
fn round(subject: &mut dyn Measurable, bench: &Bench) -> Result<(Figures, f64), Failure> {
    let processes = subject.processes();
    let known =
        || processes.iter().map(|it| it.cpu()).chain([Process::own().cpu()]).sum::<io::Result<Duration>>();
    let (begun, busy_before, known_before) = (Instant::now(), busy()?, known()?);
    let figures = subject.round(bench)?;
    let foreign = busy()?.saturating_sub(busy_before).saturating_sub(known()?.saturating_sub(known_before));
    Ok((figures, foreign.as_secs_f64() / begun.elapsed().as_secs_f64()))
}

/// Returns the median of each metric across repeated measurements.
fn medians(rounds: &[Figures], columns: usize) -> Figures {
    let of = |column: usize| {
        let mut values: Vec<f64> =
            rounds.iter().filter_map(|figures| figures.get(column).copied().flatten()).collect();
        values.sort_by(f64::total_cmp);
        // For an even count, take the lower value so that the result is an actual measurement.
        values.get(values.len().saturating_sub(1) / 2).copied()
    };
    (0..columns).map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_benchmark_rounds_is_computed_separately_for_each_column() {
        let rounds =
            [vec![Some(1.0), Some(9.0), None], vec![Some(3.0), None, None], vec![Some(2.0), Some(5.0), None]];
        assert_eq!(medians(&rounds, 3), [Some(2.0), Some(5.0), None]);
        assert_eq!(medians(&[], 2), [None, None]);
    }

    /// A fake scaling benchmark that fails during setup at size 2 and during measurement at size 3.
    struct Fake;

    impl Dimension for Fake {
        fn name(&self) -> &'static str {
            "things"
        }
        fn method(&self) -> String {
            String::new()
        }
        fn columns(&self) -> &'static [Column] {
            const { &[Column::cost("us", 1)] }
        }
        fn sizes(&self, _: SizeRange) -> Vec<u64> {
            vec![1, 2, 3]
        }
        fn set_up(&self, _: &Bench, _: Side, size: u64) -> Result<Box<dyn Measurable>, Failure> {
            if size == 2 { Err("no such size".into()) } else { Ok(Box::new(FakeSubject { size, round: 0 })) }
        }
    }

    struct FakeSubject {
        size: u64,
        round: u64,
    }

    impl Measurable for FakeSubject {
        fn processes(&self) -> Vec<Process> {
            Vec::new()
        }
        fn round(&mut self, _: &Bench) -> Result<Figures, Failure> {
            self.round += 1;
            if (self.size, self.round) == (3, 2) { Err("it broke".into()) } else { Ok(vec![Some(4.0)]) }
        }
    }

    #[test]
    fn failure_at_one_benchmark_size_is_reported_and_other_sizes_still_run() {
        let bench = Bench { data_root: PathBuf::new(), measure: Duration::ZERO, warm_up: Duration::ZERO };
        let extent = SizeRange { quick: true, large: false };
        let curves = measure(&Fake, &[Side::Zabra], extent, 3, &bench);
        let reported: Vec<_> =
            curves[0].1.points.iter().map(|it| (it.figures[0], it.failure.as_deref())).collect();
        assert_eq!(reported, [(Some(4.0), None), (None, Some("no such size")), (None, Some("it broke"))]);
    }
}
