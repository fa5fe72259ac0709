//! Elections that wait after voters were removed in `zoo.cfg` or have lost their logs, and routines that must not wait.
//!
//! Test tags: slow

use std::fs;
use std::path::PathBuf;

use zabra_system::file::rename;
use zabra_testkit::{Ensemble, ServerProcess};

use super::helpers::{start, wait_until, write};
use super::histories::{
    assert_znodes, create, empty_disk, found, histories, kill, spawn, status, wait_for_status, write_on,
};
use super::output_text;

const ALL: [u8; 3] = [1, 2, 3];
const COMMAND: &str = "zabra ensemble histories --accept-loss";

fn stop(ensemble: &mut Ensemble, ids: &[u8]) {
    ids.iter().for_each(|id| ensemble.server_mut(*id).stop().unwrap());
}

/// Removes the `removed` voters from the configuration of the servers `ids`.
fn unlist(ensemble: &mut Ensemble, ids: &[u8], removed: &[u8]) {
    for id in ids {
        let config = &mut ensemble.server_mut(*id).spec_mut().config;
        removed.iter().for_each(|other| config.remove(&format!("server.{other}")));
    }
}

/// Asserts that server `id` elects no leader for `reason`, and names the command in its status and its log.
#[track_caller]
fn assert_waits(ensemble: &Ensemble, id: u8, reason: &str) {
    let server = ensemble.server(id);
    wait_until(server, reason, |server| {
        assert_eq!(ensemble.leader(), None);
        let status = status(&server.addr().to_string());
        status.contains(reason) && status.contains(COMMAND) && server.log_tail(200).contains(COMMAND)
    });
}

#[track_caller]
fn assert_nothing_missing(ensemble: &Ensemble, ids: &[u8], znodes: &[&str]) {
    assert_znodes(ensemble, ids, znodes);
    for id in ids {
        let status = status(&ensemble.server(*id).addr().to_string());
        assert!(!status.contains("missing") && !status.contains("differs"), "{status}");
    }
}

#[track_caller]
fn decide(ensemble: &Ensemble, options: &[&str]) {
    let output = histories(ensemble, &[options, &["--yes"]].concat());
    assert!(output.status.success(), "{}", output_text(&output));
}

/// Returns five stopped voters, of which servers 1 to 3 list only each other. Servers 1 and 2 have missed `/late`.
fn shrunk_while_stopped() -> Ensemble {
    let mut ensemble = create(5);
    start(&mut ensemble, &[1, 2, 3, 4, 5]);
    stop(&mut ensemble, &[1, 2]);
    write(ensemble.server(3), "/late");
    stop(&mut ensemble, &[3, 4, 5]);
    unlist(&mut ensemble, &ALL, &[4, 5]);
    ensemble
}

/// Returns five running voters. Server 3 leads, and servers 1 and 2 have been restarted with the list of three.
fn half_shrunk() -> Ensemble {
    let mut ensemble = create(5);
    start(&mut ensemble, &[3, 2, 1]);
    start(&mut ensemble, &[4, 5]);
    write(ensemble.server(3), "/first");
    for id in [1, 2] {
        unlist(&mut ensemble, &[id], &[4, 5]);
        ensemble.server_mut(id).restart().unwrap();
    }
    assert_eq!(ensemble.leader(), Some(3));
    ensemble
}

#[test]
fn shrunk_ensemble_waits_for_the_voter_that_has_the_last_write() {
    let mut ensemble = shrunk_while_stopped();
    spawn(&mut ensemble, &[1, 2]);
    assert_waits(
        &ensemble,
        2,
        "voters were removed in zoo.cfg, and the latest writes may be only on server 3",
    );
    start(&mut ensemble, &[3]);
    assert_nothing_missing(&ensemble, &ALL, &["late"]);
    kill(&mut ensemble, &[3]);
    assert_znodes(&ensemble, &[1, 2], &["late"]);
}

#[test]
fn operator_lets_a_shrunk_ensemble_continue_without_a_dead_voter() {
    let mut ensemble = shrunk_while_stopped();
    spawn(&mut ensemble, &[1, 2]);
    assert_waits(&ensemble, 2, "voters were removed");
    decide(&ensemble, &["--accept-loss"]);
    assert_znodes(&ensemble, &[1, 2], &[]);
}

#[test]
fn leader_that_is_killed_during_a_shrink_keeps_its_last_write() {
    let mut ensemble = half_shrunk();
    kill(&mut ensemble, &[1, 2]);
    write(ensemble.server(3), "/late");
    kill(&mut ensemble, &[3]);
    spawn(&mut ensemble, &[1, 2]);
    assert_waits(&ensemble, 2, "voters were removed");
    unlist(&mut ensemble, &[3], &[4, 5]);
    start(&mut ensemble, &[3]);
    assert_nothing_missing(&ensemble, &ALL, &["first", "late"]);
}

#[test]
fn leader_that_returns_with_its_old_list_during_a_shrink_finds_no_second_leader() {
    let mut ensemble = half_shrunk();
    kill(&mut ensemble, &[3]);
    assert_waits(&ensemble, 2, "voters were removed");
    start(&mut ensemble, &[3]);
    write(ensemble.server(3), "/late");
    let leads = |id: &u8| ensemble.server(*id).mode().as_deref() == Some("leader");
    assert_eq!((1..=5).filter(leads).count(), 1);
    kill(&mut ensemble, &[3]);
    unlist(&mut ensemble, &[3], &[4, 5]);
    start(&mut ensemble, &[3]);
    assert_nothing_missing(&ensemble, &ALL, &["first", "late"]);
}

#[test]
fn rolling_shrink_needs_no_command() {
    let mut ensemble = half_shrunk();
    unlist(&mut ensemble, &[3], &[4, 5]);
    ensemble.server_mut(3).restart().unwrap();
    stop(&mut ensemble, &[4, 5]);
    assert_nothing_missing(&ensemble, &ALL, &["first"]);
}

#[test]
fn move_to_new_hosts_needs_no_command() {
    let mut ensemble = create(6);
    unlist(&mut ensemble, &ALL, &[4, 5, 6]);
    unlist(&mut ensemble, &[4, 5, 6], &ALL);
    found(&mut ensemble);
    for id in ALL {
        let [from, to] = [id, id + 3].map(|id| ensemble.server(id).data_dir().join("version-2"));
        rename(from, to).unwrap();
    }
    start(&mut ensemble, &[4, 5, 6]);
    assert_nothing_missing(&ensemble, &[4, 5, 6], &["first"]);
}

fn log_dir(server: &ServerProcess) -> PathBuf {
    server.home().join("datalog")
}

fn unmount(server: &ServerProcess) {
    rename(log_dir(server), server.home().join("volume")).unwrap();
    fs::create_dir(log_dir(server)).unwrap();
}

fn mount(server: &ServerProcess) {
    fs::remove_dir_all(log_dir(server)).unwrap();
    rename(server.home().join("volume"), log_dir(server)).unwrap();
}

/// Returns stopped voters with a `dataLogDir`, of which server 1 has missed `/late`.
fn with_log_volumes() -> Ensemble {
    let mut ensemble = create(3);
    for id in ALL {
        let dir = log_dir(ensemble.server(id));
        ensemble.server_mut(id).spec_mut().config.set("dataLogDir", dir.display());
    }
    start(&mut ensemble, &ALL);
    write(ensemble.server(1), "/first");
    assert_znodes(&ensemble, &ALL, &["first"]);
    stop(&mut ensemble, &[1]);
    write(ensemble.server(2), "/late");
    assert_znodes(&ensemble, &[2, 3], &["first", "late"]);
    stop(&mut ensemble, &[2, 3]);
    ensemble
}

#[test]
fn voters_without_their_log_volumes_wait_until_those_are_mounted() {
    let mut ensemble = with_log_volumes();
    let history = ensemble.server(2).data_dir().join("version-2/history");
    let stored = fs::read(&history).unwrap();
    [2, 3].into_iter().for_each(|id| unmount(ensemble.server(id)));
    spawn(&mut ensemble, &ALL);
    for id in [1, 2] {
        assert_waits(&ensemble, id, "data is missing on servers 2 and 3. If a volume is not mounted");
    }
    stop(&mut ensemble, &[2, 3]);
    assert_eq!(fs::read(&history).unwrap(), stored);
    [2, 3].into_iter().for_each(|id| mount(ensemble.server(id)));
    start(&mut ensemble, &[2, 3]);
    assert_nothing_missing(&ensemble, &ALL, &["first", "late"]);
}

#[test]
fn voters_that_all_lack_their_logs_continue_after_one_command() {
    let mut ensemble = with_log_volumes();
    ALL.iter().for_each(|id| unmount(ensemble.server(*id)));
    spawn(&mut ensemble, &ALL);
    assert_waits(&ensemble, 1, "data is missing on servers 1, 2 and 3. If a volume");
    decide(&ensemble, &["--accept-loss"]);
    wait_for_status(ensemble.server(1), "Committed transactions are missing");
    let was_asked = |id: &&u8| ensemble.server(**id).log_tail(200).contains("an operator chose to continue");
    assert_eq!(ALL.iter().filter(was_asked).count(), 1, "a second request can end the new report");
}

#[test]
fn wiped_majority_waits_until_the_operator_decides() {
    for options in [&["--accept-loss"][..], &["--keep", "1"]] {
        let mut ensemble = create(3);
        found(&mut ensemble);
        [2, 3].into_iter().for_each(|id| empty_disk(ensemble.server(id)));
        spawn(&mut ensemble, &[1, 2]);
        wait_for_status(ensemble.server(2), "the latest writes may be only on server 3");
        spawn(&mut ensemble, &[3]);
        ALL.iter()
            .for_each(|id| assert_waits(&ensemble, *id, "data is missing on servers 2 and 3. If a volume"));
        assert!(!histories(&ensemble, &["--keep", "2", "--yes"]).status.success(), "server 2 has no data");
        decide(&ensemble, options);
        assert_nothing_missing(&ensemble, &ALL, &["first"]);
    }
}

#[test]
fn keeping_a_history_also_ends_the_wait_for_a_wiped_voter() {
    let (mut ensemble, mut other) = (create(3), create(3));
    write_on(&mut other, [2, 1], "/foreign");
    found(&mut ensemble);
    [2, 3].into_iter().for_each(|id| empty_disk(ensemble.server(id)));
    let [from, to] = [&other, &ensemble].map(|it| it.server(2).data_dir().join("version-2"));
    rename(from, to).unwrap();
    spawn(&mut ensemble, &[1, 2]);
    wait_for_status(ensemble.server(1), "history differs from that of server 2");
    spawn(&mut ensemble, &[3]);
    assert_waits(&ensemble, 1, "data is missing on server 3");
    decide(&ensemble, &["--keep", "1"]);
    assert_znodes(&ensemble, &ALL, &["first"]);
}

#[test]
fn one_lost_log_volume_and_a_wipe_of_all_members_need_no_command() {
    let mut ensemble = with_log_volumes();
    unmount(ensemble.server(2));
    start(&mut ensemble, &ALL);
    assert_nothing_missing(&ensemble, &ALL, &["first", "late"]);
    kill(&mut ensemble, &ALL);
    for server in ALL.map(|id| ensemble.server(id)) {
        empty_disk(server);
        fs::remove_dir_all(log_dir(server)).unwrap();
    }
    start(&mut ensemble, &ALL);
    assert_nothing_missing(&ensemble, &ALL, &[]);
}
