//! Checks that the current binary can open data written by earlier releases. The data was recorded with
//! `testing/promises/record-data`.
//!
//! Test tags: slow

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use zabra_testkit::{ZooCfg, eventually, free_port};

/// The JVM flags with which earlier releases wrote the recorded test data.
const FLAGS: &str = "-Dzookeeper.extendedTypesEnabled=true -Dzookeeper.admin.enableServer=false";
/// The lowest client port, quorum port and election port used in the configuration files recorded from
/// earlier releases.
const RECORDED_PORTS: [u16; 3] = [20951, 21051, 21151];

/// A temporary copy of one release's data.
struct Recording {
    release: String,
    copy: TempDir,
}

impl Recording {
    /// Copies the data of every recorded release.
    fn all() -> Vec<Self> {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/promises/data");
        let all: Vec<_> =
            fs::read_dir(data).unwrap().map(|entry| Self::copy(&entry.unwrap().path())).collect();
        assert!(all.len() >= 2, "recordings are missing from testing/promises/data");
        all
    }

    /// Copies the data of the releases that can write backup files and archives.
    fn with_archives() -> Vec<Self> {
        Self::except(&["6a37474", "e200f0f"])
    }

    /// Copies the data of the releases that write `history` files, keep replaced data and encrypt backups.
    fn with_histories() -> Vec<Self> {
        Self::except(&["6a37474", "e200f0f", "2d030332", "0cf569a2"])
    }

    fn except(releases: &[&str]) -> Vec<Self> {
        let mut all = Self::all();
        all.retain(|recording| !releases.contains(&recording.release.as_str()));
        assert!(!all.is_empty(), "recordings are missing from testing/promises/data");
        all
    }

    fn copy(source: &Path) -> Self {
        let copy = tempfile::tempdir().unwrap();
        assert!(
            Command::new("cp").arg("-r").arg(source.join(".")).arg(copy.path()).status().unwrap().success()
        );
        Self { release: source.file_name().unwrap().display().to_string(), copy }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.copy.path().join(name)
    }

    fn start(&self, arguments: &[&str]) -> Running {
        let process = Command::new(crate::zabra_bin())
            .args(arguments)
            .current_dir(self.copy.path())
            .env("SERVER_JVMFLAGS", FLAGS)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        Running(process.unwrap())
    }

    /// Starts a standalone server on the subdirectory `data` of this copy of an earlier release's files.
    /// Waits until the server is serving, and returns its process and address.
    fn start_standalone(&self, data: &str) -> (Running, String) {
        self.start_standalone_with(data, ZooCfg::new())
    }

    fn start_standalone_with(&self, data: &str, settings: ZooCfg) -> (Running, String) {
        let port = free_port().unwrap();
        let config = settings.with_data_dir(self.path(data)).with_loopback_client_port(port);
        config.write(self.path("zoo.cfg")).unwrap();
        let (running, server) = (self.start(&["server", "zoo.cfg"]), format!("127.0.0.1:{port}"));
        wait_until_serving(&server);
        (running, server)
    }

    /// Rewrites the configuration files of an earlier release's ensemble to use free ports, and returns its
    /// client addresses.
    fn relocate_ensemble(&self) -> Vec<String> {
        let ports: Vec<u16> = (0..9).map(|_| free_port().unwrap()).collect();
        let dirs = (1..=3).map(|server| self.path(&format!("ensemble/server.{server}")));
        let entries = dirs.flat_map(|dir| fs::read_dir(dir).unwrap()).map(|entry| entry.unwrap().path());
        // The members are listed in `zoo.cfg` or in a dynamic configuration file beside it.
        for file in entries.filter(|path| path.is_file()) {
            let mut text = fs::read_to_string(&file).unwrap();
            // Replace the ports with placeholders first, because a new port may equal one of the recorded
            // ports.
            for index in 0..ports.len() {
                let old = RECORDED_PORTS[index / 3] + (index % 3) as u16;
                text = text.replace(&format!(":{old}"), &format!(":PORT{index}"));
            }
            for (index, port) in ports.iter().enumerate() {
                text = text.replace(&format!("PORT{index}"), &port.to_string());
            }
            fs::write(file, text.replace("FOLDER", self.copy.path().to_str().unwrap())).unwrap();
        }
        ports[..3].iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    fn start_member(&self, id: usize) -> Running {
        self.start(&["server", &format!("ensemble/server.{id}/zoo.cfg")])
    }

    fn member_data(&self, id: usize) -> PathBuf {
        self.path(&format!("ensemble/server.{id}/data/version-2"))
    }

    /// Returns the ids of the member that missed the second epoch, of the member from which `detached` was copied,
    /// and of the third member.
    fn member_ids(&self) -> [usize; 3] {
        let id = fs::read_to_string(self.path("detached/myid")).unwrap().trim().parse::<usize>().unwrap();
        [(id + 1) % 3 + 1, id, id % 3 + 1]
    }

    /// Restores `source` into the subdirectory `dir`, and asserts that it has the znodes in the file `nodes`.
    fn assert_restores(&self, source: &[&str], dir: &str, nodes: &str) {
        self.succeed(&[&["restore", "--drill", "--to", dir], source].concat());
        let (_running, server) = self.start_standalone(dir);
        // A restore deletes the ephemeral znode, which changes the Stat of its parent.
        let mut nodes = self.nodes(nodes);
        nodes.retain(|node| node["path"] != "/ephemeral" && node["path"] != "/");
        nodes.push(serde_json::json!({ "path": "/" }));
        self.assert_holds(&server, &nodes);
    }

    /// Runs a `zabra` command in this copy.
    fn run(&self, arguments: &[&str]) -> Output {
        Command::new(crate::zabra_bin()).args(arguments).current_dir(self.copy.path()).output().unwrap()
    }

    fn succeed(&self, arguments: &[&str]) {
        let output = self.run(arguments);
        assert!(output.status.success(), "{}: {arguments:?}: {output:?}", self.release);
    }

    fn url(&self, archive: &str) -> String {
        format!("file://{}", self.path(archive).display())
    }

    fn nodes(&self, file: &str) -> Vec<Value> {
        parse_nodes(&fs::read_to_string(self.path(file)).unwrap())
    }

    /// Asserts that a server has exactly the znodes in `recorded`, with the field values that an earlier
    /// release recorded. Fields that were added in later releases are ignored.
    fn assert_holds(&self, server: &str, recorded: &[Value]) {
        let found =
            parse_nodes(&(shell(server, &["tree", "/", "--json"]) + &shell(server, &["export", "/"])));
        let paths =
            |nodes: &[Value]| nodes.iter().map(|node| node["path"].to_string()).collect::<BTreeSet<_>>();
        assert!(recorded.len() > 10, "{}: the recording is incomplete", self.release);
        assert_eq!(paths(&found), paths(recorded), "{}", self.release);
        for node in recorded {
            let same_path: Vec<_> = found.iter().filter(|other| other["path"] == node["path"]).collect();
            let matches = |other: &&Value| {
                node.as_object().unwrap().iter().all(|(key, value)| other.get(key) == Some(value))
            };
            assert!(same_path.iter().any(matches), "{}: recorded {node}, found {same_path:?}", self.release);
        }
    }
}

/// A process that is stopped on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // SIGTERM, because `ensemble up` cannot stop its servers after SIGKILL.
        let _ = zabra_testkit::signal(self.0.id(), "TERM");
        let _ = self.0.wait();
    }
}

fn zabra(arguments: &[&str]) -> Output {
    Command::new(crate::zabra_bin()).args(arguments).output().unwrap()
}

#[track_caller]
fn wait_until_serving(server: &str) {
    eventually(&format!("{server} serves"), || {
        let rows: Value = serde_json::from_slice(&zabra(&["status", "--json", server]).stdout).unwrap();
        rows[0]["mode"].is_string()
    });
}

#[track_caller]
fn wait_for_problem(server: &str, problem: &str) {
    eventually(&format!("{server} reports: {problem}"), || {
        String::from_utf8_lossy(&zabra(&["status", "--json", server]).stdout).contains(problem)
    });
}

/// Runs a shell command that must succeed, and returns its output.
fn shell(server: &str, command: &[&str]) -> String {
    let output = zabra(&[&["shell", "-server", server], command].concat());
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Parses the znodes in the output of `tree --json` or `export`. Skips `/zookeeper/config`, which servers
/// rewrite at startup.
fn parse_nodes(text: &str) -> Vec<Value> {
    let lines = text.lines().filter(|line| line.starts_with("{\"path\""));
    let nodes = lines.map(|line| serde_json::from_str::<Value>(line.trim_end_matches(',')).unwrap());
    nodes.filter(|node| node["path"] != "/zookeeper/config").collect()
}

#[test]
fn standalone_server_opens_data_written_by_earlier_releases() {
    for recording in Recording::all() {
        let (running, server) = recording.start_standalone("standalone");
        recording.assert_holds(&server, &recording.nodes("standalone.json"));
        shell(&server, &["set", "-v", "120", "/app/empty", "upgraded"]);
        drop(running);

        let (_running, server) = recording.start_standalone("standalone");
        assert_eq!(shell(&server, &["get", "/app/empty"]).trim(), "upgraded", "{}", recording.release);
    }
}

#[test]
fn ensemble_opens_data_written_by_earlier_releases() {
    for recording in Recording::all() {
        let servers = recording.relocate_ensemble();
        let _running = recording.start(&["ensemble", "up", "--dir", "ensemble"]);
        for server in &servers {
            wait_until_serving(server);
            recording.assert_holds(server, &recording.nodes("ensemble.json"));
        }
        shell(&servers[0], &["set", "-v", "120", "/app/empty", "upgraded"]);
        for server in &servers {
            shell(server, &["sync", "/"]);
            assert_eq!(shell(server, &["get", "/app/empty"]).trim(), "upgraded", "{}", recording.release);
        }
    }
}

#[test]
fn history_file_of_an_earlier_release_keeps_a_rolled_back_member_from_electing_an_ensemble_leader() {
    for recording in Recording::with_histories() {
        let (servers, [behind, rolled_back, intact]) =
            (recording.relocate_ensemble(), recording.member_ids());
        // Afterwards, only the `history` file shows that this member has committed writes in the second epoch.
        let log = |id| recording.member_data(id).join("log.100000001");
        fs::copy(log(behind), log(rolled_back)).unwrap();

        let _majority = [behind, rolled_back].map(|id| recording.start_member(id));
        wait_for_problem(&servers[behind - 1], &format!("data is missing on server {rolled_back}"));
        let _intact = recording.start_member(intact);
        for server in &servers {
            wait_until_serving(server);
            recording.assert_holds(server, &recording.nodes("ensemble.json"));
        }
    }
}

#[test]
fn history_file_of_an_earlier_release_keeps_an_ensemble_from_discarding_standalone_writes() {
    for recording in Recording::with_histories() {
        let (servers, [behind, detached, intact]) = (recording.relocate_ensemble(), recording.member_ids());
        // Without the `history` file, the standalone server's writes would look uncommitted.
        fs::remove_dir_all(recording.member_data(detached)).unwrap();
        zabra_system::file::rename(recording.path("detached/version-2"), recording.member_data(detached))
            .unwrap();

        let _majority = [behind, intact].map(|id| recording.start_member(id));
        wait_until_serving(&servers[intact - 1]);
        let member = recording.start_member(detached);
        wait_for_problem(&servers[detached - 1], "history differs");
        drop(member);
        let (_running, server) = recording.start_standalone(&format!("ensemble/server.{detached}/data"));
        recording.assert_holds(&server, &recording.nodes("detached.json"));
    }
}

#[test]
fn encrypted_backups_and_discarded_data_of_earlier_releases_can_be_restored() {
    for recording in Recording::with_histories() {
        let without_key = recording.run(&["restore", "--drill", "--to", "refused", "encrypted.backup"]);
        assert!(String::from_utf8_lossy(&without_key.stderr).contains("--identity"), "{without_key:?}");
        let encrypted = ["encrypted.backup", "--identity", "archive.key"];
        recording.assert_restores(&encrypted, "decrypted", "standalone.json");
        for kept in ["replaced.1", "abandoned.1"] {
            recording.assert_restores(&[kept], &format!("from-{kept}"), "detached.json");
        }
    }
}

#[test]
fn shell_can_import_export_files_from_earlier_releases() {
    let mut recordings = Recording::all();
    // No export was recorded for this release.
    recordings.retain(|recording| recording.release != "6a37474");
    for recording in recordings {
        let (_running, server) = recording.start_standalone("empty");
        // The export was made without the ADMIN permission.
        shell(&server, &["import", "--accept-masked", recording.path("export.json").to_str().unwrap()]);

        // An import skips ephemeral znodes and recreates the others, so their versions and times differ.
        let contents = |nodes: Vec<Value>| -> Vec<_> {
            let persistent = nodes.iter().filter(|node| node["ephemeralOwner"].is_null());
            persistent
                .map(|node| ["path", "data", "dataBase64", "acl"].map(|key| node[key].clone()))
                .collect()
        };
        let recorded = contents(recording.nodes("export.json"));
        assert!(recorded.len() > 10, "{}: the export is incomplete", recording.release);
        assert_eq!(
            contents(parse_nodes(&shell(&server, &["export", "/"]))),
            recorded,
            "{}",
            recording.release
        );
        shell(&server, &["create", "/app/upgraded"]);
    }
}

#[test]
fn backup_files_and_archives_of_earlier_releases_can_be_restored() {
    for recording in Recording::with_archives() {
        let (plain, encrypted) = (recording.url("archive"), recording.url("encrypted-archive"));
        let sources: [(&[&str], _); 3] = [
            (&["standalone.backup"], "standalone.json"),
            (&[&plain], "standalone.json"),
            (&[&encrypted, "--identity", "archive.key"], "ensemble.json"),
        ];
        for (number, (source, nodes)) in sources.into_iter().enumerate() {
            recording.assert_restores(source, &format!("restored-{number}"), nodes);
        }
        recording.succeed(&["archive", "verify", &encrypted, "--identity", "archive.key"]);
    }
}

#[test]
fn upgraded_server_continues_the_archive_of_an_earlier_release() {
    for recording in Recording::with_archives() {
        let url = recording.url("archive");
        let settings = ZooCfg::new().with("archive.url", &url).with("archive.retention", "forever");
        let (running, server) = recording.start_standalone_with("standalone", settings);
        shell(&server, &["create", "/upgraded"]);
        let deadline = Instant::now() + Duration::from_secs(60);
        while recording.run(&["history", "/upgraded", "--json", "--from", &url]).stdout.is_empty() {
            assert!(Instant::now() < deadline, "{}: the write was not archived", recording.release);
            std::thread::sleep(Duration::from_millis(100));
        }
        drop(running);

        recording.succeed(&["archive", "verify", &url, "--key", "standalone/archive-signing.key.pub"]);
        recording.succeed(&["restore", &url, "--drill", "--to", "restored"]);
        let (_running, server) = recording.start_standalone("restored");
        shell(&server, &["stat", "/upgraded"]);
        assert_eq!(shell(&server, &["get", "/app/empty"]).trim(), "120", "{}", recording.release);
    }
}
