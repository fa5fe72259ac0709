//! Compares the import cycles with the list of known ones, which may only shrink.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Result, ensure};

use super::graph::Cycle;

/// The list of known cycles, relative to the checkout.
pub(super) const FILE: &str = "xtask/src/layers/exceptions.txt";

/// A cycle as a line of [`FILE`] describes it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    package: &'a str,
    modules: BTreeSet<&'a str>,
}

impl Entry<'_> {
    fn contains(&self, other: &Self) -> bool {
        self.package == other.package && self.modules.is_superset(&other.modules)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.package == other.package && !self.modules.is_disjoint(&other.modules)
    }
}

impl fmt::Display for Entry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.package)?;
        self.modules.iter().try_for_each(|module| write!(f, " {module}"))
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Entry<'_>>> {
    let mut entries = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let mut words = line.split_whitespace();
        let Some(package) = words.next().filter(|word| !word.starts_with('#')) else { continue };
        let entry = Entry { package, modules: words.collect() };
        ensure!(entry.modules.len() > 1, "{FILE}:{number}: expected a package and at least two modules");
        entries.push(entry);
    }
    Ok(entries)
}

/// Returns a message for each difference between the cycles of all packages and the exceptions.
pub(super) fn problems<'a>(cycles: &[(&'a str, Cycle<'a>)], exceptions: &[Entry<'a>]) -> Vec<String> {
    let (mut problems, mut allowed, mut forbidden) = (Vec::new(), Vec::new(), Vec::new());
    for &(package, ref cycle) in cycles {
        let found = Entry { package, modules: cycle.modules.clone() };
        if exceptions.iter().any(|exception| exception.contains(&found)) {
            allowed.push(found);
            continue;
        }
        let verdict = match exceptions.iter().find(|exception| exception.overlaps(&found)) {
            Some(known) => {
                let added = Vec::from_iter(found.modules.difference(&known.modules).copied());
                format!("This known cycle has grown by {}.", added.join(", "))
            }
            None => "This cycle is new.".into(),
        };
        problems.push(format!(
            "{package}: {cycle}{verdict} Move the shared items into a module that imports none of the others. \
             Do not add to {FILE}."
        ));
        forbidden.push(found);
    }
    for exception in exceptions {
        // The exception of a cycle that has grown may apply again once the growth is undone.
        if allowed.contains(exception) || forbidden.iter().any(|found| found.overlaps(exception)) {
            continue;
        }
        let remaining = allowed.iter().filter(|found| exception.contains(found));
        let remaining = Vec::from_iter(remaining.map(|found| format!("`{found}`")));
        problems.push(if remaining.is_empty() {
            format!(
                "{FILE}: the cycle `{exception}` no longer exists. Delete its line, or correct the names if \
                 the modules have only moved."
            )
        } else {
            format!(
                "{FILE}: the cycle `{exception}` has shrunk. Replace its line with {}.",
                remaining.join(" and ")
            )
        });
    }
    problems
}
