//! A transport that can drop the reply to a request that the server has executed.

use std::io;
use std::mem;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use zabra_client::{BoxFuture, Client, ClientBuilder, Dial, Host, Stream, Tcp};
use zabra_embedded::Server;

/// A client transport for tests that can drop replies and break connections. An injected fault applies to all
/// connections opened through the same transport.
#[derive(Clone, Debug)]
pub(crate) struct Wire(Arc<Mutex<WireState>>);

/// The fault that the test transport injects into upcoming socket reads.
#[derive(Clone, Copy, Debug)]
enum WireState {
    Healthy,
    /// The given number of socket reads succeed. The data of the next read is then discarded and its
    /// connection is closed. Later reads succeed.
    LosesAfter(u32),
    /// The given number of socket reads succeed, and all later reads are dropped. Once the count reaches
    /// zero, new connections are refused too.
    BreaksAfter(u32),
}

impl Wire {
    pub(crate) fn healthy() -> Self {
        Self(Arc::new(Mutex::new(WireState::Healthy)))
    }

    /// Connects a client through this transport.
    pub(crate) async fn client(&self, builder: ClientBuilder, server: &Server) -> Client {
        builder.dial(self.clone()).connect(&server.connect_string()).await.unwrap()
    }

    pub(crate) fn repair(&self) {
        self.set(WireState::Healthy);
    }

    /// Lets the next `reads` socket reads succeed, then discards the data of one read and closes its
    /// connection.
    pub(crate) fn lose_after(&self, reads: u32) {
        self.set(WireState::LosesAfter(reads));
    }

    /// Lets the next `reads` socket reads succeed, then fails all reads and new connections until `repair` is
    /// called.
    pub(crate) fn break_after(&self, reads: u32) {
        self.set(WireState::BreaksAfter(reads));
    }

    /// Returns whether the fault set up with `lose_after` has occurred, meaning that a socket read was
    /// discarded. Also cancels any fault that is still pending.
    pub(crate) fn has_lost(&self) -> bool {
        matches!(mem::replace(&mut *self.0.lock().unwrap(), WireState::Healthy), WireState::Healthy)
    }

    fn set(&self, state: WireState) {
        *self.0.lock().unwrap() = state;
    }

    fn is_broken(&self) -> bool {
        matches!(*self.0.lock().unwrap(), WireState::BreaksAfter(0))
    }

    /// Advances the fault countdown by one socket read, and returns whether that read's data should reach the
    /// client.
    fn should_deliver_read(&self) -> bool {
        let mut state = self.0.lock().unwrap();
        let (next, passes) = match *state {
            WireState::Healthy => (WireState::Healthy, true),
            WireState::LosesAfter(0) => (WireState::Healthy, false),
            WireState::LosesAfter(reads) => (WireState::LosesAfter(reads - 1), true),
            WireState::BreaksAfter(0) => (WireState::BreaksAfter(0), false),
            WireState::BreaksAfter(reads) => (WireState::BreaksAfter(reads - 1), true),
        };
        *state = next;
        passes
    }
}

impl Dial for Wire {
    fn connect(&self, host: &Host, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let (connecting, wire) = (Tcp.connect(host, addr), self.clone());
        Box::pin(async move {
            if wire.is_broken() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(Box::new(FaultyStream { stream: connecting.await?, wire }) as Box<dyn Stream>)
        })
    }
}

/// A client connection whose incoming data can be dropped by the fault-injecting `Wire` transport.
struct FaultyStream {
    stream: Box<dyn Stream>,
    wire: Wire,
}

impl AsyncRead for FaultyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if !self.wire.should_deliver_read() {
            // Discard the bytes. An empty read signals the end of the stream.
            buffer.set_filled(filled);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for FaultyStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
