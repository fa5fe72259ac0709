//! The last copy of acknowledged writes stays, while old copies and the leftovers of elections need no operator.
//!
//! Test tags: slow

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use zabra_testkit::{Ensemble, ServerProcess};

use super::helpers::{connect, has, start, wait_until, write};
use super::histories::{assert_znodes, create, empty_disk, histories, kill, spawn, wait_for_status};
use super::repair::set;
use super::replaced::log_on_the_leader_alone;
use super::routines::{accept_loss, copy_data, delete, start_standalone};
use super::{TEST_TIMEOUT, output_text, zabra};

const ALL: [u8; 3] = [1, 2, 3];

/// Returns server 1, which runs standalone, and two stopped copies of it.
fn standalone_with_copies() -> Ensemble {
    let mut ensemble = create(3);
    set(&mut ensemble, &ALL, "commitLogCount", "500");
    start_standalone(&mut ensemble, 1);
    write(ensemble.server(1), "/a");
    [2, 3]
        .into_iter()
        .for_each(|id| copy_data(&ensemble.server(1).data_dir(), &ensemble.server(id).data_dir()));
    ensemble
}

/// Writes more transactions than a member keeps in memory.
fn outrun_memory(server: &ServerProcess) {
    let client = connect(server, TEST_TIMEOUT);
    for _ in 0..550 {
        client.set("/a", "").wait().unwrap();
    }
}

fn kept_names(server: &ServerProcess) -> Vec<String> {
    let names =
        fs::read_dir(server.data_dir()).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    names.filter(|name| zabra_storage::is_kept_name(name)).collect()
}

/// Checks that member `id` has named its old files, still has them after a week, and that they contain `path`.
fn assert_keeps(ensemble: &mut Ensemble, id: u8, path: &str) {
    assert!(!has(ensemble.server(id), path));
    assert_eq!(kept_names(ensemble.server(id)), ["abandoned.1"]);
    let (dir, log) = (ensemble.server(id).data_dir().join("abandoned.1"), ensemble.server(id).log_tail(200));
    assert!(log.lines().any(|line| line.contains("WARN") && line.contains("abandoned.1")), "{log}");
    let created = SystemTime::now() - Duration::from_hours(8 * 24);
    File::open(dir.join("kept")).unwrap().set_modified(created).unwrap();
    ensemble.server_mut(id).restart().unwrap();
    let mut restore =
        zabra(&["restore", "--path", path, "--yes", "-s", &ensemble.server(id).addr().to_string()]);
    let output = restore.arg(dir).output().unwrap();
    assert!(output.status.success() && has(ensemble.server(id), path), "{}", output_text(&output));
}

#[test]
fn clone_that_is_far_ahead_has_a_conflict_with_the_original() {
    let mut ensemble = standalone_with_copies();
    write(ensemble.server(1), "/original");
    start_standalone(&mut ensemble, 2);
    outrun_memory(ensemble.server(2));
    kill(&mut ensemble, &[1, 2]);
    spawn(&mut ensemble, &[1, 2]);
    wait_for_status(ensemble.server(1), "history differs from that of server 2");
    wait_for_status(ensemble.server(2), "history differs from that of server 1");
    // The third copy is older than both histories, so it would join whichever server answers first.
    kill(&mut ensemble, &[1]);
    start(&mut ensemble, &[3]);
    spawn(&mut ensemble, &[1]);
    wait_for_status(ensemble.server(1), "history differs from that of servers 2 and 3");
    let output = histories(&ensemble, &["--keep", "1", "--yes"]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert_znodes(&ensemble, &ALL, &["a", "original"]);
}

#[test]
fn original_keeps_its_files_if_the_clone_has_purged_its_log() {
    let mut ensemble = standalone_with_copies();
    write(ensemble.server(1), "/original");
    start_standalone(&mut ensemble, 2);
    (0..4).for_each(|number| write(ensemble.server(2), &format!("/a/{number}")));
    kill(&mut ensemble, &[1, 2]);
    start_standalone(&mut ensemble, 2);
    wait_until(ensemble.server(2), "a snapshot", |it| it.log_tail(20).contains("snapshot taken"));
    write(ensemble.server(2), "/clone");
    kill(&mut ensemble, &[2]);
    let logs =
        zabra_storage::list_logs(&zabra_storage::RealDisk, &ensemble.server(2).data_dir().join("version-2"));
    let newest = logs.unwrap().pop().unwrap().path;
    delete(ensemble.server(2), |name| name.starts_with("log.") && !newest.ends_with(name));
    start(&mut ensemble, &[1, 2]);
    assert_keeps(&mut ensemble, 1, "/original");
}

#[test]
fn old_copies_of_a_standalone_server_join_and_keep_nothing_for_good() {
    for (forces_snapshot, kept) in [("false", &[][..]), ("true", &["replaced.1"])] {
        let mut ensemble = standalone_with_copies();
        set(&mut ensemble, &ALL, "forceSnapshotSync", forces_snapshot);
        outrun_memory(ensemble.server(1));
        write(ensemble.server(1), "/b");
        kill(&mut ensemble, &[1]);
        start(&mut ensemble, &[1, 2]);
        start(&mut ensemble, &[3]);
        assert_znodes(&ensemble, &ALL, &["a", "b"]);
        [2, 3].into_iter().for_each(|id| assert_eq!(kept_names(ensemble.server(id)), kept));
    }
}

/// Lets two voters continue without the third, after one of them has lost its disk. Returns the third once it is back.
fn accept_the_loss_of_a_write(forces_snapshot: &str) -> (Ensemble, u8) {
    let mut ensemble = create(3);
    set(&mut ensemble, &ALL, "failover.timeout", "off");
    set(&mut ensemble, &ALL, "forceSnapshotSync", forces_snapshot);
    start(&mut ensemble, &ALL);
    let (absent, others) = log_on_the_leader_alone(&mut ensemble, "/app");
    empty_disk(ensemble.server(others[0]));
    spawn(&mut ensemble, &others);
    others.iter().for_each(|id| wait_for_status(ensemble.server(*id), "--accept-loss"));
    accept_loss(&ensemble);
    write(ensemble.server(others[0]), "/later");
    start(&mut ensemble, &[absent]);
    (ensemble, absent)
}

#[test]
fn voter_that_returns_after_an_accepted_loss_keeps_what_a_snapshot_replaces() {
    let (mut ensemble, id) = accept_the_loss_of_a_write("true");
    assert_keeps(&mut ensemble, id, "/app/lost");
}

#[test]
fn accepted_loss_keeps_a_truncated_write_but_not_the_leftovers_of_later_elections() {
    let (mut ensemble, id) = accept_the_loss_of_a_write("false");
    assert_keeps(&mut ensemble, id, "/app/lost");

    // A clean stop stores the commit point, which otherwise reaches the disk once a tick.
    ALL.iter().for_each(|id| assert!(has(ensemble.server(*id), "/later")));
    ALL.iter().for_each(|id| ensemble.server_mut(*id).stop().unwrap());
    start(&mut ensemble, &ALL);
    let (leader, others) = log_on_the_leader_alone(&mut ensemble, "/next");
    let before = kept_names(ensemble.server(leader));
    start(&mut ensemble, &others);
    start(&mut ensemble, &[leader]);
    let mut new = kept_names(ensemble.server(leader));
    new.retain(|name| !before.contains(name));
    assert!(matches!(&new[..], [name] if name.starts_with("replaced.")), "{new:?}");
}
