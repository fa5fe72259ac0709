//! Backups and the continuous archive of a Zabra ensemble.
//!
//! An archive is a directory or S3 prefix (a [`Store`]) with snapshots and every committed transaction. An
//! [`Archiver`] writes it from a server's [`Source`], and an [`Archive`] reads it. The transactions form a
//! Merkle tree with signed [`Checkpoint`]s, so [`Archive::verify`] detects changes and a [`Proof`] shows one
//! transaction to a third party. `docs/internals/formats/archive.md` specifies the format.
//!
//! All calls block. The crate keeps its asynchronous work on a private runtime.

pub mod backup;
mod base;
mod batch;
mod checkpoint;
mod codec;
mod encryption;
mod entry;
mod error;
mod layout;
mod local_file;
mod log;
mod merkle;
mod note;
mod piece;
mod proof;
mod reader;
pub mod replay;
mod store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use base::{Base, BaseReader, SnapshotMeta};
pub use checkpoint::{Checkpoint, Statement};
pub use encryption::{Identities, Recipient, generate_identity, is_sealed, seal};
pub use entry::{Actor, ActorRef, Entry};
pub use error::{Error, Result};
pub use layout::FORMAT;
pub use local_file::read_text_file;
pub use merkle::Hash;
pub use note::{Signer, Verifier};
pub use proof::{Proof, Subject};
pub use reader::{Archive, Encryption, Entries, Span, Timeline};
pub use store::{Store, StoreOptions};
pub use verify::{Finding, Method, Report, Verified, VerifyOptions};
pub use writer::{
    Archiver, ArchiverOptions, Lookup, Origin, Position, Role, STATE_FILE, Sink, Source, State, Status,
    Verification, adopt, is_archived_in,
};
