//! Tests of operations whose request or reply is lost with the connection.

use crate::operations::proxy::LossyProxy;
use crate::operations::{connect, zabra_server};
use std::time::Duration;
use zabra_client::{Client, Error, Outcome, RetryPolicy};
use zabra_embedded::Server;

struct LossySetup {
    /// A client that connects through the lossy proxy.
    client: Client,
    /// A client that connects directly to the server.
    other: Client,
    proxy: LossyProxy,
    server: Server,
}

async fn setup() -> LossySetup {
    let server = zabra_server().await;
    let proxy = LossyProxy::to(server.address());
    let client = connect(&proxy.connect_string()).await;
    let other = connect(&server.connect_string()).await;
    // Complete one request first, so that the proxy does not drop a reply to the client's own setup traffic.
    client.create("/n", "0").await.unwrap();
    LossySetup { client, other, proxy, server }
}

#[tokio::test]
async fn lost_reply_is_reported_as_an_unknown_outcome_for_a_write_but_not_for_a_read() {
    let LossySetup { client, other, proxy, server: _server } = setup().await;
    proxy.drop_next_reply();
    let error = client.set("/n", "1").await.unwrap_err();
    assert!(matches!(error, Error::ConnectionLost { outcome: Outcome::Unknown, .. }), "{error:?}");
    assert_eq!(other.get("/n").await.unwrap().0, "1", "the write was applied");
    client.sync("/").await.unwrap();
    proxy.drop_next_reply();
    let error = client.get("/n").await.unwrap_err();
    assert!(matches!(error, Error::ConnectionLost { outcome: Outcome::DidNotHappen, .. }), "{error:?}");
    client.sync("/").await.unwrap();
    proxy.drop_next_request();
    let error = client.set("/n", "2").await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "the client cannot know that the request was lost");
    assert_eq!(other.get("/n").await.unwrap().0, "1", "the write was not applied");
    assert_eq!(proxy.dropped_count(), 3);
}

#[tokio::test]
async fn protected_create_finds_its_node_after_connection_loss() {
    let LossySetup { client, other, proxy, server: _server } = setup().await;
    for lose_answer in [true, false] {
        if lose_answer {
            proxy.drop_next_reply()
        } else {
            proxy.drop_next_request()
        }
        let made = client.create("/q-", "x").ephemeral().sequential().protected().await.unwrap();
        let names = other.children("/").await.unwrap();
        let own: Vec<&String> = names.iter().filter(|name| name.contains("-q-")).collect();
        assert_eq!(
            own,
            [made.path.trim_start_matches('/')],
            "expected exactly one node; reply lost: {lose_answer}"
        );
        assert_eq!(made.stat.ephemeral_owner, client.session_id().raw());
        other.delete(&made.path).await.unwrap();
    }
    assert_eq!(proxy.dropped_count(), 2);
}

#[tokio::test]
async fn protected_create_retries_after_session_expiry_unless_client_is_pinned_to_its_session() {
    let LossySetup { client, other, proxy, server } = setup().await;
    for pinned in [false, true] {
        client.sync("/").await.unwrap();
        let (lost, session) = (proxy.dropped_count(), client.session_id());
        let view = if pinned { client.pinned() } else { client.clone() };
        proxy.drop_next_reply();
        let create = view.create("/q-", []).ephemeral().sequential().protected().send();
        while proxy.dropped_count() == lost {
            tokio::task::yield_now().await;
        }
        server.expire(session).await.unwrap();
        let result = create.await;
        let names = other.children("/").await.unwrap();
        let own: Vec<&String> = names.iter().filter(|name| name.contains("-q-")).collect();
        if pinned {
            assert_eq!(result.unwrap_err().outcome(), Outcome::Unknown);
            assert_eq!(own, [""; 0]);
        } else {
            let made = result.unwrap();
            assert_ne!(made.stat.ephemeral_owner, session.raw());
            assert_eq!(own, [made.path.trim_start_matches('/')]);
            client.delete(&made.path).await.unwrap();
        }
    }
}

#[tokio::test]
async fn dropping_request_futures_does_not_lose_writes_or_reorder_watch_events() {
    let LossySetup { client, proxy, server: _server, .. } = setup().await;
    let mut stream = client.add_watch("/n", zabra_client::AddWatchMode::Persistent).await.unwrap();
    for n in 0..20 {
        // Drop futures before, while and after their request is sent.
        let set = client.set("/n", n.to_string()).send();
        tokio::select! {
            biased;
            _ = stream.next() => {}
            () = std::future::ready(()) => {}
        }
        if n % 2 == 0 {
            drop(set);
        } else {
            let _ = tokio::time::timeout(Duration::ZERO, set).await;
        }
        drop(client.get("/n").watch().send());
    }
    assert_eq!(client.get("/n").await.unwrap().1.version, 20, "all writes must have been applied");
    let mut last = None;
    while let Some(event) = stream.try_next() {
        assert!(event.zxid > last, "events must be in zxid order");
        last = event.zxid;
    }
    proxy.drop_next_reply();
    drop(client.create("/n/p-", []).sequential().protected().send());
    client.retrying(fast_retries()).sync("/").await.unwrap();
    assert_eq!(client.children("/n").await.unwrap().len(), 1, "the dropped create must still be applied");
}

#[tokio::test]
async fn idempotent_writes_succeed_when_request_or_reply_is_lost() {
    let LossySetup { client, other, proxy, server: _server } = setup().await;
    proxy.drop_next_reply();
    assert_eq!(client.set("/n", "1").version(0).idempotent().await.unwrap().version, 1);
    proxy.drop_next_request();
    assert_eq!(client.set("/n", "2").version(1).idempotent().await.unwrap().version, 2);
    proxy.drop_next_reply();
    let made = client.create("/made", "x").idempotent().await.unwrap();
    assert_eq!((made.path.as_str(), made.stat.version), ("/made", 0));
    proxy.drop_next_reply();
    client.delete("/made").idempotent().await.unwrap();
    assert_eq!(other.exists("/made").await.unwrap(), None);
    proxy.drop_next_reply();
    client.ensure_path("/n/a/b").await.unwrap();
    proxy.drop_next_reply();
    assert_eq!(
        client.delete_recursive("/n").await.unwrap_err().outcome(),
        Outcome::DidNotHappen,
        "a listing was lost"
    );
    assert_eq!(client.retrying(fast_retries()).delete_recursive("/n").await.unwrap(), 3);
    assert_eq!(proxy.dropped_count(), 6);
}

#[tokio::test]
async fn idempotent_set_does_not_mistake_another_clients_write_for_its_own() {
    let LossySetup { client, other, proxy, server: _server } = setup().await;
    proxy.drop_next_request();
    let set = client.set("/n", "mine").version(0).idempotent().send();
    other.set("/n", "theirs").version(0).await.unwrap();
    let error = set.await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    assert_eq!(other.get("/n").await.unwrap().0, "theirs");
}

fn fast_retries() -> RetryPolicy {
    RetryPolicy::forever(Duration::from_millis(1)).times(50)
}

#[tokio::test]
async fn retry_policy_retries_only_reads_and_idempotent_writes() {
    let LossySetup { client, proxy, server: _server, .. } = setup().await;
    let retrying = client.retrying(fast_retries());
    proxy.drop_next_reply();
    assert_eq!(retrying.get("/n").await.unwrap().0, "0");
    proxy.drop_next_reply();
    let error = retrying.set("/n", "1").await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "a write with an unknown outcome must not be retried");
    client.sync("/").await.unwrap();
    proxy.drop_next_reply();
    assert_eq!(retrying.set("/n", "2").idempotent().await.unwrap().version, 3);
    assert!(retrying.get("/none").await.unwrap_err().is_no_node(), "a server error must not be retried");
    proxy.drop_next_reply();
    let never = client.retrying(RetryPolicy::none());
    assert!(never.get("/n").await.unwrap_err().is_connection_lost());
    assert_eq!(proxy.dropped_count(), 4);
}

#[test]
fn blocking_client_finds_protected_node_after_lost_reply() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let server = runtime.block_on(zabra_server());
    let proxy = LossyProxy::to(server.address());
    let client = zabra_client::blocking::Client::connect(&proxy.connect_string()).unwrap();
    client.create("/n", "0").wait().unwrap();
    proxy.drop_next_reply();
    let made = client.create("/n/q-", []).sequential().protected().wait().unwrap();
    assert_eq!(client.children("/n").wait().unwrap(), [made.path.trim_start_matches("/n/")]);
    let inner = client.chroot("/n").unwrap();
    assert_eq!(inner.get("/").wait().unwrap().0, "0");
    let mut states = client.states();
    client.close().unwrap();
    assert_eq!(states.wait_next(), Some(zabra_client::SessionState::Closed));
    drop(server);
}
