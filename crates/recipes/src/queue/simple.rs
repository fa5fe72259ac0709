//! ZooKeeper's standard queue recipe.

use bytes::Bytes;
use zabra_client::Client;

use super::layout::{Layout, Simple};
use super::{Queue, QueueBuilder, bare_item_calls};
use crate::Result;
use crate::common::path::join;
use crate::common::retry::retry_across_sessions;

/// A FIFO queue of raw items, stored as znodes such as `qn-0000000007`. Compatible with Curator's
/// `SimpleDistributedQueue` and the queue recipe that ships with ZooKeeper.
///
/// The guarantees are those of a plain [queue](super), or of one with a receipt. This layout has no lock
/// path.
#[derive(Debug, Clone)]
pub struct SimpleQueue {
    queue: Queue<Simple>,
}

impl SimpleQueue {
    /// Opens the queue at `path`, creating its znode as a container if it is missing.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self { queue: QueueBuilder::new(client.clone(), path.into()).open_as().await? })
    }

    /// Enqueues an item at the end.
    ///
    /// # Errors
    /// See the [module documentation](super).
    pub async fn offer(&self, item: impl Into<Bytes>) -> Result<()> {
        self.queue.put_named(String::from(Simple::PREFIX), [item.into()]).await
    }

    /// Returns the first item without removing it, or `None` if the queue is empty.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn peek(&self) -> Result<Option<Bytes>> {
        let mut names = self.queue.names().await?;
        names.retain(|name| name.starts_with(Simple::PREFIX));
        names.sort();
        for name in names {
            let path = join(self.queue.path(), &name);
            match retry_across_sessions(|| self.queue.shared.client.get(&path)).await {
                Err(error) if error.is_no_node() => {}
                answer => return Ok(Some(answer?.0)),
            }
        }
        Ok(None)
    }

    bare_item_calls!();

    /// Returns the underlying generic queue, which provides the methods shared by all queue types.
    #[must_use]
    pub fn queue(&self) -> &Queue<Simple> {
        &self.queue
    }
}
