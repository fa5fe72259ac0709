//! Tests upgrades by running an earlier release of Corral together with the current one.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context, Result};

use crate::product;
use crate::workspace::{self, Workspace};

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
    RELEASES.into_iter().try_for_each(|(release, tests)| run(build_release(workspace, release)?, tests))
}

/// Builds an earlier release's `corral` binary from the Git history, unless a previous run has cached it.
fn build_release(workspace: &Workspace, release: &str) -> Result<PathBuf> {
    let kept = product::path(workspace, release, "corral");
    if kept.exists() {
        return Ok(kept);
    }
    let (source, archive) = (kept.with_file_name("source"), kept.with_file_name("source.tar"));
    fs::create_dir_all(&source)?;
    workspace::run(workspace.command("git archive --output").arg(&archive).arg(release)).with_context(
        || format!("cannot read commit {release}; in a shallow clone, run `git fetch --unshallow`"),
    )?;
    workspace::run(workspace.command("tar -xf").arg(&archive).arg("-C").arg(&source))?;
    // The build has its own target directory, because its packages have the same names and versions as the current ones.
    let target = source.join("target");
    let mut build = workspace.command("cargo build --locked -p corral --bin corral");
    workspace::run(
        build.current_dir(&source).env("CARGO_TARGET_DIR", &target).env("CARGO_PROFILE_DEV_DEBUG", "0"),
    )?;
    fs::rename(target.join("debug/corral"), &kept).context("Cargo built no binary named corral")?;
    fs::remove_dir_all(&source)?;
    fs::remove_file(&archive)?;
    Ok(kept)
}
