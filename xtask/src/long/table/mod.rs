//! The table of pieces.
//!
//! A piece should take about five minutes on two slow cores. Divide a longer command by its seeds, rounds or
//! scenarios, and add a test to `tests.rs` that compares the division with the script.

mod common;
mod corral;
mod project;
#[cfg(test)]
mod tests;
mod zabra;

use std::time::Duration;

use super::piece::Piece;
use crate::workspace::Workspace;

pub(super) use project::SEPARATE_WORKSPACES;

/// The only pieces that may take longer than ten minutes, with their timeouts in minutes.
const LONGER_TIMEOUTS: [(&str, u64); 1] = [
    // Each step needs the cloud that the previous steps have left.
    ("corral/tutorial", 40),
];

/// Returns all pieces, in the order of a plain run.
pub(super) fn pieces(workspace: &Workspace) -> Vec<Piece> {
    let mut pieces = [project::pieces(workspace), zabra::pieces(), corral::pieces()].concat();
    for piece in &mut pieces {
        if let Some((_, minutes)) = LONGER_TIMEOUTS.iter().find(|(name, _)| *name == piece.name) {
            piece.timeout = Duration::from_secs(minutes * 60);
        }
    }
    pieces
}
