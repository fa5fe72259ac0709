//! Registration of a service instance.

use std::sync::{PoisonError, RwLock};

use super::{Discovery, ServiceInstance, ServiceType};
use crate::common::{Error, Result};
use crate::persistent::{NodeState, NodeStates, PersistentNode};

/// A handle that keeps a service instance registered.
///
/// If a dynamic instance's node is deleted or its session expires, the node is recreated with the most
/// recently registered or [updated](Self::update) data. Static and permanent instances remain if the process
/// dies. [`unregister`](Self::unregister) deletes the node regardless of its type, like closing Curator's
/// `ServiceDiscovery`, and dropping the handle does the same in the background. Use [`leave`](Self::leave) to
/// keep a static or permanent instance registered.
#[derive(Debug)]
#[must_use = "the instance is unregistered when this registration is dropped"]
pub struct Registration {
    node: PersistentNode,
    instance: RwLock<ServiceInstance>,
}

impl Registration {
    pub(super) async fn new(discovery: &Discovery, instance: ServiceInstance) -> Result<Self> {
        let path = discovery.path_of(&instance.name, &instance.id)?;
        let mut node = PersistentNode::builder(discovery.client(), path, instance.to_json())
            .mode(instance.service_type.create_mode())
            .take_over();
        if instance.service_type == ServiceType::DynamicSequential {
            node = node.unique();
        }
        Ok(Self { node: node.create().await?, instance: RwLock::new(instance) })
    }

    /// Returns the registered instance.
    pub fn instance(&self) -> ServiceInstance {
        self.instance.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the state of the instance's node.
    pub fn state(&self) -> NodeState {
        self.node.state()
    }

    /// Returns a stream of all future changes of [`state`](Self::state).
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Updates the registered instance and waits until it has been written to the server (`updateService`).
    /// The name, id and type cannot change.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] if the name, id or type differs, or any error of [`PersistentNode::set_data`].
    pub async fn update(&self, instance: ServiceInstance) -> Result<()> {
        let json = instance.to_json();
        {
            let mut registered = self.instance.write().unwrap_or_else(PoisonError::into_inner);
            let identity = |instance: &ServiceInstance| {
                (instance.name.clone(), instance.id.clone(), instance.service_type)
            };
            if identity(&registered) != identity(&instance) {
                return Err(Error::BadArgument(
                    "an update cannot change the name, id or type of an instance",
                ));
            }
            *registered = instance;
        }
        self.node.set_data(json).await
    }

    /// Unregisters the instance and waits until its node is deleted.
    ///
    /// # Errors
    ///
    /// See [`PersistentNode::close`].
    pub async fn unregister(self) -> Result<()> {
        self.node.close().await
    }

    /// Stops the background task that keeps the service instance registered, but does not delete its znode. A
    /// static or permanent instance stays registered. A dynamic instance stays registered until the session
    /// ends.
    pub async fn leave(self) {
        self.node.leave().await;
    }
}
