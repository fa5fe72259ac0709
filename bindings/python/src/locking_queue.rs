//! A distributed queue whose items are removed only after a consumer has finished processing them. It uses
//! the same znodes as kazoo's recipe.

use std::sync::Arc;

use bytes::Bytes;
use pyo3::prelude::*;
use tokio::sync::{Mutex, OnceCell};
use zabra_recipes::{Error, Result, kazoo, queue};

use crate::client::Client;
use crate::request::{Request, seconds_of};
use crate::values::{self, pair, plain};

/// A queue that creates its nodes when it is first used.
#[pyclass(frozen, module = "zabra")]
pub(crate) struct LockingQueue(Arc<Lazy>);

struct Lazy {
    client: zabra_client::Client,
    path: String,
    queue: OnceCell<kazoo::LockingQueue>,
}

impl Lazy {
    async fn open(&self) -> Result<&kazoo::LockingQueue> {
        self.queue.get_or_try_init(|| kazoo::LockingQueue::open(&self.client, &self.path)).await
    }
}

#[pymethods]
impl LockingQueue {
    #[new]
    fn new(client: &Client, path: String) -> Self {
        Self(Arc::new(Lazy { client: client.client.clone(), path, queue: OnceCell::new() }))
    }

    fn put_all(&self, items: Vec<Vec<u8>>, priority: u16) -> Request {
        let lazy = Arc::clone(&self.0);
        let items: Vec<_> = items.into_iter().map(Bytes::from).collect();
        Request::done(async move { lazy.open().await?.put_all(items, priority).await })
    }

    /// Takes an item from the queue and locks it. The request resolves to the item and its [`Claim`], or to
    /// `None` on timeout.
    fn get(&self, timeout: Option<f64>) -> Request {
        let lazy = Arc::clone(&self.0);
        let taken = async move {
            let queue = lazy.open().await?;
            match timeout {
                None => queue.take().await.map(Some),
                // However short the timeout, an item that is available now is returned.
                Some(seconds) => match queue.poll().await? {
                    None if seconds > 0.0 => queue.poll_within(seconds_of(seconds)).await,
                    taken => Ok(taken),
                },
            }
        };
        Request::cancellable(taken, |py, taken: Option<queue::Taken>| {
            let Some(taken) = taken else { return Ok(py.None()) };
            let item = values::data(py, &taken.item());
            pair(py, item, plain(py, Claim(Arc::new(Mutex::new(Some(taken)))))?)
        })
    }

    fn size(&self) -> Request {
        let lazy = Arc::clone(&self.0);
        Request::plain(async move { lazy.open().await?.queue().len().await })
    }
}

/// A consumer's lock on one item.
#[pyclass(frozen, module = "zabra")]
pub(crate) struct Claim(Arc<Mutex<Option<queue::Taken>>>);

#[pymethods]
impl Claim {
    /// Resolves to whether this consumer still holds the lock.
    fn is_held(&self) -> Request {
        let taken = Arc::clone(&self.0);
        Request::plain(async move {
            let taken = taken.lock().await;
            match &*taken {
                Some(taken) => taken.is_held().await,
                None => Ok(false),
            }
        })
    }

    /// Releases the lock on a queue item. The item is deleted if `consume` is set, and otherwise returned to
    /// the queue. The request resolves to `False` if the lock had already been lost.
    fn finish(&self, consume: bool) -> Request {
        let taken = Arc::clone(&self.0);
        Request::plain(async move {
            let taken = taken.lock().await.take();
            let Some(taken) = taken else { return Ok(false) };
            if !taken.is_held().await? {
                return Ok(false);
            }
            let finished = if consume { taken.done().await } else { taken.release().await };
            match finished {
                Err(Error::Lost(_)) => Ok(false),
                finished => finished.map(|()| true),
            }
        })
    }
}
