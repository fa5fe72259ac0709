//! Tests of an ensemble member's epoch files.

use std::path::Path;

use crate::common::{DIR, disk_with_dir, names, zxid};
use zabra_storage::{
    EpochError, Epochs, Fault, FaultDisk, Loss, load_epochs, write_accepted_epoch, write_current_epoch,
};
use zabra_types::{Epoch, Zxid};

const ACCEPTED: &str = "/data/version-2/acceptedEpoch";
const CURRENT: &str = "/data/version-2/currentEpoch";

fn epochs(accepted: u32, current: u32) -> Epochs {
    Epochs { accepted: Epoch::new(accepted), current: Epoch::new(current) }
}

fn disk_with(accepted: Option<&str>, current: Option<&str>, unfinished: Option<&str>) -> FaultDisk {
    let disk = disk_with_dir();
    for (name, contents) in [(ACCEPTED, accepted), (CURRENT, current)] {
        if let Some(contents) = contents {
            disk.put(Path::new(name), contents.as_bytes());
        }
    }
    if let Some(unfinished) = unfinished {
        disk.put(Path::new("/data/version-2/currentEpoch.tmp"), unfinished.as_bytes());
    }
    disk
}

fn load(disk: &FaultDisk, last: Zxid) -> Result<Epochs, EpochError> {
    load_epochs(disk, Path::new(DIR), last)
}

#[test]
fn epoch_files_match_zookeepers_format() {
    let disk = disk_with_dir();
    write_accepted_epoch(&disk, Path::new(DIR), Epoch::new(12)).unwrap();
    write_current_epoch(&disk, Path::new(DIR), Epoch::new(7)).unwrap();
    assert_eq!(disk.get(Path::new(ACCEPTED)).unwrap(), b"12");
    assert_eq!(disk.get(Path::new(CURRENT)).unwrap(), b"7");
    assert_eq!(names(&disk), ["acceptedEpoch", "currentEpoch"]);
    assert_eq!(load(&disk, zxid(0x7_0000_0001)).unwrap(), epochs(12, 7));
}

#[test]
fn missing_or_outdated_epoch_files_are_repaired_when_loaded() {
    let missing = None;
    let cases = [
        // (accepted, current, currentEpoch.tmp, epoch of the last transaction, expected (accepted, current))
        (Some("3"), Some("2"), None, Some(2), (3, 2)),
        (Some("3"), Some("3"), None, Some(1), (3, 3)),
        (Some("3\n"), Some("2\r\nrest"), None, Some(2), (3, 2)),
        // The first start in an ensemble, with and without existing data.
        (missing, missing, None, Some(4), (4, 4)),
        (missing, missing, None, None, (0, 0)),
        (Some("5"), missing, None, Some(4), (5, 4)),
        (missing, Some("4"), None, Some(4), (4, 4)),
        // Files written by a ZooKeeper server whose data was missing.
        (Some("-1"), Some("-1"), None, None, (0, 0)),
        (Some("6"), Some("5"), None, None, (6, 5)),
        // The server was killed after logging a new epoch's transactions but before updating `currentEpoch`.
        (Some("5"), Some("2"), None, Some(4), (5, 4)),
        (Some("3"), Some("2"), None, Some(4), (4, 4)),
        (missing, Some("2"), None, Some(4), (4, 4)),
        // The server was killed while writing `currentEpoch`. The temporary file is used only if its value
        // lies between the last transaction's epoch and `acceptedEpoch`.
        (Some("5"), Some("2"), Some("5"), Some(4), (5, 5)),
        (Some("5"), Some("2"), Some("3"), Some(4), (5, 4)),
        (Some("5"), Some("2"), Some("6"), Some(4), (5, 4)),
        (Some("5"), Some("2"), Some(""), Some(4), (5, 4)),
        (Some("5"), Some("2"), Some("5"), Some(2), (5, 2)),
    ];
    for (accepted, current, unfinished, epoch, expected) in cases {
        let disk = disk_with(accepted, current, unfinished);
        let last = epoch.map_or(Zxid::NONE, |epoch| Zxid::new(Epoch::new(epoch), 9));
        let expected = epochs(expected.0, expected.1);
        let case = format!("{accepted:?} {current:?} {unfinished:?} {epoch:?}");
        assert_eq!(load(&disk, last).unwrap(), expected, "{case}");
        assert_eq!(names(&disk), ["acceptedEpoch", "currentEpoch"], "{case}");
        disk.crash(Loss::Unsynced, 0);
        let calls = disk.calls();
        assert_eq!(load(&disk, last).unwrap(), expected, "again: {case}");
        assert_eq!(disk.calls(), calls, "valid files are not rewritten: {case}");
    }
}

#[test]
fn invalid_epoch_files_are_rejected_and_left_unchanged() {
    for contents in ["", "x", " 3", "3 ", "-2", "4294967296", "99999999999999999999", "\n3", "0x3"] {
        for (accepted, current, name) in [(contents, "1", ACCEPTED), ("9", contents, CURRENT)] {
            let disk = disk_with(Some(accepted), Some(current), None);
            let error = load(&disk, zxid(1)).unwrap_err();
            assert_eq!(
                error.to_string(),
                format!("{name} should contain an epoch number but contains {contents:?}")
            );
            assert!(error.advice().contains("Restore"), "{}", error.advice());
            assert_eq!(disk.get(Path::new(ACCEPTED)).unwrap(), accepted.as_bytes());
        }
    }
    let why = "the current epoch cannot be later than the accepted epoch";
    let error = load(&disk_with(Some("2"), Some("3"), None), zxid(0x3_0000_0001)).unwrap_err();
    assert_eq!(error.to_string(), format!("{CURRENT} contains epoch 3, but acceptedEpoch contains 2: {why}"));
    let error = load(&disk_with(None, Some("3"), None), zxid(0x1_0000_0001)).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "{CURRENT} contains epoch 3, but acceptedEpoch is missing, and the last transaction, 0x100000001, is of an earlier \
             epoch: {why}"
        )
    );
}

/// Injects a power loss or I/O error at every disk call of `change`, and checks that the files then load as
/// one of `expected`.
fn crash_everywhere(
    disk: impl Fn() -> FaultDisk,
    change: impl Fn(&FaultDisk) -> bool,
    last: Zxid,
    expected: &[Epochs],
) {
    let whole = disk();
    let before = whole.calls();
    assert!(change(&whole));
    for call in 1..=whole.calls() - before {
        for loss in [Loss::Nothing, Loss::Unsynced, Loss::Prefix, Loss::Scattered] {
            for (seed, fault) in (0..20).flat_map(|seed| [(seed, Fault::PowerLoss), (seed, Fault::Io)]) {
                let disk = disk();
                disk.fail_at(call, fault);
                assert!(!change(&disk));
                disk.crash(loss, seed);
                let found = load(&disk, last).unwrap();
                assert!(expected.contains(&found), "{call} {loss:?} {fault:?} {seed}: {found:?}");
            }
        }
    }
}

#[test]
fn crash_leaves_either_the_old_or_the_new_epoch() {
    let disk = || disk_with(Some("4"), Some("3"), None);
    let accept = |disk: &FaultDisk| write_accepted_epoch(disk, Path::new(DIR), Epoch::new(15)).is_ok();
    crash_everywhere(disk, accept, zxid(0x3_0000_0001), &[epochs(4, 3), epochs(15, 3)]);
    let adopt = |disk: &FaultDisk| write_current_epoch(disk, Path::new(DIR), Epoch::new(4)).is_ok();
    crash_everywhere(disk, adopt, zxid(0x3_0000_0001), &[epochs(4, 3), epochs(4, 4)]);
    // The new epoch's history was already on disk.
    crash_everywhere(disk, adopt, zxid(0x4_0000_0001), &[epochs(4, 4)]);
}

#[test]
fn interrupted_epoch_repair_completes_on_the_next_load() {
    let last = zxid(0x7_0000_0001);
    let repair = |disk: &FaultDisk| load(disk, last).is_ok();
    crash_everywhere(|| disk_with(Some("4"), Some("3"), None), repair, last, &[epochs(7, 7)]);
    crash_everywhere(|| disk_with(None, None, None), repair, last, &[epochs(7, 7)]);
    crash_everywhere(
        || disk_with(Some("9"), Some("3"), Some("8")),
        repair,
        last,
        &[epochs(9, 8), epochs(9, 7)],
    );
}
