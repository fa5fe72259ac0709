//! Tests of `zabra ensemble add`, `remove`, `replace`, `recover` and `zabra server --join` against real Zabra
//! and ZooKeeper servers, and of less common ensemble layouts.
//!
//! Test tags: serial

mod addresses;
mod archived;
mod cleanup;
mod clients;
mod deleted_files;
mod digests;
mod encoding;
mod failover;
mod growing;
pub(crate) mod helpers;
mod histories;
mod idle;
mod last_copies;
mod logs;
mod memory_limit;
mod observers;
mod oracle;
mod outdated;
mod receiving;
mod repair;
mod replaced;
mod resizing;
mod restoring;
mod rollback;
mod routines;
mod settings;
mod slow_link;
mod snapshot_zero;
mod status;
mod syncs;
mod ttl;
mod waiting;

use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use zabra_proto::{ConnectRequest, OpCode};
use zabra_testkit::{
    Body, RawClient, RawRequest, Received, ZooCfg, ZooKeeperInstall, four_letter, free_port,
    new_session_request, try_eventually, write_myid,
};
use zabra_types::Zxid;

/// A timeout that is long enough for any operation, even on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The JVM flag that defines the super user, who may reconfigure the ensemble. `SUPER_AUTH` has the matching
/// credentials.
const SUPER_DIGEST_FLAG: &str =
    "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
const SUPER_AUTH: &str = "digest:super:secret";

/// A server process with its own directory. The process is killed on drop.
struct Server {
    child: Option<Child>,
    client_port: u16,
    dir: PathBuf,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Server {
    /// Creates the server's directory and picks a client port, without starting the server.
    fn new(root: &TempDir, name: &str) -> Self {
        let dir = root.path().join(name);
        fs::create_dir(&dir).unwrap();
        Self { child: None, client_port: free_port().unwrap(), dir }
    }

    fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    fn addr(&self) -> SocketAddr {
        self.client_address().parse().unwrap()
    }

    fn config(&self) -> PathBuf {
        self.dir.join("zoo.cfg")
    }

    fn configure(&self, id: i64, lines: &str) {
        let config = ZooCfg::new().with_data_dir(&self.dir).with_ticks(1000, 10, 5).without_admin_server();
        config.with_lines(lines).write(self.config()).unwrap();
        write_myid(&self.dir, id).unwrap();
    }

    fn run(&mut self, mut command: Command) {
        let log = File::options().create(true).append(true).open(self.dir.with_extension("log")).unwrap();
        let command = command.current_dir(&self.dir).stdin(Stdio::null());
        self.child = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    fn run_zabra(&mut self, config: &Path) {
        let mut command = zabra(&["server"]);
        command.arg(config);
        self.run(command);
    }

    fn run_zookeeper(&mut self, zookeeper: &ZooKeeperInstall) {
        let mut command = zookeeper.java(128);
        command
            .arg(SUPER_DIGEST_FLAG)
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(self.config());
        self.run(command);
    }

    /// Starts this server with `--join`. It is configured only with the address of the existing server
    /// `member` and with free local ports.
    fn join(&mut self, member: &Self, options: &[&str]) {
        let mut command = self.join_command(member);
        command.args(options);
        self.run(command);
    }

    /// Returns the command that makes this server join the ensemble of `member`.
    fn join_command(&self, member: &Self) -> Command {
        let (quorum, election) = (free_port().unwrap(), free_port().unwrap());
        let mut command =
            zabra(&["server", "--join", &member.client_address(), "--port", &self.client_port.to_string()]);
        command.args(["--address", &format!("127.0.0.1:{quorum}:{election}"), "--data"]).arg(&self.dir);
        command
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn mode(&self) -> Option<String> {
        let response = four_letter(self.addr(), "srvr", TEST_TIMEOUT).ok()?;
        response.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    #[track_caller]
    fn wait_until(&self, what: &str, condition: impl FnMut() -> bool) {
        if let Err(message) = try_eventually(what, condition) {
            panic!("{message}\n{}", self.log());
        }
    }

    /// Waits until the server is serving requests.
    fn wait_serving(&self) {
        self.wait_until("the server serves", || self.mode().is_some());
    }

    fn write(&self, path: &str) {
        let reply = self.client().call(&RawRequest::create(path, b"kept", 0)).unwrap();
        assert_eq!(reply.err, 0, "{path}");
    }

    /// Waits until the creation of `path` is in this server's own transaction log. A server applies a write and
    /// replies as soon as any majority has logged the write, so its own log can be behind its replies.
    fn wait_logged(&self, path: &str) {
        // Logs are preallocated, and these tests write only a few transactions.
        const USED_BYTES: u64 = 256 * 1024;
        let contains_path = |entry: fs::DirEntry| {
            let mut start = Vec::new();
            File::open(entry.path()).unwrap().take(USED_BYTES).read_to_end(&mut start).unwrap();
            start.windows(path.len()).any(|bytes| bytes == path.as_bytes())
        };
        self.wait_until("the log contains the path", || {
            let entries = fs::read_dir(self.dir.join("version-2")).unwrap().map(Result::unwrap);
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("log.")).any(contains_path)
        });
    }

    fn has(&self, path: &str) -> bool {
        let mut client = self.client();
        assert_eq!(client.call(&RawRequest::path(OpCode::Sync, "/")).unwrap().err, 0);
        let reply = client.call(&RawRequest::read(OpCode::GetData, path, false)).unwrap();
        matches!(reply.body, Body::DataStat(..))
    }

    fn client(&self) -> RawClient {
        let begun = Instant::now();
        loop {
            match RawClient::connect(self.addr(), 10_000) {
                Ok((client, _)) => return client,
                Err(_) if begun.elapsed() < TEST_TIMEOUT => std::thread::sleep(Duration::from_millis(50)),
                Err(error) => panic!("{error}\n{}", self.log()),
            }
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default()
    }
}

fn zabra(arguments: &[&str]) -> Command {
    let mut command = Command::new(crate::zabra_bin());
    command
        .args(arguments)
        .stdin(Stdio::null())
        .env("SERVER_JVMFLAGS", SUPER_DIGEST_FLAG)
        .env("ZABRA_AUTH", SUPER_AUTH);
    command
}

fn ensemble(arguments: &[&str]) -> Output {
    let mut command = zabra(&["ensemble"]);
    command.args(arguments).output().unwrap()
}

fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Applies a membership change and returns the resulting members as JSON.
fn change(arguments: &[&str], at: &Server) -> Value {
    let output = ensemble(&[arguments, &["--yes", "--json", "-s", &at.client_address()]].concat());
    assert!(output.status.success(), "{arguments:?}: {}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the ids of the voting servers.
fn voters(at: &Server) -> Vec<i64> {
    let output = ensemble(&["plan", "--json", "-s", &at.client_address()]);
    let Ok(members) = serde_json::from_slice::<Value>(&output.stdout) else { return Vec::new() };
    ids(&members)
}

fn ids(members: &Value) -> Vec<i64> {
    let servers = members["servers"].as_array().unwrap().iter();
    servers.filter(|server| server["votes"] == true).map(|server| server["id"].as_i64().unwrap()).collect()
}

/// Configures a single-server ensemble that other servers can join.
fn first(root: &TempDir) -> Server {
    let server = Server::new(root, "first");
    let (quorum, election) = (free_port().unwrap(), free_port().unwrap());
    server.configure(
        1,
        &format!(
            "reconfigEnabled=true\nstandaloneEnabled=false\nserver.1=127.0.0.1:{quorum}:{election};{}\n",
            server.client_address()
        ),
    );
    server
}

/// Grows the ensemble from one server to three, replaces one, loses one, and shrinks it again.
fn grow_and_shrink(root: &TempDir, mut one: Server) {
    one.wait_serving();
    one.write("/before");
    let [mut two, mut three, mut four] = ["two", "three", "four"].map(|name| Server::new(root, name));
    for (id, server) in (2..).zip([&two, &three, &four]) {
        fs::write(server.dir.join("myid"), id.to_string()).unwrap();
    }
    two.join(&one, &[]);
    two.wait_until("there are two voters", || voters(&one) == [1, 2]);
    three.join(&one, &[]);
    three.wait_until("there are three voters", || voters(&one) == [1, 2, 3]);
    // A joining server without permission to reconfigure still replicates the data, and logs the command with
    // which the super user can add it.
    four.join(&two, &["--auth", "digest:super:guess"]);
    four.wait_until("the server asks to be added", || {
        four.log().contains("run as the super user: zabra ensemble add")
    });
    assert!(four.has("/before"));
    assert_eq!(voters(&one), [1, 2, 3]);
    let line = fs::read_to_string(four.dir.join("joining")).unwrap();
    assert_eq!(ids(&change(&["replace", "1", line.trim()], &two)), [2, 3, 4]);
    four.wait_until("the join ends", || !four.dir.join("joining").exists());
    one.kill();
    four.write("/after");

    let mut stranger = zabra(&[
        "ensemble",
        "remove",
        "2",
        "--yes",
        "--auth",
        "digest:super:guess",
        "-s",
        &four.client_address(),
    ]);
    let refused = stranger.output().unwrap();
    assert!(
        output_text(&refused).contains("the password is wrong, or that server has no superDigest"),
        "{}",
        output_text(&refused)
    );
    three.kill();
    let refused = ensemble(&["remove", "2", "--yes", "-s", &four.client_address()]);
    assert!(
        output_text(&refused).contains("this change would stop the ensemble") && !refused.status.success(),
        "{}",
        output_text(&refused)
    );
    assert_eq!(voters(&four), [2, 3, 4]);
    assert_eq!(ids(&change(&["remove", "3"], &four)), [2, 4]);
    assert_eq!(ids(&change(&["remove", "2"], &four)), [4]);
    two.kill();
    assert!(four.has("/before") && four.has("/after"));
    // Repeating the command changes nothing.
    assert_eq!(ids(&change(&["remove", "2"], &four)), [4]);
    // Rerunning the same `--join` command must restart the existing member, even if its `joined` marker file
    // is missing and the server named in `--join` is gone.
    let port = four.client_port;
    four.kill();
    zabra_system::file::rename(four.dir.join("joined"), four.dir.join("joining")).unwrap();
    four.join(&one, &[]);
    assert_eq!(four.client_port, port);
    four.wait_until("server 4 leads", || four.mode().as_deref() == Some("leader"));
    assert!(four.has("/after"));
    four.wait_until("the server has joined", || four.dir.join("joined").exists());
    // A server with data from another ensemble is not allowed to join.
    let mut stray = Server::new(root, "stray");
    fs::create_dir(stray.dir.join("version-2")).unwrap();
    fs::write(stray.dir.join("version-2/log.1"), "").unwrap();
    stray.join(&four, &[]);
    assert!(!stray.child.take().unwrap().wait().unwrap().success());
    assert!(stray.log().contains("move it away"), "{}", stray.log());
}

// Test tags: slow
#[test]
fn servers_can_be_added_replaced_and_removed() {
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    let config = one.config();
    one.run_zabra(&config);
    grow_and_shrink(&root, one);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zabra_servers_join_and_replace_a_zookeeper_server() {
    let zookeeper = ZooKeeperInstall::require();
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    one.run_zookeeper(&zookeeper);
    grow_and_shrink(&root, one);
}

#[test]
fn add_command_promotes_an_observer_to_voter_and_can_be_rerun_if_interrupted() {
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    let known = fs::read_to_string(one.config()).unwrap();
    let known = &known[known.find("reconfigEnabled").unwrap()..];
    one.run_zabra(&one.config());
    one.wait_serving();
    let members = || output_text(&zabra(&["shell", "-s", &one.client_address(), "config"]).output().unwrap());
    let [mut two, mut three] = ["two", "three"].map(|name| Server::new(&root, name));
    fs::write(two.dir.join("myid"), "2").unwrap();
    two.join(&one, &["--observer"]);
    two.wait_until("server 2 is an observer", || {
        members().contains("server.2=") && two.mode().as_deref() == Some("observer")
    });
    assert_eq!(ids(&change(&["promote", "2"], &one)), [1, 2]);
    two.wait_until("server 2 follows", || two.mode().as_deref() == Some("follower"));

    // Kill the command while it waits for a server that has not started yet.
    let line =
        format!("3=127.0.0.1:{}:{};{}", free_port().unwrap(), free_port().unwrap(), three.client_address());
    let mut command = Server::new(&root, "command");
    command.run(zabra(&["ensemble", "add", &line, "--yes", "-s", &one.client_address()]));
    command.wait_until("server 3 is listed", || members().contains("server.3="));
    command.kill();
    three.configure(3, &format!("{known}server.{}\n", line.replace(';', ":observer;")));
    three.run_zabra(&three.config());
    three.wait_serving();
    assert_eq!(ids(&change(&["add", &line], &one)), [1, 2, 3]);
}

#[test]
fn server_removed_while_joining_does_not_rejoin() {
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    one.run_zabra(&one.config());
    one.wait_serving();
    let mut two = Server::new(&root, "two");
    fs::write(two.dir.join("myid"), "2").unwrap();
    two.join(&one, &[]);
    two.wait_until("the server has joined", || two.dir.join("joined").exists());
    let members = || output_text(&zabra(&["shell", "-s", &one.client_address(), "config"]).output().unwrap());
    // Server 3 never catches up, because it requires SASL authentication, which the leader does not support.
    let mut three = Server::new(&root, "three");
    three.configure(3, "quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\n");
    let logins = root.path().join("jaas.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let text = format!(
        "QuorumServer {{ {module} user_a=\"b\"; }};\nQuorumLearner {{ {module} username=\"a\" password=\"b\"; }};\n"
    );
    fs::write(&logins, text).unwrap();
    let mut command = three.join_command(&one);
    command.env("SERVER_JVMFLAGS", format!("-Djava.security.auth.login.config={}", logins.display()));
    three.run(command);
    three.wait_until("the server waits to catch up", || {
        three.log().contains("waiting until server 3 has caught up with the leader")
    });
    assert!(members().contains("server.3="));
    change(&["remove", "3"], &one);
    three.wait_until("the server notices its removal", || {
        three.log().contains("server 3 was removed while joining")
    });
    let members = members();
    assert!(members.contains("server.2=") && !members.contains("server.3="), "{members}");
}

#[test]
fn interrupted_join_resumes_when_the_same_command_is_run_again() {
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    one.run_zabra(&one.config());
    one.wait_serving();
    let mut two = Server::new(&root, "two");
    let mut command = two.join_command(&one);
    // The server is added to the configuration, but then fails to write its `myid` file.
    let obstacle = two.dir.join("myid.unfinished.tmp");
    fs::create_dir(&obstacle).unwrap();
    let ended = output_text(&command.output().unwrap());
    assert!(ended.contains("joins as an observer") && ended.contains("cannot use"), "{ended}");
    fs::remove_dir(obstacle).unwrap();
    two.run(command);
    two.wait_until("there are two voters", || voters(&one).len() == 2);
}

#[test]
fn interrupted_join_restarts_if_server_never_entered_member_list() {
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    one.run_zabra(&one.config());
    one.wait_serving();
    let mut two = Server::new(&root, "two");
    // Simulate an interrupted join whose saved member line uses a port of an existing member.
    fs::write(two.dir.join("joining"), format!("server.7=127.0.0.1:{}:1\n", one.client_port)).unwrap();
    let foreign = two.dir.join("version-2");
    fs::create_dir(&foreign).unwrap();
    fs::write(foreign.join("log.1"), "").unwrap();
    two.join(&one, &[]);
    two.wait_until("the server refuses the old data", || two.log().contains("move it away"));
    two.kill();
    fs::remove_dir_all(foreign).unwrap();
    two.join(&one, &[]);
    two.wait_until("there are two voters", || voters(&one).len() == 2);
}

#[test]
fn joining_server_cannot_use_a_port_that_a_member_already_uses() {
    let root = TempDir::new().unwrap();
    let mut one = first(&root);
    one.run_zabra(&one.config());
    one.wait_serving();
    let mut two = Server::new(&root, "two");
    two.client_port = one.client_port;
    let refused = output_text(&two.join_command(&one).output().unwrap());
    assert!(refused.contains("server 1 is a member at this address"), "{refused}");
    assert!(!two.dir.join("joining").exists());
}

#[test]
fn add_command_rejects_the_client_port_of_another_server() {
    let root = TempDir::new().unwrap();
    let mut one = Server::new(&root, "one");
    let between = || format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap());
    one.configure(
        1,
        &format!(
            "reconfigEnabled=true\nstandaloneEnabled=false\nserver.1={};{}\n",
            between(),
            one.client_address()
        ),
    );
    one.run_zabra(&one.config());
    one.wait_serving();
    let line = format!("7={};{}", between(), one.client_address());
    let refused = ensemble(&["add", &line, "--yes", "--wait", "1", "-s", &one.client_address()]);
    assert!(
        output_text(&refused).contains("a server with another id is running at this address"),
        "{}",
        output_text(&refused)
    );
}

/// With reconfiguration disabled, `ensemble plan` lists the configuration changes and the restart order.
#[test]
fn static_membership_change_is_planned_as_rolling_restart() {
    let root = TempDir::new().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Server::new(&root, name));
    start_static_ensemble(&mut [&mut one, &mut two]);
    let refused = ensemble(&["add", "3=zoo3", "--yes", "-s", &one.client_address()]);
    assert!(
        output_text(&refused).contains("reconfigEnabled=true") && !refused.status.success(),
        "{}",
        output_text(&refused)
    );
    let plan = output_text(&ensemble(&["plan", "add", "3=zoo3", "-s", &one.client_address()]));
    assert!(plan.contains("server.3=zoo3:2888:3888:participant;0.0.0.0:2181"), "{plan}");
    let last = plan.lines().rfind(|line| line.contains(", then server")).unwrap();
    assert!(last.ends_with("the leader)"), "{plan}");
}

fn start_static_ensemble(servers: &mut [&mut Server]) {
    let line = |server: &Server| {
        format!("127.0.0.1:{}:{};{}", free_port().unwrap(), free_port().unwrap(), server.client_address())
    };
    let lines: String =
        (1..).zip(&*servers).map(|(id, server)| format!("server.{id}={}\n", line(server))).collect();
    for (id, server) in (1..).zip(servers.iter_mut()) {
        server.configure(id, &lines);
        let config = server.config();
        server.run_zabra(&config);
    }
    for server in servers {
        server.wait_serving();
    }
}

/// Copies a data directory written by ZooKeeper. Keeps only the oldest snapshot, so that all transaction logs
/// are needed.
fn copy_survivor_data_dir(root: &TempDir, name: &str, id: i64) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/datadir-plain/version-2");
    let dir = root.path().join(name);
    fs::create_dir_all(dir.join("version-2")).unwrap();
    fs::write(dir.join("myid"), id.to_string()).unwrap();
    for entry in fs::read_dir(source).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if !name.starts_with("snapshot.") || name == "snapshot.0" {
            fs::copy(entry.path(), dir.join("version-2").join(name)).unwrap();
        }
    }
    dir
}

#[test]
fn recover_command_chooses_the_intact_data_directory_and_never_modifies_the_original() {
    let root = TempDir::new().unwrap();
    let (whole, damaged) =
        (copy_survivor_data_dir(&root, "whole", 1), copy_survivor_data_dir(&root, "damaged", 2));
    let mut logs: Vec<_> =
        fs::read_dir(damaged.join("version-2")).unwrap().map(|entry| entry.unwrap().path()).collect();
    logs.retain(|path| path.file_name().unwrap().to_str().unwrap().starts_with("log."));
    logs.sort();
    let mut bytes = fs::read(&logs[0]).unwrap();
    // Flip a bit in the middle of the second transaction.
    let first_len = u32::from_be_bytes(bytes[24..28].try_into().unwrap()) as usize;
    bytes[16 + 12 + first_len + 1 + 12 + 20] ^= 1;
    fs::write(&logs[0], &bytes).unwrap();

    let recover = |arguments: &[&Path], options: &[&str]| {
        let mut command = zabra(&["ensemble", "recover", "--json"]);
        let output = command.args(arguments).args(options).output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let report = recover(&[&damaged, &whole], &[]);
    let survivors = report["survivors"].as_array().unwrap();
    assert_eq!(
        (&survivors[0]["state"], &survivors[0]["best"]),
        (&"damaged after that".into(), &false.into())
    );
    assert_eq!((&survivors[1]["state"], &survivors[1]["best"]), (&"whole".into(), &true.into()));

    let new = root.path().join("new");
    let options = ["--to", new.to_str().unwrap(), "--address", "127.0.0.1:1:2"];
    let report = recover(&[&damaged], &options);
    assert_eq!(report["server"]["last_zxid"], report["survivors"][0]["last_zxid"]);
    assert!(report["missing"].as_str().unwrap().contains("later transactions are lost"), "{report}");
    assert_eq!(fs::read(&logs[0]).unwrap(), bytes, "the original log must not be modified");
    assert_ne!(
        fs::read_to_string(new.join("myid")).unwrap(),
        "2\n",
        "the new server must not reuse an old id"
    );

    let refused = |place: &Path, name: &str| {
        let to = root.path().join(name);
        let mut command = zabra(&["ensemble", "recover", "--address", "127.0.0.1:1:2"]);
        let output = command.arg(place).arg("--to").arg(&to).output().unwrap();
        assert!(!output.status.success() && !to.exists(), "{}", output_text(&output));
        output_text(&output)
    };
    let again = refused(&damaged, "again");
    assert!(again.contains("was recovered into") && again.contains("Start that server"), "{again}");
    // Remove the logs, as if `dataLogDir` pointed to another directory.
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/datadir-plain/version-2");
    let first = copy_survivor_data_dir(&root, "first", 3);
    for entry in fs::read_dir(first.join("version-2")).unwrap().map(Result::unwrap) {
        if entry.file_name().to_str().unwrap().starts_with("log.") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    assert!(
        refused(&first, "empty").contains("no logs"),
        "the initial empty snapshot was accepted as the complete data"
    );
    let snapshots = root.path().join("snapshots");
    fs::create_dir_all(snapshots.join("version-2")).unwrap();
    for entry in fs::read_dir(source).unwrap().map(Result::unwrap) {
        if entry.file_name().to_str().unwrap().starts_with("snapshot.") {
            fs::copy(entry.path(), snapshots.join("version-2").join(entry.file_name())).unwrap();
        }
    }
    let alone = refused(&snapshots, "alone");
    assert!(alone.contains("there are snapshots, but no logs"), "{alone}");
}

#[test]
fn old_servers_cannot_rejoin_the_new_ensemble_after_quorum_loss_recovery() {
    lost_servers_return_after_recovery(None);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn old_zookeeper_server_cannot_rejoin_the_new_ensemble_after_quorum_loss_recovery() {
    lost_servers_return_after_recovery(Some(&ZooKeeperInstall::require()));
}

/// Tests what happens when two lost servers of a three-server ensemble come back after
/// `zabra ensemble recover` has created a new ensemble from the third. If `zookeeper` is given, one of the
/// two comes back running ZooKeeper.
fn lost_servers_return_after_recovery(zookeeper: Option<&ZooKeeperInstall>) {
    let root = TempDir::new().unwrap();
    let [mut one, mut two, mut three] = ["one", "two", "three"].map(|name| Server::new(&root, name));
    start_static_ensemble(&mut [&mut one, &mut two, &mut three]);
    one.write("/old");
    one.wait_logged("/old");
    let new = root.path().join("new");
    let recover = |one: &Server| {
        ensemble(&["recover", one.config().to_str().unwrap(), "--to", new.to_str().unwrap(), "--json"])
    };
    let refused = recover(&one);
    assert!(output_text(&refused).contains("stop it first") && !new.exists(), "{}", output_text(&refused));
    one.kill();
    two.wait_serving();
    let refused = recover(&one);
    assert!(
        output_text(&refused).contains("the ensemble is not lost") && !new.exists(),
        "{}",
        output_text(&refused)
    );
    [&mut two, &mut three].into_iter().for_each(Server::kill);

    let output = recover(&one);
    assert!(output.status.success(), "{}", output_text(&output));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["missing"].as_str().unwrap().contains("Servers 2 and 3 were a majority"), "{report}");
    assert_eq!(report["server"]["clients"].as_str(), Some(&*one.client_address()));
    assert!(report["server"]["id"].as_i64().unwrap() > 3);
    let settings = fs::read_to_string(new.join("zoo.cfg")).unwrap();
    assert!(settings.contains("tickTime=1000\n") && settings.matches("server.").count() == 1, "{settings}");
    // The old server refuses to start.
    let config = one.config();
    one.run_zabra(&config);
    assert!(!one.child.take().unwrap().wait().unwrap().success());
    assert!(one.log().contains("was recovered into"), "{}", one.log());

    // The recovered server listens on the old server's client address.
    one.run_zabra(&new.join("zoo.cfg"));
    one.wait_until("server 1 leads", || one.mode().as_deref() == Some("leader"));
    assert!(one.has("/old"));
    one.write("/new");
    let seen = four_letter(one.addr(), "srvr", TEST_TIMEOUT).unwrap();
    let seen = seen.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).unwrap().to_owned();
    let seen = Zxid::from_raw(i64::from_str_radix(&seen, 16).unwrap());

    // The two lost servers form a quorum of the old ensemble. One of them may run ZooKeeper.
    let config = two.config();
    two.run_zabra(&config);
    match zookeeper {
        Some(zookeeper) => three.run_zookeeper(zookeeper),
        None => {
            let config = three.config();
            three.run_zabra(&config);
        }
    }
    two.wait_serving();
    three.wait_serving();
    for old in [&two, &three] {
        assert!(old.has("/old") && !old.has("/new"), "the old servers must form a separate ensemble");
        let mut client = RawClient::open(old.addr()).unwrap();
        client.send_connect(&ConnectRequest { last_zxid_seen: seen, ..new_session_request(10_000) }).unwrap();
        assert_eq!(
            client.receive(TEST_TIMEOUT).unwrap(),
            Received::Closed,
            "an old server must reject a client of the new ensemble"
        );
    }
    assert!(
        one.has("/new") && one.mode().as_deref() == Some("leader"),
        "the recovered server must keep its data and stay leader"
    );
}
