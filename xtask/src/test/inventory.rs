//! Builds the test binaries, and lists their tests.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::workspace::{self, Workspace};

/// A test binary.
#[derive(Debug, Default)]
pub(super) struct Binary {
    /// The root source file, relative to the checkout.
    pub(super) root: String,
    pub(super) executable: PathBuf,
    /// The package's directory, in which Cargo would run the tests.
    pub(super) package: PathBuf,
    /// The tests that are not ignored.
    pub(super) tests: Vec<String>,
    pub(super) ignored: Vec<String>,
}

/// Builds the tests that Cargo's `options` select.
pub(super) fn build(workspace: &Workspace, options: &str) -> Result<Vec<Binary>> {
    eprintln!("$ cargo test --no-run {options}");
    let output = workspace
        .output(&format!("cargo test --no-run --message-format json-render-diagnostics {options}"))?;
    let mut binaries = Vec::new();
    for line in output.lines() {
        let message: Value = serde_json::from_str(line)?;
        if let Some(executable) =
            message["executable"].as_str().filter(|_| message["profile"]["test"] == true)
        {
            let root = Path::new(message["target"]["src_path"].as_str().context("a target has no source")?);
            let root = root.strip_prefix(workspace.root()).unwrap_or(root).display().to_string();
            let (all, ignored) =
                (list(workspace, executable, &[])?, list(workspace, executable, &["--ignored"])?);
            let manifest = Path::new(message["manifest_path"].as_str().context("a target has no manifest")?);
            let (executable, package) = (executable.into(), manifest.with_file_name(""));
            binaries.push(Binary { executable, package, ..Binary::new(root, all, &ignored)? });
        }
    }
    // Integration tests take longest, so they start first.
    binaries.sort_by_key(|binary| (!binary.root.contains("/tests/"), binary.root.clone()));
    Ok(binaries)
}

impl Binary {
    fn new(root: String, mut tests: Vec<String>, ignored: &[String]) -> Result<Self> {
        ensure!(
            !tests.is_empty(),
            "{root} has no tests, but is compiled a second time for them; set `test = false` in its Cargo.toml"
        );
        tests.retain(|name| !ignored.contains(name));
        Ok(Self { root, tests, ignored: ignored.to_vec(), ..Self::default() })
    }

    /// Returns the names of all tests, including the ignored ones.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.tests.iter().chain(&self.ignored).map(String::as_str)
    }
}

fn list(workspace: &Workspace, executable: &str, options: &[&str]) -> Result<Vec<String>> {
    let mut command = workspace.program(executable);
    command.args(["--list", "--format", "terse"]).args(options);
    let output = command.output().with_context(|| workspace::cannot_start(&command))?;
    ensure!(output.status.success(), "`{}` failed with {}", workspace::line(&command), output.status);
    let listing = String::from_utf8(output.stdout)?;
    Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_without_tests_is_an_error() {
        let error = Binary::new("a/src/lib.rs".into(), vec![], &[]).unwrap_err().to_string();
        assert!(error.starts_with("a/src/lib.rs has no tests"), "{error}");
    }

    #[test]
    fn binary_with_only_ignored_tests_is_accepted() {
        let binary = Binary::new("a/src/lib.rs".into(), vec!["java".into()], &["java".into()]).unwrap();
        assert_eq!((binary.tests.len(), binary.ignored.len()), (0, 1));
    }

    #[test]
    fn tests_of_a_real_binary_are_listed() {
        let (workspace, this) = (Workspace::open().unwrap(), std::env::current_exe().unwrap());
        let has = |options, name: &str| {
            list(&workspace, this.to_str().unwrap(), options).unwrap().iter().any(|it| it.ends_with(name))
        };
        assert!(has(&[], "::tests_of_a_real_binary_are_listed"));
        assert!(!has(&["--ignored"], "::tests_of_a_real_binary_are_listed"));
        assert!(has(&["--ignored"], "::a_piece_selects_every_ignored_test"));
    }
}
