//! Tests of locks under connection loss, server kills and session expiry.
//!
//! Test tags: slow, serial

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use zabra_client::Client;
use zabra_embedded::{Ensemble, Server};
use zabra_recipes::lock::{Lock, Mutex};
use zabra_recipes::{Error, HoldState, Loss};
use zabra_testkit::rounds;

use crate::locks::{Resource, connect, in_time, is_expiry, until_children, until_participants};
use crate::support::start_and_wait_connected;

#[tokio::test]
async fn holder_learns_of_session_expiry_and_next_waiter_gets_lock() {
    let server = Server::start().await.unwrap();
    let (ours, theirs) = (connect(&server).await, connect(&server).await);
    let guard = Mutex::new(&ours, "/lock").unwrap().acquire().await.unwrap();
    let waiting = tokio::spawn(Mutex::new(&theirs, "/lock").unwrap().acquire());
    until_children(&theirs, "/lock", 2).await;
    server.expire(ours.session_id()).await.unwrap();
    assert!(is_expiry(in_time(guard.lost()).await));
    let next = in_time(waiting).await.unwrap().unwrap();
    assert!(next.fence() > guard.fence());
    assert!(matches!(guard.release().await, Err(Error::Lost(loss)) if is_expiry(loss)));
    // The client gets a new session and can contend again.
    let again = tokio::spawn(Mutex::new(&ours, "/lock").unwrap().acquire());
    until_children(&theirs, "/lock", 2).await;
    next.release().await.unwrap();
    in_time(again).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn lock_waiter_rejoins_at_end_of_queue_after_session_expiry() {
    let server = Server::start().await.unwrap();
    let (holder, one, two) = (connect(&server).await, connect(&server).await, connect(&server).await);
    let lock = Mutex::new(&holder, "/lock").unwrap();
    let guard = lock.acquire().await.unwrap();
    let first = tokio::spawn(Mutex::new(&one, "/lock").unwrap().with_data("one").acquire());
    until_participants(&lock, &holder, 2).await;
    let second = tokio::spawn(Mutex::new(&two, "/lock").unwrap().with_data("two").acquire());
    until_participants(&lock, &holder, 3).await;
    server.expire(one.session_id()).await.unwrap();
    let queue = until_participants(&lock, &holder, 3).await;
    assert_eq!((queue[1].id(), queue[2].id()), ("two".to_owned(), "one".to_owned()));
    guard.release().await.unwrap();
    let second = in_time(second).await.unwrap().unwrap();
    second.release().await.unwrap();
    in_time(first).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn disconnected_lock_holder_reports_in_doubt_until_session_resumes() {
    let server = Server::start().await.unwrap();
    let client = connect(&server).await;
    let guard = Mutex::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let mut states = guard.states();
    let doubted = guard.doubted();
    server.cut(client.session_id()).await.unwrap();
    in_time(async {
        assert_eq!(doubted.await, HoldState::InDoubt);
        while states.current() != HoldState::Held {
            states.next().await;
        }
    })
    .await;
    guard.release().await.unwrap();
    assert!(client.children("/lock").await.unwrap().is_empty());
}

#[tokio::test]
async fn lock_is_lost_when_disconnected_for_longer_than_the_session_timeout() {
    let server = Server::builder().tick_time(Duration::from_millis(50)).start().await.unwrap();
    let client = Client::builder()
        .session_timeout(Duration::from_millis(200))
        .connect(&server.connect_string())
        .await
        .unwrap();
    let guard = Mutex::new(&client, "/lock").unwrap().acquire().await.unwrap();
    server.kill().await;
    // The client may expire the session itself at the same moment.
    assert!(matches!(in_time(guard.lost()).await, Loss::Disconnected | Loss::SessionExpired));
    // The restarted server restores the session with a fresh timeout, but the lock node must still be deleted
    // eventually.
    server.restart().await.unwrap();
    until_children(&connect(&server).await, "/lock", 0).await;
}

#[tokio::test]
async fn lock_release_started_while_the_server_is_down_completes_after_it_restarts() {
    let server = Server::start().await.unwrap();
    let client = connect(&server).await;
    let lock = Mutex::new(&client, "/lock").unwrap();
    let guard = lock.acquire().await.unwrap();
    let waiting = tokio::spawn(lock.acquire());
    until_children(&client, "/lock", 2).await;
    server.kill().await;
    assert_eq!(in_time(guard.doubted()).await, HoldState::InDoubt);
    let releasing = tokio::spawn(guard.release());
    server.restart().await.unwrap();
    in_time(releasing).await.unwrap().unwrap();
    in_time(waiting).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn waiting_for_a_lock_fails_when_the_client_is_closed() {
    let server = Server::start().await.unwrap();
    let (ours, theirs) = (connect(&server).await, connect(&server).await);
    let guard = Mutex::new(&theirs, "/lock").unwrap().acquire().await.unwrap();
    let waiting = tokio::spawn(Mutex::new(&ours, "/lock").unwrap().acquire());
    until_children(&theirs, "/lock", 2).await;
    ours.close().await.unwrap();
    assert!(in_time(waiting).await.unwrap().is_err());
    until_children(&theirs, "/lock", 1).await;
    assert!(in_time(Mutex::new(&ours, "/lock").unwrap().acquire()).await.is_err());
    guard.release().await.unwrap();
}

/// Checks mutual exclusion while client connections are repeatedly broken. The protected test `Resource`
/// panics on concurrent use or on a stale fencing token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutex_stays_exclusive_and_leaks_no_znodes_despite_repeated_connection_loss() {
    let server = Server::start().await.unwrap();
    let resource = Arc::new(Resource::default());
    let turns = rounds(8);
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let client = connect(&server).await;
        for _ in 0..2 {
            let (lock, resource) = (Mutex::new(&client, "/lock").unwrap(), resource.clone());
            tasks.spawn(async move {
                for _ in 0..turns {
                    let guard = lock.acquire().await.unwrap();
                    resource.use_with(guard.fence()).await;
                    guard.release().await.unwrap();
                }
            });
        }
    }
    // Break all connections after every five uses.
    let mut cuts = 0;
    in_time(async {
        while !tasks.is_empty() {
            if let Ok(Some(done)) = tokio::time::timeout(Duration::from_millis(1), tasks.join_next()).await {
                done.unwrap();
            }
            if resource.uses() >= (cuts + 1) * 5 {
                cuts += 1;
                server.cut_all().await;
            }
        }
    })
    .await;
    assert_eq!(resource.uses(), 4 * 2 * turns);
    assert!(connect(&server).await.children("/lock").await.unwrap().is_empty());
}

/// Checks that a session expiry passes the lock to the next contender with a greater token, and that the old
/// holder is notified.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_waiter_gets_the_lock_and_a_higher_fencing_token_when_the_session_of_the_holder_expires() {
    let server = Server::start().await.unwrap();
    let (victim, other) = (connect(&server).await, connect(&server).await);
    let mut last = None;
    for _ in 0..rounds(5) {
        let guard = in_time(Mutex::new(&victim, "/lock").unwrap().acquire()).await.unwrap();
        assert!(Some(guard.fence()) > last);
        let waiting = tokio::spawn(Mutex::new(&other, "/lock").unwrap().acquire());
        until_children(&other, "/lock", 2).await;
        server.expire(victim.session_id()).await.unwrap();
        let next = in_time(waiting).await.unwrap().unwrap();
        assert!(next.fence() > guard.fence());
        last = Some(next.fence());
        assert!(is_expiry(in_time(guard.lost()).await));
        next.release().await.unwrap();
    }
}

#[tokio::test]
async fn waiting_for_a_lock_fails_when_the_session_expires_and_renewal_is_disabled() {
    let server = Server::start().await.unwrap();
    let non_renewing =
        Client::builder().renew_expired(false).connect(&server.connect_string()).await.unwrap();
    let other = connect(&server).await;
    let guard = Mutex::new(&other, "/lock").unwrap().acquire().await.unwrap();
    let waiting = tokio::spawn(Mutex::new(&non_renewing, "/lock").unwrap().acquire());
    until_children(&other, "/lock", 2).await;
    server.expire(non_renewing.session_id()).await.unwrap();
    assert!(in_time(waiting).await.unwrap().is_err());
    assert!(in_time(Mutex::new(&non_renewing, "/lock").unwrap().acquire()).await.is_err());
    guard.release().await.unwrap();
}

/// Kills the ensemble's leader repeatedly while several clients contend for a lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutex_survives_ensemble_leader_failover() {
    const TURNS: usize = 10;
    let ensemble = Ensemble::start(3).await.unwrap();
    let resource = Arc::new(Resource::default());
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let client = Client::connect(&ensemble.connect_string()).await.unwrap();
        let (lock, resource) = (Mutex::new(&client, "/lock").unwrap(), resource.clone());
        tasks.spawn(async move {
            for _ in 0..TURNS {
                let guard = lock.acquire().await.unwrap();
                resource.use_with(guard.fence()).await;
                guard.release().await.unwrap();
            }
        });
    }
    in_time(async {
        for round in 1..=2 {
            while resource.uses() < round * TURNS {
                tokio::task::yield_now().await;
            }
            let leader = ensemble.leader().await.unwrap();
            ensemble.kill(leader).await;
            while resource.uses() < round * TURNS + 5 {
                tokio::task::yield_now().await;
            }
            ensemble.restart(leader).await.unwrap();
        }
        while let Some(done) = tasks.join_next().await {
            done.unwrap();
        }
    })
    .await;
    assert_eq!(resource.uses(), 4 * TURNS);
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    client.sync("/lock").await.unwrap();
    assert!(client.children("/lock").await.unwrap().is_empty());
}

/// A client waiting for a lock keeps its place in the lock queue during an outage that is longer than its
/// connect timeout (`connect_within`). If the wait is cancelled, the client's znode is deleted.
#[tokio::test]
async fn lock_waiter_keeps_position_when_outage_exceeds_connect_timeout() {
    let server = Server::start().await.unwrap();
    let hasty =
        start_and_wait_connected(Client::builder().connect_within(Duration::from_millis(20)), &server).await;
    let other = connect(&server).await;
    let guard = Mutex::new(&other, "/lock").unwrap().acquire().await.unwrap();
    let lock = Mutex::new(&hasty, "/lock").unwrap();
    let (staying, leaving) = (tokio::spawn(lock.acquire()), tokio::spawn(lock.acquire()));
    until_children(&other, "/lock", 3).await;
    server.kill().await;
    in_time(async {
        while !matches!(hasty.exists("/").await, Err(zabra_client::Error::NotConnected { .. })) {}
    })
    .await;
    leaving.abort();
    assert!(matches!(lock.acquire().await, Err(Error::Client(zabra_client::Error::NotConnected { .. }))));
    server.restart().await.unwrap();
    guard.release().await.unwrap();
    let guard = in_time(staying).await.unwrap().unwrap();
    until_children(&other, "/lock", 1).await;
    guard.release().await.unwrap();
}
