//! The exclusive lock.

use bytes::Bytes;
use zabra_client::{Acl, Client};

use super::config::LockConfig;
use super::{Lock, Waiting};
use crate::common::{Guard, NameStyle, Participant, Patience, Result, Rule, enter, name};

/// A fair inter-process mutex. At most one contender holds it at a time.
///
/// The lock is not reentrant: a holder that acquires it again deadlocks. See [`super::ReentrantMutex`].
///
/// Mirrors Curator's `InterProcessMutex` and can share a path with it. With the matching [`NameStyle`], it
/// can also share a path with kazoo's `Lock`.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use std::time::Duration;
/// use zabra_recipes::lock::{Lock, Mutex};
///
/// let lock = Mutex::new(&client, "/app/lock")?.with_data("worker 7");
/// let guard = lock.acquire().await?;
/// let token = guard.fence(); // send this with every request to the protected resource
/// let work = async move { format!("done under {token}") };
/// let done = guard.protect(work).await?; // cancelled if the lock is lost
/// guard.release().await?;
///
/// if let Some(guard) = lock.acquire_within(Duration::from_secs(5)).await? {
///     // Dropping the guard releases the lock in the background.
/// }
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// *Layout.* An ephemeral node `<path>/_c_<uuid>-lock-<sequence>` whose data defaults to this host's address.
/// Missing parents are created as container nodes.
///
/// *Guarantees, connection loss, session expiry, fencing*: see [the module](super).
#[derive(Clone, Debug)]
pub struct Mutex {
    config: LockConfig,
    base: &'static str,
}

impl Mutex {
    /// Creates a handle for the lock at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`](crate::Error::BadPath) if `path` is not a valid path.
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self::at(LockConfig::new(client, path.into())?))
    }

    pub(crate) const fn at(config: LockConfig) -> Self {
        Self { config, base: "lock-" }
    }

    /// Sets the data of the contender's node, which identifies the holder to people and tools.
    #[must_use]
    pub fn with_data(self, data: impl Into<Bytes>) -> Self {
        Self { config: LockConfig { data: Some(data.into()), ..self.config }, ..self }
    }

    /// Sets the naming scheme of the contender's node.
    #[must_use]
    pub fn with_style(self, style: NameStyle) -> Self {
        Self { config: LockConfig { style, ..self.config }, ..self }
    }

    /// Sets the ACL of this client's znode in the lock queue, overriding the client's default ACL. Missing
    /// parents are still created with the default ACL. To protect the lock, create its parent znode
    /// beforehand, because any client with the delete permission on the parent can delete the queue's znodes.
    #[must_use]
    pub fn with_acl(self, acl: impl Into<Vec<Acl>>) -> Self {
        Self { config: LockConfig { acl: Some(acl.into()), ..self.config }, ..self }
    }

    /// Sets the fixed part of the contender znode's name that precedes the sequence number, such as `latch-`.
    /// Used by recipes that are built on this mutex.
    pub(crate) fn with_base(self, base: &'static str) -> Self {
        Self { base, ..self }
    }

    /// Returns the path of the lock.
    pub fn path(&self) -> &str {
        &self.config.path
    }

    /// Returns the lock's current holder, followed by the participants waiting for the lock in queue order.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.config.participants().await
    }
}

impl Lock for Mutex {
    fn enter(&self, patience: Patience) -> Waiting<Option<Guard>> {
        let (style, base) = (self.config.style, self.base);
        let name = move || match style {
            NameStyle::Curator => name::protected(base),
            NameStyle::Kazoo => name::kazoo("__lock__"),
        };
        Box::pin(enter(self.config.contender_spec(name, Rule::Exclusive), patience))
    }
}
