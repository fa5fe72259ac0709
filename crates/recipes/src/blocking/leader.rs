//! Blocking leader election.

use std::time::Duration;

use zabra_client::blocking::Client;

use super::Blocking;
use crate::common::{Error, Fence, Participant, Result};
use crate::leader::{self, LatchChange, Leadership, StopMode};
use crate::lock::Lock;

/// Blocking version of [`leader::LeaderLatch`]. Dropping it leaves the election in the background.
pub type LeaderLatch = Blocking<leader::LeaderLatch>;
/// Blocking version of [`leader::LeaderElection`].
pub type LeaderElection = Blocking<leader::LeaderElection>;
/// Blocking version of [`leader::Candidate`]. Dropping it leaves the election in the background.
pub type Candidate = Blocking<leader::Candidate>;

impl LeaderLatch {
    /// Joins the election at `path` as the participant `id`.
    ///
    /// # Errors
    ///
    /// See [`leader::LeaderLatch::start`].
    pub fn start(client: &Client, path: impl Into<String>, id: impl Into<String>) -> Result<Self> {
        let options = leader::LeaderLatch::options(client, path)?.id(id);
        Ok(Self::of(client, client.block_on(async { options.start() })))
    }

    /// Blocks until this participant is the leader.
    ///
    /// # Errors
    ///
    /// See [`leader::LeaderLatch::leading`].
    pub fn wait_leading(&self) -> Result<Fence> {
        self.wait_for(self.inner.leading())
    }

    /// Blocks for up to `time` until this participant is the leader. Returns `None` on timeout.
    ///
    /// # Errors
    ///
    /// See [`leader::LeaderLatch::leading`].
    pub fn wait_leading_within(&self, time: Duration) -> Result<Option<Fence>> {
        let leading = self.inner.leading();
        match self.wait_for(async { tokio::time::timeout(time, leading).await }) {
            Ok(fence) => fence.map(Some),
            Err(_) => Ok(None),
        }
    }

    /// Calls the callback whenever this participant gains or loses leadership. The callback runs on the
    /// client's I/O thread and must not block.
    pub fn call_on_change(&self, callback: impl FnMut(LatchChange) + Send + 'static) {
        self.wait_for(async { self.inner.on_change(callback) });
    }

    /// Returns all participants, with the leader first.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub fn participants(&self) -> Result<Vec<Participant>> {
        self.wait_for(self.inner.participants())
    }

    /// Leaves the election.
    ///
    /// # Errors
    ///
    /// See [`leader::LeaderLatch::close`].
    pub fn close(self) -> Result<()> {
        self.client.block_on(self.inner.close())
    }
}

impl LeaderElection {
    /// Creates a handle for the election at `path`, as the participant `id`.
    ///
    /// # Errors
    ///
    /// See [`leader::LeaderElection::new`].
    pub fn new(client: &Client, path: impl Into<String>, id: impl Into<String>) -> Result<Self> {
        Ok(Self::of(client, leader::LeaderElection::new(client, path)?.with_id(id)))
    }

    /// Blocks until this participant is elected leader, runs `work` on the current thread, and then gives up
    /// leadership.
    ///
    /// A thread cannot be cancelled, so `work` must check its [`Leadership`] to find out whether it is still
    /// the leader.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if leadership was lost before `work` returned.
    pub fn run<T>(&self, work: impl FnOnce(&Leadership) -> T) -> Result<T> {
        let guard = self.wait_for(self.inner.lock().acquire())?;
        let (leadership, _ask) = Leadership::of(&guard);
        let output = work(&leadership);
        self.wait_for(guard.release())?;
        Ok(output)
    }

    /// Starts competing for leadership in the background. Each time this participant becomes the leader,
    /// `work` runs on a blocking thread, and afterwards the participant rejoins the election.
    ///
    /// A thread cannot be cancelled, so `work` should poll [`Leadership::should_stop`]. This candidate's next
    /// term does not begin until `work` has returned.
    pub fn start(self, work: impl Fn(&Leadership) + Send + Sync + 'static) -> Candidate {
        let work = std::sync::Arc::new(work);
        let Self { inner, client } = self;
        let work = move |leadership| {
            let work = work.clone();
            let done = tokio::task::spawn_blocking(move || work(&leadership));
            async move {
                if let Err(error) = done.await {
                    tracing::error!(%error, "the leader's task panicked");
                }
            }
        };
        let candidate = client.block_on(async { inner.start_with(work, StopMode::Cooperative) });
        Blocking { inner: candidate, client }
    }
}

impl Candidate {
    /// Blocks until this candidate has been elected leader and the work that it runs as leader has started.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] if the client is closed.
    pub fn wait_leading(&self) -> Result<Fence, Error> {
        self.wait_for(self.inner.leading())
    }

    /// Leaves the election. Returns once another candidate can become the leader.
    pub fn close(self) {
        self.client.block_on(self.inner.close());
    }
}
