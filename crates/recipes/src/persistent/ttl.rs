//! A TTL node that is refreshed while its process runs.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::AbortHandle;
use zabra_client::{Client, CreateMode, Error as ClientError};

use super::{NodeState, NodeStates, PersistentNode, PersistentNodeBuilder};
use crate::common::retry::Backoff;
use crate::common::{Result, path, session};

/// The default name of the child znode that is written periodically to keep its TTL parent from expiring.
const TOUCH_NAME: &str = "touch";

/// A znode that exists while at least one process maintains it, and is deleted one TTL after the last process
/// stops. It can therefore outlive a session. Mirrors Curator's `PersistentTtlNode`.
///
/// The node has a TTL, and a child `touch` with the same TTL that is written every half TTL. Once the writes
/// stop, the server deletes the child and then the node. Several processes can maintain the same node, and it
/// expires after the last one stops. Dropping this value stops refreshing and deletes nothing.
///
/// Requires `extendedTypesEnabled` on the servers. Otherwise, the create fails with `Unimplemented`.
///
/// # Connection loss and session expiry
///
/// Neither deletes the node. If the client is disconnected for the whole TTL, the server deletes the node,
/// and it is recreated after reconnecting.
#[derive(Debug)]
#[must_use = "dropping this handle stops refreshing the node"]
pub struct PersistentTtlNode {
    node: PersistentNode,
    touching: AbortHandle,
}

/// A builder for a [`PersistentTtlNode`]. Created by [`PersistentTtlNode::builder`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until start() or create() is called"]
pub struct PersistentTtlNodeBuilder {
    node: PersistentNodeBuilder,
    client: Client,
    path: String,
    ttl: Duration,
    child: String,
    touches_per_ttl: u32,
}

impl PersistentTtlNode {
    /// Returns a builder for a node that expires `ttl` after the last process stops maintaining it.
    pub fn builder(
        client: &Client,
        path: impl Into<String>,
        ttl: Duration,
        data: impl Into<Bytes>,
    ) -> PersistentTtlNodeBuilder {
        let path = path.into();
        let node = PersistentNode::builder(client, path.clone(), data)
            .mode(CreateMode::PersistentWithTtl)
            .ttl(ttl)
            .without_deletion();
        PersistentTtlNodeBuilder {
            node,
            client: client.clone(),
            path,
            ttl,
            child: TOUCH_NAME.into(),
            touches_per_ttl: 2,
        }
    }

    /// Returns the current state.
    pub fn state(&self) -> NodeState {
        self.node.state()
    }

    /// Returns a stream of all future changes of [`state`](Self::state).
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Waits until the node exists, and returns its path.
    ///
    /// # Errors
    ///
    /// See [`PersistentNode::in_place`].
    pub async fn in_place(&self) -> Result<String> {
        self.node.in_place().await
    }

    /// Returns the data most recently set through this handle, which may not have been written to the server
    /// yet.
    pub fn data(&self) -> Bytes {
        self.node.data()
    }

    /// Sets the data and waits until it has been written to the server.
    ///
    /// # Errors
    ///
    /// See [`PersistentNode::set_data`].
    pub async fn set_data(&self, data: impl Into<Bytes>) -> Result<()> {
        self.node.set_data(data).await
    }
}

impl Drop for PersistentTtlNode {
    fn drop(&mut self) {
        self.touching.abort();
    }
}

impl PersistentTtlNodeBuilder {
    /// Sets the name of the child znode that is written periodically to keep the TTL node from expiring.
    /// Defaults to `touch`. All processes that maintain the node should use the same name.
    pub fn child(mut self, name: impl Into<String>) -> Self {
        self.child = name.into();
        self
    }

    /// Sets how many times per TTL period the keep-alive child znode is written. Defaults to 2. A higher
    /// value tolerates longer connection losses.
    pub fn touches_per_ttl(mut self, touches: u32) -> Self {
        self.touches_per_ttl = touches.max(1);
        self
    }

    /// Sets the node's ACL, overriding the client's default ACL.
    pub fn acl(mut self, acl: impl IntoIterator<Item = zabra_client::Acl>) -> Self {
        self.node = self.node.acl(acl);
        self
    }

    /// Disables creating missing parents.
    pub fn without_parents(mut self) -> Self {
        self.node = self.node.without_parents();
        self
    }

    /// Starts maintaining the node, which is created in the background. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    ///
    /// See [`PersistentNodeBuilder::start`].
    pub fn start(self) -> Result<PersistentTtlNode> {
        let node = self.node.start()?;
        let child = path::join(&self.path, &self.child);
        let every = (self.ttl / self.touches_per_ttl).max(Duration::from_millis(1));
        let touching =
            tokio::spawn(keep_touching(self.client, child, self.ttl, every, node.states())).abort_handle();
        Ok(PersistentTtlNode { node, touching })
    }

    /// Starts maintaining the node and waits until it exists.
    ///
    /// # Errors
    ///
    /// See [`PersistentNodeBuilder::create`].
    pub async fn create(self) -> Result<PersistentTtlNode> {
        let node = self.start()?;
        node.in_place().await?;
        Ok(node)
    }
}

/// Writes to the keep-alive znode `child` once per interval `every`, so that its TTL parent does not expire.
/// Returns when the parent's state becomes `Closed`.
async fn keep_touching(client: Client, child: String, ttl: Duration, every: Duration, states: NodeStates) {
    let mut backoff = Backoff::default();
    while states.current() != NodeState::Closed {
        match touch(&client, &child, ttl).await {
            Ok(()) => {
                backoff = Backoff::default();
                tokio::time::sleep(every).await;
            }
            Err(error) if session::is_outage(&error) => backoff.pause().await,
            Err(error) => {
                tracing::debug!(child, %error, "cannot refresh the TTL node to keep it from expiring");
                tokio::time::sleep(every).await;
            }
        }
    }
}

async fn touch(client: &Client, child: &str, ttl: Duration) -> Result<(), ClientError> {
    match client.set(child, []).await {
        Err(error) if error.is_no_node() => {}
        result => return result.map(drop),
    }
    match client.create(child, []).mode(CreateMode::PersistentWithTtl).ttl(ttl).await {
        // Either another process created the child first, or the parent is missing and its own background
        // task must recreate it first.
        Err(error) if error.is_node_exists() || error.is_no_node() => Ok(()),
        result => result.map(drop),
    }
}
