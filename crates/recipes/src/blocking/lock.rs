//! Blocking locks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex as SyncMutex, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use zabra_client::blocking::Client;

use super::Blocking;
use crate::common::{Acquiring, Loss, Participant, Result};
use crate::lock::{self, LeaseCount, Lock, Owner};

/// Blocking version of [`lock::Mutex`].
pub type Mutex = Blocking<lock::Mutex>;
/// Blocking version of [`lock::RwLock`].
pub type RwLock = Blocking<lock::RwLock>;
/// Blocking version of [`lock::ReadLock`].
pub type ReadLock = Blocking<lock::ReadLock>;
/// Blocking version of [`lock::WriteLock`].
pub type WriteLock = Blocking<lock::WriteLock>;
/// Blocking version of [`lock::Semaphore`].
pub type Semaphore = Blocking<lock::Semaphore>;
/// Blocking version of [`lock::SemaphoreMutex`].
pub type SemaphoreMutex = Blocking<lock::SemaphoreMutex>;
/// Blocking version of [`lock::MultiLock`].
pub type MultiLock = Blocking<lock::MultiLock>;
/// Blocking version of [`lock::Guard`]. Dropping it releases the lock in the background.
pub type Guard = Blocking<lock::Guard>;
/// Blocking version of [`lock::MultiGuard`]. Dropping it releases the locks in the background.
pub type MultiGuard = Blocking<lock::MultiGuard>;
/// Blocking version of [`lock::ReentrantGuard`]. Each guard represents one acquisition of the reentrant lock,
/// which is released in the background when the guard is dropped.
pub type ReentrantGuard = Blocking<lock::ReentrantGuard>;

impl<L: Lock> Blocking<L> {
    /// Blocks until the lock is acquired.
    ///
    /// # Errors
    ///
    /// See [`Lock::acquire`].
    pub fn acquire(&self) -> Result<Guard> {
        Ok(self.with(self.wait_for(self.inner.acquire())?))
    }

    /// Acquires the lock only if it is free and has no waiters.
    ///
    /// # Errors
    ///
    /// See [`Lock::try_acquire`].
    pub fn try_acquire(&self) -> Result<Option<Guard>> {
        Ok(self.wait_for(self.inner.try_acquire())?.map(|guard| self.with(guard)))
    }

    /// Blocks for up to `time` until the lock is acquired. Returns `None` on timeout.
    ///
    /// # Errors
    ///
    /// See [`Lock::acquire_within`].
    pub fn acquire_within(&self, time: Duration) -> Result<Option<Guard>> {
        Ok(self.wait_for(self.inner.acquire_within(time))?.map(|guard| self.with(guard)))
    }

    /// Starts acquiring the lock in the background and calls the callback with the result. The callback runs
    /// on the client's I/O thread and must not block.
    pub fn acquire_then(&self, callback: impl FnOnce(Result<Guard>) + Send + 'static) -> Acquiring {
        let this = self.with(());
        let callback = move |acquired: Result<lock::Guard>| callback(acquired.map(|guard| this.with(guard)));
        self.wait_for(async { self.inner.acquire_then(callback) })
    }
}

impl Guard {
    /// Releases the lock and blocks until the server has confirmed it.
    ///
    /// # Errors
    ///
    /// See [`lock::Guard::release`].
    pub fn release(self) -> Result<()> {
        self.client.block_on(self.inner.release())
    }

    /// Blocks until the lock is lost or released.
    pub fn wait_lost(&self) -> Loss {
        self.wait_for(self.inner.lost())
    }
}

impl Mutex {
    /// Creates a handle for the lock at `path`.
    ///
    /// # Errors
    ///
    /// See [`lock::Mutex::new`].
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self::of(client, lock::Mutex::new(client, path)?))
    }

    /// Returns the lock's current holder, followed by the participants waiting for the lock in queue order.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub fn participants(&self) -> Result<Vec<Participant>> {
        self.wait_for(self.inner.participants())
    }
}

impl RwLock {
    /// Creates a handle for the lock at `path`.
    ///
    /// # Errors
    ///
    /// See [`lock::RwLock::new`].
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self::of(client, lock::RwLock::new(client, path)?))
    }

    /// Returns the shared (read) lock.
    pub fn read(&self) -> ReadLock {
        self.with(self.inner.read())
    }

    /// Returns the exclusive (write) lock.
    pub fn write(&self) -> WriteLock {
        self.with(self.inner.write())
    }

    /// Downgrades a write lock to a read lock. No other writer can acquire the lock during the downgrade.
    ///
    /// # Errors
    ///
    /// See [`lock::RwLock::downgrade`].
    pub fn downgrade(&self, write: Guard) -> Result<Guard> {
        Ok(self.with(self.wait_for(self.inner.downgrade(write.inner))?))
    }
}

impl Semaphore {
    /// Creates a handle for the semaphore at `path`.
    ///
    /// # Errors
    ///
    /// See [`lock::Semaphore::new`].
    pub fn new(client: &Client, path: impl Into<String>, count: impl Into<LeaseCount>) -> Result<Self> {
        Ok(Self::of(client, lock::Semaphore::new(client, path, count)?))
    }

    /// Blocks until the given number of leases is acquired.
    ///
    /// # Errors
    ///
    /// See [`lock::Semaphore::acquire_many`].
    pub fn acquire_many(&self, leases: usize) -> Result<Vec<Guard>> {
        let leases = self.wait_for(self.inner.acquire_many(leases))?;
        Ok(leases.into_iter().map(|lease| self.with(lease)).collect())
    }
}

impl SemaphoreMutex {
    /// Creates a handle for the lock at `path`.
    ///
    /// # Errors
    ///
    /// See [`lock::SemaphoreMutex::new`].
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self::of(client, lock::SemaphoreMutex::new(client, path)?))
    }
}

impl MultiLock {
    /// Combines several locks of this client into one.
    pub fn new(client: &Client, locks: impl IntoIterator<Item = Arc<dyn Lock>>) -> Self {
        Self::of(client, lock::MultiLock::new(locks))
    }

    /// Blocks until all locks are acquired.
    ///
    /// # Errors
    ///
    /// See [`lock::MultiLock::acquire`].
    pub fn acquire_all(&self) -> Result<MultiGuard> {
        Ok(self.with(self.wait_for(self.inner.acquire())?))
    }

    /// Blocks for up to `time` until all locks are acquired. On timeout, releases any locks acquired so far
    /// and returns `None`.
    ///
    /// # Errors
    ///
    /// See [`lock::MultiLock::acquire_within`].
    pub fn acquire_all_within(&self, time: Duration) -> Result<Option<MultiGuard>> {
        Ok(self.wait_for(self.inner.acquire_within(time))?.map(|guard| self.with(guard)))
    }
}

impl MultiGuard {
    /// Releases all locks.
    ///
    /// # Errors
    ///
    /// See [`lock::MultiGuard::release`].
    pub fn release(self) -> Result<()> {
        self.client.block_on(self.inner.release())
    }
}

/// An inter-process mutex that is reentrant per thread, like Curator's `InterProcessMutex`. The thread that
/// holds the lock can acquire it again, and holds it until all of that thread's guards have been released.
#[derive(Clone, Debug)]
pub struct ReentrantMutex {
    mutex: Blocking<lock::ReentrantMutex>,
    owners: Arc<SyncMutex<HashMap<ThreadId, Owner>>>,
}

impl ReentrantMutex {
    /// Creates a handle for the lock at `path`.
    ///
    /// # Errors
    ///
    /// See [`lock::Mutex::new`].
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        let mutex = lock::ReentrantMutex::new(lock::Mutex::new(client, path)?);
        Ok(Self { mutex: Blocking::of(client, mutex), owners: Arc::default() })
    }

    /// Blocks until this thread holds the lock. Returns immediately if it already does.
    ///
    /// # Errors
    ///
    /// See [`Owner::acquire`].
    pub fn acquire(&self) -> Result<ReentrantGuard> {
        let owner = self.owner();
        Ok(self.mutex.with(self.mutex.wait_for(owner.acquire())?))
    }

    /// Tries to acquire the lock without waiting. Succeeds if this thread already holds the lock, or if the
    /// lock is free and has no waiters.
    ///
    /// # Errors
    ///
    /// See [`Owner::try_acquire`].
    pub fn try_acquire(&self) -> Result<Option<ReentrantGuard>> {
        let owner = self.owner();
        Ok(self.mutex.wait_for(owner.try_acquire())?.map(|guard| self.mutex.with(guard)))
    }

    /// Blocks for up to `time` until this thread holds the lock. Returns `None` on timeout.
    ///
    /// # Errors
    ///
    /// See [`Owner::acquire_within`].
    pub fn acquire_within(&self, time: Duration) -> Result<Option<ReentrantGuard>> {
        let owner = self.owner();
        Ok(self.mutex.wait_for(owner.acquire_within(time))?.map(|guard| self.mutex.with(guard)))
    }

    /// Returns the handle that identifies the current thread as an owner of the reentrant lock. Also discards
    /// the unused handles of other threads.
    fn owner(&self) -> Owner {
        let mut owners = self.owners.lock().unwrap_or_else(PoisonError::into_inner);
        let this = thread::current().id();
        owners.retain(|&thread, owner| thread == this || owner.is_busy());
        owners.entry(this).or_insert_with(|| self.mutex.owner()).clone()
    }
}

impl ReentrantGuard {
    /// Releases one acquisition of the reentrant lock. The lock itself is released when the thread releases
    /// its last guard.
    ///
    /// # Errors
    ///
    /// See [`lock::ReentrantGuard::release`].
    pub fn release(self) -> Result<()> {
        self.client.block_on(self.inner.release())
    }
}
