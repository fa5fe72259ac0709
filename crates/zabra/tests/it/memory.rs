//! Servers with a memory limit.
//!
//! Test tags: slow

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use zabra_proto::{ConnectRequest, OpCode};
use zabra_testkit::{
    Blob, Connected, EnsembleSpec, Program, Proxy, RawClient, RawRequest, Received, ServerProcess,
    ServerSpec, Shape, WatchLists, eventually, four_letter, new_session_request, try_eventually,
};
use zabra_types::{KeeperError, SessionId};

const TIMEOUT: Duration = Duration::from_secs(40);
const REFUSED: i32 = KeeperError::RuntimeInconsistency.code();
const LIMIT: usize = 96 << 20;
const ZNODE_LEN: usize = 100_000;

fn spec() -> ServerSpec {
    let spec = ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]));
    spec.with("4lw.commands.whitelist", "*").with("forceSync", "no")
}

fn client(server: &ServerProcess) -> RawClient {
    RawClient::connect(server.addr(), 40_000).unwrap().0
}

fn err(zk: &mut RawClient, request: &RawRequest) -> i32 {
    zk.call(request).unwrap().err
}

fn metric(server: &ServerProcess, name: &str) -> Option<usize> {
    let page = four_letter(server.addr(), "mntr", TIMEOUT).ok()?;
    page.lines().find_map(|line| line.strip_prefix(&format!("zk_{name}\t"))?.parse().ok())
}

#[track_caller]
fn wait_until(server: &ServerProcess, what: &str, is_done: impl Fn() -> bool) {
    if let Err(message) = try_eventually(what, is_done) {
        panic!("{message}\n{}", server.log_tail(20));
    }
}

#[track_caller]
fn wait_for_metric(server: &ServerProcess, name: &str, value: Option<usize>) {
    wait_until(server, &format!("{name} is {value:?}"), || metric(server, name) == value);
}

/// Returns the server's resident memory in bytes, without mapped files.
fn resident(server: &ServerProcess) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid().unwrap())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    kib.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

/// Creates znodes of 4 kB, which are too small for an allocator to map each one separately.
fn fill(zk: &mut RawClient, len: usize) {
    for batch in 0..len / 400_000 {
        let create = |index| RawRequest::create(&format!("/s{batch}-{index}"), &[7; 4000], 0);
        (0..100).for_each(|index| _ = zk.send(&create(index)).unwrap());
        (0..100).for_each(|_| assert_eq!(zk.receive_reply(Shape::Path).unwrap().err, 0));
    }
}

fn watched_path(index: usize) -> String {
    format!("/{index}{}", "w".repeat(ZNODE_LEN))
}

/// Sets watches on long paths until one is refused, and returns their number.
fn watch_until_refused(zk: &mut RawClient, first: usize) -> usize {
    let mut is_refused =
        |index| err(zk, &RawRequest::read(OpCode::Exists, &watched_path(index), true)) == REFUSED;
    (first..first + LIMIT / ZNODE_LEN).position(&mut is_refused).expect("no watch was refused")
}

/// Sends a connect request from an address that the server takes for another host. Returns `None` if the server
/// closes the connection.
fn connect_remotely(server: &ServerProcess, request: &ConnectRequest<'_>) -> Option<(RawClient, Connected)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let stream = runtime.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
        socket.connect(server.addr()).await.unwrap().into_std().unwrap()
    });
    stream.set_nonblocking(false).unwrap();
    let mut zk = RawClient::over(stream).unwrap();
    zk.send_connect(request).unwrap();
    let Received::Frame(frame) = zk.receive(TIMEOUT).unwrap() else { return None };
    Some((zk, Connected::decode(&frame).unwrap()))
}

fn reload_limit(server: &ServerProcess, limit: usize) {
    let file = fs::File::options().append(true).open(server.home().join("zoo.cfg"));
    writeln!(file.unwrap(), "memoryLimitBytes={limit}").unwrap();
    zabra_testkit::signal(server.pid().unwrap(), "USR1").unwrap();
}

/// Sends as much data as the memory limit without waiting for replies. Returns the number of znodes created.
fn flood(zk: &mut RawClient) -> usize {
    let (count, data) = (LIMIT / ZNODE_LEN, vec![7; ZNODE_LEN]);
    for index in 0..count {
        zk.send(&RawRequest::create(&format!("/n{index}"), &data, 0)).unwrap();
    }
    let errors: Vec<_> = (0..count).map(|_| zk.receive_reply(Shape::Path).unwrap().err).collect();
    assert!(errors.iter().all(|error| [0, REFUSED].contains(error)), "{errors:?}");
    errors.iter().filter(|error| **error == 0).count()
}

#[test]
fn full_server_refuses_only_growth_until_znodes_are_deleted() {
    let mut server = spec().with("memoryLimitBytes", &LIMIT.to_string()).start().unwrap();
    let created = flood(&mut client(&server));
    assert!((LIMIT / 2..LIMIT / 100 * 85).contains(&(created * ZNODE_LEN)), "{created}");
    assert_eq!(metric(&server, "memory_limit_refused_requests"), Some(LIMIT / ZNODE_LEN - created));
    assert!(server.log_tail(50).contains("memory is nearly full"));

    // The flood's buffers are freed, which makes room. Under this limit the znodes exceed their share regardless.
    let limit = created * ZNODE_LEN / 3 * 4;
    reload_limit(&server, limit);
    wait_for_metric(&server, "memory_limit_bytes", Some(limit));
    wait_for_metric(&server, "memory_limit_reached", Some(1));
    let mut zk = client(&server);
    assert_eq!(err(&mut zk, &RawRequest::create("/more", b"", 0)), REFUSED);
    assert_eq!(err(&mut zk, &RawRequest::set_data("/n0", Some(&vec![1; ZNODE_LEN + 1]), -1)), REFUSED);
    assert_eq!(err(&mut zk, &RawRequest::set_data("/n0", Some(&vec![1; ZNODE_LEN]), -1)), 0);
    assert_eq!(err(&mut zk, &RawRequest::read(OpCode::GetData, "/n0", true)), 0);
    let mut zk = client(&server);
    for index in 1..created / 2 {
        assert_eq!(err(&mut zk, &RawRequest::delete(&format!("/n{index}"), -1)), 0);
    }
    wait_for_metric(&server, "memory_limit_reached", Some(0));
    assert_eq!(err(&mut zk, &RawRequest::create("/more", b"", 0)), 0);

    server.stop().unwrap();
    *server.spec_mut() = spec().with("memoryLimitBytes", &(LIMIT / 4).to_string());
    server.start().unwrap();
    let mut zk = client(&server);
    assert_eq!(err(&mut zk, &RawRequest::create("/last", b"", 0)), REFUSED);
    reload_limit(&server, 0);
    wait_for_metric(&server, "memory_limit_reached", None);
    assert_eq!(err(&mut zk, &RawRequest::create("/last", b"", 0)), 0);
}

#[test]
fn restore_that_does_not_fit_is_refused_until_the_limit_is_raised() {
    let admin = zabra_testkit::free_port().unwrap();
    let spec = spec().with("memoryLimitBytes", &LIMIT.to_string()).with("admin.enableServer", "true");
    let server = spec.with("admin.serverPort", &admin.to_string()).start().unwrap();
    fill(&mut client(&server), LIMIT / 2);
    let address = server.addr().to_string();
    let run = |words: &[&str]| {
        let mut command = Command::new(crate::zabra_bin());
        let output = command.args(words).args(["-s", &address]).current_dir(server.home()).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(run(&["backup", "zk.backup"]).0);
    assert_eq!(err(&mut client(&server), &RawRequest::create("/later", b"", 0)), 0);
    let exists = || err(&mut client(&server), &RawRequest::read(OpCode::Exists, "/later", false)) == 0;
    let (is_done, text) = run(&["restore", "zk.backup", "--yes"]);
    assert!(!is_done && exists(), "{text}");

    // Other senders do not announce the size.
    let call = |command: &str, body: &[u8]| {
        let mut stream = TcpStream::connect(("127.0.0.1", admin)).unwrap();
        let method = if body.is_empty() { "GET" } else { "POST" };
        let head = format!(
            "{method} /commands/{command} HTTP/1.0\r\nHost: localhost\r\nAuthorization: ip\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        let mut response = Vec::new();
        // The server closes the connection during a refused upload.
        let _ = stream.write_all(&[head.as_bytes(), body].concat());
        let _ = stream.read_to_end(&mut response);
        let start = response.windows(4).position(|end| end == b"\r\n\r\n").map_or(0, |at| at + 4);
        response.split_off(start)
    };
    let snapshot =
        eventually("a snapshot", || Some(call("snapshot", b"")).filter(|body| body.starts_with(b"ZKSN")));
    call("restore", &snapshot);
    wait_until(&server, "the upload is refused", || {
        server.log_tail(50).contains("restored znodes (more than")
    });

    let advised =
        text.split_once("Raise the limit to ").and_then(|(_, rest)| rest.split_once(" MiB")).expect(&text).0;
    let advised = advised.parse::<usize>().unwrap() << 20;
    reload_limit(&server, advised);
    wait_for_metric(&server, "memory_limit_bytes", Some(advised));
    let (is_done, text) = run(&["restore", "zk.backup", "--yes"]);
    assert!(is_done && !exists(), "{text}");
}

#[test]
fn limit_of_one_follower_stops_growth_in_the_whole_ensemble() {
    let ensemble = EnsembleSpec::new(spec().with("memoryLimitBytes", &LIMIT.to_string()), 3).start().unwrap();
    let leader = ensemble.wait_leader().unwrap();
    let [small, other] = [leader % 3 + 1, (leader + 1) % 3 + 1].map(|id| ensemble.server(id));
    for server in [other, ensemble.server(leader)] {
        reload_limit(server, 0);
        wait_for_metric(server, "memory_limit_bytes", Some(0));
    }
    wait_for_metric(other, "memory_data_max_bytes", Some(LIMIT / 5 * 3));

    let mut zk = client(other);
    let created = flood(&mut zk);
    assert!((LIMIT / 2..LIMIT / 3 * 2).contains(&(created * ZNODE_LEN)), "{created}");
    // The share recovers a little when the flood's buffers are freed, so the leader may accept a few more.
    let (mut direct, data) = (client(ensemble.server(leader)), vec![7; ZNODE_LEN]);
    let is_refused =
        |index| err(&mut direct, &RawRequest::create(&format!("/m{index}"), &data, 0)) == REFUSED;
    assert!((created..LIMIT / 3 * 2 / ZNODE_LEN).any(is_refused), "the leader ignores its follower's share");

    reload_limit(small, LIMIT * 2);
    wait_for_metric(other, "memory_limit_reached", Some(0));
    assert_eq!(err(&mut zk, &RawRequest::create("/more", b"", 0)), 0);
}

#[test]
fn observer_lowers_the_share_of_the_ensemble_to_a_third_at_most() {
    let spec = EnsembleSpec::new(spec().with("memoryLimitBytes", &LIMIT.to_string()), 2);
    let ensemble = spec.with_observers(1).start().unwrap();
    let (voter, observer) = (ensemble.server(1), ensemble.server(3));
    wait_for_metric(voter, "memory_data_max_bytes", Some(LIMIT / 5 * 3));
    let mut watcher = client(observer);
    assert!((watch_until_refused(&mut watcher, 0) + 3) * ZNODE_LEN > LIMIT / 3);
    let is_lowered = |max| (LIMIT / 3..LIMIT / 5 * 2).contains(&max);
    wait_until(voter, "the share falls", || metric(voter, "memory_data_max_bytes").is_some_and(is_lowered));
    drop(watcher);
    wait_for_metric(voter, "memory_data_max_bytes", Some(LIMIT / 5 * 3));
    reload_limit(observer, LIMIT / 4);
    wait_for_metric(voter, "memory_data_max_bytes", Some(LIMIT / 3));
}

#[test]
fn ensemble_without_fast_failover_gives_the_znodes_a_third() {
    let spec = spec().with("memoryLimitBytes", &LIMIT.to_string()).with("failover.timeout", "off");
    let ensemble = EnsembleSpec::new(spec, 2).start().unwrap();
    wait_for_metric(ensemble.server(1), "memory_data_max_bytes", Some(LIMIT / 3));
}

#[test]
#[cfg(target_os = "linux")]
fn snapshots_of_one_follower_leave_no_memory_behind_in_the_ensemble() {
    const DATA_LEN: usize = LIMIT / 4;
    let spec = spec().with("memoryLimitBytes", &LIMIT.to_string()).with("forceSnapshotSync", "true");
    let mut ensemble = EnsembleSpec::new(spec, 3).create().unwrap();
    // With equal data, the highest id leads.
    let leader = ensemble.member(3);
    let proxy = Proxy::to(([127, 0, 0, 1], leader.quorum_port()).into()).start().unwrap();
    let address = leader.address(proxy.addr().port(), leader.election_port());
    ensemble.member_mut(1).set_address_of(3, &address);
    [3, 2].into_iter().for_each(|id| ensemble.server_mut(id).spawn().unwrap());
    assert_eq!(ensemble.wait_leader().unwrap(), 3);
    let mut zk = client(ensemble.server(3));
    fill(&mut zk, DATA_LEN);
    ensemble.server_mut(1).start().unwrap();

    let follower = ensemble.server(1);
    let snapshots = || follower.log_tail(1000).matches("loading the leader's snapshot").count();
    for round in 0..3 {
        let before = snapshots();
        proxy.cut();
        wait_until(follower, "a snapshot arrives", || snapshots() > before && follower.mode().is_some());
        assert_eq!(err(&mut zk, &RawRequest::create(&format!("/lock{round}"), b"", 0)), 0);
    }
    wait_until(follower, "only one tree is resident", || resident(follower) < DATA_LEN * 7 / 4);
    assert_eq!(err(&mut client(follower), &RawRequest::create("/last", b"", 0)), 0);
    assert!(!ensemble.server(3).log_tail(1000).contains("memory is nearly full"));
}

#[test]
#[cfg(target_os = "linux")]
fn idle_server_returns_the_memory_of_deleted_znodes() {
    const DATA_LEN: usize = 24_000_000;
    let server = spec().with("memoryLimitBytes", "0").start().unwrap();
    let mut zk = client(&server);
    fill(&mut zk, DATA_LEN);
    // This znode lies above the others in the heap.
    assert_eq!(err(&mut zk, &RawRequest::create("/last", &[7; 20_000], 0)), 0);
    let full = resident(&server);
    for batch in 0..DATA_LEN / 400_000 {
        (0..100)
            .for_each(|index| _ = zk.send(&RawRequest::delete(&format!("/s{batch}-{index}"), -1)).unwrap());
        (0..100).for_each(|_| assert_eq!(zk.receive_reply(Shape::Nothing).unwrap().err, 0));
    }
    wait_until(&server, "the process shrinks", || resident(&server) < full - DATA_LEN * 3 / 4);
}

#[test]
fn memory_pressure_on_one_follower_does_not_stop_the_ensemble() {
    let ensemble = EnsembleSpec::new(spec().with("memoryLimitBytes", &LIMIT.to_string()), 3).start().unwrap();
    let leader = ensemble.wait_leader().unwrap();
    let (follower, leader) = (ensemble.server(leader % 3 + 1), ensemble.server(leader));
    let (mut watcher, mut zk) = (client(follower), client(leader));
    assert_eq!(err(&mut zk, &RawRequest::create("/n", b"", 0)), 0);
    for index in 0..12 {
        assert_eq!(err(&mut zk, &RawRequest::create(&format!("/n{index}"), &vec![7; 1_000_000], 0)), 0);
    }
    watch_until_refused(&mut watcher, 0);
    assert_eq!(err(&mut watcher, &RawRequest::create("/local", b"", 0)), 0);

    // The tree fits its share of this limit, but the process does not fit the limit.
    reload_limit(follower, LIMIT / 12 * 5);
    wait_for_metric(follower, "memory_limit_reached", Some(1));
    wait_for_metric(leader, "memory_data_max_bytes", Some(LIMIT / 12 * 5 / 3));
    assert_eq!(err(&mut watcher, &RawRequest::create("/more", b"", 0)), REFUSED);
    assert_eq!(err(&mut zk, &RawRequest::create("/more", b"", 0)), 0);
}

#[test]
fn full_server_refuses_new_watches_and_sessions_but_lets_clients_recover() {
    let server = spec().with("memoryLimitBytes", &LIMIT.to_string()).start().unwrap();
    let (new_session, watch) = (new_session_request(40_000), RawRequest::read(OpCode::GetData, "/", true));
    let mut greedy = client(&server);
    let count = watch_until_refused(&mut greedy, 0);
    assert!((LIMIT / 3).abs_diff(count * ZNODE_LEN) < 3 * ZNODE_LEN, "{count}");
    assert_eq!(err(&mut greedy, &RawRequest::read(OpCode::GetData, "/", false)), 0);
    let (mut modest, session) = connect_remotely(&server, &new_session).unwrap();
    assert_eq!(err(&mut modest, &watch), 0, "one client must not lock out the others");

    let mut other = client(&server);
    assert!(watch_until_refused(&mut other, count) <= LIMIT / 32 / ZNODE_LEN + 1);
    assert_eq!(err(&mut modest, &watch), 0, "this watch exists already");
    assert_eq!(err(&mut modest, &RawRequest::read(OpCode::GetData, "/zookeeper", true)), REFUSED);
    assert!(connect_remotely(&server, &new_session).is_none());
    assert_eq!(metric(&server, "memory_limit_refused_requests"), Some(4));
    wait_until(&server, "it warns", || server.log_tail(50).contains("sessions and watches take"));

    let (id, password) = (SessionId::from_raw(session.session), Some(&session.password[..]));
    let renewal = ConnectRequest { session: id, password, ..new_session };
    let (mut modest, resumed) = connect_remotely(&server, &renewal).unwrap();
    assert_eq!(resumed.session, session.session);
    let restore = |path: String| {
        let lists = [Some(vec![]), Some(vec![Blob(Some(path.into_bytes()))]), Some(vec![]), None, None];
        RawRequest::set_watches(OpCode::SetWatches, 0, &WatchLists { lists })
    };
    assert_eq!(err(&mut modest, &restore("/event".into())), 0);
    assert_eq!(
        err(&mut client(&server), &RawRequest::create("/event", b"", 0)),
        0,
        "an operator can connect"
    );
    let Received::Frame(event) = modest.receive(TIMEOUT).unwrap() else {
        panic!("the watch was not restored")
    };
    assert!(event.ends_with(b"/event"));

    let is_closed = |index| modest.call(&restore(watched_path(index))).is_err();
    let restored = (1000..2000).position(is_closed).expect("restored watches have no limit");
    assert!((LIMIT / 10..LIMIT / 5 * 3).contains(&(restored * ZNODE_LEN)), "{restored}");

    drop((greedy, other));
    wait_until(&server, "the watches are gone", || metric(&server, "memory_client_bytes") < Some(ZNODE_LEN));
    let (mut zk, _) = connect_remotely(&server, &new_session).unwrap();
    assert_eq!(err(&mut zk, &watch), 0);
}
