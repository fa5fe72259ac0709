//! Translates a product or a crate into Cargo's options.
//!
//! Cargo enables only the features that the selected packages need, so a plain `--package` would rebuild dependencies
//! with fewer features. Every selection therefore includes the packages of both binaries, and names its targets.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use serde_json::Value;

use crate::steps::name_of;
use crate::workspace::Workspace;

/// The packages of the two binaries.
pub(crate) const BINARIES: &str = "--package zabra --package corral";

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Product {
    Zabra,
    Corral,
}

impl Product {
    pub(super) fn packages(self, workspace: &Workspace) -> Vec<&str> {
        workspace.product_packages().into_iter().filter(|name| name.starts_with(&name_of(&self))).collect()
    }
}

/// Returns the options that select `packages` and the binaries' packages, which have no library and so no doctests.
pub(super) fn package_options(packages: &[&str]) -> String {
    let others = packages.iter().filter(|name| !matches!(**name, "zabra" | "corral"));
    others.fold(BINARIES.to_owned(), |options, name| format!("{options} --package {name}"))
}

/// Returns those of `packages` that have doctests. `cargo test --doc` ignores `doctest = false`.
pub(super) fn with_doctests<'a>(workspace: &Workspace, packages: &[&'a str]) -> Vec<&'a str> {
    let has_doctests = |name: &&str| targets(workspace, name).any(|target| target["doctest"] == true);
    packages.iter().copied().filter(has_doctests).collect()
}

fn targets<'a>(workspace: &'a Workspace, name: &str) -> impl Iterator<Item = &'a Value> {
    let list = |value: &'a Value| value.as_array().into_iter().flatten();
    let package = list(&workspace.metadata()["packages"]).find(|package| package["name"] == name);
    package.into_iter().flat_map(move |package| list(&package["targets"]))
}

/// Returns the options that select the unit and integration tests of `packages`.
pub(super) fn target_options(workspace: &Workspace, packages: &[&str]) -> Result<String> {
    let mut options = BTreeSet::new();
    for name in packages {
        for target in targets(workspace, name).filter(|target| target["test"] == true) {
            options.insert(match (target["kind"][0].as_str(), target["name"].as_str()) {
                (Some(kind @ ("bin" | "test" | "example" | "bench")), Some(name)) => {
                    format!("--{kind} {name}")
                }
                _ => "--lib".to_owned(),
            });
        }
    }
    ensure!(
        !options.is_empty(),
        "no crate named {} has tests; give the name from its Cargo.toml, such as zabra-node",
        packages.join(" or ")
    );
    Ok(Vec::from_iter(options).join(" "))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    /// Searches `path`, which is a file or a directory, for attributes such as `#[test]` and `#[tokio::test]`.
    fn files_with_tests(path: &Path) -> Vec<PathBuf> {
        if path.is_dir() {
            return fs::read_dir(path)
                .unwrap()
                .flat_map(|it| files_with_tests(&it.unwrap().path()))
                .collect();
        }
        let is_test = |line: &str| {
            let attribute = line.trim_start().strip_prefix("#[").and_then(|it| it.split([']', '(']).next());
            attribute.is_some_and(|name| name == "test" || name.ends_with("::test"))
        };
        let is_rust = path.extension().is_some_and(|extension| extension == "rs");
        let has_tests = is_rust && fs::read_to_string(path).unwrap().lines().any(is_test);
        Vec::from_iter(has_tests.then(|| path.to_owned()))
    }

    #[test]
    fn crate_without_a_test_binary_has_no_unit_tests() {
        let workspace = Workspace::open().unwrap();
        assert!(!files_with_tests(&workspace.root().join("xtask/src/test")).is_empty());
        let packages = [workspace.product_packages(), workspace.tool_packages()].concat();
        let all = packages.iter().flat_map(|name| targets(&workspace, name));
        for target in all.filter(|target| target["test"] == false) {
            let root = Path::new(target["src_path"].as_str().unwrap());
            // A binary may share its directory with a library whose tests do run.
            let sources = if target["kind"][0] == "lib" { root.parent().unwrap() } else { root };
            let files = files_with_tests(sources);
            assert!(files.is_empty(), "`test = false` hides the tests in {files:?}; move them to tests/it");
        }
    }

    #[test]
    fn each_product_package_belongs_to_one_product() {
        let workspace = Workspace::open().unwrap();
        let mut both = [Product::Zabra, Product::Corral].map(|it| it.packages(&workspace)).concat();
        let mut all = workspace.product_packages();
        both.sort_unstable();
        all.sort_unstable();
        assert_eq!(both, all);
    }

    #[test]
    fn targets_of_a_package_select_no_test_of_the_binaries() {
        let workspace = Workspace::open().unwrap();
        let targets = |name| target_options(&workspace, &[name]);
        assert_eq!(targets("zabra-node").unwrap(), "--lib --test it");
        assert_eq!(targets("zabra").unwrap(), "--bin zabra --test zabra-it");
        assert_eq!(targets("corral").unwrap(), "--bin corral --test corral-it");
        assert!(targets("node").unwrap_err().to_string().contains("no crate named node"));
    }
}
