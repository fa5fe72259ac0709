//! `cargo xtask test`: the README's test command.

use anyhow::Result;

use crate::product;
use crate::workspace::{self, Workspace};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also run the tests that need ZooKeeper, a KDC, QEMU or other programs from `.ci/install`.
    #[arg(long)]
    include_ignored: bool,
    /// Run only the tests whose names contain one of these strings.
    filters: Vec<String>,
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    let workspace = product::debug(workspace)?;
    if workspace.find_program("cargo-nextest").is_none() {
        eprintln!("cargo-nextest is not installed, so the tests run under `cargo test`, without timeouts");
        let mut command = workspace.command("cargo test --locked --no-fail-fast --");
        command.args(args.include_ignored.then_some("--include-ignored"));
        return workspace::run(command.args(&args.filters));
    }
    let mut nextest = workspace.command("cargo nextest run --locked");
    nextest.args(args.include_ignored.then_some("--run-ignored=all"));
    workspace::run(nextest.args(&args.filters))?;
    // nextest does not run doctests.
    workspace::run(workspace.command("cargo test --locked --doc --").args(&args.filters))
}
