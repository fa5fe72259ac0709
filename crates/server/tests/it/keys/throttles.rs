//! Request throttling keys: `request_throttle_*`, `throttled_op_wait_time`, `largeRequest*`,
//! `globalOutstandingLimit`.

use zabra_proto::OpCode;
use zabra_testkit::{RawClient, RawRequest, Shape, eventually};

use crate::keys::capture;
use crate::keys::disk::{BlockableDisk, FsyncBlockGuard};
use crate::keys::test_server::*;

/// A test server whose fsyncs are blocked, so that one write request stays unanswered. `writer` is the client
/// that sent the request.
struct BlockedServer {
    writer: RawClient,
    /// A second client, with no outstanding requests.
    zk: RawClient,
    /// The guard that keeps fsyncs blocked. Declared before `server`, so that it is dropped and the disk is
    /// unblocked before the server is stopped.
    hung: Option<FsyncBlockGuard>,
    server: TestServer,
}

impl BlockedServer {
    fn start(lines: &str) -> Self {
        let disk = BlockableDisk::default();
        let server = TestServer::start_on(lines, disk.disk());
        let (mut writer, mut zk) = (server.client(), server.client());
        assert_eq!(err(&mut zk, &RawRequest::create("/its-own", b"", 1)), 0);
        assert_eq!(create(&mut writer, "/a", b"").err, 0);
        let hung = Some(disk.block_fsyncs());
        writer.send(&set("/a", &[1; 2000])).expect("sent");
        server.wait_for_metric("outstanding_requests", 1);
        Self { writer, zk, hung, server }
    }

    /// Unblocks the disk and checks that the pending write succeeds.
    fn release(&mut self) {
        self.hung = None;
        assert_eq!(self.writer.receive_reply(Shape::Stat).expect("a reply").err, 0);
    }
}

const ONE_AT_A_TIME: &str = "request_throttle_max_requests=1\nrequest_throttle_stall_time=5\n";

#[test]
pub(super) fn requests_are_delayed_when_the_request_throttle_is_at_its_limit() {
    let mut busy = BlockedServer::start(ONE_AT_A_TIME);
    let xid = busy.zk.send(&get("/a")).expect("sent");
    busy.server.wait_for_metric("request_throttle_wait_count", 2);
    busy.release();
    let reply = busy.zk.receive_reply(Shape::DataStat).expect("a reply");
    assert_eq!((reply.xid, reply.err), (xid, 0));
}

#[test]
fn throttled_request_resumes_as_soon_as_capacity_is_free() {
    // The stall time is longer than the client's timeout.
    let lines = "request_throttle_max_requests=1\nrequest_throttle_stall_time=600000\n";
    let mut busy = BlockedServer::start(lines);
    busy.zk.send(&get("/a")).expect("sent");
    busy.server.wait_for_metric("request_throttle_wait_count", 1);
    busy.release();
    assert_eq!(busy.zk.receive_reply(Shape::DataStat).expect("a reply").err, 0);
}

#[test]
fn pipelined_requests_wait_at_the_request_throttle_and_are_answered_in_order() {
    let server = TestServer::start(ONE_AT_A_TIME);
    let mut zk = server.client();
    create(&mut zk, "/a", b"");
    let write = set("/a", b"x");
    zk.send_all((1..=50).map(|xid| (xid, &write))).expect("sent");
    for xid in 1..=50 {
        assert_eq!(zk.receive_reply(Shape::Stat).expect("a reply").xid, xid);
    }
    assert!(server.metric("request_throttle_wait_count") > 0);
}

#[test]
pub(super) fn request_is_rejected_if_it_waits_longer_than_the_throttled_op_wait_time() {
    let mut busy = BlockedServer::start(&format!("{ONE_AT_A_TIME}throttled_op_wait_time=1\n"));
    busy.zk.send(&get("/a")).expect("sent");
    // Each wait lasts 5 ms, so after several the request has exceeded the 1 ms limit.
    busy.server.wait_for_metric("request_throttle_wait_count", 3);
    busy.release();
    assert_eq!(busy.zk.receive_reply(Shape::DataStat).expect("a reply").err, -127);
    assert_eq!(err(&mut busy.zk, &get("/a")), 0);
    assert_eq!(busy.server.metric("throttled_ops"), 1);
}

/// Disconnects a client while its request is throttled, then asserts that the request is dropped if `dropped`
/// is true and executed otherwise.
fn check_request_after_disconnect(
    lines: &str,
    request: &RawRequest,
    dropped: bool,
    is_done: impl Fn(&mut RawClient) -> bool,
) {
    let mut busy = BlockedServer::start(&format!("{ONE_AT_A_TIME}{lines}"));
    busy.zk.send(request).expect("sent");
    busy.server.wait_for_metric("request_throttle_wait_count", 1);
    busy.zk.shutdown_write().expect("the write side shuts down");
    if dropped {
        busy.server.wait_for_metric("stale_requests_dropped", 1);
        busy.release();
        let mut witness = busy.server.client();
        assert!(closes(&mut busy.zk));
        assert!(!is_done(&mut witness), "{lines}");
    } else {
        busy.release();
        let mut witness = busy.server.client();
        eventually("the request is executed", || is_done(&mut witness));
        assert_eq!(busy.server.metric("stale_requests_dropped"), 0);
    }
}

#[test]
pub(super) fn throttled_requests_from_closed_connections_are_dropped_if_drop_stale_is_enabled() {
    let create = RawRequest::create("/b", b"", 0);
    let exists = |zk: &mut RawClient| err(zk, &get("/b")) == 0;
    check_request_after_disconnect("", &create, true, exists);
    check_request_after_disconnect("request_throttle_drop_stale=false\n", &create, false, exists);
    check_request_after_disconnect("request_stale_connection_check=false\n", &create, false, exists);
}

#[test]
fn throttled_close_session_request_is_executed_even_after_client_disconnects() {
    let close_session = RawRequest::bare(OpCode::CloseSession);
    check_request_after_disconnect("", &close_session, false, |zk| err(zk, &get("/its-own")) == -101);
}

/// The client's requests wait first for space in the connection's send buffer and then for the request
/// throttler.
#[test]
fn client_that_shuts_down_its_sending_side_still_gets_replies_to_its_delayed_and_throttled_requests() {
    let disk = BlockableDisk::default();
    let lines = format!("{ONE_AT_A_TIME}request_throttle_drop_stale=false\n");
    let server = TestServer::start_on(&lines, disk.disk());
    let (mut writer, mut zk) = (server.client(), server.client());
    assert_eq!(create(&mut writer, "/long", &[7; 1_000_000]).err, 0);
    // The replies exceed the socket buffers between the server and a client that is not reading.
    let (read, last) = (get("/long"), RawRequest::create("/last", b"", 0));
    zk.send_all((0..40).map(|xid| (xid, &read)).chain([(40, &last)])).expect("sent");
    zk.shutdown_write().expect("shut");
    zk.wait_for_bytes(TIMEOUT).expect("a reply");
    let hung = disk.block_fsyncs();
    writer.send(&set("/long", b"")).expect("sent");
    server.wait_for_metric("outstanding_requests", 1);
    assert_eq!(zk.receive_reply(Shape::DataStat).expect("a reply").xid, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            server.wait_for_metric("request_throttle_wait_count", 1);
            drop(hung);
        });
        for xid in 1..40 {
            assert_eq!(zk.receive_reply(Shape::DataStat).expect("a reply").xid, xid);
        }
    });
    let reply = zk.receive_reply(Shape::of(last.op)).expect("a reply");
    assert_eq!((reply.xid, reply.err), (40, 0));
}

#[test]
fn requests_older_than_the_session_timeout_are_dropped_if_the_stale_latency_check_is_enabled() {
    let lines = format!("{ONE_AT_A_TIME}request_stale_latency_check=true\nmaxSessionTimeout=2000\n");
    let mut busy = BlockedServer::start(&lines);
    busy.zk.send(&get("/a")).expect("sent");
    busy.server.wait_for_metric("stale_requests_dropped", 1);
    assert!(closes(&mut busy.zk));
}

#[test]
fn throttled_requests_are_still_served_during_the_shutdown_timeout() {
    let mut busy = BlockedServer::start(ONE_AT_A_TIME);
    busy.zk.send(&get("/a")).expect("sent");
    busy.server.wait_for_metric("request_throttle_wait_count", 1);
    let addr = busy.server.addr();
    let BlockedServer { mut writer, mut zk, hung, server } = busy;
    let stopping = std::thread::spawn(move || server.stop());
    eventually("the port closes", || RawClient::open(addr).is_err());
    drop(hung);
    assert_eq!(writer.receive_reply(Shape::Stat).expect("a reply").err, 0);
    assert_eq!(zk.receive_reply(Shape::DataStat).expect("a reply").err, 0);
    stopping.join().expect("no panic").expect("the server stops cleanly");
}

#[test]
fn throttled_requests_are_dropped_when_the_shutdown_timeout_expires() {
    capture::start();
    let mut busy = BlockedServer::start(&format!("{ONE_AT_A_TIME}request_throttler.shutdownTimeout=1\n"));
    busy.zk.send(&get("/a")).expect("sent");
    busy.server.wait_for_metric("request_throttle_wait_count", 1);
    let BlockedServer { mut writer, mut zk, hung, server } = busy;
    let stopping = std::thread::spawn(move || server.stop());
    eventually("the shutdown timeout is logged", || {
        capture::logged().iter().any(|line| line.text.contains("request_throttler.shutdownTimeout"))
    });
    drop(hung);
    assert_eq!(writer.receive_reply(Shape::Stat).expect("the in-flight write is answered").err, 0);
    assert!(closes(&mut zk));
    stopping.join().expect("no panic").expect("the server stops cleanly");
}

#[test]
pub(super) fn total_size_of_large_requests_is_limited_across_all_clients() {
    let mut busy = BlockedServer::start("largeRequestThreshold=1000\nlargeRequestMaxBytes=3000\n");
    assert_eq!(err(&mut busy.zk, &get("/a")), 0, "small requests are not limited");
    busy.zk.send(&set("/a", &[2; 2000])).expect("sent");
    assert!(closes(&mut busy.zk));
    assert_eq!(busy.server.metric("large_requests_rejected"), 1);
    busy.release();
    let mut zk = busy.server.client();
    assert_eq!(
        err(&mut zk, &set("/a", &[2; 2000])),
        0,
        "a large request is accepted once the first has completed"
    );
    zk.send(&set("/a", &[2; 4000])).expect("sent");
    assert!(closes(&mut zk), "a single request above the limit is rejected");
}

#[test]
fn large_requests_are_not_limited_unless_a_size_threshold_is_configured() {
    let mut busy = BlockedServer::start("largeRequestMaxBytes=3000\n");
    busy.zk.send(&set("/a", &[2; 9000])).expect("sent");
    busy.server.wait_for_metric("outstanding_requests", 2);
    busy.release();
    assert_eq!(busy.zk.receive_reply(Shape::Stat).expect("a reply").err, 0);
}

#[test]
pub(super) fn clients_with_pending_requests_are_paused_when_the_global_outstanding_limit_is_reached() {
    for (limit, in_flight) in [(0, 1), (1000, 2)] {
        let mut busy = BlockedServer::start(&format!("globalOutstandingLimit={limit}\n"));
        busy.writer.send(&set("/a", b"later")).expect("sent");
        if in_flight == 2 {
            busy.server.wait_for_metric("outstanding_requests", 2);
        }
        for _ in 0..20 {
            assert_eq!(err(&mut busy.zk, &get("/a")), 0, "a client without pending requests is served");
            assert!(busy.server.metric("outstanding_requests") <= in_flight);
        }
        busy.release();
        assert_eq!(busy.writer.receive_reply(Shape::Stat).expect("a reply").err, 0);
        assert_eq!(data(&mut busy.zk, "/a"), Some(b"later".to_vec()));
    }
}
