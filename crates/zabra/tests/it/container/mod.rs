//! Tests of the container image's entry point, run as an ordinary process with temporary directories as
//! volumes.
//!
//! Test tags: slow

mod ensemble;
mod entry_point;
mod foreign;
mod log_volume;
mod membership;
mod permissions;
mod recovery;
mod restrictions;

use std::fs::{self, File, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use zabra_client::blocking::Client;
use zabra_testkit::{four_letter, try_eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

const SUPER: &str = "digest:super:secret";

/// The uid that a container started as root switches to.
const USER: u32 = 1000;

struct Container {
    root: TempDir,
    client: SocketAddr,
    variables: Vec<(String, String)>,
    /// A command prefix that sets up namespaces for the program, if needed.
    wrapper: Vec<String>,
    process: Option<Child>,
}

impl Container {
    fn new(client: SocketAddr) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        // The container's user may not have access to the build directory.
        let program = root.path().join("zkServer.sh");
        if fs::hard_link(crate::zabra_bin(), &program).is_err() {
            assert!(Command::new("cp").arg(crate::zabra_bin()).arg(&program).status().unwrap().success());
        }
        let mut container = Self { root, client, variables: Vec::new(), wrapper: Vec::new(), process: None };
        for (name, dir) in [("ZOO_CONF_DIR", "conf"), ("ZOO_DATA_DIR", "data"), ("ZOO_DATA_LOG_DIR", "log")] {
            let dir = container.path(dir).display().to_string();
            container.set(name, dir);
        }
        container.set("ZOO_ADMINSERVER_ENABLED", "false");
        container
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn set(&mut self, name: &str, value: impl ToString) -> &mut Self {
        self.variables.push((name.to_owned(), value.to_string()));
        self
    }

    /// Simulates mounting a file into the container, by creating it in a directory that the server can write
    /// to.
    fn mount(&self, name: &str, text: &str) -> PathBuf {
        let file = self.path(name);
        let dir = file.parent().unwrap();
        fs::create_dir_all(dir).unwrap();
        fs::write(&file, text).unwrap();
        if rustix::process::geteuid().is_root() {
            for path in [dir, file.as_path()] {
                lchown(path, Some(USER), Some(USER)).unwrap();
            }
        }
        file
    }

    fn script(&self, arguments: &[&str]) -> Command {
        let program = self.path("zkServer.sh").display().to_string();
        let mut words = self.wrapper.iter().chain([&program]);
        let mut command = Command::new(words.next().unwrap());
        command.args(words).args(arguments).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.envs(self.variables.iter().cloned());
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.script(arguments).output().unwrap()
    }

    fn start_with(&mut self, arguments: &[&str]) {
        let output = File::options().create(true).append(true).open(self.path("output")).unwrap();
        let mut command = self.script(arguments);
        self.process = Some(command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());
    }

    fn start(&mut self) {
        self.start_with(&["start-foreground"]);
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // The process may have exited already.
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    fn empty_volumes(&self) {
        for dir in ["conf", "data", "log"] {
            fs::remove_dir_all(self.path(dir)).unwrap();
        }
    }

    fn output(&self) -> String {
        fs::read_to_string(self.path("output")).unwrap_or_default()
    }

    fn mode(&self) -> Option<String> {
        let answer = four_letter(self.client, "srvr", Duration::from_secs(5)).ok()?;
        answer.lines().find_map(|line| Some(line.strip_prefix("Mode: ")?.to_owned()))
    }

    fn has_exited(&mut self) -> bool {
        self.process.as_mut().unwrap().try_wait().unwrap().is_some()
    }

    #[track_caller]
    fn wait_until(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let poll = || {
            let holds = is_so(self);
            assert!(holds || !self.has_exited(), "exited before {what}:\n{}", self.output());
            holds
        };
        if let Err(message) = try_eventually(what, poll) {
            panic!("{message}\n{}", self.output());
        }
    }

    fn wait_serving(&mut self) {
        self.wait_until("it served clients", |container| container.mode().is_some());
    }

    /// Starts the container, expects it to exit with code 2, and returns its output.
    fn expect_startup_failure(&mut self, arguments: &[&str]) -> String {
        self.start_with(arguments);
        let begun = Instant::now();
        while !self.has_exited() {
            assert!(self.mode().is_none() && begun.elapsed() < TIMEOUT, "it started:\n{}", self.output());
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(self.process.take().unwrap().wait().unwrap().code(), Some(2), "{}", self.output());
        self.output()
    }

    /// Opens a session as the super user.
    fn connect(&self) -> Option<Client> {
        let builder = Client::builder().auth("digest", "super:secret").connect_within(Duration::from_secs(5));
        builder.connect_blocking(&self.client.to_string()).ok()
    }

    /// Returns whether a znode exists, or `None` if the server does not respond.
    fn has(&self, path: &str) -> Option<bool> {
        let client = self.connect()?;
        client.sync("/").wait().ok()?;
        Some(client.exists(path).wait().ok()?.is_some())
    }

    fn create(&mut self, path: &str) {
        self.wait_until("it accepted a write", |container| {
            container.connect().is_some_and(|client| client.create(path, "").idempotent().wait().is_ok())
        });
    }

    fn wait_for_node(&mut self, path: &str) {
        self.wait_until(&format!("it had {path}"), |container| container.has(path) == Some(true));
    }

    /// Returns the contents of `/zookeeper/config`.
    fn members(&self) -> String {
        let read = self.connect().and_then(|client| client.get("/zookeeper/config").wait().ok());
        read.map_or_default(|(text, _)| String::from_utf8_lossy(&text).into_owned())
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.stop();
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
