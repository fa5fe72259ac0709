//! Stops a list that holds the state cache for too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

/// How many rows a list may process however long they take. A short list is slow only on a busy machine, where repeating
/// it would not help.
const FREE_ROWS: usize = 16;

/// The time that a list has for filtering and rendering its rows. The default has no end, and clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeLimit(Option<Arc<Progress>>);

#[derive(Debug)]
struct Progress {
    ends: Instant,
    rows: AtomicUsize,
    is_exceeded: AtomicBool,
}

impl TimeLimit {
    pub(crate) fn until(ends: Instant) -> Self {
        Self(Some(Arc::new(Progress { ends, rows: 0.into(), is_exceeded: false.into() })))
    }

    /// Returns whether the list may process one more row. If not, the list leaves that row out.
    pub(crate) fn allows_row(&self) -> bool {
        let Some(progress) = &self.0 else { return true };
        if progress.rows.fetch_add(1, Ordering::Relaxed) >= FREE_ROWS && Instant::now() >= progress.ends {
            progress.is_exceeded.store(true, Ordering::Relaxed);
        }
        !self.is_exceeded()
    }

    /// Returns whether rows were left out, so that the list's answer must be discarded.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.0.as_ref().is_some_and(|progress| progress.is_exceeded.load(Ordering::Relaxed))
    }
}
