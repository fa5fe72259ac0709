//! `cargo xtask long`: the checks that are too slow for the CI gate.

use anyhow::Result;
use clap::ValueEnum;

use crate::steps::{Steps, name_of};
use crate::workspace::{self, Workspace};
use crate::{check, product, rust_only, upgrade};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only these areas.
    areas: Vec<Area>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Area {
    /// Run `cargo test` with new property test cases and only Rust and basic system tools in the PATH
    RustOnly,
    /// The ignored tests, which need ZooKeeper, other clients, openssl, a KDC, QEMU or root
    External,
    /// The tests of the harnesses, the benchmarks and xtask; clippy on the separate workspaces; rustdoc on all crates
    Tools,
    /// Check that all interfaces, including the Rust API, are compatible with earlier releases
    Compatibility,
    /// 4,100 simulated ensembles, and proof that the simulator finds known bugs
    Sim,
    /// Compare Zabra with ZooKeeper, using clients in seven languages, configuration files, zkCli and random
    /// operations
    Interop,
    /// kill -9 of a standalone server
    Crash,
    /// Mixed ensembles, ZooKeeper 3.5, rolling migration and membership changes
    Ensemble,
    /// Test ensembles of three and five servers under faults and address changes (needs root)
    Chaos,
    /// Two hundred random sequences of restores, recoveries, repairs, upgrades and faults (needs root)
    Drills,
    /// Rust, Curator and kazoo recipes competing for the same znodes
    Recipes,
    /// Instruction counts, and trial runs of the benchmarks against ZooKeeper and etcd
    Performance,
    /// Crates, tarballs, Debian packages, image and Helm chart (needs root and a clean checkout)
    Packages,
    /// The Python package
    Python,
    /// Test Zabra's and Corral's web consoles in a browser
    Console,
    /// Test Corral alongside its previous release, with real VMs under QEMU, with Ceph, and on a small fleet
    /// of hosts (needs root)
    Corral,
}

pub(crate) fn run(workspace: &Workspace, args: &Args) -> Result<()> {
    // Disable debug information, as `packaging/build` does, because it would make the binary depend on the
    // path of the checkout.
    let workspace = &workspace.with_env("CARGO_PROFILE_RELEASE_DEBUG", "0");
    let mut steps = Steps::default();
    // Run the groups of checks sequentially, because most have timeouts that a busy machine would exceed. A
    // failure does not stop the remaining groups.
    for area in
        Area::value_variants().iter().filter(|area| args.areas.is_empty() || args.areas.contains(area))
    {
        steps.run(&name_of(area), || area.run(workspace));
    }
    steps.finish("long")
}

/// The nextest filter for the tests of Corral's networks, storage and clusters with `cs`, Libcloud and Ansible, and
/// of its monitoring with Prometheus.
const CLOUDSTACK_CLIENTS: &str = "package(corral)&test(/^((network|storage)_clients|topology|monitoring)::/)";

/// The nextest filter for the tests of Corral's driver against a real Ceph cluster.
const CEPH: &str = "package(corral-agent)&test(/^storage::ceph::tests::/)";

/// The nextest filter for the deployments during which Corral's processes are killed.
const KILLS: &str = "package(corral)&test(/^retries::/)";

impl Area {
    fn run(self, workspace: &Workspace) -> Result<()> {
        match self {
            Self::RustOnly => rust_only::check(workspace),
            // Exclude the upgrade tests, which need a build of an earlier release. `cargo xtask long corral`
            // runs them, the tests of networks and storage with CloudStack's clients, and those with Ceph.
            Self::External => product::debug(workspace)?.run(&format!(
                "cargo nextest run --locked --run-ignored=only -E !({}|{CLOUDSTACK_CLIENTS}|{CEPH}|{KILLS})",
                upgrade::TESTS
            )),
            Self::Tools => tools(workspace),
            Self::Compatibility => product::debug(workspace)?.run("cargo run --locked -p zabra-promises"),
            Self::Sim => harness(
                workspace,
                "zabra-sim",
                &[
                    "--seeds 0..2000",
                    "--seeds 0..800 --reconfig",
                    "--seeds 0..200 --observer-masters --regroup",
                    "--seeds 300..500 --oracle --observer-masters",
                    "--seeds 300..700 --corrupt",
                    "--seeds 0..300 --corrupt --reconfig --observer-masters",
                    "--seeds 0..200 --no-compare",
                    "--prove",
                ],
            ),
            Self::Interop => interop(&product::release(workspace)?),
            Self::Crash => harness(&product::release(workspace)?, "zabra-crash", &["--rounds 60"]),
            Self::Ensemble => ensemble(&product::release(workspace)?),
            Self::Chaos => {
                let workspace = product::release(workspace)?;
                workspace.run("testing/ensemble/names")?;
                let runs = ["--servers 3 --rounds 10 --seed 1", "--servers 5 --rounds 10 --seed 2"];
                harness(&workspace, "zabra-chaos", &runs)
            }
            Self::Drills => drills(&product::release(workspace)?),
            Self::Recipes => {
                harness(&product::release(workspace)?, "zabra-contention", &["--quick", "rehearse"])
            }
            Self::Performance => product::release(workspace)?.run_all(&[
                // memchr and the checksums use different code on different CPUs, so the default tolerance of
                // 3% is too strict here.
                "cargo run --locked --release -p zabra-benches --bin instructions -- --check --tolerance 10",
                "cargo run --locked --release -p zabra-compare -- instructions --check",
                "cargo run --locked --release -p zabra-compare -- report --rounds 1 --millis 100 --warm-up 1 --znodes 10000",
                "cargo run --locked --release -p zabra-compare -- table --quick --rounds 1 --rows 1,2",
            ]),
            Self::Packages => packages(&product::release(workspace)?),
            Self::Python => workspace.run("bindings/python/test"),
            Self::Console => product::release(&product::debug(workspace)?)?.run("testing/console/run"),
            Self::Corral => {
                upgrade::check(workspace)?;
                product::debug(workspace)?
                    .run(&format!("cargo nextest run --locked --run-ignored=all -E {CLOUDSTACK_CLIENTS}"))?;
                product::debug(workspace)?
                    .run(&format!("cargo nextest run --locked --run-ignored=all -E {KILLS}"))?;
                workspace.run(&format!("cargo nextest run --locked --run-ignored=all -E {CEPH}"))?;
                product::debug(workspace)?.run_all(&[
                    "corral/testing/network",
                    "corral/testing/guest",
                    "corral/testing/hosts",
                    "corral/testing/moves",
                    "corral/testing/storage/run",
                    "corral/testing/storage/run drills --seeds 20 --jobs 2",
                    "corral/testing/fleet",
                    "corral/testing/tutorial",
                ])
            }
        }
    }
}

/// Runs the release build of a package in `testing/`, once for each list of arguments.
fn harness(workspace: &Workspace, package: &str, runs: &[&str]) -> Result<()> {
    runs.iter().try_for_each(|arguments| {
        workspace.run(&format!("cargo run --locked --release -p {package} -- {arguments}"))
    })
}

fn drills(workspace: &Workspace) -> Result<()> {
    let mut command = workspace.command("cargo run --locked -p zabra-drills -- --seeds 0..200");
    for release in ["6a37474", "e200f0f", "2d030332"] {
        command.arg("--release").arg(product::earlier(workspace, release, "zabra")?);
    }
    workspace::run(&mut command)
}

fn tools(workspace: &Workspace) -> Result<()> {
    workspace.run_all(&[
        "cargo clippy --locked --manifest-path testing/clients/Cargo.toml -- -D warnings",
        "cargo check --locked --manifest-path fuzz/Cargo.toml",
    ])?;
    check::deny_doc_warnings(workspace).run("cargo doc --locked --workspace --no-deps")?;
    let packages: String = workspace.tool_packages().iter().map(|name| format!(" -p {name}")).collect();
    product::debug(workspace)?.run_all(&[
        &format!("cargo nextest run --locked --run-ignored=all{packages}"),
        &format!("cargo test --locked --doc{packages}"),
    ])
}

fn interop(workspace: &Workspace) -> Result<()> {
    workspace.run_all(&[
        "testing/interop/run",
        "testing/interop/configuration/record --check",
        "testing/interop/install clickhouse",
        "testing/interop/clickhouse/run",
        "testing/shell/run",
        "testing/languages/run",
    ])?;
    harness(workspace, "zabra-differential", &["--seeds 6 --ops 2000"])
}

fn ensemble(workspace: &Workspace) -> Result<()> {
    let runs =
        ["mixed --quick", "migrate", "members --rest 100", "members --servers mixed --size 2 --rest 100"];
    harness(workspace, "zabra-ensemble", &runs)?;
    workspace.run("testing/ensemble/releases --quick 3.5.10")
}

fn packages(workspace: &Workspace) -> Result<()> {
    let excluded: String =
        workspace.tool_packages().iter().map(|name| format!(" --exclude {name}")).collect();
    workspace.run(&format!(
        "cargo package --locked --no-verify --allow-dirty --workspace --exclude corral*{excluded}"
    ))?;
    let corral = product::release_corral(workspace)?;
    for script in ["packaging/build", "packaging/reproduce"] {
        let mut command = workspace.command(script);
        command.arg("--binary").arg(product::path(workspace, "release", "zabra"));
        command.arg("--corral-binary").arg(&corral).args(["corral-tarball", "corral-debian"]);
        workspace::run(command.args(["tarball", "debian", "image", "kubernetes"]))?;
    }
    workspace.run_all(&[
        "packaging/tarball/test",
        "packaging/debian/test",
        "packaging/image/test",
        "packaging/kubernetes/rehearse",
        "packaging/kubernetes/test",
        "packaging/corral-tarball/test",
        "packaging/corral-debian/test",
    ])
}
