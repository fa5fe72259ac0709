//! A shared integer.

use bytes::Bytes;
use zabra_client::Client;

use super::value::{SharedValue, Versioned};
use crate::atomic::{Format, Int32};
use crate::{Error, Result};

/// An integer shared by several processes, stored as a four-byte big-endian [`SharedValue`]. Compatible with
/// Curator's `SharedCount` and with kazoo's `Counter` with `support_curator=True`.
///
/// The count has the same guarantees as [`SharedValue`]. For incrementing, an
/// [`AtomicInteger`](crate::atomic::AtomicInteger) at the same path is faster.
#[derive(Clone, Debug)]
pub struct SharedCount {
    value: SharedValue,
}

impl SharedCount {
    /// Opens the count at `path`, creating it with `seed` if it does not exist.
    ///
    /// # Errors
    /// Fails if a client request fails.
    pub async fn open(client: &Client, path: impl Into<String>, seed: i32) -> Result<Self> {
        Ok(Self { value: SharedValue::open(client, path, Int32::encode(seed)).await? })
    }

    /// Returns the locally cached count.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the node does not contain a four-byte integer.
    pub fn get(&self) -> Result<i32> {
        self.decode(&self.value.get())
    }

    /// Returns the locally cached count with its version, for use with [`try_set`](Self::try_set).
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub fn versioned(&self) -> Result<Versioned<i32>> {
        self.value.versioned().try_map(|bytes| self.decode(&bytes))
    }

    /// Sets the count unconditionally.
    ///
    /// # Errors
    /// See [`SharedValue::set`].
    pub async fn set(&self, count: i32) -> Result<()> {
        self.value.set(Int32::encode(count)).await
    }

    /// Sets the count, unless it has changed since `previous` was read. Returns whether it was set.
    ///
    /// # Errors
    /// See [`SharedValue::try_set`].
    pub async fn try_set(&self, previous: &Versioned<i32>, count: i32) -> Result<bool> {
        let previous = Versioned {
            value: Int32::encode(previous.value),
            version: previous.version,
            zxid: previous.zxid,
        };
        self.value.try_set(&previous, Int32::encode(count)).await
    }

    /// Returns the underlying value, for example to watch its changes.
    #[must_use]
    pub fn value(&self) -> &SharedValue {
        &self.value
    }

    fn decode(&self, bytes: &Bytes) -> Result<i32> {
        Int32::decode(bytes).ok_or_else(|| Error::Malformed {
            path: self.value.path().to_owned(),
            reason: format!("expected a 4-byte integer, found {} bytes", bytes.len()),
        })
    }
}
