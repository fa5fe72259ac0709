//! A simple barrier.

use std::time::Duration;

use zabra_client::Client;
use zabra_types::CreateMode;

use crate::common::Acquiring;
use crate::common::node::{Deleted, create_with_parents, delete_guaranteed};
use crate::common::retry::retry_across_sessions;
use crate::{Error, Result};

/// A barrier that blocks waiters while a znode exists. Equivalent to Curator's `DistributedBarrier` and
/// kazoo's `Barrier`.
///
/// - **Guarantee.** A waiter proceeds only if the barrier was open at some point after it started waiting. If
///   the barrier is removed and immediately set again, some waiters may not notice and stay blocked.
/// - **Connection loss.** Every operation is retried until its outcome is known. A retried [`set`](Self::set)
///   or [`remove`](Self::remove) may undo a concurrent change by another process, so let one process do both.
/// - **Session expiry.** The barrier is persistent. A waiter continues in the client's next session, or fails
///   if the client does not renew its session.
///
/// A barrier provides no mutual exclusion, so it has no fencing token.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: String,
}

impl Barrier {
    /// Creates a handle for the barrier at `path`.
    #[must_use]
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self { client: client.clone(), path: path.into() }
    }

    /// Sets the barrier by creating its znode, unless that znode already exists. Missing parents are created
    /// as container znodes.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn set(&self) -> Result<()> {
        let set =
            || create_with_parents(&self.client, &self.path, Default::default(), CreateMode::Persistent);
        match retry_across_sessions(set).await {
            Err(error) if !error.is_node_exists() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Removes the barrier, which releases all waiters. Returns whether it was set.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn remove(&self) -> Result<bool> {
        let deleted = retry_across_sessions(|| delete_guaranteed(&self.client, &self.path)).await?;
        Ok(deleted == Deleted::ByUs)
    }

    /// Returns whether the barrier's znode exists on the server that this client is connected to.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn is_set(&self) -> Result<bool> {
        Ok(retry_across_sessions(|| self.client.exists(&self.path)).await?.is_some())
    }

    /// Waits until the barrier is removed.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn wait(&self) -> Result<()> {
        loop {
            // Use `get` instead of `exists`, so that no watch is left behind if the znode is missing.
            match retry_across_sessions(|| self.client.get(&self.path).watch()).await {
                Err(error) if error.is_no_node() => return Ok(()),
                Err(error) => return Err(Error::Client(error)),
                Ok((_, changed)) => {
                    changed.await;
                }
            }
        }
    }

    /// Waits up to `time` for the barrier to be removed. Returns `false` on timeout.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn wait_within(&self, time: Duration) -> Result<bool> {
        tokio::time::timeout(time, self.wait()).await.map_or(Ok(false), |waited| waited.map(|()| true))
    }

    /// Waits in the background and calls the callback once the barrier is removed.
    pub fn when_open(&self, callback: impl FnOnce(Result<()>) + Send + 'static) -> Acquiring {
        let barrier = self.clone();
        Acquiring::start(async move { barrier.wait().await }, callback)
    }
}
