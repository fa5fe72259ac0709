//! Tests for creating, moving and ending sessions.

use zabra_config::Mode;
use zabra_node::{LiveSessions, Owner, SessionKind};
use zabra_proto::{OpCode, Txn, TxnHeader, TxnType};
use zabra_types::{KeeperError, SessionId, WallTime, Xid, Zxid};
use zabra_zab::LinkId;

use super::world::{
    TestEnsemble, closes, connect_request, create, exists, expired, reply_codes, request, server,
};
use crate::conn::testing::Client;
use crate::operator::observe::mode;
use crate::operator::observe::sessions::{GlobalSessions, tracked};

/// Expires `session` on the leader and replicates the result.
fn expire(world: &mut TestEnsemble, session: SessionId) {
    let leader = &world.servers[0];
    {
        let tree = leader.db.tree.read();
        assert!(
            leader.serving_state.lock().serving.expire_now(&leader.rules.context(&tree), session).is_some()
        );
    }
    world.deliver_all_messages();
}

#[test]
fn session_id_identifies_the_creating_server() {
    let mut world = TestEnsemble::new();
    for at in 0..3 {
        let session = world.client(at).conn.session();
        assert_eq!(i64::from(session.server_hint()), at as i64 + 1);
        for core in &world.servers {
            assert_eq!(core.db.tree.read().session_timeout(session), Some(10_000));
        }
    }
}

/// If a client sends a write and then reconnects, the write on the old connection must either take effect
/// before the reconnect or not at all.
#[test]
fn writes_on_a_replaced_connection_are_rejected() {
    let standalone = server(1, |config| config.mode = Mode::Standalone);
    let (session, time, kind) =
        (SessionId::from_raw(7), WallTime::from_millis(0), TxnType::CreateSession.code());
    let header = TxnHeader { session, cxid: Xid::default(), zxid: Zxid::from_raw(1), time, kind };
    standalone.db.tree.write().apply(&header, &Txn::CreateSession { timeout_ms: 10_000 }, &mut ());
    standalone
        .serving_state
        .lock()
        .serving
        .database_replaced(&standalone.db.tree.read(), standalone.clock.now());
    let mut world = TestEnsemble::new();
    let of_leader = world.client(0).conn.session();
    for (core, session) in [(&standalone, session), (&world.servers[0], of_leader)] {
        let [former, present] = [(); 2].map(|()| {
            let client = Client::open(core);
            assert!(client.connect(&connect_request(session, Zxid::ZERO, None)));
            client
        });
        assert!(!former.send(&[exists(1, "/a"), create(2, "/a", 0)].concat()));
        assert!(present.send(&create(1, "/a", 0)));
        assert_eq!(core.stats.outstanding.load(std::sync::atomic::Ordering::SeqCst), 1);
    }
}

#[test]
fn session_can_move_to_any_server_in_the_ensemble() {
    let mut world = TestEnsemble::new();
    let mut client = world.client(0);
    let session = client.conn.session();
    client.send(&create(1, "/e", 1));
    world.deliver_all_messages();
    assert_eq!(reply_codes(&client), [(1, 0)]);
    for (number, at) in [1, 2, 1, 0, 2, 0].into_iter().enumerate() {
        let xid = number as i32 + 2;
        let moved = world.resume_session(at, session).expect("the session lives");
        assert_eq!(moved.conn.session(), session);
        moved.send(&[create(xid, &format!("/e{number}"), 1), exists(xid, "/e")].concat());
        world.deliver_all_messages();
        assert_eq!(reply_codes(&moved), [(xid, 0), (xid, 0)]);
        // On the previous server, the next write closes the connection without a reply.
        client.send(&create(99, "/late", 0));
        world.deliver_all_messages();
        assert_eq!((reply_codes(&client), closes(&client)), (vec![], true), "{at}");
        client.close();
        client = moved;
    }
    assert!(world.servers[2].db.tree.read().get("/late").is_none());
    expire(&mut world, session);
    assert!(closes(&client));
    for core in &world.servers {
        assert_eq!(core.db.tree.read().ephemeral_count(), 0);
    }
}

#[test]
fn old_connection_is_closed_if_it_sends_pipelined_writes_after_its_session_has_moved() {
    let mut world = TestEnsemble::with(|config| config.quorum.failover = zabra_config::Failover::Off);
    let old = world.client(1);
    let session = old.conn.session();
    let new = world.resume_session(2, session).unwrap();
    // Without logged moves, reads on the old connection are still answered, as on a ZooKeeper learner.
    old.send(&exists(1, "/"));
    assert_eq!(reply_codes(&old), [(1, 0)]);
    old.send(&[create(2, "/a", 0), create(3, "/b", 0)].concat());
    world.deliver_all_messages();
    assert_eq!((reply_codes(&old), closes(&old), world.outstanding(1)), (vec![], true, 0));
    new.send(&create(2, "/a", 0));
    world.deliver_all_messages();
    assert_eq!(reply_codes(&new), [(2, 0)]);
}

#[test]
fn reconnecting_to_the_same_server_closes_the_old_connection() {
    for at in 0..3 {
        let mut world = TestEnsemble::new();
        let old = world.client(at);
        let new = world.resume_session(at, old.conn.session()).unwrap();
        assert!(closes(&old) && !closes(&new));
        old.close();
        new.send(&create(1, "/a", 1));
        world.deliver_all_messages();
        assert_eq!(reply_codes(&new), [(1, 0)], "{at}");
    }
}

/// A client moves to another server and back, and only then does a write on its first connection arrive.
#[test]
fn delayed_write_on_old_connection_is_not_applied() {
    for at in 1..3 {
        let mut world = TestEnsemble::new();
        let old = world.client(at);
        let session = old.conn.session();
        let elsewhere = world.resume_session(0, session).unwrap();
        elsewhere.send(&create(2, "/b", 0));
        world.deliver_all_messages();
        let new = Client::open(&world.servers[at]);
        new.connect(&connect_request(session, Zxid::ZERO, None));
        assert!(closes(&old), "before the leader has answered");
        old.send(&create(1, "/a", 0));
        world.deliver_all_messages();
        assert_eq!(world.servers[0].db.tree.read().get("/a").map(|_| ()), None);
    }
}

#[test]
fn unknown_sessions_and_wrong_passwords_are_refused() {
    for at in 0..3 {
        let mut world = TestEnsemble::new();
        let session = world.client(at).conn.session();
        assert!(world.resume_session(at, SessionId::from_raw(0x0900_0000_0000_0001)).is_none());
        let client = Client::open(&world.servers[at]);
        let mut wrong = connect_request(session, Zxid::ZERO, None);
        *wrong.last_mut().unwrap() ^= 1;
        client.connect(&wrong);
        world.deliver_all_messages();
        assert!(client.take_output().1, "{at}");
        assert!(world.resume_session(at, session).is_some());
    }
}

#[test]
fn closing_or_expiring_a_session_takes_effect_on_every_server() {
    for at in 0..3 {
        let mut world = TestEnsemble::new();
        let (leaving, dying) = (world.client(at), world.client(at));
        leaving.send(&[create(1, "/a", 1), request(2, OpCode::CloseSession, &[])].concat());
        dying.send(&create(1, "/b", 1));
        world.deliver_all_messages();
        assert_eq!((reply_codes(&leaving), closes(&leaving)), (vec![(1, 0), (2, 0)], true));
        reply_codes(&dying);
        let session = dying.conn.session();
        expire(&mut world, session);
        assert_eq!((reply_codes(&dying), closes(&dying)), (vec![], true), "an expired session gets no reply");
        assert!(
            world.resume_session(2 - at, session).is_none()
                && world.resume_session(at, leaving.conn.session()).is_none()
        );
        for core in &world.servers {
            assert_eq!(
                (core.db.tree.read().ephemeral_count(), core.serving_state.lock().serving.sessions().len()),
                (0, 0)
            );
            assert!(core.db.tree.read().sessions().len() == 0);
        }
    }
}

/// If a session ends on the leader while its write is being forwarded, the client gets an error or is
/// disconnected.
#[test]
fn write_does_not_hang_if_its_session_expires_concurrently() {
    let mut world = TestEnsemble::new();
    let client = world.client(1);
    let session = client.conn.session();
    client.send(&create(1, "/a", 0));
    expire(&mut world, session);
    assert_eq!((closes(&client), world.outstanding(1)), (true, 0));
    assert!(world.servers[1].db.tree.read().get("/a").is_none());
}

/// A newly elected leader tracks the expiry of every session, but does not yet know which server each session
/// is connected to.
#[test]
fn new_leader_tracks_all_sessions_but_assigns_them_to_no_server_yet() {
    let mut world = TestEnsemble::new();
    let sessions: Vec<_> = (0..3).map(|at| world.client(at).conn.session()).collect();
    world.lose_role(0);
    assert!(world.servers[0].serving_state.lock().serving.sessions().is_empty());
    world.restore_role(0);
    let serving_state = world.servers[0].serving_state.lock();
    for session in sessions {
        assert_eq!(serving_state.serving.sessions().kind(session), Some(SessionKind::Global));
        for owner in [Owner::Here, Owner::Learner(LinkId(1))] {
            assert_eq!(
                serving_state.serving.sessions().check(session, owner),
                Ok(()),
                "the session has no owner yet"
            );
        }
    }
}

/// Learners do not expire global sessions.
#[test]
fn only_the_leader_expires_sessions() {
    let mut world = TestEnsemble::new();
    let client = world.client(1);
    let later = world.servers[1].clock.now() + std::time::Duration::from_secs(3600);
    assert_eq!(expired(&world.servers[1], later), []);
    assert_eq!(expired(&world.servers[0], later), [client.conn.session()]);
    assert_eq!(
        world.servers[0].serving_state.lock().serving.sessions().check(client.conn.session(), Owner::Here),
        Err(KeeperError::SessionExpired)
    );
}

/// The leader lists sessions by expiry time, and learners list them with their timeouts.
#[test]
fn dump_command_lists_sessions_according_to_the_servers_role() {
    let mut world = TestEnsemble::new();
    let mut ids: Vec<_> = (0..3).map(|at| world.client(at).conn.session()).collect();
    ids.sort_unstable();
    for (at, core) in world.servers.iter().enumerate() {
        let tracked = tracked(core);
        assert_eq!(tracked.local, None);
        let mut known: Vec<SessionId> = match tracked.global {
            GlobalSessions::WithExpiry(by_expiry) if at == 0 => by_expiry.into_values().flatten().collect(),
            GlobalSessions::WithTimeouts(known) if at > 0 => {
                assert!(known.values().all(|timeout_ms| *timeout_ms == 10_000));
                known.into_keys().collect()
            }
            global => panic!("{at}: {global:?}"),
        };
        known.sort_unstable();
        assert_eq!(known, ids);
    }
    assert_eq!(
        world.servers.iter().map(|core| mode(core)).collect::<Vec<_>>(),
        ["leader", "follower", "follower"]
    );
}

/// The C client sends no pings while it awaits a reply, so its session would otherwise expire early.
#[test]
fn slow_reply_counts_as_activity_of_its_session() {
    for request in [create(1, "/a", 0), super::world::sync(1)] {
        let mut world = TestEnsemble::new();
        let client = world.client(1);
        client.send(&request);
        let asked = client.conn.last_activity();
        std::thread::sleep(std::time::Duration::from_millis(30));
        world.deliver_all_messages();
        assert_eq!(reply_codes(&client), [(1, 0)]);
        assert!(client.conn.last_activity() > asked);
    }
}

#[test]
fn client_of_an_ended_session_is_refused_once_a_quorum_has_confirmed_the_leader() {
    for at in 0..3 {
        let mut world = TestEnsemble::new();
        let core = world.servers[at].clone();
        let now = core.clock.now();
        core.serving_state.lock().serving.set_lease(zabra_zab::Lease::Since(now), now, |_| None);
        assert!(world.resume_session(at, SessionId::from_raw(0x0900_0000_0000_0001)).is_none());
        assert_eq!(world.outstanding(at), 0);
    }
}
