//! Runs pieces and records their results.
//!
//! Pieces run one at a time, because most have internal timeouts that a busy machine would exceed.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jiff::Timestamp;

use super::log::Log;
use super::piece::{self, Piece};
use super::prepare::{self, Builds};
use super::process::{Ending, Supervisor};
use super::record::{Outcome, Record, Row};
use super::release::Release;
use super::report::minutes;
use crate::workspace::Workspace;

#[derive(Debug)]
pub(super) struct Runner<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) record: &'a Record,
    pub(super) supervisor: &'a Supervisor,
    /// The previous release. Results from before it no longer count.
    pub(super) release: Release,
    pub(super) budget: Option<Duration>,
    /// Whether to repeat the pieces that have passed since the release.
    pub(super) force: bool,
}

/// A piece that this run should execute.
struct Due<'a> {
    piece: &'a Piece,
    previous: Option<Row>,
    /// The first of the piece's fresh seeds, if it has any.
    seed: Option<u64>,
}

/// The result of a piece, before it is recorded.
struct Attempt {
    outcome: Outcome,
    /// `None` if the command did not start.
    duration: Option<Duration>,
    /// The reason, unless the piece passed.
    problem: Option<String>,
}

/// The effect of one piece on the run.
enum Verdict {
    Passed,
    OverBudget,
    Problem(String),
}

impl Runner<'_> {
    /// Runs the pieces that are due, also after a failure. Fails if one of them failed or could not run.
    pub(super) fn run(&self, pieces: &[&Piece]) -> Result<()> {
        let started = Instant::now();
        let due = self.due(pieces)?;
        // The pieces share their builds, so a commit during the run does not reach them.
        let commit = self.workspace.output("git rev-parse --short=8 HEAD")?;
        let (mut builds, mut passed, mut left_over, mut problems) = (Builds::default(), 0, 0, Vec::new());
        for (item, number) in due.iter().zip(1..) {
            let name = item.piece.name.as_str();
            if !self.fits(item, started) {
                left_over += 1;
                continue;
            }
            eprintln!("\n== {name} ({number} of {})", due.len());
            match self.run_and_record(item, commit.trim(), &mut builds, started)? {
                Verdict::Passed => passed += 1,
                Verdict::OverBudget => left_over += 1,
                Verdict::Problem(problem) => {
                    eprintln!("== {name} {problem}");
                    problems.push((name, problem));
                }
            }
        }

        eprintln!();
        for (name, problem) in &problems {
            eprintln!("{name} {problem}");
        }
        let (current, time) = (pieces.len() - due.len(), minutes(started.elapsed()));
        eprintln!("{passed} passed in {time}, {left_over} left for a later run");
        if current > 0 {
            let release = self.release.commit;
            eprintln!(
                "{current} skipped that have passed since release {release}; add --force to repeat them"
            );
        }
        let names: Vec<_> = problems.iter().map(|(name, _)| *name).collect();
        ensure!(names.is_empty(), "not all pieces passed; rerun with `cargo xtask long {}`", names.join(" "));
        Ok(())
    }

    fn due<'p>(&self, pieces: &[&'p Piece]) -> Result<Vec<Due<'p>>> {
        let (mut rows, mut due) = (self.record.read()?, Vec::new());
        for piece in pieces {
            let previous = rows.remove(&piece.name);
            if self.force || !previous.as_ref().is_some_and(|row| row.passed_since(self.release)) {
                let seed = (piece.fresh_seeds > 0).then(|| first_seed(previous.as_ref()));
                due.push(Due { piece, previous, seed });
            }
        }
        if self.budget.is_some() {
            // A failure must not wait for a whole rotation. Among the others, a piece without a row sorts first.
            due.sort_by_key(|item| {
                let row = item.previous.as_ref();
                (!row.is_some_and(Row::has_failed), row.map(|row| row.ended))
            });
        }
        Ok(due)
    }

    fn fits(&self, item: &Due, started: Instant) -> bool {
        // The table aims at half the timeout, which is therefore the estimate for a piece that never ran.
        let estimate = item.previous.as_ref().and_then(|row| row.duration).unwrap_or(item.piece.timeout / 2);
        self.budget.is_none_or(|budget| started.elapsed() + estimate <= budget)
    }

    fn run_and_record(
        &self,
        item: &Due,
        commit: &str,
        builds: &mut Builds,
        started: Instant,
    ) -> Result<Verdict> {
        let (name, previous) = (&item.piece.name, item.previous.as_ref());
        let attempt = self.attempt(item, builds, started);
        ensure!(
            !self.supervisor.is_interrupted(),
            "interrupted during {name}; the earlier results are recorded, so run the command again to continue"
        );
        let Some(Attempt { outcome, duration, problem }) = attempt else { return Ok(Verdict::OverBudget) };
        // A machine that cannot run the piece must not erase the result of one that could.
        let keeps_previous = outcome == Outcome::NotRun
            && previous.is_some_and(|row| row.has_failed() || row.passed_since(self.release));
        if !keeps_previous {
            let duration = duration.or(previous.and_then(|row| row.duration));
            let row =
                Row { commit: commit.into(), outcome, duration, ended: Timestamp::now(), seed: item.seed };
            self.record.write(name, row)?;
        }
        if let Some(problem) = problem {
            return Ok(Verdict::Problem(problem));
        }
        eprintln!("== {name} passed in {}", minutes(duration.unwrap_or_default()));
        Ok(Verdict::Passed)
    }

    /// Returns `None` if the piece was interrupted, or if its builds left too little of the budget.
    fn attempt(&self, item: &Due, builds: &mut Builds, started: Instant) -> Option<Attempt> {
        let piece = item.piece;
        let not_started =
            |outcome, problem| Some(Attempt { outcome, duration: None, problem: Some(problem) });
        if let Err(error) = prepare::check_prerequisites(self.workspace, self.supervisor, piece) {
            return not_started(Outcome::NotRun, format!("not run: {error:#}"));
        }
        let prepared = match builds.prepare(self.workspace, self.supervisor, piece) {
            Ok(prepared) => prepared,
            Err(error) => return not_started(Outcome::Failed, format!("FAILED: {error:#}")),
        };
        if !self.fits(item, started) {
            return None;
        }
        if let Some(seed) = item.seed {
            eprintln!("== {} uses {} seeds from {seed} on", piece.name, piece.fresh_seeds);
        }
        let command = piece::command(&prepared, &piece.command_with_seeds(item.seed.unwrap_or_default()));
        let log = match Log::create(self.workspace.target(), &piece.name) {
            Ok(log) => log,
            Err(error) => return not_started(Outcome::NotRun, format!("not run: {error:#}")),
        };
        let began = Instant::now();
        let ending = self.supervisor.run_with(&command, piece.isolation, piece.timeout, Some(&log));
        let (outcome, problem) = match ending {
            Ok(Ending::Exited(status)) if status.success() => (Outcome::Passed, None),
            Ok(Ending::Exited(status)) => (Outcome::Failed, Some(format!("FAILED with {status}"))),
            Ok(Ending::TimedOut) => {
                (Outcome::TimedOut, Some(format!("TIMED OUT after {}", minutes(piece.timeout))))
            }
            Ok(Ending::Interrupted) => return None,
            Err(error) => return not_started(Outcome::Failed, format!("FAILED: {error:#}")),
        };
        let problem = problem.map(|problem| format!("{problem}; its output is in {}", log.path().display()));
        if problem.is_none() {
            log.delete();
        }
        Some(Attempt { outcome, duration: Some(began.elapsed()), problem })
    }
}

/// Returns a random seed, or the seed of the previous run if that failed. New seeds would hide the failure.
fn first_seed(previous: Option<&Row>) -> u64 {
    let failed = previous.filter(|row| row.has_failed()).and_then(|row| row.seed);
    failed.unwrap_or_else(|| RandomState::new().hash_one(()) % 1_000_000_000)
}
