//! Sets the version of a release in all files, and creates the tags of the releases in the changelog.

use std::fs;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;

use crate::workspace::Workspace;

const CHANGELOG: &str = "CHANGELOG.md";
const DATE_FILE: &str = "crates/system/src/version.rs";
const UNRELEASED_ROW: &str = "| [Unreleased](#unreleased) | |";
const UNRELEASED_HEADING: &str = "\n## Unreleased\n";

/// The prefixes of the version in the names of packages and images.
const PACKAGE_PREFIXES: [&str; 5] = ["zabra-", "zabra_", "zabra:", "corral-", "corral_"];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The new version, such as 0.2.0
    version: String,
    /// Leave the changelog's section unreleased, to start the work on this version
    #[arg(long)]
    unreleased: bool,
}

/// Edits the checkout, and commits nothing.
pub(crate) fn set_version(workspace: &Workspace, args: &Args) -> Result<()> {
    let version = args.version.strip_prefix('v').unwrap_or(&args.version);
    let today = &Timestamp::now().strftime("%F").to_string();
    let packages = workspace.metadata()["packages"].as_array().into_iter().flatten();
    let mut versions =
        packages.filter(|package| package["name"] == "zabra").map(|package| &package["version"]);
    let old = versions.next().and_then(|it| it.as_str()).context("the workspace has no package zabra")?;
    check_version(version, &read(workspace, CHANGELOG)?)?;

    // Compute all edits first, so that an error leaves the checkout unchanged.
    let files = workspace.output("git ls-files -z")?;
    let (mut edits, mut lock_directories) = (Vec::new(), Vec::new());
    for path in files.split('\0') {
        let text = match path {
            CHANGELOG if !args.unreleased => with_release(&read(workspace, path)?, version, today)?,
            DATE_FILE => with_date(&read(workspace, path)?, today)?,
            _ if path.ends_with("Cargo.toml") => with_crate_version(&read(workspace, path)?, old, version),
            _ if path.ends_with(".md") && !path.to_lowercase().starts_with("changelog") => {
                with_package_names(&read(workspace, path)?, old, version)
            }
            _ => {
                lock_directories.extend(path.strip_suffix("Cargo.lock"));
                continue;
            }
        };
        edits.push((path, text));
    }
    for (path, text) in edits {
        if read(workspace, path)? != text {
            fs::write(workspace.root().join(path), text).with_context(|| format!("cannot write {path}"))?;
        }
    }
    for directory in lock_directories {
        workspace.run(&format!("cargo update --quiet --workspace --manifest-path {directory}Cargo.toml"))?;
    }
    eprintln!("the version is {version}; review the changes and commit them");
    Ok(())
}

/// Creates the missing tags. Fails before it creates any if a commit is missing, or a tag names another commit.
pub(crate) fn create_tags(workspace: &Workspace) -> Result<()> {
    let changelog = read(workspace, CHANGELOG)?;
    let resolve = |name: &str| workspace.output(&format!("git rev-parse -q --verify {name}^{{commit}}"));
    let mut commands = Vec::new();
    for (version, commit) in releases(&changelog).into_iter().filter(|(_, commit)| !commit.is_empty()) {
        let wanted = resolve(commit)
            .with_context(|| format!("this clone lacks commit {commit}; run `git fetch --unshallow`"))?;
        match resolve(&format!("refs/tags/v{version}")) {
            Ok(tagged) => ensure!(
                tagged == wanted,
                "the tag v{version} is not at {commit}; delete the tag or correct {CHANGELOG}"
            ),
            Err(_) => commands.push(format!("git tag --no-sign v{version} {commit}")),
        }
    }
    commands.iter().try_for_each(|command| workspace.run(command))?;
    eprintln!("every commit in the table of {CHANGELOG} has its tag");
    Ok(())
}

/// Returns the version and commit of each release in the changelog's table, newest first. The commit is empty in
/// the release's own changelog, because a commit cannot contain its hash.
pub(crate) fn releases(changelog: &str) -> Vec<(&str, &str)> {
    let rows = changelog.lines().take_while(|line| !line.starts_with("## "));
    rows.filter_map(|row| {
        let mut cells = row.split('|').skip(1).map(str::trim);
        let version = cells.next()?.trim_prefix('[').split(']').next()?;
        numbers(version)?;
        Some((version, cells.nth(1)?.trim_matches('`')))
    })
    .collect()
}

fn read(workspace: &Workspace, path: &str) -> Result<String> {
    fs::read_to_string(workspace.root().join(path)).with_context(|| format!("cannot read {path}"))
}

fn numbers(version: &str) -> Option<[u32; 3]> {
    let number = |text: &str| text.parse().ok().filter(|number: &u32| number.to_string() == text);
    version.split('.').map(number).collect::<Option<Vec<_>>>()?.try_into().ok()
}

fn check_version(version: &str, changelog: &str) -> Result<()> {
    ensure!(numbers(version).is_some(), "{version:?} is not a version; write three numbers, such as 0.2.0");
    for (released, _) in releases(changelog) {
        ensure!(
            numbers(version) > numbers(released),
            "{released} is already released; choose a later version"
        );
    }
    Ok(())
}

fn with_release(changelog: &str, version: &str, date: &str) -> Result<String> {
    ensure!(
        changelog.contains(UNRELEASED_ROW) && changelog.contains(UNRELEASED_HEADING),
        "{CHANGELOG} needs a section `## Unreleased` and a row that starts with `{UNRELEASED_ROW}`"
    );
    let row = format!("| [{version}](#{}) | {date} |", version.replace('.', ""));
    Ok(changelog.replace(UNRELEASED_ROW, &row).replace(UNRELEASED_HEADING, &format!("\n## {version}\n")))
}

fn with_date(source: &str, date: &str) -> Result<String> {
    let line = source.lines().find(|line| line.starts_with("const RELEASED:"));
    let line = line.with_context(|| format!("{DATE_FILE} has no constant RELEASED"))?;
    Ok(source.replace(line, &format!("const RELEASED: &str = \"{date} 00:00 UTC\";")))
}

/// Replaces the manifest's own version, and those of its dependencies in this repository.
fn with_crate_version(manifest: &str, old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|version| format!("version = \"{version}\""));
    let mut is_package = false;
    let edit = |line: &str| {
        if line.starts_with('[') {
            is_package = line.trim_end().ends_with("package]");
        }
        let is_own = is_package && line.starts_with(&old) || line.contains("path = \"");
        if is_own { line.replace(&old, &new) } else { line.to_owned() }
    };
    manifest.split_inclusive('\n').map(edit).collect()
}

/// Replaces the version in the names of packages. Sentences about a release keep their version.
fn with_package_names(page: &str, old: &str, new: &str) -> String {
    let mut parts = page.split(old);
    let mut edited = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_name = PACKAGE_PREFIXES.iter().any(|prefix| edited.ends_with(prefix))
            && !edited.ends_with("-zabra-")
            && !part.starts_with(|next: char| next.is_ascii_digit());
        edited.extend([if is_name { new } else { old }, part]);
    }
    edited
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const LOG: &str = "| Release | Date | Commit |\n|---|---|---|\n| [Unreleased](#unreleased) | | |\n\
        | [0.1.9](old.md) | 2026-01-02 | `abc1234` |\n\n## Unreleased\n\n| [9.9.9](other.md) | a | b |\n";

    #[test]
    fn version_must_have_three_numbers_and_follow_all_releases() {
        assert!(check_version("0.1.10", LOG).is_ok());
        for version in ["0.1.9", "0.0.10", "1.0", "1.0.0.0", "1.00.0", "+1.0.0", "1.0.0-rc1", ""] {
            assert!(check_version(version, LOG).is_err(), "{version}");
        }
    }

    #[test]
    fn release_names_the_unreleased_section_once() {
        let released = with_release(LOG, "0.2.0", "2027-02-03").unwrap();
        assert!(released.contains("| [0.2.0](#020) | 2027-02-03 | |\n") && released.contains("\n## 0.2.0\n"));
        assert_eq!(releases(&released), [("0.2.0", ""), ("0.1.9", "abc1234")]);
        assert!(with_release(&released, "0.2.1", "2027-02-04").is_err());
    }

    #[test]
    fn other_projects_keep_their_version() {
        let manifest = "[package]\nversion = \"OURS\"\nrust-version = \"1.0.0\"\n[dependencies]\n\
            a = { version = \"OURS\", path = \"a\" }\nb = { version = \"1.0.0\" }\n\
            [dependencies.c]\nversion = \"1.0.0\"\n";
        let edited = with_crate_version(&manifest.replace("OURS", "1.0.0"), "1.0.0", "1.0.1");
        assert_eq!(edited, manifest.replace("OURS", "1.0.1"));
    }

    #[test]
    fn only_package_names_change_in_the_manual() {
        let page =
            "zabra-OURS.tgz corral_OURS_amd64.deb zabra:OURS zabra-0.1.10 3.9.5-zabra-0.1.1 Zabra 0.1.1";
        let edited = with_package_names(&page.replace("OURS", "0.1.1"), "0.1.1", "0.2.0");
        assert_eq!(edited, page.replace("OURS", "0.2.0"));
    }

    #[test]
    fn optimized_build_names_the_commit_of_its_own_repository() {
        let (workspace, directory) = (Workspace::open().unwrap(), tempfile::tempdir().unwrap());
        let script = directory.path().join("script");
        let mut compile = workspace.command("rustc --edition 2024 crates/zabra/build.rs -o");
        crate::workspace::run(compile.arg(&script)).unwrap();
        let run = |command: &mut Command| {
            let output = command.current_dir(directory.path()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let git = |line: &str| run(&mut workspace.command(&format!("git {line}")));
        let version = |profile| {
            let variables = [("CARGO_PKG_VERSION", "7.8.9"), ("PROFILE", profile)];
            let output = run(Command::new(&script).envs(variables).env_remove("ZABRA_OMIT_COMMIT"));
            output.rsplit_once("VERSION_WITH_COMMIT=").unwrap().1.trim_end().to_owned()
        };
        fs::write(directory.path().join("Cargo.toml"), "").unwrap();
        git("init --quiet");
        git("-c user.name=test -c user.email=test@localhost commit --allow-empty --no-gpg-sign -m first");
        assert_eq!(version("release"), "7.8.9");

        git("add Cargo.toml");
        assert_eq!(version("release"), format!("7.8.9 ({})", &git("rev-parse HEAD")[..8]));
        assert_eq!(version("debug"), "7.8.9");
    }

    #[test]
    fn release_date_is_found_in_the_source() {
        let source = read(&Workspace::open().unwrap(), DATE_FILE).unwrap();
        assert!(with_date(&source, "2099-01-02").unwrap().contains("= \"2099-01-02 00:00 UTC\";\n"));
    }
}
