//! A client connection without a socket, for tests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::admit::{self, AfterBatch};
use super::handshake::{self, Stage};
use super::send_buffer::SendBuffer;
use crate::state::Core;
use crate::state::conns::{ClientPortKind, Conn, Incoming, Outbox};

/// A test client whose connection is registered with the server but has no socket.
pub(crate) struct Client {
    core: Arc<Core>,
    pub(crate) conn: Arc<Conn>,
}

impl Client {
    /// Opens a connection.
    pub(crate) fn open(core: &Arc<Core>) -> Self {
        let remote = SocketAddr::from(([127, 0, 0, 1], 40_000));
        let conn = core.conns.open(Incoming::new(remote, ClientPortKind::Plain), core.clock.now());
        crate::revocation::check(core, &conn);
        Self { core: Arc::clone(core), conn }
    }

    /// Sends a connect request without its length prefix. Returns whether the connection stays open.
    pub(crate) fn connect(&self, request: &[u8]) -> bool {
        handshake::connect(&self.core, &self.conn, request).is_ok_and(|stage| stage != Stage::Closing)
    }

    /// Sends complete frames. Returns whether the connection accepts more requests.
    pub(crate) fn send(&self, frames: &[u8]) -> bool {
        self.conn.record_activity(self.core.clock.now());
        let handled = admit::handle_requests(
            &self.core,
            &self.conn,
            &mut None,
            &mut Default::default(),
            frames,
            Instant::now(),
            Duration::ZERO,
        );
        handled.is_ok_and(|handled| !matches!(handled.next, AfterBatch::Close))
    }

    /// Takes the pending output. Also returns whether the server would close the connection, either
    /// immediately or after sending that output.
    pub(crate) fn take_output(&self) -> (Vec<u8>, bool) {
        let mut outbox = self.conn.outbox();
        let closes = outbox.closing && !outbox.gate.is_waiting() || self.conn.is_aborted();
        let mut sending = SendBuffer::default();
        let Outbox { bytes, inserts, .. } = &mut *outbox;
        sending.swap_in(bytes, inserts);
        let mut sent = Vec::new();
        let all = sending.send(|slices| {
            slices.iter().for_each(|slice| sent.extend_from_slice(slice));
            Ok(slices.iter().map(|slice| slice.len()).sum())
        });
        all.expect("writing to a vector cannot fail");
        (sent, closes)
    }

    /// Simulates the end of the connection's task.
    pub(crate) fn close(&self) {
        super::lifecycle::unregister(&self.core, &self.conn);
    }
}
