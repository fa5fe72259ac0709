//! The counting semaphore.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;
use zabra_client::{Acl, Client};
use zabra_types::CreateMode;

use super::config::LockConfig;
use super::{Lock, Mutex, Waiting};
use crate::common::node::create_with_parents;
use crate::common::path::{checked, join};
use crate::common::retry::retry_transient;
use crate::common::{
    ContenderSpec, Error, Guard, NameStyle, Participant, Patience, Result, Rule, enter, holders, name,
};

/// The number of leases of a semaphore.
#[derive(Clone, Debug)]
pub enum LeaseCount {
    /// A fixed number of leases. All processes that use the semaphore must specify the same number, because
    /// Curator's znode layout does not store it on the server.
    Fixed(usize),
    /// A number of leases that can change at run time, for example by following a `SharedCount`. Lowering the
    /// number does not revoke existing leases, but no new lease is granted until enough have been released.
    Shared(watch::Receiver<usize>),
}

impl LeaseCount {
    fn current(&self) -> usize {
        match self {
            Self::Fixed(count) => *count,
            Self::Shared(count) => *count.borrow(),
        }
    }
}

impl From<usize> for LeaseCount {
    fn from(count: usize) -> Self {
        Self::Fixed(count)
    }
}

/// An inter-process semaphore, which limits the number of leases held at the same time.
///
/// Mirrors Curator's `InterProcessSemaphoreV2` and can share a path with it. With the matching [`NameStyle`],
/// it can also share a path with kazoo's `Semaphore`. It is fair: a contender first acquires an internal
/// lock, which entitles it to the next free lease. Only that contender watches the leases.
///
/// A lease is a [`Guard`], so another task can release it and it reports when it is lost.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use zabra_recipes::lock::{Lock, Semaphore};
///
/// let connections = Semaphore::new(&client, "/app/connections", 3)?;
/// let lease = connections.acquire().await?;
/// let two_more = connections.acquire_many(2).await?;
/// assert!(connections.try_acquire().await?.is_none());
/// lease.release().await?;
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// *Layout.* A [`Mutex`] at `<path>/locks`, and ephemeral nodes `<path>/leases/_c_<uuid>-lease-<sequence>`.
/// Every child of `leases` counts as a lease. In kazoo's style, the [`Mutex`] is at `<path>-__lock__`, the
/// leases are ephemeral nodes `<path>/<uuid>`, and the data of `<path>` is the number of leases.
///
/// *Connection loss and session expiry*: see [the module](super). Until a holder notices that its session has
/// expired, one more process than allowed may believe that it holds a lease.
///
/// *Fencing.* Tokens increase with each grant, but several leases are held at once, so a smaller token is not
/// necessarily stale.
#[derive(Clone, Debug)]
pub struct Semaphore {
    path: String,
    lock: Mutex,
    leases: LockConfig,
    count: LeaseCount,
}

impl Semaphore {
    /// Creates a handle for the semaphore at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `path` is not a valid path.
    pub fn new(client: &Client, path: impl Into<String>, count: impl Into<LeaseCount>) -> Result<Self> {
        let path = checked(path.into())?;
        let lock = Mutex::new(client, join(&path, "locks"))?;
        let leases = LockConfig::new(client, join(&path, "leases"))?;
        Ok(Self { path, lock, leases, count: count.into() })
    }

    /// Selects Curator's or kazoo's znode layout for the semaphore. kazoo's layout stores the number of
    /// leases in the semaphore's znode, and acquiring fails if this handle's fixed number differs from the
    /// stored one.
    #[must_use]
    pub fn with_style(self, style: NameStyle) -> Self {
        let (lock, leases) = match style {
            NameStyle::Curator => (join(&self.path, "locks"), join(&self.path, "leases")),
            NameStyle::Kazoo => (format!("{}-__lock__", self.path), self.path.clone()),
        };
        let config_at = |path| LockConfig { path, style, ..self.leases.clone() };
        Self { lock: Mutex::at(config_at(lock)), leases: config_at(leases), ..self }
    }

    /// Sets the data of the lease nodes.
    #[must_use]
    pub fn with_data(self, data: impl Into<Bytes>) -> Self {
        let data = data.into();
        Self {
            lock: self.lock.with_data(data.clone()),
            leases: LockConfig { data: Some(data), ..self.leases },
            ..self
        }
    }

    /// Sets the ACL of the contender and lease nodes. See [`Mutex::with_acl`].
    #[must_use]
    pub fn with_acl(self, acl: impl Into<Vec<Acl>>) -> Self {
        let acl = acl.into();
        Self {
            lock: self.lock.with_acl(acl.clone()),
            leases: LockConfig { acl: Some(acl), ..self.leases },
            ..self
        }
    }

    /// Returns the participants that hold a lease or are about to get one, oldest first.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn holders(&self) -> Result<Vec<Participant>> {
        holders(&self.leases.client, &self.leases.path).await
    }

    /// Waits until `leases` leases have been acquired. The leases are acquired one at a time. If the future
    /// is dropped, any leases acquired so far are released.
    ///
    /// Two processes that each need several of the remaining leases can deadlock.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails. No lease is held afterwards.
    pub async fn acquire_many(&self, leases: usize) -> Result<Vec<Guard>> {
        self.enter_many(leases, Patience::Endless).await?.ok_or(Error::Closed)
    }

    /// Like [`acquire_many`](Self::acquire_many), but waits at most `time` in total. On timeout, returns
    /// `None` and holds no lease.
    ///
    /// # Errors
    ///
    /// See [`acquire_many`](Self::acquire_many).
    pub async fn acquire_many_within(&self, leases: usize, time: Duration) -> Result<Option<Vec<Guard>>> {
        self.enter_many(leases, Patience::Within(time)).await
    }

    async fn enter_many(&self, leases: usize, patience: Patience) -> Result<Option<Vec<Guard>>> {
        let mut held = Vec::new();
        let started = Instant::now();
        for _ in 0..leases {
            let Some(lease) = self.clone().enter_one(remaining_patience(patience, started)).await? else {
                return Ok(None);
            };
            held.push(lease);
        }
        Ok(Some(held))
    }

    async fn enter_one(self, patience: Patience) -> Result<Option<Guard>> {
        let started = Instant::now();
        if self.leases.style == NameStyle::Kazoo {
            self.check_stored_lease_count().await?;
        }
        loop {
            let Some(turn) = self.lock.enter(remaining_patience(patience, started)).await? else {
                return Ok(None);
            };
            let lease = enter(self.contender_spec(), remaining_patience(patience, started));
            match turn.protect(lease).await {
                // The internal lock is needed only while acquiring. Dropping its guard releases it in the
                // background.
                Ok(lease) => return lease,
                // The internal lock was lost, so another contender may now be counting the leases. Queue up
                // again.
                Err(Error::Lost(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Checks that this semaphore's number of leases equals the number stored in the semaphore's znode, as
    /// kazoo does. If the znode is missing, creates it with this number.
    async fn check_stored_lease_count(&self) -> Result<()> {
        let LockConfig { client, path, .. } = &self.leases;
        let count = self.count.current();
        let stored = loop {
            match retry_transient(|| client.get(path)).await {
                Ok((kept, _)) => break kept,
                Err(error) if error.is_no_node() => {}
                Err(error) => return Err(error.into()),
            }
            let data = Bytes::from(count.to_string());
            match retry_transient(|| create_with_parents(client, path, data.clone(), CreateMode::Persistent))
                .await
            {
                Err(error) if !error.is_node_exists() => return Err(error.into()),
                _ => {}
            }
        };
        // Like kazoo, ignore data that is not a number.
        let stored_count: Option<usize> =
            std::str::from_utf8(&stored).ok().and_then(|kept| kept.trim().parse().ok());
        match (stored_count, &self.count) {
            (Some(kept), LeaseCount::Fixed(count)) if kept != *count => {
                let reason = format!("it has {kept} leases, not {count}");
                Err(Error::Malformed { path: path.clone(), reason })
            }
            _ => Ok(()),
        }
    }

    fn contender_spec(&self) -> ContenderSpec {
        let leases = match &self.count {
            LeaseCount::Fixed(count) => watch::channel(*count).1,
            LeaseCount::Shared(count) => count.clone(),
        };
        let (name, mode): (fn() -> String, _) = match self.leases.style {
            NameStyle::Curator => (|| name::protected("lease-"), CreateMode::EphemeralSequential),
            NameStyle::Kazoo => (|| name::kazoo(""), CreateMode::Ephemeral),
        };
        ContenderSpec { mode, leases: Some(leases), ..self.leases.contender_spec(name, Rule::AtMost(0)) }
    }
}

fn remaining_patience(patience: Patience, started: Instant) -> Patience {
    match patience {
        Patience::Within(time) => Patience::Within(time.saturating_sub(started.elapsed())),
        other => other,
    }
}

impl Lock for Semaphore {
    /// Acquires one lease.
    ///
    /// With [`Patience::None`], this also fails while another contender is in the middle of acquiring a
    /// lease.
    fn enter(&self, patience: Patience) -> Waiting<Option<Guard>> {
        Box::pin(self.clone().enter_one(patience))
    }
}

/// A mutex implemented as a semaphore with one lease.
///
/// Mirrors Curator's `InterProcessSemaphoreMutex` and can share a path with it. [`Mutex`] gives the same
/// exclusion with fewer nodes and requests, so use this type only for compatibility.
#[derive(Clone, Debug)]
pub struct SemaphoreMutex {
    semaphore: Semaphore,
}

impl SemaphoreMutex {
    /// Creates a handle for the lock at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `path` is not a valid path.
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self { semaphore: Semaphore::new(client, path, 1)? })
    }
}

impl Lock for SemaphoreMutex {
    fn enter(&self, patience: Patience) -> Waiting<Option<Guard>> {
        self.semaphore.enter(patience)
    }
}
