//! Tests of the client's state machine in specific failure scenarios, such as connection loss and session
//! expiry.

use super::model::{SASL_REJECT_ALL, TestMechanism};
use super::world::{World, options};
use crate::core::watches::{WatchKind, WatchNotification};
use crate::core::{CoreOptions, Failure, Input};
use crate::event::SessionState::{AuthFailed, Connected, Disconnected, Expired, SaslAuthenticated};
use crate::sasl::SaslMechanism;
use std::sync::Arc;
use std::time::Duration;
use zabra_proto::OpCode;
use zabra_types::EventType;

/// Returns a simulation in which the client is connected.
fn connected(options: CoreOptions) -> World {
    let mut world = World::new(7, options);
    while world.states != [Connected] {
        if !world.network(usize::MAX >> 1) {
            world.advance_time(Duration::ZERO);
        }
    }
    world
}

/// Advances the simulation by up to about a second, delivering all pending network data and firing the
/// client's timers.
fn settle(world: &mut World) {
    for _ in 0..100 {
        if !world.network(usize::MAX >> 1) {
            world.advance_time(Duration::from_millis(10));
        }
    }
}

#[test]
fn connection_loss_error_reports_whether_request_was_fully_written() {
    for written in 0..200 {
        let mut world = connected(options());
        let calls: Vec<usize> = (0..3).map(|_| world.submit(OpCode::SetData, "/a", None, false)).collect();
        world.write(written);
        world.cut();
        let later = world.submit(OpCode::Sync, "/", None, false);
        // Each frame has 34 bytes: length (4), header (8), path (6), data and version (8), call id (8).
        for (at, call) in calls.iter().enumerate() {
            let sent = written >= (at + 1) * 34;
            let expected = Some(Err(Failure::ConnectionLost { sent }));
            assert_eq!(world.calls[*call].outcome, expected, "call {at}, {written} bytes written");
        }
        assert_eq!(world.calls[later].outcome, None);
        settle(&mut world);
        assert!(matches!(world.calls[later].outcome, Some(Ok(_))));
    }
}

#[test]
fn second_watch_event_of_one_transaction_arrives_after_reconnect() {
    let mut world = connected(options());
    let exists = world.submit(OpCode::Exists, "/a/y", Some(WatchKind::Exists), false);
    let children = world.submit(OpCode::GetChildren2, "/a", Some(WatchKind::Children), false);
    settle(&mut world);
    world.change(EventType::NodeCreated, "/a/y");
    // One event frame: length (4), header (16), type and state (8), path (8).
    world.read(36);
    world.cut();
    let events = |world: &World, call: usize| {
        let told = &world.watching[&world.calls[call].watcher.unwrap()].events;
        told.iter().map(|told| matches!(told, WatchNotification::Node { .. })).collect::<Vec<_>>()
    };
    assert_eq!((events(&world, exists), events(&world, children)), (vec![true], vec![]));
    settle(&mut world);
    assert_eq!((events(&world, exists), events(&world, children)), (vec![true], vec![true]));
}

#[test]
fn no_event_is_lost_if_the_connection_breaks_while_watches_are_being_restored() {
    // With a 70-byte packet limit, each watch is restored by a separate `SetWatches` request.
    let mut world = connected(CoreOptions { packet_len_max: 70, ..options() });
    let calls = ["/a", "/b"].map(|path| world.submit(OpCode::GetData, path, Some(WatchKind::Data), false));
    settle(&mut world);
    world.cut();
    world.change(EventType::NodeDataChanged, "/a");
    world.change(EventType::NodeDataChanged, "/b");
    while world.states.last() != Some(&Connected) {
        if !world.network(usize::MAX >> 1) {
            world.advance_time(Duration::from_secs(60));
        }
    }
    world.write(usize::MAX >> 1);
    world.serve();
    // One event, with length (4), header (16), type and state (8) and path (6), and one reply (4 + 16 + 4).
    world.read(34 + 24);
    world.cut();
    settle(&mut world);
    for (call, path) in calls.into_iter().zip(["/a", "/b"]) {
        let told = &world.watching[&world.calls[call].watcher.unwrap()].events;
        assert!(
            matches!(told[..], [WatchNotification::Node { event: EventType::NodeDataChanged, .. }]),
            "{path}: {told:?}"
        );
    }
}

#[test]
fn client_disconnects_and_later_expires_its_session_if_the_server_stops_responding() {
    let mut world = connected(options());
    let waits = world.submit(OpCode::Sync, "/", None, false);
    world.freeze();
    let begin = world.now;
    while world.states.last() == Some(&Connected) {
        world.advance_time(Duration::from_secs(60));
    }
    assert_eq!(world.now.since(begin), Duration::from_secs(4), "two thirds of the session timeout");
    assert_eq!(world.calls[waits].outcome, Some(Err(Failure::ConnectionLost { sent: false })));
    let waits = world.submit(OpCode::Sync, "/", None, false);
    while world.states.last() == Some(&Disconnected) {
        world.advance_time(Duration::from_secs(60));
    }
    assert_eq!(world.now.since(begin), Duration::from_secs(8), "four thirds of the session timeout");
    assert_eq!(world.states, [Connected, Disconnected, Expired]);
    assert_eq!(world.calls[waits].outcome, Some(Err(Failure::SessionExpired)));
}

#[test]
fn pings_keep_an_idle_session_alive() {
    let mut world = connected(options());
    let begin = world.now;
    for _ in 0..100 {
        while world.network(100) {}
        world.advance_time(Duration::from_secs(60));
    }
    assert_eq!(world.states, [Connected]);
    assert!(world.now.since(begin) > Duration::from_secs(60));
}

#[test]
fn queued_request_fails_if_not_connected_within_time_limit() {
    let within = Duration::from_secs(3);
    let mut world = World::new(1, CoreOptions { connect_within: Some(within), ..options() });
    world.freeze();
    let call = world.submit(OpCode::Sync, "/", None, false);
    while world.calls[call].outcome.is_none() {
        world.advance_time(Duration::from_secs(60));
    }
    assert_eq!(world.now.since(zabra_types::Now::default()), within);
    assert_eq!(world.calls[call].outcome, Some(Err(Failure::NotConnected { within })));
}

#[test]
fn client_shuts_down_on_session_expiry_if_session_renewal_is_disabled() {
    let mut world = connected(CoreOptions { renew_expired: false, ..options() });
    let (_, watch) = (0, world.submit(OpCode::AddWatch, "/a", Some(WatchKind::Persistent), false));
    settle(&mut world);
    world.expire();
    settle(&mut world);
    assert!(world.ended);
    assert_eq!(world.states, [Connected, Disconnected, Expired]);
    let watching = &world.watching[&world.calls[watch].watcher.unwrap()];
    assert_eq!(watching.events, [WatchNotification::Session(Expired)]);
    let late = world.submit(OpCode::Sync, "/", None, false);
    assert_eq!(world.calls[late].outcome, Some(Err(Failure::SessionExpired)));
}

#[test]
fn closing_the_client_succeeds_even_if_the_connection_is_lost_before_the_reply() {
    let mut world = connected(options());
    let id = world.next_call_id();
    world.input(Input::Close(Some(id)));
    world.write(usize::MAX >> 1);
    world.cut();
    settle(&mut world);
    assert!(matches!(world.calls[id.0 as usize].outcome, Some(Ok(_))));
    assert!(world.ended);
}

#[test]
fn oversized_requests_are_not_sent() {
    let mut world = connected(CoreOptions { packet_len_max: 40, ..options() });
    let fits = world.submit(OpCode::Sync, "/2345678901234567", None, false);
    let too_long = world.submit(OpCode::Sync, "/23456789012345678901", None, false);
    assert_eq!(world.calls[too_long].outcome, Some(Err(Failure::TooLarge { len: 41, max: 40 })));
    settle(&mut world);
    assert!(matches!(world.calls[fits].outcome, Some(Ok(_))));
}

#[test]
fn requests_are_sent_only_after_sasl_succeeds() {
    let sasl = || Some(Arc::new(TestMechanism) as Arc<dyn SaslMechanism>);
    let mut world = World::new(3, CoreOptions { sasl: sasl(), ..options() });
    let call = world.submit(OpCode::Sync, "/", None, false);
    settle(&mut world);
    assert!(matches!(world.calls[call].outcome, Some(Ok(_))));
    assert_eq!(world.states, [Connected, SaslAuthenticated]);

    let mut world = World::new(3, CoreOptions { sasl: sasl(), ..options() });
    world.sasl_steps = SASL_REJECT_ALL;
    let call = world.submit(OpCode::Sync, "/", None, false);
    settle(&mut world);
    assert_eq!(world.calls[call].outcome, Some(Err(Failure::AuthFailed)));
    assert_eq!(world.states, [AuthFailed]);
    assert!(world.ended);
}

#[test]
fn watch_is_rejected_if_its_path_would_not_fit_in_a_set_watches_request() {
    let mut world = connected(CoreOptions { packet_len_max: 60, ..options() });
    let path = format!("/{}", "n".repeat(20));
    let call = world.submit(OpCode::Exists, &path, Some(WatchKind::Exists), false);
    assert_eq!(world.calls[call].outcome, Some(Err(Failure::TooLarge { len: 61, max: 60 })));
    assert!(world.watching[&world.calls[call].watcher.unwrap()].ended);
}

#[test]
fn closing_a_disconnected_client_times_out_after_two_seconds() {
    let mut world = connected(options());
    world.freeze();
    world.cut();
    let begin = world.now;
    let id = world.next_call_id();
    world.input(Input::Close(Some(id)));
    while !world.ended {
        world.advance_time(Duration::from_secs(60));
    }
    assert_eq!(world.now.since(begin), Duration::from_secs(2));
    assert_eq!(world.calls[id.0 as usize].outcome, Some(Err(Failure::ConnectionLost { sent: false })));
}
