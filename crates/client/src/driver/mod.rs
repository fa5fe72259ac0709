//! The client's I/O task (the driver). It moves data between the sans-I/O state machine (the core), the
//! network and the client's handles. All decisions are made by the core.
//!
//! Each client has one driver task. On each wake-up, it processes all available commands and received bytes,
//! then sends the core's output in a single write.

mod connection;
mod dial;
mod replies;
#[cfg(feature = "tls")]
mod tls;

pub use dial::{Dial, Stream, Tcp};
#[cfg(feature = "tls")]
pub use tls::Tls;

use crate::BoxFuture;
use crate::core::{Call, Core, Failure, Host, Input, Output, WatchNotification, WatcherId};
use crate::handle::{Command, Shared};
use crate::sasl::SaslConversation;
use connection::Connection;
use replies::PendingReplies;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};
use zabra_types::Now;

/// The maximum number of commands received in one batch.
const COMMANDS_MAX: usize = 1024;
/// The backpressure threshold. While more than this many bytes are unsent, the client's I/O task accepts no
/// new requests.
const OUTBOX_LEN_MAX: usize = 1 << 20;

/// The maximum sleep time of the I/O task's timer. Later deadlines are capped so that `Instant` cannot
/// overflow.
const TIMER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The I/O task that runs a client's state machine. The task ends once the client has shut down and all
/// client handles have been dropped.
pub(crate) struct Driver {
    core: Core,
    dial: Arc<dyn Dial>,
    shared: Arc<Shared>,
    commands: mpsc::UnboundedReceiver<Command>,
    /// A reusable buffer for receiving a batch of commands from the client's handles. It is empty between
    /// polls.
    taken: Vec<Command>,
    handles_dropped: bool,
    /// Whether the I/O task has yielded to the runtime since its last socket write. The task yields once
    /// before each write, so that other tasks can queue more requests to be sent in the same write.
    yielded: bool,
    replies: PendingReplies,
    watchers: HashMap<WatcherId, mpsc::UnboundedSender<WatchNotification>>,
    step: Option<ConnectStep>,
    probe: Option<BoxFuture<bool>>,
    connection: Option<Connection>,
    /// Whether the reason why the last connection ended has been recorded.
    knows_reason: bool,
    outputs: Vec<Output>,
    ended: bool,
    begin: Instant,
    timer: Pin<Box<Sleep>>,
    /// The deadline that the timer is set to.
    armed: Option<Now>,
}

/// The operation that a connection attempt is waiting for: resolving the host name or opening the connection.
enum ConnectStep {
    Resolve(Host, BoxFuture<io::Result<Vec<SocketAddr>>>),
    Dial(SocketAddr, BoxFuture<io::Result<Dialled>>),
}

/// A new connection, with the SASL exchange that was prepared for it, if any.
struct Dialled {
    stream: Box<dyn Stream>,
    sasl: Option<Box<dyn SaslConversation>>,
}

impl Driver {
    /// Creates the client's I/O task. `make` receives the start time and builds the client's state machine.
    pub(crate) fn new(
        make: impl FnOnce(Now) -> Core,
        dial: Arc<dyn Dial>,
        commands: mpsc::UnboundedReceiver<Command>,
        shared: Arc<Shared>,
    ) -> Self {
        let begin = Instant::now();
        Self {
            core: make(Now::default()),
            dial,
            shared,
            commands,
            taken: Vec::new(),
            handles_dropped: false,
            yielded: false,
            replies: PendingReplies::default(),
            watchers: HashMap::new(),
            step: None,
            probe: None,
            connection: None,
            knows_reason: false,
            outputs: Vec::new(),
            ended: false,
            begin,
            timer: Box::pin(tokio::time::sleep_until(begin)),
            armed: None,
        }
    }

    /// Runs the driver to completion.
    pub(crate) async fn run(mut self) {
        std::future::poll_fn(|cx| self.poll(cx)).await;
    }

    fn now(&self) -> Now {
        Now::new(self.begin.elapsed())
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let now = self.now();
            let has_taken = self.poll_commands(now, cx);
            let mut moved = has_taken | self.poll_read(now, cx);
            moved |= self.poll_step(now, cx);
            moved |= self.poll_deadline(now, cx);
            if has_taken && !self.yielded {
                // A caller that sent a command has woken this task. Other callers that were woken by the same
                // batch of replies may be about to send commands too, so yield once to combine all of them
                // into one write.
                self.yielded = true;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            moved |= self.poll_write(now, cx);
            if self.ended && self.handles_dropped {
                return Poll::Ready(());
            }
            if !moved {
                return Poll::Pending;
            }
        }
    }

    fn poll_commands(&mut self, now: Now, cx: &mut Context<'_>) -> bool {
        let unsent = self.connection.as_ref().map_or(0, Connection::unsent) + self.core.outbox_len();
        if self.handles_dropped || unsent > OUTBOX_LEN_MAX {
            return false;
        }
        let Poll::Ready(count) = self.commands.poll_recv_many(cx, &mut self.taken, COMMANDS_MAX) else {
            return false;
        };
        if count == 0 {
            self.handles_dropped = true;
            self.core.handle(now, Input::Close(None), &mut self.outputs);
        }
        let mut taken = std::mem::take(&mut self.taken);
        for command in taken.drain(..) {
            self.submit(now, command);
        }
        self.taken = taken;
        self.process_outputs(now);
        true
    }

    fn submit(&mut self, now: Now, command: Command) {
        let input = match command {
            Command::Call(call, answer) => {
                if let (crate::core::WatchEffect::Add(ask), Some(events)) = (&call.effect, call.events) {
                    self.watchers.insert(ask.watcher, events);
                }
                Input::Submit(Call {
                    id: self.replies.register(answer),
                    op: call.op,
                    body: call.body,
                    effect: call.effect,
                    pinned: call.pinned,
                })
            }
            Command::AddAuth(credentials, answer) => {
                Input::AddAuth(self.replies.register(answer), credentials)
            }
            Command::ForgetWatcher(watcher) => Input::RemoveWatcher(watcher),
            Command::UpdateServers(hosts) => Input::UpdateServers(hosts),
            Command::Close(answer) => Input::Close(Some(self.replies.register(answer))),
            Command::Detach(answer) => Input::Detach(self.replies.register(answer)),
        };
        self.core.handle(now, input, &mut self.outputs);
    }

    fn poll_read(&mut self, now: Now, cx: &mut Context<'_>) -> bool {
        let Some(connection) = &mut self.connection else { return false };
        match connection.poll_read(cx) {
            Poll::Pending => return false,
            Poll::Ready(Ok(())) => self.core.received(now, &mut connection.inbox, &mut self.outputs),
            Poll::Ready(Err(error)) => self.lost(now, &error),
        }
        self.process_outputs(now);
        true
    }

    fn poll_write(&mut self, now: Now, cx: &mut Context<'_>) -> bool {
        self.yielded = false;
        let Some(connection) = &mut self.connection else { return false };
        let mut moved = false;
        loop {
            if connection.unsent() == 0 {
                self.core.take_outbox(connection.fresh_outbox());
            }
            let all = connection.unsent() == 0;
            let done = if all { connection.poll_flush(cx) } else { connection.poll_write(cx) };
            match done {
                Poll::Ready(Ok(())) if !all => moved = true,
                Poll::Ready(Ok(())) | Poll::Pending => return moved,
                Poll::Ready(Err(error)) => {
                    self.lost(now, &error);
                    self.process_outputs(now);
                    return true;
                }
            }
        }
    }

    fn poll_step(&mut self, now: Now, cx: &mut Context<'_>) -> bool {
        let mut moved = false;
        if let Some(Poll::Ready(writes)) = self.probe.as_mut().map(|probe| probe.as_mut().poll(cx)) {
            self.probe = None;
            self.core.handle(now, Input::Probed(writes), &mut self.outputs);
            moved = true;
        }
        let input = match &mut self.step {
            None => None,
            Some(ConnectStep::Resolve(host, addrs)) => match addrs.as_mut().poll(cx) {
                Poll::Pending => None,
                Poll::Ready(Ok(addrs)) => Some(Input::Resolved(addrs)),
                Poll::Ready(Err(error)) => {
                    self.shared.record_connection_error(format!("{host}: {error}"));
                    Some(Input::Resolved(Vec::new()))
                }
            },
            Some(ConnectStep::Dial(addr, stream)) => match stream.as_mut().poll(cx) {
                Poll::Pending => None,
                Poll::Ready(Ok(Dialled { stream, sasl: proof })) => {
                    if let Some(proof) = proof {
                        self.core.set_prepared_sasl(proof);
                    }
                    // The caller's timeout may end just after a retry has begun. The previous attempt says more then.
                    if !std::mem::take(&mut self.knows_reason) {
                        self.shared.record_connection_error(format!("{addr}: the server does not respond"));
                    }
                    self.connection = Some(Connection::new(stream));
                    Some(Input::Dialled(true))
                }
                Poll::Ready(Err(error)) => {
                    self.shared.record_connection_error(format!("{addr}: {error}"));
                    Some(Input::Dialled(false))
                }
            },
        };
        if let Some(input) = input {
            self.step = None;
            self.core.handle(now, input, &mut self.outputs);
            moved = true;
        }
        self.process_outputs(now);
        moved
    }

    fn poll_deadline(&mut self, now: Now, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = self.core.next_deadline() else { return false };
        if deadline <= now {
            self.core.handle_deadline(now, &mut self.outputs);
            self.process_outputs(now);
            return true;
        }
        // Cap the deadline so that `Instant` cannot overflow.
        let deadline = deadline.min(now + TIMER_MAX);
        // Most deadlines are postponed before they expire. To avoid resetting the timer on each postponement,
        // let it fire at the old deadline and reset it then.
        if self.armed.is_none_or(|armed| armed > deadline || armed <= now) {
            self.timer.as_mut().reset(self.begin + deadline.since(Now::default()));
            self.armed = Some(deadline);
        }
        // If the timer has fired, either the deadline has passed or the timer must be reset. Both need
        // another iteration.
        self.timer.as_mut().poll(cx).is_ready()
    }

    /// Handles an I/O error on the connection.
    fn lost(&mut self, now: Now, error: &io::Error) {
        if let Some(connection) = &self.connection {
            tracing::debug!(%error, written = connection.written(), "connection lost");
            self.shared.record_connection_error(format!("the connection was lost: {error}"));
            self.knows_reason = true;
        }
        self.hang_up(now);
    }

    /// Drops the connection or cancels the connection attempt.
    fn hang_up(&mut self, now: Now) {
        self.step = None;
        self.probe = None;
        let Some(connection) = self.connection.take() else { return };
        // Submit the queued commands now, so that requests made before the connection loss are not sent on
        // the next connection.
        while let Ok(command) = self.commands.try_recv() {
            self.submit(now, command);
        }
        let written = connection.written();
        drop(connection);
        self.core.handle(now, Input::Closed { written }, &mut self.outputs);
    }

    /// Connects to `addr` and, if SASL is configured, prepares the exchange for this server.
    fn dial(&self, host: &Host, addr: SocketAddr) -> BoxFuture<io::Result<Dialled>> {
        let stream = self.dial.connect(host, addr);
        let proof =
            self.core.mechanism().map(|mechanism| mechanism.begin_with(host.name.trim_matches(['[', ']'])));
        Box::pin(async move {
            let proof = match proof {
                Some(proof) => Some(proof.await.map_err(io::Error::other)?),
                None => None,
            };
            Ok(Dialled { stream: stream.await?, sasl: proof })
        })
    }

    fn process_outputs(&mut self, now: Now) {
        while !self.outputs.is_empty() {
            let mut outputs = std::mem::take(&mut self.outputs);
            for output in outputs.drain(..) {
                self.process_output(now, output);
            }
            // Reuse the allocation.
            if self.outputs.is_empty() {
                self.outputs = outputs;
            }
        }
    }

    fn process_output(&mut self, now: Now, output: Output) {
        match output {
            Output::Done(id, result) => {
                self.shared.request_completed();
                if let Ok(reply) = &result {
                    self.shared.replied_at(reply.zxid);
                }
                self.replies.complete(id, result);
            }
            Output::Event(watcher, notification) => {
                if let Some(events) = self.watchers.get(&watcher) {
                    // Ignore a send error: a dropped receiver has already queued a `ForgetWatcher` command
                    // that cleans up.
                    let _ = events.send(notification);
                }
            }
            Output::Unwatched(watcher) => {
                self.watchers.remove(&watcher);
            }
            Output::Status(status) => {
                tracing::debug!(session = %status.ticket.id, state = status.state.name(), server = ?status.server, "session");
                self.shared.publish_status(status);
            }
            Output::Hangup => self.hang_up(now),
            Output::Resolve(host) => {
                self.step = Some(ConnectStep::Resolve(host.clone(), self.dial.resolve(&host)))
            }
            Output::Dial(host, addr) => self.step = Some(ConnectStep::Dial(addr, self.dial(&host, addr))),
            Output::Probe(host) => {
                let dial = Arc::clone(&self.dial);
                self.probe = Some(Box::pin(async move { dial::is_read_write(&*dial, host).await }));
            }
            Output::ConnectionError(what) => {
                self.shared.record_connection_error(what);
                self.knows_reason = true;
            }
            Output::Ended => {
                self.shared.end();
                self.ended = true;
            }
        }
    }
}

impl Drop for Driver {
    /// Fails all outstanding requests, so that no caller hangs when the runtime shuts down.
    fn drop(&mut self) {
        self.replies.fail_all(Failure::ConnectionLost { sent: true });
        self.shared.end();
    }
}
