//! `cargo xtask test`: the README's test command.

mod inventory;
mod libtest;
mod selection;
mod summary;

use std::num::NonZero;
use std::process::Command;
use std::{env, thread};

use anyhow::{Context, Result, ensure};

use self::inventory::Binary;
use self::libtest::Plan;
pub(crate) use self::selection::BINARIES;
use self::selection::Product;
use crate::tags::{Tag, Tags, nextest};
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

    fn skips_slow_tests(&self) -> bool {
        !(self.is_named() || self.all || self.include_ignored)
    }

    /// Returns the tests of `binary` that this run selects.
    fn selected<'a>(&self, binary: &'a Binary, tags: &Tags) -> Vec<&'a str> {
        let ignored = binary.ignored.iter().filter(|_| self.include_ignored);
        let names = binary.tests.iter().chain(ignored).map(String::as_str);
        names
            .filter(|name| self.filters.is_empty() || self.filters.iter().any(|filter| name.contains(filter)))
            .filter(|name| !(self.skips_slow_tests() && tags.has(Tag::Slow, &binary.root, name)))
            .collect()
    }
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    let tags = Tags::read(workspace)?;
    nextest::update_config(workspace, &tags)?;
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
    // Some tagged tests exist only on Linux.
    if cfg!(target_os = "linux") {
        let names = binaries.iter().flat_map(|binary| binary.names().map(|name| (&*binary.root, name)));
        tags.check(&Vec::from_iter(names))?;
    }
    let result = if workspace.find_program("cargo-nextest").is_some() {
        doctests.iter().try_for_each(|line| workspace.run(line))?;
        run_nextest(&workspace, &tests, &tags, args)
    } else {
        run_libtest(&workspace, &binaries, doctests.as_deref(), &tags, args)
    };
    if !is_named && !args.include_ignored {
        let slow = binaries.iter().map(|binary| binary.tests.len() - args.selected(binary, &tags).len());
        let ignored = binaries.iter().map(|binary| binary.ignored.len());
        eprint!("{}", summary::left_out(slow.sum(), ignored.sum()));
    }
    result
}

fn run_nextest(workspace: &Workspace, tests: &str, tags: &Tags, args: &Args) -> Result<()> {
    let mut command = workspace.command(&format!("cargo nextest run {tests}"));
    command.args(args.include_ignored.then_some("--run-ignored=all"));
    command.args(args.no_capture.then_some("--nocapture")).args(&args.filters);
    set_threads(&mut command, "NEXTEST_TEST_THREADS");
    eprintln!("$ {}", workspace::line(&command));
    if args.skips_slow_tests() {
        command.arg(format!("--filterset=not ({})", nextest::filter(tags, Tag::Slow)));
    }
    let status = command.status().context("cannot start cargo")?;
    ensure!(status.code() != Some(NEXTEST_NO_TESTS), NO_MATCH);
    ensure!(status.success(), "the tests failed with {status}");
    Ok(())
}

fn run_libtest(
    workspace: &Workspace,
    binaries: &[Binary],
    doctests: Option<&str>,
    tags: &Tags,
    args: &Args,
) -> Result<()> {
    eprintln!("cargo-nextest is not installed, so the tests run without timeouts");
    let mut plan = Plan::default();
    plan.parallel.extend(doctests.map(|line| ("the doctests".to_owned(), workspace.command(line))));
    for binary in binaries {
        let mut names = args.selected(binary, tags);
        // The quick tests meet their timeouts side by side. One at a time, they would outlast the rest of the run.
        let serial = (!args.skips_slow_tests()).then_some((Tag::Serial, &mut plan.serial));
        for (tag, queue) in [(Tag::Exclusive, &mut plan.exclusive)].into_iter().chain(serial) {
            let tagged = Vec::from_iter(names.extract_if(.., |name| tags.has(tag, &binary.root, name)));
            if let Some(mut command) = libtest_command(workspace, binary, &tagged, args) {
                command.arg("--test-threads=1");
                queue.push((format!("{}, one test at a time", binary.root), command));
            }
        }
        let command = libtest_command(workspace, binary, &names, args);
        plan.parallel.extend(command.map(|command| (binary.root.clone(), command)));
    }
    if args.no_capture {
        // Only a single lane prints its output at once.
        plan.parallel.append(&mut plan.serial);
    }
    // One binary leaves half of the CPU time unused, but the slow tests' ensembles need that time to meet their timeouts.
    let lanes = if args.skips_slow_tests() && !args.no_capture { 2 } else { 1 };
    let (summary, has_passed) = libtest::run(plan, lanes)?;
    eprintln!("{summary}");
    ensure!(has_passed, "the tests failed; rerun one with `cargo xtask test --no-capture NAME`");
    ensure!(summary.has_run_a_test(), NO_MATCH);
    Ok(())
}

/// Returns the command that runs the tests `names` of `binary`, unless there are none.
fn libtest_command(workspace: &Workspace, binary: &Binary, names: &[&str], args: &Args) -> Option<Command> {
    if names.is_empty() {
        return None;
    }
    let mut command = workspace.program(&binary.executable);
    command.current_dir(&binary.package).args(args.include_ignored.then_some("--include-ignored"));
    // A line for each of several thousand tests would bury the summary.
    command.args((args.filters.is_empty() && !args.no_capture).then_some("--quiet"));
    command.args(args.no_capture.then_some("--nocapture")).arg("--exact").args(names);
    set_threads(&mut command, "RUST_TEST_THREADS");
    Some(command)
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
    #[ignore = "needs nextest, and builds all tests"]
    fn tags_select_the_same_tests_with_and_without_nextest() {
        let workspace = Workspace::open().unwrap();
        let tags = Tags::read(&workspace).unwrap();
        let binaries = inventory::build(&workspace, "--locked --tests").unwrap();
        for tag in [Tag::Slow, Tag::Serial, Tag::Exclusive] {
            let mut list =
                workspace.command("cargo nextest list --locked --tests --run-ignored=all -T oneline -E");
            let output = list.arg(nextest::filter(&tags, tag)).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            let listing = String::from_utf8(output.stdout).unwrap();
            let mut with = Vec::from_iter(listing.lines().filter_map(|line| line.rsplit(' ').next()));
            let mut without = Vec::new();
            for binary in &binaries {
                without.extend(binary.names().filter(|name| tags.has(tag, &binary.root, name)));
            }
            with.sort_unstable();
            without.sort_unstable();
            assert_eq!(with, without, "{tag:?}");
        }
    }

    #[test]
    fn only_a_plain_run_skips_the_slow_tests() {
        for (options, skips) in [
            ("", true),
            ("--product zabra", true),
            ("--all", false),
            ("--include-ignored", false),
            ("-p zabra", false),
            ("name", false),
        ] {
            let line = ["xtask", "test"].into_iter().chain(options.split_whitespace());
            let Task::Test(args) = Task::parse_from(line) else { unreachable!() };
            assert_eq!(args.skips_slow_tests(), skips, "{options}");
        }
    }
}
