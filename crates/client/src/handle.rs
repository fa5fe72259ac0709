//! The session handle, through which requests reach the client's I/O task.

use crate::core::{
    CoreOptions, Credentials, Failure, Host, Incarnation, Reply, Status, WatchEffect, WatchNotification,
    WatcherId,
};
use crate::event::{SessionState, SessionTicket};
use crate::state::StateStream;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use zabra_proto::OpCode;
use zabra_types::{SessionId, SessionPassword, Zxid};

/// The channel on which a request's result is delivered.
pub(crate) type ReplySender = oneshot::Sender<Result<Reply, Failure>>;

/// A request to submit to the client's I/O task, which assigns its id.
#[derive(Debug)]
pub(crate) struct NewCall {
    pub(crate) op: OpCode,
    /// The encoded request body, without the request header and length prefix.
    pub(crate) body: Vec<u8>,
    pub(crate) effect: WatchEffect,
    pub(crate) pinned: Option<Incarnation>,
    /// The channel on which to deliver watch events, if this request sets a watch.
    pub(crate) events: Option<mpsc::UnboundedSender<WatchNotification>>,
}

/// A command from a client handle to the client's I/O task.
#[derive(Debug)]
pub(crate) enum Command {
    Call(NewCall, ReplySender),
    AddAuth(Credentials, ReplySender),
    ForgetWatcher(WatcherId),
    UpdateServers(Vec<Host>),
    Close(ReplySender),
    Detach(ReplySender),
}

/// A handle to a client's I/O task. The session is closed when the last handle is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    commands: mpsc::UnboundedSender<Command>,
    shared: Arc<Shared>,
}

/// A weak handle to the client's I/O task. It does not prevent the session from closing when the last client
/// is dropped.
#[derive(Clone, Debug)]
pub(crate) struct WeakSession {
    commands: mpsc::WeakUnboundedSender<Command>,
}

/// State that the I/O task shares with all handles of a client.
#[derive(Debug)]
pub(crate) struct Shared {
    status: Mutex<Status>,
    /// The subscribers to state changes. `None` once the client has shut down.
    listeners: Mutex<Option<Vec<mpsc::UnboundedSender<SessionState>>>>,
    /// The most recent connection error.
    last_connection_error: Mutex<Option<String>>,
    /// The number of outstanding requests.
    pending: AtomicUsize,
    pending_max: usize,
    watchers: AtomicU64,
    last_zxid: AtomicI64,
    renews_expired: bool,
    runtime: Handle,
}

impl Session {
    /// Creates a handle, together with the command receiver and the shared state for the driver.
    pub(crate) fn new(
        options: &CoreOptions,
        pending_max: usize,
        runtime: Handle,
    ) -> (Self, mpsc::UnboundedReceiver<Command>, Arc<Shared>) {
        let (commands, queue) = mpsc::unbounded_channel();
        let none = SessionTicket { id: SessionId::NONE, password: SessionPassword::ZERO };
        let status = Status {
            state: SessionState::Disconnected,
            ticket: options.ticket.unwrap_or(none),
            timeout: options.session_timeout,
            incarnation: Incarnation::default(),
            server: None,
        };
        let shared = Arc::new(Shared {
            status: Mutex::new(status),
            listeners: Mutex::new(Some(Vec::new())),
            last_connection_error: Mutex::default(),
            pending: AtomicUsize::new(0),
            pending_max,
            watchers: AtomicU64::new(0),
            last_zxid: AtomicI64::new(0),
            renews_expired: options.renew_expired,
            runtime,
        });
        (Self { commands, shared: Arc::clone(&shared) }, queue, shared)
    }

    /// Queues a request. Requests are sent to the server in the order in which they were submitted.
    pub(crate) fn submit(&self, call: NewCall) -> oneshot::Receiver<Result<Reply, Failure>> {
        let (answer, receiver) = oneshot::channel();
        let max = self.shared.pending_max;
        if self.shared.pending.fetch_add(1, Ordering::Relaxed) >= max {
            self.shared.pending.fetch_sub(1, Ordering::Relaxed);
            // Cannot fail, because we still hold the receiver.
            let _ = answer.send(Err(Failure::Overloaded { max }));
        } else {
            self.send(Command::Call(call, answer));
        }
        receiver
    }

    /// Sends credentials on the current connection and all later ones.
    pub(crate) fn add_auth(&self, scheme: &str, auth: &[u8]) -> oneshot::Receiver<Result<Reply, Failure>> {
        let credentials = Credentials { scheme: scheme.to_owned(), auth: auth.to_owned() };
        self.send_with_reply(|answer| Command::AddAuth(credentials, answer))
    }

    /// Closes the session after all earlier requests.
    pub(crate) fn close(&self) -> oneshot::Receiver<Result<Reply, Failure>> {
        self.send_with_reply(Command::Close)
    }

    /// Disconnects after all earlier requests, without closing the session.
    pub(crate) fn detach(&self) -> oneshot::Receiver<Result<Reply, Failure>> {
        self.send_with_reply(Command::Detach)
    }

    /// Replaces the server list.
    pub(crate) fn update_servers(&self, hosts: Vec<Host>) {
        self.send(Command::UpdateServers(hosts));
    }

    fn send_with_reply(
        &self,
        command: impl FnOnce(ReplySender) -> Command,
    ) -> oneshot::Receiver<Result<Reply, Failure>> {
        let (answer, receiver) = oneshot::channel();
        self.shared.pending.fetch_add(1, Ordering::Relaxed);
        self.send(command(answer));
        receiver
    }

    fn send(&self, command: Command) {
        // If the driver is gone because its runtime shut down, the reply sender is dropped, which the caller
        // sees as an error.
        let _ = self.commands.send(command);
    }

    /// Allocates a watcher id.
    pub(crate) fn next_watcher(&self) -> WatcherId {
        WatcherId(self.shared.watchers.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns a weak handle to the I/O task, which does not keep the session open.
    pub(crate) fn downgrade(&self) -> WeakSession {
        WeakSession { commands: self.commands.downgrade() }
    }

    /// Returns a stream of all future state changes.
    pub(crate) fn states(&self) -> StateStream {
        let (sender, changes) = mpsc::unbounded_channel();
        // If the client has shut down, the sender is dropped and the stream ends immediately.
        if let Some(listeners) = &mut *lock(&self.shared.listeners) {
            // Dropped listeners are otherwise removed only at the next state change, so remove them before
            // growing the list.
            if listeners.len() == listeners.capacity() {
                listeners.retain(|listener| !listener.is_closed());
            }
            listeners.push(sender);
        }
        StateStream::new(changes)
    }

    pub(crate) fn state(&self) -> SessionState {
        lock(&self.shared.status).state
    }

    pub(crate) fn session_id(&self) -> SessionId {
        self.ticket().id
    }

    pub(crate) fn ticket(&self) -> SessionTicket {
        lock(&self.shared.status).ticket
    }

    pub(crate) fn timeout(&self) -> Duration {
        lock(&self.shared.status).timeout
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        lock(&self.shared.status).incarnation
    }

    pub(crate) fn server(&self) -> Option<SocketAddr> {
        lock(&self.shared.status).server
    }

    pub(crate) fn last_zxid(&self) -> Zxid {
        Zxid::from_raw(self.shared.last_zxid.load(Ordering::Relaxed))
    }

    pub(crate) fn obstacle(&self) -> Option<String> {
        lock(&self.shared.last_connection_error).clone()
    }

    pub(crate) fn renews_expired(&self) -> bool {
        self.shared.renews_expired
    }

    pub(crate) fn runtime(&self) -> Handle {
        self.shared.runtime.clone()
    }
}

impl WeakSession {
    /// Asks the client's I/O task to unregister a watcher that the application has dropped.
    pub(crate) fn forget_watcher(&self, watcher: WatcherId) {
        if let Some(commands) = self.commands.upgrade() {
            // Ignore a send error: if the I/O task has stopped, there is no watcher left to remove.
            let _ = commands.send(Command::ForgetWatcher(watcher));
        }
    }
}

impl Shared {
    /// Stores the session status and notifies subscribers if the state changed.
    pub(crate) fn publish_status(&self, status: Status) {
        if status.state.is_over() {
            self.last_zxid.store(0, Ordering::Relaxed);
        }
        // Locked first, so that a caller that reads the new state and then subscribes does not get it as a change.
        let mut listeners = lock(&self.listeners);
        let before = std::mem::replace(&mut *lock(&self.status), status).state;
        if before != status.state {
            listeners.iter_mut().for_each(|all| all.retain(|listener| listener.send(status.state).is_ok()));
        }
    }

    /// Decrements the count of outstanding requests after one has completed.
    pub(crate) fn request_completed(&self) {
        self.pending.fetch_sub(1, Ordering::Relaxed);
    }

    /// Raises the client's last seen zxid to the zxid of a server reply, if that is higher.
    pub(crate) fn replied_at(&self, zxid: Zxid) {
        self.last_zxid.fetch_max(zxid.raw(), Ordering::Relaxed);
    }

    /// Records the most recent connection error.
    pub(crate) fn record_connection_error(&self, what: String) {
        *lock(&self.last_connection_error) = Some(what);
    }

    /// Ends every subscriber's stream of session state changes. Called when the client shuts down.
    pub(crate) fn end(&self) {
        *lock(&self.listeners) = None;
    }
}

/// Locks a mutex and ignores poisoning. The guarded values are consistent between any two statements, so a
/// panic cannot corrupt them.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::tests::options;

    #[tokio::test]
    async fn new_state_is_not_visible_while_a_caller_can_still_subscribe_to_it() {
        let (session, _commands, shared) = Session::new(&options(), 1, Handle::current());
        let connected = Status { state: SessionState::Connected, ..*lock(&shared.status) };
        std::thread::scope(|scope| {
            let subscribing = lock(&shared.listeners);
            scope.spawn(|| shared.publish_status(connected));
            std::thread::sleep(Duration::from_millis(50));
            assert_eq!(session.state(), SessionState::Disconnected);
            drop(subscribing);
        });
        assert_eq!(session.state(), SessionState::Connected);
    }
}
