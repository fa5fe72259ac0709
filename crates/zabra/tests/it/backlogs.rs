//! Clients that stop reading, and the memory that they hold. `members::memory_limit` has the tests with real cgroups.
#![cfg(target_os = "linux")]

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use zabra_proto::OpCode;
use zabra_system::proc_files::all_tcp_sockets;
use zabra_system::process::kilobytes;
use zabra_testkit::{
    Connected, Program, RawClient, RawRequest, ServerProcess, ServerSpec, Shape, eventually,
};
use zabra_types::SessionId;

const REPLY_LEN: usize = 900_000;
const PIPELINE: usize = 8;
/// Twice the limit on a socket's unsent bytes, which the kernel exceeds by one packet.
const QUEUE_MAX: u32 = 256 << 10;

fn spec() -> ServerSpec {
    let spec = ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]));
    spec.with("forceSync", "no").with("maxClientCnxns", "0").with("maxSessionTimeout", "600000")
}

fn connect(server: &ServerProcess) -> (RawClient, Connected) {
    RawClient::connect(server.addr(), 600_000).unwrap()
}

fn create(zk: &mut RawClient, path: &str, len: usize) {
    assert_eq!(zk.call(&RawRequest::create(path, &vec![7; len], 0)).unwrap().err, 0);
}

/// Sends `request` several times, and waits for the first bytes of a reply without reading them.
fn pause(zk: &mut RawClient, request: &RawRequest) {
    zk.send_all((1..).zip([request; PIPELINE])).unwrap();
    zk.wait_for_bytes(zabra_testkit::RECEIVE_TIMEOUT).unwrap();
}

/// Returns the bytes in the send buffers of the sockets that a port has accepted, including the closed ones.
fn queued(port: u16) -> u32 {
    let accepted =
        all_tcp_sockets().filter(|it| it.local_address.port() == port && it.remote_address.port() != 0);
    accepted.map(|socket| socket.tx_queue).max().unwrap_or(0)
}

/// Returns the size at which a send buffer of `port` stops growing.
fn settled_queue(port: u16) -> u32 {
    let mut sizes = Vec::new();
    eventually("the send buffer is full", || {
        sizes.push(queued(port));
        sizes.last_chunk().filter(|[a, b, c]| *a > 0 && a == b && b == c).map(|[size, ..]| *size)
    })
}

#[test]
fn socket_of_a_paused_client_holds_little_and_nothing_once_it_is_closed() {
    let server = spec().start().unwrap();
    let (port, read) = (server.addr().port(), RawRequest::read(OpCode::GetData, "/large", false));
    let (mut zk, session) = connect(&server);
    create(&mut zk, "/large", REPLY_LEN);
    pause(&mut zk, &read);
    let size = settled_queue(port);
    assert!(size < QUEUE_MAX, "the socket holds {size} bytes");
    (0..PIPELINE).for_each(|_| assert!(zk.receive_reply(Shape::DataStat).unwrap().err == 0));

    // The server closes the connection when its session moves. The client's buffer has grown, so it asks for more.
    (0..8).for_each(|_| pause(&mut zk, &read));
    settled_queue(port);
    let _moved =
        RawClient::renew(server.addr(), 600_000, SessionId::from_raw(session.session), &session.password)
            .unwrap();
    eventually("the buffer is freed", || queued(port) == 0);
}

#[test]
fn socket_of_a_paused_download_holds_little() {
    let admin = zabra_testkit::free_port().unwrap();
    let spec = spec().with("admin.enableServer", "true").with("admin.serverPort", &admin.to_string());
    let server = spec.start().unwrap();
    let (mut zk, _) = connect(&server);
    (0..3).for_each(|index| create(&mut zk, &format!("/n{index}"), REPLY_LEN));
    let mut download = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], admin))).unwrap();
    download
        .write_all(b"GET /commands/snapshot HTTP/1.0\r\nHost: localhost\r\nAuthorization: ip\r\n\r\n")
        .unwrap();
    eventually("the download has filled the client's buffer", || queued(admin) > 64 << 10);
    let size = settled_queue(admin);
    assert!(size < QUEUE_MAX, "the socket holds {size} bytes");
}

// Test tags: slow
#[test]
fn paused_clients_are_disconnected_near_the_limit_and_a_slow_reader_is_not() {
    const LIMIT: u64 = 64 << 20;
    let server = spec().with("memoryLimitBytes", &LIMIT.to_string()).start().unwrap();
    let (mut reader, _) = connect(&server);
    // Unlike a znode's data, a listing is copied into each reply.
    (0..9).for_each(|index| create(&mut reader, &format!("/{index}{}", "n".repeat(REPLY_LEN / 9)), 0));
    let list = RawRequest::read(OpCode::GetChildren, "/", false);
    pause(&mut reader, &list);
    let mut paused = Vec::new();
    for _ in 0..100 {
        let (mut zk, session) = connect(&server);
        pause(&mut zk, &list);
        paused.push((zk, session));
        reader.send(&list).unwrap();
        assert_eq!(reader.receive_reply(Shape::Names).unwrap().err, 0);
    }
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid().unwrap())).unwrap();
    let resident = kilobytes(&status, "RssAnon:").unwrap();
    assert!(resident < LIMIT, "the server uses {} MiB", resident >> 20);
    assert!(server.log_tail(usize::MAX).contains("closing connections to free their unread replies"));

    let (first, session) = &mut paused[0];
    assert!((0..PIPELINE).any(|_| first.receive_reply(Shape::Names).is_err()), "the connection is open");
    RawClient::renew(server.addr(), 600_000, SessionId::from_raw(session.session), &session.password)
        .unwrap();
}
