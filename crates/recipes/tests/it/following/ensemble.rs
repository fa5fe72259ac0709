//! Tests with clients that fail over between the servers of an ensemble.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use zabra_client::Client;
use zabra_embedded::Ensemble;
use zabra_recipes::cache::{Cache, CacheEvent};
use zabra_recipes::discovery::{Discovery, ServiceInstance};
use zabra_testkit::eventually_async;

use crate::support::soon;

async fn connect(ensemble: &Ensemble) -> Client {
    soon("a session", Client::connect(&ensemble.connect_string())).await.unwrap()
}

/// Returns a cache listener that panics unless each event for a znode has a higher `mzxid` than the previous
/// one. This also detects a deleted znode that wrongly reappears in the cache.
fn monotonicity_checker() -> impl FnMut(CacheEvent) + Send + 'static {
    let mut newest: BTreeMap<String, i64> = BTreeMap::new();
    move |event| {
        if let CacheEvent::Created(node) | CacheEvent::Changed { new: node, .. } = event {
            let before = newest.insert(node.path.clone(), node.stat.mzxid).unwrap_or(0);
            assert!(
                node.stat.mzxid > before,
                "{} went back from {before:x} to {:x}",
                node.path,
                node.stat.mzxid
            );
        }
    }
}

#[tokio::test]
async fn caches_and_service_registrations_survive_restart_of_each_server() {
    const ROUNDS: usize = 6;
    let ensemble = soon("an ensemble", Ensemble::start(3)).await.unwrap();
    let (follower, writer, serving) =
        (connect(&ensemble).await, connect(&ensemble).await, connect(&ensemble).await);
    writer.create("/t", "").await.unwrap();
    let checker = Arc::new(Mutex::new(monotonicity_checker()));
    let listener = checker.clone();
    let cache = Cache::tree(&follower, "/t").listen(move |event| (listener.lock().unwrap())(event)).load();
    let cache = soon("the cache", cache).await.unwrap();
    let discovery = Discovery::new(&serving, "/services").unwrap();
    let registration =
        soon("an instance", discovery.register(ServiceInstance::new("web").id("a"))).await.unwrap();

    for round in 0..ROUNDS {
        for number in 0..20 {
            let path = format!("/t/{}", (round * 7 + number) % 30);
            let data = format!("{round}.{number}");
            let write = async {
                match writer.create(&path, &data).idempotent().send().await {
                    Err(error) if error.is_node_exists() => {
                        writer.set(&path, &data).idempotent().send().await.map(drop)
                    }
                    created => created.map(drop),
                }
            };
            // An interrupted write may or may not have been applied, so the test compares only the final
            // contents.
            let written = soon("a write", write).await;
            assert!(
                written.as_ref().is_ok_and(|()| true)
                    || written.is_err_and(|error| error.is_connection_lost())
            );
            if number == 10 {
                ensemble.kill(round % 3).await;
            }
        }
        ensemble.restart(round % 3).await.unwrap();
        soon("the ensemble", ensemble.wait_serving()).await.unwrap();
    }

    let mut expected = BTreeMap::from([("/t".to_owned(), bytes::Bytes::new())]);
    soon("a sync", async { while writer.sync("/t").await.is_err() {} }).await;
    for name in writer.children("/t").await.unwrap() {
        let path = format!("/t/{name}");
        let (data, _) = writer.get(&path).await.unwrap();
        expected.insert(path, data);
    }
    let contents = || {
        cache.nodes().iter().map(|node| (node.path.clone(), node.data.clone())).collect::<BTreeMap<_, _>>()
    };
    eventually_async("the contents", async || contents() == expected).await;
    // A panic in the listener would have poisoned the mutex.
    assert!(checker.lock().is_ok());
    let found =
        soon("the instance", Discovery::new(&writer, "/services").unwrap().instance("web", "a")).await;
    assert_eq!(found.unwrap().unwrap(), registration.instance());
}
