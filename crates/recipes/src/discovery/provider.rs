//! Client-side load balancing across the instances of a service.

use std::collections::HashMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use super::down::{DownInstances, DownPolicy};
use super::{Candidate, Discovery, RoundRobin, ServiceCache, ServiceInstance, Strategy};
use crate::common::Result;

type Filter = dyn Fn(&ServiceInstance) -> bool + Send + Sync;
/// The number of callers currently using each service instance, keyed by instance id. A caller is counted
/// until it drops its `Chosen` handle. Unused instances have no entry.
type InUse = Arc<Mutex<HashMap<String, usize>>>;

/// Chooses an available instance of a service. Mirrors Curator's `ServiceProvider`.
///
/// Request an instance for each use, and report failures with [`note_error`](Self::note_error). An instance
/// that fails repeatedly is excluded for a while. The instances come from a [`ServiceCache`], so the last
/// known ones are used during a connection loss.
pub struct ServiceProvider {
    cache: ServiceCache,
    strategy: Box<dyn Strategy>,
    filters: Vec<Box<Filter>>,
    down: DownInstances,
    in_use: InUse,
}

/// A handle to the service instance that a provider selected. The instance is counted as in use until the
/// handle is dropped. The [`LeastLoaded`](super::LeastLoaded) strategy uses that count as the instance's
/// load.
#[derive(Debug)]
pub struct Chosen {
    instance: Arc<ServiceInstance>,
    in_use: InUse,
}

/// A builder for a [`ServiceProvider`]. Created by [`Discovery::provider`].
#[must_use = "call load() to create the provider from this builder"]
pub struct ServiceProviderBuilder {
    discovery: Discovery,
    name: String,
    strategy: Box<dyn Strategy>,
    filters: Vec<Box<Filter>>,
    down: DownPolicy,
}

impl ServiceProviderBuilder {
    pub(super) fn new(discovery: &Discovery, name: &str) -> Self {
        Self {
            discovery: discovery.clone(),
            name: name.to_owned(),
            strategy: Box::new(RoundRobin::new()),
            filters: Vec::new(),
            down: DownPolicy::default(),
        }
    }

    /// Sets the strategy for choosing an instance. Defaults to round-robin.
    pub fn strategy(mut self, strategy: impl Strategy + 'static) -> Self {
        self.strategy = Box::new(strategy);
        self
    }

    /// Adds a filter. An instance can be chosen only if all filters accept it.
    pub fn filter(mut self, accept: impl Fn(&ServiceInstance) -> bool + Send + Sync + 'static) -> Self {
        self.filters.push(Box::new(accept));
        self
    }

    /// Sets the policy for when an instance counts as down.
    pub fn down_policy(mut self, policy: DownPolicy) -> Self {
        self.down = policy;
        self
    }

    /// Creates the provider and waits until the service's instances have been loaded.
    ///
    /// # Errors
    ///
    /// See [`Discovery::cache`].
    pub async fn load(self) -> Result<ServiceProvider> {
        Ok(ServiceProvider {
            cache: self.discovery.cache(&self.name).await?,
            strategy: self.strategy,
            filters: self.filters,
            down: DownInstances::new(self.down),
            in_use: InUse::default(),
        })
    }
}

impl ServiceProvider {
    /// Selects a service instance for the caller to use, for example for one request. Returns `None` if no
    /// instance is available.
    pub fn instance(&self) -> Option<Chosen> {
        let instances = self.instances();
        // Choose and count under one lock, so that two threads do not both pick the same idle instance.
        let mut in_use = lock(&self.in_use);
        let candidate = |instance: Arc<ServiceInstance>| {
            let in_use = in_use.get(&instance.id).copied().unwrap_or(0);
            Candidate { instance, in_use }
        };
        let candidates: Vec<_> = instances.into_iter().map(candidate).collect();
        let index = self.strategy.choose(&candidates)?;
        let instance = candidates.into_iter().nth(index)?.instance;
        *in_use.entry(instance.id.clone()).or_default() += 1;
        Some(Chosen { instance, in_use: self.in_use.clone() })
    }

    /// Returns all eligible instances: those that are enabled, accepted by the filters and not down.
    pub fn instances(&self) -> Vec<Arc<ServiceInstance>> {
        let now = Instant::now();
        let mut instances = self.cache.instances();
        instances.retain(|instance| {
            instance.enabled
                && self.filters.iter().all(|accept| accept(instance))
                && self.down.is_up(now, &instance.id)
        });
        instances
    }

    /// Reports that a request to `instance` failed.
    pub fn note_error(&self, instance: &ServiceInstance) {
        self.down.note_error(Instant::now(), &instance.id);
    }

    /// Returns the underlying cache of instances.
    pub const fn cache(&self) -> &ServiceCache {
        &self.cache
    }
}

impl Chosen {
    /// Returns the service instance as an `Arc`. Only the `Chosen` handle marks the instance as in use for
    /// load balancing, so keeping the `Arc` has no effect on that.
    pub fn shared(&self) -> Arc<ServiceInstance> {
        self.instance.clone()
    }
}

impl Deref for Chosen {
    type Target = ServiceInstance;

    fn deref(&self) -> &ServiceInstance {
        &self.instance
    }
}

impl Drop for Chosen {
    fn drop(&mut self) {
        let mut in_use = lock(&self.in_use);
        if let Some(count) = in_use.get_mut(&self.instance.id) {
            *count -= 1;
            if *count == 0 {
                in_use.remove(&self.instance.id);
            }
        }
    }
}

fn lock(in_use: &InUse) -> std::sync::MutexGuard<'_, HashMap<String, usize>> {
    in_use.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for ServiceProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceProvider").field("cache", &self.cache).finish_non_exhaustive()
    }
}

impl fmt::Debug for ServiceProviderBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceProviderBuilder").field("name", &self.name).finish_non_exhaustive()
    }
}
