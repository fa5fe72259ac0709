//! Connection storms: many clients connect at once, as happens when a service is deployed or a server
//! restarts.

use crate::wire::{CONNECTED_LEN, parse_connect_response, put_connect_request};
use hdrhistogram::Histogram;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_types::SessionId;

/// How long to wait for a server to restart before failing.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for all clients to get a session in the benchmark where many clients connect at once.
/// Without this limit, clients that do not fit into ZooKeeper's accept backlog may keep retrying for two
/// minutes.
const STORM_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a connect response while a server is restarting. When it elapses, the client reconnects.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// The results of a benchmark in which many clients connect to a server at the same time.
#[derive(Debug)]
pub struct Storm {
    /// The sockets of the clients that obtained a session. The sockets are in blocking mode.
    pub streams: Vec<std::net::TcpStream>,
    /// The session id of each connection that obtained a session, in the same order as `streams`.
    pub sessions: Vec<SessionId>,
    /// The time from the first connection attempt to the last response, or to the timeout.
    pub elapsed: Duration,
    /// The number of clients that still had no session when the benchmark timed out.
    pub given_up: usize,
    /// A histogram of how long each client waited for its session, in nanoseconds. All waits are measured
    /// from the moment the clients started connecting.
    pub answered: Histogram<u64>,
    /// The number of reconnects after a connection was refused or closed by the server.
    pub reconnects: u64,
}

/// Connects one client per entry of `sessions`, all at the same time. Each client resumes the given session,
/// or creates a new one if the entry is [`SessionId::NONE`].
///
/// No client waits for another. A client that is refused or disconnected reconnects immediately. If the
/// server's accept backlog is full, retrying is left to the kernel, as for real clients.
///
/// # Errors
/// Fails if the server rejects a session, or if no client gets a response.
pub fn storm(addr: SocketAddr, sessions: &[SessionId], timeout_ms: i32) -> io::Result<Storm> {
    let begun = Instant::now();
    let mut answered = Histogram::new_with_bounds(1000, RESTART_TIMEOUT.as_nanos() as u64 * 2, 3)
        .map_err(io::Error::other)?;
    let mut poll = Poll::new()?;
    let mut clients: Vec<Client> = Vec::with_capacity(sessions.len());
    for (at, &session) in sessions.iter().enumerate() {
        clients.push(Client::start_connect(&poll, addr, Token(at), session, timeout_ms)?);
    }
    let mut events = Events::with_capacity(1024);
    let (mut left, mut reconnects) = (clients.len(), 0);
    while left > 0 {
        let remaining = STORM_TIMEOUT.saturating_sub(begun.elapsed());
        if remaining.is_zero() {
            break;
        }
        match poll.poll(&mut events, Some(remaining)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            other => other?,
        }
        for event in &events {
            let client = &mut clients[event.token().0];
            match client.advance() {
                Ok(false) => {}
                Ok(true) => {
                    left -= 1;
                    answered.saturating_record(begun.elapsed().as_nanos() as u64);
                }
                Err(error) if is_disconnect(&error) => {
                    reconnects += 1;
                    *client =
                        Client::start_connect(&poll, addr, event.token(), client.requested, timeout_ms)?;
                }
                Err(error) => return Err(error),
            }
        }
    }
    let elapsed = begun.elapsed();
    if left == clients.len() && left > 0 {
        return Err(io::Error::new(ErrorKind::TimedOut, "no client received a response from the server"));
    }
    clients.retain(|client| client.session != SessionId::NONE);
    let sessions = clients.iter().map(|client| client.session).collect();
    let streams = clients.into_iter().map(Client::into_stream).collect::<io::Result<_>>()?;
    Ok(Storm { streams, sessions, elapsed, given_up: left, answered, reconnects })
}

/// Reconnects to a restarting server until it resumes `session`, and returns the connection. Also retries if
/// the server accepts the connection but is not yet ready to respond.
///
/// # Errors
/// Fails if the session is rejected or is not resumed within a minute.
pub fn renew_after_restart(
    addr: SocketAddr,
    session: SessionId,
    timeout_ms: i32,
) -> io::Result<std::net::TcpStream> {
    const RETRY_INTERVAL: Duration = Duration::from_millis(1);
    let again = |error: &io::Error| is_disconnect(error) || error.kind() == ErrorKind::WouldBlock;
    let deadline = Instant::now() + RESTART_TIMEOUT;
    loop {
        match connect_blocking(addr, session, timeout_ms) {
            Ok(stream) => return Ok(stream),
            Err(error) if again(&error) && Instant::now() < deadline => std::thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(error),
        }
    }
}

fn connect_blocking(
    addr: SocketAddr,
    session: SessionId,
    timeout_ms: i32,
) -> io::Result<std::net::TcpStream> {
    let mut stream = std::net::TcpStream::connect(addr)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(FIRST_RESPONSE_TIMEOUT))?;
    let mut hello = Vec::new();
    put_connect_request(&mut hello, session, timeout_ms);
    stream.write_all(&hello)?;
    let mut frame = [0; CONNECTED_LEN];
    stream.read_exact(&mut frame)?;
    parse_connect_response(&frame)?;
    Ok(stream)
}

fn is_disconnect(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
}

struct Client {
    stream: TcpStream,
    /// The session that this client wants to resume, or `SessionId::NONE` to create a new one.
    requested: SessionId,
    /// The session id that the server granted, or `SessionId::NONE` before the connect response arrives.
    session: SessionId,
    /// The encoded connect request, or `None` once it has been sent.
    hello: Option<Vec<u8>>,
    response: [u8; CONNECTED_LEN],
    filled: usize,
}

impl Client {
    fn start_connect(
        poll: &Poll,
        addr: SocketAddr,
        token: Token,
        requested: SessionId,
        timeout_ms: i32,
    ) -> io::Result<Self> {
        let mut stream = TcpStream::connect(addr)?;
        poll.registry().register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        let mut hello = Vec::new();
        put_connect_request(&mut hello, requested, timeout_ms);
        Ok(Self {
            stream,
            requested,
            session: SessionId::NONE,
            hello: Some(hello),
            response: [0; CONNECTED_LEN],
            filled: 0,
        })
    }

    /// Advances the handshake without blocking. Returns `true` if this call established the session.
    fn advance(&mut self) -> io::Result<bool> {
        if self.session != SessionId::NONE {
            return Ok(false);
        }
        if let Some(hello) = self.hello.take() {
            if let Some(error) = self.stream.take_error()? {
                return Err(error);
            }
            match self.stream.write(&hello) {
                Ok(_) => self.stream.set_nodelay(true)?,
                Err(error) if is_pending(&error) => self.hello = Some(hello),
                Err(error) => return Err(error),
            }
            return Ok(false);
        }
        match self.stream.read(&mut self.response[self.filled..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(n) => self.filled += n,
            Err(error) if is_pending(&error) => return Ok(false),
            Err(error) => return Err(error),
        }
        if self.filled < CONNECTED_LEN {
            return Ok(false);
        }
        self.session = parse_connect_response(&self.response)?;
        Ok(true)
    }

    fn into_stream(self) -> io::Result<std::net::TcpStream> {
        let stream = std::net::TcpStream::from(self.stream);
        stream.set_nonblocking(false)?;
        Ok(stream)
    }
}

fn is_pending(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BaselineServer;
    use zabra_proto::{ConnectResponse, begin_frame, end_frame};

    #[test]
    fn every_client_in_a_connection_storm_gets_a_distinct_session() {
        let floor = BaselineServer::start(None, 0).unwrap();
        let storm = storm(floor.addr(), &[SessionId::NONE; 200], 30_000).unwrap();
        let mut sessions = storm.sessions.clone();
        sessions.sort_unstable();
        sessions.dedup();
        assert_eq!((storm.streams.len(), sessions.len(), storm.answered.len()), (200, 200, 200));
        assert_eq!((storm.given_up, storm.reconnects), (0, 0));
        assert!(!sessions.contains(&SessionId::NONE));
    }

    #[test]
    fn resuming_a_session_is_retried_after_a_disconnect_and_fails_if_the_server_refuses_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let rejects = std::thread::spawn(move || {
            drop(listener.accept().unwrap());
            let (mut stream, _) = listener.accept().unwrap();
            let mut hello = [0; 49];
            stream.read_exact(&mut hello).unwrap();
            let mut refusal = Vec::new();
            let frame = begin_frame(&mut refusal);
            ConnectResponse::refused(Some(false)).encode(&mut refusal);
            end_frame(&mut refusal, frame);
            stream.write_all(&refusal).unwrap();
        });
        let error = renew_after_restart(addr, SessionId::from_raw(7), 30_000).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        rejects.join().unwrap();
    }
}
