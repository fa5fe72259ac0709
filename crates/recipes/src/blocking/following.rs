//! Blocking caches and configuration.

use zabra_client::blocking::Client;

use super::Blocking;
use crate::cache::{self, CacheBuilder, CacheEvent};
use crate::common::Result;
use crate::configuration::{self, ConfigurationState, Value, Versioned};

/// Blocking version of [`cache::Cache`]. Create it from the async cache's builder, for example
/// `Cache::load(&client, cache::Cache::tree(&client, "/app"))`.
pub type Cache = Blocking<cache::Cache>;
/// Blocking version of [`cache::CacheEvents`], as an iterator.
pub type CacheEvents = Blocking<cache::CacheEvents>;
/// Blocking version of [`configuration::Configuration`].
pub type Configuration<T> = Blocking<configuration::Configuration<T>>;
/// Blocking version of [`configuration::Changes`], as an iterator.
pub type ConfigurationChanges<T> = Blocking<configuration::Changes<T>>;

impl Cache {
    /// Starts the cache, which loads in the background.
    ///
    /// # Errors
    ///
    /// See [`CacheBuilder::start`].
    pub fn start(client: &Client, builder: CacheBuilder) -> Result<Self> {
        Ok(Self::of(client, client.block_on(async { builder.start() })?))
    }

    /// Starts the cache and blocks until it has loaded.
    ///
    /// # Errors
    ///
    /// See [`CacheBuilder::load`].
    pub fn load(client: &Client, builder: CacheBuilder) -> Result<Self> {
        Ok(Self::of(client, client.block_on(builder.load())?))
    }

    /// Blocks until the cache is in sync with the server.
    ///
    /// # Errors
    ///
    /// See [`cache::Cache::in_step`].
    pub fn wait_in_step(&self) -> Result<()> {
        self.wait_for(self.in_step())
    }

    /// Returns a blocking iterator over the events of [`cache::Cache::events`].
    pub fn wait_events(&self) -> CacheEvents {
        self.with(self.events())
    }

    /// Calls the callback for every event. The callback runs on the client's I/O thread and must not block.
    pub fn call_on_event(&self, callback: impl FnMut(CacheEvent) + Send + 'static) {
        self.wait_for(async { self.listen(callback) });
    }
}

impl Iterator for CacheEvents {
    type Item = CacheEvent;

    fn next(&mut self) -> Option<CacheEvent> {
        self.client.block_on(self.inner.next())
    }
}

blocking_calls!([T: Value] configuration::Configuration<T> {
    read() -> Option<Versioned<T>>;
    create(value: &T) -> Versioned<T>;
    set(value: &T) -> Versioned<T>;
    set_if(value: &T, version: i32) -> Option<Versioned<T>>;
    delete(version: i32) -> bool;
    history() -> Vec<configuration::Past<T>>;
});

impl<T: Value> Configuration<T> {
    /// Starts watching the value at `path` and blocks until it has been read.
    ///
    /// # Errors
    ///
    /// See [`configuration::Configuration::open`].
    pub fn open(client: &Client, path: &str) -> Result<Self> {
        Ok(Self::of(client, client.block_on(configuration::Configuration::open(client, path))?))
    }

    /// Replaces the value with the result of applying `change` to it.
    ///
    /// # Errors
    ///
    /// See [`configuration::Configuration::update`].
    pub fn update(&self, change: impl FnMut(&T) -> T + Send) -> Result<Versioned<T>> {
        self.wait_for(self.inner.update(change))
    }

    /// Returns a blocking iterator over all future changes.
    pub fn wait_changes(&self) -> ConfigurationChanges<T> {
        self.with(self.changes())
    }

    /// Calls the callback with the current state and after every change. The callback runs on the client's
    /// I/O thread and must not block.
    pub fn call_on_change(&self, callback: impl FnMut(ConfigurationState<T>) + Send + 'static) {
        self.wait_for(async { self.on_change(callback) });
    }
}

impl<T: Value> Iterator for ConfigurationChanges<T> {
    type Item = ConfigurationState<T>;

    fn next(&mut self) -> Option<ConfigurationState<T>> {
        self.client.block_on(self.inner.next())
    }
}
