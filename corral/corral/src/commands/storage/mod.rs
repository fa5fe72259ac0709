//! The commands for images, volumes, snapshots and storage pools.

pub(crate) mod catalog;
mod download;
pub(crate) mod image;
pub(crate) mod iso;
pub(crate) mod pool;
pub(crate) mod schedule;
pub(crate) mod snapshot;
pub(crate) mod undo;
mod vm_snapshot;
pub(crate) mod volume;
