//! Checks that transactions round-trip, that truncated ones are rejected, and that decoders never panic.

use std::borrow::Cow;

use proptest::prelude::*;
use zabra_proto::{
    AclList, CreateTxn, OpCode, Reader, Request, SubTxn, TXN_HEADER_LEN, Txn, TxnDigest, TxnHeader, TxnType,
    decode_txn, encode_txn, normalize_txn, txn_for_3_4, txn_for_3_5, txn_record_len,
};
use zabra_types::{Acl, Perms, SessionId, WallTime, Xid, Zxid};

fn header(kind: i32) -> TxnHeader {
    TxnHeader {
        session: SessionId::from_raw(0x0100_0022_cc60_0000),
        cxid: Xid::from_raw(0),
        zxid: Zxid::from_raw(1),
        time: WallTime::from_millis(0x01a1_fc91_9152),
        kind,
    }
}

#[test]
fn create_session_txn_matches_golden_bytes() {
    let golden = [
        0x01, 0, 0, 0x22, 0xcc, 0x60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0x01, 0xa1, 0xfc, 0x91,
        0x91, 0x52, 0xff, 0xff, 0xff, 0xf6, 0, 0, 0x27, 0x10, 0, 0, 0, 2, 0, 0, 0, 0, 0x51, 0xc6, 0xd6, 0x60,
    ];
    let (header, txn, digest) = decode_txn(&golden).unwrap();
    assert_eq!(txn, Txn::CreateSession { timeout_ms: 10_000 });
    assert_eq!(digest, Some(TxnDigest { version: 2, digest: 0x51c6_d660 }));
    let mut again = Vec::new();
    encode_txn(&mut again, &header, &txn, digest);
    assert_eq!(again, golden);
}

fn acl_bytes() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec((any::<i32>(), "[a-z]{1,6}", ".{0,8}"), 0..4).prop_map(|entries| {
        let acls: Vec<Acl> = entries
            .into_iter()
            .map(|(perms, scheme, id)| Acl::new(Perms::from_raw(perms), &scheme, &id))
            .collect();
        AclList::encode_entries(&acls)
    })
}

#[derive(Clone, Debug)]
struct Parts {
    path: String,
    data: Option<Vec<u8>>,
    acl: Vec<u8>,
    number: i32,
    long: i64,
    flag: bool,
    paths: Vec<String>,
}

prop_compose! {
    fn parts()(
        path in "/.{0,20}", data in proptest::option::of(proptest::collection::vec(any::<u8>(), 0..40)),
        acl in acl_bytes(), number in any::<i32>(), long in any::<i64>(), flag in any::<bool>(),
        paths in proptest::collection::vec("/[a-z]{1,8}", 0..4),
    ) -> Parts {
        Parts { path, data, acl, number, long, flag, paths }
    }
}

fn single(which: usize, p: &Parts) -> (TxnType, Txn<'_>) {
    let path = || Cow::Borrowed(p.path.as_str());
    let acl = AclList::from_encoded(&p.acl).expect("made by encode_entries");
    let create =
        CreateTxn { path: path(), data: p.data.as_deref(), acl, ephemeral: false, parent_cversion: p.number };
    match which {
        0 => (TxnType::Create, Txn::Create(CreateTxn { ephemeral: p.flag, ..create })),
        1 => (TxnType::Create2, Txn::Create(CreateTxn { ephemeral: p.flag, ..create })),
        2 => (TxnType::CreateContainer, Txn::CreateContainer(create)),
        3 => (TxnType::CreateTtl, Txn::CreateTtl(create, p.long)),
        4 => (TxnType::Delete, Txn::Delete { path: path() }),
        5 => (TxnType::DeleteContainer, Txn::Delete { path: path() }),
        6 => (TxnType::SetData, Txn::SetData { path: path(), data: p.data.as_deref(), version: p.number }),
        7 => (TxnType::SetAcl, Txn::SetAcl { path: path(), acl, version: p.number }),
        8 => (TxnType::Error, Txn::Error { code: p.number }),
        9 => (TxnType::Check, Txn::Check { path: path(), version: p.number }),
        10 => (TxnType::Reconfig, Txn::SetData { path: path(), data: p.data.as_deref(), version: p.number }),
        11 => (TxnType::CreateSession, Txn::CreateSession { timeout_ms: p.number }),
        _ => (
            TxnType::CloseSession,
            Txn::CloseSession { paths: Some(p.paths.iter().map(|p| Cow::Borrowed(p.as_str())).collect()) },
        ),
    }
}

proptest! {
    #[test]
    fn transactions_round_trip(p in parts(), which in 0usize..13, subs in proptest::collection::vec((0usize..10, parts()), 0..4),
                    multi in any::<bool>(), digest in proptest::option::of(any::<u64>())) {
        let digest = digest.map(|digest| TxnDigest { version: 2, digest });
        let (kind, txn) = if multi || which == 9 {
            let subs = subs.iter().map(|(which, p)| {
                let (kind, txn) = single(*which, p);
                SubTxn { kind: kind.code(), txn }
            }).collect();
            (TxnType::Multi, Txn::Multi(subs))
        } else {
            single(which, &p)
        };
        let header = header(kind.code());
        let mut bytes = Vec::new();
        encode_txn(&mut bytes, &header, &txn, digest);
        prop_assert_eq!(TXN_HEADER_LEN + txn_record_len(&txn) + digest.map_or(0, |_| 12), bytes.len());
        let decoded = decode_txn(&bytes).unwrap();
        prop_assert_eq!(&decoded, &(header, txn, digest));
        let mut again = Vec::new();
        encode_txn(&mut again, &decoded.0, &decoded.1, decoded.2);
        prop_assert_eq!(&again, &bytes);
        prop_assert_eq!(normalize_txn(&bytes), Ok(None));
        if digest.is_some() {
            let longer = [&bytes[..], &[7; 5]].concat();
            prop_assert_eq!(&decode_txn(&longer).unwrap(), &decoded, "trailing bytes should be ignored");
            prop_assert_eq!(normalize_txn(&longer), Ok(Some(bytes)));
        }
    }

    #[test]
    fn truncated_transaction_is_rejected_unless_valid_in_pre_3_4_format(p in parts(), which in 0usize..9) {
        let (kind, txn) = single(which, &p);
        let mut bytes = Vec::new();
        encode_txn(&mut bytes, &header(kind.code()), &txn, None);
        for len in 0..bytes.len() {
            let old_form = kind == TxnType::Create && len == bytes.len() - 4;
            prop_assert_eq!(decode_txn(&bytes[..len]).is_ok(), old_form, "cut at {}", len);
            prop_assert_eq!(normalize_txn(&bytes[..len]).is_ok(), old_form, "cut at {}", len);
        }
    }

    #[test]
    fn request_and_transaction_decoders_never_panic_on_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for &op in OpCode::ALL {
            let _ = Request::decode(op, &mut Reader::new(&bytes));
        }
        let _ = decode_txn(&bytes);
    }
}

/// When ZooKeeper rolls back a multi, it changes the type of the sub-transactions before the failed one to
/// `error`, but keeps their original bodies.
#[test]
fn rolled_back_multi_operations_decode_with_error_code_zero() {
    let part = |kind, txn| SubTxn { kind, txn };
    let delete = || Txn::Delete { path: "/undone".into() };
    let check = || Txn::Check { path: "/undone".into(), version: 3 };
    let failure = || [part(-1, Txn::Error { code: -101 }), part(-1, Txn::Error { code: -2 })];
    let multi = |first: [SubTxn<'static>; 2]| Txn::Multi(first.into_iter().chain(failure()).collect());
    let digest = Some(TxnDigest { version: 2, digest: 7 });
    let bytes = |txn: &Txn<'_>| {
        let mut bytes = Vec::new();
        encode_txn(&mut bytes, &header(14), txn, digest);
        bytes
    };
    let left = bytes(&multi([part(-1, delete()), part(-1, check())]));
    let nothing = || part(-1, Txn::Error { code: 0 });
    let want = multi([nothing(), nothing()]);
    assert_eq!(decode_txn(&left), Ok((header(14), want.clone(), digest)));
    assert_eq!(normalize_txn(&left), Ok(Some(bytes(&want))));
    assert_eq!(normalize_txn(&bytes(&want)), Ok(None));
    assert_eq!(normalize_txn(&bytes(&multi([part(2, delete()), part(13, check())]))), Ok(None));
}

/// ZooKeeper 3.4 has no create2, containers or TTL znodes, so those transactions must be translated to types
/// that it knows.
#[test]
fn every_transaction_type_can_be_translated_for_older_releases() {
    let known = [-11, -10, -1, 1, 2, 5, 7, 13, 14];
    let acl = AclList::encode_entries(&[Acl::new(Perms::ALL, "world", "anyone")]);
    let parts = Parts {
        path: "/a".into(),
        data: Some(b"data".into()),
        acl,
        number: 3,
        long: 1000,
        flag: true,
        paths: vec!["/a".into()],
    };
    let encode = |kind: i32, txn: &Txn<'_>, digest| {
        let mut bytes = Vec::new();
        encode_txn(&mut bytes, &header(kind), txn, digest);
        bytes
    };
    let digest = Some(TxnDigest { version: 2, digest: 7 });
    let older = |kind: TxnType| match kind {
        TxnType::Create2 | TxnType::CreateContainer | TxnType::CreateTtl => 1,
        TxnType::DeleteContainer => 2,
        TxnType::Reconfig => 5,
        kind => kind.code(),
    };
    let singles = (0..13).map(|which| single(which, &parts));
    let (mut subs, mut older_subs) = (Vec::new(), Vec::new());
    for (kind, txn) in singles {
        let plain = match &txn {
            Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => Txn::Create(create.clone()),
            txn => txn.clone(),
        };
        assert!(known.contains(&older(kind)));
        if !matches!(kind, TxnType::Check) {
            let translated = txn_for_3_4(&encode(kind.code(), &txn, digest));
            let want = (older(kind) != kind.code()).then(|| encode(older(kind), &plain, None));
            assert_eq!(translated, Ok(want), "{kind:?}");
        }
        if !matches!(kind, TxnType::Reconfig | TxnType::CreateSession | TxnType::CloseSession) {
            subs.push(SubTxn { kind: kind.code(), txn });
            older_subs.push(SubTxn { kind: older(kind), txn: plain });
        }
    }
    let create2 = |subs: Vec<SubTxn<'_>>, kind| {
        let known = |code| if code == TxnType::Create2.code() { kind } else { code };
        let parts = subs.into_iter().map(|sub| SubTxn { kind: known(sub.kind), ..sub });
        encode(14, &Txn::Multi(parts.collect()), digest)
    };
    assert_eq!(txn_for_3_5(&create2(subs.clone(), 15)), Some(create2(subs.clone(), 1)));
    assert_eq!(txn_for_3_5(&create2(subs.clone(), 1)), None);
    let older_multi = encode(14, &Txn::Multi(older_subs), None);
    assert_eq!(txn_for_3_4(&encode(14, &Txn::Multi(subs), digest)), Ok(Some(older_multi.clone())));
    assert_eq!(txn_for_3_4(&older_multi), Ok(None));
}

#[test]
fn close_session_txn_without_path_list_keeps_its_digest() {
    let mut bytes = Vec::new();
    let digest = TxnDigest { version: 2, digest: 0x0000_0000_7000_0000 };
    encode_txn(&mut bytes, &header(-11), &Txn::CloseSession { paths: None }, Some(digest));
    let (_, txn, read) = decode_txn(&bytes).unwrap();
    assert_eq!((txn, read), (Txn::CloseSession { paths: None }, Some(digest)));
}
