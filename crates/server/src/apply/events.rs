//! Delivery of watch events to the connections' output buffers.

use std::sync::Arc;

use tracing::warn;
use zabra_node::{ConnId, Deliver};
use zabra_types::{EventType, Identity};

use crate::state::Core;
use crate::state::conns::ConnsToFlush;

/// Appends watch events to the connections' output buffers and records which connections must be flushed.
pub(crate) struct Delivery<'a> {
    core: &'a Core,
    touched: &'a mut ConnsToFlush,
    frames: u64,
    bytes: u64,
}

impl<'a> Delivery<'a> {
    /// Creates a `Delivery` for the watch events that one transaction triggers.
    pub(crate) fn new(core: &'a Core, touched: &'a mut ConnsToFlush) -> Self {
        Self { core, touched, frames: 0, bytes: 0 }
    }
}

impl Deliver for Delivery<'_> {
    fn identities(&self, conn: ConnId) -> Option<Arc<[Identity]>> {
        self.core.conns.get(conn).map(|conn| conn.identities())
    }

    fn deliver(&mut self, conn: ConnId, frame: &[u8]) {
        let Some(conn) = self.core.conns.get(conn) else { return };
        {
            let mut outbox = conn.outbox();
            outbox.stats.sent += 1;
            if !outbox.push_event(frame) && !conn.is_aborted() {
                warn!(
                    client = %conn.remote(), session = %conn.session(),
                    "closing a connection whose client has left too many events unread; its session remains valid"
                );
                conn.abort();
            }
        }
        self.frames += 1;
        // As in all other statistics, exclude the length prefix.
        self.bytes += frame.len().saturating_sub(4) as u64;
        self.touched.add_event(conn);
    }

    fn fired(&mut self, event: EventType, watches: usize) {
        self.core.stats.fired(event).record(watches as u64);
    }
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        if self.frames > 0 {
            self.core.stats.packets_sent.add(self.frames);
            self.core.stats.watch_bytes.add(self.bytes);
        }
    }
}
