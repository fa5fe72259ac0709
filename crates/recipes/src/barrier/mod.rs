//! Two barrier recipes. The simple barrier blocks processes until its znode is removed. The double barrier
//! makes a group of processes wait for each other on both entry and exit.
//!
//! Both use the same znodes as Curator and kazoo, so programs using any of the three libraries can share a
//! barrier.

mod double;
mod single;

pub use double::{DoubleBarrier, Entered};
pub use single::Barrier;
