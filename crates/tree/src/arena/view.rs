//! Read-only access to a node in the arena.

use super::child_set::ChildSet;
use super::record::{Creation, Link, Modification, Record};
use super::{Extra, Slot};
use crate::acl_table::AclId;
use crate::digest::Counters;
use zabra_types::StatPersisted;

/// The child set of a node without children.
static CHILDLESS: ChildSet = ChildSet::new();

/// A read-only view of a stored node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeView<'a> {
    pub(super) slot: Slot,
    pub(super) record: Record<'a>,
    pub(super) extra: Option<&'a Extra>,
}

impl<'a> NodeView<'a> {
    /// Returns the node's index in the arena.
    #[inline]
    pub(crate) fn slot(&self) -> Slot {
        self.slot
    }

    /// Returns the parent's index in the arena. The root is its own parent.
    #[inline]
    pub(crate) fn parent(&self) -> Slot {
        self.record.parent()
    }

    /// Returns the last component of the path, which is empty for the root.
    pub(crate) fn name(&self) -> &'a str {
        super::text(self.record.name())
    }

    /// Like [`Self::name`], but saves the check for UTF-8.
    #[inline]
    pub(crate) fn name_bytes(&self) -> &'a [u8] {
        self.record.name()
    }

    /// Returns whether the last component of `path` is this node's name.
    #[inline]
    pub(crate) fn is_last_component_of(&self, path: &str) -> bool {
        let name = self.record.name();
        let Some(start) = path.len().checked_sub(name.len()) else { return false };
        let (before, last) = path.as_bytes().split_at(start);
        // The root has an empty name, and its path may be given as "/" or "".
        super::names_equal(last, name) && before.last().is_none_or(|&byte| byte == b'/')
    }

    /// Returns the stored Stat.
    #[inline(always)]
    pub(crate) fn stat(&self) -> StatPersisted {
        let created = self.record.created();
        let (Creation { czxid, ctime }, Modification { mzxid, mtime, version }) =
            (created, self.record.changed(created));
        let (Counters { pzxid, cversion, aversion }, ephemeral_owner) = match self.extra {
            Some(extra) => (extra.counters, extra.owner),
            None => (Counters::initial(czxid), 0),
        };
        StatPersisted { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, pzxid }
    }

    /// Returns the data version.
    #[inline]
    pub(crate) fn version(&self) -> i32 {
        self.record.changed(self.record.created()).version
    }

    /// Returns `(cversion, pzxid)`: the number of children created so far, and the zxid of the last child
    /// creation or deletion.
    #[inline]
    pub(crate) fn child_counts(&self) -> (i32, i64) {
        self.extra.map_or_else(|| (0, self.czxid()), |extra| (extra.counters.cversion, extra.counters.pzxid))
    }

    /// Returns the zxid that created the node.
    #[inline]
    pub(crate) fn czxid(&self) -> i64 {
        self.record.created().czxid
    }

    #[inline(always)]
    pub(crate) fn data(&self) -> Option<&'a [u8]> {
        self.record.data()
    }

    /// Returns the raw `ephemeralOwner`.
    #[inline]
    pub(crate) fn owner(&self) -> i64 {
        self.extra.map_or(0, |extra| extra.owner)
    }

    /// Returns the id of the node's ACL.
    #[inline]
    pub(crate) fn acl(&self) -> AclId {
        self.record.acl()
    }

    /// Returns the node's stored digest.
    #[inline]
    pub(crate) fn digest(&self) -> u32 {
        match self.record.link() {
            Link::Digest(digest) => digest,
            Link::Extra(_) => self.extra.map_or(0, |extra| extra.digest),
        }
    }

    /// Returns the number of children that have children of their own.
    pub(crate) fn inner_children(&self) -> u32 {
        self.extra.map_or(0, |extra| extra.children_with_children)
    }

    #[inline]
    pub(crate) fn num_children(&self) -> u32 {
        self.child_set().len()
    }

    #[inline]
    pub(super) fn child_set(&self) -> &'a ChildSet {
        self.extra.map_or(&CHILDLESS, |extra| &extra.children)
    }
}
