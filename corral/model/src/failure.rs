//! The errors of jobs.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The error of a failed job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The category of the error.
    pub kind: FailureKind,
    /// A message that says what failed and how to fix it.
    pub text: String,
    /// The API command or parameter with which to follow the advice at the end of `text`. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Failure {
    /// Creates an error without a hint.
    pub const fn new(kind: FailureKind, text: String) -> Self {
        Self { kind, text, hint: None }
    }
}

/// The category of a job's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The VM's current state does not allow the command.
    Refused,
    /// No host can run the VM, because none has enough capacity or none can reach its disk.
    NoRoom,
    /// The requested host cannot accept the VM.
    Unavailable,
    /// The operation failed on a host.
    Host,
    /// The result would exceed a quota.
    OverQuota,
}
