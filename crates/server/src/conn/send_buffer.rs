//! Buffers replies while they are written to the socket, which may accept only part of them at a time.

use std::io::{self, IoSlice};

use zabra_node::SharedDataInsert;

use crate::state::conns::{IDLE_CAPACITY, inserts_len};

/// The maximum number of slices in one vectored write.
const SLICES: usize = 16;

/// Encoded frames that the connection's task has taken from the shared output buffer but not yet written to
/// the socket.
///
/// Large znode data is not copied into `bytes`. Each entry of `inserts` refers to such data in the tree's
/// memory and gives the offset in `bytes` at which it is sent.
#[derive(Debug, Default)]
pub(super) struct SendBuffer {
    bytes: Vec<u8>,
    inserts: Vec<SharedDataInsert>,
    /// The number of bytes of `bytes` already sent.
    sent: usize,
    /// The index in `inserts` of the first block of shared znode data that has not been completely sent. The
    /// field `sent_of_insert` counts the bytes of that block that have been sent.
    next_insert: usize,
    sent_of_insert: usize,
}

impl SendBuffer {
    /// Loads the next replies to send by swapping this buffer's empty vectors with the caller's `bytes` and
    /// `inserts`. The caller can then reuse the empty vectors. All earlier output must have been sent.
    pub(super) fn swap_in(&mut self, bytes: &mut Vec<u8>, inserts: &mut Vec<SharedDataInsert>) {
        std::mem::swap(&mut self.bytes, bytes);
        std::mem::swap(&mut self.inserts, inserts);
    }

    /// Returns whether all buffered output has been sent. Only `bytes` needs to be checked, because a reply
    /// always ends with data from `bytes`, never with shared znode data from `inserts`.
    pub(super) fn is_empty(&self) -> bool {
        self.sent == self.bytes.len()
    }

    /// Returns the number of bytes left to send.
    pub(super) fn len(&self) -> usize {
        let inserts = &self.inserts[self.next_insert..];
        self.bytes.len() - self.sent + inserts_len(inserts) - self.sent_of_insert
    }

    /// Returns the memory in bytes that only this buffer uses.
    pub(super) fn own_len(&self) -> usize {
        self.bytes.len()
    }

    /// Calls `write` until everything is sent or it would block. Returns the number of bytes written.
    ///
    /// # Errors
    /// Returns any error from `write` other than `WouldBlock` and `Interrupted`. Writing zero bytes is an
    /// error.
    pub(super) fn send(
        &mut self,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut taken = 0;
        while !self.is_empty() {
            let written = if self.inserts.is_empty() {
                write(&[IoSlice::new(&self.bytes[self.sent..])])
            } else {
                let mut slices = [IoSlice::new(&[]); SLICES];
                let used = self.slices(&mut slices);
                write(&slices[..used])
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    self.advance(n);
                    taken += n;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(taken)
    }

    /// Fills `slices` with the next unsent byte ranges for a vectored write, and returns the number of slices
    /// filled.
    fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>; SLICES]) -> usize {
        let (mut at, mut skipped, mut used) = (self.sent, self.sent_of_insert, 0);
        for insert in &self.inserts[self.next_insert..] {
            if used + 2 >= SLICES {
                return used;
            }
            if at < insert.at {
                slices[used] = IoSlice::new(&self.bytes[at..insert.at]);
                used += 1;
                at = insert.at;
            }
            slices[used] = IoSlice::new(&insert.data[skipped..]);
            used += 1;
            skipped = 0;
        }
        if at < self.bytes.len() {
            slices[used] = IoSlice::new(&self.bytes[at..]);
            used += 1;
        }
        used
    }

    fn advance(&mut self, mut taken: usize) {
        while taken > 0 {
            let insert = self.inserts.get(self.next_insert);
            let end = insert.map_or(self.bytes.len(), |insert| insert.at);
            let step = taken.min(end - self.sent);
            self.sent += step;
            taken -= step;
            let Some(insert) = insert.filter(|_| taken > 0) else { return };
            let left = insert.data.len() - self.sent_of_insert;
            if taken < left {
                self.sent_of_insert += taken;
                return;
            }
            taken -= left;
            self.sent_of_insert = 0;
            self.next_insert += 1;
        }
    }

    /// Resets the send buffer after all output has been sent. Returns its empty byte vector, which the caller
    /// may swap for another empty one.
    pub(super) fn finish(&mut self) -> &mut Vec<u8> {
        self.bytes.clear();
        if !self.inserts.is_empty() {
            self.inserts = Vec::new();
            self.next_insert = 0;
        }
        self.sent = 0;
        &mut self.bytes
    }

    /// Replaces the buffer with a smaller one that just fits the unsent data, to save memory while a slow
    /// client reads it. Returns the old buffer if it was replaced.
    pub(super) fn shrink_to_unsent(&mut self) -> Option<Vec<u8>> {
        self.inserts.drain(..std::mem::take(&mut self.next_insert));
        let rest = &self.bytes[self.sent..];
        if self.bytes.capacity() <= 2 * rest.len() + IDLE_CAPACITY {
            return None;
        }
        let rest = rest.to_vec();
        for insert in &mut self.inserts {
            insert.at -= self.sent;
        }
        self.sent = 0;
        let mut spare = std::mem::replace(&mut self.bytes, rest);
        spare.clear();
        Some(spare)
    }
}

#[cfg(test)]
mod tests {
    use zabra_tree::{Tree, TreeOptions};

    use super::*;
    use crate::testing::create_node;

    fn insert(at: usize, byte: u8, len: usize) -> SharedDataInsert {
        let mut tree = Tree::new(TreeOptions::default());
        create_node(&mut tree, "/long", &vec![byte; len]);
        let data = tree.get("/long").and_then(|node| node.share_data()).expect("long data is shared");
        SharedDataInsert { at, data }
    }

    /// The mock socket accepts up to `most` bytes per call and then returns `WouldBlock`.
    #[test]
    fn partial_socket_writes_preserve_byte_order() {
        let bytes: Vec<u8> = (0..200).collect();
        // Two blocks of shared znode data have the same offset, and there are more blocks than fit in one
        // vectored write.
        let places = [0, 3, 3, 50].into_iter().chain(60..90);
        let inserts: Vec<SharedDataInsert> =
            places.zip(200..).map(|(at, byte)| insert(at, byte, 5000 + at)).collect();
        let mut expected = Vec::new();
        let mut from = 0;
        for insert in &inserts {
            expected.extend_from_slice(&bytes[from..insert.at]);
            expected.extend_from_slice(&insert.data);
            from = insert.at;
        }
        expected.extend_from_slice(&bytes[from..]);
        for most in [1, 7, 4999, 5003, 60_000, usize::MAX] {
            let mut sending = SendBuffer::default();
            sending.swap_in(&mut bytes.clone(), &mut inserts.clone());
            let mut got = Vec::new();
            while !sending.is_empty() {
                assert_eq!(sending.len(), expected.len() - got.len());
                let mut waits = false;
                let sent = sending.send(|slices| {
                    if std::mem::replace(&mut waits, true) {
                        return Err(io::ErrorKind::WouldBlock.into());
                    }
                    let before = got.len();
                    for slice in slices {
                        let room = most - (got.len() - before);
                        got.extend_from_slice(&slice[..slice.len().min(room)]);
                    }
                    Ok(got.len() - before)
                });
                assert!(sent.expect("the socket works") > 0);
                sending.shrink_to_unsent();
            }
            assert!(got == expected, "{most}");
            assert_eq!(sending.len(), 0);
        }
    }

    #[test]
    fn send_buffer_shrinks_to_unsent_data_for_slow_client() {
        let mut sending = SendBuffer::default();
        sending.swap_in(&mut vec![7; 1_000_000], &mut Vec::new());
        let mut room = 999_000;
        let sent = sending.send(|slices| {
            let n = slices.iter().map(|slice| slice.len()).sum::<usize>().min(std::mem::take(&mut room));
            if n == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(n) }
        });
        assert_eq!(sent.expect("the socket works"), 999_000);
        assert!(
            sending.shrink_to_unsent().is_some_and(|spare| spare.is_empty() && spare.capacity() >= 1_000_000)
        );
        assert_eq!((sending.len(), sending.bytes.capacity()), (1000, 1000));
    }

    #[test]
    fn sending_fails_with_a_write_zero_error_if_the_socket_accepts_no_bytes() {
        let mut sending = SendBuffer::default();
        sending.swap_in(&mut vec![1], &mut Vec::new());
        assert_eq!(sending.send(|_| Ok(0)).map_err(|error| error.kind()), Err(io::ErrorKind::WriteZero));
    }
}
