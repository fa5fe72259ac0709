//! Prepares transactions initiated by the server: creating and closing sessions, and deleting containers and
//! TTL nodes.

use super::{Draft, EpochExhausted, Leaf, PrepareContext, Preparer, Proposal, Submitter, parent_of};
use crate::Owner;
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use zabra_proto::{TXN_HEADER_LEN, Txn, TxnType};
use zabra_tree::{Siblings, Tree};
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
        let changed = self.outstanding.changed_ephemerals(session);
        let unchanged = self.outstanding.unchanged_ephemerals(at.tree, session);
        let paths =
            self.options.close_session_txn.then(|| self.paths_to_list(at.tree, draft, &changed, &unchanged));
        draft.append_record(TxnType::CloseSession, &Txn::CloseSession { paths })?;
        for siblings in &unchanged {
            let Ok(parent) = parent_of(&siblings.first) else { continue };
            let Ok(origin) = self.get_node(at, parent).map(|parent| parent.origin()) else { continue };
            self.change(at, zxid, parent, origin, None, |parent| parent.lose_children(siblings.count, zxid));
            self.digest = self.digest.wrapping_sub(siblings.digest);
        }
        for path in &changed {
            // The node and its parent always exist here, and the node is never the root.
            let (Ok(parent), Ok(node)) = (parent_of(path), self.get_node(at, path)) else { continue };
            let leaf = Leaf::new(path, &node);
            let Ok(origin) = self.get_node(at, parent).map(|parent| parent.origin()) else { continue };
            self.remove(at, zxid, parent, origin, &leaf);
        }
        if !unchanged.is_empty() {
            self.outstanding.delete_unchanged_ephemerals(zxid, session);
        }
        Ok(())
    }

    /// Selects the paths to list in a closeSession transaction: all of them if they fit.
    ///
    /// Every server also deletes the session's unlisted nodes. The list only matters for replay onto a fuzzy
    /// snapshot that is newer than the close. It shows which parents lost a child, so one node per parent comes
    /// first. It also removes a later node at the same path, which the replay of an earlier write to that path has
    /// overwritten, so the nodes that have been written to come next.
    fn paths_to_list(
        &self,
        tree: &Tree,
        draft: &Draft,
        changed: &[Box<str>],
        unchanged: &[Siblings],
    ) -> Vec<Cow<'static, str>> {
        let (session, mut left) = (draft.header.session, draft.len_max.saturating_sub(TXN_HEADER_LEN + 4));
        let total = |of: fn(&Siblings) -> usize| unchanged.iter().map(of).sum::<usize>();
        let is_unchanged = |path: &String| !self.outstanding.is_changed(path);
        let count = total(|siblings| siblings.count as usize);
        let len = changed.iter().map(|path| path.len()).sum::<usize>() + total(|siblings| siblings.paths_len);
        // Sort, so that a complete list does not depend on which changes have been applied already.
        let mut paths: BTreeSet<_> = changed.iter().map(|path| String::from(&**path)).collect();
        if 4 * (changed.len() + count) + len <= left {
            paths.extend(tree.ephemerals_of(session).filter(is_unchanged).take(count));
            return paths.into_iter().map(Cow::from).collect();
        }
        paths.extend(unchanged.iter().map(|siblings| siblings.first.clone()));
        let mut parents = BTreeSet::new();
        let (first, others): (Vec<_>, Vec<_>) =
            paths.iter().partition(|path| parents.insert(parent_of(path).ok()));
        let modified = tree
            .modified_ephemerals_of(session)
            .filter(is_unchanged)
            .take(total(|siblings| siblings.modified as usize));
        let wanted =
            first.into_iter().chain(others).cloned().chain(modified.filter(|path| !paths.contains(path)));
        let fits = |path: &String| left.checked_sub(4 + path.len()).inspect(|&rest| left = rest).is_some();
        wanted.take_while(fits).map(Cow::from).collect()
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
