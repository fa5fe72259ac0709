//! Tests of locks when the server executes a request but its reply is lost.
//!
//! Test tags: slow

use zabra_client::Client;
use zabra_embedded::Server;
use zabra_recipes::lock::{Lock, Mutex, RwLock, Semaphore};

use crate::locks::{connect, in_time};
use crate::support::Wire;

/// Repeatedly acquires and releases a lock, and drops a different server reply in each round. Checks that the
/// znode at the path `nodes` has exactly one child while the lock is held, and none afterwards.
async fn check_lock_with_each_reply_lost(lock: impl Fn(&Client) -> Box<dyn Lock>, nodes: &str) {
    let server = Server::start().await.expect("a server starts");
    let wire = Wire::healthy();
    let lossy = wire.client(Client::builder(), &server).await;
    let observer = connect(&server).await;
    let lock = lock(&lossy);
    let mut last = None;
    for reads in (0..12).flat_map(|reads| [reads, reads]) {
        wire.lose_after(reads);
        let guard = in_time(lock.acquire()).await.expect("a lost reply must not make the acquire fail");
        assert!(Some(guard.fence()) > last);
        last = Some(guard.fence());
        let children = observer.children(nodes).await.expect("the server answers");
        assert_eq!(children.len(), 1, "read {reads} was lost while acquiring: {children:?}");
        assert!(guard.path().ends_with(&children[0]));
        wire.lose_after(reads);
        in_time(guard.release()).await.expect("a lost reply must not make the release fail");
        let children = observer.children(nodes).await.expect("the server answers");
        assert!(children.is_empty(), "read {reads} was lost while releasing: {children:?}");
        wire.repair();
    }
}

#[tokio::test]
async fn mutex_still_works_when_any_one_server_reply_is_lost() {
    check_lock_with_each_reply_lost(|client| Box::new(Mutex::new(client, "/app/lock").unwrap()), "/app/lock")
        .await;
}

#[tokio::test]
async fn write_lock_works_correctly_when_any_one_server_reply_is_lost() {
    check_lock_with_each_reply_lost(
        |client| Box::new(RwLock::new(client, "/app/lock").unwrap().write()),
        "/app/lock",
    )
    .await;
}

#[tokio::test]
async fn semaphore_still_works_when_any_one_server_reply_is_lost() {
    check_lock_with_each_reply_lost(
        |client| Box::new(Semaphore::new(client, "/pool", 1).unwrap()),
        "/pool/leases",
    )
    .await;
}
