//! Namespaces in ensembles with members that cannot enforce them, and in restores.
//!
//! Test tags: slow

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use zabra_client::blocking::Client;
use zabra_testkit::{
    Ensemble, EnsembleSpec, JvmOptions, Program, ServerProcess, ServerSpec, ZooKeeperInstall, eventually,
    free_port,
};

use crate::members::helpers::{connect, has, set_address, start, voters, wait_for_metric, wait_until, write};

const SUPER_DIGEST: (&str, &str) =
    ("DigestAuthenticationProvider.superDigest", "super:lK75jTNcA+U9vtVEw5vB51mj/w4=");
const TIMEOUT: Duration = Duration::from_secs(120);

fn zabra_program() -> Program {
    Program::Native(vec![crate::zabra_bin().into(), "server".into()])
}

fn spec(count: u8) -> EnsembleSpec {
    voters(count).with(SUPER_DIGEST.0, SUPER_DIGEST.1).with("admin.rateLimiterIntervalInMS", "0")
}

fn standalone() -> ServerProcess {
    ServerSpec::new(zabra_program()).with(SUPER_DIGEST.0, SUPER_DIGEST.1).start().unwrap()
}

/// Runs `zabra` as the super user in `dir`. Returns whether it succeeded, and its output.
fn run_in(dir: &Path, words: &[&str]) -> (bool, String) {
    let mut command = Command::new(crate::zabra_bin());
    command.args(words).current_dir(dir).stdin(Stdio::null()).env("ZABRA_AUTH", "digest:super:secret");
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn run(server: &ServerProcess, words: &[&str]) -> (bool, String) {
    run_in(server.home(), &[words, &["-s", &server.addr().to_string()]].concat())
}

#[track_caller]
fn check((succeeded, text): (bool, String), must_succeed: bool, expected: &str) {
    assert!(succeeded == must_succeed && text.contains(expected), "{text}");
}

/// Creates a namespace at `/NAME` that admits no client of these tests.
fn create(server: &ServerProcess, name: &str) -> (bool, String) {
    run(server, &["namespace", "create", name, "--path", &format!("/{name}"), "--member", "ip:192.0.2.1"])
}

fn is_closed(server: &ServerProcess, path: &str) -> bool {
    let client =
        Client::builder().connect_within(TIMEOUT).connect_blocking(&server.addr().to_string()).unwrap();
    client.sync("/").wait().unwrap();
    client.exists(format!("{path}/any")).wait().is_err_and(|error| error.is_no_auth())
}

#[track_caller]
fn wait_for_error(server: &ServerProcess, error: &str) {
    wait_until(server, error, |server| {
        let (succeeded, text) = run(server, &["status"]);
        !succeeded && text.split_whitespace().collect::<Vec<_>>().join(" ").contains(error)
    });
}

/// Starts three voters of which server 3 leads.
fn start_three(ensemble: &mut Ensemble) {
    // Servers 1 and 2 would elect server 2 if server 3 were slow to start.
    start(ensemble, &[3, 2]);
    start(ensemble, &[1]);
    assert_eq!(ensemble.wait_leader().unwrap(), 3);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_member_prevents_a_creation_and_later_serves_only_while_the_quorum_needs_it() {
    let zookeeper = ZooKeeperInstall::require().program(&JvmOptions::small());
    let mut ensemble = spec(3).create().unwrap();
    ensemble.member_mut(1).set_program(zookeeper.clone());
    start_three(&mut ensemble);
    check(create(ensemble.server(3), "pay"), false, "server 1 cannot enforce namespaces");

    ensemble.server_mut(1).kill().unwrap();
    ensemble.member_mut(1).set_program(zabra_program());
    start(&mut ensemble, &[1]);
    write(ensemble.server(3), "/pay");
    write(ensemble.server(3), "/pay/secret");
    check(create(ensemble.server(3), "pay"), true, "pay");
    assert!(is_closed(ensemble.server(1), "/pay"));

    ensemble.server_mut(1).stop().unwrap();
    ensemble.member_mut(1).set_program(zookeeper);
    ensemble.server_mut(1).spawn().unwrap();
    wait_for_error(ensemble.server(3), "refuses server 1, which cannot enforce namespaces");
    assert_eq!(ensemble.server(1).mode(), None);

    ensemble.server_mut(2).kill().unwrap();
    ensemble.server_mut(1).wait_serving().unwrap();
    write(ensemble.server(3), "/needs-zookeeper");
    wait_for_error(ensemble.server(3), "open to the clients of server 1");
    assert!(has(ensemble.server(1), "/pay/secret"));

    start(&mut ensemble, &[2]);
    wait_for_error(ensemble.server(3), "refuses server 1");
    assert_eq!(ensemble.server(1).mode(), None);

    check(run(ensemble.server(3), &["namespace", "rm", "pay", "--yes"]), true, "pay");
    ensemble.server_mut(1).wait_serving().unwrap();
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_opens_files_with_definitions_and_is_reported_as_a_leader() {
    let mut ensemble = spec(2).create().unwrap();
    start(&mut ensemble, &[2, 1]);
    let dir = TempDir::new().unwrap();
    let backup = dir.path().join("zk.backup").display().to_string();
    check(create(ensemble.server(2), "pay"), true, "pay");
    // The restore leaves one definition in a snapshot, and the other is only in the log.
    check(run(ensemble.server(2), &["backup", &backup]), true, "");
    check(run(ensemble.server(2), &["restore", &backup, "--yes"]), true, "were kept (1)");
    check(create(ensemble.server(2), "ads"), true, "ads");

    assert_eq!(ensemble.wait_leader().unwrap(), 2);
    ensemble.server_mut(1).kill().unwrap();
    ensemble.server_mut(2).kill().unwrap();
    ensemble.member_mut(2).set_program(ZooKeeperInstall::require().program(&JvmOptions::small()));
    start(&mut ensemble, &[2, 1]);
    assert_eq!(ensemble.wait_leader().unwrap(), 2);
    let client = connect(ensemble.server(2), TIMEOUT);
    assert!(client.children("/zookeeper/namespaces").wait().is_err_and(|error| error.is_no_auth()));
    assert!(has(ensemble.server(2), "/pay") && has(ensemble.server(2), "/ads"));
    wait_for_error(ensemble.server(1), "The leader, server 2, cannot enforce namespaces");
    assert!(is_closed(ensemble.server(1), "/pay"));
}

#[test]
fn creation_needs_the_observers_behind_a_follower_and_then_blocks_a_rollback() {
    let port = free_port().unwrap().to_string();
    let mut ensemble = spec(2).with_observers(1).with("observerMasterPort", &port).create().unwrap();
    for id in 1..=3 {
        // All followers use the same port number.
        let member = ensemble.member(id);
        let address = member.address(member.quorum_port(), member.election_port());
        set_address(&mut ensemble, id, &address.replace("127.0.0.1", &format!("127.0.0.{id}")));
    }
    start(&mut ensemble, &[2, 1]);
    check(create(ensemble.server(2), "pay"), false, "cannot confirm that server 3 can enforce");

    start(&mut ensemble, &[3]);
    wait_for_metric(ensemble.server(3), "observer_master_id", 1);
    eventually("the leader knows the observer", || create(ensemble.server(2), "pay").0);
    assert!(is_closed(ensemble.server(3), "/pay"));

    let all = (1..=3).map(|id| ensemble.server(id).addr().to_string()).collect::<Vec<_>>().join(",");
    let verify = run_in(ensemble.server(1).home(), &["migrate", "verify", &all, "--rollback"]);
    check(verify, false, "namespaces exist");
}

#[test]
fn restore_opens_no_namespace_unless_asked() {
    let (dir, source) = (TempDir::new().unwrap(), standalone());
    let backup = dir.path().join("zk.backup").display().to_string();
    check(create(&source, "pay"), true, "pay");
    check(run(&source, &["backup", &backup]), true, "");
    let restore = |server: &ServerProcess, options: &[&str]| {
        run(server, &[&["restore", backup.as_str(), "--yes", "--force"], options].concat())
    };

    // A refusal does not count towards the rate limit.
    check(create(&source, "ads"), true, "ads");
    check(run(&source, &["namespace", "rm", "pay", "--yes"]), true, "pay");
    check(restore(&source, &[]), false, "the running servers lack (pay)");
    check(restore(&source, &["--keep-namespaces"]), true, "protect the znodes of pay");
    assert!(is_closed(&source, "/ads") && !is_closed(&source, "/pay"));

    let mut ensemble = spec(3).create().unwrap();
    start_three(&mut ensemble);
    check(restore(ensemble.server(3), &["--dry-run"]), false, "pass --namespaces");
    ensemble.server_mut(1).stop().unwrap();
    wait_for_metric(ensemble.server(3), "synced_followers", 1);
    check(restore(ensemble.server(3), &["--namespaces"]), false, "cannot confirm that server 1");
    start(&mut ensemble, &[1]);
    check(restore(ensemble.server(3), &["--namespaces"]), true, "are now the source's (1)");
    // A restore waits only a few seconds for a member to reconnect.
    eventually("all members are synchronized", || create(ensemble.server(3), "new").0);
    check(restore(ensemble.server(3), &[]), true, "were kept (2)");
    assert!(
        (1..=3).all(|id| is_closed(ensemble.server(id), "/pay") && is_closed(ensemble.server(id), "/new"))
    );
}

#[test]
fn offline_restore_and_recovery_keep_the_namespaces_of_the_files() {
    let (dir, mut ensemble) = (TempDir::new().unwrap(), spec(2).create().unwrap());
    start(&mut ensemble, &[2, 1]);
    check(create(ensemble.server(2), "pay"), true, "pay");
    (1..=2).for_each(|id| ensemble.server_mut(id).stop().unwrap());
    let files = ensemble.server(2).home().join("zoo.cfg").display().to_string();
    check(run_in(dir.path(), &["restore", &files, "--to", "restored", "--drill"]), true, "");
    check(run_in(dir.path(), &["ensemble", "recover", &files, "--to", "recovered"]), true, "");

    let empty = standalone();
    for name in ["restored", "recovered"] {
        let files = dir.path().join(name).display().to_string();
        check(run(&empty, &["restore", &files, "--dry-run", "--force"]), false, "the source has namespaces");
    }
}

#[test]
fn status_reports_that_skip_acl_suspends_the_namespaces() {
    let spec = ServerSpec::new(zabra_program()).with(SUPER_DIGEST.0, SUPER_DIGEST.1).with("skipACL", "yes");
    let server = spec.start().unwrap();
    assert!(!run(&server, &["status"]).1.contains("namespaces"));
    check(create(&server, "pay"), true, "pay");
    wait_for_error(&server, "skipACL=yes, so the namespaces are open");
}
