//! Session state: the id, the timeouts, the last zxids seen and the credentials.

use crate::core::call::{CallId, Incarnation};
use crate::core::calls::Wire;
use crate::core::io::{CoreOptions, Credentials};
use crate::event::SessionTicket;
use std::collections::VecDeque;
use std::time::Duration;
use zabra_proto::{ConnectRequest, ConnectResponse, OpCode, Request};
use zabra_types::{Now, SessionId, SessionPassword, Xid, Zxid};

/// The amount subtracted from the ping interval to allow for a slow response. The Java client uses the same
/// value.
const PING_MARGIN: Duration = Duration::from_secs(1);
/// The maximum interval between pings. Same as in the Java client.
const PING_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The client's session state: the id and password, the timeouts and the last zxids seen. This state is
/// created before a server has established the session.
#[derive(Debug)]
pub(crate) struct Session {
    ticket: SessionTicket,
    /// The negotiated timeout, or the requested one until a server has responded.
    timeout: Duration,
    /// The timeout requested in each handshake.
    requested_timeout: Duration,
    pub(crate) incarnation: Incarnation,
    /// Whether the caller supplied the id and password of a session to resume, and no server has accepted
    /// them yet.
    foreign: bool,
    /// Whether the session has not yet been connected to a read-write server. A session created by a
    /// read-only server exists only on that server and cannot be resumed elsewhere.
    local: bool,
    read_only: bool,
    /// The time of the last contact with a server.
    last_contact: Now,
    /// The highest zxid seen in a reply. The client sends it as `relativeZxid` when restoring watches after a
    /// reconnect. Watch events do not advance this zxid, because one transaction can cause two events and a
    /// disconnect may lose the second. Replies received before all watches are restored do not advance it
    /// either.
    replied: Zxid,
    /// The highest zxid seen in any reply or watch event. The client sends it in the connect request, so that
    /// a server that has not yet reached this zxid rejects the connection.
    seen: Zxid,
}

const NO_TICKET: SessionTicket = SessionTicket { id: SessionId::NONE, password: SessionPassword::ZERO };

impl Session {
    pub(crate) fn new(options: &CoreOptions, now: Now) -> Self {
        // The handshake encodes the timeout in milliseconds as an `i32`.
        let asked = options.session_timeout.min(Duration::from_millis(i32::MAX as u64));
        Self {
            ticket: options.ticket.unwrap_or(NO_TICKET),
            timeout: asked,
            requested_timeout: asked,
            incarnation: Incarnation::default(),
            foreign: options.ticket.is_some(),
            local: options.ticket.is_none(),
            read_only: options.read_only,
            last_contact: now,
            replied: Zxid::ZERO,
            seen: Zxid::ZERO,
        }
    }

    pub(crate) const fn ticket(&self) -> SessionTicket {
        self.ticket
    }

    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) const fn replied(&self) -> Zxid {
        self.replied
    }

    /// Returns whether there is currently no session.
    pub(crate) fn is_none(&self) -> bool {
        self.ticket.id == SessionId::NONE
    }

    /// Returns whether the application supplied the id and password of a session to resume, and no server has
    /// accepted them yet.
    pub(crate) const fn is_foreign(&self) -> bool {
        self.foreign
    }

    /// Returns how long the server may be silent before the client drops the connection.
    pub(crate) fn read_timeout(&self) -> Duration {
        self.timeout * 2 / 3
    }

    /// Returns how long the client may be idle before it sends a ping.
    pub(crate) fn ping_interval(&self) -> Duration {
        let third = self.timeout / 3;
        let early = if third > 2 * PING_MARGIN { third - PING_MARGIN } else { third };
        early.min(PING_INTERVAL_MAX)
    }

    /// Returns the deadline for reaching a server, after which the client considers the session expired. As
    /// in the Java client, this is 4/3 of the session timeout after the last contact.
    pub(crate) fn expiry(&self) -> Option<Now> {
        (!self.is_none()).then(|| self.last_contact + self.timeout * 4 / 3)
    }

    /// Records the time of the latest contact with a server, which postpones client-side session expiry.
    pub(crate) fn record_contact(&mut self, now: Now) {
        self.last_contact = now;
    }

    /// Records the zxid of a server reply. Updates both the last seen zxid (sent in connect requests) and the
    /// `relativeZxid` (sent when restoring watches after a reconnect).
    pub(crate) fn replied_at(&mut self, zxid: Zxid) {
        self.replied = self.replied.max(zxid);
        self.seen_at(zxid);
    }

    /// Updates the last seen zxid, for example after a watch event. The client sends this zxid in connect
    /// requests. Does not update the `relativeZxid` that is sent when restoring watches.
    pub(crate) fn seen_at(&mut self, zxid: Zxid) {
        self.seen = self.seen.max(zxid);
    }

    /// Sends the connect request, which resumes the session or asks for a new one.
    pub(crate) fn send_connect_request(&self, wire: &mut Wire) {
        let ticket = if self.local { NO_TICKET } else { self.ticket };
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.seen,
            timeout_ms: i32::try_from(self.requested_timeout.as_millis()).unwrap_or(i32::MAX),
            session: ticket.id,
            password: Some(ticket.password.as_bytes()),
            read_only: Some(self.read_only),
        };
        wire.bare_frame(|out| request.encode(out));
    }

    /// Records that a server resumed the session or created a new one.
    pub(crate) fn accepted(&mut self, response: &ConnectResponse) {
        if !self.is_none() && response.session != self.ticket.id {
            self.incarnation.0 += 1;
        }
        self.ticket = SessionTicket { id: response.session, password: response.password };
        self.timeout = Duration::from_millis(u64::try_from(response.timeout_ms).unwrap_or(0));
        self.foreign = false;
        self.local &= response.read_only == Some(true);
    }

    /// Discards the session so that the next handshake creates a new one. Also resets the zxids, so that the
    /// client can still connect to an ensemble whose data was replaced.
    pub(crate) fn renew(&mut self) {
        self.end();
        self.foreign = false;
        self.local = true;
        self.timeout = self.requested_timeout;
        (self.replied, self.seen) = (Zxid::ZERO, Zxid::ZERO);
    }

    /// Marks the session as ended.
    pub(crate) fn end(&mut self) {
        self.ticket = NO_TICKET;
        self.incarnation.0 += 1;
    }
}

/// The client's credentials, which are sent again on every connection.
#[derive(Debug)]
pub(crate) struct Auth {
    known: Vec<Credentials>,
    /// The auth replies that are still expected on this connection, in order. Each entry is the id of the
    /// `add_auth` call waiting for that reply, or `None` if no call is waiting.
    in_flight: VecDeque<Option<CallId>>,
    /// The `add_auth` calls that are waiting for a new connection. They complete once the server has accepted
    /// all stored credentials on that connection.
    waiting: VecDeque<CallId>,
}

impl Auth {
    pub(crate) const fn new(known: Vec<Credentials>) -> Self {
        Self { known, in_flight: VecDeque::new(), waiting: VecDeque::new() }
    }

    /// Stores the credentials, and sends them immediately if connected.
    pub(crate) fn add(&mut self, credentials: Credentials, waiter: CallId, wire: Option<&mut Wire>) {
        match wire {
            Some(wire) => {
                send_credentials(&credentials, wire);
                self.in_flight.push_back(Some(waiter));
            }
            None => self.waiting.push_back(waiter),
        }
        if !self.known.contains(&credentials) {
            self.known.push(credentials);
        }
    }

    /// Sends all credentials on a new connection.
    pub(crate) fn send_all(&mut self, wire: &mut Wire) {
        for credentials in &self.known {
            send_credentials(credentials, wire);
        }
        self.in_flight = std::iter::repeat_n(None, self.known.len()).collect();
    }

    /// Handles the server's acceptance of one auth packet, and returns the ids of the `add_auth` calls that
    /// are now complete. Calls made while disconnected complete only once all stored credentials have been
    /// accepted.
    pub(crate) fn accepted(&mut self) -> Vec<CallId> {
        let waiter = self.in_flight.pop_front().flatten();
        let shown_all = self.in_flight.iter().all(Option::is_some);
        let earlier = if shown_all { std::mem::take(&mut self.waiting) } else { VecDeque::new() };
        earlier.into_iter().chain(waiter).collect()
    }

    /// Handles a connection loss. Unanswered `add_auth` calls wait for the next connection.
    pub(crate) fn disconnected(&mut self) {
        for waiter in self.in_flight.drain(..).rev().flatten() {
            self.waiting.push_front(waiter);
        }
    }

    /// Removes all unfinished `add_auth` calls and returns their ids, so that they can be failed when the
    /// client shuts down.
    pub(crate) fn end(&mut self) -> impl Iterator<Item = CallId> {
        let asked = std::mem::take(&mut self.in_flight).into_iter().flatten();
        asked.chain(std::mem::take(&mut self.waiting))
    }
}

fn send_credentials(credentials: &Credentials, wire: &mut Wire) {
    let auth =
        zabra_proto::Auth { scheme: Some(credentials.scheme.as_str().into()), auth: Some(&credentials.auth) };
    wire.frame(Xid::AUTH, OpCode::Auth, |out| Request::Auth(auth).encode(out));
}
