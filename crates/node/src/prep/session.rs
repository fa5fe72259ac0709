//! Prepares transactions initiated by the server: creating and closing sessions, and deleting containers and
//! TTL nodes.

use super::{Draft, EpochExhausted, Leaf, PrepareContext, Preparer, Proposal, Submitter, parent_of};
use crate::Owner;
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use zabra_proto::{TXN_HEADER_LEN, Txn, TxnType};
use zabra_types::{KeeperError, SessionId, Xid};

impl Preparer {
    /// Prepares a createSession transaction. For a session requested through a learner, `xid` is the xid of
    /// the forwarded request. The caller must start tracking the session's expiry.
    ///
    /// # Errors
    /// See [`EpochExhausted`].
    pub fn create_session(
        &mut self,
        at: &PrepareContext<'_>,
        session: SessionId,
        xid: Xid,
        timeout_ms: i32,
    ) -> Result<Proposal, EpochExhausted> {
        let from = Submitter { session, xid, owner: Owner::Here, identities: &[] };
        let mut draft = self.draft(at, &from, TxnType::CreateSession)?;
        let result = draft.append_record(TxnType::CreateSession, &Txn::CreateSession { timeout_ms });
        Ok(self.finish(at, draft, result))
    }

    /// Prepares an error transaction for a request that a learner forwarded, if the request cannot be decoded
    /// or has an unknown opcode. The error must be sent as a transaction, because the learner waits for one.
    ///
    /// # Errors
    /// See [`EpochExhausted`].
    pub fn refuse(
        &mut self,
        at: &PrepareContext<'_>,
        from: &Submitter<'_>,
        error: KeeperError,
    ) -> Result<Proposal, EpochExhausted> {
        let draft = self.draft(at, from, TxnType::Error)?;
        Ok(self.finish(at, draft, Err(error)))
    }

    /// Prepares a closeSession transaction for a session that has expired or that an operator is closing. The
    /// caller must mark the session as closing, so that the session's later requests are rejected.
    ///
    /// # Errors
    /// See [`EpochExhausted`].
    pub fn close_session(
        &mut self,
        at: &PrepareContext<'_>,
        session: SessionId,
    ) -> Result<Proposal, EpochExhausted> {
        let mut draft = self.own_draft(at, session, TxnType::CloseSession)?;
        let result = self.end_session(at, &mut draft);
        Ok(self.finish(at, draft, result))
    }

    /// Prepares the deletion of an empty container or expired TTL znode. The result is an error transaction
    /// if the znode has since been deleted or is in use again.
    ///
    /// # Errors
    /// See [`EpochExhausted`].
    pub fn delete_container(
        &mut self,
        at: &PrepareContext<'_>,
        path: &str,
    ) -> Result<Proposal, EpochExhausted> {
        let mut draft = self.own_draft(at, SessionId::NONE, TxnType::DeleteContainer)?;
        let result = self.reap(at, &mut draft, path);
        Ok(self.finish(at, draft, result))
    }

    /// Prepares a transaction that closes a session and deletes its ephemeral znodes, including those whose
    /// creation is proposed but not yet applied. The session id comes from the transaction header.
    pub(super) fn end_session(
        &mut self,
        at: &PrepareContext<'_>,
        draft: &mut Draft,
    ) -> Result<(), KeeperError> {
        let (zxid, session) = (draft.zxid(), draft.header.session);
        let paths = self.outstanding.owned_by(at.tree, session);
        let listed = self.options.close_session_txn;
        let paths_len_max = draft.len_max.saturating_sub(TXN_HEADER_LEN + 4);
        let txn = Txn::CloseSession {
            paths: listed.then(|| paths_to_list(&paths, paths_len_max).into_iter().map(Cow::from).collect()),
        };
        draft.append_record(TxnType::CloseSession, &txn)?;
        for path in &paths {
            // The node and its parent always exist here, and the node is never the root.
            let (Ok(parent), Ok(node)) = (parent_of(path), self.get_node(at, path)) else { continue };
            let leaf = Leaf::new(path, &node);
            let Ok(origin) = self.get_node(at, parent).map(|parent| parent.origin()) else { continue };
            self.remove(at, zxid, parent, origin, &leaf);
        }
        Ok(())
    }

    fn own_draft(
        &mut self,
        at: &PrepareContext<'_>,
        session: SessionId,
        kind: TxnType,
    ) -> Result<Draft, EpochExhausted> {
        let from = Submitter { session, xid: Xid::default(), owner: Owner::Here, identities: &[] };
        self.draft(at, &from, kind)
    }
}

/// Selects the paths to list in a closeSession transaction: all of them, or as many as fit in `len_max`
/// bytes.
///
/// Every server also deletes the session's unlisted nodes. The list only matters for replay onto a fuzzy
/// snapshot that already lacks the nodes, where it shows which parents lost a child. One node per parent is
/// therefore listed first.
fn paths_to_list(paths: &[Box<str>], len_max: usize) -> Vec<&str> {
    let len = |path: &str| 4 + path.len();
    if paths.iter().map(|path| len(path)).sum::<usize>() <= len_max {
        return paths.iter().map(|path| &**path).collect();
    }
    let mut parents = BTreeSet::new();
    let (first, others): (Vec<&str>, Vec<&str>) =
        paths.iter().map(|path| &**path).partition(|path| parents.insert(parent_of(path).ok()));
    let mut left = len_max;
    let fits = |path: &&str| left.checked_sub(len(path)).inspect(|&rest| left = rest).is_some();
    first.into_iter().chain(others).take_while(fits).collect()
}
