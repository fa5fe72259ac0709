//! `zabra backup`, `zabra restore` and `zabra history` with standalone servers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use zabra_client::blocking::Client;
use zabra_client::{Acl, CreateMode, Perms};
use zabra_testkit::{JvmOptions, Program, ServerProcess, ServerSpec, ZooKeeperInstall, free_port};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testing/fixtures");
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
const SUPER_AUTH: &str = "digest:super:secret";
/// The text `this is not a snapshot`, compressed with gzip.
const GZIP: &[u8] = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\x2b\xc9\xc8\x2c\x56\x00\xa2\xbc\xfc\x12\x85\x44\x85\xe2\xbc\xc4\x82\xe2\x8c\xfc\x12\x00\x35\x17\x85\x5e\x16\x00\x00\x00";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A test fixture with a server and a working directory. Commands run in that directory and connect to the
/// server as the super user.
struct Rig {
    server: ServerProcess,
    client: Client,
    dir: TempDir,
}

impl Rig {
    fn new() -> Self {
        Self::start(zabra_server(), true)
    }

    fn start(program: Program, has_ttl: bool) -> Self {
        let spec = ServerSpec::new(program)
            .with("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
            .with("extendedTypesEnabled", &has_ttl.to_string())
            .with("admin.rateLimiterIntervalInMS", "0")
            .with("snapCount", "40");
        let server = spec.start().unwrap();
        Self { client: connect(&server), server, dir: TempDir::new().unwrap() }
    }

    fn config(&self) -> String {
        self.server.home().join("zoo.cfg").display().to_string()
    }

    fn run(&self, words: &[&str]) -> Output {
        let mut command = Command::new(crate::zabra_bin());
        command.args(words).current_dir(&self.dir).stdin(Stdio::null());
        command
            .env("ZABRA_SERVER", self.server.addr().to_string())
            .env("ZABRA_AUTH", SUPER_AUTH)
            .output()
            .unwrap()
    }

    #[track_caller]
    fn succeed(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn json(&self, words: &[&str]) -> Value {
        serde_json::from_str(&self.succeed(&[words, &["--json"]].concat())).unwrap()
    }

    #[track_caller]
    fn fail(&self, words: &[&str], expected: &str) {
        let output = self.run(words);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(expected), "{words:?}: {stderr}");
    }

    fn create(&self, path: &str, data: &str) {
        self.client.create(path, data).wait().unwrap();
    }

    fn get(&self, path: &str) -> String {
        String::from_utf8(self.client.get(path).wait().unwrap().0.to_vec()).unwrap()
    }

    fn children(&self, path: &str) -> Vec<String> {
        let mut names = self.client.children(path).wait().unwrap();
        names.sort();
        names
    }

    /// Adds a line to the server's `zoo.cfg`, and restarts the server.
    fn restart_with(&mut self, key: &str, value: &str) {
        self.server.kill().unwrap();
        let spec = self.server.spec_mut();
        *spec = spec.clone().with(key, value);
        self.server.start().unwrap();
        self.reconnect();
    }

    /// Replaces the client after a restore has ended its session.
    fn reconnect(&mut self) {
        self.client = connect(&self.server);
    }
}

fn zabra_server() -> Program {
    Program::Native(vec![crate::zabra_bin().into(), "server".into()])
}

fn connect(server: &ServerProcess) -> Client {
    let builder = Client::builder().connect_within(TIMEOUT).auth("digest", "super:secret");
    builder.connect_blocking(&server.addr().to_string()).unwrap()
}

/// Checks that backups taken with `options` are consistent under load. A client repeatedly sets many znodes
/// to the same number in one multi request. In each backup, all of these znodes must contain the number that
/// was current at the backup's zxid.
fn check_exact_under_load(rig: &Rig, options: &[&str]) {
    let paths: Vec<_> = (0..20).map(|number| format!("/n{number}")).collect();
    paths.iter().for_each(|path| rig.create(path, &"0".repeat(8000)));
    let stop = AtomicBool::new(false);
    let backups = std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..2000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let data = format!("{round:08000}");
                paths
                    .iter()
                    .fold(rig.client.transaction(), |multi, path| multi.set(path, &data, -1))
                    .commit()
                    .wait()
                    .unwrap();
            }
        });
        let backups =
            ["1", "2", "3"].map(|file| (file, rig.run(&[&["backup", file, "--json"], options].concat())));
        stop.store(true, Ordering::Relaxed);
        backups
    });
    let mut target = Rig::new();
    for (file, output) in backups {
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let file = rig.dir.path().join(file);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        target.succeed(&["restore", file.to_str().unwrap(), "--yes"]);
        target.reconnect();
        let stats: Vec<_> = paths.iter().map(|path| target.client.get(path).wait().unwrap()).collect();
        assert!(stats.iter().all(|(data, stat)| *data == stats[0].0 && stat.version == stats[0].1.version));
        let zxid = serde_json::from_slice::<Value>(&output.stdout).unwrap()["zxid"].clone();
        assert_eq!(zxid, format!("{:#x}", stats.iter().map(|(_, stat)| stat.mzxid).max().unwrap()));
    }
}

#[test]
fn backup_of_a_busy_server_is_consistent_at_one_zxid() {
    check_exact_under_load(&Rig::new(), &[]);
}

#[test]
fn backup_from_the_files_of_a_busy_server_is_consistent_at_one_zxid() {
    let rig = Rig::new();
    check_exact_under_load(&rig, &["--from", &rig.config()]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn backup_from_the_files_of_a_busy_zookeeper_is_consistent_at_one_zxid() {
    let rig = Rig::start(ZooKeeperInstall::require().program(&JvmOptions::small()), true);
    rig.fail(&["backup", "zk.backup"], "--from");
    check_exact_under_load(&rig, &["--from", &rig.config()]);
    assert!(rig.succeed(&["history", "/n0", "--from", &rig.config()]).contains("create  /n0  v0"));
}

#[test]
fn invalid_backup_sources_are_rejected_without_side_effects() {
    let (rig, other) = (Rig::new(), Rig::new());
    rig.create("/mine", "");
    other.create("/theirs", "");
    let foreign = other.dir.path().join("other.backup").display().to_string();
    other.succeed(&["backup", &foreign]);
    rig.succeed(&["backup", "good"]);
    let good = fs::read(rig.dir.path().join("good")).unwrap();
    let changed = |at: usize| [&good[..at], &[good[at] ^ 2], &good[at + 1..]].concat();
    for (bytes, expected) in [
        (good[..good.len() - 1].to_vec(), "truncated"),
        (Vec::new(), "truncated"),
        (changed(good.len() / 2), "damaged"),
        (changed(11), "format version 3"),
        (b"SQLite format 3\0".to_vec(), "not a Zabra backup"),
        (GZIP.to_vec(), "gzip file; unpack it"),
        (b"ZKSN and no more".to_vec(), "not a valid backup or snapshot"),
    ] {
        fs::write(rig.dir.path().join("bad"), bytes).unwrap();
        for target in [&["--yes"][..], &["--yes", "--path", "/"], &["--to", "new"]] {
            rig.fail(&[&["restore", "bad"], target].concat(), expected);
        }
    }
    for (words, expected) in [
        (&["restore", &foreign, "--yes"][..], "another ensemble"),
        (&["restore", "good"], "pass --yes"),
        (&["restore", "good", "--yes", "--time", "1 minute ago"], "holds only the state at"),
        (&["restore", "good", "--yes", "--auth", "digest:super:wrong"], "super user"),
        (&["restore", "good", "--yes", "-s", &format!("{}/app", rig.server.addr())], "chroot"),
        (&["restore", "good", "--yes", "--path", "/never"], "did not exist"),
        (&["restore", "good", "--yes", "--path", "/zookeeper/quota"], "cannot name it"),
        (&["restore", "good", "--to", "."], "is not empty"),
        (&["restore", &rig.config(), "--to", "new"], "still listening"),
        (&["restore", &rig.config(), "--yes", "--zxid", "0x999"], "no transaction 0x999"),
        (&["restore", &rig.config(), "--yes", "--time", "2001-01-01"], "before the oldest data"),
        (&["restore", "missing"], "missing cannot be read"),
        (&["history", "/", "--from", "good"], "no history"),
        (&["backup", "s3://bucket/zk"], "cannot write a backup to a URL"),
        (&["restore", "file://my arch"], "file:///ABSOLUTE/DIR"),
        (&["backup", "bad"], "is not a backup"),
        (&["backup", "no/such/dir"], "cannot write no/such/dir"),
        (&["backup", "good", "-s", &format!("127.0.0.1:{}", free_port().unwrap())], "refused"),
    ] {
        rig.fail(words, expected);
    }
    assert!(rig.succeed(&["restore", "good", "--dry-run"]).contains("nothing was changed"));
    assert_eq!(rig.children("/"), ["mine", "zookeeper"], "the session and the data are unchanged");
    assert_eq!(fs::read(rig.dir.path().join("good")).unwrap(), good);
    assert_eq!(fs::read_dir(&rig.dir).unwrap().count(), 2, "no temporary file is left");

    rig.succeed(&["restore", &foreign, "--yes", "--force"]);
    assert!(rig.succeed(&["shell", "ls", "/"]).contains("theirs"));
}

#[test]
fn errors_for_mistyped_paths_and_zxids_say_what_to_do() {
    let rig = Rig::new();
    rig.fail(&["backup", "missing/zk.backup"], "create the directory first");
    rig.fail(&["restore", "file:/backups/zk", "-n"], "starts with file:///");
    rig.fail(&["restore", &rig.config(), "--before", "0x999", "-n"], "pass --zxid 0x");
}

#[test]
fn a_subtree_is_restored_without_touching_ephemerals_or_repeating_sequence_numbers() {
    let rig = Rig::new();
    let client = &rig.client;
    let private = [Acl::new(Perms::ALL, "digest", "ann:hash")];
    for path in ["/app", "/app/queue", "/app/same", "/outside"] {
        rig.create(path, "old");
    }
    client.create("/app/null", "").null().acl(private.clone()).wait().unwrap();
    client.create("/app/ttl", "").ttl(Duration::from_secs(3600)).wait().unwrap();
    client.create("/app/large", vec![b'x'; 1_000_000]).wait().unwrap();
    client.create("/app/old-lock", "").ephemeral().wait().unwrap();
    // Far more numbers than could be skipped one by one.
    let marker = "/app/queue/.zabra-sequence-5000000";
    client.transaction().create(marker, "").delete(marker, -1).commit().wait().unwrap();
    let enqueue = |queue: &str| client.create(format!("{queue}/n"), "").sequential().wait().unwrap().path;
    let kept = enqueue("/app/queue");
    let zxid = client.last_zxid().to_string();

    assert_eq!(enqueue("/app/queue"), "/app/queue/n0005000001");
    for path in ["/app/queue", "/app/null", "/app/ttl", "/app/large", "/app/old-lock"] {
        client.delete_recursive(path).wait().unwrap();
    }
    client.set("/app", "new").wait().unwrap();
    client.set_acl("/app", private.clone()).wait().unwrap();
    client.set("/outside", "new").wait().unwrap();
    for path in ["/app/added", "/app/added/below", "/app/locks"] {
        rig.create(path, "");
    }
    client.create("/app/locks/held", "").mode(CreateMode::Ephemeral).wait().unwrap();

    let config = rig.config();
    let restore = ["restore", &config, "--zxid", &zxid, "--path", "/app", "--yes"];
    let preview = rig.succeed(&[&restore[..], &["--dry-run"]].concat());
    assert!(
        preview.contains("set     /app\n    - new\n    + old\n") && !preview.contains("hash"),
        "{preview}"
    );
    assert_eq!(rig.get("/app"), "new");

    assert_eq!(rig.json(&restore)["subtree"]["kept"], json!(["/app/locks"]));
    assert_eq!(rig.children("/app"), ["large", "locks", "null", "queue", "same", "ttl"]);
    assert_eq!([rig.get("/app"), rig.get("/outside"), rig.get(&kept)], ["old", "new", ""]);
    assert_eq!(client.get("/app/null").or_null().wait().unwrap().0, None);
    assert_eq!(client.acl("/app/null").wait().unwrap().0, private);
    assert_eq!(client.acl("/app").wait().unwrap().0, [Acl::world(Perms::ALL)]);
    assert_eq!(client.exists("/app/same").wait().unwrap().unwrap().version, 0);
    assert!(rig.succeed(&restore).contains("nothing to restore"));
    assert_eq!(enqueue("/app/queue"), "/app/queue/n0005000002");
    assert!(rig.succeed(&["history", "/app/ttl", "--from", &config]).trim_end().contains("[ttl]  [multi"));

    rig.succeed(&[&restore[..], &["--as", "/copy"]].concat());
    assert_eq!(rig.children("/copy"), ["large", "null", "queue", "same", "ttl"]);
    rig.fail(&[&restore[..], &["--as", "/no/parent"]].concat(), "/no does not exist");
}

#[test]
fn restore_by_an_ordinary_user_recreates_missing_ancestors_and_raises_sequence_counters() {
    let rig = Rig::new();
    ["/a", "/a/queue"].into_iter().for_each(|path| rig.create(path, "old"));
    let marker = "/a/queue/.zabra-sequence-700";
    rig.client.transaction().create(marker, "").delete(marker, -1).commit().wait().unwrap();
    rig.succeed(&["backup", "zk.backup"]);
    rig.client.delete_recursive("/a").wait().unwrap();
    rig.succeed(&["restore", "zk.backup", "--path", "/a/queue", "--yes", "--auth", "digest:ann:secret"]);
    assert_eq!(rig.get("/a"), "old");
    assert_eq!(rig.client.create("/a/queue/n", "").sequential().wait().unwrap().path, "/a/queue/n0000000700");
}

#[test]
fn history_command_lists_the_changes_that_clients_made() {
    let rig = Rig::new();
    let other = connect(&rig.server);
    rig.create("/app", "a\nb");
    other.create("/app/lock", "").ephemeral().wait().unwrap();
    rig.client.transaction().set("/app", "a\nc", 0).create("/apple", "").commit().wait().unwrap();
    rig.client.set("/app", "failed").version(7).wait().unwrap_err();
    let sessions = [&rig.client, &other].map(|client| format!("{:#x}", client.session_id().raw()));
    other.close().unwrap();
    rig.client.delete("/app").wait().unwrap();

    let config = rig.config();
    let lines = rig.succeed(&["history", "/app", "--from", &config, "-r", "--json", "--diff"]);
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let summary = |line: &Value| {
        json!([line["operation"], line["path"], line["session"], line["cause"], line["multi"]["part"]])
    };
    assert_eq!(
        lines.iter().map(summary).collect::<Value>(),
        json!([
            ["create", "/app", sessions[0], null, null],
            ["create", "/app/lock", sessions[1], null, null],
            ["set", "/app", sessions[0], null, 1],
            ["delete", "/app/lock", sessions[1], "session ended", null],
            ["delete", "/app", sessions[0], null, null],
        ])
    );
    assert_eq!((&lines[4]["before"]["data"], &lines[4]["after"]), (&json!("a\nc"), &Value::Null));
    let text = rig.succeed(&["history", "/app", "--from", &config, "--diff"]);
    assert!(text.contains("[multi 1/2]\n      a\n    - b\n    + c\n") && !text.contains("lock"), "{text}");
    assert_eq!(rig.succeed(&["history", "/app", "--from", &config, "--since", "now"]), "");
}

#[test]
fn data_directory_fixture_can_be_backed_up_and_restored_into_a_running_server() {
    let mut rig = Rig::new();
    let source = format!("{FIXTURES}/datadir-plain");
    let nodes = rig.json(&["backup", "zk.backup", "--from", &source])["nodes"].as_u64().unwrap();
    let restored = rig.json(&["restore", "zk.backup", "--yes"]);
    rig.reconnect();
    let below_root = u64::try_from(rig.client.all_children_number("/").wait().unwrap()).unwrap();
    assert!(below_root > 5);
    assert_eq!(below_root + 2 + restored["restored"]["ephemerals_removed"].as_u64().unwrap(), nodes);
}

#[test]
fn recorded_backup_in_format_1_can_be_restored() {
    let mut rig = Rig::new();
    let file = Path::new(FIXTURES).join("backup-1/zk.backup");
    let restored = rig.json(&["restore", file.to_str().unwrap(), "--yes"]);
    assert_eq!(restored["restored"]["ephemerals_removed"], 1);
    rig.reconnect();
    assert_eq!(rig.children("/app"), ["config", "container", "null", "queue", "secret", "ttl"]);
    let (data, stat) = rig.client.get("/app/config").wait().unwrap();
    assert_eq!((&data[..], stat.version), (&b"replicas=5"[..], 1));
    assert_eq!(rig.client.get("/app/null").or_null().wait().unwrap().0, None);
    assert_eq!(rig.client.acl("/app/secret").wait().unwrap().0, [Acl::new(Perms::READ, "ip", "10.0.0.1")]);
    assert_eq!(
        rig.client.create("/app/queue/n", "").sequential().wait().unwrap().path,
        "/app/queue/n0000000002"
    );

    rig.succeed(&["restore", file.to_str().unwrap(), "--to", "drill", "--drill"]);
    let settings = fs::read_to_string(rig.dir.path().join("drill/zoo.cfg")).unwrap();
    assert!(settings.contains("extendedTypesEnabled=true"), "TTL znodes need it: {settings}");
}

#[test]
fn ttl_znodes_are_not_restored_into_a_server_that_would_delete_them() {
    let file = format!("{FIXTURES}/backup-1/zk.backup");
    Rig::start(zabra_server(), false).fail(&["restore", &file, "--yes"], "extendedTypesEnabled=true");
}

#[test]
fn restoring_to_an_earlier_zxid_does_not_reuse_sequence_numbers_and_can_be_undone() {
    let mut rig = Rig::new();
    rig.create("/queue", "");
    let zxid = rig.client.last_zxid().to_string();
    rig.client.create("/queue/n", "").sequential().wait().unwrap();
    // The server's current data no longer shows the counter; only its log does.
    rig.client.delete_recursive("/queue").wait().unwrap();
    rig.create("/later", "");
    rig.succeed(&["restore", &rig.config(), "--zxid", &zxid, "--yes"]);
    rig.reconnect();
    assert_eq!(rig.children("/"), ["queue", "zookeeper"]);
    assert_eq!(rig.client.create("/queue/n", "").sequential().wait().unwrap().path, "/queue/n0000000001");

    let settings = fs::read_to_string(rig.config()).unwrap();
    let data = Path::new(settings.lines().find_map(|line| line.strip_prefix("dataDir=")).unwrap());
    let mut files = fs::read_dir(data.join("version-2")).unwrap().map(|file| file.unwrap().path());
    let old = files.find(|file| file.is_dir()).unwrap();
    rig.succeed(&["restore", old.to_str().unwrap(), "--yes"]);
    rig.reconnect();
    assert_eq!(rig.children("/"), ["later", "zookeeper"]);
}

#[test]
#[ignore = "slow: restores 12 MB in a debug build"]
fn restore_rejected_by_the_rate_limit_reports_that_reason_even_if_the_upload_is_large() {
    let spec = ServerSpec::new(zabra_server()).with("DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
    let server = spec.start().unwrap();
    let rig = Rig { client: connect(&server), server, dir: TempDir::new().unwrap() };
    // More than the socket buffers hold, so the server closes the connection in the middle of an eager upload.
    (0..12).for_each(|number| rig.create(&format!("/n{number}"), &"x".repeat(1_000_000)));
    rig.succeed(&["backup", "zk.backup"]);
    for _ in 0..2 {
        rig.succeed(&["restore", "zk.backup", "--yes"]);
    }
    rig.fail(&["restore", "zk.backup", "--yes"], "rate limited");
}

#[test]
fn restoring_a_backup_of_unverified_origin_requires_force_and_shows_where_it_was_taken() {
    let old = Rig::new();
    old.create("/theirs", "");
    let file = old.dir.path().join("old.backup").display().to_string();
    old.succeed(&["backup", &file]);
    // This server's only znode is newer than the backup, by zxid and by time.
    let rig = Rig::new();
    for _ in 0..10 {
        rig.client.set("/", "").wait().unwrap();
    }
    rig.create("/mine", "");
    rig.fail(&["restore", &file, "--yes"], "pass --force");
    rig.fail(&["restore", &old.config(), "--yes"], "pass --force");
    rig.fail(&["restore", &file, "--force"], &format!("taken from {} at 2", old.server.addr()));
    assert_eq!(rig.children("/"), ["mine", "zookeeper"]);
}

#[test]
fn backup_command_warns_if_the_transaction_log_ends_in_the_middle_of_a_record() {
    let mut rig = Rig::new();
    rig.create("/kept", "");
    rig.create("/cut", "the middle of the record");
    rig.server.kill().unwrap();
    let backup = ["backup", "zk.backup", "--from", &rig.config()];
    assert_eq!(String::from_utf8_lossy(&rig.run(&backup).stderr), "");

    let settings = fs::read_to_string(rig.config()).unwrap();
    let data = Path::new(settings.lines().find_map(|line| line.strip_prefix("dataDir=")).unwrap());
    let log = data.join("version-2/log.1");
    let bytes = fs::read(&log).unwrap();
    let middle = bytes.windows(6).position(|part| part == b"middle").unwrap();
    // The second record starts after the file's header and the first record, with four zero bytes.
    let second = 16 + 13 + u32::from_be_bytes(bytes[24..28].try_into().unwrap()) as usize;
    for len in [middle, second + 3] {
        fs::write(&log, &bytes[..len]).unwrap();
        let output = rig.run(&backup);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && stderr.contains("ends inside the record"), "{len}: {stderr}");
    }

    let old = rig.dir.path().join("before-restore-1");
    fs::create_dir(&old).unwrap();
    fs::copy(data.join("version-2/snapshot.0"), old.join("snapshot.0")).unwrap();
    rig.fail(&["restore", "before-restore-1"], "copy the log.* files");
}

#[test]
fn backup_and_restore_leave_the_disk_reserve_to_the_log() {
    let mut rig = Rig::new();
    (0..3).for_each(|number| rig.create(&format!("/n{number}"), &"x".repeat(600_000)));
    rig.restart_with("diskReserveBytes", &(1_u64 << 60).to_string());
    rig.fail(&["backup", "zk.backup"], "no room for a temporary copy");
    rig.succeed(&["backup", "zk.backup", "--from", &rig.config()]);
    rig.fail(&["restore", "zk.backup", "--yes", "--force"], "no room above its reserve");
    (0..2).for_each(|number| rig.client.delete(format!("/n{number}")).wait().unwrap());
    rig.succeed(&["backup", "small.backup"]);
}

#[test]
fn rate_limit_allows_one_undo_and_can_be_reloaded() {
    let mut rig = Rig::new();
    rig.create("/app", "");
    rig.succeed(&["backup", "zk.backup"]);
    rig.restart_with("admin.rateLimiterIntervalInMS", "86400000");
    let restore = ["restore", "zk.backup", "--yes"];
    for _ in 0..2 {
        rig.succeed(&restore);
    }
    rig.fail(&restore, "rate limited");
    let settings = fs::read_to_string(rig.config()).unwrap();
    fs::write(rig.config(), settings.replace("=86400000", "=0")).unwrap();
    rig.succeed(&["reload", "-s", &rig.server.addr().to_string()]);
    rig.succeed(&restore);
}

#[test]
fn data_paths_and_acls_cannot_control_the_terminal_or_add_lines() {
    let rig = Rig::new();
    rig.create("/app", "old");
    rig.succeed(&["backup", "zk.backup"]);
    rig.client.set("/app", "x\x1b[1A\u{9b}2Ky").wait().unwrap();
    rig.create("/app/a\u{202e}b", "");
    rig.client.set_acl("/app", [Acl::new(Perms::ALL, "digest", "ann\nforged:hash")]).wait().unwrap();
    let history = ["history", "/app", "-r", "--diff", "--from", &rig.config()];
    let restore = ["restore", "zk.backup", "--path", "/app", "--dry-run"];
    for words in [&history[..], &restore] {
        let text = rig.succeed(words);
        assert!(text.contains("x\\u001b[1A\\u009b2Ky") && text.contains("ann\\u000aforged"), "{text:?}");
        let json = rig.succeed(&[words, &["--json"]].concat());
        assert!(!(text + &json).contains(['\x1b', '\u{9b}', '\u{202e}']), "{json:?}");
    }
}

#[test]
fn zxid_and_time_from_the_history_restore_the_state_before_the_change() {
    let rig = Rig::new();
    rig.create("/app", "good");
    // Give the mistake a timestamp of its own.
    std::thread::sleep(Duration::from_millis(5));
    rig.client.set("/app", "mistake").wait().unwrap();
    let config = rig.config();
    let history = rig.succeed(&["history", "/app", "--from", &config]);
    let fields: Vec<_> = history.lines().last().unwrap().split("  ").collect();
    for point in &fields[..2] {
        rig.succeed(&["restore", &config, "--before", point, "--path", "/app", "--yes"]);
        assert_eq!(rig.get("/app"), "good", "{point}");
        rig.client.set("/app", "another mistake").wait().unwrap();
    }
}

#[test]
fn time_can_be_given_as_date_prints_it() {
    let rig = Rig::new();
    let words = ["backup", "zk.backup", "--from", &rig.config(), "--time", "Sat Oct 25 02:30:05 PM UTC 2025"];
    let output =
        Command::new(crate::zabra_bin()).args(words).current_dir(&rig.dir).env("TZ", "CET-1").output();
    let stderr = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(stderr.contains("as of 2025-10-25 15:30:05.000+01:00"), "{stderr}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_digest_in_another_charset_is_not_reported_as_a_mismatch() {
    for charset in ["US-ASCII", "ISO-8859-1"] {
        let program = ZooKeeperInstall::require().program(&JvmOptions::small());
        let server = ServerSpec::new(program).with_property("file.encoding", charset).start().unwrap();
        let rig = Rig { client: connect(&server), server, dir: TempDir::new().unwrap() };
        ["/é", "/é/日本", "/plain"].into_iter().for_each(|path| rig.create(path, "data"));
        let output = rig.run(&["backup", "zk.backup", "--from", &rig.config()]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !stderr.contains("digest"), "{charset}: {stderr}");
    }
}

#[test]
fn time_after_the_end_of_a_stale_source_is_refused() {
    let rig = Rig::new();
    rig.create("/app", "");
    let stale = rig.dir.path().join("stale");
    fs::create_dir(&stale).unwrap();
    for name in ["snapshot.0", "log.1"] {
        // The rest of the log is preallocated space.
        let file = fs::File::open(rig.server.data_dir().join("version-2").join(name)).unwrap();
        std::io::copy(
            &mut std::io::Read::take(file, 64 << 10),
            &mut fs::File::create(stale.join(name)).unwrap(),
        )
        .unwrap();
    }
    rig.create("/app/important", "");
    let restore = ["restore", "stale", "--time", "now", "--yes"];
    for target in [&[][..], &["--path", "/app"]] {
        rig.fail(&[&restore[..], target].concat(), "does not reach the requested time");
    }
    assert_eq!(rig.children("/app"), ["important"]);
    let drill = rig.run(&[&restore[..], &["--to", "drill", "--drill"]].concat());
    assert!(
        drill.status.success()
            && String::from_utf8_lossy(&drill.stderr).contains("before the requested time")
    );
    rig.succeed(&["restore", &rig.config(), "--time", "now", "--yes"]);
}

#[test]
fn subtree_restore_names_its_target_and_warns_about_a_foreign_source() {
    let (staging, production) = (Rig::new(), Rig::new());
    staging.create("/app", "staging");
    production.create("/other", "");
    let restore = ["restore", &staging.config(), "--path", "/app"];
    let address = production.server.addr();
    production.fail(&restore, &format!("Restoring /app on {address} will"));
    production.fail(&restore, "may belong to another ensemble");

    // Without a named server, the target is the server of the source's zoo.cfg.
    let mut command = Command::new(crate::zabra_bin());
    let output =
        command.args(restore).arg("--dry-run").current_dir(&staging.dir).env_remove("ZABRA_SERVER").output();
    let stderr = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(
        stderr.contains(&staging.server.addr().to_string()) && !stderr.contains("another ensemble"),
        "{stderr}"
    );
}

#[test]
fn large_znode_is_restored_or_the_error_names_jute_maxbuffer() {
    let mut rig = Rig::new();
    rig.restart_with("jute.maxbuffer", "4000000");
    let builder = Client::builder().connect_within(TIMEOUT).packet_len_max(4_000_000);
    let client = builder.connect_blocking(&rig.server.addr().to_string()).unwrap();
    client.create("/large", vec![b'x'; 2_200_000]).wait().unwrap();
    let file = rig.dir.path().join("zk.backup").display().to_string();
    rig.succeed(&["backup", &file]);
    client.delete("/large").wait().unwrap();
    rig.succeed(&["restore", &file, "--path", "/large", "--yes"]);
    assert_eq!(rig.get("/large").len(), 2_200_000);

    let small = Rig::new();
    for options in [
        &["--dry-run"][..],
        &["--path", "/", "--dry-run"],
        &["--path", "/", "--yes", "--auth", "digest:ann:secret"],
    ] {
        small.fail(
            &[&["restore", &file], options].concat(),
            "/large has 2200000 bytes, which needs jute.maxbuffer=",
        );
    }
    small.succeed(&["restore", &file, "--to", "drill", "--drill"]);
    assert!(fs::read_to_string(small.dir.path().join("drill/zoo.cfg")).unwrap().contains("jute.maxbuffer=2"));
}

#[test]
fn quotas_are_restored_with_a_subtree_on_request() {
    let rig = Rig::new();
    ["/a", "/a/app", "/a/app/child"].into_iter().for_each(|path| rig.create(path, ""));
    rig.succeed(&["shell", "setquota", "-N", "5", "/a/app"]);
    let quota = || rig.succeed(&["shell", "listquota", "/a/app"]);
    let before = quota();
    rig.succeed(&["backup", "zk.backup"]);
    for path in ["/zookeeper/quota/a", "/a/app/child"] {
        rig.client.delete_recursive(path).wait().unwrap();
    }
    rig.fail(&["restore", "zk.backup", "--path", "/"], "pass --quotas");
    let restore = ["restore", "zk.backup", "--path", "/a/app", "--quotas", "--yes"];
    rig.succeed(&restore);
    assert_eq!(quota(), before);
    assert!(rig.succeed(&restore).contains("nothing to restore"));
    rig.succeed(&["shell", "setquota", "-N", "1", "/a/app"]);
    rig.succeed(&["restore", "zk.backup", "--path", "/", "--quotas", "--yes"]);
    assert_eq!(quota(), before);
}

#[test]
fn s3_source_is_read_with_the_credentials_of_the_config_file() {
    use std::io::{BufRead, BufReader, Write};

    let (dir, store) = (TempDir::new().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let settings = format!(
        "dataDir=data\nclientPort=2181\narchive.url=s3://bucket/zk\narchive.s3.endpoint=http://{}\n\
         archive.s3.accessKeyId=FILEDKEY\narchive.s3.secretAccessKey=secret\n",
        store.local_addr().unwrap()
    );
    fs::write(dir.path().join("zoo.cfg"), settings).unwrap();
    let (sender, requests) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in store.incoming().map(Result::unwrap) {
            let head =
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            sender.send(head.collect::<String>()).unwrap();
            stream
                .write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                .unwrap();
        }
    });
    let mut command = Command::new(crate::zabra_bin());
    command.args(["restore", "s3://bucket/zk", "--to", "new", "--config", "zoo.cfg"]).current_dir(&dir);
    let output = command.env_clear().output().unwrap();
    let request = requests.try_recv().unwrap_or_default();
    assert!(request.contains("Credential=FILEDKEY/"), "{request}{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn ttl_znodes_survive_a_backup_from_a_server_without_ttl_support() {
    let rig = Rig::new();
    rig.client.create("/ttl", "").ttl(Duration::from_secs(3600)).wait().unwrap();
    rig.succeed(&["backup", "zk.backup"]);
    // Write the backup again, as a member without `extendedTypesEnabled` describes its data.
    let file = rig.dir.path().join("zk.backup");
    let (_, tree) = zabra_archive::backup::read(fs::File::open(&file).unwrap(), &|_| ()).unwrap();
    let origin = zabra_archive::backup::Origin {
        source: String::new(),
        members: None,
        last_write: None,
        created: zabra_types::WallTime::from_millis(0),
        owner_rules: zabra_types::OwnerRules { extended_types: false, emulate_353_ttl: false },
    };
    zabra_archive::backup::write(&tree, origin, fs::File::create(&file).unwrap(), &|_| ()).unwrap();

    let created = rig.json(&["restore", "zk.backup", "--to", "drill", "--drill"]);
    assert_eq!(created["server"]["ephemerals_removed"], 0);
    Rig::start(zabra_server(), false)
        .fail(&["restore", file.to_str().unwrap(), "--yes"], "extendedTypesEnabled=true");
}

#[test]
fn restoring_the_files_of_a_quarantined_server_needs_force() {
    let rig = Rig::new();
    rig.create("/app", "");
    fs::write(rig.server.data_dir().join("quarantined"), "").unwrap();
    rig.fail(&["restore", &rig.config(), "--yes"], "the source is quarantined");
    rig.succeed(&["restore", &rig.config(), "--dry-run", "--force"]);
}
