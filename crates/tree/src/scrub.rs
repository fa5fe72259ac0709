//! Checks the data in memory against its checksums, for the background scrub and for snapshots.
//!
//! Checksums are updated only when their data is written, so comparing them with other members' does not show
//! damage to data that nobody writes. A mismatch found here proves the damage without any other member.

use alloc::string::String;
use core::ops::Range;

use crate::arena::{NodeView, Slot};
use crate::checksums::{PARITY_SLOTS, acl_parity};
use crate::{Progress, Tree, node_digest};

/// The cost of visiting a position, in bytes of a step's budget. It bounds a step among tiny or deleted znodes.
const VISIT_COST: usize = 256;

/// Data in memory that no longer matched its checksum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryDamage {
    /// The path, data or Stat of the znode with this path.
    #[error("the znode {0:?} has changed in memory without a transaction")]
    Znode(String),
    /// The ACL of some znode.
    #[error("an ACL has changed in memory without a transaction")]
    Acls,
    /// The table of sessions.
    #[error("a session has changed in memory without a transaction")]
    Sessions,
}

/// A walk through a tree that checks all data in small steps. The tree may change or be replaced between steps.
#[derive(Debug, Default)]
pub struct Scrub {
    next: u32,
}

impl Scrub {
    /// Checks about `byte_budget` bytes. After [`Progress::Done`] or an error, the next step begins a new pass.
    ///
    /// # Errors
    /// Returns the first damage found.
    pub fn step(&mut self, tree: &Tree, byte_budget: usize) -> Result<Progress, MemoryDamage> {
        let first = core::mem::take(&mut self.next);
        let (mut next, mut spent) = (first, 0);
        while next < tree.arena.slots() && spent < byte_budget.max(1) {
            if let Some(node) = tree.arena.try_view(Slot(next)) {
                tree.verify_node(&tree.arena.path(node.slot()), node)?;
                spent += node.data().map_or(0, <[u8]>::len);
            }
            (next, spent) = (next + 1, spent + VISIT_COST);
        }
        tree.verify_acl_ids(first..next)?;
        if next < tree.arena.slots() {
            self.next = next;
            return Ok(Progress::More);
        }
        tree.verify_tables().map(|()| Progress::Done)
    }
}

impl Tree {
    /// Checks the path, data and Stat of a znode.
    pub(crate) fn verify_node(&self, path: &str, node: NodeView<'_>) -> Result<(), MemoryDamage> {
        if self.digests.enabled() && node_digest(path, node.data(), &node.stat()) != node.digest() {
            return Err(MemoryDamage::Znode(if path.is_empty() { "/" } else { path }.into()));
        }
        Ok(())
    }

    /// Checks that the znodes in `slots` still refer to the ACLs that they were given.
    pub(crate) fn verify_acl_ids(&self, slots: Range<u32>) -> Result<(), MemoryDamage> {
        let is_intact = |group: u32| {
            let slots = (0..PARITY_SLOTS).map(|offset| Slot(group * PARITY_SLOTS + offset));
            let nodes = slots.filter_map(|slot| self.arena.try_view(slot));
            nodes.fold(0, |parity, node| parity ^ acl_parity(node.acl()))
                == self.checksums.parity_of_group(group)
        };
        let mut groups = slots.start / PARITY_SLOTS..slots.end.div_ceil(PARITY_SLOTS);
        if groups.all(is_intact) { Ok(()) } else { Err(MemoryDamage::Acls) }
    }

    /// Checks the contents of the ACLs, and the sessions.
    pub(crate) fn verify_tables(&self) -> Result<(), MemoryDamage> {
        if !self.acls.is_intact() {
            return Err(MemoryDamage::Acls);
        }
        if self.sum_sessions() == self.checksums.sessions { Ok(()) } else { Err(MemoryDamage::Sessions) }
    }
}

/// Damage as faulty memory would cause it: the checksums are not updated.
#[cfg(any(test, feature = "testing"))]
impl Tree {
    /// Replaces the data of a znode, if it exists.
    pub fn corrupt_data(&mut self, path: &str, data: &[u8]) {
        if let Some(slot) = self.arena.resolve(path) {
            self.data_size -= self.arena.view(slot).data().map_or(0, <[u8]>::len) as u64;
            self.data_size += data.len() as u64;
            self.arena.set_data(slot, Some(data));
        }
    }

    /// Gives a znode the ACL of another, if both exist.
    pub fn corrupt_acl(&mut self, path: &str, from: &str) {
        if let (Some(slot), Some(from)) = (self.arena.resolve(path), self.arena.resolve(from))
            && let crate::NodeAcl::List(list) = self.acls.get(self.arena.view(from).acl())
        {
            let bytes = list.as_bytes().to_vec();
            let acl = self.acls.acquire(zabra_proto::AclList::from_encoded_unchecked(&bytes));
            self.acls.release(self.arena.view(slot).acl());
            self.arena.set_acl(slot, path, acl);
        }
    }

    /// Replaces the timeout of a session, if it exists.
    pub fn corrupt_session(&mut self, session: zabra_types::SessionId, timeout_ms: i32) {
        self.sessions.entry(session).and_modify(|timeout| *timeout = timeout_ms);
    }

    /// Replaces the data of a znode together with its digest, as a bug would. Only other members can notice that.
    pub fn forge_data(&mut self, path: &str, data: &[u8]) {
        self.corrupt_data(path, data);
        if let Some(slot) = self.arena.resolve(path) {
            let digest = node_digest(path, Some(data), &self.arena.view(slot).stat());
            let before = core::mem::replace(self.arena.counters_mut(slot).1, digest);
            self.digests.replace(before, digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use zabra_proto::AclList;
    use zabra_types::{Acl, Perms, SessionId};

    use super::*;
    use crate::{CONFIG_PATH, SnapshotCursor, TreeOptions, ZOOKEEPER_PATH};

    fn finish(scrub: &mut Scrub, tree: &Tree) -> Option<MemoryDamage> {
        loop {
            match scrub.step(tree, 1) {
                Ok(Progress::More) => {}
                outcome => return outcome.err(),
            }
        }
    }

    fn snapshot(tree: &Tree) -> Option<MemoryDamage> {
        let mut cursor = SnapshotCursor::new(tree);
        while cursor.fill(tree, &mut Vec::new(), 1) == Progress::More {}
        cursor.damage().cloned()
    }

    #[test]
    fn scrub_and_snapshot_find_damage_that_the_digest_hides() {
        let session = SessionId::from_raw(7);
        for expected in
            [MemoryDamage::Znode(ZOOKEEPER_PATH.into()), MemoryDamage::Acls, MemoryDamage::Sessions]
        {
            let (mut tree, mut scrub) = (Tree::new(TreeOptions::default()), Scrub::default());
            tree.insert_session(session, 4000);
            let sound = tree.state_digest();
            assert_eq!((finish(&mut scrub, &tree), snapshot(&tree)), (None, None));
            match expected {
                MemoryDamage::Znode(_) => tree.corrupt_data(ZOOKEEPER_PATH, b"x"),
                MemoryDamage::Acls => tree.corrupt_acl(ZOOKEEPER_PATH, CONFIG_PATH),
                MemoryDamage::Sessions => tree.corrupt_session(session, 4001),
            }
            assert_eq!(tree.state_digest(), sound);
            for found in [finish(&mut scrub, &tree), finish(&mut scrub, &tree), snapshot(&tree)] {
                assert_eq!(found.as_ref(), Some(&expected));
            }
        }
    }

    #[test]
    fn acl_changed_at_any_point_of_a_pass_is_not_damage() {
        for steps in 0..5 {
            let (mut tree, mut scrub) = (Tree::new(TreeOptions::default()), Scrub::default());
            for _ in 0..steps {
                scrub.step(&tree, 1).unwrap();
            }
            let bytes = AclList::encode_entries(&[Acl::world(Perms::READ)]);
            let acl = tree.acls.acquire(AclList::from_encoded(&bytes).unwrap());
            tree.replace_acl(tree.arena.resolve(ZOOKEEPER_PATH).unwrap(), ZOOKEEPER_PATH, acl);
            assert_eq!(finish(&mut scrub, &tree), None);
        }
    }
}
