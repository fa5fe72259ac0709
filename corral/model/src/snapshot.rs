//! Snapshots of volumes, the policies that schedule them, and copies of volumes for download.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::disk::{Disk, SharedExport};
use crate::id::{
    AccountId, DiskOfferingId, HostId, JobId, SnapshotId, SnapshotPolicyId, TemplateId, VolumeId,
};
use crate::notes::Notes;
use crate::resource::{Directory, Managed, Resource, plain_resource};
use crate::target::JobCommand;

/// The spec of a snapshot. The API writes it, or the controller does for a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The snapshot's name.
    pub name: String,
    /// The account that owns the snapshot.
    pub account: AccountId,
    /// The volume of which the snapshot is taken. The snapshot outlives the volume.
    pub volume: VolumeId,
    /// The volume's name at that time.
    pub volume_name: String,
    /// The template of a root volume at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<TemplateId>,
    /// The disk offering of a data volume at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offering: Option<DiskOfferingId>,
    /// The interval of the policy that requested the snapshot, or `None` if a user did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<Interval>,
    /// The time of the request, in milliseconds since 1970.
    pub created_ms: i64,
    /// Tags and other data that only the API uses.
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub notes: Notes,
}

/// The controller's record of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotAllocation {
    /// The disk of which the snapshot is taken. The snapshot is stored in the same location.
    pub disk: Disk,
    /// The volume's size at that time, in MiB.
    pub size_mib: u64,
    /// The snapshot's state.
    pub state: SnapshotState,
}

/// The state of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    /// The snapshot is being taken.
    Creating,
    /// The snapshot is complete, and never changes.
    Ready,
    /// The snapshot is unusable for the given reason.
    Failed(String),
    /// The snapshot is being deleted.
    Deleting,
}

impl Resource for Snapshot {
    type Id = SnapshotId;
    type Spec = Self;
    type Status = SnapshotAllocation;
    type Entry = Managed<Self, SnapshotAllocation>;

    const DIRECTORY: Directory = Directory::Sharded("snapshots");
}

/// The command of a job that targets a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotCommand {
    /// Fills the template that was created together with this job with the snapshot's contents.
    MakeTemplate(TemplateId),
    /// Deletes the snapshot's data and records.
    Delete,
}

impl JobCommand for SnapshotCommand {
    type Target = SnapshotId;
}

plain_resource!(SnapshotPolicy, SnapshotPolicyId, Directory::Zone("snapshotpolicies"));

/// A schedule for snapshots of one volume. A volume has at most one policy for each interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPolicy {
    /// The volume.
    pub volume: VolumeId,
    /// How often a snapshot is taken.
    pub interval: Interval,
    /// The minute of the hour.
    pub minute: u8,
    /// The hour of the day. Unused by hourly policies.
    pub hour: u8,
    /// The day of the week (1 is Sunday) or of the month. Unused by hourly and daily policies.
    pub day: u8,
    /// The IANA name of the time zone.
    pub time_zone: String,
    /// The number of this policy's snapshots to keep.
    pub keep: u32,
    /// The time at which the next snapshot is due, in milliseconds since 1970.
    pub next_ms: i64,
    /// Tags and other data that only the API uses.
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub notes: Notes,
}

/// How often a policy takes a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Interval {
    /// Every hour.
    Hourly,
    /// Every day.
    Daily,
    /// Every week.
    Weekly,
    /// Every month.
    Monthly,
}

plain_resource!(Extract, JobId, Directory::Zone("extracts"));

/// A qcow2 copy of a volume that can be downloaded for a limited time. The controller writes this record when
/// the copy is complete, and deletes the record and the copy when they expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extract {
    /// The account that owns the volume.
    pub account: AccountId,
    /// The host that holds the file.
    pub host: HostId,
    /// The export from which other hosts read the file, or `None` in a cloud with a single host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<SharedExport>,
    /// The size of the file in bytes.
    pub file_bytes: u64,
    /// The time at which the download expires, in milliseconds since 1970.
    pub expires_ms: i64,
}
