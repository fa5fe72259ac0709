//! The status of continuous archiving on one server.

use serde::{Deserialize, Serialize};

/// The state of a server's archiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ArchiveState {
    /// The server has not read the archive yet.
    #[default]
    Starting,
    /// The server writes to the archive.
    Archiving,
    /// The server is not archiving, and leaves that to another ensemble member.
    Standby,
    /// The archive's storage cannot be read or written. The server keeps retrying.
    Failing,
    /// The server will not write to this location, for example because another ensemble's archive is there.
    Refused,
    /// A restored or recovered ensemble has taken over the archive.
    Superseded,
}

impl ArchiveState {
    /// Returns whether the state needs an operator's attention if it persists.
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::Failing | Self::Refused | Self::Superseded)
    }
}

/// How thoroughly a server has checked its archive. Each method includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VerifyMethod {
    /// A base snapshot and all later transactions were read back, and match their signed hashes.
    Hashes,
    /// The snapshot and the transactions were decoded.
    Decoding,
    /// The data was restored in memory, and matches the digests of the transactions.
    Replay,
}

/// A successful check that the archive can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveVerification {
    /// The time of the check, in milliseconds since the Unix epoch.
    pub time: i64,
    /// The zxid that can be restored.
    pub zxid: String,
    /// The extent of the check.
    pub method: VerifyMethod,
}

/// The status of continuous archiving, as one server sees it. Counters count from the server's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// The archiver's current state.
    pub state: ArchiveState,
    /// The current problem; null if there is none.
    pub error: Option<String>,
    /// The last zxid that is known to be archived; null until the server has read the archive.
    pub last_zxid: Option<String>,
    /// The age of the oldest transaction that is not known to be archived, in milliseconds.
    pub lag_ms: u64,
    /// The time of the archive's newest base snapshot, in milliseconds since the Unix epoch; null if unknown.
    pub last_base: Option<i64>,
    /// The number of log pieces (batches of transactions) that this server has uploaded.
    pub pieces: u64,
    /// The number of base snapshots that this server has uploaded.
    pub bases: u64,
    /// The number of bytes that this server has uploaded.
    pub bytes: u64,
    /// The number of gaps that this server has recorded in the archive. A gap occurs when transactions are no
    /// longer in the server's log by the time they should be archived.
    pub gaps: u64,
    /// The number of failed attempts to use the archive.
    pub errors: u64,
    /// The size in bytes of the files that the last purge kept only because their transactions were not
    /// archived yet.
    pub kept_log_bytes: u64,
    /// Whether this server writes to an archive that has no base snapshot for the newest transactions.
    #[serde(default)]
    pub base_missing: bool,
    /// The reason why base snapshots cannot be uploaded; null if they can.
    pub base_error: Option<String>,
    /// The reason why the last check of the archive failed; null if it succeeded.
    pub verify_error: Option<String>,
    /// The reason why old objects cannot be joined or deleted; null if they can.
    pub cleanup_error: Option<String>,
    /// This server's last successful check of the current timeline; null if there was none.
    pub verified: Option<ArchiveVerification>,
    /// The number of times that a check found damaged or missing data.
    #[serde(default)]
    pub damages: u64,
    /// The setting `archive.interval`, in milliseconds. The lag normally reaches this value.
    #[serde(default)]
    pub interval_ms: u64,
}
