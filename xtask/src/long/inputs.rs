//! Decides which files a piece depends on, and hashes them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::crates::Crates;
use super::piece::{Piece, is_within};
use super::{files, record};
use crate::workspace::Workspace;

/// Inputs of every piece. Not all of them have to exist.
const COMMON: [&str; 5] = ["Cargo.toml", "Cargo.lock", ".cargo", "rust-toolchain", "rust-toolchain.toml"];

/// The state of the working tree at one moment.
#[derive(Debug)]
pub(super) struct Inputs<'a> {
    workspace: &'a Workspace,
    crates: &'a Crates,
    fingerprints: BTreeMap<String, String>,
    path_literals: Vec<(String, String)>,
}

impl<'a> Inputs<'a> {
    pub(super) fn read(workspace: &'a Workspace, crates: &'a Crates) -> Result<Self> {
        let mut fingerprints = files::fingerprints(workspace)?;
        // The prefix also matches the temporary file that replaces the record.
        fingerprints.retain(|path, _| !path.starts_with(record::PATH));
        Ok(Self { workspace, crates, fingerprints, path_literals: files::path_literals(workspace)? })
    }

    /// Returns a hash of the piece's command, builds and input files.
    pub(super) fn hash(&self, piece: &Piece) -> Result<String> {
        let mut text = format!("{}\0{:?}\0", piece.command, piece.builds);
        for path in self.files(piece)? {
            text.extend([path, "\0", &self.fingerprints[path], "\0"]);
        }
        files::hash(self.workspace, &text)
    }

    /// Returns the piece's input files.
    pub(super) fn files(&self, piece: &Piece) -> Result<BTreeSet<&str>> {
        let mut files = BTreeSet::new();
        for path in COMMON.iter().chain(&piece.paths) {
            files.extend(self.expand(path));
        }
        for name in self.crates.closure(&piece.crates, &piece.tested_crates)? {
            files.extend(self.crate_files(self.crates.directory(name)?, piece.tested_crates.contains(name)));
        }
        Ok(files)
    }

    /// Returns the files of a crate, and the files elsewhere that its source names.
    fn crate_files(&self, directory: &str, with_tests: bool) -> Vec<&str> {
        let is_used = |file: &str| with_tests || !is_test(file);
        let mut files: Vec<_> = self.expand(directory).filter(|file| is_used(file)).collect();
        for (source, literal) in &self.path_literals {
            if !is_within(source, directory) || !is_used(source) {
                continue;
            }
            // `include_str!` starts at the source file, and tests start at the crate or at the checkout.
            let beside_source = source.rsplit_once('/').map_or("", |(parent, _)| parent);
            for path in [beside_source, directory, ""].into_iter().filter_map(|base| join(base, literal)) {
                // A parent of the crate is only the start of a longer path. Only tests read the manual.
                if !is_within(directory, &path) {
                    files.extend(self.expand(&path).filter(|file| with_tests || !is_markdown(file)));
                }
            }
        }
        files
    }

    /// Returns the file `path`, or the files in the directory `path`.
    fn expand(&self, path: &str) -> impl Iterator<Item = &str> {
        let file = self.fingerprints.get_key_value(path).map(|(file, _)| file);
        // '0' is the character after '/'.
        let below = self.fingerprints.range(format!("{path}/")..format!("{path}0")).map(|(file, _)| file);
        let below = below.filter(|file| !is_markdown(file) || is_within(file, "docs"));
        file.into_iter().chain(below).map(String::as_str)
    }
}

fn is_test(file: &str) -> bool {
    file.contains("/tests/") || file.ends_with("/tests.rs")
}

fn is_markdown(file: &str) -> bool {
    file.ends_with(".md")
}

/// Appends `relative` to `base` and resolves `..`. Returns `None` unless the result is below the root.
fn join(base: &str, relative: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in base.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().checked_sub(1)?),
            _ => parts.push(part),
        }
    }
    (!parts.is_empty()).then(|| parts.join("/"))
}
