use std::io::{BufRead, Write};

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;
use zabra_config::Host;
use zabra_proto::{
    AclList, CreateTxn, ForwardedRequest, LearnerInfo, PROTOCOL_VERSION,
    PROTOCOL_VERSION_SNAPSHOT_REPLACES_LOG, PacketKind, QuorumPacket, SubTxn, Txn, TxnHeader, TxnType,
    decode_txn, encode_txn,
};
use zabra_storage::{
    Compression, DataDirs, Disk, FaultDisk, RecoverOptions, Replaced, SharedTree, SnapshotOptions,
    send_database,
};
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{OwnerRules, SessionId, WallTime, Xid};

mod backlog;

use super::*;
use crate::Suspensions;
use crate::quorum::dial::DialOptions;
use crate::quorum::queries::Queries;
use crate::transport::Security;

/// A timeout that is generous even on a busy machine.
const LONG: Duration = Duration::from_secs(30);

fn id(number: i64) -> ServerId {
    ServerId::new(number)
}

fn zxid(raw: i64) -> Zxid {
    Zxid::from_raw(raw)
}

/// Returns a transaction with `len` bytes of data.
fn txn(n: i64, len: usize) -> Bytes {
    txn_of(TxnType::SetData, n, len)
}

fn txn_of(kind: TxnType, n: i64, len: usize) -> Bytes {
    let header = TxnHeader {
        session: SessionId::from_raw(1),
        cxid: Xid::default(),
        zxid: zxid(n),
        time: WallTime::from_millis(1),
        kind: kind.code(),
    };
    let mut payload = Vec::new();
    let data = vec![9; len];
    encode_txn(
        &mut payload,
        &header,
        &Txn::SetData { path: "/".into(), data: Some(&data), version: 1 },
        None,
    );
    payload.into()
}

/// An in-memory `HistoryStore` for tests: a tree with some sessions, a simulated log of ten transactions,
/// a counter of the guards that suspend log purging, and the number of checks that will find the log backlogged.
struct TestHistory(Tree, Arc<Suspensions>, Arc<AtomicU64>);

const OPTIONS: TreeOptions = TreeOptions {
    owner_rules: OwnerRules { extended_types: true, emulate_353_ttl: false },
    digest: true,
    hash_seed: [1, 2],
};

impl TestHistory {
    fn new(sessions: i64) -> Self {
        let mut tree = Tree::new(OPTIONS);
        for n in 1..=sessions {
            let header = TxnHeader {
                session: SessionId::from_raw(n),
                cxid: Xid::default(),
                zxid: zxid(n),
                time: WallTime::from_millis(1),
                kind: -10,
            };
            tree.apply(&header, &Txn::CreateSession { timeout_ms: 1000 }, &mut ());
        }
        Self(tree, Arc::default(), Arc::default())
    }
}

impl SharedTree for TestHistory {
    fn with_tree<R>(&self, look: impl FnOnce(&Tree) -> R) -> R {
        look(&self.0)
    }
}

impl HistoryStore for TestHistory {
    fn suspend_purge(&self) -> Option<Suspension> {
        Some(self.1.begin())
    }

    fn is_log_backlogged(&self) -> bool {
        self.2.try_update(Relaxed, Relaxed, |checks| checks.checked_sub(1)).is_ok()
    }

    fn is_disk_low(&self) -> bool {
        false
    }

    fn read_log(
        &self,
        after: Zxid,
        before: Zxid,
        each: &mut dyn FnMut(Zxid, &[u8]) -> io::Result<()>,
    ) -> Result<(), String> {
        for n in after.raw() + 1..before.raw() {
            if n > 10 {
                return Err("there is no more".to_owned());
            }
            each(zxid(n), &txn_of(TxnType::Reconfig, n, 3)).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn write_snapshot(&self, out: &mut dyn Write) -> Result<(), String> {
        send_database(self, out).map(drop).map_err(|error| error.to_string())
    }

    fn read_snapshot(&self, zxid: Zxid, input: &mut dyn BufRead) -> Result<PendingSnapshot, String> {
        let (disk, dirs) = (Arc::new(FaultDisk::new()) as Arc<dyn Disk>, recover_options().dirs);
        dirs.prepare(&*disk, true).unwrap();
        let snapshot = ReceivedSnapshot::receive(&disk, &dirs, Compression::None, zxid, input)
            .map_err(|error| error.to_string())?;
        Ok((snapshot, Suspensions::default().begin()))
    }
}

fn recover_options() -> RecoverOptions {
    RecoverOptions {
        dirs: DataDirs::new("/data".as_ref(), "/data".as_ref()),
        dir_autocreate: true,
        db_autocreate: true,
        trust_empty_snapshot: false,
        tree: OPTIONS,
        limit: FieldLimit::default(),
        snapshot: SnapshotOptions::default(),
    }
}

impl Links {
    fn send(&self, link: LinkId, packet: &QuorumPacket) {
        self.batch().send(link, packet);
    }

    fn is_open(&self, link: LinkId) -> bool {
        self.batch().is_open(link)
    }
}

struct Server {
    links: Links,
    inputs: UnboundedReceiver<Input>,
    port: u16,
}

impl Server {
    async fn next_input(&mut self) -> Input {
        timeout(LONG, self.inputs.recv()).await.expect("timed out waiting for an input").unwrap()
    }

    /// Waits until the server accepts a quorum connection, and returns the connection's id.
    async fn accepted(&mut self) -> LinkId {
        match self.next_input().await {
            Input::Accepted(link) => link,
            other => panic!("{other:?}"),
        }
    }

    async fn packet(&mut self) -> QuorumPacket {
        match self.next_input().await {
            Input::Packet { packet, .. } => packet,
            other => panic!("{other:?}"),
        }
    }

    async fn connect(&self) -> TcpStream {
        loop {
            match TcpStream::connect(("127.0.0.1", self.port)).await {
                Ok(stream) => return stream,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }
}

/// Starts a test server. Its only peer is server 1, whose quorum port number is given by `leader`.
fn start(data: TestHistory, leader: u16, queue_bytes_max: usize) -> Server {
    start_with(data, leader, |options| options.queue_bytes_max = queue_bytes_max)
}

fn start_with(
    data: impl HistoryStore + 'static,
    leader: u16,
    change: impl FnOnce(&mut LinkOptions),
) -> Server {
    let port = zabra_testkit::free_port().unwrap();
    let at = |port| vec![Endpoint::new(Host::new("127.0.0.1"), port)];
    let mut options = LinkOptions {
        port: PortOptions::plain("quorum port", at(port)),
        members: Directory::local(2, [(1, leader)]),
        field_limit: FieldLimit(100_000),
        links_max: 3,
        queue_bytes_max: 1 << 20,
        backlog_after: 1 << 20,
        stall_max: LONG,
        progress_interval: LONG,
        login: None,
    };
    change(&mut options);
    let (sender, heard) = unbounded_channel();
    let handle_inputs: HandleInputs = Arc::new(move |inputs| {
        for input in inputs {
            // The receiver is dropped at the end of a test.
            let _ = sender.send(input);
        }
    });
    let fail: Fail = Arc::new(|why| panic!("{why}"));
    let (members, dial) =
        (options.members.clone(), DialOptions { timeout: LONG, security: Security::Plain, names: None });
    let queries = Arc::new(Queries::new(ServerId::new(2), members.clone(), dial.clone(), None));
    let links = Links::start(
        options,
        Arc::new(Locator::new(members, dial, queries)),
        Arc::new(data),
        handle_inputs,
        &fail,
    );
    Server { links, inputs: heard, port }
}

/// Returns a connected leader and learner as `(leader, leader's link id, learner, learner's link id)`.
async fn pair(leader: TestHistory) -> (Server, LinkId, Server, LinkId) {
    let mut leader = start(leader, 0, 1 << 20);
    drop(leader.connect().await);
    let probe = leader.accepted().await;
    assert_eq!(leader.next_input().await, Input::Closed(probe));
    assert!(leader.links.forget(probe));
    let mut learner = start(TestHistory::new(0), leader.port, 1 << 20);
    let ours = LinkId(7);
    learner.links.connect(ours, id(1));
    assert_eq!(learner.next_input().await, Input::Connected(ours));
    let theirs = leader.accepted().await;
    (leader, theirs, learner, ours)
}

/// Returns a learner, the leader's end of its connection as a plain socket, and the connection's id.
async fn learner_of_socket(change: impl FnOnce(&mut LinkOptions)) -> (Server, TcpStream, LinkId) {
    let leader = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut learner = start_with(TestHistory::new(0), leader.local_addr().unwrap().port(), change);
    learner.links.connect(LinkId(7), id(1));
    let (stream, _) = leader.accept().await.unwrap();
    assert_eq!(learner.next_input().await, Input::Connected(LinkId(7)));
    (learner, stream, LinkId(7))
}

fn ping(n: i64) -> QuorumPacket {
    QuorumPacket::bare(PacketKind::Ping, zxid(n))
}

fn bytes_of(packet: &QuorumPacket) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.encode(&mut bytes);
    bytes
}

#[tokio::test]
async fn batch_delivers_every_packet_in_order_and_each_packet_of_a_run_is_counted() {
    let (leader, theirs, mut learner, ours) = pair(TestHistory::new(0)).await;
    // More than a batch holds before it queues what it has.
    let proposals = (1..=8).map(|n| QuorumPacket::with_data(PacketKind::Proposal, zxid(n), txn(n, 50_000)));
    let commits = (1..=8).map(|n| QuorumPacket::bare(PacketKind::Commit, zxid(n)));
    let sent: Vec<_> = proposals.chain(commits).chain([ping(0)]).collect();
    let mut batch = leader.links.batch();
    for packet in &sent {
        batch.send(theirs, packet);
        batch.send(LinkId(99), packet);
    }
    drop(batch);
    leader.links.flush();
    let mut received = Vec::new();
    while received.len() < sent.len() {
        match learner.next_input().await {
            Input::Packet { packet, .. } => received.push(packet),
            Input::Packets { run, .. } => {
                received.extend(run.zxids().map(|zxid| QuorumPacket::bare(run.kind(), zxid)));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(received, sent);
    assert_eq!(leader.links.status(theirs).unwrap().sent, 17);
    assert_eq!(learner.links.status(ours).unwrap().received, 17);
}

#[tokio::test]
async fn quorum_packets_are_delivered_in_order_in_both_directions() {
    let (mut leader, theirs, mut learner, ours) = pair(TestHistory::new(0)).await;
    for n in 0..1000 {
        learner.links.send(ours, &ping(n));
    }
    learner.links.flush();
    for n in 0..1000 {
        assert_eq!(leader.packet().await, ping(n));
    }
    // The learner's size limit does not apply to its leader.
    let big = QuorumPacket::with_data(PacketKind::Proposal, zxid(5), txn(5, 300_000));
    leader.links.send(theirs, &big);
    leader.links.flush();
    assert_eq!(learner.packet().await, big);
    leader.links.close(theirs, &CloseReason::NotLeading);
    assert!(!leader.links.is_open(theirs));
    assert_eq!(learner.next_input().await, Input::Closed(ours));
    leader.links.send(theirs, &ping(0));
}

#[tokio::test]
async fn undecodable_transaction_closes_the_quorum_connection() {
    let (leader, theirs, mut learner, ours) = pair(TestHistory::new(0)).await;
    for (n, payload) in [(1, txn(1, 3)), (2, txn(2, 3).slice(..40))] {
        leader.links.send(theirs, &QuorumPacket::with_data(PacketKind::Proposal, zxid(n), payload));
    }
    leader.links.flush();
    assert_eq!(learner.packet().await.zxid, zxid(1));
    assert_eq!(learner.next_input().await, Input::Closed(ours));
}

#[tokio::test]
async fn trailing_bytes_in_a_transaction_are_dropped() {
    let (leader, theirs, mut learner, _) = pair(TestHistory::new(0)).await;
    for kind in [PacketKind::Proposal, PacketKind::Inform] {
        // The 12 bytes after the transaction are its digest and are kept.
        let longer = [&txn(1, 3)[..], &[0; 12], b"surplus"].concat();
        leader.links.send(theirs, &QuorumPacket::with_data(kind, zxid(1), longer.into()));
        leader.links.flush();
        let want = [&txn(1, 3)[..], &[0; 12]].concat();
        assert_eq!(learner.packet().await, QuorumPacket::with_data(kind, zxid(1), want.into()));
    }
}

/// The leader infers a learner's version from its first packet. A ZooKeeper 3.4 learner omits the
/// configuration version, and a Zabra learner sends its own protocol version.
#[tokio::test]
async fn transactions_are_converted_to_the_older_format_for_learners_running_older_releases() {
    let ours = PROTOCOL_VERSION_SNAPSHOT_REPLACES_LOG;
    let rows = [(ours, 20, [16, 15]), (PROTOCOL_VERSION, 20, [16, 1]), (PROTOCOL_VERSION, 12, [5, 1])];
    for (protocol_version, len, [reconfig, part]) in rows {
        let (mut leader, theirs, mut learner, ours) = pair(TestHistory::new(0)).await;
        let info = LearnerInfo { server: Some(id(1)), protocol_version, config_version: 0 };
        let said = info.to_bytes().map(|data| data.slice(..len));
        let packet = QuorumPacket { data: said, ..QuorumPacket::bare(PacketKind::FollowerInfo, zxid(0)) };
        learner.links.send(ours, &packet);
        learner.links.flush();
        assert_eq!(leader.packet().await, packet);
        for payload in [txn_of(TxnType::Reconfig, 1, 3), multi_with_create2()] {
            for kind in [PacketKind::Proposal, PacketKind::Inform] {
                leader.links.send(theirs, &QuorumPacket::with_data(kind, zxid(1), payload.clone()));
            }
        }
        leader.links.send_log(theirs, zxid(3), zxid(5));
        leader.links.flush();
        let mut kinds = Vec::new();
        while kinds.len() < 5 {
            if let Some(data) = learner.packet().await.data {
                kinds.push(match decode_txn(&data).unwrap() {
                    (_, Txn::Multi(parts), _) => parts[0].kind,
                    (header, ..) => header.kind,
                });
            }
        }
        assert_eq!(kinds, [reconfig, reconfig, part, part, reconfig]);
        assert_eq!(learner.packet().await.kind, PacketKind::Commit);
        assert_eq!(leader.next_input().await, Input::HistorySent(theirs));
    }
}

fn multi_with_create2() -> Bytes {
    let create =
        CreateTxn { path: "/a".into(), data: None, acl: AclList::OPEN, ephemeral: false, parent_cversion: 1 };
    let part = SubTxn { kind: TxnType::Create2.code(), txn: Txn::Create(create) };
    let header = TxnHeader {
        session: SessionId::from_raw(1),
        cxid: Xid::default(),
        zxid: zxid(1),
        time: WallTime::from_millis(1),
        kind: TxnType::Multi.code(),
    };
    let mut payload = Vec::new();
    encode_txn(&mut payload, &header, &Txn::Multi(vec![part]), None);
    payload.into()
}

#[tokio::test]
async fn learner_receives_snapshots_log_entries_and_packets_in_the_order_they_were_sent() {
    const SESSIONS: i64 = 100_000;
    let (mut leader, theirs, mut learner, ours) = pair(TestHistory::new(SESSIONS)).await;
    let snap = QuorumPacket::bare(PacketKind::Snap, zxid(SESSIONS));
    leader.links.send(theirs, &ping(1));
    leader.links.send(theirs, &snap);
    leader.links.send_snapshot(theirs);
    leader.links.send(theirs, &ping(2));
    leader.links.send_log(theirs, zxid(3), zxid(6));
    leader.links.send(theirs, &ping(3));
    leader.links.flush();
    assert_eq!(learner.packet().await, ping(1));
    assert_eq!(learner.packet().await, snap);
    assert_eq!(learner.next_input().await, Input::SnapshotReceived(ours));
    let (snapshot, _hold) = learner.links.take_snapshot(ours).unwrap();
    let (tree, _) = snapshot.install(&recover_options(), zxid(SESSIONS), Replaced::Ancestor).unwrap();
    assert_eq!((tree.sessions().len(), tree.last_zxid()), (SESSIONS as usize, zxid(SESSIONS)));
    assert_eq!(learner.packet().await, ping(2));
    for n in [4, 5] {
        assert_eq!(
            learner.packet().await,
            QuorumPacket::with_data(PacketKind::Proposal, zxid(n), txn_of(TxnType::Reconfig, n, 3))
        );
        assert_eq!(learner.packet().await, QuorumPacket::bare(PacketKind::Commit, zxid(n)));
    }
    assert_eq!(learner.packet().await, ping(3));
    assert_eq!(leader.next_input().await, Input::HistorySent(theirs));
    assert_eq!(leader.next_input().await, Input::HistorySent(theirs));

    // A gap in the log closes the link.
    leader.links.send_log(theirs, zxid(8), zxid(20));
    leader.links.flush();
    assert_eq!(leader.next_input().await, Input::Closed(theirs));
}

#[tokio::test]
async fn log_files_cannot_be_purged_until_the_learner_is_up_to_date() {
    let history = TestHistory::new(3);
    let purge = Arc::clone(&history.1);
    let mut leader = start(history, 0, 1 << 20);
    let _learner = leader.connect().await;
    let link = leader.accepted().await;
    leader.links.send_snapshot(link);
    leader.links.flush();
    assert_eq!(leader.next_input().await, Input::HistorySent(link));
    assert!(purge.any());
    leader.links.send(link, &ping(1));
    leader.links.flush();
    assert!(purge.any());
    leader.links.send(link, &QuorumPacket::up_to_date());
    assert!(!purge.any());
}

#[tokio::test]
async fn backlogged_log_delays_receiving() {
    let history = TestHistory::new(0);
    let checks = Arc::clone(&history.2);
    checks.store(10, Relaxed);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut server = start(history, listener.local_addr().unwrap().port(), 1 << 20);
    server.links.connect(LinkId(7), id(1));
    let (mut other, _) = listener.accept().await.unwrap();
    assert_eq!(server.next_input().await, Input::Connected(LinkId(7)));
    for n in 1..=30 {
        let proposal = QuorumPacket::with_data(PacketKind::Proposal, zxid(n), txn(n, 50_000));
        other.write_all(&bytes_of(&proposal)).await.unwrap();
        assert_eq!(server.packet().await, proposal);
    }
    assert_eq!(checks.load(Relaxed), 0);
}

#[tokio::test]
async fn snapshot_is_reassembled_from_small_writes() {
    let (mut learner, mut stream, link) = learner_of_socket(|_| ()).await;
    let mut bytes = bytes_of(&QuorumPacket::bare(PacketKind::Snap, zxid(3)));
    TestHistory::new(3).write_snapshot(&mut bytes).unwrap();
    ping(1).encode(&mut bytes);
    for piece in bytes.chunks(11) {
        stream.write_all(piece).await.unwrap();
        stream.flush().await.unwrap();
    }
    assert_eq!(learner.packet().await.kind, PacketKind::Snap);
    assert_eq!(learner.next_input().await, Input::SnapshotReceived(link));
    assert_eq!(learner.packet().await, ping(1));
}

#[tokio::test]
async fn partly_received_packet_is_reported_as_progress() {
    let mut learner =
        start_with(TestHistory::new(0), 0, |options| options.progress_interval = Duration::ZERO);
    let mut stream = learner.connect().await;
    let link = learner.accepted().await;
    let bytes = bytes_of(&ping(1));
    stream.write_all(&bytes[..5]).await.unwrap();
    assert_eq!(learner.next_input().await, Input::Progress(link));
    stream.write_all(&bytes[5..]).await.unwrap();
    assert_eq!(learner.packet().await, ping(1));
}

#[tokio::test]
async fn snapshot_download_reports_progress() {
    let (mut learner, mut stream, link) =
        learner_of_socket(|options| options.progress_interval = Duration::ZERO).await;
    let mut bytes = bytes_of(&QuorumPacket::bare(PacketKind::Snap, zxid(3)));
    TestHistory::new(3).write_snapshot(&mut bytes).unwrap();
    let (most, last) = bytes.split_at(bytes.len() - 1);
    stream.write_all(&most[..30]).await.unwrap();
    assert_eq!(learner.packet().await.kind, PacketKind::Snap);
    // Sending more of the snapshot causes at least one more read, and so a progress report.
    stream.write_all(&most[30..]).await.unwrap();
    assert_eq!(learner.next_input().await, Input::Progress(link));
    stream.write_all(last).await.unwrap();
    loop {
        match learner.next_input().await {
            Input::Progress(_) => {}
            heard => break assert_eq!(heard, Input::SnapshotReceived(link)),
        }
    }
}

#[tokio::test]
async fn unreachable_server_is_reported_as_not_connected() {
    let unused_port = zabra_testkit::free_port().unwrap();
    let mut learner = start(TestHistory::new(0), unused_port, 1 << 20);
    learner.links.connect(LinkId(1), id(1));
    assert_eq!(learner.next_input().await, Input::NotConnected(LinkId(1)));
    learner.links.connect(LinkId(2), id(99));
    assert_eq!(learner.next_input().await, Input::NotConnected(LinkId(2)), "not a member");
}

#[tokio::test]
async fn invalid_or_incomplete_snapshot_closes_the_connection() {
    for (database, ends) in [(&[0xff; 16][..], false), (&[0, 0, 0, 1, 0, 0], true)] {
        let (mut learner, mut stream, link) = learner_of_socket(|_| ()).await;
        let snap = QuorumPacket::bare(PacketKind::Snap, zxid(1));
        stream.write_all(&[&bytes_of(&snap)[..], database].concat()).await.unwrap();
        if ends {
            stream.shutdown().await.unwrap();
        }
        assert_eq!(learner.packet().await, snap);
        assert_eq!(learner.next_input().await, Input::Closed(link));
    }
}

#[tokio::test]
async fn request_above_the_size_limit_arrives_without_its_record() {
    let mut leader = start(TestHistory::new(0), 0, 1 << 20);
    let mut stream = leader.connect().await;
    leader.accepted().await;
    let request = |body: &[u8]| {
        let request =
            ForwardedRequest { session: SessionId::from_raw(9), cxid: Xid::from_raw(4), op: 5, body };
        request.to_packet(Some(Arc::from([])))
    };
    // The first write ends before, within and after the part of the request that is kept.
    for (len, first_write) in [(100_000, 5), (100_000, 16), (100_000, 32), (100_000, 33), (3_000_000, 70_000)]
    {
        let bytes = [bytes_of(&request(&vec![7; len])), bytes_of(&ping(1))].concat();
        for part in [&bytes[..first_write], &bytes[first_write..]] {
            stream.write_all(part).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert_eq!(leader.packet().await, request(&[]));
        assert_eq!(leader.packet().await, ping(1));
    }
}

#[tokio::test]
async fn invalid_input_closes_only_the_offending_quorum_connection() {
    let mut leader = start(TestHistory::new(0), 0, 1 << 20);
    let mut good = leader.connect().await;
    let good_link = leader.accepted().await;
    let oversized = [&bytes_of(&ping(1))[..12], &[0, 1, 0x86, 0xa1]].concat();
    let mut snapshot = bytes_of(&QuorumPacket::bare(PacketKind::Snap, zxid(1)));
    TestHistory::new(1).write_snapshot(&mut snapshot).unwrap();
    for (nonsense, valid_packets) in
        [(&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], 0), (&oversized, 0), (&snapshot, 1)]
    {
        let mut stream = leader.connect().await;
        let link = leader.accepted().await;
        stream.write_all(nonsense).await.unwrap();
        for _ in 0..valid_packets {
            leader.packet().await;
        }
        assert_eq!(leader.next_input().await, Input::Closed(link), "{nonsense:?}");
        assert!(leader.links.forget(link));
        assert_eq!(stream.read(&mut [0; 8]).await.unwrap_or(0), 0, "{nonsense:?}");
    }
    // A packet of an unknown type is skipped.
    let mut unknown = bytes_of(&ping(1));
    unknown[3] = 77;
    good.write_all(&[unknown, bytes_of(&ping(2))].concat()).await.unwrap();
    assert_eq!(leader.next_input().await, Input::Packet { link: good_link, packet: ping(2) });
}

#[tokio::test]
async fn quorum_connection_is_closed_when_its_send_queue_overflows() {
    let mut leader = start(TestHistory::new(0), 0, 500_000);
    let _silent = leader.connect().await;
    let link = leader.accepted().await;
    let packet = QuorumPacket::with_data(PacketKind::Proposal, zxid(1), Bytes::from(vec![1; 50_000]));
    // Keep sending until the socket buffers and then the queue are full.
    let ended = timeout(LONG, async {
        loop {
            leader.links.send(link, &packet);
            leader.links.flush();
            tokio::task::yield_now().await;
            if let Ok(input) = leader.inputs.try_recv() {
                break input;
            }
        }
    });
    assert_eq!(ended.await.unwrap(), Input::Closed(link));
}

#[tokio::test]
async fn link_is_closed_when_snapshot_transfer_stalls() {
    // Larger than the socket buffers.
    let data = TestHistory::new(1_000_000);
    let mut leader = start_with(data, 0, |options| options.stall_max = Duration::from_millis(50));
    let _silent = leader.connect().await;
    let link = leader.accepted().await;
    leader.links.send_snapshot(link);
    leader.links.flush();
    assert_eq!(leader.next_input().await, Input::Closed(link));
}

#[tokio::test]
async fn shutdown_releases_the_quorum_port_and_closes_quorum_connections() {
    let (leader, _, mut learner, ours) = pair(TestHistory::new(0)).await;
    leader.links.shutdown();
    assert_eq!(learner.next_input().await, Input::Closed(ours));
    // The listener closes asynchronously.
    let address = ("127.0.0.1", leader.port);
    timeout(LONG, async { while TcpStream::connect(address).await.is_ok() {} }).await.unwrap();
}

#[tokio::test]
async fn quorum_connections_beyond_the_limit_are_refused() {
    let mut leader = start(TestHistory::new(0), 0, 1 << 20);
    let mut kept = Vec::new();
    for _ in 0..3 {
        kept.push(leader.connect().await);
        leader.accepted().await;
    }
    let mut refused = leader.connect().await;
    assert_eq!(refused.read(&mut [0; 8]).await.unwrap_or(0), 0);
    // Closing a connection makes room for a new one.
    drop(kept);
    let Input::Closed(link) = leader.next_input().await else { panic!("expected Input::Closed") };
    assert!(leader.links.forget(link));
    let _again = leader.connect().await;
    while !matches!(leader.next_input().await, Input::Accepted(_)) {}
}
