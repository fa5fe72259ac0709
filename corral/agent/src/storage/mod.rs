//! Storage: the reconciler for a host's local volumes, the agent of a storage pool, and template images.

mod addresses;
pub(crate) mod ceph;
mod disks;
mod download;
mod exports;
mod extracts;
mod fetches;
mod images;
mod import;
pub(crate) mod nbd;
mod nvram;
mod own_disks;
mod paths;
mod pool;
mod qmp;
mod reconciler;
mod reserve;
mod seed;
mod sockets;
mod switches;
pub(crate) mod tasks;

pub use ceph::fuzz_ceph_output;
pub use disks::Disks;
pub use exports::Exports;
pub use extracts::ExtractReader;
pub use images::Images;
pub use import::fuzz_image;
pub(crate) use paths::Paths;
pub use pool::{PoolAgent, PoolSetup};
pub(crate) use reconciler::StorageReconciler;
pub(crate) use switches::SwitchLog;
pub use tasks::StorageTasks;
