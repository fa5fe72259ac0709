//! Runs commands in the root of the checkout.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The repository checkout in which xtask runs commands, and the extra environment variables to set for those
/// commands.
#[derive(Clone, Debug)]
pub(crate) struct Workspace {
    root: PathBuf,
    metadata: Value,
    env: BTreeMap<&'static str, OsString>,
}

impl Workspace {
    pub(crate) fn open() -> Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("xtask is not in a checkout")?;
        Self::at(root)
    }

    /// Opens the Cargo workspace in `root`.
    pub(crate) fn at(root: &Path) -> Result<Self> {
        // `.ci/install` puts pinned tools into .tools/bin. Debian leaves /usr/sbin out of an ordinary user's PATH.
        let inherited = env::var_os("PATH").unwrap_or_default();
        let path = [root.join(".tools/bin")].into_iter().chain(env::split_paths(&inherited));
        let path = env::join_paths(path.chain(["/usr/sbin".into()]))?;
        let mut workspace = Self { root: root.into(), metadata: Value::Null, env: [("PATH", path)].into() };

        let metadata = workspace.output("cargo metadata --no-deps --format-version 1")?;
        workspace.metadata = serde_json::from_str(&metadata)?;
        Ok(workspace)
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns Cargo's target directory.
    pub(crate) fn target(&self) -> &Path {
        Path::new(
            self.metadata["target_directory"]
                .as_str()
                .expect("cargo metadata should name the target directory"),
        )
    }

    /// Returns the output of `cargo metadata --no-deps`.
    pub(crate) fn metadata(&self) -> &Value {
        &self.metadata
    }

    /// Returns the packages that plain `cargo test` tests.
    pub(crate) fn product_packages(&self) -> Vec<&str> {
        self.packages(true)
    }

    /// Returns the packages that plain `cargo test` leaves out: harnesses, benchmarks and xtask.
    pub(crate) fn tool_packages(&self) -> Vec<&str> {
        self.packages(false)
    }

    fn packages(&self, default_members: bool) -> Vec<&str> {
        let list = |key: &str| self.metadata[key].as_array().into_iter().flatten();
        list("packages")
            .filter(|package| {
                list("workspace_default_members").any(|id| *id == package["id"]) == default_members
            })
            .filter_map(|package| package["name"].as_str())
            .collect()
    }

    /// Returns the package name and root file of every crate except integration tests. Paths are relative to
    /// the checkout.
    pub(crate) fn crate_roots(&self) -> Vec<(&str, &Path)> {
        let mut roots = Vec::new();
        for package in self.metadata["packages"].as_array().into_iter().flatten() {
            let targets = package["targets"].as_array().into_iter().flatten();
            for target in targets.filter(|target| target["kind"][0] != "test") {
                let file = target["src_path"].as_str().map(Path::new);
                let file = file.map(|file| file.trim_prefix(&self.root));
                roots.extend(package["name"].as_str().zip(file));
            }
        }
        roots
    }

    /// Returns a copy of this workspace whose commands also get the environment variable `name` set to
    /// `value`.
    pub(crate) fn with_env(&self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        let mut copy = self.clone();
        copy.env.insert(name, value.as_ref().into());
        copy
    }

    /// Finds a program in the `PATH` that is passed to child commands.
    pub(crate) fn find_program(&self, name: &str) -> Option<PathBuf> {
        env::split_paths(&self.env["PATH"]).map(|dir| dir.join(name)).find(|path| path.is_file())
    }

    /// Returns a command that runs `program` in the root of the checkout.
    pub(crate) fn program(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        // Remove the variables in which `cargo run` describes xtask's own package. Build scripts such as
        // ring's depend on them, so passing them on would make Cargo rebuild whenever a contributor switches
        // between `cargo xtask` and plain `cargo`.
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") || text == "OUT_DIR" {
                command.env_remove(name);
            }
        }
        command.current_dir(&self.root).envs(&self.env).stdin(Stdio::null());
        command
    }

    /// Builds a command by splitting `line` at whitespace. If the program name contains a slash, it is a path
    /// relative to the repository root.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap_or_default();
        let mut command = self.program(if name.contains('/') { self.root.join(name) } else { name.into() });
        command.args(words);
        command
    }

    /// Runs a command line, parsed by [`Workspace::command`], and fails if the command fails.
    pub(crate) fn run(&self, line: &str) -> Result<()> {
        run(&mut self.command(line))
    }

    /// Runs command lines in order and stops at the first failure.
    pub(crate) fn run_all(&self, lines: &[&str]) -> Result<()> {
        lines.iter().try_for_each(|line| self.run(line))
    }

    /// Runs a command line and returns its standard output.
    pub(crate) fn output(&self, line: &str) -> Result<String> {
        let mut command = self.command(line);
        let output = command.stderr(Stdio::inherit()).output().with_context(|| cannot_start(&command))?;
        ensure!(output.status.success(), "`{line}` failed with {}", output.status);
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Prints a command, runs it, and fails if the command fails.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = status(command)?;
    ensure!(status.success(), "`{}` failed with {status}", line(command));
    Ok(())
}

/// Prints a command, runs it, and returns its exit status.
pub(crate) fn status(command: &mut Command) -> Result<ExitStatus> {
    eprintln!("$ {}", line(command));
    command.status().with_context(|| cannot_start(command))
}

/// Formats a command for messages.
pub(crate) fn line(command: &Command) -> String {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

/// Returns the error message for a command whose program is missing.
pub(crate) fn cannot_start(command: &Command) -> String {
    format!(
        "cannot start {} (`.ci/install` installs the tools that checks need)",
        command.get_program().display()
    )
}
