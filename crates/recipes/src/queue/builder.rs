//! The queue builder.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use zabra_client::Client;

use super::background::Background;
use super::feed::{Feed, ensure_node, ensure_queue};
use super::layout::{Delayed, Fifo, Identified, Layout, Prioritized};
use super::take::TakeMode;
use super::taken::Stash;
use super::{Queue, Shared};
use crate::Result;
use crate::receipt::Receipt;

/// The action to take when a consumer's handler fails on an item. It applies only if the queue keeps items
/// until they are processed (the `lock_path` option). Equivalent to Curator's `ErrorMode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// Put the failed item back at the end of the queue or, in a priority queue, after the other items of the
    /// same priority. If the same znode contained further items that were not handled yet, they are put back
    /// too. Unlike in Curator, items that were already handled are not put back.
    #[default]
    Requeue,
    /// Discard the item.
    Delete,
}

/// A builder for a queue. Created by [`Queue::builder`]. Equivalent to Curator's `QueueBuilder`.
#[derive(Debug)]
#[must_use = "nothing happens until the queue is opened"]
pub struct QueueBuilder {
    client: Client,
    path: String,
    receipt: Option<Receipt>,
    lock_path: Option<String>,
    max_items: Option<usize>,
    room_timeout: Option<Duration>,
    on_failure: OnFailure,
    refresh_after: usize,
}

impl QueueBuilder {
    pub(crate) fn new(client: Client, path: String) -> Self {
        Self {
            client,
            path,
            receipt: None,
            lock_path: None,
            max_items: None,
            room_timeout: None,
            on_failure: OnFailure::default(),
            refresh_after: 0,
        }
    }

    /// Makes enqueuing exactly-once despite connection loss, by recording each write in the `receipt` znode.
    /// Taking items also becomes exactly-once, unless consumers lock items before processing them (the
    /// `lock_path` option).
    pub fn receipt(mut self, receipt: Receipt) -> Self {
        self.receipt = Some(receipt);
        self
    }

    /// Makes consumers lock each item with an ephemeral znode under `path`, and delete the item only after
    /// processing it, so that items survive a consumer's crash. All consumers of the queue must use the same
    /// lock path.
    pub fn lock_path(mut self, path: impl Into<String>) -> Self {
        self.lock_path = Some(path.into());
        self
    }

    /// Limits the queue to `max` item znodes: enqueuing waits while the queue is full. Concurrent producers
    /// may exceed the limit by up to one put each.
    pub fn max_items(mut self, max: usize) -> Self {
        self.max_items = Some(max);
        self
    }

    /// Sets how long a put waits for space before it fails with [`Error::Full`](crate::Error::Full). By
    /// default, it waits indefinitely.
    pub fn room_timeout(mut self, timeout: Duration) -> Self {
        self.room_timeout = Some(timeout);
        self
    }

    /// Sets what happens to an item whose handler fails.
    pub fn on_failure(mut self, on_failure: OnFailure) -> Self {
        self.on_failure = on_failure;
        self
    }

    /// Sets how many items a consumer may take from its cached list of the queue's items before it reloads
    /// that list. Only a reload reveals new items that should be taken first, so a higher value means fewer
    /// reloads but less strict ordering. Defaults to zero. Equivalent to Curator's `minItemsBeforeRefresh`.
    pub fn refresh_after(mut self, items: usize) -> Self {
        self.refresh_after = items;
        self
    }

    /// Opens a FIFO queue, creating its znodes if they are missing.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open(self) -> Result<Queue<Fifo>> {
        self.open_as().await
    }

    /// Opens a priority queue.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub async fn open_priority(self) -> Result<Queue<Prioritized>> {
        self.open_as().await
    }

    /// Opens a delay queue, whose items become available at a given time.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub async fn open_delay(self) -> Result<Queue<Delayed>> {
        self.open_as().await
    }

    /// Opens a queue whose items have ids.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub async fn open_id(self) -> Result<Queue<Identified>> {
        self.open_as().await
    }

    pub(crate) async fn open_as<L: Layout>(self) -> Result<Queue<L>> {
        ensure_queue::<L>(&self.client, &self.path).await?;
        if let Some(locks) = &self.lock_path {
            ensure_node(&self.client, locks).await?;
        }
        let receipt = self.receipt.map(Arc::new);
        let taking = match (self.lock_path, &receipt) {
            (Some(path), _) => TakeMode::Lock(path),
            (None, Some(receipt)) => TakeMode::Receipt(Arc::clone(receipt)),
            (None, None) => TakeMode::Plain,
        };
        let feed = Feed::new(self.client.clone(), self.path.clone(), taking.lock_path(), self.refresh_after);
        Ok(Queue {
            shared: Arc::new(Shared {
                client: self.client,
                path: self.path,
                taking,
                receipt,
                max_items: self.max_items,
                room_timeout: self.room_timeout,
                on_failure: self.on_failure,
                list_again: feed.relist_signal(),
                feed: Mutex::new(feed),
                stash: Arc::new(Stash::default()),
                background: Background::default(),
            }),
        })
    }
}
