//! Blocking versions of the recipes, for programs without an async runtime.
//!
//! They behave like the asynchronous recipes, which [`Blocking`] runs on the blocking client's runtime. Do
//! not call them from asynchronous code or from a callback: they would stall other tasks, so they panic
//! there.
//!
//! ```
//! use zabra_client::blocking::Client;
//! use zabra_recipes::blocking::Mutex;
//!
//! # let server = zabra_embedded::blocking::Server::start().unwrap();
//! # let hosts = server.connect_string();
//! let client = Client::connect(&hosts)?;
//! let guard = Mutex::new(&client, "/app/lock")?.acquire()?;
//! println!("fencing token: {}", guard.fence());
//! guard.release()?;
//! # Ok::<(), zabra_recipes::Error>(())
//! ```

/// Generates blocking wrappers for async methods.
macro_rules! blocking_calls {
    ([$($generics:tt)*] $type:ty { $($name:ident($($arg:ident: $arg_type:ty),*) -> $result:ty;)+ }) => {
        impl<$($generics)*> Blocking<$type> {
            $(
                #[doc = concat!("Blocking version of the asynchronous `", stringify!($name), "` method.")]
                ///
                /// # Errors
                ///
                /// Returns the same errors as the asynchronous method.
                pub fn $name(&self, $($arg: $arg_type),*) -> Result<$result> {
                    self.wait_for(self.inner.$name($($arg),*))
                }
            )+
        }
    };
}

mod barrier;
mod counters;
mod following;
mod leader;
mod lock;
mod present;
mod queue;

use std::fmt;
use std::ops::Deref;

use zabra_client::blocking::Client;

pub use barrier::{Barrier, DoubleBarrier, Entered};
pub use counters::{
    AtomicInteger, AtomicLong, AtomicNumber, AtomicValue, KazooCounter, NumberBlocks, SharedCount,
    SharedValue, receipt,
};
pub use following::{Cache, CacheEvents, Configuration, ConfigurationChanges};
pub use leader::{Candidate, LeaderElection, LeaderLatch};
pub use lock::{
    Guard, MultiGuard, MultiLock, Mutex, ReadLock, ReentrantGuard, ReentrantMutex, RwLock, Semaphore,
    SemaphoreMutex, WriteLock,
};
pub use present::{
    Discovery, GroupMember, Members, Party, PartyMember, PersistentNode, PersistentTtlNode, Registration,
    ServiceCache, ServiceChanges,
};
pub use queue::{Consuming, KazooLockingQueue, KazooQueue, Queue, SimpleQueue, Taken};

/// A wrapper that adds blocking methods to an async recipe, such as a lock or queue. The recipe's non-async
/// methods remain available through `Deref`.
#[derive(Clone)]
pub struct Blocking<T> {
    inner: T,
    client: Client,
}

impl<T> Blocking<T> {
    /// Wraps a recipe that was created with this client.
    pub fn of(client: &Client, inner: T) -> Self {
        Self { inner, client: client.clone() }
    }

    /// Wraps another value, such as a lock guard, for blocking use with the same client.
    pub(crate) fn with<U>(&self, inner: U) -> Blocking<U> {
        Blocking { inner, client: self.client.clone() }
    }

    /// Blocks the current thread until `future` completes. Use it for async methods that have no blocking
    /// wrapper.
    ///
    /// # Panics
    ///
    /// Panics if called from asynchronous code.
    pub fn wait_for<F: Future>(&self, future: F) -> F::Output {
        self.client.block_on(future)
    }

    /// Returns the wrapped asynchronous recipe.
    pub fn into_inner(self) -> T {
        self.inner
    }
}

impl<T> Deref for Blocking<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T: fmt::Debug> fmt::Debug for Blocking<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Blocking").field(&self.inner).finish()
    }
}
