//! Incremental serialization of the nodes while the tree keeps changing.

use crate::arena::{NodeView, Slot};
use crate::{MemoryDamage, Progress, Tree};
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use zabra_proto::{Put, put_persisted};
use zabra_types::Zxid;

/// The maximum number of node positions (`Slot`) that one call to `fill` scans. This bounds the call's
/// duration when most positions are empty.
const SLOTS_PER_FILL: u32 = 1 << 16;

/// A cursor that serializes the tree's znodes for a snapshot, a few at a time. Transactions may be applied to
/// the tree between steps.
///
/// The snapshot is fuzzy: it contains every transaction up to [`SnapshotCursor::zxid`] and some effects of
/// later ones. Replaying the log from that zxid makes it consistent. Each node is written atomically, parents
/// before their children, and each path at most once. Nodes created after the snapshot started are skipped,
/// because replay recreates them. The cursor does not write the end marker, the sessions or the ACLs; see
/// [`Tree::put_sessions`] and [`Tree::put_acls`].
///
/// Unless digests are disabled, the cursor checks the data against its checksums. Whoever loads a snapshot
/// computes new checksums, so damage could not be told from right data afterwards.
#[derive(Debug)]
pub struct SnapshotCursor {
    zxid: Zxid,
    next: u32,
    end: u32,
    /// A bitmap of the nodes that have been written, indexed by `Slot`.
    written: Vec<u64>,
    /// The parent of the last written node and its path, cached because siblings tend to be stored next to
    /// each other.
    parent: Option<(Slot, String)>,
    damage: Option<MemoryDamage>,
}

impl SnapshotCursor {
    /// Starts a snapshot of the tree. Transactions applied from now on must have higher zxids than the tree's
    /// current one.
    pub fn new(tree: &Tree) -> Self {
        let end = tree.arena.slots();
        Self {
            zxid: tree.last_zxid(),
            next: 0,
            end,
            written: vec![0; (end as usize).div_ceil(64)],
            parent: None,
            damage: if tree.digests.enabled() { tree.verify_tables().err() } else { None },
        }
    }

    /// Returns the first damage found so far. If there is any, the snapshot must be discarded.
    pub fn damage(&self) -> Option<&MemoryDamage> {
        self.damage.as_ref()
    }

    /// Returns the zxid for the snapshot's file name. Recovery must replay all transactions after this zxid.
    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// Appends serialized nodes until `out` has grown by about `byte_budget` or all nodes are written. Always
    /// advances by at least one node.
    pub fn fill(&mut self, tree: &Tree, out: &mut Vec<u8>, byte_budget: usize) -> Progress {
        let stop_len = out.len().saturating_add(byte_budget);
        let stop_slot = self.end.min(self.next.saturating_add(SLOTS_PER_FILL));
        // Drop the cached parent: since the last call it may have been deleted, and its `Slot` reused by
        // another node.
        self.parent = None;
        let first = self.next;
        while self.next < stop_slot {
            let slot = Slot(self.next);
            self.next += 1;
            match tree.arena.try_view(slot) {
                // The node was created after the snapshot started, unless its czxid is damaged.
                Some(node) if node.czxid() > self.zxid.raw() && !tree.ahead.contains(slot) => {
                    self.note(tree.verify_node(&tree.arena.path(slot), node));
                }
                Some(node) if !self.is_written(slot) => self.write_with_ancestors(tree, node, out),
                _ => {}
            }
            if out.len() >= stop_len {
                break;
            }
        }
        if tree.digests.enabled() {
            self.note(tree.verify_acl_ids(first..self.next));
        }
        if self.next < self.end { Progress::More } else { Progress::Done }
    }

    fn note(&mut self, check: Result<(), MemoryDamage>) {
        if let Err(damage) = check {
            self.damage.get_or_insert(damage);
        }
    }

    fn is_written(&self, slot: Slot) -> bool {
        // A `Slot` beyond the bitmap holds a node created after the snapshot started. Treat it as written, so
        // that it is skipped.
        self.written.get(slot.0 as usize / 64).is_none_or(|word| word & (1 << (slot.0 % 64)) != 0)
    }

    fn write_with_ancestors(&mut self, tree: &Tree, node: NodeView<'_>, out: &mut Vec<u8>) {
        let mut unwritten = Vec::new();
        let mut at = node;
        while at.slot() != Slot::ROOT && !self.is_written(at.parent()) {
            unwritten.push(at);
            at = tree.arena.view(at.parent());
        }
        self.write(tree, at, out);
        for node in unwritten.into_iter().rev() {
            self.write(tree, node, out);
        }
    }

    fn write(&mut self, tree: &Tree, node: NodeView<'_>, out: &mut Vec<u8>) {
        let path_at = out.len() + size_of::<i32>();
        if node.slot() == Slot::ROOT {
            out.put_text("");
        } else {
            let (parent, name) = (node.parent(), node.name());
            let path = match &mut self.parent {
                Some((known, path)) if *known == parent => path,
                other => &mut other.insert((parent, tree.arena.path(parent))).1,
            };
            out.put_count(path.len() + 1 + name.len());
            out.extend_from_slice(path.as_bytes());
            out.push(b'/');
            out.extend_from_slice(name.as_bytes());
        }
        self.note(tree.verify_node(str::from_utf8(&out[path_at..]).unwrap_or_default(), node));
        out.put_buffer(node.data());
        out.put_i64(tree.acls.raw_id(node.acl()));
        put_persisted(out, &node.stat());
        let slot = node.slot().0;
        if let Some(word) = self.written.get_mut(slot as usize / 64) {
            *word |= 1 << (slot % 64);
        }
    }
}
