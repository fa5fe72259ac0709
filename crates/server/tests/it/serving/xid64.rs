//! The negotiation of 64-bit xids.

use super::*;
use crate::xid64::{Xid64Client, check_session, connect_request, frame};

#[test]
fn standalone_server_serves_xid64_session() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(config(dir.path()));
    check_session(server.addr());
}

#[test]
fn connect_request_may_be_split_at_any_byte() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(config(dir.path()));
    let mut other = client(server.addr());
    let input = [connect_request(false), frame(1 << 40, &get("/", false))].concat();
    for at in 1..input.len() {
        let mut client = Xid64Client::open(server.addr());
        client.send(&input[..at]);
        // The round trip gives the server time to read the first part separately.
        other.call(&set("/", b"")).unwrap();
        client.send(&input[at..]);
        assert_eq!(client.granted_version(), 11);
        client.expect_reply(1 << 40, 0);
    }
}

#[test]
fn xid64_is_refused_with_compression_or_without_extensions() {
    for (compression, extensions) in [(true, true), (false, false)] {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path());
        config.requests.protocol_extensions = extensions;
        let server = TestServer::start(config);
        let mut client = Xid64Client::open(server.addr());
        client.send(&connect_request(compression));
        assert_eq!(client.granted_version(), 0);
        client.expect_close();
    }
}

#[test]
fn short_frame_closes_the_connection_after_earlier_replies() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(config(dir.path()));
    let mut client = Xid64Client::open(server.addr());
    client.send(&[connect_request(false), frame(1 << 40, &set("/", b"")), vec![0, 0, 0, 8]].concat());
    assert_eq!(client.granted_version(), 11);
    client.expect_reply(1 << 40, 0);
    client.expect_close();
}
