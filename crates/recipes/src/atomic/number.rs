//! Shared numbers with atomic updates.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use zabra_client::Client;

use super::format::{Format, Int32, Int64};
use super::tries::{Promotion, Tries};
use super::value::{AtomicValue, Change};
use crate::receipt::Receipt;
use crate::{Error, Result};

/// A number stored in a node that many processes can update atomically.
///
/// See the [module documentation](super) for the guarantees. If the node does not exist, the number is zero.
///
/// Additions made through one handle and its clones while another addition is in flight are batched into a
/// single write. Each still gets its own before and after values, so hundreds of tasks can count without
/// contention. An addition may still be applied after its future is dropped.
#[derive(Debug)]
pub struct AtomicNumber<F: Format> {
    value: AtomicValue,
    additions: Arc<Mutex<Additions<F>>>,
}

/// A shared `i32`, compatible with Curator's `DistributedAtomicInteger`.
pub type AtomicInteger = AtomicNumber<Int32>;

/// A shared `i64`, compatible with Curator's `DistributedAtomicLong`.
pub type AtomicLong = AtomicNumber<Int64>;

/// The pending `add` calls on a shared counter, which will be combined into a single znode write.
#[derive(Debug)]
struct Additions<F: Format> {
    waiting: Vec<Addition<F>>,
    /// Whether a background task is already running to write the queued additions to the counter's znode.
    running: bool,
}

#[derive(Debug)]
struct Addition<F: Format> {
    delta: F::Number,
    done: oneshot::Sender<Result<Change<F::Number>>>,
}

impl<F: Format> Clone for AtomicNumber<F> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), additions: Arc::clone(&self.additions) }
    }
}

impl<F: Format> AtomicNumber<F> {
    /// Creates a handle for the shared number at `path`. The first update creates the znode, and creates any
    /// missing parents as container znodes.
    #[must_use]
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self::from(AtomicValue::new(client, path))
    }

    fn from(value: AtomicValue) -> Self {
        Self { value, additions: Arc::new(Mutex::new(Additions { waiting: Vec::new(), running: false })) }
    }

    /// Sets the maximum number of attempts for an update that conflicts with concurrent updates, and the
    /// delay between attempts.
    #[must_use]
    pub fn with_tries(self, tries: Tries) -> Self {
        Self::from(self.value.with_tries(tries))
    }

    /// Enables a fallback for heavy contention: once all optimistic (version-checked) attempts have failed,
    /// the update is retried while holding a distributed lock.
    #[must_use]
    pub fn with_promotion(self, promotion: Promotion) -> Self {
        Self::from(self.value.with_promotion(promotion))
    }

    /// Makes each update detectable after a lost reply. The update is recorded in the `receipt` znode in the
    /// same transaction, and the client reads that znode to find out whether the update was applied.
    #[must_use]
    pub fn with_receipt(self, receipt: Receipt) -> Self {
        Self::from(self.value.with_receipt(receipt))
    }

    /// Returns the current value.
    ///
    /// # Errors
    /// Returns client errors, or [`Error::Malformed`] if the node does not contain a number in this format.
    pub async fn get(&self) -> Result<F::Number> {
        let bytes = self.value.get().await?;
        bytes.map_or(Ok(F::ZERO), |bytes| decode::<F>(self.value.path(), &bytes))
    }

    /// Creates the node with this value unless it already exists. Returns whether it was created.
    ///
    /// # Errors
    /// See the [module documentation](super).
    pub async fn initialize(&self, number: F::Number) -> Result<bool> {
        self.value.initialize(F::encode(number)).await
    }

    /// Sets the value unconditionally. See [`AtomicValue::force_set`].
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn force_set(&self, number: F::Number) -> Result<()> {
        self.value.force_set(F::encode(number)).await
    }

    /// Sets the value if it currently equals `expected`. See [`AtomicValue::compare_and_set`].
    ///
    /// # Errors
    /// Returns the same errors as [`add`](Self::add).
    pub async fn compare_and_set(&self, expected: F::Number, number: F::Number) -> Result<Change<F::Number>> {
        self.decoded(self.value.compare_and_set(F::encode(expected), F::encode(number)).await?)
    }

    /// Sets the value, retrying if another client updates it concurrently. The result includes the previous
    /// value.
    ///
    /// # Errors
    /// Returns the same errors as [`add`](Self::add).
    pub async fn try_set(&self, number: F::Number) -> Result<Change<F::Number>> {
        self.decoded(self.value.try_set(F::encode(number)).await?)
    }

    /// Adds `delta` to the value.
    ///
    /// # Errors
    /// See the [module documentation](super). Returns [`Error::Malformed`] if the node does not contain a
    /// number in this format.
    pub async fn add(&self, delta: F::Number) -> Result<Change<F::Number>> {
        let (done, added) = oneshot::channel();
        let starts = {
            let mut additions = self.additions.lock();
            additions.waiting.push(Addition { delta, done });
            !std::mem::replace(&mut additions.running, true)
        };
        if starts {
            tokio::spawn(apply_additions(self.value.clone(), Arc::clone(&self.additions)));
        }
        // The batching task drops the sender without a result only if its runtime shuts down.
        added.await.unwrap_or(Err(Error::Closed))
    }

    /// Subtracts `delta` from the value.
    ///
    /// # Errors
    /// Returns the same errors as [`add`](Self::add).
    pub async fn subtract(&self, delta: F::Number) -> Result<Change<F::Number>> {
        self.add(F::negate(delta)).await
    }

    fn decoded(&self, change: Change<Bytes>) -> Result<Change<F::Number>> {
        change.try_map(|bytes| decode::<F>(self.value.path(), &bytes))
    }
}

/// Implements `increment` and `decrement` for an integer format.
macro_rules! steps {
    ($format:ty) => {
        impl AtomicNumber<$format> {
            /// Adds one.
            ///
            /// # Errors
            /// Returns the same errors as [`add`](Self::add).
            pub async fn increment(&self) -> Result<Change<<$format as Format>::Number>> {
                self.add(1).await
            }

            /// Subtracts one.
            ///
            /// # Errors
            /// Returns the same errors as [`add`](Self::add).
            pub async fn decrement(&self) -> Result<Change<<$format as Format>::Number>> {
                self.add(-1).await
            }
        }
    };
}

steps!(Int32);
steps!(Int64);
steps!(super::format::DecimalInt);

/// Writes the queued additions to the counter's znode until none are left. All additions that are waiting at
/// the same time are combined into one update.
async fn apply_additions<F: Format>(value: AtomicValue, additions: Arc<Mutex<Additions<F>>>) {
    loop {
        let batch = {
            let mut additions = additions.lock();
            if additions.waiting.is_empty() {
                additions.running = false;
                return;
            }
            std::mem::take(&mut additions.waiting)
        };
        // Add the deltas one by one, so that wrapping and rounding are the same as without batching.
        let change = value
            .update(|bytes| {
                let before = bytes.map_or(Ok(F::ZERO), |bytes| decode::<F>(value.path(), bytes))?;
                Ok(F::encode(batch.iter().fold(before, |sum, addition| F::add(sum, addition.delta))))
            })
            .await;
        let change = change.and_then(|change| change.try_map(|bytes| decode::<F>(value.path(), &bytes)));
        send_results(batch, &change);
    }
}

fn send_results<F: Format>(batch: Vec<Addition<F>>, change: &Result<Change<F::Number>>) {
    let mut sum = match change {
        Ok(change) => change.before.unwrap_or(F::ZERO),
        Err(_) => F::ZERO,
    };
    for Addition { delta, done } in batch {
        let part = change.clone().map(|mut change| {
            change.before = Some(sum);
            if change.succeeded {
                sum = F::add(sum, delta);
                change.after = Some(sum);
            }
            change
        });
        // The caller may have dropped its future.
        let _ = done.send(part);
    }
}

fn decode<F: Format>(path: &str, bytes: &[u8]) -> Result<F::Number> {
    F::decode(bytes).ok_or_else(|| Error::Malformed {
        path: String::from(path),
        reason: format!(
            "cannot decode a number from {} bytes: {:02x?}",
            bytes.len(),
            &bytes[..bytes.len().min(16)]
        ),
    })
}
