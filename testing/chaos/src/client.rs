//! The workload clients of the chaos test. Each client reads and writes shared test znodes (registers), owns
//! one ephemeral znode per session, and occasionally lists the ephemeral znodes of all clients.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use zabra_proto::OpCode;
use zabra_testkit::{Blob, Body, RawRequest, Reply, Rng};
use zabra_types::KeeperError;

use crate::connection::{ConnectOutcome, Connection};
use crate::record::{Action, HistoryRecorder, Listing, Op, Outcome, SessionLifetime, Timestamp};

/// Parent of all znodes that a run creates.
pub(crate) const ROOT: &str = "/chaos";
/// Parent of the per-session ephemeral znodes.
pub(crate) const SESSIONS: &str = "/chaos/sessions";
/// Create flags for an ephemeral znode.
const EPHEMERAL: i32 = 1;
/// Delay between connection attempts.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause between two operations, in milliseconds.
const PAUSE_MS: usize = 8;

/// Returns the path of register number `key`. A register is a znode that the test clients read and write.
pub(crate) fn register(key: usize) -> String {
    format!("{ROOT}/r{key}")
}

/// State shared by all clients.
#[derive(Debug)]
pub(crate) struct Shared {
    /// Client addresses of the servers.
    pub(crate) servers: Vec<SocketAddr>,
    /// Number of registers (znodes that the clients read and write).
    pub(crate) keys: usize,
    /// The operation history.
    pub(crate) record: HistoryRecorder,
    /// Whether the workload clients should keep running. Set to `false` to stop them.
    pub(crate) running: AtomicBool,
}

/// A workload client.
#[derive(Debug)]
pub(crate) struct Client<'a> {
    shared: &'a Shared,
    number: usize,
    rng: Rng,
    server: usize,
    connection: Connection,
    life: Option<SessionLifetime>,
    /// The last znode version that this client saw for each register (test znode), indexed by register
    /// number.
    versions: Vec<i32>,
    written: i64,
}

impl<'a> Client<'a> {
    /// Creates the workload client with the given `number`. The number also determines which server the
    /// client connects to first.
    pub(crate) fn new(shared: &'a Shared, number: usize, seed: u64) -> Self {
        Self {
            shared,
            number,
            rng: Rng::new(seed ^ ((number as u64) << 32)),
            server: number,
            connection: Connection::default(),
            life: None,
            versions: vec![0; shared.keys],
            written: 0,
        }
    }

    /// Runs the workload until the `running` flag is cleared. Half of the clients then close their sessions,
    /// and the other half leave theirs to expire.
    pub(crate) fn run(mut self) {
        while self.shared.running.load(SeqCst) {
            if !self.connection.is_open() {
                self.connect();
                continue;
            }
            match self.rng.below(20) {
                0 => self.create_and_delete(),
                1..9 => self.write(),
                9..13 => self.swap(),
                13..18 => self.read(),
                18 => self.read_without_sync(),
                _ => self.list_sessions(),
            }
            std::thread::sleep(Duration::from_millis(self.rng.below(PAUSE_MS) as u64));
        }
        if self.number.is_multiple_of(2) && self.connection.is_open() {
            self.close();
        }
        self.record_session_end(None);
        let Connection { events, kept, violations, .. } = self.connection;
        self.shared.record.with(|record| {
            record.events += events;
            record.kept += kept;
            record.violations.extend(violations);
        });
    }

    fn now(&self) -> Timestamp {
        self.shared.record.now()
    }

    fn connect(&mut self) {
        let server = self.shared.servers[self.server % self.shared.servers.len()];
        self.server += 1;
        match self.connection.connect(server) {
            Ok(ConnectOutcome::New) => {
                let id = self.connection.session();
                self.life = Some(SessionLifetime {
                    id,
                    ephemeral: None,
                    alive: self.now(),
                    closing: None,
                    ended_at: None,
                });
                self.register_session();
            }
            Ok(ConnectOutcome::Resumed) => self.register_session(),
            Ok(ConnectOutcome::Expired) => {
                let now = self.now();
                self.record_session_end(Some(now));
            }
            Err(_) => std::thread::sleep(RECONNECT_PAUSE),
        }
    }

    /// Creates the session's ephemeral znode if it does not exist yet.
    fn register_session(&mut self) {
        if self.life.as_ref().is_none_or(|life| life.ephemeral.is_some()) {
            return;
        }
        let path = format!("{SESSIONS}/{:x}", self.connection.session());
        let made = self.call(&RawRequest::create(&path, b"", EPHEMERAL));
        // An earlier attempt whose response was lost may have created it.
        let exists = [0, KeeperError::NodeExists.code()];
        if made.is_some_and(|reply| exists.contains(&reply.err)) {
            let now = self.now();
            if let Some(life) = &mut self.life {
                life.ephemeral = Some(now);
            }
        }
    }

    fn record_session_end(&mut self, over: Option<Timestamp>) {
        if let Some(mut life) = self.life.take() {
            life.ended_at = life.ended_at.or(over);
            self.shared.record.with(|record| record.sessions.push(life));
        }
    }

    /// Sends a request. A reply proves that the session was alive when the request was sent.
    fn call(&mut self, request: &RawRequest) -> Option<Reply> {
        let call = self.now();
        let reply = self.connection.call(request).ok()?;
        if let Some(life) = &mut self.life {
            life.alive = life.alive.max(call);
        }
        Some(reply)
    }

    fn write(&mut self) {
        let key = self.rng.below(self.shared.keys);
        let value = self.next_value();
        self.set(key, Action::Write(value), value, -1);
    }

    fn swap(&mut self) {
        let key = self.rng.below(self.shared.keys);
        let (value, version) = (self.next_value(), self.versions[key]);
        self.set(key, Action::Swap { version, value }, value, version);
    }

    /// Creates a znode, which a server with a nearly full disk would refuse. The name is unique, so a request
    /// that is executed twice fails too.
    fn create_and_delete(&mut self) {
        let path = format!("{ROOT}/n{}", self.next_value());
        for request in [RawRequest::create(&path, b"", EPHEMERAL), RawRequest::delete(&path, -1)] {
            match self.call(&request) {
                Some(Reply { err: 0, .. }) => {}
                Some(Reply { err, .. }) => {
                    return self
                        .record_violation(format!("request {} for {path} failed with {err}", request.op));
                }
                None => return,
            }
        }
    }

    /// Returns a value that is unique across all clients.
    fn next_value(&mut self) -> i64 {
        self.written += 1;
        self.number as i64 * 1_000_000_000 + self.written
    }

    fn set(&mut self, key: usize, action: Action, value: i64, version: i32) {
        let path = register(key);
        let call = self.now();
        let reply = self.call(&RawRequest::set_data(&path, Some(value.to_string().as_bytes()), version));
        let outcome = match reply {
            Some(Reply { err: 0, body: Body::Stat(stat), .. }) => {
                self.versions[key] = stat.version;
                self.connection.record_observation(&path, stat.mzxid, false);
                Outcome::Done { value, version: stat.version }
            }
            Some(reply) if reply.err == KeeperError::BadVersion.code() => Outcome::Refused,
            Some(reply) => {
                self.record_violation(format!("setData {path} was answered with error {}", reply.err));
                Outcome::Unknown
            }
            None => Outcome::Unknown,
        };
        self.record_op(key, action, call, outcome);
    }

    fn read(&mut self) {
        let key = self.rng.below(self.shared.keys);
        let call = self.now();
        let synced = self.call(&RawRequest::path(OpCode::Sync, &register(key)));
        if synced.is_none_or(|reply| reply.err != 0) {
            return;
        }
        if let Some((value, version)) = self.get(key) {
            self.record_op(key, Action::Read, call, Outcome::Done { value, version });
        }
    }

    /// Reads a test znode without calling `sync` first. The value may be stale, but must not be older than a
    /// value that this session has already seen.
    fn read_without_sync(&mut self) {
        let key = self.rng.below(self.shared.keys);
        self.get(key);
    }

    fn get(&mut self, key: usize) -> Option<(i64, i32)> {
        let path = register(key);
        let watch = self.rng.one_in(2);
        let reply = self.call(&RawRequest::read(OpCode::GetData, &path, watch))?;
        let Reply { err: 0, body: Body::DataStat(Blob(Some(data)), stat), .. } = reply else {
            self.record_violation(format!("getData {path}: {reply:?}"));
            return None;
        };
        let value = String::from_utf8_lossy(&data).parse();
        let Ok(value) = value else {
            self.record_violation(format!("{path} holds {:?}", data.escape_ascii().to_string()));
            return None;
        };
        self.versions[key] = stat.version;
        self.connection.record_observation(&path, stat.mzxid, watch);
        Some((value, stat.version))
    }

    fn list_sessions(&mut self) {
        let call = self.now();
        let synced = self.call(&RawRequest::path(OpCode::Sync, SESSIONS));
        if synced.is_none_or(|reply| reply.err != 0) {
            return;
        }
        let Some(reply) = self.call(&RawRequest::read(OpCode::GetChildren, SESSIONS, false)) else { return };
        let Body::Names(Some(names)) = &reply.body else { return };
        let sessions = names
            .iter()
            .filter_map(|name| {
                let name = String::from_utf8_lossy(name.0.as_deref()?).into_owned();
                Some(u64::from_str_radix(&name, 16).ok()? as i64)
            })
            .collect();
        let listing = Listing { sent_at: call, returned_at: self.now(), sessions };
        self.shared.record.with(|record| record.listings.push(listing));
    }

    fn close(&mut self) {
        let closing = self.now();
        let answered = self.call(&RawRequest::bare(OpCode::CloseSession)).is_some_and(|reply| reply.err == 0);
        let now = self.now();
        if let Some(life) = &mut self.life {
            life.closing = Some(closing);
            life.ended_at = answered.then_some(now);
        }
    }

    fn record_op(&self, key: usize, action: Action, call: Timestamp, outcome: Outcome) {
        let back = self.now();
        let op = Op { client: self.number, key, action, sent_at: call, returned_at: back, outcome };
        self.shared.record.with(|record| record.ops.push(op));
    }

    fn record_violation(&self, what: String) {
        let text = format!("client {}: {what}", self.number);
        self.shared.record.with(|record| record.violations.push(text));
    }
}
