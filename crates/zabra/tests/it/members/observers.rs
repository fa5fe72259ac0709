//! Followers that serve observers (`observerMasterPort`).

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use zabra_client::CreateMode;
use zabra_proto::OpCode;
use zabra_testkit::{Ensemble, EnsembleSpec, JvmOptions, RawClient, RawRequest, ZooKeeperInstall, free_port};
use zabra_types::SessionId;

use crate::members::TEST_TIMEOUT;
use crate::members::helpers::{connect, has, set_address, start, voters, wait_for_metric, write};

const TLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tls/tests/fixtures");

/// Creates an ensemble in which server N listens on 127.0.0.N, because all servers use the same
/// `observerMasterPort`.
fn create(spec: EnsembleSpec, port: u16) -> Ensemble {
    let mut ensemble = spec.with("observerMasterPort", &port.to_string()).create().unwrap();
    for id in ensemble.members().map(|member| member.id()).collect::<Vec<_>>() {
        let member = ensemble.member(id);
        let address = member.address(member.quorum_port(), member.election_port());
        set_address(&mut ensemble, id, &address.replace("127.0.0.1", &format!("127.0.0.{id}")));
    }
    ensemble
}

/// Checks that observers 4 and 5 are connected to the follower `master` instead of the leader. Also checks
/// that a session can move between these three servers, and can sync, read and write on each.
fn assert_observers_served(ensemble: &Ensemble, leader: u8, master: u8) {
    wait_for_metric(ensemble.server(leader), "server_state", "leader");
    wait_for_metric(ensemble.server(master), "synced_observers", 2);
    wait_for_metric(ensemble.server(leader), "synced_observers", 0);
    for observer in [4, 5] {
        wait_for_metric(ensemble.server(observer), "observer_master_id", master);
    }
    let mut last = format!("/by-{master}-of-{leader}");
    write(ensemble.server(4), &last);
    let (_, session) = RawClient::connect(ensemble.server(5).addr(), 120_000).unwrap();
    for id in [4, master, 5] {
        let (at, number) = (ensemble.server(id).addr(), SessionId::from_raw(session.session));
        let (mut client, _) = RawClient::renew(at, 120_000, number, &session.password).unwrap();
        let (sync, read) =
            (RawRequest::path(OpCode::Sync, "/"), RawRequest::read(OpCode::Exists, &*last, false));
        last = format!("{last}/{id}");
        for request in [sync, read, RawRequest::create(&*last, b"", 0)] {
            assert_eq!(client.call(&request).unwrap().err, 0, "{request:?} at {id}");
        }
    }
}

/// Voter 2 and observer 5 run ZooKeeper. All servers use TLS and SASL.
#[test]
#[ignore = "needs ZooKeeper"]
fn observers_can_sync_through_a_follower_in_a_mixed_ensemble() {
    let zookeeper = ZooKeeperInstall::require();
    let mut jaas = tempfile::NamedTempFile::new().unwrap();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    writeln!(jaas, r#"QuorumServer {{ {module} user_servers="secret"; }};"#).unwrap();
    writeln!(jaas, r#"QuorumLearner {{ {module} username="servers" password="secret"; }};"#).unwrap();
    let spec = voters(3)
        .with_observers(2)
        .with("sslQuorum", "true")
        .with("ssl.quorum.keyStore.location", &format!("{TLS}/stores/plain.pem"))
        .with("ssl.quorum.trustStore.location", &format!("{TLS}/certificates/ca.pem"))
        .with("ssl.quorum.hostnameVerification", "false")
        .with("quorum.auth.enableSasl", "true")
        .with("quorum.auth.learnerRequireSasl", "true")
        .with("quorum.auth.serverRequireSasl", "true")
        .with_property("java.security.auth.login.config", jaas.path().to_str().unwrap())
        .with_property("zookeeper.fips-mode", "false");
    let mut ensemble = create(spec, free_port().unwrap());
    for id in [2, 5] {
        ensemble.member_mut(id).set_program(zookeeper.program(&JvmOptions::small()));
    }
    start(&mut ensemble, &[1, 3]);
    write(ensemble.server(3), "/first");
    start(&mut ensemble, &[4, 5]);
    assert_observers_served(&ensemble, 3, 1);

    start(&mut ensemble, &[2]);
    ensemble.server_mut(1).kill().unwrap();
    assert_observers_served(&ensemble, 3, 2);

    // The ZooKeeper voter has the higher zxid, so it becomes the leader. This time the observers receive a
    // full snapshot.
    ensemble.server_mut(3).kill().unwrap();
    ensemble.server_mut(1).spec_mut().properties.insert("zookeeper.forceSnapshotSync".into(), "true".into());
    start(&mut ensemble, &[1]);
    assert_observers_served(&ensemble, 2, 1);
    assert!(has(ensemble.server(4), "/first") && has(ensemble.server(5), "/first"));

    // The leader keeps a session alive whose client only pings an observer.
    let idle = connect(ensemble.server(5), Duration::from_secs(12));
    idle.create("/idle", "").mode(CreateMode::Ephemeral).idempotent().wait().unwrap();
    std::thread::sleep(Duration::from_secs(14));
    assert!(has(ensemble.server(1), "/idle"));
}

#[test]
fn observer_connects_to_leader_if_no_follower_is_observer_master() {
    let mut ensemble = create(voters(2).with_observers(1), free_port().unwrap());
    ensemble.server_mut(1).spec_mut().config.remove("observerMasterPort");
    let observer = &mut ensemble.server_mut(3).spec_mut().config;
    observer.set("syncLimit", 6);
    observer.set("observer.reconnectDelayMs", 200);
    start(&mut ensemble, &[1, 2, 3]);
    wait_for_metric(ensemble.server(3), "observer_master_id", 2);
    write(ensemble.server(3), "/served");
}

#[test]
fn only_followers_open_observer_master_port_and_only_observers_may_connect() {
    let port = free_port().unwrap();
    let mut ensemble = create(voters(2).with_observers(1), port);
    start(&mut ensemble, &[1, 2, 3]);
    wait_for_metric(ensemble.server(3), "observer_master_id", 1);
    for other in ["127.0.0.2", "127.0.0.3"] {
        assert_eq!(TcpStream::connect((other, port)).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
    // The packet has a type, zxid 0, twelve bytes of data (server id 9 and the protocol version), and no auth
    // info.
    let is_answered = |kind: i32| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream.write_all(&[kind, 0, 0, 12, 0, 9, 0x10000, -1].map(i32::to_be_bytes).concat()).unwrap();
        stream.read(&mut [0]).unwrap() > 0
    };
    assert!(is_answered(16), "OBSERVERINFO");
    assert!(!is_answered(11), "FOLLOWERINFO");
    write(ensemble.server(3), "/served");
}

/// The observer has the lowest server id. Election connections are opened by the server with the higher id,
/// so the voters must connect back to the observer's election port.
#[test]
fn observer_with_a_wildcard_address_can_connect_to_the_leader() {
    let mut ensemble = voters(3).create().unwrap();
    let (quorum, election) = (ensemble.member(1).quorum_port(), ensemble.member(1).election_port());
    set_address(&mut ensemble, 1, &format!("0.0.0.0:{quorum}:{election}:observer"));
    ensemble.start().unwrap();
    assert_eq!(ensemble.server(1).mode().as_deref(), Some("observer"));
}
