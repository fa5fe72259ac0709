//! Support for operations that report their result to a callback instead of being awaited.

use std::future::Future;

use tokio::task::JoinHandle;

/// A handle to a background operation whose result goes to a callback. Dropping the handle has no effect. Use
/// [`cancel`](Self::cancel) to cancel the operation.
#[derive(Debug)]
pub struct Acquiring {
    task: JoinHandle<()>,
}

impl Acquiring {
    /// Spawns a task that awaits `acquire` and passes its result to `callback`.
    pub(crate) fn start<T>(
        acquire: impl Future<Output = T> + Send + 'static,
        callback: impl FnOnce(T) + Send + 'static,
    ) -> Self {
        Self { task: tokio::spawn(async move { callback(acquire.await) }) }
    }

    /// Cancels the background operation and gives up its place at the lock or barrier. The callback is not
    /// called, unless it is already running.
    pub fn cancel(self) {
        self.task.abort();
    }

    /// Returns `true` if the callback has returned or the operation was cancelled.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}
