//! Tests of the scripts in `bin/` against a real server.

mod inputs;
mod java;
mod status;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;
use zabra_testkit::{ZooCfg, free_port};

/// The first line that `zkServer.sh` prints to standard error. It begins like ZooKeeper's JMX notice, because
/// some tools search for that text.
const JMX: &str =
    "ZooKeeper JMX enabled by default: Zabra has no JMX; use mntr or the admin server for metrics";

/// A test installation with directories for configuration, data and logs. Stops its server on drop.
struct Install {
    dir: TempDir,
    port: u16,
}

impl Install {
    fn new(more: &str) -> Self {
        let install = Self { dir: TempDir::new().unwrap(), port: free_port().unwrap() };
        fs::create_dir(install.conf()).unwrap();
        let text = format!(
            "# dataDir=/nowhere\ntickTime=2000\ndataDir = {}\nclientPort={}\nclientPortAddress=127.0.0.1\n\
             admin.enableServer=false\n{more}",
            install.data().display(),
            install.port
        );
        fs::write(install.conf().join("zoo.cfg"), text).unwrap();
        install
    }

    fn conf(&self) -> PathBuf {
        self.dir.path().join("conf")
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn pid_file(&self) -> PathBuf {
        self.data().join("zookeeper_server.pid")
    }

    fn command(&self, script: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(bin().join(script));
        command
            .arg("--config")
            .arg(self.conf())
            .args(arguments)
            .env("ZABRA", crate::zabra_bin())
            .env("ZOO_LOG_DIR", self.dir.path().join("logs"))
            .current_dir(self.dir.path());
        for name in ["ZOOCFG", "ZOOCFGDIR", "ZOOPIDFILE", "JVMFLAGS", "SERVER_JVMFLAGS", "JMXDISABLE"] {
            command.env_remove(name);
        }
        command
    }

    fn run(&self, script: &str, arguments: &[&str]) -> Output {
        self.command(script, arguments).output().unwrap()
    }

    fn server(&self, arguments: &[&str]) -> Output {
        self.run("zkServer.sh", arguments)
    }
}

impl Drop for Install {
    fn drop(&mut self) {
        if self.pid_file().exists() {
            self.server(&["stop"]);
        }
    }
}

fn bin() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../bin")
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn server_script_supports_the_start_status_restart_and_stop_commands() {
    let install = Install::new("");
    let status = install.server(&["status"]);
    assert_eq!(status.status.code(), Some(1));
    assert!(stdout(&status).ends_with("Error contacting service. It is probably not running.\n"));

    let started = install.server(&["start"]);
    assert!(started.status.success(), "{started:?}");
    assert_eq!(stdout(&started), "Starting zookeeper ... STARTED\n");
    let config = install.conf().join("zoo.cfg");
    assert_eq!(stderr(&started), format!("{JMX}\nUsing config: {}\n", config.display()));
    let pid = fs::read_to_string(install.pid_file()).unwrap();
    let output = fs::metadata(format!("/proc/{pid}/fd/1")).unwrap();
    assert_eq!(output.mode() & 0o007, 0, "other users can read the audit log");

    let again = install.server(&["start"]);
    assert_eq!(again.status.code(), Some(1));
    assert_eq!(stdout(&again), format!("Starting zookeeper ... already running as process {pid}.\n"));

    let status = install.server(&["status"]);
    assert!(status.status.success(), "{status:?}");
    let port = install.port;
    assert_eq!(
        stdout(&status),
        format!(
            "Client port found: {port}. Client address: 127.0.0.1. Client SSL: false.\nMode: standalone\n"
        )
    );

    let listed = install.run("zkCli.sh", &["-server", &format!("127.0.0.1:{port}"), "ls", "/"]);
    assert!(listed.status.success() && stdout(&listed).ends_with("\n[zookeeper]\n"), "{listed:?}");

    let restarted = install.server(&["restart"]);
    assert_eq!(
        stdout(&restarted),
        "Stopping zookeeper ... STOPPED\nStarting zookeeper ... STARTED\n",
        "{restarted:?}"
    );
    assert_ne!(fs::read_to_string(install.pid_file()).unwrap(), pid);

    let stopped = install.server(&["stop"]);
    assert!(stopped.status.success());
    assert_eq!(stdout(&stopped), "Stopping zookeeper ... STOPPED\n");
    assert!(!install.pid_file().exists());
    let none = install.server(&["stop"]);
    assert!(none.status.success());
    assert_eq!(
        stdout(&none),
        format!(
            "Stopping zookeeper ... no zookeeper to stop (could not find file {})\n",
            install.pid_file().display()
        )
    );
}

#[test]
fn failed_start_prints_the_reason() {
    let install = Install::new("initLimit=many\n");
    let started = install.server(&["start"]);
    assert_eq!(started.status.code(), Some(1));
    assert_eq!(stdout(&started), "Starting zookeeper ... FAILED TO START\n");
    assert!(stderr(&started).contains("initLimit"), "{started:?}");
}

#[test]
fn server_is_stopped_if_pid_file_cannot_be_written() {
    let install = Install::new("");
    // Writing the pid file fails because the path is a directory.
    let mut start = install.command("zkServer.sh", &["start"]);
    let started = start.env("ZOOPIDFILE", install.dir.path()).output().unwrap();
    assert_eq!(started.status.code(), Some(1));
    assert_eq!(stdout(&started), "Starting zookeeper ... FAILED TO WRITE PID\n");
    assert!(stderr(&started).contains("Set ZOOPIDFILE to use a different file"), "{started:?}");
    while install.server(&["status"]).status.success() {}
}

#[test]
fn unreadable_pid_file_is_not_taken_for_stale() {
    let install = Install::new("");
    fs::create_dir(install.data()).unwrap();
    // Even root cannot read the start of this file.
    std::os::unix::fs::symlink("/proc/self/mem", install.pid_file()).unwrap();
    for command in ["stop", "start"] {
        let output = install.server(&[command]);
        assert!(!output.status.success() && stderr(&output).contains("Cannot read"), "{output:?}");
        assert!(install.pid_file().is_symlink());
    }
}

// Test tags: slow
#[test]
fn start_and_stop_commands_ignore_a_stale_pid_file() {
    let install = Install::new("");
    fs::create_dir(install.data()).unwrap();
    // After a reboot, the pid may belong to an unrelated process or to a server with another configuration.
    let other = Install::new("");
    assert!(other.server(&["start"]).status.success());
    let others = fs::read_to_string(other.pid_file()).unwrap();
    let mut stranger = Command::new("sleep").arg("600").spawn().unwrap();
    for pid in [stranger.id().to_string(), others, "no number".to_owned(), String::new()] {
        fs::write(install.pid_file(), &pid).unwrap();
        let stopped = install.server(&["stop"]);
        assert!(stopped.status.success(), "{stopped:?}");
        assert!(stdout(&stopped).starts_with("Stopping zookeeper ... no zookeeper to stop ("), "{stopped:?}");
        assert!(!install.pid_file().exists());

        fs::write(install.pid_file(), &pid).unwrap();
        let started = install.server(&["start"]);
        assert_eq!(stdout(&started), "Starting zookeeper ... STARTED\n", "{started:?}");
        assert!(install.server(&["stop"]).status.success());
    }
    assert!(other.server(&["status"]).status.success(), "another server was stopped");
    assert!(stranger.try_wait().unwrap().is_none(), "an unrelated process was stopped");
    stranger.kill().unwrap();
    stranger.wait().unwrap();
}

#[test]
fn server_log_is_appended_on_restart_and_survives_logrotate_truncation() {
    let install = Install::new("");
    let logs = install.dir.path().join("logs");
    let text = || {
        let file = fs::read_dir(&logs).unwrap().next().unwrap().unwrap().path();
        (fs::read_to_string(&file).unwrap(), file)
    };
    assert!(install.server(&["start"]).status.success());
    assert!(install.server(&["restart"]).status.success());
    let (before, file) = text();
    assert_eq!(before.matches(" standalone\n").count(), 2, "{before}");

    // Truncate the log as logrotate's `copytruncate` does.
    fs::write(&file, "").unwrap();
    assert!(install.server(&["stop"]).status.success());
    let (after, _) = text();
    assert!(
        after.contains("stopped; ") && !after.contains(['\0']) && !after.contains("standalone"),
        "{after}"
    );
}

#[test]
fn scripts_parse_the_config_file_the_same_way_as_the_server() {
    let install = Install::new("");
    let (data, port) = (install.data(), install.port);
    // The file has a space instead of `=`, a continuation line, a Unicode escape and CRLF line endings.
    let text = format!(
        "dataDir {}\\\r\n  /d\\u0061ta\r\nadmin.enableServer=false\r\n\
         server.1=h:1:2;127.0.0.1:{port}\r\n",
        install.dir.path().display(),
    );
    fs::write(install.conf().join("zoo.cfg"), text).unwrap();
    fs::create_dir(&data).unwrap();
    fs::write(data.join("myid"), "1\r\n").unwrap();
    let started = install.server(&["start"]);
    assert!(started.status.success(), "{started:?}");
    assert!(install.pid_file().exists());
    let status = install.server(&["status"]);
    assert!(stdout(&status).ends_with("Mode: standalone\n"), "{status:?}");

    let refused = install.run("zkServer-initialize.sh", &["--force"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(stdout(&refused).contains("is in use by process "), "{refused:?}");
    assert!(install.server(&["status"]).status.success());
}

#[test]
fn missing_config_fails_without_writing_files() {
    let install = Install::new("");
    for words in [["start", "none.cfg"], ["stop", "none.cfg"]] {
        let refused = install.server(&words);
        assert_eq!(refused.status.code(), Some(1));
        assert!(stdout(&refused).contains(" ... Unable to determine dataDir from "), "{refused:?}");
        assert!(stderr(&refused).contains("none.cfg: there is no such file; "), "{refused:?}");
    }
    let status = install.server(&["status", "none.cfg"]);
    assert_eq!(status.status.code(), Some(1));
    let reported = stderr(&status);
    assert!(
        reported.lines().count() == 3 && reported.contains("none.cfg: there is no such file; "),
        "{reported}"
    );
    assert_eq!(fs::read_dir(install.dir.path()).unwrap().count(), 1);
}

#[test]
fn server_script_reads_settings_from_the_zookeeper_env_sh_and_java_env_files() {
    let install = Install::new("");
    let pid_file = install.dir.path().join("run/zk.pid");
    let environment = format!("ZOOPIDFILE={}\nJMXDISABLE=true\n", pid_file.display());
    fs::write(install.conf().join("zookeeper-env.sh"), environment).unwrap();
    // `JVMFLAGS` is set without `export`, which ZooKeeper's script also accepts.
    fs::write(
        install.conf().join("java.env"),
        "JVMFLAGS=\"-Xmx64m -Dzookeeper.admin.enableServer=false -Dzookeeper.snapCount=77\"\n",
    )
    .unwrap();
    let started = install.server(&["start"]);
    assert!(started.status.success(), "{started:?}");
    assert!(stderr(&started).starts_with("JMX disabled by user request\n"));
    assert!(pid_file.exists() && !install.pid_file().exists());

    let conf = Command::new(crate::zabra_bin())
        .args(["ask", "--server", &format!("127.0.0.1:{}", install.port), "srvr"])
        .output()
        .unwrap();
    assert!(conf.status.success(), "{conf:?}");

    let printed = stdout(&install.server(&["print-cmd"]));
    assert!(printed.contains("-Dzookeeper.snapCount=77") && printed.contains("zoo.cfg"), "{printed}");
    assert_eq!(stdout(&install.server(&["stop"])), "Stopping zookeeper ... STOPPED\n");
}

/// Adds a byte-order mark and converts line endings to CRLF.
fn with_bom_and_crlf(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

#[test]
fn files_with_bom_and_crlf_are_accepted() {
    let install = Install::new("");
    let (data, port) = (install.data(), install.port);
    let pid_file = install.dir.path().join("zk.pid");
    fs::create_dir(&data).unwrap();
    let configuration = ZooCfg::new()
        .with_data_dir(&data)
        .without_admin_server()
        .with("server.7", format!("h:1:2;127.0.0.1:{port}"))
        .to_string();
    for (file, text) in [
        (data.join("myid"), "7\n"),
        (install.conf().join("zoo.cfg"), &configuration),
        (install.conf().join("zookeeper-env.sh"), &format!("ZOOPIDFILE={}\n", pid_file.display())),
        (install.conf().join("java.env"), "JVMFLAGS=-Dzookeeper.snapCount=77\nexport JVMFLAGS\n"),
    ] {
        fs::write(file, with_bom_and_crlf(text)).unwrap();
    }
    assert!(install.server(&["start"]).status.success());
    assert!(pid_file.exists());
    let status = install.server(&["status"]);
    assert!(stdout(&status).ends_with("Mode: standalone\n"), "{status:?}");
    let printed = install.server(&["print-cmd"]);
    assert!(stdout(&printed).starts_with("JVMFLAGS=-Dzookeeper.snapCount=77 "), "{printed:?}");
    assert!(install.server(&["stop"]).status.success());

    fs::write(install.conf().join("java.env"), b"\xff\xfeJ\0").unwrap();
    let refused = install.server(&["start"]);
    assert!(stderr(&refused).contains("java.env is saved as UTF-16"), "{refused:?}");
    assert_eq!(refused.status.code(), Some(1));
}

#[test]
fn data_directory_is_not_created_when_autocreate_is_disabled() {
    let install = Install::new("");
    let forbidden = |script: &str, arguments: &[&str]| {
        let mut command = install.command(script, arguments);
        command.env("ZOO_DATADIR_AUTOCREATE_DISABLE", "1").output().unwrap()
    };
    let refused = forbidden("zkServer.sh", &["start"]);
    assert_eq!(refused.status.code(), Some(1));
    let data = install.data();
    assert_eq!(
        stdout(&refused),
        format!("ZooKeeper data directory is missing at {} fix the path or run initialize\n", data.display())
    );
    assert!(!data.exists());

    let initialized = install.run("zkServer-initialize.sh", &["--myid=3"]);
    assert!(initialized.status.success());
    assert_eq!(stdout(&initialized), "Using myid of 3\n");
    assert_eq!(fs::read_to_string(data.join("myid")).unwrap(), "3\n");
    assert!(data.join("initialize").exists() && data.join("version-2").is_dir());
    let again = install.run("zkServer-initialize.sh", &[]);
    assert_eq!(again.status.code(), Some(1));
    assert!(stdout(&again).starts_with("ZooKeeper data directory already exists at "));
    assert!(install.run("zkServer-initialize.sh", &["--force"]).status.success());
    assert!(!data.join("myid").exists());

    assert!(forbidden("zkServer.sh", &["start"]).status.success());
}

#[test]
fn status_command_finds_the_client_port_in_the_static_or_dynamic_config_file() {
    let install = Install::new("");
    assert!(install.server(&["start"]).status.success());
    let (port, data) = (install.port, install.data());
    fs::write(data.join("myid"), "4\n").unwrap();
    let dynamic = install.conf().join("dynamic");
    let found = |address: &str| {
        format!(
            "Client port found: {port}. Client address: {address}. Client SSL: false.\nMode: standalone\n"
        )
    };
    let looked = "Client port not found in static config file. Looking in dynamic config file.\n";
    let cases = [
        (format!("server.4=h:1:2;127.0.0.1:{port}\n"), String::new(), found("127.0.0.1")),
        (format!("server.4=h:1:2;{port}\n"), String::new(), found("localhost")),
        (
            format!("dynamicConfigFile={}\n", dynamic.display()),
            format!("server.14=h:1:2;1\nserver.4=h:1:2:participant;127.0.0.1:{port}\n"),
            format!("{looked}{}", found("127.0.0.1")),
        ),
    ];
    for (more, dynamic_text, expected) in cases {
        ZooCfg::new().with_data_dir(&data).with_lines(&more).write(install.conf().join("other.cfg")).unwrap();
        fs::write(&dynamic, dynamic_text).unwrap();
        let status = install.server(&["status", "other.cfg"]);
        assert_eq!(stdout(&status), expected, "{more}");
    }
    ZooCfg::new()
        .with_data_dir(&data)
        .with("server.4", "h:1:2")
        .write(install.conf().join("other.cfg"))
        .unwrap();
    let status = install.server(&["status", "other.cfg"]);
    assert_eq!(status.status.code(), Some(1));
    assert!(
        stdout(&status)
            .ends_with("Unable to find either secure or unsecure client port in any configs. Terminating.\n")
    );
}

#[test]
fn cleanup_script_removes_old_snapshots_and_logs() {
    let install = Install::new("");
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/datadir-snappy/version-2");
    let version = install.data().join("version-2");
    fs::create_dir_all(&version).unwrap();
    for entry in fs::read_dir(fixture).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), version.join(entry.file_name())).unwrap();
    }
    let refused = install.run("zkCleanup.sh", &["-n", "2"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stderr(&refused).contains("count should be greater than or equal to 3"));
    let cleaned = install.run("zkCleanup.sh", &["-n", "3"]);
    assert!(cleaned.status.success(), "{cleaned:?}");
    let reported = stdout(&cleaned);
    let mut removed: Vec<_> = reported
        .lines()
        .map(|line| {
            let (head, path) = line.split_once('\t').unwrap();
            assert!(head.starts_with("Removing file: "), "{line}");
            let path = Path::new(path);
            assert!(!path.exists() && path.parent() == Some(version.as_path()));
            path.file_name().unwrap().to_str().unwrap().to_owned()
        })
        .collect();
    removed.sort();
    assert_eq!(removed, ["log.1", "snapshot.0.snappy", "snapshot.12.snappy"]);
    assert_eq!(stdout(&install.run("zkCleanup.sh", &["-n", "3"])), "");
    // Without `-n`, the retain count comes from the configuration.
    let by_file = install.run("zkCleanup.sh", &[]);
    assert!(by_file.status.success() && stdout(&by_file).is_empty(), "{by_file:?}");
}

#[test]
fn toolkit_scripts_accept_zookeeper_options() {
    let install = Install::new("");
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/datadir-plain/version-2");
    let file = |name: &str| fixture.join(name).to_str().unwrap().to_owned();
    let cases: [(&str, Vec<String>, &str); 6] = [
        (
            "zkTxnLogToolkit.sh",
            vec!["-d".into(), file("log.1")],
            "ZooKeeper Transactional Log File with dbid 0",
        ),
        ("zkSnapShotToolkit.sh", vec!["-d".into(), file("snapshot.18")], "ZNode Details (count="),
        ("zkSnapShotToolkit.sh", vec!["-json".into(), file("snapshot.18")], "[1,0,{\"progname\":"),
        (
            "zkSnapshotComparer.sh",
            vec![
                "-l".into(),
                file("snapshot.0"),
                "-r".into(),
                file("snapshot.18"),
                "-b".into(),
                "2".into(),
                "-n".into(),
                "1".into(),
            ],
            "Successfully parsed options!",
        ),
        ("zkSnapshotRecursiveSummaryToolkit.sh", vec![file("snapshot.18"), "/".into(), "1".into()], " /\n"),
        ("zkServer.sh", vec!["version".into()], "Apache ZooKeeper, version 3."),
    ];
    for (script, arguments, beginning) in cases {
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        let output = install.run(script, &arguments);
        assert!(output.status.success(), "{script} {output:?}");
        assert!(stdout(&output).starts_with(beginning), "{script} {output:?}");
    }
    let usage = install.server(&["dance"]);
    assert!(stderr(&usage).contains("{start|start-foreground|stop|version|restart|status|print-cmd}"));
}
