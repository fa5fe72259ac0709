//! kazoo's `LockingQueue`, whose items survive a consumer's crash.

use std::time::Duration;

use bytes::Bytes;
use zabra_client::Client;

use super::queue::checked_name;
use crate::Result;
use crate::common::path::join;
use crate::queue::{Entry, Queue, QueueBuilder, Taken};
use crate::receipt::Receipt;

/// A priority queue of raw items that stay in the queue until a consumer finishes them. Compatible with
/// kazoo's `LockingQueue`.
///
/// Items are znodes such as `entries/entry-100-0000000007`. A claimed item is marked by an ephemeral znode of
/// the same name under `taken`. Delivery is at least once, as for a [queue](crate::queue) with a lock path.
#[derive(Clone, Debug)]
pub struct LockingQueue {
    queue: Queue<Entry>,
}

impl LockingQueue {
    /// Opens the queue at `path`, creating its znodes if they are missing.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open(client: &Client, path: &str) -> Result<Self> {
        Ok(Self { queue: builder(client, path).open_as().await? })
    }

    /// Opens the queue with exactly-once enqueuing. Each write is recorded in the `receipt` znode, which lets
    /// the producer check whether a write was applied if its reply is lost.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open_with(client: &Client, path: &str, receipt: Receipt) -> Result<Self> {
        Ok(Self { queue: builder(client, path).receipt(receipt).open_as().await? })
    }

    /// Enqueues an item after all others of the same priority. `priority` must be [at
    /// most](super::PRIORITY_MAX) 999, and lower numbers are dequeued first.
    ///
    /// # Errors
    /// See [queues](crate::queue). Returns [`Error::BadArgument`](crate::Error::BadArgument) if the priority
    /// is out of range.
    pub async fn put(&self, item: impl Into<Bytes>, priority: u16) -> Result<()> {
        self.queue.put_named(checked_name(priority)?, [item.into()]).await
    }

    /// Enqueues several items atomically.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn put_all(&self, items: impl IntoIterator<Item = Bytes>, priority: u16) -> Result<()> {
        let name = checked_name(priority)?;
        self.queue.put_nodes(items.into_iter().map(|item| (name.clone(), item)).collect()).await
    }

    /// Claims the first item, waiting for one if the queue is empty. This is kazoo's `get`. kazoo's
    /// `consume`, `release` and `holds_lock` correspond to [`Taken::done`], [`Taken::release`] and
    /// [`Taken::is_held`].
    ///
    /// # Errors
    /// See [queues](crate::queue).
    pub async fn take(&self) -> Result<Taken> {
        self.queue.take().await
    }

    /// Claims the first unclaimed item, if there is one.
    ///
    /// # Errors
    /// See [queues](crate::queue).
    pub async fn poll(&self) -> Result<Option<Taken>> {
        self.queue.poll().await
    }

    /// Claims the first item, waiting up to `time` for one.
    ///
    /// # Errors
    /// See [queues](crate::queue).
    pub async fn poll_within(&self, time: Duration) -> Result<Option<Taken>> {
        self.queue.poll_within(time).await
    }

    /// Returns the underlying generic queue, which provides the methods shared by all queue types.
    #[must_use]
    pub fn queue(&self) -> &Queue<Entry> {
        &self.queue
    }
}

fn builder(client: &Client, path: &str) -> QueueBuilder {
    QueueBuilder::new(client.clone(), join(path, "entries")).lock_path(join(path, "taken"))
}
