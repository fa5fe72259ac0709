//! Buffers client requests that have been read from the socket but cannot be processed yet.
//!
//! A client that alternates between writing and reading would deadlock if the server stopped reading because
//! of unread replies. The server therefore keeps reading requests, up to a limit. Each connection has a small
//! private allowance and can borrow more from a shared budget. Many slow clients cost little each, and a few
//! clients with deep pipelines still make progress.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::state::conns::IDLE_CAPACITY;

/// The number of bytes of unprocessed requests that each connection may buffer without using the shared
/// memory budget.
const PRIVATE_LEN_MAX: usize = 256 * 1024;

/// The number of bytes that a connection reserves at a time from the shared budget for buffering requests.
const BORROW_STEP: usize = 1024 * 1024;

/// The read-ahead budget shared by all connections.
#[derive(Debug)]
pub(crate) struct ReadAheadBudget(AtomicUsize);

impl ReadAheadBudget {
    /// Creates a budget of `len` bytes for the requests beyond each connection's own allowance.
    pub(super) fn new(len: usize) -> Self {
        Self(AtomicUsize::new(len))
    }

    fn take(&self, len: usize) -> bool {
        self.0.try_update(Relaxed, Relaxed, |left| left.checked_sub(len)).is_ok()
    }

    fn give_back(&self, len: usize) {
        self.0.fetch_add(len, Relaxed);
    }
}

/// Received bytes that are not handled yet: a partial frame, or requests that must wait.
#[derive(Debug)]
pub(crate) struct ReadAheadBuffer<'a> {
    bytes: Vec<u8>,
    /// The number of bytes at the start of `bytes` that are already handled.
    handled: usize,
    /// The number of unhandled bytes that have been searched for pings.
    searched: usize,
    shared: &'a ReadAheadBudget,
    /// The number of bytes borrowed from the shared budget.
    borrowed: usize,
}

impl<'a> ReadAheadBuffer<'a> {
    /// Creates an empty buffer.
    pub(crate) fn new(shared: &'a ReadAheadBudget) -> Self {
        Self { bytes: Vec::new(), handled: 0, searched: 0, shared, borrowed: 0 }
    }

    /// Returns the unhandled bytes.
    pub(crate) fn rest(&self) -> &[u8] {
        &self.bytes[self.handled..]
    }

    /// Returns whether there are no unhandled bytes.
    pub(crate) fn is_empty(&self) -> bool {
        self.rest().is_empty()
    }

    /// Appends received bytes.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the unhandled bytes that have not been searched for pings.
    pub(crate) fn unsearched(&self) -> &[u8] {
        &self.rest()[self.searched..]
    }

    /// Marks the first `len` bytes of [`Self::unsearched`] as searched.
    pub(crate) fn mark_searched(&mut self, len: usize) {
        self.searched += len;
    }

    /// Replaces the first `len` bytes of [`Self::unsearched`] with `kept`, which count as searched.
    pub(crate) fn replace_unsearched(&mut self, len: usize, kept: &[u8]) {
        let start = self.handled + self.searched;
        self.bytes.splice(start..start + len, kept.iter().copied());
        self.searched += kept.len();
    }

    /// Returns whether more bytes may be read, borrowing from the shared budget if necessary.
    pub(crate) fn has_room(&mut self) -> bool {
        let len = self.rest().len();
        while len >= PRIVATE_LEN_MAX + self.borrowed {
            if !self.shared.take(BORROW_STEP) {
                return false;
            }
            self.borrowed += BORROW_STEP;
        }
        true
    }

    /// Passes the unhandled bytes to `handle`, which returns how many it consumed.
    pub(crate) fn handle<E>(&mut self, handle: impl FnOnce(&[u8]) -> Result<usize, E>) -> Result<(), E> {
        let used = handle(self.rest())?;
        self.handled += used;
        self.searched = self.searched.saturating_sub(used);
        let len = self.rest().len();
        // Compact only when no more bytes remain than were consumed, so that each byte is moved about once.
        if len <= self.handled {
            self.bytes.drain(..std::mem::take(&mut self.handled));
        }
        if len == 0 {
            self.bytes.shrink_to(IDLE_CAPACITY);
        }
        while self.borrowed > 0 && len + BORROW_STEP <= PRIVATE_LEN_MAX + self.borrowed {
            self.borrowed -= BORROW_STEP;
            self.shared.give_back(BORROW_STEP);
        }
        Ok(())
    }
}

impl Drop for ReadAheadBuffer<'_> {
    fn drop(&mut self) {
        self.shared.give_back(self.borrowed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARED_LEN_MAX: usize = 64 << 20;

    #[test]
    fn read_ahead_buffer_can_use_its_own_allowance_plus_the_shared_budget() {
        let shared = ReadAheadBudget::new(SHARED_LEN_MAX);
        let fill = |ahead: &mut ReadAheadBuffer<'_>| {
            while ahead.has_room() {
                ahead.push(&[0; 64 * 1024]);
            }
            ahead.rest().len()
        };
        let mut greedy = ReadAheadBuffer::new(&shared);
        assert_eq!(fill(&mut greedy), PRIVATE_LEN_MAX + SHARED_LEN_MAX);
        let mut late = ReadAheadBuffer::new(&shared);
        assert_eq!(fill(&mut late), PRIVATE_LEN_MAX);
        greedy.handle(|_| Ok::<_, ()>(3 * BORROW_STEP)).expect("handled");
        assert_eq!(
            fill(&mut late),
            PRIVATE_LEN_MAX + 3 * BORROW_STEP,
            "handled bytes return to the shared budget"
        );
        drop((greedy, late));
        assert_eq!(shared.0.load(Relaxed), SHARED_LEN_MAX);
    }

    #[test]
    fn read_ahead_buffer_keeps_unprocessed_bytes_in_order() {
        let shared = ReadAheadBudget::new(SHARED_LEN_MAX);
        let mut ahead = ReadAheadBuffer::new(&shared);
        let (mut came, mut handled) = (0_u8, 0_u8);
        for step in 0..200_usize {
            for _ in 0..step % 7 {
                ahead.push(&[came]);
                came = came.wrapping_add(1);
            }
            let wanted = step % 5;
            let done = ahead.handle(|bytes| {
                let n = wanted.min(bytes.len());
                for &byte in &bytes[..n] {
                    assert_eq!(byte, handled);
                    handled = handled.wrapping_add(1);
                }
                Ok::<_, ()>(n)
            });
            done.expect("handled");
        }
        assert_eq!(ahead.rest().len(), usize::from(came.wrapping_sub(handled)));
    }
}
