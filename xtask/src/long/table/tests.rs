//! Compares the table with the repository, so that a new scenario or a moved file cannot be missed.

mod ignored;

use std::fs;

use clap::{Parser, ValueEnum};

use super::{corral, pieces, project, release_set, zabra};
use crate::Task;
use crate::long::piece::{TIMEOUT, is_within};
use crate::long::record::{self, Record};
use crate::long::{release, select};
use crate::tags::{Suite, nextest};
use crate::workspace::Workspace;

fn workspace() -> Workspace {
    Workspace::open().unwrap()
}

fn read(path: &str) -> String {
    fs::read_to_string(workspace().root().join(path)).unwrap()
}

fn words(groups: &[(&'static str, &'static str)]) -> impl Iterator<Item = &'static str> {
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
fn only_pieces_that_boot_hosts_may_take_longer_than_ten_minutes() {
    for piece in pieces(&workspace()) {
        let is_slow = ["cgroup-v2", "corral/booted", "corral/api-benchmark", "console/corral"]
            .iter()
            .any(|it| is_within(&piece.name, it));
        assert!(piece.timeout <= TIMEOUT || is_slow, "{}", piece.name);
    }
}

#[test]
fn every_script_exists() {
    let workspace = workspace();
    for piece in pieces(&workspace) {
        let program = piece.command.split_whitespace().next().unwrap();
        assert!(!program.contains('/') || workspace.root().join(program).exists(), "{program} is missing");
    }
}

#[test]
fn record_has_only_rows_of_the_table() {
    let workspace = workspace();
    let rows = Record::new(workspace.root(), &pieces(&workspace)).read().unwrap();
    let text = read(record::PATH);
    let names = text.lines().filter_map(|line| line.split(' ').next()).filter(|word| *word != "#");
    assert_eq!(Vec::from_iter(names), Vec::from_iter(rows.keys()), "delete the rows of removed pieces");
}

/// Returns the commits in the changelog's table, newest first.
fn released_commits(changelog: &str) -> impl Iterator<Item = &str> {
    crate::release::releases(changelog).into_iter().map(|(_, commit)| commit).filter(|it| !it.is_empty())
}

fn file_names(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(workspace().root().join(directory)).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn only_the_previous_release_has_a_record_of_its_interfaces() {
    assert_eq!(released_commits(&read("CHANGELOG.md")).next(), Some(release::PREVIOUS.commit));
    assert_eq!(file_names("testing/promises/records"), [release::PREVIOUS.commit]);
}

#[test]
fn every_release_has_stored_data() {
    let stored = file_names("testing/promises/data");
    assert_same(released_commits(&read("CHANGELOG.md")), stored.iter().map(String::as_str));
}

#[test]
fn release_flag_repeats_the_release_set() {
    let Task::Long(args) = Task::parse_from(["xtask", "long", "--release"]) else { unreachable!() };
    let table = pieces(&workspace());
    let selected = select::by_name(&table, &args.names(), None).unwrap().pieces;
    for name in ["external/12", "ensemble/mixed", "corral/guest/boot", "crash"] {
        assert!(selected.iter().any(|piece| piece.name == name), "{name}");
    }
    assert!(args.repeats_passed_pieces());
    assert!(Task::try_parse_from(["xtask", "long", "--release", "sim"]).is_err());
}

#[test]
fn status_requires_the_named_pieces_or_else_the_release_set() {
    for (line, required) in
        [("xtask long --status", release_set()), ("xtask long --status sim", vec!["sim".into()])]
    {
        let Task::Long(args) = Task::parse_from(line.split(' ')) else { unreachable!() };
        assert_eq!(args.required(), required);
    }
}

#[test]
fn status_of_a_release_sees_failures_outside_the_release_set() {
    let Task::Long(args) = Task::parse_from(["xtask", "long", "--status", "--release"]) else {
        unreachable!()
    };
    assert_eq!((args.names(), args.required()), (vec![], release_set()));
}

#[test]
fn budget_keeps_rotating_after_all_pieces_have_passed() {
    let Task::Long(args) = Task::parse_from(["xtask", "long", "--budget", "1h"]) else { unreachable!() };
    assert!(args.repeats_passed_pieces());
}

#[test]
fn only_backup_sweeps_and_steady_runs_are_on_request() {
    for piece in pieces(&workspace()) {
        let areas = ["corral/drills/backup", "corral/drills/restore", "performance/steady"];
        assert_eq!(piece.is_on_request, areas.iter().any(|it| is_within(&piece.name, it)), "{}", piece.name);
    }
}

#[test]
fn drills_of_both_products_get_fresh_seeds() {
    let table = pieces(&workspace());
    let fresh = table.iter().filter(|piece| piece.fresh_seeds > 0 || piece.command.contains("{seed"));
    let [zabra, routines, corral, points, state] =
        Vec::from_iter(fresh.map(|piece| piece.command_with_seeds(500))).try_into().unwrap();
    assert!(zabra.contains("zabra-drills -- --seeds 500..520 "), "{zabra}");
    assert!(routines.contains("zabra-drills -- --seeds 500..508 --routines "), "{routines}");
    assert!(corral.contains("storage.drills --seed 500 --seeds 2 "), "{corral}");
    assert!(points.contains("storage.point_drills --seed 500 --seeds 2 "), "{points}");
    assert!(state.contains("storage.state_drills --seed 500 --seeds 2 "), "{state}");
}

#[test]
fn nextest_fails_if_no_test_matches() {
    for piece in pieces(&workspace()).iter().filter(|piece| piece.command.contains("nextest")) {
        assert!(piece.command.contains(" --no-tests=fail "), "{}", piece.name);
    }
}

#[test]
fn table_has_every_suite_that_the_gate_does_not_run() {
    let table = pieces(&workspace());
    for &suite in Suite::value_variants().iter().filter(|suite| **suite != Suite::Security) {
        let is_run = table.iter().any(|piece| piece.command.contains(&nextest::suite_option(suite)));
        assert!(is_run, "no piece runs the suite {suite:?}; add one to the table");
    }
}

#[test]
fn scripts_reject_a_selection_that_matches_no_test() {
    let workspace = workspace();
    for (line, error) in [
        ("corral/testing/run --list vms.guest absent", "no scenario is named absent"),
        ("corral/testing/run storage.drills --steps vm-backup+crash-daemon@5..3", "ends before it begins"),
        ("testing/kubernetes/run --list chart absent", "no scenario or file named absent"),
        ("testing/interop/run --list --only raw,absent", "no suite named absent"),
        ("testing/interop/java/datadir --kind zabra absent", "no scenario named absent"),
        ("testing/applications/run absent", "invalid choice"),
    ] {
        let output = workspace.command(line).env("PYTHONDONTWRITEBYTECODE", "1").output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(error), "{line}: {stderr}");
    }
}

#[test]
fn table_has_every_default_scenario_of_corrals_rig() {
    let (workspace, listing) = (workspace(), format!("{} --list", corral::RIG));
    let (table, listing) = (pieces(&workspace), workspace.output(&listing).unwrap());
    let names = listing.lines().filter_map(|line| Some(line.split_once(": ")?.0));
    let defaults: Vec<_> = names.filter(|name| !name.ends_with("(on request)")).collect();
    assert!(defaults.len() > 100, "{listing}");
    for name in defaults {
        let is_run = table.iter().any(|piece| piece.command.split(' ').any(|word| word == name));
        assert!(is_run, "no piece runs {name}; add it to the table");
    }
}

#[test]
fn table_has_every_pinned_version_of_restic() {
    let file = read("corral/testing/restic-versions");
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    assert_same(corral::RESTIC_VERSIONS, lines.filter_map(|line| line.split(' ').next()));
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
fn table_has_every_application() {
    let entries = fs::read_dir(workspace().root().join("testing/applications")).unwrap();
    let tests = entries.map(Result::unwrap).filter(|entry| entry.path().join("scenario.py").exists());
    let names: Vec<_> = tests.map(|entry| entry.file_name().into_string().unwrap()).collect();
    assert_same(
        zabra::APPLICATIONS.into_iter().chain([zabra::SHARED_ENSEMBLE]),
        names.iter().map(String::as_str),
    );
}

#[test]
fn table_has_every_kubernetes_scenario_file() {
    let entries = fs::read_dir(workspace().root().join("testing/kubernetes/scenarios")).unwrap();
    let files: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    let names = files.iter().filter_map(|file| file.strip_suffix(".py"));
    assert_same(zabra::KUBERNETES_SCENARIOS, names.filter(|name| !name.starts_with('_')));
}

#[test]
fn table_and_readme_have_every_fuzz_target() {
    let (manifest, readme) = (read("fuzz/Cargo.toml"), read("fuzz/README.md"));
    let declared =
        || manifest.lines().filter_map(|line| line.strip_circumfix("path = \"fuzz_targets/", ".rs\""));
    let table = pieces(&workspace());
    assert_same(table.iter().filter_map(|piece| piece.name.strip_prefix("fuzz/")), declared());
    let first_cells = readme.lines().filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    assert_same(first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)), declared());
}

#[test]
fn table_has_every_console_test() {
    let files = file_names("testing/console");
    assert_same(project::CONSOLE_TESTS, files.iter().filter_map(|file| file.strip_suffix(".test.mjs")));
}

#[test]
fn readme_states_the_rust_version_of_each_product_crate() {
    let (workspace, readme) = (workspace(), read("README.md"));
    let products = workspace.product_packages();
    for package in workspace.metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        let is_stated = |version| readme.contains(&format!(") {version} or later"));
        assert!(
            !products.contains(&name) || package["rust_version"].as_str().is_some_and(is_stated),
            "{name}"
        );
    }
}
