//! A closed-loop load generator for unary gRPC calls. Like the generator for the ZooKeeper protocol, it uses
//! one thread, and answers everything that it has read from a connection with one write.
//!
//! It implements only the part of HTTP/2 (RFC 9113) that this needs. It does not decode response headers: a
//! unary call has succeeded if the server sends a message before it ends the stream.

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::StopCondition;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const FRAME_HEADER_LEN: usize = 9;
/// The largest frame that every server accepts. Each request must fit into one.
const FRAME_LEN_MAX: usize = 16_384;
const INITIAL_WINDOW: usize = 65_535;
/// The flow control window that is granted to the server, large enough that it never waits.
const RECEIVE_WINDOW: u32 = 1 << 30;
/// The compression flag and the length that precede a gRPC message.
const MESSAGE_PREFIX_LEN: usize = 5;

/// The calls to make.
pub(super) struct Calls<'a, F> {
    pub(super) method: &'a str,
    /// The number of calls in flight on each connection.
    pub(super) depth: usize,
    /// A call whose reply is shorter than this counts as failed.
    pub(super) reply_len_min: usize,
    /// Appends the next request message, or returns false if there are no more.
    pub(super) next: F,
}

/// The calls that completed during a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) calls: u64,
    pub(crate) errors: u64,
    pub(crate) elapsed: Duration,
}

/// Makes calls on one connection to each of `addrs`. `on_measure` is called when the warm-up ends.
pub(super) fn run(
    addrs: &[SocketAddr],
    mut calls: Calls<'_, impl FnMut(&mut Vec<u8>) -> bool>,
    until: StopCondition,
    on_measure: impl FnOnce(),
) -> io::Result<Count> {
    let mut poll = Poll::new()?;
    let mut connections = Vec::new();
    for (at, addr) in addrs.iter().enumerate() {
        let stream = std::net::TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        // The first writable event starts the calls.
        poll.registry().register(&mut stream, Token(at), Interest::READABLE | Interest::WRITABLE)?;
        connections.push((stream, Connection::new()));
    }
    let (warm_up, measure) = match until {
        StopCondition::Time { warm_up, measure } => (warm_up, measure),
        StopCondition::Done => (Duration::ZERO, Duration::MAX),
    };
    let (mut events, mut chunk) = (Events::with_capacity(1024), vec![0; 64 * 1024]);
    let (mut on_measure, mut begun, mut count) = (Some(on_measure), Instant::now(), Count::default());
    let mut result = None;
    loop {
        if let Some(on_measure) = on_measure.take_if(|_| begun.elapsed() >= warm_up) {
            on_measure();
            (begun, count) = (Instant::now(), Count::default());
        } else if on_measure.is_none() && result.is_none() && begun.elapsed() >= measure {
            result = Some(Count { elapsed: begun.elapsed(), ..count });
            connections.iter_mut().for_each(|(_, connection)| connection.finished = true);
        }
        if connections.iter().all(|(_, connection)| connection.finished && connection.in_flight.is_empty()) {
            return Ok(result.unwrap_or(Count { elapsed: begun.elapsed(), ..count }));
        }
        match poll.poll(&mut events, Some(RESPONSE_TIMEOUT)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            other => other?,
        }
        if events.is_empty() {
            return Err(io::Error::new(ErrorKind::TimedOut, format!("no response for {RESPONSE_TIMEOUT:?}")));
        }
        for event in &events {
            let (stream, connection) = &mut connections[event.token().0];
            if event.is_readable() {
                read(stream, &mut chunk, &mut connection.inbox)?;
                connection.receive(calls.reply_len_min, &mut count)?;
            }
            connection.send(&mut calls)?;
            write(stream, &mut connection.out)?;
        }
    }
}

fn read(stream: &mut TcpStream, chunk: &mut [u8], inbox: &mut Vec<u8>) -> io::Result<()> {
    loop {
        let len = match stream.read(chunk) {
            Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed a connection")),
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            other => other?,
        };
        inbox.extend_from_slice(&chunk[..len]);
        if len < chunk.len() {
            return Ok(());
        }
    }
}

fn write(stream: &mut TcpStream, out: &mut Vec<u8>) -> io::Result<()> {
    while !out.is_empty() {
        match stream.write(out) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            other => drop(out.drain(..other?)),
        }
    }
    Ok(())
}

/// A frame that has arrived on a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Progress {
    Data,
    End { reply_len: usize },
}

/// The protocol state of a connection, without its socket.
pub(crate) struct Connection {
    pub(crate) inbox: Vec<u8>,
    pub(crate) out: Vec<u8>,
    /// The methods in the server's header table, oldest first.
    methods: Vec<String>,
    message: Vec<u8>,
    next_stream: u32,
    /// The reply bytes received so far on each open stream.
    in_flight: HashMap<u32, usize>,
    send_window: usize,
    /// The bytes received since the server's window was last topped up.
    received: u32,
    finished: bool,
}

impl Connection {
    pub(crate) fn new() -> Self {
        let mut out = PREFACE.to_vec();
        put_frame(&mut out, SETTINGS, 0, 0, &[]);
        put_frame(&mut out, WINDOW_UPDATE, 0, 0, &RECEIVE_WINDOW.to_be_bytes());
        Self {
            inbox: Vec::new(),
            out,
            message: Vec::new(),
            methods: Vec::new(),
            next_stream: 1,
            in_flight: HashMap::new(),
            send_window: INITIAL_WINDOW,
            received: 0,
            finished: false,
        }
    }

    /// Starts as many calls as the depth and the flow control window allow.
    fn send(&mut self, calls: &mut Calls<'_, impl FnMut(&mut Vec<u8>) -> bool>) -> io::Result<()> {
        while !self.finished && self.in_flight.len() < calls.depth && self.send_window >= FRAME_LEN_MAX {
            self.message.clear();
            self.message.resize(MESSAGE_PREFIX_LEN, 0);
            if !(calls.next)(&mut self.message) {
                self.finished = true;
                break;
            }
            self.start(calls.method, END_STREAM)?;
        }
        Ok(())
    }

    /// Starts one call and returns its stream, which stays open unless the call `is_unary`.
    pub(crate) fn call(&mut self, method: &str, message: &[u8], is_unary: bool) -> io::Result<u32> {
        self.message = [&[0; MESSAGE_PREFIX_LEN], message].concat();
        self.start(method, if is_unary { END_STREAM } else { 0 })
    }

    fn start(&mut self, method: &str, flags: u8) -> io::Result<u32> {
        if self.message.len() > FRAME_LEN_MAX.min(self.send_window) {
            return Err(io::Error::new(ErrorKind::InvalidInput, "a request does not fit into one frame"));
        }
        let len = (self.message.len() - MESSAGE_PREFIX_LEN) as u32;
        self.message[1..MESSAGE_PREFIX_LEN].copy_from_slice(&len.to_be_bytes());
        let stream = self.next_stream;
        let headers = self.headers(method);
        put_frame(&mut self.out, HEADERS, END_HEADERS, stream, &headers);
        put_frame(&mut self.out, DATA, flags, stream, &self.message);
        self.send_window -= self.message.len();
        self.in_flight.insert(stream, 0);
        self.next_stream += 2;
        Ok(stream)
    }

    /// Encodes the headers as references to the server's table. Real clients do this too, and it is cheapest for
    /// the server.
    fn headers(&mut self, method: &str) -> Vec<u8> {
        let known = self.methods.iter().position(|known| known == method);
        if known.is_none() {
            self.methods.push(method.to_owned());
        }
        // The newest entry has the index 62, and each further method moves the older entries up.
        let te = 0x80 | (61 + self.methods.len() as u8);
        let path: &[u8] = match known {
            None if self.methods.len() == 1 => return first_headers(method),
            None => &[&[0x44, method.len() as u8], method.as_bytes()].concat(),
            Some(0) => &[te + 3],
            Some(at) => &[te - at as u8],
        };
        [&[0x83, 0x86], path, &[te + 2, te + 1, te]].concat()
    }

    fn receive(&mut self, reply_len_min: usize, count: &mut Count) -> io::Result<()> {
        self.receive_with(|_, progress| {
            if let Progress::End { reply_len } = progress {
                count.calls += 1;
                count.errors += u64::from(reply_len < reply_len_min);
            }
        })
    }

    /// Handles the complete frames in the inbox, and reports each with its stream.
    pub(crate) fn receive_with(&mut self, mut report: impl FnMut(u32, Progress)) -> io::Result<()> {
        let mut at = 0;
        while let Some((header, rest)) = self.inbox[at..].split_first_chunk::<FRAME_HEADER_LEN>() {
            let len = u32::from_be_bytes([0, header[0], header[1], header[2]]);
            let Some(payload) = rest.get(..len as usize) else { break };
            at += FRAME_HEADER_LEN + payload.len();
            let (kind, flags, stream) = (header[3], header[4], word(&header[5..]));
            match kind {
                DATA => {
                    self.in_flight.entry(stream).and_modify(|received| *received += payload.len());
                    self.received += len;
                    report(stream, Progress::Data);
                }
                HEADERS if flags & END_STREAM != 0 => {
                    let received = self.in_flight.remove(&stream).unwrap_or(0);
                    report(stream, Progress::End { reply_len: received.saturating_sub(MESSAGE_PREFIX_LEN) });
                }
                SETTINGS if flags & ACK == 0 => put_frame(&mut self.out, SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => put_frame(&mut self.out, PING, ACK, 0, payload),
                WINDOW_UPDATE if stream == 0 => self.send_window += word(payload) as usize,
                RST_STREAM if self.in_flight.contains_key(&stream) => {
                    return Err(io::Error::other(format!(
                        "the server reset a call with code {}",
                        word(payload)
                    )));
                }
                GOAWAY => return Err(io::Error::other("the server is closing the connection")),
                _ => {}
            }
        }
        self.inbox.drain(..at);
        if self.received >= RECEIVE_WINDOW / 2 {
            put_frame(&mut self.out, WINDOW_UPDATE, 0, 0, &std::mem::take(&mut self.received).to_be_bytes());
        }
        Ok(())
    }
}

/// Reads a 31-bit number, such as a stream id.
fn word(bytes: &[u8]) -> u32 {
    bytes.first_chunk().map_or(0, |&word| u32::from_be_bytes(word) & (u32::MAX >> 1))
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Encodes the headers of the first call with HPACK (RFC 7541), adding four of them to the server's table.
fn first_headers(method: &str) -> Vec<u8> {
    // These two entries of the static table are `:method: POST` and `:scheme: http`.
    let mut block = vec![0x83, 0x86];
    // The names `:path`, `:authority` and `content-type` are also in the static table.
    let names: [&[u8]; 4] = [&[0x44], &[0x41], &[0x5f], b"\x40\x02te"];
    for (name, value) in names.into_iter().zip([method, "localhost", "application/grpc", "trailers"]) {
        block.extend_from_slice(name);
        block.push(value.len() as u8);
        block.extend_from_slice(value.as_bytes());
    }
    block
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(len: usize) -> Calls<'static, impl FnMut(&mut Vec<u8>) -> bool> {
        let next = move |out: &mut Vec<u8>| {
            out.resize(out.len() + len, 0);
            true
        };
        Calls { method: "/a/B", depth: 8, reply_len_min: 10, next }
    }

    #[test]
    fn call_without_a_full_reply_counts_as_an_error() {
        let mut connection = Connection::new();
        connection.send(&mut calls(1)).unwrap();
        let mut frames = Vec::new();
        put_frame(&mut frames, HEADERS, END_HEADERS, 3, &[0x88]);
        put_frame(&mut frames, DATA, 0, 3, &[0; 15]);
        put_frame(&mut frames, DATA, 0, 5, &[0; 14]);
        for stream in [1, 3, 5] {
            put_frame(&mut frames, HEADERS, END_HEADERS | END_STREAM, stream, &[0x88]);
        }
        let mut count = Count::default();
        for byte in frames {
            connection.inbox.push(byte);
            connection.receive(10, &mut count).unwrap();
        }
        assert_eq!((count.calls, count.errors, connection.in_flight.len()), (3, 2, 5));
    }

    #[test]
    fn second_method_moves_the_entries_of_the_header_table() {
        let mut connection = Connection::new();
        let [_, again, _, first, second] = ["/a", "/a", "/b", "/a", "/b"].map(|it| connection.headers(it));
        assert_eq!(again[2..], [65, 64, 63, 62].map(|index| 0x80 | index));
        assert_eq!(first[2..], [66, 65, 64, 63].map(|index| 0x80 | index));
        assert_eq!(second[2], 0x80 | 62);
    }

    #[test]
    fn calls_wait_for_the_flow_control_window() {
        let (mut connection, mut calls) = (Connection::new(), calls(15_000));
        connection.send(&mut calls).unwrap();
        assert_eq!(connection.in_flight.len(), 4);
        put_frame(&mut connection.inbox, WINDOW_UPDATE, 0, 0, &30_000_u32.to_be_bytes());
        connection.receive(10, &mut Count::default()).unwrap();
        connection.send(&mut calls).unwrap();
        assert_eq!(connection.in_flight.len(), 6);
    }
}
