//! A leader and a learner that share one tree. The test sets the time and decides which messages arrive.

use super::*;
use alloc::collections::BTreeMap;
use zabra_proto::{ConnectRequest, ConnectResponse, PacketKind, Put, QuorumPacket, decode_txn};
use zabra_types::SessionPassword;
use zabra_zab::{LinkId, SessionReport};

pub(super) const LEADER: usize = 0;
pub(super) const LEARNER: usize = 1;

#[derive(Debug)]
pub(super) enum Waiter {
    Newcomer(ConnectingClient),
    Request(ConnId),
}

pub(super) struct Pair {
    pub(super) servers: [Serving<Waiter>; 2],
    pub(super) tree: Tree,
    pub(super) now: Now,
    pub(super) link: LinkId,
    /// Whether the leader can commit, and complete a `sync`.
    pub(super) has_quorum: bool,
    /// The time of the last activity of each open connection.
    pub(super) open: BTreeMap<ConnId, Now>,
    pub(super) responses: BTreeMap<ConnId, ConnectResponse>,
    conns_made: u32,
}

impl Pair {
    pub(super) fn new(options: ServingOptions) -> Self {
        let now = Now::default();
        let servers = [1, 2].map(|id| {
            let sessions = SessionTracker::new(ServerId::new(id), 7, Duration::from_millis(100));
            let mut serving =
                Serving::member(options, sessions.with_local_sessions(options.local_sessions), now);
            let _ = serving.keep_clients(true);
            serving
        });
        let (tree, open, responses) = (Tree::new(TreeOptions::default()), BTreeMap::new(), BTreeMap::new());
        let mut pair =
            Self { servers, tree, now, link: LinkId(0), has_quorum: true, open, responses, conns_made: 0 };
        pair.change_role(LEADER, Role::Leading(EPOCH));
        pair.rejoin();
        pair.heartbeat();
        pair
    }

    pub(super) fn set_time(&mut self, ms: u64) {
        self.now = Now::new(Duration::from_millis(ms));
    }

    pub(super) fn change_role(&mut self, server: usize, role: Role) {
        let closing = self.servers[server]
            .change_role(role, &self.tree, self.now, |conn| self.open.get(&conn).copied());
        self.close(server, closing);
    }

    /// Connects the learner over a new link. Its queued messages are lost.
    pub(super) fn rejoin(&mut self) {
        self.change_role(LEARNER, Role::Looking);
        self.link = LinkId(self.link.0 + 1);
        self.change_role(
            LEARNER,
            Role::Following { leader: ServerId::new(1), epoch: EPOCH, link: self.link },
        );
        self.deliver();
    }

    /// Renews both leases.
    pub(super) fn heartbeat(&mut self) {
        for server in [LEADER, LEARNER] {
            self.renew_lease(server);
        }
    }

    pub(super) fn renew_lease(&mut self, server: usize) {
        self.servers[server]
            .set_lease(Lease::Since(self.now), self.now, |conn| self.open.get(&conn).copied());
    }

    /// Tells the leader that the learner has a new lease, and has reported its sessions up to `complete_until`.
    pub(super) fn report(&mut self, complete_until: Now) {
        self.servers[LEADER].note_report(self.link, SessionReport { complete_until, leased_at: self.now });
    }

    pub(super) fn close(&mut self, server: usize, closing: Closing<Waiter>) {
        let waiting = closing.waiters.iter().map(Waiter::conn);
        let all = self.open.keys().copied().filter(|_| closing.group == Some(Clients::All));
        for conn in closing.conns.iter().copied().chain(waiting).chain(all).collect::<Vec<_>>() {
            self.disconnect(server, conn);
        }
        let _ = self.servers[server]
            .resubmit(&context(&self.tree), |waiter| self.open.contains_key(&waiter.conn()));
    }

    pub(super) fn disconnect(&mut self, server: usize, conn: ConnId) {
        if let Some(last_activity) = self.open.remove(&conn) {
            let session = self.responses.get(&conn).map_or(SessionId::NONE, |response| response.session);
            self.servers[server].disconnected(conn, session, last_activity);
        }
    }

    /// Sends a connect request from a client that allows read-only servers, and delivers all messages.
    pub(super) fn connect(&mut self, server: usize, session: SessionId, timeout_ms: i32) -> ConnId {
        self.conns_made += 1;
        let (conn, password) = (ConnId::new(self.conns_made), SessionPassword::of(session));
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms,
            session,
            password: Some(password.as_bytes()),
            read_only: Some(true),
        };
        self.open.insert(conn, self.now);
        match self.servers[server].connect(&context(&self.tree), self.now, conn, &request, Waiter::Newcomer) {
            ConnectOutcome::Accepted { response, .. } | ConnectOutcome::Refused { response, .. } => {
                self.responses.insert(conn, response);
            }
            ConnectOutcome::Waits { .. } => {}
            ConnectOutcome::Declined(_) => self.disconnect(server, conn),
        }
        self.deliver();
        conn
    }

    pub(super) fn client(&mut self, server: usize, timeout_ms: i32) -> (ConnId, SessionId) {
        let conn = self.connect(server, SessionId::NONE, timeout_ms);
        (conn, self.responses[&conn].session)
    }

    /// Sends a request to create an ephemeral znode, without delivering it to the leader.
    pub(super) fn create(&mut self, server: usize, conn: ConnId, xid: i32, path: &str) -> WriteOutcome {
        let mut body = Vec::new();
        body.put_text(path);
        body.put_buffer(None);
        body.extend(AclList::encode_entries(&[zabra_types::Acl::world(zabra_types::Perms::ALL)]));
        body.put_i32(1);
        let request = create(self.responses[&conn].session, xid, &body);
        self.servers[server].write(&context(&self.tree), &request, |_| Waiter::Request(conn))
    }

    /// Returns whether the server expires a session now.
    pub(super) fn expires(&mut self, server: usize) -> bool {
        let last_activity = |conn| self.open.get(&conn).copied();
        !self.servers[server].expire(&context(&self.tree), self.now, 100, last_activity).is_empty()
    }

    /// Advances the time from `from_ms` in steps of 100 ms, with `step` before each check, and returns the time at
    /// which the server expires a session.
    pub(super) fn expiry(
        &mut self,
        server: usize,
        from_ms: u64,
        mut step: impl FnMut(&mut Self, u64),
    ) -> Option<u64> {
        (from_ms..60_000).step_by(100).find(|&ms| {
            self.set_time(ms);
            step(self, ms);
            self.expires(server)
        })
    }

    pub(super) fn deliver(&mut self) {
        while self.servers.iter().any(|server| !server.inputs.is_empty()) {
            for input in core::mem::take(&mut self.servers[LEARNER].inputs) {
                let Input::Send { link, packet } = input else { panic!("{input:?}") };
                self.servers[LEADER].from_learner(&context(&self.tree), self.now, link, &packet).unwrap();
            }
            let mut inputs = core::mem::take(&mut self.servers[LEADER].inputs);
            // Packets overtake commits.
            inputs.sort_by_key(|input| !matches!(input, Input::Send { .. }));
            inputs.into_iter().for_each(|input| self.execute(input));
        }
    }

    fn execute(&mut self, input: Input) {
        match input {
            Input::Send { link, packet } => self.send_to_learner(link, &packet),
            _ if !self.has_quorum => {}
            Input::Propose { payload, .. } => self.commit(&payload),
            Input::Sync { learner: Some(link), .. } => {
                self.send_to_learner(link, &QuorumPacket::bare(PacketKind::Sync, Zxid::ZERO));
            }
            Input::Sync { learner: None, token } => {
                if let Some(Waiter::Newcomer(newcomer)) = self.servers[LEADER].synced(token) {
                    self.responses.insert(newcomer.conn, newcomer.refusal());
                }
            }
            input => panic!("{input:?}"),
        }
    }

    pub(super) fn commit(&mut self, payload: &[u8]) {
        let (header, txn, _) = decode_txn(payload).unwrap();
        self.tree.apply(&header, &txn, &mut ());
        for server in [LEADER, LEARNER] {
            let Applied { waiter, ended } = self.servers[server].applied(&header, &txn);
            if let Some(Waiter::Newcomer(newcomer)) = waiter {
                let response = self.servers[server].begin_session(header.session, &newcomer);
                self.responses.insert(newcomer.conn, response);
            }
            ended.into_iter().for_each(|conn| self.disconnect(server, conn));
        }
    }

    pub(super) fn send_to_learner(&mut self, link: LinkId, packet: &QuorumPacket) {
        let last_activity = |conn| self.open.get(&conn).copied();
        match self.servers[LEARNER].from_leader(self.now, link, packet, last_activity).unwrap() {
            FromLeader::Claimed(closing) => self.close(LEARNER, closing),
            FromLeader::Renewed { conn, response, .. } => {
                self.responses.insert(conn, response);
            }
            FromLeader::Nothing | FromLeader::Synced(_) => {}
        }
    }
}

impl Waiter {
    fn conn(&self) -> ConnId {
        match self {
            Self::Newcomer(newcomer) => newcomer.conn,
            Self::Request(conn) => *conn,
        }
    }
}
