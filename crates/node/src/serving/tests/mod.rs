//! Unit tests for [`Serving`]. Behaviour that needs real clients is tested in the server and the simulator.

mod claims;
mod failover;
mod outage;
mod pair;

use super::*;
use crate::ClientRequest;
use crate::testing::Schemes;
use zabra_proto::{AclList, CreateTxn, OpCode};
use zabra_tree::TreeOptions;
use zabra_types::{Epoch, KeeperError, ServerId, Xid};

const EPOCH: Epoch = Epoch::new(3);

fn options() -> ServingOptions {
    ServingOptions {
        node: NodeOptions::default(),
        timeouts: TimeoutBounds::of_tick(2000),
        local_sessions: false,
        local_upgrading: false,
        eager_acl_check: false,
        read_only_after: Some(Duration::from_secs(2)),
        logs_moves: true,
        heartbeat_interval: Duration::from_millis(100),
    }
}

fn sessions() -> SessionTracker {
    SessionTracker::new(ServerId::new(1), 7, Duration::from_secs(2))
}

fn context(tree: &Tree) -> Context<'_> {
    let (schemes, time) = (&Schemes, WallTime::from_millis(1));
    Context { tree, schemes, time, field_limit: FieldLimit::default(), peer: None }
}

/// Builds a create request with the given raw body.
fn create(session: SessionId, xid: i32, body: &[u8]) -> ClientRequest<'_> {
    ClientRequest { session, xid: Xid::from_raw(xid), op: OpCode::Create, body, identities: &[] }
}

#[test]
fn leader_steps_down_when_zxids_run_out_but_a_standalone_server_starts_a_new_epoch() {
    let tree = Tree::new(TreeOptions::default());
    let now = Now::default();
    let last = Zxid::new(EPOCH, u32::MAX);
    let mut leader = Serving::<()>::member(options(), sessions(), now);
    assert!(
        leader.change_role(Role::Leading(EPOCH), &tree, now, |_| None).group.is_none(),
        "there were no clients"
    );
    leader.preparer = Preparer::new(leader.options.node, last);
    leader.delete_container(&context(&tree), "/a");
    assert_eq!(leader.inputs, [Input::StepDown]);

    let mut standalone = Serving::<()>::standalone(options(), sessions(), &tree, now);
    standalone.preparer = Preparer::new(standalone.options.node, last);
    standalone.delete_container(&context(&tree), "/a");
    let made = standalone.next_proposal().map(|proposal| proposal.header.zxid);
    assert_eq!((made, standalone.epoch_exhausted()), (Some(Zxid::new(Epoch::new(4), 1)), None));
}

#[test]
fn applying_a_transaction_returns_the_handle_for_replying_to_its_request() {
    let tree = Tree::new(TreeOptions::default());
    let mut serving = Serving::standalone(options(), sessions(), &tree, Now::default());
    let session = serving.sessions.create(10_000, Now::default());
    let mut ask = |request: ClientRequest<'_>, waiter| serving.write(&context(&tree), &request, |_| waiter);
    let close = |xid| ClientRequest { op: OpCode::CloseSession, ..create(session, xid, b"") };
    assert_eq!(
        ask(create(session, 1, b"?"), 'a'),
        WriteOutcome::Refused(KeeperError::MarshallingError),
        "should be rejected without a transaction"
    );
    assert_eq!(ask(close(2), 'b'), WriteOutcome::Waits);
    assert_eq!(ask(close(3), 'c'), WriteOutcome::Dropped, "the session is already closing");
    serving.delete_container(&context(&tree), "/a");
    let headers: Vec<_> = core::iter::from_fn(|| serving.next_proposal()).map(|made| made.header).collect();
    let error = Txn::Error { code: -1 };
    let waiters: Vec<_> = headers.iter().map(|header| serving.applied(header, &error).waiter).collect();
    assert_eq!(waiters, [Some('b'), None]);
}

#[test]
fn server_without_a_leader_enters_read_only_mode_after_a_delay() {
    let at = |secs| Now::new(Duration::from_secs(secs));
    let mut serving = Serving::<()>::member(options(), sessions(), at(1));
    assert!(serving.read_only_if_due(at(2)).is_none());
    assert!(serving.read_only_if_due(at(3)).is_some());
    assert!(matches!(serving.role(), ServingRole::ReadOnly));
    assert_eq!(serving.read_only_at(), None);
}

#[test]
fn read_only_mode_never_starts_during_synchronization() {
    let (at, tree) = (|secs| Now::new(Duration::from_secs(secs)), Tree::new(TreeOptions::default()));
    for role in [Role::Synchronizing(ServerId::new(3)), Role::PreparingToLead] {
        let mut serving = Serving::<()>::member(options(), sessions(), at(1));
        assert!(serving.change_role(role, &tree, at(2), |_| None).group.is_none());
        assert!(serving.read_only_if_due(at(3600)).is_none());
        assert!(serving.change_role(Role::Looking, &tree, at(3600), |_| None).group.is_none());
        assert_eq!(serving.read_only_at(), Some(at(3602)));
    }
}

#[test]
fn sessions_with_many_ephemerals_expire_in_smaller_batches() {
    let mut tree = Tree::new(TreeOptions::default());
    let mut serving = Serving::<()>::standalone(options(), sessions(), &tree, Now::default());
    for _ in 0..5 {
        let session = serving.sessions.create(10_000, Now::default());
        let header = TxnHeader {
            session,
            cxid: Xid::default(),
            zxid: Zxid::ZERO,
            time: WallTime::from_millis(1),
            kind: 0,
        };
        for number in 0..5 * EPHEMERALS_PER_EXPIRY {
            let path = alloc::format!("/{session}-{number}").into();
            let create =
                CreateTxn { path, data: None, acl: AclList::OPEN, ephemeral: true, parent_cversion: -1 };
            tree.apply(&header, &Txn::Create(create), &mut ());
        }
    }
    let later = Now::new(Duration::from_secs(60));
    assert_eq!(
        [10; 4].map(|limit| serving.expire(&context(&tree), later, limit, |_| None).len()),
        [2, 2, 1, 0]
    );
}
