//! Tests of the `zabra server` process: arguments, signals, and conflicts with other processes.

pub(crate) mod http;

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Stdio};

use tempfile::TempDir;
use zabra_testkit::ZooCfg;

/// A shell command that starts a program with default signal handling. The test runner itself may have been
/// started with some signals ignored, for example by `nohup`.
const FOREGROUND: &str = "exec env --default-signal \"$@\"";
/// A shell command that starts a program with SIGINT, SIGHUP and SIGQUIT ignored, like a background job under
/// `nohup`.
const BACKGROUND: &str = "trap '' INT HUP QUIT; exec \"$@\"";

/// A running server process and its standard error.
struct RunningServer {
    process: Child,
    stderr_lines: Lines<BufReader<ChildStderr>>,
    banner: Vec<String>,
}

impl RunningServer {
    /// Starts the server through the shell command `line` and waits until it is serving.
    fn start(line: &str, dir: &Path, arguments: &[&str]) -> Self {
        let mut process = Command::new("sh")
            .args(["-c", line, "sh", crate::zabra_bin(), "server"])
            .args(arguments)
            .current_dir(dir)
            .env_remove("ZABRA_LOG")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stderr_lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let mut banner = Vec::new();
        while !banner.last().is_some_and(|line: &String| line.starts_with("  found ")) {
            banner.push(
                stderr_lines.next().unwrap_or_else(|| panic!("the server exited: {banner:#?}")).unwrap(),
            );
        }
        Self { process, stderr_lines, banner }
    }

    /// Returns the value from the line of the server's startup banner that has the label `word`.
    fn banner_value(&self, word: &str) -> &str {
        let mut lines = self.banner.iter().filter_map(|line| line.strip_prefix("  ")?.strip_prefix(word));
        lines.next().unwrap_or_else(|| panic!("no {word} in {:#?}", self.banner)).trim()
    }

    fn signal(&self, name: &str) {
        zabra_testkit::signal(self.process.id(), name).unwrap();
    }

    fn wait_for(&mut self, words: &str) -> String {
        let line = self.stderr_lines.by_ref().map(Result::unwrap).find(|line| line.contains(words));
        line.unwrap_or_else(|| panic!("the server exited without logging {words}"))
    }

    fn is_up(&self) -> bool {
        let server = self.banner_value("clients");
        let asked = Command::new(crate::zabra_bin()).args(["ask", "-s", server, "srvr"]).output().unwrap();
        asked.status.success()
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn server_can_be_started_with_port_and_data_directory_options_and_no_config_file() {
    let dir = TempDir::new().unwrap();
    let server = RunningServer::start(FOREGROUND, dir.path(), &["--port", "0", "--data", "here"]);
    assert!(server.banner_value("clients").starts_with("127.0.0.1:"));
    assert_eq!(Path::new(server.banner_value("data")), dir.path().join("here"), "the path must be absolute");
    assert!(dir.path().join("here/version-2").is_dir());
    assert!(server.is_up());

    // `--port` cannot be combined with a configuration file.
    let both = Command::new(crate::zabra_bin()).args(["server", "--port", "0", "zoo.cfg"]).output();
    assert_eq!(both.unwrap().status.code(), Some(2));
}

#[test]
fn signals_ignored_at_startup_stay_ignored() {
    let dir = TempDir::new().unwrap();
    let mut server = RunningServer::start(BACKGROUND, dir.path(), &["--port", "0", "--data", "."]);
    server.signal("INT");
    server.signal("HUP");
    server.signal("QUIT");
    assert!(server.wait_for("SIGQUIT").contains("keeps running"));
    assert!(server.wait_for("  log ").contains("of CPU time"));
    assert!(server.is_up());
    server.signal("TERM");
    server.wait_for("stopped; everything acknowledged is on disk");
    assert!(server.process.wait().unwrap().success());
}

#[test]
fn sighup_sigint_and_sigterm_stop_the_server_gracefully() {
    let dir = TempDir::new().unwrap();
    for signal in ["HUP", "INT", "TERM"] {
        let mut server = RunningServer::start(FOREGROUND, dir.path(), &["--port", "0", "--data", "."]);
        server.signal(signal);
        server.wait_for("stopped; everything acknowledged is on disk");
        assert!(server.process.wait().unwrap().success(), "{signal}");
    }
}

#[test]
fn startup_error_identifies_process_using_the_data_directory_or_port() {
    let dir = TempDir::new().unwrap();
    let server = RunningServer::start(FOREGROUND, dir.path(), &["--port", "0", "--data", "data"]);
    let (_, port) = server.banner_value("clients").rsplit_once(':').unwrap();
    let refused = |arguments: &[&str]| {
        let output = Command::new(crate::zabra_bin()).args(arguments).current_dir(dir.path()).output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let process = format!("process {}", server.process.id());
    for arguments in [
        &["server", "--port", "0", "--data", "data"][..],
        &["server", "--port", port, "--data", "other"],
        &["data", "repair", "--apply", "data"],
        &["script", "free", "data"],
    ] {
        let reported = refused(arguments);
        assert!(reported.contains(&process), "{arguments:?}: {reported}");
    }
    assert!(server.is_up());

    // A killed server leaves no lock behind.
    drop(server);
    assert!(RunningServer::start(FOREGROUND, dir.path(), &["--port", "0", "--data", "data"]).is_up());
}

#[test]
fn banner_warns_when_autopurge_is_not_configured() {
    let dir = TempDir::new().unwrap();
    for (more, expects_warning) in
        [("", true), ("autopurge.purgeInterval=0\n", false), ("autopurge.purgeInterval=1\n", false)]
    {
        let config =
            ZooCfg::new().with_data_dir("./data").with_loopback_client_port(0).without_admin_server();
        config.with_lines(more).write(dir.path().join("zoo.cfg")).unwrap();
        let server = RunningServer::start(FOREGROUND, dir.path(), &["zoo.cfg"]);
        let lines = "autopurge.snapRetainCount=3 and autopurge.purgeInterval=1";
        assert_eq!(server.banner.iter().any(|line| line.contains(lines)), expects_warning, "{more}");
    }
}
