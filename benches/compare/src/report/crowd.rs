//! Thousands of clients that connect, set their watches and reconnect together.

use crate::Failure;
use crate::limits::require_connections;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::node;
use zabra_proto::{OpCode, Request, SetWatches};
use zabra_testkit::{Connected, RECEIVE_TIMEOUT, RawClient, RawRequest, Received, new_session_request};
use zabra_types::{SessionId, Zxid};

/// The number of znodes over which the watches are spread. They must exist.
pub(super) const WATCHED_ZNODES: usize = 10_000;
pub(super) const WATCHES_EACH: usize = 200;
/// From one address, the kernel's search for a free port would take longer than the server's work.
const SOURCE_ADDRESSES: usize = 32;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Sessions on loopback servers, each with its own connection.
pub(super) struct Crowd {
    /// The servers over which the next connections are spread.
    pub(super) addrs: Vec<SocketAddr>,
    sessions: Vec<Option<Connected>>,
    pub(super) clients: Vec<RawClient>,
}

impl Crowd {
    pub(super) fn connect(addrs: &[SocketAddr], count: usize, timeout_ms: i32) -> Result<Self, Failure> {
        require_connections(count)?;
        let mut crowd = Self { addrs: addrs.to_vec(), sessions: vec![None; count], clients: Vec::new() };
        crowd.reconnect(timeout_ms)?;
        Ok(crowd)
    }

    /// Resets all connections, and then sends every handshake before it waits for the first response.
    pub(super) fn reconnect(&mut self, timeout_ms: i32) -> Result<(), Failure> {
        self.clients.clear();
        let begun = Instant::now();
        let mut clients: Vec<_> = self.sessions.iter().map(|_| None).collect();
        loop {
            let waiting = (0..clients.len()).filter(|&n| clients[n].is_none());
            let attempts: Vec<_> = waiting.map(|n| (n, self.dial(n, timeout_ms))).collect();
            for (n, attempt) in attempts {
                match attempt.and_then(|mut client| Ok((receive(&mut client)?, client))) {
                    Ok((frame, client)) => {
                        let session = Some(Connected::decode(&frame)?).filter(Connected::is_accepted);
                        self.sessions[n] = Some(session.ok_or("the server refused a session")?);
                        clients[n] = Some(client);
                    }
                    Err(error) if begun.elapsed() > RECEIVE_TIMEOUT => return Err(error.into()),
                    // The server may be in an election, or lack file descriptors until it has closed the old connections.
                    Err(_) => {}
                }
            }
            if clients.iter().all(Option::is_some) {
                self.clients = clients.into_iter().flatten().collect();
                return Ok(());
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    fn dial(&self, n: usize, timeout_ms: i32) -> io::Result<RawClient> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        // A reset leaves no port in TIME_WAIT.
        socket.set_linger(Some(Duration::ZERO))?;
        socket.bind(&SocketAddr::from(([127, 0, 2, (1 + n % SOURCE_ADDRESSES) as u8], 0)).into())?;
        socket.connect(&self.addrs[n % self.addrs.len()].into())?;
        let mut client = RawClient::over(socket.into())?;
        let mut request = new_session_request(timeout_ms);
        if let Some(known) = &self.sessions[n] {
            request.session = SessionId::from_raw(known.session);
            request.password = Some(&known.password);
        }
        client.send_connect(&request)?;
        Ok(client)
    }

    /// Sends one `setWatches` from every session at once, as clients do after they have reconnected.
    pub(super) fn set_watches(&mut self) -> Result<(), Failure> {
        let request = |first| {
            let watches = SetWatches {
                // No znode is newer than this, so no watch fires.
                relative_zxid: Zxid::from_raw(i64::MAX),
                data: (first..first + WATCHES_EACH).map(|n| node(n).into()).collect(),
                exists: Vec::new(),
                children: Vec::new(),
                persistent: Vec::new(),
                persistent_recursive: Vec::new(),
            };
            let mut body = Vec::new();
            Request::SetWatches(watches).encode(&mut body);
            RawRequest::new(OpCode::SetWatches.code(), body)
        };
        let requests: Vec<_> = (0..WATCHED_ZNODES).step_by(WATCHES_EACH).map(request).collect();
        for (client, request) in self.clients.iter_mut().zip(requests.iter().cycle()) {
            client.send(request)?;
        }
        for client in &mut self.clients {
            // The reply ends with its error code. A watch event would be longer.
            if receive(client)?.get(12..) != Some(&[0; 4]) {
                return Err("the server did not set the watches".into());
            }
        }
        Ok(())
    }
}

/// Returns the next frame without decoding it.
pub(super) fn receive(client: &mut RawClient) -> io::Result<Vec<u8>> {
    match client.receive(RECEIVE_TIMEOUT)? {
        Received::Frame(frame) => Ok(frame),
        Received::Closed => Err(io::Error::other("the server closed a connection")),
        Received::TimedOut => Err(io::Error::other(format!("no response for {RECEIVE_TIMEOUT:?}"))),
    }
}
