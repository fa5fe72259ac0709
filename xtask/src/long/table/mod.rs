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

use super::piece::Piece;
use crate::workspace::Workspace;

pub(super) use project::SEPARATE_WORKSPACES;

/// Returns all pieces, in the order of a plain run.
pub(super) fn pieces(workspace: &Workspace) -> Vec<Piece> {
    [project::pieces(workspace), zabra::pieces(), corral::pieces()].concat()
}
