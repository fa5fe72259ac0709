//! Connects to the leader, with retries.

use core::time::Duration;

use zabra_types::Now;

use crate::context::Context;
use crate::role::Verdict;

/// The initial period during which a learner retries connecting to the leader with very short delays. Retries
/// are fast because no client is served until the connection succeeds, and the leader is usually ready soon:
/// a Zabra leader almost immediately, and a ZooKeeper leader about 200 ms after the deciding vote.
const FAST_RETRY_PERIOD: Duration = Duration::from_millis(500);
/// The delay before the first retry of the connection to the leader. The delay doubles after each attempt.
const QUICK_PAUSE_MIN: Duration = Duration::from_millis(2);
/// The maximum delay between attempts to connect to the leader during the initial `FAST_RETRY_PERIOD`.
const QUICK_PAUSE_MAX: Duration = Duration::from_millis(10);

/// The retry state for connecting to the leader (`Learner.connectToLeader`).
#[derive(Debug)]
pub(super) struct Connecting {
    begun: Now,
    /// The delay before the next connection attempt during the initial `FAST_RETRY_PERIOD`.
    pause: Duration,
    /// The number of connection attempts that failed after the initial `FAST_RETRY_PERIOD`.
    failed: u32,
    /// The time of the next attempt, or `None` while one is in progress.
    retry_at: Option<Now>,
    /// The deadline for reaching the leader.
    deadline: Now,
}

impl Connecting {
    /// Creates the retry state for connecting to the leader, with the first attempt starting immediately.
    pub(super) fn begin(ctx: &Context<'_>) -> Self {
        let until = ctx.now + ctx.options.tick * ctx.options.connect_limit;
        Self { begun: ctx.now, pause: QUICK_PAUSE_MIN, failed: 0, retry_at: None, deadline: until }
    }

    /// Creates the retry state for connecting to the leader, with the first attempt starting after `pause`.
    pub(super) fn begin_after(ctx: &Context<'_>, pause: Duration) -> Self {
        let (at_once, begun) = (Self::begin(ctx), ctx.now + pause);
        Self { begun, retry_at: Some(begun), deadline: at_once.deadline + pause, ..at_once }
    }

    pub(super) fn handle_not_connected(&mut self, ctx: &Context<'_>) -> Verdict {
        let slow = ctx.options.connect_retry;
        let pause = if ctx.now.since(self.begun) < FAST_RETRY_PERIOD {
            let quick = self.pause;
            self.pause = QUICK_PAUSE_MAX.min(2 * quick);
            slow.min(quick)
        } else {
            self.failed += 1;
            if self.failed >= ctx.options.connect_attempts {
                return Verdict::LEAVE;
            }
            slow
        };
        self.retry_at = Some(ctx.now + pause);
        Verdict::Stay
    }

    pub(super) fn next_deadline(&self) -> Now {
        self.retry_at.map_or(self.deadline, |retry_at| retry_at.min(self.deadline))
    }

    /// Returns whether a retry is due, and if so marks it as started.
    pub(super) fn take_due_retry(&mut self, now: Now) -> bool {
        now < self.deadline && self.retry_at.take_if(|retry_at| *retry_at <= now).is_some()
    }
}
