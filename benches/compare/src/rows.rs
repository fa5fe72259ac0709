//! The rows of the Zabra versus ZooKeeper benchmark table, grouped into parts that run on the same servers.

mod children;
mod ensemble;
mod failover;
mod load;
mod operations;
mod sessions;
mod snapshots;
mod switches;
mod tree;
mod watches;

use crate::table::TablePart;

/// All groups of benchmarks that compare Zabra with ZooKeeper, in the order in which they run.
pub(crate) const PARTS: &[TablePart] = &[
    operations::PART,
    children::PART,
    watches::PART,
    sessions::PART,
    tree::PART,
    snapshots::PART,
    failover::PART,
    ensemble::PART,
    switches::PART,
];
