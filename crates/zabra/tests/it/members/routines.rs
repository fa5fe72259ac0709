//! Operators' routines with data directories, which must end as they do with ZooKeeper, and report what they have lost.
//!
//! Test tags: slow

use std::fs;
use std::path::Path;

use zabra_testkit::{Ensemble, ServerProcess, eventually, free_port};

use super::helpers::{has, start, voters, wait_for_metric, wait_until, write};
use super::histories::{
    admin_address, assert_znodes, create, empty_disk, found, histories, kill, spawn, status, wait_for_status,
    write_on,
};
use super::{output_text, zabra};

const ALL: [u8; 3] = [1, 2, 3];

pub(super) fn copy_data(from: &Path, to: &Path) {
    let to = to.join("version-2");
    let _absent = fs::remove_dir_all(&to);
    fs::create_dir_all(&to).unwrap();
    for file in fs::read_dir(from.join("version-2")).unwrap().map(Result::unwrap) {
        // A running server renames its temporary files.
        let _gone = fs::copy(file.path(), to.join(file.file_name()));
    }
}

pub(super) fn delete(server: &ServerProcess, is_wanted: impl Fn(&str) -> bool) {
    for file in fs::read_dir(server.data_dir().join("version-2")).unwrap().map(Result::unwrap) {
        if is_wanted(file.file_name().to_str().unwrap()) {
            fs::remove_file(file.path()).unwrap();
        }
    }
}

fn is_data(name: &str) -> bool {
    name.starts_with("log.") || name.starts_with("snapshot.")
}

/// Starts a member without its `server.N` lines. Its next start has them again.
pub(super) fn start_standalone(ensemble: &mut Ensemble, id: u8) {
    let server = ensemble.server_mut(id);
    let listed = server.spec_mut().config.clone();
    ALL.iter().for_each(|id| server.spec_mut().config.remove(&format!("server.{id}")));
    server.start().unwrap();
    server.spec_mut().config = listed;
}

pub(super) fn accept_loss(ensemble: &Ensemble) -> String {
    let output = histories(ensemble, &["--accept-loss", "--yes"]);
    assert!(output.status.success(), "{}", output_text(&output));
    output_text(&output)
}

#[test]
fn only_voter_with_epoch_files_leads_once_all_answer() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    [2, 3].into_iter().for_each(|id| delete(ensemble.server(id), |name| name.ends_with("Epoch")));
    spawn(&mut ensemble, &[1, 2]);
    wait_for_status(ensemble.server(2), "the latest writes may be only on server 3");
    start(&mut ensemble, &[3]);
    assert_znodes(&ensemble, &ALL, &["first"]);
    ALL.iter().for_each(|id| wait_for_status(ensemble.server(*id), "Acknowledged writes may be missing"));
}

#[test]
fn longest_log_leads_although_its_epoch_files_are_missing() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    write_on(&mut ensemble, [1, 2], "/x");
    [1, 2].into_iter().for_each(|id| delete(ensemble.server(id), |name| name.ends_with("Epoch")));
    start(&mut ensemble, &ALL);
    assert_znodes(&ensemble, &ALL, &["first", "x"]);
}

#[test]
fn newest_of_three_restored_disks_leads() {
    let (mut ensemble, copies) = (create(3), tempfile::tempdir().unwrap());
    for id in ALL {
        start(&mut ensemble, &ALL);
        write(ensemble.server(id), &format!("/before-{id}"));
        assert!(ALL.iter().all(|id| has(ensemble.server(*id), "/before-1")));
        ALL.iter().for_each(|id| ensemble.server_mut(*id).stop().unwrap());
        copy_data(&ensemble.server(id).data_dir(), &copies.path().join(id.to_string()));
    }
    ALL.iter()
        .for_each(|id| copy_data(&copies.path().join(id.to_string()), &ensemble.server(*id).data_dir()));
    spawn(&mut ensemble, &[3]);
    wait_for_status(ensemble.server(3), "cannot reach servers 1 and 2");
    start(&mut ensemble, &[1, 2]);
    assert_znodes(&ensemble, &ALL, &["before-1", "before-2", "before-3"]);
}

#[test]
fn voters_without_a_database_wait_although_all_answer() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    for id in [2, 3] {
        empty_disk(ensemble.server(id));
        ensemble.server_mut(id).spec_mut().config.set("db.autocreate", false);
    }
    spawn(&mut ensemble, &ALL);
    wait_for_status(ensemble.server(1), "missing on servers 2 and 3. If a volume is not mounted");
    let output = histories(&ensemble, &["--accept-loss", "--yes"]);
    assert!(
        !output.status.success() && output_text(&output).contains("zabra ensemble recover"),
        "{output:?}"
    );
    assert_eq!(ensemble.leader(), None);
}

#[test]
fn operator_lets_a_waiting_election_continue() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    write_on(&mut ensemble, [1, 2], "/x");
    empty_disk(ensemble.server(2));
    spawn(&mut ensemble, &[2, 3]);
    let command = "zabra ensemble histories --accept-loss";
    wait_until(ensemble.server(3), command, |server| server.log_tail(100).contains(command));
    let output = histories(&ensemble, &["--accept-loss"]);
    assert!(!output.status.success() && ensemble.leader().is_none(), "{output:?}");
    assert!(accept_loss(&ensemble).contains("The ensemble has a leader"));
    assert_znodes(&ensemble, &[2, 3], &["first"]);
    spawn(&mut ensemble, &[1]);
    wait_for_status(ensemble.server(1), "history differs from that of servers 2 and 3");
}

#[test]
fn accepting_a_loss_fails_without_a_quorum() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    spawn(&mut ensemble, &[1]);
    eventually("the command reaches the member, and fails", || {
        let output = histories(&ensemble, &["--accept-loss", "--yes"]);
        let is_refused = !output.status.success() && output_text(&output).contains("nothing was changed");
        if is_refused { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

#[test]
fn loss_is_not_accepted_for_a_member_that_merely_cannot_reach_a_serving_voter() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    empty_disk(ensemble.server(3));
    let closed = ensemble.member(2).address(free_port().unwrap(), free_port().unwrap());
    ensemble.member_mut(3).set_address_of(2, &closed);
    start(&mut ensemble, &[1, 2]);
    spawn(&mut ensemble, &[3]);
    wait_for_status(ensemble.server(3), "--accept-loss");
    let output = histories(&ensemble, &["--accept-loss", "--yes"]);
    assert!(!output.status.success() && output_text(&output).contains("no election waits"), "{output:?}");
}

#[test]
fn member_without_logs_and_snapshots_counts_as_empty() {
    let mut ensemble = create(3);
    start(&mut ensemble, &ALL);
    ALL.iter().for_each(|id| ensemble.server_mut(*id).stop().unwrap());
    // The file is updated only once a second, so after a crash it may name no commit.
    let file = ensemble.server(2).data_dir().join("version-2/history");
    let without_commit = fs::read(&file).unwrap();
    write_on(&mut ensemble, [1, 2], "/x");
    fs::write(&file, without_commit).unwrap();
    delete(ensemble.server(2), is_data);
    spawn(&mut ensemble, &[2, 3]);
    wait_for_status(ensemble.server(3), "the latest writes may be only on server 1");
    start(&mut ensemble, &[1]);
    assert_znodes(&ensemble, &ALL, &["x"]);
}

#[test]
fn loss_on_all_members_is_reported_until_it_is_accepted() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    ALL.iter().for_each(|id| delete(ensemble.server(*id), is_data));
    for _ in 0..2 {
        start(&mut ensemble, &ALL);
        assert_znodes(&ensemble, &ALL, &[]);
        for server in ALL.map(|id| ensemble.server(id)) {
            wait_for_status(server, "Committed transactions are missing");
            assert_eq!(
                zabra(&["status", &server.addr().to_string()]).output().unwrap().status.code(),
                Some(1)
            );
            wait_for_metric(server, "transactions_missing", 1);
            wait_until(server, "the log", |it| {
                it.log_tail(200).contains("committed transactions are missing")
            });
        }
        ALL.iter().for_each(|id| ensemble.server_mut(*id).stop().unwrap());
    }
    start(&mut ensemble, &[1, 2]);
    assert!(accept_loss(&ensemble).contains("no longer reports"));
    start(&mut ensemble, &[3]);
    ALL.iter().for_each(|id| wait_for_metric(ensemble.server(*id), "transactions_missing", 0));
    assert!(accept_loss(&ensemble).contains("None of these members reports a loss"));
}

#[test]
fn loss_on_one_member_is_not_reported() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    delete(ensemble.server(1), is_data);
    start(&mut ensemble, &ALL);
    assert_znodes(&ensemble, &ALL, &["first"]);
    let text = ALL.map(|id| status(&ensemble.server(id).addr().to_string())).concat();
    assert!(!text.contains("missing"), "{text}");
}

#[test]
fn hosts_that_only_had_sessions_form_an_ensemble() {
    for with_data in [None, Some(1)] {
        let mut ensemble = create(3);
        for id in ALL {
            start_standalone(&mut ensemble, id);
            if with_data == Some(id) {
                write(ensemble.server(id), "/x");
            } else {
                // These logs are longer than the one with the znode.
                (0..4).for_each(|_| assert!(!has(ensemble.server(id), "/x")));
            }
        }
        kill(&mut ensemble, &ALL);
        start(&mut ensemble, &[1, 2]);
        start(&mut ensemble, &[3]);
        assert_znodes(&ensemble, &ALL, with_data.map(|_| "x").as_slice());
    }
}

#[test]
fn emptied_member_that_ran_standalone_does_not_elect_a_lagging_one() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    write_on(&mut ensemble, [1, 2], "/x");
    empty_disk(ensemble.server(2));
    start_standalone(&mut ensemble, 2);
    assert!(!has(ensemble.server(2), "/x"));
    kill(&mut ensemble, &[2]);
    spawn(&mut ensemble, &[2, 3]);
    wait_for_status(ensemble.server(3), "the latest writes may be only on server 1");
    start(&mut ensemble, &[1]);
    assert_znodes(&ensemble, &ALL, &["first", "x"]);
}

/// Some runbooks restore a backup by saving it as `snapshot.0` in an empty directory.
#[test]
fn backup_that_was_restored_as_snapshot_zero_reaches_empty_members() {
    let mut ensemble = create(3);
    found(&mut ensemble);
    start(&mut ensemble, &ALL);
    let dir = ensemble.server(3).data_dir().join("version-2");
    let backup = eventually("a snapshot with the znode", || {
        let files = fs::read_dir(&dir).ok()?.flatten();
        let snapshots = files.filter(|file| file.file_name().to_string_lossy().starts_with("snapshot."));
        let mut contents = snapshots.filter_map(|file| fs::read(file.path()).ok());
        contents.find(|bytes| bytes.windows(6).any(|bytes| bytes == b"/first"))
    });
    kill(&mut ensemble, &ALL);
    ALL.iter().for_each(|id| empty_disk(ensemble.server(*id)));
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("snapshot.0"), backup).unwrap();

    start(&mut ensemble, &[2, 3]);
    write(ensemble.server(3), "/later");
    start(&mut ensemble, &[1]);
    assert_znodes(&ensemble, &ALL, &["first", "later"]);
    assert!(
        ALL.iter().all(|id| !ensemble.server(*id).log_tail(200).contains("the snapshot contains changes"))
    );
}

/// Leaves server 1 with the znodes `a` to `d`, and its clone, server 2, with `a` and `clone`.
fn original_and_shorter_clone() -> Ensemble {
    let mut ensemble = create(3);
    start_standalone(&mut ensemble, 1);
    write(ensemble.server(1), "/a");
    copy_data(&ensemble.server(1).data_dir(), &ensemble.server(2).data_dir());
    start_standalone(&mut ensemble, 2);
    write(ensemble.server(2), "/clone");
    ["/b", "/c", "/d"].into_iter().for_each(|path| write(ensemble.server(1), path));
    kill(&mut ensemble, &[1, 2]);
    ensemble
}

#[test]
fn restore_as_the_first_write_of_an_epoch_does_not_hide_a_conflict() {
    let (mut ensemble, dir) = (original_and_shorter_clone(), tempfile::tempdir().unwrap());
    start(&mut ensemble, &[2, 3]);
    let (file, url) = (dir.path().join("backup"), format!("http://{}", admin_address(ensemble.server(2))));
    // Without --force, the restore would open a session first.
    for command in [&["backup", "-s", &url][..], &["restore", "--force", "--yes", "-s", &url]] {
        let output = zabra(command).arg(&file).env_remove("ZABRA_AUTH").output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
    }
    assert_znodes(&ensemble, &[2, 3], &["a", "clone"]);
    spawn(&mut ensemble, &[1]);
    wait_for_status(ensemble.server(1), "history differs from that of servers 2 and 3");
}

#[test]
fn original_can_be_kept_although_only_it_can_see_that_a_clone_differs() {
    let mut ensemble = original_and_shorter_clone();
    spawn(&mut ensemble, &[1, 2]);
    wait_for_status(ensemble.server(2), "history differs from that of server 1");
    start(&mut ensemble, &[3]);
    let output = histories(&ensemble, &["--keep", "1", "--yes"]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert_znodes(&ensemble, &ALL, &["a", "b", "c", "d"]);
}

/// Restarts a standalone server until a snapshot covers its first log, and deletes that log.
fn hide_first_log(ensemble: &mut Ensemble, id: u8) {
    ensemble.server_mut(id).stop().unwrap();
    start_standalone(ensemble, id);
    let has_snapshot = |server: &ServerProcess| server.log_tail(50).contains("snapshot taken");
    wait_until(ensemble.server(id), "a snapshot", has_snapshot);
    ensemble.server_mut(id).stop().unwrap();
    delete(ensemble.server(id), |name| name.starts_with("log."));
}

#[test]
fn unrelated_standalone_servers_conflict_although_their_first_logs_are_gone() {
    let mut ensemble = create(3);
    for id in [1, 2] {
        start_standalone(&mut ensemble, id);
        (0..id).for_each(|number| write(ensemble.server(id), &format!("/from-{id}-{number}")));
        hide_first_log(&mut ensemble, id);
    }
    spawn(&mut ensemble, &[1, 2]);
    wait_for_status(ensemble.server(1), "history differs from that of server 2");
    start(&mut ensemble, &[3]);
    assert!(
        ensemble.server(3).mode().is_some() && ALL.iter().any(|id| ensemble.server(*id).mode().is_none())
    );
}

#[test]
fn restored_copy_that_ran_standalone_does_not_replace_later_writes() {
    let (mut ensemble, dir) = (create(3), tempfile::tempdir().unwrap());
    found(&mut ensemble);
    let restored = dir.path().join("restored");
    let output =
        zabra(&["restore"]).arg(ensemble.server(1).data_dir()).arg("--to").arg(&restored).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
    write_on(&mut ensemble, [1, 2], "/later");
    copy_data(&restored, &ensemble.server(3).data_dir());
    start_standalone(&mut ensemble, 3);
    assert!(has(ensemble.server(3), "/first"));
    hide_first_log(&mut ensemble, 3);
    spawn(&mut ensemble, &[3, 1]);
    wait_for_status(ensemble.server(3), "history differs from that of server 1");
    start(&mut ensemble, &[2]);
    assert_znodes(&ensemble, &[1, 2], &["first", "later"]);
}

#[test]
fn interrupted_reconfiguration_to_empty_voters_completes() {
    let mut ensemble = voters(5).with("reconfigEnabled", "true").create().unwrap();
    let line = |id: u8| {
        let member = ensemble.member(id);
        let address = member.address(member.quorum_port(), member.election_port());
        format!("server.{id}={address}{}\n", if id <= 2 { ":observer" } else { "" })
    };
    let next = (1..=5).map(line).collect::<String>() + "version=200000000\n";
    for id in 1..=5 {
        let config = &mut ensemble.server_mut(id).spec_mut().config;
        (3..=5).filter(|other| *other != id).for_each(|other| config.remove(&format!("server.{other}")));
    }
    write_on(&mut ensemble, [1, 2], "/x");
    for id in [1, 2] {
        let server = ensemble.server_mut(id);
        let (home, config) = (server.home().to_owned(), &mut server.spec_mut().config);
        ["server.1", "server.2"].into_iter().for_each(|key| config.remove(key));
        config.set("dynamicConfigFile", home.join("zoo.cfg.dynamic.100000000").display());
        fs::write(home.join("zoo.cfg.dynamic.next"), &next).unwrap();
    }
    start(&mut ensemble, &[1, 2, 3, 4, 5]);
    assert_znodes(&ensemble, &[1, 2, 3, 4, 5], &["x"]);
    wait_until(ensemble.server(1), "an observer", |server| server.mode().as_deref() == Some("observer"));
}
