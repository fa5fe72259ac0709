//! Queues that are compatible with Curator and with ZooKeeper's own queue recipe. For kazoo's queues, see
//! [`kazoo`](crate::kazoo).
//!
//! | Type | Compatible with | Order |
//! |---|---|---|
//! | [`SimpleQueue`] | `SimpleDistributedQueue`, ZooKeeper's own recipe | oldest first |
//! | [`Queue`] | `DistributedQueue` | oldest first |
//! | [`PriorityQueue`] | `DistributedPriorityQueue` | lowest number first |
//! | [`DelayQueue`] | `DistributedDelayQueue` | by due time |
//! | [`IdQueue`] | `DistributedIdQueue` | oldest first; removable by id |
//!
//! ```
//! use zabra_client::Client;
//! use zabra_recipes::Receipt;
//! use zabra_recipes::queue::Queue;
//!
//! # async fn work(client: Client) -> zabra_recipes::Result<()> {
//! // The producer enqueues each item exactly once, and items survive a crash of the consumer.
//! let receipt = Receipt::open(&client, "/mail/receipts/web-1").await?;
//! let outbox = Queue::builder(&client, "/mail/queue").receipt(receipt).open().await?;
//! let inbox = Queue::builder(&client, "/mail/queue").lock_path("/mail/claims").open().await?;
//!
//! outbox.put("to: ann").await?;
//! let letter = inbox.take().await?;
//! assert_eq!(letter.item(), "to: ann");
//! letter.done().await?;
//!
//! // Or handle items in the background as they arrive:
//! let working = inbox.consume(async |letter| {
//!     println!("{} bytes", letter.len());
//!     Ok::<_, std::io::Error>(())
//! });
//! working.stop().await?;
//! # Ok(())
//! # }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! #     let server = zabra_embedded::Server::start().await?;
//! #     Ok(work(Client::connect(&server.connect_string()).await?).await?)
//! # }
//! ```
//!
//! # Guarantees
//!
//! Items are handed out in queue order, but several consumers may finish them in a different order. An item
//! is handed to one consumer at a time. The other guarantees depend on how the queue is opened:
//!
//! | | Connection lost while putting | Connection lost while taking | Consumer dies, or its session expires |
//! |---|---|---|---|
//! | plain | the outcome is [unknown](zabra_client::Outcome::Unknown): retrying risks a duplicate, and not retrying risks a lost item | nothing is lost, but if another consumer may have taken the item, [`Error::TakenOrGone`] carries its data | the items it has taken are lost |
//! | [`receipt`](QueueBuilder::receipt) | enqueued exactly once | taken by exactly one consumer | same as plain |
//! | [`lock_path`](QueueBuilder::lock_path) | same as plain, or exactly once with a receipt | the item stays in the queue | its items go to other consumers (at-least-once delivery) |
//!
//! In all modes, requests with a known outcome are retried after connection loss. A call fails because of a
//! lost connection only if it cannot determine its outcome. Calls wait while the client is disconnected.
//! After a session expiry, they continue in the client's next session, or fail if the client does not renew
//! it.
//!
//! With at-least-once delivery, two consumers can process an item at the same time if the first is paused
//! until its session expires. To deduplicate, record the item's [name](Taken::name), which is unique within
//! its queue, together with the result.
//!
//! # Cancellation
//!
//! Dropping a `take` or `poll` future loses no item. An item that was already taken goes to the next call on
//! the same queue handle or its clones, or is released if the queue has a lock path. If there is no next
//! call, the item is lost and an error is logged. A dropped put may or may not be applied.

mod background;
mod builder;
mod consume;
mod feed;
mod item;
mod layout;
mod put;
mod raw;
mod simple;
mod take;
mod taken;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use tokio::sync::{Mutex, Notify, oneshot};
use zabra_client::Client;

use crate::common::retry::{EXPIRIES_MAX, retry_across_sessions};
use crate::receipt::Receipt;
use crate::{Error, Result};

use background::Background;
use feed::Feed;
use take::TakeMode;
use taken::{ItemInTransit, Stash};

pub use crate::common::error::{MessageError, NotPut};
pub use builder::{OnFailure, QueueBuilder};
pub use consume::Consuming;
pub use item::{MESSAGE_VERSION, decode_message, encode_message};
pub(crate) use layout::entry_name;
pub use layout::{Delayed, Entry, Fifo, Identified, Layout, Prioritized, Simple};
pub(crate) use raw::bare_item_calls;
pub use simple::SimpleQueue;
pub use taken::Taken;

/// A handle to a distributed queue with the znode layout `L`. Clones refer to the same queue. It is safe to
/// cancel a `take`: if the item was already removed from the server, the next `take` or `poll` on any clone
/// returns it.
///
/// See the [module documentation](self) for the guarantees, and [`QueueBuilder`] for how to open a queue.
#[derive(Debug)]
pub struct Queue<L: Layout = Fifo> {
    shared: Arc<Shared<L>>,
}

/// A queue whose items have priorities.
pub type PriorityQueue = Queue<Prioritized>;

/// A queue whose items become available at a given time.
pub type DelayQueue = Queue<Delayed>;

/// A queue whose items have ids.
pub type IdQueue = Queue<Identified>;

struct Shared<L: Layout> {
    client: Client,
    path: String,
    taking: TakeMode,
    receipt: Option<Arc<Receipt>>,
    max_items: Option<usize>,
    room_timeout: Option<Duration>,
    on_failure: OnFailure,
    feed: Mutex<Feed<L>>,
    /// A signal to reload the cached list of queue items. It is sent after an attempt to take an item fails,
    /// because that item may still be in the queue.
    list_again: Arc<Notify>,
    stash: Arc<Stash>,
    background: Background<L>,
}

impl<L: Layout> Clone for Queue<L> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<L: Layout> std::fmt::Debug for Shared<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Queue {
    /// Returns a builder for the queue at `path`. Finish it with [`open`](QueueBuilder::open) or one of the
    /// `open_*` methods.
    pub fn builder(client: &Client, path: impl Into<String>) -> QueueBuilder {
        QueueBuilder::new(client.clone(), path.into())
    }

    /// Enqueues an item at the end.
    ///
    /// # Errors
    /// See the [module documentation](self). Returns [`Error::Full`] if the queue stayed full until the
    /// timeout.
    pub async fn put(&self, item: impl Into<Bytes>) -> Result<()> {
        self.put_message([item.into()]).await
    }

    /// Enqueues several items as one message, which a single consumer takes as a whole. Equivalent to
    /// Curator's `putMulti`.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn put_message(&self, items: impl IntoIterator<Item = Bytes>) -> Result<()> {
        self.put_named(String::from(layout::CURATOR_PREFIX), items).await
    }

    /// Enqueues several items in one transaction. Each item gets its own znode, so different consumers can
    /// take them.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn put_each(&self, items: impl IntoIterator<Item = Bytes>) -> Result<()> {
        let nodes =
            items.into_iter().map(|item| (String::from(layout::CURATOR_PREFIX), encode_message([item])));
        self.put_nodes(nodes.collect()).await
    }

    /// Passes an item to a background task, which enqueues items in order and batches them into transactions.
    /// Waits only if the task's buffer is full. See [`flush`](Self::flush).
    pub async fn put_in_background(&self, item: impl Into<Bytes>) {
        self.put_later(String::from(layout::CURATOR_PREFIX), item.into()).await;
    }
}

impl PriorityQueue {
    /// Enqueues an item after all others of the same priority. Lower numbers are taken first.
    ///
    /// # Errors
    /// See [`Queue::put`].
    pub async fn put(&self, item: impl Into<Bytes>, priority: i32) -> Result<()> {
        self.put_message([item.into()], priority).await
    }

    /// Enqueues several items in one znode, so that a single consumer takes them together.
    ///
    /// # Errors
    /// See [`Queue::put`].
    pub async fn put_message(&self, items: impl IntoIterator<Item = Bytes>, priority: i32) -> Result<()> {
        self.put_named(layout::prioritized_name(priority), items).await
    }

    /// Like [`Queue::put_in_background`], with a priority.
    pub async fn put_in_background(&self, item: impl Into<Bytes>, priority: i32) {
        self.put_later(layout::prioritized_name(priority), item.into()).await;
    }
}

impl DelayQueue {
    /// Enqueues an item that becomes available at `not_before`, according to the consumer's clock.
    ///
    /// # Errors
    /// See [`Queue::put`].
    pub async fn put(&self, item: impl Into<Bytes>, not_before: SystemTime) -> Result<()> {
        self.put_message([item.into()], not_before).await
    }

    /// Enqueues an item that becomes available after `delay`.
    ///
    /// # Errors
    /// See [`Queue::put`].
    pub async fn put_after(&self, item: impl Into<Bytes>, delay: Duration) -> Result<()> {
        self.put(
            item,
            SystemTime::now()
                .checked_add(delay)
                .ok_or(Error::BadArgument("the delay of the queue item is too large"))?,
        )
        .await
    }

    /// Enqueues several items in one znode, so that a single consumer takes them together.
    ///
    /// # Errors
    /// See [`Queue::put`].
    pub async fn put_message(
        &self,
        items: impl IntoIterator<Item = Bytes>,
        not_before: SystemTime,
    ) -> Result<()> {
        self.put_named(layout::delayed_name(since_epoch_ms(not_before)), items).await
    }

    /// Like [`Queue::put_in_background`], with a due time.
    pub async fn put_in_background(&self, item: impl Into<Bytes>, not_before: SystemTime) {
        self.put_later(layout::delayed_name(since_epoch_ms(not_before)), item.into()).await;
    }
}

impl IdQueue {
    /// Enqueues an item with an id. Several items may share an id. `/` and `|` in the id are replaced by `_`.
    ///
    /// # Errors
    /// See [`Queue::put`]. Returns [`Error::BadArgument`] if the id is empty.
    pub async fn put(&self, item: impl Into<Bytes>, id: &str) -> Result<()> {
        self.put_message([item.into()], id).await
    }

    /// Enqueues several items in one znode with one id, so that a single consumer takes them together.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn put_message(&self, items: impl IntoIterator<Item = Bytes>, id: &str) -> Result<()> {
        if id.is_empty() {
            return Err(Error::BadArgument("a queue item's id is empty"));
        }
        self.put_named(layout::identified_name(id), items).await
    }

    /// Removes all items with this id that have not been taken, and returns how many were removed.
    ///
    /// # Errors
    /// See [`Queue::take`]. Items that were removed before the error stay removed.
    pub async fn remove(&self, id: &str) -> Result<usize> {
        let mut removed = 0;
        for name in self.names().await?.into_iter().filter(|name| layout::has_id(name, id)) {
            if let Some(taken) = self.take_named(name).await? {
                taken.done().await?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Returns whether the queue contains an item with this id.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn contains(&self, id: &str) -> Result<bool> {
        Ok(self.names().await?.iter().any(|name| layout::has_id(name, id)))
    }
}

impl<L: Layout> Queue<L> {
    /// Returns the path of the queue's znode.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.shared.path
    }

    /// Takes the first item, waiting for one if there is none.
    ///
    /// # Errors
    /// See the [module documentation](self). [`Error::BadItem`] contains the data of an item that was taken
    /// but could not be decoded.
    pub async fn take(&self) -> Result<Taken> {
        let taken = self.take_until(std::future::pending()).await?;
        // `None` cannot occur, because the deadline future never completes.
        taken.ok_or(Error::Closed)
    }

    /// Takes the first item if there is one.
    ///
    /// # Errors
    /// See [`take`](Self::take).
    pub async fn poll(&self) -> Result<Option<Taken>> {
        let shared = &self.shared;
        // Another caller may hold the lock on the shared list of item names while it waits for an item. In
        // that case, list the queue separately.
        let mut own = None;
        loop {
            if let Some(taken) = shared.stash.pop() {
                return Ok(Some(taken));
            }
            let name = match shared.feed.try_lock() {
                Ok(mut feed) if own.is_none() => feed.next_now().await?,
                _ => own.get_or_insert_with(|| shared.new_feed()).next_now().await?,
            };
            let Some(name) = name else { return Ok(None) };
            if let Some(taken) = self.take_named(name).await? {
                return Ok(Some(taken));
            }
        }
    }

    /// Takes the first item, waiting up to `time` for one to arrive. If the timeout expires while an item is
    /// already being removed from the queue, the call waits for that removal to finish.
    ///
    /// # Errors
    /// See [`take`](Self::take).
    pub async fn poll_within(&self, time: Duration) -> Result<Option<Taken>> {
        self.take_until(tokio::time::sleep(time)).await
    }

    /// Returns the number of item znodes in the queue. A znode that holds several items counts once. If
    /// consumers lock items before processing them (the `lock_path` option), locked but unfinished items are
    /// included.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn len(&self) -> Result<usize> {
        let stat = retry_across_sessions(|| self.shared.client.exists(&self.shared.path)).await?;
        Ok(stat.and_then(|stat| usize::try_from(stat.num_children).ok()).unwrap_or(0))
    }

    /// Returns `true` if the queue has no znodes.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn is_empty(&self) -> Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// Waits until all background puts have completed.
    ///
    /// # Errors
    /// [`Error::NotPut`] with each item that has failed since the last flush.
    pub async fn flush(&self) -> Result<()> {
        self.shared.background.flush().await
    }

    /// Takes the first item, or returns `None` if `end` completes before one arrives.
    pub(super) async fn take_until(&self, end: impl Future<Output = ()>) -> Result<Option<Taken>> {
        let shared = &self.shared;
        let mut end = std::pin::pin!(end);
        let mut missed = false;
        loop {
            if let Some(taken) = shared.stash.pop() {
                return Ok(Some(taken));
            }
            // There must be no await point between getting an item's name and spawning the task that takes
            // the item, or cancellation would skip that item.
            let name = tokio::select! {
                biased;
                () = shared.stash.filled.notified() => continue,
                name = self.next_name(missed) => name?,
                () = &mut end => return Ok(None),
            };
            if let Some(taken) = self.take_named(name).await? {
                return Ok(Some(taken));
            }
            missed = true;
        }
    }

    async fn next_name(&self, after_a_miss: bool) -> Result<String> {
        let mut feed = self.shared.feed.lock().await;
        if after_a_miss {
            feed.skip_taken().await;
        }
        feed.next().await
    }

    /// Takes the item whose znode is called `name`. The work runs in a separate task, so the item is not lost
    /// if the returned future is dropped.
    async fn take_named(&self, name: String) -> Result<Option<Taken>> {
        let (hand_over, handed_over) = oneshot::channel();
        let shared = Arc::clone(&self.shared);
        tokio::spawn(async move {
            let taken = shared.take_through_expiry(&name).await;
            if taken.is_err() {
                shared.list_again.notify_one();
            }
            let in_transit =
                taken.map(|taken| taken.map(|taken| ItemInTransit::new(taken, Arc::clone(&shared.stash))));
            // If the receiver is gone, dropping the result saves the item for the next call, or releases its
            // claim if it has one.
            drop(hand_over.send(in_transit));
        });
        // The task drops the sender without a result only if its runtime shuts down.
        let parcel = handed_over.await.map_err(|_| Error::Closed)??;
        Ok(parcel.and_then(ItemInTransit::into_taken))
    }

    async fn names(&self) -> Result<Vec<String>> {
        match retry_across_sessions(|| self.shared.client.children(&self.shared.path)).await {
            Err(error) if error.is_no_node() => Ok(Vec::new()),
            names => Ok(names?),
        }
    }

    pub(crate) async fn put_named(&self, name: String, items: impl IntoIterator<Item = Bytes>) -> Result<()> {
        let items: Vec<Bytes> = items.into_iter().collect();
        self.put_nodes(vec![(name, L::encode(&items))]).await
    }

    pub(crate) async fn put_nodes(&self, nodes: Vec<(String, Bytes)>) -> Result<()> {
        self.shared.wait_for_room().await?;
        put::put::<L>(&self.shared.client, &self.shared.path, self.shared.receipt.as_ref(), &nodes).await
    }

    async fn put_later(&self, name: String, item: Bytes) {
        self.shared.background.put(self.clone(), name, item).await;
    }
}

impl<L: Layout> Shared<L> {
    fn new_feed(&self) -> Feed<L> {
        Feed::new(self.client.clone(), self.path.clone(), self.taking.lock_path(), 0)
    }

    /// Takes an item, retrying in the client's next session if the current one expires.
    async fn take_through_expiry(&self, name: &str) -> Result<Option<Taken>> {
        let mut expiries = 0;
        loop {
            match take::take::<L>(&self.client, &self.path, name, &self.taking).await {
                Err(Error::Client(zabra_client::Error::SessionExpired { .. })) if expiries < EXPIRIES_MAX => {
                    expiries += 1
                }
                taken => return taken,
            }
        }
    }

    async fn wait_for_room(&self) -> Result<()> {
        let Some(max) = self.max_items else { return Ok(()) };
        let wait = put::wait_for_room::<L>(&self.client, &self.path, max);
        match self.room_timeout {
            Some(timeout) => tokio::time::timeout(timeout, wait).await.map_err(|_| Error::Full)?,
            None => wait.await,
        }
    }
}

fn since_epoch_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
