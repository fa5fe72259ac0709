//! The description of one piece of the long checks.

use std::process::Command;
use std::time::Duration;

use crate::product;
use crate::workspace::Workspace;

/// The timeout of every piece.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// In a command line, this stands for [`product::directory`]. The real path would make the input hash depend on
/// the location of the checkout.
const BUILT: &str = "{built}";

/// These variables make a script test something else, which would be recorded as the same piece if it inherited them.
const OVERRIDES: [&str; 6] =
    ["CORRAL_BIN", "CORRAL_OLD_BIN", "INTEROP_RELEASE", "ZABRA", "ZABRA_BIN", "ZABRA_ENSEMBLE_BIN"];

/// A command whose result is recorded on its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Piece {
    /// A path such as `corral/guest/uefi`, whose first part is the area.
    pub(super) name: String,
    pub(super) command: String,
    pub(super) timeout: Duration,
    pub(super) prerequisites: Vec<Prerequisite>,
    /// These run in order, before the timeout starts.
    pub(super) builds: Vec<Build>,
    /// The packages that the piece builds or runs.
    pub(super) crates: Vec<String>,
    /// The packages whose tests the piece builds or runs.
    pub(super) tested_crates: Vec<String>,
    /// Further input files and directories. Outside `docs/`, a directory does not stand for its Markdown files.
    pub(super) paths: Vec<&'static str>,
}

/// A condition on the machine, without which a piece is recorded as not run.
#[derive(Clone, Debug)]
pub(super) enum Prerequisite {
    Root,
    /// A program in the `PATH`.
    Program(&'static str),
    /// A file that `.ci/install long` creates, relative to the checkout.
    File(&'static str),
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
    /// Sets `ZABRA_BIN` to a release build.
    Release,
    /// Sets `ZABRA_BIN` to a build with the `dist` profile.
    DistZabra,
    /// Builds `{built}/dist/corral`.
    DistCorral,
    /// Builds `{built}/RELEASE/NAME` from the Git history.
    Earlier {
        release: &'static str,
        name: &'static str,
    },
    /// Builds the tests with only Rust and basic system tools in the `PATH`, and keeps that `PATH` for the piece.
    RustOnly,
    Command(String),
}

impl Piece {
    /// Returns a template. [`Piece::run`] makes pieces that share its prerequisites, builds and inputs.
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

    pub(super) fn crates(mut self, names: &[&str]) -> Self {
        self.crates.extend(names.iter().map(ToString::to_string));
        self
    }

    pub(super) fn tests(mut self, names: &[&str]) -> Self {
        self.tested_crates.extend(names.iter().map(ToString::to_string));
        self
    }

    pub(super) fn paths(mut self, paths: &[&'static str]) -> Self {
        self.paths.extend(paths);
        self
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
