//! Shared byte values with atomic updates.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use zabra_client::Client;
use zabra_types::{CreateMode, Stat};

use super::tries::{Promotion, Tries};
use crate::common::conditional::set_if;
use crate::common::node::create_with_parents;
use crate::common::retry::{Backoff, UnknownOutcome, retry_across_sessions};
use crate::lock::{Lock, Mutex};
use crate::receipt::Receipt;
use crate::{Error, Result};

/// The result of an atomic update. Equivalent to Curator's `AtomicValue`.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "check the `succeeded` field of this result: the update may not have been applied"]
pub struct Change<T> {
    /// Whether the value was changed.
    pub succeeded: bool,
    /// The value before the update or, if the update failed, the last value read. `None` if there was no
    /// value.
    pub before: Option<T>,
    /// The new value, if the update succeeded.
    pub after: Option<T>,
    /// The number and duration of the attempts that the update took.
    pub stats: Stats,
}

/// Statistics about the attempts of an update. Equivalent to Curator's `AtomicStats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of optimistic update attempts, made without taking the fallback lock.
    pub optimistic_tries: u32,
    /// The number of update attempts made while holding the fallback lock, after the optimistic attempts
    /// failed.
    pub promoted_tries: u32,
    /// The time spent on optimistic update attempts, made without taking the fallback lock.
    pub optimistic_time: Duration,
    /// The time spent waiting for the fallback lock and retrying the update while holding it.
    pub promoted_time: Duration,
}

impl<T> Change<T> {
    pub(super) fn try_map<U, E>(self, map: impl Fn(T) -> Result<U, E>) -> Result<Change<U>, E> {
        Ok(Change {
            succeeded: self.succeeded,
            before: self.before.map(&map).transpose()?,
            after: self.after.map(&map).transpose()?,
            stats: self.stats,
        })
    }
}

/// A byte value stored in a node that many processes can update atomically. Equivalent to Curator's
/// `DistributedAtomicValue`.
///
/// See the [module documentation](super) for the guarantees. If the value has a receipt for tracking the
/// outcome of updates, its clones share that receipt.
#[derive(Clone, Debug)]
pub struct AtomicValue {
    client: Client,
    path: String,
    tries: Tries,
    promotion: Option<Promotion>,
    receipt: Option<Arc<Receipt>>,
}

impl AtomicValue {
    /// Creates a handle for the shared value at `path`. The first update creates the znode, and creates any
    /// missing parents as container znodes.
    #[must_use]
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self {
            client: client.clone(),
            path: path.into(),
            tries: Tries::default(),
            promotion: None,
            receipt: None,
        }
    }

    /// Sets the maximum number of attempts for an update that conflicts with concurrent updates, and the
    /// delay between attempts.
    #[must_use]
    pub fn with_tries(mut self, tries: Tries) -> Self {
        self.tries = tries;
        self
    }

    /// Enables a fallback for heavy contention: once all optimistic (version-checked) attempts have failed,
    /// the update is retried while holding a distributed lock.
    #[must_use]
    pub fn with_promotion(mut self, promotion: Promotion) -> Self {
        self.promotion = Some(promotion);
        self
    }

    /// Makes each update detectable after a lost reply. The update is recorded in the `receipt` znode in the
    /// same transaction, and the client reads that znode to find out whether the update was applied.
    #[must_use]
    pub fn with_receipt(mut self, receipt: Receipt) -> Self {
        self.receipt = Some(Arc::new(receipt));
        self
    }

    /// Returns the path of the node.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the current value, or `None` if the node does not exist.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn get(&self) -> Result<Option<Bytes>> {
        Ok(self.read().await?.map(|(data, _)| data))
    }

    /// Creates the node with this value unless it already exists. Returns whether it was created.
    ///
    /// # Errors
    /// See the [module documentation](super).
    pub async fn initialize(&self, value: impl Into<Bytes>) -> Result<bool> {
        self.write(None, value.into()).await
    }

    /// Sets the value unconditionally. If the server's reply is lost, the write is sent again, and may then
    /// overwrite a value that another client set in the meantime.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn force_set(&self, value: impl Into<Bytes>) -> Result<()> {
        let value = value.into();
        loop {
            match retry_across_sessions(|| self.client.set(&self.path, value.clone())).await {
                Err(error) if error.is_no_node() => {}
                answer => return answer.map(drop).map_err(Error::Client),
            }
            let make =
                || create_with_parents(&self.client, &self.path, value.clone(), CreateMode::Persistent);
            match retry_across_sessions(make).await {
                Err(error) if error.is_node_exists() => {}
                answer => return answer.map(drop).map_err(Error::Client),
            }
        }
    }

    /// Sets the value if it currently equals `expected`. Makes only one attempt, so it also fails if another
    /// client writes concurrently.
    ///
    /// # Errors
    /// See the [module documentation](super).
    pub async fn compare_and_set(
        &self,
        expected: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Change<Bytes>> {
        let started = Instant::now();
        let value = value.into();
        let found = self.read().await?;
        let succeeded = match &found {
            Some((data, stat)) if data == expected.as_ref() => self.write(Some(stat), value.clone()).await?,
            _ => false,
        };
        let stats = Stats { optimistic_tries: 1, optimistic_time: started.elapsed(), ..Stats::default() };
        let before = found.map(|(data, _)| data);
        Ok(Change { succeeded, before, after: succeeded.then_some(value), stats })
    }

    /// Sets the value, retrying if another client updates it concurrently. The result includes the previous
    /// value.
    ///
    /// # Errors
    /// See the [module documentation](super).
    pub async fn try_set(&self, value: impl Into<Bytes>) -> Result<Change<Bytes>> {
        let value = value.into();
        self.update(|_| Ok(value.clone())).await
    }

    /// Replaces the value with the result of applying `make` to the current one. `make` is called once per
    /// attempt.
    ///
    /// # Errors
    /// See the [module documentation](super). Also returns any error from `make`.
    pub async fn update(&self, make: impl Fn(Option<&Bytes>) -> Result<Bytes>) -> Result<Change<Bytes>> {
        let mut change = Change { succeeded: false, before: None, after: None, stats: Stats::default() };
        let started = Instant::now();
        loop {
            change.stats.optimistic_tries += 1;
            self.try_once(&mut change, &make).await?;
            change.stats.optimistic_time = started.elapsed();
            if change.succeeded {
                return Ok(change);
            }
            if !self.tries.pause(change.stats.optimistic_tries).await {
                break;
            }
        }
        if let Some(promotion) = &self.promotion {
            let started = Instant::now();
            self.update_with_lock(promotion, &mut change, &make).await?;
            change.stats.promoted_time = started.elapsed();
        }
        Ok(change)
    }

    async fn update_with_lock(
        &self,
        promotion: &Promotion,
        change: &mut Change<Bytes>,
        make: impl Fn(Option<&Bytes>) -> Result<Bytes>,
    ) -> Result<()> {
        let mutex = Mutex::new(&self.client, &promotion.path)?;
        let Some(guard) = mutex.acquire_within(promotion.timeout).await? else { return Ok(()) };
        let tried = async {
            loop {
                change.stats.promoted_tries += 1;
                self.try_once(change, &make).await?;
                if change.succeeded || !promotion.tries.pause(change.stats.promoted_tries).await {
                    return Ok(());
                }
            }
        };
        let tried = tried.await;
        // Losing the lock does not affect the result, which depends only on the version check.
        if let Err(error) = guard.release().await {
            tracing::debug!(path = self.path, %error, "lost the lock that an atomic update takes after its lock-free attempts fail");
        }
        tried
    }

    async fn try_once(
        &self,
        change: &mut Change<Bytes>,
        make: impl Fn(Option<&Bytes>) -> Result<Bytes>,
    ) -> Result<()> {
        let found = self.read().await?;
        let value = make(found.as_ref().map(|(data, _)| data))?;
        change.succeeded = self.write(found.as_ref().map(|(_, stat)| stat), value.clone()).await?;
        change.before = found.map(|(data, _)| data);
        change.after = change.succeeded.then_some(value);
        Ok(())
    }

    async fn read(&self) -> Result<Option<(Bytes, Stat)>> {
        match retry_across_sessions(|| self.client.get(&self.path)).await {
            Err(error) if error.is_no_node() => Ok(None),
            answer => Ok(Some(answer?)),
        }
    }

    /// Writes `value` if the znode still has the version in `found`, or creates the znode if `found` is
    /// `None`. Returns `false` if another client changed or created it first.
    async fn write(&self, found: Option<&Stat>, value: Bytes) -> Result<bool> {
        match (&self.receipt, found) {
            (Some(receipt), found) => self.write_with_receipt(receipt, found, value).await,
            (None, Some(stat)) => Ok(set_if(&self.client, &self.path, stat.version, &value).await?.is_some()),
            (None, None) => self.create(value).await,
        }
    }

    async fn write_with_receipt(
        &self,
        receipt: &Receipt,
        found: Option<&Stat>,
        value: Bytes,
    ) -> Result<bool> {
        loop {
            let committed = receipt.commit(|transaction| match found {
                Some(stat) => transaction.set(&self.path, value.clone(), stat.version),
                None => transaction.create(&self.path, value.clone()),
            });
            match committed.await {
                Ok(()) => return Ok(true),
                Err(Error::Client(error)) if error.is_no_node() && found.is_none() => {
                    self.create_parents().await?
                }
                Err(Error::Client(error))
                    if error.is_bad_version() || error.is_no_node() || error.is_node_exists() =>
                {
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn create(&self, value: Bytes) -> Result<bool> {
        let mut backoff = Backoff::default();
        let mut doubt = UnknownOutcome::default();
        loop {
            let created =
                create_with_parents(&self.client, &self.path, value.clone(), CreateMode::Persistent).await;
            match created {
                Ok(_) => return Ok(true),
                Err(error) if error.is_node_exists() => {
                    // An earlier attempt whose reply was lost may have created the node.
                    return doubt.take_error().map_or(Ok(false), |lost| Err(lost.into()));
                }
                Err(error) if error.is_passing() => {
                    doubt.record_failure(&error);
                    backoff.pause().await;
                }
                Err(error) => return Err(doubt.final_error(error).into()),
            }
        }
    }

    async fn create_parents(&self) -> Result<()> {
        let parent = zabra_types::parent_of(&self.path).unwrap_or("/");
        retry_across_sessions(|| crate::common::node::ensure_container(&self.client, parent)).await?;
        Ok(())
    }
}
