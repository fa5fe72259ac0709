//! kazoo's `Queue`.

use bytes::Bytes;
use zabra_client::Client;

use super::PRIORITY_MAX;
use crate::queue::{Entry, QueueBuilder, bare_item_calls, entry_name};
use crate::{Error, Result};

/// A priority queue of raw items, stored as znodes such as `entry-100-0000000007`. Compatible with kazoo's
/// `Queue`.
///
/// Items are ordered by priority number, lowest first, and then by age. The guarantees are those of a plain
/// [queue](crate::queue), or of one with a receipt. kazoo's consumers treat every child of the path as an
/// item. [`poll`](Self::poll) corresponds to kazoo's `get`.
#[derive(Clone, Debug)]
pub struct Queue {
    queue: crate::queue::Queue<Entry>,
}

impl Queue {
    /// Opens the queue at `path`, creating its znode if it is missing.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self { queue: QueueBuilder::new(client.clone(), path.into()).open_as().await? })
    }

    /// Enqueues an item after all others of the same priority. The priority is [at most](PRIORITY_MAX) 999.
    ///
    /// # Errors
    /// See [queues](crate::queue). Returns [`Error::BadArgument`] if the priority is out of range.
    pub async fn put(&self, item: impl Into<Bytes>, priority: u16) -> Result<()> {
        self.queue.put_named(checked_name(priority)?, [item.into()]).await
    }

    bare_item_calls!();

    /// Returns the underlying generic queue, which provides the methods shared by all queue types.
    #[must_use]
    pub fn queue(&self) -> &crate::queue::Queue<Entry> {
        &self.queue
    }
}

pub(super) fn checked_name(priority: u16) -> Result<String> {
    if priority > PRIORITY_MAX {
        return Err(Error::BadArgument("the priority must be at most 999"));
    }
    Ok(entry_name(priority))
}
