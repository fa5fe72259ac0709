//! The output of `--list` and `--status`.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::inputs::Inputs;
use super::piece::{self, Piece};
use super::record::{Outcome, Rows};
use crate::workspace::{self, Workspace};

pub(super) fn list(out: &mut impl Write, workspace: &Workspace, pieces: &[&Piece]) -> Result<()> {
    for piece in pieces {
        let command = workspace::line(&piece::command(workspace, &piece.command));
        let command = command.replace(&format!("{}/", workspace.root().display()), "");
        writeln!(out, "{:<40} {}  {command}", piece.name, minutes(piece.timeout))?;
    }
    Ok(())
}

/// Prints the state of each piece. Fails unless all have passed with their current inputs.
pub(super) fn status(out: &mut impl Write, pieces: &[&Piece], rows: &Rows, inputs: &Inputs) -> Result<()> {
    let mut due = 0;
    for piece in pieces {
        let Some(row) = rows.get(&piece.name) else {
            due += 1;
            writeln!(out, "{:<40} {}", piece.name, Outcome::NotRun.name())?;
            continue;
        };
        let is_current = row.passed_with(&inputs.hash(piece)?);
        due += usize::from(!is_current);
        let state =
            if row.outcome == Outcome::Passed && !is_current { "outdated" } else { row.outcome.name() };
        let duration = row.duration.map(minutes).unwrap_or_default();
        let ended = humantime::format_rfc3339_seconds(row.ended);
        writeln!(out, "{:<40} {state:<9} {duration:>6}  {}  {ended}", piece.name, row.commit)?;
    }
    let all = pieces.len();
    ensure!(
        due == 0,
        "{due} of {all} pieces have not passed with their current inputs; repeat the command without --status to run them"
    );
    Ok(writeln!(out, "all {all} pieces have passed with their current inputs")?)
}

pub(super) fn minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
