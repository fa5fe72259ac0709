//! Tests for the transaction size limit.

use super::*;
use zabra_types::Perms;

/// Returns the length of a prepared transaction.
fn len(prepared: &Prepared) -> usize {
    match prepared {
        Prepared::Proposal(proposal) => proposal.payload.len(),
        Prepared::Refused(error) => panic!("{error}"),
    }
}

/// Returns `count` distinct ACL entries with the `auth` scheme, which the server replaces with the client's
/// authenticated identities.
fn creators(count: i32) -> Vec<Acl> {
    (1..=count).map(|perms| Acl::new(Perms::from_raw(perms), "auth", "")).collect()
}

fn world() -> World {
    let mut world = World::new(extended());
    world.set_up(ALICE, &[create("/a", 0), create("/dir", 0)]);
    world
}

#[test]
fn oversized_transactions_are_rejected_without_side_effects() {
    let with = |op, path, flags| {
        create_with(op, Some(path), Some(&[7; 50]), Some(&creators(20)), flags, i64::from(flags > 4))
    };
    let asks = [
        with(OpCode::Create, "/dir/x", 0),
        with(OpCode::Create, "/dir/x-", 3),
        with(OpCode::Create2, "/dir/x", 1),
        with(OpCode::CreateContainer, "/dir/x", 4),
        with(OpCode::CreateTtl, "/dir/x-", 6),
        set_data("/a", &[7; 50], -1),
        delete("/a", -1),
    ];
    for ask in asks {
        let len = len(&world().prepare(ALICE, &ask));
        let mut world = world();
        let before = world.tree.digest();
        world.limit = FieldLimit(len - 1);
        assert_eq!(world.run(ALICE, &ask), Err(KeeperError::BadArguments), "{ask:?}");
        assert_eq!(world.tree.digest(), before, "{ask:?}");
        world.limit = FieldLimit(len);
        assert_eq!(world.run(ALICE, &ask), Ok(()), "{ask:?}");
    }
    let ask = set_acl("/a", &creators(20), -1);
    let mut world = world();
    world.limit = FieldLimit(400);
    assert_eq!(world.run(ALICE, &ask), Err(KeeperError::InvalidAcl), "the ACL by itself exceeds the limit");
}

#[test]
fn multi_fails_at_first_operation_that_exceeds_transaction_size_limit() {
    let part = |n: i32| {
        create_with(OpCode::Create, Some(&alloc::format!("/dir/{n}")), None, Some(&creators(3)), 0, 0)
    };
    let ask = multi(&(0..30).map(part).collect::<Vec<_>>());
    let mut world = world();
    world.limit = FieldLimit(ask.1.len());
    let prepared = world.prepare(ALICE, &ask);
    assert!(len(&prepared) <= world.limit.0);
    let shown = shown(&prepared);
    let codes: Vec<_> = shown.split("; ").collect();
    let failed_at = codes.iter().position(|code| *code == "error -8").unwrap();
    assert_eq!(codes.len(), 30);
    assert!(codes[failed_at + 1..].iter().all(|code| *code == "error -2"), "{shown}");
    // The operations before the failed one are also encoded as errors, because their full records would not
    // fit.
    assert!(codes[..failed_at].iter().all(|code| *code == "error 0"), "{shown}");
    let reply = world.apply_one(OpCode::Multi);
    let (_, results) = multi::result_codes(&reply);
    assert_eq!((results[0], results[failed_at], results[29]), ((-1, 0), (-1, -8), (-1, -2)));
    assert_eq!(world.tree.get("/dir").unwrap().num_children(), 0);
    world.limit = FieldLimit::default();
    assert_eq!(world.run(ALICE, &ask), Ok(()));
}

#[test]
fn close_session_deletes_all_ephemerals_even_if_path_list_is_truncated() {
    let mut world = World::new(NodeOptions::default());
    for dir in ["/a", "/b", "/c"] {
        world.set_up(BOB, &[create(dir, 0)]);
        for n in 0..40 {
            world.set_up(ALICE, &[create(&alloc::format!("{dir}/{n:02}"), 1)]);
        }
    }
    world.set_up(ALICE, &[set_data("/c/17", b"x", -1)]);
    // Add one more ephemeral znode whose creation is proposed but not yet applied.
    world.prepare(ALICE, &create("/d", 1));
    world.limit = FieldLimit(150);
    let prepared = world.prepare(ALICE, &close());
    // One znode per parent is listed, so that replaying the transaction onto a snapshot that already
    // lacks these znodes still updates each parent.
    assert_eq!(shown(&prepared), "close /a/00 /b/00 /c/00 /d /c/17");
    assert!(world.preparer.outstanding.changed_paths().len() < 10, "only the parents should need entries");
    assert_eq!(shown(&world.prepare(BOB, &delete("/a/39", -1))), "error -101");
    assert_eq!(shown(&world.prepare(BOB, &create("/a/39", 0))), "create /a/39 41");
    assert_eq!(shown(&world.prepare(BOB, &delete("/b", -1))), "delete /b");
    assert_eq!(shown(&world.prepare(ALICE, &close())), "close ");
    world.apply_all();
    assert_eq!((world.tree.ephemeral_count(), world.tree.node_count()), (0, 8));
}
