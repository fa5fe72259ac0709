//! Tests of the expiry of a session whose learner keeps losing its link to the leader.

use super::pair::{LEADER, LEARNER, Pair};
use super::*;
use zabra_proto::{PacketKind, QuorumPacket};

#[test]
fn silent_client_expires_on_time_while_its_learner_keeps_reconnecting() {
    // At the shorter period, no link lasts until the leader's next PING.
    for (period_ms, expires_at) in [(7000, 10_100), (700, 10_500)] {
        let mut pair = Pair::new(options());
        pair.client(LEARNER, 10_000);
        let (mut joined, mut complete_until) = (0, Now::default());
        let expiry = pair.expiry(LEADER, 100, |pair, ms| {
            if ms % period_ms == 0 {
                pair.rejoin();
                (joined, complete_until) = (ms, Now::default());
            } else if (ms - joined) % 1000 == 0 && joined > 0 {
                pair.send_to_learner(pair.link, &QuorumPacket::bare(PacketKind::Ping, Zxid::ZERO));
                pair.deliver();
                complete_until = pair.now;
            }
            pair.heartbeat();
            pair.report(complete_until);
        });
        assert_eq!(expiry, Some(expires_at));
    }
}

#[test]
fn claim_reports_activity_that_the_leader_has_missed() {
    let mut pair = Pair::new(options());
    let (conn, _) = pair.client(LEARNER, 10_000);
    pair.set_time(2500);
    pair.heartbeat();
    pair.open.insert(conn, pair.now);
    pair.set_time(5000);
    pair.rejoin();
    assert_eq!(pair.expiry(LEADER, 5000, |pair, _| pair.heartbeat()), Some(12_600));
}

#[test]
fn lease_from_the_previous_link_still_delays_the_expiry_after_a_claim() {
    let mut pair = Pair::new(options());
    pair.client(LEARNER, 10_000);
    pair.set_time(3000);
    pair.report(Now::default());
    pair.rejoin();
    assert_eq!(pair.expiry(LEADER, 3000, |pair, _| pair.heartbeat()), Some(13_000));
}
