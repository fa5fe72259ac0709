//! `cargo xtask test`: the README's test command.

mod inventory;
mod libtest;
mod selection;
mod slow;
mod summary;

use std::num::NonZero;
use std::process::Command;
use std::{env, thread};

use anyhow::{Context, Result, ensure};

use self::inventory::Binary;
pub(crate) use self::selection::BINARIES;
use self::selection::Product;
use crate::workspace::{self, Workspace};
use crate::{product, rust_only};

/// nextest's exit code when it has no tests to run.
const NEXTEST_NO_TESTS: i32 = 4;

/// Many tests wait for servers, so even two cores can run this many at once.
const THREADS_MIN: usize = 4;

const NO_MATCH: &str = "no test matches; if the test is ignored, add --include-ignored";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Test only this product.
    #[arg(long, conflicts_with = "package")]
    product: Option<Product>,
    /// Test only this crate, without its doctests.
    #[arg(long, short, value_name = "CRATE")]
    package: Option<String>,
    /// Also run the slow tests. Implied by a crate, a filter and --include-ignored.
    #[arg(long)]
    all: bool,
    /// Also run the tests that need ZooKeeper, a KDC, QEMU or other programs from `.ci/install`.
    #[arg(long)]
    include_ignored: bool,
    /// Hide all programs except the Rust and C toolchains and basic shell tools.
    #[arg(long, conflicts_with = "include_ignored")]
    rust_only: bool,
    /// Show the output of the tests.
    #[arg(long)]
    no_capture: bool,
    /// Run only the tests whose names contain one of these strings, and no doctests.
    filters: Vec<String>,
}

impl Args {
    fn is_named(&self) -> bool {
        self.package.is_some() || !self.filters.is_empty()
    }

    /// Returns the slow tests that this run leaves out.
    fn skipped<'a>(&self, binaries: &'a [Binary]) -> Result<Vec<&'a str>> {
        if self.is_named() {
            return Ok(Vec::new());
        }
        // The gate runs with `--all`, and must notice an outdated list, which would fail the README's command.
        let slow = slow::tests(binaries)?;
        Ok(if self.all || self.include_ignored { Vec::new() } else { slow })
    }
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    let products = workspace.product_packages();
    let selected = match (&args.package, args.product) {
        (Some(name), _) => vec![name.as_str()],
        (None, Some(product)) => product.packages(workspace),
        (None, None) => products.clone(),
    };
    let packages = selection::package_options(&selected);
    let targets = if selected == products {
        "--tests".to_owned()
    } else {
        selection::target_options(workspace, &selected)?
    };
    let incremental =
        args.package.iter().map(|name| format!("--config profile.dev.package.{name}.incremental=true"));
    let tests = format!("--locked {packages} {targets} {}", incremental.collect::<String>());
    let is_named = args.is_named();
    let documented = selection::package_options(&selection::with_doctests(workspace, &selected));
    let doctests =
        (!is_named).then(|| format!("cargo test --locked --no-fail-fast {documented} --doc -- --quiet"));

    // Cargo builds a package's own binary for its tests. Harnesses and some ignored tests run another package's.
    let needs_binaries = args.include_ignored || selected.iter().any(|name| !products.contains(name));
    let workspace = if needs_binaries { product::debug(workspace)? } else { workspace.clone() };
    let workspace = if args.rust_only { rust_only::restrict(&workspace)? } else { workspace };
    let binaries = inventory::build(&workspace, &tests)?;
    let slow = args.skipped(&binaries)?;
    let result = if workspace.find_program("cargo-nextest").is_some() {
        doctests.iter().try_for_each(|line| workspace.run(line))?;
        run_nextest(&workspace, &tests, &slow, args)
    } else {
        run_libtest(&workspace, &binaries, doctests.as_deref(), &slow, args)
    };
    if !is_named && !args.include_ignored {
        eprint!("{}", summary::left_out(slow.len(), binaries.iter().map(|binary| binary.ignored).sum()));
    }
    result
}

fn run_nextest(workspace: &Workspace, tests: &str, slow: &[&str], args: &Args) -> Result<()> {
    let mut command = workspace.command(&format!("cargo nextest run {tests}"));
    command.args(args.include_ignored.then_some("--run-ignored=all"));
    command.args(args.no_capture.then_some("--nocapture")).args(&args.filters);
    set_threads(&mut command, "NEXTEST_TEST_THREADS");
    eprintln!("$ {}", workspace::line(&command));
    let status = command.args(nextest_exclusion(slow)).status().context("cannot start cargo")?;
    ensure!(status.code() != Some(NEXTEST_NO_TESTS), NO_MATCH);
    ensure!(status.success(), "the tests failed with {status}");
    Ok(())
}

fn run_libtest(
    workspace: &Workspace,
    binaries: &[Binary],
    doctests: Option<&str>,
    slow: &[&str],
    args: &Args,
) -> Result<()> {
    eprintln!("cargo-nextest is not installed, so the tests run without timeouts");
    let mut commands =
        Vec::from_iter(doctests.map(|line| ("the doctests".to_owned(), workspace.command(line))));
    for binary in binaries {
        let mut command = workspace.program(&binary.executable);
        command.current_dir(&binary.package).args(args.include_ignored.then_some("--include-ignored"));
        // A line for each of several thousand tests would bury the summary.
        command.args((args.filters.is_empty() && !args.no_capture).then_some("--quiet"));
        command.args(args.no_capture.then_some("--nocapture")).args(&args.filters);
        set_threads(skip(&mut command, slow), "RUST_TEST_THREADS");
        commands.push((binary.root.clone(), command));
    }
    // One binary leaves half of the CPU time unused, but the slow tests' ensembles need that time to meet their timeouts.
    let lanes = if slow.is_empty() || args.no_capture { 1 } else { 2 };
    let (summary, has_passed) = libtest::run(commands, lanes)?;
    eprintln!("{summary}");
    ensure!(has_passed, "the tests failed; rerun one with `cargo xtask test --no-capture NAME`");
    ensure!(summary.has_run_a_test(), NO_MATCH);
    Ok(())
}

/// Returns nextest's option that leaves out the tests `names`. It ignores `--exact --skip` unless there is also a filter.
fn nextest_exclusion(names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| format!("--filterset=not test(/^({})$/)", names.join("|")))
}

/// Adds libtest's options that leave out the tests `names`.
fn skip<'a>(command: &'a mut Command, names: &[&str]) -> &'a mut Command {
    command.args(names.first().map(|_| "--exact")).args(names.iter().flat_map(|name| ["--skip", name]))
}

fn set_threads(command: &mut Command, variable: &str) {
    if env::var_os(variable).is_none() {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        command.env(variable, cores.max(THREADS_MIN).to_string());
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Task;

    #[test]
    #[ignore = "needs cargo-nextest"]
    fn nextest_leaves_out_exactly_the_named_tests() {
        let this = "test::tests::nextest_leaves_out_exactly_the_named_tests";
        let is_listed = |names: &[&str]| {
            let mut list =
                Workspace::open().unwrap().command("cargo nextest list --locked -p xtask --run-ignored=all");
            let output = list.args(nextest_exclusion(names)).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8_lossy(&output.stdout).contains(this)
        };
        assert!(is_listed(&["test::tests::nextest"]) && !is_listed(&["other", this]));
    }

    #[test]
    fn outdated_list_of_slow_tests_also_fails_a_run_of_all_tests() {
        let root = "crates/zabra/tests/it/main.rs".into();
        let binaries = [Binary { root, tests: vec!["renamed".into()], ..Binary::default() }];
        for (line, fails) in [("xtask test", true), ("xtask test --all", true), ("xtask test renamed", false)]
        {
            let Task::Test(args) = Task::parse_from(line.split(' ')) else { unreachable!() };
            assert_eq!(args.skipped(&binaries).is_err(), fails, "{line}");
        }
    }
}
