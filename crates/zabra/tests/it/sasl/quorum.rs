//! SASL authentication between servers, including ZooKeeper servers.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use zabra_client::blocking::Client;
use zabra_client::{CreateMode, RetryPolicy};
use zabra_testkit::{Ensemble, EnsembleSpec, JvmOptions, ServerSpec, ZooKeeperInstall};

use crate::sasl::zabra;

/// A timeout that is long enough for any operation here, even on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Writes the JAAS file of a server that authenticates to its peers with `password`.
fn write_jaas(file: &Path, password: &str) {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let sections = format!(
        "QuorumServer {{ {module} user_servers=\"secret\"; }};\n\
         QuorumLearner {{ {module} username=\"servers\" password=\"{password}\"; }};\n"
    );
    std::fs::write(file, sections).unwrap();
}

/// Connects a client to all members. The client retries requests across server restarts.
fn connect(ensemble: &Ensemble) -> Client {
    let servers: Vec<_> = ensemble.members().map(|member| member.server().addr().to_string()).collect();
    connect_to(&servers.join(","))
}

fn connect_to(servers: &str) -> Client {
    let again = RetryPolicy::forever(Duration::from_millis(50)).within(TEST_TIMEOUT);
    Client::builder()
        .retry(again)
        .session_timeout(Duration::from_secs(20))
        .connect_within(TEST_TIMEOUT)
        .connect_blocking(servers)
        .unwrap()
}

/// Enables quorum SASL and TLS with the rolling restarts from ZooKeeper's manual, while a client keeps
/// writing. Server 1 runs ZooKeeper.
// The test takes too long for the gate's `security` step.
// Test tags: suite=external
#[test]
#[ignore = "needs ZooKeeper"]
fn rolling_restart_enables_sasl_and_tls_without_data_loss() {
    let zookeeper = ZooKeeperInstall::require();
    let folder = tempfile::tempdir().unwrap();
    let file = |id: u8| folder.path().join(format!("{id}.conf"));
    let mut ensemble = EnsembleSpec::new(ServerSpec::new(zabra()), 3).create().unwrap();
    for member in ensemble.members_mut() {
        let file = file(member.id());
        write_jaas(&file, "secret");
        let spec = member.server_mut().spec_mut();
        *spec = spec
            .clone()
            .with_property("java.security.auth.login.config", file.to_str().unwrap())
            .with_property("zookeeper.fips-mode", "false");
    }
    ensemble.member_mut(1).set_program(zookeeper.program(&JvmOptions::small()));
    ensemble.start().unwrap();

    let client = connect(&ensemble);
    let session = client.session_id();
    client.create("/here", "").mode(CreateMode::Ephemeral).wait().unwrap();
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../tls/tests/fixtures");
    let (key, trusted) = (format!("{fixtures}/stores/plain.pem"), format!("{fixtures}/certificates/ca.pem"));
    let rounds: [&[(&str, &str)]; 3] = [
        &[
            ("quorum.auth.enableSasl", "true"),
            ("portUnification", "true"),
            ("ssl.quorum.keyStore.location", &key),
            ("ssl.quorum.trustStore.location", &trusted),
        ],
        &[("quorum.auth.learnerRequireSasl", "true"), ("sslQuorum", "true")],
        &[("quorum.auth.serverRequireSasl", "true"), ("portUnification", "false")],
    ];
    let mut acknowledged = vec!["here".to_owned()];
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            for round in rounds {
                for id in 1..=3 {
                    let server = ensemble.server_mut(id);
                    let spec = server.spec_mut();
                    *spec = round.iter().fold(spec.clone(), |spec, (key, value)| spec.with(key, value));
                    server.restart().unwrap();
                    ensemble.wait_serving().unwrap();
                    client.set("/here", "still").idempotent().wait().unwrap();
                }
            }
        });
        for n in (0..).take_while(|_| !operator.is_finished()) {
            // A write whose response was lost in a restart does not count as acknowledged.
            if client.create(format!("/{n}"), "").wait().is_ok() {
                acknowledged.push(n.to_string());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    assert!(acknowledged.len() > 9, "{acknowledged:?}");
    for member in ensemble.members() {
        let reader = connect_to(&member.server().addr().to_string());
        reader.sync("/").wait().unwrap();
        let there = reader.children("/").wait().unwrap();
        let lost: Vec<_> = acknowledged.iter().filter(|name| !there.contains(name)).collect();
        assert!(lost.is_empty(), "server {} has lost {lost:?}", member.id());
    }
    assert_eq!(client.session_id(), session, "the session must survive the restarts");

    // A server with the wrong password cannot join until the password is corrected.
    write_jaas(&file(2), "guess");
    let server = ensemble.server_mut(2);
    server.stop().unwrap();
    server.spawn().unwrap();
    let told = "the peer refused our login as servers (JAAS section QuorumLearner); check the user name";
    let begun = Instant::now();
    while !server.log_tail(100).contains(told) {
        assert!(begun.elapsed() < TEST_TIMEOUT, "{}", server.log_tail(40));
        assert!(server.mode().is_none(), "the server joined with a wrong password: {}", server.log_tail(100));
        std::thread::sleep(Duration::from_millis(50));
    }
    write_jaas(&file(2), "secret");
    server.wait_serving().unwrap();
}

/// CVE-2018-8012: an unauthenticated peer could join an ensemble.
#[test]
fn quorum_and_election_ports_reject_unauthenticated_peers() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("jaas.conf");
    write_jaas(&file, "secret");
    let mut ensemble = EnsembleSpec::new(ServerSpec::new(zabra()), 3)
        .with_property("java.security.auth.login.config", file.to_str().unwrap())
        .with("quorum.auth.enableSasl", "true")
        .with("quorum.auth.learnerRequireSasl", "true")
        .with("quorum.auth.serverRequireSasl", "true")
        .start()
        .unwrap();
    // Stop server 3 so that the unauthenticated peer can claim its id. It needs the highest id, because a
    // server drops election connections opened by a lower one.
    let stopped_id = 3;
    ensemble.server_mut(stopped_id).stop().unwrap();
    let leader = ensemble.member(ensemble.wait_leader().unwrap());

    let id = i64::from(stopped_id).to_be_bytes();
    // The pre-3.5 handshake, followed by a vote that a leader would respond to: state LOOKING, voting for
    // itself, with round and epoch 0.
    let vote = [&id[..], &40_i32.to_be_bytes(), &[0; 4], &id, &[0; 24], &1_i32.to_be_bytes()].concat();
    // FOLLOWERINFO with epoch 0, to which a leader would respond with its own epoch.
    let learner = [&id[..], &0x10000_i32.to_be_bytes(), &[0; 8]].concat();
    let info = [&11_i32.to_be_bytes()[..], &[0; 8], &20_i32.to_be_bytes(), &learner, &[0xff; 4]].concat();
    for (name, port, words) in
        [("election", leader.election_port(), vote), ("quorum", leader.quorum_port(), info)]
    {
        let mut stranger = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stranger.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stranger.write_all(&words).unwrap();
        let answer = stranger.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(answer, Ok(0) | Err(ErrorKind::ConnectionReset)), "{name}: {answer:?}");
        let reports_rejection = |line: &str| {
            line.contains(&format!("the {name} port")) && line.contains("the peer did not log in")
        };
        let begun = Instant::now();
        while !leader.server().log_tail(100).lines().any(reports_rejection) {
            assert!(begun.elapsed() < TEST_TIMEOUT, "{}", leader.server().log_tail(40));
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
