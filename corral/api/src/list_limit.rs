//! Stops a list that holds the state cache for too long, or whose response would be too large.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use serde_json::Value;

/// How many rows a list may process however long they take. A short list is slow only on a busy machine, where repeating
/// it would not help.
const FREE_ROWS: usize = 16;

/// The time and the memory that a list has for its rows. The default has no limits, and clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListLimit(Arc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    ends: Option<Instant>,
    bytes_max: Option<usize>,
    rows: AtomicUsize,
    bytes: AtomicUsize,
    is_late: AtomicBool,
}

impl ListLimit {
    pub(crate) fn new(ends: Option<Instant>, bytes_max: Option<usize>) -> Self {
        Self(Arc::new(Progress { ends, bytes_max, ..Progress::default() }))
    }

    /// Returns whether the list may process one more row. If not, the list leaves that row out, and its answer must be
    /// discarded.
    pub(crate) fn allows_row(&self) -> bool {
        let has_free_row = self.0.rows.fetch_add(1, Ordering::Relaxed) < FREE_ROWS;
        if !has_free_row && self.0.ends.is_some_and(|ends| Instant::now() >= ends) {
            self.0.is_late.store(true, Ordering::Relaxed);
        }
        !self.is_late() && !self.is_too_large()
    }

    pub(crate) fn has_size_limit(&self) -> bool {
        self.0.bytes_max.is_some()
    }

    /// Counts a row of the response.
    pub(crate) fn add(&self, row: &Value) {
        if self.has_size_limit() {
            self.0.bytes.fetch_add(encoded_len(row), Ordering::Relaxed);
        }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.0.is_late.load(Ordering::Relaxed)
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.0.bytes_max.is_some_and(|max| self.0.bytes.load(Ordering::Relaxed) > max)
    }
}

/// Estimates the length of a value in XML, which is longer than in JSON.
fn encoded_len(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(encoded_len).sum(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| 2 * name.len() + 5 + encoded_len(value)).sum()
        }
        _ => 8,
    }
}
