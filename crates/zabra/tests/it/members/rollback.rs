//! Tests that sessions expire when the data is rolled back by `zabra restore`, by the admin command `restore`
//! or by `zabra ensemble recover`.

use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::TcpStream;
use std::process::ChildStdout;

use zabra_client::RetryPolicy;
use zabra_client::blocking::Client;
use zabra_recipes::blocking::{Cache, Guard, Mutex, SharedValue};
use zabra_recipes::{Loss, cache};
use zabra_testkit::{Connected, eventually};
use zabra_types::SessionId;

use super::*;

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/members");

/// A session timeout long enough that neither the server nor a client expires a session during a test.
const TIMEOUT_MS: i32 = 100_000;
const LONG_SESSIONS: &str = "maxSessionTimeout=100000\n";

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

/// A Java or Python process that runs two clients competing for a lock. `Holders.java` and `holders.py`
/// define their steps.
struct ForeignHolders {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl ForeignHolders {
    fn start(mut command: Command, servers: &str) -> Self {
        let mut child = command.arg(servers).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut holders = Self { child, output };
        holders.expect("ready");
        holders
    }

    fn step(&mut self, result: &str) {
        self.child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        self.expect(result);
    }

    fn expect(&mut self, line: &str) {
        assert_eq!(self.output.next().map(Result::unwrap).as_deref(), Some(line));
    }
}

impl Drop for ForeignHolders {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Pairs of clients that compete for a lock and stay connected while the server's data is rolled back. In
/// each pair, the first client holds the lock in the restored data. The second client acquired it later, in
/// transactions that the rollback discards.
struct Holders {
    clients: [Client; 2],
    guard: Guard,
    cache: Cache,
    shared: SharedValue,
    foreign: Vec<ForeignHolders>,
    /// The session that created the ephemeral znode `/ephemeral`.
    owner: Connected,
}

impl Holders {
    fn start(server: &Server, servers: &str, zookeeper: Option<&ZooKeeperInstall>) -> Self {
        let (mut raw, owner) = RawClient::connect(server.addr(), TIMEOUT_MS).unwrap();
        for (path, flags) in [("/cfg", 0), ("/queue", 0), ("/ephemeral", EPHEMERAL)] {
            assert_eq!(raw.call(&RawRequest::create(path, b"old", flags)).unwrap().err, 0);
        }
        let clients = [(); 2].map(|()| {
            let retry = RetryPolicy::forever(Duration::from_millis(50)).within(TEST_TIMEOUT);
            let builder = Client::builder().retry(retry).session_timeout(Duration::from_secs(100));
            builder.connect_within(TEST_TIMEOUT).connect_blocking(servers).unwrap()
        });
        let guard = lock(&clients[0]).acquire().unwrap();
        let cache = Cache::load(&clients[1], cache::Cache::node(&clients[1], "/cfg")).unwrap();
        let shared = SharedValue::open(&clients[1], "/cfg", "").unwrap();
        let foreign = zookeeper.into_iter().flat_map(|zookeeper| {
            let (mut java, mut python) = (zookeeper.java(128), Command::new(zookeeper.require_kazoo()));
            java.arg("-XX:TieredStopAtLevel=1").arg(format!("{PROGRAMS}/Holders.java"));
            python.arg(format!("{PROGRAMS}/holders.py"));
            [java, python].map(|command| ForeignHolders::start(command, servers))
        });
        Self { foreign: foreign.collect(), clients, guard, cache, shared, owner }
    }

    /// Passes the lock to the second client and updates `/cfg`. The rollback will discard these changes.
    fn hand_over(mut self) -> Self {
        self.guard.release().unwrap();
        self.guard = lock(&self.clients[1]).acquire().unwrap();
        self.clients[1].set("/cfg", "new").idempotent().wait().unwrap();
        self.wait_for_cached("new");
        self.foreign.iter_mut().for_each(|holders| holders.step("handed over"));
        self
    }

    #[track_caller]
    fn wait_for_cached(&self, data: &str) {
        eventually(&format!("the cache and the shared value have {data}"), || {
            let copies = [self.cache.get("/cfg").unwrap().data.clone(), self.shared.get()];
            if copies == [data; 2] { Ok(()) } else { Err(format!("{copies:?}")) }
        });
    }

    /// Checks that every client sees its session expire and continues with a new session.
    fn check_expired(mut self, server: &Server) -> Connected {
        server.wait_serving();
        check_ended(server, &self.owner);
        assert_eq!(self.guard.wait_lost(), Loss::SessionExpired);
        self.wait_for_cached("old");
        // The first client may not have noticed the expiry yet.
        self.clients[0].sync("/").wait().unwrap();
        let guard = lock(&self.clients[0]).acquire_within(TEST_TIMEOUT).unwrap().expect("the lock is free");
        assert!(guard.fence() > self.guard.fence(), "the fencing token did not increase");
        assert!(lock(&self.clients[1]).try_acquire().unwrap().is_none());
        self.foreign.iter_mut().for_each(|holders| holders.step("expired"));
        self.owner
    }
}

fn lock(client: &Client) -> Mutex {
    Mutex::new(client, "/lock").unwrap()
}

fn can_renew(server: &Server, session: &Connected) -> bool {
    RawClient::renew(server.addr(), TIMEOUT_MS, SessionId::from_raw(session.session), &session.password)
        .is_ok()
}

fn check_ended(server: &Server, owner: &Connected) {
    assert!(server.has("/cfg"));
    assert!(!can_renew(server, owner), "a session of the lost history was renewed");
    assert!(!server.has("/ephemeral"));
}

/// Checks that the sessions ended by a rollback stay expired after a crash, whether the server restarts as
/// Zabra or as ZooKeeper.
fn check_durable(server: &mut Server, owner: &Connected, zookeeper: Option<&ZooKeeperInstall>) {
    server.write("/after");
    if let Some(zookeeper) = zookeeper {
        server.kill();
        server.run_zookeeper(zookeeper);
        // ZooKeeper may never respond on a connection accepted during startup, so each attempt has a short
        // timeout.
        let status = || four_letter(server.addr(), "srvr", Duration::from_secs(1));
        server.wait_until("the server serves", || status().is_ok_and(|status| status.contains("Mode: ")));
        check_ended(server, owner);
        assert!(server.has("/after"));
    }
    server.kill();
    server.run_zabra(&server.config());
    check_ended(server, owner);
    assert!(server.has("/after") && !server.log().contains("digest mismatch after"), "{}", server.log());
}

/// Runs an admin command and returns the body of its response.
fn admin(port: u16, request: &str, body: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: ip\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    assert!(response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
    let head_len = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    response.split_off(head_len)
}

/// Starts a standalone server, and returns it with its admin port.
fn start_standalone(root: &TempDir) -> (Server, u16) {
    let (mut server, port) = (Server::new(root, "standalone"), free_port().unwrap());
    let ports = format!("clientPort={}\nadmin.serverPort={port}\n", server.client_port);
    server.configure(
        1,
        &format!("{LONG_SESSIONS}{ports}admin.enableServer=true\nadmin.serverAddress=127.0.0.1\n"),
    );
    server.run_zabra(&server.config());
    server.wait_serving();
    (server, port)
}

fn restore(zookeeper: Option<&ZooKeeperInstall>) {
    let root = TempDir::new().unwrap();
    let (mut server, port) = start_standalone(&root);
    let holders = Holders::start(&server, &server.client_address(), zookeeper);
    let snapshot = admin(port, "GET /commands/snapshot", b"");
    let holders = holders.hand_over();
    let enqueue = || server.client().call(&RawRequest::create("/queue/n", b"", SEQUENTIAL)).unwrap().body;
    let lost_name = enqueue();

    let response = admin(port, "POST /commands/restore", &snapshot);
    let owner = holders.check_expired(&server);
    assert_ne!(enqueue(), lost_name, "a sequential name was assigned twice");
    let response: Value = serde_json::from_slice(&response).unwrap();
    assert!(response["warning"].as_str().unwrap().contains("sequence numbers"), "{response}");
    assert_eq!(response["sessions_ended"], if zookeeper.is_some() { 7 } else { 3 });
    check_durable(&mut server, &owner, zookeeper);
}

#[test]
fn snapshot_restore_expires_all_sessions() {
    restore(None);
}

#[test]
#[ignore = "needs ZooKeeper and kazoo"]
fn restore_ends_the_sessions_of_curator_and_kazoo() {
    restore(Some(&ZooKeeperInstall::require()));
}

fn start_three(root: &TempDir) -> [Server; 3] {
    start_three_with(root, "")
}

pub(super) fn start_three_with(root: &TempDir, settings: &str) -> [Server; 3] {
    let mut servers = ["one", "two", "three"].map(|name| Server::new(root, name));
    let line = |(id, server): (i64, &Server)| {
        format!(
            "server.{id}=127.0.0.1:{}:{};{}\n",
            free_port().unwrap(),
            free_port().unwrap(),
            server.client_address()
        )
    };
    let lines: String = (1..).zip(&servers).map(line).collect();
    for (id, server) in (1..).zip(&mut servers) {
        server.configure(id, &format!("{LONG_SESSIONS}{settings}{lines}"));
        server.run_zabra(&server.config());
    }
    servers.iter().for_each(Server::wait_serving);
    servers
}

/// Restores a backup into a running ensemble, or into a new one after all servers are lost.
fn restore_backup(is_lost: bool, zookeeper: Option<&ZooKeeperInstall>) {
    let root = TempDir::new().unwrap();
    let mut servers = start_three(&root);
    let all = servers.each_ref().map(Server::client_address).join(",");
    let follower =
        servers.iter().find(|server| server.mode().unwrap() == "follower").unwrap().client_address();
    let holders = Holders::start(&servers[0], &all, zookeeper);
    let run = |words: &[&str]| zabra(words).current_dir(&root).output().unwrap();
    let succeed = |words: &[&str]| {
        let output = run(words);
        assert!(output.status.success(), "{}", output_text(&output));
    };
    servers.iter().for_each(|server| assert!(server.has("/ephemeral")));
    succeed(&["backup", "zk.backup", "-s", &follower]);
    let holders = holders.hand_over();

    let recreate = ["restore", "zk.backup", "--to", "new", "--config", "one/zoo.cfg"];
    if is_lost {
        assert!(output_text(&run(&recreate)).contains("is serving clients"));
        servers.iter_mut().for_each(Server::kill);
        succeed(&recreate);
        servers[0].dir = root.path().join("new");
        servers[0].run_zabra(&servers[0].config());
    } else {
        succeed(&["restore", "zk.backup", "--yes", "-s", &follower]);
    }
    let owner = holders.check_expired(&servers[0]);
    if is_lost {
        return check_durable(&mut servers[0], &owner, zookeeper);
    }
    servers.iter().for_each(|server| check_ended(server, &owner));
}

#[test]
fn restoring_a_running_ensemble_expires_all_sessions() {
    restore_backup(false, None);
}

#[test]
fn restoring_into_a_new_ensemble_expires_all_sessions() {
    restore_backup(true, None);
}

#[test]
#[ignore = "needs ZooKeeper and kazoo"]
fn restoring_a_backup_ends_the_sessions_of_curator_and_kazoo() {
    for is_lost in [false, true] {
        restore_backup(is_lost, Some(&ZooKeeperInstall::require()));
    }
}

fn run_recover(survivors: &[&Server], to: &Path, options: &[&str]) -> Output {
    let mut command = zabra(&["ensemble", "recover"]);
    command.args(survivors.iter().map(|server| server.config())).arg("--to").arg(to);
    command.args(options).output().unwrap()
}

fn recover(zookeeper: Option<&ZooKeeperInstall>) {
    let root = TempDir::new().unwrap();
    let [mut one, mut two, mut three] = start_three(&root);
    let holders = Holders::start(
        &one,
        &[one.client_address(), two.client_address(), three.client_address()].join(","),
        zookeeper,
    );
    one.write("/last-on-one");
    one.wait_logged("/last-on-one");
    one.kill();
    // Server 1 may have been the leader.
    two.wait_serving();
    for client in &holders.clients {
        client.sync("/").wait().unwrap();
    }
    let holders = holders.hand_over();
    two.kill();
    three.kill();

    let new = root.path().join("new");
    let output = run_recover(&[&one], &new, &[]);
    assert!(output.status.success(), "{}", output_text(&output));
    one.dir = new;
    one.run_zabra(&one.config());
    let owner = holders.check_expired(&one);
    assert!(output_text(&output).contains("sequence numbers"), "{}", output_text(&output));
    check_durable(&mut one, &owner, zookeeper);

    let mut joiner = Server::new(&root, "joiner");
    joiner.join(&one, &[]);
    joiner.wait_until("there are two voters", || voters(&one).len() == 2);
    joiner.wait_until("the new server accepts a session", || {
        RawClient::connect(joiner.addr(), TIMEOUT_MS).is_ok()
    });
    check_ended(&joiner, &owner);
}

#[test]
#[ignore = "slow: starts an ensemble, recovers it and grows it again"]
fn ensemble_recover_expires_all_sessions() {
    recover(None);
}

#[test]
#[ignore = "needs ZooKeeper and kazoo"]
fn recover_command_ends_the_sessions_of_curator_and_kazoo_clients() {
    recover(Some(&ZooKeeperInstall::require()));
}

#[test]
fn recover_command_keeps_sessions_only_if_it_is_certain_that_no_write_was_lost() {
    let root = TempDir::new().unwrap();
    let mut servers = start_three(&root);
    let (mut client, owner) = RawClient::connect(servers[0].addr(), TIMEOUT_MS).unwrap();
    assert_eq!(client.call(&RawRequest::create("/ephemeral", b"", EPHEMERAL)).unwrap().err, 0);
    servers.iter().for_each(|server| server.wait_logged("/ephemeral"));
    servers.iter_mut().for_each(Server::kill);
    let [mut one, two, _] = servers;

    let new = root.path().join("new");
    let refused = run_recover(&[&one], &new, &["--keep-sessions"]);
    assert!(
        output_text(&refused).contains("acknowledged writes may be missing"),
        "{}",
        output_text(&refused)
    );
    assert!(!refused.status.success() && !new.exists() && !one.dir.join("myid.retired").exists());

    let port = one.client_port.to_string();
    let output = run_recover(&[&one, &two], &new, &["--keep-sessions", "--port", &port]);
    assert!(output.status.success(), "{}", output_text(&output));
    one.dir = new;
    one.run_zabra(&one.config());
    assert!(one.has("/ephemeral") && can_renew(&one, &owner));
}

#[test]
fn ensemble_is_restored_through_a_standalone_server() {
    let root = TempDir::new().unwrap();
    let (mut standalone, port) = start_standalone(&root);
    let (mut client, owner) = RawClient::connect(standalone.addr(), TIMEOUT_MS).unwrap();
    for (path, flags) in [("/cfg", 0), ("/ephemeral", EPHEMERAL)] {
        assert_eq!(client.call(&RawRequest::create(path, b"", flags)).unwrap().err, 0);
    }
    // Write a high `acceptedEpoch`, as a previously restored ensemble would have. The restore must still
    // exceed it although `currentEpoch` is corrupt.
    let accepted: u64 = 1_000_000;
    fs::write(standalone.dir.join("version-2/acceptedEpoch"), accepted.to_string()).unwrap();
    fs::write(standalone.dir.join("version-2/currentEpoch"), "damaged").unwrap();
    admin(port, "POST /commands/restore", &admin(port, "GET /commands/snapshot", b""));
    standalone.kill();
    assert!(standalone.log().contains("ignores an unreadable epoch file"), "{}", standalone.log());
    let mut files = fs::read_dir(standalone.dir.join("version-2")).unwrap().map(Result::unwrap);
    let snapshot = files.find(|file| file.file_name().to_string_lossy().starts_with("snapshot.")).unwrap();

    let zxid = u64::from_str_radix(&snapshot.file_name().to_string_lossy()["snapshot.".len()..], 16).unwrap();
    assert!(zxid >> 32 > accepted, "{zxid:#x}");

    let mut members = start_three(&root);
    members[0].write("/lost");
    members.iter_mut().for_each(Server::kill);
    for member in &mut members {
        let data = member.dir.join("version-2");
        fs::remove_dir_all(&data).unwrap();
        fs::create_dir(&data).unwrap();
        fs::copy(snapshot.path(), data.join(snapshot.file_name())).unwrap();
        member.run_zabra(&member.config());
    }
    members.iter().for_each(Server::wait_serving);
    for member in &members {
        check_ended(member, &owner);
        assert!(!member.has("/lost"));
    }
}
