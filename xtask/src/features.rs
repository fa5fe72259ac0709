//! Checks that Zabra, Corral and xtask enable the same features in their common dependencies. Otherwise building one
//! after the other compiles those crates, and all that depend on them, a second time.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
// xtask depends on these only to select their features.
use {bitflags as _, getrandom as _, hashbrown as _, libc as _, once_cell as _, serde_core as _};

use crate::workspace::Workspace;

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let tree = |package: &str| {
        let options = "--edges normal,build --prefix none --format {p}|{f}";
        workspace.output(&format!("cargo tree --locked --package {package} {options}"))
    };
    let zabra = tree("zabra")?;
    for (other, manifest) in [("corral", "crates/features/Cargo.toml"), ("xtask", "xtask/Cargo.toml")] {
        let differences = differences(&zabra, &tree(other)?);
        ensure!(
            differences.is_empty(),
            "only one of zabra and {other} enables these features; adjust {manifest}:\n{}",
            differences.join("\n")
        );
    }
    Ok(())
}

/// Returns a line for each package that both outputs of `cargo tree` list, but never with the same features.
fn differences(one: &str, other: &str) -> Vec<String> {
    let other = parse(other);
    let mut lines = Vec::new();
    for (package, builds) in parse(one) {
        let Some(others) = other.get(package).filter(|others| others.is_disjoint(&builds)) else { continue };
        let [own, others]: [BTreeSet<_>; 2] =
            [&builds, others].map(|builds| builds.iter().flat_map(|features| features.split(',')).collect());
        let features: Vec<_> =
            own.symmetric_difference(&others).copied().filter(|name| !name.is_empty()).collect();
        lines.push(format!("{package}: {}", features.join(", ")));
    }
    lines
}

/// Returns the feature lists of each package. A package has two if build scripts or macros also use it.
fn parse(tree: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut packages = BTreeMap::<_, BTreeSet<_>>::new();
    for (package, features) in tree.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|')) {
        packages.entry(package).or_default().insert(features);
    }
    packages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_common_packages_with_other_features_are_reported() {
        let zabra = "age v1|legacy\nserde v1|std\nserde v1|derive,std\ntokio v1|net,rt (*)\nmio v1|\n";
        let corral = "fatfs v1|std\nserde v1|derive,std\ntokio v1|fs,net\nmio v1|log\n";
        assert_eq!(differences(zabra, corral), ["mio v1: log", "tokio v1: fs, rt"]);
    }
}
