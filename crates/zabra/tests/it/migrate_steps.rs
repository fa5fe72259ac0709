//! Tests of the steps that `zabra migrate check` prints, and of the start scripts that they use. `testing/migration` runs
//! the same steps with ZooKeeper and real launchers.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use zabra_testkit::{EnsembleSpec, RECEIVE_TIMEOUT, ServerProcess, four_letter, free_port};

use crate::migrate_check::{StandIn, config, migrate, printed, zabra, zabra_spec};

/// Stops the server that a start script has left in the background.
struct Daemon(PathBuf);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = zabra(&["migrate", "stop"], &self.0).output();
    }
}

fn paste(script: &str) -> Output {
    Command::new("sh").args(["-c", script]).output().unwrap()
}

#[track_caller]
fn assert_exits(output: &Output, code: i32, text: &str) {
    assert!(output.status.code() == Some(code) && printed(output).contains(text), "{output:?}");
}

fn report(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

fn joined(commands: &Value) -> String {
    let commands = commands.as_array().unwrap().iter().map(|command| command.as_str().unwrap());
    commands.collect::<Vec<_>>().join(" &&\n")
}

/// Puts a copy of the binary into `dir`. A hard link saves the time of copying.
fn install(dir: &Path) -> PathBuf {
    fs::create_dir(dir).unwrap();
    let file = dir.join("zabra");
    fs::hard_link(crate::zabra_bin(), &file)
        .or_else(|_| fs::copy(crate::zabra_bin(), &file).map(drop))
        .unwrap();
    file
}

/// Writes the start scripts with the binary `program`, and returns the path of `start-zabra`.
fn prepare(program: &Path, server: &ServerProcess) -> PathBuf {
    let (zookeeper, dir) = (StandIn::start("", &config(server)), server.home().join("scripts"));
    let mut command = Command::new(program);
    command.args(["migrate", "prepare", "--pid", &zookeeper.0.id().to_string(), "--to"]).arg(&dir);
    assert_exits(&command.output().unwrap(), 0, "wrote");
    dir.join("start-zabra")
}

fn stopped_server() -> ServerProcess {
    let mut server = zabra_spec().start().unwrap();
    server.kill().unwrap();
    server
}

fn start(script: &Path, option: &str) -> Output {
    Command::new("sh").arg(script).arg(option).output().unwrap()
}

// Test tags: serial
#[test]
fn replacement_guards_the_quorum_and_can_be_repeated() {
    let mut ensemble = EnsembleSpec::new(zabra_spec(), 3).start().unwrap();
    // Stopping the leader would also test elections.
    let leader = ensemble.wait_leader().unwrap();
    let (own, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let (file, address) = (config(ensemble.server(own)), ensemble.server(own).addr());
    let members: Vec<_> = (1..=3).map(|id| ensemble.server(id).addr().to_string()).collect();
    let zookeeper = StandIn::start("", &file);
    let plan =
        &report(&migrate("check", zookeeper.0.id(), &["--json", "--members", &members.join(",")]))["plan"];
    let scripts = format!("{}.zabra", file.display());
    assert_exits(&migrate("prepare", zookeeper.0.id(), &["--to", &scripts]), 0, "wrote");
    drop(zookeeper);
    let (forward, back) = (plan["steps"].as_array().unwrap().last().unwrap(), &plan["way_back"][0]);
    let before = |step: &Value| joined(&step["before"]).replace("--timeout 10", "--timeout 0");

    ensemble.server_mut(other).kill().unwrap();
    for step in [forward, back] {
        assert_exits(&paste(&before(step)), 1, &format!("{address} must keep running"));
    }
    ensemble.start().unwrap();
    assert_exits(&paste(&before(back)), 0, "");
    // Another host has the same paths, but another id.
    let myid = ensemble.server(own).data_dir().join("myid");
    for (id, text) in
        [(other.to_string(), format!("belongs to server {other}")), (String::new(), "no id".to_owned())]
    {
        fs::write(&myid, id).unwrap();
        for step in [before(forward), before(back), joined(&plan["steps"][0]["commands"])] {
            assert_exits(&paste(&step), 1, &text);
        }
    }
    fs::write(&myid, own.to_string()).unwrap();
    assert_exits(&paste(&joined(&back["commands"])), 1, "runs Zabra, and not ZooKeeper");

    let _daemon = Daemon(file.clone());
    let by_hand = format!(
        "{} migrate stop {} && sh {scripts}/start-zabra --daemon",
        crate::zabra_bin(),
        file.display()
    );
    let step = [before(forward), by_hand, joined(&forward["commands"])].join(" &&\n");
    // The first run finds this member down, and the second finds it replaced.
    ensemble.server_mut(own).kill().unwrap();
    for _ in 0..2 {
        assert_exits(&paste(&step), 0, "All servers run Zabra");
    }
    assert_exits(&paste(&joined(&plan["steps"][0]["commands"])), 0, "keeping the earlier scripts");
}

#[test]
fn admin_port_that_zookeeper_kept_closed_opens_only_on_localhost() {
    let (server, port) = (stopped_server(), free_port().unwrap());
    let text = fs::read_to_string(config(&server)).unwrap();
    let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("admin.")).collect();
    fs::write(config(&server), format!("{}\nadmin.serverPort={port}\n", lines.join("\n"))).unwrap();
    let script = prepare(crate::zabra_bin().as_ref(), &server);
    let _daemon = Daemon(config(&server));
    assert_exits(&start(&script, "--daemon"), 0, "");
    assert_eq!(
        ["127.0.0.1", "127.0.0.2"].map(|host| TcpStream::connect((host, port)).is_ok()),
        [true, false]
    );
}

#[test]
fn identity_comes_from_the_configured_directory() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, file] = ["old", "new", "zoo.cfg"].map(|name| dir.path().join(name));
    let identify =
        || zabra(&["migrate", "identify", "--id", "2"], &old).arg("--config").arg(&file).output().unwrap();
    fs::create_dir_all(old.join("version-2")).unwrap();
    assert_exits(&identify(), 1, "no id");
    fs::create_dir(&new).unwrap();
    fs::write(old.join("myid"), "2\n").unwrap();
    fs::write(new.join("myid"), "3\n").unwrap();
    assert_exits(&identify(), 0, "");
    fs::write(&file, format!("dataDir={}\n", new.display())).unwrap();
    assert_exits(&identify(), 1, "belongs to server 3");
}

#[test]
fn way_back_refuses_first_without_java_its_class_path_or_zabra() {
    let server = zabra_spec().start().unwrap();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = install(&dir.path().join("bin"));
    let [java, jar, listed] = ["jdk", "lib/a.jar", "b.jar"].map(|name| dir.path().join(name));
    fs::create_dir(dir.path().join("lib")).unwrap();
    symlink("/bin/sh", &java).unwrap();
    fs::write(&jar, "").unwrap();
    fs::write(&listed, "").unwrap();
    let class_path = format!("-cp {0}/absent:{0}/absent/*:{0}/lib/*:{0}/b.jar:", dir.path().display());
    let zookeeper = StandIn::start_with(&mut Command::new(&java), &class_path, &config(&server));
    let pid = zookeeper.0.id().to_string();
    let check = Command::new(&program).args(["migrate", "check", "--json", "--pid", &pid]).output().unwrap();
    let (plan, scripts) = (&report(&check)["plan"], format!("{}.zabra", config(&server).display()));
    assert!(plan["steps"][0]["text"].as_str().unwrap().contains(&scripts), "{plan}");
    assert_exits(&migrate("prepare", zookeeper.0.id(), &["--to", &scripts]), 0, "wrote");
    let before = joined(&plan["way_back"][0]["before"]);
    assert_exits(&paste(&before), 0, "");
    for (file, code, text) in
        [(java, 1, "jdk;"), (jar, 1, "lib/*.jar;"), (listed, 1, "b.jar;"), (program, 127, "bin/zabra")]
    {
        let moved = dir.path().join("moved");
        let mv =
            |from: &Path, to: &Path| assert!(Command::new("mv").args([from, to]).status().unwrap().success());
        mv(&file, &moved);
        assert_exits(&paste(&before), code, text);
        mv(&moved, &file);
    }
}

#[test]
fn check_names_the_shell_that_waits_for_the_server() {
    let server = zabra_spec().start().unwrap();
    let keep = server.home().join("keep");
    // The check runs as a child of the stand-in, which is a child of the script.
    let check = format!("{} migrate check --pid $$ --json; exit", crate::zabra_bin());
    let class = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    fs::write(&keep, format!("sh -c '{check}' java {class} {}\nexit\n", config(&server).display())).unwrap();
    let output =
        Command::new("sh").arg(&keep).arg("hunter2").env_remove("KUBERNETES_SERVICE_HOST").output().unwrap();
    let report = report(&output);
    let name = report["started_by"].as_str().unwrap();
    assert!(
        name.ends_with(&format!("(sh {})", keep.display())) && !printed(&output).contains("hunter2"),
        "{report}"
    );
    let by_hand = report["plan"]["steps"][2]["by_hand"].as_str().unwrap();
    assert!(by_hand.contains(name) && by_hand.contains("start-zabra"), "{by_hand}");
}

#[test]
fn backup_of_a_user_without_a_home_goes_into_the_data_directory() {
    let server = zabra_spec().start().unwrap();
    let zookeeper = StandIn::start("", &config(&server));
    let pid = zookeeper.0.id().to_string();
    let output =
        zabra(&["migrate", "check", "--json", "--pid"], pid.as_ref()).env("HOME", "/nonexistent").output();
    let backup = joined(&report(&output.unwrap())["plan"]["steps"][1]["commands"]);
    assert_exits(&paste(&format!("HOME=/nonexistent; {backup}")), 0, "backed up");
    assert!(server.data_dir().join(format!("before-zabra-{pid}.backup")).exists());
}

#[test]
fn start_script_follows_a_moved_link_to_the_next_release() {
    let server = stopped_server();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let [link, old, new] = ["current", "1", "2"].map(|name| dir.path().join(name));
    install(&old);
    install(&new);
    symlink(&old, &link).unwrap();
    let script = prepare(&link.join("zabra"), &server);
    fs::remove_file(&link).unwrap();
    symlink(&new, &link).unwrap();
    fs::remove_dir_all(&old).unwrap();
    assert_exits(&start(&script, "--check"), 0, "valid");
}

#[test]
fn daemon_succeeds_only_once_its_server_answers() {
    let server = stopped_server();
    let script = prepare(crate::zabra_bin().as_ref(), &server);
    let _daemon = Daemon(config(&server));
    let taken = TcpListener::bind(server.addr()).unwrap();
    assert_exits(&start(&script, "--daemon"), 1, "in use");
    drop(taken);
    // The server finds this after it has opened its ports.
    let snapshot = server.data_dir().join("version-2/snapshot.0");
    let intact = fs::read(&snapshot).unwrap();
    fs::write(&snapshot, &intact[..intact.len() / 2]).unwrap();
    fs::write(server.data_dir().join("version-2/log.5"), "x".repeat(100)).unwrap();
    assert_exits(&start(&script, "--daemon"), 1, "did not come up");
    fs::remove_dir_all(server.data_dir().join("version-2")).unwrap();
    assert_exits(&start(&script, "--daemon"), 0, "");
    assert!(four_letter(server.addr(), "srvr", RECEIVE_TIMEOUT).unwrap().contains("Mode: standalone"));
    assert_exits(&start(&script, "--daemon"), 1, "in use");
}

#[test]
fn warning_about_java_env_names_the_start_script() {
    let server = stopped_server();
    let script = prepare(crate::zabra_bin().as_ref(), &server);
    for (flag, code) in [("jute.maxbuffer=4000000", 0), ("zookeeper.admin.forceHttps=true", 2)] {
        fs::write(server.home().join("java.env"), format!("SERVER_JVMFLAGS=-D{flag}")).unwrap();
        assert_exits(&start(&script, "--check"), code, &format!("SERVER_JVMFLAGS in {}", script.display()));
    }
}

#[test]
fn check_shortens_zabras_version_only_on_a_terminal() {
    let server = zabra_spec().start().unwrap();
    let zookeeper = StandIn::start("", &config(&server));
    let check = format!("{} migrate check --pid {}", crate::zabra_bin(), zookeeper.0.id());
    let short = format!("  Zabra {}  ", env!("CARGO_PKG_VERSION"));
    assert_exits(&paste(&format!("script -qec '{check}' /dev/null")), 0, &short);
    assert_exits(&paste(&check), 0, &format!("-zabra-{}  ", env!("CARGO_PKG_VERSION")));
}

#[test]
#[ignore = "needs root"]
fn container_with_an_init_process_keeps_running() {
    let server = zabra_spec().start().unwrap();
    let (zabra, file) = (crate::zabra_bin(), config(&server));
    let (file, java, tini) = (file.display(), server.home().join("java"), server.home().join("tini"));
    symlink("/bin/sh", &java).unwrap();
    symlink("/bin/sh", &tini).unwrap();
    let inside = format!("{zabra} migrate check --json; {zabra} migrate stop {file}; exit");
    let main = format!(
        "{} -c '{inside}' org.apache.zookeeper.server.quorum.QuorumPeerMain {file}; exit",
        java.display()
    );
    for init in [&*tini, Path::new("sh")] {
        let mut container = Command::new("unshare");
        container.args(["--pid", "--fork", "--mount-proc"]).arg(init).args(["-c", &main]);
        let output = container.output().unwrap();
        assert_exits(&output, 2, "its container would end");
        let report = report(&output);
        assert_eq!(report["started_by"], "a container engine");
        assert!(
            Path::new(report["plan"]["backup"].as_str().unwrap()).starts_with(server.data_dir()),
            "{report}"
        );
    }
}

#[test]
#[ignore = "needs root"]
fn check_explains_what_the_caller_or_the_servers_user_may_not_do() {
    let (server, dir) = (zabra_spec().start().unwrap(), tempfile::tempdir().unwrap());
    assert!(Command::new("chown").args(["-R", "65534"]).arg(server.home()).status().unwrap().success());
    let zookeeper = StandIn::start_with(Command::new("sh").uid(65534).gid(65534), "", &config(&server));
    let check =
        format!("{} migrate check --pid {}", install(&dir.path().join("bin")).display(), zookeeper.0.id());
    for (mode, code, text) in [(0o755, 0, "No blockers"), (0o700, 1, "cannot run")] {
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(mode)).unwrap();
        assert_exits(&paste(&check), code, text);
    }
    assert_exits(
        &paste(&format!("setpriv --bounding-set -sys_ptrace {check}")),
        2,
        "docker exec --user nobody",
    );
}

// Test tags: serial
#[test]
#[ignore = "needs root and iproute2"]
fn step_of_a_member_that_is_down_is_refused_on_another_host() {
    let _server = zabra_spec().start().unwrap();
    let guard = |host: &str| {
        let script = format!(
            r#"ip link set lo up; ip address add {host}/32 dev lo
               "$0" migrate wait 10.0.0.1:7 --except 10.0.0.1:7 --timeout 0"#
        );
        Command::new("unshare")
            .args(["--net", "sh", "-ec", &script])
            .arg(crate::zabra_bin())
            .output()
            .unwrap()
    };
    let (own, other) = (guard("10.0.0.1"), guard("10.0.0.2"));
    assert!(own.status.success(), "{own:?}");
    assert!(String::from_utf8_lossy(&other.stderr).contains("not an address of this host"), "{other:?}");
    assert_eq!(other.status.code(), Some(1));
}
