//! Runs pieces and records their results.
//!
//! Pieces run one at a time, because most have internal timeouts that a busy machine would exceed.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};

use super::crates::Crates;
use super::inputs::Inputs;
use super::piece::{self, Piece};
use super::prepare::{self, Builds};
use super::process::{Ending, Supervisor};
use super::record::{Outcome, Record, Row};
use super::report::minutes;
use crate::workspace::Workspace;

#[derive(Debug)]
pub(super) struct Runner<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) crates: &'a Crates,
    pub(super) record: &'a Record,
    pub(super) supervisor: &'a Supervisor,
    pub(super) budget: Option<Duration>,
    /// Whether to repeat the pieces that have passed with their current inputs.
    pub(super) force: bool,
}

/// A piece that this run should execute.
struct Due<'a> {
    piece: &'a Piece,
    /// The input hash at the start of the run. Shared builds are valid only for these inputs.
    hash: String,
    previous: Option<Row>,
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
        let (mut builds, mut passed, mut left_over, mut problems) = (Builds::default(), 0, 0, Vec::new());
        for (item, number) in due.iter().zip(1..) {
            let name = item.piece.name.as_str();
            if !self.fits(item, started) {
                left_over += 1;
                continue;
            }
            eprintln!("\n== {name} ({number} of {})", due.len());
            match self.run_and_record(item, &mut builds, started)? {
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
        eprintln!(
            "{passed} passed in {time}, {current} already up to date, {left_over} left for a later run"
        );
        let names: Vec<_> = problems.iter().map(|(name, _)| *name).collect();
        ensure!(names.is_empty(), "not all pieces passed; rerun with `cargo xtask long {}`", names.join(" "));
        Ok(())
    }

    fn due<'p>(&self, pieces: &[&'p Piece]) -> Result<Vec<Due<'p>>> {
        let (inputs, mut rows) = (Inputs::read(self.workspace, self.crates)?, self.record.read()?);
        let mut due = Vec::new();
        for piece in pieces {
            let (hash, previous) = (inputs.hash(piece)?, rows.remove(&piece.name));
            if self.force || !previous.as_ref().is_some_and(|row| row.passed_with(&hash)) {
                due.push(Due { piece, hash, previous });
            }
        }
        if self.budget.is_some() {
            // A piece without a row sorts first.
            due.sort_by_key(|item| item.previous.as_ref().map(|row| row.ended));
        }
        Ok(due)
    }

    fn fits(&self, item: &Due, started: Instant) -> bool {
        // The table aims at half the timeout, which is therefore the estimate for a piece that never ran.
        let estimate = item.previous.as_ref().and_then(|row| row.duration).unwrap_or(item.piece.timeout / 2);
        self.budget.is_none_or(|budget| started.elapsed() + estimate <= budget)
    }

    fn run_and_record(&self, item: &Due, builds: &mut Builds, started: Instant) -> Result<Verdict> {
        let name = &item.piece.name;
        if !self.has_same_inputs(item)? {
            return Ok(Verdict::Problem("skipped: its inputs changed after this run began".into()));
        }
        let commit = self.workspace.output("git rev-parse --short=8 HEAD")?.trim().to_owned();
        let attempt = self.attempt(item, builds, started);
        ensure!(
            !self.supervisor.is_interrupted(),
            "interrupted during {name}; the earlier results are recorded, so run the command again to continue"
        );
        let is_unchanged = self.has_same_inputs(item)?;
        if !is_unchanged {
            // The builds may contain the change, even if it is undone before the next piece.
            *builds = Builds::default();
        }
        let Some(Attempt { outcome, duration, problem }) = attempt else { return Ok(Verdict::OverBudget) };
        let row = Row {
            commit,
            hash: is_unchanged.then(|| item.hash.clone()),
            outcome,
            duration: duration.or(item.previous.as_ref().and_then(|row| row.duration)),
            ended: SystemTime::now(),
        };
        self.record.write(name, row)?;
        Ok(match problem {
            Some(problem) => Verdict::Problem(problem),
            None if !is_unchanged => Verdict::Problem("outdated: its inputs changed while it ran".into()),
            None => {
                eprintln!("== {name} passed in {}", minutes(duration.unwrap_or_default()));
                Verdict::Passed
            }
        })
    }

    fn has_same_inputs(&self, item: &Due) -> Result<bool> {
        Ok(Inputs::read(self.workspace, self.crates)?.hash(item.piece)? == item.hash)
    }

    /// Returns `None` if the piece was interrupted, or if its builds left too little of the budget.
    fn attempt(&self, item: &Due, builds: &mut Builds, started: Instant) -> Option<Attempt> {
        let piece = item.piece;
        let not_started =
            |outcome, problem| Some(Attempt { outcome, duration: None, problem: Some(problem) });
        if let Err(error) = prepare::check_prerequisites(self.workspace, self.supervisor, piece) {
            return not_started(Outcome::NotRun, format!("not run: {error:#}"));
        }
        let prepared = match builds.prepare(self.workspace, piece) {
            Ok(prepared) => prepared,
            Err(error) => return not_started(Outcome::Failed, format!("FAILED: {error:#}")),
        };
        if !self.fits(item, started) {
            return None;
        }
        let began = Instant::now();
        let (outcome, problem) =
            match self.supervisor.run(&mut piece::command(&prepared, &piece.command), piece.timeout) {
                Ok(Ending::Exited(status)) if status.success() => (Outcome::Passed, None),
                Ok(Ending::Exited(status)) => (Outcome::Failed, Some(format!("FAILED with {status}"))),
                Ok(Ending::TimedOut) => {
                    (Outcome::TimedOut, Some(format!("TIMED OUT after {}", minutes(piece.timeout))))
                }
                Ok(Ending::Interrupted) => return None,
                Err(error) => return not_started(Outcome::Failed, format!("FAILED: {error:#}")),
            };
        Some(Attempt { outcome, duration: Some(began.elapsed()), problem })
    }
}
