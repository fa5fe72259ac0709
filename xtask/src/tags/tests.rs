use std::fs;
use std::path::Path;

use anyhow::Result;

use super::{Suite, Tag, Tags, nextest, scan};
use crate::workspace::Workspace;

const ROOT: &str = "a/tests/it/main.rs";

/// Reads the file `path` of the package `a`.
fn read(path: &str, text: &str) -> Result<Tags> {
    let directory = if path.starts_with("a/src/") { "a/src" } else { "a/tests" };
    scan::file("a", Path::new(directory), Path::new(path), text).map(Tags)
}

#[test]
fn nextest_config_is_up_to_date() {
    let workspace = Workspace::open().unwrap();
    let old = fs::read_to_string(workspace.root().join(nextest::PATH)).unwrap();
    let new = nextest::config(&old, &Tags::read(&workspace).unwrap()).unwrap();
    assert!(new == old, "{} is outdated; run `cargo xtask test`, and commit the file", nextest::PATH);
}

#[test]
fn tag_of_a_file_applies_to_its_module_in_its_own_binary() {
    for path in ["a/tests/it/hosts.rs", "a/tests/it/hosts/mod.rs"] {
        let tags = read(path, "//! Hosts.\n//!\n//! Test tags: slow\n").unwrap();
        assert!(tags.has(Tag::Slow, ROOT, "hosts::join") && tags.has(Tag::Slow, ROOT, "hosts::faults::kill"));
        assert!(!tags.has(Tag::Slow, ROOT, "hosts_join") && !tags.has(Tag::Slow, ROOT, "vms::hosts::join"));
        assert!(!tags.has(Tag::Slow, "a/src/lib.rs", "hosts::join"));
        assert!(!tags.has(Tag::Serial, ROOT, "hosts::join"));
    }
}

#[test]
fn tag_of_a_root_file_applies_to_the_whole_binary() {
    for root in [ROOT, "a/tests/sound.rs", "a/src/lib.rs"] {
        assert!(read(root, "//! Test tags: serial").unwrap().has(Tag::Serial, root, "any::test"), "{root}");
    }
}

#[test]
fn tag_applies_only_to_the_next_item() {
    for (item, name) in [
        ("#[tokio::test]\n// A reason.\nasync fn join() {", "hosts::join"),
        ("pub(crate) mod faults {", "hosts::faults::kill"),
        ("    bodies::join,", "hosts::zabra::join"),
    ] {
        let text = format!("// Test tags: slow, exclusive\n{item}\n#[test]\nfn rejoin() {{}}");
        let tags = read("a/tests/it/hosts.rs", &text).unwrap();
        assert!(tags.has(Tag::Slow, ROOT, name) && tags.has(Tag::Exclusive, ROOT, name), "{item}");
        assert!(!tags.has(Tag::Slow, ROOT, "hosts::rejoin"), "{item}");
    }
}

#[test]
fn name_makes_only_an_integration_test_serial() {
    let is_serial = |root| Tags(Vec::new()).has(Tag::Serial, root, "ensemble_elects");
    assert!(is_serial(ROOT) && !is_serial("a/src/lib.rs"));
}

#[test]
fn unknown_or_misplaced_tag_is_an_error() {
    for (text, expected) in [
        ("//! Test tags: serail", "unknown tag `serail`"),
        ("//! Test tags:", "unknown tag ``"),
        ("//! Test tags: suite=cehp", "unknown suite `cehp`; use one of external, security"),
        ("//! Test tags: timeout=90s", "give the timeout in minutes"),
        ("//! Test tags: timeout=0m", "give the timeout in minutes"),
        ("//! test tag: serial", "start the comment with"),
        ("//! Test tags: slow", "unit tests always run"),
        ("// Test tags: serial\n\nfn join() {}", "no test or module follows"),
    ] {
        let error = format!("{:#}", read("a/src/hosts.rs", text).unwrap_err());
        assert!(error.starts_with(&format!("a/src/hosts.rs:1: {expected}")), "{error}");
    }
}

#[test]
fn tag_of_a_function_must_apply_to_exactly_one_test() {
    let tags = read(ROOT, "// Test tags: slow\nfn join() {}").unwrap();
    let error = |tests: &[(&str, &str)]| tags.check(tests).unwrap_err().to_string();
    tags.check(&[(ROOT, "join"), (ROOT, "leave")]).unwrap();
    tags.check(&[("other/tests/it/main.rs", "leave")]).unwrap();
    assert!(error(&[(ROOT, "leave")]).starts_with("a/tests/it/main.rs:1: the tags apply to no test"));
    assert!(error(&[(ROOT, "join"), (ROOT, "hosts::join")]).contains("several tests"));
}

#[test]
fn suite_of_a_test_replaces_that_of_its_module() {
    let text = "//! Test tags: suite=voters\n// Test tags: serial, suite=emergencies\nfn restore() {}";
    let tags = read("a/tests/it/voters.rs", text).unwrap();
    let filter = |suite| nextest::filter(&tags, Tag::Suite(suite));
    let restore = "test(/^voters::(.*::)?restore$/)";
    assert_eq!(
        filter(Suite::Voters),
        format!("package(a) & kind(test) & test(/^voters::/)\n    & !{restore}")
    );
    assert_eq!(filter(Suite::Emergencies), format!("package(a) & kind(test) & {restore}"));
    assert_eq!(filter(Suite::Ceph), "none()");
}
