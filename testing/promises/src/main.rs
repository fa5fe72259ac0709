//! Compares the public interfaces of Zabra and Corral with those recorded for the previous release. See
//! `README.md`.

#![expect(clippy::print_stdout, reason = "the report is the output of this program")]

mod compare;
mod entries;
mod fixtures;
mod http;
mod program;
mod records;
mod schema;
mod shape;
mod subject;
mod surfaces;
mod text;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use clap::{Parser, ValueEnum};

use crate::records::Records;
use crate::subject::Subject;
use crate::surfaces::Surface;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Compares the public interfaces of Zabra and Corral with those of the previous release.
#[derive(Debug, Parser)]
#[command(
    after_help = "ZABRA_BIN and CORRAL_BIN name the binaries [default: target/debug/ in the checkout]."
)]
struct Args {
    /// The public interfaces to check [default: all]
    #[arg(value_name = "SURFACE")]
    surfaces: Vec<Surface>,
    /// Skip this public interface; may be repeated
    #[arg(long, value_name = "SURFACE")]
    except: Vec<Surface>,
    /// Record the current interfaces under this release name, instead of comparing them
    #[arg(long, value_name = "RELEASE")]
    record: Option<String>,
    /// The checkout to examine [default: the one that contains this program's source]
    #[arg(long, value_name = "DIR")]
    checkout: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Checks or records each selected public interface, and returns whether all of them passed.
fn run(args: &Args) -> Result<bool> {
    let home = Path::new(env!("CARGO_MANIFEST_DIR"));
    let subject = Subject::new(&args.checkout.clone().unwrap_or_else(|| home.join("../..")))?;
    let records = Records::new(home);
    let mut selected =
        if args.surfaces.is_empty() { Surface::value_variants().to_vec() } else { args.surfaces.clone() };
    selected.retain(|surface| !args.except.contains(surface));
    if selected.is_empty() {
        return Err("--except excludes every selected surface; select at least one".into());
    }

    let process = |surface| match &args.record {
        Some(release) => record(surface, &subject, &records, release),
        None => check(surface, &subject, &records),
    };
    // The checks spend most of their time waiting for servers, so they run concurrently.
    let mut passed = true;
    thread::scope(|scope| {
        let threads: Vec<_> =
            selected.iter().map(|&surface| (surface, scope.spawn(move || process(surface)))).collect();
        for (surface, thread) in threads {
            match thread.join().unwrap_or_else(|_| Err("the check panicked".into())) {
                Ok(summary) => println!("ok    {surface}: {summary}"),
                Err(error) => {
                    println!("FAIL  {surface}: {error}");
                    passed = false;
                }
            }
        }
    });
    Ok(passed)
}

fn record(surface: Surface, subject: &Subject, records: &Records, release: &str) -> Result<String> {
    let observed = surface.observe(subject, None)?;
    records.write(release, &surface.to_string(), &observed)?;
    Ok(format!("recorded {} entries", observed.len()))
}

fn check(surface: Surface, subject: &Subject, records: &Records) -> Result<String> {
    let recorded = records.read(&surface.to_string())?;
    let current = surface.observe(subject, Some(&recorded))?;
    compare::with_release(&recorded, &current, &records.accepted()?, surface.rules())
}
