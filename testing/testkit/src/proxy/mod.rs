//! A TCP proxy that injects network faults.
//!
//! The proxy runs on its own threads, so it serves blocking and async tests alike. Do not use it with
//! tokio's paused clock: the runtime cannot see these threads and would skip ahead while data is in flight.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::rng::Rng;

#[cfg(test)]
mod tests;

const CHUNK_LEN: usize = 64 * 1024;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The direction in which a chunk of data travels through a [`Proxy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server behind the proxy.
    ToServer,
    /// From the server behind the proxy to the client.
    ToClient,
}

/// The action that a proxy hook chooses for a chunk of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Pass the chunk on.
    Forward,
    /// Drop the chunk and close the connection on both sides.
    Cut,
}

type Hook = Box<dyn FnMut(Direction, &[u8]) -> Verdict + Send>;

/// Options for a [`Proxy`].
pub struct ProxyBuilder {
    target: SocketAddr,
    connect_timeout: Duration,
    delay: Duration,
    delay_max: Duration,
    new_hook: Box<dyn Fn() -> Hook + Send + Sync>,
}

impl ProxyBuilder {
    /// Makes the proxy keep a new client connection open for up to `timeout` while the target server is not
    /// listening. By default, the proxy closes the connection at once.
    #[must_use]
    pub const fn wait_for_target(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Delays each chunk of data by a fixed time, in addition to any random delay.
    #[must_use]
    pub const fn delay_by(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// Delays each chunk of data by a random time of up to `delay`. The order and the bandwidth stay the same.
    #[must_use]
    pub const fn delay_up_to(mut self, delay: Duration) -> Self {
        self.delay_max = delay;
        self
    }

    /// Installs a hook that inspects traffic. The proxy calls `new_hook` to create a hook for each connection
    /// that reaches the target. That hook sees every chunk of the connection's data before it is forwarded,
    /// including chunks that `Proxy::black_hole` discards.
    ///
    /// A chunk is the result of one read and may hold part of a frame or several frames. A hook that needs
    /// frames reassembles them in its own state.
    #[must_use]
    pub fn hook<H>(mut self, new_hook: impl Fn() -> H + Send + Sync + 'static) -> Self
    where
        H: FnMut(Direction, &[u8]) -> Verdict + Send + 'static,
    {
        self.new_hook = Box::new(move || Box::new(new_hook()));
        self
    }

    /// Starts the proxy on a loopback port.
    ///
    /// # Errors
    /// No port can be bound.
    pub fn start(self) -> io::Result<Proxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let addr = listener.local_addr()?;
        let shared = Arc::new(Shared { options: self, state: Mutex::default() });
        let accepting = Arc::clone(&shared);
        thread::spawn(move || accepting.accept(&listener));
        Ok(Proxy { addr, shared })
    }
}

impl fmt::Debug for ProxyBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyBuilder").field("target", &self.target).finish_non_exhaustive()
    }
}

/// Forwards connections from a loopback port to one target. When either side closes a connection, the
/// proxy closes the other side. Dropping the proxy closes its port and all its connections.
#[derive(Debug)]
pub struct Proxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
}

impl Proxy {
    /// Returns a builder for a proxy to `target`.
    pub fn to(target: SocketAddr) -> ProxyBuilder {
        let new_hook = Box::new(|| Box::new(|_, _: &[u8]| Verdict::Forward) as Hook);
        ProxyBuilder {
            target,
            connect_timeout: Duration::ZERO,
            delay: Duration::ZERO,
            delay_max: Duration::ZERO,
            new_hook,
        }
    }

    /// Returns the address that clients connect to.
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the open connections, oldest first.
    pub fn connections(&self) -> Vec<ProxyConnection> {
        lock(&self.shared.state).connections.clone()
    }

    /// Closes all open connections. Clients can reconnect.
    pub fn cut(&self) {
        lock(&self.shared.state).cut();
    }

    /// Makes the proxy close each new connection without contacting the target, until [`Proxy::heal`] is
    /// called. Open connections keep working.
    pub fn refuse(&self) {
        lock(&self.shared.state).refusing = true;
    }

    /// Makes the proxy discard all data in both directions while keeping connections open, until
    /// [`Proxy::heal`] is called.
    pub fn black_hole(&self) {
        lock(&self.shared.state).discarding = true;
    }

    /// Restores normal forwarding after [`Proxy::refuse`] or [`Proxy::black_hole`]. If data was being
    /// discarded, the open connections are closed, because their streams may have gaps.
    pub fn heal(&self) {
        let mut state = lock(&self.shared.state);
        if state.discarding {
            state.cut();
        }
        (state.refusing, state.discarding) = (false, false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        state.stopped = true;
        state.cut();
        // Wakes the thread that is blocked in `accept`. Holding the lock keeps that thread from closing the
        // port first, after which the port could belong to another test.
        let _ = TcpStream::connect_timeout(&self.addr, Duration::from_secs(1));
    }
}

/// One connection through a [`Proxy`].
#[derive(Clone, Debug)]
pub struct ProxyConnection(Arc<Sockets>);

#[derive(Debug)]
struct Sockets {
    client: TcpStream,
    server: TcpStream,
}

impl ProxyConnection {
    /// Closes the connection on both sides.
    pub fn cut(&self) {
        for socket in [&self.0.client, &self.0.server] {
            // The peer may have closed the socket already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

#[derive(Debug)]
struct Shared {
    options: ProxyBuilder,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    connections: Vec<ProxyConnection>,
    refusing: bool,
    discarding: bool,
    stopped: bool,
}

impl State {
    fn cut(&mut self) {
        self.connections.drain(..).for_each(|connection| connection.cut());
    }
}

impl Shared {
    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            let state = lock(&self.state);
            if state.stopped {
                return;
            }
            let refusing = state.refusing;
            drop(state);
            match client {
                Ok(client) if !refusing => {
                    let shared = Arc::clone(&self);
                    // The error is dropped: it closes the client's connection, so the client still notices
                    // the failure.
                    thread::spawn(move || drop(shared.serve(client)));
                }
                Ok(_refused) => {}
                // Avoids a busy loop while the process is out of file descriptors.
                Err(_) => thread::sleep(RETRY_INTERVAL),
            }
        }
    }

    fn serve(&self, client: TcpStream) -> io::Result<()> {
        let server = self.connect()?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let connection = ProxyConnection(Arc::new(Sockets { client, server }));
        let hook = Mutex::new((self.options.new_hook)());
        {
            let mut state = lock(&self.state);
            if state.stopped {
                return Ok(());
            }
            state.connections.push(connection.clone());
        }
        thread::scope(|scope| {
            scope.spawn(|| self.pump(&connection, Direction::ToClient, &hook));
            self.pump(&connection, Direction::ToServer, &hook);
        });
        lock(&self.state).connections.retain(|other| !Arc::ptr_eq(&other.0, &connection.0));
        Ok(())
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let deadline = Instant::now() + self.options.connect_timeout;
        loop {
            match TcpStream::connect(self.options.target) {
                Err(_) if Instant::now() < deadline && !lock(&self.state).stopped => {
                    thread::sleep(RETRY_INTERVAL);
                }
                result => return result,
            }
        }
    }

    fn pump(&self, connection: &ProxyConnection, direction: Direction, hook: &Mutex<Hook>) {
        let Sockets { client, server } = &*connection.0;
        let (from, mut to) = match direction {
            Direction::ToServer => (client, server),
            Direction::ToClient => (server, client),
        };
        let ProxyBuilder { delay, delay_max, .. } = self.options;
        if (delay + delay_max).is_zero() {
            self.read_chunks(from, direction, hook, |chunk| to.write_all(chunk).is_ok());
        } else {
            let (queue, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
            let mut rng = Rng::new(direction as u64);
            thread::scope(|scope| {
                scope.spawn(move || {
                    delayed.into_iter().try_for_each(|(due, chunk)| {
                        thread::sleep(due.saturating_duration_since(Instant::now()));
                        to.write_all(&chunk)
                    })
                });
                self.read_chunks(from, direction, hook, move |chunk| {
                    let delay = delay + delay_max * rng.below(1001) as u32 / 1000;
                    queue.send((Instant::now() + delay, chunk.to_vec())).is_ok()
                });
            });
        }
        connection.cut();
    }

    /// Passes the data to `forward` until that returns false or the connection ends.
    fn read_chunks(
        &self,
        mut from: &TcpStream,
        direction: Direction,
        hook: &Mutex<Hook>,
        mut forward: impl FnMut(&[u8]) -> bool,
    ) {
        let mut buffer = vec![0; CHUNK_LEN];
        loop {
            let chunk = match from.read(&mut buffer) {
                Ok(len @ 1..) => &buffer[..len],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                _ => break,
            };
            if lock(hook)(direction, chunk) == Verdict::Cut {
                break;
            }
            let discarding = lock(&self.state).discarding;
            if !discarding && !forward(chunk) {
                break;
            }
        }
    }
}

/// Locks `mutex`, ignoring poisoning, so that the proxy can still be dropped after a test has panicked.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
