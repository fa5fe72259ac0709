//! The lifecycle of a contender: one ephemeral node in a lock queue, from creation to deletion.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use zabra_client::{Acl, Client, EventType, OneShot, SessionState, StateStream};
use zabra_types::CreateMode;

use super::hold::{GuardMonitor, Release};
use super::node::{CreatedNode, Deleted, UniqueCreate, delete_guaranteed};
use super::path::join;
use super::retry::{Backoff, retry_transient, retry_until_session_ends};
use super::{Error, Fence, Guard, HoldState, Loss, Result, Rule, Verdict};

/// The node data that asks a holder to release its lock (Curator's `LockInternals.REVOKE_MESSAGE`).
pub(crate) const REVOKE_MESSAGE: &[u8] = b"__REVOKE__";

/// The parameters for joining a lock queue: the parent znode, and the znode to create under it.
pub(crate) struct ContenderSpec {
    pub(crate) client: Client,
    /// The parent node of all contenders.
    pub(crate) dir: String,
    /// Generates a unique node name (see [`super::name`]). Called again whenever a new node is needed.
    pub(crate) name: Box<dyn Fn() -> String + Send + Sync>,
    pub(crate) data: Bytes,
    /// The node's ACL. If `None`, the client's default ACL.
    pub(crate) acl: Option<Vec<Acl>>,
    pub(crate) mode: CreateMode,
    pub(crate) rule: Rule,
    /// For a semaphore, the current maximum number of holders, which is used instead of `rule` to decide
    /// whether this contender is granted a lease. `None` for other locks.
    pub(crate) leases: Option<watch::Receiver<usize>>,
    /// A fencing token to put in the guard. If `None`, the token is the `czxid` of the contender's znode.
    pub(crate) fence: Option<Fence>,
}

/// The maximum time to wait for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// Wait indefinitely.
    Endless,
    /// Wait at most this long.
    Within(Duration),
    /// Do not wait: succeed only if the lock is available immediately.
    None,
}

/// Joins the lock's queue and waits to acquire the lock. Returns `None` if the lock is not acquired within
/// the time that `patience` allows.
///
/// A separate task owns the node, so dropping this future at any point leaves no node behind. The task
/// notices that the caller is gone and deletes the node.
pub(crate) async fn enter(entry: ContenderSpec, patience: Patience) -> Result<Option<Guard>> {
    // A timeout of zero still tries once, as in Curator.
    let patience = if patience == Patience::Within(Duration::ZERO) { Patience::None } else { patience };
    let (grant, granted) = oneshot::channel();
    let contender = Contender { entry, grant, waits: !matches!(patience, Patience::None) };
    tokio::spawn(contender.run());
    let answer = match patience {
        Patience::Endless | Patience::None => granted.await,
        Patience::Within(time) => match tokio::time::timeout(time, granted).await {
            Ok(answer) => answer,
            Err(_) => return Ok(None),
        },
    };
    // The background task that owns the lock znode drops the sender without a result only if its runtime
    // shuts down.
    answer.unwrap_or(Err(Error::Closed))
}

struct Contender {
    entry: ContenderSpec,
    grant: oneshot::Sender<Result<Option<Guard>>>,
    waits: bool,
}

/// The result of one attempt to acquire a lock by creating a znode and waiting in the queue.
enum WaitResult {
    /// The lock was acquired.
    Acquired(Held),
    /// The lock was not acquired, because the caller does not want to wait or has dropped its future. The
    /// contender's znode is deleted.
    Withdrawn,
    /// The session ended or the contender's znode was deleted. The contender must create a new znode at the
    /// end of the lock queue.
    Retry,
}

/// A contender node that holds the lock.
struct Held {
    /// A client that is pinned to the session that owns the lock's znode, so its requests fail instead of
    /// continuing in a new session.
    session: Client,
    /// The stream of session state changes. It is opened before the lock is acquired, so that the lock holder
    /// cannot miss a disconnect.
    states: StateStream,
    node: CreatedNode,
}

impl Contender {
    async fn run(mut self) {
        let mut backoff = Backoff::default();
        let held = loop {
            match self.contend().await {
                Ok(WaitResult::Acquired(held)) => break held,
                Ok(WaitResult::Retry) => backoff.pause().await,
                Ok(WaitResult::Withdrawn) => return drop(self.grant.send(Ok(None))),
                Err(error) => return drop(self.grant.send(Err(error))),
            }
        };
        let fence = self.entry.fence.unwrap_or(Fence::from_czxid(held.node.stat.czxid));
        let (guard, keeper) = Guard::new(held.node.path.clone(), fence);
        // If the caller has dropped its future, the send fails and the guard is dropped, which releases the
        // lock.
        drop(self.grant.send(Ok(Some(guard))));
        held.monitor(keeper).await;
    }

    /// Makes one attempt to acquire the lock: creates a contender znode in the current session and waits
    /// until it is granted the lock.
    async fn contend(&mut self) -> Result<WaitResult> {
        let session = match self.session().await? {
            Some(session) => session,
            None => return Ok(WaitResult::Withdrawn),
        };
        if !self.waits && self.is_taken(&session).await? {
            return Ok(WaitResult::Withdrawn);
        }
        // Subscribe before the first check of the queue, so that no state change is missed in between.
        let states = self.entry.client.states();
        let ContenderSpec { dir, name, data, acl, mode, .. } = &self.entry;
        let unique = name();
        let creating =
            UniqueCreate { client: &session, dir, unique: &unique, data, acl: acl.as_deref(), mode: *mode }
                .begin();
        // Send getChildren without waiting for the create's reply, so that an uncontended lock is acquired in
        // one round trip.
        let listing = session.children(dir).send();
        let node = match creating.finish().await {
            Ok(node) => node,
            Err(error) => return self.retry_if_session_ended(error),
        };
        let listing = listing.await.ok().filter(|children| children.contains(&node.name));
        match self.wait_for_turn(&session, &node, states, listing).await {
            Ok(Some(states)) => Ok(WaitResult::Acquired(Held { session, states, node })),
            Ok(None) => {
                delete_in_background(session, node.path);
                Ok(WaitResult::Withdrawn)
            }
            Err(Interrupted::NodeGone) => Ok(WaitResult::Retry),
            Err(Interrupted::Failed(error)) => {
                delete_in_background(session, node.path);
                self.retry_if_session_ended(error)
            }
        }
    }

    /// Returns whether the lock is currently unavailable. A caller that does not want to wait checks this
    /// first, to avoid creating a znode in the lock queue.
    async fn is_taken(&self, session: &Client) -> Result<bool> {
        let children = match retry_transient(|| session.children(&self.entry.dir)).await {
            Err(error) if error.is_no_node() || error.is_session_over() => return Ok(false),
            children => children?,
        };
        let leases = self.entry.leases.as_ref().map(|leases| Rule::AtMost(*leases.borrow()));
        Ok(leases.unwrap_or(self.entry.rule).blocks_new_contender(&children))
    }

    /// Returns a client that is pinned to the current session, so that its requests never run in a later one.
    /// Returns `None` if the caller has stopped waiting for the lock.
    async fn session(&mut self) -> Result<Option<Client>> {
        let mut states = self.entry.client.states();
        let mut state = self.entry.client.state();
        loop {
            match state {
                SessionState::Closed | SessionState::AuthFailed => return Err(Error::Closed),
                SessionState::Expired if !self.entry.client.renews_expired() => return Err(Error::Closed),
                SessionState::Expired => {}
                _ => return Ok(Some(self.entry.client.pinned())),
            }
            state = tokio::select! {
                next = states.next() => next.unwrap_or(SessionState::Closed),
                () = self.grant.closed() => return Ok(None),
            };
        }
    }

    fn retry_if_session_ended(&self, error: zabra_client::Error) -> Result<WaitResult> {
        // Retrying cannot loop forever, because the next attempt fails if the client has shut down
        // permanently.
        if error.is_session_over() { Ok(WaitResult::Retry) } else { Err(error.into()) }
    }

    /// Waits until `node` is granted the lock. Returns `None` if the caller does not want to wait or has
    /// stopped waiting.
    async fn wait_for_turn(
        &mut self,
        session: &Client,
        node: &CreatedNode,
        mut states: StateStream,
        mut listing: Option<Vec<String>>,
    ) -> Result<Option<StateStream>, Interrupted> {
        loop {
            let changed = match self.check_queue(session, &node.name, listing.take()).await? {
                QueueCheck::Granted => return Ok(Some(states)),
                QueueCheck::Changed => None,
                QueueCheck::Wait(changed) => Some(changed),
            };
            // Subscribe to session state changes again before the next check of the queue, so that none is
            // missed in between.
            states = self.entry.client.states();
            let Some(changed) = changed else { continue };
            if !self.waits {
                return Ok(None);
            }
            tokio::select! {
                _ = changed => {}
                () = lease_count_changed(&mut self.entry.leases) => {}
                () = self.grant.closed() => return Ok(None),
            }
        }
    }

    /// Checks whether this contender now holds the lock. If not, sets a watch that fires when the lock may
    /// have become available. `listing` is the lock's children if the caller has already listed them.
    async fn check_queue(
        &mut self,
        session: &Client,
        own: &str,
        listing: Option<Vec<String>>,
    ) -> Result<QueueCheck, Interrupted> {
        let dir = &self.entry.dir;
        let leases = self.entry.leases.as_mut().map(|leases| *leases.borrow_and_update());
        let rule = leases.map_or(self.entry.rule, Rule::AtMost);
        let (children, changed) = match (listing, rule) {
            (Some(children), Rule::AtMost(leases)) if children.len() <= leases => (children, None),
            (_, Rule::AtMost(_)) => {
                let (children, changed) = retry_until_session_ends(|| session.children(dir).watch()).await?;
                (children, Some(changed))
            }
            (Some(children), _) => (children, None),
            (None, _) => (retry_until_session_ends(|| session.children(dir)).await?, None),
        };
        match rule.evaluate(own, children) {
            Verdict::Granted => Ok(QueueCheck::Granted),
            Verdict::Missing => Err(Interrupted::NodeGone),
            Verdict::Crowded => Ok(changed.map_or(QueueCheck::Changed, QueueCheck::Wait)),
            Verdict::Behind(other) => {
                // Use `get` instead of `exists`, so that no watch is left behind if the node is missing.
                match retry_until_session_ends(|| session.get(join(dir, &other)).watch()).await {
                    Ok((_, changed)) => Ok(QueueCheck::Wait(changed)),
                    Err(error) if error.is_no_node() => Ok(QueueCheck::Changed),
                    Err(error) => Err(error.into()),
                }
            }
        }
    }
}

/// The result of checking whether a contender has reached a position in the lock queue at which it holds the
/// lock.
enum QueueCheck {
    Granted,
    /// The lock is held by another contender. Contains a watch that fires when the lock may have become
    /// available.
    Wait(OneShot),
    /// The queue changed during the check, so check again.
    Changed,
}

/// The reason waiting ended without acquiring the lock.
enum Interrupted {
    NodeGone,
    Failed(zabra_client::Error),
}

impl From<zabra_client::Error> for Interrupted {
    fn from(error: zabra_client::Error) -> Self {
        // If the parent is missing, the node is gone as well.
        if error.is_no_node() { Self::NodeGone } else { Self::Failed(error) }
    }
}

/// Waits until the semaphore's maximum number of holders changes. Never completes if that number is fixed.
async fn lease_count_changed(leases: &mut Option<watch::Receiver<usize>>) {
    if let Some(leases) = leases
        && leases.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

fn delete_in_background(session: Client, path: String) {
    tokio::spawn(async move {
        if let Err(error) = delete_guaranteed(&session, &path).await
            && !error.is_session_over()
        {
            tracing::warn!(%path, %error, "cannot delete a contender node (a lock or election entry); it remains until its session ends");
        }
    });
}

impl Held {
    /// Monitors the node until the lock is released or lost.
    async fn monitor(mut self, keeper: GuardMonitor) {
        let GuardMonitor { state, revoked, mut release } = keeper;
        let end = self.wait_for_end(&state, &revoked, &mut release).await;
        let Self { session, node, .. } = self;
        match end {
            HoldEnd::Lost(loss) => {
                state.send_replace(HoldState::Lost(loss));
                if loss == Loss::Disconnected {
                    delete_in_background(session, node.path);
                }
            }
            HoldEnd::ReleaseRequested(answer) => {
                state.send_replace(HoldState::Lost(Loss::Released));
                let result = match delete_guaranteed(&session, &node.path).await {
                    Ok(Deleted::ByUs) => Ok(()),
                    Ok(Deleted::AlreadyGone) => Err(Error::Lost(Loss::NodeDeleted)),
                    Err(error) if error.is_session_over() => Err(Error::Lost(loss_of(&error))),
                    Err(error) => Err(error.into()),
                };
                match answer {
                    Some(answer) => drop(answer.send(result)),
                    None => result.unwrap_or_else(|error| {
                        tracing::debug!(path = %node.path, %error, "background release failed");
                    }),
                }
            }
        }
    }

    async fn wait_for_end(
        &mut self,
        state: &watch::Sender<HoldState>,
        revoked: &watch::Sender<bool>,
        release: &mut oneshot::Receiver<Release>,
    ) -> HoldEnd {
        let Self { session, states, node } = self;
        let mut gone = pin!(watch_node(session, &node.path, revoked));
        let mut give_up = None;
        loop {
            let deadline = give_up;
            tokio::select! {
                asked = &mut *release => return HoldEnd::ReleaseRequested(asked.ok()),
                loss = &mut gone => return HoldEnd::Lost(loss),
                next = states.next() => match next {
                    Some(SessionState::Connected) => {
                        give_up = None;
                        state.send_replace(HoldState::Held);
                    }
                    // A read-only server cannot know whether the session is still valid.
                    Some(SessionState::Disconnected | SessionState::ConnectedReadOnly) => {
                        give_up.get_or_insert_with(|| Instant::now() + session.session_timeout());
                        state.send_replace(HoldState::InDoubt);
                    }
                    Some(SessionState::Expired) => return HoldEnd::Lost(Loss::SessionExpired),
                    Some(SessionState::AuthFailed | SessionState::Closed) | None => {
                        return HoldEnd::Lost(Loss::SessionClosed);
                    }
                    Some(_) => {}
                },
                () = sleep_until_deadline(deadline) => return HoldEnd::Lost(Loss::Disconnected),
            }
        }
    }
}

/// The reason a holder stopped holding its lock: the lock was either lost or released.
enum HoldEnd {
    Lost(Loss),
    /// The lock's guard was released or dropped. An explicit release provides a channel for reporting the
    /// result; a drop gives `None`.
    ReleaseRequested(Option<Release>),
}

async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

const fn loss_of(error: &zabra_client::Error) -> Loss {
    match error {
        zabra_client::Error::SessionClosed { .. } | zabra_client::Error::AuthFailed { .. } => {
            Loss::SessionClosed
        }
        _ => Loss::SessionExpired,
    }
}

/// Watches the lock holder's znode, and returns when that znode is gone. Sets `revoked` if the znode's data
/// is changed to the message that asks the holder to release the lock.
async fn watch_node(session: &Client, path: &str, revoked: &watch::Sender<bool>) -> Loss {
    loop {
        match retry_until_session_ends(|| session.get(path).watch()).await {
            Ok(((data, _), changed)) => {
                revoked.send_if_modified(|revoked| {
                    !std::mem::replace(revoked, data == REVOKE_MESSAGE) && *revoked
                });
                if changed.await.kind == EventType::NodeDeleted {
                    return Loss::NodeDeleted;
                }
            }
            Err(error) if error.is_no_node() => return Loss::NodeDeleted,
            Err(error) if error.is_session_over() => return loss_of(&error),
            Err(error) => {
                // Without permission to read its own node, the holder can detect only the end of the session.
                tracing::warn!(%path, %error, "cannot watch the lock holder's node");
                std::future::pending().await
            }
        }
    }
}
