//! Namespaces, as the console, the admin commands, the four-letter words and the metrics show them.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use zabra_config::{Config, FourLetterWords, Secret};
use zabra_proto::OpCode;
use zabra_testkit::{RawClient, RawRequest, eventually, four_letter};

use crate::access::{CONSOLE_USER, SUPER_USER};
use crate::{ANN, REMOTE_CLIENT, TIMEOUT, TestServer};

type Headers<'a> = &'a [(&'a str, &'a str)];

/// The digest identities of [`ANN`] and [`READER`].
const ANN_ID: &str = "digest:ann:7RJfAeIvrl4zdj6sS2fXrQHDvHM=";
const READER_ID: &str = "digest:rita:e9c/s+tWHCkvdWQZJdgVmBwj3LQ=";
const READER: (&str, &str) = ("Authorization", "digest rita:secret");
const STRANGER: (&str, &str) = ("Authorization", "digest sam:secret");

/// A part of the data, and of the names, of all znodes that [`TestServer::fill`] puts into the namespace.
const SECRET_DATA: &str = "classified";
const SECRET_NAME: &str = "covert";

/// What a GET route may tell an outsider.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The same, whatever is inside a namespace.
    Blind,
    /// Figures about the whole server, which change all the time, but no path and no data.
    Figures,
    /// Nothing, because it needs the right to list paths. A caller that has the right gets no data.
    Paths,
}

/// Each GET route, with the queries to try. `PATH` stands for each of [`PATHS`].
const ROUTES: &[(&str, Kind, &[&str])] = &[
    ("node", Kind::Blind, &["PATH"]),
    ("children", Kind::Blind, &["PATH", "PATH&prefix=co", "PATH&after=c&limit=1"]),
    (
        "search",
        Kind::Blind,
        &[
            "PATH&text=a",
            "PATH&text=covert",
            "PATH&text=classified&data=true",
            "text=o&after=/teams/pay/a",
            "text=o&after=/teams/pay/covert",
        ],
    ),
    (
        "export",
        Kind::Blind,
        &[
            "PATH",
            "after=/teams/pay",
            "after=/teams/pay/covert",
            "after=/zookeeper/quota/teams/pay/a&path=/zookeeper",
        ],
    ),
    ("node-history", Kind::Blind, &["PATH"]),
    ("deleted", Kind::Blind, &["PATH"]),
    ("deletion", Kind::Blind, &["PATH"]),
    ("restore", Kind::Blind, &["PATH&zxid=ZXID", "PATH&zxid=ZXID&recursive=true"]),
    ("namespaces", Kind::Blind, &[""]),
    ("login", Kind::Blind, &[""]),
    ("ports", Kind::Blind, &[""]),
    ("limits", Kind::Figures, &[""]),
    ("ensemble", Kind::Figures, &[""]),
    ("server", Kind::Figures, &[""]),
    ("history", Kind::Figures, &[""]),
    ("series", Kind::Figures, &[""]),
    ("sessions", Kind::Figures, &["", "server=all"]),
    ("lost-connections", Kind::Figures, &["", "server=all"]),
    ("session", Kind::Paths, &["id=SESSION", "id=SESSION&server=all"]),
    ("queues", Kind::Paths, &["", "server=all"]),
    ("groups", Kind::Paths, &["", "server=all"]),
    ("traffic", Kind::Paths, &["", "server=all"]),
];

const PATHS: &[&str] = &[
    "",
    "/",
    "/teams",
    "/teams/pay",
    "/teams/pay/",
    "/teams/pay/covert",
    "/teams/pay/covert/child",
    "/teams/pay/covert-gone",
    "/teams/pay/covert-ephemeral",
    "/teams/pay/never",
    "/teams//pay/covert",
    "/teams/./pay/covert",
    "teams/pay/covert",
    "/zookeeper",
    "/zookeeper/namespaces/pay",
    "/zookeeper/quota",
    "/zookeeper/quota/teams/zookeeper_stats",
    "/zookeeper/quota/teams/pay",
    "/zookeeper/quota/teams/pay/covert",
];

impl TestServer {
    /// Starts a server with the namespace `pay` at `/teams/pay`, whose member is Ann. All znodes are readable by their
    /// ACLs, but nobody has all permissions on `/`, because the test's own user would then be an administrator.
    fn with_namespace(change: impl FnOnce(&mut Config)) -> Self {
        let running = Self::start_with(|config| {
            config.access.digest.super_digest =
                Some(Secret::new("bob:fyVmFCwVbTJYrznoSu1koqYEYF0=".to_owned()));
            // The raw clients send no pings.
            config.sessions.timeout_max = Duration::from_secs(600);
            change(config);
        });
        let acl = json!([{ "scheme": "world", "id": "anyone", "perms": "cdrw" }]);
        running.succeed(&[SUPER_USER], "PUT", "acl", json!({ "path": "/", "acl": acl, "version": -1 }));
        let settings = [("name", "pay"), ("path", "/teams/pay"), ("members", ANN_ID), ("readers", READER_ID)];
        running.command("create_namespace", &settings);
        running
    }

    #[track_caller]
    fn command(&self, name: &str, parameters: &[(&str, &str)]) {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        let (status, answer) =
            self.request("POST", &format!("/commands/{name}?{query}"), &[SUPER_USER], &Value::Null);
        assert_eq!(status, 200, "{name}: {answer}");
    }

    fn api(&self, headers: Headers<'_>, method: &str, target: &str, body: Value) -> (u16, Value) {
        self.request(method, &format!("/api/v1/{target}"), headers, &body)
    }

    fn look(&self, headers: Headers<'_>, target: &str) -> (u16, Value) {
        self.api(headers, "GET", target, Value::Null)
    }

    #[track_caller]
    fn succeed(&self, headers: Headers<'_>, method: &str, target: &str, body: Value) -> Value {
        let (status, answer) = self.api(headers, method, target, body);
        assert_eq!(status, 200, "{target}: {answer}");
        answer
    }

    #[track_caller]
    fn see(&self, headers: Headers<'_>, target: &str) -> Value {
        self.succeed(headers, "GET", target, Value::Null)
    }

    /// Like [`Self::look`], but repeats a walk that the clock has cut short, so that its answers can be compared.
    fn see_all(&self, headers: Headers<'_>, target: &str) -> (u16, Value) {
        eventually("a walk fits into one slice", || {
            Some(self.look(headers, target)).filter(|(_, answer)| answer["after"].is_null())
        })
    }

    /// Returns a client that has logged in as `user`, and its session id.
    fn client(&self, user: &str) -> (RawClient, String) {
        let (mut client, connected) = RawClient::connect(self.clients(), 600_000).unwrap();
        run(&mut client, [RawRequest::auth("digest", Some(format!("{user}:secret").as_bytes()))]);
        (client, format!("{:#x}", connected.session))
    }

    /// Lets Ann put znodes of all kinds into the namespace, and returns her client and session.
    fn fill(&self) -> (RawClient, String) {
        let (mut ann, session) = self.client("ann");
        let (data, ephemeral, in_line) = (SECRET_DATA.as_bytes(), 1, 3);
        run(
            &mut ann,
            [
                RawRequest::set_data("/teams/pay", Some(data), -1),
                RawRequest::create("/teams/pay/covert", data, 0),
                RawRequest::create("/teams/pay/covert/child", data, 0),
                RawRequest::create("/teams/pay/covert/lock-", data, in_line),
                RawRequest::create("/teams/pay/covert-ephemeral", data, ephemeral),
                RawRequest::create("/teams/pay/covert-gone", data, 0),
                RawRequest::delete("/teams/pay/covert-gone", -1),
                RawRequest::read(OpCode::GetData, "/teams/pay/covert", true),
            ],
        );
        (ann, session)
    }

    fn metrics(&self) -> String {
        let mut stream = TcpStream::connect(self.server().admin_address().unwrap()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page
    }
}

#[track_caller]
fn run(client: &mut RawClient, requests: impl IntoIterator<Item = RawRequest>) {
    for request in requests {
        assert_eq!(client.call(&request).unwrap().err, 0, "{request:?}");
    }
}

fn targets(kind: Kind, zxid: &str, session: &str) -> Vec<String> {
    let mut all = Vec::new();
    for (route, _, queries) in ROUTES.iter().filter(|(_, its, _)| *its == kind) {
        for query in *queries {
            let target = format!("{route}?{query}").replace("ZXID", zxid).replace("SESSION", session);
            let paths = if query.contains("PATH") { PATHS } else { &[""] };
            all.extend(paths.iter().map(|path| target.replace("PATH", &format!("path={path}"))));
        }
    }
    all
}

fn has_secret(text: &impl ToString) -> bool {
    [SECRET_DATA, SECRET_NAME].iter().any(|secret| text.to_string().contains(secret))
}

#[test]
fn every_get_route_is_classified_by_what_it_tells_an_outsider() {
    let description: Value = serde_json::from_str(include_str!("../../openapi.json")).unwrap();
    let routes = description["paths"].as_object().unwrap().iter();
    let described: BTreeSet<_> =
        routes.filter(|(_, it)| it["get"].is_object()).map(|(path, _)| path.clone()).collect();
    assert_eq!(
        ROUTES.iter().map(|(route, ..)| format!("/api/v1/{route}")).collect::<BTreeSet<_>>(),
        described
    );
}

// Test tags: slow
#[test]
fn outsider_gets_the_same_answers_whatever_is_inside_a_namespace() {
    let running = TestServer::with_namespace(|config| config.admin.set_console_password("word").unwrap());
    let (mut root, _) = running.client("bob");
    let quota =
        |path: &str, data: &str| RawRequest::create(&format!("/zookeeper/quota{path}"), data.as_bytes(), 0);
    run(
        &mut root,
        [
            RawRequest::create("/open", b"a znode outside", 0),
            quota("/teams", ""),
            quota("/teams/zookeeper_limits", "count=1000,bytes=-1"),
            quota("/teams/zookeeper_stats", "count=0,bytes=0"),
            quota("/teams/pay", ""),
        ],
    );
    let zxid = running.get("server")["lastZxid"].as_str().unwrap().to_owned();
    let outsiders: [Headers<'_>; 3] = [&[], &[STRANGER], &[CONSOLE_USER]];
    let answers = || {
        let mut all = Vec::new();
        for (headers, target) in outsiders
            .iter()
            .flat_map(|it| targets(Kind::Blind, &zxid, "").into_iter().map(move |target| (it, target)))
        {
            // The console's user sees the usage of all namespaces.
            if *headers != [CONSOLE_USER] || !target.starts_with("namespaces") {
                all.push((format!("{headers:?} {target}"), running.see_all(headers, &target)));
            }
        }
        all
    };
    let before = answers();
    let (_ann, session) = running.fill();
    run(&mut root, [quota("/teams/pay/covert", "")]);
    for (before, after) in before.iter().zip(&answers()) {
        assert_eq!(before, after);
    }

    for headers in outsiders {
        for target in targets(Kind::Figures, &zxid, &session) {
            let (_, answer) = running.look(headers, &target);
            assert!(!has_secret(&answer), "{target}: {answer}");
        }
        let (status, refusal) = running.look(headers, "node?path=/teams/pay/never");
        assert_eq!((status, &refusal["code"]), (403, &json!("NoAuth")));
        assert!(refusal["error"].as_str().unwrap().contains("namespace"), "{refusal}");
        let children = &running.see(headers, "children?path=/teams")["children"];
        assert_eq!(*children, json!([{ "name": "pay", "details": null, "isNamespace": true }]));
    }
    for target in targets(Kind::Paths, &zxid, &session) {
        assert_eq!(
            [running.look(&[], &target).0, running.look(&[STRANGER], &target).0],
            [403; 2],
            "{target}"
        );
        if !target.starts_with("traffic") {
            // The index of ephemeral znodes is cached.
            let listed = eventually("the paths are listed", || {
                Some(running.see(&[CONSOLE_USER], &target).to_string()).filter(has_secret)
            });
            assert!(!listed.contains(SECRET_DATA), "{target}: {listed}");
        }
    }
}

#[test]
fn members_and_readers_see_their_namespace() {
    let running = TestServer::with_namespace(|_| {});
    let (_ann, _) = running.fill();
    for (login, may_write) in [(ANN, true), (READER, false), (SUPER_USER, true)] {
        for target in [
            "node?path=/teams/pay/covert",
            "search?text=classified&data=true",
            "export",
            "node-history?path=/teams/pay/covert-gone",
            "queues",
            "groups",
        ] {
            let (status, answer) = running.see_all(&[login], target);
            assert!(
                status == 200 && answer.to_string().contains(SECRET_DATA),
                "{login:?} {target}: {answer}"
            );
        }
        assert!(has_secret(&running.see(&[login], "children?path=/teams/pay")));
        assert_eq!(running.see(&[login], "deleted")["deleted"][0]["path"], "/teams/pay/covert-gone");
        let may = &running.see(&[login], "node?path=/teams/pay/covert")["may"];
        assert_eq!([&may["write"], &may["create"], &may["delete"], &may["admin"]], [&json!(may_write); 4]);
    }
}

/// The console's own session comes from the loopback address, which is a member here.
#[test]
fn only_a_member_changes_a_namespace_through_the_console() {
    let running = TestServer::with_namespace(|config| {
        config.access.use_x_forwarded_for = true;
        config.admin.set_console_password("word").unwrap();
    });
    let zxid = running.get("server")["lastZxid"].as_str().unwrap().to_owned();
    let (_ann, _) = running.fill();
    let export = || running.see_all(&[SUPER_USER], "export?path=/teams");
    let before = export();
    assert_eq!(before.0, 200, "{before:?}");
    running.command("set_namespace", &[("name", "pay"), ("members", "ip:127.0.0.1")]);
    let remote = [REMOTE_CLIENT, CONSOLE_USER];
    let open = json!([{ "scheme": "world", "id": "anyone", "perms": "r" }]);
    let assert_refused = |path: &str| {
        for (method, target, body) in [
            ("POST", "node".to_owned(), json!({ "path": format!("{path}/new"), "data": "" })),
            ("PUT", "node".to_owned(), json!({ "path": path, "data": "", "version": -1 })),
            ("PUT", "acl".to_owned(), json!({ "path": path, "acl": open, "version": -1 })),
            ("DELETE", format!("node?path={path}"), Value::Null),
            ("DELETE", format!("node?path={path}&recursive=true"), Value::Null),
            ("DELETE", format!("lock?path={path}/lock-0000000001"), Value::Null),
            ("POST", "import".to_owned(), json!({ "nodes": [{ "path": path }], "replace": true })),
            (
                "POST",
                "import".to_owned(),
                json!({ "nodes": [{ "path": format!("{path}/a/b") }], "dryRun": true }),
            ),
            ("DELETE", "node?path=/teams&recursive=true".to_owned(), Value::Null),
        ] {
            let (status, refusal) = running.api(&remote, method, &target, body);
            assert_eq!((status, &refusal["code"]), (403, &json!("NoAuth")), "{method} {target}: {refusal}");
        }
    };
    ["/teams/pay", "/teams/pay/covert", "/teams/pay/never"].into_iter().for_each(assert_refused);
    running.command("set_namespace", &[("name", "pay"), ("readers", "ip:10.0.0.1")]);
    ["/teams/pay", "/teams/pay/covert", "/teams/pay/never"].into_iter().for_each(assert_refused);
    let preview = running.see(&remote, &format!("restore?path=/teams/pay&zxid={zxid}"));
    assert_eq!((&preview["changed"], &preview["mayWrite"]), (&json!(1), &json!(false)), "{preview}");
    let restore = json!({ "path": "/teams/pay", "zxid": zxid, "token": preview["token"] });
    assert_eq!(running.api(&remote, "POST", "restore", restore.clone()).0, 403);

    // A member's deletion would remove the descendants, and then fail at the top znode.
    for path in ["/teams", "/teams/pay"] {
        let target = format!("node?path={path}&recursive=true");
        let (status, refusal) = running.api(&[CONSOLE_USER], "DELETE", &target, Value::Null);
        assert!(
            status == 403 && refusal["error"].as_str().unwrap().starts_with("Nothing was deleted"),
            "{refusal}"
        );
    }
    assert_eq!(export(), before);
    assert_eq!(running.succeed(&[CONSOLE_USER], "POST", "restore", restore)["changed"], 1);
    running.succeed(&[CONSOLE_USER], "DELETE", "node?path=/teams/pay/covert&recursive=true", Value::Null);
}

#[test]
fn past_of_a_deleted_namespace_stays_closed() {
    let running = TestServer::with_namespace(|_| {});
    let (mut ann, _) = running.fill();
    let zxid = running.get("server")["lastZxid"].as_str().unwrap().to_owned();
    run(&mut ann, [RawRequest::set_data("/teams/pay", Some(b"wiped"), -1)]);
    running.command("delete_namespace", &[("name", "pay")]);
    run(&mut ann, [RawRequest::set_data("/teams/pay", Some(b"public"), -1)]);
    for target in [
        "node-history?path=/teams/pay",
        "node-history?path=/teams/pay/covert-gone",
        "deleted",
        &format!("restore?path=/teams/pay&zxid={zxid}"),
        &format!("restore?path=/teams&zxid={zxid}&recursive=true"),
    ] {
        let [(_, outsider), (_, member)] = [STRANGER, ANN].map(|login| running.look(&[login], target));
        assert!(!has_secret(&outsider) && has_secret(&member), "{target}: {outsider} {member}");
    }
    let changes = &running.see(&[STRANGER], "node-history?path=/teams/pay")["changes"];
    assert_eq!((changes.as_array().unwrap().len(), &changes[0]["after"]["data"]), (1, &json!("public")));
}

#[test]
fn restore_from_a_deleted_namespace_is_an_exposure_until_another_protects_the_path() {
    let running = TestServer::with_namespace(|_| {});
    let (mut ann, _) = running.fill();
    let zxid = running.get("server")["lastZxid"].as_str().unwrap().to_owned();
    run(&mut ann, [RawRequest::set_data("/teams/pay", Some(b"wiped"), -1)]);
    let is_exposure = |path: &str| {
        let plan = running.see(&[ANN], &format!("restore?path={path}&zxid={zxid}&recursive=true"));
        plan["exposures"].to_string().contains("from a namespace")
    };
    running.command("delete_namespace", &[("name", "pay")]);
    assert!(is_exposure("/teams") && is_exposure("/teams/pay"));
    running.command("create_namespace", &[("name", "new"), ("path", "/teams/pay"), ("members", ANN_ID)]);
    assert!(!is_exposure("/teams") && !is_exposure("/teams/pay"));
}

#[test]
fn words_and_admin_commands_name_no_znode_of_a_namespace_to_an_outsider() {
    let words = ["dump", "wchc", "wchp"];
    for whitelist in [FourLetterWords::All, FourLetterWords::Listed(words.map(str::to_owned).into())] {
        let is_named = matches!(whitelist, FourLetterWords::Listed(_));
        let running = TestServer::with_namespace(|config| config.four_letter_words = whitelist);
        let (mut ann, _) = running.fill();
        run(
            &mut ann,
            [RawRequest::create("/outside", b"", 1), RawRequest::read(OpCode::GetData, "/outside", true)],
        );
        let ask = |word: &str| four_letter(running.clients(), word, TIMEOUT).unwrap();
        let command =
            |headers, name: &str| running.request("GET", &format!("/commands/{name}"), headers, &Value::Null);
        for word in zabra_server::four_letter_words().filter(|word| word != "stmk") {
            let (text, (_, answer)) = (ask(&word), command(&[], &word));
            assert!(!has_secret(&text) && !has_secret(&answer), "{word}: {text} {answer}");
        }
        assert!(!has_secret(&running.metrics()));
        for word in words {
            assert_eq!(ask(word).contains("/outside"), is_named, "{word}");
            assert_eq!(command(&[], word).0, 403, "{word}");
            assert!(has_secret(&command(&[SUPER_USER], word).1), "{word}");
        }
        running.command("set_namespace", &[("name", "pay"), ("readers", "world:anyone")]);
        for word in words {
            assert!(has_secret(&ask(word)) && has_secret(&command(&[], word).1), "{word}");
        }
    }
}

#[test]
fn usage_limits_and_refusals_are_reported() {
    let running = TestServer::with_namespace(|config| config.admin.set_console_password("word").unwrap());
    running.command("create_namespace", &[("name", "shop"), ("path", "/shop"), ("members", "ip:10.0.0.1")]);
    running.command("set_namespace", &[("name", "pay"), ("znodes", "5"), ("bytes", "1000")]);
    let ((mut ann, _), (mut stranger, _)) = (running.client("ann"), running.client("sam"));
    let create = || RawRequest::create("/teams/pay/n", b"", 2);
    let nearly_full = || running.get("server")["contents"]["nearlyFullNamespaces"].clone();
    run(&mut ann, [create(), create()]);
    assert_eq!(nearly_full(), 0);
    run(&mut ann, [create()]);
    assert_eq!(nearly_full(), 1);
    run(&mut ann, [create()]);
    assert_ne!(ann.call(&create()).unwrap().err, 0);
    for request in [create(), RawRequest::read(OpCode::Exists, "/teams/pay", false)] {
        assert_ne!(stranger.call(&request).unwrap().err, 0);
    }

    let pay = json!({
        "name": "pay", "path": "/teams/pay", "members": ["digest:ann"], "readers": ["digest:rita"],
        "znodes": 5, "znodesMax": 5, "bytes": 598, "bytesMax": 1000, "refusedAccess": 2, "refusedSize": 1,
    });
    for (login, count, is_complete) in
        [(SUPER_USER, 2, true), (CONSOLE_USER, 2, true), (ANN, 1, false), (READER, 1, false)]
    {
        let list = running.see(&[login], "namespaces");
        let found =
            (list["namespaces"].as_array().unwrap().len(), &list["isComplete"], &list["namespaces"][0]);
        assert_eq!(found, (count, &json!(is_complete), &pay), "{login:?}");
    }
    assert_eq!(running.see(&[STRANGER], "namespaces")["namespaces"], json!([]));
    let ensemble = running.get("ensemble");
    let mut problems = ensemble["problems"].as_array().unwrap().iter();
    assert_eq!(
        problems.find(|it| it["what"].as_str().unwrap().contains("namespace")).unwrap()["severity"],
        "warning"
    );

    let page = running.metrics();
    assert_eq!(
        page.lines().filter_map(|line| line.strip_prefix("zabra_namespace_")).collect::<Vec<_>>(),
        [
            r#"znodes{key="pay"} 5.0"#,
            r#"znodes{key="shop"} 1.0"#,
            r#"znodes_max{key="pay"} 5.0"#,
            r#"bytes{key="pay"} 598.0"#,
            r#"bytes{key="shop"} 105.0"#,
            r#"bytes_max{key="pay"} 1000.0"#,
            r#"refusals_total{key="pay",reason="access"} 2.0"#,
            r#"refusals_total{key="pay",reason="size"} 1.0"#,
            r#"refusals_total{key="shop",reason="access"} 0.0"#,
            r#"refusals_total{key="shop",reason="size"} 0.0"#,
        ]
    );
    for name in ["pay", "shop"] {
        running.command("delete_namespace", &[("name", name)]);
    }
    assert!(!running.metrics().contains("zabra_namespace_"));
}
