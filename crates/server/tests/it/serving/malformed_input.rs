//! Tests that a malformed frame, record or request affects only the connection that sent it.

use super::*;

/// Sends `bytes` on a new connection with a session. The connection must close and the server must keep
/// serving.
fn assert_closes_only_own_connection(bytes: &[u8]) {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let mut bystander = client(server.addr());
    let mut zk = client(server.addr());
    zk.send_bytes(bytes).expect("sent");
    let rest = zk.receive_to_end(TIMEOUT).expect("closed");
    assert!(rest.len() <= 20, "{rest:?}");
    assert_eq!(create(&mut bystander, "/still-here", b"").err, 0);
    server.stop().expect("the server stops cleanly");
}

#[test]
fn invalid_frame_length_closes_connection() {
    assert_closes_only_own_connection(&[0xff; 4]);
    assert_closes_only_own_connection(&[0x7f, 0xff, 0xff, 0xff]);
    assert_closes_only_own_connection(&[0, 0, 0, 0]);
}

/// Requests that precede malformed bytes are executed and answered.
#[test]
fn requests_before_malformed_input_are_answered() {
    let too_long_to_skip = [&i32::MAX.to_be_bytes()[..], &[0, 0, 0, 9, 0, 0, 0, 1]].concat();
    let no_header = vec![0, 0, 0, 3, 1, 2, 3];
    let no_auth = vec![0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfc, 0, 0, 0, 100];
    for end in [vec![0xff; 4], too_long_to_skip, no_header, no_auth] {
        let dir = tempfile::tempdir().expect("a directory");
        let server = TestServer::start(config(dir.path()));
        let mut zk = client(server.addr());
        let requests: Vec<_> = (0..30).map(|n| RawRequest::create(&*format!("/n{n}"), b"", 0)).collect();
        let mut bytes = Vec::new();
        for (xid, request) in (0_i32..).zip(&requests) {
            bytes.extend_from_slice(&(request.body.len() as u32 + 8).to_be_bytes());
            bytes.extend_from_slice(&xid.to_be_bytes());
            bytes.extend_from_slice(&request.op.to_be_bytes());
            bytes.extend_from_slice(&request.body);
        }
        bytes.extend_from_slice(&end);
        // The client may still be sending when the server hits the error.
        bytes.resize(bytes.len() + 1_000_000, 0xff);
        zk.send_bytes(&bytes).expect("sent");
        for xid in 0..30 {
            let reply = zk.receive_reply(Shape::of(requests[0].op)).expect("a reply");
            assert_eq!((reply.xid, reply.err), (xid, 0), "{end:?}");
        }
        assert!(closes(&mut zk), "{end:?}");
    }
}

#[test]
fn oversized_request_fails_without_closing_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let mut zk = client(server.addr());
    create(&mut zk, "/n", b"before");
    let (long, read) = (set("/n", &vec![1; 5_000_000]), get("/n", false));
    zk.send_all([(1, &set("/n", b"short")), (2, &long), (3, &read), (4, &long), (5, &read)]).expect("sent");
    for (xid, op, err) in
        [(1, long.op, 0), (2, long.op, -5), (3, read.op, 0), (4, long.op, -5), (5, read.op, 0)]
    {
        let reply = zk.receive_reply(Shape::of(op)).expect("a reply");
        assert_eq!((reply.xid, reply.err), (xid, err));
        if op == read.op {
            assert_eq!(data(&reply), Some(b"short".to_vec()));
        }
    }
}

/// An oversized `setWatches` request must close the connection. If it failed silently, the client would wait
/// for its watch events forever.
#[test]
fn oversized_set_watches_request_closes_the_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let mut zk = client(server.addr());
    zk.send_all([(-8, &RawRequest::new(OpCode::SetWatches.code(), vec![0; 2_000_000]))]).expect("sent");
    assert!(closes(&mut zk));
}

#[test]
fn truncated_header_closes_connection() {
    assert_closes_only_own_connection(&[0, 0, 0, 7, 0, 0, 0, 1, 0, 0, 0]);
}

#[test]
fn unknown_or_internal_opcode_gets_unimplemented_error_and_closes_connection() {
    for op in [0, -1, 10, 13, 20, 23, -10, 99, i32::MIN] {
        let mut frame = vec![0, 0, 0, 8, 0, 0, 0, 5];
        frame.extend_from_slice(&i32::to_be_bytes(op));
        let dir = tempfile::tempdir().expect("a directory");
        let server = TestServer::start(config(dir.path()));
        let mut zk = client(server.addr());
        zk.send_bytes(&frame).expect("sent");
        let bytes = zk.receive_to_end(TIMEOUT).expect("closed");
        let expected = [0, 0, 0, 16, 0, 0, 0, 5, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 250];
        assert_eq!(bytes, expected, "operation {op}");
    }
}

#[test]
fn frame_at_size_limit_is_accepted() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let mut zk = client(server.addr());
    create(&mut zk, "/x", b"");
    let around = 8 + 4 + 2 + 4 + 4;
    let reply = zk.call(&set("/x", &vec![7; 1_048_575 - around])).expect("a reply");
    assert_eq!(reply.err, 0);
}

#[test]
fn garbage_instead_of_connect_request_closes_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 3, 1, 2, 3], &[0xff; 64]] {
        let mut zk = RawClient::open(server.addr()).expect("open");
        zk.send_bytes(bytes).expect("sent");
        assert_eq!(zk.receive_to_end(TIMEOUT).expect("closed"), b"");
    }
    client(server.addr());
}

#[test]
fn client_that_never_reads_its_replies_does_not_block_other_clients() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start(config(dir.path()));
    let mut zk = client(server.addr());
    create(&mut zk, "/big", &vec![1; 500_000]);
    let mut stuck = client(server.addr());
    let request = get("/big", false);
    stuck.send_all((0..200).map(|xid| (xid, &request))).expect("sent");
    for n in 0..50 {
        assert_eq!(create(&mut zk, &format!("/n{n}"), b"").err, 0);
    }
}
