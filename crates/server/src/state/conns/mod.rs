//! The table of client connections, and the per-connection state that other threads can access.
//!
//! Each connection has a task that owns its socket ([`crate::conn`]). Other threads append replies to the
//! connection's [`Outbox`] and wake that task. If the replies are short and the task is idle, they write them
//! to the socket themselves.

mod conn_auth;
mod endpoints;
mod lease;
mod socket_flush;

use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use atomic_waker::AtomicWaker;
use parking_lot::{Mutex, MutexGuard, RwLock};
use zabra_auth::{ip_identity, toggle_password_mask};
use zabra_config::PasswordMask;
use zabra_net::transport::WriteHalf;
use zabra_node::{Admissions, ConnId, Dialect, Gate, GateToken, QueuedRead, SharedDataInsert};
use zabra_system::Clock;
use zabra_types::{Identity, Now, SessionId, SessionPassword};
use zabra_zab::Lease;

use self::conn_auth::ConnAuth;
pub(crate) use self::endpoints::{Endpoints, ListedPort};
use self::lease::SharedLease;
pub(crate) use self::socket_flush::{ConnsToFlush, FlushWorker, Flusher};

/// A faster reply makes no difference to a session's expiry.
const SLOW_ANSWER_MS: u64 = 20;

/// The maximum number of bytes that the thread producing replies writes to a client's socket itself. Longer
/// output takes time to copy, so the connection's async task sends it instead.
const DIRECT_SEND_LEN_MAX: usize = 16 * 1024;

/// The limit on a connection's unsent replies, in bytes. Once it is reached, the server delays the client's
/// further requests until the client reads some replies. The last reply may exceed the limit.
const UNSENT_LEN_MAX: usize = 256 * 1024;

/// The limit on the estimated bytes of replies that a connection cannot send until its in-flight writes
/// complete. At the limit, the connection's further requests also wait for those writes.
pub(crate) const RESERVED_LEN_MAX: usize = 4 * 1024 * 1024;

/// The minimum number of bytes reserved for each pending request and its future reply.
pub(crate) const RESERVATION_LEN_MIN: usize = 256;

/// The limit on a connection's unsent watch events, in bytes. At the limit, the server closes the connection.
/// The client then reconnects, re-registers its watches and gets one event for each change it missed.
const UNSENT_EVENTS_LEN_MAX: usize = 16 * 1024 * 1024;

/// The buffer capacity in bytes that an idle connection may keep.
pub(crate) const IDLE_CAPACITY: usize = 1024;

/// Identifies one of the two client ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ClientPortKind {
    /// The port configured by `clientPort`.
    Plain,
    /// The TLS port configured by `secureClientPort`.
    Secure,
}

impl ClientPortKind {
    /// Returns the configuration key that sets this port.
    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Plain => "clientPort",
            Self::Secure => "secureClientPort",
        }
    }
}

/// A newly accepted client that has not sent a request yet.
#[derive(Clone, Debug)]
pub(crate) struct Incoming {
    /// The client's address.
    pub(crate) remote: SocketAddr,
    /// The port that the client connected to.
    pub(crate) port: ClientPortKind,
    /// The identities established by the connection itself, such as its IP address or certificate.
    pub(crate) identities: Vec<Identity>,
    /// Set if the client must see only masked session passwords.
    pub(crate) password_mask: Option<Arc<PasswordMask>>,
}

impl Incoming {
    /// Creates a client whose only identity is its IP address.
    pub(crate) fn new(remote: SocketAddr, port: ClientPortKind) -> Self {
        Self { remote, port, identities: vec![ip_identity(remote.ip())], password_mask: None }
    }
}

/// The state of a connection that is shared with the rest of the server.
#[derive(Debug)]
pub(crate) struct Conn {
    id: ConnId,
    remote: SocketAddr,
    port: ClientPortKind,
    outbox: Mutex<Outbox>,
    /// Whether the connection's task has been woken since it last checked.
    is_woken: AtomicBool,
    waker: AtomicWaker,
    /// The id of the session attached to this connection, or 0 if there is none yet.
    session: AtomicI64,
    timeout_ms: AtomicI32,
    /// The time of the client's last activity, in milliseconds on the server's clock.
    last_activity_ms: AtomicU64,
    /// Set when the connection must close immediately, discarding unsent data.
    aborted: AtomicBool,
    auth: ConnAuth,
    password_mask: Option<Arc<PasswordMask>>,
    /// The dialect of the client protocol, which the first request decides.
    dialect: OnceLock<Dialect>,
    lease: Arc<SharedLease>,
    needs_lease: AtomicBool,
}

/// The outgoing queue of a client connection: frames that are ready to send, followed by requests that still
/// await a reply.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Encoded frames that the connection's task has not yet taken for sending.
    pub(crate) bytes: Vec<u8>,
    /// Large znode values to send, stored by reference to avoid copying them into the output buffer `bytes`.
    /// Each entry records the offset in that buffer where its value belongs.
    pub(crate) inserts: Vec<SharedDataInsert>,
    /// The number of bytes that the connection's task has taken for sending but not yet written to the
    /// socket.
    pub(crate) taken_len: usize,
    /// The memory in bytes that the connection's task keeps for output that did not fit into the socket.
    pub(crate) stuck_len: usize,
    /// When the socket last accepted large or delayed output, in milliseconds on the server's clock.
    pub(crate) sent_at_ms: u64,
    /// Whether the connection is being closed to free its buffers.
    pub(crate) is_shed: bool,
    /// The number of bytes that watch events occupy in the output buffer.
    pub(crate) events_len: usize,
    /// The estimated total size in bytes of the future replies to this connection's unanswered requests.
    pub(crate) reserved_len: usize,
    /// The queue of requests that are not answered yet. It keeps replies in request order.
    pub(crate) gate: Gate,
    /// The namespaces that the connection is known to be allowed to read.
    pub(crate) admissions: Admissions,
    /// Whether to close the connection once `bytes` has been sent and no request is pending.
    pub(crate) closing: bool,
    /// The socket's write half. `None` before the connection's task starts and after it ends.
    pub(crate) stream: Option<WriteHalf>,
    /// Whether the connection's task is only waiting for new requests and has no unsent output. If so,
    /// another thread may write replies directly to the socket without waking the task.
    pub(crate) task_is_idle: bool,
    /// The connection's statistics, as shown by the `cons` four-letter word.
    pub(crate) stats: ConnStats,
}

impl Outbox {
    /// Returns whether the connection has so many bytes of unsent or pending replies that its new requests
    /// must wait.
    pub(crate) fn is_full(&self) -> bool {
        self.unsent_len() >= UNSENT_LEN_MAX || self.reserved_len >= RESERVED_LEN_MAX
    }

    /// Returns the number of bytes that the socket has not accepted yet, including large znode values.
    #[inline]
    pub(crate) fn unsent_len(&self) -> usize {
        self.taken_len + self.bytes.len() + inserts_len(&self.inserts)
    }

    /// Adds an in-flight write or `sync` of `request_len` bytes to the queue of pending requests.
    pub(crate) fn push_write(&mut self, request_len: usize) -> GateToken {
        // A write's data is not part of its reply. Still reserve a fraction of its size, so that one client
        // cannot pile up large writes in the log queue.
        self.reserve_reply(RESERVATION_LEN_MIN + request_len / 16);
        self.gate.push_write()
    }

    /// Queues a read request that must wait for an earlier write on this connection. `reply_len` is the
    /// estimated size of the read's reply.
    pub(crate) fn push_read(&mut self, read: QueuedRead, reply_len: usize) {
        self.reserve_reply(RESERVATION_LEN_MIN + read.body.len() + reply_len);
        self.gate.push_read(read);
    }

    pub(crate) fn reserve_reply(&mut self, len: usize) {
        if !self.gate.is_waiting() {
            self.reserved_len = 0;
        }
        self.reserved_len += len;
    }

    /// Appends a watch event. Returns false if the client has so many unread events that it should be
    /// disconnected.
    pub(crate) fn push_event(&mut self, frame: &[u8]) -> bool {
        self.bytes.extend_from_slice(frame);
        self.events_len += frame.len();
        self.events_len < UNSENT_EVENTS_LEN_MAX
    }

    /// Returns whether any output has not been sent yet.
    pub(crate) fn has_unsent(&self) -> bool {
        self.taken_len > 0 || !self.bytes.is_empty()
    }

    /// Returns the number of output bytes added since offset `start` of the output buffer. The count includes
    /// large znode values that are queued by reference (`inserts`).
    pub(crate) fn len_from(&self, start: usize) -> usize {
        let before = self.inserts.iter().rposition(|insert| insert.at <= start).map_or(0, |last| last + 1);
        self.bytes.len() - start + inserts_len(&self.inserts[before..])
    }

    /// Writes all queued output to the socket if the connection's task is idle and the socket has room.
    /// Returns false if the caller must wake that task to send the output.
    fn send_now(&mut self) -> bool {
        if !self.task_is_idle
            || self.closing
            || self.bytes.len() > DIRECT_SEND_LEN_MAX
            || !self.inserts.is_empty()
        {
            return false;
        }
        let Some(stream) = &self.stream else { return false };
        if !self.bytes.is_empty() {
            match stream.writer().try_write(&self.bytes) {
                Ok(sent) if sent == self.bytes.len() => self.bytes.clear(),
                Ok(sent) => drop(self.bytes.drain(..sent)),
                // The task retries and handles the error if it persists.
                Err(_) => {}
            }
        }
        if self.bytes.is_empty() {
            self.events_len = 0;
            self.bytes.shrink_to(IDLE_CAPACITY);
        }
        self.bytes.is_empty()
    }
}

/// Per-connection statistics, as shown by `cons`.
#[derive(Clone, Debug)]
pub(crate) struct ConnStats {
    /// The time the connection was established, in milliseconds since the Unix epoch.
    pub(crate) established_ms: i64,
    /// Frames received.
    pub(crate) received: u64,
    /// Frames sent.
    pub(crate) sent: u64,
    /// The short name of the last operation answered, such as `GETD`, as `cons` shows it.
    pub(crate) last_op: &'static str,
    /// The xid of the last answered request, ignoring the negative xids of special requests such as pings.
    pub(crate) last_cxid: i32,
    /// The last zxid sent to the client.
    pub(crate) last_zxid: i64,
    /// The time of the last reply.
    pub(crate) last_response: Now,
    /// The latency of the last reply, in milliseconds.
    pub(crate) last_latency_ms: u64,
    /// The minimum latency, or `u64::MAX` before the first reply.
    pub(crate) min_latency_ms: u64,
    /// The maximum latency.
    pub(crate) max_latency_ms: u64,
    /// The sum of all reply latencies.
    pub(crate) total_latency_ms: u64,
    /// The number of replies.
    pub(crate) replies: u64,
}

impl Default for ConnStats {
    fn default() -> Self {
        Self {
            established_ms: Clock::wall().millis(),
            received: 0,
            sent: 0,
            last_op: "NA",
            last_cxid: -1,
            last_zxid: -1,
            last_response: Now::new(Duration::ZERO),
            last_latency_ms: 0,
            min_latency_ms: u64::MAX,
            max_latency_ms: 0,
            total_latency_ms: 0,
            replies: 0,
        }
    }
}

impl ConnStats {
    /// Resets the connection's statistics, as the `crst` four-letter word does.
    pub(crate) fn reset(&mut self) {
        *self = Self { established_ms: self.established_ms, ..Self::default() };
    }

    /// Records a reply. Its latency is recorded separately, with [`Self::record_latency`].
    pub(crate) fn record_reply(&mut self, tag: &'static str, cxid: i32, zxid: i64) {
        self.sent += 1;
        self.last_op = tag;
        if cxid >= 0 {
            self.last_cxid = cxid;
        }
        self.last_zxid = zxid;
    }

    /// Records that `count` replies were completed at `now`, each with the same latency.
    pub(crate) fn record_latency(&mut self, now: Now, latency_ms: u64, count: u64) {
        self.last_response = now;
        self.last_latency_ms = latency_ms;
        self.min_latency_ms = self.min_latency_ms.min(latency_ms);
        self.max_latency_ms = self.max_latency_ms.max(latency_ms);
        self.total_latency_ms += latency_ms * count;
        self.replies += count;
    }
}

impl Conn {
    /// Returns the connection's id, which is unique among open connections.
    pub(crate) fn id(&self) -> ConnId {
        self.id
    }

    /// Returns the client's address.
    pub(crate) fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// Returns the port that the client connected to.
    pub(crate) fn port(&self) -> ClientPortKind {
        self.port
    }

    /// Converts a session password between the server's form and this client's form, in either direction.
    pub(crate) fn convert_password(&self, session: SessionId, password: SessionPassword) -> SessionPassword {
        match &self.password_mask {
            Some(mask) if session != SessionId::NONE => toggle_password_mask(&mask.secret, session, password),
            _ => password,
        }
    }

    /// Returns the attached session, or [`SessionId::NONE`] if there is none yet.
    pub(crate) fn session(&self) -> SessionId {
        SessionId::from_raw(self.session.load(Relaxed))
    }

    /// Returns the negotiated session timeout in milliseconds.
    pub(crate) fn timeout_ms(&self) -> i32 {
        self.timeout_ms.load(Relaxed)
    }

    /// Associates a client session and its timeout with this connection.
    pub(crate) fn attach(&self, session: SessionId, timeout_ms: i32) {
        self.timeout_ms.store(timeout_ms, Relaxed);
        self.session.store(session.raw(), Relaxed);
    }

    /// Locks the connection's outgoing queue. Release the lock quickly, and acquire no other lock while
    /// holding it.
    pub(crate) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock()
    }

    /// Wakes the connection's task, so that it sends pending output or notices a state change.
    pub(crate) fn wake(&self) {
        self.is_woken.store(true, Release);
        self.waker.wake();
    }

    /// Writes the connection's queued output to the socket if that is possible now. Otherwise wakes the
    /// connection's task to send it.
    pub(crate) fn send_or_wake(&self) {
        // An aborted connection sends nothing more.
        let send = |outbox: &mut Outbox| !self.is_aborted() && outbox.send_now();
        if !self.lease.covers(self.leased_timeout_ms()) || !send(&mut self.outbox()) {
            self.wake();
        }
    }

    /// Returns whether the server's lease allows sending to this client. If not, the next lease wakes the
    /// connection's task.
    #[inline]
    pub(crate) fn may_send(&self) -> bool {
        self.lease.covers_or_wait(self.id, self.leased_timeout_ms())
    }

    /// Lets the server reply without a lease, because the client knows that the server is read-only.
    pub(crate) fn waive_lease(&self) {
        self.needs_lease.store(false, Relaxed);
    }

    /// Returns the session timeout that the lease must cover, or 0 if the client needs no lease.
    #[inline]
    fn leased_timeout_ms(&self) -> i32 {
        if self.needs_lease.load(Relaxed) { self.timeout_ms() } else { 0 }
    }

    /// Reads no more requests, and closes the connection once those in flight are answered.
    pub(crate) fn close_when_answered(&self) {
        if self.session() == SessionId::NONE {
            return self.abort();
        }
        self.outbox().closing = true;
        self.wake();
    }

    /// Closes the connection immediately, without sending anything.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, Relaxed);
        self.wake();
    }

    /// Aborts the connection if the client has closed its sending side.
    pub(crate) fn abort_if_client_closed(&self) {
        if self.outbox().stream.as_ref().is_some_and(|stream| stream.has_peer_closed()) {
            self.abort();
        }
    }

    /// Returns whether the connection has been aborted.
    pub(crate) fn is_aborted(&self) -> bool {
        self.aborted.load(Relaxed)
    }

    /// Records activity from the client.
    pub(crate) fn record_activity(&self, now: Now) {
        self.last_activity_ms.store(now.millis(), Relaxed);
    }

    /// Counts a slow reply as activity. The C client sends no pings while it awaits a reply, and trusts its session
    /// from the time of the reply.
    #[inline]
    pub(crate) fn note_answer(&self, now: Now, latency_ms: u64) {
        if latency_ms >= SLOW_ANSWER_MS {
            self.record_activity(now);
        }
    }

    /// Returns the time of the client's last activity.
    pub(crate) fn last_activity(&self) -> Now {
        Now::new(Duration::from_millis(self.last_activity_ms.load(Relaxed)))
    }

    /// Returns the time of the client's last activity, in milliseconds on the server's clock.
    pub(crate) fn last_activity_ms(&self) -> u64 {
        self.last_activity_ms.load(Relaxed)
    }

    /// Waits until the connection is woken.
    pub(crate) async fn woken(&self) {
        std::future::poll_fn(|context| self.poll_woken(context)).await;
    }

    /// Returns `Ready` if the connection has been woken since the last call. Only the connection's task may
    /// call this.
    pub(crate) fn poll_woken(&self, context: &Context<'_>) -> Poll<()> {
        self.waker.register(context.waker());
        let is_woken = self.is_woken.load(Relaxed) && self.is_woken.swap(false, Acquire);
        if is_woken { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Returns the connection's dialect, or `None` before its first request.
    pub(crate) fn dialect(&self) -> Option<Dialect> {
        self.dialect.get().copied()
    }

    /// Sets the connection's dialect, unless it already has one.
    pub(crate) fn set_dialect(&self, dialect: Dialect) {
        self.dialect.get_or_init(|| dialect);
    }

    /// Returns the connection's authenticated identities.
    pub(crate) fn identities(&self) -> Arc<[Identity]> {
        self.auth.identities()
    }

    #[inline]
    pub(crate) fn auth(&self) -> &ConnAuth {
        &self.auth
    }
}

/// The table of open client connections, indexed by connection id. Ids are small integers that are reused
/// after a connection closes.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    slots: RwLock<Slots>,
    lease: Arc<SharedLease>,
}

#[derive(Debug, Default)]
struct Slots {
    conns: Vec<Option<Arc<Conn>>>,
    free: Vec<u32>,
    open: usize,
}

impl Connections {
    pub(super) fn new(clock: Clock, heartbeat_interval: Duration) -> Self {
        Self { slots: RwLock::default(), lease: Arc::new(SharedLease::new(clock, heartbeat_interval)) }
    }

    /// Publishes the server's lease, and wakes the connections that were waiting for one.
    pub(crate) fn set_lease(&self, lease: Lease) {
        self.lease.set(lease).into_iter().filter_map(|id| self.get(id)).for_each(|conn| conn.wake());
    }

    /// Registers a new connection.
    pub(crate) fn open(&self, client: Incoming, now: Now) -> Arc<Conn> {
        let Incoming { remote, port, identities, password_mask } = client;
        let mut slots = self.slots.write();
        let number = slots.free.pop().unwrap_or_else(|| {
            slots.conns.push(None);
            // Memory runs out long before there are `u32::MAX` connections.
            u32::try_from(slots.conns.len() - 1).unwrap_or(u32::MAX)
        });
        let conn = Arc::new(Conn {
            id: ConnId::new(number),
            remote,
            port,
            outbox: Mutex::default(),
            is_woken: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            session: AtomicI64::new(0),
            timeout_ms: AtomicI32::new(0),
            last_activity_ms: AtomicU64::new(now.millis()),
            aborted: AtomicBool::new(false),
            auth: ConnAuth::new(identities),
            password_mask,
            dialect: OnceLock::new(),
            lease: Arc::clone(&self.lease),
            needs_lease: AtomicBool::new(true),
        });
        slots.conns[number as usize] = Some(Arc::clone(&conn));
        slots.open += 1;
        conn
    }

    /// Removes a connection. Its id stays reserved until [`Self::free_id`].
    pub(crate) fn close(&self, id: ConnId) {
        let mut slots = self.slots.write();
        if slots.conns.get_mut(id.get() as usize).and_then(Option::take).is_some() {
            slots.open -= 1;
        }
    }

    /// Allows the id of a closed connection to be reused.
    pub(super) fn free_id(&self, id: ConnId) {
        self.slots.write().free.push(id.get());
    }

    /// Returns the open connection with this id, if there is one.
    pub(crate) fn get(&self, id: ConnId) -> Option<Arc<Conn>> {
        self.slots.read().conns.get(id.get() as usize)?.clone()
    }

    /// Returns whether `conn` is still open. Compares the connection objects rather than their ids, because a
    /// newer connection may have reused the id.
    pub(crate) fn is_open(&self, conn: &Arc<Conn>) -> bool {
        self.slots
            .read()
            .conns
            .get(conn.id.get() as usize)
            .and_then(Option::as_ref)
            .is_some_and(|open| Arc::ptr_eq(open, conn))
    }

    /// Returns all open connections.
    pub(crate) fn all(&self) -> Vec<Arc<Conn>> {
        self.slots.read().conns.iter().flatten().cloned().collect()
    }

    /// Returns the number of open connections.
    pub(crate) fn len(&self) -> usize {
        self.slots.read().open
    }
}

/// Returns the total size of `inserts` in bytes.
pub(crate) fn inserts_len(inserts: &[SharedDataInsert]) -> usize {
    inserts.iter().map(|insert| insert.data.len()).sum()
}

#[cfg(test)]
pub(super) mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use zabra_net::transport::Stream;

    /// Creates a test connection that is marked as idle. Returns the connection and the client's end of its
    /// socket.
    pub(crate) async fn connected(conns: &Connections) -> (Arc<Conn>, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, remote) = listener.accept().await.unwrap();
        let conn = conns.open(Incoming::new(remote, ClientPortKind::Plain), Now::new(Duration::ZERO));
        stream.writable().await.unwrap();
        let (input, output) = Stream::plain(stream).into_split();
        drop(input);
        *conn.outbox() = Outbox { stream: Some(output), task_is_idle: true, ..Outbox::default() };
        (conn, client)
    }

    /// Returns whether the connection's task has received a wake-up since this function was last called.
    pub(crate) async fn was_woken(conn: &Conn) -> bool {
        let mut woken = std::pin::pin!(conn.woken());
        std::future::poll_fn(|context| Poll::Ready(woken.as_mut().poll(context).is_ready())).await
    }

    #[tokio::test]
    async fn reply_is_written_directly_when_connection_task_is_idle() {
        let (conn, mut client) = connected(&Connections::default()).await;
        conn.outbox().bytes.extend_from_slice(b"reply");
        conn.send_or_wake();
        assert!(!was_woken(&conn).await);
        assert!(conn.outbox().bytes.is_empty());
        let mut got = [0; 5];
        client.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"reply");
    }

    #[tokio::test]
    async fn connection_task_is_woken_when_direct_write_is_not_possible() {
        type Change = fn(&mut Outbox);
        let cases: [(&str, Change); 4] = [
            ("has bytes of its own to send first", |outbox| outbox.task_is_idle = false),
            ("is to close behind the reply", |outbox| outbox.closing = true),
            ("has a long reply", |outbox| outbox.bytes = vec![0; DIRECT_SEND_LEN_MAX]),
            ("has ended", |outbox| outbox.stream = None),
        ];
        for (name, change) in cases {
            let (conn, _client) = connected(&Connections::default()).await;
            change(&mut conn.outbox());
            conn.outbox().bytes.push(1);
            let before = conn.outbox().bytes.len();
            conn.send_or_wake();
            assert!(was_woken(&conn).await, "{name}");
            assert_eq!(conn.outbox().bytes.len(), before, "{name}");
        }
    }

    #[tokio::test]
    async fn unsent_remainder_of_direct_write_is_left_to_connection_task() {
        let (conn, mut client) = connected(&Connections::default()).await;
        let mut made = Vec::new();
        while !was_woken(&conn).await {
            let reply: Vec<u8> =
                (made.len()..made.len() + DIRECT_SEND_LEN_MAX).map(|i| (i % 251) as u8).collect();
            conn.outbox().bytes.extend_from_slice(&reply);
            made.extend_from_slice(&reply);
            conn.send_or_wake();
        }
        let rest = std::mem::take(&mut conn.outbox().bytes);
        assert!(!rest.is_empty());
        drop(conn.outbox().stream.take());
        let mut got = Vec::new();
        client.read_to_end(&mut got).await.unwrap();
        got.extend_from_slice(&rest);
        assert!(got == made, "{} of {} bytes", got.len(), made.len());
    }
}
