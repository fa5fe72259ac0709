//! The tags of tests: comments beside a test or its module that say when and how it runs.
//!
//! "Write tests" in `CONTRIBUTING.md` describes them.

pub(crate) mod nextest;
mod scan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::ValueEnum;

use crate::workspace::Workspace;

/// An integration test whose path contains one of these words is serial without a tag.
const SERIAL_WORDS: [&str; 2] = ["zookeeper", "ensemble"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tag {
    /// Runs only with `--all`, a crate or a filter.
    Slow,
    /// Starts a JVM or an ensemble. Several such tests at once would miss their timeouts on two cores.
    Serial,
    /// Runs while no other test does.
    Exclusive,
    Timeout {
        minutes: u32,
    },
    Suite(Suite),
}

/// The tests that a step of the gate or a piece of the long checks runs, after it has provided what they need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Suite {
    /// The default for ignored tests, with ZooKeeper, its clients and common programs.
    External,
    /// The gate's tests of TLS, SASL, Kerberos and administrators' rights.
    Security,
    /// Members in memory cgroups.
    MemoryLimit,
    /// Needs the `corral` binary of the previous release.
    Upgrade,
    /// Needs `cs`, Libcloud, Ansible or Prometheus.
    Clients,
    /// Starts a Ceph cluster.
    Ceph,
    /// Needs libvirt.
    Libvirt,
    /// Shifts the clock of a process with faketime.
    Clocks,
    /// Deployments during which Corral's processes are killed.
    Retries,
    /// Changes of Corral's voters.
    Voters,
    /// Restores of Corral's ensemble, and commands without a quorum.
    Emergencies,
    /// Runs with each version of restic.
    Restic,
    /// Tries only a part of its cases unless `ZABRA_TEST_ROUNDS` is set.
    Sweeps,
}

impl Suite {
    /// Returns whether `cargo xtask long external` runs the suite's ignored tests.
    fn is_external(self) -> bool {
        matches!(self, Self::External | Self::Security | Self::Clocks)
    }
}

/// The tests that a comment applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Scope {
    package: String,
    /// The package's `src` or `tests`, relative to the checkout.
    directory: PathBuf,
    /// A path such as `members::repair::`, which is empty for the root of a test binary.
    module: String,
    /// The name of a single test. An inline module or a macro may define it in a submodule of `module`.
    function: Option<String>,
}

impl Scope {
    fn is_integration(&self) -> bool {
        self.directory.ends_with("tests")
    }

    /// `root` is the root file of the test's binary.
    fn has_test(&self, root: &str, name: &str) -> bool {
        name.starts_with(&self.module)
            && self.function.as_deref().is_none_or(|function| name.rsplit(':').next() == Some(function))
            && Path::new(root).starts_with(&self.directory)
    }

    fn encloses(&self, other: &Self) -> bool {
        self.function.is_none() && self.directory == other.directory && other.module.starts_with(&self.module)
    }
}

/// One use of a tag.
#[derive(Debug)]
struct Entry {
    tag: Tag,
    scope: Scope,
    /// The comment's file and line.
    location: String,
}

/// All tags in the workspace.
#[derive(Debug)]
pub(crate) struct Tags(Vec<Entry>);

impl Tags {
    /// Reads the tags from the source files. Fails if one is unknown or misplaced.
    pub(crate) fn read(workspace: &Workspace) -> Result<Self> {
        scan::packages(workspace).map(Self)
    }

    /// Returns whether the test `name` has `tag`. `root` is the root file of its binary.
    pub(crate) fn has(&self, tag: Tag, root: &str, name: &str) -> bool {
        let is_implied = tag == Tag::Serial
            && root.contains("/tests/")
            && SERIAL_WORDS.iter().any(|word| name.contains(word));
        is_implied || self.0.iter().any(|entry| entry.tag == tag && entry.scope.has_test(root, name))
    }

    /// Fails if a tag applies to none of `tests`, each of which is the root file of a binary and a name. Skips the tags of
    /// binaries that were not built.
    pub(crate) fn check(&self, tests: &[(&str, &str)]) -> Result<()> {
        let mut roots = Vec::from_iter(tests.iter().map(|(root, _)| *root));
        roots.dedup();
        for Entry { scope, location, .. } in &self.0 {
            let is_built = roots.iter().any(|root| Path::new(root).starts_with(&scope.directory));
            let mut tagged = tests.iter().filter(|(root, name)| scope.has_test(root, name));
            ensure!(
                !is_built || tagged.next().is_some(),
                "{location}: the tags apply to no test; remove them"
            );
            ensure!(
                scope.function.is_none() || tagged.next().is_none(),
                "{location}: the tags apply to several tests with the same name; rename one"
            );
        }
        Ok(())
    }
}
