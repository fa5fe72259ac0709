//! Keeps established clients from waiting behind thousands of connections that close or reconnect together.
//!
//! The runtime serves ready sockets in order. Closing a socket, or buffering its first requests, costs several times
//! as much as joining a queue, so those steps queue here and run in small groups between the other tasks.

use std::time::Duration;

use tokio::sync::Mutex;

use super::cpu_yield::yield_to_backlog;

/// The number of connections that pass before the other tasks run.
const GROUP_LEN: u32 = 32;
/// The time after which the next group no longer waits for the runtime's backlog.
const BACKLOG_WAIT_MAX: Duration = Duration::from_millis(3);

/// A queue that lets connections pass in groups. The value counts those that have passed.
#[derive(Debug, Default)]
pub(crate) struct StormGate(Mutex<u32>);

impl StormGate {
    /// Waits for this connection's group, which returns at once if few connections pass. `wait_max` bounds the wait on
    /// a saturated server, where the queue advances slowly.
    pub(crate) async fn pass(&self, wait_max: Duration) {
        let turn = async {
            let mut passed = self.0.lock().await;
            *passed = passed.wrapping_add(1);
            if passed.is_multiple_of(GROUP_LEN) {
                yield_to_backlog(BACKLOG_WAIT_MAX).await;
            }
        };
        let _ = tokio::time::timeout(wait_max, turn).await;
    }

    /// Waits until the connections that are queued now have passed.
    pub(crate) async fn drain(&self) {
        drop(self.0.lock().await);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn task_behind_a_storm_runs_before_most_of_it_and_draining_waits_for_all_of_it() {
        const STORM_LEN: u32 = 1000 * GROUP_LEN;
        let (gate, passed) = (Arc::new(StormGate::default()), Arc::new(AtomicU32::new(0)));
        for _ in 0..STORM_LEN {
            let (gate, passed) = (Arc::clone(&gate), Arc::clone(&passed));
            tokio::spawn(async move {
                gate.pass(Duration::from_secs(3600)).await;
                passed.fetch_add(1, Relaxed);
            });
        }
        let bystander = tokio::spawn(async move {
            let before = passed.load(Relaxed);
            gate.drain().await;
            (before, passed.load(Relaxed))
        });
        let (before, after) = bystander.await.unwrap();
        assert!(before < STORM_LEN / 2, "{before} connections passed first");
        assert_eq!(after, STORM_LEN);
    }

    #[tokio::test]
    async fn connection_passes_after_its_longest_wait_if_the_queue_does_not_advance() {
        let gate = StormGate::default();
        let passed = gate.0.lock().await;
        let pass = gate.pass(Duration::from_millis(1));
        assert!(tokio::time::timeout(Duration::from_secs(60), pass).await.is_ok());
        assert_eq!(*passed, 0);
    }
}
