//! Tests of `LeaderLatch`.

use std::time::Duration;

use zabra_client::{Client, SessionState};
use zabra_embedded::Server;
use zabra_recipes::leader::{LatchChange, LeaderLatch};

use crate::locks::{connect, in_time, until_children};
use crate::support::start_and_wait_connected;

#[tokio::test]
async fn next_latch_participant_becomes_leader_when_the_current_leader_closes_its_latch() {
    let server = Server::start().await.unwrap();
    let (client, observer) = (connect(&server).await, connect(&server).await);
    let first = LeaderLatch::start(&client, "/app/leader", "first").unwrap();
    let term = in_time(first.leading()).await.unwrap();
    let second = LeaderLatch::start(&observer, "/app/leader", "second").unwrap();
    let names = until_children(&observer, "/app/leader", 2).await;
    assert!(names.iter().all(|name| name.starts_with("_c_") && &name[39..46] == "-latch-"), "{names:?}");
    let ids = |latch: Vec<zabra_recipes::Participant>| latch.iter().map(|who| who.id()).collect::<Vec<_>>();
    assert_eq!(ids(second.participants().await.unwrap()), ["first", "second"]);
    assert_eq!(second.leader().await.unwrap().unwrap().fence, term);
    assert!(first.is_leader() && !second.is_leader());

    let (mut ours, mut theirs) = (first.changes(), second.changes());
    first.close().await.unwrap();
    assert_eq!(in_time(ours.next()).await, Some(LatchChange::Leader(term)));
    assert_eq!(in_time(ours.next()).await, Some(LatchChange::NotLeader));
    assert_eq!(in_time(ours.next()).await, None);
    let Some(LatchChange::Leader(next)) = in_time(theirs.next()).await else {
        panic!("the second participant must become the leader")
    };
    assert!(next > term);
    drop(second);
    until_children(&observer, "/app/leader", 0).await;
}

#[tokio::test]
async fn leadership_is_suspended_on_connection_loss_and_ends_on_session_expiry() {
    let server = Server::start().await.unwrap();
    let (client, other) = (connect(&server).await, connect(&server).await);
    let latch = LeaderLatch::start(&client, "/leader", "one").unwrap();
    let term = in_time(latch.leading()).await.unwrap();
    let mut changes = latch.changes();
    assert_eq!(in_time(changes.next()).await, Some(LatchChange::Leader(term)));
    server.cut(client.session_id()).await.unwrap();
    assert_eq!(in_time(changes.next()).await, Some(LatchChange::NotLeader));
    assert_eq!(in_time(changes.next()).await, Some(LatchChange::Leader(term)));

    let successor = LeaderLatch::start(&other, "/leader", "two").unwrap();
    until_children(&other, "/leader", 2).await;
    server.expire(client.session_id()).await.unwrap();
    assert_eq!(in_time(changes.next()).await, Some(LatchChange::NotLeader));
    assert!(in_time(successor.leading()).await.unwrap() > term);
    // The former leader rejoins the election.
    until_children(&other, "/leader", 2).await;
    successor.close().await.unwrap();
    let Some(LatchChange::Leader(again)) = in_time(changes.next()).await else {
        panic!("the former leader must be elected again")
    };
    assert!(again > term);
}

#[tokio::test]
async fn leader_latch_can_be_configured_to_keep_leadership_while_disconnected() {
    let server = Server::start().await.unwrap();
    let client = connect(&server).await;
    let latch = LeaderLatch::options(&client, "/leader").unwrap().keep_in_doubt(true).start();
    let term = in_time(latch.leading()).await.unwrap();
    let mut changes = latch.changes();
    let mut states = client.states();
    server.cut(client.session_id()).await.unwrap();
    in_time(async { while states.next().await != Some(SessionState::Connected) {} }).await;
    assert_eq!(latch.fence(), Some(term));
    latch.close().await.unwrap();
    assert_eq!(in_time(changes.next()).await, Some(LatchChange::Leader(term)));
    assert_eq!(in_time(changes.next()).await, Some(LatchChange::NotLeader));
}

#[tokio::test]
async fn leader_latch_gives_up_leadership_when_its_client_is_closed() {
    let server = Server::start().await.unwrap();
    let (client, other) = (connect(&server).await, connect(&server).await);
    let leader = LeaderLatch::start(&client, "/leader", "one").unwrap();
    in_time(leader.leading()).await.unwrap();
    let successor = LeaderLatch::start(&other, "/leader", "two").unwrap();
    client.close().await.unwrap();
    in_time(successor.leading()).await.unwrap();
    assert!(!leader.is_leader());
    let mut changes = leader.changes();
    in_time(async { while changes.next().await.is_some() {} }).await;
    assert!(in_time(leader.leading()).await.is_err());
}

#[tokio::test]
async fn waiting_participant_can_close_its_latch() {
    let server = Server::start().await.unwrap();
    let client = connect(&server).await;
    let leader = LeaderLatch::start(&client, "/leader", "one").unwrap();
    in_time(leader.leading()).await.unwrap();
    let other = LeaderLatch::start(&client, "/leader", "two").unwrap();
    until_children(&client, "/leader", 2).await;
    let leading = other.leading();
    other.close().await.unwrap();
    assert!(in_time(leading).await.is_err());
    until_children(&client, "/leader", 1).await;
    assert!(leader.is_leader());
}

/// A latch must keep trying to rejoin the election during an outage that outlasts the client's connect
/// timeout (`connect_within`), because nothing would restart it if it gave up.
#[tokio::test]
async fn leader_latch_becomes_leader_again_after_an_outage_longer_than_the_connect_timeout() {
    let server = Server::builder().tick_time(Duration::from_millis(50)).start().await.unwrap();
    let short = Duration::from_secs(1);
    let client = start_and_wait_connected(
        Client::builder().session_timeout(short).connect_within(short / 10),
        &server,
    )
    .await;
    let latch = LeaderLatch::start(&client, "/leader", "one").unwrap();
    let term = in_time(latch.leading()).await.unwrap();
    let mut states = client.states();
    server.kill().await;
    in_time(async {
        while states.next().await != Some(SessionState::Expired) {}
        while !matches!(client.exists("/").await, Err(zabra_client::Error::NotConnected { .. })) {}
    })
    .await;
    assert!(!latch.is_leader());
    server.restart().await.unwrap();
    assert!(in_time(latch.leading()).await.unwrap() > term);
}
