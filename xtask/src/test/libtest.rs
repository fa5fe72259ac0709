//! Runs the test binaries on a machine without nextest.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::{iter, thread, vec};

use anyhow::{Context, Result};

use super::summary::Summary;
use crate::workspace;

/// A part of libtest's warning about a test that may hang.
const STILL_RUNNING: &str = "has been running for over";

/// Commands, each with the title of its output.
pub(super) type Queue = Vec<(String, Command)>;

/// The commands of a run, divided as nextest would divide their tests.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// These run first, one at a time.
    pub(super) exclusive: Queue,
    /// These run one at a time, beside the parallel ones.
    pub(super) serial: Queue,
    pub(super) parallel: Queue,
}

/// Runs the commands, `lanes` parallel ones at a time, and prints the output of each below its title. Returns the results,
/// and whether all commands have succeeded.
pub(super) fn run(plan: Plan, lanes: usize) -> Result<(Summary, bool)> {
    let is_alone = plan.parallel.is_empty() || (lanes == 1 && plan.serial.is_empty());
    let [exclusive, serial, parallel] =
        [plan.exclusive, plan.serial, plan.parallel].map(|queue| Mutex::new(queue.into_iter()));
    let mut results = run_lane(&exclusive, true)?;
    thread::scope(|scope| -> Result<()> {
        let queues = iter::repeat_n(&parallel, lanes).chain([&serial]);
        for handle in Vec::from_iter(queues.map(|queue| scope.spawn(move || run_lane(queue, is_alone)))) {
            results.extend(handle.join().unwrap_or_else(|it| std::panic::resume_unwind(it))?);
        }
        Ok(())
    })?;
    let mut summary = Summary::default();
    results.iter().flat_map(|(output, _)| output.lines()).for_each(|line| summary.read(line));
    Ok((summary, results.iter().all(|(_, is_success)| *is_success)))
}

/// Runs one command of `queue` after the other, until it is empty.
fn run_lane(queue: &Mutex<vec::IntoIter<(String, Command)>>, is_alone: bool) -> Result<Vec<(String, bool)>> {
    iter::from_fn(|| queue.lock().unwrap_or_else(PoisonError::into_inner).next())
        .map(|(title, mut command)| run_one(&title, &mut command, is_alone))
        .collect()
}

/// Returns a command's stdout, and whether it has succeeded. Unless `is_alone`, the output is printed in one piece.
fn run_one(title: &str, command: &mut Command, is_alone: bool) -> Result<(String, bool)> {
    let mut output = format!("Running {title}\n");
    if is_alone {
        write!(io::stdout(), "{output}")?;
    }
    let mut child =
        command.stdout(Stdio::piped()).spawn().with_context(|| workspace::cannot_start(command))?;
    for line in BufReader::new(child.stdout.take().context("the tests have no stdout")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned() + "\n";
        if is_alone || line.contains(STILL_RUNNING) {
            write!(io::stdout(), "{line}")?;
        }
        output += &line;
    }
    let status = child.wait()?;
    if !is_alone {
        write!(io::stdout(), "{output}")?;
    }
    if !status.success() {
        eprintln!("error: {title} failed with {status}");
    }
    Ok((output, status.success()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> (String, Command) {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        (script.into(), command)
    }

    #[test]
    fn every_binary_runs_and_one_that_crashes_fails_the_run() {
        let passes = || shell("echo 'test result: ok. 2 passed; 0 failed;'");
        for lanes in [1, 2] {
            for (middle, is_success) in [("true", true), ("kill -KILL $$", false)] {
                let parallel = vec![shell(middle), passes()];
                let plan = Plan { exclusive: vec![passes()], serial: vec![passes()], parallel };
                let (summary, has_passed) = run(plan, lanes).unwrap();
                assert_eq!((&*summary.to_string(), has_passed), ("tests: 6 passed, 0 failed", is_success));
            }
        }
    }

    #[test]
    fn exclusive_and_serial_commands_do_not_overlap() {
        let directory = tempfile::tempdir().unwrap();
        let lock = directory.path().join("lock");
        let locks = || shell(&format!("mkdir '{0}' && sleep 0.1 && rmdir '{0}'", lock.display()));
        let plan =
            Plan { exclusive: vec![locks()], serial: vec![locks(), locks()], parallel: vec![shell("true")] };
        assert!(run(plan, 2).unwrap().1);
    }
}
