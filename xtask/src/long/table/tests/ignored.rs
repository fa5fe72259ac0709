//! Compares the ignored tests in the source with those that the pieces select.
//!
//! Reading the source also finds the tests that no build contains, such as those behind a Cargo feature.

use std::collections::{BTreeMap, BTreeSet};

use super::{pieces, read, workspace};
use crate::long::table::common::NEXTEST;

/// Returns the names of the functions with `#[ignore]`. A name that a macro chooses is left out.
fn ignored_functions(source: &str) -> Vec<&str> {
    let (mut names, mut is_ignored) = (Vec::new(), false);
    for line in source.lines().map(str::trim_start) {
        is_ignored |= line.starts_with("#[ignore");
        let function = line.trim_prefix("async ").strip_prefix("fn ");
        if let Some(function) = function.filter(|_| is_ignored) {
            names.extend(function.split('(').next().filter(|name| !name.starts_with('$')));
            is_ignored = false;
        }
    }
    names
}

/// Returns the binary and the path of each test that a piece runs with nextest.
fn selected_tests() -> BTreeSet<String> {
    let workspace = workspace();
    let table = pieces(&workspace);
    let selections: BTreeSet<_> = table
        .iter()
        .filter_map(|piece| piece.command.split_once(NEXTEST)?.1.split(" --partition ").next())
        .filter(|arguments| arguments.contains("--run-ignored"))
        // `nextest list` does not accept this option.
        .map(|arguments| arguments.replace(" --no-capture", ""))
        .collect();
    let list = |arguments| workspace.output(&format!("cargo nextest list --locked -T oneline {arguments}"));
    let listings: String = selections.into_iter().map(|arguments| list(arguments).unwrap()).collect();
    listings.lines().map(String::from).collect()
}

#[test]
fn ignored_functions_are_found_among_other_attributes() {
    let source = "#[test]\nfn a() {}\n#[ignore = \"slow\"]\n#[tokio::test]\nasync fn b() {}\nfn c() {}\n\
                  #[ignore]\nfn $name() {}\nfn d() {}";
    assert_eq!(ignored_functions(source), ["b"]);
}

#[test]
#[ignore = "needs nextest, and builds all tests"]
fn a_piece_selects_every_ignored_test() {
    // The piece that runs this test also runs xtask's other ignored tests.
    let files = workspace().output("git grep -l #\\[ignore -- *.rs :!xtask").unwrap();
    let mut declared: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for file in files.lines() {
        for name in ignored_functions(&read(file)) {
            declared.entry(name.into()).or_default().push(file);
        }
    }
    assert!(declared.len() > 100, "{declared:?}");
    let selected = selected_tests();
    declared.retain(|name, files| {
        selected.iter().filter(|test| test.rsplit([' ', ':']).next() == Some(name)).count() < files.len()
    });
    assert!(declared.is_empty(), "no piece selects these tests; add them to the table: {declared:#?}");
}
