//! Blocking persistent nodes, group membership and service discovery.

use std::sync::Arc;

use bytes::Bytes;
use zabra_client::blocking::Client;

use super::Blocking;
use crate::common::Result;
use crate::discovery::{self, ServiceInstance, ServiceProvider, ServiceProviderBuilder};
use crate::membership::{self, PartyStyle};
use crate::persistent::{self, NodeState, PersistentNodeBuilder, PersistentTtlNodeBuilder};

/// Blocking version of [`persistent::PersistentNode`], created from the same builder as the async type.
/// Dropping it deletes the node in the background.
pub type PersistentNode = Blocking<persistent::PersistentNode>;
/// Blocking version of [`persistent::PersistentTtlNode`], created from the same builder as the async type.
pub type PersistentTtlNode = Blocking<persistent::PersistentTtlNode>;
/// Blocking version of [`membership::Members`].
pub type Members = Blocking<membership::Members>;
/// Blocking version of [`membership::GroupMember`]. Dropping it leaves the group in the background.
pub type GroupMember = Blocking<membership::GroupMember>;
/// Blocking version of [`membership::Party`].
pub type Party = Blocking<membership::Party>;
/// Blocking version of [`membership::PartyMember`]. Dropping it leaves the group in the background.
pub type PartyMember = Blocking<membership::PartyMember>;
/// Blocking version of [`discovery::Discovery`].
pub type Discovery = Blocking<discovery::Discovery>;
/// Blocking version of [`discovery::Registration`]. Dropping it unregisters the instance in the background.
pub type Registration = Blocking<discovery::Registration>;
/// Blocking version of [`discovery::ServiceCache`].
pub type ServiceCache = Blocking<discovery::ServiceCache>;
/// Blocking version of [`discovery::ServiceChanges`], as an iterator.
pub type ServiceChanges = Blocking<discovery::ServiceChanges>;

impl PersistentNode {
    /// Starts a background task that creates the znode and recreates it whenever it disappears.
    ///
    /// # Errors
    ///
    /// See [`PersistentNodeBuilder::start`].
    pub fn start(client: &Client, builder: PersistentNodeBuilder) -> Result<Self> {
        Ok(Self::of(client, client.block_on(async { builder.start() })?))
    }

    /// Starts a background task that keeps the znode in existence, and blocks until the znode has been
    /// created.
    ///
    /// # Errors
    ///
    /// See [`PersistentNodeBuilder::create`].
    pub fn create(client: &Client, builder: PersistentNodeBuilder) -> Result<Self> {
        Ok(Self::of(client, client.block_on(builder.create())?))
    }

    /// Blocks until the node exists, and returns its path.
    ///
    /// # Errors
    ///
    /// See [`persistent::PersistentNode::in_place`].
    pub fn wait_in_place(&self) -> Result<String> {
        self.wait_for(self.in_place())
    }

    /// Sets the data and blocks until it has been written to the server.
    ///
    /// # Errors
    ///
    /// See [`persistent::PersistentNode::set_data`].
    pub fn set_data(&self, data: impl Into<Bytes>) -> Result<()> {
        self.wait_for(self.inner.set_data(data))
    }

    /// Calls the callback with the current state and after every change. The callback runs on the client's
    /// I/O thread and must not block.
    pub fn call_on_change(&self, callback: impl FnMut(NodeState) + Send + 'static) {
        self.wait_for(async { self.on_change(callback) });
    }

    /// Deletes the node.
    ///
    /// # Errors
    ///
    /// See [`persistent::PersistentNode::close`].
    pub fn close(self) -> Result<()> {
        self.client.block_on(self.inner.close())
    }

    /// Stops the background task that recreates the znode, but does not delete the znode.
    pub fn leave(self) {
        self.client.block_on(self.inner.leave());
    }
}

impl PersistentTtlNode {
    /// Starts a background task that keeps the TTL znode alive, and blocks until the znode has been created.
    ///
    /// # Errors
    ///
    /// See [`PersistentTtlNodeBuilder::create`].
    pub fn create(client: &Client, builder: PersistentTtlNodeBuilder) -> Result<Self> {
        Ok(Self::of(client, client.block_on(builder.create())?))
    }

    /// Sets the data and blocks until it has been written to the server.
    ///
    /// # Errors
    ///
    /// See [`persistent::PersistentNode::set_data`].
    pub fn set_data(&self, data: impl Into<Bytes>) -> Result<()> {
        self.wait_for(self.inner.set_data(data))
    }
}

impl GroupMember {
    /// Joins the group. Blocks until this member's node exists and the member list has been loaded.
    ///
    /// # Errors
    ///
    /// See [`membership::GroupMember::join`].
    pub fn join(
        client: &Client,
        group: &str,
        id: impl Into<String>,
        payload: impl Into<Bytes>,
    ) -> Result<Self> {
        Ok(Self::of(client, client.block_on(membership::GroupMember::join(client, group, id, payload))?))
    }

    /// Changes the payload of this member.
    ///
    /// # Errors
    ///
    /// See [`membership::GroupMember::set_payload`].
    pub fn set_payload(&self, payload: impl Into<Bytes>) -> Result<()> {
        self.wait_for(self.inner.set_payload(payload))
    }

    /// Leaves the group.
    ///
    /// # Errors
    ///
    /// See [`membership::GroupMember::leave`].
    pub fn leave(self) -> Result<()> {
        self.client.block_on(self.inner.leave())
    }
}

impl Members {
    /// Watches a group without joining it. Blocks until the member list has been loaded.
    ///
    /// # Errors
    ///
    /// See [`membership::Members::of`].
    pub fn follow(client: &Client, group: &str) -> Result<Self> {
        Ok(Self::of(client, client.block_on(membership::Members::of(client, group))?))
    }
}

impl Party {
    /// Creates a handle for the party (kazoo's term for a group of processes) at `path`.
    pub fn new(client: &Client, path: impl Into<String>, style: PartyStyle) -> Self {
        Self::of(client, membership::Party::new(client, path, style))
    }

    /// Joins the group and blocks until this member's znode exists.
    ///
    /// # Errors
    ///
    /// See [`membership::Party::join`].
    pub fn join(&self, identifier: &str) -> Result<PartyMember> {
        Ok(self.with(self.wait_for(self.inner.join(identifier))?))
    }
}

blocking_calls!([] membership::Party {
    members() -> Vec<String>;
    size() -> usize;
});

impl PartyMember {
    /// Leaves the group and deletes this member's znode.
    ///
    /// # Errors
    ///
    /// See [`membership::PartyMember::leave`].
    pub fn leave(self) -> Result<()> {
        self.client.block_on(self.inner.leave())
    }
}

impl Discovery {
    /// Creates a handle for the services under `base`.
    ///
    /// # Errors
    ///
    /// See [`discovery::Discovery::new`].
    pub fn new(client: &Client, base: impl Into<String>) -> Result<Self> {
        Ok(Self::of(client, discovery::Discovery::new(client, base)?))
    }

    /// Registers an instance and blocks until its node exists.
    ///
    /// # Errors
    ///
    /// See [`discovery::Discovery::register`].
    pub fn register(&self, instance: ServiceInstance) -> Result<Registration> {
        Ok(self.with(self.wait_for(self.inner.register(instance))?))
    }

    /// Starts caching a service's instances and blocks until they have been loaded.
    ///
    /// # Errors
    ///
    /// See [`discovery::Discovery::cache`].
    pub fn cache(&self, name: &str) -> Result<ServiceCache> {
        Ok(self.with(self.wait_for(self.inner.cache(name))?))
    }

    /// Builds a `ServiceProvider`, which selects among a service's instances, and blocks until those
    /// instances have been loaded. Get the builder from [`discovery::Discovery::provider`]. The returned
    /// provider's methods never block.
    ///
    /// # Errors
    ///
    /// See [`ServiceProviderBuilder::load`].
    pub fn load(&self, builder: ServiceProviderBuilder) -> Result<ServiceProvider> {
        self.wait_for(builder.load())
    }
}

blocking_calls!([] discovery::Discovery {
    services() -> Vec<String>;
    instances(name: &str) -> Vec<ServiceInstance>;
    instance(name: &str, id: &str) -> Option<ServiceInstance>;
});

blocking_calls!([] discovery::Registration {
    update(instance: ServiceInstance) -> ();
});

impl Registration {
    /// Unregisters the instance.
    ///
    /// # Errors
    ///
    /// See [`discovery::Registration::unregister`].
    pub fn unregister(self) -> Result<()> {
        self.client.block_on(self.inner.unregister())
    }

    /// Stops the background task that keeps the service instance registered, but does not delete the
    /// instance's znode.
    pub fn leave(self) {
        self.client.block_on(self.inner.leave());
    }
}

impl ServiceCache {
    /// Calls the callback with the current instances and after every change. The callback runs on the
    /// client's I/O thread and must not block.
    pub fn call_on_change(&self, callback: impl FnMut(Vec<Arc<ServiceInstance>>) + Send + 'static) {
        self.wait_for(async { self.on_change(callback) });
    }

    /// Returns a blocking iterator over all future changes.
    pub fn wait_changes(&self) -> ServiceChanges {
        self.with(self.changes())
    }
}

impl Iterator for ServiceChanges {
    type Item = Vec<Arc<ServiceInstance>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.client.block_on(self.inner.next())
    }
}
