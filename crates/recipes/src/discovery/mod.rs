//! Service discovery that is compatible with Curator's `curator-x-discovery`. Each instance is a node
//! `/<base>/<service>/<id>` that holds JSON.
//!
//! ```no_run
//! # async fn example(client: &zabra_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use zabra_recipes::discovery::{Discovery, LeastLoaded, ServiceInstance};
//!
//! let discovery = Discovery::new(client, "/services")?;
//! let registration = discovery.register(ServiceInstance::new("web").address("10.0.0.7").port(8080)).await?;
//!
//! let provider = discovery.provider("web").strategy(LeastLoaded::new()).load().await?;
//! if let Some(instance) = provider.instance() {
//!     println!("{:?}:{:?}", instance.address, instance.port);
//! }
//! registration.unregister().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! A dynamic instance stays registered while its process runs, and is registered again automatically after
//! its session expires. Consumers see changes [eventually](crate::cache), so a chosen instance may already be
//! gone. Report that with [`ServiceProvider::note_error`].
//!
//! # Connection loss
//!
//! Providers keep choosing from the last known instances. Registrations remain until the server expires the
//! session.
//!
//! # Session expiry
//!
//! Registrations are renewed in the client's next session. Other processes see the instance disappear and
//! reappear.

mod down;
mod instance;
mod payload;
mod provider;
mod registration;
mod service_cache;
mod strategy;
mod uri;

pub use down::DownPolicy;
pub use instance::{ServiceInstance, ServiceType};
pub use payload::Payload;
pub use provider::{Chosen, ServiceProvider, ServiceProviderBuilder};
pub use registration::Registration;
pub use service_cache::{ServiceCache, ServiceChanges};
pub use strategy::{Candidate, LeastLoaded, Random, RoundRobin, Sticky, Strategy};
pub use uri::{UriPart, UriSpec, UriSpecError};

use zabra_client::Client;
use zabra_types::validate_path;

use crate::common::reads::get_all;
use crate::common::retry::retry_transient;
use crate::common::{Error, Result, path};

/// Registers and finds services under one base path. Mirrors Curator's `ServiceDiscovery`. See the [module
/// documentation](self).
#[derive(Clone, Debug)]
pub struct Discovery {
    client: Client,
    base: String,
}

impl Discovery {
    /// Creates a handle for the services under `base`.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `base` is not a valid path.
    pub fn new(client: &Client, base: impl Into<String>) -> Result<Self> {
        let base = base.into();
        validate_path(&base).map_err(|source| Error::BadPath { path: base.clone(), source })?;
        Ok(Self { client: client.clone(), base })
    }

    /// Registers a service instance and waits until its znode exists. If an earlier run of the process left a
    /// znode with the same instance id, that znode is replaced.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] if the name or id is not a single path component. Also fails if the server
    /// rejects the create.
    pub async fn register(&self, instance: ServiceInstance) -> Result<Registration> {
        Registration::new(self, instance).await
    }

    /// Returns the names of all services, like Curator's `queryForNames`. A service with no instances is
    /// included as long as its znode still exists.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the read.
    pub async fn services(&self) -> Result<Vec<String>> {
        children(&self.client, &self.base).await
    }

    /// Reads the instances of a service from the server. Skips nodes that do not contain a valid instance.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] if the name is not a single path component. Also fails if the server rejects a
    /// read.
    pub async fn instances(&self, name: &str) -> Result<Vec<ServiceInstance>> {
        let service = self.service_path(name)?;
        let ids = children(&self.client, &service).await?;
        let paths: Vec<_> = ids.iter().map(|id| path::join(&service, id)).collect();
        let found = get_all(&self.client, &paths).await?;
        let mut instances = Vec::with_capacity(found.len());
        for (path, found) in paths.iter().zip(found) {
            // Skip instances that were unregistered in the meantime.
            let Some((data, _)) = found else { continue };
            match ServiceInstance::from_json(&data) {
                Ok(instance) => instances.push(instance),
                Err(error) => {
                    tracing::warn!(path, %error, "skipping a node that is not a valid service instance")
                }
            }
        }
        Ok(instances)
    }

    /// Reads one instance from the server. `id` is the name of its node, which includes the sequence number
    /// for a sequential instance.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] if the name or id is not a single path component, and [`Error::Malformed`] if
    /// the node does not contain a valid instance. Also fails if the server rejects the read.
    pub async fn instance(&self, name: &str, id: &str) -> Result<Option<ServiceInstance>> {
        let path = self.path_of(name, id)?;
        let data = match retry_transient(|| self.client.get(&path)).await {
            Ok((data, _)) => data,
            Err(error) if error.is_no_node() => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let malformed = |error: serde_json::Error| Error::Malformed { path, reason: error.to_string() };
        ServiceInstance::from_json(&data).map(Some).map_err(malformed)
    }

    /// Starts caching a service's instances and waits until they have been loaded. A service that does not
    /// exist has no instances.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] if the name is not a single path component. Also fails if the server rejects
    /// the watch.
    pub async fn cache(&self, name: &str) -> Result<ServiceCache> {
        ServiceCache::load(&self.client, &self.service_path(name)?, name).await
    }

    /// Returns a builder for a provider that chooses among the instances of a service.
    pub fn provider(&self, name: &str) -> ServiceProviderBuilder {
        ServiceProviderBuilder::new(self, name)
    }

    const fn client(&self) -> &Client {
        &self.client
    }

    fn service_path(&self, name: &str) -> Result<String> {
        if name.is_empty() || name.contains('/') {
            return Err(Error::BadArgument("a service name must be a single path component"));
        }
        Ok(path::join(&self.base, name))
    }

    fn path_of(&self, name: &str, id: &str) -> Result<String> {
        if id.is_empty() || id.contains('/') {
            return Err(Error::BadArgument("an instance id must be a single path component"));
        }
        Ok(path::join(&self.service_path(name)?, id))
    }
}

async fn children(client: &Client, path: &str) -> Result<Vec<String>> {
    match retry_transient(|| client.children(path)).await {
        Err(error) if error.is_no_node() => Ok(Vec::new()),
        names => Ok(names?),
    }
}
