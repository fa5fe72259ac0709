//! Checks that there are no import cycles among a crate's top-level modules. Test code is not checked.

mod graph;
mod scan;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::workspace::Workspace;

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let read = |file: &Path| fs::read_to_string(workspace.root().join(file));
    let roots = workspace.crate_roots();
    ensure!(!roots.is_empty(), "cargo lists no crates in {}", workspace.root().display());
    let mut failed = Vec::new();
    for &(package, root) in &roots {
        for cycle in graph::cycles(&scan::imports(root, &read)?) {
            eprintln!("{package}: {cycle}");
            failed.push(package);
        }
    }
    failed.dedup();
    ensure!(
        failed.is_empty(),
        "import cycles in {}; move the shared items into a module that imports none of the others",
        failed.join(", ")
    );
    eprintln!("checked the imports of {} crates", roots.len());
    Ok(())
}
