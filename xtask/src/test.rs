//! `cargo xtask test`: the README's test command.

use anyhow::{Result, ensure};

use crate::product;
use crate::workspace::{self, Workspace};

/// nextest's exit code when it has no tests to run.
const NEXTEST_NO_TESTS: i32 = 4;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also run the tests that need ZooKeeper, a KDC, QEMU or other programs from `.ci/install`.
    #[arg(long)]
    include_ignored: bool,
    /// Show the output of the tests.
    #[arg(long)]
    no_capture: bool,
    /// Test only this crate, without its doctests.
    #[arg(long, short, value_name = "CRATE")]
    package: Option<String>,
    /// Run only the tests whose names contain one of these strings, and no doctests.
    filters: Vec<String>,
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    let workspace = product::debug(workspace)?;
    let package = args.package.as_ref().map(|name| format!("--package {name}")).unwrap_or_default();
    let mut command;
    if workspace.find_program("cargo-nextest").is_some() {
        command = workspace.command(&format!("cargo nextest run --locked {package}"));
        command.args(args.include_ignored.then_some("--run-ignored=all"));
    } else {
        eprintln!("cargo-nextest is not installed, so the tests run under `cargo test`, without timeouts");
        command = workspace.command(&format!("cargo test --locked --tests --no-fail-fast {package} --"));
        command.args(args.include_ignored.then_some("--include-ignored"));
    }
    command.args(args.no_capture.then_some("--nocapture")).args(&args.filters);
    let status = workspace::status(&mut command)?;
    ensure!(
        status.code() != Some(NEXTEST_NO_TESTS),
        "no test matches; if the test is ignored, add --include-ignored"
    );
    ensure!(status.success(), "the tests failed with {status}");

    if args.filters.is_empty() && args.package.is_none() {
        workspace.run("cargo test --locked --doc --quiet")?;
        eprintln!("all tests and doctests passed");
    }
    Ok(())
}
