//! Keeps the buffer of one very long reply for the next long listing.
//!
//! The allocator returns a buffer of many megabytes to the kernel. Faulting its pages in again takes about as
//! long as building the listing, and writes wait for the tree meanwhile.

use std::ops::RangeInclusive;

use parking_lot::Mutex;

/// The capacities that are worth keeping, in bytes. Each thread has its own spare buffer for shorter replies.
const KEPT_CAPACITIES: RangeInclusive<usize> = (1 << 20) + 1..=64 << 20;

/// A spare buffer, shared by all connections. Its lock comes last in the lock order.
#[derive(Debug, Default)]
pub(crate) struct ListingBuffer(Mutex<Spare>);

#[derive(Debug, Default)]
struct Spare {
    buffer: Vec<u8>,
    /// Whether the buffer was stored after the last call of [`ListingBuffer::free_if_unused`].
    is_recent: bool,
}

impl ListingBuffer {
    /// Moves the contents of `output` into the spare buffer, if that is larger, and makes it the output.
    pub(crate) fn lend_to(&self, output: &mut Vec<u8>) {
        let mut spare = self.0.lock();
        if spare.buffer.capacity() > output.capacity() {
            let mut buffer = std::mem::take(&mut spare.buffer);
            drop(spare);
            buffer.extend_from_slice(output);
            *output = buffer;
        }
    }

    /// Takes a buffer whose contents have been sent, if it is large enough to keep and no larger one is spare.
    #[inline]
    pub(crate) fn keep(&self, sent: &mut Vec<u8>) {
        if KEPT_CAPACITIES.contains(&sent.capacity()) {
            let mut spare = self.0.lock();
            if sent.capacity() >= spare.buffer.capacity() {
                sent.clear();
                // The caller frees the previous buffer, outside the lock.
                std::mem::swap(&mut spare.buffer, sent);
                spare.is_recent = true;
            }
        }
    }

    /// Frees the buffer unless it was used since the previous call.
    pub(crate) fn free_if_unused(&self) {
        let mut spare = self.0.lock();
        if !std::mem::take(&mut spare.is_recent) {
            spare.buffer = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: usize = 2 << 20;

    fn lent_capacity(spare: &ListingBuffer) -> usize {
        let mut output = b"an earlier reply".to_vec();
        spare.lend_to(&mut output);
        assert_eq!(output, b"an earlier reply");
        output.capacity()
    }

    #[test]
    fn largest_buffer_is_lent_once_without_its_old_contents() {
        let spare = ListingBuffer::default();
        spare.keep(&mut vec![7; LONG]);
        spare.keep(&mut vec![7; LONG - 1]);
        assert_eq!(lent_capacity(&spare), LONG);
        assert!(lent_capacity(&spare) < LONG);
    }

    #[test]
    fn buffer_is_freed_after_a_whole_interval_without_use() {
        for (checks, is_kept) in [(1, true), (2, false)] {
            let spare = ListingBuffer::default();
            spare.keep(&mut vec![7; LONG]);
            (0..checks).for_each(|_| spare.free_if_unused());
            assert_eq!(lent_capacity(&spare) == LONG, is_kept);
        }
    }
}
