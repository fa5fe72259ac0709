//! Tests of the expiry of sessions while a server has no lease. A lease lasts 1 s for these sessions.

use super::pair::{LEADER, LEARNER, Pair};
use super::*;

const TIMEOUT_MS: i32 = 4000;

/// Returns the time at which a silent client's session expires if heartbeats arrive only while `is_up`.
fn expiry(server: usize, is_local: bool, is_up: impl Fn(u64) -> bool) -> Option<u64> {
    let mut pair = Pair::new(ServingOptions { local_sessions: is_local, ..options() });
    pair.client(server, TIMEOUT_MS);
    pair.expiry(if is_local { server } else { LEADER }, 0, |pair, ms| {
        if is_up(ms) {
            pair.heartbeat();
        }
    })
}

#[test]
fn time_without_a_lease_does_not_count_against_a_session() {
    for (server, is_local) in [(LEADER, false), (LEARNER, false), (LEADER, true), (LEARNER, true)] {
        assert_eq!(expiry(server, is_local, |ms| ms >= 8500), Some(11_600));
    }
}

#[test]
fn interruption_within_the_lease_does_not_delay_an_expiry() {
    assert_eq!(expiry(LEADER, false, |ms| ms % 900 == 0), Some(4100));
}

#[test]
fn repeated_interruptions_do_not_keep_a_silent_session() {
    assert_eq!(expiry(LEADER, false, |ms| ms % 1500 == 0), Some(6100));
}

#[test]
fn client_that_is_active_during_an_outage_has_its_whole_timeout_afterwards() {
    for is_connected in [true, false] {
        let mut pair = Pair::new(ServingOptions { read_only_after: None, ..options() });
        let (conn, session) = pair.client(LEADER, TIMEOUT_MS);
        pair.set_time(3000);
        if is_connected {
            pair.open.insert(conn, pair.now);
        } else {
            pair.disconnect(LEADER, conn);
            let _ = pair.servers[LEADER].set_trouble(Some(Trouble::NoContact));
            pair.connect(LEADER, session, TIMEOUT_MS);
            assert!(pair.open.is_empty());
        }
        assert_eq!(pair.expiry(LEADER, 8500, |pair, _| pair.heartbeat()), Some(12_600));
    }
}
