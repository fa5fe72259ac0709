//! Checks that errors correctly report whether an operation was applied, when the connection stays down for
//! longer than the client's connect timeout (`connect_within`).

use std::time::Duration;

use zabra_client::Error::NotConnected;
use zabra_client::{Client, Outcome, SessionState};
use zabra_embedded::Server;
use zabra_recipes::atomic::{AtomicLong, AtomicValue};
use zabra_recipes::configuration::Configuration;
use zabra_recipes::queue::Queue;
use zabra_recipes::shared::SharedValue;
use zabra_recipes::{Error, Receipt};

use crate::support::{Wire, start_and_wait_connected};

/// An upper bound on the number of server replies that any recipe operation in these tests needs. Each test
/// is repeated with the connection broken after 0, 1, 2 and more replies, up to this bound.
const REPLIES: u32 = 5;

/// Connects a client through the fault-injecting transport `wire`. The client's requests fail if they wait
/// more than 200 ms for a connection.
async fn connect_through(wire: &Wire, server: &Server) -> Client {
    start_and_wait_connected(
        Client::builder().dial(wire.clone()).connect_within(Duration::from_millis(200)),
        server,
    )
    .await
}

/// Waits until the client is connected.
async fn connected(client: &Client) {
    let mut states = client.states();
    while !client.state().is_connected() {
        states.next().await.unwrap();
    }
}

#[tokio::test]
async fn queue_poll_interrupted_by_connection_loss_never_loses_the_item() {
    let server = Server::start().await.unwrap();
    let other = Client::connect(&server.connect_string()).await.unwrap();
    let observed = Queue::builder(&other, "/queue").open().await.unwrap();
    for replies in 0..REPLIES {
        observed.put("item").await.unwrap();
        let wire = Wire::healthy();
        let queue = Queue::builder(&connect_through(&wire, &server).await, "/queue").open().await.unwrap();
        wire.break_after(replies);
        let received = match queue.poll().await {
            Ok(taken) => usize::from(taken.is_some()),
            Err(Error::TakenOrGone { .. }) => 1,
            Err(error) => {
                assert_eq!(error.outcome(), Outcome::DidNotHappen, "{error}");
                0
            }
        };
        let left = observed.len().await.unwrap();
        assert!(received + left > 0, "the item was lost when the connection broke after {replies} replies");
        while observed.poll().await.unwrap().is_some() {}
    }
}

#[tokio::test]
async fn completing_a_queue_item_succeeds_and_keeps_a_lock_node_that_another_consumer_recreated() {
    let server = Server::start().await.unwrap();
    let other = Client::connect(&server.connect_string()).await.unwrap();
    let wire = Wire::healthy();
    let client = Client::builder().dial(wire.clone()).connect(&server.connect_string()).await.unwrap();
    let queue = Queue::builder(&client, "/queue").lock_path("/locks").open().await.unwrap();
    queue.put("item").await.unwrap();
    let taken = queue.poll().await.unwrap().unwrap();
    let mark = format!("/locks/{}", taken.name());
    wire.break_after(0);
    let done = tokio::spawn(taken.done());
    // The request reaches the server, but its reply is lost.
    while other.exists(&mark).await.unwrap().is_some() {
        tokio::task::yield_now().await;
    }
    // Simulate a consumer that listed the item before it was deleted.
    other.create(&mark, "another").ephemeral().await.unwrap();
    wire.repair();
    done.await.unwrap().unwrap();
    assert!(
        other.exists(&mark).await.unwrap().is_some(),
        "the other consumer's lock node must not be deleted"
    );
}

#[tokio::test]
async fn write_reported_as_not_applied_leaves_znodes_unchanged() {
    let server = Server::start().await.unwrap();
    let other = Client::connect(&server.connect_string()).await.unwrap();
    for replies in 0..REPLIES {
        let wire = Wire::healthy();
        let client = connect_through(&wire, &server).await;
        let path = |what: &str| format!("/{what}/{replies}");

        let number = AtomicLong::new(&client, path("n"));
        assert!(number.add(1).await.unwrap().succeeded);
        wire.break_after(replies);
        let added = number.add(1).await;
        wire.repair();
        let found = AtomicLong::new(&other, path("n")).get().await.unwrap();
        if added.is_err_and(|error| error.outcome() == Outcome::DidNotHappen) {
            assert_eq!(found, 1, "add reported DidNotHappen but was applied (break after {replies} replies)");
        }

        connected(&client).await;
        other.ensure_path("/v").await.unwrap();
        wire.break_after(replies);
        let made = AtomicValue::new(&client, path("v")).initialize("1").await;
        wire.repair();
        let found = AtomicValue::new(&other, path("v")).get().await.unwrap();
        if made.is_err_and(|error| error.outcome() == Outcome::DidNotHappen) {
            assert_eq!(
                found, None,
                "initialize reported DidNotHappen but was applied (break after {replies} replies)"
            );
        }

        connected(&client).await;
        let configuration = Configuration::<String>::open(&client, &path("c")).await.unwrap();
        let first = configuration.create(&"1".to_owned()).await.unwrap();
        wire.break_after(replies);
        let set = configuration.set_if(&"2".to_owned(), first.version).await;
        wire.repair();
        let found = other.get(path("c")).await.unwrap().0;
        if set.is_err_and(|error| error.outcome() == Outcome::DidNotHappen) {
            assert_eq!(
                found, "1",
                "set_if reported DidNotHappen but was applied (break after {replies} replies)"
            );
        }

        connected(&client).await;
        let receipt = Receipt::open(&client, path("receipt")).await.unwrap();
        let queue = Queue::builder(&client, path("q")).receipt(receipt).open().await.unwrap();
        wire.break_after(replies);
        let put = queue.put("item").await;
        wire.repair();
        let found = Queue::builder(&other, path("q")).open().await.unwrap().len().await.unwrap();
        if put.is_err_and(|error| error.outcome() == Outcome::DidNotHappen) {
            assert_eq!(found, 0, "put reported DidNotHappen but was applied (break after {replies} replies)");
        }
    }
}

#[tokio::test]
async fn shared_value_still_receives_changes_after_an_outage_longer_than_the_connect_timeout() {
    let server = Server::builder().tick_time(Duration::from_millis(50)).start().await.unwrap();
    let short = Duration::from_secs(1);
    let hasty = start_and_wait_connected(
        Client::builder().session_timeout(short).connect_within(short / 10),
        &server,
    )
    .await;
    let value = SharedValue::open(&hasty, "/value", "1").await.unwrap();
    let mut changes = value.changes();
    let mut states = hasty.states();
    server.kill().await;
    while states.next().await != Some(SessionState::Expired) {}
    // Wait until a request fails for lack of a connection. By then, the shared value's own attempt to read
    // the node again has also timed out.
    while !hasty.exists("/").await.is_err_and(|error| matches!(error, NotConnected { .. })) {}
    server.restart().await.unwrap();
    let other = Client::connect(&server.connect_string()).await.unwrap();
    other.set("/value", "2").await.unwrap();
    assert_eq!(changes.next().await.expect("the value must still be watched").value, "2");
}
