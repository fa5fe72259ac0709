//! Non-interactive behaviour of `zabra shell` and `zabra zkcli`: output streams, exit codes and JSON. The
//! tests in `testing/shell` compare `zabra zkcli` with zkCli and cover terminal behaviour.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use zabra_client::blocking::Client;
use zabra_client::{Acl, Perms};
use zabra_embedded::blocking::Server;
use zabra_testkit::ZooCfg;

/// Runs `zabra shell`, the native shell.
fn shell(servers: &str, words: &[&str], input: &str) -> Output {
    run(&["shell", "-server", servers], words, input)
}

/// Runs `zabra zkcli`, the command behind `bin/zkCli.sh`.
fn zkcli(servers: &str, words: &[&str], input: &str) -> Output {
    run(&["zkcli", "-server", servers], words, input)
}

fn run(start: &[&str], words: &[&str], input: &str) -> Output {
    let mut shell = Command::new(crate::zabra_bin())
        .args(start)
        .args(words)
        .env_remove("ZABRA_SERVER")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The write fails if the shell has already exited.
    let _ = shell.stdin.take().unwrap().write_all(input.as_bytes());
    shell.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Runs a command with `--json` and parses its single line of output.
fn run_json(server: &Server, words: &[&str]) -> Value {
    let done = shell(&server.connect_string(), &[&["--json"], words].concat(), "");
    let out = text(&done.stdout);
    assert!(done.status.success(), "{words:?}: {}", text(&done.stderr));
    let lines: Vec<_> = out.lines().collect();
    assert_eq!(lines.len(), 1, "{words:?}: {out}");
    serde_json::from_str(lines[0]).expect(out)
}

#[test]
fn zkcli_prints_the_expected_stdout_and_stderr_and_returns_the_expected_exit_codes() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    let connected = format!(
        "Connecting to {hosts}\n\nWATCHER::\n\nWatchedEvent state:SyncConnected type:None path:null zxid: -1\n"
    );
    for (words, out, err, code) in [
        (&["ls", "/"][..], "[zookeeper]\n", "", 0),
        (&["create", "/a", "two words"], "", "Created /a\n", 0),
        (&["get", "/a"], "two words\n", "", 0),
        (&["create", "/a"], "", "Node already exists: /a\n", 1),
        (&["get", "/b"], "", "Node does not exist: /b\n", 1),
        (&["get", "b"], "", "Path must start with / character\n", 1),
        (&["delete", "-v", "7", "/a"], "", "version No is not valid : /a\n", 1),
        (&["delete", "/a"], "", "", 0),
    ] {
        let done = zkcli(&hosts, words, "");
        assert_eq!(text(&done.stdout), format!("{connected}{out}"), "{words:?}");
        assert_eq!(text(&done.stderr), err, "{words:?}");
        assert_eq!(done.status.code(), Some(code), "{words:?}");
    }
    let done = zkcli(&hosts, &["nonsense"], "");
    assert_eq!(done.status.code(), Some(127));
    assert!(text(&done.stderr).starts_with("ZooKeeper -server host:port"), "{}", text(&done.stderr));
    assert!(text(&done.stderr).ends_with("Command not found: Command not found nonsense\n"));
}

#[test]
fn server_errors_have_a_hint_in_the_native_shell_but_not_in_zkcli() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    let setup = "create /a\nset /a 1\nset /a 2\ncreate /a/b\nsetAcl /a world:anyone:ra";
    assert!(shell(&hosts, &[], setup).status.success());
    assert!(shell(&hosts, &[], "create /c\ncreate /c/d").status.success());
    for (line, message, hint) in [
        ("delete -v 7 /a", "version No is not valid : /a", "the current version is 2"),
        ("setAcl -v 7 /a world:anyone:r", "version No is not valid : /a", "the current ACL version is 1"),
        ("delete /c", "Node not empty: /c", "`deleteall`"),
        ("create /c", "Node already exists: /c", "`set`"),
        ("set /a 3", "Insufficient permission : /a", "this needs the write permission on /a; `getAcl`"),
        ("delete /a/b", "Insufficient permission : /a/b", "this needs the delete permission on /a;"),
    ] {
        let words: Vec<_> = line.split(' ').collect();
        let native = shell(&hosts, &words, "");
        assert!(text(&native.stderr).starts_with(&format!("{message}\n  {hint}")), "{native:?}");
        assert_eq!(text(&zkcli(&hosts, &words, "").stderr), format!("{message}\n"));
    }
}

// Test tags: slow
#[test]
fn watch_event_is_handled_before_the_next_command() {
    const ROUNDS: usize = 1000;
    let round = "printwatches off\nset /a x\nprintwatches on\nset /b y\n";
    let input = format!("create /a\ncreate /b\naddWatch /\n{}", round.repeat(ROUNDS));
    // Run several shells at once, so that their threads are preempted at arbitrary points.
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                let server = Server::start().unwrap();
                let done = zkcli(&server.connect_string(), &[], &input);
                let events =
                    |path| text(&done.stdout).matches(&format!("NodeDataChanged path:{path} ")).count();
                assert_eq!((events("/a"), events("/b")), (0, ROUNDS));
            });
        }
    });
}

#[test]
fn commands_are_read_from_standard_input() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    let done = shell(&hosts, &[], "create /a \"two words\"\n\nget /a\nget /b\n");
    assert_eq!(
        (text(&done.stdout), text(&done.stderr)),
        ("two words\n", "Created /a\nNode does not exist: /b\n")
    );
    assert_eq!(done.status.code(), Some(1));
    let done = shell(&hosts, &[], "ls /\nquit\nget /b\n");
    assert_eq!(
        (done.status.code(), text(&done.stdout), text(&done.stderr)),
        (Some(0), "[a, zookeeper]\n", "")
    );
}

#[test]
fn first_failure_among_piped_commands_is_the_exit_code_except_in_zkcli() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    for (failure, code) in [("create /no/parent x", 1), ("get 'open", 2), ("nonsense\nget /absent", 127)] {
        let input = format!("{failure}\nls /\nquit\n");
        let done = shell(&hosts, &[], &input);
        assert_eq!((done.status.code(), text(&done.stdout)), (Some(code), "[zookeeper]\n"), "{failure}");
        assert_eq!(zkcli(&hosts, &[], &input).status.code(), Some(0), "{failure}");
    }
}

#[test]
fn zkcli_prints_prompts_even_when_commands_are_piped_in() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    // Without the flag, the first prompt says CONNECTING if the server is slow to log the new session.
    let done = zkcli(&hosts, &["-waitforconnection"], "create /a \"two words\"\n\nget /a\nget /b\n");
    let at = |number| format!("[zk: {hosts}(CONNECTED) {number}] ");
    let expected = format!(
        "Connecting to {hosts}\n\nWATCHER::\n\nWatchedEvent state:SyncConnected type:None path:null zxid: -1\n\
         Welcome to ZooKeeper!\nJLine support is enabled\n{}{}{}two words\n{}{}JLine support is disabled\n",
        at(0),
        at(1),
        at(1),
        at(2),
        at(3)
    );
    assert_eq!(text(&done.stdout), expected);
    assert_eq!(text(&done.stderr), "Created /a\nNode does not exist: /b\n");
    assert_eq!(done.status.code(), Some(1), "expected the exit code of the last command");
    let done = zkcli(&hosts, &[], "ls /\nquit\nget /b\n");
    assert_eq!((done.status.code(), text(&done.stderr)), (Some(0), ""));
}

#[test]
fn unreachable_server_is_reported_promptly() {
    // Nothing listens on port 1.
    let done = shell("127.0.0.1:1", &["get", "/a"], "");
    assert_eq!((done.status.code(), text(&done.stdout)), (Some(1), ""));
    let err = text(&done.stderr);
    assert!(err.starts_with("cannot reach 127.0.0.1:1: ") && err.contains("ZABRA_SERVER"), "{err}");
    let done = zkcli("127.0.0.1:1", &["get", "/a"], "");
    assert_eq!(done.status.code(), Some(1));
    assert_eq!(text(&done.stdout), "Connecting to 127.0.0.1:1\n");
    let err = text(&done.stderr);
    assert!(
        err.starts_with("KeeperErrorCode = ConnectionLoss for /a\nzabra: cannot reach 127.0.0.1:1: "),
        "{err}"
    );
    let done = shell("127.0.0.1:1", &["-waitforconnection", "-timeout", "200", "ls", "/"], "");
    assert_eq!(done.status.code(), Some(1));
    assert!(
        text(&done.stderr)
            .starts_with("KeeperErrorCode = ConnectionLoss: no session with 127.0.0.1:1 within 200 ms")
    );
    let done = shell("127.0.0.1:1", &["help"], "");
    assert!(done.status.success(), "help needs no server");
}

#[test]
fn every_command_supports_json_output() {
    let server = Server::start().unwrap();
    let no_data = Value::Null;
    assert_eq!(run_json(&server, &["create", "/a"]), json!({ "created": "/a" }));
    assert_eq!(run_json(&server, &["get", "/a"])["data"], no_data);
    assert_eq!(run_json(&server, &["set", "/a", "x"])["stat"]["version"], 1);
    assert_eq!(run_json(&server, &["set", "-b", "/a", "/w=="])["stat"]["dataLength"], 1);
    assert_eq!(run_json(&server, &["get", "/a"])["dataBase64"], "/w==");
    assert_eq!(run_json(&server, &["ls", "/"])["children"], json!(["a", "zookeeper"]));
    assert_eq!(run_json(&server, &["ls", "-R", "/a"]), json!({ "path": "/a" }));
    assert_eq!(run_json(&server, &["stat", "/a"])["stat"]["numChildren"], 0);
    assert_eq!(run_json(&server, &["sync", "/"])["synced"], true);
    assert_eq!(run_json(&server, &["getAllChildrenNumber", "/a"])["allChildrenNumber"], 0);
    assert_eq!(run_json(&server, &["getEphemerals"])["ephemerals"], json!([]));
    assert_eq!(run_json(&server, &["getAcl", "/a"])["acl"][0]["perms"], "cdrwa");
    assert_eq!(run_json(&server, &["setAcl", "/a", "world:anyone:cdrwa"])["stat"]["aversion"], 1);
    assert_eq!(run_json(&server, &["addauth", "digest", "me:pw"]), json!({ "added": "digest" }));
    assert_eq!(run_json(&server, &["whoami"])["identities"][0]["scheme"], "ip");
    assert_eq!(run_json(&server, &["setquota", "-n", "7", "/a"])["quota"]["count"], 7);
    assert_eq!(run_json(&server, &["listquota", "/a"])["used"]["count"], 1);
    assert_eq!(run_json(&server, &["delquota", "/a"])["quota"], no_data);
    assert_eq!(run_json(&server, &["addWatch", "/a"])["recursive"], true);
    assert_eq!(run_json(&server, &["printwatches", "off"]), json!({ "printwatches": false }));
    assert_eq!(run_json(&server, &["config"])["client"], "");
    assert_eq!(run_json(&server, &["history"]), json!({ "history": [] }));
    assert_eq!(run_json(&server, &["close"]), json!({ "closed": true }));
    assert!(run_json(&server, &["version"])["version"].is_string());
    assert!(run_json(&server, &["help"]).as_array().unwrap().len() > 25);
    assert_eq!(run_json(&server, &["help", "ls"])["command"], "ls");
    assert_eq!(run_json(&server, &["deleteall", "/a"]), json!({ "path": "/a", "nodes": 1, "deleted": true }));
    assert_eq!(run_json(&server, &["create", "-s", "/s"])["created"], "/s0000000001");
    assert_eq!(run_json(&server, &["delete", "/s0000000001"]), json!({ "deleted": "/s0000000001" }));

    let input = "create /w x\nget -w /w\nset /w y\nget /nope\nsync /\n";
    let done = shell(&server.connect_string(), &["--json"], input);
    let records: Vec<Value> =
        text(&done.stdout).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let (events, answers): (Vec<_>, Vec<_>) = records.iter().partition(|line| line.get("event").is_some());
    assert_eq!((events.len(), &events[0]["event"]["type"]), (1, &json!("NodeDataChanged")));
    assert_eq!((answers.len(), &answers[3]["synced"]), (4, &json!(true)));

    let done = shell(&server.connect_string(), &["get", "/nope", "--json"], "");
    let refused: Value = serde_json::from_slice(&done.stderr).unwrap();
    let expected =
        json!({ "error": "Node does not exist: /nope", "name": "NoNode", "code": -101, "path": "/nope" });
    assert_eq!((refused, done.status.code()), (expected, Some(1)));
}

#[test]
fn shell_dry_run_leaves_znodes_and_quotas_unchanged() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    shell(&hosts, &[], "create /a x\ncreate /a/b y\nsetquota -n 5 /a\n");
    let before = run_json(&server, &["get", "/a"]);
    for words in [
        &["set", "/a", "new"][..],
        &["delete", "/a/b"],
        &["deleteall", "/a"],
        &["rmr", "/a"],
        &["setAcl", "/a", "world:anyone:r"],
        &["setAcl", "-R", "/a", "world:anyone:r"],
        &["delquota", "/a"],
    ] {
        let done = shell(&hosts, &[words, &["--dry-run"]].concat(), "");
        assert!(done.status.success(), "{words:?}: {}", text(&done.stderr));
        assert!(text(&done.stdout).starts_with("would "), "{words:?}: {}", text(&done.stdout));
    }
    let done = shell(&hosts, &["delete", "--dry-run", "/a"], "");
    assert_eq!(
        (text(&done.stderr), done.status.code()),
        ("Node not empty: /a\n  `deleteall` deletes a node together with its descendants\n", Some(1))
    );
    assert_eq!(run_json(&server, &["get", "/a"]), before);
    assert_eq!(run_json(&server, &["listquota", "/a"])["quota"]["count"], 5);
}

#[test]
fn ephemeral_nodes_created_in_the_shell_remain_after_it_exits_without_quit() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    shell(&hosts, &["create", "-e", "/held"], "");
    assert_eq!(run_json(&server, &["ls", "/"])["children"], json!(["held", "zookeeper"]));
    // `quit` closes the session, which deletes its ephemeral znodes.
    shell(&hosts, &[], "create -e /released\nquit\n");
    assert_eq!(run_json(&server, &["ls", "/"])["children"], json!(["held", "zookeeper"]));
}

#[test]
fn stdout_contains_only_the_command_result() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    let client = Client::connect(&hosts).unwrap();
    let bytes: Vec<u8> = (0..=255).collect();
    client.create("/bin", &bytes).wait().unwrap();
    client.create("/json", "{\"a\":1}").wait().unwrap();
    client.create("/none", "").null().wait().unwrap();
    for (words, out, err) in [
        (&["get", "/bin"][..], bytes.as_slice(), ""),
        (&["get", "/json"], b"{\"a\":1}", ""),
        (&["get", "-w", "/json"], b"{\"a\":1}", ""),
        (&["get", "/none"], b"", ""),
        (&["get", "-b", "/json"], b"eyJhIjoxfQ==\n", ""),
        (&["ls", "/"], b"[bin, json, none, zookeeper]\n", ""),
        (&["ls"], b"[bin, json, none, zookeeper]\n", ""),
        (&["create", "-s", "/n-", "x"], b"/n-0000000003\n", "Created /n-0000000003\n"),
        (&["create", "/a"], b"", "Created /a\n"),
        (&["deleteall", "/a"], b"", "Deleted 1 node\n"),
    ] {
        let done = shell(&hosts, words, "");
        assert_eq!((done.stdout.as_slice(), text(&done.stderr)), (out, err), "{words:?}");
        assert!(done.status.success(), "{words:?}");
    }
    let done = shell(&hosts, &[], "get /json\nget /none\nget -s /json\n");
    assert!(text(&done.stdout).starts_with("{\"a\":1}\n\n{\"a\":1}\ncZxid = "), "{}", text(&done.stdout));
}

#[test]
fn invalid_commands_fail_without_side_effects() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    shell(&hosts, &[], "create /app x\ncreate /app/config y\n");
    for (words, expected, code) in [
        (&["gte", "/app"][..], "did you mean get?", 127),
        (&["deleteall", "--yse", "/app"], "did you mean --yes?", 2),
        (&["deleteall", "/app", "/tmp"], "unexpected argument /tmp", 2),
        (&["delete", "/app/config", "/app"], "/app is not a valid version", 2),
        (&["delete", "/"], "/ cannot be deleted; nothing was done", 2),
        (&["addWatch", "-m", "sometimes", "/app"], "PERSISTENT or PERSISTENT_RECURSIVE", 2),
        (&["create", "-t", "0", "/ttl"], "ttl must be positive", 2),
        (&["grep", "[", "/app"], "unclosed character class", 2),
        (&["setAcl", "/app", "worl:anyone:r"], "Acl is not valid : /app\n  did you mean world?", 1),
        (&["setAcl", "/app", "world:all:r"], "did you mean world:anyone?", 1),
        (
            &["create", "/acl", "x", "digest:me:r"],
            "Acl is not valid : /acl\n  the digest scheme expects USER:HASH",
            1,
        ),
        (&["create", "/acl", "x", "ip:here:r"], "here is not an IP address", 1),
        (&["create", "/acl", "x", "auth::r"], "run `addauth` first", 1),
        (&["delete", "/app/config", "7"], "version No is not valid", 1),
        (&["delete", "-v", "many", "/app/config"], "must be an int", 2),
        (
            &["set", "/app", "a", "b", "c"],
            "unexpected arguments b c; nothing was done\n  put data that contains spaces in quotes",
            2,
        ),
        (&["set", "/app"], "data is missing", 2),
        (&["create", "/hw", "hello", "world"], "put data that contains spaces in quotes", 2),
        (&["setAcl", "/app", "world:anyone:r,digest:me"], "digest:me does not have the form", 2),
        (&["get", "/app", "/tmp"], "unexpected argument /tmp", 2),
        (&["ls", "-server", "a:1", "/"], "-server must come before the command", 2),
        (&["quit", "now"], "unexpected argument now", 2),
        (&["deleteall", "app"], "Path must start with /", 2),
        (&["connect", "http://127.0.0.1:8080"], "remove http://", 2),
        (&["help", "gte"], "did you mean get?", 127),
        (&["rm", "/app"], "did you mean delete or deleteall?", 127),
        (&["cat", "/app"], "did you mean get?", 127),
        (&["connect", "127.0.0.1:1:x"], "invalid host", 2),
    ] {
        let done = shell(&hosts, words, "");
        let err = text(&done.stderr);
        assert!(err.contains(expected), "{words:?}: {err}");
        assert_eq!((text(&done.stdout), done.status.code()), ("", Some(code)), "{words:?}: {err}");
    }
    // A misspelt option must not send the command to a different server.
    let wrong = format!("--sever={hosts}");
    let done = run(&["shell"], &[&wrong, "deleteall", "/app"], "");
    assert_eq!(done.status.code(), Some(2));
    assert_eq!(text(&done.stderr), "zabra: unknown option --sever; did you mean --server?\n");
    assert_eq!(run_json(&server, &["get", "/app"])["data"], "x");
    assert_eq!(run_json(&server, &["getAcl", "/app"])["acl"][0]["perms"], "cdrwa");
    // The legacy syntax used by old scripts still works.
    assert_eq!(shell(&hosts, &["get", "/app", "watch"], "").stdout, b"x");
    assert!(shell(&hosts, &["delete", "/app/config", "0"], "").status.success());
}

#[test]
fn deleteall_deletes_everything_or_nothing() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    let client = Client::connect(&hosts).unwrap();
    client.create("/big", "").wait().unwrap();
    let nodes: Vec<_> = (0..2500).map(|number| client.create(format!("/big/{number}"), "").send()).collect();
    nodes.into_iter().for_each(|node| drop(node.wait().unwrap()));
    let keep = Perms::READ | Perms::WRITE | Perms::CREATE | Perms::ADMIN;
    client.create("/big/safe", "").acl([Acl::new(keep, "world", "anyone")]).wait().unwrap();
    client.create("/big/safe/inside", "").wait().unwrap();
    for (words, expected, code) in [
        (&["deleteall", "/"][..], "/ cannot be deleted; nothing was done", 2),
        (&["deleteall", "/", "--dry-run"], "/ cannot be deleted", 2),
        (&["deleteall", "/zookeeper", "--json"], "/zookeeper cannot be deleted", 2),
        (&["deleteall", "/big"], "Insufficient permission : /big/safe/inside\n  nothing was deleted", 1),
        (&["deleteall", "--dry-run", "/big"], "Insufficient permission : /big/safe/inside", 1),
        (&["deleteall", "--json", "/big"], "Insufficient permission : /big/safe/inside", 1),
        (&["delete", "--dry-run", "/big/safe/inside"], "Insufficient permission", 1),
        (&["mv", "--dry-run", "/big/safe", "/moved"], "Insufficient permission", 1),
        (&["deleteall", "/nothing"], "Node does not exist: /nothing", 1),
    ] {
        let done = shell(&hosts, words, "");
        let err = text(&done.stderr);
        assert!(err.contains(expected), "{words:?}: {err}");
        assert_eq!((text(&done.stdout), done.status.code()), ("", Some(code)), "{words:?}: {err}");
        assert_eq!(client.all_children_number("/big").wait().unwrap(), 2502, "{words:?}");
    }
    client.set_acl("/big/safe", [Acl::world(Perms::ALL)]).wait().unwrap();
    let done = shell(&hosts, &["deleteall", "/big"], "");
    assert_eq!((text(&done.stderr), done.status.code()), ("Deleted 2503 nodes\n", Some(0)));
    assert_eq!(run_json(&server, &["ls", "/"])["children"], json!(["zookeeper"]));
}

#[test]
fn create_reports_missing_parent_unless_parents_flag_is_set() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    shell(&hosts, &["create", "/p"], "");
    let done = shell(&hosts, &["create", "/p/q/r/s", "v"], "");
    let err = text(&done.stderr);
    assert!(err.starts_with("Node does not exist: /p/q\n  use --parents to create"), "{err}");
    assert_eq!(done.status.code(), Some(1));
    for words in [&["create", "--parents", "/p/q/r/s", "v"][..], &["create", "-p", "/t/u", "v"]] {
        let done = shell(&hosts, words, "");
        assert!(done.status.success(), "{words:?}: {}", text(&done.stderr));
    }
    assert_eq!(run_json(&server, &["get", "/p/q/r/s"])["data"], "v");
    assert_eq!(run_json(&server, &["get", "/t/u"])["data"], "v");
}

#[test]
fn shell_command_fails_with_an_explanation_if_the_chroot_path_does_not_exist() {
    let server = Server::start().unwrap();
    let hosts = format!("{}/apps/one", server.connect_string());
    let told = format!("the chroot /apps/one of {hosts} does not exist");
    for words in [&["ls", "/"][..], &["get", "/a"], &["create", "/a"], &["create", "/a/b"]] {
        let done = shell(&hosts, words, "");
        assert!(text(&done.stderr).contains(&told), "{words:?}: {}", text(&done.stderr));
        assert_eq!(done.status.code(), Some(1));
    }
    assert!(shell(&server.connect_string(), &["create", "--parents", "/apps/one"], "").status.success());
    assert_eq!(text(&shell(&hosts, &["get", "/a"], "").stderr), "Node does not exist: /a\n");
}

#[test]
fn default_server_comes_from_environment_or_config() {
    let server = Server::start().unwrap();
    let hosts = server.connect_string();
    let folder = tempfile::tempdir().unwrap();
    let zabra = |words: &[&str], variable: Option<&str>| {
        let mut command = Command::new(crate::zabra_bin());
        command.args(words).current_dir(folder.path()).env_remove("ZABRA_SERVER").stdin(Stdio::null());
        command.envs(variable.map(|servers| ("ZABRA_SERVER", servers))).output().unwrap()
    };
    let created = zabra(&["shell", "create", "/a"], Some(&hosts));
    assert_eq!(text(&created.stderr), "Created /a\n", "a non-destructive command must not print the server");
    let deleted = zabra(&["shell", "delete", "/a"], Some(&hosts));
    assert_eq!(text(&deleted.stderr), format!("on {hosts} (from ZABRA_SERVER)\n"));

    let port = hosts.rsplit_once(':').unwrap().1;
    ZooCfg::new().with("clientPort", port).write(folder.path().join("zoo.cfg")).unwrap();
    let deleted = zabra(&["shell", "deleteall", "/b"], None);
    let expected = format!("on 127.0.0.1:{port} (clientPort in ./zoo.cfg)\nNode does not exist: /b\n");
    assert_eq!(text(&deleted.stderr), expected);
    // `ask` and `status` find the server in the same way. A server given on the command line takes
    // precedence.
    for words in [&["ask", "ruok"][..], &["status"]] {
        assert!(zabra(words, None).status.success(), "{words:?}");
        assert!(zabra(words, Some(&hosts)).status.success(), "{words:?}");
        assert!(!zabra(words, Some("127.0.0.1:1")).status.success(), "{words:?}");
    }
    for start in [&["-s", &hosts][..], &["-server", &hosts], &["--server", &hosts], &[&hosts]] {
        for (name, rest) in [("shell", &["ls", "/"][..]), ("ask", &["ruok"]), ("status", &[])] {
            let words = [&[name], start, rest].concat();
            let done = zabra(&words, Some("127.0.0.1:1"));
            assert!(done.status.success(), "{words:?}: {}", text(&done.stderr));
        }
    }
    assert!(zabra(&["status", "zoo.cfg"], Some("127.0.0.1:1")).status.success());
    let refused = zabra(&["ask", "http://127.0.0.1:8080", "ruok"], None);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("remove http://"));
}

#[test]
fn shell_explains_the_mistake_when_it_is_pointed_at_an_http_port() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let _ = stream.unwrap().write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let done = shell(&address, &["ls", "/"], "");
    let first = text(&done.stderr).lines().next().unwrap();
    assert!(
        first.starts_with(&format!("cannot reach {address}")) && first.contains("an HTTP response"),
        "{first}"
    );
}

#[test]
fn help_subcommand_matches_help_flag() {
    let help = |words: &[&str]| text(&run(words, &[], "").stdout).trim_end().to_owned();
    let reported = help(&["help", "shell"]);
    assert!(reported.contains("--server HOST:PORT") && reported.contains("ZABRA_SERVER"), "{reported}");
    assert_eq!(reported, help(&["shell", "--help"]));
}
