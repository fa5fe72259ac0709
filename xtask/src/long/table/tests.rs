//! Compares the table with the repository, so that a new scenario or a moved file cannot be missed.

use std::fs;

use super::corral::{self, Group};
use super::{LONGER_TIMEOUTS, SEPARATE_WORKSPACES, pieces, project, zabra};
use crate::long::crates::Crates;
use crate::long::inputs::Inputs;
use crate::long::piece::{TIMEOUT, is_within};
use crate::workspace::Workspace;

/// The rounds of `corral/testing/hosts` that its default run leaves out.
const HOSTS_ROUNDS_RUN_BY_HAND: &str =
    "sender_dies receiver_dies cut_while_moving outage storage libvirtd live drain encrypt mixed";

fn workspace() -> Workspace {
    Workspace::open().unwrap()
}

fn read(path: &str) -> String {
    fs::read_to_string(workspace().root().join(path)).unwrap()
}

fn words(groups: &[Group]) -> impl Iterator<Item = &'static str> {
    groups.iter().flat_map(|(_, scenarios)| scenarios.split_whitespace())
}

#[track_caller]
fn assert_same<'a, 'b>(
    in_table: impl IntoIterator<Item = &'a str>,
    in_script: impl IntoIterator<Item = &'b str>,
) {
    let (mut in_table, mut in_script) = (Vec::from_iter(in_table), Vec::from_iter(in_script));
    in_table.sort_unstable();
    in_script.sort_unstable();
    assert_eq!(in_table, in_script, "the table (left) differs from the script (right); update the table");
}

/// Returns the NAME of each function `round_NAME` in a script.
fn rounds(script: &str) -> impl Iterator<Item = &str> {
    script.lines().filter_map(|line| Some(line.strip_prefix("round_")?.split_once("()")?.0))
}

/// Returns the scenarios in the output of `--list`, except for benchmarks and the steps of drills.
fn listed_scenarios(listing: &str) -> impl Iterator<Item = &str> {
    let names = listing.lines().filter_map(|line| Some(line.split_once(": ")?.0));
    names.filter(|name| !name.contains(' ') && !name.starts_with("benchmark."))
}

#[test]
fn every_name_selects_one_piece() {
    let table = pieces(&workspace());
    for piece in &table {
        assert!(!piece.name.is_empty() && !piece.name.contains(char::is_whitespace), "{:?}", piece.name);
        let selected = table.iter().filter(|other| is_within(&other.name, &piece.name)).count();
        assert_eq!(selected, 1, "{}", piece.name);
    }
}

#[test]
fn only_listed_exceptions_exceed_ten_minutes() {
    let table = pieces(&workspace());
    let longer = table.iter().filter(|piece| piece.timeout > TIMEOUT).map(|piece| piece.name.as_str());
    assert_same(LONGER_TIMEOUTS.map(|(name, _)| name), longer);
}

#[test]
fn input_paths_exist_and_include_the_script() {
    let workspace = workspace();
    let crates = Crates::load(&workspace, &SEPARATE_WORKSPACES).unwrap();
    let inputs = Inputs::read(&workspace, &crates).unwrap();
    for piece in pieces(&workspace) {
        for path in &piece.paths {
            assert!(workspace.root().join(path).exists(), "{path}, an input of {}, is missing", piece.name);
        }
        let files = inputs.files(&piece).unwrap();
        let program = piece.command.split_whitespace().next().unwrap();
        assert!(!program.contains('/') || files.contains(program), "{program} is no input of {}", piece.name);
    }
}

#[test]
fn pieces_depend_only_on_the_files_that_they_use() {
    let workspace = workspace();
    let crates = Crates::load(&workspace, &SEPARATE_WORKSPACES).unwrap();
    let (inputs, table) = (Inputs::read(&workspace, &crates).unwrap(), pieces(&workspace));
    for (name, file, is_input) in [
        ("drills/000-019", "crates/archive/src/lib.rs", true),
        ("drills/000-019", "corral/model/src/lib.rs", false),
        ("corral/guest/uefi", "packaging/corral/corral.conf", true),
        ("corral/guest/uefi", "docs/corral/install.md", false),
        ("rust-only", "docs/corral/install.md", true),
        ("rust-only", "CONTRIBUTING.md", false),
        ("sim/prove", "testing/sim/README.md", false),
        ("tools/xtask", "corral/testing/guest", true),
        ("tools/xtask", "corral/testing/networks/guests.py", true),
    ] {
        let piece = table.iter().find(|piece| piece.name == name).unwrap();
        assert_eq!(inputs.files(piece).unwrap().contains(file), is_input, "{file} for {name}");
    }
}

#[test]
fn table_has_every_round_of_corrals_shell_scripts() {
    assert_same(corral::GUEST_ROUNDS.split_whitespace(), rounds(&read("corral/testing/guest")));
    assert_same(words(&corral::MOVES_ROUNDS), rounds(&read("corral/testing/moves")));
    let hosts = words(&corral::HOSTS_ROUNDS).chain(HOSTS_ROUNDS_RUN_BY_HAND.split_whitespace());
    assert_same(hosts, rounds(&read("corral/testing/hosts")));
}

#[test]
fn table_has_every_network_and_storage_scenario() {
    let listing = workspace().output("corral/testing/network --list").unwrap();
    assert_same(words(&corral::NETWORK_SCENARIOS), listed_scenarios(&listing));
    let listing = workspace().output("corral/testing/storage/run --list").unwrap();
    assert_same(words(&corral::STORAGE_SCENARIOS), listed_scenarios(&listing));
}

#[test]
fn every_interop_suite_is_in_one_piece() {
    let all = workspace().output("testing/interop/run --list").unwrap();
    let list = |(_, only)| workspace().output(&format!("testing/interop/run --list --only {only}")).unwrap();
    assert_same(zabra::INTEROP_SUITES.map(list).concat().lines(), all.lines());
}

#[test]
fn table_has_every_clickhouse_check() {
    let script = read("testing/interop/clickhouse/run");
    let checks = script.split_once("checks = {").unwrap().1.split_once('}').unwrap().0;
    assert_same(words(&zabra::CLICKHOUSE_CHECKS), checks.split('"').skip(1).step_by(2));
}

#[test]
fn table_has_every_console_test() {
    let entries = fs::read_dir(workspace().root().join("testing/console")).unwrap();
    let files: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert_same(project::CONSOLE_TESTS, files.iter().filter_map(|file| file.strip_suffix(".test.mjs")));
}

#[test]
fn minimum_rust_versions_match_the_readme_and_manifests() {
    assert!(read("README.md").contains(&format!("{} or later", project::PRODUCTS_RUST)));
    for package in workspace().metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        if project::LIBRARIES.contains(&name) {
            assert_eq!(package["rust_version"], project::LIBRARIES_RUST, "{name}");
        } else if ["zabra", "corral"].contains(&name) {
            assert_eq!(package["rust_version"], project::PRODUCTS_RUST, "{name}");
        }
    }
}
