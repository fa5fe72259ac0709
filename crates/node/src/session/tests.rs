//! Tests the session tracker, both case by case and against a simple reference implementation based on a
//! list.

use super::*;
use proptest::prelude::*;

const TICK_MS: u64 = 100;

fn at(ms: u64) -> Now {
    Now::new(Duration::from_millis(ms))
}

fn tracker() -> SessionTracker {
    SessionTracker::new(ServerId::new(1), 0x1b_2ebd, Duration::from_millis(TICK_MS))
}

#[test]
fn requested_session_timeouts_are_clamped_to_the_configured_bounds() {
    let bounds = TimeoutBounds::of_tick(3000);
    assert_eq!(bounds, TimeoutBounds { min_ms: 6000, max_ms: 60_000 });
    for (requested, granted) in
        [(0, 6000), (-5, 6000), (i32::MIN, 6000), (6001, 6001), (60_000, 60_000), (i32::MAX, 60_000)]
    {
        assert_eq!(negotiate_timeout(requested, bounds), granted);
    }
    assert_eq!(TimeoutBounds::of_tick(i32::MAX).max_ms, i32::MAX);
}

#[test]
fn session_ids_are_allocated_in_increasing_order_and_ids_in_use_are_skipped() {
    let mut sessions = tracker();
    let first = SessionId::from_raw(0x0100_001b_2ebd_0000);
    sessions.track(first.next(), 1000, at(0));
    assert_eq!(sessions.create(1000, at(0)), first);
    assert_eq!(sessions.create(1000, at(0)), first.next().next());
}

/// An idle session expires no earlier than its timeout, and at most one tick later.
#[test]
fn session_expires_within_one_tick_after_its_timeout() {
    for start in [0, 1, 99, 100, 101] {
        let mut sessions = tracker();
        let id = sessions.create(250, at(start));
        let ended = (start..).find(|&ms| !sessions.expire(at(ms), 10, |_| None).is_empty()).unwrap();
        assert!((start + 251..=start + 250 + TICK_MS).contains(&ended), "{start} {ended}");
        assert!(sessions.is_closing(id) && !sessions.is_live(id));
        assert!(!sessions.touch(id, at(ended)) && !sessions.renew(id, 9000, at(ended)));
        assert!(!sessions.set_closing(id));
        assert_eq!(sessions.expire(at(ended + 10_000), 10, |_| None), []);
        sessions.remove(id);
        assert!(sessions.is_empty());
    }
}

#[test]
fn session_outlives_the_lease_of_a_learner_that_has_stopped_reporting() {
    let link = LinkId(1);
    // The client was last heard of at 0, and may have been silent for up to 800 ms while connected.
    for (reported_until, leased_at, expires) in [(400, 450, 1700), (850, 900, 1300)] {
        let mut sessions = tracker();
        let id = sessions.create(1200, at(0));
        assert!(sessions.revalidate(id, 1200, Owner::Learner(link), at(0)));
        sessions.note_report(
            link,
            SessionReport { complete_until: at(reported_until), leased_at: at(leased_at) },
        );
        assert_eq!((0..).find(|&ms| !sessions.expire(at(ms), 10, |_| None).is_empty()), Some(expires));
    }
}

#[test]
fn connection_activity_extends_the_session() {
    let mut sessions = tracker();
    let id = sessions.create(250, at(0));
    assert_eq!(sessions.attach(id, ConnId::new(3)), None);
    assert_eq!(sessions.expire(at(300), 10, |conn| (conn == ConnId::new(3)).then(|| at(290))), []);
    assert_eq!(sessions.expiry_sets(SessionKind::Global), BTreeMap::from([(at(600), [id].into())]));
    assert_eq!(sessions.attach(id, ConnId::new(4)), Some(ConnId::new(3)));
    sessions.detach(id, ConnId::new(3), at(300));
    assert_eq!(sessions.conn(id), Some(ConnId::new(4)));
    sessions.detach(id, ConnId::new(4), at(300));
    assert_eq!(sessions.conn(id), None);
    assert_eq!(sessions.expire(at(600), 10, |_| None), [id]);
}

/// The session tracker must save a connection's last activity time when the connection closes, because that
/// time is not available afterwards.
#[test]
fn disconnected_session_expires_one_timeout_after_its_last_activity() {
    let mut sessions = tracker();
    let id = sessions.create(1000, at(0));
    sessions.attach(id, ConnId::new(3));
    sessions.detach(id, ConnId::new(3), at(950));
    assert_eq!(sessions.expire(at(1999), 10, |_| None), []);
    assert_eq!(sessions.expire(at(2000), 10, |_| None), [id]);
}

#[test]
fn shorter_session_timeout_takes_effect_immediately() {
    let mut sessions = tracker();
    let id = sessions.create(10_000, at(0));
    assert!(sessions.renew(id, 200, at(0)));
    assert_eq!(sessions.next_deadline(), Some(at(300)));
    assert!(sessions.renew(id, 500, at(50)));
    assert_eq!(sessions.expire(at(599), 10, |_| None), []);
    assert_eq!(sessions.expire(at(600), 10, |_| None), [id]);
    assert_eq!(sessions.expire(at(99_999), 10, |_| None), []);
}

const LEARNER: Owner = Owner::Learner(LinkId(7));

#[test]
fn request_fails_with_session_moved_if_another_server_owns_the_session() {
    use KeeperError::{SessionExpired, SessionMoved};
    let mut sessions = tracker();
    let id = sessions.create(1000, at(0));
    let other = Owner::Learner(LinkId(8));
    assert_eq!(
        (sessions.check(id, LEARNER), sessions.check(id, Owner::Here)),
        (Ok(()), Ok(())),
        "the session has no owner yet"
    );
    sessions.claim(id, LEARNER);
    sessions.claim(id, other);
    assert_eq!((sessions.check(id, LEARNER), sessions.check(id, other)), (Ok(()), Err(SessionMoved)));
    assert_eq!(sessions.check_global(id, other), Err(SessionMoved));
    assert!(sessions.revalidate(id, 2000, other, at(10)));
    assert_eq!((sessions.timeout_ms(id), sessions.check(id, LEARNER)), (Some(2000), Err(SessionMoved)));
    sessions.attach(id, ConnId::new(1));
    assert_eq!((sessions.check(id, other), sessions.check(id, Owner::Here)), (Err(SessionMoved), Ok(())));
    sessions.set_closing(id);
    assert!(!sessions.revalidate(id, 2000, other, at(10)));
    assert_eq!(sessions.check(id, Owner::Here), Err(SessionExpired));
    assert_eq!(sessions.check(id.next(), Owner::Here), Err(SessionExpired));
    assert!(!sessions.revalidate(id.next(), 2000, other, at(10)));
}

#[test]
fn local_session_cannot_move_to_another_server_or_own_ephemeral_nodes_until_it_becomes_global() {
    use KeeperError::{EphemeralOnLocalSession, SessionExpired};
    let mut sessions = tracker().with_local_sessions(true);
    let id = sessions.create_local(250, at(0));
    assert_eq!((sessions.kind(id), sessions.local_len()), (Some(SessionKind::Local), 1));
    assert_eq!(sessions.check(id, Owner::Here), Ok(()));
    assert_eq!(sessions.check_global(id, Owner::Here), Err(EphemeralOnLocalSession));
    assert!(!sessions.revalidate(id, 250, LEARNER, at(0)), "a local session cannot move");

    // An unknown session id from another server is accepted, because it may be a local session there. An
    // unknown id from this server is rejected.
    let elsewhere = SessionId::first(ServerId::new(2), 0);
    assert_eq!(sessions.check(elsewhere, LEARNER), Ok(()));
    assert_eq!(sessions.check_global(elsewhere, LEARNER), Err(SessionExpired));
    assert_eq!(sessions.check(id.next(), LEARNER), Err(SessionExpired));
    // A session from another server is rejected if it was tracked here and has since closed.
    assert!(sessions.track(elsewhere, 250, at(0)));
    sessions.remove(elsewhere);
    assert_eq!(sessions.check(elsewhere, LEARNER), Err(SessionExpired));
    assert_eq!(sessions.check(elsewhere.next(), LEARNER), Ok(()));
    assert_eq!(tracker().check(elsewhere, LEARNER), Err(SessionExpired), "local sessions are disabled");

    assert_eq!(sessions.upgrade(id, SessionKind::Global), Some(250));
    assert_eq!(sessions.upgrade(id, SessionKind::Global), None);
    assert_eq!(sessions.check_global(id, Owner::Here), Ok(()));
    assert_eq!(sessions.expire(at(300), 10, |_| None), [id]);

    let id = sessions.create_local(250, at(0));
    assert_eq!(sessions.upgrade(id, SessionKind::Remote), Some(250));
    assert_eq!(sessions.expire(at(9999), 10, |_| None), [], "only the leader expires it now");
}

#[test]
fn learner_reports_only_the_sessions_that_were_active_since_its_previous_report() {
    let mut sessions = tracker();
    let [a, b, c, local] = [1, 2, 3, 4].map(SessionId::from_raw);
    sessions.track(local, 250, at(0));
    for (id, conn) in [(c, 3), (a, 1), (b, 2)] {
        assert_eq!(sessions.serve_remote(id, 4000, ConnId::new(conn)), None);
    }
    let mut activity = [0_u64, 10, 10, 10];
    let touched = |sessions: &mut SessionTracker, now, activity: [u64; 4]| -> Vec<SessionId> {
        let last_activity = |conn: ConnId| Some(at(activity[conn.get() as usize]));
        sessions.touched(at(now), last_activity).into_iter().map(|(id, _)| id).collect()
    };
    assert_eq!(touched(&mut sessions, 20, activity), [a, b, c]);
    assert_eq!(touched(&mut sessions, 30, activity), []);
    activity[2] = 30;
    assert_eq!(
        touched(&mut sessions, 40, activity),
        [b],
        "activity at the time of a report goes into the next one"
    );

    // A disconnected session is reported once if it was active, and a session that has already reconnected
    // stays tracked.
    sessions.detach(a, ConnId::new(1), at(41));
    sessions.detach(c, ConnId::new(3), at(10));
    assert_eq!((sessions.kind(a), sessions.len()), (None, 2));
    assert_eq!(touched(&mut sessions, 50, activity), [a]);
    assert_eq!(sessions.serve_remote(b, 5000, ConnId::new(0)), Some(ConnId::new(2)));
    sessions.detach(b, ConnId::new(2), at(50));
    activity[0] = 55;
    assert_eq!(sessions.touched(at(60), |_| Some(at(55))), [(b, 5000)]);
    assert_eq!(sessions.remove(b), Some(ConnId::new(0)));

    sessions.clear();
    assert!(sessions.is_empty() && sessions.next_deadline().is_none());
    assert_eq!(touched(&mut sessions, 70, activity), []);
}

#[derive(Clone, Debug)]
enum TrackerOp {
    Create(i32),
    Touch(usize),
    Renew(usize, i32),
    Close(usize),
    Remove(usize),
    /// A test step that advances the clock and then expires sessions. The fields are the milliseconds to
    /// advance, and the maximum number of sessions to examine per call.
    Wait(u64, usize),
}

fn step() -> impl Strategy<Value = TrackerOp> {
    prop_oneof![
        3 => (-5..2000_i32).prop_map(TrackerOp::Create),
        4 => (0..8_usize).prop_map(TrackerOp::Touch),
        2 => (0..8_usize, 0..2000_i32).prop_map(|(which, timeout)| TrackerOp::Renew(which, timeout)),
        1 => (0..8_usize).prop_map(TrackerOp::Close),
        1 => (0..8_usize).prop_map(TrackerOp::Remove),
        6 => (0..700_u64, 1..5_usize).prop_map(|(ms, limit)| TrackerOp::Wait(ms, limit)),
    ]
}

/// A session in the reference model. The fields are its id, its timeout, its deadline in milliseconds, and
/// whether it is closing.
#[derive(Clone, Debug)]
struct ModelSession(SessionId, i32, u64, bool);

proptest! {
    #[test]
    fn session_tracker_matches_a_simple_reference_model(steps in proptest::collection::vec(step(), 1..80)) {
        let mut sessions = tracker();
        let mut model: Vec<ModelSession> = Vec::new();
        let mut now = 0;
        for step in steps {
            let deadline = |timeout: i32| (now + timeout.max(0) as u64) / TICK_MS * TICK_MS + TICK_MS;
            match step {
                TrackerOp::Create(timeout) => {
                    let id = sessions.create(timeout, at(now));
                    model.push(ModelSession(id, timeout, deadline(timeout), false));
                }
                TrackerOp::Touch(which) if which < model.len() => {
                    let ModelSession(id, timeout, due, closing) = &mut model[which];
                    prop_assert_eq!(sessions.touch(*id, at(now)), !*closing);
                    *due = if *closing { *due } else { deadline(*timeout) };
                }
                TrackerOp::Renew(which, new) if which < model.len() => {
                    let ModelSession(id, timeout, due, closing) = &mut model[which];
                    prop_assert_eq!(sessions.renew(*id, new, at(now)), !*closing);
                    if !*closing {
                        (*timeout, *due) = (new, deadline(new));
                    }
                }
                TrackerOp::Close(which) if which < model.len() => {
                    let ModelSession(id, _, _, closing) = &mut model[which];
                    prop_assert_eq!(sessions.set_closing(*id), !*closing);
                    *closing = true;
                }
                TrackerOp::Remove(which) if which < model.len() => {
                    sessions.remove(model.remove(which).0);
                }
                TrackerOp::Wait(ms, limit) => {
                    now += ms;
                    let mut expired = Vec::new();
                    while sessions.next_deadline().is_some_and(|due| due <= at(now)) {
                        expired.extend(sessions.expire(at(now), limit, |_| None));
                    }
                    expired.sort_unstable();
                    let mut expected = Vec::new();
                    for ModelSession(id, _, due, closing) in &mut model {
                        if *due <= now && !core::mem::replace(closing, true) {
                            expected.push(*id);
                        }
                    }
                    expected.sort_unstable();
                    prop_assert_eq!(expired, expected);
                }
                _ => {}
            }
            prop_assert_eq!(sessions.len(), model.len());
            for ModelSession(id, timeout, due, closing) in &model {
                prop_assert_eq!(sessions.is_live(*id), !closing);
                prop_assert_eq!(sessions.timeout_ms(*id), Some(*timeout));
                let shown = sessions.expiry_sets(SessionKind::Global).get(&at(*due)).is_some_and(|ids| ids.contains(id));
                prop_assert!(shown || *due <= now, "{} is missing", id);
            }
        }
    }
}
