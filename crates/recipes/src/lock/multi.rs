//! Acquiring several locks together.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use zabra_client::Client;

use super::{Lock, Mutex};
use crate::common::{Error, Guard, Loss, Patience, Result};

/// A set of locks that are acquired and released together: either all are held or none.
///
/// Mirrors Curator's `InterProcessMultiLock`. The locks are acquired in the given order, and released in
/// reverse order if one cannot be acquired. Two processes that list the same locks in different orders can
/// deadlock, so sort the locks or use [`acquire_within`](Self::acquire_within).
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use zabra_recipes::lock::MultiLock;
///
/// let accounts = MultiLock::of_paths(&client, ["/accounts/1", "/accounts/2"])?;
/// let both = accounts.acquire().await?;
/// both.release().await?;
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// *Guarantees, connection loss, session expiry.* Each lock behaves as it does on its own. The whole set
/// counts as lost as soon as one lock is lost.
///
/// *Fencing.* Each lock has its own token. Send each resource the token of the lock that protects it.
#[derive(Clone)]
pub struct MultiLock {
    locks: Arc<[Arc<dyn Lock>]>,
}

impl MultiLock {
    /// Combines the given locks.
    pub fn new(locks: impl IntoIterator<Item = Arc<dyn Lock>>) -> Self {
        Self { locks: locks.into_iter().collect() }
    }

    /// Creates a [`Mutex`] for each path and combines them.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if a path is invalid.
    pub fn of_paths<P: Into<String>>(client: &Client, paths: impl IntoIterator<Item = P>) -> Result<Self> {
        let locks = paths.into_iter().map(|path| Ok(Arc::new(Mutex::new(client, path)?) as Arc<dyn Lock>));
        Ok(Self { locks: locks.collect::<Result<_>>()? })
    }

    /// Waits until all locks are acquired.
    ///
    /// # Errors
    ///
    /// Returns the error of any lock that fails, or [`Error::Lost`] if one is lost while waiting for another.
    /// No lock is held afterwards.
    pub async fn acquire(&self) -> Result<MultiGuard> {
        self.enter(Patience::Endless).await?.ok_or(Error::Closed)
    }

    /// Tries to acquire all locks without waiting. If any of them is unavailable, releases those already
    /// acquired and returns `None`.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Option<MultiGuard>> {
        self.enter(Patience::None).await
    }

    /// Like [`acquire`](Self::acquire), but waits at most `time` in total. On timeout, returns `None` and
    /// holds no lock.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    pub async fn acquire_within(&self, time: Duration) -> Result<Option<MultiGuard>> {
        self.enter(Patience::Within(time)).await
    }

    async fn enter(&self, patience: Patience) -> Result<Option<MultiGuard>> {
        let started = Instant::now();
        let mut held = MultiGuard { guards: Vec::with_capacity(self.locks.len()) };
        for lock in self.locks.iter() {
            let left = match patience {
                Patience::Within(time) => Patience::Within(time.saturating_sub(started.elapsed())),
                other => other,
            };
            let entered = tokio::select! {
                entered = lock.enter(left) => entered,
                loss = held.lost(), if !held.guards.is_empty() => Err(Error::Lost(loss)),
            };
            match entered {
                Ok(Some(guard)) => held.guards.push(guard),
                Ok(None) => {
                    held.release().await?;
                    return Ok(None);
                }
                Err(error) => {
                    // Report the first error. The locks are released in any case.
                    let _ = held.release().await;
                    return Err(error);
                }
            }
        }
        Ok(Some(held))
    }
}

/// A guard for all locks of a [`MultiLock`].
#[derive(Debug)]
#[must_use = "dropping the guard releases the locks"]
pub struct MultiGuard {
    guards: Vec<Guard>,
}

impl MultiGuard {
    /// Returns the individual guards, in the order of the locks.
    pub fn guards(&self) -> &[Guard] {
        &self.guards
    }

    /// Returns a future that completes when any of the locks is lost.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + 'static {
        let mut losses: Vec<_> = self.guards.iter().map(|guard| Box::pin(guard.lost())).collect();
        std::future::poll_fn(move |context| {
            losses
                .iter_mut()
                .map(|loss| loss.as_mut().poll(context))
                .find(std::task::Poll::is_ready)
                .unwrap_or(std::task::Poll::Pending)
        })
    }

    /// Releases all locks, in reverse order of acquisition.
    ///
    /// # Errors
    ///
    /// Returns the first error. The remaining locks are still released.
    pub async fn release(self) -> Result<()> {
        let mut result = Ok(());
        for guard in self.guards.into_iter().rev() {
            result = result.and(guard.release().await);
        }
        result
    }
}
