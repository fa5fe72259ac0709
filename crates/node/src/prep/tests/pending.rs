//! Tests that new writes are validated as if all proposed but unapplied changes had been applied.

use super::*;
use alloc::format;
use zabra_types::Perms;

#[test]
fn pipelined_writes_are_validated_against_unapplied_earlier_writes() {
    let mut world = World::new(NodeOptions::default());
    let rows = [
        (create("/a", 0), "create /a 1"),
        (create("/a", 0), "error -110"),
        (set_data("/a", b"1", 0), "setData /a 1"),
        (set_data("/a", b"2", 0), "error -103"),
        (set_data("/a", b"2", 1), "setData /a 2"),
        (set_acl("/a", &[Acl::world(Perms::READ)], 0), "setACL /a 1"),
        (set_data("/a", b"3", 2), "error -102"),
        (create("/a/x", 0), "error -102"),
        (delete("/a", 2), "delete /a"),
        (delete("/a", 2), "error -101"),
        (create("/a/x", 0), "error -101"),
        (create("/a", 0), "create /a 2"),
        (create("/a/x", 1), "create /a/x 1 eph"),
        (create("/a/x/y", 0), "error -108"),
        (delete("/a", 0), "error -111"),
        (delete("/a/x", 0), "delete /a/x"),
        (delete("/a", 0), "delete /a"),
        (create("/s", 2), "create /s0000000002 3"),
        (create("/s", 3), "create /s0000000003 4 eph"),
    ];
    for (ask, expected) in rows {
        assert_eq!(shown(&world.prepare(ALICE, &ask)), expected, "{ask:?}");
    }
    world.apply_all();
    world.preparer.drop_applied();
    assert!(world.preparer.outstanding.is_empty());
}

#[test]
fn close_session_deletes_ephemerals_whose_creation_is_not_yet_applied() {
    let mut world = World::new(NodeOptions::default());
    world.set_up(
        ALICE,
        &[create("/p", 0), create("/p/kept", 1), create("/p/changed", 1), create("/p/taken", 1)],
    );
    world.set_up(BOB, &[create("/p/other", 1)]);
    world.prepare(ALICE, &create("/p/new", 1));
    world.prepare(ALICE, &set_data("/p/changed", b"x", 0));
    world.prepare(ALICE, &create("/p/gone", 1));
    world.prepare(ALICE, &delete("/p/gone", 0));
    world.prepare(ALICE, &delete("/p/taken", 0));
    world.prepare(BOB, &create("/p/taken", 1));
    assert_eq!(shown(&world.prepare(ALICE, &close())), "close /p/changed /p/kept /p/new");
    assert_eq!(shown(&world.prepare(ALICE, &set_data("/p", b"", -1))), "error -112");
    // Other sessions now see the nodes as deleted, and the parent's child count is reduced.
    assert_eq!(shown(&world.prepare(BOB, &create("/p/kept", 0))), "create /p/kept 8");
    assert_eq!(shown(&world.prepare(BOB, &delete("/p/kept", 0))), "delete /p/kept");
    assert_eq!(shown(&world.prepare(BOB, &close())), "close /p/other /p/taken");
    assert_eq!(shown(&world.prepare(ROOT, &delete("/p", -1))), "delete /p");
    world.apply_all();
    assert_eq!(world.tree.ephemeral_count(), 0);
}

#[test]
fn close_session_transaction_omits_ephemeral_paths_when_listing_is_disabled() {
    let options = NodeOptions { close_session_txn: false, digest: false, ..NodeOptions::default() };
    let mut world = World::new(options);
    world.set_up(ALICE, &[create("/a", 1)]);
    world.prepare(ALICE, &create("/b", 1));
    let at = prepare_context(&world.tree, &world.sessions, 9);
    let proposal = world.preparer.close_session(&at, ALICE).unwrap();
    assert_eq!((proposal.header.cxid, proposal.payload.len()), (Xid::default(), 32));
    world.proposed.push_back(proposal);
    assert_eq!(shown(&world.prepare(BOB, &create("/b", 0))), "create /b 3");
    world.apply_all();
    assert_eq!(world.tree.ephemeral_count(), 0);
}

/// A parent's sequence counter stops at its maximum, and no sequence number is used twice. The data version,
/// in contrast, wraps around to negative numbers.
#[test]
fn exhausted_sequence_counter_never_repeats_a_name() {
    use zabra_proto::{AclList, CreateTxn, TxnHeader};
    let mut world = World::new(extended());
    world.set_up(ALICE, &[create("/p", 0)]);
    let header = TxnHeader {
        session: ALICE,
        cxid: Xid::default(),
        zxid: Zxid::from_raw(2),
        time: WallTime::from_millis(0),
        kind: 1,
    };
    let set = |path, version| Txn::SetData { path, data: None, version };
    world.tree.apply(&TxnHeader { kind: 5, ..header }, &set("/p".into(), i32::MAX - 1), &mut ());
    let child = CreateTxn {
        path: "/p/x".into(),
        data: None,
        acl: AclList::OPEN,
        ephemeral: false,
        parent_cversion: i32::MAX - 1,
    };
    world.tree.apply(&TxnHeader { kind: 1, ..header }, &Txn::Create(child), &mut ());
    world.preparer = Preparer::new(world.options, Zxid::from_raw(2));
    let rows = [
        (set_data("/p", b"", -1), format!("setData /p {}", i32::MAX)),
        (set_data("/p", b"", i32::MAX), format!("setData /p {}", i32::MIN)),
        (set_data("/p", b"", i32::MIN), format!("setData /p {}", i32::MIN + 1)),
        (create("/p/s", 2), format!("create /p/s2147483646 {}", i32::MAX)),
        (create("/p/s", 2), "error -8".to_string()),
        (create_with(OpCode::CreateTtl, Some("/p/s"), None, Some(&open()), 6, 9), "error -8".to_string()),
        (multi(&[create("/q", 0), create("/p/s", 3)]), "create /q 2; error -8".to_string()),
        // A non-sequential create needs no sequence number and still succeeds.
        (create("/p/named", 0), format!("create /p/named {}", i32::MIN)),
        (create("/p/s", 3), "error -8".to_string()),
    ];
    for (ask, expected) in rows {
        assert_eq!(shown(&world.prepare(ALICE, &ask)), expected);
    }
    world.apply_all();
    assert_eq!(outcome(&world.prepare(ALICE, &create("/p/s", 2))), Err(KeeperError::BadArguments));
    world.apply_all();
    world.tree.apply(&TxnHeader { kind: 5, ..header }, &set("/p".into(), -2), &mut ());
    assert_eq!(shown(&world.prepare(ALICE, &set_data("/p", b"", -2))), "setData /p 0");
}

#[test]
fn only_the_super_user_can_raise_a_sequence_counter_by_creating_a_marker_znode() {
    let mut world = World::new(extended());
    world.set_up(ALICE, &[create("/p", 0)]);
    for (session, path, counter) in [
        (ALICE, "/p/.zabra-sequence-70", 1),
        (ROOT, "/p/.zabra-sequence-500", 500),
        (ROOT, "/p/.zabra-sequence-9", 501),
        (ROOT, "/p/.zabra-sequence-x", 502),
        (ROOT, "/.zabra-sequence-30", 30),
    ] {
        assert_eq!(shown(&world.prepare(session, &create(path, 0))), format!("create {path} {counter}"));
    }
    assert_eq!(shown(&world.prepare(ALICE, &create("/p/s", 2))), "create /p/s0000000502 503");
    world.apply_all();
}
