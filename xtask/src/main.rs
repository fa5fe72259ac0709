//! The `cargo xtask` commands that run the project's checks. `CONTRIBUTING.md` describes when to run each
//! one.
#![allow(clippy::disallowed_methods, reason = "these files need not survive a power failure")]
#![expect(clippy::print_stderr, reason = "progress and results are written to the terminal")]

mod background;
mod book;
mod check;
mod features;
mod layers;
mod links;
mod long;
mod markdown;
mod product;
mod quick_start;
mod release;
mod rust_only;
mod steps;
mod tags;
mod test;
mod versions;
mod workspace;

use std::process::ExitCode;

use clap::Parser;

use workspace::Workspace;

/// Runs the checks of Zabra and Corral.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run the tests of Zabra and Corral. Needs only Rust.
    Test(test::Args),
    /// Run the CI gate. Needs `.ci/install`.
    Check(check::Args),
    /// Run the slow checks in pieces, and record each result. Needs `.ci/install long`.
    Long(long::Args),
    /// Build the manual as a book with search, in `target/book`. Needs mdBook, and compiles the tests.
    Book(book::Args),
    /// Set the version in all manifests, lock files and docs, and date the release.
    Release(release::Args),
    /// Create the Git tags of the releases that CHANGELOG.md lists.
    Tags,
    /// Compare the tested versions of other programs with their newest releases. Fails if ZooKeeper is ahead.
    Versions,
}

fn main() -> ExitCode {
    let task = Task::parse();
    let result = Workspace::open().and_then(|workspace| match task {
        Task::Test(args) => test::run(&workspace, &args),
        Task::Check(args) => check::run(&workspace, &args),
        Task::Long(args) => long::run(&workspace, &args),
        Task::Book(args) => book::build(&workspace, &args),
        Task::Release(args) => release::set_version(&workspace, &args),
        Task::Tags => release::create_tags(&workspace),
        Task::Versions => versions::run(&workspace),
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
