//! Removes many nodes at once.
//!
//! Removing them one by one would compact pages and chunks of children again and again, and so move many nodes
//! that are about to be removed too.

use super::blocks::BlockRef;
use super::child_set::ChildSet;
use super::record::Link;
use super::{Arena, Slot};
use alloc::vec::Vec;

/// The childless nodes that [`Arena::remove_all`] will remove.
pub(crate) struct Removal {
    slots: Vec<Slot>,
    /// The hashes of their paths. `None` if so many nodes go that rebuilding the index is faster than lookups.
    hashes: Option<Vec<u64>>,
}

impl Removal {
    /// Starts a removal of about `count` nodes.
    pub(crate) fn new(arena: &Arena, count: usize) -> Self {
        let hashes = (count * 4 < arena.len()).then(|| Vec::with_capacity(count));
        Self { slots: Vec::with_capacity(count), hashes }
    }

    #[inline]
    pub(crate) fn add(&mut self, arena: &Arena, slot: Slot, path: &str) {
        self.slots.push(slot);
        if let Some(hashes) = &mut self.hashes {
            hashes.push(arena.hash(path));
        }
    }
}

impl Arena {
    /// Removes the nodes in `removal`. `by_parent` must list the same nodes, grouped by their parents.
    pub(crate) fn remove_all<'a>(
        &mut self,
        removal: Removal,
        by_parent: impl Iterator<Item = (Slot, &'a [Slot])>,
    ) {
        let mut shrinking = Vec::new();
        for (parent, children) in by_parent {
            if children.len() * 2 >= self.view(parent).num_children() as usize {
                shrinking.push(parent);
                continue;
            }
            for &child in children {
                self.remove_from_parent(child, parent, self.record(self.records[child.0]).chunk());
            }
        }
        let mut sparse = Vec::new();
        for slot in &removal.slots {
            let block = self.records.remove(slot.0);
            if let Link::Extra(place) = self.record(block).link() {
                self.extras.remove(place);
            }
            if let Some(page) = self.blocks.remove(block).filter(|page| sparse.last() != Some(page)) {
                sparse.push(page);
            }
        }
        self.remove_from_index(&removal);
        for parent in shrinking {
            self.rebuild_children(parent);
        }
        // Release the emptiest pages first, so that no record moves into one of them.
        sparse.sort_unstable_by_key(|&page| (self.blocks.used_in(page), page));
        sparse.dedup();
        for page in sparse {
            if self.blocks.is_sparse(page) {
                self.evacuate(page);
            }
        }
    }

    fn remove_from_index(&mut self, Removal { slots, hashes }: &Removal) {
        const PREFETCHED: usize = 64;
        let Some(hashes) = hashes else {
            return self.index.retain(|slot| self.records[slot.0] != BlockRef::NONE);
        };
        for (hashes, slots) in hashes.chunks(PREFETCHED).zip(slots.chunks(PREFETCHED)) {
            self.prefetch(hashes);
            hashes.iter().zip(slots).for_each(|(&hash, &slot)| self.index.remove(hash, slot));
        }
    }

    /// Replaces the child set of `parent` with one that has only the children that still exist.
    fn rebuild_children(&mut self, parent: Slot) {
        let place = self.ensure_extra(parent);
        let before = core::mem::replace(&mut self.extras[place].children, ChildSet::new());
        self.count_inner(parent, -1);
        for child in before.slots() {
            if self.records[child.0] != BlockRef::NONE {
                self.add_to_parent(child, parent);
            }
        }
    }
}
