//! The storage and services with which a task works.

use std::sync::Arc;

use corral_model::{Disk, TaskId, VolumeLocation, ZoneId, path};
use corral_store::Store;

use super::pool::{OpenPool, TaskPool};
use super::progress::Progress;
use super::qemu_img::QemuImg;
use crate::error::Error;
use crate::shared::process::task::TaskPrograms;
use crate::storage::backends::ceph::CephPools;
use crate::storage::backends::guests::Guests;
use crate::storage::backends::local::disks::Disks;
use crate::storage::backends::storage_host::exports::Exports;

/// The context of one attempt at a task. A capture keeps that of its `Stage` task.
#[derive(Clone, Debug)]
pub(in crate::storage) struct TaskContext {
    pub(in crate::storage) task: TaskId,
    pub(in crate::storage) zone: ZoneId,
    /// The location of the files in `disks`.
    pub(in crate::storage) location: VolumeLocation,
    pub(in crate::storage) store: Store,
    pub(in crate::storage) disks: Disks,
    /// The daemon that serves `disks` to VMs, if this is a storage host.
    pub(in crate::storage) server: Option<Exports>,
    /// The VMs on this host, unless this is a storage host.
    pub(in crate::storage) guests: Option<Arc<dyn Guests>>,
    pub(in crate::storage) ceph: CephPools,
    pub(in crate::storage) open_pool: OpenPool,
    pub(in crate::storage) programs: TaskPrograms,
    pub(in crate::storage) progress: Progress,
}

impl TaskContext {
    pub(in crate::storage) fn qemu(&self) -> QemuImg {
        QemuImg(self.programs.clone(), self.disks.tools.qemu)
    }

    pub(in crate::storage) fn guests(&self) -> Result<&dyn Guests, Error> {
        self.guests.as_deref().ok_or_else(|| Error::Storage("this agent runs no VMs".into()))
    }

    /// Returns the Ceph pool that holds `disk`. Fails if the disk is a file of another agent, or if another copy of
    /// this cloud has the pool.
    pub(in crate::storage) async fn pool(&self, disk: Disk) -> Result<Box<dyn TaskPool>, Error> {
        let elsewhere = || Error::Storage(format!("the disk {} is on another host or storage host", disk.id));
        let pool = disk.location.pool().ok_or_else(elsewhere)?;
        let records = self.store.read([path::pool(self.zone, pool)]).await?;
        let access = records.pools.spec(pool).ok_or_else(Error::records_gone)?.ceph.as_ref();
        let access = self.store.sealer().opened(access.ok_or_else(elsewhere)?)?;
        (self.open_pool)(self.ceph.clone(), pool, access).await
    }
}
