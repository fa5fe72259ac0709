//! `cargo xtask long`: the checks that are too slow for the CI gate.
//!
//! The checks are divided into pieces, which [`table`] lists. The latest result of each piece is recorded. A
//! release needs the release set and no recorded failure, and the other pieces rotate.

mod log;
mod piece;
mod prepare;
mod process;
mod record;
mod release;
mod report;
mod runner;
mod select;
mod table;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use crate::tags::{Tags, nextest};
use crate::workspace::Workspace;
use process::Supervisor;
use record::Record;
use runner::Runner;
use select::Shard;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Select pieces by name or by a prefix that ends at a slash, such as `corral` or `corral/guest`
    /// [default: all, except those that run on request]
    names: Vec<String>,
    /// Print each piece's name, timeout and command, and run nothing
    #[arg(long, conflicts_with_all = ["status", "budget", "force"])]
    list: bool,
    /// Print the recorded results. Fail if a piece has failed, or if the named pieces have not passed since the
    /// previous release. Without names, that applies to the release set
    #[arg(long, conflicts_with_all = ["budget", "force"])]
    status: bool,
    /// Run the failed pieces and then those with the oldest results, and start none that would not end within
    /// this time, such as `30m`. Pieces that are left over do not fail the run
    #[arg(long, value_name = "TIME", value_parser = record::parse_duration)]
    budget: Option<Duration>,
    /// Select only part I of N disjoint parts, from 1/N to N/N
    #[arg(long, value_name = "I/N")]
    shard: Option<Shard>,
    /// Also repeat the pieces that have passed since the previous release
    #[arg(long)]
    force: bool,
    /// Select the release set, and run its pieces even if they have passed
    #[arg(long, conflicts_with_all = ["names", "budget"])]
    release: bool,
}

impl Args {
    fn names(&self) -> Vec<String> {
        // A failure outside the release set also blocks a release, so `--status` must see every piece.
        if self.release && !self.status { table::release_set() } else { self.names.clone() }
    }

    fn repeats_passed_pieces(&self) -> bool {
        self.force || self.release || self.budget.is_some()
    }

    /// Returns the names of the pieces that `--status` requires to have passed since the previous release.
    fn required(&self) -> Vec<String> {
        if self.names.is_empty() { table::release_set() } else { self.names.clone() }
    }
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    let table = table::pieces(workspace);
    let selection = select::by_name(&table, &args.names(), args.shard)?;
    if args.list {
        return report::list(&mut io::stdout(), workspace, &selection);
    }
    let (record, release) = (&Record::new(workspace.root(), &table), release::PREVIOUS);
    if args.status {
        return report::status(&mut io::stdout(), &selection, &args.required(), &record.read()?, release);
    }
    nextest::update_config(workspace, &Tags::read(workspace)?)?;
    let supervisor = &Supervisor::new(process::GRACE, Arc::default());
    supervisor.handle_signals()?;
    let (budget, force) = (args.budget, args.repeats_passed_pieces());
    Runner { workspace, record, supervisor, release, budget, force }.run(&selection.pieces)
}
