//! Dynamic reconfiguration under load, using real configuration files.
//!
//! Test tags: slow

use std::fs;
use std::path::PathBuf;
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use zabra_config::Flags;
use zabra_testkit::{Blob, Body, ZooCfg, ZooKeeperInstall, eventually, write_myid};

use std::net::TcpStream;

use super::*;

/// A test ensemble in which each server has its own configuration file. Server ids start at 1, and more
/// servers can be added later.
struct Ensemble {
    runtime: Runtime,
    dir: TempDir,
    lines: Vec<String>,
    clients: Vec<u16>,
    servers: Vec<Option<Server>>,
    zookeeper_processes: Vec<Child>,
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for server in &mut self.zookeeper_processes {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

impl Ensemble {
    /// Starts an ensemble of `servers` members.
    fn start(servers: usize) -> Self {
        let mut ensemble = Self::configured(servers);
        (0..servers).for_each(|at| ensemble.run(at));
        ensemble
    }

    /// Writes the configuration files of `servers` members without starting them.
    fn configured(servers: usize) -> Self {
        let mut ensemble = Self {
            runtime: Runtime::new().expect("a runtime"),
            dir: tempfile::tempdir().expect("a directory"),
            lines: Vec::new(),
            clients: Vec::new(),
            servers: Vec::new(),
            zookeeper_processes: Vec::new(),
        };
        (0..servers).for_each(|_| ensemble.configure());
        (0..servers).for_each(|at| ensemble.write_file(at));
        ensemble
    }

    /// Starts Apache ZooKeeper as the member at index `at`.
    fn run_zookeeper(&mut self, at: usize, zookeeper: &ZooKeeperInstall) {
        let mut java = zookeeper.java(128);
        java.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(self.path(at, "zoo.cfg"));
        self.zookeeper_processes.push(java.spawn().expect("java starts"));
    }

    /// Runs a `reconfig` command with zkCli and checks that it is committed.
    fn zk_cli(&self, zookeeper: &ZooKeeperInstall, at: usize, change: [&str; 2]) {
        let output = self.zk_cli_output(zookeeper, at, &["reconfig", change[0], change[1]]);
        assert!(output.contains("Committed new configuration:"), "{output}");
    }

    fn zk_cli_output(&self, zookeeper: &ZooKeeperInstall, at: usize, command: &[&str]) -> String {
        let mut java = zookeeper.java(64);
        java.arg("org.apache.zookeeper.ZooKeeperMain")
            .arg("-server")
            .arg(format!("127.0.0.1:{}", self.clients[at]));
        let output = java.args(command).output().expect("zkCli runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    fn leader(&self) -> usize {
        eventually("a leader is elected", || {
            (0..self.clients.len()).find(|at| {
                let address = SocketAddr::from(([127, 0, 0, 1], self.clients[*at]));
                zabra_testkit::four_letter(address, "srvr", TIMEOUT)
                    .is_ok_and(|told| told.contains("Mode: leader"))
            })
        })
    }

    /// Allocates ports and a `server.N` line for one more server.
    fn configure(&mut self) {
        let port = || free_port().expect("a free port");
        let client = port();
        self.lines.push(format!(
            "server.{}=127.0.0.1:{}:{}:participant;127.0.0.1:{client}",
            self.lines.len() + 1,
            port(),
            port()
        ));
        self.clients.push(client);
        self.servers.push(None);
    }

    fn path(&self, at: usize, name: &str) -> PathBuf {
        self.dir.path().join(format!("{}", at + 1)).join(name)
    }

    /// Writes a server's `zoo.cfg` and `myid`, listing all members configured so far.
    fn write_file(&self, at: usize) {
        let home = self.path(at, "");
        write_myid(&home, at + 1).expect("written");
        ZooCfg::new()
            .with_ticks(200, 50, 25)
            .without_admin_server()
            .with("skipACL", "yes")
            .with_reconfig()
            .with_data_dir(&home)
            .with_lines(&self.lines.join("\n"))
            .write(self.path(at, "zoo.cfg"))
            .expect("written");
    }

    fn run(&mut self, at: usize) {
        let loaded = Config::load(&self.path(at, "zoo.cfg"), &Flags::default()).expect("a configuration");
        let server = self.runtime.block_on(Server::start(loaded.config)).expect("the server starts");
        self.servers[at] = Some(server);
    }

    fn stop(&mut self, at: usize) {
        stop_member(&self.runtime, self.servers[at].take().expect("the server is running"));
    }

    fn client(&self, at: usize) -> RawClient {
        let address = SocketAddr::from(([127, 0, 0, 1], self.clients[at]));
        eventually("the server accepts a session", || RawClient::connect(address, 10_000).ok()).0
    }

    /// Sends a reconfig to a running server, retrying until it succeeds. The connection may close when the
    /// leader changes.
    fn reconfigure(&self, joining: Option<&str>, leaving: Option<&str>) {
        let at = self.servers.iter().position(Option::is_some).expect("a server is running");
        let request = RawRequest::reconfig(joining, leaving, None, -1);
        eventually("the reconfig succeeds", || match self.client(at).call(&request) {
            Ok(reply) if [0, -13, -14].contains(&reply.err) => (reply.err == 0).then_some(()),
            Ok(reply) => panic!("refused: {reply:?}"),
            Err(_) => None,
        });
    }

    /// Waits until the server at `at` reports the `expected` members, and returns the configuration version.
    fn wait_for_members(&self, at: usize, expected: &[usize]) -> String {
        eventually("the server has the expected members", || {
            let text = read_member_list(&mut self.client(at))?;
            let mut lines = text.lines().collect::<Vec<_>>();
            let version = lines.pop()?.strip_prefix("version=")?.to_owned();
            let wanted: Vec<_> = expected.iter().map(|at| self.lines[*at].as_str()).collect();
            (lines == wanted).then_some(version)
        })
    }
}

fn read_member_list(client: &mut RawClient) -> Option<String> {
    let reply = client.call(&RawRequest::read(OpCode::GetData, "/zookeeper/config", false)).ok()?;
    let Body::DataStat(Blob(Some(text)), _) = reply.body else { return None };
    String::from_utf8(text).ok()
}

/// Spawns a thread that creates znodes until `stop` is set, and records the paths that were acknowledged.
fn spawn_writer(
    addresses: Arc<Mutex<Vec<u16>>>,
    acknowledged: Arc<Mutex<Vec<String>>>,
    stop: Arc<AtomicBool>,
) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        let mut number = 0;
        while !stop.load(SeqCst) {
            let ports = addresses.lock().expect("the lock is not poisoned").clone();
            let address = SocketAddr::from(([127, 0, 0, 1], ports[number % ports.len()]));
            let Ok((mut client, _)) = RawClient::connect(address, 5_000) else {
                number += 1;
                continue;
            };
            while !stop.load(SeqCst) {
                number += 1;
                let path = format!("/load-{number}");
                match client.call(&RawRequest::create(&*path, b"", 0)) {
                    Ok(reply) if reply.err == 0 => acknowledged.lock().unwrap().push(path),
                    _ => break,
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    })
}

#[test]
fn ensemble_members_can_be_added_and_removed_under_load() {
    let mut ensemble = Ensemble::start(3);
    let first = ensemble.wait_for_members(0, &[0, 1, 2]);
    assert_eq!(first, "100000000", "the first leader assigns the configuration version");
    let (addresses, stop) =
        (Arc::new(Mutex::new(ensemble.clients.clone())), Arc::new(AtomicBool::new(false)));
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let load = spawn_writer(Arc::clone(&addresses), Arc::clone(&acknowledged), Arc::clone(&stop));
    // On a busy machine, the writer could otherwise miss a whole configuration.
    let wait_for_write = || {
        let before = acknowledged.lock().unwrap().len();
        eventually("a write is acknowledged", || (acknowledged.lock().unwrap().len() > before).then_some(()));
    };
    wait_for_write();

    ensemble.configure();
    ensemble.write_file(3);
    ensemble.run(3);
    // The new server serves as a non-voting follower, and its configuration does not list it yet.
    ensemble.wait_for_members(3, &[0, 1, 2]);
    let joining = ensemble.lines[3].clone();
    ensemble.reconfigure(Some(&joining), None);
    for at in 0..4 {
        ensemble.wait_for_members(at, &[0, 1, 2, 3]);
    }

    // Remove the leader first.
    let leader = ensemble.leader();
    let mut members: Vec<_> = (0..4).collect();
    for leaving in [leader, (leader + 1) % 4] {
        wait_for_write();
        ensemble.reconfigure(None, Some(&format!("{}", leaving + 1)));
        members.retain(|at| *at != leaving);
        for at in &members {
            ensemble.wait_for_members(*at, &members);
        }
        *addresses.lock().expect("the lock is not poisoned") =
            members.iter().map(|at| ensemble.clients[*at]).collect();
        ensemble.stop(leaving);
    }

    wait_for_write();
    stop.store(true, SeqCst);
    load.join().expect("the load ends");
    let acknowledged = acknowledged.lock().unwrap();
    // Restart the two remaining members from their rewritten configuration files.
    for at in &members {
        ensemble.stop(*at);
    }
    for at in &members {
        let main = fs::read_to_string(ensemble.path(*at, "zoo.cfg")).expect("a file");
        assert!(main.contains("dynamicConfigFile=") && !main.contains("server."), "{main}");
        assert!(ensemble.path(*at, "zoo.cfg.bak").exists());
        ensemble.run(*at);
    }
    for at in &members {
        ensemble.wait_for_members(*at, &members);
        let mut client = ensemble.client(*at);
        let lost: Vec<_> = acknowledged.iter().filter(|path| !exists(&mut client, path)).collect();
        assert!(lost.is_empty(), "{lost:?} of {} are lost", acknowledged.len());
    }
}

#[test]
fn startup_fails_if_the_config_files_that_reconfig_must_update_are_not_writable() {
    let ensemble = Ensemble::configured(2);
    // A directory in place of the backup file makes the write fail, even for root.
    fs::create_dir(ensemble.path(0, "zoo.cfg.bak")).expect("a directory");
    let loaded = Config::load(&ensemble.path(0, "zoo.cfg"), &Flags::default()).expect("a configuration");
    let started = ensemble.runtime.block_on(Server::start(loaded.config));
    let error = started.expect_err("the server does not start").to_string();
    assert!(error.starts_with("reconfigEnabled=true needs to write files next to "), "{error}");
}

#[test]
fn reconfig_can_change_client_port_and_turn_member_into_observer() {
    let mut ensemble = Ensemble::start(3);
    ensemble.wait_for_members(0, &[0, 1, 2]);
    let mut kept = ensemble.client(2);
    let port = free_port().expect("a free port");
    let moved = ensemble.lines[2]
        .replace("participant", "observer")
        .replace(&format!(";127.0.0.1:{}", ensemble.clients[2]), &format!(";127.0.0.1:{port}"));
    ensemble.reconfigure(Some(&moved), None);
    let before = std::mem::replace(&mut ensemble.clients[2], port);
    ensemble.lines[2] = moved;
    ensemble.wait_for_members(2, &[0, 1, 2]);
    // The role change disconnects existing clients.
    eventually("the connection is closed", || closes(&mut kept).then_some(()));
    assert!(RawClient::connect(SocketAddr::from(([127, 0, 0, 1], before)), 5_000).is_err());
    eventually("the observer serves the new port", || {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let output = zabra_testkit::four_letter(address, "srvr", TIMEOUT).ok()?;
        output.contains("Mode: observer").then_some(())
    });
}

#[test]
fn reconfig_can_change_the_leaders_address_and_give_it_a_majority_of_the_voting_weight() {
    let mut ensemble = Ensemble::start(3);
    let all = [0, 1, 2];
    all.iter().for_each(|at| drop(ensemble.wait_for_members(*at, &all)));
    let (moves, port) = (ensemble.leader(), || free_port().expect("a free port"));
    let (id, client, quorum) = (moves + 1, ensemble.clients[moves], port());
    ensemble.lines[moves] =
        format!("server.{id}=127.0.0.2:{quorum}:{}:participant;127.0.0.1:{client}", port());
    ensemble.reconfigure(Some(&ensemble.lines[moves]), None);
    all.iter().for_each(|at| drop(ensemble.wait_for_members(*at, &all)));
    eventually("the new quorum port is open", || TcpStream::connect(("127.0.0.2", quorum)).ok());

    let list = format!("{},group.1=1:2:3,weight.{id}=3", ensemble.lines.join(","));
    let succeeds = |ensemble: &Ensemble, request: RawRequest| {
        eventually("the request succeeds", || {
            ensemble.client(moves).call(&request).ok().filter(|reply| reply.err == 0)
        });
    };
    succeeds(&ensemble, RawRequest::reconfig(None, None, Some(&list), -1));
    all.iter().filter(|at| **at != moves).for_each(|at| ensemble.stop(*at));
    succeeds(&ensemble, RawRequest::set_data("/", Some(b"alone"), -1));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reconfig_works_in_mixed_ensemble_with_zookeeper() {
    let zookeeper = ZooKeeperInstall::require();
    let mut ensemble = Ensemble::configured(3);
    // ZooKeeper has the highest id and the same history, so it becomes leader.
    ensemble.run_zookeeper(2, &zookeeper);
    ensemble.run(0);
    assert_eq!(ensemble.leader(), 2);
    ensemble.run(1);
    for at in 0..3 {
        ensemble.wait_for_members(at, &[0, 1, 2]);
    }

    // A Zabra server joins the ZooKeeper leader.
    ensemble.configure();
    ensemble.write_file(3);
    ensemble.run(3);
    ensemble.wait_for_members(3, &[0, 1, 2]);
    ensemble.zk_cli(&zookeeper, 1, ["-add", &ensemble.lines[3]]);
    for at in 0..4 {
        ensemble.wait_for_members(at, &[0, 1, 2, 3]);
    }

    let output = ensemble.zk_cli_output(&zookeeper, 0, &["config"]);
    assert!(output.contains(&ensemble.lines.join("\n")), "{output}");

    // Remove the Apache ZooKeeper server from the ensemble. It hands leadership to a Zabra server and becomes
    // a non-voting follower.
    ensemble.reconfigure(None, Some("3"));
    for at in 0..4 {
        ensemble.wait_for_members(at, &[0, 1, 3]);
    }
    let leader = ensemble.leader();
    assert_ne!(leader, 2);

    // Add the Apache ZooKeeper server back. Then remove the Zabra leader, which must hand leadership to
    // another member.
    ensemble.zk_cli(&zookeeper, leader, ["-add", &ensemble.lines[2]]);
    for at in 0..4 {
        ensemble.wait_for_members(at, &[0, 1, 2, 3]);
    }
    ensemble.reconfigure(None, Some(&format!("{}", leader + 1)));
    let left: Vec<_> = (0..4).filter(|at| *at != leader).collect();
    for at in 0..4 {
        ensemble.wait_for_members(at, &left);
    }
    assert_ne!(ensemble.leader(), leader);
    assert_eq!(call(&mut ensemble.client(2), &RawRequest::create("/after", b"", 0)).err, 0);
    for at in 0..4 {
        assert!(exists(&mut ensemble.client(at), "/after"));
    }
}
