//! Tests that small requests that touch many znodes or ACL entries use bounded time and memory.

use stats_alloc::Region;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use zabra_node::{LiveSessions, NodeOptions, Owner, PrepareContext, Prepared, Preparer, Proposal, Submitter};
use zabra_proto::{AclList, FieldLimit, MultiHeader, OpCode, Put, Txn, decode_txn, write_multi_end};
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{Acl, AuthSchemes, Identity, KeeperError, Perms, SessionId, WallTime, Xid, Zxid};

use crate::{ALLOCATOR, lock_measurements};

/// A mock session tracker that treats every session as live.
struct Sessions;

impl LiveSessions for Sessions {
    fn check(&self, _: SessionId, _: Owner) -> Result<(), KeeperError> {
        Ok(())
    }
}

/// A mock authentication provider that counts identity comparisons.
#[derive(Default)]
struct Schemes {
    compared: AtomicUsize,
}

impl AuthSchemes for Schemes {
    fn exists(&self, _: &str) -> bool {
        true
    }

    fn is_valid_id(&self, _: &str, _: &str) -> bool {
        true
    }

    fn matches(&self, _: &str, connection_id: &str, acl_id: &str) -> bool {
        self.compared.fetch_add(1, Relaxed);
        connection_id == acl_id
    }

    fn authenticates(&self, _: &str) -> bool {
        true
    }

    fn user_name<'a>(&self, _: &str, id: &'a str) -> &'a str {
        id
    }
}

/// A test fixture with a request preparer and a data tree, without networking or storage.
struct World {
    tree: Tree,
    preparer: Preparer,
    schemes: Schemes,
    limit: FieldLimit,
}

impl World {
    fn new() -> Self {
        let preparer = Preparer::new(NodeOptions::default(), Zxid::ZERO);
        Self {
            tree: Tree::new(TreeOptions::default()),
            preparer,
            schemes: Schemes::default(),
            limit: FieldLimit::default(),
        }
    }

    fn prepare(&mut self, op: OpCode, body: &[u8]) -> Proposal {
        let identities = [Identity::new("digest", "alice")];
        let (session, xid) = (SessionId::from_raw(1), Xid::from_raw(1));
        let from = Submitter { session, xid, owner: Owner::Here, identities: &identities };
        let at = PrepareContext {
            tree: &self.tree,
            sessions: &Sessions,
            schemes: &self.schemes,
            time: WallTime::from_millis(1),
            field_limit: self.limit,
            quorum: None,
        };
        match self.preparer.prepare(&at, &from, op, body) {
            Ok(Prepared::Proposal(proposal)) => proposal,
            other => panic!("{other:?}"),
        }
    }

    fn apply(&mut self, proposal: &Proposal) {
        let (header, txn, _) = decode_txn(&proposal.payload).expect("a prepared transaction should decode");
        assert!(!matches!(txn, Txn::Error { .. }), "{txn:?}");
        self.tree.apply(&header, &txn, &mut ());
        self.preparer.committed(header.zxid);
    }

    fn run(&mut self, op: OpCode, body: &[u8]) {
        let proposal = self.prepare(op, body);
        self.apply(&proposal);
    }
}

fn create(path: &str, acl: &[u8], flags: i32) -> Vec<u8> {
    let mut body = Vec::new();
    body.put_text(path);
    body.put_buffer(None);
    body.extend_from_slice(acl);
    body.put_i32(flags);
    body
}

/// Runs a multi with thousands of operations on znodes that share one long ACL. The operations target a
/// single znode in one case and 100 znodes in the other.
#[test]
fn large_multi_checks_a_long_acl_only_once() {
    let _guard = lock_measurements();
    const ENTRIES: usize = 1_000;
    const PARTS: usize = 2_000;
    let mut acl: Vec<_> =
        (0..ENTRIES).map(|n| Acl::new(Perms::ALL, "digest", &format!("user-{n}"))).collect();
    acl.push(Acl::new(Perms::ALL, "digest", "alice"));
    let acl = AclList::encode_entries(&acl);
    for nodes in [1, 100] {
        let mut world = World::new();
        for node in 0..nodes {
            world.run(OpCode::Create, &create(&format!("/{node}"), &acl, 0));
        }
        let mut body = Vec::new();
        for part in 0..PARTS {
            MultiHeader { op: OpCode::SetData.code(), done: false, err: -1 }.encode(&mut body);
            body.put_text(&format!("/{}", part % nodes));
            body.put_buffer(None);
            body.put_i32(-1);
        }
        write_multi_end(&mut body);
        world.schemes.compared.store(0, Relaxed);
        let region = Region::new(ALLOCATOR);
        let proposal = world.prepare(OpCode::Multi, &body);
        let allocated = region.change().bytes_allocated;
        let compared = world.schemes.compared.load(Relaxed);
        assert!(
            allocated < 40 * body.len(),
            "{nodes} nodes: {allocated} bytes for a request of {}",
            body.len()
        );
        assert!(compared <= 2 * (ENTRIES + 1), "{nodes} nodes: {compared} comparisons");
        world.apply(&proposal);
    }
}

/// Closes a session with so many ephemeral znodes that only a tenth of their paths fit in the closeSession
/// transaction.
#[test]
fn closing_a_session_deletes_all_its_ephemeral_nodes_even_if_their_paths_do_not_fit_in_one_transaction() {
    let _guard = lock_measurements();
    const NODES: usize = 20_000;
    let mut world = World { limit: FieldLimit(92_000), ..World::new() };
    let acl = AclList::OPEN.as_bytes();
    world.run(OpCode::Create, &create("/services-of-a-large-installation", acl, 0));
    for node in 0..NODES {
        world.run(OpCode::Create, &create(&format!("/services-of-a-large-installation/{node:08}"), acl, 1));
    }
    let proposal = world.prepare(OpCode::CloseSession, &[]);
    let len = proposal.payload.len();
    assert!(len <= world.limit.0, "{len} bytes");
    world.apply(&proposal);
    assert_eq!(world.tree.ephemeral_count(), 0);
}
