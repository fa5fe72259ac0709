//! Everything outside Corral that storage uses. A process chooses it once, when it starts.

mod ceph;
mod guests;
mod sources;

use std::io;
use std::ops::Range;
use std::path::Path;

use corral_model::Extract;
use corral_store::{StateCache, Store};
use futures_util::future::BoxFuture;

use super::backends::ceph::{Probe, ceph_problem};
use super::backends::local::disks::{DiskTools, Disks};
use super::backends::storage_host::exports::Exports;
use super::backups::repository::{Repositories, restic_problem};
use super::images::Images;
use super::images::sources::Sources;
use super::tasks::TaskTools;
use super::tasks::extracts::ExtractReader;
use crate::error::Error;

/// Returns the reason why this host cannot use a program, with the fix.
type FindProblem = fn() -> BoxFuture<'static, Option<String>>;

/// The values that a storage host publishes in its pool's record.
pub(super) struct PoolFacts {
    pub(super) disk_mib: u64,
    pub(super) is_pretended: bool,
}

/// The programs, files and networks with which a host works on disks. The code that receives them cannot tell whether they
/// are simulated.
#[derive(Clone, Copy, Debug)]
pub struct StorageTools {
    pub(crate) disks: DiskTools,
    pub(super) sources: Sources,
    pub(crate) tasks: TaskTools,
    /// Returns the task that probes one Ceph pool.
    pub(crate) probe: fn(Probe) -> BoxFuture<'static, ()>,
    pub(crate) ceph_problem: FindProblem,
    pub(crate) restic_problem: FindProblem,
    pub(super) describe_pool: fn(&Disks) -> Result<PoolFacts, Error>,
}

impl StorageTools {
    /// QEMU's programs, Ceph's programs and restic, as this host has them.
    pub const INSTALLED: Self = Self {
        disks: DiskTools::INSTALLED,
        sources: Sources { imports: &sources::QemuImports, peers: &sources::NbdPeers },
        tasks: TaskTools { open_pool: ceph::open, repositories: Repositories::RESTIC },
        probe: |probe| Box::pin(probe.run()),
        ceph_problem: || Box::pin(ceph_problem()),
        restic_problem: || Box::pin(restic_problem()),
        describe_pool: |volumes| Ok(PoolFacts { disk_mib: volumes.capacity_mib()?, is_pretended: false }),
    };

    /// Opens the disks of the VMs in `directory`.
    ///
    /// # Errors
    /// The directories cannot be created.
    pub fn open_disks(&self, directory: &Path) -> Result<Disks, Error> {
        Disks::open(directory, self.disks)
    }

    /// Opens the images in `directory`. They are shared with other hosts through `exports`.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open_images(
        &self,
        store: Store,
        cache: StateCache,
        directory: &Path,
        exports: Option<Exports>,
    ) -> Result<Images, Error> {
        Ok(Images::new(store, cache, self.open_disks(directory)?, self.sources, exports))
    }

    /// Opens the bytes `range` of an extracted volume. `directory` is this host's data directory.
    ///
    /// # Errors
    /// The file is missing or too short, or its host cannot be reached.
    pub async fn read_extract(
        &self,
        directory: &Path,
        extract: &Extract,
        range: Range<u64>,
    ) -> io::Result<ExtractReader> {
        ExtractReader::open(self.sources.peers, directory, extract, range).await
    }
}
