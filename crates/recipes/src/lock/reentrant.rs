//! The reentrant mutex.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{Lock, Mutex};
use crate::HoldState;
use crate::common::{Error, Fence, Guard, Loss, Participant, Patience, Result};

/// An inter-process mutex that its owner can acquire again while holding it.
///
/// Curator's `InterProcessMutex` is owned by a thread. Async tasks move between threads, so here the owner is
/// a value: an [`Owner`] and its clones count as one owner. Pass it to all code that is part of the same
/// work. The blocking [`crate::blocking::ReentrantMutex`] is owned by a thread.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use zabra_recipes::lock::{Mutex, ReentrantMutex};
///
/// let lock = ReentrantMutex::new(Mutex::new(&client, "/app/lock")?);
/// let owner = lock.owner();
/// let outer = owner.acquire().await?;
/// let inner = owner.acquire().await?; // succeeds immediately
/// assert!(lock.owner().try_acquire().await?.is_none()); // another owner
/// inner.release().await?;
/// outer.release().await?;
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// In all other respects, it behaves like [`Mutex`].
#[derive(Clone, Debug)]
pub struct ReentrantMutex {
    mutex: Mutex,
}

impl ReentrantMutex {
    /// Wraps a mutex to make it reentrant. Reentrant and plain mutexes at the same path exclude each other.
    pub const fn new(mutex: Mutex) -> Self {
        Self { mutex }
    }

    /// Creates a new [`Owner`] for this reentrant lock. An owner that holds the lock can acquire it again,
    /// while different owners exclude each other.
    pub fn owner(&self) -> Owner {
        Owner { mutex: self.mutex.clone(), held: Arc::default() }
    }

    /// Returns the lock's current holder, followed by the participants waiting for the lock in queue order.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.mutex.participants().await
    }
}

/// An identity that can hold a [`ReentrantMutex`]. Clones count as the same owner.
#[derive(Clone, Debug)]
pub struct Owner {
    mutex: Mutex,
    /// The guard of the distributed lock, if this owner holds that lock. The local mutex around the guard
    /// stays locked while the distributed lock is being acquired. Clones of this owner therefore wait for
    /// that one acquisition instead of each creating a lock znode.
    held: Arc<tokio::sync::Mutex<Weak<Guard>>>,
}

impl Owner {
    /// Waits until this owner holds the lock. Returns immediately if it already does.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if this owner has lost the lock and has not yet released all its guards.
    pub async fn acquire(&self) -> Result<ReentrantGuard> {
        self.enter(Patience::Endless).await?.ok_or(Error::Closed)
    }

    /// Acquires the lock only if this owner already holds it, or it is free and has no waiters.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Option<ReentrantGuard>> {
        self.enter(Patience::None).await
    }

    /// Like [`acquire`](Self::acquire), but waits at most `time`. Returns `None` on timeout.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    pub async fn acquire_within(&self, time: Duration) -> Result<Option<ReentrantGuard>> {
        match tokio::time::timeout(time, self.enter(Patience::Endless)).await {
            Ok(entered) => entered,
            Err(_) => Ok(None),
        }
    }

    /// Returns whether this owner holds the lock, is acquiring it, or has clones that may be about to acquire
    /// it.
    pub(crate) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.held) > 1 || self.held.try_lock().map_or(true, |held| held.strong_count() > 0)
    }

    async fn enter(&self, patience: Patience) -> Result<Option<ReentrantGuard>> {
        let mut held = match patience {
            Patience::None => match self.held.try_lock() {
                Ok(held) => held,
                Err(_) => return Ok(None),
            },
            _ => self.held.lock().await,
        };
        if let Some(guard) = held.upgrade() {
            return match guard.state() {
                HoldState::Lost(loss) => Err(Error::Lost(loss)),
                _ => Ok(Some(ReentrantGuard { guard })),
            };
        }
        let Some(guard) = self.mutex.enter(patience).await? else { return Ok(None) };
        let guard = Arc::new(guard);
        *held = Arc::downgrade(&guard);
        Ok(Some(ReentrantGuard { guard }))
    }
}

/// A guard for one acquisition of a reentrant lock by an [`Owner`]. The lock is released when the owner's
/// last guard is released.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct ReentrantGuard {
    guard: Arc<Guard>,
}

impl ReentrantGuard {
    /// Returns the guard of the underlying lock.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns the fencing token, which is the same for all nested acquisitions by the owner.
    pub fn fence(&self) -> Fence {
        self.guard.fence()
    }

    /// Releases this guard, and the lock itself if this is the owner's last guard.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if the lock had already been lost.
    pub async fn release(self) -> Result<()> {
        let state = self.guard.state();
        // If the last two guards are released concurrently, `Arc::into_inner` succeeds for exactly one, so
        // the lock is released once.
        match Arc::into_inner(self.guard) {
            Some(guard) => guard.release().await,
            None => match state {
                HoldState::Lost(loss) if loss != Loss::Released => Err(Error::Lost(loss)),
                _ => Ok(()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reentrant_mutex_owner_is_reported_as_busy_while_a_clone_of_it_exists() {
        let client = zabra_client::Client::builder().start("127.0.0.1:1").unwrap();
        let owner = ReentrantMutex::new(Mutex::new(&client, "/lock").unwrap()).owner();
        assert!(!owner.is_busy());
        let about_to = owner.clone();
        assert!(owner.is_busy());
        drop(about_to);
        assert!(!owner.is_busy());
    }
}
