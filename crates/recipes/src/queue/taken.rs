//! An item that has been taken from a queue.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use zabra_client::{Client, Outcome, SessionId};
use zabra_types::KeeperError;

use super::put::create_sequential;

use crate::common::Loss;
use crate::common::node::delete_guaranteed;
use crate::common::path::{join, name_of};
use crate::common::retry::Backoff;
use crate::{Error, Result};

/// The contents of one znode taken from a queue: one or more items, in order. In most queues, each znode
/// holds exactly one item.
///
/// If the queue has no lock path, the message has been removed from the queue and exists only in this
/// process.
///
/// If the queue has a lock path, the message stays in the queue, claimed by an ephemeral znode, until
/// [`done`](Self::done) removes it. It becomes available again after [`requeue`](Self::requeue), when this
/// value is dropped (in the background), when the process exits, or when the session expires. After an
/// expiry, another consumer may already be processing it: [`is_lost`](Self::is_lost) then returns `true`, and
/// `done` fails.
#[derive(Debug)]
pub struct Taken {
    items: Vec<Bytes>,
    name: String,
    claim: Option<Claim>,
}

impl Taken {
    pub(super) fn new(items: Vec<Bytes>, name: String, claim: Option<Claim>) -> Self {
        Self { items, name, claim }
    }

    /// Returns the name of the message's znode.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the items, in order.
    #[must_use]
    pub fn items(&self) -> &[Bytes] {
        &self.items
    }

    /// Returns the first item, or empty bytes if the message has none.
    #[must_use]
    pub fn item(&self) -> Bytes {
        self.items.first().cloned().unwrap_or_default()
    }

    /// Returns `true` if this consumer is known to have lost its lock on the item, in which case another
    /// consumer may take the item. A result of `false` may be outdated, because the client learns of a
    /// session expiry with a delay. For work that must not run twice, use the item's name as a deduplication
    /// key.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.claim.as_ref().is_some_and(|claim| claim.session_is_over())
    }

    /// Marks the item as processed by removing it from the queue. Does nothing if the queue was opened
    /// without the `lock_path` option, because taking the item has then already removed it.
    ///
    /// The item and its lock node are deleted in one transaction, which is retried after connection loss.
    ///
    /// # Errors
    /// [`Error::Lost`] if the session has expired, in which case another consumer has received the item or
    /// will. After other client errors, the item stays in the queue.
    pub async fn done(mut self) -> Result<()> {
        match self.claim.take() {
            Some(claim) => claim.finish(None).await,
            None => Ok(()),
        }
    }

    /// Puts all items of this message back at the end of the queue. In a priority queue, they go after the
    /// other items of the same priority.
    ///
    /// # Errors
    /// See [`done`](Self::done). Returns [`Error::BadArgument`] if the queue has no lock path. Enqueue the
    /// items again in that case.
    pub async fn requeue(self) -> Result<()> {
        self.requeue_from(0).await
    }

    /// Like [`requeue`](Self::requeue), but omits the first `done` items of the message.
    ///
    /// # Errors
    /// See [`requeue`](Self::requeue).
    pub async fn requeue_from(mut self, done: usize) -> Result<()> {
        let claim = self
            .claim
            .take()
            .ok_or(Error::BadArgument("returning an item to the queue requires a queue with a lock path"))?;
        let rest = self.items.get(done..).unwrap_or_default();
        if rest.is_empty() && !self.items.is_empty() {
            return claim.finish(None).await;
        }
        let again = (claim.requeued_node)(&self.name, rest);
        claim.finish(Some(again)).await
    }

    /// Makes the item available again at its original position, unchanged.
    ///
    /// # Errors
    /// See [`done`](Self::done).
    pub async fn release(mut self) -> Result<()> {
        match self.claim.take() {
            Some(claim) => claim.release().await,
            None => {
                Err(Error::BadArgument("returning an item to the queue requires a queue with a lock path"))
            }
        }
    }

    /// Asks the servers whether this consumer still holds its lock on the item.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn is_held(&self) -> Result<bool> {
        match &self.claim {
            Some(claim) => claim.is_held().await,
            None => Ok(true),
        }
    }
}

/// The znode for a requeued item: its name without a sequence number, and its data.
pub(super) type RequeuedNode = (String, Bytes);

/// A consumer's exclusive right to process a queue item, held through an ephemeral lock znode.
pub(super) struct Claim {
    /// A client that is pinned to the session that owns the lock node, so its requests fail instead of
    /// continuing in a new session.
    pub(super) session: Client,
    /// The id of the session that owns the lock node.
    pub(super) owner: SessionId,
    pub(super) lock: String,
    pub(super) item: String,
    /// A unique id, stored as the data of the item's lock znode. It identifies which queue handle locked the
    /// item when several handles share a session.
    pub(super) id: Bytes,
    pub(super) requeued_node: fn(&str, &[Bytes]) -> RequeuedNode,
    /// Whether the lock node has been deleted or its session has ended, so that `drop` does not need to
    /// delete it.
    pub(super) ended: bool,
    /// The tokio runtime that deletes the lock znode on drop. Storing it allows the value to be dropped on a
    /// thread outside the runtime.
    pub(super) runtime: Handle,
}

impl Claim {
    fn session_is_over(&self) -> bool {
        // `state()` refers to the client, which may have a new session by now, so compare the session id too.
        self.session.state().is_over() || self.session.session_id() != self.owner
    }

    /// Deletes the queue item and its lock znode. If `requeued` is given, also adds that znode to the queue
    /// as a new item.
    async fn finish(mut self, requeued: Option<RequeuedNode>) -> Result<()> {
        let parent = self
            .item
            .rsplit_once('/')
            .map_or("/", |(parent, _)| if parent.is_empty() { "/" } else { parent });
        let mut in_doubt = false;
        let mut backoff = Backoff::default();
        loop {
            // Delete the lock node first, so that the transaction fails at index 0 if it is missing.
            let mut transaction = self.session.transaction().delete(&self.lock, -1).delete(&self.item, -1);
            if let Some((name, data)) = &requeued {
                transaction = create_sequential(transaction, &join(parent, name), data);
            }
            let error = match transaction.commit().await {
                Ok(_) => {
                    self.ended = true;
                    return Ok(());
                }
                Err(error) => error,
            };
            match error {
                zabra_client::Error::Multi(refused) if refused.error == KeeperError::NoNode => {
                    // No other client deletes our lock node while the session lives. So `NoNode` means that
                    // an earlier attempt succeeded but its reply was lost, or that the item was deleted
                    // externally. In the first case, another consumer with a stale listing may since have
                    // created a lock node of the same name.
                    if in_doubt && (refused.index == 0 || !self.is_held().await?) {
                        self.ended = true;
                        return Ok(());
                    }
                    return Err(Error::Lost(Loss::NodeDeleted));
                }
                error if error.is_passing() => {
                    in_doubt |= error.outcome() != Outcome::DidNotHappen;
                    backoff.pause().await;
                }
                error if error.is_session_over() => {
                    self.ended = true;
                    return Err(Error::Lost(Loss::SessionExpired));
                }
                error => return Err(error.into()),
            }
        }
    }

    async fn release(mut self) -> Result<()> {
        let deleted = delete_guaranteed(&self.session, &self.lock).await;
        self.ended = true;
        match deleted {
            Err(error) if error.is_session_over() => Err(Error::Lost(Loss::SessionExpired)),
            Err(error) => Err(error.into()),
            Ok(_) => Ok(()),
        }
    }

    async fn is_held(&self) -> Result<bool> {
        let read_lock = || async {
            self.session.sync(&self.lock).await?;
            self.session.get(&self.lock).await
        };
        match crate::common::retry::retry_transient(read_lock).await {
            Ok((data, _)) => Ok(data == self.id),
            Err(error) if error.is_no_node() || error.is_session_over() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let (session, lock) = (self.session.clone(), std::mem::take(&mut self.lock));
        // If the runtime has shut down, the session and its lock node will soon be gone anyway.
        self.runtime.spawn(async move {
            if let Err(error) = delete_guaranteed(&session, &lock).await {
                tracing::debug!(lock = name_of(&lock), %error, "cannot delete the item's lock node; the lock node remains until its session ends");
            }
        });
    }
}

impl std::fmt::Debug for Claim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claim").field("lock", &self.lock).finish_non_exhaustive()
    }
}

/// A buffer for items that were removed from the queue by a `take` call that was then cancelled. The next
/// `take` or `poll` call returns them.
#[derive(Debug, Default)]
pub(super) struct Stash {
    taken: Mutex<VecDeque<Taken>>,
    pub(super) filled: Notify,
}

impl Stash {
    pub(super) fn pop(&self) -> Option<Taken> {
        let mut taken = self.taken.lock();
        let first = taken.pop_front();
        if !taken.is_empty() {
            // `Notify` stores only one permit however many items were pushed, so wake the next waiter here.
            self.filled.notify_one();
        }
        first
    }

    fn push(&self, taken: Taken) {
        self.taken.lock().push_back(taken);
        self.filled.notify_one();
    }
}

impl Drop for Stash {
    fn drop(&mut self) {
        let taken = self.taken.get_mut();
        if !taken.is_empty() {
            let names: Vec<&str> = taken.iter().map(Taken::name).collect();
            tracing::error!(
                ?names,
                "queue items are lost: the calls that removed them from the queue were cancelled, and no later call received them"
            );
        }
    }
}

/// A dequeued item that is being passed from the background task to the caller of `take`. If the caller's
/// future has been dropped, this wrapper keeps the item from being lost: a locked item is unlocked, and an
/// already deleted item is saved for the next call.
pub(super) struct ItemInTransit {
    taken: Option<Taken>,
    stash: Arc<Stash>,
}

impl ItemInTransit {
    pub(super) fn new(taken: Taken, stash: Arc<Stash>) -> Self {
        Self { taken: Some(taken), stash }
    }

    pub(super) fn into_taken(mut self) -> Option<Taken> {
        self.taken.take()
    }
}

impl Drop for ItemInTransit {
    fn drop(&mut self) {
        if let Some(taken) = self.taken.take()
            && taken.claim.is_none()
        {
            self.stash.push(taken);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_locally_buffered_queue_item_wakes_one_waiting_consumer() {
        let stash = Stash::default();
        for name in ["one", "two"] {
            stash.push(Taken::new(Vec::new(), name.to_owned(), None));
        }
        for name in ["one", "two"] {
            let mut filled = std::pin::pin!(stash.filled.notified());
            assert!(filled.as_mut().enable(), "{name}");
            assert_eq!(stash.pop().unwrap().name(), name);
        }
    }
}
