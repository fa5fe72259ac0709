//! Runs named steps and reports the time of each.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// The steps that have run so far.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    finished: Vec<Finished>,
}

#[derive(Debug)]
struct Finished {
    name: String,
    time: Duration,
    passed: bool,
}

impl Steps {
    /// Runs a step and returns whether it passed.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) -> bool {
        eprintln!("\n== {name}");
        let started = Instant::now();
        let result = step();
        let time = started.elapsed();
        match &result {
            Ok(()) => eprintln!("== {name} passed in {}", minutes(time)),
            Err(error) => eprintln!("== {name} FAILED after {}: {error:#}", minutes(time)),
        }
        self.finished.push(Finished { name: name.into(), time, passed: result.is_ok() });
        result.is_ok()
    }

    /// Prints the duration of each step. If a step failed, returns an error with the `cargo xtask` command
    /// that reruns it. `task` is the name of the xtask subcommand.
    pub(crate) fn finish(self, task: &str) -> Result<()> {
        eprintln!();
        for step in &self.finished {
            eprintln!(
                "{:>6}  {}{}",
                minutes(step.time),
                step.name,
                if step.passed { "" } else { "  FAILED" }
            );
        }
        eprintln!("{:>6}  total", minutes(self.finished.iter().map(|step| step.time).sum()));
        let failed: Vec<_> =
            self.finished.iter().filter(|step| !step.passed).map(|step| &*step.name).collect();
        let failed = failed.join(" ");
        ensure!(failed.is_empty(), "{failed} failed; rerun with `cargo xtask {task} {failed}`");
        Ok(())
    }
}

/// Returns a step's command-line name.
pub(crate) fn name_of(step: &impl clap::ValueEnum) -> String {
    step.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}

fn minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_step_fails_the_task_even_if_later_steps_pass() {
        let mut steps = Steps::default();
        assert!(!steps.run("first", || anyhow::bail!("broken")));
        assert!(steps.run("second", || Ok(())));
        let error = steps.finish("long").unwrap_err().to_string();
        assert!(error.ends_with("`cargo xtask long first`"), "{error}");
    }
}
