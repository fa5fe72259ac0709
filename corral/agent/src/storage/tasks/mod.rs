//! Storage tasks: slow operations on disks that run next to the control loop of a host or storage host.
//!
//! [`StorageTasks`] starts, limits and cancels the tasks in a plan. [`Worker`] performs each one on qcow2
//! files or on Ceph.

mod ceph;
mod claims;
pub(super) mod extracts;
mod runner;
#[cfg(test)]
mod tests;
mod worker;

pub use runner::StorageTasks;
pub(crate) use worker::{TaskTools, Worker, WorkerSetup};
