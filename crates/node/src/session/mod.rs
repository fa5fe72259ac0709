//! Session tracking: expiry deadlines, connections and owners.

mod ended;
mod local;
mod moves;
mod outage;
mod pending;
mod reports;
#[cfg(test)]
mod tests;

use crate::watch::ConnId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use hashbrown::HashTable;
use zabra_types::{KeeperError, Now, ServerId, SessionId, Zxid};
use zabra_zab::{LinkId, SessionReport};

use ended::EndedSessions;
pub(crate) use moves::{Kept, MOVE_XID};
pub(crate) use outage::Coverage;
pub use pending::{Pending, PendingRequests};
use reports::{FormerOwner, Reports};

/// The range of session timeouts that a server grants, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeoutBounds {
    /// The minimum session timeout (`minSessionTimeout`).
    pub min_ms: i32,
    /// The maximum session timeout (`maxSessionTimeout`).
    pub max_ms: i32,
}

impl TimeoutBounds {
    /// Returns ZooKeeper's default session timeout range, which is 2 to 20 times `tickTime`.
    pub const fn of_tick(tick_ms: i32) -> Self {
        Self { min_ms: tick_ms.saturating_mul(2), max_ms: tick_ms.saturating_mul(20) }
    }
}

/// Clamps a client's requested session timeout to `bounds`. Zero and negative values get the minimum.
pub fn negotiate_timeout(requested_ms: i32, bounds: TimeoutBounds) -> i32 {
    // Apply the upper bound first, so that the minimum wins if the bounds contradict each other.
    requested_ms.min(bounds.max_ms).max(bounds.min_ms)
}

/// The server through which a global session's requests arrive (`Request.getOwner`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The session's client is connected directly to this server.
    Here,
    /// The session's client is connected to a follower or observer, identified by that server's connection to
    /// this leader.
    Learner(LinkId),
}

/// Whether a session is global or local, and which server is responsible for expiring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// A replicated (global) session that this server is responsible for expiring, because it is the leader
    /// or a standalone server.
    Global,
    /// A local session, which is known only to this server and expired by it (`localSessionsEnabled`).
    Local,
    /// A replicated (global) session that the leader is responsible for expiring. This learner tracks it only
    /// while its client is connected here.
    Remote,
}

/// Tracks client sessions with their expiry deadlines and connections. It holds the sessions that this server
/// is responsible for expiring and, on a learner, the sessions of its connected clients. Corresponds to
/// ZooKeeper's `SessionTrackerImpl`, `ExpiryQueue`, `LeaderSessionTracker` and `LearnerSessionTracker`.
///
/// Deadlines are rounded up to whole ticks, so a session expires up to one tick after its timeout. Activity
/// only updates the session's deadline. The session stays in the bucket of its earlier deadline and is moved
/// when that bucket is due, so it is examined once per timeout however active it is.
///
/// A [`SessionKind::Remote`] session is in no bucket and never expires here. [`SessionTracker::touched`]
/// returns the active ones, to be reported to the leader.
#[derive(Debug)]
pub struct SessionTracker {
    sessions: HashTable<Session>,
    /// The sessions, grouped by the tick at which their expiry is next checked. When a session is
    /// rescheduled, its old entry is not removed. An entry is therefore valid only if its tick equals the
    /// session's `bucket` field.
    buckets: BTreeMap<u64, Vec<SessionId>>,
    tick_ms: u64,
    server: ServerId,
    next: SessionId,
    /// Whether other servers may have local sessions.
    local_sessions: bool,
    /// The sessions whose clients have disconnected from this learner, but whose last activity must still be
    /// reported to the leader in the next ping reply. Maps each session to its timeout.
    disconnected: BTreeMap<SessionId, i32>,
    /// The time at which this learner last reported its active sessions to the leader in a ping reply.
    reported: Now,
    /// Recently closed global sessions. Only maintained if local sessions are enabled.
    ended: EndedSessions,
    reports: Reports,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    timeout_ms: i32,
    kind: SessionKind,
    conn: Option<ConnId>,
    /// The server through which the session's requests arrive, or `None` until its first request.
    owner: Option<Owner>,
    closing: bool,
    /// The tick at which the session expires.
    deadline: u64,
    /// The tick at which the session's expiry is next checked, which is its key in `SessionTracker::buckets`.
    /// Never later than the deadline.
    bucket: Option<u64>,
    /// The time at which the session was last renewed, plus the [outages](outage) since then.
    heard: Now,
    /// The zxid of the session's latest [move](moves) that this server knows of, or zero.
    moved: Zxid,
    /// Whether that move is the last one that this server has applied.
    is_current: bool,
    /// Whether a claim has shown that the client was silent for its whole timeout, so that no report is awaited.
    is_silent: bool,
    /// The learners that the session has recently moved away from.
    former_owners: Vec<FormerOwner>,
    /// Whether the session was local, and the transaction that makes it global has not been applied yet.
    is_upgrading: bool,
    /// Whether the session was created for a read-only client. Such a session needs no lease.
    is_read_only: bool,
}

impl Session {
    /// Creates a session that has no connection and no deadline.
    fn new(id: SessionId, timeout_ms: i32, kind: SessionKind) -> Self {
        Self {
            id,
            timeout_ms,
            kind,
            conn: None,
            owner: None,
            closing: false,
            deadline: u64::MAX,
            bucket: None,
            heard: Now::default(),
            moved: Zxid::ZERO,
            is_current: true,
            is_silent: false,
            former_owners: Vec::new(),
            is_upgrading: false,
            is_read_only: false,
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.timeout_ms).unwrap_or(0))
    }
}

impl SessionTracker {
    /// Creates an empty tracker. Session ids are derived from `clock_ms`, which must keep increasing across
    /// restarts so that ids are not reused.
    pub fn new(server: ServerId, clock_ms: u64, tick: Duration) -> Self {
        Self {
            sessions: HashTable::new(),
            buckets: BTreeMap::new(),
            tick_ms: u64::try_from(tick.as_millis()).unwrap_or(u64::MAX).max(1),
            server,
            next: SessionId::first(server, clock_ms),
            local_sessions: false,
            disconnected: BTreeMap::new(),
            reported: Now::default(),
            ended: EndedSessions::default(),
            reports: Reports::default(),
        }
    }

    /// Sets whether servers may have local sessions (`localSessionsEnabled`).
    pub fn with_local_sessions(mut self, enabled: bool) -> Self {
        self.local_sessions = enabled;
        self
    }

    /// Removes all sessions. Called when this server's role changes. The counter that generates session ids
    /// is not reset.
    pub fn clear(&mut self) {
        self.sessions.clear();
        self.buckets.clear();
        self.forget_role();
    }

    fn forget_role(&mut self) {
        self.disconnected.clear();
        self.ended.clear();
        self.reports = Reports::default();
    }

    /// Records how current this leader's knowledge of a learner's sessions is.
    pub(crate) fn note_report(&mut self, link: LinkId, report: SessionReport) {
        self.reports.insert(link, report);
    }

    /// Allocates a unique id for a new session, without tracking the session yet.
    pub fn next_id(&mut self) -> SessionId {
        while self.next == SessionId::NONE || self.next.raw() == i64::MIN || self.find(self.next).is_some() {
            self.next = self.next.next();
        }
        let id = self.next;
        self.next = id.next();
        id
    }

    /// Creates a global session with a new id.
    pub fn create(&mut self, timeout_ms: i32, now: Now) -> SessionId {
        let id = self.next_id();
        self.track(id, timeout_ms, now);
        id
    }

    /// Creates a local session with a new id.
    pub fn create_local(&mut self, timeout_ms: i32, now: Now) -> SessionId {
        let id = self.create(timeout_ms, now);
        if let Some(session) = self.find_mut(id) {
            session.kind = SessionKind::Local;
        }
        id
    }

    /// Starts tracking the expiry of a global session that was recovered from disk or created on another
    /// server. The session's timeout starts at `now`. If the session is already tracked, renews it with
    /// `timeout_ms` and returns false.
    pub fn track(&mut self, id: SessionId, timeout_ms: i32, now: Now) -> bool {
        if self.find(id).is_some() {
            self.postpone(id, Some(timeout_ms), now);
            return false;
        }
        let deadline = self.deadline(timeout_ms, now);
        let session = Session::new(id, timeout_ms, SessionKind::Global);
        self.insert(Session { deadline, bucket: Some(deadline), heard: now, ..session });
        self.buckets.entry(deadline).or_default().push(id);
        true
    }

    /// Records that the client of a global session is connected to this learner on `conn`. The leader remains
    /// responsible for expiring the session. Returns the session's previous connection, if any.
    pub fn serve_remote(&mut self, id: SessionId, timeout_ms: i32, conn: ConnId) -> Option<ConnId> {
        if let Some(session) = self.find_mut(id) {
            session.timeout_ms = timeout_ms;
            return session.conn.replace(conn);
        }
        self.insert(Session { conn: Some(conn), ..Session::new(id, timeout_ms, SessionKind::Remote) });
        None
    }

    /// Converts a local session into a replicated one (`upgradeSession`). `to` is `Global` on the leader and
    /// `Remote` on a learner. Returns the session's timeout, or `None` if it is not a local session or is
    /// closing.
    pub fn upgrade(&mut self, id: SessionId, to: SessionKind) -> Option<i32> {
        let session = self.find_mut(id)?;
        if session.kind != SessionKind::Local || session.closing {
            return None;
        }
        (session.kind, session.is_upgrading) = (to, true);
        if to == SessionKind::Remote {
            session.bucket = None;
            session.deadline = u64::MAX;
        }
        Some(session.timeout_ms)
    }

    /// Records client activity at the given time. Returns false if the session is unknown or closing, in
    /// which case the request must not be served.
    pub fn touch(&mut self, id: SessionId, last_activity: Now) -> bool {
        self.postpone(id, None, last_activity)
    }

    /// Renews the session of a reconnected client with a new timeout. Returns false if the session is unknown
    /// or closing.
    pub fn renew(&mut self, id: SessionId, timeout_ms: i32, now: Now) -> bool {
        self.postpone(id, Some(timeout_ms), now)
    }

    /// Renews the session of a client that reconnected to a learner, and records that the session's requests
    /// must now come through that learner (`Leader.revalidateSession`). Returns false if the session is not
    /// global or is closing.
    pub fn revalidate(&mut self, id: SessionId, timeout_ms: i32, owner: Owner, now: Now) -> bool {
        let valid = self.kind(id) == Some(SessionKind::Global) && self.renew(id, timeout_ms, now);
        if valid {
            self.move_to(id, owner);
        }
        valid
    }

    /// Records that the session's requests must arrive through the server `owner`. Does nothing if the
    /// session already has an owner.
    pub fn claim(&mut self, id: SessionId, owner: Owner) {
        if let Some(session) = self.find_mut(id) {
            session.owner.get_or_insert(owner);
        }
    }

    /// Makes `conn` the session's connection, and records that the session's client is now connected directly
    /// to this server. Returns the previous connection.
    pub fn attach(&mut self, id: SessionId, conn: ConnId) -> Option<ConnId> {
        self.move_to(id, Owner::Here);
        self.find_mut(id)?.conn.replace(conn)
    }

    /// Removes and returns the connection of a session that has just moved to another server.
    pub fn take_conn(&mut self, id: SessionId) -> Option<ConnId> {
        self.find_mut(id)?.conn.take()
    }

    /// Records that connection `conn` has closed, and saves its last activity time for the session. Does
    /// nothing if the session has since moved to another connection.
    pub fn detach(&mut self, id: SessionId, conn: ConnId, last_activity: Now) {
        let Some(session) = self.find_mut(id).filter(|session| session.conn == Some(conn)) else { return };
        session.conn = None;
        if session.kind != SessionKind::Remote {
            // Extend the deadline now, because the connection's activity time will be gone when expiry is
            // next checked.
            self.postpone_to_later(id, last_activity);
            return;
        }
        let timeout_ms = session.timeout_ms;
        // If the upgrade is lost, only this server knows the session.
        if !session.is_upgrading {
            self.forget(id);
        }
        if self.is_unreported(last_activity) {
            self.disconnected.insert(id, timeout_ms);
        }
    }

    /// Returns the ids and timeouts of the global sessions that were active on this learner since the last
    /// call, ordered by id. The learner sends these in reply to the leader's ping, so that the leader does
    /// not expire them.
    pub fn touched(
        &mut self,
        now: Now,
        mut last_activity: impl FnMut(ConnId) -> Option<Now>,
    ) -> Vec<(SessionId, i32)> {
        let mut touched = core::mem::take(&mut self.disconnected);
        for session in self.sessions.iter().filter(|session| session.kind == SessionKind::Remote) {
            if session.conn.and_then(&mut last_activity).is_some_and(|heard| self.is_unreported(heard)) {
                touched.insert(session.id, session.timeout_ms);
            }
        }
        self.reported = now;
        touched.into_iter().collect()
    }

    /// Records that the leader has been sent all session activity before `now`.
    pub(crate) const fn mark_reported(&mut self, now: Now) {
        self.reported = now;
    }

    /// Returns whether session activity at the time `last_activity` still needs to be reported to the leader.
    /// Times are compared in whole milliseconds, because connections record their activity at that precision.
    const fn is_unreported(&self, last_activity: Now) -> bool {
        last_activity.millis() >= self.reported.millis()
    }

    /// Returns the session's connection.
    pub fn conn(&self, id: SessionId) -> Option<ConnId> {
        self.find(id)?.conn
    }

    /// Returns the connections that depend on this server's lease, with their session timeouts.
    pub(crate) fn leased_conns(&self) -> impl Iterator<Item = (ConnId, Duration)> {
        let leased = self.sessions.iter().filter(|session| !session.is_read_only);
        leased.filter_map(|session| Some((session.conn?, session.timeout())))
    }

    /// Returns the session's timeout in milliseconds.
    pub fn timeout_ms(&self, id: SessionId) -> Option<i32> {
        self.find(id).map(|session| session.timeout_ms)
    }

    /// Returns the session's kind, or `None` if it is unknown.
    pub fn kind(&self, id: SessionId) -> Option<SessionKind> {
        self.find(id).map(|session| session.kind)
    }

    /// Returns whether the session is known and not closing.
    pub fn is_live(&self, id: SessionId) -> bool {
        self.find(id).is_some_and(|session| !session.closing)
    }

    /// Returns whether the session is closing.
    pub fn is_closing(&self, id: SessionId) -> bool {
        self.find(id).is_some_and(|session| session.closing)
    }

    /// Marks the session as closing, after which its expiry can no longer be postponed. Returns false if the
    /// session was already closing or is unknown.
    pub fn set_closing(&mut self, id: SessionId) -> bool {
        self.find_mut(id).is_some_and(|session| !core::mem::replace(&mut session.closing, true))
    }

    /// Removes a session after its closeSession transaction has been applied, and returns the session's
    /// connection, if any.
    pub fn remove(&mut self, id: SessionId) -> Option<ConnId> {
        self.disconnected.remove(&id);
        let session = self.forget(id)?;
        if self.local_sessions && session.kind == SessionKind::Global {
            self.ended.insert(id);
        }
        session.conn
    }

    /// Returns the number of tracked sessions.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the number of local sessions.
    pub fn local_len(&self) -> usize {
        if !self.local_sessions {
            return 0;
        }
        self.sessions.iter().filter(|session| session.kind == SessionKind::Local).count()
    }

    /// Returns whether no sessions are tracked.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Returns the deadline for the next call to [`SessionTracker::expire`].
    pub fn next_deadline(&self) -> Option<Now> {
        let (&tick, _) = self.buckets.first_key_value()?;
        Some(self.time_of(tick))
    }

    /// Marks the expired sessions as closing and returns them. The caller must then close each of them.
    ///
    /// For a session with a connection, the callback supplies that connection's last activity, so the session
    /// need not be touched on every request. At most `limit` sessions are examined per call; call again while
    /// [`SessionTracker::next_deadline`] is in the past.
    pub fn expire(
        &mut self,
        now: Now,
        limit: usize,
        last_activity: impl FnMut(ConnId) -> Option<Now>,
    ) -> Vec<SessionId> {
        self.expire_covered(Coverage::UNLIMITED, now, limit, last_activity)
    }

    /// Like [`Self::expire`], but spares the sessions for which this server has no lease.
    pub(crate) fn expire_covered(
        &mut self,
        coverage: Coverage,
        now: Now,
        limit: usize,
        mut last_activity: impl FnMut(ConnId) -> Option<Now>,
    ) -> Vec<SessionId> {
        let mut expired = Vec::new();
        for _ in 0..limit {
            let Some(mut bucket) = self.buckets.first_entry() else { break };
            let tick = *bucket.key();
            if tick.saturating_mul(self.tick_ms) > now.millis() {
                break;
            }
            let Some(id) = bucket.get_mut().pop() else {
                bucket.remove();
                continue;
            };
            let conn = match self.find_mut(id) {
                Some(session) if session.bucket == Some(tick) => {
                    session.bucket = None;
                    session.conn
                }
                // The session has been removed or moved to another bucket.
                _ => continue,
            };
            if let Some(heard) = conn.and_then(&mut last_activity) {
                self.postpone_to_later(id, heard);
            }
            self.delay_if_in_doubt(id, coverage, tick, now);
            if self.requeue_or_expire(id, tick) && self.set_closing(id) {
                expired.push(id);
            }
        }
        expired
    }

    /// Returns the live and closing sessions of one kind, grouped by expiry time, for the `dump` command.
    pub fn expiry_sets(&self, kind: SessionKind) -> BTreeMap<Now, Vec<SessionId>> {
        let mut sets: BTreeMap<Now, Vec<SessionId>> = BTreeMap::new();
        let shown = |session: &&Session| session.kind == kind && session.bucket.is_some();
        for session in self.sessions.iter().filter(shown) {
            sets.entry(self.time_of(session.deadline)).or_default().push(session.id);
        }
        sets.values_mut().for_each(|ids| ids.sort_unstable());
        sets
    }

    /// Returns the number of the tick at which a session expires if it has no activity after `from`. This is
    /// the first tick after its timeout has elapsed.
    fn deadline(&self, timeout_ms: i32, from: Now) -> u64 {
        let timeout = u64::try_from(timeout_ms).unwrap_or(0);
        from.millis().saturating_add(timeout) / self.tick_ms + 1
    }

    const fn time_of(&self, tick: u64) -> Now {
        Now::new(Duration::from_millis(tick.saturating_mul(self.tick_ms)))
    }

    /// Moves the session's expiry deadline to `from` plus the session timeout. `new_timeout_ms`, if given,
    /// replaces that timeout. Returns false if the session is unknown or closing.
    fn postpone(&mut self, id: SessionId, new_timeout_ms: Option<i32>, from: Now) -> bool {
        let Some(session) = self.find(id).filter(|session| !session.closing) else { return false };
        let timeout_ms = new_timeout_ms.unwrap_or(session.timeout_ms);
        let expires_here = session.kind != SessionKind::Remote;
        let deadline = self.deadline(timeout_ms, from);
        if let Some(session) = self.find_mut(id) {
            session.timeout_ms = timeout_ms;
            if !expires_here {
                return true;
            }
            (session.deadline, session.heard, session.is_silent) = (deadline, from, false);
            // A later deadline is noticed at the session's next expiry check. An earlier deadline requires
            // moving the session to an earlier expiry bucket.
            if session.bucket.is_none_or(|bucket| deadline < bucket) {
                session.bucket = Some(deadline);
                self.buckets.entry(deadline).or_default().push(id);
            }
        }
        true
    }

    fn postpone_to_later(&mut self, id: SessionId, last_activity: Now) {
        let Some(session) = self.find(id) else { return };
        let deadline = self.deadline(session.timeout_ms, last_activity).max(session.deadline);
        if let Some(session) = self.find_mut(id) {
            (session.deadline, session.heard) = (deadline, session.heard.max(last_activity));
        }
    }

    /// Postpones a session that is due at tick `due` to the next tick, if this server has no lease for it or a
    /// learner may still be vouching for it.
    fn delay_if_in_doubt(&mut self, id: SessionId, coverage: Coverage, due: u64, now: Now) {
        let is_in_doubt =
            |session| coverage.ended_for(session, now).is_some() || self.reports.protect(session, now);
        let next_tick = self.deadline(0, now);
        if self.find(id).is_some_and(|session| session.deadline <= due && is_in_doubt(session))
            && let Some(session) = self.find_mut(id)
        {
            session.deadline = next_tick;
        }
    }

    /// Checks a session whose expiry check was scheduled for tick `due`, and returns true if it has expired.
    /// If activity has extended its deadline, schedules another check for the new deadline and returns false.
    fn requeue_or_expire(&mut self, id: SessionId, due: u64) -> bool {
        let Some(session) = self.find_mut(id) else { return false };
        if session.deadline <= due {
            return true;
        }
        let deadline = session.deadline;
        session.bucket = Some(deadline);
        self.buckets.entry(deadline).or_default().push(id);
        false
    }

    fn insert(&mut self, session: Session) {
        self.sessions.insert_unique(hash(session.id), session, |other| hash(other.id));
    }

    fn forget(&mut self, id: SessionId) -> Option<Session> {
        let entry = self.sessions.find_entry(hash(id), |session| session.id == id).ok()?;
        Some(entry.remove().0)
    }

    fn find(&self, id: SessionId) -> Option<&Session> {
        self.sessions.find(hash(id), |session| session.id == id)
    }

    fn find_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.sessions.find_mut(hash(id), |session| session.id == id)
    }
}

/// Checks whether a session may write (`SessionTracker.checkSession`).
pub trait LiveSessions {
    /// Checks that the session is open and has not moved to a server other than `owner`, the server that the
    /// request came through.
    ///
    /// # Errors
    /// Returns `SessionExpired` if the session is closing or unknown, and `SessionMoved` if it now has
    /// another owner.
    fn check(&self, session: SessionId, owner: Owner) -> Result<(), KeeperError>;

    /// Checks that the session may own ephemeral nodes, which local sessions may not.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::check`]. For a local session, returns `EphemeralOnLocalSession`, or
    /// `SessionExpired` if the session belongs to another server.
    fn check_global(&self, session: SessionId, owner: Owner) -> Result<(), KeeperError> {
        self.check(session, owner)
    }
}

/// Mirrors `LeaderSessionTracker.checkSession` and `checkGlobalSession`. On a standalone server every session
/// is global and owned by this server.
impl LiveSessions for SessionTracker {
    fn check(&self, id: SessionId, owner: Owner) -> Result<(), KeeperError> {
        match self.find(id) {
            Some(session) if session.closing => Err(KeeperError::SessionExpired),
            Some(session) if session.owner.is_some_and(|owned_by| owned_by != owner) => {
                Err(KeeperError::SessionMoved)
            }
            Some(_) => Ok(()),
            // Accept an unknown session if it may be a local session of another server. A session that this
            // server created would be known.
            None if self.local_sessions
                && i64::from(id.server_hint()) != self.server.get() & 0xff
                && !self.ended.contains(id) =>
            {
                Ok(())
            }
            None => Err(KeeperError::SessionExpired),
        }
    }

    fn check_global(&self, id: SessionId, owner: Owner) -> Result<(), KeeperError> {
        match self.kind(id) {
            None => Err(KeeperError::SessionExpired),
            Some(SessionKind::Local) => {
                self.check(id, owner)?;
                Err(KeeperError::EphemeralOnLocalSession)
            }
            Some(SessionKind::Global | SessionKind::Remote) => self.check(id, owner),
        }
    }
}

/// Hashes a session id. A simple hash function is enough, because servers assign ids sequentially and clients
/// cannot choose ids that collide.
const fn hash(id: SessionId) -> u64 {
    let spread = (id.raw() as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    spread ^ spread >> 32
}
