//! Data directories that a release has written open, whole, in today's program.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use zabra_testkit::free_port;

/// The flags that the release ran with, too.
const FLAGS: &str = "-Dzookeeper.extendedTypesEnabled=true -Dzookeeper.admin.enableServer=false";
/// The ports in the recorded configurations: clients', followers', votes.
const PORTS: [u16; 3] = [20951, 21051, 21151];

/// A copy of what `testing/promises/record-data` recorded with the program of a release.
struct Recorded {
    dir: TempDir,
    record: PathBuf,
}

impl Recorded {
    fn copy() -> Self {
        let record = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/promises/data/6a37474");
        let dir = tempfile::tempdir().unwrap();
        let copied = Command::new("cp").arg("-r").arg(&record).arg(dir.path().join("copy")).status().unwrap();
        assert!(copied.success());
        Self { dir, record }
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("copy")
    }

    /// Starts today's program on the copy.
    fn start(&self, arguments: &[&str]) -> Running {
        let process = Command::new(crate::zabra_bin())
            .args(arguments)
            .current_dir(self.folder())
            .env("SERVER_JVMFLAGS", FLAGS)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        Running(process.unwrap())
    }

    /// Compares what a server holds with what it held when the release stopped.
    fn assert_whole(&self, server: &str, record: &str) {
        let recorded = fs::read_to_string(self.record.join(record)).unwrap();
        let recorded = told(&recorded);
        let mut found = nodes(server, &["tree", "/", "--json"]);
        found.extend(nodes(server, &["export", "/"]));
        assert_eq!(found, recorded, "{server}");
    }
}

/// A process, told to end when the test does.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // An ensemble ends its servers when it is told, not when it is killed.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// The lines about nodes that a command of the shell prints, once the server answers.
fn nodes(server: &str, command: &[&str]) -> BTreeSet<String> {
    for _ in 0..120 {
        let run = Command::new(crate::zabra_bin()).args(["shell", "-server", server]).args(command).output();
        let run = run.unwrap();
        if run.status.success() {
            return told(&String::from_utf8(run.stdout).unwrap());
        }
        std::thread::sleep(std::time::Duration::from_millis(500));
    }
    panic!("{server} never answered");
}

/// The lines about nodes, without the one of the configuration, which members write at every start.
fn told(text: &str) -> BTreeSet<String> {
    let is_told = |line: &&str| line.starts_with("{\"path\"") && !line.contains("\"/zookeeper/config\"");
    text.lines().filter(is_told).map(|line| line.trim_end_matches(',').to_owned()).collect()
}

#[test]
fn a_server_alone_goes_on_with_its_data() {
    let recorded = Recorded::copy();
    let port = free_port().unwrap();
    let data = recorded.folder().join("alone");
    fs::write(recorded.folder().join("zoo.cfg"), format!("dataDir={}\nclientPort={port}\n", data.display()))
        .unwrap();
    let _running = recorded.start(&["server", "zoo.cfg"]);
    recorded.assert_whole(&format!("127.0.0.1:{port}"), "alone.json");
}

#[test]
fn an_ensemble_goes_on_with_its_data() {
    let recorded = Recorded::copy();
    let ports: Vec<u16> = (0..9).map(|_| free_port().unwrap()).collect();
    for server in 1..=3 {
        let file = recorded.folder().join(format!("ensemble/server.{server}/zoo.cfg"));
        let mut text =
            fs::read_to_string(&file).unwrap().replace("FOLDER", recorded.folder().to_str().unwrap());
        // In two steps: a port of ours may be one of the recorded ones.
        for index in 0..ports.len() {
            let old = PORTS[index / 3] + (index % 3) as u16;
            text = text.replace(&format!(":{old}"), &format!(":PORT{index}"));
        }
        for (index, port) in ports.iter().enumerate() {
            text = text.replace(&format!("PORT{index}"), &port.to_string());
        }
        fs::write(file, text).unwrap();
    }
    let _running = recorded.start(&["ensemble", "up", "--dir", "ensemble"]);
    for port in &ports[..3] {
        recorded.assert_whole(&format!("127.0.0.1:{port}"), "ensemble.json");
    }
}
