//! Queues shared with Curator and kazoo.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use zabra_recipes::kazoo;
use zabra_recipes::queue::{Queue, Taken};

use crate::interop::peer::{InteropSetup, Peer};

/// The number of items that the Rust client and the Curator or kazoo process each enqueue.
const ITEMS: usize = 100;

/// Consumes a queue concurrently with the Curator or kazoo helper process, until all items from both
/// producers have been taken. Checks that each item is taken exactly once, and that the helper process gets
/// some of the items.
///
/// `take` must be cancel-safe. Its result is passed to `done`, which returns the item.
async fn consume_together<T>(
    peer: &mut Peer,
    language: &str,
    take: impl AsyncFn() -> T,
    done: impl AsyncFn(T) -> Bytes,
) {
    let (mut taken, mut by_peer) = (BTreeSet::new(), 0);
    while taken.len() < 2 * ITEMS {
        let item = tokio::select! {
            item = peer.next_notification() => {
                by_peer += 1;
                item
            }
            // Stop taking items halfway until the helper process has taken at least one, so that both
            // consumers take part.
            item = take(), if taken.len() < ITEMS / 2 || by_peer > 0 => {
                String::from_utf8(done(item).await.into()).unwrap()
            }
        };
        assert!(taken.insert(item.clone()), "{item} was taken twice");
    }
    let put = |by: &str| (0..ITEMS).map(|item| format!("{by} {item}")).collect::<BTreeSet<_>>();
    assert_eq!(taken, &put("rust") | &put(language));
    assert!(by_peer > 0);
}

async fn done(taken: Taken) -> Bytes {
    let item = taken.item();
    taken.done().await.unwrap();
    item
}

#[tokio::test]
#[ignore = "needs Curator"]
async fn queue_with_lock_path_interoperates_with_curator() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server: _server, client, peer: mut curator } = meeting;
    let queue = Queue::builder(&client, "/queue").lock_path("/queue-locks").open().await.unwrap();
    curator.execute(&["queue", "/queue", "take"]).await;
    curator.send_command(&["queue", "/queue", "put", &ITEMS.to_string()]).await;
    for item in 0..ITEMS {
        queue.put(format!("rust {item}")).await.unwrap();
    }
    consume_together(&mut curator, "java", async || queue.take().await.unwrap(), done).await;
    curator.expect_ok().await;
}

#[tokio::test]
#[ignore = "needs Curator"]
async fn priority_queue_interoperates_with_curator() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server: _server, client, peer: mut curator } = meeting;
    let queue = Queue::builder(&client, "/queue").open_priority().await.unwrap();
    curator.execute(&["priority-queue", "/queue", "put", "10"]).await;
    for priority in -4..=5 {
        assert_eq!(queue.take().await.unwrap().item(), format!("java {priority}"));
    }
    for priority in [3, -3, i32::MIN, i32::MAX, 0] {
        queue.put(priority.to_string(), priority).await.unwrap();
    }
    curator.execute(&["priority-queue", "/queue", "take"]).await;
    for priority in [i32::MIN, -3, 0, 3, i32::MAX] {
        assert_eq!(curator.next_notification().await, priority.to_string());
    }
}

#[tokio::test]
#[ignore = "needs Curator"]
async fn delay_queue_interoperates_with_curator() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server: _server, client, peer: mut curator } = meeting;
    let queue = Queue::builder(&client, "/queue").open_delay().await.unwrap();
    curator.execute(&["delay-queue", "/queue", "put", "5"]).await;
    for time in 1..=5 {
        assert_eq!(queue.take().await.unwrap().item(), format!("java {time}"));
    }
    queue.put_after("too early", Duration::from_secs(3600)).await.unwrap();
    for time in [3, 1, 2] {
        queue.put(time.to_string(), UNIX_EPOCH + Duration::from_secs(time)).await.unwrap();
    }
    curator.execute(&["delay-queue", "/queue", "take"]).await;
    for time in 1..=3 {
        assert_eq!(curator.next_notification().await, time.to_string());
    }
}

#[tokio::test]
#[ignore = "needs Curator"]
async fn id_queue_interoperates_with_curator() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server: _server, client, peer: mut curator } = meeting;
    let queue = Queue::builder(&client, "/queue").open_id().await.unwrap();
    queue.put("x", "rust").await.unwrap();
    queue.put("y", "rust").await.unwrap();
    curator.execute(&["id-queue", "/queue", "put", "4"]).await;
    assert_eq!(curator.query(&["id-queue", "/queue", "remove", "rust"]).await, "2");
    assert_eq!(queue.remove("id 0").await.unwrap(), 2);
    assert_eq!(queue.take().await.unwrap().item(), "java 1");
}

#[tokio::test]
#[ignore = "needs kazoo"]
async fn queue_interoperates_with_kazoo() {
    let meeting = InteropSetup::with_kazoo().await;
    let InteropSetup { server: _server, client, peer: mut kazoo } = meeting;
    let queue = kazoo::Queue::open(&client, "/queue").await.unwrap();
    kazoo.send_command(&["queue", "/queue", &ITEMS.to_string()]).await;
    for item in 0..ITEMS {
        queue.put(format!("rust {item}"), 1).await.unwrap();
    }
    consume_together(&mut kazoo, "python", async || queue.take().await.unwrap(), async |item| item).await;
    kazoo.expect_ok().await;
}

#[tokio::test]
#[ignore = "needs kazoo"]
async fn locking_queue_interoperates_with_kazoo() {
    let meeting = InteropSetup::with_kazoo().await;
    let InteropSetup { server: _server, client, peer: mut kazoo } = meeting;
    let queue = kazoo::LockingQueue::open(&client, "/queue").await.unwrap();
    kazoo.send_command(&["locking-queue", "/queue", &ITEMS.to_string()]).await;
    for item in 0..ITEMS {
        queue.put(format!("rust {item}"), 100).await.unwrap();
    }
    consume_together(&mut kazoo, "python", async || queue.take().await.unwrap(), done).await;
    kazoo.expect_ok().await;
}
