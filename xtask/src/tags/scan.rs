//! Reads the tags from the source files.
//!
//! A file's path gives its module, and the files are read line by line. Parsing them would delay each test run by seconds.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ValueEnum;

use super::{Entry, Scope, Suite, Tag};
use crate::steps::name_of;
use crate::workspace::Workspace;

const LABEL: &str = "Test tags:";
/// A comment that starts with these words, in any case, is an error unless it has the exact [`LABEL`].
const LABEL_STEM: &str = "test tag";

pub(super) fn packages(workspace: &Workspace) -> Result<Vec<Entry>> {
    let (root, mut entries) = (workspace.root(), Vec::new());
    for package in workspace.metadata()["packages"].as_array().into_iter().flatten() {
        let name = package["name"].as_str().context("a package has no name")?;
        let manifest = Path::new(package["manifest_path"].as_str().context("a package has no manifest")?);
        for directory in ["src", "tests"].map(|it| manifest.with_file_name(it)) {
            for path in rust_files(&directory)? {
                let text =
                    fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
                entries.extend(file(name, directory.trim_prefix(root), path.trim_prefix(root), &text)?);
            }
        }
    }
    // The order of a directory's entries must not change the generated configuration.
    entries.sort_by_cached_key(|Entry { scope, .. }| {
        (scope.directory.clone(), scope.module.clone(), scope.function.clone())
    });
    Ok(entries)
}

fn rust_files(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        let is_rust = path.extension().is_some_and(|extension| extension == "rs") && path.is_file();
        return Ok(Vec::from_iter(is_rust.then(|| path.to_owned())));
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path).with_context(|| format!("cannot list {}", path.display()))? {
        files.extend(rust_files(&entry?.path())?);
    }
    Ok(files)
}

/// Returns the tags in `text`, which is the file `path` in the package's `directory`.
pub(super) fn file(package: &str, directory: &Path, path: &Path, text: &str) -> Result<Vec<Entry>> {
    let module = module_of(directory, path);
    let whole = Scope { package: package.into(), directory: directory.into(), module, function: None };
    let mut entries = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let Some(comment) = line.trim_ascii_start().strip_prefix("//") else { continue };
        let comment = comment.trim_start_matches(['/', '!', ' ']);
        if comment.get(..LABEL_STEM.len()).is_some_and(|start| start.eq_ignore_ascii_case(LABEL_STEM)) {
            let location = format!("{}:{}", path.display(), index + 1);
            let scope = if line.starts_with("//!") {
                whole.clone()
            } else {
                next_item(&whole, text.lines().skip(index)).context(location.clone())?
            };
            for tag in tags(comment, &scope).context(location.clone())? {
                entries.push(Entry { tag, scope: scope.clone(), location: location.clone() });
            }
        }
    }
    Ok(entries)
}

fn module_of(directory: &Path, path: &Path) -> String {
    let path = path.trim_prefix(directory).with_extension("");
    // The first name below `tests` is that of the binary.
    let names = path.iter().skip(usize::from(directory.ends_with("tests")));
    let module: String = names.map(|name| format!("{}::", name.display())).collect();
    match &*module {
        "lib::" | "main::" => String::new(),
        _ => module.strip_suffix("::mod::").map_or_else(|| module.clone(), |parent| format!("{parent}::")),
    }
}

/// Returns the scope of the first item in `lines`: a function, a module, or a name in the list of a macro that defines tests.
fn next_item<'a>(file: &Scope, lines: impl Iterator<Item = &'a str>) -> Result<Scope> {
    let mut lines = lines.map(str::trim);
    let line = lines.find(|line| !line.starts_with("//") && !line.starts_with("#[")).unwrap_or_default();
    let words =
        Vec::from_iter(line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|it| !it.is_empty()));
    let after = |keyword: &str| words.iter().skip_while(|word| **word != keyword).nth(1);
    if let Some(name) = after("mod") {
        return Ok(Scope { module: format!("{}{name}::", file.module), ..file.clone() });
    }
    let name = after("fn").or_else(|| words.last().filter(|_| line.ends_with(',')));
    let name = name.context("no test or module follows the tags; use `//!` to tag the whole file")?;
    Ok(Scope { function: Some((*name).to_owned()), ..file.clone() })
}

fn tags(comment: &str, scope: &Scope) -> Result<Vec<Tag>> {
    let list = comment.strip_prefix(LABEL).with_context(|| format!("start the comment with `{LABEL}`"))?;
    let tags = list.split(',').map(|word| tag(word.trim())).collect::<Result<Vec<_>>>()?;
    ensure!(
        scope.is_integration() || !tags.contains(&Tag::Slow),
        "unit tests always run, so they cannot be `slow`; move the test to tests/it"
    );
    Ok(tags)
}

fn tag(word: &str) -> Result<Tag> {
    Ok(match word.split_once('=') {
        None if word == "slow" => Tag::Slow,
        None if word == "serial" => Tag::Serial,
        None if word == "exclusive" => Tag::Exclusive,
        Some(("timeout", value)) => {
            let minutes = value.strip_suffix('m').and_then(|it| it.parse().ok()).filter(|it| *it > 0);
            Tag::Timeout { minutes: minutes.context("give the timeout in minutes, as in `timeout=10m`")? }
        }
        Some(("suite", name)) => Tag::Suite(Suite::from_str(name, false).map_err(|_| {
            let known = Vec::from_iter(Suite::value_variants().iter().map(name_of));
            anyhow!("unknown suite `{name}`; use one of {}", known.join(", "))
        })?),
        _ => bail!("unknown tag `{word}`; use slow, serial, exclusive, timeout=MINUTESm or suite=NAME"),
    })
}
