//! Server processes that repair their data. The tests damage a znode in their own child process through `/proc`,
//! so the server needs no code for that.
//!
//! Test tags: slow

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use zabra_testkit::{
    Ensemble, JvmOptions, ServerProcess, ZooKeeperInstall, four_letter, free_port, try_eventually,
};

use crate::members::helpers::{connect, has, start, voters, wait_for_metric, wait_until, write};
use crate::members::{TEST_TIMEOUT, output_text, zabra};

pub(super) const PATH: &str = "/victim";
pub(super) const DATA: &[u8] = b"right data";
/// Adding 1, -2 and 1 to consecutive bytes of [`DATA`] leaves an Adler-32 checksum unchanged.
const WRONG_DATA: &[u8] = b"right e_ua";
const EMPTY_PAGE: [u8; 4096] = [0; 4096];

/// Flips a bit in the data of [`PATH`]. Only the tree stores a znode's name directly before its data.
///
/// The server keeps running: the search can outlast `syncLimit`, and an election would repair the damage.
pub(super) fn damage_memory(server: &ServerProcess) {
    let pid = server.pid().unwrap();
    let memory = OpenOptions::new().read(true).write(true).open(format!("/proc/{pid}/mem")).unwrap();
    let record = [&PATH.as_bytes()[1..], DATA].concat();
    let mut found = Vec::new();
    for line in fs::read_to_string(format!("/proc/{pid}/maps")).unwrap().lines() {
        let Some((start, end)) = line.split_once(" rw-p ").and_then(|(range, _)| range.split_once('-'))
        else {
            continue;
        };
        let [start, end] = [start, end].map(|address| u64::from_str_radix(address, 16).unwrap());
        let mut bytes = vec![0; (end - start) as usize];
        let len = memory.read_at(&mut bytes, start).unwrap_or(0);
        // The allocator reserves a gigabyte, which a debug build would search for minutes.
        let used = (0..len).step_by(EMPTY_PAGE.len()).filter(|&page| !bytes[page..].starts_with(&EMPTY_PAGE));
        for at in
            used.flat_map(|page| page..page + EMPTY_PAGE.len()).filter(|&at| bytes[at..].starts_with(&record))
        {
            found.push(start + (at + record.len() - 1) as u64);
        }
    }
    assert!(!found.is_empty(), "the znode was not found in the server's memory");
    for address in found {
        memory.write_all_at(b"A", address).unwrap();
    }
}

pub(super) fn read(server: &ServerProcess) -> Vec<u8> {
    let client = connect(server, TEST_TIMEOUT);
    client.sync("/").wait().unwrap();
    client.get(PATH).wait().unwrap().0.to_vec()
}

/// Starts three voters, writes [`PATH`] and kills a follower. Returns the ids of the leader and that follower.
fn start_with_one_down(key: &str, value: &str) -> (Ensemble, u8, u8) {
    let mut ensemble = voters(3).with(key, value).start().unwrap();
    let leader = ensemble.wait_leader().unwrap();
    connect(ensemble.server(leader), TEST_TIMEOUT).create(PATH, DATA).idempotent().wait().unwrap();
    let down = leader % 3 + 1;
    ensemble.server_mut(down).kill().unwrap();
    (ensemble, leader, down)
}

/// Returns the snapshots and logs of the data directory `dir` that contain `data`, with its offset.
pub(super) fn files_with(dir: &Path, data: &[u8]) -> Vec<(PathBuf, usize)> {
    let files = fs::read_dir(dir.join("version-2")).into_iter().flatten().map(|entry| entry.unwrap().path());
    let offset = |file: &Path| fs::read(file).ok()?.windows(data.len()).position(|bytes| bytes == data);
    files.filter_map(|file| offset(&file).map(|at| (file, at))).collect()
}

/// Replaces [`DATA`] with [`WRONG_DATA`] in the files of a stopped server.
pub(super) fn falsify(server: &ServerProcess) {
    let files = files_with(&server.data_dir(), DATA);
    assert!(!files.is_empty());
    for (file, at) in files {
        OpenOptions::new().write(true).open(file).unwrap().write_all_at(WRONG_DATA, at as u64).unwrap();
    }
}

/// Returns three voters that have [`PATH`] in their logs.
pub(super) fn running_after_a_write() -> Ensemble {
    let ensemble = voters(3).with("tickTime", "200").with("preAllocSize", "64").start().unwrap();
    connect(ensemble.server(1), TEST_TIMEOUT).create(PATH, DATA).idempotent().wait().unwrap();
    for id in 1..=3 {
        wait_until(ensemble.server(id), "the write", |it| !files_with(&it.data_dir(), DATA).is_empty());
    }
    ensemble
}

pub(super) fn stopped_after_a_write() -> Ensemble {
    let mut ensemble = running_after_a_write();
    (1..=3).for_each(|id| ensemble.server_mut(id).kill().unwrap());
    ensemble
}

pub(super) fn set(ensemble: &mut Ensemble, ids: &[u8], key: &str, value: &str) {
    for &id in ids {
        let spec = ensemble.server_mut(id).spec_mut();
        *spec = spec.clone().with(key, value);
    }
}

#[test]
fn snapshot_after_a_restart_keeps_the_files_of_a_member_whose_data_is_disputed() {
    let mut ensemble = stopped_after_a_write();
    falsify(ensemble.server(2));
    falsify(ensemble.server(3));
    fs::write(ensemble.server(3).data_dir().join("unconfirmed-copy"), "").unwrap();
    start(&mut ensemble, &[1, 2, 3]);
    wait_until(ensemble.server(1), "a verdict", |it| it.log_tail(99).contains("no quorum shows which"));
    (1..=3).for_each(|id| ensemble.server_mut(id).kill().unwrap());

    set(&mut ensemble, &[1, 2, 3], "forceSnapshotSync", "true");
    start(&mut ensemble, &[2, 3]);
    write(ensemble.server(2), "/later");
    start(&mut ensemble, &[1]);
    assert_eq!(read(ensemble.server(1)), WRONG_DATA);
    assert!(!files_with(&ensemble.server(1).data_dir().join("before-repair"), DATA).is_empty());
}

/// Returns whether the server has served as the leader since its log had `lines_before` lines.
fn has_led(server: &ServerProcess, lines_before: usize) -> bool {
    server.log_tail(usize::MAX).lines().skip(lines_before).any(|line| line.contains("LEADING"))
}

#[test]
fn member_with_a_digest_mismatch_passes_its_longer_log_on_and_does_not_lead() {
    let mut ensemble = running_after_a_write();
    ensemble.server_mut(1).kill().unwrap();
    write(ensemble.server(3), "/later");
    [2, 3].into_iter().for_each(|id| ensemble.server_mut(id).kill().unwrap());
    falsify(ensemble.server(3));
    let lines_before = ensemble.server(3).log_tail(usize::MAX).lines().count();

    start(&mut ensemble, &[3, 1]);
    assert_eq!(ensemble.wait_leader().unwrap(), 1, "{}", ensemble.server(3).log_tail(40));
    assert!(has(ensemble.server(1), "/later"));
    start(&mut ensemble, &[2]);
    wait_for_metric(ensemble.server(3), "data_repairs", 1);
    assert_eq!(read(ensemble.server(3)), DATA);
    assert!(has_led(ensemble.server(1), 0) && !has_led(ensemble.server(3), lines_before));
}

#[test]
fn members_serve_if_all_have_a_digest_mismatch() {
    let mut ensemble = stopped_after_a_write();
    (1..=3).for_each(|id| falsify(ensemble.server(id)));
    start(&mut ensemble, &[1, 2, 3]);
    write(ensemble.server(1), "/later");
    assert_eq!(read(ensemble.server(2)), WRONG_DATA);
    assert!(ensemble.server(2).log_tail(200).contains("digest mismatch"));
}

#[test]
fn member_leads_if_a_later_digest_in_its_log_matches() {
    let mut ensemble = running_after_a_write();
    ensemble.server_mut(1).kill().unwrap();
    connect(ensemble.server(3), TEST_TIMEOUT).set(PATH, "overwritten").wait().unwrap();
    [2, 3].into_iter().for_each(|id| ensemble.server_mut(id).kill().unwrap());
    // The start must replay the falsified transaction.
    for entry in fs::read_dir(ensemble.server(3).data_dir().join("version-2")).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with("snapshot.") && name != "snapshot.0" && !name.ends_with("00000000") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    falsify(ensemble.server(3));
    start(&mut ensemble, &[3, 1]);
    assert!(ensemble.server(3).log_tail(200).contains("digest mismatch"));
    assert_eq!(ensemble.wait_leader().unwrap(), 3);
}

/// ZooKeeper stores the leader's fuzzy snapshot without the zxid at which the digests agree again.
#[test]
#[ignore = "needs ZooKeeper"]
fn member_leads_despite_the_false_mismatches_that_zookeeper_has_left() {
    let zookeeper = ZooKeeperInstall::require().program(&JvmOptions::small());
    let mut ensemble = voters(3).with("forceSnapshotSync", "true").create().unwrap();
    let zabra = ensemble.server_mut(3).spec_mut().program.clone();
    [1, 2, 3].into_iter().for_each(|id| ensemble.member_mut(id).set_program(zookeeper.clone()));
    start(&mut ensemble, &[1, 2]);
    let client = connect(ensemble.server(2), TEST_TIMEOUT);
    let paths: Vec<_> = (0..200).map(|number| format!("/{number}")).collect();
    paths.iter().for_each(|path| drop(client.create(path, vec![7; 50_000]).wait().unwrap()));
    let has_mismatch = |server: &ServerProcess| {
        let metrics = four_letter(server.addr(), "mntr", TEST_TIMEOUT).unwrap();
        !metrics.contains("zk_digest_mismatches_count\t0\n")
    };
    let is_writing = AtomicBool::new(true);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for path in paths.iter().cycle().take_while(|_| is_writing.load(SeqCst)) {
                client.set(path, vec![8; 50_000]).wait().unwrap();
            }
        });
        let found = try_eventually("a snapshot overlaps with writes", || {
            ensemble.server_mut(3).kill().unwrap();
            ensemble.server_mut(3).start().is_ok() && has_mismatch(ensemble.server(3))
        });
        is_writing.store(false, SeqCst);
        found.unwrap();
    });
    ensemble.server_mut(1).kill().unwrap();
    write(ensemble.server(3), "/later");
    for id in [1, 2, 3] {
        ensemble.server_mut(id).kill().unwrap();
        ensemble.member_mut(id).set_program(zabra.clone());
    }
    start(&mut ensemble, &[3, 1]);
    let log = ensemble.server(3).log_tail(100);
    assert!(log.contains("digest mismatch") && !log.contains("found a digest mismatch"), "{log}");
    assert_eq!(ensemble.wait_leader().unwrap(), 3);
}

#[test]
fn recovery_avoids_quarantined_data_and_does_not_guess_between_different_copies() {
    let ensemble = stopped_after_a_write();
    let home = ensemble.server(1).home();
    let copy = |name: &str, id: &str| {
        let dir = home.join(name);
        assert!(
            Command::new("cp")
                .arg("-r")
                .arg(ensemble.server(1).data_dir())
                .arg(&dir)
                .status()
                .unwrap()
                .success()
        );
        fs::write(dir.join("myid"), id).unwrap();
        dir
    };
    let (right, behind) = (copy("right", "2"), copy("behind", "3"));
    falsify(ensemble.server(1));
    let (wrong, new) = (ensemble.server(1).data_dir(), home.join("new"));
    let recover = |other: &Path| {
        let mut command = zabra(&["ensemble", "recover"]);
        let [quorum, election] = [(); 2].map(|()| free_port().unwrap());
        command.args(["--address", &format!("127.0.0.1:{quorum}:{election}")]);
        let output = command.args([&wrong, other]).arg("--to").arg(&new).output().unwrap();
        (output.status.success(), output_text(&output))
    };
    let (is_done, text) = recover(&right);
    assert!(!is_done && text.contains("have different data at the same zxid"), "{text}");

    fs::write(wrong.join("quarantined"), "").unwrap();
    // A log that ends within a record is cut before that record.
    let (log, at) = files_with(&behind, DATA).pop().unwrap();
    OpenOptions::new().write(true).open(log).unwrap().set_len(at as u64).unwrap();
    let (is_done, text) = recover(&behind);
    assert!(!is_done && text.contains("only it has the writes after"), "{text}");

    let (is_done, text) = recover(&right);
    assert!(is_done && text.contains("is not used because it is quarantined"), "{text}");
    assert!(files_with(&new, WRONG_DATA).is_empty() && !files_with(&new, DATA).is_empty());
}

#[test]
#[ignore = "slow: waits for syncLimit three times"]
fn quarantine_ends_with_a_snapshot_if_members_have_digests_disabled() {
    for without_digests in [&[1, 2, 3][..], &[1], &[2]] {
        let mut ensemble = stopped_after_a_write();
        falsify(ensemble.server(1));
        fs::write(ensemble.server(1).data_dir().join("quarantined"), "").unwrap();
        set(&mut ensemble, &[1, 2, 3], "syncLimit", "25");
        set(&mut ensemble, without_digests, "digest.enabled", "false");
        start(&mut ensemble, &[2, 3]);
        start(&mut ensemble, &[1]);
        assert_eq!(read(ensemble.server(1)), DATA, "{without_digests:?}");
        assert!(!files_with(&ensemble.server(1).data_dir().join("before-repair"), WRONG_DATA).is_empty());
    }
}

#[test]
#[ignore = "needs write access to the memory of a child process"]
fn scrub_makes_a_damaged_leader_reload_its_data_although_no_quorum_can_outvote_it() {
    let (ensemble, leader, _) = start_with_one_down("scrub.interval", "1s");
    let server = ensemble.server(leader);
    damage_memory(server);
    wait_for_metric(server, "data_repairs", 1);
    assert_eq!(read(server), DATA);
    assert!(!server.data_dir().join("before-repair").exists(), "the server's own disk is enough");
}

#[test]
#[ignore = "needs write access to the memory of a child process"]
fn damaged_leader_repairs_itself_instead_of_sending_the_damage_in_a_snapshot() {
    let (mut ensemble, leader, down) = start_with_one_down("forceSnapshotSync", "true");
    damage_memory(ensemble.server(leader));
    assert_eq!(read(ensemble.server(leader)), b"right datA", "no scrub is due");
    ensemble.server_mut(down).start().unwrap();
    for id in [down, 1, 2, 3] {
        assert_eq!(read(ensemble.server(id)), DATA, "server {id}");
    }
    wait_for_metric(ensemble.server(leader), "data_repairs", 1);
    wait_for_metric(ensemble.server(down), "data_repairs", 0);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn quarantined_member_fetches_a_snapshot_from_a_zookeeper_leader() {
    let mut ensemble = voters(3).create().unwrap();
    ensemble.member_mut(3).set_program(ZooKeeperInstall::require().program(&JvmOptions::small()));
    let marker = ensemble.server(1).data_dir().join("quarantined");
    // First the leader needs the member to establish its epoch, and then the member rejoins that epoch.
    fs::write(&marker, "").unwrap();
    start(&mut ensemble, &[3, 1]);
    wait_for_metric(ensemble.server(1), "data_repairs", 1);
    start(&mut ensemble, &[2]);
    connect(ensemble.server(1), TEST_TIMEOUT).create(PATH, DATA).idempotent().wait().unwrap();
    ensemble.server_mut(1).kill().unwrap();
    fs::write(&marker, "").unwrap();
    start(&mut ensemble, &[1]);
    wait_for_metric(ensemble.server(1), "data_repairs", 1);
    assert_eq!((read(ensemble.server(1)), ensemble.leader()), (DATA.to_vec(), Some(3)));
    assert!(!marker.exists());
}
