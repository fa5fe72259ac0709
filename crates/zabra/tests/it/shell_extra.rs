//! Shell commands that zkCli does not have, tested against Zabra and ZooKeeper.
//!
//! Test tags: slow

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use zabra_client::blocking::Client;
use zabra_client::{Acl, CreateMode, Perms};
use zabra_embedded::blocking::Server;
use zabra_testkit::{JvmOptions, ServerSpec, ZooKeeperInstall};

/// A tree of test znodes on a server, and the client that owns the ephemeral ones.
struct World {
    connect: String,
    /// The embedded Zabra server, or `None` when testing against ZooKeeper.
    server: Option<Server>,
    client: Client,
    dir: TempDir,
}

impl World {
    /// Creates the fixture on a new embedded server.
    fn new() -> Self {
        let server = Server::builder().set("4lw.commands.whitelist", "*").start_blocking().unwrap();
        let connect = server.connect_string();
        Self { server: Some(server), ..Self::at(connect) }
    }

    fn at(connect: String) -> Self {
        let client = Client::connect(&connect).unwrap();
        for (path, data) in [
            ("/app", ""),
            ("/app/config", "{\"colour\":\"green\"}"),
            ("/app/config/db", "url=db:5432\nuser=me\n"),
            ("/app/members", ""),
        ] {
            client.create(path, data).wait().unwrap();
        }
        client.create("/app/config/key", [0xff, 0x00]).wait().unwrap();
        client.create("/app/empty", "").null().wait().unwrap();
        client.create("/app/members/a", "host-1").ephemeral().wait().unwrap();
        Self { connect, server: None, client, dir: TempDir::new().unwrap() }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(crate::zabra_bin());
        command.args(["shell", "-server", &self.connect]).args(words);
        command.env_remove("VISUAL").env_remove("EDITOR").stdin(Stdio::null());
        command
    }

    fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().unwrap()
    }

    /// Runs a command that must succeed and returns its standard output.
    fn run_ok(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail and returns its standard error.
    fn run_err(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(matches!(output.status.code(), Some(1 | 2)), "{words:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    fn json(&self, words: &[&str]) -> Vec<Value> {
        let words: Vec<_> = words.iter().copied().chain(["--json"]).collect();
        self.run_ok(&words).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Returns the paths in the subtree at `path`, with that prefix removed.
    fn below(&self, path: &str) -> Vec<String> {
        let found = self.run_ok(&["find", path]);
        found.lines().filter_map(|line| line.strip_prefix(path)).map(str::to_owned).collect()
    }

    fn file(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    /// Runs a command with `script` as the editor. The script receives the file to edit as `$1`.
    fn edit(&self, script: &str, words: &[&str]) -> Output {
        let editor = self.dir.path().join("editor.sh");
        fs::write(&editor, script).unwrap();
        self.command(words).env("EDITOR", format!("sh {}", editor.display())).output().unwrap()
    }

    fn data(&self, path: &str) -> Vec<u8> {
        self.client.get(path).wait().unwrap().0.to_vec()
    }
}

macro_rules! on_both {
    ($($body:ident,)*) => {
        /// Runs each test on its own Zabra server.
        mod zabra {
            $(#[test]
            fn $body() {
                super::$body(&super::World::new());
            })*
        }

        /// Runs all tests on one ZooKeeper server, each under its own chroot.
        #[test]
        #[ignore = "needs ZooKeeper"]
        fn all_commands_work_against_zookeeper() {
            let genuine = ZooKeeperInstall::require();
            let spec = ServerSpec::new(genuine.program(&JvmOptions::small()));
            let mut server = spec.with("4lw.commands.whitelist", "*").start().unwrap();
            let root = Client::connect(&server.addr().to_string()).unwrap();
            $(
                let place = concat!("/", stringify!($body));
                root.create(place, "").wait().unwrap();
                let world = World::at(format!("{}{place}", server.addr()));
                $body(&world);
                world.client.close().unwrap();
            )*
            server.stop().unwrap();
        }
    };
}

on_both! {
    tree_prints_the_hierarchy,
    find_filters_by_name_size_and_owner,
    grep_searches_znode_data,
    view_detects_the_data_format,
    cp_and_mv_transfer_subtrees,
    large_move_is_split_into_several_transactions,
    export_and_import_round_trip,
    watch_streams_changes,
    edit_saves_the_editor_output,
    edit_does_not_overwrite_a_concurrent_change,
    locks_lists_holders_and_waiters,
    sessions_are_listed_with_their_nodes,
    unreadable_nodes_are_skipped_and_counted,
    ls_prints_lines_and_stops_at_a_limit,
}

fn tree_prints_the_hierarchy(world: &World) {
    let session = format!("{:#x}", world.client.asynchronous().session_id().raw());
    assert_eq!(
        world.run_ok(&["tree", "/app"]),
        format!(
            "/app\n\
             ├── config  (18 B)\n\
             │   ├── db  (20 B)\n\
             │   └── key  (2 B)\n\
             ├── empty\n\
             └── members\n\
             \x20   └── a  (6 B, ephemeral of {session})\n\
             7 nodes, 46 B of data, 1 ephemeral\n"
        )
    );
    assert_eq!(
        world.run_ok(&["tree", "--depth", "1", "--width", "2", "--data", "/app"]),
        "/app\n\
         ├── config  (18 B, 2 children)  \"{\"colour\":\"green\"}\"\n\
         ├── empty\n\
         └── … 1 more\n\
         3 of 7 nodes shown, 18 B of data, 0 ephemeral\n"
    );
    let json = world.json(&["tree", "/app"]);
    assert_eq!(json.len(), 7);
    assert_eq!((&json[1]["path"], &json[1]["stat"]["dataLength"]), (&"/app/config".into(), &18.into()));
    assert_eq!(world.run_err(&["tree", "/nothing"]), "Node does not exist: /nothing\n");
}

fn find_filters_by_name_size_and_owner(world: &World) {
    let session = format!("{:#x}", world.client.asynchronous().session_id().raw());
    let cases: [(&[&str], &[&str]); 8] = [
        (&["/app", "^[de]"], &["/app/config/db", "/app/empty"]),
        (&["/app", "config/", "--full"], &["/app/config/db", "/app/config/key"]),
        (&["/app", "^KEY$", "-i"], &["/app/config/key"]),
        (&["/app", "--type", "ephemeral"], &["/app/members/a"]),
        (&["/app", "--owner", &session], &["/app/members/a"]),
        (&["/app", "--min-size", "7", "--max-size", "18"], &["/app/config"]),
        (&["/app", "--empty"], &["/app/empty"]),
        (&["/app", ".", "--depth", "1", "--limit", "2"], &["/app", "/app/config"]),
    ];
    for (words, found) in cases {
        let words: Vec<_> = [&["find"], words].concat();
        assert_eq!(world.run_ok(&words).lines().collect::<Vec<_>>(), found, "{words:?}");
    }
    assert!(world.run_err(&["find", "/app", "["]).contains("unclosed"));
    assert!(world.run_err(&["find", "/app", "--owner", "me"]).contains("not a session id"));
}

fn grep_searches_znode_data(world: &World) {
    assert_eq!(world.run_ok(&["grep", "^u", "/app"]), "/app/config/db:url=db:5432\n/app/config/db:user=me\n");
    assert_eq!(world.run_ok(&["grep", "-n", "USER", "-i"]), "/app/config/db:2:user=me\n");
    assert_eq!(world.run_ok(&["grep", "-l", "o", "/app"]), "/app/config\n/app/members/a\n");
    assert_eq!(world.run_ok(&["grep", "(?-u:\\xff)", "/app"]), "/app/config/key: binary data matches\n");
    assert_eq!(world.run_ok(&["grep", "--names", "^memb", "/app"]), "/app/members\n");
    let json = world.json(&["grep", "user", "/app"]);
    assert_eq!(json[0]["lines"][0]["number"], 2);
    // Like grep, the command reports "no match" only through its exit code.
    assert_eq!(world.run_err(&["grep", "nothing", "/app"]), "");
}

fn view_detects_the_data_format(world: &World) {
    assert_eq!(world.run_ok(&["view", "/app/config"]), "{\n  \"colour\": \"green\"\n}\n");
    assert_eq!(world.run_ok(&["view", "/app/config/db"]), "url=db:5432\nuser=me\n");
    assert!(world.run_ok(&["view", "/app/config/key"]).contains("|00000000| ff 00 "));
    assert_eq!(world.run_ok(&["view", "--as", "text", "/app/config"]), "{\"colour\":\"green\"}\n");
    assert_eq!(world.run_ok(&["view", "/app/empty"]), "null\n");
    assert_eq!(world.json(&["view", "/app/config"])[0]["json"]["colour"], "green");
    assert_eq!(
        world.run_err(&["view", "--as", "json", "/app/config/db"]),
        "The data of /app/config/db is not JSON\n"
    );
}

fn cp_and_mv_transfer_subtrees(world: &World) {
    let acl = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")];
    world.client.set_acl("/app/config/db", acl.clone()).wait().unwrap();
    let before = world.below("/app");

    let reported = world.run_ok(&["cp", "--dry-run", "/app", "/copy"]);
    assert!(
        reported.starts_with("would create /copy\n") && reported.ends_with("would create /copy/members\n"),
        "{reported}"
    );
    assert!(world.client.exists("/copy").wait().unwrap().is_none());

    let output = world.run(&["cp", "/app", "/copy"]);
    assert_eq!(output.stdout, b"copied 6 nodes to /copy\n");
    assert_eq!(output.stderr, b"skipped /app/members/a because it is ephemeral\n");
    assert_eq!(world.below("/app"), before);
    assert_eq!(world.data("/copy/config/key"), [0xff, 0x00]);
    assert_eq!(world.client.get("/copy/empty").or_null().wait().unwrap().0, None);
    assert_eq!(world.client.acl("/copy/config/db").wait().unwrap().0, acl);

    assert_eq!(world.run_err(&["cp", "/app", "/copy"]), "Node already exists: /copy\n");
    assert_eq!(world.run_err(&["cp", "/app", "/app/x"]), "/app/x is inside /app\n");
    assert_eq!(world.run_err(&["mv", "/copy", "/x/y"]), "Node does not exist: /x\n  --parents creates it\n");
    assert!(world.run_err(&["mv", "/app", "/other"]).contains("/app/members/a is ephemeral"));
    assert_eq!(world.below("/app"), before);

    let copied = world.below("/copy");
    assert_eq!(world.run_ok(&["mv", "--parents", "/copy", "/x/y"]), "moved 6 nodes to /x/y\n");
    assert_eq!(world.below("/x/y"), copied);
    assert!(world.client.exists("/copy").wait().unwrap().is_none());
}

fn large_move_is_split_into_several_transactions(world: &World) {
    world.client.create("/large", "").wait().unwrap();
    let pending: Vec<_> = (0..1500)
        .map(|number| world.client.create(format!("/large/n{number}"), vec![b'x'; 900]).send())
        .collect();
    pending.into_iter().for_each(|pending| drop(pending.wait().unwrap()));
    let json = &world.json(&["mv", "/large", "/moved"])[0];
    assert_eq!((&json["moved"], &json["atOnce"]), (&1501.into(), &false.into()));
    assert!(world.client.exists("/large").wait().unwrap().is_none());
    assert_eq!(world.below("/moved").len(), 1501);
    assert_eq!(world.data("/moved/n1499"), [b'x'; 900]);
}

fn export_and_import_round_trip(world: &World) {
    let file = world.file("app.json");
    let acl = [Acl::new(Perms::ALL, "world", "anyone"), Acl::new(Perms::READ, "ip", "10.0.0.0/8")];
    world.client.set_acl("/app/empty", acl.clone()).wait().unwrap();
    assert_eq!(world.run_ok(&["export", "/app", &file]), format!("exported 7 nodes to {file}\n"));
    assert!(world.run_err(&["export", "/app", &file]).contains("already exists"));
    // Without a file name, the export is the only thing written to standard output.
    assert_eq!(world.run(&["export", "/nope"]).stdout, b"", "a failed export must print no partial document");
    let streamed: Value = serde_json::from_str(&world.run_ok(&["export", "/app"])).unwrap();
    let saved: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    assert_eq!(streamed["nodes"], saved["nodes"]);
    assert!(saved["nodes"][6]["ephemeralOwner"].is_string());

    let refused = world.run_err(&["import", &file]);
    assert_eq!(
        refused,
        "Node already exists: /app\n  6 of the nodes already exist; use --skip or --overwrite\n"
    );
    let reported = world.run(&["import", &file, "/back"]);
    assert_eq!(reported.stdout, b"created 6 nodes below /back\n");
    assert_eq!(
        reported.stderr,
        b"1 ephemeral node left out: ephemeral nodes belong to their session and cannot be imported\n"
    );
    assert_eq!(world.data("/back/config/key"), [0xff, 0x00]);
    assert_eq!(world.client.get("/back/empty").or_null().wait().unwrap().0, None);
    assert_eq!(world.client.acl("/back/empty").wait().unwrap().0, acl);

    // `--skip` restores only deleted znodes, and `--overwrite` also restores changed ones.
    world.client.set("/back/config", "other").wait().unwrap();
    world.client.delete("/back/config/db").wait().unwrap();
    assert_eq!(world.run_ok(&["import", "--skip", &file, "/back"]), "created 1 node below /back\n");
    assert_eq!(world.data("/back/config"), b"other");
    let dry = world.run_ok(&["import", "--overwrite", "--dry-run", &file, "/back"]);
    assert!(dry.contains("would set /back/config\n"), "{dry}");
    let reported = world.run_ok(&["import", "--overwrite", &file, "/back"]);
    assert_eq!(reported, "created 0 nodes and overwrote 6 below /back\n");
    assert_eq!(world.data("/back/config"), b"{\"colour\":\"green\"}");

    // `import -` reads standard input, unless the shell is reading its commands from there.
    let piped = |words: &[&str], input: &str| {
        let mut child = world
            .command(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The write fails if the shell has already rejected the command and exited.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    };
    let reported = piped(&["import", "-", "/piped"], &fs::read_to_string(&file).unwrap());
    assert_eq!(reported.stdout, b"created 6 nodes below /piped\n");
    let reported = piped(&[], "import -\nls /piped\n");
    let printed = String::from_utf8(reported.stderr).unwrap();
    assert!(printed.contains("Cannot import from standard input"), "{printed}");
    assert!(String::from_utf8(reported.stdout).unwrap().contains("[config, empty, members]"));

    assert!(world.run_err(&["import", &world.file("none.json")]).contains("cannot read"));
    fs::write(&file, "[1, 2]").unwrap();
    assert!(world.run_err(&["import", &file]).contains("not a valid export file"));
}

#[test]
fn import_creates_container_and_ttl_nodes() {
    let world = World::new();
    let file = world.file("kinds.json");
    let text = r#"{"format":"zabra-export","version":1,"path":"/k","nodes":[
        {"path":"/k/ttl","data":"t","ttlMs":3600000},
        {"path":"/k","container":true}]}"#;
    fs::write(&file, text).unwrap();
    let refused = world.run_err(&["import", &file]);
    assert!(refused.contains("KeeperErrorCode = Unimplemented"), "{refused}");
    let server = Server::builder().set("extendedTypesEnabled", "true").start_blocking().unwrap();
    let output = Command::new(crate::zabra_bin())
        .args(["shell", "-server", &server.connect_string(), "import", &file])
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"created 2 nodes below /k\n", "{output:?}");
}

#[test]
fn snapshot_export_records_container_and_ttl_nodes() {
    let root =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../testing/fixtures/datadir-plain/version-2/snapshot.35");
    let run =
        |path: &str| Command::new(crate::zabra_bin()).args(["data", "export", root, path]).output().unwrap();
    let document: Value = serde_json::from_slice(&run("/").stdout).unwrap();
    let nodes = document["nodes"].as_array().unwrap();
    assert_eq!(nodes[0]["path"], "/");
    assert!(nodes.iter().all(|node| !node["path"].as_str().unwrap().starts_with("/zookeeper")));
    let kind = |field: &str| nodes.iter().find(|node| !node[field].is_null()).unwrap()["path"].clone();
    assert_eq!((kind("container"), kind("ttlMs")), ("/kinds/container".into(), "/kinds/ttl".into()));
    assert_eq!(run("/nothing").status.code(), Some(2));

    // The export can be imported into a server.
    let server = Server::builder().set("extendedTypesEnabled", "true").start_blocking().unwrap();
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("kinds.json");
    fs::write(&file, run("/kinds").stdout).unwrap();
    let output = Command::new(crate::zabra_bin())
        .args(["shell", "-server", &server.connect_string(), "import", file.to_str().unwrap()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// A long-running `watch` command whose output is read line by line.
struct WatchProcess(Child, BufReader<std::process::ChildStdout>, BufReader<std::process::ChildStderr>);

impl WatchProcess {
    fn start(world: &World, words: &[&str]) -> Self {
        let mut child = world.command(words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let mut err = BufReader::new(child.stderr.take().unwrap());
        let mut ready = String::new();
        err.read_line(&mut ready).unwrap();
        assert!(ready.starts_with("watching "), "{ready}");
        Self(child, out, err)
    }

    fn stdout_line(&mut self) -> String {
        let mut line = String::new();
        self.1.read_line(&mut line).unwrap();
        line
    }

    fn stderr_line(&mut self) -> String {
        let mut line = String::new();
        self.2.read_line(&mut line).unwrap();
        line
    }
}

impl Drop for WatchProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn watch_streams_changes(world: &World) {
    let mut following =
        WatchProcess::start(world, &["watch", "/app", "--count", "4", "--seconds", "60", "--json"]);
    world.client.set("/app/config", "new").wait().unwrap();
    let event: Value = serde_json::from_str(&following.stdout_line()).unwrap();
    assert_eq!(
        (&event["event"], &event["path"], &event["data"]),
        (&"changed".into(), &"/app/config".into(), &"new".into())
    );
    assert!(event["zxid"].as_str().unwrap().starts_with("0x") && event["stat"]["version"] == 1);
    world.client.create("/app/config/deep", "").wait().unwrap();
    let event: Value = serde_json::from_str(&following.stdout_line()).unwrap();
    assert_eq!((&event["event"], &event["path"]), (&"created".into(), &"/app/config/deep".into()));
    world.client.delete("/app/config/deep").wait().unwrap();
    let event: Value = serde_json::from_str(&following.stdout_line()).unwrap();
    assert_eq!((&event["event"], &event["path"]), (&"deleted".into(), &"/app/config/deep".into()));
    world.client.set("/app/empty", [0xff]).wait().unwrap();
    let event: Value = serde_json::from_str(&following.stdout_line()).unwrap();
    assert_eq!(event["dataBase64"], "/w==");
    // The command exits after the fourth event because of `--count 4`.
    assert!(following.0.wait().unwrap().success());
}

#[test]
fn watch_command_reports_connection_loss_and_session_expiry() {
    let world = World::new();
    let mut following = WatchProcess::start(&world, &["watch", "/app", "--quiet", "--seconds", "1m"]);
    world.client.set("/app/config", "1").wait().unwrap();
    assert!(following.stdout_line().contains(" changed /app/config"));
    let others = world.json(&["sessions"]);
    let shells = others
        .iter()
        .filter(|line| line["own"] == false && line["ephemerals"].as_array().unwrap().is_empty());
    let [shell] = shells.collect::<Vec<_>>().try_into().unwrap();
    let session =
        u64::from_str_radix(shell["session"].as_str().unwrap().trim_start_matches("0x"), 16).unwrap();
    let session = zabra_types::SessionId::from_raw(session.cast_signed());

    let server = world.server.as_ref().unwrap();
    server.cut(session).unwrap();
    assert!(following.stderr_line().contains("connection lost"));
    assert_eq!(following.stderr_line(), "reconnected; watching again\n");
    world.client.set("/app/config", "2").wait().unwrap();
    assert!(following.stdout_line().contains(" changed /app/config"));

    server.expire(session).unwrap();
    let last = loop {
        let printed = following.stderr_line();
        if !printed.contains("connect") {
            break printed;
        }
    };
    assert_eq!(last, "KeeperErrorCode = Session expired for /app\n");
    assert_eq!(following.0.wait().unwrap().code(), Some(1));
}

fn edit_saves_the_editor_output(world: &World) {
    let edited = world.edit("sed -i s/green/red/ \"$1\"", &["edit", "/app/config"]);
    assert_eq!(edited.stdout, b"set /app/config (v1)\n", "{edited:?}");
    assert_eq!(world.data("/app/config"), b"{\"colour\":\"red\"}");
    let same = world.edit("echo >> \"$1\"", &["edit", "/app/config"]);
    assert_eq!(same.stdout, b"nothing was changed\n", "{same:?}");
    let dry = world.edit("echo x > \"$1\"", &["edit", "--dry-run", "/app/config"]);
    assert_eq!(dry.stdout, b"would set 1 bytes\n", "{dry:?}");
    let failed = world.edit("exit 3", &["edit", "/app/config"]);
    assert_eq!(failed.status.code(), Some(1));
    assert_eq!(world.data("/app/config"), b"{\"colour\":\"red\"}");

    let binary = world.edit("true", &["edit", "/app/config/key"]);
    assert_eq!(
        String::from_utf8(binary.stderr).unwrap(),
        "The data is not text\n  use --hex to edit it as bytes\n"
    );
    let hex = world.edit("sed -i s/ff/fe/ \"$1\"", &["edit", "--hex", "/app/config/key"]);
    assert_eq!(hex.stdout, b"set /app/config/key (v1)\n", "{hex:?}");
    assert_eq!(world.data("/app/config/key"), [0xfe, 0x00]);
}

fn edit_does_not_overwrite_a_concurrent_change(world: &World) {
    let (begun, go) = (world.file("begun"), world.file("go"));
    let script = format!("echo mine > \"$1\"; cp \"$1\" {begun}; until [ -e {go} ]; do sleep 0.05; done");
    std::thread::scope(|scope| {
        let edit = scope.spawn(|| world.edit(&script, &["edit", "/app/config"]));
        while !fs::exists(&begun).unwrap() {
            std::thread::yield_now();
        }
        world.client.set("/app/config", "theirs").wait().unwrap();
        fs::write(&go, "").unwrap();
        let output = edit.join().unwrap();
        assert_eq!(output.status.code(), Some(1));
        let printed = String::from_utf8(output.stderr).unwrap();
        assert!(
            printed.contains("\nversion No is not valid : /app/config\n  the current version is "),
            "{printed}"
        );
        // The edited text is kept in a file.
        let kept = printed.lines().next().unwrap().split("your text is in ").nth(1).unwrap();
        assert_eq!(fs::read_to_string(kept).unwrap(), "mine\n");
        fs::remove_file(kept).unwrap();
    });
    assert_eq!(world.data("/app/config"), b"theirs");
}

fn locks_lists_holders_and_waiters(world: &World) {
    let other = Client::connect(&world.connect).unwrap();
    let clients = [&world.client, &other];
    let uuid = "01234567-89ab-cdef-0123-456789abcdef";
    let simple = uuid.replace('-', "");
    let claim = |client: &Client, parent: &str, name: &str| {
        let path = format!("/locks/{parent}/{name}");
        client.create(path, "me").mode(CreateMode::EphemeralSequential).parents().wait().unwrap().path
    };
    let curator = format!("_c_{uuid}-lock-");
    let lock = clients.map(|client| claim(client, "orders", &curator));
    for client in clients {
        claim(client, "shared", &format!("{simple}__rlock__"));
    }
    claim(&other, "shared", &format!("{simple}__lock__"));
    world.client.create("/locks/not-0000000001", "").wait().unwrap();

    let reported = world.run_ok(&["locks", "/locks"]);
    let session = |client: &Client| format!("{:#x}", client.asynchronous().session_id().raw());
    let lines: Vec<_> = reported.lines().collect();
    assert_eq!(lines[0], "/locks/orders  (lock, Curator)");
    assert!(
        lines[1].starts_with(&format!("  holds  {}  in line since 20", session(&world.client))),
        "{reported}"
    );
    assert!(lines[2].starts_with(&format!("  waits  {}  in line since 20", session(&other))), "{reported}");
    assert!(
        lines[2].contains("\"me\"") && lines[2].ends_with(lock[1].rsplit('/').next().unwrap()),
        "{reported}"
    );
    assert_eq!(lines[3], "/locks/shared  (read/write lock, kazoo)");
    let roles: Vec<_> = lines[4..7].iter().map(|line| line.split_whitespace().next().unwrap()).collect();
    assert_eq!(roles, ["reads", "reads", "waits"]);

    let json = world.json(&["locks", "/locks/orders"]);
    let contender = &json[0]["contenders"][0];
    let fence = world.client.exists(&lock[0]).wait().unwrap().unwrap().czxid;
    assert_eq!((&contender["holds"], &contender["fence"]), (&true.into(), &format!("{fence:#x}").into()));
    assert_eq!(json[0]["contenders"].as_array().unwrap().len(), 2);

    // The next waiter gets the lock when the holder's znode is deleted.
    world.client.delete(&lock[0]).wait().unwrap();
    let reported = world.run_ok(&["locks", "--held", "/locks/orders"]);
    assert!(reported.contains(&format!("holds  {}", session(&other))), "{reported}");
    assert_eq!(world.run_ok(&["locks", "/app"]), "");
}

fn sessions_are_listed_with_their_nodes(world: &World) {
    let session = format!("{:#x}", world.client.asynchronous().session_id().raw());
    let reported = world.run_ok(&["sessions", &session]);
    let mut lines = reported.lines();
    let first = lines.next().unwrap();
    assert!(
        first.starts_with(&format!("{session}  (127.0.0.1:")) && first.contains("timeout "),
        "{reported}"
    );
    assert_eq!(lines.next(), Some("  /app/members/a"));
    let all = world.json(&["sessions"]);
    assert_eq!(all.iter().filter(|line| line["own"] == true).count(), 1);
    assert!(world.run_err(&["sessions", "0x17"]).contains("No information about session"));
}

fn unreadable_nodes_are_skipped_and_counted(world: &World) {
    let closed = [Acl::new(Perms::ALL, "ip", "192.0.2.1")];
    world.client.create("/app/closed", "green").acl(closed).wait().unwrap();
    world.client.create("/app/members/lock-", "").mode(CreateMode::EphemeralSequential).wait().unwrap();
    for (words, code, expected) in [
        (&["locks"][..], 0, "/app/members"),
        (&["sessions"], 0, "/app/members/a"),
        (&["grep", "green", "/app"], 0, "/app/config:"),
        (&["tree", "/app"], 0, "closed  (no read permission)"),
        (&["find", "/", "db|closed"], 1, "/app/closed\n/app/config/db\n"),
        (&["ls", "-R", "/app"], 1, "/app/members/a"),
    ] {
        let output = world.run(words);
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{words:?}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("skipped 1 node "), "{words:?}: {output:?}");
        assert_eq!(output.status.code(), Some(code), "{words:?}");
    }
    let empty = String::from_utf8(world.run(&["find", "/app", "--empty"]).stdout).unwrap();
    assert!(
        empty.contains("/app/empty") && !empty.contains("closed"),
        "an unreadable znode must not count as empty: {empty}"
    );
    // `export`, `cp` and `deleteall` must fail on an unreadable znode instead of skipping it, because a
    // partial result would be worse than none.
    for words in
        [&["export", "/app"][..], &["cp", "/app", "/copy"], &["deleteall", "/app"], &["find", "/app/closed"]]
    {
        assert!(world.run_err(words).contains("Insufficient permission"), "{words:?}");
    }
}

fn ls_prints_lines_and_stops_at_a_limit(world: &World) {
    assert_eq!(world.run_ok(&["ls", "/app"]), "[config, empty, members]\n");
    assert_eq!(world.run_ok(&["ls", "-1", "/app"]), "config\nempty\nmembers\n");
    assert_eq!(world.run_ok(&["ls", "-1", "/app/empty"]), "");
    let limited = world.run(&["ls", "--limit", "2", "/app"]);
    assert_eq!(limited.stdout, b"[config, empty]\n");
    assert!(String::from_utf8_lossy(&limited.stderr).contains("2 of 3"), "{limited:?}");
    assert_eq!(world.run_ok(&["ls", "-R", "/app", "--limit", "2"]), "/app\n/app/config\n");
    assert_eq!(
        world.json(&["ls", "-1", "--limit", "1", "/app"])[0]["children"],
        serde_json::json!(["config"])
    );
    assert!(world.run_err(&["ls", "--limit", "many", "/app"]).contains("--limit must be a number"));
}

#[test]
#[ignore = "needs script, of util-linux"]
fn ls_command_asks_for_confirmation_before_printing_many_children() {
    let world = World::new();
    for number in 0..1001 {
        world.client.create(format!("/app/empty/n{number:04}"), "").wait().unwrap();
    }
    assert!(world.run_ok(&["ls", "/app/empty"]).contains("n1000"), "piped output must not be truncated");
    for (answer, last) in [("y\n", "n1000]"), ("\n", "n0099]")] {
        let line = format!("'{}' shell -server {} ls /app/empty", crate::zabra_bin(), world.connect);
        let mut script = Command::new("script");
        script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut script = script.spawn().unwrap();
        let (mut screen, mut question) = (BufReader::new(script.stdout.take().unwrap()), Vec::new());
        screen.read_until(b']', &mut question).unwrap();
        assert!(String::from_utf8_lossy(&question).contains("has 1001 children"));
        let mut keyboard = script.stdin.take().unwrap();
        keyboard.write_all(answer.as_bytes()).unwrap();
        let listed = std::io::read_to_string(screen).unwrap();
        assert!(listed.contains(last), "{listed}");
        assert!(script.wait().unwrap().success());
    }
}

#[test]
fn listings_print_the_same_with_and_without_the_protocol_extensions() {
    let dir = TempDir::new().unwrap();
    let outputs = ["true", "false"].map(|is_on| {
        let server =
            Server::builder().data_dir(dir.path()).set("protocolExtensions", is_on).start_blocking().unwrap();
        if is_on == "true" {
            let client = Client::connect(&server.connect_string()).unwrap();
            for path in (0..30).map(|n| format!("/t/{}/{n}/leaf", n % 3)).chain(["/t/0-".to_owned()]) {
                client.create(&path, path.clone()).parents().wait().unwrap();
            }
            client.set("/t/1/1", "").null().wait().unwrap();
            client.set_acl("/t/2/5", [Acl::new(Perms::ADMIN, "world", "anyone")]).wait().unwrap();
        }
        let connect = server.connect_string();
        let client = Client::connect(&connect).unwrap();
        let world = World { connect, server: None, client, dir: TempDir::new().unwrap() };
        let commands = [
            &["ls", "/t/1"][..],
            &["ls", "-R", "/t/1"],
            &["ls", "-R", "/t"],
            &["find", "/t"],
            &["tree", "/t", "--width", "4"],
            &["grep", "leaf", "/t"],
        ];
        let mut outputs: Vec<_> = commands.iter().map(|words| world.run(words)).collect();
        assert!(outputs.iter().all(|output| !output.stdout.is_empty()), "{outputs:?}");
        let mut export = world.run(&["export", "/t/1"]);
        // The first line has the time of the export.
        export.stdout.drain(..export.stdout.iter().position(|byte| *byte == b'\n').unwrap());
        outputs.push(export);
        server.stop();
        outputs
    });
    assert_eq!(outputs[0], outputs[1]);
}
