//! The reasons for which a connection's buffered requests wait.

use tokio::time::Instant;

use super::limited::Hold;
use super::output::Backlog;
use super::turns::Start;
use crate::state::admission::ThrottleGuard;

/// The reason why a connection's buffered requests cannot be handled yet.
#[derive(Debug, Default)]
pub(super) enum Wait<'a> {
    /// Requests are handled as they arrive.
    #[default]
    Nothing,
    /// The connect request waits for an election, at most until this time. No input is read.
    Leader(Instant),
    /// The server has too many requests in flight. No input is read, and the requests may become stale.
    Throttler(ThrottleGuard<'a>),
    /// The requests wait for room in the output buffer, and also for the end of the [`Pause`]. Input is still
    /// read, because it may contain pings.
    Paused(Pause),
}

/// The reason for a pause that can hold at the same time as a full output buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// There is no other reason.
    OutputOnly,
    /// The connection has a ticket for a turn. It checks the ticket when it is woken, and at `ask_at`.
    Turn { ask_at: Option<Instant> },
    /// A limit rule delays the next request until this time.
    Delay(Instant),
    /// A limit rule needs the requests in flight to complete first.
    EarlierRequests,
}

impl<'a> Wait<'a> {
    #[inline]
    pub(super) fn is_paused(&self) -> bool {
        matches!(self, Self::Paused(_))
    }

    #[inline]
    pub(super) fn is_throttled(&self) -> bool {
        matches!(self, Self::Throttler(_))
    }

    /// Returns the time at which the task must check the wait again, even if nothing wakes it.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        match *self {
            Self::Leader(at) | Self::Paused(Pause::Delay(at)) => Some(at),
            Self::Paused(Pause::Turn { ask_at }) => ask_at,
            Self::Nothing | Self::Throttler(_) | Self::Paused(Pause::OutputOnly | Pause::EarlierRequests) => {
                None
            }
        }
    }

    /// Ends the wait. Returns the throttler's guard, if any, which knows how long the requests have waited.
    #[inline]
    pub(super) fn end(&mut self) -> Option<ThrottleGuard<'a>> {
        match std::mem::take(self) {
            Self::Throttler(guard) => Some(guard),
            Self::Nothing | Self::Leader(_) | Self::Paused(_) => None,
        }
    }
}

impl Pause {
    /// Returns the pause that a limit rule demands at `now`.
    pub(super) fn for_limit(hold: Hold, now: Instant) -> Self {
        match hold {
            Hold::Delay(time) => Self::Delay(now + time),
            Hold::EarlierRequests => Self::EarlierRequests,
        }
    }

    /// Drops the reasons that no longer hold, and returns whether the requests can be handled. `ask_for_turn` is
    /// called only if the turn could be used. If the output buffer is full, the caller must give up its ticket.
    pub(super) fn advance(
        &mut self,
        backlog: Backlog,
        now: impl FnOnce() -> Instant,
        ask_for_turn: impl FnOnce() -> Start,
    ) -> bool {
        match *self {
            Self::OutputOnly => {}
            Self::EarlierRequests if backlog.has_requests_in_flight => return false,
            Self::EarlierRequests => {}
            Self::Delay(until) => {
                if now() < until {
                    return false;
                }
                *self = Self::OutputOnly;
            }
            Self::Turn { .. } if backlog.is_full => *self = Self::OutputOnly,
            Self::Turn { .. } => {
                let start = ask_for_turn();
                let ask_at = if let Start::AskAfter(time) = start { Some(now() + time) } else { None };
                *self = Self::Turn { ask_at };
                return start == Start::Now;
            }
        }
        !backlog.is_full
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::state::admission::Throttler;

    const SECOND: Duration = Duration::from_secs(1);
    const EMPTY: Backlog = Backlog { is_full: false, has_requests_in_flight: false };
    const FULL: Backlog = Backlog { is_full: true, ..EMPTY };
    const IN_FLIGHT: Backlog = Backlog { has_requests_in_flight: true, ..EMPTY };

    /// Returns the next state of a pause that must not ask for a turn, and whether it is over.
    fn advanced(mut pause: Pause, backlog: Backlog, now: Instant) -> (Pause, bool) {
        let is_over = pause.advance(backlog, || now, || panic!("asked for a turn"));
        (pause, is_over)
    }

    #[test]
    fn pause_for_output_ends_when_the_buffer_has_room() {
        let (pause, now) = (Pause::OutputOnly, Instant::now());
        assert_eq!(advanced(pause, FULL, now), (pause, false));
        assert_eq!(advanced(pause, IN_FLIGHT, now), (pause, true));
        assert_eq!(Wait::Paused(pause).deadline(), None);
    }

    #[test]
    fn delay_ends_when_its_time_has_come_and_the_buffer_has_room() {
        let now = Instant::now();
        let pause = Pause::for_limit(Hold::Delay(SECOND), now);
        assert_eq!(Wait::Paused(pause).deadline(), Some(now + SECOND));
        assert_eq!(advanced(pause, EMPTY, now), (pause, false));
        assert_eq!(advanced(pause, FULL, now), (pause, false));
        assert!(advanced(pause, IN_FLIGHT, now + SECOND).1);
        // A deadline in the past would make the task spin.
        assert_eq!(advanced(pause, FULL, now + SECOND), (Pause::OutputOnly, false));
    }

    #[test]
    fn pause_for_earlier_requests_ends_when_they_are_answered_and_the_buffer_has_room() {
        let now = Instant::now();
        let pause = Pause::for_limit(Hold::EarlierRequests, now);
        assert_eq!(Wait::Paused(pause).deadline(), None);
        assert_eq!(advanced(pause, IN_FLIGHT, now), (pause, false));
        assert_eq!(advanced(pause, FULL, now), (pause, false));
        assert!(advanced(pause, EMPTY, now).1);
    }

    #[test]
    fn turn_is_asked_for_at_every_check_and_each_answer_replaces_the_deadline() {
        let (mut pause, now) = (Pause::Turn { ask_at: None }, Instant::now());
        for (start, deadline, is_over) in [
            (Start::AskAfter(2 * SECOND), Some(now + 2 * SECOND), false),
            (Start::AskAfter(SECOND), Some(now + SECOND), false),
            (Start::WhenWoken, None, false),
            (Start::AskAfter(SECOND), Some(now + SECOND), false),
            (Start::Now, None, true),
        ] {
            assert_eq!(pause.advance(IN_FLIGHT, || now, || start), is_over);
            assert_eq!(Wait::Paused(pause).deadline(), deadline);
        }
    }

    #[test]
    fn full_output_buffer_ends_the_wait_for_a_turn() {
        let now = Instant::now();
        let pause = Pause::Turn { ask_at: Some(now + SECOND) };
        assert_eq!(advanced(pause, FULL, now), (Pause::OutputOnly, false));
    }

    #[test]
    fn ending_a_wait_clears_it_and_returns_only_the_guard_of_the_throttler() {
        let (throttler, now) = (Throttler::default(), Instant::now());
        for (mut wait, is_throttled, is_paused, deadline) in [
            (Wait::Leader(now), false, false, Some(now)),
            (Wait::Throttler(throttler.hold()), true, false, None),
            (Wait::Paused(Pause::Delay(now)), false, true, Some(now)),
        ] {
            assert_eq!(
                (wait.is_throttled(), wait.is_paused(), wait.deadline()),
                (is_throttled, is_paused, deadline)
            );
            assert_eq!(wait.end().is_some(), is_throttled);
            assert!(matches!(wait, Wait::Nothing));
        }
    }
}
