//! The driver for Ceph pools, which runs the programs `rbd`, `rados` and `ceph`.
//!
//! | Module | Job |
//! |---|---|
//! | `client` | Runs the programs with time limits, and keeps the key out of their arguments |
//! | `output` | Parses what the programs print |
//! | `register` | Performs the steps of `corral_planner::register` |
//! | `ownership` | Keeps a second copy of the cloud away from a pool |
//! | `gate` | Keeps this host's programs away from an image while QEMU opens it |
//! | `images` | Creates and removes RBD images, so that only complete images have a name |
//! | `templates` | Imports, clones and removes the base images of templates |
//! | `pool` | The operations of storage tasks |
//! | `backup_snapshots` | The snapshots of backups, and the changes between them |
//! | `fence` | Opens and releases the disks of VMs |
//! | `replacements` | Records in a pool which disks its images have replaced |
//! | `probes` | Reports the health of pools, and cleans up in them |
//!
//! `docs/internals/ceph-fencing.md` explains the rules.

mod backup_snapshots;
mod client;
mod fence;
mod gate;
mod images;
mod output;
mod ownership;
mod pool;
mod probes;
mod register;
mod replacements;
mod templates;
#[cfg(test)]
mod tests;

pub(crate) use client::ceph_problem;
pub(crate) use fence::CephFence;
pub(crate) use output::Change;
pub use output::fuzz_ceph_output;
pub(crate) use pool::{CephPool, CephPools};
pub(crate) use probes::{Probe, ProbeSetup, Probes};
pub(crate) use templates::TemplateImporter;
