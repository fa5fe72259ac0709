//! [`LeaderLatch`], which lets a process check whether it is the leader.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex as SyncMutex, PoisonError};
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::{mpsc, oneshot, watch};
use zabra_client::{Acl, Client};

use super::acquire_leadership;
use crate::HoldState;
use crate::common::{Error, Fence, Guard, Participant, Result};
use crate::lock::Mutex;

/// A participant in a leader election. Once elected, it stays the leader until it is closed or loses its
/// session.
///
/// Mirrors Curator's `LeaderLatch` and can share a path with it.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use zabra_recipes::leader::{LatchChange, LeaderLatch};
///
/// let latch = LeaderLatch::start(&client, "/app/leader", "host-1")?;
/// let token = latch.leading().await?;
/// assert!(latch.is_leader());
///
/// let mut changes = latch.changes();
/// assert_eq!(changes.next().await, Some(LatchChange::Leader(token)));
/// latch.close().await?;
/// assert_eq!(changes.next().await, Some(LatchChange::NotLeader));
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// *Layout.* An ephemeral node `<path>/_c_<uuid>-latch-<sequence>` whose data is the participant's id.
///
/// *Connection loss.* Unless [`keep_in_doubt`](LatchOptions::keep_in_doubt) is set, the latch reports that it
/// is not the leader while disconnected. If the session resumes, it is the leader again with the same token.
///
/// *Session expiry.* Leadership is lost. The participant rejoins at the end of the queue in the client's next
/// session.
///
/// *Fencing.* Each term has a greater token than the previous one. See [`Fence`].
///
/// Dropping the latch closes it in the background.
#[derive(Debug)]
pub struct LeaderLatch {
    lock: Mutex,
    id: String,
    status: watch::Receiver<LatchStatus>,
    listeners: Listeners,
    close: oneshot::Sender<oneshot::Sender<Result<()>>>,
}

/// The status of a leader latch participant: follower, leader or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LatchStatus {
    Follows,
    Leads(Fence),
    /// The latch is closed. This status is final.
    Closed,
}

/// A change of leadership. See [`LeaderLatch::changes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatchChange {
    /// This participant became the leader (Curator's `isLeader`).
    Leader(Fence),
    /// This participant is no longer the leader (Curator's `notLeader`).
    NotLeader,
}

type Listeners = Arc<SyncMutex<Vec<mpsc::UnboundedSender<LatchChange>>>>;

/// The options for starting a [`LeaderLatch`].
#[derive(Clone, Debug)]
pub struct LatchOptions {
    lock: Mutex,
    id: String,
    keep_in_doubt: bool,
}

impl LatchOptions {
    /// Sets this participant's id, which other participants see when they list the election's participants.
    /// Defaults to an empty string.
    #[must_use]
    pub fn id(self, id: impl Into<String>) -> Self {
        Self { id: id.into(), ..self }
    }

    /// Sets the ACL of the participant's node. See [`Mutex::with_acl`].
    #[must_use]
    pub fn acl(self, acl: impl Into<Vec<Acl>>) -> Self {
        Self { lock: self.lock.with_acl(acl), ..self }
    }

    /// Sets whether to remain the leader while disconnected, until the session is known or presumed to have
    /// expired (Curator's `SessionConnectionStateErrorPolicy`). Defaults to `false`.
    #[must_use]
    pub fn keep_in_doubt(self, keep: bool) -> Self {
        Self { keep_in_doubt: keep, ..self }
    }

    /// Joins the election. Must be called within a tokio runtime.
    pub fn start(self) -> LeaderLatch {
        let Self { lock, id, keep_in_doubt } = self;
        let lock = lock.with_data(id.clone());
        let (status_sender, status) = watch::channel(LatchStatus::Follows);
        let (close, closed) = oneshot::channel();
        let listeners = Listeners::default();
        let participant = Participation {
            lock: lock.clone(),
            keep_in_doubt,
            status: status_sender,
            listeners: listeners.clone(),
        };
        tokio::spawn(participant.run(closed));
        LeaderLatch { lock, id, status, listeners, close }
    }
}

impl LeaderLatch {
    /// Returns the options for a latch at `path`. Call [`LatchOptions::start`] to join the election.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `path` is not a valid path.
    pub fn options(client: &Client, path: impl Into<String>) -> Result<LatchOptions> {
        let lock = Mutex::new(client, path)?.with_base("latch-");
        Ok(LatchOptions { lock, id: String::new(), keep_in_doubt: false })
    }

    /// Joins the election at `path` as the participant `id`. Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `path` is not a valid path.
    pub fn start(client: &Client, path: impl Into<String>, id: impl Into<String>) -> Result<Self> {
        Ok(Self::options(client, path)?.id(id).start())
    }

    /// Returns this participant's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns `true` if this participant is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.fence().is_some()
    }

    /// Returns the current term's fencing token if this participant is the leader.
    pub fn fence(&self) -> Option<Fence> {
        match *self.status.borrow() {
            // If the background task is gone, its runtime has shut down and the client with it.
            LatchStatus::Leads(fence) if self.status.has_changed().is_ok() => Some(fence),
            _ => None,
        }
    }

    /// Returns a future that completes when this participant is the leader. The future does not borrow the
    /// latch.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] if the latch or the client is closed first.
    pub fn leading(&self) -> impl Future<Output = Result<Fence>> + Send + 'static {
        let mut status = self.status.clone();
        async move {
            match status.wait_for(|status| *status != LatchStatus::Follows).await.as_deref() {
                Ok(LatchStatus::Leads(fence)) => Ok(*fence),
                _ => Err(Error::Closed),
            }
        }
    }

    /// Returns a stream of all future leadership changes, in order. It starts with [`LatchChange::Leader`] if
    /// this participant is already the leader, and ends when the latch is closed.
    pub fn changes(&self) -> LatchChanges {
        let (sender, receiver) = mpsc::unbounded_channel();
        // No leadership change can be published while the listener list is locked, so the initial event sent
        // below cannot duplicate or miss a change.
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        match *self.status.borrow() {
            LatchStatus::Leads(fence) => drop(sender.send(LatchChange::Leader(fence))),
            LatchStatus::Follows => {}
            LatchStatus::Closed => return LatchChanges { receiver },
        }
        // Dropped listeners are otherwise removed only at the next change, so remove them before growing the
        // list.
        if listeners.len() == listeners.capacity() {
            listeners.retain(|listener| !listener.is_closed());
        }
        listeners.push(sender);
        LatchChanges { receiver }
    }

    /// Calls the callback for every leadership change. The callback runs on a runtime task and must not
    /// block.
    pub fn on_change(&self, mut callback: impl FnMut(LatchChange) + Send + 'static) {
        let mut changes = self.changes();
        tokio::spawn(async move {
            while let Some(change) = changes.next().await {
                callback(change);
            }
        });
    }

    /// Returns all participants in the election, with the leader first. Just after leadership has changed,
    /// the first entry may still be the former leader.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.lock.participants().await
    }

    /// Returns the current leader, or `None` if there are no participants.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn leader(&self) -> Result<Option<Participant>> {
        Ok(self.participants().await?.into_iter().next())
    }

    /// Leaves the election. If this participant is the leader, it gives up leadership, and its listeners
    /// receive [`LatchChange::NotLeader`] before its znode is deleted (Curator's `CloseMode.NOTIFY_LEADER`).
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if leadership had already been lost.
    pub async fn close(self) -> Result<()> {
        let (result_sender, done) = oneshot::channel();
        if self.close.send(result_sender).is_err() {
            return Ok(());
        }
        // The sender is dropped without a result only if the runtime has shut down.
        done.await.unwrap_or(Err(Error::Closed))
    }
}

/// The background task of a [`LeaderLatch`].
struct Participation {
    lock: Mutex,
    keep_in_doubt: bool,
    status: watch::Sender<LatchStatus>,
    listeners: Listeners,
}

type Close = oneshot::Receiver<oneshot::Sender<Result<()>>>;

impl Participation {
    async fn run(self, mut close: Close) {
        loop {
            let won = tokio::select! {
                won = acquire_leadership(&self.lock) => won,
                asked = &mut close => {
                    self.publish_status(LatchStatus::Closed);
                    drop(asked.map(|answer| answer.send(Ok(()))));
                    return;
                }
            };
            match won {
                Ok(guard) => {
                    if self.lead(guard, &mut close).await {
                        return;
                    }
                }
                Err(error) => {
                    tracing::warn!(path = self.lock.path(), %error, "the participant is leaving the leader election after a permanent error");
                    self.publish_status(LatchStatus::Closed);
                    return;
                }
            }
        }
    }

    /// Stays the leader until leadership is lost or the latch is closed. Returns `true` if it was closed.
    async fn lead(&self, guard: Guard, close: &mut Close) -> bool {
        let mut states = guard.states();
        let mut state = states.current();
        loop {
            self.publish_status(match state {
                HoldState::Held => LatchStatus::Leads(guard.fence()),
                HoldState::InDoubt if self.keep_in_doubt => LatchStatus::Leads(guard.fence()),
                HoldState::InDoubt | HoldState::Lost(_) => LatchStatus::Follows,
            });
            if let HoldState::Lost(_) = state {
                return false;
            }
            state = tokio::select! {
                next = states.next() => next,
                asked = &mut *close => {
                    self.publish_status(LatchStatus::Closed);
                    let released = guard.release().await;
                    drop(asked.map(|answer| answer.send(released)));
                    return true;
                }
            };
        }
    }

    fn publish_status(&self, status: LatchStatus) {
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.status.send_replace(status);
        let change = match (before, status) {
            (LatchStatus::Leads(_), LatchStatus::Leads(_)) => None,
            (_, LatchStatus::Leads(fence)) => Some(LatchChange::Leader(fence)),
            (LatchStatus::Leads(_), _) => Some(LatchChange::NotLeader),
            _ => None,
        };
        if let Some(change) = change {
            listeners.retain(|listener| listener.send(change).is_ok());
        }
        if status == LatchStatus::Closed {
            listeners.clear();
        }
    }
}

/// A stream of a latch's leadership changes. See [`LeaderLatch::changes`].
#[derive(Debug)]
pub struct LatchChanges {
    receiver: mpsc::UnboundedReceiver<LatchChange>,
}

impl LatchChanges {
    /// Returns the next change, or `None` once the latch is closed. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<LatchChange> {
        self.receiver.recv().await
    }
}

impl Stream for LatchChanges {
    type Item = LatchChange;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<LatchChange>> {
        self.receiver.poll_recv(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dropped_listeners_do_not_accumulate() {
        let client = Client::builder().start("127.0.0.1:1").unwrap();
        let latch = LeaderLatch::start(&client, "/leader", "one").unwrap();
        for _ in 0..1000 {
            drop(latch.changes());
        }
        assert!(latch.listeners.lock().unwrap().len() < 100);
    }
}
