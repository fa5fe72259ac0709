//! Sends clients the replies and watch events that result from applying a batch of transactions.

use std::sync::Arc;
use std::{thread, vec};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::Conn;

/// The maximum number of client sockets that the thread producing replies writes to itself. Each write takes
/// about 4 µs, so other threads handle larger batches to avoid delaying the log thread's next fsync.
const DIRECT_SEND_CONNS_MAX: usize = 64;

/// The number of client sockets that an async send task writes to before it yields to other tasks.
const CONNS_PER_TURN: usize = 32;

/// The minimum number of connections per thread when watch events are sent in parallel. The number of
/// connections with events is divided by this value to choose the thread count.
const EVENTS_PER_THREAD_MIN: usize = 256;

/// The client connections that have new replies or watch events to send. The list is built while locks are
/// held, and the output is sent after they are released.
///
/// Consecutive duplicates are dropped, which catches most of them because a connection's requests arrive
/// together.
#[derive(Debug, Default)]
pub(crate) struct ConnsToFlush {
    with_replies: Vec<Arc<Conn>>,
    with_events: Vec<Arc<Conn>>,
}

impl ConnsToFlush {
    /// Adds a connection that has a new reply.
    pub(crate) fn add_reply(&mut self, conn: Arc<Conn>) {
        push(&mut self.with_replies, conn);
    }

    /// Adds a connection that has a new watch event.
    pub(crate) fn add_event(&mut self, conn: Arc<Conn>) {
        push(&mut self.with_events, conn);
    }
}

fn push(conns: &mut Vec<Arc<Conn>>, conn: Arc<Conn>) {
    if !conns.last().is_some_and(|last| Arc::ptr_eq(last, &conn)) {
        conns.push(conn);
    }
}

/// A batch of connections whose output the async runtime's threads will send. Used when the thread that
/// produced the output has too many connections to write to itself.
#[derive(Debug)]
struct SendJob {
    conns: Vec<Arc<Conn>>,
    /// The maximum number of threads to send with.
    threads_max: usize,
}

/// Sends the replies to a batch of applied transactions.
///
/// A few connections are written to directly, because waking a task on another thread costs more than the
/// write. Larger sets are handed to the runtime in one message and sent alongside its other work. The channel
/// gets at most two entries per batch.
#[derive(Debug)]
pub(crate) struct Flusher(UnboundedSender<SendJob>);

impl Flusher {
    /// Creates a `Flusher` and its [`FlushWorker`]. The caller must run the worker as an async task.
    pub(crate) fn new() -> (Self, FlushWorker) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), FlushWorker(receiver))
    }

    /// Sends the pending output of every connection in `touched`. Connections with replies go first, so that
    /// the reply to a write is not delayed by the watch events that the write triggers.
    pub(crate) fn send(&self, touched: ConnsToFlush) {
        let ConnsToFlush { with_replies: reply_conns, with_events: event_conns } = touched;
        // Send replies on one thread only. Their clients will immediately send new requests, so leave a CPU
        // free for the log thread.
        self.send_to(reply_conns, 1);
        let threads_max = event_conns.len() / EVENTS_PER_THREAD_MIN;
        self.send_to(event_conns, threads_max);
    }

    fn send_to(&self, conns: Vec<Arc<Conn>>, threads_max: usize) {
        if conns.len() <= DIRECT_SEND_CONNS_MAX {
            conns.iter().for_each(|conn| conn.send_or_wake());
        } else {
            // This fails only if the runtime has shut down, in which case the connections are gone too.
            drop(self.0.send(SendJob { conns, threads_max }));
        }
    }
}

/// The receiving end of a [`Flusher`].
#[derive(Debug)]
pub(crate) struct FlushWorker(UnboundedReceiver<SendJob>);

impl FlushWorker {
    /// Processes send jobs until the [`Flusher`] is dropped.
    pub(crate) async fn run(mut self) {
        let workers = Handle::current().metrics().num_workers();
        while let Some(SendJob { conns, threads_max }) = self.0.recv().await {
            let fanout = Arc::new(Fanout(Mutex::new(conns.into_iter())));
            if threads_max <= 1 {
                fanout.send_in_turns().await;
                continue;
            }
            // Do not await these tasks, or the next batch's replies would wait for all of the events.
            for _ in 0..workers.min(threads_max) {
                tokio::spawn(Arc::clone(&fanout).send_in_turns());
            }
            tokio::task::spawn_blocking(move || fanout.send_blocking());
        }
    }
}

/// A queue of connections with unsent output, shared by several sending threads. Each thread removes a few
/// connections at a time.
#[derive(Debug)]
struct Fanout(Mutex<vec::IntoIter<Arc<Conn>>>);

impl Fanout {
    /// Writes to the queued connections a few at a time until none remain, yielding to the runtime after each
    /// group.
    async fn send_in_turns(self: Arc<Self>) {
        let mut turn = Vec::with_capacity(CONNS_PER_TURN);
        while self.send_some(&mut turn) {
            tokio::task::yield_now().await;
        }
    }

    /// Writes to the queued connections a few at a time until none remain. After each group, yields the CPU
    /// to other threads, such as the log thread or local clients.
    fn send_blocking(&self) {
        let mut turn = Vec::with_capacity(CONNS_PER_TURN);
        while self.send_some(&mut turn) {
            thread::yield_now();
        }
    }

    /// Removes a few connections from the queue and sends their output, using `turn` as scratch space.
    /// Returns false if the queue was empty.
    fn send_some(&self, turn: &mut Vec<Arc<Conn>>) -> bool {
        turn.extend(self.0.lock().by_ref().take(CONNS_PER_TURN));
        let any = !turn.is_empty();
        turn.drain(..).for_each(|conn| conn.send_or_wake());
        any
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::state::conns::Connections;
    use crate::state::conns::tests::{connected, was_woken};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_connection_receives_its_bytes_once_when_connections_are_flushed_in_parallel() {
        let (waker, wakes) = Flusher::new();
        let sender = tokio::spawn(wakes.run());
        let table = Connections::default();
        let (mut conns, mut clients) = (Vec::new(), Vec::new());
        for at in 0..6 * CONNS_PER_TURN {
            let (conn, client) = connected(&table).await;
            conn.outbox().bytes.extend_from_slice(&at.to_be_bytes());
            conns.push(conn);
            clients.push(client);
        }
        waker.send_to(conns.clone(), 3);
        drop(waker);
        sender.await.unwrap();
        // Other threads may still be sending, so wait for each client.
        for (at, client) in clients.iter_mut().enumerate() {
            let mut got = [0; size_of::<usize>()];
            client.read_exact(&mut got).await.unwrap();
            assert_eq!(usize::from_be_bytes(got), at);
        }
        for (conn, mut client) in conns.iter().zip(clients) {
            assert!(!was_woken(conn).await);
            drop(conn.outbox().stream.take());
            assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "nothing is sent twice");
        }
    }

    #[tokio::test]
    async fn large_flush_writes_directly_to_idle_connections_and_wakes_the_tasks_of_busy_ones() {
        let (waker, wakes) = Flusher::new();
        let table = Connections::default();
        let mut touched = ConnsToFlush::default();
        let mut conns = Vec::new();
        for at in 0..=DIRECT_SEND_CONNS_MAX {
            let (conn, client) = connected(&table).await;
            conn.outbox().bytes.push(1);
            conn.outbox().task_is_idle = at % 2 == 0;
            touched.add_reply(Arc::clone(&conn));
            conns.push((conn, client));
        }
        waker.send(touched);
        for (conn, _) in &conns {
            assert!(!conn.outbox().bytes.is_empty(), "a large batch must not be sent by the calling thread");
        }
        drop(waker);
        wakes.run().await;
        for (at, (conn, _)) in conns.iter().enumerate() {
            assert_eq!(conn.outbox().bytes.is_empty(), at % 2 == 0, "{at}");
            assert_eq!(was_woken(conn).await, at % 2 == 1, "{at}");
        }
    }

    #[tokio::test]
    async fn reply_is_sent_without_waiting_for_watch_events_to_be_sent_to_other_connections() {
        let (waker, wakes) = Flusher::new();
        let table = Connections::default();
        let (writer, mut client) = connected(&table).await;
        let mut touched = ConnsToFlush::default();
        let mut watchers = Vec::new();
        for _ in 0..=DIRECT_SEND_CONNS_MAX {
            let (conn, client) = connected(&table).await;
            conn.outbox().bytes.push(1);
            touched.add_event(Arc::clone(&conn));
            watchers.push((conn, client));
        }
        writer.outbox().bytes.push(2);
        touched.add_reply(writer);
        waker.send(touched);
        let mut got = [0];
        client.read_exact(&mut got).await.unwrap();
        assert_eq!(got, [2]);
        assert!(watchers.iter().all(|(conn, _)| !conn.outbox().bytes.is_empty()));
        drop(wakes);
    }
}
