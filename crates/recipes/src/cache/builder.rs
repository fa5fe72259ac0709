//! The cache builder.

use tokio::sync::watch;
use zabra_client::{AddWatchMode, Client, Error as ClientError};
use zabra_types::validate_path;

use super::driver::Driver;
use super::mirror::{Mirror, Scope};
use super::{Cache, CacheEvent, CacheState, Shared};
use crate::common::{Error, Result};

/// The default maximum number of events buffered per listener.
pub const EVENTS_MAX_DEFAULT: usize = 65_536;

/// A builder for a [`Cache`]. Created by [`Cache::tree`], [`Cache::children`] and [`Cache::node`].
#[must_use = "a cache does nothing until start() or load() is called"]
pub struct CacheBuilder {
    client: Client,
    scope: Scope,
    events_max: usize,
    listeners: Vec<Box<dyn FnMut(CacheEvent) + Send>>,
}

impl std::fmt::Debug for CacheBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CacheBuilder").field("root", &self.scope.root).finish_non_exhaustive()
    }
}

impl CacheBuilder {
    pub(super) fn new(client: &Client, root: &str, depth_min: usize, depth_max: usize) -> Self {
        let scope = Scope { root: root.to_owned(), depth_min, depth_max, accept: None, keep_data: true };
        Self { client: client.clone(), scope, events_max: EVENTS_MAX_DEFAULT, listeners: Vec::new() }
    }

    /// Limits how deep the cache extends below its root: 0 caches only the root, and 1 also caches its
    /// children. The server still sends watch events for deeper znodes.
    pub fn depth_max(mut self, depth: usize) -> Self {
        self.scope.depth_max = depth.max(self.scope.depth_min);
        self
    }

    /// Caches a znode only if `accept` returns `true` for its path and for the paths of its ancestors. The
    /// root is not filtered. Mirrors Curator's `TreeCacheSelector`.
    pub fn accept(mut self, accept: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        self.scope.accept = Some(Box::new(accept));
        self
    }

    /// Makes the cache store only each znode's `Stat`. Znode data is passed to listeners and then discarded.
    /// Mirrors Curator's `dataNotCached`.
    pub fn without_data(mut self) -> Self {
        self.scope.keep_data = false;
        self
    }

    /// Sets how many events are buffered per listener before further ones are dropped.
    pub fn events_max(mut self, events_max: usize) -> Self {
        self.events_max = events_max.max(1);
        self
    }

    /// Registers a listener that receives every event from the start. See [`Cache::listen`].
    pub fn listen(mut self, listener: impl FnMut(CacheEvent) + Send + 'static) -> Self {
        self.listeners.push(Box::new(listener));
        self
    }

    /// Starts the cache, which loads in the background once the client is connected. Must be called within a
    /// tokio runtime.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if the root is not a valid path.
    pub fn start(self) -> Result<Cache> {
        let Self { client, scope, events_max, listeners } = self;
        validate_path(&scope.root).map_err(|source| Error::BadPath { path: scope.root.clone(), source })?;
        let mode = match scope.depth_max {
            0 => AddWatchMode::Persistent,
            _ => AddWatchMode::PersistentRecursive,
        };
        let (state, _) = watch::channel(CacheState::Behind);
        let shared = Shared::new(events_max, state);
        let root = scope.root.clone();
        let driver = Driver::new(client, root.clone(), mode, Mirror::new(scope), shared.clone());
        let cache = Cache::new(root, shared, tokio::spawn(driver.run()).abort_handle());
        for listener in listeners {
            cache.listen(listener);
        }
        Ok(cache)
    }

    /// Starts the cache and waits until it has loaded.
    ///
    /// # Errors
    ///
    /// See [`start`](Self::start) and [`Cache::in_step`].
    pub async fn load(self) -> Result<Cache> {
        let cache = self.start()?;
        cache.in_step().await?;
        Ok(cache)
    }
}

/// Returns the error to report when a closed cache is used. `error` is the client error that closed the
/// cache, if any.
pub(super) fn closed_error(error: Option<ClientError>) -> Error {
    error.map_or(Error::Closed, Error::Client)
}
