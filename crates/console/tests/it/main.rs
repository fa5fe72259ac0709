//! Tests of the HTTP API against a real server: access control and the behaviour of each route.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod connections;
mod memory;
mod namespaces;
mod past;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use zabra_config::{Config, ConsoleMode, Endpoint};
use zabra_server::Server;
use zabra_testkit::{RawClient, RawRequest, eventually};

use crate::access::CONSOLE_USER;

/// How long a test waits for the server before failing. Generous enough for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);
const ANN: (&str, &str) = ("Authorization", "digest ann:secret");
const BOB: (&str, &str) = ("Authorization", "digest böb:secret");
/// The header that a proxy adds for a remote client.
const REMOTE_CLIENT: (&str, &str) = ("X-Forwarded-For", "10.0.0.1");

struct TestServer {
    server: Option<Server>,
    runtime: Runtime,
    _dir: TempDir,
}

impl TestServer {
    fn start(mode: ConsoleMode) -> Self {
        Self::start_with(|config| config.admin.console = mode)
    }

    fn start_with(change: impl FnOnce(&mut Config)) -> Self {
        let dir = TempDir::new().unwrap();
        let mut config = Config::default();
        config.listen.client = Some(Endpoint::loopback(0));
        config.admin.listen = Endpoint::loopback(0);
        change(&mut config);
        config.storage.data_dir = dir.path().join("data");
        config.storage.data_log_dir = config.storage.data_dir.clone();
        let runtime = Runtime::new().unwrap();
        let server = match zabra_console::pages(&config.admin) {
            Some(pages) => runtime.block_on(Server::start_with_pages(config, pages)),
            None => runtime.block_on(Server::start(config)),
        };
        Self { server: Some(server.unwrap()), runtime, _dir: dir }
    }

    fn server(&self) -> &Server {
        self.server.as_ref().unwrap()
    }

    fn clients(&self) -> SocketAddr {
        self.server().client_address().unwrap()
    }

    /// Sends a request as a local non-browser client, and returns the status and the JSON body.
    fn request(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &Value) -> (u16, Value) {
        let mut stream = TcpStream::connect(self.server().admin_address().unwrap()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let host = if headers.iter().any(|(name, _)| *name == "Host") { "" } else { "Host: localhost\r\n" };
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let len = body.len();
        write!(
            stream,
            "{method} {target} HTTP/1.1\r\n{host}Connection: close\r\nContent-Length: {len}\r\n{headers}\r\n{body}"
        )
        .unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, serde_json::from_str(body).unwrap_or_default())
    }

    fn get(&self, target: &str) -> Value {
        let (status, body) = self.request("GET", &format!("/api/v1/{target}"), &[], &Value::Null);
        assert_eq!(status, 200, "{target}: {body}");
        body
    }

    fn change(&self, method: &str, target: &str, body: Value) -> (u16, Value) {
        self.request(method, &format!("/api/v1/{target}"), &[ANN], &body)
    }

    fn import(&self, nodes: Vec<Value>) {
        for nodes in nodes.chunks(500) {
            let (status, body) = self.change("POST", "import", json!({ "nodes": nodes }));
            assert_eq!((status, &body["created"]), (200, &json!(nodes.len())), "{body}");
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            let _ = self.runtime.block_on(server.stop());
        }
    }
}

#[test]
fn console_requires_a_login_for_reading_only_if_the_client_is_remote() {
    let running = TestServer::start(ConsoleMode::Full);
    let status = |headers: &[(&str, &str)]| running.request("GET", "/api/v1/server", headers, &Value::Null).0;
    assert_eq!(status(&[]), 200);
    assert_eq!(status(&[("Authorization", "nonsense")]), 401);
    // Cross-site requests are rejected, and a foreign host name counts as remote.
    assert_eq!(status(&[("Origin", "http://example.com")]), 403);
    assert_eq!(status(&[("Sec-Fetch-Site", "cross-site")]), 403);
    assert_eq!(status(&[("Host", "rebound.example.com")]), 401);
    assert_eq!(status(&[REMOTE_CLIENT]), 401);
    assert_eq!(status(&[REMOTE_CLIENT, ANN]), 403);
    // Any client can add itself to the open ACL of the root, so that verifies no login.
    let all = |scheme: &str, id: &str, perms: &str| json!({ "scheme": scheme, "id": id, "perms": perms });
    let list = json!([all("world", "anyone", "cdrwa"), all("auth", "", "cdrwa")]);
    let set = json!({ "path": "/", "acl": list, "version": -1 });
    assert_eq!(running.change("PUT", "acl", set).0, 200);
    assert_eq!(
        (status(&[REMOTE_CLIENT, ANN]), status(&[REMOTE_CLIENT, BOB]), status(&[REMOTE_CLIENT])),
        (403, 403, 401)
    );
}

#[test]
fn changes_through_the_console_require_a_login_and_a_matching_version_and_acl_permission() {
    let running = TestServer::start(ConsoleMode::Full);
    let new = json!({ "path": "/a", "data": "one" });
    assert_eq!(running.request("POST", "/api/v1/node", &[], &new).0, 401);
    // An `ip` identity does not count as a login.
    assert_eq!(running.request("POST", "/api/v1/node", &[("Authorization", "ip")], &new).0, 401);
    let (status, written) = running.change("POST", "node", new);
    assert_eq!((status, &written["path"], &written["stat"]["version"]), (200, &json!("/a"), &json!(0)));
    let set = |version: i32| json!({ "path": "/a", "dataBase64": "/w==", "version": version });
    let (status, refused) = running.change("PUT", "node", set(7));
    assert_eq!((status, &refused["code"]), (409, &json!("BadVersion")), "{refused}");
    assert_eq!(running.change("PUT", "node", set(0)).0, 200);
    assert_eq!(running.get("node?path=/a")["dataBase64"], "/w==");

    let own =
        json!({ "path": "/a", "acl": [{ "scheme": "auth", "id": "", "perms": "cdrwa" }], "version": 0 });
    assert_eq!(running.change("PUT", "acl", own).0, 200);
    let child = json!({ "path": "/a/n-", "data": null, "sequential": true });
    let (status, written) = running.change("POST", "node", child);
    assert_eq!((status, &written["path"]), (200, &json!("/a/n-0000000000")), "{written}");
    // The child inherits its parent's ACL, so other users can read neither.
    for path in ["/a", "/a/n-0000000000"] {
        let target = format!("/api/v1/node?path={path}");
        let (status, refused) = running.request("GET", &target, &[BOB], &Value::Null);
        assert_eq!((status, &refused["code"]), (403, &json!("NoAuth")), "{refused}");
        let (status, node) = running.request("GET", &target, &[ANN], &Value::Null);
        assert_eq!((status, &node["may"]["admin"]), (200, &json!(true)), "{node}");
    }
    assert_eq!(running.request("DELETE", "/api/v1/node?path=/a&recursive=true", &[BOB], &Value::Null).0, 403);
    assert_eq!(running.change("DELETE", "node?path=/a", Value::Null).1["code"], "NotEmpty");
    assert_eq!(running.change("DELETE", "node?path=/a&recursive=true", Value::Null).1["nodes"], 2);
    assert_eq!(running.request("GET", "/api/v1/node?path=/a", &[], &Value::Null).0, 404);
}

#[test]
fn console_deletes_a_subtree_whose_paths_exceed_one_request() {
    let (running, name) = (TestServer::start(ConsoleMode::Full), "n".repeat(100_000));
    running.import(vec![json!({ "path": "/a" })]);
    for number in 0..12 {
        running.import(vec![json!({ "path": format!("/a/{name}{number}") })]);
    }
    assert_eq!(running.change("DELETE", "node?path=/a&recursive=true", Value::Null).1["nodes"], 13);
}

#[test]
fn console_updates_deletes_and_imports_affect_only_the_requested_data() {
    let running = TestServer::start(ConsoleMode::Full);
    let world = |perms: &str| json!([{ "scheme": "world", "id": "anyone", "perms": perms }]);
    running.import(vec![
        json!({ "path": "/a", "data": "one", "acl": world("rwa") }),
        json!({ "path": "/unlisted", "acl": world("cd") }),
        json!({ "path": "/unlisted/child" }),
    ]);
    let delete =
        |query: &str| running.change("DELETE", &format!("node?recursive=true&{query}"), Value::Null).1;
    assert_eq!(delete("path=/a&version=7")["code"], "BadVersion");
    assert_eq!(delete("path=/unlisted")["code"], "NoAuth");
    assert_eq!(running.change("PUT", "node", json!({ "path": "/a", "value": "two", "version": 0 })).0, 400);
    assert_eq!(running.change("PUT", "node", json!({ "path": "/a", "data": null, "version": 0 })).0, 200);
    let import = json!({ "nodes": [{ "path": "/a", "data": "two" }], "replace": true });
    assert_eq!(running.change("POST", "import", import).1["replaced"], 1);
    let node = running.get("node?path=/a");
    assert_eq!((&node["data"], &node["acl"]), (&json!("two"), &world("rwa")));
    assert_eq!(delete("path=/a&version=2")["nodes"], 1);
}

// Test tags: slow
#[test]
fn traffic_report_still_lists_client_after_it_disconnects() {
    let running = TestServer::start(ConsoleMode::Full);
    let (mut client, connected) = RawClient::connect(running.clients(), 40_000).unwrap();
    let samples = || running.get("history")["samples"].as_array().unwrap().len();
    // The server records a history sample every second but counts client requests only every five seconds, so
    // wait for eight samples.
    let (enough, end) = (samples() + 8, Instant::now() + TIMEOUT * 4);
    while samples() < enough {
        assert!(Instant::now() < end, "no samples are taken");
        client.call(&RawRequest::create("/a", b"", 2)).unwrap();
        std::thread::sleep(Duration::from_millis(200));
    }
    drop(client);
    while !running.get("sessions")["sessions"][0]["connection"].is_null() {
        assert!(Instant::now() < end, "the connection is still listed");
        std::thread::sleep(Duration::from_millis(10));
    }
    let busiest = &running.get("traffic")["clients"][0];
    assert_eq!(busiest["session"], format!("{:#x}", connected.session));
    assert!(busiest["requests"].as_f64().unwrap() > 0.0, "{busiest}");
}

/// Checks that a remote HTTP caller does not get the permissions that an ACL grants to the loopback address.
/// This is a risk because the console performs the caller's changes through a ZooKeeper session that connects
/// from loopback.
#[test]
fn remote_caller_does_not_inherit_loopback_permissions() {
    let running = TestServer::start_with(|config| {
        config.access.use_x_forwarded_for = true;
        config.admin.set_console_password("word").unwrap();
    });
    let list = json!([{ "scheme": "ip", "id": "127.0.0.1", "perms": "cdrwa" }]);
    let here = json!({ "path": "/here", "data": "", "acl": list });
    assert_eq!(running.request("POST", "/api/v1/node", &[CONSOLE_USER], &here).0, 200);
    let set = json!({ "path": "/here", "data": "x", "version": 0 });
    let (status, refused) = running.request("PUT", "/api/v1/node", &[REMOTE_CLIENT, CONSOLE_USER], &set);
    assert_eq!((status, &refused["code"]), (403, &json!("NoAuth")), "{refused}");
    assert_eq!(running.request("PUT", "/api/v1/node", &[CONSOLE_USER], &set).0, 200);
}

#[test]
fn paginated_children_search_and_export_return_every_znode() {
    let running = TestServer::start(ConsoleMode::Full);
    let mut paths = BTreeSet::from(["/t".to_owned(), "/t/many".to_owned()]);
    paths.extend((0..2500).map(|number| format!("/t/many/n{number}")));
    for top in 0..40 {
        paths.insert(format!("/t/{top}"));
        paths.extend((0..7).map(|number| format!("/t/{top}/leaf-{number}")));
    }
    running.import(paths.iter().map(|path| json!({ "path": path, "data": "" })).collect());

    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let part = running.get(&format!("children?path=/t/many&limit=300&after={after}"));
        let children = part["children"].as_array().unwrap();
        assert_eq!((&part["total"], &part["left"]), (&json!(2500), &json!(2500 - names.len())));
        names.extend(children.iter().map(|child| child["name"].as_str().unwrap().to_owned()));
        after = names.last().unwrap().clone();
        if part["left"] == children.len() {
            break;
        }
    }
    assert!(names.is_sorted() && names.len() == 2500);
    assert_eq!(running.get("children?path=/t/many&prefix=n249")["left"], 11);

    for (query, field, expected) in [
        ("export?path=/t", "nodes", paths.clone()),
        (
            "search?path=/t&text=LEAF",
            "matches",
            paths.iter().filter(|path| path.contains("leaf")).cloned().collect(),
        ),
    ] {
        let (mut found, mut after) = (Vec::new(), Value::Null);
        loop {
            let after_text = after.as_str().map_or_default(|after| format!("&after={after}"));
            let part = running.get(&format!("{query}{after_text}"));
            let some = part[field].as_array().unwrap().iter();
            found.extend(some.map(|node| node["path"].as_str().unwrap().to_owned()));
            after = part["after"].clone();
            if after.is_null() {
                break;
            }
        }
        assert_eq!(found.len(), expected.len(), "{query}: each znode appears once");
        assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), expected, "{query}");
    }
}

/// Checks that search and export skip subtrees that the caller may not read, even if the `after` pagination
/// cursor is a path inside such a subtree.
#[test]
fn search_and_export_skip_unreadable_subtrees() {
    let running = TestServer::start(ConsoleMode::Full);
    let node = |path: &str| json!({ "path": path, "data": "" });
    running.import(["/closed", "/closed/hidden", "/open", "/open/hidden"].map(node).into());
    let own = json!([{ "scheme": "digest", "id": "bob:rgcyRpjGJ9QgYUzfPYEwYpSqt4A=", "perms": "cdrwa" }]);
    assert_eq!(running.change("PUT", "acl", json!({ "path": "/closed", "acl": own, "version": 0 })).0, 200);
    let get_all = |target: &str| {
        eventually("a walk fits into one slice", || {
            Some(running.get(target)).filter(|answer| answer["after"].is_null())
        })
    };
    for after in ["", "&after=/closed", "&after=/closed/a", "&after=/closed/a/b"] {
        let found = get_all(&format!("search?text=hidden{after}"));
        let paths: Vec<_> = found["matches"].as_array().unwrap().iter().map(|found| &found["path"]).collect();
        assert_eq!(paths, ["/open/hidden"], "{after}");
        let saved = get_all(&format!("export?path=/{after}"))["nodes"].to_string();
        assert!(saved.contains("/open/hidden") && !saved.contains("/closed"), "{after}: {saved}");
    }
}

#[test]
fn console_api_lists_sessions_and_lost_client_connections() {
    let running = TestServer::start(ConsoleMode::Full);
    let (client, connected) = RawClient::connect(running.clients(), 10_000).unwrap();
    let id = format!("{:#x}", connected.session);
    let sessions = running.get("sessions");
    assert_eq!((&sessions["total"], &sessions["sessions"][0]["id"]), (&json!(1), &json!(id)));
    let details = running.get(&format!("session?id={id}"));
    assert_eq!((&details["session"]["timeoutMs"], &details["watchedPaths"]), (&json!(10_000), &json!([])));
    drop(client);
    let end = Instant::now() + TIMEOUT;
    let lost = loop {
        let lost = running.get("lost-connections")["lost"][0].clone();
        if !lost.is_null() || Instant::now() > end {
            break lost;
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    assert_eq!((&lost["session"], &lost["fate"]), (&json!(id), &json!("alive")), "{lost}");
    assert!(lost["why"].as_str().unwrap().contains("without ending the session"), "{lost}");
}

#[test]
fn api_lists_lock_contenders_and_service_members() {
    let running = TestServer::start(ConsoleMode::Full);
    let (mut client, _) = RawClient::connect(running.clients(), 10_000).unwrap();
    let (persistent, ephemeral, in_line) = (0, 1, 3);
    for (path, data, mode) in [
        ("/locks", "", persistent),
        ("/locks/lock-", "ann", in_line),
        ("/locks/lock-", "ben", in_line),
        ("/shop", "", persistent),
        ("/shop/one", r#"{"address":"10.0.0.7","port":80}"#, ephemeral),
    ] {
        client.call(&RawRequest::create(path, data.as_bytes(), mode)).unwrap();
    }
    let queues = running.get("queues?text=lock");
    let line = queues["queues"][0]["contenders"].as_array().unwrap();
    let line: Vec<_> = line.iter().map(|each| (each["holds"] == true, each["about"].as_str())).collect();
    assert_eq!((&queues["total"], line), (&json!(1), vec![(true, Some("ann")), (false, Some("ben"))]));
    assert_eq!(running.get("queues?text=shop")["total"], 0);
    let groups = running.get("groups");
    let shop = &groups["groups"][0];
    assert_eq!(
        (&groups["total"], &shop["path"], &shop["kind"]),
        (&json!(1), &json!("/shop"), &json!("service"))
    );
    assert_eq!(shop["members"][0]["about"], "10.0.0.7:80");
}

#[test]
fn console_can_be_read_only_or_disabled() {
    let running = TestServer::start(ConsoleMode::ReadOnly);
    assert_eq!(running.change("POST", "node", json!({ "path": "/a", "data": "" })).0, 403);
    assert_eq!(running.get("login")["mayChange"], false);
    assert_eq!(running.request("GET", "/console/", &[], &Value::Null).0, 200);
    let running = TestServer::start(ConsoleMode::Off);
    assert_eq!(running.request("GET", "/console/", &[], &Value::Null).0, 404);
    assert_eq!(running.request("GET", "/api/v1/server", &[], &Value::Null).0, 404);
    assert_eq!(running.request("GET", "/commands/ruok", &[], &Value::Null).0, 200);
}

#[test]
fn status_requests_do_not_deadlock_with_writes() {
    let running = TestServer::start(ConsoleMode::Full);
    let (mut client, _) = RawClient::connect(running.clients(), 40_000).unwrap();
    let writer = std::thread::spawn(move || {
        for number in 0..100 {
            client.call(&RawRequest::create(&format!("/node-{number}"), b"", 0)).unwrap();
        }
    });
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !writer.is_finished() {
                    assert_eq!(running.get("server")["serves"], true);
                }
            });
        }
    });
    writer.join().unwrap();
}
