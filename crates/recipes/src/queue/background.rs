//! Enqueuing items in the background, in batches.

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::layout::Layout;
use super::{NotPut, Queue};
use crate::{Error, Result};

/// The capacity of the buffer for items that are enqueued in the background. Producers wait while the buffer
/// is full.
const WAITING_MAX: usize = 1024;

/// The maximum number of items and bytes per transaction. A single item may exceed the byte limit.
const BATCH_ITEMS_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// The state for enqueuing items in the background. The background task is spawned when the first item is
/// submitted.
pub(super) struct Background<L: Layout> {
    waiting: watch::Sender<usize>,
    task: Mutex<Option<mpsc::Sender<Put<L>>>>,
    failed: Mutex<Vec<NotPut>>,
}

/// An item waiting to be enqueued in the background, together with a handle that keeps the queue alive until
/// the item is written.
struct Put<L: Layout> {
    queue: Queue<L>,
    name: String,
    item: Bytes,
}

impl<L: Layout> Default for Background<L> {
    fn default() -> Self {
        Self { waiting: watch::Sender::new(0), task: Mutex::new(None), failed: Mutex::default() }
    }
}

impl<L: Layout> Background<L> {
    pub(super) async fn put(&self, queue: Queue<L>, name: String, item: Bytes) {
        let task = self.task.lock().get_or_insert_with(start).clone();
        match task.reserve().await {
            Ok(slot) => {
                self.waiting.send_modify(|waiting| *waiting += 1);
                slot.send(Put { queue, name, item });
            }
            // The runtime is shutting down.
            Err(_) => self.failed.lock().push(NotPut { item, error: Error::Closed }),
        }
    }

    pub(super) async fn flush(&self) -> Result<()> {
        // `wait_for` cannot fail, because `self` owns the sender.
        let _ = self.waiting.subscribe().wait_for(|waiting| *waiting == 0).await;
        let failed = std::mem::take(&mut *self.failed.lock());
        if failed.is_empty() { Ok(()) } else { Err(Error::NotPut(failed)) }
    }
}

/// Spawns the task that enqueues items. It ends once the queue is dropped and the buffer is empty.
fn start<L: Layout>() -> mpsc::Sender<Put<L>> {
    let (sender, mut puts) = mpsc::channel::<Put<L>>(WAITING_MAX);
    tokio::spawn(async move {
        let mut next = None;
        loop {
            let first = match next.take() {
                Some(put) => put,
                None => match puts.recv().await {
                    Some(put) => put,
                    None => return,
                },
            };
            let queue = first.queue.clone();
            let mut bytes = first.item.len();
            let mut batch = vec![first];
            while batch.len() < BATCH_ITEMS_MAX {
                let Ok(put) = puts.try_recv() else { break };
                bytes += put.item.len();
                if bytes > BATCH_BYTES_MAX {
                    next = Some(put);
                    break;
                }
                batch.push(put);
            }
            let count = batch.len();
            let failed = put_batch(&queue, batch).await;
            let background = &queue.shared.background;
            background.failed.lock().extend(failed);
            background.waiting.send_modify(|waiting| *waiting -= count);
        }
    });
    sender
}

/// Enqueues a batch and returns the items that failed or have an unknown outcome.
async fn put_batch<L: Layout>(queue: &Queue<L>, batch: Vec<Put<L>>) -> Vec<NotPut> {
    let node = |put: &Put<L>| (put.name.clone(), L::encode(std::slice::from_ref(&put.item)));
    // For a bounded queue, enqueue items one at a time, so that the bound is exceeded by at most one.
    if batch.len() > 1 && queue.shared.max_items.is_none() {
        match queue.put_nodes(batch.iter().map(node).collect()).await {
            Ok(()) => return Vec::new(),
            // A single item may have caused the failure, so try each separately.
            Err(error) if error.outcome() == zabra_client::Outcome::DidNotHappen && !error.is_final() => {}
            Err(error) => {
                return batch
                    .into_iter()
                    .map(|put| NotPut { item: put.item, error: error.clone() })
                    .collect();
            }
        }
    }
    let mut failed = Vec::new();
    for put in batch {
        if let Err(error) = queue.put_nodes(vec![node(&put)]).await {
            failed.push(NotPut { item: put.item, error });
        }
    }
    failed
}
