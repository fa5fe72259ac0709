//! A socket wrapper for HTTP connections. It closes the connection after an idle timeout, or to make room for
//! a waiting client when the port is at its connection limit.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep};

use crate::transport::Stream;

/// The maximum number of bytes of a vectored write that are merged into one buffer. Merging lets a short HTTP
/// response be sent in a single packet.
const JOINED_MAX: usize = 16 << 10;

/// Tracks whether an HTTP connection is busy, idle or closed. Shared by the connection's socket, its request
/// handlers and the port's listener.
#[derive(Clone, Debug)]
pub(crate) struct Activity(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The number of [`BusyGuard`] values that currently mark the connection as busy.
    working: usize,
    /// The number of [`ExemptGuard`] values that currently exempt the connection from the port's limit.
    exemptions: usize,
    last_active: Instant,
    is_closed: bool,
    /// Notified when the HTTP connection must close after finishing its current request.
    eviction: Arc<Notify>,
    /// The waker of the task that last polled the socket, woken when the connection is forcibly closed.
    waker: Option<Waker>,
}

impl Activity {
    pub(super) fn new(now: Instant) -> Self {
        let state = State {
            working: 0,
            exemptions: 0,
            last_active: now,
            is_closed: false,
            eviction: Arc::default(),
            waker: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Marks the connection as busy until the returned guard is dropped.
    pub(crate) fn begin(&self) -> BusyGuard {
        self.0.lock().working += 1;
        BusyGuard(self.clone())
    }

    pub(crate) fn exempt(&self) -> ExemptGuard {
        self.0.lock().exemptions += 1;
        ExemptGuard(self.clone())
    }

    pub(super) fn is_exempt(&self) -> bool {
        self.0.lock().exemptions > 0
    }

    /// Returns how long the connection has been idle, waiting for the client. Returns `None` while the server
    /// is handling a request.
    pub(super) fn idle_time(&self, now: Instant) -> Option<Duration> {
        let state = self.0.lock();
        (state.working == 0).then(|| now.saturating_duration_since(state.last_active))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.lock().is_closed
    }

    /// Signals the connection to close after answering its current request, if any.
    pub(super) fn evict(&self) {
        self.0.lock().eviction.notify_one();
    }

    /// Waits until [`Self::evict`] asks the connection to close.
    pub(super) async fn evicted(&self) {
        let eviction = Arc::clone(&self.0.lock().eviction);
        eviction.notified().await;
    }

    /// Makes all further reads and writes fail.
    pub(super) fn close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A guard that suspends an HTTP connection's idle timeout while the server handles a request. Do not hold
/// the guard while waiting for data from the client.
#[derive(Debug)]
pub struct BusyGuard(Activity);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.working -= 1;
        state.last_active = Instant::now();
    }
}

/// A guard that keeps an HTTP connection from counting towards its port's limit on connections.
#[derive(Debug)]
pub struct ExemptGuard(Activity);

impl Drop for ExemptGuard {
    fn drop(&mut self) {
        self.0.0.lock().exemptions -= 1;
    }
}

/// A connection whose reads and writes fail once it has been idle for a while.
#[derive(Debug)]
pub(super) struct IdleTimeoutStream {
    stream: Stream,
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    activity: Activity,
    /// Notified when the connection is dropped.
    on_drop: Arc<Notify>,
}

impl IdleTimeoutStream {
    pub(super) fn new(stream: Stream, timeout: Duration, activity: Activity, on_drop: Arc<Notify>) -> Self {
        Self { stream, timeout, timer: Box::pin(sleep(timeout)), activity, on_drop }
    }

    pub(super) fn activity(&self) -> Activity {
        self.activity.clone()
    }

    pub(super) fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Polls an operation on the stream, and fails it if the connection was closed or has timed out.
    fn poll_io<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        {
            let mut state = self.activity.0.lock();
            if state.is_closed {
                return Poll::Ready(Err(io::Error::other(
                    "the connection was closed to make room for another client's connection",
                )));
            }
            state.waker = Some(context.waker().clone());
        }
        if let Poll::Ready(result) = operation(Pin::new(&mut self.stream), context) {
            return Poll::Ready(result);
        }
        loop {
            ready!(self.timer.as_mut().poll(context));
            let now = Instant::now();
            let idle = self.activity.idle_time(now);
            if idle >= Some(self.timeout) {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the connection was idle for too long",
                )));
            }
            let left = self.timeout - idle.unwrap_or_default();
            self.timer.as_mut().reset(now + left.max(Duration::from_millis(1)));
        }
    }

    /// Polls a read or write on the stream like [`Self::poll_io`], and resets the connection's idle timer
    /// when it succeeds.
    fn poll_transfer<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let result = ready!(self.poll_io(context, operation))?;
        self.activity.0.lock().last_active = Instant::now();
        Poll::Ready(Ok(result))
    }
}

impl Drop for IdleTimeoutStream {
    fn drop(&mut self) {
        self.activity.close();
        self.on_drop.notify_one();
    }
}

impl AsyncRead for IdleTimeoutStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().poll_transfer(cx, |stream, cx| stream.poll_read(cx, buffer))
    }
}

impl AsyncWrite for IdleTimeoutStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_transfer(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    /// Always returns `true`. Otherwise hyper would copy each response into a per-connection buffer, which
    /// the HTTP memory budget does not account for.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(first) = pieces.first().filter(|first| pieces.len() == 1 || first.len() >= JOINED_MAX) {
            return self.poll_write(cx, first);
        }
        let mut joined = Vec::new();
        for piece in pieces {
            joined.extend_from_slice(&piece[..piece.len().min(JOINED_MAX - joined.len())]);
        }
        self.poll_write(cx, &joined)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(cx, AsyncWrite::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    async fn pair(timeout: Duration) -> (IdleTimeoutStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let stream = Stream::plain(listener.accept().await.unwrap().0);
        (IdleTimeoutStream::new(stream, timeout, Activity::new(Instant::now()), Arc::default()), client)
    }

    #[tokio::test]
    async fn idle_http_connection_times_out_unless_a_request_is_in_progress() {
        let (mut server, mut client) = pair(Duration::from_millis(20)).await;
        let busy = server.activity().begin();
        let mut byte = [0];
        let sent = async {
            // Longer than the timeout.
            sleep(Duration::from_millis(100)).await;
            client.write_all(b"x").await.unwrap();
        };
        let (read, ()) = tokio::join!(server.read(&mut byte), sent);
        assert_eq!(read.unwrap(), 1);
        drop(busy);
        assert_eq!(server.read(&mut byte).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
