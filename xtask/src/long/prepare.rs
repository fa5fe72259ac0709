//! Checks a piece's prerequisites and runs its builds.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use super::piece::{self, Build, Piece, Prerequisite};
use super::process::{Ending, Supervisor};
use crate::workspace::{self, Workspace};
use crate::{product, rust_only};

/// A probe may use the network, and must not stall the run if that hangs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);

/// Fails with advice if the machine lacks a prerequisite of the piece.
pub(super) fn check_prerequisites(
    workspace: &Workspace,
    supervisor: &Supervisor,
    piece: &Piece,
) -> Result<()> {
    for prerequisite in &piece.prerequisites {
        match prerequisite {
            Prerequisite::Root => {
                ensure!(rustix::process::geteuid().is_root(), "the piece needs root; run xtask as root");
            }
            Prerequisite::Program(name) => {
                let is_found = workspace.find_program(name).is_some();
                ensure!(is_found, "{name} is not in the PATH; install it, or run `.ci/install long`");
            }
            Prerequisite::File(path) => {
                ensure!(workspace.root().join(path).exists(), "{path} is missing; run `.ci/install long`");
            }
            Prerequisite::Probe { command, advice } => {
                let ending = supervisor.run(&mut piece::command(workspace, command), PROBE_TIMEOUT);
                let succeeded = matches!(ending, Ok(Ending::Exited(status)) if status.success());
                ensure!(succeeded, "`{command}` failed; {advice}");
            }
        }
    }
    Ok(())
}

/// The builds of this run so far, with the errors of those that failed.
#[derive(Debug, Default)]
pub(super) struct Builds(HashMap<Build, Result<(), String>>);

impl Builds {
    /// Runs those builds of the piece that have not run yet. Returns the environment for the piece's command.
    pub(super) fn prepare(&mut self, workspace: &Workspace, piece: &Piece) -> Result<Workspace> {
        let mut prepared = workspace.clone();
        for build in &piece.builds {
            let attempt = || run(workspace, build).map_err(|error| format!("{error:#}"));
            if let Err(error) = self.0.entry(build.clone()).or_insert_with(attempt) {
                return Err(anyhow!("a build failed: {error}"));
            }
            prepared = environment(prepared, build);
        }
        Ok(prepared)
    }
}

fn run(workspace: &Workspace, build: &Build) -> Result<()> {
    match build {
        Build::Debug => product::debug(workspace).map(drop),
        Build::Release => product::release(workspace).map(drop),
        Build::DistZabra => product::dist(workspace, "zabra").map(drop),
        Build::DistCorral => product::dist(workspace, "corral").map(drop),
        Build::Earlier { release, name } => product::earlier(workspace, release, name).map(drop),
        Build::RustOnly => {
            rust_only::install(workspace)?;
            rust_only::restrict(workspace).run("cargo test --locked --no-run")
        }
        Build::Command(line) => workspace::run(&mut piece::command(workspace, line)),
    }
}

fn environment(workspace: Workspace, build: &Build) -> Workspace {
    let with_zabra = |profile| workspace.with_env("ZABRA_BIN", product::path(&workspace, profile, "zabra"));
    match build {
        Build::Debug => {
            with_zabra("debug").with_env("CORRAL_BIN", product::path(&workspace, "debug", "corral"))
        }
        Build::Release => with_zabra("release"),
        Build::DistZabra => with_zabra("dist"),
        Build::RustOnly => rust_only::restrict(&workspace),
        Build::DistCorral | Build::Earlier { .. } | Build::Command(_) => workspace,
    }
}
