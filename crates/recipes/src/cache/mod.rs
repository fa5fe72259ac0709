//! In-memory caches that stay in sync with the server, for one node, a node's children or a whole subtree.
//!
//! ```no_run
//! # async fn example(client: &zabra_client::Client) -> zabra_recipes::Result<()> {
//! use zabra_recipes::cache::{Cache, CacheEvent};
//!
//! let cache = Cache::tree(client, "/settings").load().await?;
//! for node in cache.nodes() {
//!     println!("{} = {}", node.path, String::from_utf8_lossy(&node.data));
//! }
//! let mut events = cache.events();
//! while let Some(event) = events.next().await {
//!     if let CacheEvent::Changed { old, new } = event {
//!         println!("{}: version {} became {}", new.path, old.stat.version, new.stat.version);
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - **Eventual consistency.** Once changes stop and the client is connected, the cache equals the tree.
//!   Until then it can lag behind, so do not use it for decisions that need the current state. Use versioned
//!   writes (`set(..).version(..)`) or a transaction instead.
//! - **Monotonicity.** A node's data only moves forward, by `mzxid`, and a deleted node reappears only if it
//!   is created again. The one exception is a restore of the servers' data, which the cache follows.
//!   Different nodes may reflect different points in time.
//! - **Coalescing.** Changes to one node in quick succession may be seen and reported as one. The events for
//!   a node are always consistent: created, changed any number of times, deleted.
//! - **Cost.** One persistent (recursive) watch on the server, regardless of the number of nodes. Loading
//!   takes one data read per node and one children read per node that has children, all pipelined. After
//!   that, each change takes one read.
//!
//! # Connection loss
//!
//! The contents stay readable and are marked as stale ([`CacheEvent::Suspended`], [`CacheState::Behind`]).
//! After reconnecting, the cache compares each node's stat and reads only what changed. It reports the
//! differences as ordinary events, followed by [`CacheEvent::Resumed`].
//!
//! # Session expiry
//!
//! Handled like connection loss, with a new watch in the client's new session. If the client is closed or
//! does not renew its session, the cache closes too, and its contents stay readable.
//!
//! # Not guaranteed
//!
//! ZooKeeper sends no events for ACL changes, so a node that becomes unreadable keeps its cached value.
//! Servers older than 3.6 have no persistent watches, and the cache fails on them with `Unimplemented`.

mod builder;
mod driver;
mod event;
mod mirror;
#[cfg(test)]
mod mirror_tests;
mod stream;

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};

use tokio::sync::watch;
use tokio::task::AbortHandle;
use zabra_client::{Client, Error as ClientError};

pub use builder::{CacheBuilder, EVENTS_MAX_DEFAULT};
pub use event::{CacheEvent, CachedNode};
pub use stream::CacheEvents;

use crate::common::Result;
use mirror::Contents;
use stream::ListenerQueues;

/// An in-memory copy of znodes that stays in sync with the server. Mirrors `CuratorCache`. See the [module
/// documentation](self) for its guarantees.
///
/// Clones share the same cache. It stops on [`close`](Self::close) or when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Cache {
    root: Arc<str>,
    shared: Arc<Shared>,
    running: Arc<AbortOnDrop>,
}

/// The synchronization state of a cache.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CacheState {
    /// The cache is loading or disconnected, so its contents may be stale or incomplete.
    Behind,
    /// The cache has finished loading and is following watch events.
    InStep,
    /// The cache has stopped. Contains the client error that caused this, if any.
    Closed(Option<ClientError>),
}

/// The state that the cache's I/O task writes and the `Cache` handles read.
#[derive(Debug)]
struct Shared {
    inner: RwLock<Inner>,
    state: watch::Sender<CacheState>,
}

/// The cache's contents and listeners. One lock protects both, which ensures that a newly added listener sees
/// every znode and every change exactly once.
#[derive(Debug)]
struct Inner {
    contents: Contents,
    initialized: bool,
    listeners: ListenerQueues,
}

#[derive(Debug)]
struct AbortOnDrop {
    task: AbortHandle,
    shared: Arc<Shared>,
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.close(None);
    }
}

impl Cache {
    /// Returns a builder for a cache of a node and all its descendants.
    pub fn tree(client: &Client, root: &str) -> CacheBuilder {
        CacheBuilder::new(client, root, 0, usize::MAX)
    }

    /// Returns a builder for a cache of a node's direct children, excluding the node itself.
    pub fn children(client: &Client, parent: &str) -> CacheBuilder {
        CacheBuilder::new(client, parent, 1, 1)
    }

    /// Returns a builder for a cache of a single node.
    pub fn node(client: &Client, path: &str) -> CacheBuilder {
        CacheBuilder::new(client, path, 0, 0)
    }

    fn new(root: String, shared: Arc<Shared>, task: AbortHandle) -> Self {
        let running = Arc::new(AbortOnDrop { task, shared: shared.clone() });
        Self { root: root.into(), shared, running }
    }

    /// Returns the root path of the cache.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Returns the cached node with this full path.
    pub fn get(&self, path: &str) -> Option<Arc<CachedNode>> {
        self.shared.read().contents.get(path).cloned()
    }

    /// Returns all cached nodes, ordered by path.
    pub fn nodes(&self) -> Vec<Arc<CachedNode>> {
        self.shared.read().contents.values().cloned().collect()
    }

    /// Returns the cached direct children of `parent`, ordered by name.
    pub fn children_of(&self, parent: &str) -> Vec<Arc<CachedNode>> {
        mirror::children_in(&self.shared.read().contents, parent).cloned().collect()
    }

    /// Returns the number of cached nodes.
    pub fn len(&self) -> usize {
        self.shared.read().contents.len()
    }

    /// Returns `true` if no node is cached.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the current synchronization state.
    pub fn state(&self) -> CacheState {
        self.shared.state.borrow().clone()
    }

    /// Waits until the cache is in sync, either initially or after a connection loss.
    ///
    /// # Errors
    ///
    /// Fails if the cache was closed or its client has shut down.
    pub async fn in_step(&self) -> Result<()> {
        let mut state = self.shared.state.subscribe();
        let state = state.wait_for(|state| !matches!(state, CacheState::Behind)).await;
        match state.as_deref() {
            Ok(CacheState::Closed(error)) => Err(builder::closed_error(error.clone())),
            // `wait_for` cannot fail, because `self` owns the sender.
            _ => Ok(()),
        }
    }

    /// Returns a future that completes when the cache is closed or its client shuts down. The future does not
    /// keep the cache alive.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut state = self.shared.state.subscribe();
        async move {
            // An error means that the cache was dropped.
            let _ = state.wait_for(|state| matches!(state, CacheState::Closed(_))).await;
        }
    }

    /// Returns a stream of all future events. The stream starts with a [`CacheEvent::Created`] for each node
    /// already cached, and [`CacheEvent::Initialized`] if the cache has loaded, so the events alone are
    /// enough to reconstruct the contents.
    pub fn events(&self) -> CacheEvents {
        let mut inner = self.shared.lock();
        let Inner { contents, initialized, listeners: outlets } = &mut *inner;
        let present = contents.values().cloned().map(CacheEvent::Created);
        outlets.open(present.chain(initialized.then_some(CacheEvent::Initialized)))
    }

    /// Calls `listener` with each event that [`events`](Self::events) would yield, in order, until the cache
    /// is closed. The listener runs on its own task, so a slow listener delays only itself.
    pub fn listen(&self, mut listener: impl FnMut(CacheEvent) + Send + 'static) {
        let mut events = self.events();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                listener(event);
            }
        });
    }

    /// Returns a weak handle, for internal tasks that must not keep the cache alive.
    pub(crate) fn downgrade(&self) -> WeakCache {
        WeakCache { shared: Arc::downgrade(&self.shared) }
    }

    /// Stops the cache and removes its watch. The contents stay readable.
    pub fn close(&self) {
        self.running.task.abort();
        self.shared.close(None);
    }
}

/// A handle that does not keep the cache alive.
#[derive(Clone, Debug)]
pub(crate) struct WeakCache {
    shared: Weak<Shared>,
}

impl WeakCache {
    /// Returns all cached nodes, or an empty list if the cache was dropped.
    pub(crate) fn nodes(&self) -> Vec<Arc<CachedNode>> {
        let contents = |shared: Arc<Shared>| shared.read().contents.values().cloned().collect();
        self.shared.upgrade().map_or_default(contents)
    }
}

impl Shared {
    fn new(events_max: usize, state: watch::Sender<CacheState>) -> Arc<Self> {
        let inner = Inner {
            contents: Contents::new(),
            initialized: false,
            listeners: ListenerQueues::new(events_max),
        };
        Arc::new(Self { inner: RwLock::new(inner), state })
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_state(&self, new: CacheState) {
        self.state.send_if_modified(|state| {
            let changes = match (&*state, &new) {
                (CacheState::Closed(_), _) => false,
                (old, new) => std::mem::discriminant(old) != std::mem::discriminant(new),
            };
            if changes {
                *state = new;
            }
            changes
        });
    }

    fn close(&self, error: Option<ClientError>) {
        self.lock().listeners.close();
        self.set_state(CacheState::Closed(error));
    }
}

impl Inner {
    fn publish(&mut self, event: &CacheEvent) {
        self.initialized |= matches!(event, CacheEvent::Initialized);
        self.listeners.publish(event);
    }
}
