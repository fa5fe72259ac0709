//! A background consumer that passes items to a handler.

use std::fmt::Display;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::layout::Layout;
use super::{OnFailure, Queue, Taken};
use crate::common::retry::Backoff;
use crate::{Error, Result};

/// A handle to a task that processes a queue's items one at a time. Start several for concurrency.
#[derive(Debug)]
pub struct Consuming {
    stop: watch::Sender<bool>,
    task: JoinHandle<Result<()>>,
}

impl Consuming {
    /// Stops the task after it has finished its current item, and waits for it. Dropping the handle stops it
    /// too, without waiting.
    ///
    /// # Errors
    /// Returns the error that ended the task earlier, if any.
    pub async fn stop(self) -> Result<()> {
        // The receiver is gone if the task has already ended.
        let _ = self.stop.send(true);
        self.task.await.unwrap_or(Err(Error::Closed))
    }

    /// Returns `true` if the task has ended, because the client was closed or its session ended permanently.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

impl<L: Layout> Queue<L> {
    /// Starts a task that passes each item to `handler`, one at a time, until it is stopped.
    ///
    /// Errors from the handler are logged. Without a lock path, the failed item is lost, because it left the
    /// queue before it was handled. With a lock path, see [`OnFailure`]. An item that cannot be decoded is
    /// removed and logged.
    ///
    /// If the session expires while an item from a queue with a lock path is being handled, another consumer
    /// also receives it. The handler is not stopped.
    pub fn consume<F, H, E>(&self, mut handler: F) -> Consuming
    where
        F: FnMut(Bytes) -> H + Send + 'static,
        H: Future<Output = Result<(), E>> + Send,
        E: Display + Send,
    {
        let (stop, mut stopped) = watch::channel(false);
        let queue = self.clone();
        let task = tokio::spawn(async move {
            let mut backoff = Backoff::default();
            loop {
                // Also stop if the handle was dropped.
                if *stopped.borrow() || stopped.has_changed().is_err() {
                    return Ok(());
                }
                // An item that is being taken when the stop request arrives is still passed to the handler,
                // because no other consumer can get it.
                let taken = queue.take_until(async { drop(stopped.wait_for(|stop| *stop).await) }).await;
                match taken {
                    Ok(Some(taken)) => {
                        backoff = Backoff::default();
                        queue.handle(taken, &mut handler).await;
                    }
                    Ok(None) => return Ok(()),
                    Err(error) if error.is_final() => return Err(error),
                    Err(error) => {
                        tracing::error!(queue = queue.path(), %error, "cannot take an item from the queue for processing");
                        backoff.pause().await;
                    }
                }
            }
        });
        Consuming { stop, task }
    }

    async fn handle<F, H, E>(&self, taken: Taken, handler: &mut F)
    where
        F: FnMut(Bytes) -> H + Send,
        H: Future<Output = Result<(), E>> + Send,
        E: Display + Send,
    {
        let name = String::from(taken.name());
        let puts_back =
            self.shared.taking.lock_path().is_some() && self.shared.on_failure == OnFailure::Requeue;
        for (index, item) in taken.items().iter().enumerate() {
            let Err(error) = handler(item.clone()).await else { continue };
            tracing::error!(queue = self.path(), item = name, %error, "the consumer's handler failed for a queue item");
            if puts_back {
                log_finish_error(self.path(), &name, taken.requeue_from(index).await);
                return;
            }
        }
        log_finish_error(self.path(), &name, taken.done().await);
    }
}

fn log_finish_error(queue: &str, item: &str, ended: Result<()>) {
    if let Err(error) = ended {
        tracing::warn!(queue, item, %error, "cannot update the queue after handling an item; another consumer may handle the item again");
    }
}
