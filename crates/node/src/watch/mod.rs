//! Watch registration and event delivery.

mod events;
mod paths;
mod recursive;
mod sparse;
mod table;

pub use events::{Deliver, Events};
pub use table::{ConnId, Fired, WatchCursor, WatchKind, WatchOrder, WatchTable};

#[cfg(test)]
mod tests;
