//! Tests of `zabra migrate shadow`. Most scenarios run against both Zabra and ZooKeeper ensembles.
//!
//! Test tags: slow, serial

use std::fs;
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use zabra_client::RetryPolicy;
use zabra_client::blocking::Client;
use zabra_proto::OpCode;
use zabra_testkit::{
    Ensemble, EnsembleSpec, JvmOptions, Program, RawClient, RawRequest, ServerSpec, Shape, ZooKeeperInstall,
    eventually, four_letter, signal,
};

type Hook = Arc<dyn Fn(&mut [u8]) + Send + Sync>;

const TIMEOUT: Duration = Duration::from_secs(90);

fn zabra() -> EnsembleSpec {
    let program = Program::Native(vec![crate::zabra_bin().into(), "server".into()]);
    EnsembleSpec::new(ServerSpec::new(program), 3)
}

fn zookeeper(install: &ZooKeeperInstall) -> EnsembleSpec {
    EnsembleSpec::new(ServerSpec::new(install.program(&JvmOptions::small())), 3)
}

fn connect(ensemble: &Ensemble) -> Client {
    let servers: Vec<_> = ensemble.members().map(|member| member.server().addr().to_string()).collect();
    Client::builder()
        .retry(RetryPolicy::forever(Duration::from_millis(50)).within(TIMEOUT))
        .session_timeout(Duration::from_secs(20))
        .connect_within(TIMEOUT)
        .connect_blocking(&servers.join(","))
        .unwrap()
}

/// Writes so many transactions that a leader sends a new observer a snapshot.
fn fill(ensemble: &Ensemble) {
    // The Rust client's `create` needs ZooKeeper 3.5.
    let (mut client, _) = RawClient::connect(ensemble.server(1).addr(), 20_000).unwrap();
    let creates: Vec<_> = (0..600).map(|n| RawRequest::create(&format!("/{n}"), &[b'A'; 64], 0)).collect();
    client.send_all((1..).zip(&creates)).unwrap();
    for _ in &creates {
        assert_eq!(client.receive_reply(Shape::of(OpCode::Create.code())).unwrap().err, 0);
    }
}

fn learners(ensemble: &Ensemble) -> u64 {
    let text = four_letter(ensemble.server(ensemble.wait_leader().unwrap()).addr(), "mntr", TIMEOUT).unwrap();
    let count =
        |line: &str| line.strip_prefix("zk_learners\t").or(line.strip_prefix("zk_followers\t"))?.parse().ok();
    text.lines().find_map(count).unwrap()
}

/// Forwards connections to a quorum port, and passes each chunk from the leader through `hook`.
fn relay(port: u16, hook: Hook) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    let copy = |mut from: TcpStream, mut to: TcpStream, hook: Hook| {
        thread::spawn(move || {
            let mut chunk = [0; 1024];
            while let Ok(len @ 1..) = from.read(&mut chunk) {
                hook(&mut chunk[..len]);
                if to.write_all(&chunk[..len]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        })
    };
    thread::spawn(move || {
        for shadow in listener.incoming().flatten() {
            let Ok(leader) = TcpStream::connect(("127.0.0.1", port)) else { continue };
            copy(shadow.try_clone().unwrap(), leader.try_clone().unwrap(), Arc::new(|_| {}));
            copy(leader, shadow, Arc::clone(&hook));
        }
    });
    own
}

/// A host for the shadow: a directory for the scratch directory, and one for a copy of `zoo.cfg`.
struct Host {
    scratch: TempDir,
    home: TempDir,
}

impl Host {
    fn new() -> Self {
        Self { scratch: TempDir::new().unwrap(), home: TempDir::new().unwrap() }
    }

    /// Writes a `zoo.cfg` whose data directory does not exist. `quorum_port` maps each member's quorum port.
    fn copy_config(&self, ensemble: &Ensemble, lines: &str, quorum_port: impl Fn(u16) -> u16) -> PathBuf {
        let servers = ensemble.members().map(|member| {
            let address = member.address(quorum_port(member.quorum_port()), member.election_port());
            format!("server.{}={address};{}\n", member.id(), member.server().addr())
        });
        self.write_config(&(servers.collect::<String>() + lines))
    }

    fn write_config(&self, lines: &str) -> PathBuf {
        let (file, data) = (self.home.path().join("zoo.cfg"), self.home.path().join("data"));
        let text = format!("tickTime=1000\ninitLimit=10\nsyncLimit=5\ndataDir={}\n{lines}", data.display());
        fs::write(&file, text).unwrap();
        file
    }

    fn command(&self, config: &Path, options: &[&str]) -> Command {
        let mut command = Command::new(crate::zabra_bin());
        command.args(["migrate", "shadow"]).arg(config).args(options).env("TMPDIR", self.scratch.path());
        command.stdin(Stdio::null());
        command
    }

    fn start(&self, config: &Path, options: &[&str]) -> Shadow {
        Shadow::spawn(&mut self.command(config, options))
    }

    fn has_scratch(&self) -> bool {
        fs::read_dir(self.scratch.path()).unwrap().next().is_some()
    }

    fn assert_clean(&self) {
        assert!(!self.has_scratch() && !self.home.path().join("data").exists());
    }
}

struct Shadow {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Shadow {
    fn spawn(command: &mut Command) -> Self {
        let mut child = command.arg("--json").stdout(Stdio::piped()).spawn().unwrap();
        Self { lines: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// Returns the first event for which `is_wanted` is true.
    fn wait_for(&mut self, mut is_wanted: impl FnMut(&Value) -> bool) -> Value {
        let start = Instant::now();
        loop {
            let event: Value = serde_json::from_str(&self.lines.next().unwrap().unwrap()).unwrap();
            if is_wanted(&event) {
                return event;
            }
            assert!(event["event"] != "result" && start.elapsed() < TIMEOUT, "{event}");
        }
    }

    fn wait_following(&mut self, leader: u8) -> Value {
        self.wait_for(|event| event["state"] == "following" && event["leader"] == leader)
    }

    /// Writes through `client`, and waits until the shadow has stored the write.
    fn wait_for_write(&mut self, client: &Client, path: &str) {
        let written = client.set(path, "new").idempotent().wait().unwrap().mzxid;
        let zxid = |event: &Value| i64::from_str_radix(event["zxid"].as_str()?.strip_prefix("0x")?, 16).ok();
        self.wait_for(|event| zxid(event) >= Some(written));
    }

    fn signal(&self, name: &str) {
        signal(self.child.id(), name).unwrap();
    }

    fn result(&mut self) -> Value {
        let result = self.wait_for(|event| event["event"] == "result");
        assert_eq!(result["exit_code"], self.child.wait().unwrap().code().unwrap());
        result
    }
}

impl Drop for Shadow {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a shadow across a leader change, and returns its result.
fn follow_two_leaders(ensemble: &mut Ensemble) -> Value {
    let (client, host) = (connect(ensemble), Host::new());
    fill(ensemble);
    let session = client.session_id();
    let epoch = || client.set("/1", "").idempotent().wait().unwrap().mzxid >> 32;
    let (first, first_epoch) = (ensemble.wait_leader().unwrap(), epoch());
    let mut shadow = host.start(&host.copy_config(ensemble, "", |port| port), &[]);
    assert!(shadow.wait_for(|event| event["event"] == "plan")["znodes"].as_u64() > Some(600));
    shadow.wait_following(first);
    let (mut abandoned, _) = RawClient::connect(ensemble.server(first).addr(), 2000).unwrap();
    assert_eq!(abandoned.call(&RawRequest::create("/ephemeral", b"", 1)).unwrap().err, 0);
    drop(abandoned);
    shadow.wait_for_write(&client, "/0");
    eventually("an abandoned session expires", || client.exists("/ephemeral").wait().unwrap().is_none());
    assert_eq!((learners(ensemble), epoch()), (3, first_epoch), "the shadow must not cause an election");

    ensemble.server_mut(first).kill().unwrap();
    shadow.wait_following(ensemble.wait_leader().unwrap());
    shadow.wait_for_write(&client, "/0");
    shadow.signal("TERM");
    let result = shadow.result();
    assert_eq!((&result["exit_code"], &result["leader_changes"]), (&0.into(), &1.into()), "{result}");
    host.assert_clean();
    eventually("the leader has no observer", || learners(ensemble) == 1);
    assert_eq!(client.session_id(), session);
    result
}

/// Changes a byte of the snapshot on its way, and checks that the first transaction reveals it.
fn find_planted_mismatch(ensemble: &Ensemble) {
    let (client, host) = (connect(ensemble), Host::new());
    client.create("/planted", [b'P'; 64]).wait().unwrap();
    let plant: Hook = Arc::new(|chunk| {
        if let Some(at) = chunk.windows(16).position(|window| window == [b'P'; 16]) {
            chunk[at] = b'Q';
        }
    });
    let mut shadow = host.start(&host.copy_config(ensemble, "", |port| relay(port, Arc::clone(&plant))), &[]);
    shadow.wait_following(ensemble.wait_leader().unwrap());
    let zxid = client.set("/0", "").wait().unwrap().mzxid;
    let event = shadow.wait_for(|event| event["digest"]["verdict"] == "differs");
    assert_eq!(event["digest"]["first_mismatch"], format!("{zxid:#x}"));
    shadow.signal("TERM");
    assert_eq!(shadow.result()["exit_code"], 1);
    host.assert_clean();
}

/// Slows the link to 10 KB/s, during the snapshot or after it, while a client writes faster than that.
fn fall_behind(ensemble: &Ensemble, during_snapshot: bool) {
    let (client, host) = (connect(ensemble), Host::new());
    let is_slow = Arc::new(AtomicBool::new(during_snapshot));
    let slow = Arc::clone(&is_slow);
    let throttle: Hook =
        Arc::new(move |_| thread::sleep(Duration::from_millis(100) * u32::from(slow.load(Relaxed))));
    let config = host.copy_config(ensemble, "", |port| relay(port, Arc::clone(&throttle)));
    let mut shadow = host.start(&config, &["--max-lag", if during_snapshot { "1" } else { "2" }]);
    if !during_snapshot {
        shadow.wait_following(ensemble.wait_leader().unwrap());
        is_slow.store(true, Relaxed);
    }
    eventually("the shadow leaves", || {
        client.set("/0", [0; 10_000]).wait().unwrap();
        shadow.child.try_wait().unwrap().is_some()
    });
    let result = shadow.result();
    assert_eq!((&result["ending"], &result["exit_code"]), (&"behind".into(), &6.into()), "{result}");
    assert_eq!(result["followed_seconds"].is_null(), during_snapshot);
    host.assert_clean();
    eventually("the leader has no observer", || learners(ensemble) == 2);
}

#[test]
fn shadow_follows_across_a_leader_change() {
    let result = follow_two_leaders(&mut zabra().start().unwrap());
    assert_eq!(result["digest"]["verdict"], "matches");
}

#[test]
fn shadow_reports_a_mismatch_and_leaves_when_it_is_behind() {
    let ensemble = zabra().with("forceSnapshotSync", "true").start().unwrap();
    fill(&ensemble);
    find_planted_mismatch(&ensemble);
    fall_behind(&ensemble, true);
}

#[test]
fn suspended_killed_or_blocked_shadow_leaves_nothing_behind() {
    let (ensemble, host) = (zabra().start().unwrap(), Host::new());
    let (leader, config) = (ensemble.wait_leader().unwrap(), ensemble.server(1).home().join("zoo.cfg"));
    let start = || {
        let mut shadow = host.start(&config, &[]);
        shadow.wait_following(leader);
        shadow
    };
    let mut suspended = start();
    suspended.signal("TSTP");
    assert_eq!(suspended.result()["ending"], "stopped");
    host.assert_clean();

    let mut stopped = start();
    stopped.signal("STOP");
    start().signal("KILL");

    let (mut reader, mut full) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[b'\n'; 512]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let other = Host::new();
    let mut blocked = Shadow::spawn(
        other.command(&config, &["--for", "1"]).env("ZABRA_LOG", "debug").stderr(OwnedFd::from(full)),
    );
    eventually("the blocked shadow starts", || other.has_scratch());
    eventually("the blocked shadow leaves", || !other.has_scratch());
    thread::spawn(move || reader.read_to_end(&mut Vec::new()));
    assert_eq!(blocked.result()["ending"], "finished");

    eventually("the watchdogs have cleaned up", || !host.has_scratch());
    assert_eq!(stopped.child.wait().unwrap().signal(), Some(9));
    eventually("the leader has no observer", || learners(&ensemble) == 2);
}

#[test]
fn shadow_refuses_what_it_cannot_do_safely() {
    let host = Host::new();
    let refusal = |lines: &str, options: &[&str]| {
        let output = host.command(&host.write_config(lines), options).output().unwrap();
        assert!(!host.has_scratch());
        format!("{} {}", output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr))
    };
    let member = |version: &str, znodes: u64| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let srvr =
            format!("Zookeeper version: {version}-abc, built on 2020\nMode: leader\nNode count: {znodes}\n");
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let _ = stream.read_exact(&mut [0; 4]).and_then(|()| stream.write_all(srvr.as_bytes()));
            }
        });
        let ports = zabra_testkit::free_ports(2).unwrap().start;
        format!("standaloneEnabled=false\nserver.1=127.0.0.1:{ports}:{};{address}\n", ports + 1)
    };
    let data = host.home.path().join("data");
    fs::create_dir(&data).unwrap();
    for (lines, options, code, text) in [
        ("clientPort=2181".to_owned(), &[][..], 2, "standalone"),
        (member("3.4.12", 5), &[], 2, "ZOOKEEPER-2959"),
        (member("3.9.5", 1 << 40), &[], 6, "too little memory"),
        (member("3.9.5", 5), &["--scratch", data.to_str().unwrap()], 2, "member's data directory"),
        (member("3.9.5", 5), &["--scratch", "/no/such/place"], 2, "--scratch"),
        (
            member("3.9.5", 5) + "sslQuorum=true\nssl.quorum.keyStore.location=/no/key.pem",
            &[],
            2,
            "/no/key.pem",
        ),
        (member("3.9.5", 5) + "quorum.auth.enableSasl=true", &[], 2, "JAAS"),
        (member("3.9.5", 5), &["--dry-run"], 0, ""),
    ] {
        let found = refusal(&lines, options);
        assert!(found.starts_with(&format!("{code} ")) && found.contains(text), "{lines}: {found}");
    }
    assert_eq!(fs::read_dir(data).unwrap().count(), 0);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn shadow_of_zookeeper_compares_digests() {
    let mut ensemble = zookeeper(&ZooKeeperInstall::require()).start().unwrap();
    assert_eq!(follow_two_leaders(&mut ensemble)["digest"]["verdict"], "matches");
    ensemble.start().unwrap();
    find_planted_mismatch(&ensemble);
    fall_behind(&ensemble, true);
    fall_behind(&ensemble, false);
}

#[test]
#[ignore = "needs ZooKeeper 3.4.14 and 3.5.10"]
fn shadow_of_zookeeper_before_3_6_compares_no_digests() {
    for release in ["3.4.14", "3.5.10"] {
        let mut ensemble = zookeeper(&ZooKeeperInstall::find_release(release).unwrap()).start().unwrap();
        let digest = &follow_two_leaders(&mut ensemble)["digest"];
        assert!(
            digest["verdict"] == "not compared" && digest["reason"].to_string().contains("3.6"),
            "{digest}"
        );
        ensemble.start().unwrap();
        fall_behind(&ensemble, false);
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn shadow_of_zookeeper_uses_quorum_tls_and_sasl() {
    let host = Host::new();
    let jaas = |name: &str, password: &str| {
        let (file, module) =
            (host.home.path().join(name), "org.apache.zookeeper.server.auth.DigestLoginModule required");
        let sections = format!(
            "QuorumServer {{ {module} user_servers=\"secret\"; }};\n\
             QuorumLearner {{ {module} username=\"servers\" password=\"{password}\"; }};\n"
        );
        fs::write(&file, sections).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../tls/tests/fixtures");
    let (key, trusted) = (format!("{fixtures}/stores/plain.pem"), format!("{fixtures}/certificates/ca.pem"));
    let settings = [
        ("sslQuorum", "true"),
        ("ssl.quorum.keyStore.location", &key),
        ("ssl.quorum.trustStore.location", &trusted),
        ("quorum.auth.enableSasl", "true"),
        ("quorum.auth.learnerRequireSasl", "true"),
        ("quorum.auth.serverRequireSasl", "true"),
    ];
    let spec = zookeeper(&ZooKeeperInstall::require())
        .with_property("java.security.auth.login.config", &jaas("right", "secret"))
        .with_property("zookeeper.fips-mode", "false");
    let ensemble = settings.iter().fold(spec, |spec, (key, value)| spec.with(key, value)).start().unwrap();
    let client = connect(&ensemble);
    client.create("/0", "").wait().unwrap();

    let lines: String = settings.iter().flat_map(|(key, value)| [key, "=", value, "\n"]).collect();
    let mut command = host.command(&host.copy_config(&ensemble, &lines, |port| port), &[]);
    let flags =
        format!("-Djava.security.auth.login.config={} -Dzookeeper.fips-mode=false", jaas("wrong", "guess"));
    let mut rejected = Shadow::spawn(command.env("SERVER_JVMFLAGS", flags));

    // The JAAS file is named only on the running server's command line.
    let mut shadow = host.start(&ensemble.server(1).home().join("zoo.cfg"), &[]);
    shadow.wait_following(ensemble.wait_leader().unwrap());
    shadow.wait_for_write(&client, "/0");
    shadow.signal("TERM");
    assert_eq!(shadow.result()["digest"]["verdict"], "matches");

    let result = rejected.result();
    assert!(
        result["exit_code"] == 5 && result["error"].to_string().contains("refused our login"),
        "{result}"
    );
    assert!(!result["error"].to_string().contains("forceSync"), "{result}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn shadow_of_zookeeper_leaves_when_a_reconfig_takes_its_id() {
    let spec = zookeeper(&ZooKeeperInstall::require()).with("reconfigEnabled", "true").with("skipACL", "yes");
    let (ensemble, host) = (spec.start().unwrap(), Host::new());
    let mut shadow = host.start(&ensemble.server(1).home().join("zoo.cfg"), &[]);
    let id = shadow.wait_for(|event| event["event"] == "plan")["id"].clone();
    let leader = ensemble.wait_leader().unwrap();
    shadow.wait_following(leader);
    let port = zabra_testkit::free_ports(3).unwrap().start;
    let line = format!("server.{id}=127.0.0.1:{port}:{}:observer;127.0.0.1:{}", port + 1, port + 2);
    let words = ["shell", "-server", &ensemble.server(leader).addr().to_string(), "reconfig", "-add", &line];
    let added = Command::new(crate::zabra_bin()).args(words).stdin(Stdio::null()).output().unwrap();
    assert!(added.status.success(), "{added:?}");
    assert_eq!(shadow.result()["ending"], "reconfigured");
    host.assert_clean();
}
