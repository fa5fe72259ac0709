//! The output that a connection's task has taken from the shared [`Outbox`], until the socket has accepted it.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;
use zabra_net::transport::{Writer, limit_unsent, unlimit_unsent};

use super::buffers::{SPARE_CAPACITY_MAX, keep_spare, swap_with_spare};
use super::send_buffer::SendBuffer;
use super::xid64::Xid64;
use crate::state::Core;
use crate::state::conns::{Conn, IDLE_CAPACITY, Outbox};
use crate::state::memory::LARGE_TRANSFER_LEN;

/// The output in KiB from which a client counts as a bulk reader. The sockets of a client that reads nothing take less.
const BULK_KIB: u16 = 1024;

/// The state of a connection's [`Outbox`] when its task last checked it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// Whether so many replies are unsent or pending that further requests must wait.
    pub(super) is_full: bool,
    pub(super) has_requests_in_flight: bool,
}

/// The sending side of a connection's task.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// The bytes that are being written. Its buffers are swapped with those of the outbox, so that both are reused.
    sending: SendBuffer,
    /// Whether the connection is closed once `sending` is sent.
    is_last: bool,
    /// The time at which the client stopped reading. `None` if all of `sending` has been written.
    stuck_since: Option<Instant>,
    /// Whether the next write is attempted even if the OS has not reported the socket as writable.
    force_next_write: bool,
    /// Whether the output in the outbox is waiting for the server's lease.
    awaits_lease: bool,
    /// The KiB that the socket has accepted, without small writes.
    sent_kib: u16,
    /// Whether the socket's limit on unsent bytes is lifted.
    is_unlimited: bool,
    pub(super) backlog: Backlog,
}

impl Output {
    /// Returns whether all output that was taken from the outbox has been written.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.sending.is_empty()
    }

    /// Returns whether no output waits for the socket or for a lease.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.is_empty() && !self.awaits_lease
    }

    /// Returns for how long the client has read nothing, or `None` if no output is left for it to read.
    #[inline]
    pub(super) fn stuck_for(&self) -> Option<Duration> {
        self.stuck_since.map(|since| since.elapsed())
    }

    pub(super) fn force_next_write(&mut self) {
        self.force_next_write = true;
    }

    /// Takes the next output from `outbox`, if the previous output is written and the lease allows it, and updates
    /// [`Self::backlog`]. `is_last` says that no more output will follow.
    #[inline]
    pub(super) fn refill(
        &mut self,
        core: &Core,
        conn: &Conn,
        outbox: &mut Outbox,
        xid64: &mut Xid64,
        is_last: bool,
    ) {
        if self.sending.is_empty() {
            // The last output needs no lease, because the client sees the close right after it.
            let has_output = !outbox.bytes.is_empty();
            if has_output && !is_last && !conn.may_send() {
                self.awaits_lease = true;
            } else if has_output {
                // The C client sends no pings while it awaits replies. Watch events are no sign of life.
                if std::mem::take(&mut self.awaits_lease) && outbox.bytes.len() > outbox.events_len {
                    conn.record_activity(core.clock.now());
                }
                xid64.widen(&mut outbox.bytes, &mut outbox.inserts);
                self.sending.swap_in(&mut outbox.bytes, &mut outbox.inserts);
                outbox.events_len = 0;
                self.is_last = is_last;
            } else if outbox.bytes.capacity() > IDLE_CAPACITY {
                swap_with_spare(&mut outbox.bytes);
            }
        }
        outbox.taken_len = self.sending.len();
        let has_requests_in_flight = outbox.gate.is_waiting();
        if !has_requests_in_flight {
            outbox.reserved_len = 0;
        }
        self.backlog = Backlog { is_full: outbox.is_full(), has_requests_in_flight };
    }

    /// Writes as much as the socket accepts without blocking.
    #[inline]
    pub(super) fn write(&mut self, core: &Core, conn: &Conn, writer: Writer<'_>) -> io::Result<Written> {
        if self.sent_kib >= BULK_KIB {
            self.adjust_unsent_limit(core, writer);
        }
        let probes = std::mem::take(&mut self.force_next_write);
        let sent = self
            .sending
            .send(|slices| if probes { writer.probe(slices) } else { writer.try_write_vectored(slices) })?;
        self.sent_kib = self.sent_kib.saturating_add(u16::try_from(sent >> 10).unwrap_or(u16::MAX));
        if self.sending.is_empty() {
            if self.stuck_since.take().is_some() || sent >= LARGE_TRANSFER_LEN {
                report(core, conn, sent, 0);
            }
            let buffer = self.sending.finish();
            keep_spare(&core.listing_buffer, buffer);
            buffer.shrink_to(IDLE_CAPACITY);
            return Ok(Written::All { is_last: self.is_last });
        }
        // Copying the rest of a very long reply would cost more than sending it to a client that is reading.
        if (sent == 0 || self.sending.len() <= SPARE_CAPACITY_MAX)
            && let Some(mut spare) = self.sending.shrink_to_unsent()
        {
            keep_spare(&core.listing_buffer, &mut spare);
        }
        report(core, conn, sent, self.sending.own_len());
        let has_client_read = sent > 0 && self.stuck_since.is_some();
        if sent > 0 || self.stuck_since.is_none() {
            self.stuck_since = Some(Instant::now());
        }
        Ok(Written::Part { has_client_read })
    }

    /// Gives a bulk reader the kernel's whole send buffer while there is memory for it.
    fn adjust_unsent_limit(&mut self, core: &Core, writer: Writer<'_>) {
        let has_room = core.memory.has_socket_room.load(Relaxed);
        match (std::mem::replace(&mut self.is_unlimited, has_room), has_room) {
            (false, true) => unlimit_unsent(writer.socket()),
            (true, false) => limit_unsent(writer.socket()),
            _ => {}
        }
    }
}

/// Informs the memory guard that the socket has accepted `sent` bytes, and that the rest takes `stuck_len` bytes.
fn report(core: &Core, conn: &Conn, sent: usize, stuck_len: usize) {
    let mut outbox = conn.outbox();
    let before = std::mem::replace(&mut outbox.stuck_len, stuck_len);
    if sent > 0 || before == 0 {
        outbox.sent_at_ms = core.clock.now().millis();
    }
    drop(outbox);
    core.memory.credit.spend(sent + stuck_len.saturating_sub(before));
}

/// The result of [`Output::write`].
pub(super) enum Written {
    /// Nothing is left. `is_last` says that the connection must now be closed.
    All { is_last: bool },
    /// The socket is full. `has_client_read` says that it was full before, and has accepted more since then.
    Part { has_client_read: bool },
}
