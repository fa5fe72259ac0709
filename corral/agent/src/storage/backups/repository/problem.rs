//! The reasons why an operation on a repository fails.

use corral_model::SavedVolume;

use crate::error::Error;

/// The classes of failures that callers handle differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The location holds no repository.
    Absent,
    /// Another process holds a conflicting lock.
    Locked,
    /// The repository has no free space.
    Full,
    /// A backup is missing or invalid. A restore test reports this as a defect of the backup.
    Damaged,
    /// The repository does not return the data that it was given, which can affect any backup.
    Corrupt,
    /// The data of a backup is intact, but its guest did not boot.
    Unbootable,
    /// The manifest has a later format.
    TooNew,
    Other,
}

/// A failure, with a message for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) cause: Cause,
    pub(super) text: String,
}

impl Problem {
    pub(super) fn damaged(text: impl Into<String>) -> Self {
        Self { cause: Cause::Damaged, text: text.into() }
    }

    pub(super) fn corrupt(text: impl Into<String>) -> Self {
        Self { cause: Cause::Corrupt, text: text.into() }
    }

    pub(super) fn other(text: impl Into<String>) -> Self {
        Self { cause: Cause::Other, text: text.into() }
    }

    /// Starts the message with the operation that failed.
    pub(super) fn within(self, context: impl std::fmt::Display) -> Self {
        Self { text: format!("{context}: {}", self.text), ..self }
    }

    /// Starts the message with the volume whose data could not be read.
    pub(super) fn in_volume(self, volume: &SavedVolume) -> Self {
        self.within(format_args!("volume {} (device {})", volume.name, volume.device))
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        Self::other(error.to_string())
    }
}

impl From<corral_store::Error> for Problem {
    fn from(error: corral_store::Error) -> Self {
        Self::other(error.to_string())
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Storage(problem.text)
    }
}
