//! The buffers that the connections of one thread share.

use std::cell::RefCell;

use crate::state::conns::IDLE_CAPACITY;
use crate::state::database::ListingBuffer;

/// The maximum number of bytes read from the socket at once, before replies are sent.
const READ_CHUNK: usize = 64 * 1024;
/// The maximum capacity of a thread's spare reply buffer.
pub(super) const SPARE_CAPACITY_MAX: usize = 1024 * 1024;

thread_local! {
    /// The read buffer shared by all connections on this thread, so that idle connections hold no buffer.
    pub(super) static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_CHUNK]);
    /// The thread's spare reply buffer. A connection borrows it as its output buffer while handling requests.
    static SPARE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Swaps an empty buffer with the thread's spare buffer.
pub(super) fn swap_with_spare(buffer: &mut Vec<u8>) {
    SPARE.with_borrow_mut(|spare| std::mem::swap(spare, buffer));
}

/// Saves a large empty `buffer` for reuse, as the thread's spare reply buffer or for long listings. Does
/// nothing if `buffer` is too small or too large to be worth keeping.
pub(super) fn keep_spare(listing_buffer: &ListingBuffer, buffer: &mut Vec<u8>) {
    if (IDLE_CAPACITY..=SPARE_CAPACITY_MAX).contains(&buffer.capacity()) {
        swap_with_spare(buffer);
    } else {
        listing_buffer.keep(buffer);
    }
}
