//! Tests of the transaction log's format and failure handling.

use std::path::Path;
use std::sync::Arc;

use crate::common::{DIR, disk_with_dir, open_log, payload, read_all, zxid};
use zabra_proto::{AclList, CreateTxn, FieldLimit, SubTxn, Txn, TxnDigest, TxnHeader, TxnType, encode_txn};
use zabra_storage::{
    Damage, DamageKind, Fault, FaultDisk, LogError, LogNotice, LogReader, Loss, ReadError, StopReason,
};
use zabra_types::{SessionId, WallTime, Xid};

/// Writes a log without preallocation. Returns the disk, the file's bytes, and the end offsets of the header
/// and each entry.
fn log_with(zxids: &[i64]) -> (FaultDisk, Vec<u8>, Vec<usize>) {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 0, zxids[0] - 1);
    let mut ends = vec![16];
    for &raw in zxids {
        let payload = payload(raw, 20 + (raw as usize % 7) * 40);
        ends.push(ends[ends.len() - 1] + payload.len() + 13);
        log.append(zxid(raw), &payload).unwrap();
    }
    log.flush().unwrap();
    let bytes = disk.get(log.current_file().unwrap().0).unwrap();
    assert_eq!(bytes.len(), ends[ends.len() - 1]);
    (disk, bytes, ends)
}

fn reread(name: &str, bytes: &[u8]) -> Result<(Vec<i64>, Vec<LogNotice>), ReadError> {
    let disk = FaultDisk::new();
    disk.put(&Path::new(DIR).join(name), bytes);
    read_all(&disk, 0)
}

fn damage_of(error: ReadError) -> Damage {
    match error {
        ReadError::Damage(damage) => *damage,
        ReadError::Disk(error) => panic!("{error}"),
    }
}

#[test]
fn first_log_entry_is_byte_for_byte_the_same_as_in_zookeeper() {
    let header = TxnHeader {
        session: SessionId::from_raw(0x0100_0022_cc60_0000),
        cxid: Xid::from_raw(0),
        zxid: zxid(1),
        time: WallTime::from_millis(0x01a1_fc91_9152),
        kind: TxnType::CreateSession.code(),
    };
    let mut payload = Vec::new();
    let digest = TxnDigest { version: TxnDigest::VERSION, digest: 0x51c6_d660 };
    encode_txn(&mut payload, &header, &Txn::CreateSession { timeout_ms: 10_000 }, Some(digest));
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 0, 0);
    log.append(zxid(1), &payload).unwrap();
    log.flush().unwrap();
    let golden: &[u8] = &[
        0x5a, 0x4b, 0x4c, 0x47, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, // file header
        0, 0, 0, 0, 0xd3, 0x14, 0x0a, 0xdc, 0, 0, 0, 0x30, // checksum, length
        0x01, 0, 0, 0x22, 0xcc, 0x60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, // session, cxid, zxid
        0, 0, 0x01, 0xa1, 0xfc, 0x91, 0x91, 0x52, 0xff, 0xff, 0xff, 0xf6, // time, type
        0, 0, 0x27, 0x10, 0, 0, 0, 2, 0, 0, 0, 0, 0x51, 0xc6, 0xd6, 0x60, 0x42, // timeout, digest, end
    ];
    assert_eq!(disk.get(&Path::new(DIR).join("log.1")).unwrap(), golden);
}

#[test]
fn flushed_transactions_are_readable_from_any_zxid() {
    for growth in [0, 100, 4096] {
        let disk = disk_with_dir();
        let mut log = open_log(&disk, growth, 0);
        for raw in 1..=50 {
            log.append(zxid(raw), &payload(raw, 300)).unwrap();
            if raw % 3 == 0 {
                let flushed = log.flush().unwrap();
                assert_eq!((flushed.zxid, flushed.entries), (zxid(raw), if raw == 21 { 1 } else { 3 }));
                log.preallocate().unwrap();
            }
            if raw == 20 {
                assert_eq!(log.roll().unwrap().zxid, zxid(20));
            }
        }
        assert_eq!((log.appended(), log.flushed()), (zxid(50), zxid(48)));
        for after in 0..48 {
            assert_eq!(
                read_all(&disk, after).unwrap(),
                ((after + 1..=48).collect(), vec![]),
                "{growth} {after}"
            );
        }
    }
}

#[test]
fn log_file_is_preallocated_with_zeros() {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 1000, 0);
    let mut lens = Vec::new();
    for raw in 1..=13 {
        log.append(zxid(raw), &payload(raw, 200)).unwrap();
        log.flush().unwrap();
        lens.push(log.current_file().unwrap().1);
    }
    // Each entry is 249 bytes. The fifth does not fit in 1016 bytes, so 1000 more zeros are written after it.
    assert_eq!(lens, [1016, 1016, 1016, 1016, 2261, 2261, 2261, 2261, 2261, 3506, 3506, 3506, 3506]);
    log.preallocate().unwrap();
    assert_eq!(log.current_file().unwrap().1, 4506);
    log.preallocate().unwrap();
    assert_eq!(log.current_file().unwrap().1, 4506);
    let bytes = disk.get(log.current_file().unwrap().0).unwrap();
    assert_eq!(bytes.len(), 4506);
    assert!(bytes[16 + 13 * 249..].iter().all(|&byte| byte == 0));
}

#[test]
fn log_file_grows_in_small_steps_and_only_with_a_batch_in_low_latency_mode() {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 64 << 20, 0);
    log.set_low_latency(true);
    let mut written = 16;
    for raw in 1..=50 {
        log.append(zxid(raw), &payload(raw, 5000)).unwrap();
        written += log.flush().unwrap().bytes;
        let len = log.current_file().unwrap().1;
        assert!(len - written <= 64 << 10, "{len} bytes for {written}");
        log.preallocate().unwrap();
        assert_eq!(log.current_file().unwrap().1, len);
    }
    log.set_low_latency(false);
    log.preallocate().unwrap();
    assert!(log.current_file().unwrap().1 - written >= 1 << 20);
}

#[test]
fn log_file_is_preallocated_only_while_batches_are_small() {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 100_000, 0);
    let mut written = 16;
    let mut zeros_after = |zxids: std::ops::RangeInclusive<i64>, len: usize| {
        for raw in zxids {
            log.append(zxid(raw), &payload(raw, len)).unwrap();
            written += log.flush().unwrap().bytes;
            log.preallocate().unwrap();
        }
        log.current_file().unwrap().1 - written
    };
    assert!(zeros_after(1..=5, 200) >= 50_000);
    assert_eq!(zeros_after(6..=20, 300_000), 0);
    assert!(zeros_after(21..=40, 200) >= 50_000);
}

#[test]
fn new_log_file_is_started_when_the_size_limit_is_reached() {
    let disk = disk_with_dir();
    let mut options = crate::common::log_options(0);
    options.file_size_max = Some(1000);
    let mut log = zabra_storage::TxnLog::open(Arc::new(disk.clone()), options, zxid(0));
    for raw in 1..=10 {
        log.append(zxid(raw), &payload(raw, 400)).unwrap();
        log.flush().unwrap();
    }
    let names: Vec<_> = zabra_storage::list_logs(&disk, Path::new(DIR)).unwrap();
    assert_eq!(names.iter().map(|file| file.zxid.raw()).collect::<Vec<_>>(), [1, 4, 7, 10]);
    assert_eq!(read_all(&disk, 0).unwrap().0, (1..=10).collect::<Vec<_>>());
}

#[test]
fn appending_to_the_log_rejects_old_zxids_and_invalid_payloads() {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 0, 5);
    assert!(matches!(log.append(zxid(5), &payload(5, 0)), Err(LogError::OutOfOrder { .. })));
    assert!(matches!(log.append(zxid(6), &payload(7, 0)), Err(LogError::BadPayload { .. })));
    assert!(matches!(log.append(zxid(6), &[]), Err(LogError::BadPayload { .. })));
    log.append(zxid(6), &payload(6, 0)).unwrap();
    assert_eq!(log.flush().unwrap().entries, 1);
    assert_eq!(log.flush().unwrap().entries, 0);
}

/// ZooKeeper releases before 3.7 silently drop a multi that contains `Create2`, so a downgrade would lose it.
#[test]
fn multi_transaction_is_logged_in_a_format_readable_by_versions_older_than_3_7() {
    let create = CreateTxn {
        path: "/a".into(),
        data: Some(b"data"),
        acl: AclList::OPEN,
        ephemeral: false,
        parent_cversion: 1,
    };
    let part = |kind: TxnType| SubTxn { kind: kind.code(), txn: Txn::Create(create.clone()) };
    let payload = |kind| {
        let (session, cxid, time) = (SessionId::from_raw(1), Xid::from_raw(1), WallTime::from_millis(1));
        let header = TxnHeader { session, cxid, zxid: zxid(1), time, kind: TxnType::Multi.code() };
        let digest = Some(TxnDigest { version: TxnDigest::VERSION, digest: 7 });
        let mut payload = Vec::new();
        encode_txn(&mut payload, &header, &Txn::Multi(vec![part(TxnType::Create), part(kind)]), digest);
        payload
    };
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 0, 0);
    log.append(zxid(1), &payload(TxnType::Create2)).unwrap();
    log.flush().unwrap();
    let mut reader = LogReader::open(Arc::new(disk), Path::new(DIR), zxid(0), FieldLimit::default()).unwrap();
    assert_eq!(reader.next().unwrap().unwrap().payload, payload(TxnType::Create));
}

/// ZooKeeper can log a transaction above `jute.maxbuffer`, and then fails to start. A server that treated
/// such a transaction as corruption or a disk failure would stop again after every restart.
// Test tags: slow
#[test]
fn oversized_transaction_is_written_and_read_back() {
    let limit = FieldLimit::default().0;
    let (disk, mut log) = {
        let disk = disk_with_dir();
        (disk.clone(), open_log(&disk, 4096, 0))
    };
    for (raw, len) in (1..).zip([10, limit - 36, limit + 1, 3 * limit, 10]) {
        log.append(zxid(raw), &payload(raw, len)).unwrap();
        log.flush().unwrap();
    }
    assert_eq!(read_all(&disk, 0).unwrap(), ((1..=5).collect(), vec![]));
    let (path, _) = log.current_file().unwrap();
    let whole = disk.get(path).unwrap();
    // A flipped byte in an oversized entry must be reported as damage, as in a normal one. Corrupt the third
    // of the five entries.
    let third = 16 + 2 * 13 + payload(1, 10).len() + payload(2, limit - 36).len();
    for at in [third + 7, third + 10, third + 12, third + limit, third + 13 + payload(3, limit + 1).len() - 1]
    {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        let damage = damage_of(reread("log.1", &bytes).unwrap_err());
        assert_eq!((damage.offset, damage.last), (third as u64, zxid(2)), "{at}");
    }
}

#[test]
fn any_disk_failure_closes_the_log() {
    for fault in [Fault::Io, Fault::NoSpace, Fault::ShortWrite] {
        for call in 1.. {
            let disk = disk_with_dir();
            let mut log = open_log(&disk, 512, 0);
            log.append(zxid(1), &payload(1, 100)).unwrap();
            log.flush().unwrap();
            log.roll().unwrap();
            log.append(zxid(2), &payload(2, 300)).unwrap();
            disk.fail_at(call, fault);
            let Err(error) = log.flush().and_then(|_| log.preallocate()) else {
                assert_eq!(
                    call, 10,
                    "create, write, sync, rename, sync of the directory, write, sync, fill, sync"
                );
                break;
            };
            assert!(matches!(error, LogError::Disk(_)), "{error}");
            assert!(log.is_closed());
            assert!(matches!(log.append(zxid(3), &payload(3, 100)), Err(LogError::Closed)));
            assert!(matches!(log.flush(), Err(LogError::Closed)));
            assert!(matches!(log.preallocate(), Err(LogError::Closed)));
            disk.crash(Loss::Unsynced, 0);
            let read = read_all(&disk, 0).unwrap().0;
            assert_eq!(read, (1..=log.flushed().raw()).collect::<Vec<_>>(), "{fault:?} at {call}");
        }
    }
}

#[test]
fn log_flush_fails_on_read_only_disk() {
    let disk = disk_with_dir();
    disk.set_read_only(true);
    let mut log = open_log(&disk, 512, 0);
    log.append(zxid(1), &payload(1, 100)).unwrap();
    assert!(matches!(log.flush(), Err(LogError::Disk(_))));
}

#[test]
fn new_log_file_never_overwrites_an_existing_file_that_contains_transactions() {
    let (disk, bytes, ends) = log_with(&[1, 2]);
    let mut log = open_log(&disk, 0, 0);
    log.append(zxid(1), &payload(1, 0)).unwrap();
    assert!(matches!(log.flush(), Err(LogError::WouldReplace { .. })));
    // A file whose first entry is incomplete is replaced, as in ZooKeeper.
    let disk = FaultDisk::new();
    disk.put(&Path::new(DIR).join("log.1"), &bytes[..ends[1] - 1]);
    let mut log = open_log(&disk, 0, 0);
    log.append(zxid(1), &payload(1, 0)).unwrap();
    log.flush().unwrap();
    assert_eq!(read_all(&disk, 0).unwrap().0, [1]);
}

#[test]
fn incomplete_last_log_entry_is_dropped_wherever_it_was_cut_off() {
    let (_, bytes, ends) = log_with(&[1, 2, 3, 4]);
    for len in 16..bytes.len() {
        let whole = ends.iter().skip(1).filter(|&&end| end <= len).count() as i64;
        let mut padded = bytes[..len].to_vec();
        padded.resize(bytes.len() + 5000, 0);
        for (kind, content) in [("cut", &bytes[..len]), ("zeros", &padded[..])] {
            let (zxids, notices) =
                reread("log.1", content).unwrap_or_else(|error| panic!("{kind} {len}: {error}"));
            assert_eq!(zxids, (1..=whole).collect::<Vec<_>>(), "{kind} at {len}");
            // An entry starts with zero bytes, so a remainder of only zeros counts as padding.
            let written = content.iter().rposition(|&byte| byte != 0).unwrap_or(0) + 1;
            let quiet = written <= ends[whole as usize];
            assert_eq!(notices.is_empty(), quiet, "{kind} at {len}");
        }
        // After a restart, writing continues in a new file, as in ZooKeeper.
        let disk = FaultDisk::new();
        disk.put(&Path::new(DIR).join("log.1"), &padded);
        let mut log = open_log(&disk, 0, whole);
        log.append(zxid(whole + 1), &payload(whole + 1, 77)).unwrap();
        log.flush().unwrap();
        assert_eq!(read_all(&disk, 0).unwrap().0, (1..=whole + 1).collect::<Vec<_>>());
    }
}

#[test]
fn truncated_log_header_is_reported_as_corruption_but_an_empty_last_log_file_is_accepted() {
    let (_, bytes, _) = log_with(&[1]);
    for len in 1..16 {
        let damage = damage_of(reread("log.1", &bytes[..len]).unwrap_err());
        assert_eq!(damage.found, DamageKind::ShortHeader);
    }
    assert_eq!(reread("log.1", &bytes[..16]).unwrap(), (vec![], vec![]));
    let (zxids, notices) = reread("log.1", &[]).unwrap();
    assert_eq!((zxids.len(), notices.len()), (0, 1));
    // Only the last file may be empty.
    let disk = FaultDisk::new();
    disk.put(&Path::new(DIR).join("log.1"), &[]);
    disk.put(&Path::new(DIR).join("log.2"), &bytes);
    assert_eq!(damage_of(read_all(&disk, 0).unwrap_err()).found, DamageKind::ShortHeader);
}

#[test]
fn corrupting_one_byte_of_the_log_never_causes_a_transaction_to_be_lost_silently() {
    let (_, bytes, ends) = log_with(&[1, 2, 3]);
    let mut padded = bytes.clone();
    padded.resize(3000, 0);
    for content in [&bytes, &padded] {
        for at in 0..bytes.len() {
            for flip in [0x01, 0x02, 0x10, 0x80, 0xff] {
                let mut content = content.clone();
                content[at] ^= flip;
                match reread("log.1", &content) {
                    // Like ZooKeeper, the reader checks only the magic bytes of the header.
                    Ok((zxids, _)) => {
                        assert!((4..16).contains(&at), "byte {at} ^ {flip:#x}");
                        assert_eq!(zxids, [1, 2, 3]);
                    }
                    Err(error) => {
                        let damage = damage_of(error);
                        let entry = ends.iter().rposition(|&end| end <= at).map_or(0, |entry| ends[entry]);
                        assert_eq!(
                            damage.offset,
                            if at < 4 { 0 } else { entry as u64 },
                            "byte {at} ^ {flip:#x}"
                        );
                        assert!(!damage.torn, "byte {at} ^ {flip:#x}");
                    }
                }
            }
        }
    }
}

#[test]
fn overwritten_field_in_middle_log_entry_is_reported_as_damage() {
    let (_, bytes, ends) = log_with(&[1, 2, 3]);
    let at = ends[1];
    let cases: [(&str, std::ops::Range<usize>, u8, StopReason); 5] = [
        ("length", at + 8..at + 12, 0, StopReason::ZeroLength),
        ("checksum", at..at + 8, 0, StopReason::BadChecksum),
        ("end", ends[2] - 1..ends[2], 0, StopReason::NoEnd(0)),
        ("payload", at + 20..at + 40, 0, StopReason::BadChecksum),
        ("head", at..at + 12, 0, StopReason::ZeroLength),
    ];
    for (what, range, value, stop) in cases {
        let mut content = bytes.clone();
        content.resize(4000, 0);
        content[range].fill(value);
        let damage = damage_of(reread("log.1", &content).unwrap_err());
        assert_eq!((damage.offset, damage.last), (at as u64, zxid(1)), "{what}");
        let DamageKind::Stop { stop: found, hidden } = damage.found else { panic!("{what}: {damage}") };
        assert_eq!(found, stop, "{what}");
        assert_eq!(hidden.map(|hidden| (hidden.entries, hidden.first)), Some((1, zxid(3))), "{what}");
        assert!(damage.to_string().contains("after the damage: 1 ("), "{damage}");
    }
}

#[test]
fn zeroed_sector_in_log_is_treated_as_torn_write() {
    let zxids: Vec<_> = (1..=40).collect();
    let (_, bytes, ends) = log_with(&zxids);
    for sector in 1..bytes.len() / 512 {
        let mut content = bytes.clone();
        content.resize(bytes.len() + 2000, 0);
        content[sector * 512..(sector + 1) * 512].fill(0);
        let whole = ends.iter().skip(1).filter(|&&end| end <= sector * 512).count() as i64;
        match reread("log.1", &content) {
            Ok((zxids, notices)) => {
                assert_eq!(zxids, (1..=whole).collect::<Vec<_>>());
                assert_eq!(notices.len(), 1);
            }
            // The end marker is present but the checksum is wrong, so this is reported to the operator as
            // probably torn.
            Err(error) => {
                let damage = damage_of(error);
                assert!(damage.torn && !damage.to_string().is_empty());
                assert!(
                    matches!(damage.found, DamageKind::Stop { stop: StopReason::BadChecksum, .. }),
                    "{damage}"
                );
            }
        }
    }
}

#[test]
fn incomplete_entry_above_the_size_limit_is_a_torn_write() {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 0, 0);
    // The payload repeats, so some of its prefixes have its checksum. With this length, no end marker follows them.
    for (raw, len) in [(1, 100), (2, 3_000_000)] {
        log.append(zxid(raw), &payload(raw, len)).unwrap();
    }
    log.flush().unwrap();
    let mut bytes = disk.get(&Path::new(DIR).join("log.1")).unwrap();
    assert_eq!(reread("log.1", &bytes).unwrap().0, [1, 2]);
    let (zxids, notices) = reread("log.1", &bytes[..2 << 20]).unwrap();
    assert_eq!((zxids, notices.len()), (vec![1], 1));

    // With its end marker, the entry may have been acknowledged.
    bytes[1 << 20..2 << 20].fill(0);
    assert!(reread("log.1", &bytes).is_err());
}

/// Simulates a torn write of a log entry that starts near the end of a disk sector. The write to that sector,
/// which holds the entry's checksum, was lost, but the following sectors reached the disk.
#[test]
fn log_entry_whose_first_sector_was_not_written_is_treated_as_a_torn_write() {
    for left in 5..12 {
        // Write two entries, the first of which ends `left` bytes before a sector boundary.
        let log = |len| {
            let disk = disk_with_dir();
            let mut log = open_log(&disk, 4096, 0);
            for (raw, len) in [(1, len), (2, 600)] {
                log.append(zxid(raw), &payload(raw, len)).unwrap();
            }
            log.flush().unwrap();
            disk.get(&Path::new(DIR).join("log.1")).unwrap()
        };
        let end_of_first =
            |bytes: &[u8]| 16 + 12 + i32::from_be_bytes(bytes[24..28].try_into().unwrap()) as usize + 1;
        let some = log(100);
        let missing = 512 - left - end_of_first(&some);
        let mut bytes = log(100 + missing);
        let at = end_of_first(&bytes);
        assert_eq!(at, 512 - left);
        bytes[at..512].fill(0);
        let (zxids, notices) = reread("log.1", &bytes).unwrap();
        assert_eq!((zxids, notices.len()), (vec![1], 1));
        // If part of the previous entry is zeroed too, the reader reports damage.
        bytes[at - 20..at].fill(0);
        assert!(reread("log.1", &bytes).is_err());
    }
}

#[test]
fn zeroed_sector_followed_by_over_1000_transactions_is_treated_as_corruption() {
    let zxids: Vec<_> = (1..=1100).collect();
    let (_, bytes, ends) = log_with(&zxids);
    let mut content = bytes.clone();
    let sector = ends[3] / 512 + 1;
    content[sector * 512..(sector + 1) * 512].fill(0);
    let damage = damage_of(reread("log.1", &content).unwrap_err());
    assert!(!damage.torn);
}

#[test]
fn large_log_batch_is_split_across_several_fsyncs() {
    for (count, len, calls) in [(1000, 10, 2), (1001, 10, 4), (2500, 10, 6), (20, 1 << 20, 4)] {
        let disk = disk_with_dir();
        let mut log = open_log(&disk, 0, 0);
        log.append(zxid(1), &payload(1, 10)).unwrap();
        log.flush().unwrap();
        let before = disk.calls();
        for raw in 2..count + 2 {
            log.append(zxid(raw), &payload(raw, len)).unwrap();
        }
        assert_eq!(log.flush().unwrap().entries, count as u64);
        assert_eq!(disk.calls() - before, calls, "a write and a sync for each piece");
        assert_eq!(read_all(&disk, 0).unwrap().0, (1..count + 2).collect::<Vec<_>>());
        assert_eq!(log.flush().unwrap().entries, 0);
    }
}

#[test]
fn transactions_missing_from_the_log_are_detected() {
    let (_, one, _) = log_with(&[1, 2, 3]);
    let (_, four, _) = log_with(&[4, 5]);
    let (_, six, _) = log_with(&[6, 7]);
    let dir = Path::new(DIR);
    let disk = FaultDisk::new();
    disk.put(&dir.join("log.1"), &one);
    disk.put(&dir.join("log.6"), &six);
    let damage = damage_of(read_all(&disk, 0).unwrap_err());
    assert_eq!((damage.found, damage.last), (DamageKind::Gap { zxid: zxid(6) }, zxid(3)));
    assert!(damage.file.ends_with("log.6"));
    // If the previous file has a torn end, the error points there instead.
    disk.put(&dir.join("log.1"), &one[..one.len() - 1]);
    let damage = damage_of(read_all(&disk, 0).unwrap_err());
    assert!(damage.file.ends_with("log.1"), "{damage}");
    assert_eq!(damage.last, zxid(2));
    // The gap does not matter if a snapshot covers it.
    assert_eq!(read_all(&disk, 5).unwrap().0, [6, 7]);
    disk.put(&dir.join("log.1"), &one);
    disk.put(&dir.join("log.4"), &four);
    assert_eq!(read_all(&disk, 0).unwrap().0, (1..=7).collect::<Vec<_>>());
    // The log starts too late for the given zxid.
    assert_eq!(
        damage_of(read_error_for_file(&disk, "log.6", &six, 3)).found,
        DamageKind::Gap { zxid: zxid(6) }
    );
}

fn read_error_for_file(_: &FaultDisk, name: &str, bytes: &[u8], after: i64) -> ReadError {
    let disk = FaultDisk::new();
    disk.put(&Path::new(DIR).join(name), bytes);
    read_all(&disk, after).unwrap_err()
}

#[test]
fn first_logged_zxid_of_new_epoch_must_have_counter_one() {
    let (_, old, ends) = log_with(&[0x1_0000_0001, 0x1_0000_0002]);
    let (_, new, _) = log_with(&[0x3_0000_0001, 0x3_0000_0002]);
    let (_, late, _) = log_with(&[0x3_0000_0002]);
    let dir = Path::new(DIR);
    let disk = FaultDisk::new();
    disk.put(&dir.join("log.100000001"), &old);
    disk.put(&dir.join("log.300000001"), &new);
    let all = [0x1_0000_0001, 0x1_0000_0002, 0x3_0000_0001, 0x3_0000_0002];
    assert_eq!(read_all(&disk, 0).unwrap().0, all);
    // A torn end before a new epoch is accepted, but a corrupt one is not.
    disk.put(&dir.join("log.100000001"), &old[..ends[2] - 3]);
    let (zxids, notices) = read_all(&disk, 0).unwrap();
    assert_eq!((zxids, notices.len()), (vec![all[0], all[2], all[3]], 1));
    let mut damaged = old.clone();
    damaged[ends[1] + 11] ^= 1;
    disk.put(&dir.join("log.100000001"), &damaged);
    assert_eq!(damage_of(read_all(&disk, 0).unwrap_err()).offset, ends[1] as u64);
    let disk = FaultDisk::new();
    disk.put(&dir.join("log.100000001"), &old);
    disk.put(&dir.join("log.300000002"), &late);
    assert!(matches!(damage_of(read_all(&disk, 0).unwrap_err()).found, DamageKind::Gap { .. }));
}

#[test]
fn duplicate_transactions_in_the_log_are_skipped() {
    let (_, one, _) = log_with(&[1, 2, 3]);
    let (_, two, _) = log_with(&[2, 3, 4]);
    let disk = FaultDisk::new();
    disk.put(&Path::new(DIR).join("log.1"), &one);
    disk.put(&Path::new(DIR).join("log.2"), &two);
    let (zxids, notices) = read_all(&disk, 0).unwrap();
    assert_eq!(zxids, [1, 2, 3, 4]);
    assert_eq!(notices.len(), 2);
}

#[test]
fn reader_ignores_files_that_are_not_logs() {
    let disk = disk_with_dir();
    for name in ["log.x", "log", "snapshot.1", "new-log.tmp", "acceptedEpoch"] {
        disk.put(&Path::new(DIR).join(name), b"not a log");
    }
    assert_eq!(read_all(&disk, 0).unwrap(), (vec![], vec![]));
    let reader = LogReader::open(Arc::new(disk), Path::new("/elsewhere"), zxid(0), FieldLimit::default());
    assert!(reader.is_err());
}

#[test]
fn written_log_pages_are_dropped_from_page_cache_once() {
    let disk = disk_with_dir();
    let mut log = open_log(&disk, 1 << 20, 0);
    for raw in 1..=300 {
        log.append(zxid(raw), &payload(raw, 10_000)).unwrap();
        log.flush().unwrap();
        log.preallocate().unwrap();
    }
    let forgotten = disk.dropped_ranges(log.current_file().unwrap().0);
    assert_eq!(forgotten.len(), 2, "{forgotten:?}");
    let mut end = 0;
    for (offset, len) in forgotten {
        assert_eq!((offset, len % (64 << 10)), (end, 0));
        assert!(len >= 1 << 20);
        end += len;
    }
    assert_eq!(read_all(&disk, 0).unwrap().0, (1..=300).collect::<Vec<_>>());
}
