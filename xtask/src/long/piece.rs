//! The description of one piece of the long checks.

use std::process::Command;
use std::time::Duration;

use super::process::Isolation;
use crate::product;
use crate::workspace::Workspace;

/// The timeout of a piece.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The timeout of a piece that cannot be divided.
const LONG_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// In a command line, this stands for [`product::directory`].
const BUILT: &str = "{built}";
/// In a command line, this stands for the first of the piece's fresh seeds.
const SEED: &str = "{seed}";
/// In a command line, this stands for the number after the last of the piece's fresh seeds.
const SEED_END: &str = "{seed-end}";

/// These variables make a script test something else, which would be recorded as the same piece if it inherited them.
const OVERRIDES: [&str; 7] = [
    "CORRAL_BIN",
    "CORRAL_OLD_BIN",
    "INTEROP_CLIENT_RELEASE",
    "INTEROP_RELEASE",
    "ZABRA",
    "ZABRA_BIN",
    "ZABRA_ENSEMBLE_BIN",
];

/// A command whose result is recorded on its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Piece {
    /// A path such as `corral/guest/uefi`, whose first part is the area.
    pub(super) name: String,
    pub(super) command: String,
    pub(super) timeout: Duration,
    pub(super) isolation: Isolation,
    pub(super) prerequisites: Vec<Prerequisite>,
    /// These run in order, before the timeout starts.
    pub(super) builds: Vec<Build>,
    /// Whether the piece is outside the rotation, and runs only when it is named.
    pub(super) is_on_request: bool,
    /// The number of consecutive seeds that each run chooses at random, or 0.
    pub(super) fresh_seeds: u64,
}

/// A condition on the machine, without which a piece is recorded as not run.
#[derive(Clone, Debug)]
pub(super) enum Prerequisite {
    Root,
    /// A program in the `PATH`.
    Program(&'static str),
    /// A file that `.ci/install long` creates, relative to the checkout.
    File(&'static str),
    /// Rust's standard library for another platform.
    RustTarget(&'static str),
    /// A command that must succeed. `advice` says how to make it succeed.
    Probe {
        command: String,
        advice: String,
    },
}

/// A preparation that pieces can share. If it fails, they fail.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Build {
    /// Sets `ZABRA_BIN` and `CORRAL_BIN` to debug builds.
    Debug,
    /// Sets `ZABRA_BIN` to a build with the `dist` profile.
    DistZabra,
    /// Sets `CORRAL_BIN` to a build with the `sim` profile, for hosts whose CPU is emulated.
    OptimizedCorral,
    /// Builds `{built}/arm64/emulated`, which runs a debug build of Zabra for arm64 under QEMU.
    Arm64Zabra,
    /// Builds `{built}/static/zabra`.
    StaticZabra,
    /// Builds `{built}/dist/corral`.
    DistCorral,
    /// Builds `{built}/RELEASE/NAME` from the Git history.
    Earlier {
        release: &'static str,
        name: &'static str,
    },
    Command(String),
}

impl Piece {
    /// Returns a template. [`Piece::run`] makes pieces that share its prerequisites and builds.
    pub(super) fn template() -> Self {
        Self { timeout: TIMEOUT, ..Self::default() }
    }

    pub(super) fn run(&self, name: impl Into<String>, command: impl Into<String>) -> Self {
        Self { name: name.into(), command: command.into(), ..self.clone() }
    }

    pub(super) fn needs(mut self, prerequisite: Prerequisite) -> Self {
        self.prerequisites.push(prerequisite);
        self
    }

    pub(super) fn root(self) -> Self {
        self.needs(Prerequisite::Root)
    }

    pub(super) fn programs(mut self, names: &[&'static str]) -> Self {
        self.prerequisites.extend(names.iter().copied().map(Prerequisite::Program));
        self
    }

    pub(super) fn build(mut self, build: Build) -> Self {
        self.builds.push(build);
        self
    }

    pub(super) fn prepare(self, command: impl Into<String>) -> Self {
        self.build(Build::Command(command.into()))
    }

    /// Gives the piece its own network namespace, so that its links, such as the bridge of a `Lab`, end with it.
    pub(super) fn private_network(self) -> Self {
        Self { isolation: Isolation::PrivateNetwork, ..self }.root().programs(&["ip", "unshare"])
    }

    pub(super) fn with_long_timeout(self) -> Self {
        Self { timeout: LONG_TIMEOUT, ..self }
    }

    /// Without KVM, booting and installing alone take several minutes.
    pub(super) fn with_booted_hosts(self) -> Self {
        self.with_long_timeout().build(Build::OptimizedCorral)
    }

    pub(super) fn on_request(self) -> Self {
        Self { is_on_request: true, ..self }
    }

    /// Gives each run `count` new seeds, which the command takes as `{seed}` and `{seed-end}`.
    pub(super) fn fresh_seeds(self, count: u64) -> Self {
        Self { fresh_seeds: count, ..self }
    }

    /// Returns the command line for the seeds from `first` on.
    pub(super) fn command_with_seeds(&self, first: u64) -> String {
        let end = first.saturating_add(self.fresh_seeds);
        self.command.replace(SEED, &first.to_string()).replace(SEED_END, &end.to_string())
    }
}

/// Like [`Workspace::command`], but replaces `{built}` in the arguments.
pub(super) fn command(workspace: &Workspace, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = workspace.command(words.next().unwrap_or_default());
    let built = product::directory(workspace);
    command.args(words.map(|word| word.replace(BUILT, &built.to_string_lossy())));
    for name in OVERRIDES {
        if command.get_envs().all(|(set, _)| set != name) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns whether `path` is `prefix` or lies below it.
pub(super) fn is_within(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
