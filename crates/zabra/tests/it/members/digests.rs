//! Data that fails its digests is not served or backed up while better data exists.
//!
//! Test tags: slow

use std::fs;
use std::process::Output;

use zabra_testkit::{Program, ServerProcess, ServerSpec};

use super::helpers::{connect, has, start, wait_for_metric, wait_until, write};
use super::histories::{kill, spawn, status, wait_for_status};
use super::repair::{DATA, falsify, files_with, read, running_after_a_write, set, stopped_after_a_write};
use super::{TEST_TIMEOUT, output_text, zabra};

fn standalone_with(prefix: &str, count: usize) -> ServerProcess {
    let program = Program::Native(vec![crate::zabra_bin().into(), "server".into()]);
    let server = ServerSpec::new(program).with("preAllocSize", "64").start().unwrap();
    let client = connect(&server, TEST_TIMEOUT);
    (0..count).for_each(|number| drop(client.create(format!("/{prefix}{number}"), "").wait().unwrap()));
    server
}

/// Returns a stopped server with a snapshot of 5 znodes of its own, over whose files those of another were unpacked.
fn overwritten_by_30_znodes() -> ServerProcess {
    let (mut backup, mut server) = (standalone_with("backup", 30), standalone_with("own", 5));
    backup.stop().unwrap();
    server.restart().unwrap();
    wait_until(&server, "a snapshot", |it| it.log_tail(20).contains("snapshot taken"));
    server.stop().unwrap();
    for file in fs::read_dir(backup.data_dir().join("version-2")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), server.data_dir().join("version-2").join(file.file_name())).unwrap();
    }
    server
}

fn back_up_files(server: &ServerProcess) -> Output {
    let mut command = zabra(&["backup", "--json"]);
    command.arg(server.home().join("files.backup")).arg("--from").arg(server.data_dir()).output().unwrap()
}

#[test]
fn backup_that_was_unpacked_over_a_later_snapshot_is_served_whole() {
    let mut server = overwritten_by_30_znodes();
    let output = back_up_files(&server);
    for _ in 0..2 {
        server.start().unwrap();
        let mut names = connect(&server, TEST_TIMEOUT).children("/").wait().unwrap();
        names.retain(|name| name != "zookeeper");
        assert!(names.len() == 30 && names.iter().all(|name| name.starts_with("backup")), "{names:?}");
        let text = status(&server.addr().to_string());
        assert!(!text.contains("igest"), "{text}");
        server.stop().unwrap();
    }
    let log = server.log_tail(200);
    assert_eq!(log.matches("mismatched-1.snapshot.").count(), 1, "{log}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["nodes"], 35, "{}", output_text(&output));
}

#[test]
fn mixed_files_are_refused_until_the_operator_accepts_them() {
    let mut server = overwritten_by_30_znodes();
    fs::remove_file(server.data_dir().join("version-2/snapshot.0")).unwrap();
    assert!(server.start().is_err());
    let log = server.log_tail(20);
    assert!(log.contains("come from different servers") && log.contains("digest.enabled=false"), "{log}");
    let mut restore = zabra(&["restore", "--drill", "--to"]);
    let restore = restore.arg(server.home().join("drill")).arg(server.data_dir()).output().unwrap();
    for output in [back_up_files(&server), restore] {
        assert!(!output.status.success() && output_text(&output).contains("does not match its digests"));
    }
    assert!(!server.home().join("files.backup").exists());

    server.spec_mut().config.set("digest.enabled", false);
    server.start().unwrap();
    write(&server, "/accepted");
    server.spec_mut().config.remove("digest.enabled");
    server.restart().unwrap();
    assert!(has(&server, "/accepted") && back_up_files(&server).status.success());
}

#[test]
fn follower_with_a_mismatch_only_acknowledges_while_the_members_disagree() {
    let mut ensemble = stopped_after_a_write();
    falsify(ensemble.server(3));
    spawn(&mut ensemble, &[1, 3]);
    wait_until(ensemble.server(3), "the suspension", |it| {
        it.log_tail(200).contains("until a quorum decides")
    });
    write(ensemble.server(1), "/later");
    assert_eq!(ensemble.server(3).mode(), None);
    wait_for_status(ensemble.server(3), "not serving: its data is wrong");
    assert_eq!(read(ensemble.server(1)), DATA);

    start(&mut ensemble, &[2]);
    wait_for_metric(ensemble.server(3), "data_repairs", 1);
    assert_eq!(read(ensemble.server(3)), DATA);
}

#[test]
fn member_reports_no_mismatch_once_its_data_is_replaced() {
    let mut ensemble = running_after_a_write();
    // A single wrong digest at the end of the log is not reported.
    write(ensemble.server(3), "/later");
    wait_until(ensemble.server(3), "the write", |it| !files_with(&it.data_dir(), b"/later").is_empty());
    kill(&mut ensemble, &[1, 2, 3]);
    falsify(ensemble.server(3));
    spawn(&mut ensemble, &[3]);
    wait_for_status(ensemble.server(3), "Digest mismatch");
    // Without the third voter, no comparison can confirm the copy.
    set(&mut ensemble, &[1], "forceSnapshotSync", "true");
    start(&mut ensemble, &[1]);
    assert_eq!(read(ensemble.server(3)), DATA);
    let text = status(&ensemble.server(3).addr().to_string());
    assert!(!text.contains("Digest mismatch"), "{text}");
}
