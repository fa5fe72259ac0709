//! Tests with clients that read slowly or not at all. The server must buffer the replies to such clients
//! without slowing down other clients.
//!
//! Test tags: slow

use std::time::Instant;

use zabra_config::FourLetterWords;
use zabra_testkit::eventually;

use super::*;

/// The number of 1 MB replies needed to overflow the socket buffers between the server and a client that is
/// not reading.
const LARGE_REPLY_COUNT: i32 = 40;

/// Starts a server with a 1 MB znode.
fn with_long_node(config: Config) -> TestServer {
    let server = TestServer::start(config);
    create(&mut client(server.addr()), "/long", &vec![7; 1_000_000]);
    server
}

/// Requests more data than the socket buffers hold, without reading any of it.
fn send_large_reads(client: &mut RawClient) {
    let request = get("/long", false);
    client.send_all((0..LARGE_REPLY_COUNT).map(|xid| (xid, &request))).expect("sent");
}

/// Receives and checks the replies to [`send_large_reads`].
fn receive_large_replies(client: &mut RawClient) {
    for xid in 0..LARGE_REPLY_COUNT {
        let reply = client.receive_reply(Shape::of(OpCode::GetData.code())).expect("a reply");
        assert_eq!((reply.xid, data(&reply).map(|data| data.len())), (xid, Some(1_000_000)));
    }
}

#[test]
fn pings_keep_session_alive_while_replies_are_blocked() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = with_long_node(config(dir.path()));
    // The session timeout is long enough for a busy machine to read all replies without sending a ping in
    // between.
    let timeout = Duration::from_secs(4);
    let (mut slow, _) = RawClient::connect(server.addr(), 4000).expect("connected");
    send_large_reads(&mut slow);
    let start = Instant::now();
    let mut pings = 0;
    while start.elapsed() < 2 * timeout {
        slow.send_all([(-2, &RawRequest::bare(OpCode::Ping))]).expect("the connection is still open");
        pings += 1;
        std::thread::sleep(timeout / 40);
    }
    receive_large_replies(&mut slow);
    for _ in 0..pings {
        assert_eq!(slow.receive_reply(Shape::of(OpCode::Ping.code())).expect("a reply").xid, -2);
    }
    assert_eq!(create(&mut slow, "/alive", b"").err, 0);
}

/// Simulates a blocking client that reads no replies until it has finished sending all its requests. The
/// server must keep reading those requests.
#[test]
fn server_keeps_reading_requests_while_client_reads_no_replies() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let mut zk = client(server.addr());
    let (before, after) = (vec![1; 100_000], vec![2; 100_000]);
    create(&mut zk, "/n", &before);
    let (read, write) = (get("/n", false), set("/n", &after));
    for xid in 0..200 {
        zk.send_all([(xid, &read)]).expect("taken");
    }
    for xid in 200..400 {
        zk.send_all([(xid, &write)]).expect("taken");
    }
    zk.send_all([(400, &read)]).expect("taken");
    for xid in 0..200 {
        let reply = zk.receive_reply(Shape::of(read.op)).expect("a reply");
        assert_eq!(reply.xid, xid);
        assert!(data(&reply).as_ref() == Some(&before), "the read must not see later writes");
    }
    for xid in 200..400 {
        let reply = zk.receive_reply(Shape::of(write.op)).expect("a reply");
        assert_eq!((reply.xid, reply.err), (xid, 0));
    }
    assert!(data(&zk.receive_reply(Shape::of(read.op)).expect("a reply")) == Some(after));
}

#[test]
fn delayed_reply_contains_the_data_as_it_was_when_the_request_was_processed() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = with_long_node(config(dir.path()));
    let mut writer = client(server.addr());
    let mut readers: Vec<_> = (0..20).map(|_| client(server.addr())).collect();
    for (version, reader) in (1_u8..).zip(&mut readers) {
        assert_eq!(writer.call(&set("/long", &vec![version; 1_000_000])).expect("a reply").err, 0);
        reader.send_all([(1, &get("/long", false)), (-2, &RawRequest::bare(OpCode::Ping))]).expect("sent");
        // Once the first bytes arrive, the reply has been built.
        reader.wait_for_bytes(TIMEOUT).expect("a reply");
    }
    for (version, reader) in (1_u8..).zip(&mut readers) {
        let reply = reader.receive_reply(Shape::of(OpCode::GetData.code())).expect("a reply");
        assert!(data(&reply) == Some(vec![version; 1_000_000]), "{version}");
    }
}

/// Returns a configuration that allows one connection at a time and quickly drops clients that do not read.
fn single_connection_config(dir: &Path) -> Config {
    let mut config = config(dir);
    config.listen.connections_per_host_max = Some(1);
    config.listen.sessionless_timeout = Duration::from_millis(300);
    config
}

/// Waits until the server accepts another client.
#[track_caller]
fn wait_until_connection_accepted(server: &TestServer) {
    eventually("a connection slot is free", || RawClient::connect(server.addr(), 10_000));
}

#[test]
fn half_closed_or_closing_connection_frees_its_slot_even_if_the_client_never_reads_its_replies() {
    type Last = fn(&mut RawClient);
    let ends: [(&str, Last); 4] = [
        ("closes its session", |zk| {
            zk.send(&RawRequest::bare(OpCode::CloseSession)).expect("sent");
        }),
        ("closes one direction", |zk| zk.shutdown_write().expect("shut")),
        ("sends an unknown opcode", |zk| {
            zk.send(&RawRequest::new(99, Vec::new())).expect("sent");
        }),
        ("sends a malformed frame", |zk| zk.send_bytes(&[0xff; 4]).expect("sent")),
    ];
    let dir = tempfile::tempdir().expect("a directory");
    let server = with_long_node(single_connection_config(dir.path()));
    for (name, last) in ends {
        println!("a client that {name}");
        let start = Instant::now();
        let mut stuck = loop {
            match RawClient::connect(server.addr(), 1000) {
                Ok((client, _)) => break client,
                Err(error) => assert!(start.elapsed() < TIMEOUT, "{error}"),
            }
        };
        send_large_reads(&mut stuck);
        last(&mut stuck);
        wait_until_connection_accepted(&server);
    }
}

#[test]
fn server_drops_a_client_that_never_reads_its_four_letter_word_response() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = single_connection_config(dir.path());
    config.listen.connections_per_host_max = Some(2);
    config.four_letter_words = FourLetterWords::All;
    let server = TestServer::start(config);
    let mut watcher = client(server.addr());
    for number in 0..LARGE_REPLY_COUNT {
        let path = format!("/{number}{}", "x".repeat(1_000_000));
        assert_eq!(watcher.call(&RawRequest::read(OpCode::Exists, &*path, true)).expect("a reply").err, -101);
    }
    let mut stuck = RawClient::open(server.addr()).expect("open");
    stuck.send_bytes(b"wchp").expect("sent");
    stuck.wait_for_bytes(TIMEOUT).expect("an answer");
    wait_until_connection_accepted(&server);
}

#[test]
fn slow_half_closed_client_gets_all_replies() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = with_long_node(config(dir.path()));
    let mut zk = client(server.addr());
    send_large_reads(&mut zk);
    zk.send_all([(LARGE_REPLY_COUNT, &RawRequest::create("/last", b"", 0))]).expect("sent");
    zk.shutdown_write().expect("shut");
    receive_large_replies(&mut zk);
    let reply = zk.receive_reply(Shape::of(OpCode::Create.code())).expect("a reply");
    assert_eq!((reply.xid, reply.err), (LARGE_REPLY_COUNT, 0));
    assert!(closes(&mut zk));
}

#[test]
fn client_that_does_not_read_its_watch_events_is_disconnected_but_keeps_its_session() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let (mut deaf, connected) = RawClient::connect(server.addr(), 60_000).expect("connected");
    let name = "x".repeat(200_000);
    let mut writer = client(server.addr());
    create(&mut writer, &format!("/{name}"), b"");
    // Mode 1 is a persistent recursive watch.
    let watch = RawRequest::path_and_number(OpCode::AddWatch, "/", 1);
    assert_eq!(deaf.call(&watch).expect("a reply").err, 0);
    for _ in 0..300 {
        let reply = writer.call(&set(&format!("/{name}"), b"")).expect("a reply");
        assert_eq!(reply.err, 0);
    }
    let events = deaf.receive_to_end(TIMEOUT).expect("closed");
    assert!(events.len() < 300 * name.len());
    let session = SessionId::from_raw(connected.session);
    RawClient::renew(server.addr(), 60_000, session, &connected.password)
        .expect("the session is still alive");
}
