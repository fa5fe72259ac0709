//! The results of applying a transaction: the outcome for the reply, and change notifications for watches.

use crate::NodeAcl;
use alloc::vec::Vec;
use zabra_types::{KeeperError, Stat, Zxid};

/// The outcome of applying a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The transaction was applied and has no result value.
    Done,
    /// The transaction was applied. Contains the node's Stat immediately afterwards.
    Stat(Stat),
    /// The transaction changed nothing. Contains the ZooKeeper error code: either the one recorded in an
    /// error transaction, or the reason why the transaction could not be applied, which can happen when
    /// replaying onto a fuzzy snapshot.
    Error(i32),
    /// The outcome of each operation of a multi, in order. If the multi failed, every outcome is an error,
    /// and the operations before the one that failed have error code 0.
    Multi(Vec<SubOutcome>),
}

/// The outcome of one operation of a multi.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubOutcome {
    /// The operation was applied and has no result value.
    Done,
    /// The operation was applied. Contains the node's Stat immediately afterwards.
    Stat(Stat),
    /// The operation was not applied. Contains the error code.
    Error(i32),
}

impl From<SubOutcome> for Outcome {
    fn from(outcome: SubOutcome) -> Self {
        match outcome {
            SubOutcome::Done => Self::Done,
            SubOutcome::Stat(stat) => Self::Stat(stat),
            SubOutcome::Error(code) => Self::Error(code),
        }
    }
}

impl From<Result<Option<Stat>, KeeperError>> for SubOutcome {
    fn from(result: Result<Option<Stat>, KeeperError>) -> Self {
        match result {
            Ok(None) => Self::Done,
            Ok(Some(stat)) => Self::Stat(stat),
            Err(error) => Self::Error(error.code()),
        }
    }
}

/// A listener that is notified of each change to the data tree, in order. The implementation for `()` ignores
/// all changes and is used during recovery.
///
/// The ACLs are those in effect at the time of the change: the last ACL of a deleted node, the initial ACL of
/// a created one. Changes to ACLs and quota usage are not reported, because they trigger no watches.
pub trait ChangeSink {
    /// Called when `path` is created under `parent`.
    fn created(&mut self, zxid: Zxid, path: &str, acl: NodeAcl<'_>, parent: &str, parent_acl: NodeAcl<'_>);
    /// Called when `path` is deleted from `parent`.
    fn deleted(&mut self, zxid: Zxid, path: &str, acl: NodeAcl<'_>, parent: &str, parent_acl: NodeAcl<'_>);
    /// Called when the data of `path` is set.
    fn data_changed(&mut self, zxid: Zxid, path: &str, acl: NodeAcl<'_>);
}

impl ChangeSink for () {
    fn created(&mut self, _: Zxid, _: &str, _: NodeAcl<'_>, _: &str, _: NodeAcl<'_>) {}
    fn deleted(&mut self, _: Zxid, _: &str, _: NodeAcl<'_>, _: &str, _: NodeAcl<'_>) {}
    fn data_changed(&mut self, _: Zxid, _: &str, _: NodeAcl<'_>) {}
}
