//! Registers a client's connection, runs its [task](super::task), and closes it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tracing::{debug, info};
use zabra_net::http::serve_once;
use zabra_net::transport::{ReadHalf, Stream, WriteHalf};

use super::buffers::SCRATCH;
use super::closed::{Closed, note_closed};
use super::task::run;
use crate::operator::admin::{client_port, sasl};
use crate::revocation;
use crate::state::Core;
use crate::state::admission::ConnectionPermit;
use crate::state::conns::{Conn, Incoming};

/// The time allowed for a closing connection to send its remaining output.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time that a socket waits to be closed during a connection storm. New connections wait behind it.
const CLOSE_WAIT_MAX: Duration = Duration::from_millis(500);

/// Registers a client's connection, and returns the future that serves it until it closes.
///
/// Every session keeps that future in memory. An `async fn` would keep two copies of each argument in it.
pub(crate) fn serve(
    core: Arc<Core>,
    stream: Stream,
    client: Incoming,
    permit: ConnectionPermit,
) -> impl Future<Output = ()> {
    let conn = core.conns.open(client, core.clock.now());
    revocation::check(&core, &conn);
    let (mut input, output) = stream.into_split();
    async move {
        let opened = SharedWriteGuard::new(&conn, output);
        let closed = run(&core, &conn, &mut input).await;
        close(&core, &conn, closed, input, opened, permit).await;
    }
}

/// Unregisters a connection whose task has ended, and closes its socket or serves its HTTP request.
async fn close(
    core: &Arc<Core>,
    conn: &Conn,
    closed: Closed,
    input: ReadHalf,
    opened: SharedWriteGuard<'_>,
    permit: ConnectionPermit,
) {
    unregister(core, conn);
    let remote = conn.remote();
    if let Closed::Http(received) = closed {
        let Some(output) = opened.take() else { return };
        let idle_timeout = core.config.admin.idle_timeout;
        let router = client_port::router(Arc::clone(core), conn.identities());
        let router = sasl::accept_logins(router, Arc::clone(core));
        // Boxed, so that the task of every other connection stays small.
        return Box::pin(serve_once(
            Stream::from_halves(input, output),
            received,
            remote,
            router,
            idle_timeout,
        ))
        .await;
    }
    note_closed(core, conn, &closed);
    // Release the permit before the client sees the close, because it may reconnect immediately.
    drop(permit);
    if matches!(closed, Closed::Finished | Closed::ProtocolErrorAfterFlush(_))
        && let Some(mut output) = opened.take()
    {
        // Shut down only after unregistering, because a client that sees the close may immediately list the
        // connections.
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, output.shutdown()).await;
        if matches!(closed, Closed::ProtocolErrorAfterFlush(_)) {
            // The client may still be sending a large request.
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, read_to_end(input.socket())).await;
        } else {
            discard_input(input.socket());
        }
    }
    if matches!(closed, Closed::ByClient | Closed::Socket(_)) {
        core.fairness.closing.pass(CLOSE_WAIT_MAX).await;
    }
    reset_if_unread(conn, input.socket());
    drop((opened, input));
    core.stats.connection_drop_count.increment();
    match closed {
        Closed::ProtocolError(why) | Closed::ProtocolErrorAfterFlush(why) => {
            core.stats.malformed_requests.increment();
            debug!(client = %remote, session = %conn.session(), why, "closing a connection");
        }
        Closed::Socket(error) => {
            debug!(client = %remote, session = %conn.session(), %error, "a connection failed");
        }
        Closed::Stuck => {
            info!(client = %remote, session = %conn.session(), "closing a connection whose client has stopped reading replies");
        }
        closed @ (Closed::ByClient | Closed::Finished | Closed::ByServer | Closed::Http(_)) => {
            debug!(client = %remote, session = %conn.session(), ?closed, "a connection ended");
        }
    }
}

/// Makes the close discard the socket's buffers. The kernel would keep them for minutes for a client that does not read.
fn reset_if_unread(conn: &Conn, socket: &TcpStream) {
    let outbox = conn.outbox();
    if outbox.is_shed || outbox.stuck_len > 0 {
        let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
    }
}

/// A guard that lets other threads write directly to a client's socket. Dropping the guard revokes that
/// access, regardless of how the connection's task ends.
struct SharedWriteGuard<'a>(&'a Conn);

impl<'a> SharedWriteGuard<'a> {
    fn new(conn: &'a Conn, output: WriteHalf) -> Self {
        conn.outbox().stream = Some(output);
        Self(conn)
    }

    fn take(&self) -> Option<WriteHalf> {
        self.0.outbox().stream.take()
    }
}

impl Drop for SharedWriteGuard<'_> {
    fn drop(&mut self) {
        if let Some(output) = self.take() {
            // Skip the write shutdown. Both directions close together when the read half is dropped.
            output.forget();
        }
    }
}

/// Removes a closed connection from the watch table, the session tracker and the connection table.
pub(super) fn unregister(core: &Core, conn: &Conn) {
    // Discard the queued requests first, so that no queued read can add a watch.
    conn.outbox().gate.clear();
    // Detach the session and remove the connection under one `serving_state` lock, so that no other thread
    // sees a session attached to a closed connection.
    let mut serving_state = core.serving_state.lock();
    serving_state.serving.disconnected(conn.id(), conn.session(), conn.last_activity());
    // The limiter stays locked, so that a change of the rules cannot register the connection again.
    let mut limiter = core.limits.limiter.lock();
    limiter.remove(conn.id());
    core.conns.close(conn.id());
    drop((limiter, serving_state));
    core.stale_watches.discard(&core.db.watches, &core.conns, conn.id());
}

/// Reads and discards input until the client closes the connection.
async fn read_to_end(stream: &TcpStream) {
    while stream.readable().await.is_ok() {
        let read = SCRATCH.with_borrow_mut(|scratch| stream.try_read(scratch));
        match read {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}

/// Discards unread input, such as the newline after a four-letter word. Closing a socket with unread data
/// resets the connection, and the client could lose the last reply.
fn discard_input(stream: &TcpStream) {
    SCRATCH.with_borrow_mut(|scratch| {
        for _ in 0..4 {
            if !matches!(stream.try_read(scratch), Ok(n) if n > 0) {
                return;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_that_every_session_keeps_is_small() {
        fn len_of<F>(_: fn(Arc<Core>, Stream, Incoming, ConnectionPermit) -> F) -> usize {
            size_of::<F>()
        }
        assert!(len_of(serve) <= 1280, "the future has {} bytes", len_of(serve));
    }
}
