//! The output of `--list` and `--status`.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::piece::{self, Piece};
use super::record::{Outcome, Row, Rows};
use super::release::Release;
use super::select::Selection;
use crate::workspace::{self, Workspace};

pub(super) fn list(out: &mut impl Write, workspace: &Workspace, selection: &Selection) -> Result<()> {
    for piece in selection.pieces.iter().chain(&selection.left_out) {
        let command = workspace::line(&piece::command(workspace, &piece.command));
        let command = command.replace(&format!("{}/", workspace.root().display()), "");
        writeln!(out, "{:<40} {}  {command}{}", piece.name, minutes(piece.timeout), remark(piece))?;
    }
    Ok(())
}

/// Prints the state of each piece. Fails if one has failed, or if a piece that `required` names has not passed
/// since `release`.
pub(super) fn status(
    out: &mut impl Write,
    selection: &Selection,
    required: &[String],
    rows: &Rows,
    release: Release,
) -> Result<()> {
    let (mut failed, mut due) = (Vec::new(), Vec::new());
    for piece in selection.pieces.iter().chain(&selection.left_out) {
        let row = rows.get(&piece.name);
        let is_required = selection.pieces.iter().any(|selected| selected.name == piece.name)
            && required.iter().any(|name| piece::is_within(&piece.name, name.trim_end_matches('/')));
        let is_due = is_required && !row.is_some_and(|row| row.passed_since(release));
        if row.is_some_and(Row::has_failed) {
            failed.push(piece.name.as_str());
        } else if is_due {
            due.push(piece.name.as_str());
        }
        let Some(row) = row else {
            writeln!(out, "{:<40} {}{}", piece.name, Outcome::NotRun.name(), remark(piece))?;
            continue;
        };
        let state = if is_due && row.outcome == Outcome::Passed { "due" } else { row.outcome.name() };
        let duration = row.duration.map_or_default(minutes);
        let (commit, ended) = (&row.commit, row.ended);
        writeln!(out, "{:<40} {state:<9} {duration:>6}  {commit}  {ended:.0}{}", piece.name, remark(piece))?;
    }

    let since = format!("since release {} of {}", release.commit, release.date);
    let mut problems = Vec::new();
    if !failed.is_empty() {
        problems.push(format!(
            "{} failed (rerun with `cargo xtask long {}`)",
            failed.len(),
            failed.join(" ")
        ));
    }
    if !due.is_empty() {
        problems.push(format!(
            "{} did not run {since} (run `cargo xtask long {}`)",
            due.len(),
            due.join(" ")
        ));
    }
    ensure!(problems.is_empty(), "of the selected pieces, {}", problems.join(", and "));
    Ok(writeln!(out, "no piece has failed, and none is due {since}")?)
}

fn remark(piece: &Piece) -> &'static str {
    if piece.is_on_request { "  (on request)" } else { "" }
}

pub(super) fn minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
