//! A session that survives reconnects and checks ordering invariants on every reply and watch event.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use zabra_proto::ConnectRequest;
use zabra_testkit::{Blob, Connected, RawClient, RawRequest, Received, Reply, Shape};
use zabra_types::{SessionId, Zxid};

/// Time to wait for a response before trying another server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The session timeout that clients ask for.
pub(crate) const SESSION_TIMEOUT_MS: i32 = 5000;

/// The result of a connection attempt.
#[derive(Debug)]
pub(crate) enum ConnectOutcome {
    /// A new session was created.
    New,
    /// The existing session was resumed.
    Resumed,
    /// The server reported that the session has expired.
    Expired,
}

/// A client's session and its current connection, if any.
#[derive(Debug, Default)]
pub(crate) struct Connection {
    client: Option<RawClient>,
    session: i64,
    password: Vec<u8>,
    last_zxid: i64,
    /// The latest mzxid that this session has seen for each test znode, keyed by path.
    seen: HashMap<String, i64>,
    /// The test znodes that this connection is currently watching. Maps each path to the znode's mzxid at the
    /// time the watch was set.
    watched: HashMap<String, i64>,
    /// Number of watch events received.
    pub(crate) events: u64,
    /// The epoch of the last reply on the current connection.
    epoch: Option<i64>,
    /// Number of times that a connection outlived an election.
    pub(crate) kept: u64,
    /// Consistency violations that this session observed.
    pub(crate) violations: Vec<String>,
}

impl Connection {
    /// Returns the session id, or 0 if there is no session yet.
    pub(crate) fn session(&self) -> i64 {
        self.session
    }

    /// Returns whether the client is connected.
    pub(crate) fn is_open(&self) -> bool {
        self.client.is_some()
    }

    /// Connects to a server, resuming the current session or creating a new one.
    ///
    /// # Errors
    /// Fails if the server does not respond or the response is invalid.
    pub(crate) fn connect(&mut self, server: SocketAddr) -> io::Result<ConnectOutcome> {
        let mut client = RawClient::open(server)?;
        client.send_connect(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::from_raw(self.last_zxid),
            timeout_ms: SESSION_TIMEOUT_MS,
            session: SessionId::from_raw(self.session),
            password: Some(if self.session == 0 { &[0; 16] } else { &self.password }),
            read_only: Some(false),
        })?;
        let Received::Frame(frame) = client.receive(RESPONSE_TIMEOUT)? else {
            return Err(ErrorKind::TimedOut.into());
        };
        let connected = Connected::decode(&frame).map_err(io::Error::other)?;
        if !connected.is_accepted() {
            *self = Self {
                events: self.events,
                kept: self.kept,
                violations: std::mem::take(&mut self.violations),
                ..Self::default()
            };
            return Ok(ConnectOutcome::Expired);
        }
        let outcome = if self.session == 0 { ConnectOutcome::New } else { ConnectOutcome::Resumed };
        if self.session != 0 && self.session != connected.session {
            self.violations
                .push(format!("session {:#x} came back as {:#x}", self.session, connected.session));
        }
        self.session = connected.session;
        self.password = connected.password;
        self.client = Some(client);
        Ok(outcome)
    }

    /// Drops the connection. The session can be resumed on another one.
    pub(crate) fn drop_connection(&mut self) {
        (self.client, self.epoch) = (None, None);
        // Watches belong to the connection, and this client does not re-register them.
        self.watched.clear();
    }

    /// Sends a request and waits for its reply, recording any watch events that arrive first.
    ///
    /// # Errors
    /// Fails if no reply arrives. The connection is then dropped.
    pub(crate) fn call(&mut self, request: &RawRequest) -> io::Result<Reply> {
        let result = self.exchange(request);
        if result.is_err() {
            self.drop_connection();
        }
        result
    }

    fn exchange(&mut self, request: &RawRequest) -> io::Result<Reply> {
        let Some(client) = &mut self.client else { return Err(ErrorKind::NotConnected.into()) };
        let xid = client.send(request)?;
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let frame = match client.receive(left)? {
                Received::Frame(frame) => frame,
                Received::Closed => return Err(ErrorKind::ConnectionReset.into()),
                Received::TimedOut => return Err(ErrorKind::TimedOut.into()),
            };
            let reply = Reply::decode(&frame, Shape::of(request.op)).map_err(io::Error::other)?;
            if let Some(event) = reply.event() {
                self.events += 1;
                if let Blob(Some(path)) = &event.path {
                    self.watched.remove(&*String::from_utf8_lossy(path));
                }
                continue;
            }
            if reply.xid != xid {
                self.violations.push(format!("the reply to xid {xid} has xid {}", reply.xid));
            }
            if reply.zxid < self.last_zxid {
                self.violations.push(format!(
                    "session {:#x}: a reply with zxid {:#x} followed one with zxid {:#x}",
                    self.session, reply.zxid, self.last_zxid
                ));
            }
            let epoch = reply.zxid >> 32;
            self.kept += u64::from(self.epoch.replace(epoch).is_some_and(|before| before < epoch));
            self.last_zxid = self.last_zxid.max(reply.zxid);
            return Ok(reply);
        }
    }

    /// Records that this session read the znode `path` and saw `mzxid`. Reports a violation if the mzxid is
    /// lower than one seen before, or if the read showed a change before the watch event for that change
    /// arrived. `watches` is true if the read set a watch.
    pub(crate) fn record_observation(&mut self, path: &str, mzxid: i64, watches: bool) {
        let session = self.session;
        let before = self.seen.get(path).copied().unwrap_or(0);
        if mzxid < before {
            self.violations
                .push(format!("session {session:#x} saw {path} at {mzxid:#x} after it had seen {before:#x}"));
        }
        if let Some(&watched) = self.watched.get(path)
            && mzxid > watched
        {
            self.violations.push(format!(
                "session {session:#x} saw {path} at {mzxid:#x} before the event for the watch set at {watched:#x}"
            ));
            self.watched.remove(path);
        }
        self.seen.insert(path.to_owned(), before.max(mzxid));
        if watches {
            self.watched.entry(path.to_owned()).or_insert(mzxid);
        }
    }
}
