//! Tests for local sessions, which only one server knows until they create an ephemeral znode.

use zabra_node::SessionKind;
use zabra_proto::OpCode;
use zabra_types::{KeeperError, SessionId};

use super::world::{TestEnsemble, closes, create, exists, expired, reply_codes, request};
use crate::conn::testing::Client;

fn world(upgrading: bool) -> TestEnsemble {
    TestEnsemble::with(|config| {
        config.sessions.local_enabled = true;
        config.sessions.local_upgrading = upgrading;
    })
}

fn kind(world: &TestEnsemble, at: usize, session: SessionId) -> Option<SessionKind> {
    world.servers[at].serving_state.lock().serving.sessions().kind(session)
}

#[test]
fn a_local_session_begins_and_ends_without_a_transaction() {
    for at in 0..3 {
        let mut world = world(false);
        let client = world.client(at);
        let session = client.conn.session();
        assert_eq!(kind(&world, at, session), Some(SessionKind::Local));
        client.send(&[create(1, "/a", 0), request(2, OpCode::CloseSession, &[])].concat());
        assert_eq!((reply_codes(&client), closes(&client)), (vec![], false), "the close waits for the write");
        world.deliver_all_messages();
        assert_eq!((reply_codes(&client), closes(&client)), (vec![(1, 0), (2, 0)], true), "{at}");
        for core in &world.servers {
            assert_eq!(
                (core.db.tree.read().sessions().len(), core.db.tree.read().last_zxid().counter()),
                (0, 1)
            );
        }
        assert!(world.resume_session(at, session).is_none());
    }
}

#[test]
fn local_session_cannot_move_to_another_server() {
    let mut world = world(false);
    for at in 0..3 {
        let session = world.client(at).conn.session();
        assert!(world.resume_session((at + 1) % 3, session).is_none(), "{at}");
        let again = world.resume_session(at, session).expect("it is known here");
        again.send(&create(1, &format!("/{at}"), 0));
        world.deliver_all_messages();
        assert_eq!(reply_codes(&again), [(1, 0)]);
    }
}

#[test]
fn local_session_cannot_create_ephemerals() {
    for at in 0..3 {
        let mut world = world(false);
        let client = world.client(at);
        client.send(&[create(1, "/e", 1), exists(2, "/e"), create(3, "/p", 0)].concat());
        world.deliver_all_messages();
        let refused = KeeperError::EphemeralOnLocalSession.code();
        assert_eq!(reply_codes(&client), [(1, refused), (2, KeeperError::NoNode.code()), (3, 0)], "{at}");
    }
}

#[test]
fn local_session_becomes_global_when_it_creates_its_first_ephemeral_node() {
    for at in 0..3 {
        let mut world = world(true);
        let client = world.client(at);
        let session = client.conn.session();
        client.send(&[create(1, "/p", 0), create(2, "/e", 1), create(3, "/e2", 1)].concat());
        world.deliver_all_messages();
        assert_eq!(reply_codes(&client), [(1, 0), (2, 0), (3, 0)], "{at}");
        let expected = if at == 0 { SessionKind::Global } else { SessionKind::Remote };
        assert_eq!(kind(&world, at, session), Some(expected));
        assert_eq!(kind(&world, 0, session), Some(SessionKind::Global), "the leader tracks its expiry");
        for core in &world.servers {
            assert_eq!(core.db.tree.read().session_timeout(session), Some(10_000));
            assert_eq!(core.db.tree.read().ephemeral_count(), 2);
        }
        let moved = world.resume_session((at + 1) % 3, session).expect("it can move now");
        moved.send(&request(4, OpCode::CloseSession, &[]));
        world.deliver_all_messages();
        assert_eq!(reply_codes(&moved), [(4, 0)]);
        assert_eq!(world.servers[at].db.tree.read().ephemeral_count(), 0);
    }
}

/// Closing a connection does not end its local session, so the client can reconnect.
#[test]
fn local_session_outlives_its_connection() {
    let mut world = world(false);
    let client: Client = world.client(1);
    client.close();
    let later = world.servers[1].clock.now() + std::time::Duration::from_secs(3600);
    let session = client.conn.session();
    assert!(world.resume_session(1, session).is_some());
    assert_eq!(expired(&world.servers[1], later), [session], "the session's own server expires it");
}

#[test]
fn local_session_loses_its_connection_with_the_leader_only_if_it_has_a_write_in_flight() {
    for at in 1..3 {
        let mut world = world(true);
        let core = world.servers[at].clone();
        super::super::keep_clients(&core, &mut core.serving_state.lock(), true);
        let [local, closed, idle, upgraded] = [(); 4].map(|()| world.client(at));
        upgraded.send(&create(1, "/ephemeral", 1));
        world.deliver_all_messages();
        local.send(&create(1, "/local", 0));
        closed.send(&[create(1, "/closed", 0), request(2, OpCode::CloseSession, &[])].concat());
        upgraded.send(&create(2, "/upgraded", 0));
        world.lose_role(at);
        world.restore_role(at);
        world.deliver_all_messages();
        assert_eq!([&local, &idle, &upgraded].map(closes), [true, false, false]);
        assert_eq!(reply_codes(&upgraded), [(1, 0), (2, 0)]);
        assert!(["/local", "/closed"].iter().all(|path| core.db.tree.read().get(path).is_none()));
        assert_eq!(world.outstanding(at), 0);
    }
}
