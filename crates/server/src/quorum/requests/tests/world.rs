//! A test ensemble of a leader and two learners, without ports, disks or elections. The test delivers their
//! messages.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use zabra_config::Config;
use zabra_proto::{OpCode, PacketKind, Put, QuorumPacket, Reader, ReplyHeader, begin_frame, end_frame};
use zabra_system::Clock;
use zabra_types::{Epoch, Now, ServerId, SessionId, SessionPassword, Xid, Zxid};
use zabra_zab::{Input, LinkId, Role};

use super::super::{from_leader, from_learner, on_role_change, synced};
use crate::apply::commit::{self, DeferredWork};
use crate::conn::testing::Client;
use crate::state::Core;
pub(super) use crate::testing::server;

/// The epoch in which server 1 is the leader of the test ensemble.
pub(super) const EPOCH: Epoch = Epoch::new(5);

/// Three servers and the messages in flight between them. Server 0 is the leader, and each learner's link id
/// is its index.
pub(super) struct TestEnsemble {
    pub(super) servers: Vec<Arc<Core>>,
    /// Proposals that are not committed yet.
    pub(super) proposed: VecDeque<Bytes>,
    /// The messages in flight from each learner to the leader.
    up: Vec<VecDeque<QuorumPacket>>,
    down: Vec<VecDeque<LeaderMessage>>,
    /// If true, proposals are committed only by an explicit call to [`TestEnsemble::commit`].
    pub(super) holds_commits: bool,
}

/// A message from the leader to a learner.
enum LeaderMessage {
    Packet(QuorumPacket),
    Apply(Bytes),
}

impl TestEnsemble {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(edit: impl Fn(&mut Config)) -> Self {
        let servers: Vec<_> = (1..=3).map(|number| server(number, &edit)).collect();
        for (at, core) in servers.iter().enumerate() {
            on_role_change(core, &mut core.serving_state.lock(), role(at));
        }
        Self {
            servers,
            proposed: VecDeque::new(),
            up: (0..3).map(|_| VecDeque::new()).collect(),
            down: (0..3).map(|_| VecDeque::new()).collect(),
            holds_commits: false,
        }
    }

    /// Delivers messages until none are in flight.
    pub(super) fn deliver_all_messages(&mut self) {
        loop {
            let mut quiet = true;
            for at in 0..3 {
                let inputs = std::mem::take(&mut self.servers[at].serving_state.lock().serving.inputs);
                quiet &= inputs.is_empty();
                inputs.into_iter().for_each(|input| self.route(at, input));
            }
            for at in 1..3 {
                while let Some(packet) = self.up[at].pop_front() {
                    quiet = false;
                    let leader = &self.servers[0];
                    let time = (leader.clock.now(), Clock::wall());
                    from_learner(leader, &mut leader.serving_state.lock(), time, LinkId(at as u64), &packet);
                }
                while let Some(message) = self.down[at].pop_front() {
                    quiet = false;
                    let learner = &self.servers[at];
                    match message {
                        LeaderMessage::Packet(packet) => {
                            from_leader(
                                learner,
                                &mut learner.serving_state.lock(),
                                LinkId(at as u64),
                                &packet,
                            );
                        }
                        LeaderMessage::Apply(payload) => apply(learner, &payload),
                    }
                }
            }
            if quiet && (self.holds_commits || !self.commit()) {
                return;
            }
        }
    }

    fn route(&mut self, at: usize, input: Input) {
        match input {
            Input::Propose { payload, .. } => self.proposed.push_back(payload),
            Input::Send { packet, .. } if at > 0 => self.up[at].push_back(packet),
            Input::Send { link, packet } => {
                self.down[link.0 as usize].push_back(LeaderMessage::Packet(packet))
            }
            // Like the real peer, complete the sync after committing all earlier proposals.
            Input::Sync { learner, token } => {
                while self.commit() {}
                match learner {
                    Some(link) => self.down[link.0 as usize]
                        .push_back(LeaderMessage::Packet(QuorumPacket::bare(PacketKind::Sync, Zxid::ZERO))),
                    None => synced(&self.servers[0], &mut self.servers[0].serving_state.lock(), token),
                }
            }
            input => panic!("{input:?}"),
        }
    }

    /// Commits the oldest proposal. Returns false if there is none.
    pub(super) fn commit(&mut self) -> bool {
        let Some(payload) = self.proposed.pop_front() else { return false };
        apply(&self.servers[0], &payload);
        for link in &mut self.down[1..3] {
            link.push_back(LeaderMessage::Apply(payload.clone()));
        }
        true
    }

    /// Sends a ping from the leader to a learner.
    pub(super) fn ping(&mut self, at: usize) {
        self.down[at]
            .push_back(LeaderMessage::Packet(QuorumPacket::bare(PacketKind::Ping, Zxid::new(EPOCH, 9))));
        self.deliver_all_messages();
    }

    /// Puts a server into the looking state, as if it had lost its leader or quorum.
    pub(super) fn lose_role(&mut self, at: usize) {
        on_role_change(&self.servers[at], &mut self.servers[at].serving_state.lock(), Role::Looking);
        self.up[at].clear();
        self.down[at].clear();
        self.servers[at].serving_state.lock().serving.inputs.clear();
    }

    /// Restores a server's original role.
    pub(super) fn restore_role(&mut self, at: usize) {
        on_role_change(&self.servers[at], &mut self.servers[at].serving_state.lock(), role(at));
    }

    /// Connects a client with a new session to the server at index `at`.
    pub(super) fn client(&mut self, at: usize) -> Client {
        let client = Client::open(&self.servers[at]);
        assert!(client.connect(&connect_request(SessionId::NONE, Zxid::ZERO, None)));
        self.deliver_all_messages();
        let (answer, closes) = client.take_output();
        let session = session_of(&answer);
        assert!(session != SessionId::NONE && !closes && client.conn.session() == session);
        client
    }

    /// Reconnects `session` to a server. Returns `None` if the server rejects it.
    pub(super) fn resume_session(&mut self, at: usize, session: SessionId) -> Option<Client> {
        let client = Client::open(&self.servers[at]);
        client.connect(&connect_request(session, Zxid::ZERO, None));
        self.deliver_all_messages();
        let (answer, closes) = client.take_output();
        assert_eq!(closes, session_of(&answer) == SessionId::NONE);
        (!closes).then_some(client)
    }

    /// Returns a server's count of outstanding requests.
    pub(super) fn outstanding(&self, at: usize) -> i64 {
        self.servers[at].stats.outstanding.load(std::sync::atomic::Ordering::SeqCst)
    }
}

fn role(at: usize) -> Role {
    let leader = ServerId::new(1);
    match at {
        0 => Role::Leading(EPOCH),
        1 => Role::Following { leader, epoch: EPOCH, link: LinkId(1) },
        _ => Role::Observing { leader, epoch: EPOCH, link: LinkId(2) },
    }
}

fn apply(core: &Core, payload: &[u8]) {
    let mut after = DeferredWork::default();
    commit::apply(core, &mut core.serving_state.lock(), [&Bytes::copy_from_slice(payload)], &mut after)
        .unwrap();
    after.run(core);
}

/// Returns the sessions that a server would expire at the time `later`, assuming that their clients stay idle
/// until then.
pub(super) fn expired(core: &Core, later: Now) -> Vec<SessionId> {
    let tree = core.db.tree.read();
    let expired = core.serving_state.lock().serving.expire(&core.rules.context(&tree), later, 100, |_| None);
    expired.into_iter().map(|expired| expired.session).collect()
}

/// Builds a connect request without its length prefix.
pub(super) fn connect_request(session: SessionId, seen: Zxid, read_only: Option<bool>) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_i32(0);
    out.put_i64(seen.raw());
    out.put_i32(10_000);
    out.put_i64(session.raw());
    out.put_buffer(Some(SessionPassword::of(session).as_bytes()));
    if let Some(read_only) = read_only {
        out.put_bool(read_only);
    }
    out
}

/// Returns the session id from a framed connect response.
pub(super) fn session_of(frame: &[u8]) -> SessionId {
    let mut reader = Reader::new(&frame[4..]);
    reader.i32("protocolVersion").unwrap();
    reader.i32("timeOut").unwrap();
    SessionId::from_raw(reader.i64("sessionId").unwrap())
}

/// Builds a framed request.
pub(super) fn request(xid: i32, op: OpCode, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let frame = begin_frame(&mut out);
    out.put_i32(xid);
    out.put_i32(op.code());
    out.extend_from_slice(body);
    end_frame(&mut out, frame);
    out
}

fn path_body(path: &str, behind: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_text(path);
    out.extend_from_slice(behind);
    out
}

/// Builds a create request. `flags` 1 makes the znode ephemeral.
pub(super) fn create(xid: i32, path: &str, flags: i32) -> Vec<u8> {
    let mut tail = Vec::new();
    tail.put_buffer(Some(b"data"));
    tail.extend_from_slice(&zabra_proto::AclList::encode_entries(&[zabra_types::Acl::world(
        zabra_types::Perms::ALL,
    )]));
    tail.put_i32(flags);
    request(xid, OpCode::Create, &path_body(path, &tail))
}

/// Builds an exists request that sets a watch.
pub(super) fn exists(xid: i32, path: &str) -> Vec<u8> {
    request(xid, OpCode::Exists, &path_body(path, &[1]))
}

/// Builds a sync request.
pub(super) fn sync(xid: i32) -> Vec<u8> {
    request(xid, OpCode::Sync, &path_body("/", &[]))
}

/// Takes a client's output and returns the xid and error code of each reply, in order. Watch events have xid
/// -1.
pub(super) fn reply_codes(client: &Client) -> Vec<(i32, i32)> {
    replies(client).into_iter().map(|reply| (reply.xid.raw(), reply.err)).collect()
}

/// Takes a client's output and returns the reply headers.
pub(super) fn replies(client: &Client) -> Vec<ReplyHeader> {
    let (bytes, _) = client.take_output();
    let mut rest = bytes.as_slice();
    let mut headers = Vec::new();
    while !rest.is_empty() {
        let mut reader = Reader::new(rest);
        let len = usize::try_from(reader.i32("length").unwrap()).unwrap();
        headers.push(ReplyHeader {
            xid: Xid::from_raw(reader.i32("xid").unwrap()),
            zxid: Zxid::from_raw(reader.i64("zxid").unwrap()),
            err: reader.i32("err").unwrap(),
        });
        rest = &rest[4 + len..];
    }
    headers
}

/// Returns whether the client's connection would be closed.
pub(super) fn closes(client: &Client) -> bool {
    let outbox = client.conn.outbox();
    outbox.closing && !outbox.gate.is_waiting() || client.conn.is_aborted()
}
