//! Runs the test binaries on a machine without nextest.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;

use anyhow::{Context, Result};

use super::summary::Summary;
use crate::workspace;

/// A part of libtest's warning about a test that may hang.
const STILL_RUNNING: &str = "has been running for over";

/// Runs `commands`, `lanes` of them at a time, and prints the output of each below its title. Returns the results, and
/// whether all commands have succeeded.
pub(super) fn run(commands: Vec<(String, Command)>, lanes: usize) -> Result<(Summary, bool)> {
    let queue = Mutex::new(commands.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let lane = || -> Result<Vec<(String, bool)>> {
        std::iter::from_fn(next)
            .map(|(title, mut command)| run_one(&title, &mut command, lanes == 1))
            .collect()
    };
    let (mut summary, mut has_passed) = (Summary::default(), true);
    thread::scope(|scope| {
        for handle in Vec::from_iter((0..lanes).map(|_| scope.spawn(lane))) {
            for (output, is_success) in handle.join().unwrap_or_else(|it| std::panic::resume_unwind(it))? {
                output.lines().for_each(|line| summary.read(line));
                has_passed &= is_success;
            }
        }
        Ok((summary, has_passed))
    })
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
                let (summary, has_passed) =
                    run(vec![passes(), shell(middle), passes(), passes()], lanes).unwrap();
                assert_eq!((&*summary.to_string(), has_passed), ("tests: 6 passed, 0 failed", is_success));
            }
        }
    }
}
