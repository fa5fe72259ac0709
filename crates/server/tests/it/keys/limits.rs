//! Connection and packet size limits: `maxClientCnxns`, `maxCnxns`, `jute.maxbuffer`,
//! `connection_throttle_*`.

use zabra_proto::{AclEntry, OpCode};
use zabra_testkit::{RawClient, RawRequest, eventually};
use zabra_types::{KeeperError, Perms, SessionId};

use crate::keys::test_server::*;

#[test]
pub(super) fn max_client_cnxns_limits_connections_per_address() {
    let server = TestServer::start("maxClientCnxns=2\n");
    let (first, _second) = (server.client(), server.client());
    assert!(!can_connect(&server));
    drop(first);
    eventually("a connection is accepted again", || can_connect(&server));
    assert!(server.metric("connection_rejected") > 0);
}

#[test]
fn max_client_cnxns_of_zero_allows_unlimited_connections() {
    let server = TestServer::start("maxClientCnxns=0\n");
    let clients: Vec<_> = (0..70).map(|_| server.client()).collect();
    assert_eq!(server.metric("num_alive_connections"), clients.len() as u64 + 1);
}

#[test]
pub(super) fn max_cnxns_limits_total_connections() {
    let server = TestServer::start("maxCnxns=2\n");
    let (first, _second) = (server.client(), server.client());
    assert!(!can_connect(&server));
    drop(first);
    eventually("a connection is accepted again", || can_connect(&server));
}

#[test]
fn jute_maxbuffer_limits_packet_size() {
    let server = TestServer::start("-Djute.maxbuffer=2000\n");
    let mut zk = server.client();
    assert_eq!(create(&mut zk, "/a", &[1; 1000]).err, 0);
    assert_eq!(err(&mut zk, &set("/a", &[1; 3000])), -5);
    assert_eq!(data(&mut zk, "/a").map(|data| data.len()), Some(1000));
}

#[test]
fn jute_maxbuffer_can_be_larger_than_the_default() {
    let dir = tempfile::tempdir().expect("a directory");
    let lines = "-Djute.maxbuffer=4000000\n";
    let server = TestServer::start_in(dir.path(), lines);
    assert_eq!(create(&mut server.client(), "/big", &vec![7; 3_000_000]).err, 0);
    server.stop().expect("the server stops cleanly");
    let server = TestServer::start_in(dir.path(), lines);
    let stat = RawRequest::read(OpCode::Exists, "/big", false);
    let reply = server.client().call(&stat).expect("a reply");
    assert_eq!(reply.stat().map(|stat| stat.data_length), Some(3_000_000));
    assert_eq!(err(&mut server.client(), &get("/big")), 0);
}

#[test]
fn jute_maxbuffer_can_be_raised_in_zoo_cfg() {
    let server = TestServer::start("jute.maxbuffer=8388608\n");
    assert_eq!(create(&mut server.client(), "/big", &vec![7; 3_000_000]).err, 0);
}

#[test]
fn lowering_jute_maxbuffer_keeps_larger_data_readable() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = TestServer::start_in(dir.path(), "");
    assert_eq!(create(&mut server.client(), "/a", &[1; 5000]).err, 0);
    server.stop().expect("the server stops cleanly");
    let server = TestServer::start_in(dir.path(), "-Djute.maxbuffer=1000\n");
    assert_eq!(data(&mut server.client(), "/a").map(|data| data.len()), Some(5000));
}

/// A short request can produce a much larger transaction, because the server replaces each `auth` ACL entry
/// with all of the client's identities.
#[test]
fn transaction_is_rejected_if_it_exceeds_jute_maxbuffer_plus_the_configured_extra_size() {
    let entry =
        |perms| AclEntry { perms: Perms::from_raw(perms), scheme: Some("auth".into()), id: Some("".into()) };
    let creator: Vec<_> = (1..=20).map(entry).collect();
    let request = RawRequest::create_with(OpCode::Create, "/a", None, Some(&creator), 0, 0);
    for (extra, want) in [(2000, KeeperError::InvalidAcl.code()), (9000, 0)] {
        let server = TestServer::start(&format!("-Djute.maxbuffer=1000\njute.maxbuffer.extrasize={extra}\n"));
        let mut zk = server.client();
        let proof = format!("{}:password", "u".repeat(150));
        assert_eq!(err(&mut zk, &RawRequest::auth("digest", Some(proof.as_bytes()))), 0);
        assert_eq!(err(&mut zk, &request), want, "{extra}");
        assert_eq!(create(&mut zk, "/b", b"").err, 0, "the server keeps serving");
    }
}

/// A `zoo.cfg` line that sets the connection throttle's refill interval so long that no token is added during
/// a test.
const SLOW_REFILL: &str = "connection_throttle_fill_time=3600000\n";

#[test]
pub(super) fn connection_is_rejected_when_throttle_has_no_tokens_left() {
    let server = TestServer::start(&format!("connection_throttle_tokens=2\n{SLOW_REFILL}"));
    let _clients = [server.client(), server.client()];
    assert!(!can_connect(&server));
    assert_eq!(server.metric("connection_rejected"), 1);
}

#[test]
pub(super) fn connection_throttle_regains_tokens_over_time() {
    let server = TestServer::start(
        "connection_throttle_tokens=1\nconnection_throttle_fill_time=1\nconnection_throttle_fill_count=1\n",
    );
    let _first = server.client();
    eventually("a token is refilled", || can_connect(&server));
}

#[test]
pub(super) fn resuming_a_session_costs_fewer_throttle_tokens_than_creating_one() {
    // With a session weight of 3, the 2 configured tokens become 6. Creating a session costs 3 and resuming
    // one costs 2, which leaves 1.
    let server = TestServer::start(&format!(
        "connection_throttle_tokens=2\n{SLOW_REFILL}connection_throttle_weight_enabled=true\n\
         connection_throttle_global_session_weight=3\nconnection_throttle_renew_session_weight=2\n"
    ));
    let (_zk, connected) = RawClient::connect(server.addr(), 10_000).expect("connected");
    let session = SessionId::from_raw(connected.session);
    let renew = || RawClient::renew(server.addr(), 10_000, session, &connected.password);
    let _renewed = renew().expect("renewed");
    assert!(renew().is_err());
    assert!(!can_connect(&server));
}

#[test]
pub(super) fn drop_probability_rises_when_the_connection_throttle_stays_empty_past_its_freeze_time() {
    // There is a single token and no refill. Once the bucket is found empty, the drop probability rises to 1.
    let server = TestServer::start(&format!(
        "connection_throttle_tokens=1\n{SLOW_REFILL}connection_throttle_freeze_time=1\n\
         connection_throttle_drop_increase=1.0\n"
    ));
    let _first = server.client();
    eventually("the drop probability rises", || {
        assert!(!can_connect(&server));
        server.mntr_value("connection_drop_probability") == "1.0"
    });
}
