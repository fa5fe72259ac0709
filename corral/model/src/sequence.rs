//! The order in which records were created, whatever the clocks showed.

use serde::{Deserialize, Serialize};

/// The position of a record among those with which it competes for "latest" or for retention.
///
/// The position is the record's time, unless an earlier record has that position or a later one. Only then does the record
/// store a sequence. Records of release 0.1.5 therefore keep their order by time, and precede all that are created later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Sequence(pub i64);

impl Sequence {
    /// Returns the position of a record from its time and its stored sequence.
    pub fn of(time_ms: i64, stored: Option<Self>) -> Self {
        stored.map_or(Self(time_ms), |stored| stored.max(Self(time_ms)))
    }

    /// Returns the sequence that a new record with this time must store in order to follow all `earlier` ones.
    pub fn after(earlier: impl IntoIterator<Item = Self>, time_ms: i64) -> Option<Self> {
        earlier.into_iter().max().filter(|last| last.0 >= time_ms).map(|last| Self(last.0.saturating_add(1)))
    }
}
