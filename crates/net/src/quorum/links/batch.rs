//! Collects outgoing packets, so that locks are taken once per link and batch instead of once per packet.

use std::mem;
use std::sync::Arc;

use zabra_proto::{PacketKind, QuorumPacket};
use zabra_zab::LinkId;

use super::Inner;
use super::backlog::Backlog;
use super::queue::{BUFFER_LEN_MAX, Queue};

/// Packets that have been encoded, but are not in their links' send queues yet.
///
/// Call [`Self::submit`] before closing a link or queuing anything else on it. Dropping the batch also submits
/// it.
#[derive(Debug)]
pub struct Batch<'a> {
    inner: &'a Inner,
    /// The open links that this batch has looked up, sorted by id.
    links: Vec<Outgoing>,
}

#[derive(Debug)]
struct Outgoing {
    link: LinkId,
    queue: Arc<Queue>,
    bytes: Vec<u8>,
    packets: u64,
}

impl<'a> Batch<'a> {
    pub(super) fn new(inner: &'a Inner) -> Self {
        Self { inner, links: Vec::new() }
    }

    /// Returns whether a quorum connection is open. Inputs from a closed connection must not reach the Zab
    /// state machine.
    #[inline]
    pub fn is_open(&mut self, link: LinkId) -> bool {
        self.outgoing(link).is_some()
    }

    /// Adds a packet, or drops it if the link is closed.
    #[inline]
    pub fn send(&mut self, link: LinkId, packet: &QuorumPacket) {
        let inner = self.inner;
        let Some(outgoing) = self.outgoing(link) else { return };
        if packet.kind == PacketKind::UpToDate {
            outgoing.queue.resume_purge();
        }
        if outgoing.packets == 0 {
            match outgoing.queue.take_buffer() {
                Some(buffer) => outgoing.bytes = buffer,
                None if outgoing.add_to_backlog(inner, packet) => return,
                None => {}
            }
        }
        outgoing.queue.encode(packet, &mut outgoing.bytes);
        outgoing.packets += 1;
        // Only the queue enforces the limit on unsent bytes, so do not hold much outside of it.
        if outgoing.bytes.len() > BUFFER_LEN_MAX {
            outgoing.submit(inner);
        }
    }

    /// Queues the packets, to be sent in order by the next [`Links::flush`](super::Links::flush).
    pub fn submit(&mut self) {
        for mut outgoing in self.links.drain(..) {
            outgoing.submit(self.inner);
        }
    }

    #[inline]
    fn outgoing(&mut self, link: LinkId) -> Option<&mut Outgoing> {
        match self.links.binary_search_by_key(&link, |outgoing| outgoing.link) {
            Ok(at) => self.links.get_mut(at),
            Err(at) => self.look_up(link, at),
        }
    }

    #[cold]
    fn look_up(&mut self, link: LinkId, at: usize) -> Option<&mut Outgoing> {
        let queue = Arc::clone(&self.inner.links.lock().get(&link)?.queue);
        self.links.insert(at, Outgoing { link, queue, bytes: Vec::new(), packets: 0 });
        self.links.get_mut(at)
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.submit();
    }
}

impl Outgoing {
    /// Returns false if the packet must be queued in memory instead.
    #[cold]
    fn add_to_backlog(&self, inner: &Inner, packet: &QuorumPacket) -> bool {
        if inner.history.is_disk_low() {
            self.queue.end_if_backlogged();
            return false;
        }
        let begin = || {
            let purge_suspension = inner.history.suspend_purge();
            Backlog::new(inner.flushed(), purge_suspension)
        };
        if self.queue.push_to_backlog(packet, begin) {
            inner.queues_to_flush.lock().push(Arc::clone(&self.queue));
        }
        true
    }

    fn submit(&mut self, inner: &Inner) {
        if self.packets > 0 && self.queue.push(mem::take(&mut self.bytes), mem::take(&mut self.packets)) {
            inner.queues_to_flush.lock().push(Arc::clone(&self.queue));
        }
    }
}
