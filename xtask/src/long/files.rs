//! Reads the working tree through Git, which knows the ignored files and hashes faster than a debug build.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::workspace::{self, Workspace};

/// The number of paths in one command line, which keeps it below the kernel's limit.
const PATHS_PER_COMMAND: usize = 1000;

/// Matches string literals that look like a path out of the crate, or like a path from the root of the checkout.
const PATH_LITERAL: &str = r#""(/?\.\.|bin|bindings|corral|crates|docs|packaging|testing)/[^" ]+""#;

/// Returns the path of each tracked or untracked file that is not ignored, with its kind and the hash of its
/// contents.
pub(super) fn fingerprints(workspace: &Workspace) -> Result<BTreeMap<String, String>> {
    let listing = workspace.output("git ls-files -z --cached --others --exclude-standard")?;
    let (mut fingerprints, mut regular) = (BTreeMap::new(), Vec::new());
    for path in listing.split_terminator('\0') {
        let file = workspace.root().join(path);
        // Git still lists a deleted file until the deletion is staged.
        let Ok(metadata) = fs::symlink_metadata(&file) else { continue };
        if metadata.is_symlink() {
            fingerprints.insert(path.into(), format!("link {}", fs::read_link(&file)?.display()));
        } else if metadata.is_file() {
            // Git keeps only this permission, so the others differ between clones.
            let is_executable = metadata.permissions().mode() & 0o100 != 0;
            regular.push((path, if is_executable { "program" } else { "file" }));
        }
    }
    for files in regular.chunks(PATHS_PER_COMMAND) {
        let hashes =
            output(workspace.command("git hash-object --").args(files.iter().map(|(path, _)| path)))?;
        for ((path, kind), hash) in files.iter().zip(hashes.lines()) {
            fingerprints.insert((*path).into(), format!("{kind} {hash}"));
        }
    }
    Ok(fingerprints)
}

/// Returns each Rust file with each of its string literals that may name another file, as in `include_str!`.
pub(super) fn path_literals(workspace: &Workspace) -> Result<Vec<(String, String)>> {
    let mut grep = workspace.command("git grep --untracked --no-color --no-line-number --no-column -zoE");
    let found = grep.args([PATH_LITERAL, "--", "*.rs"]).stderr(Stdio::inherit()).output()?;
    // The exit code is 1 if nothing matches.
    ensure!(matches!(found.status.code(), Some(0 | 1)), "`git grep` failed with {}", found.status);
    let text = String::from_utf8(found.stdout)?;
    let matches = text.lines().filter_map(|line| line.split_once('\0'));
    Ok(matches.map(|(file, literal)| (file.into(), literal.trim_matches('"').into())).collect())
}

/// Returns a hash of `text`, as 16 hexadecimal digits.
pub(super) fn hash(workspace: &Workspace, text: &str) -> Result<String> {
    let mut input = tempfile::tempfile()?;
    input.write_all(text.as_bytes())?;
    input.rewind()?;
    Ok(output(workspace.command("git hash-object --stdin").stdin(input))?.chars().take(16).collect())
}

fn output(command: &mut Command) -> Result<String> {
    let output =
        command.stderr(Stdio::inherit()).output().with_context(|| workspace::cannot_start(command))?;
    ensure!(
        output.status.success(),
        "`git hash-object` failed with {}; run the command again",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}
