//! The error type of this crate.

use std::fmt::Display;
use std::io;

use thiserror::Error;
use zabra_types::{Epoch, Zxid};

/// The result of an operation on an archive.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from reading or writing an archive. Messages are written for operators.
#[derive(Debug, Error)]
pub enum Error {
    /// The archive's location or the store's options are invalid.
    #[error("{0}")]
    Location(String),
    /// A request to the store failed, even after retries.
    #[error("cannot {action} {object}: {reason}")]
    Store {
        /// The operation, such as `read`.
        action: &'static str,
        /// The object's URL or path.
        object: String,
        /// The error that the store reported.
        reason: String,
    },
    /// The object store ignored a create-only write condition and overwrote an existing object.
    #[error(
        "{location} does not support conditional writes (If-None-Match), so servers could overwrite each \
         other's history; use a store that does"
    )]
    Overwrites {
        /// The archive's URL or path.
        location: String,
    },
    /// The location has no `archive.json`.
    #[error("{location} is not an archive: it has no archive.json")]
    NotAnArchive {
        /// The URL or path.
        location: String,
    },
    /// The archive has a format that this version cannot read.
    #[error("{location} has archive format {found}, but this version supports only format 1; upgrade Zabra")]
    Version {
        /// The archive's URL or path.
        location: String,
        /// The archive's format version.
        found: u64,
    },
    /// An object is missing, corrupt or altered.
    #[error("{object} is damaged: {problem}")]
    Damaged {
        /// The object's URL or path.
        object: String,
        /// A description of the damage.
        problem: String,
    },
    /// The data is encrypted and no private key was given.
    #[error("the data is encrypted; pass the private key with --identity FILE")]
    KeyNeeded,
    /// None of the given private keys can decrypt the data.
    #[error("none of the given private keys can decrypt the data; pass the right one with --identity FILE")]
    WrongKey,
    /// A key or key file is invalid or cannot be accessed.
    #[error("{0}")]
    Key(String),
    /// A checkpoint or Merkle proof is malformed or fails verification.
    #[error("{0}")]
    Proof(String),
    /// The archive's transaction history differs from this server's, for example because it belongs to
    /// another ensemble.
    #[error("{0}")]
    Foreign(String),
    /// The data is outdated, because a restore has since started a newer timeline (a separate history) in the
    /// archive.
    #[error(
        "a restore started timeline {timeline} in the archive, but this server still has older data, from epoch \
         {epoch}; stop the servers that still have the old data, or give them another archive"
    )]
    Superseded {
        /// The newest timeline.
        timeline: Epoch,
        /// The epoch of the data that was refused.
        epoch: Epoch,
    },
    /// The archive is encrypted, and this server has no public key to encrypt to.
    #[error(
        "the archive {location} is encrypted, but this server has no archive.recipients and would write clear text; \
         set archive.recipients, or set archive.endEncryption=true to stop encrypting"
    )]
    ClearText {
        /// The archive's URL or path.
        location: String,
    },
    /// The archive lacks a range of transactions.
    #[error(
        "the archive has a gap: it lacks the transactions after zxid {after}, up to and including zxid {resumes}"
    )]
    Gap {
        /// The last zxid before the gap.
        after: Zxid,
        /// The last zxid of the gap. The log continues after it.
        resumes: Zxid,
    },
    /// The archive does not hold the requested data.
    #[error("{0}")]
    Unavailable(String),
    /// The server could not supply transactions or a snapshot.
    #[error("cannot read the server's data: {0}")]
    Source(io::Error),
}

impl Error {
    pub(crate) fn damaged(object: impl Display, problem: impl Display) -> Self {
        Self::Damaged { object: object.to_string(), problem: problem.to_string() }
    }
}
