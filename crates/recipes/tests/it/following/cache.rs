//! Tests of caches.

use std::sync::mpsc;

use zabra_client::{Client, Error, WatcherType};
use zabra_recipes::cache::{Cache, CacheEvents, CacheState};

use zabra_recipes::persistent::{NodeState, PersistentNode};
use zabra_testkit::eventually_async;

use crate::support::{World, format_event, soon};

async fn next(events: &mut CacheEvents, count: usize) -> Vec<String> {
    let mut received = Vec::new();
    for _ in 0..count {
        let event = soon(&format!("an event after {received:?}"), events.next()).await;
        received.push(event.as_ref().map_or("end".to_owned(), format_event));
    }
    received
}

fn contents(cache: &Cache) -> Vec<String> {
    cache
        .nodes()
        .iter()
        .map(|node| format!("{}={}", node.path, String::from_utf8_lossy(&node.data)))
        .collect()
}

async fn create_all(client: &Client, nodes: &[(&str, &str)]) {
    for (path, data) in nodes {
        client.create(*path, data).await.unwrap();
    }
}

pub(crate) async fn tree_cache_loads_and_tracks_changes(world: &World) {
    let client = world.client().await;
    create_all(&client, &[("/t", "root"), ("/t/a", "1"), ("/t/a/x", "2"), ("/t/b", "3"), ("/other", "")])
        .await;
    let cache = soon("the cache", Cache::tree(&client, "/t").load()).await.unwrap();
    assert_eq!(contents(&cache), ["/t=root", "/t/a=1", "/t/a/x=2", "/t/b=3"]);
    let names: Vec<_> = cache.children_of("/t").iter().map(|node| node.path.clone()).collect();
    assert_eq!(names, ["/t/a", "/t/b"]);

    let mut events = cache.events();
    assert_eq!(next(&mut events, 5).await, ["+/t=root", "+/t/a=1", "+/t/a/x=2", "+/t/b=3", "Initialized"]);
    client.set("/t/b", "4").await.unwrap();
    assert_eq!(next(&mut events, 1).await, ["/t/b=3->4"]);
    create_all(&client, &[("/t/a/x/deep", "5"), ("/tt", "not below")]).await;
    assert_eq!(next(&mut events, 1).await, ["+/t/a/x/deep=5"]);
    client.delete("/t/a/x/deep").await.unwrap();
    client.delete("/t/a/x").await.unwrap();
    assert_eq!(next(&mut events, 2).await, ["-/t/a/x/deep=5", "-/t/a/x=2"]);
    assert_eq!(contents(&cache), ["/t=root", "/t/a=1", "/t/b=4"]);
    assert_eq!(cache.get("/t/b").unwrap().stat.version, 1);

    cache.close();
    assert_eq!(next(&mut events, 1).await, ["end"]);
    assert!(matches!(cache.state(), CacheState::Closed(None)));
    assert_eq!(cache.len(), 3);
}

pub(crate) async fn node_and_children_caches_ignore_other_nodes(world: &World) {
    let client = world.client().await;
    let node = soon("the node", Cache::node(&client, "/n").load()).await.unwrap();
    let children = soon("the children", Cache::children(&client, "/n").load()).await.unwrap();
    assert!(node.is_empty() && children.is_empty());
    let (mut of_node, mut of_children) = (node.events(), children.events());
    create_all(&client, &[("/n", "0"), ("/n/c", "1"), ("/n/c/deep", "2"), ("/n/d", "3")]).await;
    client.set("/n", "4").await.unwrap();
    client.delete("/n/d").await.unwrap();
    assert_eq!(next(&mut of_node, 3).await, ["Initialized", "+/n=0", "/n=0->4"]);
    assert_eq!(next(&mut of_children, 4).await, ["Initialized", "+/n/c=1", "+/n/d=3", "-/n/d=3"]);
    assert_eq!((contents(&node), contents(&children)), (vec!["/n=4".to_owned()], vec!["/n/c=1".to_owned()]));
}

pub(crate) async fn cache_reports_missed_changes_after_reconnect(world: &World) {
    let follower = world.client().await;
    let writer = world.client().await;
    create_all(&writer, &[("/t", "0"), ("/t/a", "1"), ("/t/b", "2"), ("/t/c", "3")]).await;
    let cache = soon("the cache", Cache::tree(&follower, "/t").load()).await.unwrap();
    let mut events = cache.events();
    next(&mut events, 5).await;

    world.kill().await;
    assert_eq!(next(&mut events, 1).await, ["Suspended"]);
    assert_eq!(cache.len(), 4);
    world.restart().await;
    // Either client may reconnect first. The cache must not miss a change in either case.
    soon("the writer", writer.set("/t/a", "4").idempotent().send()).await.unwrap();
    writer.delete("/t/b").await.unwrap();
    create_all(&writer, &[("/t/d", "5"), ("/t/d/x", "6")]).await;
    eventually_async("the changes", async || {
        contents(&cache) == ["/t=0", "/t/a=4", "/t/c=3", "/t/d=5", "/t/d/x=6"]
    })
    .await;
    soon("in step", cache.in_step()).await.unwrap();
    let mut received = next(&mut events, 5).await;
    received.sort();
    assert_eq!(received, ["+/t/d/x=6", "+/t/d=5", "-/t/b=2", "/t/a=1->4", "Resumed"]);
}

pub(crate) async fn cache_converges_despite_repeated_connection_loss(world: &World) {
    let follower = world.client().await;
    let writer = world.client().await;
    create_all(&writer, &[("/t", "")]).await;
    let cache = Cache::tree(&follower, "/t").start().unwrap();
    let mut rng = fastrand::Rng::with_seed(7);
    for round in 0..400 {
        let path = format!("/t/{}", rng.u8(..20));
        let data = round.to_string();
        let written = match rng.u8(..3) {
            0 => writer.create(&path, &data).send().await.map(drop),
            1 => writer.set(&path, &data).send().await.map(drop),
            _ => writer.delete(&path).send().await,
        };
        assert!(written.is_ok() || written.is_err_and(|error| error.keeper().is_some()));
        if round % 40 == 20 {
            world.cut(follower.session_id()).await;
        }
    }
    let names = writer.children("/t").await.unwrap();
    let mut expected = vec!["/t=".to_owned()];
    for name in names {
        let path = format!("/t/{name}");
        let (data, _) = writer.get(&path).await.unwrap();
        expected.push(format!("{path}={}", String::from_utf8_lossy(&data)));
    }
    eventually_async("the contents", async || contents(&cache) == expected).await;
}

pub(crate) async fn cache_survives_session_expiry(world: &World) {
    let follower = world.client().await;
    let writer = world.client().await;
    create_all(&writer, &[("/t", "0")]).await;
    let cache = soon("the cache", Cache::tree(&follower, "/t").load()).await.unwrap();
    let expired = follower.session_id();
    world.expire(expired).await;
    create_all(&writer, &[("/t/a", "1")]).await;
    eventually_async("the node", async || cache.get("/t/a").is_some()).await;
    assert_ne!(follower.session_id(), expired);
    writer.set("/t/a", "2").await.unwrap();
    eventually_async("the watch of the new session", async || contents(&cache) == ["/t=0", "/t/a=2"]).await;
}

pub(crate) async fn cache_and_node_recover_despite_short_connect_within(world: &World) {
    let impatient = world.impatient_client().await;
    let writer = world.client().await;
    create_all(&writer, &[("/t", "0")]).await;
    let cache = soon("the cache", Cache::tree(&impatient, "/t").load()).await.unwrap();
    let node = PersistentNode::builder(&impatient, "/t/n", "1");
    let node = soon("the node", node.create()).await.unwrap();
    world.kill().await;
    eventually_async("doubt", async || matches!(node.state(), NodeState::InDoubt { .. })).await;
    let set = tokio::spawn(async move { (node.set_data("2").await, node) });
    while !impatient.get("/t").await.is_err_and(|error| matches!(error, Error::NotConnected { .. })) {}
    world.restart().await;
    let (set, _node) = soon("the data", set).await.unwrap();
    set.unwrap();
    eventually_async("the contents", async || contents(&cache) == ["/t=0", "/t/n=2"]).await;
}

pub(crate) async fn cache_closes_with_its_client(world: &World) {
    let client = world.client().await;
    let cache = soon("the cache", Cache::tree(&client, "/").load()).await.unwrap();
    let mut events = cache.events();
    client.close().await.unwrap();
    while soon("the end", events.next()).await.is_some() {}
    assert!(cache.in_step().await.is_err());
    assert!(cache.get("/").is_some());
}

pub(crate) async fn a_dropped_cache_leaves_no_watch_behind(world: &World) {
    let client = world.client().await;
    let cache = soon("the cache", Cache::tree(&client, "/t").load()).await.unwrap();
    let watched = || async { client.check_watches("/t", WatcherType::PersistentRecursive).await.unwrap() };
    assert!(watched().await);
    drop(cache);
    soon("the removal", async {
        while watched().await {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

pub(crate) async fn unreadable_node_is_reported_and_the_rest_cached(world: &World) {
    use zabra_client::{Acl, Perms};
    let client = world.client().await;
    let no_read = [Acl::world(Perms::from_raw(Perms::ALL.raw() & !Perms::READ.raw()))];
    create_all(&client, &[("/t", "0"), ("/t/a", "1")]).await;
    client.create("/t/secret", "2").acl(no_read).await.unwrap();
    let (sender, receiver) = mpsc::channel();
    let cache =
        Cache::tree(&client, "/t").listen(move |event| sender.send(format_event(&event)).unwrap()).load();
    let cache = soon("the cache", cache).await.unwrap();
    assert_eq!(contents(&cache), ["/t=0", "/t/a=1"]);
    cache.close();
    let mut received: Vec<_> =
        soon("the listener", tokio::task::spawn_blocking(move || receiver.iter().collect())).await.unwrap();
    received.sort();
    assert_eq!(received, ["!/t/secret Some(NoAuth)", "+/t/a=1", "+/t=0", "Initialized"]);
}

pub(crate) async fn many_nodes_are_read_in_a_pipeline(world: &World) {
    let client = world.client().await;
    client.create("/t", "").await.unwrap();
    let created: Vec<_> =
        (0..2_000).map(|n| client.create(format!("/t/{n}"), n.to_string()).send()).collect();
    for create in created {
        create.await.unwrap();
    }
    let cache =
        soon("the cache", Cache::tree(&client, "/t").without_data().depth_max(1).load()).await.unwrap();
    assert_eq!(cache.len(), 2_001);
    assert!(cache.get("/t/7").unwrap().data.is_empty());
}

#[tokio::test]
async fn large_listing_does_not_overflow_a_listener_that_keeps_up() {
    let server = zabra_embedded::Server::start().await.unwrap();
    let client = Client::connect(&server.connect_string()).await.unwrap();
    let parent = client.transaction().create("/many", "");
    (0..1000).fold(parent, |many, n| many.create(format!("/many/{n:03}"), "x")).commit().await.unwrap();
    let cache = Cache::children(&client, "/many").events_max(100).start().unwrap();
    let mut events = cache.events();
    let expected = (0..1000).map(|n| format!("+/many/{n:03}=x")).chain(["Initialized".to_owned()]);
    assert_eq!(next(&mut events, 1001).await, expected.collect::<Vec<_>>());
}
