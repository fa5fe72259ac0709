//! The locks that a connection holds while it handles a batch of requests.

use parking_lot::MutexGuard;
use zabra_tree::Tree;

use crate::state::Core;
use crate::state::database::{Database, TreeReadGuard};
use crate::state::serving::ServingState;
use crate::submit;
use zabra_system::Clock;
use zabra_types::WallTime;

/// The locks that a connection holds while it processes a batch of requests. Each lock is acquired when a
/// request first needs it. Reads need only the tree lock. Writes also need the `serving_state` lock, which
/// must be taken first, so the tree lock is released and retaken when a write follows a read.
pub(super) enum BatchLocks<'a> {
    /// No lock is held yet.
    Nothing,
    /// The tree's read lock.
    Tree(TreeReadGuard<'a>),
    /// The `serving_state` lock, the tree's read lock, and the timestamp for the batch's transactions. The
    /// time is read under the lock, so that later transactions do not get earlier timestamps.
    Serving(MutexGuard<'a, ServingState>, TreeReadGuard<'a>, WallTime),
}

impl<'a> BatchLocks<'a> {
    /// Returns the tree, locking it for reading if necessary.
    pub(super) fn tree(&mut self, db: &'a Database) -> &Tree {
        if matches!(self, Self::Nothing) {
            *self = Self::Tree(db.tree.read());
        }
        match self {
            Self::Tree(tree) | Self::Serving(_, tree, _) => tree,
            Self::Nothing => unreachable!("the tree lock should have just been acquired"),
        }
    }

    /// Releases all locks, and submits any proposals or forwarded requests from this batch.
    pub(super) fn finish(self, core: &Core) {
        if let Self::Serving(serving_state, tree, _) = self {
            drop(tree);
            submit::release_and_notify(core, serving_state);
        }
    }

    /// Returns the serving state and the tree, locking them if necessary, and the timestamp for transactions.
    pub(super) fn serving_state(&mut self, core: &'a Core) -> (&mut ServingState, &Tree, WallTime) {
        if !matches!(self, Self::Serving(..)) {
            *self = Self::Nothing;
            let serving_state = core.serving_state.lock();
            *self = Self::Serving(serving_state, core.db.tree.read(), Clock::wall());
        }
        match self {
            Self::Serving(serving_state, tree, time) => (serving_state, tree, *time),
            Self::Nothing | Self::Tree(_) => unreachable!("the serving lock should have just been acquired"),
        }
    }
}
