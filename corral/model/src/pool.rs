//! Storage pools, which serve volumes to VMs on any host. Only one instance of a VM, identified by its epoch
//! (start number), can write to a volume at a time.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::ceph::CephAccess;
use crate::fencing::{Epoch, WriteGrant};
use crate::host::LowDisk;
use crate::id::{DiskId, HostId, PoolId, TemplateId};
use crate::record::Versioned;
use crate::replacement::{DiskReplacements, ReplacementPlan};
use crate::resource::{Directory, agent_resource};
use crate::restoration::{Restoration, Restored};
use crate::task::{TaskReports, Tasks};

/// The spec of a storage pool, which its agent writes at startup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// The pool's name.
    pub name: String,
    /// The address and port at which hosts reach the pool's volumes.
    pub address: String,
    /// The capacity for volumes in MiB.
    pub disk_mib: u64,
    /// Whether the pool is simulated. Its volumes then hold no data and serve only simulated VMs.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_pretended: bool,
    /// How hosts reach a Ceph pool, or `None` for a storage host. A Ceph pool has no agent, plan or report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ceph: Option<CephAccess>,
    /// The administrator's settings, which the agent keeps when it rewrites this record.
    #[serde(default, skip_serializing_if = "PoolSettings::is_empty")]
    pub settings: PoolSettings,
}

/// The settings that an administrator chose for a storage pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSettings {
    /// The tags that offerings can require.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    /// The capacity in MiB that the scheduler may allocate, instead of the detected one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity_mib: Option<u64>,
    /// Whether the pool gets no new disks.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_disabled: bool,
    /// Whether the pool is in maintenance. It then gets no new disks, and can be removed once it is empty.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub maintenance: bool,
}

impl PoolSettings {
    /// Returns whether all settings have their defaults.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The desired state of a storage pool. The controller writes it and the pool's agent applies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolPlan {
    /// The volumes assigned to this pool.
    pub volumes: BTreeMap<DiskId, VolumePlan>,
    /// The tasks to run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tasks: Tasks,
    /// The changes to the disk replacements that the storage host keeps.
    #[serde(rename = "switches", default, skip_serializing_if = "ReplacementPlan::is_empty")]
    pub replacements: ReplacementPlan,
}

impl PoolPlan {
    /// Returns the sum of the maximum sizes of the pool's volumes, in MiB.
    pub fn granted_mib(&self) -> u64 {
        self.volumes.values().map(|volume| volume.disk_mib).sum()
    }
}

/// The desired state of one volume in a storage pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePlan {
    /// The fencing token that identifies the VM instance and host allowed to write to the volume.
    pub promise: WriteGrant,
    /// During a live migration, the epoch and host of the paused VM on the destination. The volume is
    /// exported to that host in advance, before write access is transferred to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside: Option<WriteGrant>,
    /// The volume's size in MiB.
    pub disk_mib: u64,
    /// The template from which the disk is created if it is new. `None` for a disk that a task creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<TemplateId>,
    /// A pending request to recreate the volume from a template, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restoration: Option<Restoration>,
    /// Whether the volume must be deleted.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub erase: bool,
    /// The highest epoch whose export may have a write cache. This is not a flag, because a controller of an earlier
    /// release would carry a flag over to later epochs, whatever the volume's offering.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_back: Option<Epoch>,
}

impl VolumePlan {
    /// Returns whether the export for `grant` may have a write cache.
    pub fn allows_cache(&self, grant: WriteGrant) -> bool {
        self.write_back.is_some_and(|highest| grant.epoch <= highest)
    }
}

/// The observed state of a storage pool's volumes. Only the pool's agent writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolReport {
    /// The state of every volume for which the pool has stored a write grant, including volumes that the
    /// controller no longer lists.
    pub volumes: BTreeMap<DiskId, VolumeReport>,
    /// The highest epoch (fencing token) of any volume that the pool has deleted. New volumes start at a
    /// higher epoch. Otherwise, after the cluster state is restored from a backup, an old VM instance could
    /// mistake a new volume for its own.
    #[serde(default)]
    pub forgotten: Epoch,
    /// The storage host's fullest file system, if it is running out of space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub low_disk: Option<LowDisk>,
    /// The directory of the volumes, while the file system that belongs there is not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_mount: Option<String>,
    /// Whether hosts must keep the pool's VMs paused, because they would take the space of the cluster state.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub holds_guests: bool,
    /// The results of the disk replacements that the controller requested.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored: BTreeMap<DiskId, Restored>,
    /// The disk replacements that the storage host keeps.
    #[serde(rename = "switches", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replacements: DiskReplacements,
    /// The ID of the ZooKeeper session in which the agent wrote this report. `None` in reports from earlier
    /// versions of Corral.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<i64>,
    /// The state of the tasks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tasks: TaskReports,
    /// Whether the agent records which exports have a write cache. `false` in reports from earlier versions of Corral.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub writes_through: bool,
    /// The secret token that a client must append to the name of an export, by that name. Only the per-host reports have
    /// tokens. An export without one needs none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tokens: BTreeMap<String, String>,
    /// The latest time that the storage host found its volumes replaced by older copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
}

/// The discovery that a storage host's volumes are older than they have been, as after a restore from a disk image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The Unix time of the discovery, in milliseconds.
    pub at_ms: i64,
    /// The disks whose VMs the controller has yet to stop. Until it has, they get no new writer.
    pub disks: BTreeSet<DiskId>,
}

impl PoolReport {
    /// Splits the report into one partial report per host, each listing only the volumes that the host's VMs
    /// may use.
    pub fn excerpts(&self) -> BTreeMap<HostId, Self> {
        let mut excerpts: BTreeMap<HostId, Self> = BTreeMap::new();
        for (&id, volume) in &self.volumes {
            for host in
                [volume.promise.host, volume.beside.and_then(|beside| beside.host)].into_iter().flatten()
            {
                excerpts.entry(host).or_default().volumes.insert(id, volume.clone());
            }
        }
        excerpts.values_mut().for_each(|excerpt| excerpt.holds_guests = self.holds_guests);
        excerpts
    }
}

/// The observed state of one volume in a storage pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The write grant (fencing token) that the pool has stored for the volume. The `state` field applies to
    /// this grant.
    pub promise: WriteGrant,
    /// The state of the volume.
    pub state: VolumeState,
    /// During a live migration, the epoch and host of the destination VM instance, to which the volume is
    /// also exported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside: Option<WriteGrant>,
}

/// The state of a volume in a storage pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// The volume is exported, and only the VM instance that holds the write grant (fencing token) can write
    /// to it.
    Open,
    /// No host can write to the volume.
    Closed,
    /// The volume could not be created or opened, for the given reason.
    Failed(String),
    /// The volume has been deleted.
    Erased,
}

/// All cluster state about one storage pool: its spec, liveness, desired state and observed state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolEntry {
    /// The storage pool's name, address and capacity. Present once the pool has joined the cloud.
    pub pool: Option<Versioned<Pool>>,
    /// Whether the pool's agent has a ZooKeeper session.
    pub alive: bool,
    /// The ZooKeeper session id of the pool's agent, or 0 if it has none.
    pub session: i64,
    /// The desired state, which the controller writes.
    pub plan: Option<Versioned<PoolPlan>>,
    /// The observed state, which the agent writes.
    pub report: Option<Versioned<PoolReport>>,
}

impl PoolEntry {
    /// Returns whether the pool's agent is connected but has not yet written a report in its current session.
    /// Until it does, the stored report may be outdated, for example if the cluster state was restored from a
    /// backup.
    pub fn is_quiet(&self) -> bool {
        let reported = self.report.as_ref().and_then(|report| report.session);
        self.alive && reported.is_some_and(|reported| reported != self.session)
    }
}

agent_resource!(Pool, PoolId, Directory::Zone("pools"), PoolEntry.pool, PoolReport, [report, plan]);
