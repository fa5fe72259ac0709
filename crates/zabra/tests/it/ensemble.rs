//! Tests of `zabra ensemble` with real processes.

mod top;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use zabra_proto::OpCode;
use zabra_testkit::{Body, RawClient, RawRequest};

use crate::server::http;

/// A timeout that is generous enough for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(120);

fn zabra(arguments: &[&str]) -> Command {
    let mut command = Command::new(crate::zabra_bin());
    command.args(arguments).stdin(Stdio::null());
    command
}

/// A running `zabra ensemble up` process.
struct Up {
    child: Child,
    states: Receiver<Value>,
    stderr: thread::JoinHandle<String>,
}

impl Up {
    /// Starts a new ensemble of up to six servers on reserved ports.
    fn create(dir: &Path, arguments: &[&str]) -> Self {
        let offsets: Vec<_> = [0, 100, 200, 300].into_iter().flat_map(|from| from..from + 6).collect();
        let base = zabra_testkit::free_ports_at(&offsets).unwrap().to_string();
        Self::start(dir, &[arguments, &["--port-base", &base]].concat())
    }

    fn start(dir: &Path, arguments: &[&str]) -> Self {
        let mut child = zabra(&["ensemble", "up", "--json", "--dir"])
            .arg(dir)
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, states) = mpsc::channel();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        thread::spawn(move || {
            for line in lines {
                // The test may have dropped the receiver.
                let _ = sender.send(serde_json::from_str(&line.unwrap()).unwrap());
            }
        });
        let mut stderr = child.stderr.take().unwrap();
        let said = thread::spawn(move || {
            let mut text = String::new();
            stderr.read_to_string(&mut text).unwrap();
            text
        });
        Self { child, states, stderr: said }
    }

    /// Waits for the next JSON status from `zabra ensemble up` that satisfies `wanted`, and returns it.
    fn wait_for(&self, wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            let state =
                self.states.recv_timeout(TIMEOUT).expect("the ensemble never reached the expected state");
            if wanted(&state) {
                return state;
            }
        }
    }

    /// Stops the process with SIGTERM, as a service manager would, and returns its standard error.
    fn stop(mut self) -> String {
        kill("TERM", u64::from(self.child.id()));
        assert!(self.child.wait().unwrap().success());
        self.stderr.join().unwrap()
    }
}

fn kill(signal: &str, pid: u64) {
    zabra_testkit::signal(pid.try_into().unwrap(), signal).unwrap();
}

fn servers(state: &Value) -> &[Value] {
    state["servers"].as_array().unwrap()
}

fn modes(state: &Value) -> Vec<&str> {
    servers(state).iter().filter_map(|server| server["mode"].as_str()).collect()
}

fn count(state: &Value, mode: &str) -> usize {
    modes(state).iter().filter(|found| **found == mode).count()
}

fn pids(state: &Value) -> BTreeSet<u64> {
    servers(state).iter().filter_map(|server| server["pid"].as_u64()).collect()
}

fn client_of(server: &Value) -> RawClient {
    let address = server["clients"].as_str().unwrap().parse().unwrap();
    let (client, connected) = RawClient::connect(address, 10_000).unwrap();
    assert!(connected.is_accepted());
    client
}

fn write(server: &Value, path: &str) {
    let reply = client_of(server).call(&RawRequest::create(path, b"kept", 0)).unwrap();
    assert_eq!(reply.err, 0, "{path}");
}

fn assert_kept(server: &Value, path: &str) {
    let mut client = client_of(server);
    assert_eq!(client.call(&RawRequest::path(OpCode::Sync, path)).unwrap().err, 0);
    let reply = client.call(&RawRequest::read(OpCode::GetData, path, false)).unwrap();
    let Body::DataStat(data, _) = reply.body else { panic!("{reply:?}") };
    assert_eq!(data.0.as_deref(), Some(&b"kept"[..]));
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn five_servers_survive_two_failures_and_a_restart() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path().join("ensemble");
    let up = Up::create(&dir, &["--servers", "5", "--observers", "1"]);
    let state = up.wait_for(|state| count(state, "follower") == 4 && count(state, "observer") == 1);
    assert_eq!((count(&state, "leader"), &state["serves"]), (1, &Value::Bool(true)));
    write(&servers(&state)[0], "/before");

    let connect = state["connect"].as_str().unwrap();
    let table = stdout(&zabra(&["ensemble", "status", "--dir"]).arg(&dir).output().unwrap());
    let leader = servers(&state).iter().find(|server| server["mode"] == "leader").unwrap();
    assert!(table.ends_with(&format!("connect: {connect}\n")), "{table}");
    assert!(table.contains(&format!("{}  leader", leader["pid"])), "{table}");
    let asked = zabra(&["status", connect]).output().unwrap();
    assert!(asked.status.success());
    assert_eq!(stdout(&asked).matches("follower\n").count(), 4);
    assert!(stderr(&asked).contains("5 of 5 voters are up; 2 can fail"), "{asked:?}");

    let second = zabra(&["ensemble", "up", "--dir"]).arg(&dir).output().unwrap();
    assert_eq!(second.status.code(), Some(2));
    assert!(
        stderr(&second).contains(&format!("{} as process {}", leader["id"], leader["pid"])),
        "{second:?}"
    );

    // Kill the leader and one follower.
    let follower = servers(&state).iter().find(|server| server["mode"] == "follower").unwrap();
    for server in [leader, follower] {
        kill("KILL", server["pid"].as_u64().unwrap());
    }
    let state = up.wait_for(|state| count(state, "follower") == 2 && count(state, "observer") == 1);
    assert_eq!((count(&state, "leader"), pids(&state).len(), &state["serves"]), (1, 4, &Value::Bool(true)));
    let left = servers(&state).iter().find(|server| server["mode"] == "follower").unwrap();
    assert_kept(left, "/before");
    write(left, "/between");
    let asked = zabra(&["status", connect]).output().unwrap();
    assert_eq!(asked.status.code(), Some(1));
    assert!(stderr(&asked).contains("the ensemble is serving: 3 of 5 voters are up; one more failure stops"));

    // The command that `ensemble up` suggests for an exited server must restart that server.
    let config = leader["config"].as_str().unwrap();
    let mut again = zabra(&["server", config]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    up.wait_for(|state| count(state, "follower") == 3);
    kill("TERM", u64::from(again.id()));
    assert!(again.wait().unwrap().success());

    let left = pids(&state);
    let said = up.stop();
    assert_eq!(said.matches("exited unexpectedly: killed by signal 9").count(), 2, "{said}");
    assert!(said.contains("stopping 4 servers"), "{said}");
    assert!(said.contains(&format!("in another terminal: zabra server {config}\n")), "{said}");
    assert!(left.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists()), "{left:?}");
    let status = zabra(&["ensemble", "status", "--dir"]).arg(&dir).output().unwrap();
    assert_eq!(status.status.code(), Some(1));
    assert_eq!(stdout(&status).matches("  nobody listens\n").count(), 6);

    let up = Up::start(&dir, &[]);
    let again = up.wait_for(|state| count(state, "follower") == 4 && count(state, "observer") == 1);
    assert_eq!(again["connect"], state["connect"]);
    for server in servers(&again) {
        assert_kept(server, "/before");
        assert_kept(server, "/between");
    }
    let observer = servers(&again).iter().find(|server| server["mode"] == "observer").unwrap();
    kill("TERM", observer["pid"].as_u64().unwrap());
    up.wait_for(|state| pids(state).len() == 5);
    let said = up.stop();
    assert!(said.contains(&format!("(process {}) has stopped\n", observer["pid"])), "{said}");
}

#[test]
fn local_ensemble_serves_the_web_console_and_lets_a_new_server_join() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path().join("ensemble");
    let up = Up::create(&dir, &["--servers", "2"]);
    let state = up.wait_for(|state| modes(state).len() == 2);
    let Some(console) = servers(&state)[0]["console"].as_str() else { panic!("no console: {}", up.stop()) };
    let address = console.strip_prefix("http://").unwrap().strip_suffix("/console/").unwrap();
    let page = http::send(address.parse().unwrap(), &http::head("GET /console/", ""));
    assert_eq!(http::Response::read(page).status, 200);
    let table = stdout(&zabra(&["ensemble", "status", "--dir"]).arg(&dir).output().unwrap());
    assert!(table.contains(&format!("console: {console}\n")), "{table}");

    let auth = std::fs::read_to_string(dir.join("zabra-auth")).unwrap();
    let [clients, quorum, election] = [(); 3].map(|()| zabra_testkit::free_port().unwrap().to_string());
    let mut join = zabra(&["server", "--join", state["connect"].as_str().unwrap(), "--port", &clients]);
    join.args(["--address", &format!("127.0.0.1:{quorum}:{election}"), "--data"])
        .arg(temp.path().join("third"));
    let mut third = join.env("ZABRA_AUTH", auth.trim()).stderr(Stdio::null()).spawn().unwrap();
    let grown = up.wait_for(|state| count(state, "follower") == 2 && servers(state)[2]["observer"] == false);
    assert_eq!((&servers(&grown)[2]["id"], &grown["serves"]), (&Value::from(3), &Value::Bool(true)));
    assert!(up.stop().contains("zabra server --join"));
    third.kill().unwrap();
    third.wait().unwrap();

    // The next run shows the third server, and does not start an empty one in its place.
    let up = Up::start(&dir, &[]);
    let again = up.wait_for(|state| state["serves"] == true);
    assert_eq!((servers(&again).len(), pids(&again).len()), (3, 2));
    up.stop();
    assert!(!dir.join("server.3").exists());
}

#[test]
fn console_command_prints_a_link_that_logs_in_as_the_super_user_of_the_local_ensemble() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path().join("zabra-ensemble");
    let up = Up::create(&dir, &["--servers", "2"]);
    let state = up.wait_for(|state| modes(state).len() == 2);
    let console = |options: &[&str]| zabra(&["console"]).args(options).current_dir(&temp).output().unwrap();
    let printed = stdout(&console(&[]));
    let (page, ticket) = printed.trim_end().split_once("#ticket=").unwrap();
    assert_eq!(page, servers(&state)[0]["console"]);
    let address = page.strip_prefix("http://").unwrap().strip_suffix("/console/").unwrap().parse().unwrap();
    let ask = |line: &str, token: &str| {
        let head = http::head(line, &format!("Authorization: Bearer {token}\r\n"));
        http::Response::read(http::send(address, &head)).json()
    };
    let entered = ask("POST /api/v1/enter", ticket);
    let token = entered["token"].as_str().unwrap();
    assert_eq!(ask("GET /api/v1/login", token)["mayBackUp"], true);

    // A server that is named explicitly does not get the password from the file.
    let named = console(&["-s", servers(&state)[0]["clients"].as_str().unwrap()]);
    assert_eq!(stdout(&named), format!("{page}\n"));
    let wrong = console(&["--auth", "digest:super:wrong"]);
    assert!(wrong.status.code() == Some(1) && stderr(&wrong).contains("Wrong password"), "{wrong:?}");
    assert!(up.stop().contains("zabra console --dir "));
    assert!(stderr(&console(&["--dir", "zabra-ensemble"])).contains("is not running"));

    let read = |file: &str| std::fs::read_to_string(dir.join(file)).unwrap();
    let (log, auth) = (read("server.1/server.log"), read("zabra-auth"));
    let mode = dir.join("server.1/server.log").metadata().unwrap().mode();
    assert_eq!(mode & 0o007, 0, "other users can read the audit log");
    let password = auth.trim_end().rsplit(':').next().unwrap();
    assert!(
        !printed.contains(password) && [password, ticket, token].iter().all(|secret| !log.contains(secret))
    );
}

#[test]
fn restore_finds_the_files_and_the_servers_of_a_local_ensemble() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path().join("zabra-ensemble");
    let up = Up::create(&dir, &["--servers", "2"]);
    let state = up.wait_for(|state| modes(state).len() == 2);
    let run = |place: &Path, words: &[&str]| {
        let done = zabra(words).current_dir(place).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        stdout(&done)
    };
    write(&servers(&state)[0], "/app");
    let history = run(temp.path(), &["history", "/app"]);
    let restore = ["restore", "--path", "/app", "--yes", "--zxid", history.split("  ").nth(1).unwrap()];
    for (place, source) in [(temp.path(), &[][..]), (Path::new("/"), &[dir.to_str().unwrap()])] {
        run(temp.path(), &["shell", "delete", "/app"]);
        run(place, &[&restore, source].concat());
        assert_kept(&servers(&state)[1], "/app");
    }
    up.stop();
}

#[test]
fn failed_server_is_shown_with_its_error() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path().join("ensemble");
    let up = Up::create(&dir, &["--servers", "3"]);
    up.wait_for(|state| modes(state).len() == 3);
    up.stop();

    let epochs = dir.join("server.2/data/version-2/currentEpoch");
    std::fs::write(&epochs, "one").unwrap();
    let up = Up::start(&dir, &[]);
    let state =
        up.wait_for(|state| modes(state).len() == 2 && state["serves"] == true && pids(state).len() == 2);
    assert_eq!(servers(&state)[1]["state"], "ended, exit code 3");
    let said = up.stop();
    assert!(said.contains("server 2") && said.contains("exited unexpectedly: exit code 3"), "{said}");
    assert!(said.contains("currentEpoch should contain an epoch number but contains \"one\""), "{said}");
    assert!(said.contains("What to do: "), "{said}");
}

#[test]
fn ensemble_up_rejects_directory_with_unrelated_files() {
    let temp = TempDir::new().unwrap();
    std::fs::write(temp.path().join("letter"), "").unwrap();
    let refused = zabra(&["ensemble", "up", "--dir"]).arg(temp.path()).output().unwrap();
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("contains letter but no ensemble"), "{refused:?}");
    assert_eq!(stdout(&refused), "");
    let status = zabra(&["ensemble", "status", "--dir"]).arg(temp.path()).output().unwrap();
    assert_eq!(status.status.code(), Some(2));
    let nobody = zabra(&["status", "127.0.0.1:1", "--json"]).output().unwrap();
    assert_eq!(nobody.status.code(), Some(1));
    assert_eq!(serde_json::from_str::<Value>(&stdout(&nobody)).unwrap()[0]["state"], "nobody listens");
}

#[test]
fn every_command_rejects_invalid_server_address() {
    for command in [&["status"][..], &["ask", "ruok"], &["shell"], &["bench", "run"]] {
        for option in ["-s", "-server", "--server"] {
            let refused = zabra(command).args([option, "127.0.0.1:1:x"]).output().unwrap();
            assert_eq!(refused.status.code(), Some(2), "{command:?} {option}");
            assert!(stderr(&refused).contains("invalid host \"127.0.0.1:1:x\""), "{refused:?}");
        }
    }
}

// Test tags: exclusive
#[test]
fn ask_command_fails_and_suggests_a_fix_if_the_server_refuses_the_four_letter_word() {
    let temp = TempDir::new().unwrap();
    // This ignores the ports that other tests have reserved, so the test is exclusive.
    let up = Up::start(&temp.path().join("ensemble"), &["--servers", "2", "--port-base", "0"]);
    let state = up.wait_for(|state| state["serves"] == true);
    let server = servers(&state)[0]["clients"].as_str().unwrap();
    let ask = |word| zabra(&["ask", "--server", server, word]).output().unwrap();
    assert_eq!(stdout(&ask("ruok")), "imok\n");
    let sessions = zabra(&["shell", "-s", state["connect"].as_str().unwrap(), "sessions"]).output().unwrap();
    assert!(stdout(&sessions).contains("  (127.0.0.1:") && sessions.stderr.is_empty(), "{sessions:?}");
    let refused = ask("wchp");
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(stdout(&refused), "wchp is not executed because it is not in the whitelist.\n");
    for advice in ["4lw.commands.whitelist", "curl http://127.0.0.1:PORT/commands/wchp", "admin.serverPort"] {
        assert!(stderr(&refused).contains(advice), "{refused:?}");
    }
    assert!(
        stderr(&ask("svrr")).contains("does not recognize the four-letter word svrr; did you mean srvr?")
    );
    up.stop();
}

#[test]
fn status_finds_the_other_members_from_one_address() {
    let temp = TempDir::new().unwrap();
    let up = Up::create(&temp.path().join("ensemble"), &["--servers", "3"]);
    let state = up.wait_for(|state| modes(state).len() == 3);
    let with_mode = |mode: &str| servers(&state).iter().find(|server| server["mode"] == mode).unwrap();
    let leader = with_mode("leader")["clients"].as_str().unwrap().replace("127.0.0.1", "localhost");
    let status = |options: &[&str]| zabra(&["status", &leader]).args(options).output().unwrap();
    let all = status(&["--all"]);
    let table = stdout(&all);
    let mut seventh: Vec<_> = table.lines().skip(1).map(|row| row.split_whitespace().nth(6)).collect();
    seventh.sort_unstable();
    assert_eq!(seventh, ["follower", "follower", "leader"].map(Some), "{all:?}");
    assert!(all.status.success() && stderr(&all).contains("3 of 3 voters are up"), "{all:?}");

    kill("KILL", with_mode("follower")["pid"].as_u64().unwrap());
    up.wait_for(|state| pids(state).len() == 2);
    let all = status(&["--all"]);
    assert!(all.status.code() == Some(1) && stdout(&all).contains("  nobody listens\n"), "{all:?}");
    let one = status(&[]);
    assert!(one.status.success() && stdout(&one).lines().count() == 2, "{one:?}");
    up.stop();
}

#[test]
fn status_and_shell_report_lost_quorum() {
    let temp = TempDir::new().unwrap();
    let up = Up::create(&temp.path().join("ensemble"), &["--servers", "2"]);
    let state = up.wait_for(|state| modes(state).len() == 2);
    kill("KILL", servers(&state)[0]["pid"].as_u64().unwrap());
    up.wait_for(|state| modes(state).is_empty());
    let connect = state["connect"].as_str().unwrap();
    let expected = "the ensemble is down: 1 of 2 servers responds, but a quorum needs 2; start 1 more";
    for arguments in [&["status", connect][..], &["shell", "-server", connect, "get", "/"]] {
        let told = zabra(arguments).output().unwrap();
        assert_eq!(told.status.code(), Some(1));
        assert!(stderr(&told).contains(expected), "{arguments:?}: {told:?}");
    }
    up.stop();
}
