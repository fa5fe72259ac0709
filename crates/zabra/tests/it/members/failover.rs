//! Tests of what clients notice when members fail, and of leader transfers.
//!
//! `syncLimit` is far longer than any test, so only the heartbeats can detect a failure. `failover.timeout` is
//! long enough that a busy machine causes no election.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use zabra_testkit::{Ensemble, EnsembleSpec, Program, ServerSpec, Shape, eventually};
use zabra_types::KeeperError;

use super::*;

const SESSION_TIMEOUT_MS: i32 = 120_000;
const SEQUENTIAL: i32 = 2;
const PERSISTENT_RECURSIVE: i32 = 1;
/// A reserve that no disk can meet.
const WHOLE_DISK: &str = "1000000000000000000";

fn configured(timeout: &str) -> Ensemble {
    let (key, digest) = SUPER_DIGEST_FLAG.trim_start_matches("-D").split_once('=').unwrap();
    let server = ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]));
    let spec = EnsembleSpec::new(server.with_property(key, digest), 3).with("syncLimit", "600");
    spec.with("maxSessionTimeout", "120000").with("failover.timeout", timeout).create().unwrap()
}

fn started(timeout: &str) -> Ensemble {
    let mut ensemble = configured(timeout);
    ensemble.start().unwrap();
    ensemble
}

/// Returns the leader and the two followers.
fn roles(ensemble: &Ensemble) -> [u8; 3] {
    let leader = ensemble.wait_leader().unwrap();
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

fn connect(ensemble: &Ensemble, id: u8) -> RawClient {
    RawClient::connect(ensemble.server(id).addr(), SESSION_TIMEOUT_MS).unwrap().0
}

fn create(client: &mut RawClient, path: &str) -> i32 {
    client.call(&RawRequest::create(path, b"", 0)).unwrap().err
}

fn transfer(ensemble: &Ensemble, to: &[&str]) -> Output {
    let all: Vec<_> = ensemble.members().map(|member| member.server().addr().to_string()).collect();
    super::ensemble(&[&["transfer-leader", "-s", &all.join(",")], to].concat())
}

#[test]
fn writes_in_flight_take_effect_once_and_watches_miss_nothing_when_the_leader_dies() {
    const WRITES: usize = 300;
    let mut ensemble = started("10s");
    // A running leader has proposed some of the writes, and a paused one has seen none.
    for (parent, is_paused) in [("/running", false), ("/paused", true)] {
        let [leader, one, other] = roles(&ensemble);
        let mut writers = [one, other].map(|id| connect(&ensemble, id));
        let mut watcher = connect(&ensemble, one);
        assert_eq!(create(&mut watcher, parent), 0);
        let watch = RawRequest::path_and_number(OpCode::AddWatch, parent, PERSISTENT_RECURSIVE);
        assert_eq!(watcher.call(&watch).unwrap().err, 0);
        if is_paused {
            ensemble.server(leader).pause().unwrap();
        }
        let write = RawRequest::create(format!("{parent}/n").as_str(), b"", SEQUENTIAL);
        for number in 0..WRITES {
            for writer in &mut writers {
                writer.send(&write).unwrap();
            }
            if number == WRITES / 2 {
                ensemble.server_mut(leader).kill().unwrap();
            }
        }
        for writer in &mut writers {
            for xid in 1..=WRITES {
                let reply = writer.receive_reply(Shape::of(write.op)).unwrap();
                assert_eq!((reply.xid as usize, reply.err), (xid, 0));
            }
        }
        for number in 0..2 * WRITES {
            let event = watcher.receive_reply(Shape::of(write.op)).unwrap();
            assert_eq!(event.event().unwrap().path.0, Some(format!("{parent}/n{number:010}").into_bytes()));
        }
        assert_eq!(watcher.call(&RawRequest::path(OpCode::Sync, parent)).unwrap().err, 0);
        let stat = watcher.call(&RawRequest::read(OpCode::Exists, parent, false)).unwrap().body;
        assert!(matches!(stat, Body::Stat(stat) if stat.num_children as usize == 2 * WRITES), "{stat:?}");
        ensemble.start().unwrap();
    }
}

#[test]
fn abandoned_write_does_not_overwrite_a_newer_one() {
    for is_local in [false, true] {
        let mut ensemble = configured("60s");
        for member in ensemble.members_mut() {
            member.server_mut().spec_mut().config.set("localSessionsEnabled", is_local);
        }
        ensemble.start().unwrap();
        let [leader, frozen, other] = roles(&ensemble);
        eventually("fast failover is on", || {
            ensemble.server(frozen).log_tail(200).contains("fast failover is on")
        });
        assert_eq!(create(&mut connect(&ensemble, frozen), "/x"), 0);
        let timeout_ms = if is_local { 4500 } else { SESSION_TIMEOUT_MS };
        let mut client = RawClient::connect(ensemble.server(frozen).addr(), timeout_ms).unwrap().0;
        ensemble.server(frozen).pause().unwrap();
        client.send(&RawRequest::set_data("/x", Some(b"old"), -1)).unwrap();
        if is_local {
            // The client gives up after two thirds of its timeout, and the end of its connection is lost.
            std::thread::sleep(Duration::from_millis(3100));
        } else {
            client.shutdown_write().unwrap();
        }
        let new = RawRequest::set_data("/x", Some(b"new"), -1);
        assert_eq!(connect(&ensemble, other).call(&new).unwrap().err, 0);
        ensemble.server_mut(leader).kill().unwrap();
        ensemble.server(frozen).resume().unwrap();

        let answer = client.receive(TEST_TIMEOUT).unwrap();
        let reader = helpers::connect(ensemble.server(frozen), TEST_TIMEOUT);
        reader.sync("/").wait().unwrap();
        assert_eq!(reader.exists("/x").wait().unwrap().unwrap().version, 1, "local session: {is_local}");
        assert_eq!(answer, Received::Closed);
    }
}

#[test]
fn frozen_leader_is_replaced_and_its_clients_get_no_stale_answer() {
    let ensemble = started("3s");
    let [leader, follower, _] = roles(&ensemble);
    let mut client = connect(&ensemble, follower);
    let (mut stranded, session) = RawClient::connect(ensemble.server(leader).addr(), 2000).unwrap();
    assert_eq!(stranded.call(&RawRequest::create("/lock", b"", 1)).unwrap().err, 0);
    ensemble.server(leader).pause().unwrap();
    assert_eq!(create(&mut client, "/after"), 0);

    eventually("the lock is free", || create(&mut client, "/lock") == 0);
    stranded.send(&RawRequest::read(OpCode::Exists, "/lock", false)).unwrap();
    ensemble.server(leader).resume().unwrap();
    assert_eq!(stranded.receive(TEST_TIMEOUT).unwrap(), Received::Closed, "{session:?} has expired");
}

#[test]
fn follower_without_contact_holds_its_replies() {
    const SHORT_TIMEOUT: Duration = Duration::from_secs(8);
    let ensemble = started("60s");
    let [leader, follower, _] = roles(&ensemble);
    let mut patient = connect(&ensemble, follower);
    let address = ensemble.server(follower).addr();
    let (mut client, _) = RawClient::connect(address, SHORT_TIMEOUT.as_millis() as i32).unwrap();
    ensemble.server(leader).pause().unwrap();
    std::thread::sleep(SHORT_TIMEOUT / 3);

    let read = RawRequest::read(OpCode::Exists, "/", false);
    client.send(&read).unwrap();
    assert_eq!(patient.call(&read).unwrap().err, 0, "a longer session timeout gives a longer lease");
    assert_eq!(client.receive(Duration::from_millis(300)).unwrap(), Received::TimedOut);
    ensemble.server(leader).resume().unwrap();
    assert_ne!(client.receive(TEST_TIMEOUT).unwrap(), Received::TimedOut);
}

// Test tags: slow
#[test]
fn member_without_a_quorum_keeps_the_clients_whose_leases_last() {
    let mut ensemble = started("1s");
    let [leader, follower, other] = roles(&ensemble);
    eventually("fast failover is on", || {
        ensemble.server(follower).log_tail(200).contains("fast failover is on")
    });
    let mut patient = connect(&ensemble, follower);
    let (mut client, _) = RawClient::connect(ensemble.server(follower).addr(), 4000).unwrap();
    for id in [other, leader] {
        ensemble.server_mut(id).kill().unwrap();
    }
    assert_eq!(client.receive(TEST_TIMEOUT).unwrap(), Received::Closed);
    assert_eq!(patient.call(&RawRequest::read(OpCode::Exists, "/", false)).unwrap().err, 0);
}

#[test]
fn leader_hands_over_on_request_and_before_it_stops() {
    let mut ensemble = started("10s");
    let [first, second, third] = roles(&ensemble);
    let mut clients = [first, second, third].map(|id| connect(&ensemble, id));
    for (round, to) in [second, second, third].into_iter().enumerate() {
        let output = transfer(&ensemble, &[&to.to_string()]);
        assert_eq!(output_text(&output).trim(), format!("Server {to} is the leader."));
        assert_eq!(ensemble.wait_leader().unwrap(), to);
        for (number, client) in clients.iter_mut().enumerate() {
            assert_eq!(create(client, &format!("/{round}-{number}")), 0);
        }
    }
    let refused = transfer(&ensemble, &["9"]);
    assert!(!refused.status.success());
    assert!(output_text(&refused).contains("server 9 is not a voter"), "{}", output_text(&refused));

    assert!(ensemble.server(third).log_tail(500).contains("fast failover is on"));

    ensemble.server_mut(third).stop().unwrap();
    let log = ensemble.server(third).log_tail(200);
    assert!(
        log.contains("transferring the leadership") && !log.contains("without a leader transfer"),
        "{log}"
    );
    assert_eq!((create(&mut clients[0], "/a"), create(&mut clients[1], "/b")), (0, 0));
}

#[test]
fn one_voter_without_heartbeats_gives_the_ensemble_the_old_behaviour() {
    let mut ensemble = configured("10s");
    // The member with the lowest id does not win the first election.
    ensemble.server_mut(1).spec_mut().config.set("failover.timeout", "off");
    ensemble.start().unwrap();
    let [leader, one, other] = roles(&ensemble);
    let refused = transfer(&ensemble, &[]);
    assert!(output_text(&refused).contains("failover.timeout=off"), "{}", output_text(&refused));

    // Each follower has had a heartbeat that reports the old voter by the time that its write completes.
    std::thread::sleep(Duration::from_millis(300));
    let mut clients = [one, other].map(|id| connect(&ensemble, id));
    eventually("fast failover is off", || {
        ensemble.server(leader).log_tail(500).contains("fast failover is off")
    });
    ensemble.server_mut(leader).kill().unwrap();
    for client in &mut clients {
        assert_eq!(client.receive(TEST_TIMEOUT).unwrap(), Received::Closed);
    }
    ensemble.wait_serving().unwrap();
    assert_eq!(create(&mut connect(&ensemble, one), "/after"), 0);
}

// Test tags: slow
#[test]
fn member_with_a_full_disk_sends_its_clients_away_unless_the_others_are_full_too() {
    let mut ensemble = started("3s");
    let [leader, one, other] = roles(&ensemble);
    let set_reserve = |ensemble: &mut Ensemble, id, reserve| {
        let server = ensemble.server(id);
        let file = File::options().append(true).open(server.home().join("zoo.cfg"));
        writeln!(file.unwrap(), "diskReserveBytes={reserve}").unwrap();
        zabra_testkit::signal(server.pid().unwrap(), "USR1").unwrap();
    };
    let (mut sent_away, mut kept) = (connect(&ensemble, leader), connect(&ensemble, one));
    set_reserve(&mut ensemble, leader, WHOLE_DISK);
    assert_eq!(sent_away.receive(TEST_TIMEOUT).unwrap(), Received::Closed);
    eventually("a leader is elected", || ensemble.leader().is_some());
    assert_eq!(create(&mut kept, "/a"), 0);
    let address = ensemble.server(leader).addr();
    eventually("the status reports the full disk", || {
        let status = Command::new(crate::zabra_bin()).args(["status", &address.to_string()]).output();
        output_text(&status.unwrap()).contains("not serving: its disk is nearly full")
    });
    assert!(RawClient::connect(address, SESSION_TIMEOUT_MS).is_err());

    let mut stays = connect(&ensemble, other);
    set_reserve(&mut ensemble, other, WHOLE_DISK);
    eventually("the old leader serves", || ensemble.server(leader).mode().is_some());
    assert_eq!(create(&mut connect(&ensemble, leader), "/b"), KeeperError::RuntimeInconsistency.code());
    assert_eq!(stays.call(&RawRequest::read(OpCode::Exists, "/a", false)).unwrap().err, 0);
}

#[test]
fn shed_connections_closes_connections_and_keeps_their_sessions() {
    let admin = free_port().unwrap();
    let mut server = ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]));
    server = server.with("admin.enableServer", "true").with("admin.serverAddress", "127.0.0.1");
    let server = server.with("admin.serverPort", &admin.to_string()).start().unwrap();
    let shed = |login: &str, percentage: i32| {
        let body = format!(r#"{{"percentage": {percentage}}}"#);
        let head = format!("POST /commands/shed HTTP/1.0\r\n{login}Content-Length: {}\r\n", body.len());
        let mut stream = TcpStream::connect(("127.0.0.1", admin)).unwrap();
        write!(stream, "{head}\r\n{body}").unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    let login = "Authorization: digest operator:secret\r\n";
    let (mut client, session) = RawClient::connect(server.addr(), 40_000).unwrap();
    assert!(shed("", 100).starts_with("HTTP/1.0 401"));
    assert!(shed(&format!("{login}X-Forwarded-For: 192.0.2.1\r\n"), 100).starts_with("HTTP/1.0 403"));
    assert!(shed(login, 101).starts_with("HTTP/1.0 400"));
    assert!(shed(login, 0).contains(r#""connections_shed" : 0"#));
    assert_eq!(create(&mut client, "/a"), 0);

    assert!(shed(login, 100).contains(r#""connections_shed" : 1"#));
    assert_eq!(client.receive(TEST_TIMEOUT).unwrap(), Received::Closed);
    let id = zabra_types::SessionId::from_raw(session.session);
    RawClient::renew(server.addr(), 40_000, id, &session.password).unwrap();
}

#[test]
#[ignore = "needs ZooKeeper"]
fn curator_keeps_its_leader_latch_through_fifty_kills_of_the_leader() {
    let mut java = ZooKeeperInstall::require().java(128);
    let mut ensemble = started("10s");
    java.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/members/Latch.java"));
    java.arg(ensemble.server(1).addr().to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut curator = java.spawn().unwrap();
    let mut input = curator.stdin.take().unwrap();
    let mut output = BufReader::new(curator.stdout.take().unwrap()).lines();
    for version in 1..=51 {
        writeln!(input).unwrap();
        assert_eq!(output.next().unwrap().unwrap(), format!("{version} true [CONNECTED]"));
        ensemble.start().unwrap();
        if ensemble.wait_leader().unwrap() == 1 {
            assert!(transfer(&ensemble, &[]).status.success());
            ensemble.wait_serving().unwrap();
        }
        if version <= 50 {
            let leader = ensemble.wait_leader().unwrap();
            ensemble.server_mut(leader).kill().unwrap();
        }
    }
    drop(input);
    assert!(curator.wait().unwrap().success());
}
