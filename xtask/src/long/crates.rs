//! The path dependencies between the packages of the checkout, from `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::workspace::Workspace;

/// The packages of the checkout, by name.
#[derive(Debug)]
pub(super) struct Crates(BTreeMap<String, Package>);

#[derive(Debug)]
struct Package {
    /// Relative to the checkout.
    directory: String,
    dependencies: Vec<String>,
    dev_dependencies: Vec<String>,
}

impl Crates {
    /// Reads the main workspace, and those in the directories `separate`.
    pub(super) fn load(workspace: &Workspace, separate: &[&str]) -> Result<Self> {
        let mut crates = Self(BTreeMap::new());
        crates.add(workspace.root(), workspace.metadata())?;
        for directory in separate {
            let line =
                format!("cargo metadata --no-deps --format-version 1 --manifest-path {directory}/Cargo.toml");
            crates.add(workspace.root(), &serde_json::from_str(&workspace.output(&line)?)?)?;
        }
        Ok(crates)
    }

    fn add(&mut self, root: &Path, metadata: &Value) -> Result<()> {
        for package in metadata["packages"].as_array().into_iter().flatten() {
            let name = package["name"].as_str().context("cargo metadata lists a package without a name")?;
            let directory = package["manifest_path"]
                .as_str()
                .and_then(|manifest| Path::new(manifest).parent()?.strip_prefix(root).ok()?.to_str())
                .with_context(|| format!("the package {name} is not in {}", root.display()))?;
            let path_dependencies = |dev: bool| {
                let all = package["dependencies"].as_array().into_iter().flatten();
                all.filter(|dependency| {
                    dependency["path"].is_string() && (dependency["kind"] == "dev") == dev
                })
                .filter_map(|dependency| dependency["name"].as_str().map(String::from))
                .collect()
            };
            let (dependencies, dev_dependencies) = (path_dependencies(false), path_dependencies(true));
            self.0
                .insert(name.into(), Package { directory: directory.into(), dependencies, dev_dependencies });
        }
        Ok(())
    }

    /// Returns the directory of a package.
    pub(super) fn directory(&self, name: &str) -> Result<&str> {
        Ok(&self.package(name)?.directory)
    }

    /// Returns the packages that Cargo compiles in order to build `built` and the tests of `tested`.
    pub(super) fn closure<'a>(
        &'a self,
        built: &'a [String],
        tested: &'a [String],
    ) -> Result<BTreeSet<&'a String>> {
        let mut pending: Vec<_> = built.iter().chain(tested).collect();
        for name in tested {
            pending.extend(&self.package(name)?.dev_dependencies);
        }
        let mut found = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if found.insert(name) {
                pending.extend(&self.package(name)?.dependencies);
            }
        }
        Ok(found)
    }

    fn package(&self, name: &str) -> Result<&Package> {
        self.0.get(name).with_context(|| format!("there is no package {name}; correct xtask/src/long/table"))
    }
}
