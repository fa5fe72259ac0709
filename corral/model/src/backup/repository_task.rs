//! The tasks that run restic. The agent reads the repository's address and credentials from its record.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::manifest::{Manifest, StoredFile};
use super::record::BootTest;
use crate::id::{BackupId, CaptureId, VmId};

/// An operation on a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RepositoryTask {
    /// Returns restic's id of the repository.
    Open {
        /// Whether to initialize the repository if its location is empty.
        may_create: bool,
        /// Further work on the open repository. This is not a variant of its own, so that release `0cf569a2` can
        /// decode the plans and jobs that hold it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        maintenance: Option<Maintenance>,
    },
    /// Uploads the files in this agent's scratch directory of a capture.
    Upload {
        /// The backup.
        backup: BackupId,
        /// The capture.
        capture: CaptureId,
    },
    /// Uploads a manifest. Fails unless the repository has its files, and those of all backups that it builds on.
    Publish(Box<Manifest>),
    /// Lists the ids of the manifests in ascending order, [`LIST_MAX`](Self::LIST_MAX) at most.
    List {
        /// The last id of the previous page.
        after: Option<BackupId>,
    },
    /// Reads [`READ_MAX`](Self::READ_MAX) manifests at most.
    Read(BTreeSet<BackupId>),
    /// Removes backups, each manifest before its files. Fails if any other manifest depends on one of them.
    Forget(BTreeSet<BackupId>),
    /// Like `Forget`, but removes nothing and fails unless the repository has the manifests of all `kept` backups.
    Expire {
        /// The backups to remove.
        surplus: BTreeSet<BackupId>,
        /// The backups that replace them.
        kept: BTreeSet<BackupId>,
    },
    /// Removes this cloud's files that no manifest names, thins out its saved cluster states, and frees their space.
    Prune {
        /// The backups that are being taken, whose files must stay.
        unfinished: BTreeSet<BackupId>,
    },
    /// Uploads a backup of the cluster state.
    SaveState,
    /// Restores a backup to scratch files, compares their checksums, and boots them unless `boot` is `None`.
    Verify {
        /// The backup.
        backup: BackupId,
        /// The boot test.
        boot: Option<BootTest>,
    },
    /// Replaces the UEFI variables of a stopped VM with those in a backup.
    RestoreUefi {
        /// The backup.
        backup: BackupId,
        /// The VM.
        vm: VmId,
    },
}

/// Work that finds or repairs damage. It returns [`Findings`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Maintenance {
    /// Checks the repository's structure, and reads one of several equal parts of its data.
    Check {
        /// The part to read, from 1.
        part: u32,
        /// The number of parts.
        parts: u32,
    },
    /// Reads all files that a restore of the backup needs, and compares their checksums. Needs no scratch space.
    ReadBack(BackupId),
    /// Sets damaged files aside, rebuilds the index, and copies the intact data of those files back.
    Repair {
        /// The damaged packs that a check has found.
        packs: BTreeSet<String>,
        /// Whether the repair ends with this task.
        is_last: bool,
    },
}

/// The state of a repository's data, as far as a task has read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    /// A description of missing or damaged data. A check leaves out the damage that `lost` describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// For a check, the ids of the damaged packs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub packs: BTreeSet<String>,
    /// For a check or repair, the backups that need data which the index does not list.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<BackupId>,
    /// For a task that reads one backup, whether all its data was correct. The guest may still have failed to boot.
    pub is_intact: bool,
    /// For a check that has found damage, whether it ended early, so that further packs may be damaged.
    pub is_partial: bool,
}

impl Findings {
    /// The size at which `packs` and `lost` are cut off. All reports of an agent share one znode.
    pub const MAX: usize = 2000;
}

impl RepositoryTask {
    /// Returns the task that performs `maintenance`.
    pub const fn maintain(maintenance: Maintenance) -> Self {
        Self::Open { may_create: false, maintenance: Some(maintenance) }
    }

    /// Returns the task's maintenance, if it has any.
    pub const fn maintenance(&self) -> Option<&Maintenance> {
        match self {
            Self::Open { maintenance, .. } => maintenance.as_ref(),
            _ => None,
        }
    }

    /// The number of ids in one page of `List`. All reports of an agent share one znode.
    pub const LIST_MAX: usize = 2000;
    /// The number of missing snapshots that `List` reports.
    pub const MISSING_MAX: usize = 500;
    /// The number of manifests that one `Read` returns.
    pub const READ_MAX: usize = 16;
}

/// The result of a [`RepositoryTask`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RepositoryResult {
    /// For `Open`, restic's id of the repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restic_id: Option<String>,
    /// For `Upload`, the uploaded files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<StoredFile>,
    /// For `Upload`, the highest position among the repository's backups of the same VM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highest: Option<crate::Sequence>,
    /// For `List`, the ids.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<BackupId>,
    /// For `List`, some of the restic snapshots that a manifest names and that the repository lacks. Release `8b9bd52e` does
    /// not report them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_snapshots: BTreeSet<String>,
    /// For `Read`, the manifests that could be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub manifests: Vec<Manifest>,
    /// For `Read`, the manifests that are damaged or have a later format, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<(BackupId, String)>,
    /// For `Verify`, how the copy showed that it had booted, as a phrase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub booted: Option<String>,
    /// For `Verify` and a read-back, the defect that the test found. The task fails instead if the test could not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defect: Option<String>,
    /// For `Verify` and [`Maintenance`], the state of the data. Release `0cf569a2` does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub findings: Option<Findings>,
    /// For `SaveState`, the time of the new snapshot in milliseconds since 1970. Release `0cf569a2` does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_ms: Option<i64>,
    /// For `SaveState`, the time of the preceding snapshot of a cluster state with the same zone id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_state_ms: Option<i64>,
}
