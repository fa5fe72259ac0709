//! A connection with its read and write buffers.

use crate::driver::Stream;
use bytes::BytesMut;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::AsyncReadExt;

/// The initial and maximum read buffer size. The buffer grows when reads fill it.
const READ_SIZE_MIN: usize = 4 << 10;
const READ_SIZE_MAX: usize = 256 << 10;
/// The maximum capacity that the write buffer keeps between writes. Excess capacity is freed, because most
/// sessions are idle most of the time.
const OUTBOX_CAPACITY_MAX: usize = 256 << 10;

/// A connection to a server.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    /// Received bytes that the client's state machine has not yet consumed.
    pub(super) inbox: BytesMut,
    read_size: usize,
    outbox: Vec<u8>,
    /// The number of bytes of `outbox` that have been written to the stream.
    sent: usize,
    /// The number of bytes written to this connection before the current contents of the write buffer
    /// (`outbox`).
    sent_before: u64,
    flushed: bool,
}

impl Connection {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            inbox: BytesMut::new(),
            read_size: READ_SIZE_MIN,
            outbox: Vec::new(),
            sent: 0,
            sent_before: 0,
            flushed: true,
        }
    }

    /// Reads the available bytes into the inbox. End of stream is an error.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.inbox.is_empty() && self.inbox.capacity() > 2 * self.read_size {
            self.inbox = BytesMut::new();
        }
        if self.inbox.capacity() - self.inbox.len() < READ_SIZE_MIN / 2 {
            self.inbox.reserve(self.read_size);
        }
        let room = self.inbox.capacity() - self.inbox.len();
        let read = ready!(pin!(self.stream.read_buf(&mut self.inbox)).poll(cx))?;
        if read == 0 {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        if read == room {
            self.read_size = (self.read_size * 2).min(READ_SIZE_MAX);
        } else if read < self.read_size / 8 {
            self.read_size = (self.read_size / 2).max(READ_SIZE_MIN);
        }
        Poll::Ready(Ok(()))
    }

    /// Writes as much of the write buffer as the stream accepts. The buffer must contain unsent bytes.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let wrote = ready!(Pin::new(&mut *self.stream).poll_write(cx, &self.outbox[self.sent..]))?;
        if wrote == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.sent += wrote;
        self.flushed = false;
        Poll::Ready(Ok(()))
    }

    /// Flushes the stream if anything was written since the last flush.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.flushed {
            ready!(Pin::new(&mut *self.stream).poll_flush(cx))?;
            self.flushed = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the number of bytes in the outbox that have not been written.
    pub(super) fn unsent(&self) -> usize {
        self.outbox.len() - self.sent
    }

    /// Clears the write buffer and returns it for refilling. Call this only after the whole buffer has been
    /// written to the stream.
    pub(super) fn fresh_outbox(&mut self) -> &mut Vec<u8> {
        self.sent_before += self.sent as u64;
        self.sent = 0;
        self.outbox.clear();
        self.outbox.shrink_to(OUTBOX_CAPACITY_MAX);
        &mut self.outbox
    }

    /// Returns the total number of bytes written on this connection.
    pub(super) fn written(&self) -> u64 {
        self.sent_before + self.sent as u64
    }
}
