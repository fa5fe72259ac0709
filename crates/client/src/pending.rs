//! [`Pending`], the future of a request's result.

use crate::core::{Failure, Reply};
use crate::error::{error_from_code, may_change, op_name};
use crate::view::View;
use crate::watch::Watcher;
use crate::{Error, Outcome};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use zabra_proto::{DecodeError, DecodeReason, FieldLimit, OpCode, Reader};

/// A future that resolves to the result of a request that has already been queued.
///
/// The request is sent whether or not this future is awaited. Dropping the future discards the result but
/// does not cancel the request. An operation that consists of several requests (a retried, protected or
/// recursive one) sends the first one immediately, and the others only while this future is being awaited.
#[must_use = "dropping this value discards the result of the request"]
pub struct Pending<T> {
    state: State<T>,
}

enum State<T> {
    Failed(Option<Error>),
    Call(Call<T>),
    Steps { future: Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>, runtime: Handle },
}

/// A single outstanding request and the function that decodes its reply.
struct Call<T> {
    answer: oneshot::Receiver<Result<Reply, Failure>>,
    context: Option<RequestContext>,
    decode: Decode<T>,
}

/// A function that converts a server's reply to the operation's result.
pub(crate) type Decode<T> = fn(&Reply, &mut RequestContext) -> Result<T, Error>;

/// The details of a request that are needed to interpret its reply.
#[derive(Debug)]
pub(crate) struct RequestContext {
    pub(crate) op: OpCode,
    /// The path as the caller passed it.
    pub(crate) path: String,
    pub(crate) view: View,
    /// The watcher to hand to the caller if the request sets a watch and succeeds.
    pub(crate) watcher: Option<Watcher>,
    /// The operations of a transaction or read batch, with the paths as the caller passed them.
    pub(crate) steps: Vec<(OpCode, String)>,
}

impl RequestContext {
    /// Returns the error for a request that the server rejected with `code`.
    pub(crate) fn refused(&self, code: i32) -> Error {
        error_from_code(code, self.op, self.path.clone())
    }

    /// Decodes the body of a successful reply with `read`, or returns the server's error.
    pub(crate) fn read<'a, T>(
        &self,
        reply: &'a Reply,
        read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
    ) -> Result<T, Error> {
        if reply.err != 0 {
            return Err(self.refused(reply.err));
        }
        let mut reader = Reader::with_limit(&reply.body, FieldLimit(reply.body.len()));
        read(&mut reader).map_err(|source| self.bad_reply(source))
    }

    /// Returns the error for a multi reply whose number of results differs from the number of operations.
    pub(crate) fn miscounted(&self, results: usize) -> Error {
        let reason = DecodeReason::Unknown(i32::try_from(results).unwrap_or(i32::MAX));
        self.bad_reply(DecodeError { field: "number of results", reason })
    }

    /// Returns the error for a successful reply that cannot be decoded.
    fn bad_reply(&self, source: DecodeError) -> Error {
        let outcome = if may_change(self.op) { Outcome::Happened } else { Outcome::DidNotHappen };
        Error::BadReply { outcome, op: op_name(self.op), path: self.path.clone(), source }
    }

    /// Takes the watcher that was created for this request.
    pub(crate) fn take_watcher(&mut self) -> Watcher {
        self.watcher.take().expect("a request with a watch should have a watcher")
    }
}

impl<T> Pending<T> {
    pub(crate) const fn failed(error: Error) -> Self {
        Self { state: State::Failed(Some(error)) }
    }

    pub(crate) const fn call(
        answer: oneshot::Receiver<Result<Reply, Failure>>,
        asked: RequestContext,
        decode: Decode<T>,
    ) -> Self {
        Self { state: State::Call(Call { answer, context: Some(asked), decode }) }
    }

    /// Creates a `Pending` from a future that sends several consecutive requests.
    pub(crate) fn steps(
        runtime: Handle,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Self {
        Self { state: State::Steps { future: Box::pin(future), runtime } }
    }

    /// Blocks the current thread until the request completes.
    ///
    /// # Errors
    /// Returns the request's error if it fails.
    ///
    /// # Panics
    /// Panics if called from asynchronous code. Use `.await` there instead.
    pub fn wait(self) -> Result<T, Error> {
        match self.state {
            State::Failed(error) => Err(error.expect("the result was already taken")),
            State::Call(Call { answer, context: asked, decode }) => {
                result(answer.blocking_recv(), asked, decode)
            }
            State::Steps { future, runtime } => runtime.block_on(future),
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.get_mut().state {
            State::Failed(error) => {
                Poll::Ready(Err(error.take().expect("`Pending` polled after completion")))
            }
            State::Call(call) => {
                let answer = ready!(Pin::new(&mut call.answer).poll(cx));
                Poll::Ready(result(answer, call.context.take(), call.decode))
            }
            State::Steps { future, runtime } => {
                // Retry delays need the client's runtime for their timers, even if another executor polls
                // this future.
                let _entered = runtime.enter();
                future.as_mut().poll(cx)
            }
        }
    }
}

// No field is structurally pinned, because the multi-step future is boxed.
impl<T> Unpin for Pending<T> {}

type ReceivedReply = Result<Result<Reply, Failure>, oneshot::error::RecvError>;

fn result<T>(answer: ReceivedReply, asked: Option<RequestContext>, decode: Decode<T>) -> Result<T, Error> {
    let mut asked = asked.expect("`Pending` polled after completion");
    // The sender is dropped only if the driver has stopped, which happens when the client or its runtime
    // shuts down.
    match answer.unwrap_or(Err(Failure::ConnectionLost { sent: true })) {
        Ok(reply) => decode(&reply, &mut asked),
        Err(failure) => Err(from_failure(failure, asked.op, asked.path)),
    }
}

/// Converts the failure of a request that got no reply to an [`Error`].
pub(crate) fn from_failure(failure: Failure, op: OpCode, path: String) -> Error {
    let name = op_name(op);
    let outcome = |sent| if sent && may_change(op) { Outcome::Unknown } else { Outcome::DidNotHappen };
    match failure {
        Failure::ConnectionLost { sent } => Error::ConnectionLost { outcome: outcome(sent), op: name, path },
        Failure::SessionExpired => Error::SessionExpired { outcome: outcome(false), op: name, path },
        Failure::SessionClosed => Error::SessionClosed { outcome: outcome(false), op: name, path },
        Failure::AuthFailed => {
            let reason = "a server rejected this client's credentials".to_owned();
            Error::AuthFailed { reason, outcome: outcome(false), op: name, path }
        }
        Failure::TooLarge { len, max } => Error::TooLarge { len, max, op: name, path },
        Failure::Overloaded { max } => Error::Overloaded { max, op: name, path },
        Failure::NotConnected { within } => Error::NotConnected { within, op: name, path },
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Pending");
        match &self.state {
            State::Failed(error) => shown.field("failed", error),
            State::Call(call) => shown.field("request", &call.context),
            State::Steps { .. } => &mut shown,
        };
        shown.finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_after_connection_loss_is_unknown_only_for_writes_that_were_already_sent() {
        let cases = [
            (OpCode::SetData, true, Outcome::Unknown),
            (OpCode::SetData, false, Outcome::DidNotHappen),
            (OpCode::GetData, true, Outcome::DidNotHappen),
            (OpCode::Sync, true, Outcome::DidNotHappen),
            (OpCode::Multi, true, Outcome::Unknown),
            (OpCode::CreateTtl, true, Outcome::Unknown),
        ];
        for (op, sent, expected) in cases {
            let error = from_failure(Failure::ConnectionLost { sent }, op, "/a".to_owned());
            assert_eq!(error.outcome(), expected, "{error}");
        }
    }
}
