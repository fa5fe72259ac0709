//! Selects the tests that run only with `cargo xtask test --all`.

use anyhow::{Context, Result, ensure};

use super::inventory::Binary;

const PATH: &str = "xtask/src/test/slow.txt";

/// Returns the names of the slow tests in `binaries`.
pub(super) fn tests(binaries: &[Binary]) -> Result<Vec<&str>> {
    select(include_str!("slow.txt"), binaries)
}

fn select<'a>(list: &str, binaries: &'a [Binary]) -> Result<Vec<&'a str>> {
    let (mut slow, mut root) = (Vec::new(), None);
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(prefix) = line.strip_prefix("    ") else {
            root = Some(line);
            continue;
        };
        let root = root.with_context(|| format!("{PATH} names {prefix} before any test binary"))?;
        // `--product` builds only some of the binaries.
        let Some(binary) = binaries.iter().find(|binary| binary.root == root) else { continue };
        let before = slow.len();
        slow.extend(binary.tests.iter().map(String::as_str).filter(|name| name.starts_with(prefix)));
        ensure!(slow.len() > before, "no test of {root} starts with {prefix}; remove that line from {PATH}");
    }
    slow.sort_unstable();
    slow.dedup();
    // `--skip` applies to every binary, so it would also leave out another test with the same name.
    slow.retain(|name| {
        binaries.iter().filter(|binary| binary.tests.iter().any(|it| it == name)).count() == 1
    });
    Ok(slow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::Workspace;

    fn binaries() -> [Binary; 2] {
        let binary = |root: &str, tests: &str| Binary {
            root: root.into(),
            tests: tests.split(' ').map(String::from).collect(),
            ..Binary::default()
        };
        [binary("a.rs", "hosts::fail hosts::join vms::hosts::list"), binary("b.rs", "hosts::parse")]
    }

    #[test]
    fn prefix_selects_tests_only_in_its_own_binary() {
        let list = "# A comment\na.rs\n    hosts::\n    hosts::join\n\nunbuilt.rs\n    vms::\n";
        assert_eq!(select(list, &binaries()).unwrap(), ["hosts::fail", "hosts::join"]);
    }

    #[test]
    fn name_that_two_binaries_have_is_not_skipped() {
        let mut binaries = binaries();
        binaries[1].tests.push("hosts::join".into());
        assert_eq!(select("a.rs\n    hosts::\n", &binaries).unwrap(), ["hosts::fail"]);
    }

    #[test]
    fn prefix_without_a_test_is_an_error() {
        let error = select("b.rs\n    vms::\n", &binaries()).unwrap_err().to_string();
        assert!(error.starts_with("no test of b.rs starts with vms::"), "{error}");
    }

    #[test]
    fn list_names_only_integration_tests_that_exist() {
        let workspace = Workspace::open().unwrap();
        for root in include_str!("slow.txt").lines().filter(|line| line.starts_with(char::is_alphabetic)) {
            assert!(root.ends_with("/tests/it/main.rs") && workspace.root().join(root).exists(), "{root}");
        }
    }
}
