//! The requests and the memory that commands need for large subtrees, and their checks of a server's request limit.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use zabra_client::blocking::Client;
use zabra_embedded::blocking::Server;
use zabra_testkit::{JvmOptions, ServerSpec, ZooKeeperInstall, four_letter};

fn start(settings: &[(&str, &str)]) -> Server {
    let builder = Server::builder().set("4lw.commands.whitelist", "*").set("forceSync", "no");
    settings.iter().fold(builder, |builder, (key, value)| builder.set(*key, *value)).start_blocking().unwrap()
}

/// Returns an export of `/t`, with the nodes at these paths below it and values of these lengths.
fn export(nodes: impl IntoIterator<Item = (String, usize)>) -> String {
    let node = |(path, len)| format!(",\n{{\"path\":\"/t/{path}\",\"data\":\"{}\"}}", "v".repeat(len));
    let nodes: String = nodes.into_iter().map(node).collect();
    format!(
        "{{\"format\":\"zabra-export\",\"version\":1,\"path\":\"/t\",\"nodes\":[{{\"path\":\"/t\"}}{nodes}]}}"
    )
}

fn children(count: usize, len: usize) -> impl Iterator<Item = (String, usize)> {
    (0..count).map(move |n| (format!("n{n}"), len))
}

fn shell(server: &str, line: &str, input: &str) -> Output {
    let mut command = Command::new(crate::zabra_bin());
    command.args(["shell", "-server", server, "-timeout", "40000"]).args(line.split(' '));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[track_caller]
fn succeed(server: &str, line: &str, input: &str) -> String {
    let output = shell(server, line, input);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn requests(server: &Server) -> usize {
    let status = four_letter(server.address(), "srvr", Duration::from_secs(120)).unwrap();
    status.lines().find_map(|line| line.strip_prefix("Received: ")).unwrap().parse().unwrap()
}

// Test tags: slow
#[test]
fn commands_need_few_requests_for_any_shape() {
    let wide = children(6000, 1).collect();
    let bushy = (1..6000_u32)
        .map(|n| (format!("{n:b}").split("").filter(|it| !it.is_empty()).collect::<Vec<_>>().join("/"), 1));
    let deep = (0..300).map(|depth| ("d/".repeat(depth) + "d", 1));
    for nodes in [wide, bushy.collect(), deep.collect::<Vec<_>>()] {
        let (server, count) = (start(&[]), nodes.len() + 1);
        let address = server.connect_string();
        succeed(&address, "import -", &export(nodes));
        // One unreadable znode must not make a command read the others one by one.
        succeed(&address, "create /t/closed v ip:192.0.2.1:r", "");
        let run = |line: &str, lines: usize| {
            let before = requests(&server);
            let output = shell(&address, line, "");
            assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), lines, "{line}");
            let sent = requests(&server) - before;
            assert!(sent < 100, "{line} sent {sent} requests for {count} znodes");
        };
        run("ls -R /t", count + 1);
        run("find /t", count + 1);
        run("grep v /t", count - 1);
        succeed(&address, "delete /t/closed", "");
        run("export /t", count + 2);
        run("cp /t /copy", 1);
    }
}

#[test]
fn import_does_not_ask_for_the_descendants_of_a_missing_znode() {
    let server = start(&[]);
    let deep = (0..600).map(|depth| ("d/".repeat(depth) + "d", 1));
    succeed(&server.connect_string(), "import -", &export(children(5000, 1).chain(deep)));
    assert!(requests(&server) < 400, "{}", requests(&server));
}

/// Returns the peak memory in bytes of a dry run, which cannot end before its long list of changes has been read.
#[cfg(target_os = "linux")]
fn peak_memory(line: &str) -> usize {
    let mut command = Command::new(crate::zabra_bin());
    // Huge pages would round the result up by a varying amount.
    command.args(line.split(' ')).arg("--dry-run").env("MIMALLOC_ALLOW_THP", "0");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().contains("/copy"), "{line}");
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    peak.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

// Test tags: slow
#[test]
#[cfg(target_os = "linux")]
fn commands_hold_a_subtree_compactly() {
    const COUNTS: [usize; 2] = [10_000, 60_000];
    let [small, large] = COUNTS.map(|count| {
        let (server, dir) = (start(&[]), TempDir::new().unwrap());
        let (address, file) = (server.connect_string(), dir.path().join("export.json"));
        fs::write(&file, export(children(count, 100))).unwrap();
        let (file, data) = (file.display(), server.data_dir().display());
        succeed(&address, &format!("import {file}"), "");
        [
            format!("shell -server {address} import {file} /copy"),
            format!("shell -server {address} cp /t /copy"),
            format!("restore {data} -s {address} --path /t --as /copy"),
        ]
        .map(|line| peak_memory(&line))
    });
    let per_znode = [0, 1, 2].map(|at| large[at].saturating_sub(small[at]) / (COUNTS[1] - COUNTS[0]));
    assert!(per_znode.iter().all(|&bytes| bytes < 600), "{per_znode:?}");
}

fn oversized_import_writes_nothing(address: &str) {
    let file = export(children(600, 1).chain([("z".to_owned(), 2_000_000)]));
    for line in ["import --dry-run - /a/b", "import --parents - /a/b"] {
        let output = shell(address, line, &file);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("writes /a/b/z. Raise jute.maxbuffer"), "{error}");
    }
    assert!(!shell(address, "stat /a", "").status.success());
}

/// The request has 65 bytes besides the path and the value.
fn import_may_reach_the_limit(address: &str, chroot_len: usize) {
    let file = |extra| export([("z".to_owned(), 1_048_575 - 65 - chroot_len - "/t/z".len() + extra)]);
    assert!(!shell(address, "import --dry-run -", &file(1)).status.success());
    succeed(address, "import -", &file(0));
}

#[test]
fn import_checks_the_default_limit_before_any_write() {
    let server = start(&[]);
    oversized_import_writes_nothing(&server.connect_string());
    succeed(&server.connect_string(), "create /root", "");
    import_may_reach_the_limit(&format!("{}/root", server.connect_string()), "/root".len());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn import_checks_the_limit_of_zookeeper_before_any_write() {
    let program = ZooKeeperInstall::require().program(&JvmOptions::small());
    let mut server = ServerSpec::new(program).start().unwrap();
    oversized_import_writes_nothing(&server.addr().to_string());
    import_may_reach_the_limit(&server.addr().to_string(), 0);
    server.stop().unwrap();
}

#[test]
fn import_and_copy_follow_a_raised_limit() {
    let server = start(&[("jute.maxbuffer", "4000000")]);
    succeed(&server.connect_string(), "import -", &export(children(2, 2_000_000)));
    assert_eq!(succeed(&server.connect_string(), "cp /t /copy", ""), "copied 3 nodes to /copy\n");
}

#[test]
fn copy_move_and_overwrite_are_refused_before_any_write() {
    let server = start(&[]);
    let address = server.connect_string();
    succeed(&address, "import -", &export(children(600, 1).chain([("z".to_owned(), 0)])));
    // A `setData` request has no ACL, so it carries a larger value than a `create`.
    let client = Client::connect(&address).unwrap();
    client.set("/t/z", vec![b'v'; 1_048_540]).wait().unwrap();
    let larger = export(children(600, 2).chain([("z".to_owned(), 1_048_570)]));
    for (line, input) in
        [("cp --dry-run /t /u", ""), ("cp /t /u", ""), ("mv /t /u", ""), ("import --overwrite -", &larger)]
    {
        let error = String::from_utf8(shell(&address, line, input).stderr).unwrap();
        assert!(error.starts_with("nothing was changed") && error.contains("/z. "), "{line}: {error}");
    }
    assert!(client.exists("/u").wait().unwrap().is_none());
    assert_eq!(client.get("/t/n0").wait().unwrap().0, "v");
}

#[test]
fn failed_move_says_which_side_is_complete() {
    let server = start(&[]);
    let address = server.connect_string();
    succeed(&address, "import -", &export(children(1500, 1)));
    succeed(&address, "create /closed x world:anyone:r", "");
    succeed(&address, "setAcl /t world:anyone:cra", "");
    for (line, said) in
        [("mv /t /closed/u", "/t is unchanged"), ("mv /t /u", "keep /u: all nodes were copied")]
    {
        let output = shell(&address, line, "");
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(said),
            "{output:?}"
        );
    }
}

#[cfg(target_os = "linux")]
#[test]
fn export_to_redirected_output_is_buffered() {
    let (server, directory) = (start(&[]), TempDir::new().unwrap());
    let address = server.connect_string();
    succeed(&address, "import -", &export(children(5000, 1)));
    // A process's counters include those of the children that it has waited for.
    let script = r#""$0" shell -server "$1" export /t >"$2" && cat /proc/$$/io && true"#;
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(crate::zabra_bin()).arg(address).arg(directory.path().join("t.json"));
    let counters = String::from_utf8(command.output().unwrap().stdout).unwrap();
    let writes: u32 = counters.lines().find_map(|it| it.strip_prefix("syscw: ")).unwrap().parse().unwrap();
    assert!((1..1000).contains(&writes), "{writes} write calls");
}
