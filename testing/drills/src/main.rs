//! Drills: random sequences of operator actions and faults on a real ensemble. After every step, each member and
//! the archive must equal an independent model. See `README.md`.
#![allow(clippy::disallowed_methods, reason = "these files need not survive a power failure")]
#![expect(clippy::print_stdout, reason = "the harness reports to a terminal")]

mod archive;
mod careless;
mod checks;
mod client;
mod damage;
mod ensemble;
mod machine;
mod model;
mod plan;
mod restores;
mod server;
mod state;
mod steps;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::Parser;
use serde_json::{Value, json};
use zabra_testkit::{Program, zabra_program};

use careless::CarelessDrill;
use machine::Machine;
use plan::{Action, Step};
use state::Drill;

/// Run random operator actions and faults on a real ensemble, and compare every member with a model.
#[derive(Debug, Parser)]
struct Args {
    /// A seed, or a range such as 0..200.
    #[arg(long, default_value = "0..3", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Number of random steps for each seed.
    #[arg(long, default_value_t = 12)]
    length: usize,
    /// Run these steps instead of random ones.
    #[arg(long, value_delimiter = ',')]
    steps: Vec<Step>,
    /// The binary of an earlier release from which some seeds upgrade; may be repeated.
    #[arg(long, value_name = "FILE")]
    release: Vec<PathBuf>,
    /// Let the operator make mistakes with disks, settings and recoveries.
    #[arg(long, conflicts_with = "release")]
    careless: bool,
    /// Number of seeds that run at the same time.
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Report a failing sequence as it is, without searching for a shorter one.
    #[arg(long)]
    no_shrink: bool,
    /// Run one sequence in this directory. The parent process has created the namespaces.
    #[arg(long, hide = true)]
    inside: Option<PathBuf>,
}

fn parse_seeds(text: &str) -> Result<Range<u64>> {
    let seeds = match text.split_once("..") {
        Some((start, end)) => start.parse()?..end.parse()?,
        None => text.parse().map(|seed: u64| seed..seed.saturating_add(1))?,
    };
    anyhow::ensure!(!seeds.is_empty(), "the range is empty");
    Ok(seeds)
}

/// A run in which a check failed.
struct Failure {
    /// The index of the failing step. The final checks have the index after the last step.
    index: usize,
    message: String,
    files: PathBuf,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let result = match &args.inside {
        Some(dir) => run_inside(&args, dir).map(|()| true),
        None => run_seeds(&args),
    };
    match result {
        Ok(has_passed) => ExitCode::from(u8::from(!has_passed)),
        Err(error) => {
            println!("cannot run the drills: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Runs all seeds, and returns whether they passed.
fn run_seeds(args: &Args) -> Result<bool> {
    let seeds = Mutex::new(args.seeds.clone());
    let next_seed = || seeds.lock().expect("no thread panics with the lock").next();
    let worker =
        || std::iter::from_fn(next_seed).map(|seed| run_seed(args, seed)).collect::<Result<Vec<_>>>();
    let results = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..args.jobs.max(1)).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().map(|worker| worker.join().expect("no worker panics")).collect::<Result<Vec<_>>>()
    })?
    .concat();
    let passed = results.iter().filter(|has_passed| **has_passed).count();
    println!("drills: {passed} passed, {} failed", results.len() - passed);
    Ok(passed == results.len())
}

fn run_seed(args: &Args, seed: u64) -> Result<bool> {
    let generate = if args.careless { plan::generate_careless } else { plan::generate };
    let mut steps = if args.steps.is_empty() { generate(seed, args.length) } else { args.steps.clone() };
    let started = Instant::now();
    let Some(mut failure) = run_in_namespaces(args, seed, &steps)? else {
        println!("seed {seed} passed in {:.0?}: {}", started.elapsed(), plan::format(&steps));
        return Ok(true);
    };
    steps.truncate(failure.index + 1);
    println!("seed {seed} FAILED after {}: {}", plan::format(&steps), failure.message);
    if !args.no_shrink {
        steps = plan::shrink(steps, |shorter| {
            let next = run_in_namespaces(args, seed, shorter).ok()??;
            let _ = fs::remove_dir_all(std::mem::replace(&mut failure, next).files);
            Some(failure.index)
        });
        println!("seed {seed}, shortened: {}", failure.message);
    }
    let releases: String = args.release.iter().map(|file| format!(" --release {}", file.display())).collect();
    let mode = if args.careless { " --careless" } else { "" };
    let (steps, files) = (plan::format(&steps), failure.files.display());
    println!(
        "  reproduce: cargo run -p zabra-drills -- --seeds {seed} --steps {steps}{releases}{mode}\n  files: {files}"
    );
    Ok(false)
}

/// Runs one sequence in a child process with its own mounts, network and process ids. When the child exits, the
/// kernel ends its servers and frees its disks.
fn run_in_namespaces(args: &Args, seed: u64, steps: &[Step]) -> Result<Option<Failure>> {
    let dir = tempfile::Builder::new().prefix(&format!("zabra-drill-{seed}-")).tempdir()?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "--pid", "--mount-proc", "--kill-child"]).arg(std::env::current_exe()?);
    command.args(["--seeds", &seed.to_string(), "--steps", &plan::format(steps), "--inside"]).arg(dir.path());
    command.args(args.careless.then_some("--careless"));
    for release in &args.release {
        let path = fs::canonicalize(release).with_context(|| format!("cannot find {}", release.display()))?;
        command.arg("--release").arg(path);
    }
    let output = command.output().context("cannot run `unshare`; run .ci/install")?;
    let Ok(report) = serde_json::from_slice::<Value>(&output.stdout) else {
        let text = [output.stdout, output.stderr].concat();
        bail!("seed {seed} did not finish (the drills need root): {}", String::from_utf8_lossy(&text).trim());
    };
    Ok(report["index"].as_u64().map(|index| Failure {
        index: index as usize,
        message: report["message"].as_str().unwrap_or_default().to_owned(),
        files: dir.keep(),
    }))
}

/// Runs the steps, and prints the outcome for the parent process.
fn run_inside(args: &Args, dir: &Path) -> Result<()> {
    let Program::Native(program) = zabra_program()? else { bail!("the drills need Zabra's binary") };
    let machine = Machine::new(fs::canonicalize(&program[0])?, dir.to_owned())?;
    let first = args.steps.first().filter(|step| step.action == Action::Release);
    let release = first.and_then(|step| args.release.get(step.choice % args.release.len().max(1)));
    let mut index = 0;
    let result = if args.careless {
        CarelessDrill::start(machine, args.seeds.start).and_then(|mut drill| {
            let steps = args.steps.iter().try_for_each(|step| drill.step(*step).map(|()| index += 1));
            steps.and_then(|()| drill.finish()).inspect_err(|_| drill.machine.save_disks())
        })
    } else {
        Drill::start(machine, args.seeds.start, release).and_then(|mut drill| {
            let mut run = || {
                drill.check()?;
                for step in &args.steps {
                    drill.step(*step)?;
                    index += 1;
                }
                drill.finish()
            };
            run().inspect_err(|_| drill.machine.save_disks())
        })
    };
    match result {
        Ok(()) => println!("{{}}"),
        Err(error) => println!("{}", json!({ "index": index, "message": format!("{error:#}") })),
    }
    Ok(())
}
