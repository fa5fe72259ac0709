//! Restarts and elections leave files that survive the cleanup scripts of ZooKeeper's operators.
//!
//! Test tags: slow

use std::fs;
use std::path::{Path, PathBuf};

use zabra_testkit::{Program, ServerProcess, ServerSpec, four_letter};

use crate::members::TEST_TIMEOUT;
use crate::members::helpers::{connect, has, start, voters, wait_until, write};

fn standalone() -> ServerSpec {
    ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]))
}

/// Returns the zxids and paths of the files in the data directory `dir` that start with `prefix`, newest first.
fn files(dir: &Path, prefix: &str) -> Vec<(i64, PathBuf)> {
    let named = |entry: fs::DirEntry| {
        let zxid = i64::from_str_radix(entry.file_name().to_str()?.strip_prefix(prefix)?, 16).ok()?;
        Some((zxid, entry.path()))
    };
    let entries = fs::read_dir(dir.join("version-2")).unwrap();
    let mut files: Vec<_> = entries.map(Result::unwrap).filter_map(named).collect();
    files.sort_by(|a, b| b.cmp(a));
    files
}

fn newest_snapshot(server: &ServerProcess) -> i64 {
    files(&server.data_dir(), "snapshot.")[0].0
}

/// Removes all but the three newest logs and snapshots, and returns the number of removed logs.
fn clean_up(server: &ServerProcess) -> usize {
    let remove = |prefix| {
        let old: Vec<_> = files(&server.data_dir(), prefix).into_iter().skip(3).collect();
        old.iter().for_each(|(_, path)| fs::remove_file(path).unwrap());
        old.len()
    };
    remove("snapshot.");
    remove("log.")
}

/// Creates a znode, and returns the zxid of its creation.
fn create(server: &ServerProcess, path: &str) -> i64 {
    let client = connect(server, TEST_TIMEOUT);
    client.create(path, "kept").idempotent().wait().unwrap();
    client.exists(path).wait().unwrap().unwrap().czxid
}

fn assert_has_runs(server: &ServerProcess, runs: usize) {
    (0..runs).for_each(|run| assert!(has(server, &format!("/run{run}")), "{run}\n{}", server.log_tail(30)));
}

#[test]
fn standalone_server_survives_a_cleanup_after_restarts() {
    let mut server = standalone().start().unwrap();
    for run in 0..5 {
        write(&server, &format!("/run{run}"));
        server.restart().unwrap();
    }
    assert!(clean_up(&server) > 0);
    server.restart().unwrap();
    assert_has_runs(&server, 5);
}

#[test]
fn standalone_server_survives_a_cleanup_after_runs_that_end_before_their_snapshots() {
    let mut server = standalone().start().unwrap();
    for run in 0..8 {
        write(&server, &format!("/run{run}"));
        server.kill().unwrap();
        // The snapshots in the background are too quick to interrupt, so remove them as if they had not finished.
        let log = server.log_tail(1000);
        let finished: Vec<_> =
            log.lines().filter(|line| line.contains("snapshot taken before serving")).collect();
        for (zxid, path) in files(&server.data_dir(), "snapshot.") {
            if zxid > 0 && !finished.iter().any(|line| line.contains(&format!("zxid={zxid:#x} "))) {
                fs::remove_file(path).unwrap();
            }
        }
        clean_up(&server);
        server.start().unwrap();
    }
    assert_has_runs(&server, 8);
}

#[test]
fn data_from_before_a_restart_survives_the_loss_of_the_log_directory() {
    let logs = tempfile::tempdir().unwrap();
    let mut server = standalone().with("dataLogDir", logs.path().to_str().unwrap()).start().unwrap();
    let zxid = create(&server, "/run0");
    server.restart().unwrap();
    wait_until(&server, "a snapshot", |it| newest_snapshot(it) >= zxid);
    server.stop().unwrap();
    fs::remove_dir_all(logs.path().join("version-2")).unwrap();
    server.start().unwrap();
    assert_has_runs(&server, 1);
}

#[test]
fn start_without_new_transactions_takes_no_snapshot() {
    let mut server = standalone().start().unwrap();
    write(&server, "/run0");
    (0..3).for_each(|_| server.restart().unwrap());
    server.stop().unwrap();
    assert_eq!(server.log_tail(500).matches("snapshot taken").count(), 1, "{}", server.log_tail(500));
}

/// Changes the first value in the newest log of a stopped server.
fn falsify_log(server: &ServerProcess) {
    let log = &files(&server.data_dir(), "log.")[0].1;
    let mut bytes = fs::read(log).unwrap();
    let at = bytes.windows(4).position(|bytes| bytes == b"kept").unwrap();
    // Adding 1, -2 and 1 to consecutive bytes leaves an Adler-32 checksum unchanged.
    bytes[at..at + 3].copy_from_slice(b"lcq");
    fs::write(log, bytes).unwrap();
}

#[test]
fn start_takes_a_snapshot_if_a_later_digest_matches() {
    let mut server = standalone().start().unwrap();
    write(&server, "/run0");
    connect(&server, TEST_TIMEOUT).set("/run0", "overwritten").wait().unwrap();
    server.stop().unwrap();
    falsify_log(&server);
    server.start().unwrap();
    assert!(server.log_tail(60).contains("digest mismatch"));
    wait_until(&server, "a snapshot", |it| newest_snapshot(it) > 0);
}

#[test]
fn start_with_a_digest_mismatch_takes_no_snapshot() {
    let mut server = standalone().start().unwrap();
    // The server starts only because an unknown charset could explain the mismatch.
    write(&server, "/café");
    server.stop().unwrap();
    falsify_log(&server);
    server.start().unwrap();
    server.stop().unwrap();
    assert!(server.log_tail(60).contains("postponing a snapshot, because the data may be wrong"));
    assert_eq!(newest_snapshot(&server), 0);
}

#[test]
fn voters_and_observers_survive_a_cleanup_after_restarts() {
    let (mut ensemble, ids) = (voters(3).with_observers(1).start().unwrap(), [1, 2, 3, 4]);
    for run in 0..4 {
        let zxid = create(ensemble.server(1), &format!("/run{run}"));
        ids.iter().for_each(|&id| assert_has_runs(ensemble.server(id), 1));
        ids.iter().for_each(|&id| ensemble.server_mut(id).kill().unwrap());
        start(&mut ensemble, &ids);
        ids.iter()
            .for_each(|&id| wait_until(ensemble.server(id), "a snapshot", |it| newest_snapshot(it) >= zxid));
    }
    ids.iter().for_each(|&id| ensemble.server_mut(id).kill().unwrap());
    assert!(ids.iter().map(|&id| clean_up(ensemble.server(id))).sum::<usize>() > 0);
    start(&mut ensemble, &ids);
    ids.iter().for_each(|&id| assert_has_runs(ensemble.server(id), 4));
}

#[test]
fn members_take_a_snapshot_after_an_election_but_not_before_they_have_a_leader() {
    let mut ensemble = voters(3).start().unwrap();
    let leader = ensemble.wait_leader().unwrap();
    let zxid = create(ensemble.server(leader), "/run0");
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    ensemble.server_mut(leader).stop().unwrap();
    for id in others {
        wait_until(ensemble.server(id), "a snapshot", |it| newest_snapshot(it) >= zxid);
    }

    others.iter().for_each(|&id| ensemble.server_mut(id).kill().unwrap());
    let lone = ensemble.server_mut(leader);
    let before = newest_snapshot(lone);
    lone.spawn().unwrap();
    wait_until(lone, "the client port", |it| four_letter(it.addr(), "srvr", TEST_TIMEOUT).is_ok());
    lone.stop().unwrap();
    assert_eq!(newest_snapshot(lone), before);
}
