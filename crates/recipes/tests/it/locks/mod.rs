//! Tests of locks and elections, including connection loss, server kills and session expiry.

mod blocking;
mod chaos;
mod election;
mod faults;
mod herd;
mod latch;
mod lossy;
mod mutex;
mod rwlock;
mod semaphore;

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use zabra_client::Client;
use zabra_embedded::Server;
use zabra_recipes::lock::Mutex;
use zabra_recipes::{Fence, Loss, Participant};

/// The timeout that makes a hanging test fail. Much longer than any operation here takes.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn connect(server: &Server) -> Client {
    Client::connect(&server.connect_string()).await.expect("the server accepts clients")
}

pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("timed out")
}

/// Waits until `path` has `count` children, which is how tests observe a recipe's background work.
pub(crate) async fn until_children(client: &Client, path: &str, count: usize) -> Vec<String> {
    in_time(async {
        loop {
            let (children, changed) = client.children(path).watch().await.expect("the server answers");
            if children.len() == count {
                return children;
            }
            changed.await;
        }
    })
    .await
}

/// Waits until the lock has `count` participants and returns them.
pub(crate) async fn until_participants(lock: &Mutex, client: &Client, count: usize) -> Vec<Participant> {
    until_children(client, lock.path(), count).await;
    lock.participants().await.expect("the server answers")
}

/// Returns whether `loss` is a reason that a lock can report when its session expires. This includes deletion
/// of the lock's znode, because a client sometimes sees that deletion just before it is disconnected.
pub(crate) const fn is_expiry(loss: Loss) -> bool {
    matches!(loss, Loss::SessionExpired | Loss::NodeDeleted)
}

/// A protected resource that panics on concurrent use or a stale fencing token.
#[derive(Debug, Default)]
pub(crate) struct Resource {
    used: AtomicBool,
    highest: AtomicI64,
    uses: AtomicUsize,
}

impl Resource {
    /// Simulates a short use of the lock-protected resource by the holder of the fencing token `fence`.
    pub(crate) async fn use_with(&self, fence: Fence) {
        let before = self.highest.swap(fence.get(), Ordering::SeqCst);
        assert!(before < fence.get(), "fencing token {} is not newer than {before}", fence.get());
        assert!(!self.used.swap(true, Ordering::SeqCst), "the resource is used concurrently");
        tokio::task::yield_now().await;
        self.uses.fetch_add(1, Ordering::SeqCst);
        assert!(self.used.swap(false, Ordering::SeqCst));
    }

    pub(crate) fn uses(&self) -> usize {
        self.uses.load(Ordering::SeqCst)
    }
}
