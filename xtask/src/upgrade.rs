//! Tests upgrades by running an earlier release of Corral together with the current one.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context, Result};

use crate::product;
use crate::workspace::Workspace;

/// The nextest filter that selects the upgrade tests, which need the `corral` binary of an earlier release.
pub(crate) const TESTS: &str = "package(corral)&test(/^(secrets::)?upgrade::/)";

/// The releases that a cloud can be upgraded from, each with its tests. The tests that enable a feature after the
/// upgrade need a release that lacks the feature.
const RELEASES: [(&str, &str); 2] = [
    ("e200f0f", TESTS),
    ("2d030332", "package(corral)&test(/^upgrade::(controller_running|rolling_upgrade)/)"),
];

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let run = |old: PathBuf, tests: &str| {
        product::debug(workspace)?
            .with_env("CORRAL_OLD_BIN", old)
            .run(&format!("cargo nextest run --locked --run-ignored=all -E {tests}"))
    };
    if let Some(path) = env::var_os("CORRAL_OLD_BIN") {
        let old = fs::canonicalize(&path)
            .with_context(|| format!("cannot find CORRAL_OLD_BIN={}", path.display()))?;
        return run(old, TESTS);
    }
    RELEASES
        .into_iter()
        .try_for_each(|(release, tests)| run(product::earlier(workspace, release, "corral")?, tests))
}
