//! Lets other threads and tasks use the CPU between the turns of greedy connections.
//!
//! The kernel would otherwise let the busy thread finish its time slice of several milliseconds, while the log
//! thread or a local client waits. However, an unrelated busy process takes a whole time slice at each yield, so
//! the time that the server gives away is limited.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::yield_now;

/// The time over which unused allowance accumulates.
const BURST: Duration = Duration::from_millis(20);
/// A longer yield means that the whole process was paused, and counts as this long.
const COUNTED_MAX: Duration = Duration::from_millis(100);

/// Lets the ready tasks run. A single yield lets only a few dozen run, while a connection storm leaves thousands in
/// the runtime's global queue, and any client's task can be among them. `wait_max` lets the caller proceed on a
/// saturated server.
pub(crate) async fn yield_to_backlog(wait_max: Duration) {
    let start = Instant::now();
    yield_now().await;
    while Handle::current().metrics().global_queue_depth() > 0 && start.elapsed() < wait_max {
        yield_now().await;
    }
}

/// Yields the CPU for at most half of the time. The value is the time from which yielding is allowed.
#[derive(Debug)]
pub(crate) struct CpuYield(Mutex<Instant>);

impl Default for CpuYield {
    fn default() -> Self {
        Self(Mutex::new(Instant::now()))
    }
}

impl CpuYield {
    pub(crate) fn offer(&self) {
        let start = Instant::now();
        self.offer_with(start, || {
            std::thread::yield_now();
            start.elapsed()
        });
    }

    fn offer_with(&self, now: Instant, yield_cpu: impl FnOnce() -> Duration) {
        if now < *self.0.lock() {
            return;
        }
        let lost = yield_cpu().min(COUNTED_MAX);
        let mut allowed_from = self.0.lock();
        *allowed_from = now.checked_sub(BURST).unwrap_or(now).max(*allowed_from) + 2 * lost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_yields_follow_every_turn_but_a_busy_process_gets_only_half_of_the_time() {
        const TURN: Duration = Duration::from_micros(50);
        for (lost, expected) in [(TURN / 2, 1000), (20 * TURN, 50)] {
            let (cpu, mut now, mut yields) = (CpuYield::default(), Instant::now(), 0);
            *cpu.0.lock() = now;
            for _ in 0..1000 {
                cpu.offer_with(now, || {
                    (now, yields) = (now + lost, yields + 1);
                    lost
                });
                now += TURN;
            }
            assert_eq!(yields, expected);
        }
    }
}
