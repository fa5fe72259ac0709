//! Runs an operation under callgrind.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::operations::{COUNT_MAX, COUNT_MIN, Operation};

/// The cost of one operation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Cost {
    /// The number of instructions.
    pub(crate) instructions: u64,
    /// The number of allocations and reallocations.
    pub(crate) allocations: f64,
}

impl Cost {
    /// Returns whether this cost is a regression from the baseline `known`: over `tolerance` percent more
    /// instructions, or over 0.05 more allocations per operation. The allocation margin allows for occasional
    /// table growth.
    pub(crate) fn exceeds(self, known: Self, tolerance: f64) -> bool {
        self.instructions as f64 > known.instructions as f64 * (1.0 + tolerance / 100.0)
            || self.allocations > known.allocations + 0.05
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} instructions and {:.2} allocations", self.instructions, self.allocations)
    }
}

/// Counts instructions with callgrind.
#[derive(Debug)]
pub(crate) struct Counter {
    program: PathBuf,
    dir: PathBuf,
    /// The temporary profile directory, removed on drop. `None` if the profiles are kept.
    _temp: Option<TempDir>,
}

/// The total instructions and allocations of one run under callgrind.
struct Run {
    instructions: u64,
    allocations: u64,
}

impl Counter {
    /// Creates a counter that keeps its profiles in `keep`, if given. Fails if valgrind is not installed.
    pub(crate) fn new(keep: Option<&Path>) -> Result<Self, String> {
        let found = Command::new("valgrind").arg("--version").output();
        if !found.is_ok_and(|output| output.status.success()) {
            return Err("VALGRIND IS MISSING, NOTHING WAS COUNTED OR CHECKED: \
                        install it (apt-get install valgrind) and try again"
                .to_owned());
        }
        let program =
            std::env::current_exe().map_err(|error| format!("cannot find this program's path: {error}"))?;
        let (dir, temp) = match keep {
            Some(dir) => {
                std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
                (dir.to_owned(), None)
            }
            None => {
                let temp = tempfile::tempdir()
                    .map_err(|error| format!("cannot create a directory for profiles: {error}"))?;
                (temp.path().to_owned(), Some(temp))
            }
        };
        Ok(Self { program, dir, _temp: temp })
    }

    /// Returns the instructions and allocations per operation. They are computed from the difference between
    /// a long and a short run, so that setup costs cancel out.
    pub(crate) fn count(&self, operation: &Operation) -> Result<Cost, String> {
        let (short, long) = (self.run(operation, COUNT_MIN)?, self.run(operation, COUNT_MAX)?);
        let count = u64::from(COUNT_MAX - COUNT_MIN);
        Ok(Cost {
            instructions: long.instructions.saturating_sub(short.instructions) / count,
            allocations: long.allocations.saturating_sub(short.allocations) as f64 / count as f64,
        })
    }

    fn run(&self, operation: &Operation, count: u32) -> Result<Run, String> {
        let profile = self.dir.join(format!("{}-{count}.callgrind", operation.name));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let output = Command::new("valgrind")
            .args(["--quiet", "--tool=callgrind"])
            .arg(format!("--callgrind-out-file={}", profile.display()))
            .arg(&self.program)
            .args(["drive", operation.name, &count.to_string()])
            // Clear the environment, because it is stored on the stack: different variables would shift the
            // memory layout and change the instruction count.
            .env_clear()
            .env("PATH", path)
            .output()
            .map_err(|error| format!("cannot start valgrind: {error}"))?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{} failed under valgrind: {stderr}", operation.name));
        }
        let text = std::fs::read_to_string(&profile)
            .map_err(|error| format!("the profile {} cannot be read: {error}", profile.display()))?;
        let instructions = total(&text).ok_or_else(|| format!("{} contains no total", profile.display()))?;
        let allocations = stdout
            .trim()
            .parse()
            .map_err(|error| format!("{} printed no allocation count: {error}", operation.name))?;
        Ok(Run { instructions, allocations })
    }
}

/// Returns the total instruction count of a profile.
fn total(profile: &str) -> Option<u64> {
    let of = |key| profile.lines().find_map(|line| line.strip_prefix(key)?.trim().parse().ok());
    of("totals:").or_else(|| of("summary:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instruction_count_is_parsed_from_callgrind_totals_or_summary() {
        let profile =
            "# callgrind format\nversion: 1\nevents: Ir\nsummary: 12\n\nfn=(1) main\n3 4\n\ntotals: 34\n";
        assert_eq!(total(profile), Some(34));
        assert_eq!(total("summary: 12\n"), Some(12));
        assert_eq!(total("events: Ir\n"), None);
    }

    #[test]
    fn regression_is_reported_when_instruction_or_allocation_count_exceeds_its_tolerance() {
        let known = Cost { instructions: 1000, allocations: 2.0 };
        for (instructions, allocations, exceeds) in
            [(1000, 2.0, false), (1030, 2.04, false), (1031, 2.0, true), (1000, 2.06, true), (10, 0.0, false)]
        {
            assert_eq!(Cost { instructions, allocations }.exceeds(known, 3.0), exceeds, "{instructions}");
        }
    }
}
