//! Limit rules (`limit.NAME`), the disk reserve, and fair turns.

use zabra_proto::OpCode;
use zabra_testkit::{Body, RawClient, RawRequest, Received, Shape, eventually, new_session_request};
use zabra_types::KeeperError;

use super::test_server::{TIMEOUT, TestServer, create, err, get, set};

const QUOTA_EXCEEDED: i32 = KeeperError::QuotaExceeded.code();
const DISK_LOW: i32 = KeeperError::RuntimeInconsistency.code();
const EPHEMERAL: i32 = 1;

/// Sends all requests at once. Checks that the replies come in order, and returns their error codes.
fn pipeline(zk: &mut RawClient, requests: &[RawRequest], shape: impl Fn(usize) -> Shape) -> Vec<i32> {
    zk.send_all((1000..).zip(requests)).unwrap();
    let reply = |(at, xid)| {
        let reply = zk.receive_reply(shape(at)).unwrap();
        assert_eq!(reply.xid, xid);
        reply.err
    };
    (0..requests.len()).zip(1000..).map(reply).collect()
}

#[test]
fn ping_overtakes_delayed_requests_and_other_subtrees_are_not_delayed() {
    let server = TestServer::start("limit.slow=path=/slow rate=1");
    let (mut zk, mut other) = (RawClient::connect(server.addr(), 60_000).unwrap().0, server.client());
    // The cost of this request is 51, so it waits for a quarter of the session timeout.
    zk.send_all([(1, &set("/slow/a", &[0; 50 << 10])), (-2, &RawRequest::bare(OpCode::Ping))]).unwrap();
    assert_eq!(zk.receive_reply(Shape::Nothing).unwrap().xid, -2);
    assert_eq!(create(&mut other, "/slower", b"").err, 0);
    assert_eq!(server.metric("limit_delayed_requests"), 1);
}

#[test]
#[ignore = "lasts for three session timeouts"]
fn delayed_client_that_sends_no_pings_keeps_its_session() {
    let server = TestServer::start("limit.slow=rate=1");
    let mut zk = RawClient::connect(server.addr(), 1000).unwrap().0;
    let reads: Vec<_> = (0..13).map(|_| get("/")).collect();
    assert_eq!(pipeline(&mut zk, &reads, |_| Shape::DataStat), [0; 13]);
}

#[test]
fn reply_bytes_are_charged_afterwards() {
    let server = TestServer::start("limit.each=per=session rate=1000");
    create(&mut server.client(), "/big", &[0; 550 << 10]);
    assert_eq!(server.metric("limit_delayed_requests"), 0);
    let mut zk = server.client();
    assert_eq!(pipeline(&mut zk, &[get("/big"), get("/big")], |_| Shape::DataStat), [0, 0]);
    eventually("a request is delayed", || {
        err(&mut zk, &get("/big")) == 0 && server.metric("limit_delayed_requests") > 0
    });
}

#[test]
fn pipelined_requests_get_exactly_the_allowed_ephemerals_and_watches() {
    let server = TestServer::start("limit.few=address=127.0.0.0/8 ephemerals=3 watches=2");
    let mut zk = server.client();
    let creates: Vec<_> = (0..5).map(|n| RawRequest::create(&format!("/e{n}"), b"", EPHEMERAL)).collect();
    assert_eq!(pipeline(&mut zk, &creates, |_| Shape::Path), [0, 0, 0, QUOTA_EXCEEDED, QUOTA_EXCEEDED]);
    let watch = |path| RawRequest::read(OpCode::Exists, path, true);
    let requests = [set("/", b""), watch("/e0"), watch("/e1"), watch("/e2"), watch("/e0")];
    assert_eq!(pipeline(&mut zk, &requests, |_| Shape::Stat), [0, 0, 0, QUOTA_EXCEEDED, 0]);
    assert_eq!(err(&mut zk, &RawRequest::delete("/e2", -1)), 0);
    assert_eq!(err(&mut zk, &creates[4]), 0);
    assert_eq!(create(&mut zk, "/persistent", b"").err, 0);
    assert_eq!(server.metric("limit_refused_requests"), 3);
}

#[test]
fn connection_beyond_the_limit_of_its_identity_is_served_once_a_place_is_free() {
    let server = TestServer::start("limit.ann=identity=digest:ann connections=1");
    let [mut first, mut second] = [server.client(), server.client()];
    for (zk, expected) in [(&mut first, 0), (&mut second, QUOTA_EXCEEDED)] {
        assert_eq!(err(zk, &get("/")), 0);
        assert_eq!(err(zk, &RawRequest::auth("digest", Some(b"ann:password"))), 0);
        assert_eq!(err(zk, &get("/")), expected);
    }
    drop(first);
    eventually("the second connection is served", || err(&mut second, &get("/")) == 0);
}

#[test]
fn low_disk_refuses_growth_without_a_transaction_but_allows_deletes_and_sessions() {
    let dir = tempfile::TempDir::new().unwrap();
    let server = TestServer::start_in(dir.path(), "");
    create(&mut server.client(), "/a", b"data");
    drop(server);
    // No disk has this much free space. The rule makes the metrics appear at once.
    let server = TestServer::start_in(
        dir.path(),
        &format!("diskReserveBytes={}\nlimit.none=session=0x1 rate=1", i64::MAX),
    );
    server.wait_for_metric("disk_reserve_reached", 1);
    let mut zk = server.client();
    let before = zk.call(&get("/a")).unwrap().zxid;
    let refused = create(&mut zk, "/b", b"");
    assert_eq!((refused.err, refused.zxid), (DISK_LOW, before));
    assert_eq!(err(&mut zk, &set("/a", b"longer")), DISK_LOW);
    assert_eq!(err(&mut zk, &set("/a", b"same")), 0);
    assert_eq!(err(&mut zk, &RawRequest::delete("/a", -1)), 0);
    assert_eq!(server.metric("disk_reserve_refused_requests"), 2);
}

#[test]
fn greedy_connections_that_take_turns_keep_their_order() {
    let server = TestServer::start("globalOutstandingLimit=10\nforceSync=no");
    std::thread::scope(|scope| {
        for client in 0..4 {
            let mut zk = server.client();
            scope.spawn(move || {
                // This request is a modest one, so the pipelines that follow have to take turns.
                let path = format!("/{client}");
                create(&mut zk, &path, b"");
                let writes: Vec<_> = (0..500).map(|version| RawRequest::set_data(&path, Some(b""), version)).collect();
                assert_eq!(pipeline(&mut zk, &writes, |_| Shape::Stat), [0; 500]);
                assert!(matches!(zk.call(&get(&path)).unwrap().body, Body::DataStat(_, stat) if stat.version == 500));
            });
        }
    });
}

#[test]
fn pipelined_writes_beside_a_modest_writer_are_paced_and_counted() {
    let server = TestServer::start("");
    let (mut modest, mut greedy) = (server.client(), server.client());
    create(&mut modest, "/a", b"");
    let writes: Vec<_> = (0..200).map(|_| set("/a", b"")).collect();
    eventually("writes are paced", || {
        assert_eq!(err(&mut modest, &set("/a", b"")), 0);
        assert_eq!(pipeline(&mut greedy, &writes, |_| Shape::Stat), [0; 200]);
        zabra_testkit::four_letter(server.addr(), "mntr", TIMEOUT).unwrap().contains("zk_paced_writes\t")
    });
}

#[test]
pub(crate) fn no_write_is_paced_when_pacing_is_off() {
    let server = TestServer::start("paceGreedyWrites=false");
    let (mut modest, mut greedy) = (server.client(), server.client());
    create(&mut modest, "/a", b"");
    let writes: Vec<_> = (0..200).map(|_| set("/a", b"")).collect();
    for _ in 0..10 {
        assert_eq!(err(&mut modest, &set("/a", b"")), 0);
        assert_eq!(pipeline(&mut greedy, &writes, |_| Shape::Stat), [0; 200]);
    }
    assert!(!zabra_testkit::four_letter(server.addr(), "mntr", TIMEOUT).unwrap().contains("zk_paced_writes"));
}

#[test]
fn paced_writers_finish_in_order_while_others_disconnect_or_read_no_replies() {
    let server = TestServer::start("");
    let mut modest = server.client();
    create(&mut modest, "/shared", b"");
    std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|client| {
            let [mut zk, mut leaving, mut silent] = [(); 3].map(|()| server.client());
            scope.spawn(move || {
                let (path, abandoned) = (format!("/{client}"), set("/shared", b""));
                create(&mut zk, &path, b"");
                for other in [&mut leaving, &mut silent] {
                    other.send_all((1..300).map(|xid| (xid, &abandoned))).unwrap();
                }
                drop(leaving);
                let writes: Vec<_> =
                    (0..1000).map(|version| RawRequest::set_data(&path, Some(b""), version)).collect();
                assert_eq!(pipeline(&mut zk, &writes, |_| Shape::Stat), [0; 1000]);
            })
        });
        while !writers.iter().all(|writer| writer.is_finished()) {
            assert_eq!(err(&mut modest, &set("/shared", b"")), 0);
        }
    });
}

/// Opens a session from the loopback address `127.0.0.host`.
fn client_at(server: &TestServer, host: u8) -> RawClient {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let stream = runtime.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        socket.connect(server.addr()).await.unwrap().into_std().unwrap()
    });
    stream.set_nonblocking(false).unwrap();
    let mut zk = RawClient::over(stream).unwrap();
    zk.send_connect(&new_session_request(60_000)).unwrap();
    assert!(matches!(zk.receive(TIMEOUT).unwrap(), Received::Frame(_)));
    zk
}

#[test]
fn rival_addresses_at_the_outstanding_limit_all_finish_in_order() {
    let server = TestServer::start("globalOutstandingLimit=4");
    std::thread::scope(|scope| {
        for (client, data_len) in [(0, 0), (1, 0), (2, 0), (3, 16 << 10), (4, 0), (5, 0)] {
            let mut zk = client_at(&server, 2 + client % 3);
            scope.spawn(move || {
                let (path, data) = (format!("/{client}"), vec![0; data_len]);
                create(&mut zk, &path, b"");
                for round in 0..8 {
                    let versions = round * 40..(round + 1) * 40;
                    let writes: Vec<_> =
                        versions.map(|version| RawRequest::set_data(&path, Some(&data), version)).collect();
                    assert_eq!(pipeline(&mut zk, &writes, |_| Shape::Stat), [0; 40]);
                }
            });
        }
    });
}
