//! Tests that every member of an ensemble holds the data after `zabra restore`.
//!
//! Test tags: slow

use zabra_client::Stat;
use zabra_client::blocking::Client;
use zabra_testkit::{Ensemble, JvmOptions, Program, ServerProcess, ServerSpec};

use super::helpers::{connect, set_address, start, voters, write};
use super::*;

pub(super) const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
const PATHS: [&str; 4] = ["/early", "/early/late", "/late", "/late/child"];

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn succeed(dir: &TempDir, words: &[&str]) -> String {
    let output = zabra(words).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn read(server: &ServerProcess) -> Vec<Option<Stat>> {
    let client = connect(server, TEST_TIMEOUT);
    client.sync("/").wait().unwrap();
    PATHS.iter().map(|path| client.exists(*path).wait().unwrap()).collect()
}

/// Writes `zk.backup` with znodes from epoch 0 and from an epoch that a new ensemble does not reach. Returns
/// their Stats.
fn back_up_an_old_server(dir: &TempDir) -> Vec<Option<Stat>> {
    let spec = ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]))
        .with("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
        .with("admin.rateLimiterIntervalInMS", "0");
    let source = spec.start().unwrap();
    let address = source.addr().to_string();
    write(&source, PATHS[0]);
    succeed(dir, &["backup", "zk.backup", "-s", &address]);
    succeed(dir, &["restore", "zk.backup", "--yes", "-s", &address]);
    PATHS[1..].iter().for_each(|path| write(&source, path));
    succeed(dir, &["backup", "zk.backup", "-s", &address]);
    read(&source)
}

/// Creates three voters and an observer, and starts all but voter 3.
fn start_target(zookeeper: Option<&ZooKeeperInstall>) -> Ensemble {
    let spec = voters(3)
        .with_observers(1)
        .with("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
        .with("admin.rateLimiterIntervalInMS", "0");
    let mut target = spec.create().unwrap();
    if let Some(zookeeper) = zookeeper {
        let (member, clients) = (target.member(1), target.server(1).addr());
        let address = format!("{};{clients}", member.address(member.quorum_port(), member.election_port()));
        set_address(&mut target, 1, &address);
        // Server 2 has the higher id, so it leads.
        target.member_mut(1).set_program(zookeeper.program(&JvmOptions::small()));
    }
    start(&mut target, &[2, 1, 4]);
    target
}

fn restore_from_a_later_epoch(zookeeper: Option<&ZooKeeperInstall>) {
    let dir = TempDir::new().unwrap();
    let expected = back_up_an_old_server(&dir);
    let mut target = start_target(zookeeper);
    let leader = target.server(2).addr().to_string();
    succeed(&dir, &["restore", "zk.backup", "--yes", "-s", &leader]);
    start(&mut target, &[3]);
    for id in 1..=4 {
        assert_eq!(read(target.server(id)), expected, "server {id}");
    }

    // The oldest snapshot of the leader is the restored one, whose zxid is lower than those of its znodes.
    connect(target.server(2), TEST_TIMEOUT).set("/late", "changed").idempotent().wait().unwrap();
    let expected = read(target.server(2));
    let files = target.server(2).home().join("zoo.cfg");
    let history = || succeed(&dir, &["history", "/late", "--diff", "--from", files.to_str().unwrap()]);
    helpers::wait_until(target.server(2), "the logged change", |_| history().contains("+ changed"));
    assert!(history().contains("- kept"), "{}", history());

    (1..=4).for_each(|id| target.server_mut(id).kill().unwrap());
    start(&mut target, &[1, 2, 3, 4]);
    for id in 1..=4 {
        assert_eq!(read(target.server(id)), expected, "server {id} after a restart");
    }
}

#[test]
fn restore_from_a_later_epoch_reaches_every_member_and_survives_a_restart() {
    restore_from_a_later_epoch(None);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn restore_from_a_later_epoch_reaches_a_zookeeper_member() {
    restore_from_a_later_epoch(Some(&ZooKeeperInstall::require()));
}

/// Restores into an ensemble whose voter 3 is down, and returns how the data of voter 1 was confirmed.
fn confirm_members(zookeeper: Option<&ZooKeeperInstall>) -> Value {
    let (dir, target) = (TempDir::new().unwrap(), start_target(zookeeper));
    let leader = target.server(2).addr().to_string();
    write(target.server(2), "/kept");
    succeed(&dir, &["backup", "zk.backup", "-s", &leader]);
    let restore = ["restore", "zk.backup", "--yes", "--json", "-s", &leader];
    let output = zabra(&restore).current_dir(&dir).output().unwrap();
    let text = output_text(&output);
    assert!(output.status.success() && text.contains("cannot confirm that server 3 has"), "{text}");
    let members = &serde_json::from_slice::<Value>(&output.stdout).unwrap()["restored"]["members"];
    assert!(members[2]["problem"].as_str().unwrap().contains("not connected"), "{members}");
    members[0]["confirmed_by"].clone()
}

#[test]
fn restore_names_the_members_that_it_could_not_confirm() {
    assert_eq!(confirm_members(None), "checksums");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn restore_confirms_a_zookeeper_member_by_its_znode_count() {
    assert_eq!(confirm_members(Some(&ZooKeeperInstall::require())), "zxid and znode count");
}

#[test]
fn restore_keeps_the_members_and_used_ids_of_the_target() {
    let root = TempDir::new().unwrap();
    let mut member = first(&root);
    member.run_zabra(&member.config());
    member.wait_serving();
    let at = member.client_address();
    let shell = |at: &str, words: &[&str]| {
        succeed(&root, &[&["shell", "-s", at, "-waitforconnection"], words].concat())
    };
    let record = |path: &str| {
        let builder = Client::builder().connect_within(TEST_TIMEOUT).auth("digest", "super:secret");
        builder.connect_blocking(&at).unwrap().create(path, "").wait().unwrap();
    };
    record("/zookeeper/server-ids");
    record("/zookeeper/server-ids/1");
    succeed(&root, &["backup", "zk.backup", "-s", &at]);

    let mut copy = Server::new(&root, "copy");
    copy.configure(1, &format!("clientPort={}\n", copy.client_port));
    copy.run_zabra(&copy.config());
    copy.wait_serving();
    succeed(&root, &["restore", "zk.backup", "--yes", "-s", &copy.client_address()]);
    copy.kill();
    copy.run_zabra(&copy.config());
    copy.wait_serving();
    let config = shell(&copy.client_address(), &["get", "/zookeeper/config"]);
    assert!(!config.contains("server."), "{config}");

    record("/zookeeper/server-ids/7");
    succeed(&root, &["restore", "zk.backup", "--yes", "-s", &at]);
    assert!(shell(&at, &["ls", "/zookeeper/server-ids"]).contains('7'));
}
