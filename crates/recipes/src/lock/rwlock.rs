//! The read-write lock.

use bytes::Bytes;
use zabra_client::{Acl, Client};
use zabra_types::CreateMode;

use super::config::LockConfig;
use super::{Lock, Waiting};
use crate::common::path::name_of;
use crate::common::{
    ContenderSpec, Error, Guard, NameStyle, Participant, Patience, Result, Rule, enter, name,
};

/// A fair inter-process lock that can be held by many readers or by one writer.
///
/// A reader waits for all earlier writers, and a writer waits for all earlier contenders. Writers do not
/// starve, because readers that arrive after a waiting writer queue behind it.
///
/// A writer can become a reader without letting another writer in ([`downgrade`](Self::downgrade)). A reader
/// cannot upgrade, because two readers that tried would deadlock.
///
/// Mirrors Curator's `InterProcessReadWriteLock` and can share a path with it. With the matching
/// [`NameStyle`], it can also share a path with kazoo's `ReadLock` and `WriteLock`. Neither the read lock nor
/// the write lock is reentrant.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use zabra_recipes::lock::{Lock, RwLock};
///
/// let lock = RwLock::new(&client, "/app/table")?;
/// let (one, other) = (lock.read().acquire().await?, lock.read().acquire().await?);
/// assert!(lock.write().try_acquire().await?.is_none());
/// one.release().await?;
/// other.release().await?;
/// let write = lock.write().acquire().await?;
/// let read = lock.downgrade(write).await?;
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// *Layout.* Ephemeral nodes `<path>/_c_<uuid>-__READ__<sequence>` and `<path>/_c_<uuid>-__WRIT__<sequence>`.
/// The read node of a downgraded writer is not sequential. It reuses the writer's sequence number to keep its
/// position.
///
/// *Fencing.* A writer's token is greater than those of all earlier readers and writers. Concurrent readers
/// have different tokens, all smaller than the next writer's.
///
/// *Guarantees, connection loss, session expiry*: see [the module](super).
#[derive(Clone, Debug)]
pub struct RwLock {
    config: LockConfig,
}

impl RwLock {
    /// Creates a handle for the lock at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `path` is not a valid path.
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self { config: LockConfig::new(client, path.into())? })
    }

    /// Sets the data of the contender's node, which identifies the holder to people and tools.
    #[must_use]
    pub fn with_data(self, data: impl Into<Bytes>) -> Self {
        Self { config: LockConfig { data: Some(data.into()), ..self.config } }
    }

    /// Sets the naming scheme of the contender's node.
    #[must_use]
    pub fn with_style(self, style: NameStyle) -> Self {
        Self { config: LockConfig { style, ..self.config } }
    }

    /// Sets the ACL of this client's znode in the lock queue, overriding the client's default ACL. Missing
    /// parents are still created with the default ACL. To protect the lock, create its parent znode
    /// beforehand, because any client with the delete permission on the parent can delete the queue's znodes.
    #[must_use]
    pub fn with_acl(self, acl: impl Into<Vec<Acl>>) -> Self {
        Self { config: LockConfig { acl: Some(acl.into()), ..self.config } }
    }

    /// Returns the shared (read) lock.
    pub fn read(&self) -> ReadLock {
        ReadLock { lock: self.clone() }
    }

    /// Returns the exclusive (write) lock.
    pub fn write(&self) -> WriteLock {
        WriteLock { lock: self.clone() }
    }

    /// Acquires the read lock without waiting, for a caller that already holds the write lock and passes its
    /// guard as `write`. The caller then holds both locks.
    ///
    /// The read guard has the writer's fencing token, because a new token would be greater than that of the
    /// next waiting writer.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if the write lock is or becomes lost, and [`Error::BadArgument`] if `write` is not a
    /// write guard of this lock.
    pub async fn share(&self, write: &Guard) -> Result<Guard> {
        let sequence = self.write_sequence(write)?.to_owned();
        let style = self.config.style;
        let name = move || format!("{}{sequence}", LockKind::Read.name(style));
        let entry = ContenderSpec {
            mode: CreateMode::Ephemeral,
            fence: Some(write.fence()),
            ..self.config.contender_spec(name, Rule::Granted)
        };
        let read = write.protect(enter(entry, Patience::Endless)).await??.ok_or(Error::Closed)?;
        match write.state() {
            crate::HoldState::Lost(loss) => Err(Error::Lost(loss)),
            _ => Ok(read),
        }
    }

    /// Downgrades a write lock to a read lock. No other writer can acquire the lock during the downgrade.
    ///
    /// # Errors
    ///
    /// See [`share`](Self::share). The write lock is released in any case.
    pub async fn downgrade(&self, write: Guard) -> Result<Guard> {
        let read = self.share(&write).await?;
        write.release().await?;
        Ok(read)
    }

    /// Returns the holders and waiters, in order.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.config.participants().await
    }

    fn write_sequence<'a>(&self, write: &'a Guard) -> Result<&'a str> {
        let name = name_of(write.path());
        let ours =
            zabra_types::parent_of(write.path()) == Some(self.config.path.as_str()) && !name::is_shared(name);
        match name::sequence(name) {
            Some(sequence) if ours => Ok(sequence),
            _ => Err(Error::BadArgument(
                "the given guard is not a write guard that was acquired from this lock",
            )),
        }
    }

    fn contender_spec(&self, side: LockKind) -> ContenderSpec {
        let style = self.config.style;
        self.config.contender_spec(move || side.name(style), side.rule())
    }
}

#[derive(Clone, Copy)]
enum LockKind {
    Read,
    Write,
}

impl LockKind {
    fn name(self, style: NameStyle) -> String {
        match (style, self) {
            (NameStyle::Curator, Self::Read) => name::protected("__READ__"),
            (NameStyle::Curator, Self::Write) => name::protected("__WRIT__"),
            (NameStyle::Kazoo, Self::Read) => name::kazoo("__rlock__"),
            (NameStyle::Kazoo, Self::Write) => name::kazoo("__lock__"),
        }
    }

    const fn rule(self) -> Rule {
        match self {
            Self::Read => Rule::Shared,
            Self::Write => Rule::Exclusive,
        }
    }
}

/// The shared (read) side of a [`RwLock`].
#[derive(Clone, Debug)]
pub struct ReadLock {
    lock: RwLock,
}

impl Lock for ReadLock {
    fn enter(&self, patience: Patience) -> Waiting<Option<Guard>> {
        Box::pin(enter(self.lock.contender_spec(LockKind::Read), patience))
    }
}

/// The exclusive (write) side of a [`RwLock`].
#[derive(Clone, Debug)]
pub struct WriteLock {
    lock: RwLock,
}

impl Lock for WriteLock {
    fn enter(&self, patience: Patience) -> Waiting<Option<Guard>> {
        Box::pin(enter(self.lock.contender_spec(LockKind::Write), patience))
    }
}
