//! A standalone server whose transaction log is missing at its start.

use std::fs;
use std::path::{Path, PathBuf};

use zabra_system::file::rename;
use zabra_testkit::{Program, ServerProcess, ServerSpec, eventually};

use crate::members::helpers::{has, write};

/// Starts a server with its own `dataLogDir`, and writes `/first`.
fn server() -> ServerProcess {
    let zabra = Program::Native(vec![crate::zabra_bin().into(), "server".into()]);
    let mut server = ServerSpec::new(zabra).create().unwrap();
    let logs = server.home().join("log");
    server.spec_mut().config.set("dataLogDir", logs.display());
    server.start().unwrap();
    write(&server, "/first");
    server
}

fn data(server: &ServerProcess, name: &str) -> PathBuf {
    server.data_dir().join("version-2").join(name)
}

/// Exchanges the log directory with the one that is hidden, as mounting or unmounting a volume does.
fn swap_volume(server: &ServerProcess) {
    let [logs, hidden, moving] = ["log", "hidden", "moving"].map(|name| server.home().join(name));
    fs::create_dir_all(&hidden).unwrap();
    for (from, to) in [(&logs, &moving), (&hidden, &logs), (&moving, &hidden)] {
        rename(from, to).unwrap();
    }
}

/// Returns the last lines of a server that refuses to start, and checks that its files are unchanged.
fn refusal(server: &mut ServerProcess) -> String {
    let contents = |server: &ServerProcess| {
        let names = files(&data(server, ""), "snapshot.").into_iter().chain([data(server, "history")]);
        Vec::from_iter(names.map(|file| fs::read(file).ok()))
    };
    let before = contents(server);
    let error = server.start().expect_err("the server has started").to_string();
    assert_eq!(server.exited().unwrap().and_then(|status| status.code()), Some(3), "{error}");
    assert_eq!(contents(server), before);
    server.log_tail(3)
}

fn files(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let entries = entries.filter(|entry| entry.file_name().to_str().unwrap().starts_with(prefix));
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()));
    files.sort();
    files
}

/// Restarts the server, and returns the snapshot that follows the start.
fn restart(server: &mut ServerProcess) -> PathBuf {
    server.stop().unwrap();
    let before = files(&data(server, ""), "snapshot.");
    server.start().unwrap();
    eventually("a snapshot", || {
        files(&data(server, ""), "snapshot.").into_iter().find(|file| !before.contains(file))
    })
}

/// Deletes the logs and snapshots of a stopped server, but not its other files.
fn delete_data(server: &ServerProcess) {
    let logs = files(&server.home().join("log/version-2"), "log.");
    for file in files(&data(server, ""), "snapshot.").into_iter().chain(logs) {
        fs::remove_file(file).unwrap();
    }
}

#[test]
fn server_refuses_to_start_until_its_log_volume_is_mounted() {
    let mut server = server();
    for path in ["/before-a-snapshot", "/after-a-snapshot"] {
        write(&server, path);
        server.kill().unwrap();
        swap_volume(&server);
        let text = refusal(&mut server);
        assert!(text.contains("a transaction log is missing") && text.contains("Mount"), "{text}");
        swap_volume(&server);
        restart(&mut server);
        assert!(has(&server, path));
    }
}

#[test]
fn volume_that_returns_after_an_accepted_loss_is_refused() {
    let mut server = server();
    (0..10).for_each(|number| write(&server, &format!("/n{number}")));
    server.stop().unwrap();
    swap_volume(&server);
    let text = refusal(&mut server);
    fs::remove_file(text.split_once("`rm ").unwrap().1.split_once('`').unwrap().0).unwrap();
    server.start().unwrap();
    write(&server, "/elsewhere");

    // The volume's log is longer than the one that is now hidden. From the second round on, a snapshot has `/elsewhere`.
    for round in 0..3 {
        if round == 2 {
            write(&server, "/after-the-snapshot");
        }
        server.stop().unwrap();
        swap_volume(&server);
        let text = refusal(&mut server);
        assert!(text.contains("has other transactions from zxid"), "{text}");
        swap_volume(&server);
        restart(&mut server);
        assert!(has(&server, "/elsewhere") && !has(&server, "/first"));
    }
}

#[test]
fn log_with_only_sessions_may_be_lost() {
    let mut server = server();
    restart(&mut server);
    assert!(has(&server, "/first"));
    server.kill().unwrap();
    swap_volume(&server);
    server.start().unwrap();
    assert!(has(&server, "/first"));

    write(&server, "/elsewhere");
    server.kill().unwrap();
    swap_volume(&server);
    refusal(&mut server);
}

#[test]
fn older_snapshot_does_not_stand_in_for_the_log_and_the_newest_snapshot() {
    let mut server = server();
    let newest = restart(&mut server);
    write(&server, "/later");
    server.stop().unwrap();
    fs::remove_file(newest).unwrap();
    swap_volume(&server);
    assert!(refusal(&mut server).contains("a transaction log is missing"));
    swap_volume(&server);
    server.start().unwrap();
    assert!(has(&server, "/first") && has(&server, "/later"));
}

// Test tags: slow
#[test]
fn server_starts_after_a_restore_into_an_emptied_directory() {
    let mut server = server();
    let snapshot = restart(&mut server);
    let backup = fs::read(&snapshot).unwrap();
    for name in [snapshot, data(&server, "snapshot.0")] {
        write(&server, "/later");
        server.stop().unwrap();
        delete_data(&server);
        fs::remove_file(data(&server, "history")).unwrap();
        fs::write(name, &backup).unwrap();
        server.start().unwrap();
        assert!(has(&server, "/first") && !has(&server, "/later"));
    }
}

// Test tags: slow
#[test]
fn server_starts_after_a_reset_that_leaves_the_history_file() {
    let mut server = server();
    for _ in 0..2 {
        write(&server, "/latest");
        server.stop().unwrap();
        delete_data(&server);
        // The second start finds a snapshot again.
        server.start().unwrap();
        server.restart().unwrap();
        assert!(!has(&server, "/latest"));
    }
}

#[test]
fn offline_backup_fails_without_the_log() {
    let mut server = server();
    server.stop().unwrap();
    swap_volume(&server);
    fs::create_dir(server.home().join("log/version-2")).unwrap();
    let mut backup = std::process::Command::new(crate::zabra_bin());
    let output =
        backup.args(["backup", "file", "--from", "zoo.cfg"]).current_dir(server.home()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains("which has no log"), "{text}");
}

// Test tags: slow
#[test]
fn server_starts_after_a_repair_has_cut_off_its_writes() {
    let mut server = server();
    write(&server, "/second");
    server.stop().unwrap();
    let log = server.home().join("log/version-2/log.1");
    let mut bytes = fs::read(&log).unwrap();
    let at = bytes.windows(6).position(|bytes| bytes == b"/first").unwrap();
    bytes[at] ^= 1;
    fs::write(log, bytes).unwrap();
    let mut repair = std::process::Command::new(crate::zabra_bin());
    let output =
        repair.args(["data", "repair", "zoo.cfg", "--apply"]).current_dir(server.home()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    server.start().unwrap();
    assert!(!has(&server, "/first"));
}
