//! Tests of replaying logs that are long enough for two threads.

use std::sync::Arc;

use crate::common::{disk_with_dir, fixture_options, open_log, recover_options, zxid};
use zabra_proto::{AclList, CreateTxn, SubTxn, Txn, TxnDigest, TxnHeader, TxnType, encode_txn};
use zabra_storage::{DamageKind, Disk, FaultDisk, RecoverError, RecoverOptions, Recovered, restore};
use zabra_tree::Tree;
use zabra_types::{SessionId, WallTime, Xid};

const TXNS: i64 = 80;
static DATA: [u8; 30_000] = [7; 30_000];

/// Logs multis that mix creates with another operation, ten to a file. Those in `undecodable` are cut short.
fn long_log(undecodable: &[i64]) -> (FaultDisk, Tree) {
    let (disk, mut tree) = (disk_with_dir(), Tree::new(fixture_options()));
    let mut log = open_log(&disk, 0, 0);
    for raw in 1..=TXNS {
        let create = |name: &str, len, ephemeral| {
            let (path, data) = (format!("/{name}{raw}").into(), Some(&DATA[..len]));
            let create = CreateTxn { path, data, acl: AclList::OPEN, ephemeral, parent_cversion: -1 };
            SubTxn { kind: TxnType::Create.code(), txn: Txn::Create(create) }
        };
        let mut ops = vec![create("a", DATA.len(), false), create("b", 10, true), create("c", 0, false)];
        let delete = Txn::Delete { path: format!("/a{}", raw - 1).into() };
        ops.insert(raw as usize % 4, SubTxn { kind: TxnType::Delete.code(), txn: delete });
        let header = TxnHeader {
            session: SessionId::from_raw(1),
            cxid: Xid::default(),
            zxid: zxid(raw),
            time: WallTime::from_millis(1000 + raw),
            kind: TxnType::Multi.code(),
        };
        let (txn, mut payload) = (Txn::Multi(ops), Vec::new());
        tree.apply(&header, &txn, &mut ());
        encode_txn(
            &mut payload,
            &header,
            &txn,
            Some(TxnDigest { version: TxnDigest::VERSION, digest: tree.digest() }),
        );
        if undecodable.contains(&raw) {
            payload.truncate(DATA.len());
        }
        log.append(zxid(raw), &payload).expect("the disk works");
        if raw % 10 == 0 {
            log.roll().expect("the disk works");
        }
    }
    (disk, tree)
}

fn replay(disk: FaultDisk) -> Result<Recovered, RecoverError> {
    let (disk, mut last): (Arc<dyn Disk>, _) = (Arc::new(disk), 0);
    restore(&disk, &RecoverOptions { trust_empty_snapshot: true, ..recover_options() }, |replayed, _| {
        last += 1;
        assert_eq!(replayed, zxid(last));
    })
}

#[test]
fn long_log_gives_the_tree_that_wrote_it() {
    let (disk, tree) = long_log(&[]);
    let recovered = replay(disk).unwrap();
    assert_eq!((recovered.last_zxid, recovered.report.mismatches), (zxid(TXNS), 0));
    assert_eq!(recovered.tree.state_digest(), tree.state_digest());
}

#[test]
fn first_undecodable_transaction_is_reported_by_either_thread() {
    for (first, file) in [(42, "log.29"), (51, "log.33")] {
        let (disk, _) = long_log(&[first, first + 9]);
        let Err(RecoverError::Log(damage)) = replay(disk) else { panic!("no damage at {first}") };
        assert!(matches!(damage.found, DamageKind::BadRecord(_)) && damage.file.ends_with(file), "{damage}");
        assert_eq!(damage.last, zxid(first - 1));
    }
}

#[test]
fn missing_log_file_is_reported_by_either_thread() {
    for (last, file) in [(40, "log.29"), (50, "log.33")] {
        let (disk, _) = long_log(&[]);
        disk.remove(&recover_options().dirs.logs.join(file)).unwrap();
        let Err(RecoverError::Log(damage)) = replay(disk) else { panic!("no damage after {last}") };
        assert_eq!(damage.last, zxid(last));
    }
}
