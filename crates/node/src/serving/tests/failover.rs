//! Tests of what happens to sessions and connections while members lose contact.

use super::pair::{LEADER, LEARNER, Pair};
use super::*;
use zabra_proto::RevalidateRequest;
use zabra_zab::LinkId;

/// Returns the time at which the learner closes the connection of a client with this timeout.
fn time_of_shedding(timeout_ms: i32, lose_contact: impl Fn(&mut Pair) -> bool) -> Option<u64> {
    let mut pair = Pair::new(ServingOptions { read_only_after: None, ..options() });
    let (conn, _) = pair.client(LEARNER, timeout_ms);
    pair.client(LEARNER, 40_000);
    let is_leader_overdue = lose_contact(&mut pair);
    (0..60_000).step_by(100).find(|&ms| {
        pair.set_time(ms);
        if let Some(closing) = pair.servers[LEARNER].shed(pair.now, is_leader_overdue) {
            pair.close(LEARNER, closing);
        }
        !pair.open.contains_key(&conn)
    })
}

fn set_trouble(pair: &mut Pair, server: usize, trouble: Option<Trouble>) {
    let closing = pair.servers[server].set_trouble(trouble);
    pair.close(server, closing);
}

#[test]
fn member_without_a_new_lease_closes_each_connection_according_to_its_session_timeout() {
    for (timeout_ms, closed_at) in [(4000, 2700), (6000, 4100), (10_000, 5100), (40_000, 10_100)] {
        for trouble in [Trouble::NoContact, Trouble::Lagging, Trouble::DiskHung] {
            let in_trouble = |pair: &mut Pair| {
                set_trouble(pair, LEARNER, Some(trouble));
                false
            };
            assert_eq!(time_of_shedding(timeout_ms, in_trouble), Some(closed_at));
        }
        for is_overdue in [false, true] {
            let looking = |pair: &mut Pair| {
                pair.change_role(LEARNER, Role::Looking);
                is_overdue
            };
            assert_eq!(time_of_shedding(timeout_ms, looking), is_overdue.then_some(closed_at));
        }
    }
}

#[test]
fn member_with_a_hung_disk_closes_its_connections_when_its_role_ends() {
    let stuck = |pair: &mut Pair| {
        set_trouble(pair, LEARNER, Some(Trouble::DiskHung));
        pair.change_role(LEARNER, Role::Looking);
        false
    };
    assert!(time_of_shedding(40_000, stuck).is_some_and(|closed_at| closed_at <= 100));
}

#[test]
fn member_in_trouble_declines_new_clients_at_once() {
    let mut pair = Pair::new(ServingOptions { read_only_after: None, ..options() });
    set_trouble(&mut pair, LEARNER, Some(Trouble::NoContact));
    let conn = pair.connect(LEARNER, SessionId::NONE, 40_000);
    assert!(!pair.open.contains_key(&conn));
}

#[test]
fn member_that_is_cut_off_serves_read_only_clients_until_its_role_ends() {
    for server in [LEADER, LEARNER] {
        let mut pair = Pair::new(options());
        let (kept, global) = pair.client(server, 40_000);
        set_trouble(&mut pair, server, Some(Trouble::NoContact));
        let (reader, session) = pair.client(server, 4000);
        assert_eq!(pair.responses[&reader].read_only, Some(true));
        assert_eq!(pair.create(server, reader, 1, "/a"), WriteOutcome::Refused(KeeperError::NotReadOnly));
        let declined = pair.connect(server, global, 40_000);
        assert!(!pair.open.contains_key(&declined));
        pair.set_time(9000);
        assert!(pair.servers[server].shed(pair.now, false).is_none());

        pair.change_role(server, Role::Synchronizing(ServerId::new(3)));
        assert!(!pair.servers[server].is_read_only() && !pair.servers[server].sessions().is_live(session));
        assert!(pair.open.keys().eq([&kept]));
    }
}

#[test]
fn session_is_reported_as_expired_only_after_a_quorum_has_confirmed_it() {
    for server in [LEADER, LEARNER] {
        let mut pair = Pair::new(options());
        let (_, closing) = pair.client(LEADER, 4000);
        pair.has_quorum = false;
        assert!(pair.servers[LEADER].expire_now(&context(&pair.tree), closing).is_some());
        for session in [closing, SessionId::from_raw(77)] {
            let conn = pair.connect(server, session, 4000);
            assert_eq!(pair.responses.get(&conn), None);
        }

        let mut pair = Pair::new(options());
        let conn = pair.connect(server, SessionId::from_raw(77), 4000);
        assert_eq!(pair.responses[&conn].session, SessionId::NONE);
    }
}

/// Makes another learner forward a connect request that the client has long given up.
fn forward_stale_connect(pair: &mut Pair, session: SessionId, link: u64) {
    let packet = RevalidateRequest { session, timeout_ms: 12_000 }.to_packet();
    pair.servers[LEADER].from_learner(&context(&pair.tree), pair.now, LinkId(link), &packet).unwrap();
}

#[test]
fn later_move_closes_the_connection_of_its_session() {
    let mut pair = Pair::new(options());
    let (_, session) = pair.client(LEADER, 12_000);
    let conn = pair.connect(LEARNER, session, 12_000);
    assert!(pair.open.contains_key(&conn), "its own move has been applied");
    forward_stale_connect(&mut pair, session, 77);
    pair.deliver();
    assert!(!pair.open.contains_key(&conn));
}

#[test]
fn expiry_waits_for_a_former_owner_that_may_not_have_seen_the_move() {
    for (keeps_up, expires_at) in [(false, 15_000), (true, 12_100)] {
        let mut pair = Pair::new(options());
        let (_, session) = pair.client(LEARNER, 12_000);
        forward_stale_connect(&mut pair, session, 77);
        forward_stale_connect(&mut pair, session, 78);
        let expiry = pair.expiry(LEADER, 0, |pair, ms| {
            pair.heartbeat();
            match keeps_up {
                true => pair.report(pair.now),
                false if ms <= 3000 => pair.report(Now::default()),
                false => {}
            }
        });
        assert_eq!(expiry, Some(expires_at));
    }
}

#[test]
fn idle_local_session_keeps_its_connection_through_an_election_until_it_is_overdue() {
    for server in [LEADER, LEARNER] {
        let mut pair = Pair::new(ServingOptions { local_sessions: true, ..options() });
        let conns = [4000, 6000].map(|timeout_ms| pair.client(server, timeout_ms).0);
        pair.change_role(LEARNER, Role::Looking);
        pair.change_role(LEADER, Role::Looking);
        pair.set_time(3000);
        pair.change_role(LEADER, Role::Leading(EPOCH));
        pair.rejoin();
        assert_eq!(conns.map(|conn| pair.open.contains_key(&conn)), [false, true]);
    }
}

#[test]
fn local_session_survives_the_loss_of_its_upgrade() {
    for (server, leaves_first) in [(LEADER, false), (LEADER, true), (LEARNER, false), (LEARNER, true)] {
        let mut pair = Pair::new(ServingOptions { local_sessions: true, local_upgrading: true, ..options() });
        let (conn, session) = pair.client(server, 4000);
        assert_eq!(pair.create(server, conn, 1, "/lock"), WriteOutcome::Waits);
        if leaves_first {
            pair.disconnect(server, conn);
        }
        pair.change_role(LEARNER, Role::Looking);
        pair.change_role(LEADER, Role::Looking);
        pair.change_role(LEADER, Role::Leading(EPOCH));
        pair.rejoin();

        let conn = pair.connect(server, session, 4000);
        assert_eq!(pair.responses[&conn].session, session);
        assert_eq!(pair.create(server, conn, 2, "/lock"), WriteOutcome::Waits);
        pair.deliver();
        assert_eq!(pair.tree.ephemeral_count_of(session), 1);
    }
}

#[test]
fn undone_upgrade_that_commits_after_all_makes_the_session_global() {
    let mut pair = Pair::new(ServingOptions { local_sessions: true, local_upgrading: true, ..options() });
    let (conn, session) = pair.client(LEARNER, 4000);
    assert_eq!(pair.create(LEARNER, conn, 1, "/lock"), WriteOutcome::Waits);
    let Input::Send { link, packet } = pair.servers[LEARNER].inputs.remove(0) else { panic!("no upgrade") };
    pair.servers[LEADER].from_learner(&context(&pair.tree), pair.now, link, &packet).unwrap();
    let Input::Propose { payload, .. } = pair.servers[LEADER].inputs.remove(0) else { panic!("no proposal") };
    pair.rejoin();
    let local = pair.connect(LEARNER, session, 4000);
    pair.commit(&payload);
    assert!(!pair.open.contains_key(&local));
    pair.connect(LEARNER, session, 4000);
    assert_eq!(pair.servers[LEARNER].sessions().kind(session), Some(SessionKind::Remote));
}

#[test]
fn write_is_resubmitted_only_once() {
    let mut pair = Pair::new(options());
    let (conn, _) = pair.client(LEARNER, 40_000);
    assert_eq!(pair.create(LEARNER, conn, 1, "/first"), WriteOutcome::Waits);
    // The barrier completes, but the repeated write is lost again.
    pair.has_quorum = false;
    pair.rejoin();
    pair.send_to_learner(
        pair.link,
        &zabra_proto::QuorumPacket::bare(zabra_proto::PacketKind::Sync, Zxid::ZERO),
    );
    assert_eq!((pair.servers[LEARNER].inputs.len(), pair.open.len()), (1, 1));

    assert_eq!(pair.create(LEARNER, conn, 2, "/second"), WriteOutcome::Waits);
    pair.has_quorum = true;
    pair.rejoin();
    assert_eq!((pair.open.len(), pair.tree.ephemeral_count()), (0, 0), "a later write must not overtake it");
}
