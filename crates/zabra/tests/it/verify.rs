//! `zabra migrate verify`.
//!
//! Test tags: slow, serial

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use zabra_client::blocking::Client;
use zabra_client::{Acl, Perms};
use zabra_proto::OpCode;
use zabra_testkit::{
    Ensemble, EnsembleSpec, JvmOptions, Program, RawClient, RawRequest, SNAPSHOT_SESSION, ServerProcess,
    ServerSpec, SnapshotNode, ZooKeeperInstall, write_snapshot,
};
use zabra_types::KeeperError;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;
const SUPER_USER: [&str; 2] = ["--auth", "digest:super:secret"];

/// A change to one copy of a znode, with the name of the znode and the fields that must be reported for it.
type Planted = (&'static str, fn(&mut SnapshotNode), &'static str);

const PLANTED: [Planted; 16] = [
    ("data", |node| node.data = Some(b"diff".to_vec()), "data"),
    ("length", |node| node.data = Some(b"longer".to_vec()), "data dataLength"),
    ("null", |node| node.data = None, "data"),
    ("large", |node| node.data.as_mut().unwrap()[900_000] = 1, "data"),
    ("acl", |node| node.acl = Some(0), "acl"),
    ("password", |node| node.acl = Some(2), "passwords"),
    ("czxid", |node| node.stat.czxid += 1, "czxid"),
    ("mzxid", |node| node.stat.mzxid += 1, "mzxid"),
    ("pzxid", |node| node.stat.pzxid += 1, "pzxid"),
    ("ctime", |node| node.stat.ctime += 1, "ctime"),
    ("mtime", |node| node.stat.mtime += 1, "mtime"),
    ("version", |node| node.stat.version += 1, "version"),
    ("cversion", |node| node.stat.cversion += 1, "cversion"),
    ("aversion", |node| node.stat.aversion -= 1, "aversion"),
    ("owner", |node| node.stat.ephemeral_owner = SNAPSHOT_SESSION, "ephemeralOwner"),
    ("wide/n299", |node| node.path = "/wide/extra".to_owned(), "exists"),
];

fn zabra() -> Program {
    Program::Native(vec![crate::zabra_bin().into(), "server".into()])
}

fn zookeeper() -> Program {
    ZooKeeperInstall::require().program(&JvmOptions::small())
}

/// With digests, Zabra members would find and repair the planted differences by themselves.
fn spec() -> ServerSpec {
    ServerSpec::new(zabra())
        .with("DigestAuthenticationProvider.superDigest", "super:lK75jTNcA+U9vtVEw5vB51mj/w4=")
        .with("digest.enabled", "false")
        .with("forceSync", "no")
}

fn write_data(server: &ServerProcess, has_differences: bool) {
    let user = |hash| vec![Acl::new(Perms::ALL, "digest", hash)];
    let acls = [vec![Acl::world(Perms::READ)], user("ann:one"), user("ann:two")];
    let mut nodes = vec![SnapshotNode::new("/wide", ""), SnapshotNode::new("/parent", "")];
    nodes.extend((0..299).map(|number| SnapshotNode::new(format!("/wide/n{number}"), "")));
    nodes.extend((!has_differences).then(|| SnapshotNode::new("/parent/lost", "")));
    for (name, change, _) in PLANTED {
        let mut node = SnapshotNode::new(format!("/{name}"), "same");
        match name {
            "null" => node.data = Some(Vec::new()),
            "large" => node.data = Some(vec![0; 1_000_000]),
            "password" => node.acl = Some(1),
            _ => {}
        }
        if has_differences {
            change(&mut node);
        }
        nodes.push(node);
    }
    write_snapshot(&server.data_dir(), &acls, nodes).unwrap();
}

/// Starts one member per program. The planted differences, if any, are in the data of member 1.
fn start(programs: [Program; 3], has_differences: bool) -> Ensemble {
    launch(create(programs, has_differences))
}

fn create(programs: [Program; 3], has_differences: bool) -> Ensemble {
    let mut ensemble = EnsembleSpec::new(spec(), 3).create().unwrap();
    for (member, program) in ensemble.members_mut().zip(programs) {
        member.set_program(program);
        write_data(member.server(), has_differences && member.id() == 1);
    }
    ensemble
}

fn launch(mut ensemble: Ensemble) -> Ensemble {
    // A member that joins a running ensemble may get the leader's snapshot, which would erase the differences.
    [1, 3].into_iter().for_each(|id| ensemble.server_mut(id).spawn().unwrap());
    ensemble.wait_serving().unwrap();
    ensemble.start().unwrap();
    ensemble
}

fn addresses(ensemble: &Ensemble) -> String {
    ensemble.members().map(|member| member.server().addr().to_string()).collect::<Vec<_>>().join(",")
}

fn connect(server: &ServerProcess) -> Client {
    Client::builder().auth("digest", "super:secret").connect_blocking(&server.addr().to_string()).unwrap()
}

/// Returns the exit code, and standard output followed by standard error.
fn run(words: &[&str]) -> (i32, String) {
    let output = Command::new(crate::zabra_bin()).args(words).stdin(Stdio::null()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn verify(words: &[&str]) -> (i32, String) {
    // A member reports a problem if this machine's disk is nearly full.
    run(&[&["migrate", "verify", "--ignore-problems"], words].concat())
}

#[track_caller]
fn verify_as_super_user(words: &[&str]) -> (i32, Value) {
    let (code, text) = verify(&[words, &SUPER_USER, &["--json"]].concat());
    (code, serde_json::from_str(text.lines().next().unwrap()).expect(&text))
}

/// Returns the sorted names of the differing fields, by path.
fn differences(report: &Value) -> BTreeMap<String, String> {
    let entry = |entry: &Value| {
        let mut fields: Vec<_> = entry["fields"].as_object().unwrap().keys().cloned().collect();
        fields.sort();
        (entry["path"].as_str().unwrap().to_owned(), fields.join(" "))
    };
    report["different"]["paths"].as_array().unwrap().iter().map(entry).collect()
}

fn planted_differences() -> BTreeMap<String, String> {
    let others = [("wide/extra", "exists"), ("parent/lost", "exists"), ("parent", "cversion numChildren")];
    let all = PLANTED.iter().map(|(name, _, fields)| (*name, *fields)).chain(others);
    all.map(|(name, fields)| (format!("/{name}"), fields.to_owned())).collect()
}

/// Runs `action` while a client on each member keeps making every kind of write below `/load`.
fn under_load<T>(ensemble: &Ensemble, action: impl FnOnce() -> T) -> T {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    // The Rust client's create request needs ZooKeeper 3.5.
    let open = |server: &ServerProcess| RawClient::connect(server.addr(), 20_000).unwrap().0;
    let create = |session: &mut RawClient, path: &str, flags| {
        session.call(&RawRequest::create(path, b"new", flags)).unwrap();
    };
    let (stop, first) = (AtomicBool::new(false), connect(ensemble.server(1)));
    create(&mut open(ensemble.server(1)), "/load", 0);
    let write = |server: &ServerProcess| {
        let (client, mut creator) = (connect(server), open(server));
        for round in (0..100_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let path = |offset: i32| format!("/load/n{}", (round * 7 + offset) % 23);
            let acl = [Acl::world(if round % 2 == 0 { Perms::ALL } else { Perms::READ })];
            // Some of these fail, because all clients use the same paths.
            drop((client.set(path(1), round.to_string()).send(), client.set_acl(path(2), acl).send()));
            drop((client.delete(path(5)).send(), client.set("/load", round.to_string()).send()));
            drop(client.transaction().delete(format!("{}/child", path(4)), -1).delete(path(4), -1).commit());
            create(&mut creator, &path(0), 0);
            create(&mut creator, &format!("{}/child", path(3)), EPHEMERAL);
            client.set("/load", "").wait().unwrap();
            if round % 16 == 0 {
                let mut brief = open(server);
                create(&mut brief, "/load/lock-", EPHEMERAL | SEQUENTIAL);
                // A server may close the connection before it has sent the reply.
                let _ = brief.call(&RawRequest::bare(OpCode::CloseSession));
            }
        }
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for member in ensemble.members() {
            scope.spawn(|| write(member.server()));
        }
        first.sync("/").wait().unwrap();
        let version = || first.get("/load").wait().unwrap().1.version;
        let before = version();
        let result = action();
        assert!(version() > before, "the clients did not write");
        result
    })
}

/// Checks that exactly the planted differences are found, and none that the writes explain.
fn check_planted_under_load(programs: [Program; 3]) {
    let ensemble = start(programs, true);
    let version = |id| connect(ensemble.server(id)).get("/version").wait().unwrap().1.version;
    assert_eq!([1, 2, 3].map(version), [1, 0, 0], "the differences were not planted");
    under_load(&ensemble, || {
        for _ in 0..zabra_testkit::rounds(3) {
            let (code, report) = verify_as_super_user(&[&addresses(&ensemble)]);
            assert_eq!((code, differences(&report)), (1, planted_differences()), "{report}");
            assert_eq!((&report["next"], &report["unreadable"]["count"]), (&Value::Null, &json!(0)));
        }
    });
    let (_, text) = verify(&[&addresses(&ensemble)]);
    let odd = ensemble.server(1).addr();
    assert!(
        text.contains("differs: /version\n    version: ") && text.contains(&format!("1 on {odd}")),
        "{text}"
    );
    assert!(text.contains("Do not replace a server: the members' data differs."), "{text}");
}

#[test]
fn exactly_the_planted_differences_are_found_while_clients_write() {
    check_planted_under_load([zabra(), zabra(), zabra()]);
}

/// Checks that the planted differences are found although members 1 and 3 reject most `multiRead` requests.
fn check_planted_with_multi_read_limits(programs: [Program; 3]) {
    let mut ensemble = create(programs, true);
    ensemble.server_mut(1).spec_mut().config.set("multiRead.maxOps", 10);
    ensemble.server_mut(3).spec_mut().config.set("multiRead.maxResponseBytes", 1);
    let ensemble = launch(ensemble);
    for id in [1, 3] {
        let client = connect(ensemble.server(id));
        let reads = (0..11).fold(client.read_many(), |all, _| all.get("/data"));
        assert_eq!(reads.wait().unwrap_err().keeper(), Some(KeeperError::BadArguments));
    }
    let (code, report) = verify_as_super_user(&[&addresses(&ensemble)]);
    assert_eq!((code, differences(&report)), (1, planted_differences()), "{report}");
}

#[test]
fn members_with_low_multi_read_limits_are_compared() {
    check_planted_with_multi_read_limits([zabra(), zabra(), zabra()]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_members_with_low_multi_read_limits_are_compared() {
    check_planted_with_multi_read_limits([zookeeper(), zabra(), zookeeper()]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn differences_in_a_zookeeper_member_are_found_while_clients_write() {
    check_planted_under_load([zookeeper(), zabra(), zookeeper()]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn next_server_is_named_until_no_zookeeper_is_left() {
    let mut ensemble = start([zookeeper(), zookeeper(), zookeeper()], false);
    for left in [3, 2, 1] {
        let (code, report) = verify_as_super_user(&[&addresses(&ensemble)]);
        assert_eq!(code, 0, "{report}");
        let next = u8::try_from(report["next"]["id"].as_u64().unwrap()).unwrap();
        assert!(left == 1 || ensemble.leader() != Some(next), "{report}");
        ensemble.server_mut(next).kill().unwrap();
        ensemble.member_mut(next).set_program(zabra());
        ensemble.start().unwrap();
    }
    let (code, text) = verify(&[&addresses(&ensemble), SUPER_USER[0], SUPER_USER[1]]);
    assert!(code == 0 && text.contains("All servers run Zabra."), "{text}");
}

#[test]
fn verdict_depends_on_access_and_on_all_members() {
    let mut ensemble = start([zabra(), zabra(), zabra()], false);
    let (all, leader) = (addresses(&ensemble), ensemble.wait_leader().unwrap());
    let (code, report) = verify_as_super_user(&[&all, "--rollback"]);
    assert_eq!((code, &report["znodes"]), (0, &json!(321)), "{report}");
    let next = u8::try_from(report["next"]["id"].as_u64().unwrap()).unwrap();
    assert_ne!(next, leader);
    assert_eq!(report["next"]["server"], ensemble.server(next).addr().to_string());

    let (code, text) = verify(&[&all]);
    assert!(code == 5 && text.contains("not allowed to read: /password (data, ACL"), "{text}");
    assert!(text.contains("321 of about 323 znodes on 3 servers: no differences in the readable"), "{text}");

    assert!(text.contains("authenticate as the super user"), "{text}");
    let (code, text) = verify(&[&all, "--rollback", "--auth", "digest:super:wrong"]);
    assert!(code == 5 && text.contains("password is wrong") && !text.contains("Next"), "{text}");
    let (code, text) = verify(&[&all, "--rollback", "--allow-unreadable"]);
    assert!(code == 0 && text.contains("Next: replace"), "{text}");

    // The members share a host, so one address does not reveal the others.
    let config = ensemble.server(1).home().join("zoo.cfg");
    let (code, text) = verify(&[config.to_str().unwrap()]);
    assert!(code == 1 && text.contains("no working address for server 2, server 3"), "{text}");

    ensemble.server_mut(next).kill().unwrap();
    let (code, text) = verify(&[&all, "--rollback"]);
    assert!(code == 1 && text.contains("on 2 servers: no differences") && text.contains("(down)"), "{text}");
    let (code, text) = run(&["migrate", "wait", &all, "--timeout", "0"]);
    assert!(code == 1 && text.contains(&format!("{}: down", ensemble.server(next).addr())), "{text}");
}

/// Starts the members without the test rig's wait, which expects every member to serve clients.
fn start_and_wait(ensemble: &mut Ensemble) {
    for member in ensemble.members_mut().filter(|member| member.server().pid().is_none()) {
        member.server_mut().spawn().unwrap();
    }
    let (code, text) = run(&["migrate", "wait", &addresses(ensemble), "--timeout", "60", "--hidden-leader"]);
    assert_eq!(code, 0, "{text}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn leader_that_serves_no_clients_is_replaced_last() {
    let mut ensemble = EnsembleSpec::new(spec().with("leaderServes", "no"), 3).create().unwrap();
    ensemble.members_mut().for_each(|member| member.set_program(zookeeper()));
    start_and_wait(&mut ensemble);
    let (all, pid) = (addresses(&ensemble), ensemble.server(1).pid().unwrap().to_string());
    let (code, text) = run(&["migrate", "check", "--pid", &pid, "--members", &all]);
    assert!(code == 0 && text.contains("leaderServes=no"), "{text}");
    assert_eq!(verify_as_super_user(&[&all]).0, 1);
    for left in [3, 2, 1] {
        let (code, report) = verify_as_super_user(&[&all, "--hidden-leader"]);
        assert_eq!(code, 0, "{report}");
        let next = u8::try_from(report["next"]["id"].as_u64().unwrap()).unwrap();
        assert_eq!(ensemble.server(next).mode().as_deref() == Some("follower"), left > 1, "{report}");
        ensemble.server_mut(next).kill().unwrap();
        ensemble.member_mut(next).set_program(zabra());
        start_and_wait(&mut ensemble);
    }
    let (code, text) = verify(&[&all, "--hidden-leader", SUPER_USER[0], SUPER_USER[1]]);
    assert!(code == 0 && text.contains("not compared") && text.contains("All servers run Zabra."), "{text}");
}

#[test]
fn standalone_server_is_compared_with_a_backup_except_for_later_writes() {
    let (mut original, mut server) = (spec().create().unwrap(), spec().create().unwrap());
    write_data(&original, false);
    write_data(&server, true);
    original.start().unwrap();
    server.start().unwrap();
    let config = |server: &ServerProcess| server.home().join("zoo.cfg").display().to_string();
    let (address, file) =
        (server.addr().to_string(), original.home().join("zk.backup").display().to_string());
    let (code, text) = run(&["backup", &file, "--from", &config(&original)]);
    assert_eq!(code, 0, "{text}");
    let (code, text) = verify(&[&address]);
    assert!(code == 2 && text.contains("pass --backup FILE"), "{text}");
    let (code, report) = verify_as_super_user(&[&address, "--backup", &file]);
    assert_eq!((code, differences(&report)), (1, planted_differences()), "{report}");

    let config = config(&server);
    assert_eq!(run(&["backup", &file, "--from", &config]).0, 0);
    let client = connect(&server);
    client.set("/data", "later").wait().unwrap();
    client.set_acl("/acl", [Acl::world(Perms::ALL)]).wait().unwrap();
    client.delete("/wide/n1").wait().unwrap();
    client.create("/parent/new", "").wait().unwrap();
    let (code, report) = verify_as_super_user(&[&config, "--backup", &file]);
    assert_eq!((code, &report["changing"]["count"]), (0, &json!(6)), "{report}");
    assert_eq!(report["gone"]["paths"], json!([{ "path": "/wide/n1", "descendants": 0 }]));
}
