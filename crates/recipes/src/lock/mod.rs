//! Distributed locks: mutexes, reentrant mutexes, read-write locks, semaphores and multi-locks.
//!
//! # Common behaviour
//!
//! A contender creates an ephemeral sequential node and watches only its predecessor, so a release wakes one
//! contender, however many are waiting. Contenders are served in the order in which their nodes were created.
//!
//! *Connection loss.* A waiting contender keeps its position and continues after reconnecting. For a holder,
//! see [`HoldState`](crate::HoldState). Its guard reports the state through [`doubted`](Guard::doubted) and
//! [`lost`](Guard::lost), and [`protect`](Guard::protect) cancels the work if the lock is lost.
//!
//! *Session expiry.* The server deletes the session's nodes. A waiting contender rejoins at the end of the
//! queue in the client's next session. A holder loses the lock permanently.
//!
//! *Fencing.* Until a holder notices that it has lost the lock, two processes may both believe that they hold
//! it. No lock service can prevent this. Where it matters, send [`Guard::fence`] to the protected resource.
//! See [`Fence`](crate::Fence).
//!
//! *Cancellation.* Every future in this module can be dropped at any time. The contender then withdraws in
//! the background.

mod config;
mod multi;
mod mutex;
mod reentrant;
mod revoke;
mod rwlock;
mod semaphore;

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

pub use multi::{MultiGuard, MultiLock};
pub use mutex::Mutex;
pub use reentrant::{Owner, ReentrantGuard, ReentrantMutex};
pub use revoke::revoke;
pub use rwlock::{ReadLock, RwLock, WriteLock};
pub use semaphore::{LeaseCount, Semaphore, SemaphoreMutex};

use crate::common::{Acquiring, Error, Result};
pub use crate::common::{Guard, NameStyle, Patience};

/// A boxed future that resolves to the result of a lock operation.
pub type Waiting<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

/// A distributed lock. Equivalent to Curator's `InterProcessLock`.
pub trait Lock: Send + Sync {
    /// Tries to acquire the lock, waiting at most for the time limit given by `patience`. Returns `None` if
    /// the lock was not acquired in that time.
    ///
    /// Nothing happens until the future is first polled.
    fn enter(&self, patience: Patience) -> Waiting<Option<Guard>>;

    /// Waits until the lock is acquired.
    fn acquire(&self) -> Waiting<Guard> {
        let entered = self.enter(Patience::Endless);
        // A wait without a timeout returns `None` only if the runtime shuts down.
        Box::pin(async move { entered.await?.ok_or(Error::Closed) })
    }

    /// Acquires the lock only if it is free and has no waiters. This never waits for another holder, but it
    /// does wait for the server's replies and, if the client is disconnected, for a connection.
    fn try_acquire(&self) -> Waiting<Option<Guard>> {
        self.enter(Patience::None)
    }

    /// Waits up to `time` to acquire the lock. Returns `None` on timeout.
    fn acquire_within(&self, time: Duration) -> Waiting<Option<Guard>> {
        self.enter(Patience::Within(time))
    }

    /// Starts acquiring the lock in the background and calls the callback with the result, for code that
    /// cannot await.
    ///
    /// Must be called within a tokio runtime. The callback runs on that runtime and must not block.
    fn acquire_then<F>(&self, callback: F) -> Acquiring
    where
        Self: Sized,
        F: FnOnce(Result<Guard>) + Send + 'static,
    {
        Acquiring::start(self.acquire(), callback)
    }
}
