//! Client-visible behaviour when members stop.
//!
//! Test tags: slow

use zabra_proto::ConnectRequest;
use zabra_testkit::eventually;
use zabra_types::Zxid;

use super::*;

#[test]
fn sessions_and_ephemerals_survive_leader_shutdown() {
    let mut members = Members::start(|_| {});
    let leader = members.leader();
    let (here, there) = ((leader + 1) % 3, (leader + 2) % 3);
    let (mut follows, followed) = members.client(here);
    let (mut leads, led) = members.client(leader);
    call(&mut follows, &RawRequest::create("/a", b"", 1));
    call(&mut leads, &RawRequest::create("/b", b"", 1));
    members.stop(leader);
    assert!(closes(&mut leads));
    assert!(exists(&mut follows, "/b"), "the clients of the other members keep their connections");

    let (mut first, mut second) =
        (members.resume_session(there, &followed), members.resume_session(here, &led));
    for client in [&mut first, &mut second] {
        assert!(exists(client, "/a") && exists(client, "/b"));
    }
    assert_eq!(call(&mut first, &RawRequest::create("/c", b"", 1)).err, 0);
    members.run(leader);
    let mut third = members.resume_session(leader, &led);
    assert!(exists(&mut third, "/c"));
    call(&mut third, &RawRequest::bare(OpCode::CloseSession));
    assert!(!exists(&mut first, "/b") && exists(&mut first, "/a"));
}

/// A write sent to a leader that has lost its quorum gets no reply, and neither do the requests after it.
#[test]
fn requests_are_not_answered_without_quorum() {
    let mut members = Members::start(|_| {});
    let leader = members.leader();
    let (mut client, session) = members.client(leader);
    members.stop((leader + 1) % 3);
    members.stop((leader + 2) % 3);
    // The connection may already be closed, so ignore send errors.
    let _ = client.send(&RawRequest::create("/a", b"", 0));
    let _ = client.send(&RawRequest::read(OpCode::Exists, "/", false));
    assert!(closes(&mut client));
    assert!(RawClient::connect(members.addr(leader), 10_000).is_err(), "no new session is accepted");
    members.run((leader + 1) % 3);
    let mut client = members.resume_session(leader, &session);
    assert_eq!(call(&mut client, &RawRequest::create("/b", b"", 0)).err, 0);
}

#[test]
fn read_only_clients_are_served_without_quorum() {
    let mut members = Members::start(|config| config.read_only_mode = true);
    let (mut before, _) = members.client(0);
    call(&mut before, &RawRequest::create("/a", b"", 0));
    exists(&mut before, "/a");
    members.stop(1);
    members.stop(2);
    assert!(closes(&mut before));
    let (mut reader, connected) =
        eventually("the server accepts a read-only client", || read_only_client(members.addr(0)));
    assert_eq!(connected.read_only, Some(1));
    assert!(zabra_testkit::four_letter(members.addr(0), "isro", TIMEOUT).is_ok_and(|told| told == "ro"));
    assert_eq!(call(&mut reader, &RawRequest::read(OpCode::GetData, "/a", true)).err, 0);
    assert_eq!(call(&mut reader, &RawRequest::create("/b", b"", 0)).err, -119);
    assert!(
        RawClient::connect(members.addr(0), 10_000).is_err(),
        "a client without the read-only flag is rejected"
    );

    members.run(1);
    assert!(closes(&mut reader), "there is a leader again");
    let (mut after, _) = members.client(0);
    assert_eq!(call(&mut after, &RawRequest::create("/b", b"", 0)).err, 0);
}

/// Connects a client that accepts a read-only server.
fn read_only_client(addr: SocketAddr) -> Option<(RawClient, Connected)> {
    let mut client = RawClient::open(addr).ok()?;
    client
        .send_connect(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 10_000,
            session: SessionId::NONE,
            password: None,
            read_only: Some(true),
        })
        .ok()?;
    match client.receive(TIMEOUT) {
        Ok(Received::Frame(frame)) => Some((client, Connected::decode(&frame).ok()?)),
        _ => None,
    }
}

/// Server ids break ties in an election. The member without a client port has the higher id, so it must
/// become the leader when both members have the same last zxid.
#[test]
fn member_without_a_client_port_can_vote_and_become_leader() {
    let mut members = Members::configured(|config| {
        let Mode::Ensemble(ensemble) = &config.mode else { unreachable!("they are members") };
        if ensemble.id == ServerId::new(3) {
            config.listen.client = None;
        }
    });
    members.run(0);
    members.run(2);
    assert_eq!(members.servers[2].as_ref().and_then(Server::client_address), None);
    let (mut client, _) = members.client(0);
    assert_eq!(call(&mut client, &RawRequest::create("/a", b"", 0)).err, 0);
    let output = zabra_testkit::four_letter(members.addr(0), "srvr", TIMEOUT).unwrap();
    assert!(output.contains("Mode: follower"), "{output}");
}

#[test]
fn member_starts_even_if_its_admin_port_is_in_use() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let members = Members::start(|config| {
        config.admin.enabled = true;
        config.admin.listen = Endpoint::loopback(port);
        config.admin.busy_port = zabra_config::BusyPort::DisableAdminServer;
    });
    assert!(members.servers.iter().flatten().all(|server| server.admin_address().is_none()));
}
