//! Rebuilds the tree as of a zxid or a time from snapshots and the transactions after them.
//!
//! Transactions are streamed, so memory is proportional to the tree and not to the length of the history.

mod archived;
mod changes;
mod counters;
mod joined;
mod local;
mod rebuild;
mod replayer;
mod source;
#[cfg(test)]
mod tests;
mod window;

pub use archived::Archived;
pub use changes::{Change, ChangeKind, Event, NodeState, Selection, changes};
pub use counters::later_counters;
pub use joined::Joined;
pub use local::LocalFiles;
pub use rebuild::{Until, rebuild};
pub use replayer::{Replayed, Replayer, walk};
pub use source::{Base, Entry, ReplayError, Source, Visit};
pub use window::{Deletions, Excerpt, Limits, Window};
