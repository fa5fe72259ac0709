//! Checks that sibling modules, at any depth, do not import each other in a cycle. Test code is not checked.

mod exceptions;
mod graph;
mod index;
mod scan;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::workspace::Workspace;

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let read = |file: &Path| fs::read_to_string(workspace.root().join(file));
    let roots = workspace.crate_roots();
    ensure!(!roots.is_empty(), "cargo lists no crates in {}", workspace.root().display());
    let list =
        read(Path::new(exceptions::FILE)).with_context(|| format!("cannot read {}", exceptions::FILE))?;
    let known = exceptions::parse(&list)?;
    let mut crates = Vec::new();
    for &(package, root) in &roots {
        crates.push((package, scan::imports(root, &read)?));
    }
    let mut cycles = Vec::new();
    for (package, imports) in &crates {
        cycles.extend(graph::cycles(imports).into_iter().map(|cycle| (*package, cycle)));
    }
    let problems = exceptions::problems(&cycles, &known);
    for problem in &problems {
        eprintln!("{problem}\n");
    }
    ensure!(problems.is_empty(), "the import cycles differ from those in {}; see above", exceptions::FILE);
    eprintln!("checked the imports of {} crates; known cycles: {}", roots.len(), known.len());
    Ok(())
}
