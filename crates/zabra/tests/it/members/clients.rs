//! Tests of clients that reconfigure an ensemble and track its membership.

use std::io::{BufRead, BufReader};

use zabra_client::blocking::Client;
use zabra_client::{CreateMode, RetryPolicy};

use super::*;

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/members");

/// Uses kazoo to replace the only server of an ensemble with a different server. Checks that Curator and the
/// Zabra client keep their sessions, although they were given only the first server's address.
fn check_sessions_survive_server_replacement(
    zookeeper: &ZooKeeperInstall,
    python: &Path,
    run_first: impl FnOnce(&mut Server),
) {
    let root = TempDir::new().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Server::new(&root, name));
    let [first, second] = [(1, &one), (2, &two)].map(|(id, server)| {
        format!(
            "server.{id}=127.0.0.1:{}:{}:participant;{}",
            free_port().unwrap(),
            free_port().unwrap(),
            server.client_address()
        )
    });
    let keys =
        "reconfigEnabled=true\nstandaloneEnabled=false\nmaxSessionTimeout=120000\nsyncLimit=30\ninitLimit=60";
    one.configure(1, &format!("{keys}\n{first}\n"));
    two.configure(2, &format!("{keys}\n{first}\n{second}\n"));
    run_first(&mut one);
    one.wait_serving();
    two.run_zabra(&two.config());
    two.write("/follows-without-a-vote");

    let again = RetryPolicy::forever(Duration::from_millis(50)).within(TEST_TIMEOUT);
    let ours = Client::builder()
        .retry(again)
        .connect_within(TEST_TIMEOUT)
        .connect_blocking(&one.client_address())
        .unwrap();
    ours.create("/ours", "").mode(CreateMode::Ephemeral).wait().unwrap();
    let tracker = ours.track_ensemble();
    let mut java = zookeeper.java(128);
    java.arg("-XX:TieredStopAtLevel=1")
        .arg(format!("{PROGRAMS}/Tracking.java"))
        .args([one.client_address(), two.client_address()]);
    let mut curator = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut says = BufReader::new(curator.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(says.next().as_deref(), Some("connected"));

    let kazoo = Command::new(python)
        .arg(format!("{PROGRAMS}/reconfig.py"))
        .args([one.client_address(), first, second])
        .output()
        .unwrap();
    assert!(kazoo.status.success(), "{}", output_text(&kazoo));
    assert_eq!(says.next(), Some(two.client_address()));
    two.wait_until("the tracker lists only server 2", || {
        tracker.servers().iter().map(ToString::to_string).eq([two.client_address()])
    });
    two.wait_until("server 2 leads", || two.mode().as_deref() == Some("leader"));
    one.kill();

    ours.set("/ours", "the session lives").idempotent().wait().unwrap();
    assert!(curator.wait().unwrap().success());
    assert_eq!(says.next().as_deref(), Some("the session lives"));
}

#[test]
#[ignore = "needs ZooKeeper and kazoo"]
fn clients_keep_their_sessions_when_the_ensemble_replaces_their_server_with_a_new_one() {
    let zookeeper = ZooKeeperInstall::require();
    let python = zookeeper.require_kazoo();
    check_sessions_survive_server_replacement(&zookeeper, &python, |first| first.run_zabra(&first.config()));
    check_sessions_survive_server_replacement(&zookeeper, &python, |first| first.run_zookeeper(&zookeeper));
}
