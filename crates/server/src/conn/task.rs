//! The task that owns a client's socket. It reads requests, passes them to [`admit`] and writes the replies.
//!
//! The task decides when requests are handled, but not what they do. Those that cannot be handled yet stay in its
//! buffer, and [`Wait`] says why. It closes the connection if throttled requests become stale, if no session is
//! established in time, or if a client that is leaving does not read its [`Output`].

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};
use zabra_net::transport::{ReadHalf, Writer, has_peer_closed};
use zabra_proto::{OpCode, Reader, RequestHeader};

use super::admit::{self, AfterBatch, OversizedRequest};
use super::batch::Login;
use super::buffers::{SCRATCH, swap_with_spare};
use super::closed::Closed;
use super::handshake::{self, Stage};
use super::limited::{Allowance, answer_pings};
use super::output::{Output, Written};
use super::spin::Spinner;
use super::turns::{self, Turns};
use super::wait::{Pause, Wait};
use super::xid64::Xid64;
use crate::operator::admin::client_port;
use crate::operator::four_letter;
use crate::state::Core;
use crate::state::admission::{ReadAheadBuffer, ThrottleGuard};
use crate::state::conns::{Conn, Outbox};
use crate::state::scheduling::{Ticket, yield_to_backlog};

/// The interval between attempts to write to a client that has stopped reading its replies. If the server has
/// also paused reading from that client, a successful write is the only way to detect that the client is alive.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time that other tasks get between two turns that restore watches.
const RESTORE_WAIT_MAX: Duration = Duration::from_millis(3);

/// Handles a connection's input and output until it must be closed.
pub(super) async fn run(core: &Arc<Core>, conn: &Arc<Conn>, input: &mut ReadHalf) -> Closed {
    let mut task = Task::new(core, conn);
    let connect_request_deadline = Instant::now() + core.config.listen.sessionless_timeout;
    // Creating a session waits for the log or the leader. After the maximum session timeout, the client will
    // have given up.
    let session_setup_deadline = connect_request_deadline + core.live.config().sessions.timeout_max;
    loop {
        if conn.is_aborted() {
            return Closed::ByServer;
        }
        if let Some(closed) = task.send(input.writer()) {
            return closed;
        }
        if task.wait.is_throttled() && task.is_stale(input.socket()) {
            core.stats.stale_requests_dropped.increment();
            return Closed::ByServer;
        }
        if task.can_resume() {
            poll_fn(|context| core.memory.credit.poll_available(context)).await;
            let turn = task.turns.ticket.take();
            let restores_watches =
                task.turns.restores_watches && turn.as_ref().is_some_and(Ticket::is_granted);
            if let Err(closed) = task.resume(turn.is_some()) {
                return closed;
            }
            if turn.is_some() {
                if let Some(closed) = task.send(input.writer()) {
                    return closed;
                }
                if restores_watches {
                    yield_to_backlog(RESTORE_WAIT_MAX).await;
                } else {
                    turns::give_way(core).await;
                }
            }
            drop(turn);
            // The buffer may hold many requests, so yield to other tasks.
            consume_budget().await;
            continue;
        }
        if task.stage == Stage::Serving
            && !task.wait.is_throttled()
            && task.wait.deadline().is_none()
            && task.output.is_empty()
        {
            // The common case: a session is being served and no output is pending, so no timeout needs to be
            // armed.
            let mut spun = None;
            if !task.output.backlog.has_requests_in_flight
                && let Some(spin) = task.spinner.start_spin()
            {
                let (received, waited) = spin.run(|context| task.poll_work(context, input)).await;
                task.spinner.record_spin(waited);
                spun = received;
            }
            let received = match spun {
                Some(received) => received,
                None => poll_fn(|context| task.poll_work(context, input)).await,
            };
            if let Err(closed) = received.or_else(|closed| task.handle_eof(closed)) {
                return closed;
            }
            if task.first_input == FirstInput::Unread {
                task.first_input = FirstInput::Admitted;
                // Unread pings do not keep the session alive.
                let wait_max = Duration::from_millis(u64::try_from(conn.timeout_ms() / 8).unwrap_or(0));
                core.fairness.first_input.pass(wait_max).await;
            }
            continue;
        }
        let deadline = match task.stage {
            Stage::AwaitingConnect => Some(connect_request_deadline),
            Stage::EstablishingSession => Some(session_setup_deadline),
            Stage::Serving | Stage::Closing => None,
        };
        let alarm = task.next_alarm(deadline);
        let is_throttled = task.wait.is_throttled();
        if is_throttled {
            core.stats.request_throttle_wait_count.increment();
        }
        tokio::select! {
            biased;
            () = conn.woken() => {}
            moved = poll_fn(|context| task.poll_socket(context, input)) => {
                if let Err(closed) = moved.or_else(|closed| task.handle_eof(closed)) {
                    return closed;
                }
            }
            () = core.admission.throttler.freed(), if is_throttled => {}
            () = sleep_until(alarm.map_or(connect_request_deadline, |(at, _)| at)), if alarm.is_some() => match alarm {
                Some((_, Alarm::Probe)) => task.output.force_next_write(),
                Some((_, Alarm::NoSession)) => {
                    core.stats.sessionless_connections_expired.increment();
                    return Closed::ByServer;
                }
                Some((_, Alarm::CheckWait)) | None => {}
            },
        }
    }
}

/// The purpose of the task's timer. There is only one, because every session keeps its memory.
#[derive(Clone, Copy)]
enum Alarm {
    /// Check whether the [`Wait`] is over.
    CheckWait,
    /// Try to write to a client that has stopped reading.
    Probe,
    /// Close a connection that has no session yet.
    NoSession,
}

/// The state of a session's first input on this connection, which restores the watches after a reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstInput {
    Awaited,
    /// The input stays in the socket until the connection has passed the gate for connection storms.
    Unread,
    Admitted,
}

struct Task<'a> {
    core: &'a Arc<Core>,
    conn: &'a Arc<Conn>,
    stage: Stage,
    first_input: FirstInput,
    /// The client's SASL exchange.
    login: Login,
    xid64: Xid64,
    /// Buffered input: a partial frame, or requests that cannot be handled yet.
    read_ahead: ReadAheadBuffer<'a>,
    /// The request longer than `jute.maxbuffer` whose remaining bytes are being read and discarded, if any.
    skipped: Option<OversizedRequest>,
    /// The reason why the requests in `read_ahead` are not handled yet.
    wait: Wait<'a>,
    allowance: Allowance,
    /// The time of the last input, or at which the server last had no room for input.
    last_heard: std::time::Instant,
    turns: Turns<'a>,
    output: Output,
    /// Whether the client has closed its sending side. It may still be reading.
    input_closed: bool,
    /// A description of the client's protocol violation, if there was one. The connection is closed once all
    /// earlier requests have been answered.
    protocol_error: Option<String>,
    /// Whether the task should read more input from the socket. Caches the last result of the `wants_input`
    /// method.
    wants_input: bool,
    spinner: Spinner,
}

impl<'a> Task<'a> {
    fn new(core: &'a Arc<Core>, conn: &'a Arc<Conn>) -> Self {
        Self {
            core,
            conn,
            stage: Stage::AwaitingConnect,
            first_input: FirstInput::Awaited,
            login: None,
            xid64: Xid64::default(),
            read_ahead: ReadAheadBuffer::new(&core.admission.read_ahead),
            skipped: None,
            wait: Wait::Nothing,
            allowance: Allowance::default(),
            last_heard: std::time::Instant::now(),
            turns: Turns::default(),
            output: Output::default(),
            input_closed: false,
            protocol_error: None,
            wants_input: false,
            spinner: Spinner::new(core.rules.busy_poll),
        }
    }

    /// Returns whether the server should read more requests from this client's socket. Reading pauses while
    /// the client's session is being created. It also pauses if the server has reached
    /// `globalOutstandingLimit` and this client has a pending request.
    fn wants_input(&mut self, outbox: &Outbox) -> bool {
        match self.stage {
            Stage::AwaitingConnect => !matches!(self.wait, Wait::Leader(_)),
            Stage::EstablishingSession | Stage::Closing => false,
            Stage::Serving
                if self.input_closed
                    || outbox.closing
                    || self.wait.is_throttled()
                    || self.core.lifecycle.is_stopping() =>
            {
                false
            }
            Stage::Serving if self.wait.is_paused() && !self.read_ahead.has_room() => false,
            Stage::Serving => {
                !(self.core.admission.is_overloaded(&self.core.stats) && outbox.gate.is_waiting())
                    || self.turns.queues_for_places
                    || self.wait.deadline().is_some()
            }
        }
    }

    /// Returns whether buffered input that had to wait (for a session, a leader, the throttler or output
    /// buffer space) can now be handled.
    fn can_resume(&mut self) -> bool {
        let (core, conn, backlog) = (self.core, self.conn, self.output.backlog);
        match (self.stage, &mut self.wait) {
            (Stage::EstablishingSession, _) if conn.session().raw() != 0 => {
                self.stage = Stage::Serving;
                true
            }
            (Stage::EstablishingSession | Stage::Closing, _) | (_, Wait::Nothing) => false,
            (_, Wait::Leader(_)) => handshake::leader_expected_within(core).is_none(),
            (_, Wait::Throttler(_)) => !core.admission.is_throttled(&core.stats, &core.lifecycle),
            (_, Wait::Paused(pause)) => {
                // A client that does not read its replies must not keep others from their turns.
                self.turns.ticket.take_if(|_| backlog.is_full);
                let ask_for_turn = || self.turns.start(core, conn, backlog.has_requests_in_flight);
                pause.advance(backlog, Instant::now, ask_for_turn)
            }
        }
    }

    /// Handles buffered input that had to wait. `has_turn` says that the connection has waited for a turn.
    fn resume(&mut self, has_turn: bool) -> Result<(), Closed> {
        if self.wait.is_paused() && !self.input_closed {
            // The C client sends no pings while it awaits replies, so progress has to keep the session alive.
            self.conn.record_activity(self.core.clock.now());
            // A frozen client looks the same. Once a silent client has all its replies, only a live one pings.
            if !self.read_ahead.has_room() {
                self.last_heard = std::time::Instant::now();
            }
            let timeout = Duration::from_millis(u64::try_from(self.conn.timeout_ms()).unwrap_or(0));
            self.allowance.is_silent = self.last_heard.elapsed() >= timeout;
        }
        self.consume_ahead(has_turn)?;
        self.answer_pings_if_delayed();
        Ok(())
    }

    #[inline]
    fn answer_pings_if_delayed(&mut self) {
        let is_delayed = match self.wait {
            Wait::Paused(Pause::Turn { .. }) => {
                self.turns.lets_pings_overtake(self.conn.last_activity_ms(), self.conn.timeout_ms())
            }
            Wait::Paused(Pause::Delay(_)) => true,
            _ => false,
        };
        if is_delayed {
            answer_pings(&self.core.db, &self.core.stats, self.conn, &mut self.read_ahead);
        }
    }

    /// Writes as much of the connection's pending output as the socket accepts. Returns the close reason if
    /// the connection is finished.
    fn send(&mut self, writer: Writer<'_>) -> Option<Closed> {
        loop {
            let is_over = {
                let mut outbox = self.conn.outbox();
                // A read that raced with the abort may have seen the placeholder of a tree that is being replaced.
                if self.conn.is_aborted() {
                    return Some(Closed::ByServer);
                }
                let has_requests = self.wait.is_paused() || self.wait.is_throttled();
                let is_over =
                    (outbox.closing || self.input_closed && !has_requests) && !outbox.gate.is_waiting();
                self.output.refill(self.core, self.conn, &mut outbox, &mut self.xid64, is_over);
                self.turns.settle(outbox.gate.len(), self.output.backlog.is_full);
                self.wants_input = self.wants_input(&outbox);
                // Set `task_is_idle` while the output buffer is locked. Other threads read it to decide
                // whether to write to the socket directly or to wake this task.
                outbox.task_is_idle = self.output.is_idle()
                    && !self.xid64.is_active()
                    && self.wants_input
                    && !self.wait.is_paused()
                    && !self.turns.has_reservation()
                    && self.stage == Stage::Serving;
                is_over
            };
            if self.output.is_empty() {
                return is_over.then(|| self.close_reason());
            }
            match self.output.write(self.core, self.conn, writer) {
                Ok(Written::All { is_last: false }) => {}
                Ok(Written::All { is_last: true }) => return Some(self.close_reason()),
                Ok(Written::Part { has_client_read }) => return self.handle_full_socket(has_client_read),
                Err(error) => return Some(Closed::Socket(error)),
            }
        }
    }

    /// Returns the close reason for a connection whose output has all been sent.
    fn close_reason(&mut self) -> Closed {
        match self.protocol_error.take() {
            Some(why) => Closed::ProtocolErrorAfterFlush(why),
            None if self.input_closed => Closed::ByClient,
            None => Closed::Finished,
        }
    }

    /// Returns the close reason if a client that is leaving has read nothing for too long.
    fn handle_full_socket(&self, has_client_read: bool) -> Option<Closed> {
        if has_client_read && !self.wants_input {
            // The server is not reading this client's input and so sees no pings. Count the client's
            // progress in reading replies as session activity instead.
            self.conn.record_activity(self.core.clock.now());
        }
        // An active session needs no write timeout, because session expiry closes the connection.
        let is_leaving = self.stage != Stage::Serving || self.input_closed || self.conn.outbox().closing;
        (is_leaving && self.output.stuck_for()? >= self.core.config.listen.sessionless_timeout)
            .then_some(Closed::Stuck)
    }

    /// Returns the time of the next attempt to write to a client that has stopped reading its replies.
    /// Returns `None` if output is not stalled, or if the server is still reading requests from the client.
    fn next_probe(&self) -> Option<Instant> {
        let timeout = self.core.config.listen.sessionless_timeout;
        let is_stuck = !self.wants_input && self.output.stuck_for().is_some();
        is_stuck.then(|| Instant::now() + PROBE_INTERVAL.min(timeout))
    }

    /// Handles a failed socket read. Returns `Ok` if `closed` means that the client ended its input, and
    /// otherwise returns `closed` as an error. After the end of input, pending requests are still answered,
    /// because the client may have closed only its sending side.
    fn handle_eof(&mut self, closed: Closed) -> Result<(), Closed> {
        let Closed::ByClient = closed else { return Err(closed) };
        self.input_closed = true;
        Ok(())
    }

    /// Returns the earliest alarm. `session_deadline` is the time by which the connection must have a session.
    fn next_alarm(&self, session_deadline: Option<Instant>) -> Option<(Instant, Alarm)> {
        let check = match self.wait {
            // The throttler's notification can be missed.
            Wait::Throttler(_) => {
                Instant::now().checked_add(self.core.live.config().requests.throttle.stall_time)
            }
            _ => self.wait.deadline(),
        };
        let alarms = [
            (check, Alarm::CheckWait),
            (self.next_probe(), Alarm::Probe),
            (session_deadline, Alarm::NoSession),
        ];
        alarms.into_iter().filter_map(|(at, alarm)| Some((at?, alarm))).min_by_key(|&(at, _)| at)
    }

    /// Returns `Ready` once input has been handled, or the socket has room for pending output.
    fn poll_socket(&mut self, context: &mut Context<'_>, input: &mut ReadHalf) -> Poll<Result<(), Closed>> {
        if self.wants_input
            && let Poll::Ready(received) = self.poll_receive(context, input)
        {
            return Poll::Ready(received);
        }
        if self.output.is_empty() {
            return Poll::Pending;
        }
        input.socket().poll_write_ready(context).map_err(Closed::Socket)
    }

    /// Returns `Ready` once the task has been woken, input has been handled, or the first input has arrived.
    fn poll_work(&mut self, context: &mut Context<'_>, input: &mut ReadHalf) -> Poll<Result<(), Closed>> {
        if self.conn.poll_woken(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        if !self.wants_input {
            return Poll::Pending;
        }
        if self.first_input == FirstInput::Awaited && input.socket().poll_read_ready(context).is_ready() {
            self.first_input = FirstInput::Unread;
            return Poll::Ready(Ok(()));
        }
        self.poll_receive(context, input)
    }

    /// Reads input and handles every complete frame in it. Data is read only when it can be handled
    /// immediately, so a future that calls this is cancel safe.
    ///
    /// Uses `poll_read`, which infers from a short read that the socket is drained and so saves a system
    /// call.
    fn poll_receive(&mut self, context: &mut Context<'_>, input: &mut ReadHalf) -> Poll<Result<(), Closed>> {
        ready!(self.core.memory.credit.poll_available(context));
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            let read = ready!(Pin::new(&mut *input).poll_read(context, &mut buffer));
            Poll::Ready(match (read, buffer.filled()) {
                (Err(error), _) => Err(Closed::Socket(error)),
                (Ok(()), []) => Err(Closed::ByClient),
                (Ok(()), bytes) => self.handle_input(bytes),
            })
        })
    }

    fn handle_input(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        self.core.stats.bytes_received_count.add(bytes.len() as u64);
        // The kernel enlarges the receive buffer of a client that sends much.
        self.core.memory.credit.spend(bytes.len());
        if self.stage == Stage::AwaitingConnect
            && !self.xid64.negotiate(self.core, self.conn, &mut self.read_ahead, bytes)
        {
            self.stage = Stage::Closing;
            return Ok(());
        }
        let bytes = &*self.xid64.narrow(bytes);
        let now = std::time::Instant::now();
        self.conn.record_activity(self.core.clock.at(now));
        self.spinner.record_input(self.conn.id(), now);
        (self.last_heard, self.allowance.is_silent) = (now, false);
        if self.wait.is_paused() {
            self.read_ahead.push(bytes);
            self.answer_pings_if_delayed();
            return Ok(());
        }
        {
            let mut outbox = self.conn.outbox();
            // Stop other threads from writing to the socket directly, so that no reply is sent before its
            // request has been counted in the statistics.
            outbox.task_is_idle = false;
            if outbox.bytes.is_empty() {
                swap_with_spare(&mut outbox.bytes);
            }
        }
        if self.read_ahead.is_empty() {
            let used = self.consume(bytes, now, false)?;
            self.read_ahead.push(&bytes[used..]);
        } else {
            self.read_ahead.push(bytes);
            self.consume_ahead(false)?;
        }
        self.answer_pings_if_delayed();
        Ok(())
    }

    fn consume_ahead(&mut self, has_turn: bool) -> Result<(), Closed> {
        let mut ahead =
            std::mem::replace(&mut self.read_ahead, ReadAheadBuffer::new(&self.core.admission.read_ahead));
        ahead.handle(|bytes| self.consume(bytes, std::time::Instant::now(), has_turn))?;
        self.read_ahead = ahead;
        Ok(())
    }

    /// Handles the complete frames in `bytes` and returns the number of bytes consumed. With `has_turn`, the
    /// first batch of requests is the connection's turn.
    fn consume(
        &mut self,
        bytes: &[u8],
        now: std::time::Instant,
        mut has_turn: bool,
    ) -> Result<usize, Closed> {
        let mut used = 0;
        if self.stage == Stage::AwaitingConnect {
            if let Some(word) = four_letter::recognize(bytes) {
                if !four_letter::respond(self.core, self.conn, word, &bytes[4..]) {
                    return Ok(0);
                }
                self.stage = Stage::Closing;
                return Ok(bytes.len());
            }
            match client_port::recognize(bytes) {
                Some(true) => return Err(Closed::Http(bytes.to_vec())),
                Some(false) => {}
                None => return Ok(0),
            }
            let Some((frame, rest)) = self.split(bytes)? else { return Ok(0) };
            if let Some(time) = handshake::leader_expected_within(self.core) {
                self.wait = Wait::Leader(Instant::now() + time);
                return Ok(0);
            }
            self.wait = Wait::Nothing;
            self.stage = handshake::connect(self.core, self.conn, frame)?;
            used = bytes.len() - rest.len();
        }
        while self.stage == Stage::Serving {
            if let Some(long) = &mut self.skipped {
                let skipped = long.remaining.min(bytes.len() - used);
                used += skipped;
                long.remaining -= skipped;
                if long.remaining > 0 {
                    break;
                }
                long.refuse(self.core, self.conn);
                self.skipped = None;
            }
            let mut end = bytes.len();
            let (has_turn, held) = (std::mem::take(&mut has_turn), self.wait.end());
            if has_turn {
                end = used + self.turns.len(self.core, &bytes[used..]);
            } else if held.is_none()
                && self.turns.must_wait(self.core, self.conn, &bytes[used..], self.millis(now))
            {
                self.wait = Wait::Paused(Pause::Turn { ask_at: None });
                break;
            }
            let waited = held.as_ref().map_or(Duration::ZERO, ThrottleGuard::waited);
            let handled = match admit::handle_requests(
                self.core,
                self.conn,
                &mut self.login,
                &mut self.allowance,
                &bytes[used..end],
                now,
                waited,
            ) {
                Err(Closed::ProtocolError(why)) => {
                    // Earlier requests are done or in flight, and the client must still get their replies.
                    self.conn.outbox().closing = true;
                    self.protocol_error = Some(why);
                    self.stage = Stage::Closing;
                    return Ok(bytes.len());
                }
                handled => handled?,
            };
            if has_turn {
                let is_waiting = self.conn.outbox().gate.is_waiting();
                self.turns.end(self.core, &bytes[used..used + handled.used], is_waiting, now);
            }
            used += handled.used;
            self.wait = match handled.next {
                // Queue for the next turn before this one ends, so that the connection's group loses no round.
                AfterBatch::Read if end < bytes.len() => continue,
                AfterBatch::Read => break,
                AfterBatch::Skip(long) => {
                    self.skipped = Some(long);
                    continue;
                }
                AfterBatch::Close => {
                    self.stage = Stage::Closing;
                    break;
                }
                AfterBatch::Pause => Wait::Paused(Pause::OutputOnly),
                AfterBatch::Hold(hold) => Wait::Paused(Pause::for_limit(hold, Instant::now())),
                // Keep the original start time if the requests were already being delayed.
                AfterBatch::Wait => {
                    Wait::Throttler(held.unwrap_or_else(|| self.core.admission.throttler.hold()))
                }
            };
            break;
        }
        Ok(used)
    }

    /// Returns `now` in milliseconds. The time of the last activity is cheaper, but stops at the end of input.
    #[inline]
    fn millis(&self, now: std::time::Instant) -> u64 {
        if self.input_closed { self.core.clock.at(now).millis() } else { self.conn.last_activity_ms() }
    }

    /// Returns whether the requests that the throttler is delaying should be dropped as stale
    /// (`request_throttle_drop_stale`). They are stale if the client has disconnected or its session has
    /// timed out. A request to close the session is never stale.
    fn is_stale(&self, stream: &TcpStream) -> bool {
        let config = self.core.live.config();
        let requests = &config.requests;
        let (Wait::Throttler(held), true) = (&self.wait, requests.throttle.drop_stale) else { return false };
        let timeout = Duration::from_millis(u64::try_from(self.conn.timeout_ms()).unwrap_or(0));
        let late = requests.stale_latency_check && held.waited() > timeout;
        (late || requests.stale_connection_check && has_peer_closed(stream))
            && !self.next_request_closes_session()
    }

    /// Returns whether the first throttled request closes the session.
    fn next_request_closes_session(&self) -> bool {
        let Ok(Some((frame, _))) = self.split(self.read_ahead.rest()) else { return false };
        let header = RequestHeader::decode(&mut Reader::with_limit(frame, self.core.rules.field_limit()));
        header.is_ok_and(|header| header.op == OpCode::CloseSession.code())
    }

    fn split<'b>(&self, bytes: &'b [u8]) -> Result<Option<zabra_proto::SplitFrame<'b>>, Closed> {
        zabra_proto::split_frame(bytes, self.core.rules.limits.frame_len_max)
            .map_err(|error| Closed::ProtocolError(error.to_string()))
    }
}
