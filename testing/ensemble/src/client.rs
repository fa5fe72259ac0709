//! A test client connected to one server.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use zabra_proto::OpCode;
use zabra_testkit::{Body, Connected, RawClient, RawRequest, Received, Reply, Shape};
use zabra_types::{KeeperError, SessionId, Stat};

use crate::Failure;

/// Maximum time to wait for a watch event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection with a session, and the server's name for error messages.
pub(crate) struct Client {
    raw: RawClient,
    session: Connected,
    via: String,
    syncs_by_writing: bool,
}

impl Client {
    /// Connects with a new session.
    pub(crate) fn connect(
        addr: SocketAddr,
        via: impl fmt::Display,
        timeout_ms: i32,
    ) -> Result<Self, Failure> {
        let via = via.to_string();
        let (raw, session) =
            RawClient::connect(addr, timeout_ms).map_err(|error| format!("connecting to {via}: {error}"))?;
        Ok(Self { raw, session, via, syncs_by_writing: false })
    }

    /// Resumes another client's session on the server at `addr`.
    pub(crate) fn resume(
        addr: SocketAddr,
        via: impl fmt::Display,
        session: &Connected,
    ) -> Result<Self, Failure> {
        let via = via.to_string();
        let id = SessionId::from_raw(session.session);
        let (raw, session) = RawClient::renew(addr, session.timeout_ms, id, &session.password)
            .map_err(|error| format!("resuming session {id} on {via}: {error}"))?;
        Ok(Self { raw, session, via, syncs_by_writing: false })
    }

    /// Returns the session, so that it can be resumed on another server.
    pub(crate) fn session(&self) -> &Connected {
        &self.session
    }

    /// Sends a request and returns its reply, even an error reply.
    pub(crate) fn call(&mut self, request: &RawRequest) -> Result<Reply, Failure> {
        let op = OpCode::from_code(request.op);
        self.raw.call(request).map_err(|error| format!("{op:?} via {}: {error}", self.via).into())
    }

    /// Sends a request without waiting for its reply.
    pub(crate) fn send(&mut self, request: &RawRequest) -> Result<(), Failure> {
        self.raw.send(request)?;
        Ok(())
    }

    /// Sends a request that must succeed and returns its reply.
    pub(crate) fn ok(&mut self, request: &RawRequest) -> Result<Reply, Failure> {
        let reply = self.call(request)?;
        match reply.err {
            0 => Ok(reply),
            err => {
                Err(format!("{:?} via {} failed with {err}", OpCode::from_code(request.op), self.via).into())
            }
        }
    }

    /// Sends a request that must fail with `error`.
    pub(crate) fn fails(&mut self, request: &RawRequest, error: KeeperError) -> Result<(), Failure> {
        let reply = self.call(request)?;
        let op = OpCode::from_code(request.op);
        expect(reply.err == error.code(), || {
            format!("{op:?} via {} answered {}, not {error:?}", self.via, reply.err)
        })
    }

    /// Makes this client's `sync` method send a write that always fails, instead of a sync request. This
    /// works around a ZooKeeper leader's behaviour: it can answer a sync request before applying changes that
    /// are already visible on its followers.
    pub(crate) fn sync_by_writing(mut self) -> Self {
        self.syncs_by_writing = true;
        self
    }

    /// Waits until this server has applied every write acknowledged to any client.
    pub(crate) fn sync(&mut self) -> Result<(), Failure> {
        if self.syncs_by_writing {
            // The failing write is ordered like any other, so its reply follows all earlier commits.
            return self.fails(&RawRequest::delete("/there-is-no-such-node", -1), KeeperError::NoNode);
        }
        self.ok(&RawRequest::path(OpCode::Sync, "/")).map(drop)
    }

    /// Returns the data and `Stat` of a znode.
    pub(crate) fn get(&mut self, path: &str) -> Result<(Vec<u8>, Stat), Failure> {
        let reply = self.ok(&RawRequest::read(OpCode::GetData, path, false))?;
        match reply.body {
            Body::DataStat(data, stat) => Ok((data.0.unwrap_or_default(), stat)),
            other => Err(format!("data of {path} via {}: {other:?}", self.via).into()),
        }
    }

    /// Returns whether a znode exists.
    pub(crate) fn exists(&mut self, path: &str) -> Result<bool, Failure> {
        let reply = self.call(&RawRequest::read(OpCode::Exists, path, false))?;
        match reply.err {
            0 => Ok(true),
            err if err == KeeperError::NoNode.code() => Ok(false),
            err => Err(format!("exists {path} via {} failed with {err}", self.via).into()),
        }
    }

    /// Returns the sorted names of a znode's children.
    pub(crate) fn children(&mut self, path: &str) -> Result<Vec<String>, Failure> {
        let reply = self.ok(&RawRequest::read(OpCode::GetChildren, path, false))?;
        let Body::Names(Some(names)) = reply.body else {
            return Err(format!("children of {path} via {}: {:?}", self.via, reply.body).into());
        };
        let text =
            |name: zabra_testkit::Blob| String::from_utf8_lossy(&name.0.unwrap_or_default()).into_owned();
        let mut names: Vec<String> = names.into_iter().map(text).collect();
        names.sort();
        Ok(names)
    }

    /// Sends pipelined requests and returns their replies.
    pub(crate) fn call_all(&mut self, requests: &[RawRequest]) -> Result<Vec<Reply>, Failure> {
        let numbered = requests.iter().enumerate().map(|(n, request)| (n as i32 + 1, request));
        self.raw.send_all(numbered)?;
        let mut replies = Vec::with_capacity(requests.len());
        for (number, request) in requests.iter().enumerate() {
            let reply = self.raw.receive_reply(Shape::of(request.op)).map_err(|error| {
                format!("request {number} of {} via {}: {error}", requests.len(), self.via)
            })?;
            expect(reply.xid == number as i32 + 1, || format!("out of order via {}: {reply:?}", self.via))?;
            replies.push(reply);
        }
        Ok(replies)
    }

    /// Waits for the next watch event and returns its type and path. Fails if a reply arrives instead.
    pub(crate) fn event(&mut self) -> Result<(i32, String), Failure> {
        let deadline = Instant::now() + EVENT_TIMEOUT;
        match self.raw.receive(deadline.saturating_duration_since(Instant::now()))? {
            Received::Frame(frame) => {
                let reply = Reply::decode(&frame, Shape::Nothing)?;
                let event = reply.event().ok_or_else(|| format!("no event via {}: {reply:?}", self.via))?;
                let path = event.path.0.clone().unwrap_or_default();
                Ok((event.kind, String::from_utf8_lossy(&path).into_owned()))
            }
            other => Err(format!("waiting for an event via {}: {other:?}", self.via).into()),
        }
    }

    /// Returns whether this connection can no longer use its session. That is the case if the server has
    /// closed the connection, closes it in response to `request`, or rejects the request with `SessionMoved`.
    pub(crate) fn has_lost_session(&mut self, request: &RawRequest) -> bool {
        match self.raw.call(request) {
            Ok(reply) => reply.err == KeeperError::SessionMoved.code(),
            Err(_) => true,
        }
    }

    /// Closes the session.
    pub(crate) fn close(mut self) -> Result<(), Failure> {
        self.ok(&RawRequest::bare(OpCode::CloseSession)).map(drop)
    }
}

/// Returns an error with the message produced by `what` if the condition `holds` is false.
pub(crate) fn expect(holds: bool, what: impl FnOnce() -> String) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(what().into()) }
}
