//! `cargo xtask long`: the checks that are too slow for the CI gate.
//!
//! The checks are divided into pieces, which [`table`] lists. Each result is recorded with a hash of the piece's
//! inputs, so that a later run can skip the pieces that no change has affected.

mod crates;
mod files;
mod inputs;
mod piece;
mod prepare;
mod process;
mod record;
mod report;
mod runner;
mod select;
mod table;
#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use anyhow::Result;

use crate::workspace::Workspace;
use crates::Crates;
use inputs::Inputs;
use process::Supervisor;
use record::Record;
use runner::Runner;
use select::Shard;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Select pieces by name or by a prefix that ends at a slash, such as `corral` or `corral/guest`
    /// [default: all]
    names: Vec<String>,
    /// Print each piece's name, timeout and command, and run nothing
    #[arg(long, conflicts_with_all = ["status", "budget", "force"])]
    list: bool,
    /// Print the recorded results, and fail unless every piece has passed with its current inputs
    #[arg(long, conflicts_with_all = ["budget", "force"])]
    status: bool,
    /// Run the pieces with the oldest results first, and start none that would not end within this time,
    /// such as `30m`. Pieces that are left over do not fail the run
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    budget: Option<Duration>,
    /// Select only part I of N disjoint parts, from 1/N to N/N
    #[arg(long, value_name = "I/N")]
    shard: Option<Shard>,
    /// Also repeat the pieces that have passed with their current inputs
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    let table = table::pieces(workspace);
    let pieces = select::by_name(&table, &args.names, args.shard)?;
    if args.list {
        return report::list(&mut io::stdout(), workspace, &pieces);
    }
    let crates = Crates::load(workspace, &table::SEPARATE_WORKSPACES)?;
    let record = Record::new(workspace.root(), &table);
    if args.status {
        return report::status(
            &mut io::stdout(),
            &pieces,
            &record.read()?,
            &Inputs::read(workspace, &crates)?,
        );
    }
    let supervisor = &Supervisor::with_signal_handlers()?;
    Runner { workspace, crates: &crates, record: &record, supervisor, budget: args.budget, force: args.force }
        .run(&pieces)
}
