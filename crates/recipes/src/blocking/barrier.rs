//! Blocking barriers.

use std::time::Duration;

use zabra_client::blocking::Client;

use super::Blocking;
use crate::barrier;
use crate::common::{Acquiring, Result};

/// Blocking version of [`barrier::Barrier`].
pub type Barrier = Blocking<barrier::Barrier>;
/// Blocking version of [`barrier::DoubleBarrier`].
pub type DoubleBarrier = Blocking<barrier::DoubleBarrier>;
/// Blocking version of [`barrier::Entered`]. Dropping it leaves the barrier in the background.
pub type Entered = Blocking<barrier::Entered>;

impl Barrier {
    /// Creates a handle for the barrier at `path`.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self::of(client, barrier::Barrier::new(client, path))
    }

    /// Returns immediately and calls the callback once the barrier is removed. The callback runs on the
    /// client's I/O thread and must not block.
    pub fn when_open(&self, callback: impl FnOnce(Result<()>) + Send + 'static) -> Acquiring {
        self.wait_for(async { self.inner.when_open(callback) })
    }
}

blocking_calls! {
    [] barrier::Barrier {
        set() -> ();
        remove() -> bool;
        is_set() -> bool;
        wait() -> ();
        wait_within(time: Duration) -> bool;
    }
}

impl DoubleBarrier {
    /// Creates a handle for the barrier at `path`, for a group of `members` members.
    ///
    /// # Errors
    ///
    /// See [`barrier::DoubleBarrier::new`].
    pub fn new(client: &Client, path: impl Into<String>, members: usize) -> Result<Self> {
        Ok(Self::of(client, barrier::DoubleBarrier::new(client, path, members)?))
    }

    /// Registers this member at the barrier and blocks until the required number of members have arrived.
    ///
    /// # Errors
    ///
    /// See [`barrier::DoubleBarrier::enter`].
    pub fn enter(&self) -> Result<Entered> {
        Ok(self.with(self.wait_for(self.inner.enter())?))
    }

    /// Registers this member at the barrier and blocks for up to `time` until all members have arrived. On
    /// timeout, unregisters this member and returns `None`.
    ///
    /// # Errors
    ///
    /// See [`barrier::DoubleBarrier::enter_within`].
    pub fn enter_within(&self, time: Duration) -> Result<Option<Entered>> {
        Ok(self.wait_for(self.inner.enter_within(time))?.map(|entered| self.with(entered)))
    }
}

impl Entered {
    /// Leaves the barrier and blocks until all other members have started to leave or are gone.
    ///
    /// # Errors
    ///
    /// See [`barrier::Entered::leave`].
    pub fn leave(self) -> Result<()> {
        self.client.block_on(self.inner.leave())
    }

    /// Leaves the barrier and blocks for at most `time` until the other members leave. Returns whether they
    /// all left in time.
    ///
    /// # Errors
    ///
    /// See [`barrier::Entered::leave_within`].
    pub fn leave_within(self, time: Duration) -> Result<bool> {
        self.client.block_on(self.inner.leave_within(time))
    }
}
