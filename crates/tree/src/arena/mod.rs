//! Node storage.
//!
//! Each node is one record in a block. Records move when they grow, so a table maps each node's [`Slot`] to
//! its current block. Fields that most nodes lack (children, an owner, an ACL version) are in [`Extra`]. Full
//! paths are not stored: the index finds a node by the hash of its path, and the match is verified by
//! comparing names up the chain of parents. A lookup thus costs one hash and one index cache line at any
//! depth. It visits only the records of the node's ancestors, which are directories and therefore likely to
//! be cached.

mod blocks;
mod child_set;
mod index;
mod record;
mod slab;
mod view;

use crate::acl_table::AclId;
use crate::hash_key::HashKey;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
pub use blocks::RecordPage;
use blocks::{BlockRef, Blocks};
use child_set::{ChildSet, MovedChild};
use index::Index;
pub(crate) use index::IndexBatch;
pub(crate) use record::Modification;
use record::{FixedPart, Record, RecordMut, VariablePart};
use slab::Slab;
pub(crate) use view::NodeView;
use zabra_proto::Put;
use zabra_types::StatPersisted;

/// The index of a node in the arena. Slots are reused after deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot(pub(crate) u32);

impl Slot {
    /// The root, which is its own parent.
    pub(crate) const ROOT: Self = Self(0);
    /// A sentinel that never refers to a node.
    pub(crate) const NONE: Self = Self(u32::MAX);
}

/// Optional znode fields, stored separately to save memory. The typical znode, a persistent leaf whose ACL
/// was never changed, does not need them.
#[derive(Debug)]
struct Extra {
    owner: i64,
    pzxid: i64,
    cversion: i32,
    aversion: i32,
    /// The number of this znode's children that have children of their own. If it is zero, as is usual for
    /// large parents, descendants can be counted without visiting each child.
    children_with_children: u32,
    children: ChildSet,
}

impl Default for Extra {
    fn default() -> Self {
        Self {
            owner: 0,
            pzxid: 0,
            cversion: 0,
            aversion: 0,
            children_with_children: 0,
            children: ChildSet::new(),
        }
    }
}

/// The contents of a node to be inserted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewNode<'a> {
    pub(crate) name: &'a str,
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl: AclId,
    pub(crate) stat: &'a StatPersisted,
    pub(crate) digest: u32,
}

/// The storage for all nodes, indexed by path.
#[derive(Debug)]
pub(crate) struct Arena {
    key: HashKey,
    /// The memory block that stores each znode, indexed by znode id (`Slot`). The path index also records
    /// each znode's block, so lookups by path skip this table.
    records: Slab<BlockRef>,
    extras: Slab<Extra>,
    blocks: Blocks,
    index: Index,
    /// A scratch list of the children that moved between chunks during an update of a child set, kept to
    /// avoid allocating for each update.
    moved: Vec<MovedChild>,
    /// A reusable buffer for node names and paths.
    scratch: Vec<u8>,
}

impl Arena {
    /// Creates an arena that holds only the root, with empty data, an all-zero Stat and the open ACL.
    pub(crate) fn new(key: HashKey) -> Self {
        let mut arena = Self {
            key,
            records: Slab::new(),
            extras: Slab::new(),
            blocks: Blocks::new(),
            index: Index::new(),
            moved: Vec::new(),
            scratch: Vec::new(),
        };
        let stat = StatPersisted::default();
        let root = NewNode { name: "", data: Some(&[]), acl: AclId::OPEN, stat: &stat, digest: 0 };
        arena.add_record(Slot::ROOT, &root);
        arena
    }

    /// Returns the number of nodes. Unlike ZooKeeper's node count, this counts the root only once.
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns one more than the highest node index (`Slot`) ever used.
    pub(crate) fn slots(&self) -> u32 {
        self.records.end()
    }

    /// Returns the node with index `slot`, or `None` if there is none.
    pub(crate) fn try_view(&self, slot: Slot) -> Option<NodeView<'_>> {
        let &block = self.records.get(slot.0)?;
        (block != BlockRef::NONE).then(|| self.view_record(slot, self.record(block)))
    }

    /// Returns the node with index `slot`, which must exist.
    pub(crate) fn view(&self, slot: Slot) -> NodeView<'_> {
        self.view_record(slot, self.record(self.records[slot.0]))
    }

    /// Returns a reference-counted handle to a node's stored bytes, which end with its data. Returns `None`
    /// for a small node, which shares a memory page with others.
    pub(crate) fn share(&self, slot: Slot) -> Option<Arc<Vec<u8>>> {
        self.blocks.share(self.records[slot.0])
    }

    fn view_record<'a>(&'a self, slot: Slot, record: Record<'a>) -> NodeView<'a> {
        let extra = record.extra().map(|place| &self.extras[place]);
        NodeView { slot, record, extra }
    }

    #[inline]
    fn record(&self, block: BlockRef) -> Record<'_> {
        Record::new(self.blocks.get(block))
    }

    fn record_mut(&mut self, slot: Slot) -> RecordMut<'_> {
        RecordMut(self.blocks.get_mut(self.records[slot.0]))
    }

    fn search(&self, path: &str) -> Option<(Slot, Record<'_>)> {
        if matches!(path, "" | "/") {
            return Some((Slot::ROOT, self.record(self.records[Slot::ROOT.0])));
        }
        let mut found = None;
        let (slot, _) = self.index.find(self.key.hash(path.as_bytes()), |block| {
            let record = self.record(block);
            let matches_path = self.is_at(record, path.as_bytes());
            if matches_path {
                found = Some(record);
            }
            matches_path
        })?;
        Some((slot, found?))
    }

    /// Returns whether `record` is the znode at `path`. Compares the path's last component with the znode's
    /// name, the previous component with its parent's name, and so on.
    fn is_at<'a>(&'a self, mut record: Record<'a>, mut path: &[u8]) -> bool {
        loop {
            let name = record.name();
            // Compare the slash and the name at a computed offset instead of searching for the slash.
            let Some(slash) = path.len().checked_sub(name.len() + 1) else { return false };
            if path[slash] != b'/' || !names_equal(&path[slash + 1..], name) {
                return false;
            }
            match record.parent() {
                Slot::ROOT => return slash == 0,
                _ if slash == 0 => return false,
                parent => record = self.record(self.records[parent.0]),
            }
            path = &path[..slash];
        }
    }

    /// Returns the index of the node at `path`. The empty path is the root.
    pub(crate) fn resolve(&self, path: &str) -> Option<Slot> {
        self.search(path).map(|(slot, _)| slot)
    }

    /// Returns a view of the node at `path`. The empty path is the root.
    pub(crate) fn look_up(&self, path: &str) -> Option<NodeView<'_>> {
        self.search(path).map(|(slot, record)| self.view_record(slot, record))
    }

    /// Inserts a child that does not exist yet. `path` must be the parent's path, a slash and the name.
    pub(crate) fn insert(&mut self, parent: Slot, path: &str, node: &NewNode<'_>) -> Slot {
        let slot = self.add_record(parent, node);
        self.index.insert(self.key.hash(path.as_bytes()), slot, self.records[slot.0]);
        self.add_to_parent(slot, parent, node.name);
        slot
    }

    /// Inserts a child znode without adding it to the path index, so lookups cannot find it until
    /// [`Arena::index_batch`] is called. `hash` is the hash of its path.
    pub(crate) fn insert_batched(
        &mut self,
        parent: Slot,
        hash: u64,
        node: &NewNode<'_>,
        batch: &mut IndexBatch,
    ) -> Slot {
        let slot = self.add_record(parent, node);
        let block = self.records[slot.0];
        batch.push(hash, slot, block);
        self.add_to_parent(slot, parent, node.name);
        slot
    }

    /// Reserves index capacity for this many nodes.
    pub(crate) fn reserve(&mut self, nodes: usize) {
        self.index.reserve(nodes);
    }

    /// Supplies a preallocated memory page for storing nodes that are inserted later.
    pub(crate) fn add_spare_page(&mut self, page: RecordPage) {
        self.blocks.add_spare(page);
    }

    /// Frees the preallocated memory pages that were not used.
    pub(crate) fn drop_spare_pages(&mut self) {
        self.blocks.drop_spare();
    }

    /// Adds the nodes in `batch` to the index.
    ///
    /// # Errors
    /// Fails if two nodes have the same path, and returns the `Slot` of one of them. The arena is unusable
    /// afterwards.
    pub(crate) fn index_batch(&mut self, batch: &mut IndexBatch) -> Result<(), Slot> {
        let Self { index, blocks, .. } = self;
        index.insert_all(batch, |one, other| {
            let (one, other) = (Record::new(blocks.get(one)), Record::new(blocks.get(other)));
            one.parent() == other.parent() && one.name() == other.name()
        })
    }

    fn add_to_parent(&mut self, slot: Slot, parent: Slot, name: &str) {
        let place = self.ensure_extra(parent);
        let (records, blocks) = (&self.records, &self.blocks);
        let name_of = |slot: Slot| Record::new(blocks.get(records[slot.0])).name();
        let family = &mut self.extras[place].children;
        let is_first = family.len() == 0;
        family.add(slot, name.as_bytes(), name_of, &mut self.moved);
        self.apply_chunk_moves();
        if is_first {
            self.count_inner(parent, 1);
        }
    }

    fn add_record(&mut self, parent: Slot, node: &NewNode<'_>) -> Slot {
        let &NewNode { name, data, acl, stat, digest } = node;
        let fixed =
            FixedPart { czxid: stat.czxid, ctime: stat.ctime, parent, chunk: 0, extra: 0, acl, digest };
        let variable = VariablePart { changed: changed(stat), name: name.as_bytes(), data };
        let block = self.blocks.add(variable.record_len());
        let record = self.blocks.get_mut(block);
        fixed.write(record);
        variable.write(record);
        let slot = Slot(self.records.insert(block));
        if (stat.ephemeral_owner, stat.pzxid, stat.cversion, stat.aversion) != (0, stat.czxid, 0, 0) {
            let place = self.ensure_extra(slot);
            let extra = &mut self.extras[place];
            extra.owner = stat.ephemeral_owner;
            extra.pzxid = stat.pzxid;
            extra.cversion = stat.cversion;
            extra.aversion = stat.aversion;
        }
        slot
    }

    /// Removes the node at `path`. Does nothing if it has children or is the root.
    pub(crate) fn remove(&mut self, slot: Slot, path: &str) {
        let node = self.view(slot);
        if slot == Slot::ROOT || node.num_children() != 0 {
            return;
        }
        let record = node.record;
        let (parent, chunk, extra) = (record.parent(), record.chunk(), record.extra());
        self.index.remove(self.key.hash(path.as_bytes()), slot);
        let block = self.records.remove(slot.0);
        self.free(block);
        if let Some(place) = extra {
            self.extras.remove(place);
        }
        if let Some(place) = self.record(self.records[parent.0]).extra() {
            let family = &mut self.extras[place].children;
            family.remove(slot, chunk, &mut self.moved);
            let was_last = family.len() == 0;
            self.apply_chunk_moves();
            if was_last {
                self.count_inner(parent, -1);
            }
        }
    }

    /// Adjusts by `change` the number of non-leaf children that is recorded for the parent of `node`.
    /// `change` is 1 when `node` gains its first child, and -1 when `node` loses its last child.
    fn count_inner(&mut self, node: Slot, change: i32) {
        if node != Slot::ROOT {
            let parent = self.view(node).parent();
            let place = self.ensure_extra(parent);
            let inner = &mut self.extras[place].children_with_children;
            *inner = inner.saturating_add_signed(change);
        }
    }

    fn apply_chunk_moves(&mut self) {
        for MovedChild { child, chunk } in self.moved.drain(..) {
            RecordMut(self.blocks.get_mut(self.records[child.0])).set_chunk(chunk);
        }
    }

    /// Returns the index in `self.extras` of the node's optional fields (children, owner and ACL version),
    /// allocating them if the node has none yet.
    fn ensure_extra(&mut self, slot: Slot) -> u32 {
        let record = self.record(self.records[slot.0]);
        if let Some(place) = record.extra() {
            return place;
        }
        let pzxid = record.czxid();
        let place = self.extras.insert(Extra { pzxid, ..Extra::default() });
        self.record_mut(slot).set_extra(place);
        place
    }

    /// Returns the node's full path, which is empty for the root.
    pub(crate) fn path(&self, slot: Slot) -> String {
        let mut path = Vec::new();
        self.put_path(slot, &mut path);
        String::from_utf8(path).expect("node names should be valid UTF-8")
    }

    /// Appends the full path of a node to `out`.
    fn put_path(&self, slot: Slot, out: &mut Vec<u8>) {
        let (start, mut at) = (out.len(), slot);
        // Walk up to the root appending reversed names, then reverse the result, so that each name is read
        // only once.
        while at != Slot::ROOT {
            let record = self.record(self.records[at.0]);
            out.extend(record.name().iter().rev());
            out.push(b'/');
            at = record.parent();
        }
        out[start..].reverse();
    }

    /// Replaces the data without changing the Stat.
    pub(crate) fn set_data(&mut self, slot: Slot, data: Option<&[u8]>) {
        let changed = self.record(self.records[slot.0]).variable().changed;
        self.rewrite(slot, &self.path(slot), data, changed);
    }

    /// Replaces the data, modification fields (`mzxid`, `mtime`, `version`) and digest of the node at `path`.
    pub(crate) fn change_data(
        &mut self,
        slot: Slot,
        path: &str,
        data: Option<&[u8]>,
        changed: Modification,
        digest: u32,
    ) {
        let mut record = self.record_mut(slot);
        record.set_digest(digest);
        if !record.replace_data(&changed, data) {
            self.rewrite(slot, path, data, Some(changed));
        }
    }

    fn rewrite(&mut self, slot: Slot, path: &str, data: Option<&[u8]>, changed: Option<Modification>) {
        let block = self.records[slot.0];
        let record = Record::new(self.blocks.get(block));
        self.scratch.clear();
        self.scratch.extend_from_slice(record.name());
        let variable = VariablePart { changed, name: &self.scratch, data };
        let len = variable.record_len();
        if self.blocks.fits(block, len) {
            variable.write(self.blocks.get_mut(block));
            return;
        }
        let fixed = *record.fixed();
        let fresh = self.blocks.add(len);
        let record = self.blocks.get_mut(fresh);
        record[..FixedPart::LEN].copy_from_slice(&fixed);
        variable.write(record);
        self.records[slot.0] = fresh;
        self.index.replace(self.key.hash(path.as_bytes()), block, fresh);
        self.free(block);
    }

    /// Frees a memory block that no longer stores a node. If that leaves the allocator page less than half
    /// full, moves the page's remaining nodes to other pages so that it can be released.
    fn free(&mut self, block: BlockRef) {
        let Some(sparse) = self.blocks.remove(block) else { return };
        // Siblings are often adjacent, so reuse the parent's path from one record to the next.
        let (mut path, mut parent, mut parent_len) = (core::mem::take(&mut self.scratch), None, 0);
        for from in self.blocks.begin_move(sparse) {
            let to = self.blocks.copy(from);
            let record = self.record(to);
            if parent != Some(record.parent()) {
                path.clear();
                self.put_path(record.parent(), &mut path);
                (parent, parent_len) = (Some(record.parent()), path.len());
            }
            path.truncate(parent_len);
            path.push(b'/');
            path.extend_from_slice(record.name());
            // The root is the only node that is not in the index.
            let slot = self.index.replace(self.key.hash(&path), from, to).unwrap_or(Slot::ROOT);
            self.records[slot.0] = to;
        }
        self.scratch = path;
        self.blocks.end_move(sparse);
    }

    /// Replaces the Stat and data of the root. The root's czxid is informational only.
    pub(crate) fn set_root(&mut self, data: Option<&[u8]>, stat: &StatPersisted) {
        self.record_mut(Slot::ROOT).set_creation(stat.czxid, stat.ctime);
        self.rewrite(Slot::ROOT, "", data, changed(stat));
        self.set_child_counts(Slot::ROOT, stat.cversion, stat.pzxid);
        self.set_aversion(Slot::ROOT, stat.aversion);
        let place = self.ensure_extra(Slot::ROOT);
        self.extras[place].owner = stat.ephemeral_owner;
    }

    /// Sets the node's `cversion` (children created so far) and `pzxid` (last child creation or deletion).
    pub(crate) fn set_child_counts(&mut self, slot: Slot, cversion: i32, pzxid: i64) {
        let place = self.ensure_extra(slot);
        self.extras[place].cversion = cversion;
        self.extras[place].pzxid = pzxid;
    }

    /// Sets the node's ACL version.
    pub(crate) fn set_aversion(&mut self, slot: Slot, aversion: i32) {
        let place = self.ensure_extra(slot);
        self.extras[place].aversion = aversion;
    }

    pub(crate) fn set_acl(&mut self, slot: Slot, acl: AclId) {
        self.record_mut(slot).set_acl(acl);
    }

    /// Stores the node's digest.
    pub(crate) fn set_digest(&mut self, slot: Slot, digest: u32) {
        self.record_mut(slot).set_digest(digest);
    }

    /// Iterates over the node's children in unspecified order.
    pub(crate) fn children(&self, slot: Slot) -> impl Iterator<Item = Slot> {
        self.view(slot).child_set().slots()
    }

    /// Iterates over the names of the children, in the same order as [`Arena::children`].
    pub(crate) fn child_names<'a>(&'a self, node: &NodeView<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
        let (few, chunks) = node.child_set().parts();
        let names = chunks.iter().flat_map(|chunk| chunk.names().map(text));
        few.iter().map(|&child| self.view(child).name()).chain(names)
    }

    /// Appends the names of the children as Jute strings, without a count.
    pub(crate) fn put_child_names(&self, node: &NodeView<'_>, out: &mut Vec<u8>) {
        let (few, chunks) = node.child_set().parts();
        for &child in few {
            out.put_buffer(Some(self.record(self.records[child.0]).name()));
        }
        out.reserve(chunks.iter().map(|chunk| chunk.encoded_names().len()).sum());
        for chunk in chunks {
            out.extend_from_slice(chunk.encoded_names());
        }
    }
}

/// Returns the `mzxid`, `mtime` and `version` to store for a node, or `None` if they are unchanged since its
/// creation.
fn changed(stat: &StatPersisted) -> Option<Modification> {
    let changed = Modification { mzxid: stat.mzxid, mtime: stat.mtime, version: stat.version };
    (changed != Modification { mzxid: stat.czxid, mtime: stat.ctime, version: 0 }).then_some(changed)
}

/// Returns whether two znode names are equal. Short names, the common case, are compared as two overlapping
/// machine words, which is faster than calling `memcmp`.
#[inline]
fn names_equal(one: &[u8], other: &[u8]) -> bool {
    fn ends<const N: usize>(name: &[u8]) -> Option<([u8; N], [u8; N])> {
        Some((*name.first_chunk()?, *name.last_chunk()?))
    }
    match one.len() {
        len if len != other.len() => false,
        8..=16 => ends::<8>(one) == ends::<8>(other),
        4..8 => ends::<4>(one) == ends::<4>(other),
        _ => one == other,
    }
}

/// Converts a stored name to a string.
fn text(name: &[u8]) -> &str {
    core::str::from_utf8(name).expect("node names should be valid UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares names of every length below 40 bytes, with a differing byte at every position.
    #[test]
    fn name_comparison_detects_a_difference_at_any_position() {
        let name: [u8; 40] = core::array::from_fn(|at| at as u8);
        for len in 0..name.len() {
            let one = &name[..len];
            assert!(names_equal(one, one));
            assert!(!names_equal(one, &name[..len + 1]));
            for at in 0..len {
                let mut other = one.to_vec();
                other[at] ^= 1;
                assert!(!names_equal(one, &other), "{len} {at}");
            }
        }
    }
}
