//! The cache's sans-I/O state machine.
//!
//! The driver sends the reads and passes in watch events and replies, each in the order the server sent them.
//! The mirror decides what to read next, what to store and which events to emit. It relies on two properties
//! of the protocol:
//!
//! - A reply reflects a state at least as new as every event received before it. So a read sent after an
//!   event shows that change, but a read that was already in flight may not.
//! - A node's `czxid` and `mzxid` only increase, so a reply that is older than the stored node can be
//!   detected. The exception is a restore from a backup, which ends the session. See
//!   [`Mirror::accept_older`].
//!
//! Reads are sent in the order of the events that caused them. So once the mirror is in sync, a node whose
//! path is used for the first time is stored after all changes that preceded its creation.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use zabra_types::{Stat, Zxid};

use super::{CacheEvent, CachedNode};
use crate::common::path;

/// The cached nodes, by path.
pub(super) type Contents = BTreeMap<String, Arc<CachedNode>>;

/// Returns the direct children of `parent`, ordered by name. Skips deeper descendants without scanning them.
pub(super) fn children_in<'a>(
    contents: &'a Contents,
    parent: &str,
) -> impl Iterator<Item = &'a Arc<CachedNode>> {
    let prefix = path::join(parent, "");
    let mut from = Bound::Excluded(prefix.clone());
    std::iter::from_fn(move || {
        loop {
            let mut rest = contents.range::<str, _>((from.as_ref().map(String::as_str), Bound::Unbounded));
            let (path, node) = rest.next().filter(|(path, _)| path.starts_with(&prefix))?;
            match path[prefix.len()..].split_once('/') {
                None => {
                    from = Bound::Excluded(path.clone());
                    return Some(node);
                }
                // '0' follows '/' in ASCII, so this is the first path after the child's subtree.
                Some((child, _)) => from = Bound::Included(format!("{prefix}{child}0")),
            }
        }
    })
}

/// A predicate that selects nodes by path, in addition to the depth limits.
pub(super) type Accept = dyn Fn(&str) -> bool + Send + Sync;

/// The configuration that selects which znodes a cache stores: a root path, depth limits and an optional
/// filter.
pub(super) struct Scope {
    pub(super) root: String,
    /// The minimum depth of cached znodes: 0 to include the root, 1 to exclude it.
    pub(super) depth_min: usize,
    pub(super) depth_max: usize,
    pub(super) accept: Option<Box<Accept>>,
    /// Whether the cache stores each znode's data. If `false`, it stores only the `Stat`, and the data is
    /// only passed to listeners.
    pub(super) keep_data: bool,
}

/// A read request that the cache needs to send to the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CacheRead {
    /// A read of a znode's data and stat.
    Data(String),
    /// A read of only a znode's stat, used when the znode is probably unchanged.
    Stat(String),
    /// A read of the names of a znode's children.
    Children(String),
    /// A read of a znode's children with their data and stats, which not every server has.
    Listing(String),
}

/// The result of a read. Each variant holds `None` if the znode does not exist.
#[derive(Clone, Debug)]
pub(super) enum CacheReadResult {
    Data(Option<(Bytes, Stat)>),
    Stat(Option<Stat>),
    Children(Option<Vec<String>>),
    /// The name, data and stat of each child. Also `None` if the server refused for any other reason.
    Listing(Option<Vec<ListedChild>>),
}

/// A child's name, data and stat.
type ListedChild = (String, Bytes, Stat);

/// A change to a node, as reported by a recursive watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The node was created or its data was set.
    Written,
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The cache has no watch set or no connection to the server, so its contents may be stale.
    Detached,
    /// The persistent watch is set, and the cache is reading the changes that it missed while it had no
    /// watch. `full` is true if the previous load did not finish; the children of every znode must then be
    /// listed again.
    Loading { full: bool },
    /// Loading is complete, and the cache is kept up to date by watch events.
    InSync,
}

/// The state of a queued or in-flight read of one node.
#[derive(Clone, Copy, Debug, Default)]
struct NodeRead {
    sent: bool,
    /// Whether the node changed after the read was sent, so that a second read is in the queue.
    again: bool,
    /// Set if the znode was deleted while this read was in flight, in which case the reply may be stale. The
    /// inner value is the zxid of the deletion, if known.
    deleted_at: Option<Option<Zxid>>,
}

pub(super) struct Mirror {
    scope: Scope,
    phase: Phase,
    /// Whether the cache has a complete list of children for every cached znode, valid for that znode's
    /// cached `cversion`. If so, a reload can skip listing the children of znodes whose `cversion` is
    /// unchanged.
    complete: bool,
    initialized_sent: bool,
    /// Whether a znode read from the server may replace a cached copy that is newer. This is needed after the
    /// ensemble has been restored from a backup. See [`Self::accept_older`].
    accepts_older: bool,
    queue: VecDeque<CacheRead>,
    /// The outstanding reads of each node: at most one in flight and one queued, however many events arrive.
    node_reads: HashMap<String, NodeRead>,
    /// The znodes whose children are being listed. Each has the paths of the children that have changed since,
    /// which the reply may show in an outdated state.
    lists: HashMap<String, HashSet<String>>,
    /// The znodes whose children have been listed during this load. The watch reports their later changes. Listing
    /// them again at each write would keep a load from finishing while an ancestor is written frequently.
    walked: HashSet<String>,
    /// The children from listings that have not been stored yet, with their parents.
    listed: VecDeque<(String, std::vec::IntoIter<ListedChild>)>,
    events: Vec<CacheEvent>,
}

impl Mirror {
    pub(super) fn new(scope: Scope) -> Self {
        Self {
            scope,
            phase: Phase::Detached,
            complete: false,
            initialized_sent: false,
            accepts_older: false,
            queue: VecDeque::new(),
            node_reads: HashMap::new(),
            lists: HashMap::new(),
            walked: HashSet::new(),
            listed: VecDeque::new(),
            events: Vec::new(),
        }
    }

    /// Sets whether, until loading completes, a znode read from the server may replace a cached copy that is
    /// newer. Enable this in a new session whose server is known to be up to date. If such a server returns
    /// an older znode, the ensemble was restored from a backup, so the cached version no longer exists.
    pub(super) fn accept_older(&mut self, accepts: bool) {
        self.accepts_older = accepts;
    }

    /// Starts the initial load, or a reload of the changes missed while disconnected. Call this once the
    /// watch is set and the client is connected.
    pub(super) fn begin(&mut self, contents: &Contents) {
        self.lost();
        self.phase = Phase::Loading { full: !self.complete };
        self.complete = false;
        let root = self.scope.root.clone();
        if self.scope.depth_min > 0 {
            self.list(contents, root);
        } else if !contents.contains_key(&root) {
            self.schedule_read(root, CacheRead::Data);
        }
        for path in contents.keys() {
            self.schedule_read(path.clone(), CacheRead::Stat);
        }
    }

    /// Notifies the cache's state machine that the connection or the watch was lost. After this call, the
    /// caller must discard the replies to any reads sent earlier.
    pub(super) fn lost(&mut self) {
        match self.phase {
            Phase::Detached => return,
            Phase::Loading { .. } => {}
            Phase::InSync => {
                self.complete = self.node_reads.is_empty();
                self.events.push(CacheEvent::Suspended);
            }
        }
        self.phase = Phase::Detached;
        self.queue.clear();
        self.node_reads.clear();
        self.lists.clear();
        self.walked.clear();
        self.listed.clear();
    }

    /// Returns whether loading is complete and the cache is being kept up to date by watch events.
    pub(super) fn is_in_sync(&self) -> bool {
        self.phase == Phase::InSync
    }

    /// Returns the next read to send. A node's second read waits for the reply to its first, and holds back the
    /// later reads, which would otherwise show later changes first.
    pub(super) fn next_read(&mut self) -> Option<CacheRead> {
        if let CacheRead::Data(path) | CacheRead::Stat(path) = self.queue.front()?
            && let Some(flight) = self.node_reads.get_mut(path)
        {
            if flight.sent {
                return None;
            }
            flight.sent = true;
        }
        self.queue.pop_front()
    }

    /// Takes the pending events for the listeners, in order.
    pub(super) fn take_events(&mut self) -> Vec<CacheEvent> {
        std::mem::take(&mut self.events)
    }

    /// Handles a watch event.
    pub(super) fn changed(
        &mut self,
        contents: &mut Contents,
        path: &str,
        change: Change,
        zxid: Option<Zxid>,
    ) {
        if self.phase == Phase::Detached || !self.scope.includes(path) {
            return;
        }
        if let Some(changed) = zabra_types::parent_of(path).and_then(|parent| self.lists.get_mut(parent)) {
            changed.insert(path.to_owned());
        }
        match change {
            Change::Written => {
                let stored = contents.get(path);
                let known = stored.is_some_and(|node| zxid.is_some_and(|zxid| node.stat.mzxid >= zxid.raw()));
                if !known {
                    self.schedule_read(path.to_owned(), CacheRead::Data);
                }
            }
            Change::Deleted => {
                if let Some(flight) = self.node_reads.get_mut(path)
                    && flight.sent
                {
                    flight.deleted_at = Some(zxid);
                    self.schedule_read(path.to_owned(), CacheRead::Data);
                }
                self.remove(contents, path);
            }
        }
    }

    /// Handles the reply to a read.
    pub(super) fn handle_reply(&mut self, contents: &mut Contents, ask: CacheRead, answer: CacheReadResult) {
        match (ask, answer) {
            (CacheRead::Children(path), CacheReadResult::Children(names)) => {
                self.handle_children_reply(&path, names.unwrap_or_default())
            }
            (CacheRead::Listing(path), CacheReadResult::Listing(children)) => match children {
                Some(children) => self.listed.push_back((path, children.into_iter())),
                None => self.queue.push_back(CacheRead::Children(path)),
            },
            (CacheRead::Data(path), CacheReadResult::Data(found)) => {
                if self.complete_read(&path, found.as_ref().map(|(_, stat)| stat)) {
                    match found {
                        Some((data, stat)) => self.store(contents, &path, data, stat),
                        None => self.remove(contents, &path),
                    }
                }
            }
            (CacheRead::Stat(path), CacheReadResult::Stat(found)) => {
                if self.complete_read(&path, found.as_ref()) {
                    self.handle_stat_reply(contents, path, found);
                }
            }
            (ask, answer) => unreachable!("the reply to {ask:?} has the wrong kind: {answer:?}"),
        }
        self.finish_loading_if_idle();
    }

    /// Returns whether a listing has children left for [`Self::store_listed`].
    pub(super) fn has_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    /// Stores up to `count` children of the oldest listing. Storing a large listing at once would overflow the
    /// listeners' queues.
    pub(super) fn store_listed(&mut self, contents: &mut Contents, count: usize) {
        let Some((parent, mut children)) = self.listed.pop_front() else { return };
        for (name, data, stat) in children.by_ref().take(count) {
            let path = path::join(&parent, &name);
            if !self.scope.includes(&path) {
                continue;
            }
            let has_changed = self.lists.get(&parent).is_some_and(|changed| changed.contains(&path));
            if has_changed || self.node_reads.contains_key(&path) {
                self.schedule_read(path, CacheRead::Data);
            } else {
                // The copy keeps one cached znode from holding on to the whole reply.
                self.store(contents, &path, Bytes::copy_from_slice(&data), stat);
            }
        }
        if children.as_slice().is_empty() {
            self.lists.remove(&parent);
            self.finish_loading_if_idle();
        } else {
            self.listed.push_front((parent, children));
        }
    }

    /// Handles a read that failed with a permanent error.
    pub(super) fn handle_read_error(&mut self, ask: CacheRead, error: zabra_client::Error) {
        let path = match ask {
            CacheRead::Children(path) | CacheRead::Listing(path) => {
                self.lists.remove(&path);
                path
            }
            CacheRead::Data(path) | CacheRead::Stat(path) => {
                if !self.complete_read(&path, None) {
                    self.finish_loading_if_idle();
                    return;
                }
                path
            }
        };
        self.events.push(CacheEvent::Failed { path, error });
        self.finish_loading_if_idle();
    }

    fn finish_loading_if_idle(&mut self) {
        if matches!(self.phase, Phase::Loading { .. }) && self.node_reads.is_empty() && self.lists.is_empty()
        {
            self.phase = Phase::InSync;
            self.walked = HashSet::new();
            self.events.push(if self.initialized_sent {
                CacheEvent::Resumed
            } else {
                CacheEvent::Initialized
            });
            self.initialized_sent = true;
            self.accepts_older = false;
        }
    }

    /// Schedules a fresh read of the znode at `path`. If a read of that znode is already in flight, the new
    /// read is sent after its reply arrives.
    fn schedule_read(&mut self, path: String, ask: fn(String) -> CacheRead) {
        match self.node_reads.get_mut(&path) {
            Some(flight) if flight.sent && !flight.again => {
                flight.again = true;
                self.queue.push_back(CacheRead::Data(path));
            }
            Some(_) => {}
            None => {
                self.queue.push_back(ask(path.clone()));
                self.node_reads.insert(path, NodeRead::default());
            }
        }
    }

    fn list(&mut self, contents: &Contents, path: String) {
        if !self.lists.contains_key(&path) {
            self.lists.insert(path.clone(), HashSet::new());
            // After a reconnect, names and stats are enough to find the few children whose data has changed.
            let is_reload = children_in(contents, &path).next().is_some();
            self.queue.push_back(if is_reload {
                CacheRead::Children(path)
            } else {
                CacheRead::Listing(path)
            });
        }
    }

    /// Marks the outstanding read of `path` as finished. Returns `false` if the reply must be ignored,
    /// because the znode was deleted after the read was sent.
    fn complete_read(&mut self, path: &str, found: Option<&Stat>) -> bool {
        let Some(flight) = self.node_reads.remove(path) else { return false };
        if flight.again {
            self.node_reads.insert(path.to_owned(), NodeRead::default());
        }
        match (flight.deleted_at, found) {
            (None, _) => true,
            (Some(Some(zxid)), Some(stat)) => stat.czxid > zxid.raw(),
            (Some(_), _) => false,
        }
    }

    fn handle_children_reply(&mut self, parent: &str, names: Vec<String>) {
        self.lists.remove(parent);
        for name in names {
            let path = path::join(parent, &name);
            // If the node is already stored, its stat is being compared or the watch will report its changes.
            if self.scope.includes(&path) {
                self.schedule_read(path, CacheRead::Data);
            }
        }
    }

    fn handle_stat_reply(&mut self, contents: &mut Contents, path: String, found: Option<Stat>) {
        let Some(stat) = found else {
            self.remove(contents, &path);
            return;
        };
        match contents.get(&path) {
            Some(node) if node.stat.mzxid == stat.mzxid && node.stat.czxid == stat.czxid => {
                let data = node.data.clone();
                self.store(contents, &path, data, stat);
            }
            _ => self.schedule_read(path, CacheRead::Data),
        }
    }

    fn store(&mut self, contents: &mut Contents, path: &str, data: Bytes, stat: Stat) {
        let old = contents.get(path).cloned();
        if let Some(old) = &old {
            // Detect a reply that is older than the cached znode. This can happen in a new session, which may
            // connect to a server that is behind what the client has seen.
            let older =
                (stat.czxid, stat.mzxid, stat.pzxid) < (old.stat.czxid, old.stat.mzxid, old.stat.pzxid);
            if older && !self.accepts_older {
                return;
            }
        }
        let same_children = old.as_ref().is_some_and(|old| {
            old.stat.cversion == stat.cversion && old.stat.czxid == stat.czxid && old.stat.pzxid == stat.pzxid
        });
        if let Phase::Loading { full } = self.phase
            && stat.num_children > 0
            && (full || !same_children)
            && self.scope.depth(path).is_some_and(|depth| depth < self.scope.depth_max)
            && self.walked.insert(path.to_owned())
        {
            self.list(contents, path.to_owned());
        }
        let new = Arc::new(CachedNode { path: path.to_owned(), data, stat });
        let kept = match self.scope.keep_data {
            true => new.clone(),
            false => Arc::new(CachedNode { data: Bytes::new(), ..(*new).clone() }),
        };
        contents.insert(path.to_owned(), kept);
        match old {
            None => self.events.push(CacheEvent::Created(new)),
            Some(old) if old.stat.mzxid != new.stat.mzxid || old.stat.czxid != new.stat.czxid => {
                self.events.push(CacheEvent::Changed { old, new });
            }
            // Only the children or the ACL changed.
            Some(_) => {}
        }
    }

    fn remove(&mut self, contents: &mut Contents, path: &str) {
        if let Some(old) = contents.remove(path) {
            self.events.push(CacheEvent::Deleted(old));
        }
    }
}

impl Scope {
    /// Returns the number of path components after the root, or `None` if `path` is outside the root.
    fn depth(&self, path: &str) -> Option<usize> {
        let below = self.below(path)?;
        Some(if below.is_empty() { 0 } else { 1 + below.matches('/').count() })
    }

    /// Returns the part of `path` after the root and its slash.
    fn below<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(if self.root == "/" { "" } else { &self.root })?;
        match rest.strip_prefix('/') {
            Some(below) => Some(below),
            None => rest.is_empty().then_some(rest),
        }
    }

    fn includes(&self, path: &str) -> bool {
        let in_depth =
            self.depth(path).is_some_and(|depth| (self.depth_min..=self.depth_max).contains(&depth));
        in_depth && self.accept.as_ref().is_none_or(|accept| self.accepts_all(path, accept))
    }

    /// Returns whether the cache's path filter `accept` returns `true` for the znode and for each of its
    /// ancestors below the cache's root.
    fn accepts_all(&self, path: &str, accept: &Accept) -> bool {
        let Some(below) = self.below(path) else { return false };
        let start = path.len() - below.len();
        let ends = path[start..]
            .match_indices('/')
            .map(|(at, _)| start + at)
            .chain((!below.is_empty()).then_some(path.len()));
        ends.into_iter().all(|end| accept(&path[..end]))
    }
}
