//! The watch table, which records the paths that each connection is watching.

use super::paths::Paths;
use super::recursive::RecursiveWatches;
use super::sparse::SparseMap;
use alloc::vec::Vec;
use core::fmt;
use zabra_tree::Progress;
use zabra_types::WatcherType;

/// The id of an open connection: a small number assigned by the server.
///
/// Ids are dense, because tables are indexed by them: a new connection takes a freed id or the lowest unused
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(u32);

impl ConnId {
    /// Creates a connection id. `number` must be below 2^28.
    pub const fn new(number: u32) -> Self {
        assert!(number < SparseMap::<4>::NUMBERS, "connection id must be below 2^28");
        Self(number)
    }

    /// Returns the id as a number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The kind of a watch, which determines the events it receives and whether it fires only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WatchKind {
    /// A one-time watch set by exists or getData. It fires when the znode is created or deleted, or its data
    /// changes.
    Data,
    /// A one-time watch set by getChildren. It fires when the znode is deleted or its list of children
    /// changes.
    Children,
    /// A persistent watch set by addWatch. It fires whenever the znode is created or deleted, or its data or
    /// list of children changes.
    Persistent,
    /// A persistent recursive watch set by addWatch. It fires whenever the znode or one of its descendants is
    /// created, is deleted or has its data changed.
    PersistentRecursive,
}

impl WatchKind {
    const fn bit(self) -> u8 {
        match self {
            Self::Data => DATA,
            Self::Children => CHILDREN,
            Self::Persistent => PERSISTENT,
            Self::PersistentRecursive => RECURSIVE,
        }
    }
}

const DATA: u8 = 1;
const CHILDREN: u8 = 2;
const PERSISTENT: u8 = 4;
const RECURSIVE: u8 = 8;
/// The bit mask of the watch kinds that ZooKeeper keeps in its data watch manager (`DataTree.dataWatches`).
const DATA_TABLE: u8 = DATA | PERSISTENT | RECURSIVE;
/// The bit mask of the watch kinds that ZooKeeper keeps in its child watch manager (`DataTree.childWatches`).
const CHILD_TABLE: u8 = CHILDREN | PERSISTENT;

/// The position of a scan of the watch table, for `wchc`, `wchp` and `wchs`.
#[derive(Clone, Copy, Debug)]
pub struct WatchCursor {
    order: WatchOrder,
    /// Whether to visit only one watch of each group.
    skips_rest: bool,
    group: u32,
    member: u32,
}

/// The key by which a scan groups the watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchOrder {
    /// The watches of one connection follow each other.
    ByConn,
    /// The watches on one path follow each other.
    ByPath,
}

impl WatchCursor {
    /// Starts a scan of all watches.
    pub const fn all(order: WatchOrder) -> Self {
        Self { order, skips_rest: false, group: 0, member: 0 }
    }

    /// Starts a scan that visits one watch of each connection or path.
    pub const fn one_per_group(order: WatchOrder) -> Self {
        Self { skips_rest: true, ..Self::all(order) }
    }

    /// Passes the current group's remaining `members` to `visit`, which returns whether a member counts.
    fn advance(
        &mut self,
        members: impl Iterator<Item = (u32, u8)>,
        budget: &mut usize,
        mut visit: impl FnMut(u32, u8) -> bool,
    ) {
        for (member, value) in members {
            if *budget == 0 {
                self.member = member;
                return;
            }
            *budget -= 1;
            if visit(member, value) && self.skips_rest {
                break;
            }
        }
        *budget = budget.saturating_sub(1);
        (self.group, self.member) = (self.group + 1, 0);
    }
}

/// The number of connections whose watches an event triggered, for the `node_…_watch_count` metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fired {
    /// The number of connections on which the event triggered a data, persistent or recursive watch.
    /// ZooKeeper counts these as data watches.
    pub data: usize,
    /// The number of connections on which the event triggered a child or persistent watch. ZooKeeper counts
    /// these as child watches. A connection can be counted both here and in `data`.
    pub children: usize,
}

/// The watches of all connections. Replaces both of ZooKeeper's `WatchManager` instances.
///
/// Paths are not validated; a watch on an invalid path simply never fires. Each (path, connection) pair has
/// four bits, one per [`WatchKind`]. The bits are stored with the path, and each connection only records
/// which paths it watches. Watches are removed with their connection, and the caller must not add any after
/// [`WatchTable::remove_conn`].
#[derive(Debug)]
pub struct WatchTable {
    paths: Paths,
    /// The paths that each connection watches, indexed by connection id.
    conns: Vec<SparseMap<1>>,
    /// A second index of the recursive watches, for finding those on a path's ancestors.
    recursive: RecursiveWatches,
    data_watches: usize,
    child_watches: usize,
    /// A reusable buffer for the connections to notify of the current event.
    recipients: Vec<u32>,
}

impl Default for WatchTable {
    /// Creates an empty table with a fixed, non-secret hash key.
    fn default() -> Self {
        Self::new([0; 2])
    }
}

impl WatchTable {
    /// Creates an empty table. A secret `hash_key` prevents clients from choosing colliding paths.
    pub fn new(hash_key: [u64; 2]) -> Self {
        Self {
            paths: Paths::new(hash_key.into()),
            conns: Vec::new(),
            recursive: RecursiveWatches::default(),
            data_watches: 0,
            child_watches: 0,
            recipients: Vec::new(),
        }
    }

    /// Returns whether there are no watches.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.paths.len() == 0
    }

    /// Returns the number of watches (`zk_watch_count`): (path, connection) pairs, with data and child
    /// watches counted separately.
    pub fn watch_count(&self) -> usize {
        self.data_watches + self.child_watches
    }

    /// Estimates the memory of the current watches in bytes.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        /// A watch's entries in the maps of its path and of its connection.
        const WATCH_LEN: usize = 8;
        (self.paths.memory_bytes() + self.recursive.memory_bytes() + self.watch_count() * WATCH_LEN) as u64
    }

    /// Sets a watch. Returns false if the connection already has it.
    pub fn add(&mut self, path: &str, conn: ConnId, kind: WatchKind) -> bool {
        let path = self.paths.intern(path);
        let old = self.paths.watchers(path).get(conn.0);
        self.change(path, conn.0, old, old | kind.bit())
    }

    /// Returns whether the connection has a watch of this type on the path.
    pub fn contains(&self, path: &str, conn: ConnId, wanted: WatcherType) -> bool {
        let kinds = self.paths.find(path).map_or(0, |path| self.paths.watchers(path).get(conn.0));
        kinds & bits_of(wanted) != 0
    }

    /// Removes the connection's watches of this type on the path. Returns false if there were none.
    pub fn remove(&mut self, path: &str, conn: ConnId, wanted: WatcherType) -> bool {
        let Some(path) = self.paths.find(path) else { return false };
        let old = self.paths.watchers(path).get(conn.0);
        self.change(path, conn.0, old, old & !bits_of(wanted))
    }

    /// Removes all watches of a closed connection.
    pub fn remove_conn(&mut self, conn: ConnId) {
        let Some(paths) = self.conns.get_mut(conn.0 as usize).map(core::mem::take) else { return };
        for (path, _) in paths.iter() {
            let old = self.paths.watchers(path).get(conn.0);
            self.change(path, conn.0, old, 0);
        }
        while self.conns.last().is_some_and(SparseMap::is_empty) {
            self.conns.pop();
        }
    }

    /// Removes a closed connection's watches on up to `max` paths.
    pub fn remove_some_of(&mut self, conn: ConnId, max: usize) -> Progress {
        if self.path_count_of(conn) <= max {
            self.remove_conn(conn);
            return Progress::Done;
        }
        for (path, _) in Vec::from_iter(self.conns[conn.0 as usize].iter().take(max)) {
            self.change(path, conn.0, self.paths.watchers(path).get(conn.0), 0);
        }
        Progress::More
    }

    /// Fires the watches for a node's creation or data change, calling `deliver` once per connection.
    pub fn trigger_data(&mut self, path: &str, deliver: impl FnMut(ConnId)) -> Fired {
        if self.is_empty() {
            return Fired::default();
        }
        self.fire(path, DATA_TABLE, deliver)
    }

    /// Fires the watches for a node's deletion, including its child watches, calling `deliver` once per
    /// connection.
    pub fn trigger_deleted(&mut self, path: &str, deliver: impl FnMut(ConnId)) -> Fired {
        if self.is_empty() {
            return Fired::default();
        }
        self.fire(path, DATA_TABLE | CHILD_TABLE, deliver)
    }

    /// Fires the watches for the creation or deletion of a child of `path`, calling `deliver` once per
    /// connection.
    pub fn trigger_children(&mut self, path: &str, deliver: impl FnMut(ConnId)) -> Fired {
        if self.is_empty() {
            return Fired::default();
        }
        self.fire(path, CHILD_TABLE, deliver)
    }

    /// Returns the number of watches that [`Self::scan`] would visit.
    pub fn data_watch_count(&self) -> usize {
        self.data_watches
    }

    /// Continues a scan for up to `budget` steps. As in ZooKeeper, watches set only by getChildren are omitted. The
    /// table may change between calls. A watch that exists during the whole scan is visited once.
    pub fn scan(
        &self,
        cursor: &mut WatchCursor,
        mut budget: usize,
        mut visit: impl FnMut(ConnId, &str),
    ) -> Progress {
        let mut visit = |conn, path, kinds: u8| {
            let is_listed = kinds & DATA_TABLE != 0;
            if is_listed {
                visit(ConnId(conn), self.paths.text(path));
            }
            is_listed
        };
        while budget > 0 {
            let WatchCursor { order, group, member, .. } = *cursor;
            match order {
                WatchOrder::ByConn if (group as usize) < self.conns.len() => {
                    let paths = self.conns[group as usize].iter_from(member);
                    cursor.advance(paths, &mut budget, |path, _| {
                        visit(group, path, self.paths.watchers(path).get(group))
                    });
                }
                WatchOrder::ByPath if group < self.paths.id_end() => {
                    let conns = self.paths.watchers(group).iter_from(member);
                    cursor.advance(conns, &mut budget, |conn, kinds| visit(conn, group, kinds));
                }
                WatchOrder::ByConn | WatchOrder::ByPath => return Progress::Done,
            }
        }
        Progress::More
    }

    /// Iterates over all paths on which a connection has any kind of watch, in unspecified order.
    pub fn paths_of(&self, conn: ConnId) -> impl Iterator<Item = &str> {
        let paths = self.conns.get(conn.0 as usize).into_iter().flat_map(SparseMap::iter);
        paths.map(|(path, _)| self.paths.text(path))
    }

    /// Returns the length of [`Self::paths_of`] in constant time.
    #[must_use]
    pub fn path_count_of(&self, conn: ConnId) -> usize {
        self.conns.get(conn.0 as usize).map_or(0, SparseMap::len)
    }

    /// Triggers the watches that apply to `path`: notifies their connections and removes the one-time
    /// watches. The bit mask `table` selects which kinds of watch are triggered.
    fn fire(&mut self, path: &str, table: u8, mut deliver: impl FnMut(ConnId)) -> Fired {
        let mut recipients = core::mem::take(&mut self.recipients);
        let mut fired = Fired::default();
        if table & RECURSIVE != 0 && !self.recursive.is_empty() {
            self.recursive.ancestors(path, |conn| recipients.push(conn));
            recipients.sort_unstable();
            recipients.dedup();
        }
        let from_above = recipients.len();
        fired.data = from_above;
        if let Some(path) = self.paths.find(path) {
            let Self { paths, conns, data_watches, child_watches, .. } = self;
            paths.watchers_mut(path).rewrite(|conn, kinds| {
                if kinds & table == 0 {
                    return kinds;
                }
                let already_notified =
                    from_above > 0 && recipients[..from_above].binary_search(&conn).is_ok();
                if !already_notified {
                    recipients.push(conn);
                }
                let (in_data, in_children) = (kinds & DATA_TABLE != 0, kinds & CHILD_TABLE != 0);
                fired.data += usize::from(table & DATA != 0 && in_data && !already_notified);
                fired.children += usize::from(table & CHILDREN != 0 && in_children);
                let left = kinds & !(table & (DATA | CHILDREN));
                if left == kinds {
                    return kinds;
                }
                *data_watches -= usize::from(in_data && left & DATA_TABLE == 0);
                *child_watches -= usize::from(in_children && left & CHILD_TABLE == 0);
                if left == 0 {
                    conns[conn as usize].set(path, 0);
                }
                left
            });
            paths.remove_if_unwatched(path);
        }
        for &conn in &recipients {
            deliver(ConnId(conn));
        }
        recipients.clear();
        self.recipients = recipients;
        fired
    }

    /// Changes which kinds of watch a connection has on a path, and updates the counters and indexes. `old`
    /// and `new` are bit masks of watch kinds. Every change to the table goes through this function, except
    /// those made by [`WatchTable::fire`].
    fn change(&mut self, path: u32, conn: u32, old: u8, new: u8) -> bool {
        if old == new {
            return false;
        }
        self.paths.watchers_mut(path).set(conn, new);
        let count = |watches: &mut usize, table: u8| {
            *watches = *watches + usize::from(new & table != 0) - usize::from(old & table != 0);
        };
        count(&mut self.data_watches, DATA_TABLE);
        count(&mut self.child_watches, CHILD_TABLE);
        if (old ^ new) & RECURSIVE != 0 {
            let text = self.paths.text(path);
            if new & RECURSIVE != 0 {
                self.recursive.add(text, conn);
            } else {
                self.recursive.remove(text, conn);
            }
        }
        if old == 0 {
            let at = conn as usize;
            if self.conns.len() <= at {
                self.conns.resize_with(at + 1, SparseMap::default);
            }
            self.conns[at].set(path, 1);
        }
        if new == 0 {
            if let Some(paths) = self.conns.get_mut(conn as usize) {
                paths.set(path, 0);
            }
            self.paths.remove_if_unwatched(path);
        }
        true
    }
}

/// Returns the bit mask of the watch kinds that a checkWatches or removeWatches request with this watcher
/// type applies to. Each type except `Any` matches exactly one kind, so `Data` does not match a persistent
/// watch.
const fn bits_of(wanted: WatcherType) -> u8 {
    match wanted {
        WatcherType::Data => DATA,
        WatcherType::Children => CHILDREN,
        WatcherType::Persistent => PERSISTENT,
        WatcherType::PersistentRecursive => RECURSIVE,
        WatcherType::Any => DATA | CHILDREN | PERSISTENT | RECURSIVE,
    }
}
