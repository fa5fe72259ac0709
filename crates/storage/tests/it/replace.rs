//! Tests of truncation and snapshot installation, with a power loss injected at every disk call.

use std::path::Path;
use std::sync::Arc;

use crate::common::{
    DIR, apply, dump, fixture_options, history_at, log_options, names, open_log, recover_options, server_at,
    tree_of, zxid,
};
use zabra_proto::FieldLimit;
use zabra_storage::{
    Compression, Disk, Fault, FaultDisk, InstallError, Loss, RecoverError, RecoverOptions, Recovered,
    Replaced, SharedTree, SnapshotOptions, StagedRestore, TruncateError, Truncated, TxnLog, install_snapshot,
    receive_database, recover, restore, restore_epoch, restored_zxid, send_database, truncate,
    write_snapshot,
};
use zabra_tree::Tree;
use zabra_types::{Epoch, Zxid};

const EPOCH: i64 = 1 << 32;

/// The learner's history: twenty transactions of epoch 1, of which the leader has only the first nine.
const OURS: [i64; 20] = {
    let mut zxids = [0; 20];
    let mut at = 0;
    while at < 20 {
        zxids[at] = EPOCH + at as i64 + 1;
        at += 1;
    }
    zxids
};

pub(crate) fn run(disk: &FaultDisk) -> Result<Recovered, RecoverError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    recover(&disk, &recover_options(), |_, _| {})
}

pub(crate) fn truncate_to(disk: &FaultDisk, to: Zxid, reload: bool) -> Result<Truncated, TruncateError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    truncate(&disk, &recover_options(), to, Replaced::Unproven, reload.then_some(|| ()))
}

pub(crate) fn learner_zxid(place: usize) -> Zxid {
    if place == 0 { Zxid::ZERO } else { zxid(OURS[place - 1]) }
}

/// Returns the learner's disk and the payloads of its history.
pub(crate) fn learner(log_starts: &[usize], snapshots: &[usize]) -> (FaultDisk, Vec<Vec<u8>>) {
    let places = |places: &[usize]| places.iter().map(|&place| learner_zxid(place).raw()).collect::<Vec<_>>();
    server_at(&OURS, &places(log_starts), &places(snapshots))
}

fn assert_holds(disk: &FaultDisk, payloads: &[Vec<u8>]) {
    let recovered = run(disk).unwrap();
    assert_eq!(dump(&recovered.tree), dump(&tree_of(payloads)));
    assert_eq!((recovered.report.mismatches, recovered.report.uncovered), (0, None));
}

#[test]
fn log_truncation_removes_exactly_the_transactions_after_the_target_zxid() {
    for place in [0, 5, 6, 9, 10, 11, 15, 19, 20] {
        for reload in [false, true] {
            let (disk, payloads) = learner(&[1, 6, 11, 16], &[0, 9, 15]);
            let truncated = truncate_to(&disk, learner_zxid(place), reload).unwrap();
            assert_eq!(truncated.reloaded.is_some(), reload);
            if let Some(reloaded) = truncated.reloaded {
                assert_eq!(dump(&reloaded.tree), dump(&tree_of(&payloads[..place])));
                assert_eq!(reloaded.last_zxid, learner_zxid(place));
            }
            assert_holds(&disk, &payloads[..place]);
            let newer = |name: &String| {
                name.starts_with("snapshot") && *name > format!("snapshot.{:x}", learner_zxid(place).raw())
            };
            assert!(!names(&disk).iter().any(newer), "{:?}", names(&disk));
            // The leader's history continues in a new epoch.
            let mut log = open_log(&disk, 0, learner_zxid(place).raw());
            let zxids: Vec<_> = OURS[..place].iter().copied().chain([2 * EPOCH + 1]).collect();
            let payloads = history_at(&zxids);
            log.append(zxid(2 * EPOCH + 1), &payloads[place]).unwrap();
            log.flush().unwrap();
            assert_holds(&disk, &payloads);
        }
    }
}

#[test]
fn log_can_be_truncated_to_the_start_of_an_epoch() {
    let zxids: Vec<_> = OURS[..6].iter().copied().chain([2 * EPOCH + 1, 2 * EPOCH + 2]).collect();
    for starts in [&[EPOCH + 1][..], &[EPOCH + 1, 2 * EPOCH + 1]] {
        let (disk, payloads) = server_at(&zxids, starts, &[0]);
        let truncated = truncate_to(&disk, zxid(2 * EPOCH), true).unwrap();
        assert_eq!(truncated.reloaded.unwrap().last_zxid, learner_zxid(6));
        assert_holds(&disk, &payloads[..6]);
    }
}

#[test]
fn failed_truncation_leaves_the_files_unchanged() {
    let missing = |error| matches!(error, TruncateError::NoSnapshot { .. });
    let not_here = |error| matches!(error, TruncateError::NotHere { .. });
    let unrestorable = |error| matches!(error, TruncateError::Unrestorable { .. });
    let (old, _) = learner(&[1, 6, 11, 16], &[9, 15]);
    let damaged = learner(&[1, 6, 11, 16], &[0, 9, 15]).0;
    let path = Path::new(DIR).join(format!("log.{:x}", learner_zxid(6).raw()));
    let mut bytes = damaged.get(&path).unwrap();
    bytes[100] ^= 1;
    damaged.put(&path, &bytes);
    let no_log = learner(&[1, 6, 11, 16], &[0, 9, 15]).0;
    no_log.remove(&path).unwrap();
    type Expected = fn(TruncateError) -> bool;
    let cases: [(&FaultDisk, Zxid, Expected); 6] = [
        (&old, learner_zxid(8), missing),
        (&old, zxid(EPOCH + 30), not_here),
        (&old, zxid(2 * EPOCH + 1), not_here),
        // The log has earlier and later transactions, but not the target.
        (&no_log, learner_zxid(7), not_here),
        (&damaged, learner_zxid(8), not_here),
        (&damaged, learner_zxid(12), unrestorable),
    ];
    let spare = Path::new(DIR).join(format!("snapshot.{:x}", learner_zxid(9).raw()));
    damaged.remove(&spare).unwrap();
    for (disk, to, expected) in cases {
        let (before, contents) = (names(disk), disk.get(&path));
        assert!(expected(truncate_to(disk, to, true).unwrap_err()), "{to}");
        assert_eq!((names(disk), disk.get(&path)), (before, contents));
    }
}

/// A tree that applies one more pending transaction each time it is accessed, so that a snapshot of it is
/// fuzzy.
struct ChangingTree(std::cell::RefCell<(Tree, Vec<Vec<u8>>)>);

impl SharedTree for ChangingTree {
    fn with_tree<R>(&self, look: impl FnOnce(&Tree) -> R) -> R {
        let (tree, waiting) = &mut *self.0.borrow_mut();
        let result = look(tree);
        if let Some(payload) = waiting.pop() {
            apply(tree, &payload);
        }
        result
    }
}

#[test]
fn log_truncation_also_removes_a_fuzzy_snapshot_that_contains_truncated_transactions() {
    let (disk, payloads) = learner(&[1, 6, 11, 16], &[0]);
    let waiting = payloads[8..12].iter().rev().cloned().collect();
    let tree = ChangingTree(std::cell::RefCell::new((tree_of(&payloads[..8]), waiting)));
    let fuzzy = write_snapshot(&disk, Path::new(DIR), &tree, SnapshotOptions::default()).unwrap();
    assert_eq!(fuzzy.zxid, learner_zxid(8));
    let truncated = truncate_to(&disk, learner_zxid(9), true).unwrap();
    assert!(truncated.removed.contains(&fuzzy.path));
    assert_holds(&disk, &payloads[..9]);
}

/// Repeats the operation `change` on copies of the disk, each time injecting a fault at a different disk call
/// and then simulating a crash. Calls `check` on each resulting disk.
pub(crate) fn crash_everywhere(
    original: &FaultDisk,
    change: impl Fn(&FaultDisk) -> bool,
    check: impl Fn(&FaultDisk, bool),
) {
    let whole = original.duplicate();
    let before = whole.calls();
    assert!(change(&whole));
    let calls = whole.calls() - before;
    check(&whole, true);
    for call in 1..=calls {
        for (loss, seeds) in
            [(Loss::Nothing, 1), (Loss::Unsynced, 1), (Loss::Prefix, 5), (Loss::Scattered, 5)]
        {
            for seed in 0..seeds {
                for fault in [Fault::PowerLoss, Fault::Io] {
                    let disk = original.duplicate();
                    disk.fail_at(call, fault);
                    // A failure to keep the old data does not stop the operation.
                    let done = change(&disk);
                    assert!(!done || fault == Fault::Io, "{call} {loss:?}");
                    disk.crash(loss, seed);
                    check(&disk, done);
                }
            }
        }
    }
}

// Test tags: slow
#[test]
fn crash_during_truncation_leaves_a_prefix_of_the_history() {
    let (disk, payloads) = learner(&[1, 6, 11, 16], &[0, 9, 15]);
    for place in [4, 9, 12, 19] {
        crash_everywhere(
            &disk,
            |disk| truncate_to(disk, learner_zxid(place), place % 2 == 0).is_ok(),
            |disk, done| {
                let recovered = run(disk).unwrap();
                let last = OURS.iter().position(|&raw| zxid(raw) == recovered.last_zxid).unwrap() + 1;
                assert!(last >= place && (last == place || !done), "{last} {place} {done}");
                assert_eq!(dump(&recovered.tree), dump(&tree_of(&payloads[..last])));
                // The leader requests the truncation again.
                truncate_to(disk, learner_zxid(place), true).unwrap();
                assert_holds(disk, &payloads[..place]);
            },
        );
    }
}

/// Returns the leader's history: the learner's first nine transactions of epoch 1, then those of epoch 2.
fn leader_zxids() -> Vec<i64> {
    OURS[..9].iter().copied().chain((1..=30).map(|counter| 2 * EPOCH + counter)).collect()
}

/// Returns the leader's database after `count` transactions, optionally relabelled with the zxid `name`.
pub(crate) fn database(count: usize, name: Option<Zxid>) -> Tree {
    let tree = tree_of(&history_at(&leader_zxids())[..count]);
    let Some(name) = name else { return tree };
    let mut bytes = Vec::new();
    send_database(&tree, &mut bytes).unwrap();
    receive_database(&bytes[..], name, fixture_options(), FieldLimit::default()).unwrap()
}

fn install(disk: &FaultDisk, tree: &Tree, options: SnapshotOptions) -> bool {
    let dirs = recover_options().dirs;
    install_snapshot(disk, &dirs, tree, tree.last_zxid(), options, FieldLimit::default(), Replaced::Ancestor)
        .is_ok()
}

#[test]
fn installing_leader_snapshot_removes_all_other_snapshots_and_logs() {
    let gzip = SnapshotOptions { compression: Compression::Gzip, ..SnapshotOptions::default() };
    let unsynced = SnapshotOptions { sync: false, ..SnapshotOptions::default() };
    for options in [SnapshotOptions::default(), gzip, unsynced] {
        // Install a snapshot after the learner's history, within it, and at the start of the new epoch.
        for (count, name) in [(30, None), (7, None), (9, None), (9, Some(zxid(2 * EPOCH))), (0, None)] {
            let (disk, _) = learner(&[1, 6, 11, 16], &[0, 7, 15]);
            let tree = database(count, name);
            assert!(install(&disk, &tree, options));
            disk.crash(Loss::Unsynced, 0);
            let snapshot = zabra_storage::snapshot_name(tree.last_zxid(), options.compression);
            assert_eq!(names(&disk), [snapshot]);
            assert_eq!(dump(&run(&disk).unwrap().tree), dump(&tree));
        }
    }
}

#[test]
fn crash_during_snapshot_installation_leaves_either_the_old_or_the_new_database() {
    let (disk, payloads) = learner(&[1, 6, 11, 16], &[0, 7, 15]);
    for (count, name) in [(30, None), (7, None), (9, Some(zxid(2 * EPOCH)))] {
        let tree = database(count, name);
        let (old_dump, new_dump) = (dump(&tree_of(&payloads)), dump(&tree));
        crash_everywhere(
            &disk,
            |disk| install(disk, &tree, SnapshotOptions::default()),
            |disk, done| {
                let marked = names(disk).contains(&"installing".to_owned());
                let reads_only = recover_options();
                let shared: Arc<dyn Disk> = Arc::new(disk.clone());
                let restored = restore(&shared, &reads_only, |_, _| {});
                assert_eq!(matches!(restored, Err(RecoverError::Unfinished { .. })), marked);
                let recovered = run(disk).unwrap();
                let found = dump(&recovered.tree);
                let is_new = found == new_dump;
                assert!(is_new || !done && !marked && found == old_dump);
                let names = names(disk);
                assert!(!names.iter().any(|name| name.starts_with("new-") || name.starts_with("installing")));
                assert!(!is_new || names.len() == 1, "{names:?}");
                // The log can be continued from either database.
                let options = log_options(0);
                let mut log = TxnLog::open(shared, options, recovered.last_zxid);
                let next = zxid(3 * EPOCH + 1);
                log.append(next, &crate::common::payload(next.raw(), 10)).unwrap();
                log.flush().unwrap();
                assert_eq!(run(disk).unwrap().last_zxid, next);
            },
        );
    }
}

#[test]
fn interrupted_snapshot_installation_completes_even_if_the_server_crashes_again_during_recovery() {
    let tree = database(8, None);
    // Interrupt the installation just after the `installing` marker file is written, so that all later steps
    // remain.
    let interrupted = || {
        let (disk, _) = learner(&[1, 6, 11, 16], &[0, 7, 15]);
        let before = disk.duplicate();
        let interrupted = (1..100).map(|call| {
            let disk = before.duplicate();
            disk.fail_at(call, Fault::PowerLoss);
            install(&disk, &tree, SnapshotOptions::default());
            disk.crash(Loss::Unsynced, 0);
            disk
        });
        let mut marked = interrupted.filter(|disk| names(disk).contains(&"installing".to_owned()));
        marked.next().unwrap()
    };
    let first = interrupted();
    crash_everywhere(
        &first,
        |disk| run(disk).is_ok(),
        |disk, _| assert_eq!(dump(&run(disk).unwrap().tree), dump(&tree)),
    );
}

#[test]
fn recovery_rejects_an_invalid_snapshot_install_marker_file() {
    let marker = Path::new(DIR).join("installing");
    let install_error = |contents: &[u8]| {
        let (disk, _) = learner(&[1], &[0]);
        disk.put(&marker, contents);
        let before = names(&disk);
        let error = run(&disk).unwrap_err();
        assert_eq!(names(&disk), before);
        assert!(error.advice().contains("keep myid"), "{}", error.advice());
        let RecoverError::Install(error) = error else { panic!("{error}") };
        error
    };
    for contents in [&b""[..], b"log.1", b"snapshot.x", b"snapshot.1/../x", b"snapshot.1\n", &[0xff; 400]] {
        assert!(matches!(install_error(contents), InstallError::BadMarker { .. }));
    }
    assert_eq!(
        install_error(b"snapshot.7").to_string(),
        format!(
            "{} says that {DIR}/snapshot.7 is being installed, but there is no such snapshot",
            marker.display()
        )
    );
}

#[test]
fn log_truncation_and_snapshot_installation_work_with_separate_snapshot_and_log_directories() {
    let options = RecoverOptions {
        dirs: zabra_storage::DataDirs::new(Path::new("/snap"), Path::new("/data")),
        ..recover_options()
    };
    let (disk, payloads) = learner(&[1, 6, 11, 16], &[0, 7, 15]);
    let mut files = names(&disk);
    files.retain(|name| name.starts_with("snapshot"));
    for name in files {
        disk.put(&options.dirs.snapshots.join(&name), &disk.get(&Path::new(DIR).join(&name)).unwrap());
        disk.remove(&Path::new(DIR).join(&name)).unwrap();
    }
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let truncated = truncate(&shared, &options, learner_zxid(12), Replaced::Unproven, Some(|| ())).unwrap();
    assert_eq!(dump(&truncated.reloaded.unwrap().tree), dump(&tree_of(&payloads[..12])));
    let tree = database(20, None);
    let zxid = tree.last_zxid();
    install_snapshot(&disk, &options.dirs, &tree, zxid, options.snapshot, options.limit, Replaced::Unproven)
        .unwrap();
    assert!(names(&disk).is_empty());
    assert_eq!(disk.list(&options.dirs.snapshots).unwrap().len(), 1);
    assert_eq!(dump(&recover(&shared, &options, |_, _| {}).unwrap().tree), dump(&tree));
}

#[test]
fn power_loss_during_a_restore_leaves_either_the_old_data_or_the_restored_data() {
    let (label, above) = (restored_zxid(Epoch::new(1)), Epoch::new(70_000));
    let mut restored = tree_of(&history_at(&OURS[..5]));
    restored.renumber(label);
    for loss in [Loss::Unsynced, Loss::Prefix, Loss::Scattered, Loss::Nothing] {
        let commits_at = |nth: u64| {
            let (disk, payloads) = learner(&[1, 6, 11, 16], &[0, 9, 15]);
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            disk.fail_at(nth, Fault::PowerLoss);
            let is_committed =
                StagedRestore::write(&shared, &recover_options().dirs, &restored, SnapshotOptions::default())
                    .and_then(|staged| staged.commit(above, "old", FieldLimit::default()))
                    .is_ok();
            disk.crash(loss, nth);
            let recovered = run(&disk).unwrap();
            if is_committed || recovered.last_zxid == label {
                assert_eq!(
                    (recovered.last_zxid, dump(&recovered.tree)),
                    (label, dump(&restored)),
                    "call {nth}"
                );
                assert_eq!(restore_epoch(&disk, Path::new(DIR)).unwrap(), Some(above));
                assert_eq!(recovered.report.mismatches, 0);
            } else {
                assert_holds(&disk, &payloads);
            }
            is_committed
        };
        assert!((1..100).find(|&nth| commits_at(nth)).is_some_and(|calls| calls > 10));
    }
}
