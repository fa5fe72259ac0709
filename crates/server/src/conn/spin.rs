//! Busy polling for a client that sends one request right after another, while its thread serves no other client.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use zabra_node::ConnId;

use crate::state::scheduling::BusyPoll;

thread_local! {
    /// The connection whose input this thread handled last.
    static LAST_SERVED: Cell<Option<ConnId>> = const { Cell::new(None) };
}

/// Whether a [`Spin`] exists. Allowing only one keeps several fast clients from occupying a CPU each.
static IS_SPINNING: AtomicBool = AtomicBool::new(false);

/// Tracks how quickly a connection's requests follow each other.
pub(super) struct Spinner {
    last_input: Instant,
    /// The time between the last two inputs. `None` if the thread served another connection in between, or
    /// if the task has already polled since the last input.
    gap: Option<Duration>,
    busy_poll: BusyPoll,
}

impl Spinner {
    pub(super) fn new(limit: Duration) -> Self {
        Self { last_input: Instant::now(), gap: None, busy_poll: BusyPoll::new(limit) }
    }

    /// Records that the connection `conn` received input at `now`.
    pub(super) fn record_input(&mut self, conn: ConnId, now: Instant) {
        let is_alone = LAST_SERVED.replace(Some(conn)) == Some(conn);
        self.gap = is_alone.then(|| now.duration_since(self.last_input));
        self.last_input = now;
    }

    /// Returns a [`Spin`] if the next request is likely to arrive very soon.
    pub(super) fn start_spin(&mut self) -> Option<Spin> {
        let gap = self.gap.take()?;
        let may_spin =
            self.busy_poll.should_spin(gap) && !IS_SPINNING.load(Relaxed) && !IS_SPINNING.swap(true, Relaxed);
        may_spin.then(|| Spin { since: self.last_input, limit: self.busy_poll.limit() })
    }

    /// Records the duration that [`Spin::run`] returned.
    pub(super) fn record_spin(&mut self, waited: Duration) {
        self.busy_poll.record(waited);
    }
}

/// One attempt to receive input without letting the thread sleep.
pub(super) struct Spin {
    since: Instant,
    limit: Duration,
}

impl Drop for Spin {
    fn drop(&mut self) {
        IS_SPINNING.store(false, Relaxed);
    }
}

impl Spin {
    /// Calls `poll` until it is ready or the time is up. Returns its result, if any, and the time waited.
    pub(super) async fn run<T>(
        self,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> (Option<T>, Duration) {
        loop {
            // The client may be waiting for this CPU.
            std::thread::yield_now();
            // This runs other tasks, and asks the OS for ready sockets without blocking.
            tokio::task::yield_now().await;
            let waited = self.since.elapsed();
            match poll_fn(|context| Poll::Ready(poll(context))).await {
                Poll::Ready(result) => return (Some(result), waited),
                Poll::Pending if waited >= self.limit => return (None, waited),
                Poll::Pending => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_micros(100);

    #[tokio::test]
    async fn one_connection_at_a_time_polls_after_quick_requests_if_its_thread_serves_no_other() {
        let (mut spinner, mut other, start) = (Spinner::new(LIMIT), Spinner::new(LIMIT), Instant::now());
        let at = |micros| start + Duration::from_micros(micros);
        spinner.record_input(ConnId::new(1), at(0));
        spinner.record_input(ConnId::new(1), at(50));
        let spin = spinner.start_spin().unwrap();
        other.record_input(ConnId::new(2), at(60));
        other.record_input(ConnId::new(2), at(70));
        assert!(other.start_spin().is_none(), "another connection is polling");
        let (result, waited) = spin.run(|_| Poll::<()>::Pending).await;
        assert!(result.is_none() && waited >= LIMIT);
        assert!(spinner.start_spin().is_none(), "there was no new request");
        spinner.record_input(ConnId::new(1), at(100));
        assert!(spinner.start_spin().is_none(), "the thread served another connection");
        spinner.record_input(ConnId::new(1), at(300));
        assert!(spinner.start_spin().is_none(), "the client is slow");
        spinner.record_input(ConnId::new(1), at(350));
        assert!(spinner.start_spin().is_some());
    }
}
