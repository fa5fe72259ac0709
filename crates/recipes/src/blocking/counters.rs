//! Blocking counters and shared values.

use bytes::Bytes;
use zabra_client::blocking::Client;

use super::Blocking;
use crate::atomic::{self, Change, Format};
use crate::common::Result;
use crate::receipt::Receipt;
use crate::shared::{self, Versioned};

/// Blocking version of [`atomic::AtomicNumber`].
pub type AtomicNumber<F> = Blocking<atomic::AtomicNumber<F>>;
/// Blocking version of [`atomic::AtomicInteger`].
pub type AtomicInteger = Blocking<atomic::AtomicInteger>;
/// Blocking version of [`atomic::AtomicLong`].
pub type AtomicLong = Blocking<atomic::AtomicLong>;
/// Blocking version of [`kazoo::Counter`](crate::kazoo::Counter).
pub type KazooCounter = Blocking<crate::kazoo::Counter>;
/// Blocking version of [`atomic::AtomicValue`].
pub type AtomicValue = Blocking<atomic::AtomicValue>;
/// Blocking version of [`atomic::NumberBlocks`].
pub type NumberBlocks = Blocking<atomic::NumberBlocks>;
/// Blocking version of [`shared::SharedValue`].
pub type SharedValue = Blocking<shared::SharedValue>;
/// Blocking version of [`shared::SharedCount`].
pub type SharedCount = Blocking<shared::SharedCount>;

/// Opens a [`Receipt`] and blocks until it is ready for use. A receipt is a znode that records this process's
/// writes, to determine after a lost reply whether a write was applied.
///
/// # Errors
///
/// See [`Receipt::open`].
pub fn receipt(client: &Client, path: impl Into<String>) -> Result<Receipt> {
    client.block_on(Receipt::open(client, path))
}

impl<F: Format> AtomicNumber<F> {
    /// Creates a handle for the number at `path`. To set options, build the asynchronous type and wrap it
    /// with [`Blocking::of`].
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self::of(client, atomic::AtomicNumber::new(client, path))
    }
}

blocking_calls! {
    [F: Format] atomic::AtomicNumber<F> {
        get() -> F::Number;
        initialize(number: F::Number) -> bool;
        force_set(number: F::Number) -> ();
        compare_and_set(expected: F::Number, number: F::Number) -> Change<F::Number>;
        try_set(number: F::Number) -> Change<F::Number>;
        add(delta: F::Number) -> Change<F::Number>;
        subtract(delta: F::Number) -> Change<F::Number>;
    }
}

impl AtomicValue {
    /// Creates a handle for the value at `path`. To set options, build the asynchronous type and wrap it with
    /// [`Blocking::of`].
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self::of(client, atomic::AtomicValue::new(client, path))
    }
}

blocking_calls! {
    [] atomic::AtomicValue {
        get() -> Option<Bytes>;
        initialize(value: impl Into<Bytes>) -> bool;
        force_set(value: impl Into<Bytes>) -> ();
        compare_and_set(expected: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Change<Bytes>;
        try_set(value: impl Into<Bytes>) -> Change<Bytes>;
        update(make: impl Fn(Option<&Bytes>) -> Result<Bytes>) -> Change<Bytes>;
    }
}

impl NumberBlocks {
    /// Creates an allocator that reserves `block` numbers at a time from the counter at `path`.
    ///
    /// # Errors
    ///
    /// See [`atomic::NumberBlocks::new`].
    pub fn new(client: &Client, path: impl Into<String>, block: i64) -> Result<Self> {
        Ok(Self::of(client, atomic::NumberBlocks::new(atomic::AtomicLong::new(client, path), block)?))
    }
}

blocking_calls! {
    [] atomic::NumberBlocks {
        next() -> Option<i64>;
    }
}

impl SharedValue {
    /// Opens the value at `path`, creating it with `seed` if it does not exist.
    ///
    /// # Errors
    ///
    /// See [`shared::SharedValue::open`].
    pub fn open(client: &Client, path: impl Into<String>, seed: impl Into<Bytes>) -> Result<Self> {
        Ok(Self::of(client, client.block_on(shared::SharedValue::open(client, path, seed))?))
    }

    /// Calls the callback for every future change. The callback runs on the client's I/O thread and must not
    /// block.
    pub fn call_on_change(&self, callback: impl FnMut(Versioned<Bytes>) + Send + 'static) {
        self.wait_for(async { drop(self.inner.on_change(callback)) });
    }
}

blocking_calls! {
    [] shared::SharedValue {
        set(value: impl Into<Bytes>) -> ();
        try_set(previous: &Versioned<Bytes>, value: impl Into<Bytes>) -> bool;
    }
}

impl SharedCount {
    /// Opens the count at `path`, creating it with `seed` if it does not exist.
    ///
    /// # Errors
    ///
    /// See [`shared::SharedCount::open`].
    pub fn open(client: &Client, path: impl Into<String>, seed: i32) -> Result<Self> {
        Ok(Self::of(client, client.block_on(shared::SharedCount::open(client, path, seed))?))
    }
}

blocking_calls! {
    [] shared::SharedCount {
        set(count: i32) -> ();
        try_set(previous: &Versioned<i32>, count: i32) -> bool;
    }
}
