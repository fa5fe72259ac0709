//! A double barrier: all members of a group wait for each other both when entering and when leaving.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use uuid::Uuid;
use zabra_client::{Client, EventType, OneShot};
use zabra_types::{CreateMode, KeeperError, Zxid};

use crate::common::node::{create_with_parents, delete_guaranteed};
use crate::common::path::{join, name_of};
use crate::common::retry::{Backoff, retry_transient};
use crate::common::{Acquiring, Loss, NameStyle, local_address};
use crate::{Error, Result};

/// The name of the child znode that is created once all members have arrived at the barrier.
const READY: &str = "ready";

/// A barrier at which a fixed number of members wait for each other twice: once to enter and once to leave.
/// Equivalent to Curator's `DistributedDoubleBarrier` and kazoo's `DoubleBarrier`.
///
/// - **Guarantee.** No member enters until the whole group has arrived. No member leaves until all others
///   have started to leave or are gone.
/// - **Connection loss.** Entering and leaving continue after the client reconnects.
/// - **Session expiry.** The member drops out of the group, and its `enter` or `leave` fails with
///   [`Error::Lost`]. Members that are leaving do not wait for it, and members that are entering wait for a
///   replacement.
/// - **Cancellation.** Dropping an `enter` future withdraws the member, and dropping an [`Entered`] leaves
///   without waiting. Both happen in the background.
///
/// The barrier can be reused at the same path immediately. A member that has left can enter the next round
/// while others are still leaving. (Curator's members can get stuck in that case.)
///
/// Curator's members delete the `ready` znode after leaving and kazoo's members delete it before, so the two
/// cannot share a group. Select one protocol with [`with_style`](Self::with_style). With kazoo's protocol, a
/// member never enters if it is disconnected for the whole time from before the last member arrives until the
/// first member leaves.
#[derive(Clone, Debug)]
pub struct DoubleBarrier {
    client: Client,
    path: String,
    members: usize,
    identifier: Bytes,
    style: NameStyle,
}

impl DoubleBarrier {
    /// Creates a handle for the barrier at `path`, for a group of `members` members.
    ///
    /// # Errors
    /// [`Error::BadArgument`] if `members` is zero.
    pub fn new(client: &Client, path: impl Into<String>, members: usize) -> Result<Self> {
        if members == 0 {
            return Err(Error::BadArgument("a double barrier needs at least one member"));
        }
        Ok(Self {
            client: client.clone(),
            path: path.into(),
            members,
            identifier: local_address(client),
            style: NameStyle::Curator,
        })
    }

    /// Sets the human-readable data of this member's znode. Defaults to this host's address, as in Curator.
    #[must_use]
    pub fn with_identifier(mut self, identifier: impl Into<Bytes>) -> Self {
        self.identifier = identifier.into();
        self
    }

    /// Selects Curator's or kazoo's barrier protocol. All members must use the same one, because the
    /// protocols differ in how members leave.
    #[must_use]
    pub fn with_style(mut self, style: NameStyle) -> Self {
        self.style = style;
        self
    }

    /// Registers this member at the barrier and waits until the required number of members have arrived.
    ///
    /// # Errors
    /// See [`DoubleBarrier`].
    pub async fn enter(&self) -> Result<Entered> {
        let member = Member::new(self);
        let ready = member.enter(self).await.map_err(to_recipe_error)?;
        Ok(Entered { member, ready })
    }

    /// Registers this member at the barrier and waits up to `time` for all members to arrive. On timeout,
    /// unregisters this member and returns `None`. If the last member arrives just as this one times out, the
    /// others may still pass the barrier.
    ///
    /// # Errors
    /// See [`DoubleBarrier`].
    pub async fn enter_within(&self, time: Duration) -> Result<Option<Entered>> {
        let member = Member::new(self);
        if let Ok(entered) = tokio::time::timeout(time, member.enter(self)).await {
            let ready = entered.map_err(to_recipe_error)?;
            return Ok(Some(Entered { member, ready }));
        }
        // The group may have become complete just before the timeout.
        if let Some(stat) =
            retry_transient(|| member.session.exists(&member.ready)).await.map_err(to_recipe_error)?
        {
            return Ok(Some(Entered { ready: Some(Zxid::from_raw(stat.czxid)), member }));
        }
        member.withdraw().await.map_err(to_recipe_error)?;
        Ok(None)
    }

    /// Enters the barrier in the background and calls `callback` once all members have arrived.
    pub fn when_entered(&self, callback: impl FnOnce(Result<Entered>) + Send + 'static) -> Acquiring {
        let barrier = self.clone();
        Acquiring::start(async move { barrier.enter().await }, callback)
    }
}

/// A member's handle to a double barrier that it has entered.
#[derive(Debug)]
#[must_use = "dropping this handle leaves the barrier without waiting for the other members"]
pub struct Entered {
    member: Member,
    /// The `czxid` of the `ready` znode, which signals that all members have arrived. `None` if that znode
    /// was already deleted when this member entered.
    ready: Option<Zxid>,
}

impl Entered {
    /// Returns the path of this member's znode.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.member.path
    }

    /// Leaves the barrier and waits until all other members have started to leave or are gone.
    ///
    /// # Errors
    /// See [`DoubleBarrier`].
    pub async fn leave(mut self) -> Result<()> {
        self.member.leave(self.ready).await
    }

    /// Leaves the barrier and waits at most `time` for the other members to leave. Returns whether they all
    /// left in time. This member leaves in either case.
    ///
    /// # Errors
    /// See [`DoubleBarrier`].
    pub async fn leave_within(mut self, time: Duration) -> Result<bool> {
        match tokio::time::timeout(time, self.member.leave(self.ready)).await {
            Ok(left) => left.map(|()| true),
            Err(_) => {
                self.member.withdraw().await.map_err(to_recipe_error)?;
                Ok(false)
            }
        }
    }
}

/// The ephemeral znode of one barrier member. Dropping this value deletes the znode in the background.
#[derive(Debug)]
struct Member {
    /// A client that only uses the session that owns this member's znode. If that session ends, so does the
    /// membership, and requests fail instead of moving to a new session.
    session: Client,
    barrier: String,
    path: String,
    ready: String,
    style: NameStyle,
    /// Whether this member's ephemeral znode may still exist on the server, and so needs to be deleted.
    present: bool,
    /// The tokio runtime that deletes the member's znode on drop. Storing it allows the value to be dropped
    /// on a thread outside the runtime.
    runtime: Handle,
}

impl Member {
    fn new(barrier: &DoubleBarrier) -> Self {
        Self {
            session: barrier.client.pinned(),
            barrier: barrier.path.clone(),
            path: join(&barrier.path, &Uuid::new_v4().hyphenated().to_string()),
            ready: join(&barrier.path, READY),
            style: barrier.style,
            present: true,
            runtime: Handle::current(),
        }
    }

    /// Enters the barrier and returns the `czxid` of its `ready` znode, if that znode still exists.
    async fn enter(&self, barrier: &DoubleBarrier) -> Result<Option<Zxid>, zabra_client::Error> {
        // Watch `ready` before creating our znode, because the member that completes the group may create it
        // right afterwards.
        let mut watch = match self.watch_ready().await? {
            Ok(made) => {
                self.create(barrier).await?;
                return Ok(Some(made));
            }
            Err(watch) => watch,
        };
        self.create(barrier).await?;
        if self.list_members().await?.len() >= barrier.members {
            let made = retry_transient(|| {
                create_with_parents(
                    &self.session,
                    &self.ready,
                    barrier.identifier.clone(),
                    CreateMode::Persistent,
                )
            });
            match made.await {
                Err(error) if !error.is_node_exists() => return Err(error),
                _ => return self.ready_czxid().await,
            }
        }
        loop {
            let event = watch.await;
            if event.kind == EventType::NodeCreated {
                // The creation of the `ready` znode proves that the group was complete, even if the znode has
                // since been deleted.
                return self.ready_czxid().await;
            }
            watch = match self.watch_ready().await? {
                Ok(made) => return Ok(Some(made)),
                Err(watch) => watch,
            };
        }
    }

    async fn create(&self, barrier: &DoubleBarrier) -> Result<(), zabra_client::Error> {
        let create = || {
            create_with_parents(&self.session, &self.path, barrier.identifier.clone(), CreateMode::Ephemeral)
        };
        match retry_transient(create).await {
            // The name is unique, so `NodeExists` means that an earlier attempt succeeded but its reply was
            // lost.
            Err(error) if !error.is_node_exists() => Err(error),
            _ => Ok(()),
        }
    }

    /// Checks for the `ready` znode, which signals that all members have arrived. Returns its `czxid` if it
    /// exists, and otherwise a watch that fires when it is created.
    async fn watch_ready(&self) -> Result<Result<Zxid, OneShot>, zabra_client::Error> {
        let (stat, watch) = retry_transient(|| self.session.exists(&self.ready).watch()).await?;
        Ok(stat.map(|stat| Zxid::from_raw(stat.czxid)).ok_or(watch))
    }

    async fn ready_czxid(&self) -> Result<Option<Zxid>, zabra_client::Error> {
        let stat = retry_transient(|| self.session.exists(&self.ready)).await?;
        Ok(stat.map(|stat| Zxid::from_raw(stat.czxid)))
    }

    async fn leave(&mut self, ready: Option<Zxid>) -> Result<()> {
        if self.style == NameStyle::Kazoo {
            // In kazoo's protocol, the member whose name sorts first may be waiting for the `ready` znode to
            // be deleted.
            delete_guaranteed(&self.session, &self.ready).await.map_err(to_recipe_error)?;
        }
        let own = String::from(name_of(&self.path));
        // Record the current members. Members that arrive later belong to the next use of the barrier and
        // must not be waited for.
        let group: BTreeSet<String> =
            self.list_members().await.map_err(to_recipe_error)?.into_iter().collect();
        loop {
            let mut members = self.list_members().await.map_err(to_recipe_error)?;
            members.retain(|name| group.contains(name));
            if self.present && !members.contains(&own) {
                return Err(Error::Lost(Loss::NodeDeleted));
            }
            let watched = match members.as_slice() {
                [] => break,
                [last] if *last == own => return self.delete_with_ready().await.map_err(to_recipe_error),
                // The member whose name sorts first leaves last, so that the others have a znode to watch.
                [lowest, .., highest] if *lowest == own => highest,
                [lowest, ..] => lowest,
            };
            let watched_path = join(&self.barrier, watched);
            let gone = match retry_transient(|| self.session.get(&watched_path).watch()).await {
                Err(error) if error.is_no_node() => None,
                answer => Some(answer.map_err(to_recipe_error)?.1),
            };
            if self.present && members.first() != Some(&own) {
                delete_guaranteed(&self.session, &self.path).await.map_err(to_recipe_error)?;
                self.present = false;
            }
            if let Some(gone) = gone {
                gone.await;
            }
        }
        self.delete_stale_ready(ready).await.map_err(to_recipe_error)
    }

    /// Deletes the barrier's `ready` znode and the last member's znode in one transaction, so that neither is
    /// left over when the barrier is used again.
    async fn delete_with_ready(&mut self) -> Result<(), zabra_client::Error> {
        let mut in_doubt = false;
        let mut backoff = Backoff::default();
        loop {
            let transaction = self.session.transaction().delete(&self.ready, -1).delete(&self.path, -1);
            let error = match transaction.commit().await {
                Ok(_) => break,
                Err(error) => error,
            };
            match error {
                zabra_client::Error::Multi(refused) if refused.error == KeeperError::NoNode => {
                    // Either `ready` does not exist, or an attempt whose reply was lost deleted both.
                    if !(in_doubt && self.is_gone().await?) {
                        delete_guaranteed(&self.session, &self.path).await?;
                    }
                    break;
                }
                error if error.is_passing() => {
                    in_doubt = true;
                    backoff.pause().await;
                }
                error => return Err(error),
            }
        }
        self.present = false;
        Ok(())
    }

    async fn is_gone(&self) -> Result<bool, zabra_client::Error> {
        Ok(retry_transient(|| self.session.exists(&self.path)).await?.is_none())
    }

    /// Deletes the barrier's `ready` znode, in case the last member left without deleting it. Does nothing if
    /// the znode has since been recreated for a later round.
    async fn delete_stale_ready(&self, ready: Option<Zxid>) -> Result<(), zabra_client::Error> {
        let Some(ours) = ready else { return Ok(()) };
        let found = retry_transient(|| self.session.exists(&self.ready)).await?;
        if found.is_some_and(|stat| Zxid::from_raw(stat.czxid) == ours) {
            delete_guaranteed(&self.session, &self.ready).await?;
        }
        Ok(())
    }

    /// Returns the sorted names of all current members, including this one.
    async fn list_members(&self) -> Result<Vec<String>, zabra_client::Error> {
        let mut members = match retry_transient(|| self.session.children(&self.barrier)).await {
            Err(error) if error.is_no_node() => Vec::new(),
            members => members?,
        };
        members.retain(|name| name != READY);
        members.sort();
        Ok(members)
    }

    async fn withdraw(mut self) -> Result<(), zabra_client::Error> {
        delete_guaranteed(&self.session, &self.path).await?;
        self.present = false;
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if !self.present {
            return;
        }
        let (session, path) = (self.session.clone(), std::mem::take(&mut self.path));
        // If the runtime has shut down, the session and its znode will soon be gone anyway.
        self.runtime.spawn(async move {
            if let Err(error) = delete_guaranteed(&session, &path).await {
                tracing::debug!(path, %error, "cannot delete the barrier member's znode; the znode remains until its session ends");
            }
        });
    }
}

fn to_recipe_error(error: zabra_client::Error) -> Error {
    if error.is_session_over() { Error::Lost(Loss::SessionExpired) } else { Error::Client(error) }
}
