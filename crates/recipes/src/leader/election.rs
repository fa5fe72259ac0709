//! [`LeaderElection`], which runs a task while holding leadership.

use std::future::Future;
use std::pin::pin;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use zabra_client::{Acl, Client};

use super::acquire_leadership;
use crate::HoldState;
use crate::common::{Error, Fence, Guard, HoldStates, Loss, NameStyle, Participant, Result};
use crate::lock::{Lock, Mutex};

/// A leader election in which the winner runs a task and stays the leader until the task finishes.
///
/// Mirrors Curator's `LeaderSelector` and can share a path with it. It is implemented as a lock, so a
/// [`Mutex`] at the same path also takes part. With kazoo's [`NameStyle`], it can share a path with kazoo's
/// `Election`.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// # let server = zabra_embedded::Server::start().await.unwrap();
/// # let client = zabra_client::Client::connect(&server.connect_string()).await?;
/// use zabra_recipes::leader::LeaderElection;
///
/// let election = LeaderElection::new(&client, "/app/leader")?.with_id("host-1");
/// let report = election.run(|leadership| async move { format!("led under {}", leadership.fence()) }).await?;
///
/// // Take part repeatedly, in the background:
/// let candidate = election.start(|leadership| async move {
///     // Runs until it finishes, or is dropped because leadership is lost.
///     std::future::pending().await
/// });
/// candidate.leading().await?;
/// candidate.close().await;
/// # Ok::<(), zabra_recipes::Error>(())
/// # }).unwrap();
/// ```
///
/// *Layout.* An ephemeral node `<path>/_c_<uuid>-lock-<sequence>` whose data is the participant's id.
///
/// *Connection loss.* Unless [`stay_in_doubt`](Self::stay_in_doubt) is set, the task is cancelled as soon as
/// leadership is in doubt: its future is dropped at the next await point.
///
/// *Session expiry.* The task is cancelled. Work that cannot be cancelled, or must finish a step first,
/// should monitor its [`Leadership`] and use its *fencing token*.
#[derive(Clone, Debug)]
pub struct LeaderElection {
    lock: Mutex,
    id: String,
    stay_in_doubt: bool,
}

/// Information about the current term of leadership, passed to the leader's task.
#[derive(Clone, Debug)]
pub struct Leadership {
    path: String,
    fence: Fence,
    states: HoldStates,
    /// Whether the leader's task has been asked to stop.
    stop: watch::Receiver<bool>,
}

impl Leadership {
    /// Returns this term's fencing token, which is greater than those of all earlier terms.
    pub const fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns the path of the leader's node.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the current state of the leadership.
    pub fn state(&self) -> HoldState {
        self.states.current()
    }

    /// Completes when leadership is lost, or becomes uncertain because the client is disconnected.
    pub async fn doubted(&self) -> HoldState {
        let mut states = self.states.clone();
        while states.current() == HoldState::Held {
            states.next().await;
        }
        states.current()
    }

    /// Returns `true` if the leader's task should stop: leadership is lost or uncertain, or the candidate was
    /// interrupted or closed. Poll this from work that runs on its own thread and therefore cannot be
    /// cancelled.
    pub fn should_stop(&self) -> bool {
        self.state() != HoldState::Held || *self.stop.borrow()
    }

    /// Creates a `Leadership` from the guard of the election's lock. Also returns the sender used to ask the
    /// leader's task to stop.
    pub(crate) fn of(guard: &Guard) -> (Self, watch::Sender<bool>) {
        let (stop_sender, stop) = watch::channel(false);
        (
            Self { path: guard.path().to_owned(), fence: guard.fence(), states: guard.states(), stop },
            stop_sender,
        )
    }
}

impl LeaderElection {
    /// Creates a handle for the election at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] if `path` is not a valid path.
    pub fn new(client: &Client, path: impl Into<String>) -> Result<Self> {
        Ok(Self {
            lock: Mutex::new(client, path)?.with_data(Bytes::new()),
            id: String::new(),
            stay_in_doubt: false,
        })
    }

    /// Sets this participant's id, which other participants see when they list the election's participants.
    #[must_use]
    pub fn with_id(self, id: impl Into<String>) -> Self {
        let id = id.into();
        Self { lock: self.lock.with_data(id.clone()), id, ..self }
    }

    /// Sets the naming scheme of the participant's node.
    #[must_use]
    pub fn with_style(self, style: NameStyle) -> Self {
        Self { lock: self.lock.with_style(style), ..self }
    }

    /// Sets the ACL of the participant's node. See [`Mutex::with_acl`].
    #[must_use]
    pub fn with_acl(self, acl: impl Into<Vec<Acl>>) -> Self {
        Self { lock: self.lock.with_acl(acl), ..self }
    }

    /// Sets whether the leader's task keeps running while the client is disconnected. If enabled, the task
    /// runs until the session is known or presumed to have expired.
    #[must_use]
    pub fn stay_in_doubt(self, stay: bool) -> Self {
        Self { stay_in_doubt: stay, ..self }
    }

    /// Returns this participant's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub(crate) const fn lock(&self) -> &Mutex {
        &self.lock
    }

    /// Returns all participants, with the leader first.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.lock.participants().await
    }

    /// Returns the current leader, or `None` if there are no participants.
    ///
    /// # Errors
    ///
    /// Fails if a client request fails.
    pub async fn leader(&self) -> Result<Option<Participant>> {
        Ok(self.participants().await?.into_iter().next())
    }

    /// Waits until this participant is elected leader, runs `work`, and then gives up leadership.
    ///
    /// Dropping the future cancels `work` and leaves the election.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if leadership was lost, or became uncertain because of a disconnection, before `work`
    /// finished. `work` is then cancelled.
    pub async fn run<W, F>(&self, work: W) -> Result<F::Output>
    where
        W: FnOnce(Leadership) -> F,
        F: Future,
    {
        let guard = self.lock.acquire().await?;
        let (leadership, _ask) = Leadership::of(&guard);
        let done = self.run_while_leader(&guard, work(leadership)).await;
        match (guard.release().await, done) {
            (_, Err(loss)) => Err(Error::Lost(loss)),
            // The work finished before any loss was noticed, so treat it as having finished while leading.
            (_, Ok(output)) => Ok(output),
        }
    }

    /// Starts competing for leadership in the background. Each time this participant becomes the leader, it
    /// runs `work` and then rejoins the election (Curator's `autoRequeue`).
    ///
    /// Must be called within a tokio runtime.
    pub fn start<W, F>(self, work: W) -> Candidate
    where
        W: FnMut(Leadership) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.start_with(work, StopMode::Cancel)
    }

    pub(crate) fn start_with<W, F>(self, work: W, stop_mode: StopMode) -> Candidate
    where
        W: FnMut(Leadership) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (close, closed) = oneshot::channel();
        let (interrupt, interrupted) = mpsc::channel(1);
        let (leads_sender, leads) = watch::channel(None);
        let candidacy = Candidacy { election: self.clone(), stop_mode, leads: leads_sender, interrupted };
        tokio::spawn(candidacy.run(work, closed));
        Candidate { election: self, leads, interrupt, close }
    }

    /// Runs `work` until it finishes or leadership is lost. Unless `stay_in_doubt` is set, a disconnect also
    /// counts as losing leadership.
    async fn run_while_leader<F: Future>(&self, guard: &Guard, work: F) -> Result<F::Output, Loss> {
        let ended = async {
            if self.stay_in_doubt {
                return guard.lost().await;
            }
            match guard.doubted().await {
                HoldState::Lost(loss) => loss,
                _ => Loss::Disconnected,
            }
        };
        tokio::select! {
            biased;
            loss = ended => Err(loss),
            output = work => Ok(output),
        }
    }
}

/// The way the leader's task is stopped when leadership ends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StopMode {
    /// Drop the task's future.
    Cancel,
    /// Ask the task to stop, and wait for it.
    Cooperative,
}

type Close = oneshot::Sender<()>;

/// The background task of a [`Candidate`].
struct Candidacy {
    election: LeaderElection,
    stop_mode: StopMode,
    leads: watch::Sender<Option<Fence>>,
    interrupted: mpsc::Receiver<()>,
}

impl Candidacy {
    async fn run<W, F>(mut self, mut work: W, mut closed: oneshot::Receiver<Close>)
    where
        W: FnMut(Leadership) -> F,
        F: Future<Output = ()>,
    {
        loop {
            let guard = tokio::select! {
                won = acquire_leadership(&self.election.lock) => match won {
                    Ok(guard) => guard,
                    Err(error) => {
                        let path = self.election.lock.path();
                        tracing::warn!(path, %error, "the candidate is leaving the leader election after a permanent error");
                        return;
                    }
                },
                asked = &mut closed => return drop(asked.map(|answer| answer.send(()))),
            };
            let close_request = self.lead(&guard, &mut work, &mut closed).await;
            if let Err(error) = guard.release().await {
                tracing::debug!(path = self.election.lock.path(), %error, "this participant lost the leadership before it could step down");
            }
            if let Some(answer) = close_request {
                return drop(answer.map(|answer| answer.send(())));
            }
        }
    }

    /// Runs the leader's task for one term of leadership. If the candidate is closed during the term, returns
    /// that close request.
    async fn lead<W, F>(
        &mut self,
        guard: &Guard,
        work: &mut W,
        closed: &mut oneshot::Receiver<Close>,
    ) -> Option<Result<Close, oneshot::error::RecvError>>
    where
        W: FnMut(Leadership) -> F,
        F: Future<Output = ()>,
    {
        // Discard interrupt requests that were sent before this term of leadership began.
        while self.interrupted.try_recv().is_ok() {}
        let (leadership, stop_sender) = Leadership::of(guard);
        self.leads.send_replace(Some(guard.fence()));
        let mut work = pin!(work(leadership));
        let (ended, asked) = tokio::select! {
            done = self.election.run_while_leader(guard, work.as_mut()) => (done.is_ok(), None),
            Some(()) = self.interrupted.recv() => (false, None),
            asked = &mut *closed => (false, Some(asked)),
        };
        self.leads.send_replace(None);
        if let (false, StopMode::Cooperative) = (ended, self.stop_mode) {
            stop_sender.send_replace(true);
            work.await;
        }
        asked
    }
}

/// An election participant that rejoins the election each time its leadership ends. See
/// [`LeaderElection::start`]. Dropping it cancels the task and leaves the election in the background.
#[derive(Debug)]
pub struct Candidate {
    election: LeaderElection,
    leads: watch::Receiver<Option<Fence>>,
    interrupt: mpsc::Sender<()>,
    close: oneshot::Sender<oneshot::Sender<()>>,
}

impl Candidate {
    /// Returns the election, for example to list its participants.
    pub const fn election(&self) -> &LeaderElection {
        &self.election
    }

    /// Returns `true` if this candidate is the leader and its task is running.
    pub fn is_leader(&self) -> bool {
        self.fence().is_some()
    }

    /// Returns the current term's fencing token if this candidate is the leader.
    pub fn fence(&self) -> Option<Fence> {
        // If the background task is gone, this candidate is no longer in the election.
        self.leads.has_changed().is_ok().then(|| *self.leads.borrow())?
    }

    /// Waits until this candidate is the leader, and returns the term's fencing token.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] if the candidate has left the election because the client was closed.
    pub async fn leading(&self) -> Result<Fence> {
        let mut leads = self.leads.clone();
        match leads.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(fence)) => Ok(*fence),
            _ => Err(Error::Closed),
        }
    }

    /// Ends the current term, if any: cancels the task, releases leadership and rejoins the election.
    pub fn interrupt(&self) {
        // A full channel means that an interrupt is already pending.
        let _ = self.interrupt.try_send(());
    }

    /// Cancels the task and leaves the election. Returns once another candidate can become the leader.
    pub async fn close(self) {
        let (ack_sender, done) = oneshot::channel();
        if self.close.send(ack_sender).is_ok() {
            // An error means that the background task has already ended.
            let _ = done.await;
        }
    }
}
