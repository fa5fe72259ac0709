//! Types for replacing a VM's disk: the request to a host or storage pool, and its result.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::id::{JobId, TemplateId};

/// A request to replace the disk of a stopped VM. It is valid for only one epoch (start number) of the VM, so
/// the disk is not replaced if the VM has been started again in the meantime. The controller removes the
/// request once the restore job has the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// The restore job that requested the disk replacement.
    pub job: JobId,
    /// The template from which the new disk is created.
    pub template: TemplateId,
    /// The size of the new disk in MiB.
    pub disk_mib: u64,
}

/// The result of a [`Restoration`], as reported by a host or storage pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The restore job that requested the disk replacement.
    pub job: JobId,
    /// The error, if the disk was not replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl Restoration {
    /// Builds the result to report for this disk replacement. `failure` is the error message, or `None` on
    /// success.
    pub const fn result(&self, failure: Option<String>) -> Restored {
        Restored { job: self.job, failure }
    }

    /// Builds the error result for a request to replace a VM's disk when the VM has run since the request was
    /// made. This can happen after the cluster state is restored from a backup.
    pub fn outdated(&self) -> Restored {
        self.result(Some(
            "the VM has run more recently than the cluster state shows; start it and try again".into(),
        ))
    }
}
