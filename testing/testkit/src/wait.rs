//! Polls a condition until it holds.

use std::fmt::Display;
use std::panic::Location;
use std::time::{Duration, Instant};

/// Long enough for an overloaded machine, and shorter than nextest's limit, so that the test reports its own failure.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The result of one poll. `true`, `Some` and `Ok` end the wait.
pub trait Outcome {
    /// The value that the wait returns.
    type Value;

    /// Returns the value, or text to append to the message of a timeout.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("; the last attempt gave: {error}"))
    }
}

/// Polls until `condition` holds, and returns the value of the last poll.
///
/// # Panics
/// Panics after two minutes, with the condition, the caller's line and the last error.
#[track_caller]
pub fn eventually<O: Outcome>(condition: &str, poll: impl FnMut() -> O) -> O::Value {
    match try_eventually(condition, poll) {
        Ok(value) => value,
        Err(message) => panic!("{message}"),
    }
}

/// Like [`eventually`], but returns the message, so that the caller can add a server's log or clean up.
#[track_caller]
pub fn try_eventually<O: Outcome>(condition: &str, poll: impl FnMut() -> O) -> Result<O::Value, String> {
    wait(TIMEOUT, condition, poll)
}

#[track_caller]
fn wait<O: Outcome>(
    timeout: Duration,
    condition: &str,
    mut poll: impl FnMut() -> O,
) -> Result<O::Value, String> {
    let start = Instant::now();
    loop {
        match poll().into_result() {
            Ok(value) => return Ok(value),
            Err(last) if start.elapsed() >= timeout => {
                return Err(timed_out(Location::caller(), condition, &last));
            }
            Err(_) => std::thread::sleep(pause(start.elapsed())),
        }
    }
}

/// Like [`eventually`], on tokio's clock, which may be paused. The timeout also ends a poll that hangs.
#[cfg(feature = "async")]
#[track_caller]
pub fn eventually_async<O: Outcome>(
    condition: &str,
    poll: impl AsyncFnMut() -> O,
) -> impl Future<Output = O::Value> {
    // `track_caller` has no effect on an `async fn`.
    wait_async(TIMEOUT, Location::caller(), condition, poll)
}

#[cfg(any(test, feature = "async"))]
async fn wait_async<O: Outcome>(
    timeout: Duration,
    caller: &Location<'_>,
    condition: &str,
    mut poll: impl AsyncFnMut() -> O,
) -> O::Value {
    let (start, mut last) = (tokio::time::Instant::now(), String::new());
    let polls = async {
        loop {
            match poll().await.into_result() {
                Ok(value) => return value,
                Err(error) => last = error,
            }
            tokio::time::sleep(pause(start.elapsed())).await;
        }
    };
    let result = tokio::time::timeout(timeout, polls).await;
    result.unwrap_or_else(|_| panic!("{}", timed_out(caller, condition, &last)))
}

/// A short wait ends promptly, and a long one leaves the CPU to the servers.
fn pause(elapsed: Duration) -> Duration {
    (elapsed / 8).clamp(Duration::from_millis(5), Duration::from_millis(100))
}

fn timed_out(caller: &Location<'_>, condition: &str, last: &str) -> String {
    format!("timed out at {caller} waiting for this condition: {condition}{last}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_returns_the_first_value() {
        let mut polls = [None, None, Some(7), Some(8)].into_iter();
        assert_eq!(eventually("a number arrives", || polls.next().unwrap()), 7);
    }

    #[test]
    fn timeout_names_the_condition_the_caller_and_the_last_error() {
        let (line, result) = (line!(), wait(Duration::ZERO, "it opens", || Err::<(), _>("refused")));
        let message = result.unwrap_err();
        assert!(message.contains(&format!("wait.rs:{line}:")), "{message}");
        assert!(message.ends_with("it opens; the last attempt gave: refused"), "{message}");
    }

    #[tokio::test]
    #[should_panic(expected = "waiting for this condition: a reply arrives")]
    async fn poll_that_hangs_times_out() {
        wait_async(Duration::ZERO, Location::caller(), "a reply arrives", async || {
            std::future::pending::<bool>().await
        })
        .await;
    }
}
