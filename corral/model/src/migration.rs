//! Live migration, which moves a running VM to another host.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::fencing::{Epoch, WriteGrant};
use crate::id::HostId;

/// The destination of a live migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// The host that receives the VM.
    pub host: HostId,
    /// The epoch (start number) that the VM will have on the destination host. It is never reused for another
    /// start, even if the migration fails.
    pub epoch: Epoch,
}

impl Destination {
    /// Returns the write grant (fencing token) for the migrated VM on the destination host. The VM may resume
    /// there only after the storage pool has accepted this grant.
    pub const fn grant(self) -> WriteGrant {
        WriteGrant { epoch: self.epoch, host: Some(self.host) }
    }
}

/// The controller's record of a live migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The destination host and epoch.
    pub to: Destination,
    /// The progress of the migration.
    pub state: MigrationState,
    /// The time at which the migration entered `state`, in milliseconds since 1970.
    pub since_ms: i64,
}

/// The progress of a live migration. The controller completes or cancels a migration atomically, in one
/// transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationState {
    /// The migration is in progress. The VM still belongs to the source host, and its copy on the destination
    /// stays paused.
    UnderWay,
    /// The VM now belongs to the destination host.
    HandedOver,
    /// The migration was cancelled for the given reason. The VM stays on the source host, and its copy on the
    /// destination never runs.
    CalledOff(String),
}

/// A host's role in a live migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationRole {
    /// The host sends the VM to the given destination.
    Send(Destination),
    /// The host receives the VM and keeps it paused.
    Receive,
    /// The destination host resumes the migrated VM as soon as the source host has lost write access to the
    /// VM's disk.
    TakeOver,
}

/// The source host's report on an outgoing live migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// The epoch (start number) that the VM had on the source host.
    pub from: Epoch,
    /// The destination of the migration.
    pub to: Destination,
    /// The reason why the migration failed, or `None` if it succeeded. Success means that all memory was
    /// transferred and the source host stopped its copy of the VM without resuming it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}
