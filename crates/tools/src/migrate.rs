//! `zabra migrate`: the commands that prepare and verify a migration from ZooKeeper.

pub mod installation;

use clap::Subcommand;
use zabra_cli::exit::Failure;

/// The `zabra migrate` subcommands.
#[derive(Debug, Subcommand)]
pub enum MigrateCommand {}

/// Runs a `zabra migrate` subcommand.
pub fn run(command: &MigrateCommand) -> Result<(), Failure> {
    match *command {}
}
