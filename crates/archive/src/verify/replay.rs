//! Restores a timeline in memory to check the digests of its transactions and the contents of its bases.

use std::collections::{BTreeSet, VecDeque};

use zabra_proto::{FieldLimit, decode_txn};
use zabra_storage::{SnapshotFilter, SnapshotProblem, read_snapshot_part};
use zabra_tree::{DigestCheck, Tree, TreeOptions};
use zabra_types::Zxid;

use crate::base::Base;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::reader::Archive;

/// The state of an in-memory replay of a timeline's log. Each base snapshot is loaded when the replay reaches
/// the snapshot's first zxid. At the snapshot's last zxid, the resulting tree is compared with the tree
/// replayed so far.
pub(super) struct Replay<'a> {
    archive: &'a Archive,
    /// The base snapshots that the replay has not reached yet.
    waiting: VecDeque<&'a Base>,
    /// The exact tree, once a base has been loaded.
    exact: Option<Tree>,
    /// A loaded base snapshot that is still fuzzy, because the replay has not reached its last zxid.
    fuzzy: Option<(&'a Base, Tree)>,
}

impl<'a> Replay<'a> {
    pub(super) fn new(archive: &'a Archive, bases: impl Iterator<Item = &'a Base>) -> Self {
        Self { archive, waiting: bases.collect(), exact: None, fuzzy: None }
    }

    /// Discards the replayed trees at a gap in the log. The log resumes after the zxid `after`.
    pub(super) fn restart(&mut self, after: Zxid) -> Result<()> {
        self.discard(after);
        self.reach(after)
    }

    /// Discards the replayed data trees, and skips the base snapshots that are older than `zxid`.
    pub(super) fn discard(&mut self, zxid: Zxid) {
        (self.exact, self.fuzzy) = (None, None);
        self.waiting.retain(|base| base.zxid >= zxid);
    }

    /// Applies the next transaction. Returns whether its digest was checked.
    pub(super) fn apply(&mut self, entry: &Entry) -> Result<bool> {
        // A base can be named after the start of an epoch, which no transaction has as its zxid.
        self.reach(Zxid::from_raw(entry.zxid.raw().saturating_sub(1)))?;
        let name = || format!("transaction {}", entry.zxid);
        let (header, txn, digest) =
            decode_txn(&entry.payload).map_err(|error| Error::damaged(name(), error))?;
        for tree in self.exact.iter_mut().chain(self.fuzzy.iter_mut().map(|(_, tree)| tree)) {
            tree.apply(&header, &txn, &mut ());
        }
        let check = self.exact.as_ref().map(|tree| tree.check_digest(entry.zxid, digest));
        if let Some(DigestCheck::Mismatch { expected, actual }) = check {
            let problem = format!("its digest is {expected:#x}, but replaying the log gives {actual:#x}");
            return Err(Error::damaged(name(), problem));
        }
        self.reach(entry.zxid)?;
        Ok(matches!(check, Some(DigestCheck::Match)))
    }

    /// Loads or compares each base snapshot that the replay has now reached. All transactions up to `zxid`
    /// must have been applied.
    fn reach(&mut self, zxid: Zxid) -> Result<()> {
        loop {
            if let Some((base, tree)) = self.fuzzy.take_if(|(base, _)| base.last_zxid <= zxid) {
                let sessions = |tree: &Tree| tree.sessions().collect::<BTreeSet<_>>();
                let differs = |old: &Tree| old.digest() != tree.digest() || sessions(old) != sessions(&tree);
                if self.exact.as_ref().is_some_and(differs) {
                    let problem = "this base snapshot differs from the tree that results from replaying the log on the previous base snapshot";
                    return Err(Error::damaged(self.archive.store.name(&base.manifest_key()), problem));
                }
                self.exact = Some(tree);
            }
            let Some(base) = self.waiting.front().copied().filter(|base| base.zxid <= zxid) else {
                return Ok(());
            };
            self.waiting.pop_front();
            let tree = load(self.archive, base, &mut ())?;
            // Bases overlap only if two servers sent one at once. Comparing one of them bounds the memory.
            self.fuzzy.get_or_insert((base, tree));
        }
    }
}

/// Loads the znodes of a base snapshot that `filter` keeps.
pub(super) fn load(archive: &Archive, base: &Base, filter: &mut dyn SnapshotFilter) -> Result<Tree> {
    let options = TreeOptions { owner_rules: base.owner_rules, ..TreeOptions::default() };
    let limit = FieldLimit(i32::MAX as usize);
    let loaded = read_snapshot_part(archive.read_base(base)?, Some(base.zxid), options, limit, filter);
    loaded.map(|loaded| loaded.tree).map_err(|(offset, problem)| {
        let invalid = |problem: &dyn std::fmt::Display| {
            let name = archive.store.name(&base.manifest_key());
            Error::damaged(name, format!("its snapshot is invalid at byte {offset}: {problem}"))
        };
        match problem {
            SnapshotProblem::Stream(error) => error.downcast().unwrap_or_else(|error| invalid(&error)),
            problem => invalid(&problem),
        }
    })
}
