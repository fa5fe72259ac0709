//! Stops the server, on shutdown or after a fatal error. These functions are in the low-level `state` module
//! so that all other modules can call them.

use tracing::error;

use super::core::Core;

/// Stops handling requests, including those waiting in the throttler. In-flight requests are still answered.
pub(crate) fn close(core: &Core) {
    core.lifecycle.mark_shutting_down();
    core.storage.log_queue.close();
}

/// Stops serving and aborts all connections.
pub(crate) fn end(core: &Core) {
    close(core);
    for conn in core.conns.all() {
        conn.abort();
    }
}

/// Stops the server after an unrecoverable error. Nothing is acknowledged after this.
pub(crate) fn fail(core: &Core, why: String) {
    error!(reason = %why, "fatal error; this server cannot continue");
    core.stats.unrecoverable_error_count.increment();
    core.lifecycle.record_failure(why);
    end(core);
}

/// A guard that stops the server if a panic occurs while it is in scope. Without it, clients would wait
/// forever for replies, and the server could keep running with partly updated state.
pub(crate) struct FailOnPanic<'a> {
    /// The server to stop.
    pub(crate) core: &'a Core,
    /// The component name to show in the error message.
    pub(crate) part: &'static str,
}

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fail(self.core, format!("{} panicked; please report the message above", self.part));
        }
    }
}
