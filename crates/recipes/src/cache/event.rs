//! The events that a cache sends to its listeners.

use std::sync::Arc;

use bytes::Bytes;
use zabra_client::Error;
use zabra_types::Stat;

/// A node as stored in the cache. Mirrors Curator's `ChildData`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedNode {
    /// The node's full path.
    pub path: String,
    /// The node's data. Empty if the cache does not store data.
    pub data: Bytes,
    /// The node's `Stat` at the time its data was read. The fields that describe its children and ACL may be
    /// stale.
    pub stat: Stat,
}

/// An event from a cache. Mirrors the callbacks of `CuratorCacheListener`.
///
/// Events for one node arrive in the order of its changes, but changes in quick succession may be coalesced.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CacheEvent {
    /// A node was added to the cache.
    Created(Arc<CachedNode>),
    /// The data of a cached znode was updated. This event is also sent if the znode was deleted and recreated
    /// between two reads by the cache. In that case, `old` and `new` have different `czxid` values.
    Changed {
        /// The node before the change.
        old: Arc<CachedNode>,
        /// The node after the change.
        new: Arc<CachedNode>,
    },
    /// A cached node was deleted. Contains its last known state.
    Deleted(Arc<CachedNode>),
    /// The initial load is complete, and all existing nodes have been reported. Sent once.
    Initialized,
    /// The connection to the server was lost. The cached znodes may be stale from now on.
    Suspended,
    /// The cache is in sync again, and all missed changes have been reported.
    Resumed,
    /// A node could not be read, usually because its ACL forbids it. Any cached copy is left unchanged.
    Failed {
        /// The path of the node.
        path: String,
        /// The error of the read.
        error: Error,
    },
    /// Events were dropped because the listener did not keep up. Contains the number of dropped events. The
    /// cache's contents are not affected.
    Missed(u64),
}
