//! Bounds the memory of all API requests together.
//!
//! A request reserves from three pools, always in this order: for its body, for the work on it, and for its response.
//! Clients decide how long the first and the last are held, so waiting for those has a deadline, and small bodies and
//! responses need no reservation: the limit on connections bounds them.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::Refusal;

pub(super) const MIB: usize = 1 << 20;
/// The longest body or response that needs no reservation.
pub(super) const SMALL: usize = 64 << 10;
/// How long a request waits for memory that other clients hold.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(10);

/// Memory that is returned to its pool when this is dropped.
pub type Reservation = OwnedSemaphorePermit;

/// The memory of one console.
#[derive(Debug)]
pub(crate) struct Budget {
    pub(super) bodies: Pool,
    pub(super) work: Pool,
    pub(super) responses: Pool,
}

impl Default for Budget {
    fn default() -> Self {
        Self { bodies: Pool::new(32 * MIB), work: Pool::new(64 * MIB), responses: Pool::new(32 * MIB) }
    }
}

/// A number of bytes that requests share, first come first served.
#[derive(Debug)]
pub struct Pool {
    free: Arc<Semaphore>,
    size: usize,
}

impl Pool {
    /// A pool of `size` bytes.
    pub fn new(size: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(size)), size }
    }

    /// Waits for `len` bytes. A request for more than the pool has takes all of it, and so runs alone.
    pub(super) async fn reserve(&self, len: usize) -> Result<Reservation, Exhausted> {
        let len = u32::try_from(len.min(self.size)).unwrap_or(u32::MAX);
        Arc::clone(&self.free).acquire_many_owned(len).await.map_err(|_| Exhausted)
    }

    /// Waits for `len` bytes, or for the whole pool if it has fewer.
    ///
    /// # Errors
    /// The memory is not free by the deadline.
    pub async fn reserve_by(&self, len: usize, deadline: Instant) -> Result<Reservation, Exhausted> {
        timeout_at(deadline, self.reserve(len)).await.map_err(|_| Exhausted)?
    }

    /// Counts a response against the pool until it has been sent or its connection is closed.
    ///
    /// # Errors
    /// The memory is not free by the deadline.
    pub async fn hold(&self, bytes: Bytes, deadline: Instant) -> Result<Bytes, Exhausted> {
        if bytes.len() <= SMALL {
            return Ok(bytes);
        }
        let reservation = self.reserve_by(bytes.len(), deadline).await?;
        Ok(Bytes::from_owner(Held { bytes, _reservation: reservation }))
    }
}

struct Held {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Other requests hold the memory of a [`Pool`].
#[derive(Clone, Copy, Debug)]
pub struct Exhausted;

impl From<Exhausted> for Refusal {
    fn from(_: Exhausted) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "Other large requests are using all of the console's memory. Try again later.",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unsent_responses_keep_out_large_ones_only() {
        let pool = Pool::new(MIB);
        let hold = |len| pool.hold(vec![0; len].into(), Instant::now());
        let unsent = hold(2 * MIB).await.unwrap().slice(1..);
        assert_eq!(
            hold(SMALL + 1).await.map_err(Refusal::from).unwrap_err().status,
            StatusCode::SERVICE_UNAVAILABLE
        );
        hold(SMALL).await.unwrap();
        drop(unsent);
        hold(MIB).await.unwrap();
    }
}
