//! Checks that nothing of a piece remains, however it ends. Needs root or user namespaces.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process_group};

use super::{MINUTE, RELEASE, Repo, piece};
use crate::long::piece::Piece;
use crate::long::process::Supervisor;
use crate::long::record::{Outcome, Record};
use crate::long::runner::Runner;
use crate::workspace::Workspace;

/// Starts a daemon in a new session and a child that ignores SIGTERM. Both hold a lock until they end.
const DAEMONS: &str = "trap 'echo cleaned >clean.log; exit 0' TERM
    exec 9>held.lock
    flock 9
    setsid --fork sleep 300
    (trap '' TERM; echo started >started.log; exec sleep 300) &
    until test -s started.log; do sleep 0.01; done
";

/// Makes a copy of the test binary act as xtask in the repository that the variable names.
const ACT_AS_XTASK: &str = "XTASK_TEST_REPOSITORY";

impl Repo {
    fn await_start(&self) {
        eventually(|| self.read("started.log") == "started\n");
    }

    /// Process IDs differ between namespaces, so the lock shows whether a process remains.
    fn has_processes(&self) -> bool {
        let file = File::open(self.workspace.root().join("held.lock")).unwrap();
        file.try_lock().is_err()
    }

    /// Runs `script` as a piece of a separate xtask, which `env` starts with `options`.
    fn spawn_xtask(&self, options: &str, script: &str) -> Child {
        self.write("a.sh", script);
        let mut command = self.workspace.command(&format!("env {options}"));
        command.arg(env::current_exe().unwrap()).arg("containment::signal_to_xtask_ends_the_piece");
        command.env(ACT_AS_XTASK, self.workspace.root()).stdout(Stdio::null());
        command.process_group(0).spawn().unwrap()
    }
}

fn act_as_xtask(root: &Path) {
    let (workspace, table) = (&Workspace::at(root).unwrap(), [piece("a", "sh a.sh")]);
    let (record, supervisor) =
        (&Record::new(root, &table), &Supervisor::new(Duration::from_secs(2), <_>::default()));
    supervisor.handle_signals().unwrap();
    let runner = Runner { workspace, record, supervisor, release: RELEASE, budget: None, force: false };
    runner.run(&[&table[0]]).unwrap();
}

fn eventually(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < MINUTE, "the condition was still false after a minute");
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn passing_piece_leaves_no_daemon() {
    let repo = Repo::new();
    repo.run(&[repo.script("a", DAEMONS)]).unwrap();
    assert!(!repo.has_processes());
}

#[test]
fn timeout_allows_clean_up_and_then_kills_daemons() {
    let repo = Repo::new();
    let table = [Piece { timeout: Duration::from_secs(5), ..repo.script("a", &format!("{DAEMONS} wait")) }];
    repo.run(&table).unwrap_err();
    assert_eq!(repo.outcomes(&table), [Some(Outcome::TimedOut)]);
    assert_eq!(repo.read("clean.log"), "cleaned\n");
    assert!(!repo.has_processes());
}

#[test]
fn piece_that_is_stopped_at_once_ends() {
    let (repo, table) = (Repo::new(), [Piece { timeout: Duration::ZERO, ..piece("a", "sleep 300") }]);
    repo.run(&table).unwrap_err();
    assert_eq!(repo.outcomes(&table), [Some(Outcome::TimedOut)]);
}

#[test]
fn interrupted_run_keeps_earlier_rows() {
    let repo = Repo::new();
    let table = [piece("a", "true"), repo.script("b", &format!("{DAEMONS} wait")), piece("c", "true")];
    thread::scope(|scope| {
        let run = scope.spawn(|| repo.run(&table));
        repo.await_start();
        // SIGKILL would leave the record as it is now.
        let while_running = repo.outcomes(&table);
        repo.interrupted.store(true, Ordering::SeqCst);
        run.join().unwrap().unwrap_err();
        assert_eq!(while_running, [Some(Outcome::Passed), None, None]);
    });
    assert_eq!(repo.outcomes(&table), [Some(Outcome::Passed), None, None]);
    assert!(!repo.has_processes());
}

#[test]
fn interrupted_build_ends_and_is_not_recorded() {
    let repo = Repo::new();
    let build = repo.script("build", "exec 9>held.lock; flock 9; echo started >started.log; sleep 300");
    let table = [piece("a", "true").prepare(build.command)];
    thread::scope(|scope| {
        let run = scope.spawn(|| repo.run(&table));
        repo.await_start();
        repo.interrupted.store(true, Ordering::SeqCst);
        run.join().unwrap().unwrap_err();
    });
    assert_eq!(repo.outcomes(&table), [None]);
    assert!(!repo.has_processes());
}

#[test]
fn signal_to_xtask_ends_the_piece() {
    if let Some(root) = env::var_os(ACT_AS_XTASK) {
        return act_as_xtask(Path::new(&root));
    }
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let repo = Repo::new();
        let mut xtask = repo.spawn_xtask("--default-signal", &format!("{DAEMONS} wait"));
        repo.await_start();
        assert!(repo.has_processes());
        kill_process_group(Pid::from_child(&xtask), signal).unwrap();
        assert!(!xtask.wait().unwrap().success());
        assert!(signal == Signal::KILL || !repo.has_processes(), "xtask exited before its piece");
        eventually(|| !repo.has_processes());
        assert_eq!(repo.read("clean.log"), "cleaned\n", "{signal:?}");
    }
}

#[test]
fn piece_starts_with_default_signal_handling() {
    let repo = Repo::new();
    let mut xtask =
        repo.spawn_xtask("--ignore-signal=INT,QUIT,HUP", "env --list-signal-handling true 2>signals.log");
    assert!(xtask.wait().unwrap().success());
    assert_eq!(fs::read_to_string(repo.workspace.root().join("signals.log")).unwrap(), "");
}

#[test]
fn piece_runs_in_a_process_group_if_namespaces_are_forbidden() {
    let repo = Repo::new();
    fs::create_dir_all(repo.workspace.root().join("bin")).unwrap();
    let refusal = repo.workspace.find_program("false").unwrap();
    std::os::unix::fs::symlink(refusal, repo.workspace.root().join("bin/unshare")).unwrap();
    let script = DAEMONS.replace("setsid --fork sleep 300", "");
    let mut xtask = repo.spawn_xtask("-S PATH=bin:${PATH}", &script);
    assert!(xtask.wait().unwrap().success());
    eventually(|| !repo.has_processes());
}

#[test]
#[ignore = "needs root and iproute2"]
fn killed_piece_leaves_no_mount_link_or_network_namespace() {
    let (repo, name) = (Repo::new(), format!("xtask{}", std::process::id()));
    let script = format!(
        "set -e
        mkdir mounted
        mount -t tmpfs {name} mounted
        ip link add {name} type bridge
        ip netns add {name}
        ip netns exec {name} setsid --fork flock held.lock sh -c 'echo started >started.log; sleep 300'
        sleep 300"
    );
    let table = [repo.script("a", &script).private_network()];
    thread::scope(|scope| {
        let run = scope.spawn(|| repo.run(&table));
        repo.await_start();
        repo.interrupted.store(true, Ordering::SeqCst);
        run.join().unwrap().unwrap_err();
    });
    assert!(!repo.has_processes());
    for listing in ["cat /proc/self/mounts", "ip link", "ip netns list"] {
        assert!(!repo.workspace.output(listing).unwrap().contains(&name), "{listing}");
    }
}
