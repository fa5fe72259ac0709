//! Selects the znodes to load from a snapshot, so that reading a subtree does not need memory for the whole tree.

use zabra_types::StatPersisted;

/// How much of a znode to load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The znode is skipped. Its descendants must be skipped too.
    Nothing,
    /// The znode is loaded with null data.
    Metadata,
    /// The znode is loaded.
    All,
}

/// Sees the records of a snapshot as they are read, and decides which znodes enter the tree.
pub trait SnapshotFilter {
    /// Notes an entry of the ACL map, which is always loaded. `len` is its encoded length.
    fn acl(&mut self, id: i64, len: usize);

    /// Notes the metadata of the znode that [`Self::node`] receives next.
    fn stat(&mut self, _stat: &StatPersisted) {}

    /// Decides how much of a znode to load. The root has the empty path, and must be kept.
    fn node(&mut self, path: &str, acl_id: i64, data_len: usize) -> Keep;

    /// Returns whether loading must stop with an error.
    fn is_exhausted(&self) -> bool;
}

/// Keeps everything.
impl SnapshotFilter for () {
    fn acl(&mut self, _: i64, _: usize) {}

    #[inline]
    fn node(&mut self, _: &str, _: i64, _: usize) -> Keep {
        Keep::All
    }

    #[inline]
    fn is_exhausted(&self) -> bool {
        false
    }
}

/// Keeps only the root, so that a snapshot can be checked without the memory for its tree.
#[derive(Clone, Copy, Debug)]
pub struct RootOnly;

impl SnapshotFilter for RootOnly {
    fn acl(&mut self, _: i64, _: usize) {}

    fn node(&mut self, path: &str, _: i64, _: usize) -> Keep {
        if path.is_empty() { Keep::Metadata } else { Keep::Nothing }
    }

    fn is_exhausted(&self) -> bool {
        false
    }
}
