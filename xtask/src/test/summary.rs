//! Adds up the results that `cargo test` prints separately for each test binary, and names what did not run.

use std::fmt;

#[derive(Debug, Default)]
pub(super) struct Summary {
    passed: u64,
    failed: u64,
    failed_names: Vec<String>,
    /// The indented lines after the latest `failures:`. The last such list before a result names the tests.
    list: Option<Vec<String>>,
}

impl Summary {
    /// Reads one line of the tests' stdout.
    pub(super) fn read(&mut self, line: &str) {
        if let Some(result) = line.strip_prefix("test result: ") {
            let words: Vec<_> = result.split([' ', ';']).collect();
            let count = |label| words.windows(2).find(|pair| pair[1] == label)?[0].parse::<u64>().ok();
            self.passed += count("passed").unwrap_or(0);
            self.failed += count("failed").unwrap_or(0);
            self.failed_names.extend(self.list.take().unwrap_or_default());
        } else if line == "failures:" {
            self.list = Some(Vec::new());
        } else if let (Some(list), Some(name)) = (&mut self.list, line.strip_prefix("    ")) {
            list.push(name.to_owned());
        }
    }

    pub(super) fn has_run_a_test(&self) -> bool {
        self.passed + self.failed > 0
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.failed_names.iter().try_for_each(|name| writeln!(f, "FAILED {name}"))?;
        write!(f, "tests: {} passed, {} failed", self.passed, self.failed)
    }
}

/// Returns a line for each kind of test that did not run, with the command that runs it.
pub(super) fn left_out(slow: usize, ignored: usize) -> String {
    let kinds = [
        (slow, "slow integration tests; run `cargo xtask test --all`"),
        (
            ignored,
            "tests that need ZooKeeper, root or other programs, or take long; `.ci/install long` and \
             `cargo xtask long --force external` run most of them",
        ),
    ];
    kinds
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, kind)| format!("left out: {count} {kind}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(output: &str) -> Summary {
        let mut summary = Summary::default();
        output.lines().for_each(|line| summary.read(line));
        summary
    }

    #[test]
    fn results_of_all_binaries_are_added_and_failed_tests_are_named() {
        let output = "\
test result: ok. 20 passed; 0 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.01s
failures:

---- log::torn_tail stdout ----
    an indented line of the panic

failures:
    log::torn_tail

test result: FAILED. 3 passed; 1 failed; 0 ignored; 0 measured; 7 filtered out; finished in 1.50s
";
        assert_eq!(summary(output).to_string(), "FAILED log::torn_tail\ntests: 23 passed, 1 failed");
    }

    #[test]
    fn ignored_and_filtered_tests_have_not_run() {
        let output =
            "test result: ok. 0 passed; 0 failed; 1 ignored; 0 measured; 9 filtered out; finished in 0.00s";
        assert!(!summary(output).has_run_a_test());
    }

    #[test]
    fn slow_tests_are_mentioned_only_if_they_were_left_out() {
        assert!(left_out(7, 3).starts_with("left out: 7 slow integration tests"));
        assert!(left_out(7, 3).contains("`cargo xtask test --all`\nleft out: 3 tests that need ZooKeeper"));
        assert!(!left_out(0, 3).contains("slow"));
    }
}
