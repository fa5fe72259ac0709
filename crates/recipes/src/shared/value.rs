//! A shared byte value.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle};
use zabra_client::Client;
use zabra_types::{CreateMode, Stat, Zxid};

use crate::Result;
use crate::common::conditional::set_if;
use crate::common::node::create_with_parents;
use crate::common::retry::{retry_across_sessions, retry_until_client_closes};

/// A value together with its version. Equivalent to Curator's `VersionedValue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The value.
    pub value: T,
    /// The version of the node's data.
    pub version: i32,
    /// The zxid of the transaction that set the value.
    pub zxid: Zxid,
}

impl<T> Versioned<T> {
    pub(super) fn try_map<U, E>(self, map: impl FnOnce(T) -> Result<U, E>) -> Result<Versioned<U>, E> {
        Ok(Versioned { value: map(self.value)?, version: self.version, zxid: self.zxid })
    }
}

/// A byte value shared by several processes. Each has a local copy, is notified of changes, and can update
/// the value with compare-and-set. Equivalent to Curator's `SharedValue`.
///
/// - **Guarantee.** The local copy is always a value that the node has had, never goes backwards, and is
///   updated as soon as watch events arrive. Intermediate values may be skipped. [`try_set`](Self::try_set)
///   succeeds only if the node is unchanged.
/// - **Connection loss.** The local copy remains and may be stale. It is read again after reconnecting. If
///   the reply to a `try_set` is lost, the client tries to determine the outcome. If it cannot, the call
///   fails with an [unknown](zabra_client::Outcome::Unknown) outcome and never returns a wrong result. A
///   [`set`](Self::set) is retried.
/// - **Restore.** If the servers' data is restored from a backup, the local copy goes back with it.
/// - **Session expiry.** Handled like connection loss, because the node is persistent. If the client does not
///   renew its session, the value is no longer updated and the stream of [changes](Self::changes) ends.
///
/// Clones share one local copy and one watch, which are released when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct SharedValue {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    client: Client,
    path: String,
    current: Arc<watch::Sender<Versioned<Bytes>>>,
    watch_task: AbortHandle,
    /// A channel used only to detect that the background task watching the znode has ended: it closes when
    /// the task drops the sender.
    watch_task_alive: watch::Receiver<()>,
}

impl SharedValue {
    /// Opens the value at `path`, creating it with `seed` if it does not exist.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open(client: &Client, path: impl Into<String>, seed: impl Into<Bytes>) -> Result<Self> {
        let (path, seed) = (path.into(), seed.into());
        let made = retry_across_sessions(|| {
            create_with_parents(client, &path, seed.clone(), CreateMode::Persistent)
        })
        .await;
        match made {
            Err(error) if !error.is_node_exists() => return Err(error.into()),
            _ => {}
        }
        let (value, stat) = retry_across_sessions(|| client.get(&path)).await?;
        let current = Arc::new(watch::Sender::new(versioned(value, &stat)));
        let (following, followed) = watch::channel(());
        let follow = watch_value(client.clone(), path.clone(), Arc::clone(&current));
        let task = tokio::spawn(async move {
            if let Err(error) = follow.await {
                tracing::warn!(%error, "stopped watching a shared value for changes");
            }
            drop(following);
        });
        let inner = Inner {
            client: client.clone(),
            path,
            current,
            watch_task: task.abort_handle(),
            watch_task_alive: followed,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the path of the node.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.inner.path
    }

    /// Returns the locally cached value.
    #[must_use]
    pub fn get(&self) -> Bytes {
        self.inner.current.borrow().value.clone()
    }

    /// Returns the locally cached value with its version, for use with [`try_set`](Self::try_set).
    #[must_use]
    pub fn versioned(&self) -> Versioned<Bytes> {
        self.inner.current.borrow().clone()
    }

    /// Sets the value unconditionally. The write is retried after a lost reply, so it may overwrite a value
    /// that another client set in between.
    ///
    /// # Errors
    /// Fails if a client request fails, with `NoNode` if the node was deleted.
    pub async fn set(&self, value: impl Into<Bytes>) -> Result<()> {
        let Inner { client, path, current, .. } = &*self.inner;
        let value = value.into();
        let stat = retry_across_sessions(|| client.set(path, value.clone())).await?;
        update(current, versioned(value, &stat));
        Ok(())
    }

    /// Sets the value, unless it has changed on the server since `previous` was read. Returns whether the
    /// value was set. On a conflict, the local copy is updated to the server's newer value.
    ///
    /// # Errors
    /// See [`SharedValue`].
    pub async fn try_set(&self, previous: &Versioned<Bytes>, value: impl Into<Bytes>) -> Result<bool> {
        let Inner { client, path, current, .. } = &*self.inner;
        if *current.borrow() != *previous {
            return Ok(false);
        }
        let value = value.into();
        if let Some(stat) = set_if(client, path, previous.version, &value).await? {
            update(current, versioned(value, &stat));
            return Ok(true);
        }
        let (value, stat) = retry_across_sessions(|| client.get(path)).await?;
        update(current, versioned(value, &stat));
        Ok(false)
    }

    /// Returns a stream of future changes, which ends when the last handle is dropped.
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes { values: self.inner.current.subscribe(), followed: self.inner.watch_task_alive.clone() }
    }

    /// Calls `callback` with the new value after each change. If several changes happen in quick succession,
    /// only the latest may be reported. Stops when the returned task is aborted or all handles are dropped.
    pub fn on_change(&self, mut callback: impl FnMut(Versioned<Bytes>) + Send + 'static) -> JoinHandle<()> {
        let mut changes = self.changes();
        tokio::spawn(async move {
            while let Some(value) = changes.next().await {
                callback(value);
            }
        })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.watch_task.abort();
    }
}

/// A stream of a shared value's changes.
#[derive(Debug)]
pub struct Changes {
    values: watch::Receiver<Versioned<Bytes>>,
    followed: watch::Receiver<()>,
}

impl Changes {
    /// Returns the latest value that this stream has not yet returned, or `None` once the value is no longer
    /// watched. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<Versioned<Bytes>> {
        tokio::select! {
            changed = self.values.changed() => changed.ok()?,
            // Nothing is ever sent on this channel, so this completes only when it closes.
            _ = self.followed.changed() => return None,
        }
        Some(self.values.borrow_and_update().clone())
    }
}

/// Watches the node and reads its value again after every change.
async fn watch_value(
    client: Client,
    path: String,
    current: Arc<watch::Sender<Versioned<Bytes>>>,
) -> Result<(), zabra_client::Error> {
    loop {
        let changed = match retry_until_client_closes(|| client.get(&path).watch()).await {
            Ok(((value, stat), changed)) => {
                let known = current.borrow().zxid;
                if stat.mzxid < known.raw() {
                    reload_if_restored(&client, &path, &current, known).await;
                } else {
                    update(&current, versioned(value, &stat));
                }
                changed
            }
            Err(error) if error.is_no_node() => {
                let (stat, changed) = retry_until_client_closes(|| client.exists(&path).watch()).await?;
                if stat.is_some() {
                    continue;
                }
                changed
            }
            Err(error) => return Err(error),
        };
        changed.await;
    }
}

/// Handles a read that returned older data than the cached value, whose zxid is `known`. This usually means
/// that the server is lagging, or that a local write completed after the read, so the znode is read again
/// after a `sync`. If it is still older, the servers were restored from a backup, and the older value
/// replaces the cached one.
async fn reload_if_restored(
    client: &Client,
    path: &str,
    current: &watch::Sender<Versioned<Bytes>>,
    known: Zxid,
) {
    let read = retry_until_client_closes(|| async move {
        let session = client.pinned();
        session.sync(path).await?;
        session.get(path).await
    });
    // If the node is gone or cannot be read, the caller's watch reports the next change.
    let Ok((value, stat)) = read.await else { return };
    current.send_if_modified(|cached| {
        let is_restored = cached.zxid == known && stat.mzxid < known.raw();
        if is_restored {
            *cached = versioned(value, &stat);
        }
        is_restored
    });
}

/// Stores `newer` if it is more recent than the cached value.
fn update(current: &watch::Sender<Versioned<Bytes>>, newer: Versioned<Bytes>) {
    current.send_if_modified(|known| {
        let is_newer = newer.zxid > known.zxid;
        if is_newer {
            *known = newer;
        }
        is_newer
    });
}

fn versioned(value: Bytes, stat: &Stat) -> Versioned<Bytes> {
    Versioned { value, version: stat.version, zxid: Zxid::from_raw(stat.mzxid) }
}
