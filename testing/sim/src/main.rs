//! Runs simulated ensembles from seeds.
//!
//! ```text
//! cargo run --release -p zabra-sim -- --seeds 0..2000
//! cargo run --release -p zabra-sim -- --seeds 0..2000 --reconfig
//! cargo run --release -p zabra-sim -- --seed 17 --trace
//! cargo run --release -p zabra-sim -- --seeds 0..480 --versus-off
//! cargo run --release -p zabra-sim -- --prove
//! cargo run --release -p zabra-sim -- --night
//! ```

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use zabra_sim::{Counts, Outcome, Sabotage, Settings, run};

/// Number of seeds in a `--night` run.
const NIGHTLY_SEEDS: u64 = 1_000_000;

/// The number of random seeds that `--prove` tries for each deliberately injected bug. If none of them
/// detects the bug, it is reported as undetected.
const PROOF_SEEDS: u64 = 2000;

/// Interval between progress messages.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Simulate ensembles under faults and check their invariants at every step.
#[derive(Debug, Parser)]
struct Args {
    /// Run a single seed.
    #[arg(long, conflicts_with_all = ["seeds", "night"])]
    seed: Option<u64>,
    /// Print a trace of all events. Requires --seed.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Range of seeds to run, as from..to (end exclusive).
    #[arg(long, value_parser = parse_range, default_value = "0..1000")]
    seeds: (u64, u64),
    /// Run a million new seeds, derived from the current time.
    #[arg(long)]
    night: bool,
    /// Reintroduce each known bug and search for a seed that detects it.
    #[arg(long, conflicts_with_all = ["seed", "seeds", "night", "sabotage"])]
    prove: bool,
    /// Change the membership while faults are injected.
    #[arg(long)]
    reconfig: bool,
    /// Change the membership, including quorum groups and weights, in runs where servers may also lose their
    /// disks.
    #[arg(long)]
    regroup: bool,
    /// Connect observers to followers instead of the leader.
    #[arg(long)]
    observer_masters: bool,
    /// Use two voters and a quorum oracle that lets one continue without the other.
    #[arg(long, conflicts_with_all = ["reconfig", "regroup"])]
    oracle: bool,
    /// Do not let the servers compare their data, as under a ZooKeeper leader.
    #[arg(long)]
    no_compare: bool,
    /// Corrupt data, an ACL or a session on one server, which must then be repaired.
    #[arg(long, conflicts_with = "no_compare")]
    corrupt: bool,
    /// Let an operator empty, roll back, clone and swap disks, and run recoveries on the wrong host.
    #[arg(long, conflicts_with_all = ["reconfig", "regroup", "oracle", "corrupt"])]
    careless: bool,
    /// Let an operator add and remove voters by editing zoo.cfg and restarting the servers.
    #[arg(long, conflicts_with_all = ["reconfig", "regroup", "observer_masters", "oracle", "corrupt", "careless", "versus_off"])]
    resize: bool,
    /// Run each seed's faults and load with fast failover on and off, and fail if clients lose more with it.
    #[arg(long, conflicts_with_all = ["reconfig", "regroup", "observer_masters", "oracle", "no_compare", "corrupt", "careless"])]
    versus_off: bool,
    /// A known bug to reintroduce.
    #[arg(long, value_enum)]
    sabotage: Option<Sabotage>,
    /// Stop after this many failing seeds.
    #[arg(long, default_value_t = 5)]
    failures: u64,
    /// Number of threads. Defaults to the number of CPUs.
    #[arg(long)]
    threads: Option<usize>,
}

impl Args {
    fn settings(&self) -> Settings {
        Settings {
            sabotage: self.sabotage,
            traced: self.trace,
            reconfig: self.reconfig,
            regroup: self.regroup,
            observer_masters: self.observer_masters,
            oracle: self.oracle,
            no_compare: self.no_compare,
            corrupt: self.corrupt,
            careless: self.careless,
            resize: self.resize,
            versus_off: self.versus_off,
        }
    }
}

fn parse_range(text: &str) -> Result<(u64, u64), String> {
    let bounds = text.split_once("..").and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    bounds.filter(|(from, to)| from < to).ok_or_else(|| "expected from..to".to_owned())
}

fn main() -> ExitCode {
    let args = Args::parse();
    // Silence the default panic output, because panics are reported together with their seed.
    std::panic::set_hook(Box::new(|_| {}));
    let result = match args.seed {
        Some(seed) => run_one(seed, &args),
        None if args.prove => prove(&args),
        None => run_many(&args),
    };
    match result {
        Ok(code) => code,
        // Writing to stdout failed, for example because the pipe was closed.
        Err(_) => ExitCode::FAILURE,
    }
}

fn run_one(seed: u64, args: &Args) -> io::Result<ExitCode> {
    let outcome = run(seed, args.settings());
    let mut out = io::stdout().lock();
    for line in &outcome.trace {
        writeln!(out, "{line}")?;
    }
    print_outcome(&mut out, &outcome, args)?;
    Ok(if outcome.violation.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_outcome(out: &mut impl Write, outcome: &Outcome, args: &Args) -> io::Result<()> {
    let Outcome { seed, violation, fingerprint, counts, report, .. } = outcome;
    write!(out, "{report}")?;
    match violation {
        None => writeln!(out, "seed {seed}: passed, {counts}, fingerprint {fingerprint:016x}"),
        Some((time, violation)) => {
            writeln!(out, "seed {seed}: FAILED at {time}: {violation}")?;
            let sabotage = args.sabotage.and_then(|sabotage| sabotage.to_possible_value());
            let sabotage = sabotage.map_or_default(|value| format!(" --sabotage {}", value.get_name()));
            let flag = |is_set, flag| if is_set { flag } else { "" };
            let flags = [
                flag(args.reconfig, " --reconfig"),
                flag(args.regroup, " --regroup"),
                flag(args.observer_masters, " --observer-masters"),
                flag(args.oracle, " --oracle"),
                flag(args.no_compare, " --no-compare"),
                flag(args.corrupt, " --corrupt"),
                flag(args.careless, " --careless"),
                flag(args.resize, " --resize"),
                flag(args.versus_off, " --versus-off"),
            ]
            .concat();
            writeln!(out, "  cargo run --release -p zabra-sim -- --seed {seed}{sabotage}{flags} --trace")
        }
    }
}

/// Totals over all seeds.
#[derive(Debug, Default)]
struct Totals {
    passed: u64,
    failed: u64,
    counts: Counts,
}

fn run_many(args: &Args) -> io::Result<ExitCode> {
    let (from, to) = if args.night { nightly_seed_range() } else { args.seeds };
    let next = AtomicU64::new(from);
    let totals = Mutex::new((Totals::default(), Instant::now()));
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..threads(args) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Relaxed);
                    if seed >= to {
                        break;
                    }
                    let outcome = run(seed, args.settings());
                    if !record_outcome(&totals, &outcome, args, to - from) {
                        next.store(to, Relaxed);
                    }
                }
            });
        }
    });
    let (totals, _) = totals.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    let Totals { passed, failed, counts } = totals;
    let seconds = began.elapsed().as_secs_f64();
    let mut out = io::stdout().lock();
    writeln!(
        out,
        "{} seeds starting at {from} in {seconds:.0} s: {failed} failed, {passed} passed",
        passed + failed
    )?;
    writeln!(out, "{counts}")?;
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Adds one simulation run's outcome to the totals, and prints failures and progress. Returns whether to
/// continue with more seeds.
fn record_outcome(totals: &Mutex<(Totals, Instant)>, outcome: &Outcome, args: &Args, seeds: u64) -> bool {
    let mut guard = totals.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let (totals, last_progress) = &mut *guard;
    totals.counts.add(&outcome.counts);
    // Ignore write errors, so that a closed output does not stop the run.
    if outcome.violation.is_none() {
        totals.passed += 1;
    } else {
        totals.failed += 1;
        let _ = print_outcome(&mut io::stdout().lock(), outcome, args);
    }
    if last_progress.elapsed() >= PROGRESS_EVERY {
        *last_progress = Instant::now();
        let done = totals.passed + totals.failed;
        let _ = writeln!(io::stderr().lock(), "{done} of {seeds} seeds, {} failed", totals.failed);
    }
    totals.failed < args.failures
}

/// Reintroduces each known bug and searches for a seed that detects it. Fails if any bug goes undetected.
fn prove(args: &Args) -> io::Result<ExitCode> {
    let mut out = io::stdout();
    let mut code = ExitCode::SUCCESS;
    for &sabotage in Sabotage::value_variants() {
        match first_failure(sabotage.settings(), args) {
            Some(outcome) => {
                let property = outcome.violation.map_or("", |(_, violation)| violation.property);
                writeln!(out, "{sabotage:?}: found by seed {}: {property}", outcome.seed)?;
            }
            None => {
                writeln!(out, "{sabotage:?}: NOT FOUND by the seeds 0..{PROOF_SEEDS}")?;
                code = ExitCode::FAILURE;
            }
        }
    }
    Ok(code)
}

/// Runs seeds on all threads and returns the first failure found.
fn first_failure(settings: Settings, args: &Args) -> Option<Outcome> {
    let next = AtomicU64::new(0);
    let found = Mutex::new(None);
    std::thread::scope(|scope| {
        for _ in 0..threads(args) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Relaxed);
                    if seed >= PROOF_SEEDS {
                        break;
                    }
                    let outcome = run(seed, settings);
                    if outcome.violation.is_some() {
                        next.store(PROOF_SEEDS, Relaxed);
                        found
                            .lock()
                            .unwrap_or_else(std::sync::PoisonError::into_inner)
                            .get_or_insert(outcome);
                        break;
                    }
                }
            });
        }
    });
    found.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)
}

fn threads(args: &Args) -> usize {
    args.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(2, usize::from))
}

/// Returns a range of seeds derived from the current time, so that each nightly run tests different seeds.
fn nightly_seed_range() -> (u64, u64) {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let from = since.as_secs() * NIGHTLY_SEEDS;
    (from, from + NIGHTLY_SEEDS)
}
