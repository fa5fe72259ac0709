//! Helpers for retrying requests after connection loss or session expiry.

use std::time::Duration;

use zabra_client::{Error, Outcome};

/// The backoff delay between retries of a request. A request already waits until the client is connected, so
/// this delay matters only when each new connection breaks immediately.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    tries: u32,
}

impl Backoff {
    const FIRST: Duration = Duration::from_millis(10);
    const LONGEST: Duration = Duration::from_secs(1);

    /// Sleeps for a delay that doubles with each call, from 10 ms up to one second, randomly shortened by up
    /// to half.
    pub(crate) async fn pause(&mut self) {
        let full = Self::FIRST.saturating_mul(1 << self.tries.min(10)).min(Self::LONGEST);
        self.tries += 1;
        tokio::time::sleep(full.mul_f64(1.0 - fastrand::f64() / 2.0)).await;
    }
}

/// Records whether any failed attempt at a request may still have been applied by the server. The final error
/// can then report that the outcome is unknown.
#[derive(Debug, Default)]
pub(crate) struct UnknownOutcome(Option<Error>);

impl UnknownOutcome {
    /// Records a failed attempt.
    pub(crate) fn record_failure(&mut self, error: &Error) {
        if error.outcome() == Outcome::Unknown {
            self.0 = Some(error.clone());
        }
    }

    /// Returns whether an earlier attempt may have been applied.
    pub(crate) const fn may_have_been_applied(&self) -> bool {
        self.0.is_some()
    }

    /// Takes the recorded error of the most recent attempt whose outcome is unknown, if there was one.
    pub(crate) fn take_error(&mut self) -> Option<Error> {
        self.0.take()
    }

    /// Returns the error to report when retrying stops. This is normally `last`, the final attempt's error.
    /// However, if `last` did not come from the server and an earlier attempt may have been applied, the
    /// result is an error that reports an unknown outcome.
    pub(crate) fn final_error(&mut self, last: Error) -> Error {
        let Some(doubt) = self.0.take() else { return last };
        let outcome = Outcome::Unknown;
        match last {
            Error::SessionExpired { op, path, .. } => Error::SessionExpired { outcome, op, path },
            Error::SessionClosed { op, path, .. } => Error::SessionClosed { outcome, op, path },
            Error::AuthFailed { reason, op, path, .. } => Error::AuthFailed { reason, outcome, op, path },
            Error::NotConnected { .. } => doubt,
            other => other,
        }
    }
}

/// Retries a request after connection loss or throttling. Use it only for requests that are safe to repeat:
/// reads, syncs, and writes whose duplicate can be detected.
pub(crate) async fn retry_transient<T, F>(request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    repeat(request, Error::is_passing).await
}

/// Returns whether a retry in the same session may succeed: the error is transient, or no server could be
/// reached.
pub(crate) const fn is_retryable_in_session(error: &Error) -> bool {
    error.is_passing() || matches!(error, Error::NotConnected { .. })
}

/// Like [`retry_transient`], but keeps retrying while disconnected, even beyond the client's connect timeout
/// (`connect_within`). Use it for work that must continue as long as the session lives.
pub(crate) async fn retry_until_session_ends<T, F>(request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    repeat(request, is_retryable_in_session).await
}

/// The maximum number of times that one request is retried after a session expiry. Without a limit, a client
/// that does not renew expired sessions would retry forever, because all its requests fail immediately.
pub(crate) const EXPIRIES_MAX: u32 = 3;

/// Like [`retry_transient`], but also retries in the next session if the client renews expired ones. Use it only
/// for requests that do not depend on the session.
pub(crate) async fn retry_across_sessions<T, F>(request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    repeat_through_expiries(request, Error::is_passing).await
}

/// Like [`retry_until_session_ends`], but also retries in the client's next session after an expiry. Use it
/// for work that watches a node for as long as the client lives.
pub(crate) async fn retry_until_client_closes<T, F>(request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    repeat_through_expiries(request, is_retryable_in_session).await
}

async fn repeat<T, F>(mut request: impl FnMut() -> F, is_retryable: fn(&Error) -> bool) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    let (mut backoff, mut doubt) = (Backoff::default(), UnknownOutcome::default());
    loop {
        match request().await {
            Err(error) if is_retryable(&error) => {
                doubt.record_failure(&error);
                backoff.pause().await;
            }
            answer => return answer.map_err(|error| doubt.final_error(error)),
        }
    }
}

async fn repeat_through_expiries<T, F>(
    mut request: impl FnMut() -> F,
    is_retryable: fn(&Error) -> bool,
) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    let (mut expiries, mut doubt) = (0, UnknownOutcome::default());
    loop {
        match repeat(&mut request, is_retryable).await {
            Err(error @ Error::SessionExpired { .. }) if expiries < EXPIRIES_MAX => {
                doubt.record_failure(&error);
                expiries += 1;
            }
            answer => return answer.map_err(|error| doubt.final_error(error)),
        }
    }
}
