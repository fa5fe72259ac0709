//! An open-loop load generator for many sessions with watches. One thread sends on schedule, and another
//! receives from all connections.

use super::mix::{Call, GUARD, Op, SESSIONS, Shape};
use super::session::{EtcdSession, Message, Session, ZooKeeperSession};
use crate::report::load::HANDSHAKE;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use zabra_testkit::{RECEIVE_TIMEOUT, RawClient, new_session_request};

/// The number of unscheduled requests that are sent together. It is far below `globalOutstandingLimit`.
pub(super) const BURST: usize = 250;

/// The p99 latency of writes that a deployment may have at its capacity.
pub(super) const SLOW_WRITE: Duration = Duration::from_millis(20);

/// Sessions that are spread evenly over the members.
pub(super) struct Clients {
    poll: Poll,
    state: State,
}

/// The results of a run.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) replies: Vec<Reply>,
    pub(super) events: usize,
    slow_writes: usize,
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) member: usize,
    pub(super) is_write: bool,
    /// The time since the request was due.
    pub(super) latency: Duration,
}

#[derive(Default)]
struct State {
    members: usize,
    connections: Vec<(TcpStream, Box<dyn Session>)>,
    /// The requests by session and id.
    in_flight: HashMap<(usize, u32), (Instant, Shape)>,
    outcome: Outcome,
}

impl Clients {
    pub(super) fn connect(members: &[SocketAddr], is_etcd: bool) -> io::Result<Self> {
        let mut clients =
            Self { poll: Poll::new()?, state: State { members: members.len(), ..State::default() } };
        let addrs: Vec<_> = members.iter().cycle().take(SESSIONS).collect();
        for wave in addrs.chunks(HANDSHAKE.at_once) {
            let streams = wave.iter().map(std::net::TcpStream::connect).collect::<io::Result<Vec<_>>>()?;
            if !is_etcd {
                create_sessions(&streams)?;
            }
            for stream in streams {
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                let (mut stream, token) =
                    (TcpStream::from_std(stream), Token(clients.state.connections.len()));
                clients.poll.registry().register(&mut stream, token, Interest::READABLE)?;
                let mut session: Box<dyn Session> =
                    if is_etcd { Box::new(EtcdSession::new()) } else { Box::<ZooKeeperSession>::default() };
                stream.write_all(&session.output())?;
                clients.state.connections.push((stream, session));
            }
        }
        clients.prepare(&[Call::new(0, Op::Create, 0, GUARD)])?;
        Ok(clients)
    }

    /// Sends the requests in bursts, and waits until every member has applied them.
    pub(super) fn prepare(&mut self, calls: &[Call]) -> io::Result<()> {
        let barrier: Vec<_> = (0..self.state.members).map(|n| Call::new(n, Op::Set, 0, GUARD)).collect();
        calls.chunks(BURST).chain([&barrier[..]]).try_for_each(|burst| self.run(burst, usize::MAX).map(drop))
    }

    /// Sends each request at its time, whether or not earlier ones have completed, and waits for the replies.
    /// Stops sending after `slow_writes_max` slow writes, so that an overloaded server gets no long backlog.
    pub(super) fn run(&mut self, calls: &[Call], slow_writes_max: usize) -> io::Result<Outcome> {
        let shared = Mutex::new(&mut self.state);
        let state = || shared.lock().unwrap_or_else(PoisonError::into_inner);
        let deadline = Instant::now() + calls.last().map_or(Duration::ZERO, |call| call.at) + RECEIVE_TIMEOUT;
        let (mut events, mut chunk) = (Events::with_capacity(1024), vec![0; 64 * 1024]);
        std::thread::scope(|scope| {
            let sender = scope.spawn(|| {
                let begun = Instant::now();
                let is_patient = |_: &&Call| state().outcome.slow_writes < slow_writes_max;
                calls.iter().take_while(is_patient).try_for_each(|call| {
                    std::thread::sleep(call.at.saturating_sub(begun.elapsed()));
                    state().send(call.session, call.shape, &call.path, begun + call.at)
                })
            });
            while !(sender.is_finished() && state().in_flight.is_empty()) {
                if Instant::now() > deadline {
                    return Err(io::Error::other(format!("no response for {RECEIVE_TIMEOUT:?}")));
                }
                match self.poll.poll(&mut events, Some(Duration::from_millis(20))) {
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    other => other?,
                }
                events.iter().try_for_each(|event| state().receive(event.token().0, &mut chunk))?;
            }
            sender.join().map_err(|_| io::Error::other("the sending thread panicked"))?
        })?;
        Ok(std::mem::take(&mut self.state.outcome))
    }
}

fn create_sessions(streams: &[std::net::TcpStream]) -> io::Result<()> {
    let mut clients =
        streams.iter().map(|it| RawClient::over(it.try_clone()?)).collect::<io::Result<Vec<_>>>()?;
    clients
        .iter_mut()
        .try_for_each(|client| client.send_connect(&new_session_request(HANDSHAKE.timeout_ms)))?;
    clients.iter_mut().try_for_each(|client| crate::report::crowd::receive(client).map(drop))
}

impl State {
    fn send(&mut self, at: usize, shape: Shape, path: &str, due: Instant) -> io::Result<()> {
        let (stream, session) = &mut self.connections[at];
        self.in_flight.insert((at, session.send(shape, path)?), (due, shape));
        stream.write_all(&session.output())
    }

    fn receive(&mut self, at: usize, chunk: &mut [u8]) -> io::Result<()> {
        loop {
            let (stream, session) = &mut self.connections[at];
            let len = match stream.read(chunk) {
                Ok(0) => return Err(io::Error::other("the server closed a connection")),
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                other => other?,
            };
            let (now, messages) = (Instant::now(), session.receive(&chunk[..len])?);
            stream.write_all(&session.output())?;
            for message in messages {
                match message {
                    Message::Changed(path) => {
                        self.outcome.events += 1;
                        self.send(at, Shape { watch: true, ..Shape::of(Op::Get, 0) }, &path, now)?;
                    }
                    Message::Reply { id, is_expected } => {
                        let request = self.in_flight.remove(&(at, id));
                        let unexpected =
                            || io::Error::other(format!("unexpected result of the request {request:?}"));
                        let (due, shape) = request.filter(|_| is_expected).ok_or_else(unexpected)?;
                        self.outcome.slow_writes += usize::from(shape.is_write() && now - due >= SLOW_WRITE);
                        let member = at % self.members;
                        self.outcome.replies.push(Reply {
                            member,
                            is_write: shape.is_write(),
                            latency: now - due,
                        });
                    }
                }
            }
            if len < chunk.len() {
                return Ok(());
            }
        }
    }
}
