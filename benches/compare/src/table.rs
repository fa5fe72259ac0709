//! The benchmark table that compares Zabra with ZooKeeper. Each performance target is measured on the two
//! servers in turn.

mod case;
mod machine;
mod meter;
mod print;
mod progress;
mod runner;
mod selection;
mod series;
mod settings;
mod watchdog;

pub(crate) use case::{Case, Target};
pub(crate) use machine::{Machine, first_output_line};
pub(crate) use meter::ForeignCpuMeter;
pub(crate) use runner::Runner;
pub(crate) use series::{Round, Series, median};
pub(crate) use settings::RunSettings;

use crate::Failure;
use crate::side::Side;
use selection::Selection;
use serde_json::json;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use zabra_load::{micros, sync_time};
use zabra_testkit::ZooKeeperInstall;

/// Options for the comparison table.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The rows to measure, such as 1,2,9 or 1-6.
    #[arg(long, default_value = "1-14")]
    rows: Selection,
    /// The number of rounds. The median is reported [default: 5, quick: 2].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Use fewer rounds, znodes and sessions for a rough result.
    #[arg(long)]
    quick: bool,
    /// Write all results to this file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// The directory for the servers' data [default: the system's temporary directory].
    #[arg(long)]
    data_root: Option<PathBuf>,
    /// The servers to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "genuine,zabra,floor")]
    sides: Vec<Side>,
}

/// A group of benchmarks in the comparison table that run on the same servers.
pub(crate) struct TablePart {
    /// The heading printed above this group's results.
    pub(crate) name: &'static str,
    /// The numbers of the table rows that this group of benchmarks fills.
    pub(crate) rows: &'static [u8],
    /// Estimates how long this group of benchmarks takes to run.
    pub(crate) takes: fn(&RunSettings) -> Duration,
    /// Runs the benchmarks of this group for the table rows that the user selected (see [`Runner::wants`]).
    pub(crate) run: fn(&mut Runner<'_>) -> Result<(), Failure>,
}

/// Measures the table and prints each line as it completes.
pub(crate) fn table(args: &Args, parts: &[TablePart], out: &mut impl Write) -> Result<(), Failure> {
    if args.sides.contains(&Side::ZooKeeper) {
        ZooKeeperInstall::find()?;
    }
    build_zabra()?;
    let data_root = args.data_root.clone().unwrap_or_else(std::env::temp_dir);
    let machine = Machine::detect(&data_root)?;
    writeln!(out, "{}", machine.line())?;
    let effort = RunSettings::of(args.quick, args.rounds, data_root);
    let parts: Vec<_> = parts.iter().filter(|part| part.rows.iter().any(|&row| args.rows.has(row))).collect();
    let times: Vec<_> = parts.iter().map(|part| (part.takes)(&effort)).collect();
    let minutes = times.iter().sum::<Duration>().as_secs_f64() / 60.0;
    writeln!(out, "{} rounds; about {:.0} minutes", effort.rounds, minutes.ceil())?;
    let begun = Instant::now();
    let mut done = Vec::new();
    let late = AtomicBool::new(false);
    let mut runner = Runner::new(&effort, &args.rows, &args.sides, &late, times, out);
    for part in parts {
        let takes = (part.takes)(&effort);
        let sync_us = micros(sync_time(&effort.data_root)?);
        runner.begin(&format!("{}; fdatasync of 4 KiB: {sync_us:.0} us", part.name))?;
        let part_begun = Instant::now();
        watchdog::within(watchdog::limit(takes), &late, || {
            if let Err(failure) = (part.run)(&mut runner) {
                runner.failed(part.name, &failure);
            }
        });
        runner.end();
        done.push(json!({
            "part": part.name, "fdatasync_us": sync_us, "seconds": part_begun.elapsed().as_secs_f64().round(),
        }));
        if let Some(path) = &args.json {
            // Save after each group of benchmarks, so that results are kept if a later group fails.
            let all = json!({
                "machine": machine.json(), "quick": args.quick, "rounds": effort.rounds,
                "seconds": begun.elapsed().as_secs(), "parts": done, "cases": runner.json(), "notes": runner.notes(),
            });
            std::fs::write(path, format!("{all:#}\n"))?;
        }
    }
    runner.summary(begun.elapsed())
}

/// Rebuilds Zabra to avoid measuring a stale binary, if this program was started by cargo and `ZABRA_BIN` is
/// not set.
pub(crate) fn build_zabra() -> Result<(), Failure> {
    let (Some(cargo), None) = (std::env::var_os("CARGO"), std::env::var_os("ZABRA_BIN")) else {
        return Ok(());
    };
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../../Cargo.toml");
    let built = Command::new(cargo)
        .args([
            "build",
            "--profile",
            zabra_testkit::profile(),
            "-q",
            "-p",
            "zabra",
            "--manifest-path",
            manifest,
        ])
        .status()?;
    if built.success() { Ok(()) } else { Err("building Zabra failed".into()) }
}
