//! Members whose data differs, and damaged data files.

use std::fs;
use std::os::unix::fs::FileExt;

use zabra_config::FourLetterWords;
use zabra_proto::FieldLimit;
use zabra_storage::{DataDirs, Marker, RealDisk, list_logs, list_snapshots, load_snapshot};
use zabra_testkit::{Body, eventually};

use super::*;

fn start(edit: impl Fn(&mut Config)) -> Members {
    Members::start(|config| {
        config.four_letter_words = FourLetterWords::All;
        edit(config);
    })
}

/// Waits until a metric of the member is above 0.
fn await_metric(members: &Members, at: usize, name: &str) {
    eventually(&format!("{name} is reported"), || {
        let output = zabra_testkit::four_letter(members.addr(at), "mntr", TIMEOUT).ok()?;
        output
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'))
            .filter(|n| *n != "0")
            .map(drop)
    });
}

/// Starts a stopped member once its previous tasks, which end asynchronously, have closed the client port.
fn run_again(members: &mut Members, at: usize) {
    let port = members.configs[at].listen.client.as_ref().expect("a client port").port;
    eventually("the port is free", || std::net::TcpListener::bind(("127.0.0.1", port)).ok());
    members.run(at);
}

fn dirs(members: &Members, at: usize) -> DataDirs {
    let storage = &members.configs[at].storage;
    DataDirs::new(&storage.data_dir, &storage.data_log_dir)
}

fn has_data(members: &Members, at: usize, data: &[u8]) -> bool {
    let reply = call(&mut members.client(at).0, &RawRequest::read(OpCode::GetData, "/a", false));
    matches!(&reply.body, Body::DataStat(found, _) if found.0.as_deref() == Some(data))
}

/// Writes `/a`, and restarts a follower with other data in its log entry, under a valid checksum.
fn restart_with_other_data(members: &mut Members) -> usize {
    let at = (members.leader() + 1) % 3;
    assert_eq!(call(&mut members.client(at).0, &RawRequest::create("/a", b"data-bbb", 0)).err, 0);
    (0..3).for_each(|at| await_metric(members, at, "zk_data_comparisons"));
    members.stop(at);
    let log = list_logs(&RealDisk, &dirs(members, at).logs).expect("a directory").pop().expect("a log").path;
    let mut bytes = fs::read(&log).expect("the log is readable");
    let offset = bytes.windows(8).position(|window| window == b"data-bbb").expect("the write is logged");
    // Adding 1, -2 and 1 to consecutive bytes leaves an Adler-32 checksum unchanged.
    bytes[offset..offset + 8].copy_from_slice(b"data-c`c");
    fs::write(&log, bytes).expect("the log is writable");
    run_again(members, at);
    at
}

fn small_logs(config: &mut Config) {
    config.storage.log_growth = 4096;
}

#[test]
fn member_whose_data_differs_repairs_itself_and_keeps_its_old_files() {
    let mut members = start(small_logs);
    let at = restart_with_other_data(&mut members);
    await_metric(&members, at, "zk_data_repairs");
    assert!((0..3).all(|at| has_data(&members, at, b"data-bbb")));
    let data_dir = members.configs[at].storage.data_dir.clone();
    let kept = list_logs(&RealDisk, &data_dir.join("before-repair/version-2")).expect("a directory");
    let is_edited = |bytes: Vec<u8>| bytes.windows(8).any(|window| window == b"data-c`c");
    assert!(kept.iter().any(|log| fs::read(&log.path).is_ok_and(is_edited)));
    eventually("the copy is confirmed", || (!data_dir.join("unconfirmed-copy").exists()).then_some(()));
    assert!(!data_dir.join("quarantined").exists());
    members.stop(at);
    run_again(&mut members, at);
    assert!(has_data(&members, at, b"data-bbb"));
}

#[test]
fn quarantine_outlasts_a_restart_until_a_quorum_confirms_the_data() {
    let mut members = start(small_logs);
    members.leader();
    (0..3).for_each(|at| await_metric(&members, at, "zk_data_comparisons"));
    (0..3).for_each(|at| members.stop(at));
    let data_dir = members.configs[0].storage.data_dir.clone();
    Marker::Quarantined.set(&RealDisk, &data_dir).expect("the directory is writable");
    run_again(&mut members, 0);
    let srvr = eventually("the server answers srvr", || {
        zabra_testkit::four_letter(members.addr(0), "srvr", TIMEOUT).ok()
    });
    assert!(srvr.contains("Quarantined: "), "{srvr}");
    (1..3).for_each(|at| run_again(&mut members, at));
    eventually("the quarantine ends", || (!Marker::Quarantined.is_set(&RealDisk, &data_dir)).then_some(()));
}

#[test]
fn member_only_reports_the_difference_if_repair_is_disabled() {
    let mut members = start(|config| {
        small_logs(config);
        config.quorum.repair = false;
    });
    let at = restart_with_other_data(&mut members);
    await_metric(&members, at, "zk_data_differs");
    assert!(has_data(&members, at, b"data-c`c"));
}

#[test]
#[ignore = "waits a second for a new log file"]
fn scrub_replaces_a_damaged_snapshot() {
    let members = start(|config| config.storage.scrub_interval = Some(Duration::from_millis(20)));
    let newest = || list_snapshots(&RealDisk, &dirs(&members, 0).snapshots).ok()?.pop();
    await_metric(&members, 0, "zk_scrub_passes");
    let output = zabra_testkit::four_letter(members.addr(0), "mntr", TIMEOUT).expect("an answer");
    assert!(output.contains("zk_scrub_file_errors\t0\n") && output.contains("zk_scrub_memory_errors\t0\n"));
    let path = newest().expect("a snapshot").path;
    let mut bytes = fs::read(&path).expect("the snapshot is readable");
    bytes[60] ^= 1;
    fs::write(&path, bytes).expect("the snapshot is writable");
    await_metric(&members, 0, "zk_scrub_file_errors");
    eventually("the newest snapshot loads", || {
        load_snapshot(&RealDisk, &newest()?.path, Default::default(), FieldLimit::default()).ok()
    });
}

#[test]
#[ignore = "waits a second for a new log file"]
fn scrub_makes_a_damaged_log_unnecessary_for_the_next_start() {
    let mut members = start(|config| {
        small_logs(config);
        config.storage.scrub_interval = Some(Duration::from_millis(20));
    });
    let (mut client, _) = members.client(0);
    assert_eq!(call(&mut client, &RawRequest::create("/a", b"data-old", 0)).err, 0);
    let mut write =
        || assert_eq!(call(&mut client, &RawRequest::set_data("/a", Some(b"data-new"), -1)).err, 0);
    (0..300).for_each(|_| write());
    await_metric(&members, 0, "zk_scrub_passes");
    let output = zabra_testkit::four_letter(members.addr(0), "mntr", TIMEOUT).expect("an answer");
    assert!(output.contains("zk_scrub_file_errors\t0\n"), "a log that is being written is not damaged");

    let log = list_logs(&RealDisk, &dirs(&members, 0).logs).expect("a directory").pop().expect("a log").path;
    let bytes = fs::read(&log).expect("the log is readable");
    let offset = bytes.windows(8).position(|window| window == b"data-old").expect("the write is logged");
    let file = fs::OpenOptions::new().write(true).open(&log).expect("the log is writable");
    file.write_all_at(b"x", offset as u64).expect("the log is writable");
    eventually("a new log and a snapshot exist", || {
        write();
        let dirs = dirs(&members, 0);
        let next = list_logs(&RealDisk, &dirs.logs).ok()?.pop().filter(|next| next.path != log)?;
        list_snapshots(&RealDisk, &dirs.snapshots).ok()?.pop().filter(|snapshot| snapshot.zxid >= next.zxid)
    });
    members.stop(0);
    run_again(&mut members, 0);
    assert!(has_data(&members, 0, b"data-new"));
}
