//! Makes clients wait for the next measurement of memory before their buffers can fill the limit.
//!
//! A thousand clients can fill their buffers within milliseconds, so no periodic measurement would be in time. Each
//! measurement therefore grants as many bytes as are free, and large transfers spend them.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The size in bytes from which a transfer or a backlog counts. Smaller ones add up too slowly to matter.
pub(crate) const LARGE_TRANSFER_LEN: usize = 16 << 10;
/// This leaves room for sums of credits.
const UNLIMITED: i64 = i64::MAX / 4;

/// The bytes that clients may transfer before memory is measured again.
#[derive(Debug)]
pub(crate) struct BufferCredit {
    left: AtomicI64,
    /// Half of the last grant. The measurement begins there, so that it normally ends before a client has to wait.
    measure_at: AtomicI64,
    is_low: Notify,
    waiting: Mutex<Vec<Waker>>,
}

/// The credit that was left when a measurement began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CreditMark(i64);

impl Default for BufferCredit {
    fn default() -> Self {
        Self {
            left: UNLIMITED.into(),
            measure_at: 0.into(),
            is_low: Notify::new(),
            waiting: Mutex::default(),
        }
    }
}

impl BufferCredit {
    /// Records that a connection's buffers may have grown by `len` bytes.
    #[inline]
    pub(crate) fn spend(&self, len: usize) {
        if len >= LARGE_TRANSFER_LEN {
            self.add(-i64::try_from(len).unwrap_or(UNLIMITED));
        }
    }

    fn add(&self, change: i64) {
        if self.left.fetch_add(change, Relaxed) + change <= self.measure_at.load(Relaxed) {
            self.is_low.notify_one();
        }
    }

    /// Returns `Ready` if a connection may handle requests.
    #[inline]
    pub(crate) fn poll_available(&self, context: &Context<'_>) -> Poll<()> {
        if self.left.load(Relaxed) > 0 { Poll::Ready(()) } else { self.register(context.waker()) }
    }

    #[cold]
    fn register(&self, waker: &Waker) -> Poll<()> {
        let mut waiting = self.waiting.lock();
        if self.left.load(Relaxed) > 0 {
            return Poll::Ready(());
        }
        if !waiting.last().is_some_and(|last| last.will_wake(waker)) {
            waiting.push(waker.clone());
        }
        Poll::Pending
    }

    /// Waits until a new measurement is needed.
    pub(crate) async fn low(&self) {
        self.is_low.notified().await;
    }

    /// Begins a measurement.
    pub(crate) fn mark(&self) -> CreditMark {
        CreditMark(self.left.load(Relaxed))
    }

    /// Allows `len` bytes from the time of `mark` on, or any amount for `None`.
    pub(crate) fn grant(&self, mark: CreditMark, len: Option<u64>) {
        let len = len.and_then(|len| i64::try_from(len).ok()).map_or(UNLIMITED, |len| len.min(UNLIMITED));
        self.measure_at.store(len / 2, Relaxed);
        self.add(len - mark.0);
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    fn is_available(credit: &BufferCredit) -> bool {
        credit.poll_available(&Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn connection_without_credit_waits_for_the_measurement_that_it_has_caused() {
        let credit = std::sync::Arc::new(BufferCredit::default());
        credit.grant(credit.mark(), Some(100_000));
        (0..1000).for_each(|_| credit.spend(LARGE_TRANSFER_LEN - 1));
        credit.spend(60_000);
        credit.low().await;
        assert!(is_available(&credit));

        let mark = credit.mark();
        credit.spend(60_000);
        let waiter = tokio::spawn({
            let credit = credit.clone();
            async move { poll_fn(|context| credit.poll_available(context)).await }
        });
        tokio::task::yield_now().await;
        credit.grant(mark, Some(50_000));
        assert!(!is_available(&credit), "the bytes that were spent during the measurement count");
        credit.low().await;
        credit.grant(credit.mark(), None);
        waiter.await.unwrap();
    }
}
