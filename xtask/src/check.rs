//! `cargo xtask check`: the CI gate. It has to finish within 25 minutes in a fresh clone on two cores.

use anyhow::Result;
use clap::ValueEnum;

use crate::background::Background;
use crate::steps::{Steps, name_of};
use crate::tags::{Suite, nextest};
use crate::test::BINARIES;
use crate::workspace::{Workspace, run as run_command};
use crate::{book, features, layers, links, product, quick_start};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only these steps.
    steps: Vec<Step>,
    /// Run clippy and the simulator in the background, in the CPU time that the tests leave unused. The
    /// whole check finishes sooner, but reports their errors last.
    #[arg(long)]
    overlap: bool,
}

/// The steps of the CI check, in execution order. Quick steps come first, so that most mistakes are reported
/// early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    /// rustfmt
    Format,
    /// Linters and type checkers for Python, shell, JavaScript and workflows
    Lint,
    /// Licences, banned crates and sources of dependencies
    Deny,
    /// Both products enable the same features in their common dependencies
    Features,
    /// Links between Markdown files, and the pages of the manual that other files name
    Links,
    /// Build the manual with mdBook, without the generated references, and check the length of its guides
    Book,
    /// Import cycles between sibling modules
    Layers,
    /// The tests of xtask, which also compare the table of long checks with the scripts
    Xtask,
    /// Clippy on the whole workspace
    Clippy,
    /// Build zabra and corral without test features
    Build,
    /// Run the README's test command with `--all`, as on a machine that has only Rust
    Test,
    /// Build the manual with the references that the tests generate
    References,
    /// The ignored tests of TLS, SASL, Kerberos and administrators' rights (needs root)
    Security,
    /// Check that commands, flags, JSON fields, routes and other interfaces are compatible with earlier
    /// releases
    Compatibility,
    /// A short run of the simulator
    Sim,
    /// Compare replies with ZooKeeper's
    Differential,
    /// An ensemble under faults (needs root)
    Chaos,
    /// A few random sequences of operator actions on a real ensemble (needs root)
    Drills,
    /// The README's first session, and the examples in the index of use cases
    QuickStart,
}

/// The Cargo workspaces in the checkout.
const WORKSPACES: [&str; 3] = [".", "bindings/python", "fuzz"];

/// The packages in `testing/` whose binaries the gate runs.
const HARNESSES: [&str; 4] = ["zabra-promises", "zabra-differential", "zabra-chaos", "zabra-drills"];

const CLIPPY: &str = "cargo clippy --locked --workspace --all-targets --all-features -- -D warnings";
const SIM: [&str; 2] = [
    "cargo run --locked --profile sim -p zabra-sim -- --seeds 0..300 --corrupt",
    "cargo run --locked --profile sim -p zabra-sim -- --seeds 0..8 --versus-off",
];

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    // Fix the property test seed, so that a failure is caused by the commit rather than by new random cases.
    // `cargo xtask long` uses a random seed.
    let workspace = workspace.with_env("PROPTEST_RNG_SEED", "2181");
    // Cargo locks its target directory, so the background steps need their own.
    let aside = workspace.with_env("CARGO_TARGET_DIR", workspace.target().join("background"));
    let (mut steps, mut started) = (Steps::default(), Vec::new());
    for step in
        Step::value_variants().iter().filter(|step| args.steps.is_empty() || args.steps.contains(step))
    {
        match step {
            Step::Clippy if args.overlap => started.push((step, Background::start(&aside, CLIPPY)?)),
            Step::Sim if args.overlap => {
                for line in SIM {
                    started.push((step, Background::start(&aside, line)?));
                }
            }
            _ if steps.run(&name_of(step), || step.run(&workspace)) => {}
            _ => return steps.finish("check"),
        }
    }
    for (step, command) in started {
        steps.run(&name_of(step), || command.finish());
    }
    steps.finish("check")
}

impl Step {
    fn run(self, workspace: &Workspace) -> Result<()> {
        match self {
            // `--all` would repeat the main workspace for the other two, because they depend on it.
            Self::Format => workspace.run_all(&[
                "cargo fmt --check --all",
                "cargo fmt --check --manifest-path bindings/python/Cargo.toml",
                "cargo fmt --check --manifest-path fuzz/Cargo.toml",
            ]),
            Self::Lint => workspace.run_all(&["testing/lint/run", "testing/lint/run --self-test"]),
            Self::Deny => WORKSPACES.iter().try_for_each(|dir| {
                let checks = "--config deny.toml licenses bans sources";
                workspace.run(&format!("cargo deny --locked --manifest-path {dir}/Cargo.toml check {checks}"))
            }),
            Self::Features => features::check(workspace),
            Self::Links => links::check(workspace),
            Self::Book => book::build(workspace, &book::Args::NO_REFERENCES),
            Self::Layers => layers::check(workspace),
            Self::Xtask => workspace.run("cargo test --locked --quiet -p xtask"),
            Self::Clippy => workspace.run(CLIPPY),
            Self::Build => product::debug(workspace).map(drop),
            // Check first that nextest is installed. Without it, `cargo xtask test` would silently run with
            // no timeouts and no serial test group.
            Self::Test => product::debug(workspace)?
                .run_all(&["cargo-nextest --version", "cargo xtask test --all --rust-only"]),
            Self::References => book::build(workspace, &book::Args::default()),
            Self::Security => product::debug(workspace)?.run(&format!(
                "cargo nextest run --locked --tests --run-ignored=only {}",
                nextest::suite_option(Suite::Security)
            )),
            Self::Compatibility => harness(workspace, "zabra-promises --except rust"),
            Self::Sim => workspace.run_all(&SIM),
            Self::Differential => harness(workspace, "zabra-differential --seeds 1 --ops 2000"),
            Self::Chaos => harness(
                workspace,
                "zabra-chaos --servers 3 --rounds 4 --seed 1 --only kill,kill-all,pause,split",
            ),
            Self::Drills => harness(workspace, "zabra-drills --seeds 0..3 --no-shrink"),
            Self::QuickStart => quick_start::check(workspace),
        }
    }
}

/// Runs one of [`HARNESSES`] against the debug builds of `zabra` and `corral`.
fn harness(workspace: &Workspace, line: &str) -> Result<()> {
    let workspace = product::debug(workspace)?;
    // With the products' packages selected, the harnesses share the dependencies that are already built.
    let harnesses = HARNESSES.map(|name| format!("--package {name} --bin {name}")).join(" ");
    workspace.run(&format!("cargo build --locked --quiet {BINARIES} {harnesses}"))?;
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    run_command(workspace.program(workspace.target().join("debug").join(name)).args(arguments.split(' ')))
}
